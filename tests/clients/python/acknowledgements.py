"""BOOTSTRAP TOPIC PARTITIONS write|read, for end-to-end/operations/machines/defaults.rs.

`write` produces and commits offsets until it is killed, and prints what the cluster acknowledges. `read` prints
what the cluster has. The lines of both are `record PARTITION OFFSET VALUE` and `offset PARTITION OFFSET`.
"""

import sys
import uuid

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

TIMEOUT_S = 30
bootstrap, topic, count, action = sys.argv[1:]
partitions = range(int(count))
common = {"bootstrap.servers": bootstrap, "log_level": 2}
consumer = Consumer(common | {"group.id": topic, "enable.auto.commit": False, "enable.partition.eof": True})


def show(line: str) -> None:
    """One write, so that a kill leaves no partial line."""
    sys.stdout.write(f"{line}\n")


def show_record(record: Message) -> None:
    show(f"record {record.partition()} {record.offset()} {record.value().decode()}")


def write() -> None:
    producer = Producer(common | {"acks": "all", "enable.idempotence": True})
    ends = {}

    def acknowledged(error: KafkaError | None, record: Message) -> None:
        if not error:
            show_record(record)
            ends[record.partition()] = record.offset() + 1

    while True:
        for partition in partitions:
            producer.produce(topic, uuid.uuid4().hex, partition=partition, on_delivery=acknowledged)
        producer.flush()
        offsets = [TopicPartition(topic, partition, end) for partition, end in ends.items()]
        for committed in consumer.commit(offsets=offsets, asynchronous=False):
            if not committed.error:
                show(f"offset {committed.partition} {committed.offset}")


def read() -> None:
    for committed in consumer.committed([TopicPartition(topic, it) for it in partitions], TIMEOUT_S):
        assert not committed.error, committed
        show(f"offset {committed.partition} {committed.offset}")
    consumer.assign([TopicPartition(topic, it, 0) for it in partitions])
    unread = set(partitions)
    while unread:
        record = consumer.poll(TIMEOUT_S)
        assert record is not None, f"the partitions {unread} cannot be read"
        if not record.error():
            show_record(record)
        elif record.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(record.partition())


{"write": write, "read": read}[action]()
