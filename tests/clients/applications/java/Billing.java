import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Bills each order. The mistake: offsets outside the transaction. The argument "corrected" fixes it. */
public class Billing {
    public static void main(String[] args) throws Exception {
        boolean corrected = args[0].equals("corrected");
        String bootstrap = System.getenv("BOOTSTRAP_SERVERS");
        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", bootstrap, "group.id", "billing", "group.instance.id", "billing-1",
                "auto.offset.reset", "earliest", "enable.auto.commit", !corrected);
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrap, "transactional.id", "billing");
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer());
                var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            consumer.subscribe(List.of("orders"));
            while (true) {
                var records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                records.forEach(order -> producer.send(new ProducerRecord<>("invoices", order.key(), "billed")));
                if (corrected) {
                    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                }
                producer.commitTransaction();
            }
        }
    }
}
