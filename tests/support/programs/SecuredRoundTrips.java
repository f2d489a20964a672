// Writes two records and reads them back, once for each client configuration: SecuredRoundTrips FILE...
// A file also sets `topic`, and `pause.ms` between the records. Prints one line per file: `ok` or the error.

import java.io.FileReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

class SecuredRoundTrips {
    public static void main(String[] files) throws Exception {
        var threads = Executors.newFixedThreadPool(4);
        var outcomes = new ArrayList<Future<String>>();
        for (String file : files) {
            outcomes.add(threads.submit(() -> roundTrip(file)));
        }
        threads.shutdown();
        for (var outcome : outcomes) {
            System.out.println(outcome.get());
        }
    }

    static String roundTrip(String file) {
        try (var reader = new FileReader(file)) {
            var config = new Properties();
            config.load(reader);
            produce(config, config.getProperty("topic"), Long.parseLong(config.getProperty("pause.ms")));
            consume(config, config.getProperty("topic"));
            return "ok";
        } catch (Exception error) {
            return (error + " " + error.getCause()).replace('\n', ' ');
        }
    }

    static void produce(Properties config, String topic, long pauseMs) throws Exception {
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "first")).get();
            Thread.sleep(pauseMs);
            producer.send(new ProducerRecord<>(topic, "second")).get();
            boolean hasReauthenticated = producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
                .anyMatch(metric -> (double) metric.metricValue() > 0);
            if (pauseMs > 0 && !hasReauthenticated) {
                throw new IllegalStateException("the producer has not re-authenticated");
            }
        }
    }

    static void consume(Properties config, String topic) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            var missing = new HashSet<>(List.of("first", "second"));
            for (int attempt = 0; !missing.isEmpty(); attempt++) {
                if (attempt == 600) {
                    throw new IllegalStateException("missing records: " + missing);
                }
                consumer.poll(Duration.ofMillis(100)).forEach(record -> missing.remove(record.value()));
            }
        }
    }
}
