package janus.flink;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/** Parses the shop's JSON records. An invalid record fails the job, since skipping it would falsify the totals. */
final class ShopEventDeserializer implements KafkaRecordDeserializationSchema<ShopEvent> {
    private static final long serialVersionUID = 1;
    private static final ObjectMapper JSON = new ObjectMapper();

    @Override
    public void deserialize(ConsumerRecord<byte[], byte[]> record, Collector<ShopEvent> out) throws IOException {
        ShopEvent event;
        try {
            event = parse(JSON.readTree(record.value()));
        } catch (IOException | IllegalArgumentException error) {
            var position = "%s-%d, offset %d".formatted(record.topic(), record.partition(), record.offset());
            throw new IOException("invalid shop event in " + position, error);
        }
        out.collect(event);
    }

    private static ShopEvent parse(JsonNode json) throws IOException {
        var customer = json.path("customer");
        var time = json.path("time_ms");
        var amount = json.path("amount");
        if (!customer.isTextual() || !time.isIntegralNumber() || !(amount.isNumber() || amount.isMissingNode())) {
            throw new IOException("expected a string customer, an integer time_ms and an optional numeric amount");
        }
        return new ShopEvent(customer.asText(), time.asLong(), Math.round(amount.asDouble() * 100));
    }

    @Override
    public TypeInformation<ShopEvent> getProducedType() {
        return TypeInformation.of(ShopEvent.class);
    }
}
