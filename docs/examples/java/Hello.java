import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces a record and consumes it in a group. Arguments: BOOTSTRAP_SERVERS TOPIC. */
public final class Hello {
    private Hello() {}

    public static void main(String[] args) throws ExecutionException, InterruptedException {
        if (args.length != 2) {
            System.err.println("usage: Hello BOOTSTRAP_SERVERS TOPIC");
            System.exit(2);
        }
        Map<String, Object> common = Map.of(
                "bootstrap.servers", args[0],
                "request.timeout.ms", 5000,
                "socket.connection.setup.timeout.ms", 5000);
        produce(common, args[1]);
        consume(common, args[1]);
    }

    private static void produce(Map<String, Object> common, String topic)
            throws ExecutionException, InterruptedException {
        var settings = new HashMap<>(common);
        settings.put("acks", "all");
        settings.put("enable.idempotence", true);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            // get() throws unless the record was acknowledged.
            long offset = producer.send(new ProducerRecord<>(topic, "hello")).get().offset();
            System.out.println("produced hello at offset " + offset);
        }
    }

    private static void consume(Map<String, Object> common, String topic) {
        var settings = new HashMap<>(common);
        settings.put("group.id", "hello");
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", false);
        settings.put("isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(60));
            if (records.isEmpty()) {
                throw new IllegalStateException("no record in " + topic + " within 60 s");
            }
            for (var record : records) {
                System.out.println("consumed " + record.value() + " at offset " + record.offset());
            }
            consumer.commitSync();
        }
    }
}
