import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** SecureClient FILE...: writes a record with each client configuration and reads it back. */
public final class SecureClient {
    private static final TopicPartition PARTITION = new TopicPartition("orders", 0);

    public static void main(String[] files) throws Exception {
        for (String file : files) {
            var config = new Properties();
            try (var reader = Files.newBufferedReader(Path.of(file))) {
                config.load(reader);
            }
            String value = file.repeat(10_000);
            long offset = write(config, value);
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.assign(List.of(PARTITION));
                consumer.seek(PARTITION, offset);
                if (!consumer.poll(Duration.ofSeconds(60)).iterator().next().value().equals(value)) {
                    throw new AssertionError(file + ": read a different record");
                }
            }
        }
    }

    private static long write(Properties config, String value) throws Exception {
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            while (config.containsKey("test.reauthenticate") && !hasReauthenticated(producer)) {
                producer.send(new ProducerRecord<>(PARTITION.topic(), "waiting"));
                Thread.sleep(20);
            }
            return producer.send(new ProducerRecord<>(PARTITION.topic(), value)).get().offset();
        }
    }

    private static boolean hasReauthenticated(KafkaProducer<?, ?> producer) {
        return producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
                .anyMatch(metric -> (Double) metric.metricValue() > 0);
    }
}
