"""The small local cluster of a scenario, and its clients."""

import json
import re
from collections.abc import Iterable
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from harness.local import LocalCluster
from harness.waiting import TIMEOUT

# A busy machine must not look like a failure, and each partition costs time.
SETTINGS = (
    "broker.session.timeout.ms=20000",
    "zookeeper.session.timeout.ms=18000",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
)


def deliver(producer: Producer, topic: str, records: Iterable[tuple[str | None, Any]], **options: int) -> None:
    """Writes these keys and values, and waits until all are acknowledged."""
    errors = []
    for key, value in records:
        producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error), **options)
    assert producer.flush(TIMEOUT) == 0 and not any(errors), f"writes to {topic} were not acknowledged: {errors[:3]}"


class Cluster(LocalCluster):
    # Those of a suite's clusters, which override SETTINGS.
    settings: tuple[str, ...] = ()

    def __init__(self, data: Path, mode: str, *options: str) -> None:
        super().__init__(data, f"--timeout={TIMEOUT}", *options, timeout=3 * TIMEOUT)
        self.mode, self.client = mode, {}
        # Runs after the servers have ended.
        self.cleanup = ExitStack()

    def up(self, brokers: int, *settings: str, controllers: int = 1, secure: bool = False) -> None:
        options = f"--port 0 --mode {self.mode} --brokers {brokers} --controllers {controllers}"
        options += " --zookeepers 1" * (self.mode == "zookeeper") + " --secure" * secure
        values = dict(it.split("=", 1) for it in (*SETTINGS, *self.settings, *settings))
        self.start(options + "".join(f" --set {key}={value}" for key, value in values.items()))
        if secure:
            properties = (self.data / "librdkafka.properties").read_text()
            self.client = dict(re.findall(r"^([a-z.]+)=(.*)$", properties, re.MULTILINE))
        self.client |= {"bootstrap.servers": self.bootstrap, "reconnect.backoff.max.ms": 500, "log_level": 0}

    def close(self) -> None:
        with self.cleanup:
            self.attempt("kill all")
            self.attempt("down")

    def json(self, words: str) -> Any:
        return json.loads(self.janus(f"{words} -o json"))

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.client)

    def producer(self, config: dict[str, Any] | None = None) -> Producer:
        """It writes one batch for each record."""
        return Producer(self.client | {"enable.idempotence": True, "batch.num.messages": 1} | (config or {}))
