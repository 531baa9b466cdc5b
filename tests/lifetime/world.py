"""The two sites, the applications, and what the operator knows about them."""

import itertools
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka.admin import AdminClient

from applications import (
    DEAD_LETTERS,
    EVENTS,
    INVOICES,
    JOBS,
    OPTIONAL_TOPICS,
    ORDERS,
    STOCK,
    Application,
    Load,
    Pipeline,
    Producer,
    Table,
)
from clients import Layout, Writer, end_offsets, layout
from failures import Failure
from groups import ConsumerGroup, Workers
from harness.kerberos import SERVICE, Realm
from notes import Notes, Record, Snapshot
from saved import SavedTopic
from script import Options
from sites import PASSWORD, Site
from streams import StreamsGroup

TOPICS = (EVENTS, STOCK, ORDERS, INVOICES, JOBS, DEAD_LETTERS, *OPTIONAL_TOPICS)
TOPIC_CONFIGS = {
    STOCK: "cleanup.policy=compact segment.ms=2000 min.cleanable.dirty.ratio=0.01",
    DEAD_LETTERS: "errors.deadletterqueue.group.enable=true",
}
# A compacted topic cannot be tiered.
TIERABLE = tuple(it for it in TOPICS if it != STOCK)
TIER_CONFIG = "remote.storage.enable=true local.retention.ms=1000 segment.ms=1000"
QUEUE_CONFIG = (
    f"share.auto.offset.reset=earliest errors.deadletterqueue.topic.name={DEAD_LETTERS} "
    "errors.deadletterqueue.copy.record.enable=true"
)
MONTH = 30 * 24 * 3600


@dataclass
class Mirror:
    name: str
    is_throttled: bool = False
    user: str = "admin"
    copiers: list[subprocess.Popen] = field(default_factory=list)
    is_promoted: bool = False
    # The clusters have had different histories since the mirror last followed its source.
    has_diverged: bool = False
    # The inputs that the source deleted before they were copied. Only their outputs can be copied.
    missed_inputs: set[str] = field(default_factory=set)

    def is_copying(self) -> bool:
        return any(it.poll() is None for it in self.copiers)

    def stop(self) -> None:
        for copier in self.copiers:
            copier.kill()
            copier.wait()
        self.copiers = []


@dataclass
class Backup:
    directory: Path
    # When each machine's latest part was begun, and what the cluster had then.
    times: dict[int, int] = field(default_factory=dict)
    snapshots: dict[int, Snapshot] = field(default_factory=dict)
    # The machines of the cluster when `--verify` last passed.
    verified: dict[int, list[str]] | None = None
    # Every partition was in several parts at that time.
    is_redundant: bool = False
    is_corrupt: bool = False
    # The topics that `restore --topic` must be able to bring back.
    topics: dict[str, SavedTopic] = field(default_factory=dict)


