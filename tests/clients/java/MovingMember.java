import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * MovingMember PROPERTIES NAME TOPIC COUNT: the Java application of tests/compatibility/mirror_groups.py, which
 * describes it. The values to produce are on standard input.
 */
public class MovingMember {
    public static void main(String[] args) throws IOException {
        Properties config = new Properties();
        try (InputStream file = Files.newInputStream(Path.of(args[0]))) {
            config.load(file);
        }
        config.put("transactional.id", args[1]);
        config.put("group.id", args[1]);
        produce(config, args[2], new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\n"));
        consume(config, args[2], Integer.parseInt(args[3]));
    }

    private static void produce(Properties config, String topic, String[] values) {
        StringSerializer text = new StringSerializer();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, text, text)) {
            producer.initTransactions();
            for (Runnable end : List.<Runnable>of(producer::abortTransaction, producer::commitTransaction)) {
                producer.beginTransaction();
                for (String value : values) {
                    producer.send(new ProducerRecord<>(topic, value, value));
                }
                producer.flush();
                end.run();
            }
        }
    }

    private static void consume(Properties config, String topic, int count) {
        config.put("isolation.level", "read_committed");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("max.poll.records", 1);
        StringDeserializer text = new StringDeserializer();
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config, text, text)) {
            consumer.subscribe(List.of(topic));
            // These offsets have the source's leader epochs, which mean nothing in the target.
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (int read = 0; read < count; ) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.partition() + " " + record.offset() + " " + record.value());
                    OffsetAndMetadata next = new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), "");
                    offsets.put(new TopicPartition(topic, record.partition()), next);
                    read++;
                }
            }
            consumer.commitSync(offsets);
        }
    }
}
