// The job of test_kafka_streams.py in Kafka Streams: WindowsAndJoins BOOTSTRAP STATE_DIRECTORY
// Run directly from source by the `java` launcher, until it is killed.

import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

class WindowsAndJoins {
    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> flights = builder.stream("flights");
        KStream<String, String> weather = builder.stream("weather");
        TimeWindows hours = TimeWindows.ofSizeAndGrace(Duration.ofHours(1), Duration.ofMinutes(30));
        count(flights, hours, "java-tumbling");
        count(flights, hours.advanceBy(Duration.ofMinutes(25)), "java-hopping");
        JoinWindows near = JoinWindows.ofTimeDifferenceAndGrace(Duration.ofMinutes(15), Duration.ofDays(3));
        flights.join(weather, WindowsAndJoins::merge, near).to("java-inner");
        flights.leftJoin(weather, WindowsAndJoins::merge, near).to("java-left");
        flights.leftJoin(builder.<String, String>table("airports"), WindowsAndJoins::merge).to("java-table");
        Properties settings = new Properties();
        settings.putAll(Map.of(
            "bootstrap.servers", args[0],
            "application.id", "java",
            "state.dir", args[1],
            "commit.interval.ms", 100,
            "statestore.cache.max.bytes", 0,
            // Otherwise rows without a partner are only emitted by a record that arrives a second later.
            "__emit.interval.ms.kstreams.outer.join.spurious.results.fix__", 0L,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        new KafkaStreams(builder.build(), settings).start();
    }

    static void count(KStream<String, String> flights, TimeWindows windows, String topic) {
        String json = "{\"origin\":\"%s\",\"window_start\":%d,\"n\":%d}";
        flights.groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
            .windowedBy(windows)
            .count()
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
            .toStream()
            .map((key, n) -> KeyValue.pair(key.key(), json.formatted(key.key(), key.window().start(), n)))
            .to(topic);
    }

    // Merges two JSON objects.
    static String merge(String left, String right) {
        return right == null ? left : left.substring(0, left.length() - 1) + "," + right.substring(1);
    }
}
