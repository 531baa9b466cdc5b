import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * QueueWorker BOOTSTRAP GROUP TOPIC: a share consumer for end-to-end/protocol/share_groups.rs.
 *
 * <p>It rejects the value "poison", and releases the value "twice" once. An input line ends it.
 */
public class QueueWorker {
    public static void main(String[] args) throws IOException {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "share.acknowledgement.mode", "explicit",
            "key.deserializer", StringDeserializer.class,
            "value.deserializer", StringDeserializer.class);
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(config)) {
            consumer.subscribe(List.of(args[2]));
            while (System.in.available() == 0) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    AcknowledgeType type = choose(record);
                    System.out.println(type + " " + record.value());
                    consumer.acknowledge(record, type);
                }
            }
        }
    }

    private static AcknowledgeType choose(ConsumerRecord<String, String> record) {
        if (record.value().equals("twice") && record.deliveryCount().orElseThrow() == 1) {
            return AcknowledgeType.RELEASE;
        }
        return record.value().equals("poison") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }
}
