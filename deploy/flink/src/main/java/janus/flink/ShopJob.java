package janus.flink;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Properties;
import java.util.Set;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;
import org.apache.flink.util.ParameterTool;
import org.apache.kafka.clients.producer.ProducerRecord;

/** Joins the shop's clicks and purchases by customer and window, and writes each result exactly once. */
public final class ShopJob {
    private static final String USAGE =
            "--bootstrap HOST:PORT,... [--output TOPIC] [--command-config FILE] [--flink.KEY VALUE]...";
    private static final Set<String> OPTIONS = Set.of("bootstrap", "output", "command-config");
    private static final String FLINK_PREFIX = "flink.";
    private static final Duration CHECKPOINT_INTERVAL = Duration.ofSeconds(3);
    private static final Duration OUT_OF_ORDERNESS = Duration.ofMinutes(1);
    /** The brokers' default limit. They would reject the connector's default of one hour. */
    private static final Duration TRANSACTION_TIMEOUT = Duration.ofMinutes(15);

    private ShopJob() {}

    public static void main(String[] arguments) throws Exception {
        var options = ParameterTool.fromArgs(arguments);
        var environment = StreamExecutionEnvironment.getExecutionEnvironment(flinkConfiguration(options));
        if (!environment.getCheckpointConfig().isCheckpointingEnabled()) {
            environment.enableCheckpointing(CHECKPOINT_INTERVAL.toMillis());
        }
        var client = clientProperties(options);
        var output = options.get("output", "customer_activity");

        events(environment, client, "cliques_do_site", output)
                .coGroup(events(environment, client, "transacoes_concluidas", output))
                .where(ShopEvent::customer)
                .equalTo(ShopEvent::customer)
                .window(TumblingEventTimeWindows.of(CustomerActivity.WINDOW))
                .apply(new CustomerActivity())
                .uid("activity")
                .sinkTo(sink(client, output))
                .uid("sink");
        environment.execute("Customer activity");
    }

    private static Configuration flinkConfiguration(ParameterTool options) {
        var configuration = new Configuration();
        options.toMap().forEach((key, value) -> {
            if (key.startsWith(FLINK_PREFIX)) {
                configuration.setString(key.substring(FLINK_PREFIX.length()), value);
            } else if (!OPTIONS.contains(key)) {
                throw new IllegalArgumentException("unknown option --" + key + "; expected " + USAGE);
            }
        });
        return configuration;
    }

    private static Properties clientProperties(ParameterTool options) throws IOException {
        if (!options.has("bootstrap")) {
            throw new IllegalArgumentException("expected " + USAGE);
        }
        var properties = new Properties();
        properties.setProperty("isolation.level", "read_committed");
        properties.setProperty("transaction.timeout.ms", Long.toString(TRANSACTION_TIMEOUT.toMillis()));
        if (options.has("command-config")) {
            try (var file = Files.newInputStream(Path.of(options.get("command-config")))) {
                properties.load(file);
            }
        }
        properties.setProperty("bootstrap.servers", options.get("bootstrap"));
        return properties;
    }

    private static DataStream<ShopEvent> events(
            StreamExecutionEnvironment environment, Properties client, String topic, String group) {
        var source = KafkaSource.<ShopEvent>builder()
                .setGroupId(group)
                .setClientIdPrefix(group + "-" + topic)
                .setProperties(client)
                .setTopics(topic)
                .setDeserializer(new ShopEventDeserializer())
                .build();
        // No idle timeout: it would drop as late the events of a partition that was only unavailable.
        var watermarks = WatermarkStrategy.<ShopEvent>forBoundedOutOfOrderness(OUT_OF_ORDERNESS)
                .withTimestampAssigner((event, recordTimestamp) -> event.timeMs());
        return environment.fromSource(source, watermarks, topic).uid(topic);
    }

    private static KafkaSink<String> sink(Properties client, String topic) {
        // Records get the current time. With the shop's clock, retention could delete them at once.
        KafkaRecordSerializationSchema<String> serializer =
                (json, context, eventTime) -> new ProducerRecord<>(topic, json.getBytes(StandardCharsets.UTF_8));
        return KafkaSink.<String>builder()
                .setKafkaProducerConfig(client)
                .setRecordSerializer(serializer)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(topic)
                .build();
    }
}
