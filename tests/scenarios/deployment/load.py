"""A producer that writes throughout a scenario, and the check of what it wrote."""

import threading
import time
from collections import Counter

from confluent_kafka import Producer

from harness.records import read_to_end
from machines import TIMEOUT, eventually

TOPIC = "orders"
PARTITIONS = 8
# In seconds, between two records.
INTERVAL = 0.02


class Load:
    """On leaving, no write may have failed, and the topic must have each record once, in order."""

    def __init__(self, deployment):
        self.deployment = deployment
        self.sent, self.failures = 0, []
        self.acknowledged = Counter()
        self.longest_wait = 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)

    def __enter__(self):
        self.deployment.janus(f"topics create {TOPIC} --partitions {PARTITIONS}")
        self.thread.start()
        self.continues()
        return self

    def __exit__(self, error, *_):
        self.stopping.set()
        self.thread.join(1 if error else 2 * TIMEOUT)
        if not error:
            assert not self.thread.is_alive() and not self.failures, f"writes have failed: {self.failures[:3]}"
            assert self.acknowledged.total() == self.sent
            self.check_topic(TOPIC)
            print(f"  verified {self.sent} records; the slowest write took {self.longest_wait:.1f} s")

    def on_delivery(self, error, message):
        if error:
            self.failures.append(error)
        else:
            self.acknowledged[message.partition()] += 1
            self.longest_wait = max(self.longest_wait, message.latency() or 0)

    def write(self):
        try:
            while not self.stopping.is_set():
                self.write_until_the_ca_changes()
        except Exception as error:
            self.failures.append(error)

    def write_until_the_ca_changes(self):
        """A client reads its CA file only once."""
        file = self.deployment.directory / "ca.pem"
        trusted = file.read_text()
        settings = {"enable.idempotence": True, "acks": "all", "delivery.timeout.ms": TIMEOUT * 1000}
        producer = Producer(self.deployment.client() | settings)
        while not self.stopping.is_set() and file.read_text() == trusted:
            producer.produce(TOPIC, str(self.sent), partition=self.sent % PARTITIONS, on_delivery=self.on_delivery)
            self.sent += 1
            producer.poll(0)
            time.sleep(INTERVAL)
        assert producer.flush(TIMEOUT + 10) == 0, "writes were left unanswered"

    def continues(self, records=3):
        """Waits until every partition has acknowledged records that were sent after this call."""
        target = self.sent // PARTITIONS + 1 + records

        def has_progressed():
            assert not self.failures, f"writes have failed: {self.failures[:3]}"
            return all(self.acknowledged[it] >= target for it in range(PARTITIONS))

        eventually("writes to every partition", has_progressed)

    def check_topic(self, topic):
        found = {index: [] for index in range(PARTITIONS)}
        config = self.deployment.client() | {"group.id": "verifier", "enable.auto.commit": False}
        for message in read_to_end(config, topic, range(PARTITIONS)):
            found[message.partition()].append(int(message.value()))
        for index, numbers in found.items():
            expected = range(index, self.sent, PARTITIONS)
            lost, duplicates = sorted(set(expected) - set(numbers)), len(numbers) - len(set(numbers))
            assert numbers == list(expected), f"{topic}-{index} lacks {lost[:10]}, and has {duplicates} duplicates"
