import io.debezium.transforms.ExtractNewRecordState;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Passes change events through Debezium's transform and Kafka Connect's converter.
 *
 * <p>The first argument is a file with a key, a tab and a value on each line. Each further one has the settings of a
 * run, such as {@code schemas.enable=true;add.fields=op}. Prints its number, the key and the value of each record.
 */
public class Flatten {
    static final String TOPIC = "shop.public.things";

    public static void main(String[] arguments) throws Exception {
        JsonConverter reader = converter(Map.of("schemas.enable", "true"));
        for (int run = 1; run < arguments.length; run++) {
            Map<String, String> settings = new HashMap<>();
            for (String setting : arguments[run].split(";")) {
                String[] parts = setting.split("=");
                settings.put(parts[0], parts[1]);
            }
            JsonConverter writer = converter(settings);
            try (ExtractNewRecordState<SourceRecord> transform = new ExtractNewRecordState<>()) {
                transform.configure(settings);
                for (String line : Files.readAllLines(Path.of(arguments[0]))) {
                    String[] parts = line.split("\t", -1);
                    SchemaAndValue key = read(reader, parts[0]);
                    SchemaAndValue value = read(reader, parts[1]);
                    SourceRecord record = transform.apply(
                            new SourceRecord(null, null, TOPIC, key.schema(), key.value(), value.schema(), value.value()));
                    if (record != null) {
                        String output = (run - 1) + "\t" + write(writer, record.keySchema(), record.key()) + "\t"
                                + write(writer, record.valueSchema(), record.value()) + "\n";
                        System.out.write(output.getBytes(StandardCharsets.UTF_8));
                    }
                }
            }
        }
        System.out.flush();
    }

    static JsonConverter converter(Map<String, String> settings) {
        JsonConverter converter = new JsonConverter();
        converter.configure(settings, false);
        return converter;
    }

    static SchemaAndValue read(JsonConverter converter, String text) {
        return converter.toConnectData(TOPIC, text.isEmpty() ? null : text.getBytes(StandardCharsets.UTF_8));
    }

    static String write(JsonConverter converter, org.apache.kafka.connect.data.Schema schema, Object value) {
        byte[] bytes = converter.fromConnectData(TOPIC, schema, value);
        return bytes == null ? "" : new String(bytes, StandardCharsets.UTF_8);
    }
}
