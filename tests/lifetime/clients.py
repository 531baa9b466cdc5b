"""What the applications and the rules do with librdkafka."""

import queue
import random
import threading
import time
import zlib
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import PartitionMetadata

from failures import FatalFailure
from notes import Fate, Fetched, Notes, Record
from sites import TIMEOUT

CONSUMER = {"enable.auto.commit": False, "fetch.wait.max.ms": 50, "fetch.error.backoff.ms": 100}

# The partitions of each topic.
Layout = dict[str, dict[int, PartitionMetadata]]


def retried(what: str, action: Callable):
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return action()
        except KafkaException as error:
            if time.monotonic() > deadline:
                raise FatalFailure("topic-unreadable", f"a client cannot {what}: {error}") from None
            time.sleep(0.2)


def abandoned_if_hanging(call: Callable[[], None], seconds: float) -> None:
    """librdkafka can ignore the timeout of a call whose coordinator has restarted."""
    outcome: queue.SimpleQueue[KafkaException | None] = queue.SimpleQueue()

    def work() -> None:
        try:
            outcome.put(call())
        except KafkaException as error:
            outcome.put(error)

    threading.Thread(target=work, daemon=True).start()
    try:
        error = outcome.get(timeout=seconds)
    except queue.Empty:
        error = KafkaException(KafkaError(KafkaError._TIMED_OUT))
    if error:
        raise error


def layout(client) -> Layout:
    topics = retried("get the metadata", lambda: client.list_topics(timeout=5)).topics
    return {name: topic.partitions for name, topic in topics.items() if topic.partitions}


def end_offsets(config: dict, topic: str, partitions: Iterable[int]) -> dict[int, int]:
    """Leaves out a partition that does not exist, or has no leader."""
    ends = {}
    with closing(Consumer(config | {"group.id": "shop.reader"})) as consumer:
        for index in partitions:
            with suppress(KafkaException):
                if found := consumer.get_watermark_offsets(TopicPartition(topic, index), 2):
                    ends[index] = found[1]
    return ends


def fetched(message: Message) -> Fetched:
    """A record's id is the first word of its value. A tombstone has it in a header."""
    record_id = (message.value() or dict(message.headers() or []).get("id", b"?")).split()[0]
    key, place = (message.key() or b"").decode(errors="replace"), (message.partition(), message.offset())
    return Fetched(record_id.decode(errors="replace"), key, *place, zlib.crc32(message.value() or b""))


@dataclass
class Contents:
    """The committed records of some topics."""

    records: dict[str, list[Fetched]] = field(default_factory=dict)
    # The last error of each topic that was not read to its end.
    errors: dict[str, str] = field(default_factory=dict)


def read(config: dict, topics: Iterable[str], start: Callable[[int], int] = lambda _: OFFSET_BEGINNING) -> Contents:
    """Reads those of the topics that exist. Gives up on a topic that it may not read, or that keeps failing."""
    config = config | CONSUMER | {"group.id": "shop.reader", "enable.partition.eof": True}
    with closing(Consumer(config | {"auto.offset.reset": "earliest"})) as consumer:
        existing = layout(consumer)
        contents = Contents({topic: [] for topic in topics if topic in existing})
        unread = {(topic, index) for topic in contents.records for index in existing[topic]}
        consumer.assign([TopicPartition(topic, index, start(index)) for topic, index in unread])
        errors, deadline = {}, time.monotonic() + TIMEOUT / 2
        while unread and time.monotonic() < deadline:
            message = consumer.poll(0.5)
            if message is None:
                continue
            place, error = (message.topic(), message.partition()), message.error()
            if not error:
                if place in unread:
                    contents.records[place[0]].append(fetched(message))
                    deadline = time.monotonic() + TIMEOUT / 2
            elif error.code() == KafkaError._PARTITION_EOF:
                unread.discard(place)
            elif error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                contents.errors[place[0]] = error.name()
                unread -= {it for it in unread if it[0] == place[0]}
            else:
                errors[place[0]] = error.name()
        contents.errors |= {topic: errors.get(topic, "no response") for topic, _ in unread}
        return contents


def can_log_in(config: dict) -> bool:
    """Returns False only if a broker has rejected the login."""
    rejections = []

    def on_error(error: KafkaError) -> None:
        if error.code() == KafkaError._AUTHENTICATION:
            rejections.append(error)

    client = Producer(config | {"error_cb": on_error})

    def attempt() -> bool:
        client.poll(0)
        return not rejections and bool(client.list_topics(timeout=0.5).brokers)

    return retried("log in", attempt)


class Writer:
    """An idempotent producer that notes each record before it sends it, and again when it is acknowledged."""

    def __init__(self, config: dict, notes: Notes) -> None:
        self.notes = notes
        self.producer = Producer(config | {"enable.idempotence": True, "linger.ms": 0, "batch.num.messages": 5})
        self.is_transactional = "transactional.id" in config
        self.errors: list[str] = []

    def send(self, topic: str, partition: int, key: str = "", size: int | None = 100, age: float = 0) -> Record:
        """A record without a size is a tombstone. `age` is in seconds."""
        record = self.notes.add(topic, key, Fate.UNCOMMITTED if self.is_transactional else Fate.UNKNOWN)
        record.partition = partition
        # Random bytes, so that compression leaves the size as it is.
        value = size and f"{record.id} ".encode() + random.randbytes(size)
        record.checksum = zlib.crc32(value or b"")
        timestamp = int(1000 * (time.time() - age))
        on_delivery = partial(self.on_delivery, record)
        self.producer.produce(topic, value, key, partition, on_delivery, timestamp=timestamp, headers={"id": record.id})
        return record

    def on_delivery(self, record: Record, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(f"{message.topic()} {error.name()}")
            return
        # A retry that the broker recognizes as a duplicate may be acknowledged without an offset.
        record.offset = -1 if message.offset() is None else message.offset()
        if record.fate is Fate.UNKNOWN:
            self.notes.decide([record], Fate.REQUIRED)

    def flush(self) -> None:
        unsent = self.producer.flush(TIMEOUT)
        if unsent or self.errors:
            raise FatalFailure("write-rejected", ", ".join(sorted(set(self.errors))) or f"{unsent} records timed out")

    def partitions(self, topic: str) -> list[int]:
        def describe() -> list[int]:
            found = self.producer.list_topics(topic, timeout=5).topics[topic]
            if found.error:
                raise KafkaException(found.error)
            return sorted(found.partitions)

        return retried(f"describe {topic}", describe)

    def close(self) -> None:
        """Abandons the records that are not acknowledged yet."""
        self.producer.purge(blocking=False)
        # A producer whose transaction has timed out reports here that it is fenced.
        with suppress(KafkaException):
            self.producer.poll(0)
        del self.producer