class World:
    def __init__(self, directory: Path, port: int, options: Options) -> None:
        self.directory, self.port, self.options = directory, port, options
        # The topics that the operator tiers. Without any, the sites have no buckets.
        self.tiered = tuple(filter(None, options.get("tiered", "").split(",")))
        self.active = Site(directory / "east", port, bool(self.tiered))
        self.standby = Site(directory / "west", port + 1000, bool(self.tiered))
        self.notes = Notes(TOPICS)
        self.failures: list[Failure] = []
        self.numbers = itertools.count(1)
        self.mirror: Mirror | None = None
        self.realm: Realm | None = None
        self.backup = Backup(directory / "backup")
        # For each site, the topics that the user `guest` is denied, and since when.
        self.denials: dict[str, dict[str, int]] = {"east": {}, "west": {}}
        # The users that operations have created on the active site, with their passwords.
        self.users: dict[str, str] = {}
        self.partitions_written: dict[str, list[int]] = {}
        self._writer: Writer | None = None
        self._admin: AdminClient | None = None
        self.producer, self.pipeline, self.workers = Producer(self), Pipeline(self), Workers(self)
        self.applications: dict[str, Application] = {
            "producer": self.producer,
            "table": Table(self),
            "pipeline": self.pipeline,
            "classic": ConsumerGroup(self, "classic"),
            "consumer": ConsumerGroup(self, "consumer"),
            "streams": StreamsGroup(self),
            "workers": self.workers,
        }

    def report(self, check: str, detail: str) -> None:
        self.failures.append(Failure(check, detail))

    def site(self, options: Options) -> Site:
        return self.standby if options.get("site") == "standby" else self.active

    def start(self) -> None:
        """Creates the active site, and gives it a month of history."""
        level = self.options.get("level")
        if self.options.get("kerberos") == "on":
            self.realm = Realm(self.directory, self.port - 1)
            for principal in (SERVICE, "guest"):
                self.realm.add(principal)
            self.realm.kinit("guest")
            self.active.kerberos_entry = self.standby.kerberos_entry = self.realm.jaas(SERVICE)
        self.active.create(self.options.get("mode", "raft"), f"--feature janus.version={level}" if level else "")
        self.create_users(self.active)
        self.allow_guest()
        for topic in TOPICS:
            self.notes.expect_topic(topic, topic not in OPTIONAL_TOPICS or topic in self.options)
        self.create_topics([it for it in TOPICS if self.notes.topics[it].exists])
        self.configure_queue()
        for topic in filter(None, self.options.get("denied", "").split(",")):
            self.active.janus(f"acls add --user guest --deny --operation read --topic {topic}")
            self.denials[self.active.name][topic] = self.notes.now()
        if self.options.get("balancing") == "on":
            self.active.janus("config set broker default janus.balancing.enable=true")
        for application in self.applications.values():
            application.enter("stopped", Load(12, age=MONTH))

    def create_users(self, site: Site) -> None:
        for user in ("shop", "guest"):
            site.janus(f"users set {user} --mechanism SCRAM-SHA-512", stdin=PASSWORD)
        resources = "--topic shop. --topic dlq. --group shop. --transactional-id shop. --prefixed"
        site.janus(f"acls add --user shop --operation all {resources}")

    def allow_guest(self) -> None:
        self.active.janus("acls add --user guest --consumer --topic shop. --group shop. --prefixed")

    def topic_configs(self, topic: str) -> list[str]:
        return TOPIC_CONFIGS.get(topic, "").split() + TIER_CONFIG.split() * (topic in self.tiered)

    def topic_options(self, topic: str) -> str:
        """The step `cluster` gives each topic as PARTITIONSxREPLICAS."""
        partitions, replicas = self.options.get(topic, "2x3").split("x")
        configs = [*self.topic_configs(topic), *["min.insync.replicas=1"] * (replicas != "3")]
        return f"--partitions {partitions} --replication-factor {replicas}" + "".join(
            f" --config {it}" for it in configs
        )

    def create_topics(self, topics: list[str]) -> None:
        for topic in topics:
            self.active.janus(f"topics create {topic} --if-not-exists {self.topic_options(topic)}")

    def configure_queue(self) -> None:
        self.active.janus(f"config set topic {DEAD_LETTERS} {TOPIC_CONFIGS[DEAD_LETTERS]}")
        self.active.janus(f"config set group {self.workers.name} {QUEUE_CONFIG}")

    def client_config(self) -> dict[str, object]:
        return self.active.client_config("shop")

    def writer(self) -> Writer:
        self._writer = self._writer or Writer(self.client_config(), self.notes)
        return self._writer

    def admin(self) -> AdminClient:
        if self._admin is None:
            self._admin = AdminClient(self.client_config())
        return self._admin

    def layout(self) -> Layout:
        return layout(self.admin())

    def feed(self, topic: str, load: Load) -> list[Record]:
        """Writes to every partition, and waits for the acknowledgements."""
        writer = self.writer()
        partitions = self.partitions_written[topic] = writer.partitions(topic)
        chosen = itertools.islice(itertools.cycle(partitions), max(load.count, len(partitions)))
        records = [writer.send(topic, it, size=load.size, age=load.age) for it in chosen]
        writer.flush()
        return records

    def flush(self) -> None:
        if self._writer:
            self._writer.flush()

    def close_writer(self) -> None:
        if self._writer:
            self._writer.close()
        self._writer = None

    def close_clients(self) -> None:
        """Open transactions and unacknowledged writes stay as they are."""
        for application in self.applications.values():
            application.close()
        self.close_writer()
        self._admin = None

    @contextmanager
    def clients_stopped(self, gracefully: bool = False) -> Iterator[None]:
        if gracefully:
            self.flush()
            self.pipeline.abort()
        self.close_clients()
        with self.producer.paused():
            yield

    def note_missed_inputs(self, inputs: list[Record]) -> None:
        """Runs before the source deletes these inputs."""
        mirror = self.mirror
        if not mirror or mirror.is_promoted:
            return
        ends = end_offsets(self.standby.client_config("shop"), ORDERS, {it.partition for it in inputs})
        mirror.missed_inputs |= {it.id for it in inputs if it.offset >= ends.get(it.partition, 0)}

    def lose_history(self, is_atomic: bool) -> None:
        """Follows a rollback of the notes. Unless it is atomic, an input's offset may outlive its output."""
        if self.mirror:
            self.mirror.has_diverged = True
        if not is_atomic:
            self.notes.repeatable |= self.notes.owed
            self.notes.owed &= {it.key for it in self.notes.topics[INVOICES].required()}

    def stop(self) -> None:
        if self.mirror:
            self.mirror.stop()
        for site in (self.active, self.standby):
            site.run("kill all")
        if self.realm:
            self.realm.stop()
