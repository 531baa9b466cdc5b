"""PART=VALUE...: a service that turns orders into invoices, in the way that its parts say."""

import json
import os
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, NoReturn

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, ShareConsumer, TopicPartition

from journal import Journal
from parts import Parts
from stores import open_store, output_count

GROUP, INPUT, OUTPUT = "billing", "orders", "invoices"
BATCH_SECONDS, BATCH_COUNT, POLL_SECONDS = 1.0, 4, 0.2
SESSION = {} if "DEFAULT_TIMEOUTS" in os.environ else {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
CLIENT = {"bootstrap.servers": os.environ["BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 1000}
DIRECTORY = Path(os.environ["JANUS_LAB_DIR"])
INSTANCE = os.environ.get("JANUS_LAB_INSTANCE", "1")
journal = Journal(DIRECTORY)


class Order(NamedTuple):
    id: int
    outputs: int
    message: Message


def die(reason: object) -> NoReturn:
    """Unlike an exception, this does not close the consumer, which could commit."""
    journal.note("exit", reason=str(reason))
    print(f"giving up: {reason}", file=sys.stderr, flush=True)
    os._exit(1)


def retrying(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise
            time.sleep(0.1)


class TopicSink:
    def __init__(self, parts: Parts) -> None:
        self.parts, self.is_open = parts, False
        config = CLIENT | {"enable.idempotence": parts.idempotent == "yes", "linger.ms": 50}
        if parts.transaction != "none":
            suffix = {"instance": INSTANCE, "random": os.urandom(4).hex(), "fixed": "all"}[parts.transaction]
            config |= {"transactional.id": f"{GROUP}-{suffix}", "transaction.timeout.ms": 10_000}
        self.producer = Producer(config)
        if parts.transaction != "none":
            retrying(self.producer.init_transactions)

    def begin(self) -> None:
        if self.parts.transaction != "none" and not self.is_open:
            self.producer.begin_transaction()
            self.is_open = True

    def write(self, order: Order, line: int) -> None:
        def on_delivery(error: KafkaError | None, message: Message) -> None:
            if not error:
                journal.note("stored", id=order.id, line=line, partition=message.partition(), offset=message.offset())
            elif self.parts.transaction == "none":
                die(error)

        key = order.message.key() if self.parts.key == "kept" else f"customer-{order.id % 7}"
        rebuilt = json.dumps({"id": order.id, "billed_at": time.time()})
        value = order.message.value() if self.parts.value == "copied" else rebuilt
        self.begin()
        self.producer.produce(OUTPUT, value, key, headers={"line": str(line)}, on_delivery=on_delivery)

    def flush(self) -> None:
        if self.is_open:
            retrying(self.producer.commit_transaction)
            self.is_open = False
            journal.note("transaction committed")
        else:
            self.producer.flush()

    def abort(self) -> None:
        if self.is_open:
            retrying(self.producer.abort_transaction)
            self.is_open = False
            journal.note("transaction aborted")

    def poll(self) -> None:
        self.producer.poll(0)


class OutsideSink:
    is_open = False

    def __init__(self, parts: Parts) -> None:
        self.store = open_store(parts, DIRECTORY)

    def write(self, order: Order, line: int) -> None:
        self.store.add(order.id, line)

    def flush(self) -> None:
        pass

    abort = poll = flush


class Service:
    """What the two kinds of consumer share. They implement `poll`, `commit` and `rewind`."""

    consumer: Consumer | ShareConsumer

    def __init__(self, parts: Parts) -> None:
        self.parts, self.is_stopping = parts, False
        self.batch: list[Order] = []
        self.deadline = 0.0
        if parts.sigterm != "nothing":
            signal.signal(signal.SIGTERM, lambda *_: setattr(self, "is_stopping", True))
        self.sink = TopicSink(parts) if parts.sink == "topic" else OutsideSink(parts)

    def poll(self) -> list[Message]:
        raise NotImplementedError

    def commit(self) -> None:
        raise NotImplementedError

    def commit_inside(self) -> None:
        raise NotImplementedError

    def rewind(self) -> None:
        raise NotImplementedError

    def run(self) -> None:
        while not self.is_stopping:
            arrived = [self.accept(it) for it in self.poll() if self.is_record(it)]
            self.sink.poll()
            if self.parts.write == "early":
                self.guarded(lambda orders=arrived: self.write(orders))
            if self.is_due():
                self.finish()
        journal.note("sigterm")
        self.end_batch(self.parts.sigterm)
        self.consumer.close()
        if self.parts.sigterm == "flush":
            self.sink.flush()

    def is_record(self, message: Message) -> bool:
        if message.error():
            self.on_error(message.error())
        return not message.error()

    def on_error(self, error: KafkaError) -> None:
        journal.note("error", error=str(error))
        if error.fatal() or self.parts.error == "exit":
            die(error)

    def accept(self, message: Message) -> Order:
        content = json.loads(message.value())
        content = content if isinstance(content, dict) else {"id": content}
        number = int(content["id"])
        order = Order(number, output_count(self.parts, number, content.get("status")), message)
        journal.note("got", id=order.id, outputs=order.outputs, partition=message.partition(), offset=message.offset())
        if not self.batch:
            self.deadline = time.monotonic() + BATCH_SECONDS
        self.batch.append(order)
        return order

    def is_due(self) -> bool:
        is_late, is_full = time.monotonic() >= self.deadline, len(self.batch) >= BATCH_COUNT
        return {"poll": True, "time": is_late, "count": is_full, "either": is_late or is_full}[self.parts.batch]

    def write(self, orders: list[Order]) -> None:
        for order in orders:
            for line in range(order.outputs):
                journal.note("writing", id=order.id, line=line)
                self.sink.write(order, line)

    def guarded(self, step: Callable[[], None]) -> None:
        """Starts the batch again if its transaction fails."""
        try:
            step()
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort() and failure.args[0].code() != KafkaError._STATE:
                die(failure)
            self.on_error(failure.args[0])
            self.start_again()

    def start_again(self) -> None:
        self.sink.abort()
        self.rewind()
        self.batch = []

    def finish(self) -> None:
        def steps() -> None:
            when = self.parts.commit
            if when == "before":
                self.commit()
            if self.parts.write == "late":
                self.write(self.batch)
            if when == "inside":
                self.commit_inside()
            if when != "unflushed":
                self.sink.flush()
            if when not in ("before", "inside", "auto"):
                self.commit()
            self.batch = []

        if self.batch:
            self.guarded(steps)

    def end_batch(self, how: str) -> None:
        if how == "flush":
            self.finish()
        elif self.batch:
            self.sink.abort()
            self.commit()
            self.batch = []


class GroupService(Service):
    def __init__(self, parts: Parts) -> None:
        super().__init__(parts)
        protocol = {
            "classic": SESSION,
            "cooperative": SESSION | {"partition.assignment.strategy": "cooperative-sticky"},
            "consumer": {"group.protocol": "consumer"},
        }[parts.group]
        config = {
            "group.id": GROUP,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": parts.commit in ("auto", "stored"),
            "enable.auto.offset.store": parts.commit == "auto",
            "auto.commit.interval.ms": 700,
            "on_commit": self.on_commit,
        }
        self.consumer = Consumer(CLIENT | protocol | config)
        journal.note("cluster", id=self.consumer.list_topics(INPUT).cluster_id)
        self.consumer.subscribe([INPUT], on_assign=self.on_assign, on_revoke=self.on_revoke, on_lost=self.on_lost)

    def poll(self) -> list[Message]:
        message = self.consumer.poll(POLL_SECONDS)
        return [] if message is None else [message]

    def positions(self) -> list[TopicPartition]:
        last = {it.message.partition(): it.message.offset() for it in self.batch}
        journal.note("committing", positions=[(partition, offset + 1) for partition, offset in last.items()])
        return [TopicPartition(INPUT, partition, offset + 1) for partition, offset in last.items()]

    def commit(self) -> None:
        try:
            if self.parts.commit == "stored":
                self.consumer.store_offsets(offsets=self.positions())
            elif self.parts.commit == "async":
                self.consumer.commit(offsets=self.positions())
            else:
                self.on_commit(None, self.consumer.commit(offsets=self.positions(), asynchronous=False))
        except KafkaException as failure:
            self.on_error(failure.args[0])

    def on_commit(self, error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        if not error:
            done = [(it.partition, it.offset) for it in partitions if not it.error and it.offset >= 0]
            journal.note("committed", positions=done)
        elif error.code() != KafkaError._NO_OFFSET:
            self.on_error(error)

    def commit_inside(self) -> None:
        # A classic member that was expelled forgets its id, and a commit without an id is not fenced.
        member = self.consumer.consumer_group_metadata() if self.parts.group == "consumer" else self.member
        self.sink.begin()
        retrying(lambda: self.sink.producer.send_offsets_to_transaction(self.positions(), member))

    def rewind(self) -> None:
        for partition in {it.message.partition() for it in self.batch}:
            first = min(it.message.offset() for it in self.batch if it.message.partition() == partition)
            if any(it.partition == partition for it in self.consumer.assignment()):
                self.consumer.seek(TopicPartition(INPUT, partition, first))

    def on_assign(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        journal.note("assigned", partitions=[it.partition for it in partitions])
        self.member = self.consumer.consumer_group_metadata()

    def on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        journal.note("revoked", partitions=[it.partition for it in partitions])
        if self.parts.revoke == "drop":
            self.drop(partitions)
        elif self.parts.revoke != "nothing":
            self.end_batch(self.parts.revoke)

    def on_lost(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        journal.note("lost", partitions=[it.partition for it in partitions])
        if self.parts.revoke != "nothing":
            self.drop(partitions)

    def drop(self, partitions: list[TopicPartition]) -> None:
        gone = {it.partition for it in partitions}
        self.batch = [it for it in self.batch if it.message.partition() not in gone]
        if self.sink.is_open:
            self.start_again()


class ShareService(Service):
    def __init__(self, parts: Parts) -> None:
        super().__init__(parts)
        self.start_at_the_beginning()
        mode = "implicit" if parts.commit == "auto" else "explicit"
        self.consumer = ShareConsumer(CLIENT | {"group.id": GROUP, "share.acknowledgement.mode": mode})
        self.consumer.set_acknowledgement_commit_callback(self.on_commit)
        self.consumer.subscribe([INPUT])

    def start_at_the_beginning(self) -> None:
        from confluent_kafka import admin

        # A user would do this once, when the service is first deployed.
        marker = DIRECTORY / "group-is-configured"
        if marker.exists():
            return
        client = admin.AdminClient(CLIENT)
        journal.note("cluster", id=client.list_topics(INPUT).cluster_id)
        operation = admin.AlterConfigOpType.SET
        entry = admin.ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=operation)
        group = admin.ConfigResource(admin.ResourceType.GROUP, GROUP, incremental_configs=[entry])
        client.incremental_alter_configs([group])[group].result()
        # The other brokers learn of it a little later.
        time.sleep(0.5)
        marker.touch()

    def poll(self) -> list[Message]:
        try:
            return list(self.consumer.poll(POLL_SECONDS))
        except KafkaException as failure:
            self.on_error(failure.args[0])
            return []

    def commit(self) -> None:
        for order in self.batch if self.parts.commit != "auto" else ():
            journal.note("accepting", partition=order.message.partition(), offset=order.message.offset())
            self.consumer.acknowledge(order.message)
        if self.parts.commit == "async":
            self.consumer.commit_async()
        else:
            self.consumer.commit_sync()

    def on_commit(self, offsets: dict[TopicPartition, set[int]], failure: KafkaException | None) -> None:
        if failure:
            self.on_error(failure.args[0])
        else:
            journal.note("accepted", records=[(it.partition, offset) for it in offsets for offset in offsets[it]])

    def rewind(self) -> None:
        die("its transaction failed")


def main() -> None:
    parts = Parts.parse(sys.argv[1:])
    journal.note("start", instance=INSTANCE)
    with socket.socket() as health:
        if parts.port == "fixed":
            health.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            health.bind(("127.0.0.1", int(os.environ["HEALTH_PORT"])))
            health.listen()
        service = (ShareService if parts.group == "share" else GroupService)(parts)
        service.run()
        journal.note("end")
        # The producer's destructor would send what the service has left behind.
        os._exit(0)


if __name__ == "__main__":
    try:
        main()
    except Exception as failure:
        traceback.print_exc()
        # The oracle reports this, unless Kafka or a taken port caused it.
        if not isinstance(failure, KafkaException | OSError):
            journal.note("bug", error=repr(failure))
        die(failure)
