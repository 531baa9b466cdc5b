"""A local cluster with the topic `jobs` and the share group `workers`."""

import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.request import urlopen

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer

from harness.cluster import Cluster, deliver
from harness.records import read_to_end
from harness.waiting import TIMEOUT, eventually


class Worker:
    """A share consumer that acknowledges explicitly."""

    def __init__(self, config: dict[str, Any], topics: list[str]) -> None:
        self.consumer = ShareConsumer(config | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})
        self.consumer.subscribe(topics)

    def poll(self) -> list[Message]:
        return list(self.consumer.poll(0.1))

    def take(self) -> list[Message]:
        """Waits for records, and holds them."""
        taken = []
        eventually("records", lambda: taken.extend(self.poll()) or taken, interval=0.05)
        return taken

    def finish(self, jobs: list[Message], rejected: Iterable[int] = ()) -> None:
        for job in jobs:
            is_rejected = job.offset() in rejected
            self.consumer.acknowledge(job, AcknowledgeType.REJECT if is_rejected else AcknowledgeType.ACCEPT)
        errors = [it for it in self.consumer.commit_sync(TIMEOUT).values() if it] if jobs else []
        assert not errors, f"acknowledgements have failed: {errors}"

    def work(self, count: int, rejected: Iterable[int] = ()) -> list[Message]:
        done = []
        while len(done) < count:
            done += (jobs := self.take())
            self.finish(jobs, rejected)
        return done

    def close(self) -> None:
        self.consumer.close()


class Queue(Cluster):
    settings = (
        "auto.create.topics.enable=false",
        "group.initial.rebalance.delay.ms=0",
        "group.share.min.heartbeat.interval.ms=200",
        "group.share.heartbeat.interval.ms=200",
        "group.share.assignment.interval.ms=0",
        "offsets.topic.num.partitions=3",
        "share.coordinator.state.topic.num.partitions=3",
    )

    def up(self, brokers: int, *settings: str) -> None:
        super().up(brokers, *settings)
        self.configure("share.auto.offset.reset=earliest")

    def configure(self, settings: str) -> None:
        self.janus(f"config set group workers {settings}")

    def create(self, topic: str, *settings: str, flags: str = "--partitions 1") -> None:
        self.janus(f"topics create {topic} {flags}" + "".join(f" --config {it}" for it in settings))

    def partitions(self, topic: str = "jobs") -> list[dict[str, Any]]:
        return self.json(f"topics describe {topic}")[0]["partitions"]

    def move(self, replicas: list[int], topic: str = "jobs") -> None:
        self.janus(f"topics move {topic} --to {','.join(map(str, replicas))}")
        self.janus(f"topics elect {topic}")
        eventually("the move", lambda: all(it["leader"] == replicas[0] for it in self.partitions(topic)))

    def write(self, values: Iterable[object], topic: str = "jobs") -> None:
        deliver(Producer(self.client | {"message.max.bytes": 2 << 20}), topic, ((None, str(it)) for it in values))

    def read(self, topic: str) -> list[Message]:
        return list(read_to_end(self.client | {"group.id": "reader", "fetch.wait.max.ms": 50}, topic, [0]))

    def worker(self, *topics: str) -> Worker:
        worker = Worker(self.client, [*topics] or ["jobs"])
        self.cleanup.callback(worker.close)
        return worker

    def lag(self) -> int | None:
        return json.loads(self.attempt("groups describe workers -o json").stdout or "{}").get("lag")

    def metric(self, series: str) -> float:
        """The sum over the running brokers."""
        total = 0.0
        for broker in (it for it in self.json("status")["brokers"] if it["state"] == "running"):
            with urlopen(f"http://{broker['metrics']}/metrics", timeout=TIMEOUT) as response:
                total += sum(map(float, re.findall(f"^{re.escape(series)} (.*)$", response.read().decode(), re.M)))
        return total
