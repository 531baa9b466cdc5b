"""Follows docs/operations/migrate-from-kafka.md on three brokers of Kafka 3.9, and returns to Kafka, under load."""

import json
import secrets
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer

from harness.programs import binary, location, run, write_properties
from harness.records import read_to_end
from harness.waiting import wait_until
from servers import (
    JAVA,
    check_running,
    daemon,
    empty_directory,
    is_running,
    require_private_network,
    send_signal,
    zookeeper,
)

BROKERS = (1, 2, 3)
BOOTSTRAP = ",".join(f"localhost:{9091 + node}" for node in BROKERS)
CONTROLLERS = ",".join(f"{100 + node}@localhost:{9300 + node}" for node in BROKERS)
ZOOKEEPER = "localhost:2181/kafka"
LOGIN = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin-secret";'


def client(user: str) -> dict[str, object]:
    return {
        "bootstrap.servers": BOOTSTRAP,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": user,
        "sasl.password": f"{user}-secret",
        "reconnect.backoff.max.ms": 1000,
        "log_level": 0,
    }


def read(topic: str, isolation: str = "read_committed", user: str = "admin", partitions: int = 1) -> list[tuple]:
    config = client(user) | {"group.id": "billing", "enable.auto.commit": False, "isolation.level": isolation}
    records = read_to_end(config, topic, range(partitions))
    return sorted((it.partition(), it.offset(), it.key(), it.value(), it.timestamp()) for it in records)


