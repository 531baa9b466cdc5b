"""Two small local clusters, their clients, and the copiers between them."""

import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, IsolationLevel, Message, Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness.cluster import Cluster, deliver
from harness.programs import attempt, binary, write_properties
from harness.records import read_to_end
from harness.waiting import TIMEOUT, eventually, within

# In seconds. A copier looks for new topics and offsets at least every 10 s.
ROUND = 12
NAME = "standby"
PASSWORD = "known-to-the-test"


def throughout(seconds: float, what: str, holds: Callable[[], object]) -> None:
    assert not within(seconds, lambda: not holds()), f"no longer true: {what}"


def numbered(numbers: Iterable[int]) -> list[str]:
    return [str(it) for it in numbers]


def send(producer: Producer, topic: str, keys: Iterable[str], size: int | None = 10) -> None:
    """Waits until all are acknowledged. Without a size, the records are tombstones."""
    deliver(producer, topic, ((it, None if size is None else bytes(size)) for it in keys))


class Site(Cluster):
    """A cluster, as its administrator sees it. A method without a partition means partition 0."""

    settings = ("auto.create.topics.enable=false", "group.initial.rebalance.delay.ms=0")

    def up(self, *settings: str, brokers: int = 1, secure: bool = False) -> None:
        super().up(brokers, *settings, secure=secure)

    def rejects(self, words: str, *reasons: str, timeout: int = 8) -> None:
        """The command exits with 1, and its message has all of `reasons`."""
        done = attempt(binary("janus"), "--data", self.data, f"--timeout={timeout}", *words.split(), timeout=TIMEOUT)
        assert done.returncode == 1, f"janus {words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        assert all(it in done.stderr for it in reasons), f"janus {words} does not name {reasons}:\n{done.stderr}"

    def file(self, user: str = "admin") -> Path:
        """The client properties with which `janus` connects as this user."""
        properties = {"bootstrap.servers": self.bootstrap}
        if "sasl.password" in self.client:
            password = self.client["sasl.password"] if user == "admin" else PASSWORD
            module = "org.apache.kafka.common.security.scram.ScramLoginModule"
            properties |= {
                "security.protocol": "SASL_SSL",
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": str(self.data / "security/ca.pem"),
                "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
            }
        path = self.data.with_name(f"{self.data.name}-{user}.properties")
        return path if path.exists() else write_properties(path, properties)

    def add_user(self, user: str, *acls: str) -> None:
        self.janus(f"users create {user}", stdin=PASSWORD)
        for flags in acls:
            self.janus(f"acls add --user {user} {flags}")

    def topics(self) -> set[str]:
        return {it for it in self.admin.list_topics(timeout=TIMEOUT).topics if not it.startswith("__")}

    def create(self, topic: str, records: int = 0, *settings: str, partitions: int = 1) -> None:
        self.janus(f"topics create {topic} --partitions {partitions}" + "".join(f" --config {it}" for it in settings))
        if records:
            self.write(topic, numbered(range(records)))

    def write(self, topic: str, keys: Iterable[str], size: int | None = 10) -> None:
        send(self.producer({"batch.num.messages": 10}), topic, keys, size)

    def consumer_config(self, group: str) -> dict[str, Any]:
        reading = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
        return self.client | reading | {"group.id": group}

    def records(self, topic: str) -> list[Message]:
        """The committed records of all partitions."""
        partitions = self.admin.list_topics(topic, TIMEOUT).topics[topic].partitions
        return list(read_to_end(self.consumer_config("reader"), topic, list(partitions)))

    def keys(self, topic: str) -> list[str]:
        return [it.key().decode() for it in self.records(topic)]

    def offset(self, topic: str, partition: int, which: OffsetSpec, isolation: IsolationLevel) -> int:
        """It is -1 if the topic does not exist."""
        wanted, deadline = {TopicPartition(topic, partition): which}, time.monotonic() + TIMEOUT
        while topic in self.topics():
            [found] = self.admin.list_offsets(wanted, isolation_level=isolation, request_timeout=TIMEOUT).values()
            # The request fails for a moment in a new leader epoch.
            if not found.exception() or time.monotonic() > deadline:
                return found.result().offset
            time.sleep(0.1)
        return -1

    def log_start(self, topic: str, partition: int = 0) -> int:
        return self.offset(topic, partition, OffsetSpec.earliest(), IsolationLevel.READ_UNCOMMITTED)

    def end(self, topic: str, partition: int = 0) -> int:
        return self.offset(topic, partition, OffsetSpec.latest(), IsolationLevel.READ_UNCOMMITTED)

    def stable_end(self, topic: str, partition: int = 0) -> int:
        return self.offset(topic, partition, OffsetSpec.latest(), IsolationLevel.READ_COMMITTED)

    def delete_records(self, topic: str, before: int) -> None:
        self.janus(f"topics delete-records {topic} --partition 0 --before {before} --yes")

    def commit(self, group: str, topic: str, offset: int) -> None:
        self.janus(f"groups reset-offsets {group} --topic {topic} --to {offset} --execute")

    def committed(self, group: str, topic: str, partition: int = 0) -> int | None:
        # The admin client of librdkafka can crash while the coordinator loads.
        with closing(Consumer(self.consumer_config(group) | {"isolation.level": "read_uncommitted"})) as consumer:
            [found] = consumer.committed([TopicPartition(topic, partition)], TIMEOUT)
        return found.offset if found.offset >= 0 else None

    def wait_for_offset(self, group: str, topic: str, offset: int | None) -> None:
        has_offset = within(TIMEOUT, lambda: self.committed(group, topic) == offset)
        assert has_offset, f"{group} is at {self.committed(group, topic)} in {topic}, not at {offset}"

    @contextmanager
    def member(self, group: str, topic: str) -> Iterator[Consumer]:
        with closing(Consumer(self.consumer_config(group))) as consumer:
            consumer.subscribe([topic])
            eventually(f"a member of {group}", lambda: (consumer.poll(0.1), consumer.assignment())[1])
            yield consumer

    def mirror(self, name: str = NAME) -> dict[str, Any]:
        """The status, which has no topics until the copier has created one."""
        return next((it for it in self.json("mirror status")["mirrors"] if it["name"] == name), {"topics": []})

    def mirrored(self, topic: str, name: str = NAME) -> dict[str, Any]:
        return next((it for it in self.mirror(name)["topics"] if it["topic"] == topic), {})

    def states(self, name: str = NAME) -> dict[str, str]:
        """The state of each topic, or the reason if it has stopped."""
        return {it["topic"]: it["reason"] or it["state"] for it in self.mirror(name)["topics"]}

    def wait_for_state(self, topic: str, state: str, name: str = NAME) -> None:
        found = within(TIMEOUT, lambda: self.states(name).get(topic) == state, interval=0.5)
        assert found, f"{topic} is not {state}: {self.mirrored(topic, name)}"


