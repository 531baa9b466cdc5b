import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** TransactionalCounters BOOTSTRAP ID...: the workload of end-to-end/clients/exactly_once.rs, with KIP-890's protocol. */
public final class TransactionalCounters {
    private static final TopicPartition COUNTER = new TopicPartition("counters", 0);
    private static volatile String round = "none";

    private TransactionalCounters() {}

    public static void main(String[] args) throws IOException {
        for (int i = 1; i < args.length; i++) {
            String id = args[i];
            Thread thread = new Thread(() -> run(args[0], id));
            thread.setDaemon(true);
            thread.start();
        }
        try (var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            input.lines().forEach(line -> round = line);
        }
    }

    private static void run(String bootstrap, String id) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", bootstrap,
                "transactional.id", id,
                "transaction.timeout.ms", 5000,
                "group.id", id,
                "enable.auto.commit", false,
                "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        while (true) {
            var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            try {
                count(id, producer, consumer);
            } catch (KafkaException | IllegalStateException error) {
                System.out.println("restart " + id + " " + error + " " + error.getCause());
                producer.close(Duration.ZERO);
            }
        }
    }

    private static void count(
            String id, KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer) {
        producer.initTransactions();
        OffsetAndMetadata stored = consumer.committed(Set.of(COUNTER)).get(COUNTER);
        long number = stored == null ? 0 : stored.offset();
        for (int attempt = 0; ; attempt++) {
            String startedIn = round;
            boolean commit = attempt % 4 != 0;
            String value = id + " " + number + " " + (commit ? UUID.randomUUID() : "aborted");
            producer.beginTransaction();
            for (int copy = 0; copy < 3; copy++) {
                producer.send(new ProducerRecord<>(COUNTER.topic(), (int) (number + copy) % 6, id, value));
            }
            producer.sendOffsetsToTransaction(
                    Map.of(COUNTER, new OffsetAndMetadata(number + 1)), consumer.groupMetadata());
            producer.flush();
            LockSupport.parkNanos(ThreadLocalRandom.current().nextLong(300_000_000));
            if (commit) {
                producer.commitTransaction();
                System.out.println("committed " + startedIn + " " + value);
                number++;
            } else {
                producer.abortTransaction();
            }
        }
    }
}
