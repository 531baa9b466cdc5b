import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * GroupMember BOOTSTRAP GROUP: a consumer for end-to-end/protocol/consumer_groups.rs.
 *
 * <p>Each input line restarts it: "classic TOPIC", "consumer REGEX" or "share TOPIC". "exit" ends it.
 */
public class GroupMember implements ConsumerRebalanceListener {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final BufferedReader INPUT =
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

    public static void main(String[] args) throws IOException {
        for (String line = INPUT.readLine(); line != null && !line.equals("exit"); line = INPUT.readLine()) {
            Map<String, Object> config = new HashMap<>();
            config.put("bootstrap.servers", args[0]);
            config.put("group.id", args[1]);
            config.put("key.deserializer", StringDeserializer.class);
            config.put("value.deserializer", StringDeserializer.class);
            String[] words = line.split(" ");
            try {
                if (words[0].equals("share")) {
                    share(config, words[1]);
                } else {
                    consume(config, words[0], words[1]);
                }
            } catch (KafkaException error) {
                System.out.println("failed " + error);
            }
        }
    }

    private static void consume(Map<String, Object> config, String protocol, String subscription) throws IOException {
        boolean isClassic = protocol.equals("classic");
        config.put("client.id", "java-" + protocol);
        config.put("group.protocol", protocol);
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        if (isClassic) {
            config.put("heartbeat.interval.ms", 100);
            config.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        }
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config)) {
            if (isClassic) {
                consumer.subscribe(List.of(subscription), new GroupMember());
            } else {
                consumer.subscribe(new SubscriptionPattern(subscription), new GroupMember());
            }
            while (!INPUT.ready()) {
                ConsumerRecords<String, String> records = consumer.poll(POLL);
                records.forEach(record -> System.out.println("read " + record.value()));
                if (!records.isEmpty()) {
                    consumer.commitSync();
                }
            }
        }
    }

    private static void share(Map<String, Object> config, String topic) throws IOException {
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(config)) {
            consumer.subscribe(List.of(topic));
            while (!INPUT.ready()) {
                consumer.poll(POLL);
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        System.out.println("assigned " + partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        System.out.println("revoked " + partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        System.out.println("lost " + partitions);
    }
}