class Copier:
    def __init__(self, source: Site, target: Site, name: str, flags: str, user: str, log: Path) -> None:
        self.source, self.target, self.name, self.log = source, target, name, log
        self.command = (*target.command, "mirror", "run", name, "--source", source.file(user), *flags.split())
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def restart(self) -> None:
        self.kill()
        self.start()

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def wait_for(self, what: str, holds: Callable[[], object]) -> None:
        def holds_while_running() -> object:
            assert self.process.poll() is None, f"the copier has exited:\n{self.log.read_text()[-2000:]}"
            return holds()

        eventually(what, holds_while_running)

    def wait_for_copy(self, *topics: str) -> None:
        """Until the topics end where the source's do, and the copier has reported that."""
        for topic in topics:
            self.wait_for(f"a copy of {topic}", lambda it=topic: self.target.end(it) == self.source.end(it) >= 0)
            self.wait_for("its report", lambda it=topic: self.target.mirrored(it, self.name).get("lag_records") == 0)

    def fails(self, *reasons: str) -> None:
        """It exits with 1, and its message has all of `reasons`."""
        has_exited = within(TIMEOUT, lambda: self.process.poll() is not None)
        message = self.log.read_text()
        assert has_exited, f"the copier keeps running:\n{message}"
        assert self.process.returncode == 1 and all(it in message for it in reasons), (self.process.returncode, message)


class Sites:
    """`primary` is the source and `standby` the target, except during a failback."""

    def __init__(self, root: Path, mode: str) -> None:
        self.root = root
        self.primary, self.standby = Site(root / "primary", mode), Site(root / "standby", mode)
        self.copiers: list[Copier] = []
        self.cleanup = ExitStack()

    def up(self) -> tuple[Site, Site]:
        self.primary.up()
        self.standby.up()
        return self.primary, self.standby

    def copier(self, source: Site, target: Site, name: str, flags: str, user: str = "admin") -> Copier:
        self.copiers.append(Copier(source, target, name, flags, user, self.root / f"copier-{len(self.copiers)}.log"))
        return self.copiers[-1]

    def copy(self, flags: str = "--topics .*", user: str = "admin") -> Copier:
        return self.copier(self.primary, self.standby, NAME, flags, user)

    def copy_back(self, *topics: str) -> Copier:
        """Returns when the primary's topics are taken over, and the copier has reported."""
        copier = self.copier(self.standby, self.primary, "failback", "--topics .* --existing")
        copier.wait_for("the takeover", lambda: self.primary.states("failback") == dict.fromkeys(topics, "unverified"))
        copier.wait_for("its report", lambda: self.primary.mirror("failback")["copier_seen_ms"])
        return copier

    def promotion(self, flags: str = "", user: str = "admin") -> str:
        return f"mirror promote {NAME} --yes --source {self.primary.file(user)} {flags}"

    def resume_failback(self, flags: str = "") -> dict[str, Any]:
        return self.primary.json(f"mirror resume failback --yes --source {self.standby.file()} {flags}")

    def fail_over(self, flags: str = "") -> str:
        return self.standby.janus(f"mirror failover {NAME} --yes {flags}")

    def close(self) -> None:
        with self.cleanup:
            for copier in self.copiers:
                copier.kill()
        for site in (self.primary, self.standby):
            site.close()
