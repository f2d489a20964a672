import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a share group: ShareWorker BOOTSTRAP TOPIC GROUP. share_worker.py describes what it does. */
public class ShareWorker {
    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", arguments[0],
                "group.id", arguments[2],
                "share.acknowledgement.mode", "explicit",
                "share.acquire.mode", "record_limit",
                "max.poll.records", 7);
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(arguments[1]));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                int count = record.deliveryCount().orElseThrow();
                System.out.println(record.partition() + " " + record.offset() + " " + count);
                consumer.acknowledge(record, switch (record.value()) {
                    case "reject" -> AcknowledgeType.REJECT;
                    case "fail" -> AcknowledgeType.RELEASE;
                    case "retry" -> count == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                    default -> AcknowledgeType.ACCEPT;
                });
            }
            for (var error : consumer.commitSync().values()) {
                if (error.isPresent()) {
                    throw error.get();
                }
            }
        }
    }
}
