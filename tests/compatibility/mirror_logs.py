"""Writes every kind of log to the source of `make run NAME=mirror`, and compares the logs of both clusters."""

import random
import struct
import time
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from harness.programs import Properties
from harness.records import read_to_end
from harness.waiting import wait_until
from mirror_clusters import Side

# In the order of their numbers in a batch's attributes.
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
PAYMENTS, TRIMMED, EMPTIED, COMPACTED, STAMPED = (
    f"shop.{it}" for it in ("payments", "trimmed", "emptied", "compacted", "stamped")
)
LOG_START = 1030
LOG_APPEND_TIME, CONTROL = 0x08, 0x20
MONTH_MS = 30 * 86_400_000
HEADER = struct.Struct(">qiibIhi")


@dataclass
class Batch:
    base_offset: int
    last_offset: int
    leader_epoch: int = field(compare=False)
    attributes: int
    # Everything after the leader epoch.
    content: bytes


def replicas(side: Side, topic: str, partition: int) -> list[Path]:
    return sorted(side.data.glob(f"*/**/{topic}-{partition}"))


def batches(replica: Path) -> list[Batch]:
    """Reads the segment files, because clients do not show batches."""
    found = []
    for segment in sorted(replica.glob("*.log")):
        data, at = segment.read_bytes(), 0
        while at + HEADER.size <= len(data):
            base_offset, length, epoch, _magic, _crc, attributes, last_delta = HEADER.unpack_from(data, at)
            content = data[at + 16 : at + 12 + length]
            found.append(Batch(base_offset, base_offset + last_delta, epoch, attributes, content))
            at += 12 + length
    return found


def offset_range(side: Side, topic: str, partition: int) -> tuple[int, int]:
    return ranges(side, {topic: partition + 1})[topic, partition]


def records(side: Side, topic: str, isolation: str = "read_committed") -> dict[tuple[int, int], tuple[Any, ...]]:
    """The key, value, headers and timestamp, by partition and offset."""
    config = side.client | {"group.id": "reader", "enable.auto.commit": False, "isolation.level": isolation}
    config |= {"check.crcs": True, "fetch.wait.max.ms": 50}
    read = read_to_end(config, topic, range(side.partitions()[topic]))
    return {(it.partition(), it.offset()): (it.key(), it.value(), it.headers(), it.timestamp()) for it in read}


def state(side: Side, topic: str) -> dict[bytes, bytes]:
    latest = {key: value for key, value, *_ in records(side, topic).values()}
    return {key: value for key, value in latest.items() if value is not None}


def create(side: Side, topic: str, partitions: int, settings: Properties | None = None) -> None:
    side.admin.create_topics([NewTopic(topic, partitions, config=settings or {})])[topic].result()
    wait_until(f"topic {topic}", lambda: topic in side.partitions())


def send(producer: Producer, topic: str, pairs: Iterable[tuple[str, Any]], **options: Any) -> None:
    errors = []
    for key, value in pairs:
        producer.produce(topic, value, key, headers={"of": key}, on_delivery=lambda it, _: errors.append(it), **options)
    assert producer.flush(120) == 0 and not any(errors), errors


def numbered(numbers: range) -> list[tuple[str, str]]:
    return [(f"key-{it}", f"value-{it}") for it in numbers]


def produce(side: Side, topic: str, numbers: range, codec: str = "none", **options: Any) -> None:
    batching = {"batch.num.messages": 100, "linger.ms": 1000, "compression.type": codec}
    send(Producer(side.client | batching | {"enable.idempotence": True}), topic, numbered(numbers), **options)


