// Counts words with Kafka Streams, each exactly once: WordCount BOOTSTRAP SOURCE TARGET APPLICATION STATE_DIRECTORY
// Run directly from source by the `java` launcher, until it is killed.

import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;

class WordCount {
    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        // Uses an internal topic repartitioned by word, and a changelog topic with the counts.
        builder.<String, String>stream(args[1])
            .groupBy((key, word) -> word)
            .count(Materialized.as("counts"))
            .toStream()
            .mapValues(count -> Long.toString(count))
            .to(args[2]);
        Properties settings = new Properties();
        settings.putAll(Map.of(
            "bootstrap.servers", args[0],
            "application.id", args[3],
            "state.dir", args[4],
            "processing.guarantee", "exactly_once_v2",
            "group.protocol", System.getProperty("group.protocol", "classic"),
            "commit.interval.ms", 100,
            "consumer.session.timeout.ms", 6000,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        new KafkaStreams(builder.build(), settings).start();
    }
}
