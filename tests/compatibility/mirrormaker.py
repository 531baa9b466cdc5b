"""Follows docs/operations/mirrormaker.md from Apache Kafka to Janus in both modes, and from Janus to Kafka."""

import argparse
import json
import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from harness.local import LocalCluster
from harness.programs import binary, run
from harness.records import read_to_end
from harness.waiting import wait_until
from servers import JAVA, check_running, cluster, daemon, empty_directory, require_private_network

GUIDE = Path(__file__).parents[2] / "docs/operations/mirrormaker.md"
# The last partition of `orders` stays empty.
PARTITIONS = {"orders": 3, "payments": 1}
# MirrorMaker's default excludes a group with this prefix.
GROUP = "connect-billing"
LOG_START = 1000
MAX_MESSAGE_BYTES = "4000000"
MONTH_MS = 30 * 86_400_000
JAAS = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="mirror" password="secret"'
LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": f"{JAAS};"}


class MirroredCluster:
    """A running source or target. `mirror_settings` are the client settings with which MirrorMaker connects to it."""

    def __init__(self, bootstrap: str, mirror_settings: dict[str, str]) -> None:
        self.bootstrap = bootstrap
        self.mirror_settings = {"bootstrap.servers": bootstrap} | mirror_settings
        self.client = {"bootstrap.servers": bootstrap, "log_level": 0}

    def janus(self, *arguments: str) -> str:
        return run(binary("janus"), "--bootstrap", self.bootstrap, *arguments)

    def consumer_config(self, group: str) -> dict[str, object]:
        return self.client | {"group.id": group, "enable.auto.commit": False}

    def topics(self) -> set[str]:
        topics = AdminClient(self.client).list_topics(timeout=60).topics
        return {name for name in topics if not name.startswith("__")}

    def read(self, topic: str, partition: int) -> dict[int, tuple]:
        """The committed records by offset."""
        records = read_to_end(self.consumer_config("reader"), topic, [partition])
        return {it.offset(): (it.key(), it.value(), it.headers(), it.timestamp()) for it in records}

    def commit(self, group: str, offset: int) -> None:
        consumer = Consumer(self.consumer_config(group))
        offsets = [TopicPartition("orders", 0, offset), TopicPartition("orders", 2, 0)]
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()

    def committed(self, group: str, partition: int = 0) -> int:
        consumer = Consumer(self.consumer_config(group))
        [position] = consumer.committed([TopicPartition("orders", partition)], 60)
        consumer.close()
        return position.offset

    def produce_orders(self, numbers: range) -> None:
        producer = Producer(self.client | {"enable.idempotence": True})
        for number in numbers:
            producer.produce("orders", str(number), f"k{number}", number % 2, headers={"n": str(number)})
        assert producer.flush(120) == 0

    def produce_unusual_records(self) -> None:
        """Records that MirrorMaker cannot copy with its defaults."""
        producer = Producer(self.client | {"message.max.bytes": 10_000_000, "compression.type": "zstd"})
        month_ago = int(time.time() * 1000) - MONTH_MS
        for value in (b"old", random.Random(1).randbytes(2_000_000), bytes(6_000_000)):
            producer.produce("payments", value, timestamp=month_ago)
            assert producer.flush(120) == 0
        self.janus("config", "set", "topic", "payments", "message.timestamp.before.max.ms=3600000")

    def fill(self) -> None:
        admin = AdminClient(self.client)
        overrides = {"max.message.bytes": MAX_MESSAGE_BYTES}
        topics = [NewTopic(name, count, config=overrides) for name, count in PARTITIONS.items()]
        for created in admin.create_topics(topics).values():
            created.result()
        self.produce_orders(range(8000))
        for deleted in admin.delete_records([TopicPartition("orders", 0, LOG_START)]).values():
            deleted.result()
        self.produce_unusual_records()
        producer = Producer(self.client | {"transactional.id": "payments"})
        producer.init_transactions()
        for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
            producer.begin_transaction()
            producer.produce("payments", value)
            producer.flush()
            end()
        self.commit(GROUP, 4000)
        self.commit("behind", 3000)

    def last_offset(self, topic: str, partition: int) -> int | None:
        options = ("--partition", str(partition), "--offset", "-1000", "--until-end", "--format", "%o")
        offsets = self.janus("consume", topic, *options).splitlines()
        return int(offsets[-1]) if offsets else None

    def copied_offsets(self) -> dict[tuple[str, int], int]:
        options = ("--from-beginning", "--until-end", "--format", r"%k\t%v")
        offsets = {}
        for line in self.janus("consume", "mm2-offsets.old.internal", *options).splitlines():
            (connector, place), value = map(json.loads, line.split("\t"))
            if connector == "MirrorSourceConnector":
                offsets[place["topic"], place["partition"]] = value["offset"]
        return offsets


