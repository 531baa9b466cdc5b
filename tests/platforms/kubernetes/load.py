"""A producer that runs through all steps, and the comparison of what it wrote with what is stored."""

import threading
import time

from confluent_kafka import Producer

from harness.records import read_to_end

TOPIC, PARTITIONS = "orders", 6
RECORDS_PER_SECOND = 50


class Load(threading.Thread):
    def __init__(self, config):
        super().__init__(daemon=True)
        self.config = config | {"log_level": 0}
        # Kafka's Java client reconnects within a second too; librdkafka's default is ten.
        backoff = {"reconnect.backoff.max.ms": 1000, "message.timeout.ms": 600_000}
        self.producer = Producer(self.config | backoff | {"enable.idempotence": True})
        self.sent, self.offsets, self.errors, self.longest_wait = 0, {}, [], 0.0
        self.stopping = threading.Event()
        self.start()

    def run(self):
        while not self.stopping.is_set():
            self.producer.produce(TOPIC, str(self.sent), partition=self.sent % PARTITIONS, on_delivery=self.record)
            self.sent += 1
            time.sleep(1 / RECORDS_PER_SECOND)
            self.producer.poll(0)
        self.producer.flush(120)

    def record(self, error, message):
        if error:
            self.errors.append(error)
        else:
            self.offsets[int(message.value())] = message.offset()
            self.longest_wait = max(self.longest_wait, message.latency())

    def settle(self):
        """Waits for all earlier records and some new ones. Returns the longest wait since the last call."""
        target, deadline = self.sent + 2 * PARTITIONS, time.monotonic() + 180
        while not all(number in self.offsets for number in range(target)):
            assert not self.errors, self.errors[0]
            assert time.monotonic() < deadline, "writes are not acknowledged"
            time.sleep(0.2)
        longest, self.longest_wait = self.longest_wait, 0.0
        return longest

    def finish(self):
        self.stopping.set()
        self.join()
        assert not self.errors and len(self.offsets) == self.sent, self.errors[:1]

    def verify(self):
        """Every record is stored once, at the offset that was acknowledged."""
        records = read_to_end(self.config | {"group.id": "unused"}, TOPIC, range(PARTITIONS), ignore_errors=True)
        stored = [(int(it.value()), it.offset()) for it in records]
        assert sorted(stored) == sorted(self.offsets.items()), f"{len(stored)} stored, {self.sent} acknowledged"
