import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The test application for the Java client: see ../README.md. */
public class Service {
    private static String mistake;

    public static void main(String[] args) throws Exception {
        mistake = args[1];
        switch (args[0]) {
            case "producer" -> produce();
            case "mailer" -> {
                new Thread(Service::mail).start();
                produce();
            }
            case "pipeline" -> pipeline();
            case "transactions" -> transactions();
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    private static void note(String what, String key) {
        String line = what + " " + key + " " + System.currentTimeMillis() + "\n";
        try {
            Path journal = Path.of(System.getenv("JANUS_LAB_DIR"), "journal");
            Files.writeString(journal, line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static KafkaProducer<String, String> connect(Map<String, Object> settings) {
        Map<String, Object> config = new HashMap<>(settings);
        config.put("bootstrap.servers", System.getenv("BOOTSTRAP_SERVERS"));
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> subscribe(String group, String topic, boolean autoCommit) {
        Map<String, Object> config = new HashMap<>(Map.of(
                "bootstrap.servers", System.getenv("BOOTSTRAP_SERVERS"), "group.id", group,
                "enable.auto.commit", autoCommit));
        if (!mistake.equals("latest")) {
            config.put("auto.offset.reset", "earliest");
        }
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    private static ConsumerRecords<String, String> poll(KafkaConsumer<String, String> consumer) {
        var records = consumer.poll(Duration.ofMillis(100));
        records.forEach(record -> note("processed", record.key()));
        return records;
    }

    private static void produce() throws InterruptedException {
        var producer = connect(switch (mistake) {
            case "no-idempotence" -> Map.of("enable.idempotence", false);
            case "weak-acks" -> Map.of("acks", "1");
            case "no-retries" -> Map.of("retries", 0);
            case "short-timeouts" -> Map.of("request.timeout.ms", 2000);
            default -> Map.of();
        });
        for (int number = 0; ; number++) {
            String key = ProcessHandle.current().pid() + "-" + number;
            note("sent", key);
            try {
                producer.send(new ProducerRecord<>("events", key, key)).get();
                note("acked", key);
            } catch (ExecutionException error) {
                note("failed", key);
            }
            Thread.sleep(20);
        }
    }

    private static void mail() {
        try (var consumer = subscribe("mailer", "events", true)) {
            long deadline = Long.MAX_VALUE;
            while (!mistake.equals("gives-up") || System.currentTimeMillis() < deadline) {
                if (!poll(consumer).isEmpty()) {
                    deadline = System.currentTimeMillis() + 2000;
                }
            }
        }
    }

    private static void commit(KafkaConsumer<String, String> consumer) {
        try {
            consumer.commitSync();
        } catch (KafkaException error) {
            System.out.println(error);
        }
    }

    private static void pipeline() {
        var consumer = subscribe("billing", "orders", false);
        var producer = connect(Map.of());
        while (true) {
            var records = poll(consumer);
            if (records.isEmpty()) {
                continue;
            }
            if (mistake.equals("commit-first")) {
                commit(consumer);
            }
            records.forEach(order -> producer.send(new ProducerRecord<>("invoices", order.key(), "billed")));
            producer.flush();
            commit(consumer);
        }
    }

    private static void transactions() {
        while (true) {
            try (var consumer = subscribe("billing", "orders", false);
                    var producer = connect(Map.of("transactional.id", "billing"))) {
                producer.initTransactions();
                copyInTransactions(consumer, producer);
            } catch (KafkaException error) {
                System.out.println(error);
            }
        }
    }

    private static void copyInTransactions(
            KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer) {
        while (true) {
            var records = poll(consumer);
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            records.forEach(order -> producer.send(new ProducerRecord<>("invoices", order.key(), "billed")));
            if (!mistake.equals("offsets-outside")) {
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            }
            producer.commitTransaction();
            if (mistake.equals("offsets-outside")) {
                commit(consumer);
            }
        }
    }
}
