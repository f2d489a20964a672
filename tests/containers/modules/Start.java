import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with Testcontainers, prints its address, and stops it at the end of stdin. */
public class Start {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse("headwater").asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            kafka.start();
            System.out.println(kafka.getBootstrapServers());
            System.in.readAllBytes();
        }
    }
}
