// Copies a topic in transactions with Apache Kafka's Java client: Copy BOOTSTRAP SOURCE TARGET GROUP DECISION...
// Run directly from source by the `java` launcher.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

class Copy {
    static final int RECORDS = 100;
    static final int BATCH = 10;

    public static void main(String[] args) {
        String bootstrap = args[0], target = args[2], group = args[3];
        TopicPartition partition = new TopicPartition(args[1], 0);
        Map<String, Object> reading =
            Map.of("bootstrap.servers", bootstrap, "group.id", group, "enable.auto.commit", false);
        Map<String, Object> writing = Map.of(
            "bootstrap.servers", bootstrap, "transactional.id", group, "transaction.timeout.ms", 10_000);
        KafkaConsumer<String, String> consumer =
            new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
        KafkaProducer<String, String> producer =
            new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        consumer.assign(List.of(partition));
        for (String decision : List.of(args).subList(4, args.length)) {
            OffsetAndMetadata committed = consumer.committed(Set.of(partition)).get(partition);
            long start = committed == null ? 0 : committed.offset();
            consumer.seek(partition, start);
            List<String> values = new ArrayList<>();
            while (values.size() < Math.min(BATCH, RECORDS - start)) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    if (values.size() < BATCH) {
                        values.add(record.value());
                    }
                }
            }
            producer.beginTransaction();
            for (String value : values) {
                producer.send(new ProducerRecord<>(target, value));
            }
            Map<TopicPartition, OffsetAndMetadata> end =
                Map.of(partition, new OffsetAndMetadata(start + values.size()));
            producer.sendOffsetsToTransaction(end, consumer.groupMetadata());
            switch (decision) {
                case "commit" -> producer.commitTransaction();
                case "abort" -> producer.abortTransaction();
                default -> producer.flush();
            }
        }
        // Leaves the last transaction open, like a crash.
        Runtime.getRuntime().halt(0);
    }
}
