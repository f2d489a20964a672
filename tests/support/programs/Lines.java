// Produces or consumes with the Java client: Lines BOOTSTRAP TOPIC [GROUP [PROTOCOL]]
// __init__.py describes the input and the output. tools/benches/failover.py also runs the producer.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

class Lines {
    public static void main(String[] args) {
        if (args.length > 2) {
            consume(args[0], args[1], args[2], args.length > 3 ? args[3] : "classic");
        } else {
            produce(args[0], args[1]);
        }
    }

    static void produce(String bootstrap, String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
                String[] fields = lines.nextLine().split(" ", 2);
                var record = new ProducerRecord<String, String>(topic, Integer.valueOf(fields[0]), null, fields[1]);
                producer.send(record, (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        System.exit(1);
                    }
                    System.out.println(metadata.partition() + " " + metadata.offset() + " " + record.value());
                });
            }
        }
    }

    static void consume(String bootstrap, String topic, String group, String protocol) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", bootstrap, "group.id", group,
                "group.protocol", protocol, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println(record.partition() + " " + record.offset() + " " + record.value());
            }
        }
    }
}