class Clients:
    """A transactional producer and a group's consumer that are never restarted."""

    def __init__(self, protocol: str = "classic") -> None:
        timeouts = {"transaction.timeout.ms": 600_000}
        self.producer = Producer(client("alice") | {"transactional.id": "live"} | timeouts)
        group = {"group.id": "live", "group.protocol": protocol, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(client("alice") | group)
        self.committed, self.longest_wait = 0, 0.0
        self.consumed: set[int] = set()
        self.errors: list[BaseException] = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=it, daemon=True) for it in (self.produce, self.consume)]
        threading.excepthook = lambda failure: self.errors.append(failure.exc_value)
        for thread in self.threads:
            thread.start()

    def produce(self) -> None:
        self.producer.init_transactions()
        while not self.stopping.wait(0.1):
            began = time.monotonic()
            self.producer.begin_transaction()
            self.producer.produce("live", str(self.committed), partition=self.committed % 3)
            self.producer.commit_transaction()
            self.committed += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)

    def consume(self) -> None:
        self.consumer.subscribe(["live"])
        while not self.stopping.is_set() or self.threads[0].is_alive() or len(self.consumed) < self.committed:
            message = self.consumer.poll(0.2)
            if message is not None and not message.error():
                self.consumed.add(int(message.value()))

    def await_progress(self) -> float:
        """Returns the longest transaction since the last call."""
        target = self.committed + 6
        wait_until("the clients", lambda: bool(self.errors) or self.consumed >= set(range(target)))
        assert not self.errors, self.errors
        longest, self.longest_wait = self.longest_wait, 0.0
        return longest

    def finish(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(60)
        assert not self.errors and self.consumed == set(range(self.committed)), self.errors
        assert sorted(int(it[3]) for it in read("live", partitions=3)) == list(range(self.committed))


class Adoption:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.secret = root / "secret"
        self.secret.write_text(secrets.token_hex())
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": LOGIN}
        self.login = write_properties(root / "client.properties", login)
        self.kafka = (*JAVA, "-cp", f"{location('KAFKA_ZOOKEEPER_HOME')}/libs/*")
        for node in BROKERS:
            write_properties(empty_directory(root / f"kafka-{node}") / "server.properties", self.properties(node))

    def properties(self, node: int) -> dict[str, str]:
        return {
            "broker.id": str(node),
            "zookeeper.connect": ZOOKEEPER,
            "log.dirs": f"{self.root}/data-{node}a,{self.root}/data-{node}b",
            "listeners": f"SASL_PLAINTEXT://localhost:{9091 + node}",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": LOGIN,
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:admin",
            "inter.broker.protocol.version": "3.9",
            "default.replication.factor": "3",
            "min.insync.replicas": "2",
            "offsets.topic.num.partitions": "3",
            "transaction.state.log.num.partitions": "3",
            "group.initial.rebalance.delay.ms": "0",
            "log.cleaner.backoff.ms": "500",
            "log.cleaner.dedupe.buffer.size": "8388608",
            "num.io.threads": "2",
        }

    def command(self, words: str) -> list[str | Path]:
        options = ("--bootstrap", BOOTSTRAP, "--command-config", self.login, "--secret-file", self.secret)
        return [binary("janus"), *words.split(), *options, "--timeout=120"]

    def janus(self, words: str, stdin: str = "") -> str:
        return run(*self.command(words), stdin=stdin)

    def expect_blocker(self, words: str, reason: str) -> None:
        result = subprocess.run(self.command(f"{words} -o json"), capture_output=True, text=True, check=False)
        assert result.returncode == 1 and reason in str(json.loads(result.stdout)["blockers"]), result

    def prepare(self, node: int) -> str:
        return (
            f"adopt prepare --config {self.root}/kafka-{node}/server.properties --controllers {CONTROLLERS} "
            f"--controller {100 + node} --controller-dir {self.root}/metadata-{node} --out {self.root}/etc-{node}"
        )

    @contextmanager
    def running(self, *groups: dict[str, tuple[str | Path, ...]]) -> Iterator[None]:
        """Starts all servers, and at the end stops one group after the other gracefully."""
        with ExitStack() as stack:
            for name, command in (server for group in groups for server in group.items()):
                stack.enter_context(daemon(self.root / name, *command))

            def is_healthy() -> bool:
                check_running(self.root)
                status = subprocess.run(self.command("status -o json"), capture_output=True, check=False).stdout
                status = json.loads(status or "{}")
                return len(status.get("brokers", ())) == len(BROKERS) and status["health"] == "healthy"

            wait_until("a healthy cluster", is_healthy, interval=1)
            yield
            for group in groups:
                directories = [self.root / name for name in group]
                for directory in filter(is_running, directories):
                    send_signal(directory, signal.SIGTERM)
                wait_until("the servers to stop", lambda waiting=directories: not any(map(is_running, waiting)))

    def on_kafka(self):
        return self.running({f"kafka-{node}": (*self.kafka, "kafka.Kafka", "server.properties") for node in BROKERS})

    def on_janus(self, controllers=BROKERS):
        def servers(role: str, nodes) -> dict[str, tuple[str | Path, ...]]:
            program = binary(f"janus-{role}")
            return {f"{role}-{node}": (program, self.root / f"etc-{node}/{role}.properties") for node in nodes}

        return self.running(servers("broker", BROKERS), servers("controller", controllers))

    def create_admin(self) -> None:
        main = ("org.apache.zookeeper.ZooKeeperMain", "-server", "localhost:2181")
        run(*self.kafka, *main, "create", "/kafka")
        user = ("--entity-type=users", "--entity-name=admin", "--add-config=SCRAM-SHA-512=[password=admin-secret]")
        run(*self.kafka, "kafka.admin.ConfigCommand", "--zookeeper", ZOOKEEPER, "--alter", *user)

    def fill(self) -> Producer:
        """Returns a producer whose transaction is open."""
        compacted = "--config cleanup.policy=compact --config segment.ms=100 --config min.cleanable.dirty.ratio=0.01"
        for topic in ("live --partitions 3", "ledger", "private --config retention.ms=-1", f"prices {compacted}"):
            self.janus(f"topics create {topic}")
        self.janus("users create alice", stdin="alice-secret")
        resources = ("--topic live", "--topic ledger", "--group live", "--group billing", "--transactional-id live")
        for resource in resources:
            self.janus(f"acls add --user alice --operation all {resource}")
        self.janus("quotas set --user alice producer_byte_rate=5000000")
        self.janus("config set broker default log.retention.ms=999999999")

        def compact() -> bool:
            self.janus("produce prices --key-separator :", stdin="".join(f"{key}:{time.time()}\n" for key in range(9)))
            return read("prices")[0][1] > 0

        wait_until("Kafka to compact", compact, interval=1)
        self.janus("config set topic prices min.compaction.lag.ms=999999999")
        self.janus("produce private", stdin="a\nb\nc\n")
        self.janus("consume private --group billing --from-beginning --max 2")
        producer = Producer(client("admin") | {"transactional.id": "slow", "transaction.timeout.ms": 900_000})
        producer.init_transactions()
        for outcome, end in (("committed", producer.commit_transaction), ("aborted", producer.abort_transaction)):
            producer.begin_transaction()
            producer.produce("ledger", outcome)
            producer.flush()
            end()
        producer.begin_transaction()
        producer.produce("ledger", "open")
        producer.flush()
        return producer

    def observe(self) -> dict[str, Any]:
        denial = Producer(client("alice")).list_topics("private", timeout=60).topics["private"].error
        assert denial is not None and denial.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, denial
        groups = json.loads(self.janus("groups describe billing -o json"))
        return {
            "prices": read("prices"),
            "private": read("private"),
            "committed": read("ledger", user="alice"),
            "uncommitted": read("ledger", "read_uncommitted"),
            "lag": groups["lag"],
        }

    def test(self) -> None:
        self.create_admin()
        record = self.root / "before.json"

        def compare(step: str) -> None:
            wait = clients.await_progress()
            self.janus(f"adopt verify --against {record}")
            after = self.observe()
            assert after == before, (after, before)
            print(f"{step}: records, offsets, configuration and permissions are equal; clients waited {wait:.1f} s")

        with self.on_kafka():
            slow = self.fill()
            clients = Clients()
            clients.await_progress()
            self.janus("status --wait")
            before = self.observe()
            assert [it[3] for it in before["committed"]] == [b"committed"] and len(before["uncommitted"]) == 3
            self.janus(f"adopt verify --save {record}")
            for node in BROKERS:
                print(self.janus(f"adopt plan --config {self.root}/kafka-{node}/server.properties"), end="")
            plan = f"adopt plan --config {self.root}/kafka-1/server.properties --set"
            self.expect_blocker(f"{plan} authorizer.class.name=", "ACLs")
            self.expect_blocker(f"{plan} zookeeper.connect=localhost:2181/mistyped", "no cluster there")
            self.expect_blocker(f"{plan} sasl.enabled.mechanisms=SCRAM-SHA-512,DIGEST-MD5", "DIGEST-MD5")
            self.expect_blocker(self.prepare(1), "Apache Kafka is running")
            compare("on Kafka")
        self.expect_blocker(self.prepare(1).replace(CONTROLLERS, "101@localhost:9092"), "uses the port")
        for node in BROKERS * 2:
            self.janus(self.prepare(node))
        undo = [f"adopt undo --config {self.root}/etc-{node}/broker.properties" for node in BROKERS]
        with self.on_janus():
            compare("adopted")
            self.janus("mode switch --to raft")
            compare("in raft mode")
            self.expect_blocker(f"{undo[0]} --dry-run", "has left this ensemble")
            self.janus(f"mode switch --to zookeeper --zookeeper {ZOOKEEPER}")
            compare("in ZooKeeper mode")
            self.janus(f"{undo[0]} --dry-run")
            self.expect_blocker(undo[0], "a Janus server is running")
        for command in undo:
            print(self.janus(command), end="")
        with self.on_kafka():
            compare("back on Kafka")
            slow.commit_transaction()
            wait_until("the commit", lambda: [it[3] for it in read("ledger")] == [b"committed", b"open"])
            clients.finish()
            print(f"the open transaction committed; {clients.committed} others are stored once each")


def main() -> None:
    require_private_network()
    root = empty_directory(Path(sys.argv[1]).resolve())
    with zookeeper(root):
        Adoption(root).test()


if __name__ == "__main__":
    main()
