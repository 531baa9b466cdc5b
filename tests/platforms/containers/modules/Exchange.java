import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.DockerClientFactory;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Exchange MODULE VALUE: starts a broker with Testcontainers, writes a record and reads it back. */
public final class Exchange {
    private static final String TOPIC = "greetings";

    private Exchange() {}

    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        DockerImageName janus = DockerImageName.parse("janus");
        DockerImageName apache = janus.asCompatibleSubstituteFor("apache/kafka");
        DockerImageName confluent = janus.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        String value = arguments[1];
        // Finding the container engine is not part of the time to ready.
        DockerClientFactory.instance().client();
        switch (arguments[0]) {
            case "apache" -> run(new KafkaContainer(apache), it -> it.getBootstrapServers(), value);
            case "confluent" ->
                run(new ConfluentKafkaContainer(confluent), it -> it.getBootstrapServers(), value);
            case "deprecated" -> run(
                new org.testcontainers.containers.KafkaContainer(confluent),
                it -> it.getBootstrapServers(),
                value);
            default -> throw new IllegalArgumentException("unknown module: " + arguments[0]);
        }
    }

    private static <T extends GenericContainer<T>> void run(
            T container, Function<T, String> bootstrapServers, String value) throws Exception {
        try (container) {
            long start = System.nanoTime();
            container.start();
            System.out.println("ready in " + (System.nanoTime() - start) / 1_000_000 + " ms");
            exchange(bootstrapServers.apply(container), value);
            System.out.print(container.getLogs());
        }
    }

    private static void exchange(String servers, String value) throws Exception {
        Map<String, Object> config =
            Map.of("bootstrap.servers", servers, "group.id", "readers", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(TOPIC, value)).get();
        }
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(60));
            records.forEach(record -> System.out.println("received " + record.value()));
        }
    }
}
