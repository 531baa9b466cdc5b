"""The applications that write: a producer, a compacted table and an exactly-once pipeline.

An application works in rounds. A script gives it a state: `running` makes it do a round after every operation, and the
other states halt it.
"""

import itertools
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from confluent_kafka import Consumer, KafkaException, TopicPartition

from clients import Writer, abandoned_if_hanging, layout, read, retried
from failures import FatalFailure
from notes import Fate, Record
from sites import TIMEOUT

if TYPE_CHECKING:
    from world import World

EVENTS, STOCK, ORDERS, INVOICES = "shop.events", "shop.stock", "shop.orders", "shop.invoices"
JOBS, DEAD_LETTERS = "shop.jobs", "dlq.jobs"
# Operations create and delete these. The producer writes to those that exist.
OPTIONAL_TOPICS = ("shop.returns", "shop.reviews")


@dataclass(frozen=True)
class Load:
    """The records of one round."""

    count: int = 3
    # In bytes.
    size: int = 100
    # In seconds.
    age: float = 0


class Application:
    STATES: tuple[str, ...] = ("running", "stopped")
    # The topic that it consumes.
    topic = ""

    def __init__(self, world: World) -> None:
        self.world, self.notes, self.state = world, world.notes, "stopped"

    def enter(self, state: str, load: Load) -> None:
        self.state = state
        self.work(load)
        if state == "stopped":
            self.close()

    def work(self, load: Load) -> None:
        raise NotImplementedError

    def check(self) -> None:
        """Runs after every operation."""
        if self.state == "running":
            self.work(Load())

    def close(self) -> None:
        """Ends the clients. The next round starts new ones."""


class Producer(Application):
    """While it is `running`, it also writes during each command."""

    def work(self, load: Load) -> None:
        for topic in (EVENTS, *OPTIONAL_TOPICS):
            if self.notes.topics[topic].exists:
                self.world.feed(topic, load)

    @contextmanager
    def paused(self) -> Iterator[None]:
        state, self.state = self.state, "stopped"
        try:
            yield
        finally:
            self.state = state

    @contextmanager
    def in_background(self) -> Iterator[None]:
        if self.state != "running":
            yield
            return
        writer, has_ended = self.world.writer(), threading.Event()
        partitions = itertools.cycle(self.world.partitions_written.get(EVENTS, [0]))

        def write() -> None:
            while not has_ended.wait(0.1):
                writer.send(EVENTS, next(partitions))
                writer.producer.poll(0)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()


class Table(Application):
    KEYS = 7

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.updates = itertools.count()

    def work(self, load: Load) -> None:
        writer = self.world.writer()
        for update in itertools.islice(self.updates, load.count):
            key, is_tombstone = update % self.KEYS, update % 5 == 4
            writer.send(STOCK, key % 2, f"item-{key}", None if is_tombstone else load.size, load.age)
        writer.flush()


class Pipeline(Application):
    """Writes an invoice for each order, commits both in one transaction, and then deletes the orders."""

    GROUP = "shop.billing"
    STATES = ("running", "stopped", "backlog", "open")
    topic = ORDERS

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.writer: Writer | None = None
        self.consumer: Consumer | None = None
        # The outputs and the offsets of the open transaction.
        self.open: tuple[list[Record], dict[int, int]] | None = None

    def work(self, load: Load) -> None:
        if self.state == "backlog":
            self.close()
        elif self.open:
            self.try_to_commit()
        self.notes.owed |= {it.id for it in self.world.feed(ORDERS, Load(load.count, age=load.age))}
        if self.state != "backlog":
            try:
                retried("process orders", lambda: self.process(load))
            except FatalFailure as error:
                raise FatalFailure("group-stuck", f"{self.GROUP}: {error}") from None

    @contextmanager
    def closed_on_error(self) -> Iterator[None]:
        try:
            yield
        except KafkaException:
            self.close()
            raise

    def process(self, load: Load) -> None:
        with self.closed_on_error():
            config = self.world.client_config()
            if not self.writer:
                # The timeout lets a transaction stay open for a few operations.
                transactional = {"transactional.id": self.GROUP, "transaction.timeout.ms": 20_000}
                self.writer = Writer(config | transactional, self.notes)
                self.writer.producer.init_transactions(TIMEOUT / 2)
            offsets = self.committed()
            orders = read(config, [ORDERS], lambda index: max(offsets.get(index, 0), 0)).records.get(ORDERS)
            if not orders:
                return
            partitions = itertools.cycle(self.writer.partitions(INVOICES))
            self.writer.producer.begin_transaction()
            outputs = [self.writer.send(INVOICES, next(partitions), it.id, load.size, load.age) for it in orders]
            self.open = outputs, {it.partition: it.offset + 1 for it in orders}
            self.writer.producer.flush(TIMEOUT / 2)
            group = self.consumer.consumer_group_metadata()
            send_offsets = self.writer.producer.send_offsets_to_transaction
            abandoned_if_hanging(partial(send_offsets, self.positions(), group, TIMEOUT / 4), TIMEOUT / 2)
            if self.state != "open":
                self.commit()

    def committed(self) -> dict[int, int]:
        """Does not wait for an open transaction. The admin client can crash if it asks a restarted coordinator."""
        if self.consumer is None:
            config = {"group.id": self.GROUP, "isolation.level": "read_uncommitted", "enable.auto.commit": False}
            self.consumer = Consumer(self.world.client_config() | config)
        partitions = [TopicPartition(ORDERS, it) for it in layout(self.consumer).get(ORDERS, [])]
        found = partitions and retried("get the committed offsets", lambda: self.consumer.committed(partitions, 10))
        return {it.partition: it.offset for it in found}

    def positions(self) -> list[TopicPartition]:
        return [TopicPartition(ORDERS, *it) for it in self.open[1].items()]

    def commit(self) -> None:
        (outputs, offsets), positions = self.open, self.positions()
        self.open = None
        self.notes.decide(outputs, Fate.UNKNOWN)
        self.writer.producer.commit_transaction(TIMEOUT / 2)
        self.notes.decide(outputs, Fate.REQUIRED)
        inputs = [it for it in self.notes.topics[ORDERS].required() if it.offset < offsets.get(it.partition, 0)]
        self.notes.decide(inputs, Fate.EXPENDABLE)
        self.world.note_missed_inputs(inputs)
        for deletion in self.world.admin().delete_records(positions, request_timeout=TIMEOUT / 2).values():
            deletion.result()
        self.notes.decide(inputs, Fate.DELETED)

    def try_to_commit(self) -> bool:
        """The coordinator may have aborted a transaction that stayed open."""
        with suppress(KafkaException), self.closed_on_error():
            self.commit()
            return True
        return False

    def abort(self) -> None:
        """Ends an open transaction, as a graceful shutdown does."""
        if self.open:
            with suppress(KafkaException):
                self.writer.producer.abort_transaction(TIMEOUT / 4)
        self.close()

    def close(self) -> None:
        """Leaves an open transaction to the coordinator, as a crash does."""
        if self.writer:
            self.writer.close()
        if self.consumer is not None:
            self.consumer.close()
        self.writer, self.consumer, self.open = None, None, None
