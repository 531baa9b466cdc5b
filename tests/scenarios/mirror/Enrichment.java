import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Repartitioned;

/**
 * Writes a large record to ID.out for each record of ID.in, with the same key, through a repartition topic. One JVM
 * serves many runs: each input line stops the running application, and a line "ID BOOTSTRAP STATE_DIRECTORY" then starts
 * another. The program prints "done" after each line.
 */
public final class Enrichment {
    private static final String PADDING = "x".repeat(10_000);

    private Enrichment() {}

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        KafkaStreams running = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (running != null) {
                running.close();
            }
            String[] words = line.split(" ", 3);
            running = line.isEmpty() ? null : start(words[0], words[1], words[2]);
            System.out.println("done");
        }
    }

    private static KafkaStreams start(String id, String bootstrap, String stateDirectory) {
        var properties = new Properties();
        properties.put(StreamsConfig.APPLICATION_ID_CONFIG, id);
        properties.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
        properties.put(StreamsConfig.STATE_DIR_CONFIG, stateDirectory);
        properties.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        properties.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 500);
        properties.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 2000);
        properties.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        properties.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        properties.put(StreamsConfig.producerPrefix("transaction.timeout.ms"), 60_000);

        var builder = new StreamsBuilder();
        builder.<String, String>stream(id + ".in")
                .repartition(Repartitioned.as("keys"))
                .mapValues(value -> PADDING)
                .to(id + ".out");
        var streams = new KafkaStreams(builder.build(), properties);
        streams.start();
        return streams;
    }
}
