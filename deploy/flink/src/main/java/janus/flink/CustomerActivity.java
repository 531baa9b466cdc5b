package janus.flink;

import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.time.Duration;
import java.util.stream.StreamSupport;
import org.apache.flink.api.common.functions.CoGroupFunction;
import org.apache.flink.util.Collector;

/** Summarizes one customer's clicks and purchases in one window as a JSON object. */
final class CustomerActivity implements CoGroupFunction<ShopEvent, ShopEvent, String> {
    static final Duration WINDOW = Duration.ofMinutes(15);

    private static final long serialVersionUID = 1;

    @Override
    public void coGroup(Iterable<ShopEvent> left, Iterable<ShopEvent> right, Collector<String> out) {
        var clicks = StreamSupport.stream(left.spliterator(), false).toList();
        var purchases = StreamSupport.stream(right.spliterator(), false).toList();
        var first = (clicks.isEmpty() ? purchases : clicks).get(0);
        out.collect(JsonNodeFactory.instance.objectNode()
                .put("customer", first.customer())
                .put("window_start_ms", first.timeMs() - Math.floorMod(first.timeMs(), WINDOW.toMillis()))
                .put("clicks", clicks.size())
                .put("purchases", purchases.size())
                .put("revenue_cents", purchases.stream().mapToLong(ShopEvent::amountCents).sum())
                .toString());
    }
}