def transactional(side: Side, name: str) -> Producer:
    producer = Producer(side.client | {"transactional.id": name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(120)
    return producer


def interleave_transactions(side: Side, topic: str, rounds: range) -> None:
    """In each round, an aborted and a committed transaction overlap."""
    first, second = transactional(side, "first"), transactional(side, "second")
    for number in rounds:
        aborting, committing = (first, second) if number % 2 else (second, first)
        for producer in (aborting, committing):
            producer.begin_transaction()
        send(aborting, topic, [(f"key-{it}", "aborted") for it in range(10)])
        send(committing, topic, [(f"key-{it}", f"paid-{number}-{it}") for it in range(10)])
        send(aborting, topic, [(f"key-{it}", "aborted") for it in range(10)])
        committing.commit_transaction(120)
        aborting.abort_transaction(120)


def delete_records(side: Side, topic: str, offset: int) -> None:
    for deleted in side.admin.delete_records([TopicPartition(topic, 0, offset)]).values():
        deleted.result()


def fill(source: Side) -> None:
    for codec in CODECS:
        # The last partition stays empty.
        create(source, f"shop.{codec}", 3)
        for partition in (0, 1):
            produce(source, f"shop.{codec}", range(500), codec, partition=partition)
    create(source, PAYMENTS, 3)
    interleave_transactions(source, PAYMENTS, range(10))
    for topic, log_start in ((TRIMMED, LOG_START), (EMPTIED, 2000)):
        create(source, topic, 1)
        produce(source, topic, range(2000), "lz4")
        delete_records(source, topic, log_start)
    create(source, STAMPED, 1, {"message.timestamp.type": "LogAppendTime"})
    produce(source, STAMPED, range(200), "gzip")
    create(source, "shop.unusual", 1, {"max.message.bytes": "4000000"})
    unusual = [("large", random.Random(1).randbytes(3_000_000)), ("empty", b""), ("null", None)]
    month_ago = int(time.time() * 1000) - MONTH_MS
    send(Producer(source.client | {"message.max.bytes": 4_000_000}), "shop.unusual", unusual, timestamp=month_ago)
    # The expression must match whole names.
    create(source, "workshop.tools", 1)
    compaction = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    create(source, COMPACTED, 1, compaction)
    overwrite_and_compact(source, range(4))


def overwrite_and_compact(source: Side, rounds: range) -> None:
    """Leaves gaps between batches and within them, and tombstones."""
    first = offset_range(source, COMPACTED, 0)[1]
    produce(source, COMPACTED, range(300), "zstd")
    interleave_transactions(source, COMPACTED, rounds)
    producer = Producer(source.client)
    send(producer, COMPACTED, [(f"key-{it}", None) for it in range(rounds.start, 300, 7)])

    def is_compacted() -> bool:
        # The cleaner leaves the active segment alone, and only an append rolls it.
        send(producer, COMPACTED, [("roll", str(time.time()))])
        return (0, first) not in records(source, COMPACTED)

    wait_until("the source's cleaner", is_compacted, interval=1)


def ranges(side: Side, topics: dict[str, int]) -> dict[tuple[str, int], tuple[int, int]]:
    places = [(topic, it) for topic, count in topics.items() for it in range(count)]
    with closing(Consumer(side.client | {"group.id": "reader", "isolation.level": "read_uncommitted"})) as consumer:
        return {it: consumer.get_watermark_offsets(TopicPartition(*it), timeout=60) for it in places}


def compare(source: Side, target: Side, topics: dict[str, int]) -> int:
    """Compares what consumers read, and every replica's batches. Returns the number of batches."""
    assert state(source, COMPACTED) == state(target, COMPACTED) != {}
    count = 0
    for topic in topics.keys() - {COMPACTED}:
        for isolation in ("read_committed", "read_uncommitted"):
            assert records(source, topic, isolation) == records(target, topic, isolation), (topic, isolation)
    for (topic, partition), (start, _) in ranges(source, topics).items():
        if topic != COMPACTED:
            originals, copies = replicas(source, topic, partition), replicas(target, topic, partition)
            assert originals and len(copies) == 3, (originals, copies)
            logs = [[it for it in batches(log) if it.last_offset >= start] for log in originals + copies]
            assert all(it == logs[0] for it in logs), f"{topic}-{partition} differs: {[len(it) for it in logs]} batches"
            count += len(logs[0])
    return count


def check_coverage(target: Side) -> None:
    """The comparison means something only if the mirror has each kind of batch."""

    def log(topic: str) -> list[Batch]:
        return batches(replicas(target, topic, 0)[0])

    for number, codec in enumerate(CODECS):
        assert number in {it.attributes & 7 for it in log(f"shop.{codec}")}, codec
    assert all(it.attributes & LOG_APPEND_TIME for it in log(STAMPED))
    assert any(it.attributes & CONTROL for it in log(PAYMENTS))
    assert len(records(target, PAYMENTS)) < len(records(target, PAYMENTS, "read_uncommitted"))
    assert log(TRIMMED)[0].base_offset < LOG_START <= log(TRIMMED)[0].last_offset
    assert min(records(target, TRIMMED)) == (0, LOG_START)
    assert offset_range(target, EMPTIED, 0) == (2000, 2000)
    assert len(records(target, COMPACTED, "read_uncommitted")) < offset_range(target, COMPACTED, 0)[1]