@contextmanager
def start(system: str, root: Path) -> Iterator[MirroredCluster]:
    """Three brokers. On Kafka, MirrorMaker must log in."""
    if system == "kafka":
        addresses = "PLAINTEXT://localhost:700{0},SASL_PLAINTEXT://localhost:710{0}"
        listeners = [{"listeners": addresses.format(node)} for node in (1, 2, 3)]
        shared = {
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{JAAS} user_mirror="secret";',
        }
        with cluster(system, root, listeners, shared):
            yield MirroredCluster("localhost:7001", LOGIN | {"bootstrap.servers": "localhost:7101"})
        return
    with LocalCluster(root / "janus").running(f"--mode {system} --controllers=1"):
        yield MirroredCluster("localhost:9092", {})


def migrate(old: MirroredCluster, new: MirroredCluster, libs: Path, root: Path) -> None:
    for it in (old, new):
        it.janus("config", "set", "broker", "default", "log.retention.ms=-1")
    old.fill()
    [guide] = re.findall(r"```properties\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    clusters = {"old": old, "new": new}
    own = [f"{name}.{key}={value}\n" for name, it in clusters.items() for key, value in it.mirror_settings.items()]
    file = root / "mirrormaker.properties"
    file.write_text(guide + "".join(own))

    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    with daemon(root / "mirrormaker", *JAVA, "-cp", f"{libs}/*", main, file):

        def wait_for(what: str, done) -> None:
            wait_until(what, lambda: check_running(root) or done(), interval=2)

        wait_for("the topics", lambda: new.topics() >= set(PARTITIONS))
        old.produce_orders(range(8000, 10_000))
        old.commit(GROUP, 5000)
        assert "Ongoing" not in old.janus("transactions", "list")
        records = {(topic, it): old.read(topic, it) for topic, count in PARTITIONS.items() for it in range(count)}
        last_offsets = {place: offset for place in records if (offset := old.last_offset(*place)) is not None}
        wait_for("the records", lambda: new.copied_offsets() == last_offsets)
        wait_for("the group that is at the end", lambda: new.committed(GROUP) == 5000 - LOG_START)
        wait_for("the group that is behind", lambda: new.committed("behind") >= 0)

    for place, expected in records.items():
        assert new.read(*place) == dict(enumerate(expected.values())), place
    assert [len(it[1]) for it in records["payments", 0].values()] == [3, 2_000_000, 6_000_000, len("committed")]
    assert new.committed(GROUP, partition=2) < 0
    new.janus("groups", "reset-offsets", GROUP, "--topic=orders", "--partition=2", "--to=earliest", "--execute")
    assert (new.committed(GROUP), new.committed(GROUP, partition=2)) == (5000 - LOG_START, 0)
    admin = AdminClient(new.client)
    [config] = admin.describe_configs([ConfigResource("topic", "orders")]).values()
    assert config.result()["max.message.bytes"].value == MAX_MESSAGE_BYTES
    assert config.result()["retention.ms"].value == "-1"
    assert old.topics() == set(PARTITIONS), old.topics()
    repeated = 3000 - LOG_START - new.committed("behind")
    assert repeated >= 0, "the group would skip records"
    print(f"{sum(map(len, records.values()))} records are equal; the group that was behind repeats {repeated}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("libs", type=Path, help="the directory of MirrorMaker's jars")
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs")
    options = parser.parse_args()
    require_private_network()
    for source, target in (("kafka", "raft"), ("kafka", "zookeeper"), ("raft", "kafka")):
        print(f"from {source} to {target}: ", end="")
        root = empty_directory(options.out.resolve() / f"{source}-{target}")
        with start(source, root) as old, start(target, root) as new:
            migrate(old, new, options.libs, root)


if __name__ == "__main__":
    main()
