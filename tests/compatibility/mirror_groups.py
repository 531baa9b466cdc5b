"""One application in three client libraries, which `make run NAME=mirror` moves from Kafka to Janus.

It writes its values in an aborted transaction and again in a committed one. Then it joins its group, reads a given
number of committed records, and commits their offsets. It prints the partition, offset and value of each.

A share group moves too.
"""

import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, ShareConsumer, TopicPartition

from harness.programs import location, run, write_properties
from harness.waiting import wait_until
from mirror_clusters import SHARE_GROUP, Side, Target
from mirror_logs import PAYMENTS, create, produce, records, send, transactional
from servers import JAVA

VALUES_PER_RUN = 12
JOBS = "shop.jobs"
FINISHED, BACKLOG = range(10), range(10, 30)
SHARE_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    "share.record.lock.duration.ms": "45000",
}

# Takes the cluster, the name of the group and of the producer, the values to write, and the number of records to read.
Program = Callable[[Side, str, list[str], int], list[str]]


def java(programs: Path, protocol: str, side: Side, name: str, values: list[str], count: int) -> list[str]:
    file = write_properties(side.data / f"{name}.properties", side.java | {"group.protocol": protocol})
    command = (*JAVA, "-cp", f"{programs}:{location('KAFKA_CLIENTS_LIBS')}/*", "MovingMember", file)
    return run(*command, name, PAYMENTS, str(count), stdin="\n".join(values), timeout=300).splitlines()


def franz_go(programs: Path, side: Side, name: str, values: list[str], count: int) -> list[str]:
    login = (side.authority, "admin", side.password) if isinstance(side, Target) else ()
    command = (programs / "moving-member", side.bootstrap.split(",")[0], name, PAYMENTS, str(count), *login)
    return run(*command, stdin="\n".join(values), timeout=300).splitlines()


def librdkafka(side: Side, name: str, values: list[str], count: int) -> list[str]:
    producer = transactional(side, name)
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        send(producer, PAYMENTS, zip(values, values, strict=True))
        end(120)
    with closing(member(side, name)) as consumer:
        read = consumer.consume(count, 240)
        assert not any(it.error() for it in read), [it.error() for it in read]
        last = {it.partition(): it for it in read}.values()
        offsets = [TopicPartition(PAYMENTS, it.partition(), it.offset() + 1, "", it.leader_epoch()) for it in last]
        consumer.commit(offsets=offsets, asynchronous=False)
    return [f"{it.partition()} {it.offset()} {it.value().decode()}" for it in read]


def member(side: Side, group: str) -> Consumer:
    consumer = Consumer(side.client | {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([PAYMENTS])
    return consumer


@dataclass
class Application:
    name: str
    program: Program
    written: list[str] = field(default_factory=list)
    read: list[str] = field(default_factory=list)

    def run(self, side: Side, unread: int) -> None:
        """Reads all committed records but `unread`, including those that it writes now."""
        values = [f"{self.name}-{len(self.written) + it}" for it in range(VALUES_PER_RUN)]
        count = len(records(side, PAYMENTS)) + len(values) - len(self.read) - unread
        self.written += values
        self.read += self.program(side, self.name, values, count)

    def check(self, side: Side) -> None:
        """Its group has read each record once and in order, and each of its own values is committed once."""
        log = sorted((*place, value.decode()) for place, (_, value, *_) in records(side, PAYMENTS).items())
        by_partition = sorted(self.read, key=lambda it: int(it.split()[0]))
        expected = [" ".join(map(str, it)) for it in log]
        assert by_partition == expected, f"{self.name} has missed {sorted(set(expected) - set(self.read))}"
        assert sorted(value for *_, value in log if value.startswith(self.name)) == sorted(self.written), self.name


def applications(programs: Path, java_protocol: str) -> list[Application]:
    return [
        Application("java", partial(java, programs, java_protocol)),
        Application("librdkafka", librdkafka),
        Application("franz-go", partial(franz_go, programs)),
    ]


def worker(side: Side) -> ShareConsumer:
    consumer = ShareConsumer(side.client | {"group.id": SHARE_GROUP})
    consumer.subscribe([JOBS])
    return consumer


def work(consumer: ShareConsumer, last: int) -> list[int]:
    """Accepts the records up to this offset, and returns their offsets."""
    offsets: list[int] = []
    wait_until(f"job {last}", lambda: offsets.extend(it.offset() for it in consumer.poll(1)) or last in offsets)
    errors = consumer.commit_sync(120)
    assert not any(errors.values()), errors
    return offsets


def create_queue(source: Side) -> None:
    create(source, JOBS, 1)
    source.janus(f"config set group {SHARE_GROUP}", *map("=".join, SHARE_SETTINGS.items()))
    produce(source, JOBS, FINISHED)


def check_queue(source: Side, target: Side) -> None:
    """The group has its settings, and gets every record from its start offset in the source on."""
    settings = json.loads(target.janus(f"config get group {SHARE_GROUP} -o json"))
    assert {it["key"]: it["value"] for it in settings} == SHARE_SETTINGS, settings
    [position] = json.loads(source.janus(f"groups describe {SHARE_GROUP} -o json"))["offsets"]
    # Kafka reports the start offset from before its last write, so it can be below finished records.
    assert position["committed"] <= BACKLOG.start and position["lag"] == len(BACKLOG), position
    with closing(worker(target)) as consumer:
        delivered = work(consumer, BACKLOG[-1])
    assert delivered == list(range(position["committed"], BACKLOG.stop)), delivered
