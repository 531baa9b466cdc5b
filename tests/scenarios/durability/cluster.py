"""A local cluster in the working directory, and its clients. Every topic has one partition."""

import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from harness.cluster import Cluster, deliver
from harness.programs import location
from harness.waiting import TIMEOUT, eventually, within


def numbered(count: int) -> list[str]:
    return [f"key-{number}" for number in range(count)]


def value_of(key: str) -> bytes:
    """About 100 of these fill the smallest segment."""
    return f"<{key}>".encode().ljust(10_000, b".")


def send(producer: Producer, topic: str, keys: Iterable[str], tombstones: bool = False) -> None:
    """Writes one batch for each key, and waits until all are acknowledged."""
    deliver(producer, topic, ((it, None if tombstones else value_of(it)) for it in keys), partition=0)


class SinglePartitionCluster(Cluster):
    """With a stage, the previous release creates it. `upgraded` then upgrades all servers, and `mixed` only those
    that the scenario starts again."""

    settings = ("auto.leader.rebalance.enable=false",)

    def __init__(self, data: Path, mode: str, stage: str | None) -> None:
        super().__init__(data, mode, "-o", "json")
        self.stage, self.is_mixed = stage, stage == "mixed"

    def up(self, brokers: int, *settings: str, controllers: int = 1) -> None:
        with self.previous_release() if self.stage else nullcontext():
            super().up(brokers, *settings, controllers=controllers)
        if self.stage == "upgraded":
            self.janus("restart all")

    @contextmanager
    def previous_release(self) -> Iterator[None]:
        """Runs the commands and starts the servers of the previous release."""
        current, programs = self.command, location("JANUS_RELEASED_BIN_DIR")
        self.command = ("env", f"JANUS_BIN_DIR={programs}", programs / "janus", *current[1:])
        try:
            yield
        finally:
            self.command = current

    def start_controller(self) -> None:
        """Starts everything but the brokers."""
        if self.mode == "zookeeper":
            self.janus("start --no-wait zookeeper 1")
        self.janus("start controller 101")

    def address(self, broker: int) -> str:
        return self.bootstrap.split(",")[broker - 1]

    def status(self) -> dict:
        """Empty while no server responds."""
        return json.loads(self.attempt("status").stdout or "{}")

    def wait_until_healthy(self) -> None:
        found = within(TIMEOUT, lambda: self.status().get("health") == "healthy")
        assert found, f"the cluster is not healthy: {self.status().get('problems')}"

    def log_dir(self, broker: int) -> Path:
        return self.data / f"broker-{broker}/data"

    def log(self, broker: int, topic: str) -> Path:
        return self.log_dir(broker) / f"{topic}-0"

    def config(self, broker: int) -> Path:
        return self.data / f"broker-{broker}/server.properties"

    def format(self, broker: int) -> None:
        """Formats the empty log directories of a broker."""
        cluster_id = next(self.data.glob("*/*/meta.properties")).read_text().split("cluster.id=")[1].split()[0]
        self.janus(f"format --config {self.config(broker)} --cluster-id={cluster_id} --ignore-formatted")

    def add_disk(self, broker: int) -> Path:
        """Restarts a broker with a second log directory, and returns that. Its logs stay in the first."""
        self.janus(f"stop broker {broker}")
        config, first = self.config(broker), self.log_dir(broker)
        second = first.with_name("second")
        config.write_text(config.read_text().replace(f"log.dirs={first}", f"log.dirs={first},{second}"))
        self.format(broker)
        self.janus(f"start broker {broker}")
        return second

    def create(self, topic: str, replicas: list[int], *configs: str) -> None:
        new = NewTopic(topic, 1, replica_assignment=[replicas], config=dict(it.split("=") for it in configs))
        self.admin.create_topics([new], request_timeout=TIMEOUT)[topic].result()
        self.wait_for_isr(topic, replicas)

    def partition(self, topic: str) -> dict:
        """Empty while no broker describes the topic."""
        result = self.attempt(f"topics describe {topic}")
        return json.loads(result.stdout)[0]["partitions"][0] if result.returncode == 0 else {}

    def leader(self, topic: str) -> int | None:
        return self.partition(topic).get("leader")

    def wait_for_isr(self, topic: str, isr: list[int]) -> None:
        eventually(f"the ISR of {topic} is {isr}", lambda: set(self.partition(topic).get("isr", [])) == set(isr))

    def wait_for_leader(self, topic: str, broker: int) -> None:
        found = within(TIMEOUT, lambda: self.leader(topic) == broker)
        assert found, f"broker {broker} does not lead {topic}: {self.partition(topic)}"

    def move(self, topic: str, replicas: list[int]) -> None:
        """Returns when these replicas are in sync and the first one leads."""
        self.janus(f"topics move {topic} --to {','.join(map(str, replicas))}")
        self.wait_for_isr(topic, replicas)

        def is_elected() -> bool:
            self.attempt(f"topics elect {topic}")
            return self.leader(topic) == replicas[0]

        eventually(f"broker {replicas[0]} leads {topic}", is_elected)

    def transactional_producer(self) -> Producer:
        """Fences the previous one, and aborts its open transaction."""
        producer = self.producer({"transactional.id": "writer", "transaction.timeout.ms": 900_000})
        producer.init_transactions(TIMEOUT)
        return producer

    def write(self, topic: str, keys: Iterable[str]) -> None:
        send(self.producer(), topic, keys)

    def read(self, topic: str, last: str, check: Callable[[], None] = lambda: None) -> list[str]:
        """The committed keys, up to `last`. Calls `check` whenever the consumer has to wait."""
        keys: list[str] = []
        error: KafkaError | None = None
        config = {"group.id": "reader", "enable.auto.commit": False, "isolation.level": "read_committed"}
        with closing(Consumer(self.client | config | {"auto.offset.reset": "error"})) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            deadline = time.monotonic() + TIMEOUT
            while last not in keys:
                assert time.monotonic() < deadline, f"{topic} ends before {last}: {keys}, {error}"
                message = consumer.poll(1)
                if message is None or (error := message.error()):
                    check()
                    continue
                keys.append(message.key().decode())
                assert message.value().rstrip(b".") == value_of(keys[-1]).rstrip(b"."), f"{keys[-1]} has changed"
        return keys

    def assert_keys(self, topic: str, expected: list[str]) -> None:
        keys = self.read(topic, expected[-1])
        lost, extra = [it for it in expected if it not in keys], [it for it in keys if it not in expected]
        assert keys == expected, f"{topic} has {len(keys)} of {len(expected)} records; unexpected {extra}, lost {lost}"

    def assert_replicas(self, topic: str, replicas: list[int], expected: list[str]) -> None:
        """Reads the topic with each replica as its leader."""
        for index in range(len(replicas)):
            self.move(topic, replicas[index:] + replicas[:index])
            self.assert_keys(topic, expected)
