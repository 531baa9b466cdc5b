import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Ships each order. The mistake: it commits before processing. The argument "corrected" fixes it. */
public class Shipping {
    public static void main(String[] args) throws Exception {
        boolean corrected = args[0].equals("corrected");
        String bootstrap = System.getenv("BOOTSTRAP_SERVERS");
        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", bootstrap, "group.id", "shipping", "group.instance.id", "shipping-1",
                "auto.offset.reset", "earliest", "enable.auto.commit", false);
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrap);
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            consumer.subscribe(List.of("orders"));
            while (true) {
                var records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty()) {
                    continue;
                }
                if (!corrected) {
                    consumer.commitSync();
                }
                // The time for a request to the warehouse.
                Thread.sleep(1000);
                records.forEach(order -> producer.send(new ProducerRecord<>("shipments", order.key(), "shipped")));
                producer.flush();
                if (corrected) {
                    consumer.commitSync();
                }
            }
        }
    }
}
