package janus.flink;

/** A click or a purchase. The amount of a click is zero. */
public record ShopEvent(String customer, long timeMs, long amountCents) {}
