import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

/** Bills orders with Kafka Streams. The arguments are the processing guarantee and the group protocol. */
public final class Billing {
    private Billing() {}

    public static void main(String[] arguments) {
        String instance = System.getenv().getOrDefault("JANUS_LAB_INSTANCE", "1");
        var properties = new Properties();
        properties.put(StreamsConfig.APPLICATION_ID_CONFIG, "billing");
        properties.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, System.getenv("BOOTSTRAP_SERVERS"));
        properties.put(StreamsConfig.STATE_DIR_CONFIG, System.getenv("JANUS_LAB_DIR") + "/state-" + instance);
        properties.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, arguments[0]);
        properties.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, arguments[1]);
        properties.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        properties.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);

        var builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
                .mapValues(order -> "{\"order\": " + order + ", \"billed_at\": " + System.currentTimeMillis() + "}")
                .to("invoices");
        var streams = new KafkaStreams(builder.build(), properties);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close()));
        streams.start();
    }
}
