"""An idempotent producer that writes throughout a scenario, and the check of what it wrote."""

import threading
from collections.abc import Callable
from typing import Self

from confluent_kafka import Producer

from harness.records import read_to_end
from harness.waiting import TIMEOUT, eventually

TOPIC = "orders"
# In seconds, between two records.
INTERVAL = 0.02


class Load:
    """Writes consecutive numbers to all partitions. No write may fail.

    When `config` returns another value, a new producer takes over. As a context, it ends with `finish` and `verify`.
    """

    def __init__(self, config: Callable[[], dict], partitions: int) -> None:
        self.config, self.partitions = config, partitions
        self.sent, self.offsets, self.failures, self.longest_wait = 0, {}, [], 0.0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def __enter__(self) -> Self:
        self.continues()
        return self

    def __exit__(self, error, *_) -> None:
        self.stopping.set()
        if not error:
            self.finish()
            self.verify()

    def write(self) -> None:
        try:
            while not self.stopping.is_set():
                self.write_with(self.config())
        except Exception as error:
            self.failures.append(error)

    def write_with(self, config: dict) -> None:
        # Kafka's Java client reconnects within a second too; librdkafka's default is ten.
        patience = {"reconnect.backoff.max.ms": 500, "delivery.timeout.ms": 5 * TIMEOUT * 1000}
        producer = Producer(config | patience | {"enable.idempotence": True, "log_level": 0})
        while not self.stopping.wait(INTERVAL) and self.config() == config:
            producer.produce(TOPIC, str(self.sent), partition=self.sent % self.partitions, on_delivery=self.record)
            self.sent += 1
            producer.poll(0)
        assert producer.flush(TIMEOUT) == 0, "writes were left unanswered"

    def record(self, error, message) -> None:
        if error:
            self.failures.append(error)
        else:
            self.offsets[int(message.value())] = message.offset()
            self.longest_wait = max(self.longest_wait, message.latency() or 0)

    def continues(self, records: int = 3) -> float:
        """Waits for all earlier records, and for new ones in each partition. Returns the longest write meanwhile."""
        target = self.sent + records * self.partitions

        def has_progressed() -> bool:
            assert not self.failures, f"writes have failed: {self.failures[:3]}"
            return all(it in self.offsets for it in range(target))

        eventually("writes to every partition", has_progressed)
        longest, self.longest_wait = self.longest_wait, 0.0
        return longest

    def finish(self) -> None:
        self.stopping.set()
        self.thread.join()
        assert not self.failures and len(self.offsets) == self.sent, f"writes have failed: {self.failures[:3]}"

    def verify(self, topic: str = TOPIC, config: dict | None = None) -> None:
        """Every record is stored once, in order, at the offset that was acknowledged."""
        config = (config or self.config()) | {"group.id": "verifier", "enable.auto.commit": False, "log_level": 0}
        found = {index: [] for index in range(self.partitions)}
        for message in read_to_end(config, topic, range(self.partitions), ignore_errors=True):
            found[message.partition()].append((int(message.value()), message.offset()))
        for index, stored in found.items():
            expected = [(it, self.offsets[it]) for it in range(index, self.sent, self.partitions)]
            lost, extra = sorted({*expected} - {*stored}), sorted({*stored} - {*expected})
            assert stored == expected, f"{topic}-{index} lacks {lost[:10]}, and has {extra[:10]}"
        print(f"  verified {self.sent} records of {topic}")
