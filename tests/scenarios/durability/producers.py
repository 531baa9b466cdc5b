"""The first batch of an idempotent producer is rejected. Its later batches must not be appended before it."""

import socket
import struct

from confluent_kafka import ThrottleEvent
from kafka.record.default_records import DefaultRecordBatchBuilder

from cluster import SinglePartitionCluster, numbered, value_of
from harness.waiting import TIMEOUT, eventually

PRODUCE, INIT_PRODUCER_ID = 0, 22
NOT_ENOUGH_REPLICAS = 19
KEYS = numbered(3)


class RawProducer:
    """Sends batches to broker 1 on one connection, in the order that a test chooses."""

    def __init__(self, cluster: SinglePartitionCluster) -> None:
        broker = cluster.admin.list_topics(timeout=TIMEOUT).brokers[1]
        self.stream = socket.create_connection((broker.host, broker.port), TIMEOUT).makefile("rwb")
        eventually("the producer has an id", self.init)

    def call(self, key: int, version: int, body: bytes) -> bytes:
        request = struct.pack(">hhih", key, version, 1, -1) + body
        self.stream.write(len(request).to_bytes(4) + request)
        self.stream.flush()
        return self.stream.read(int.from_bytes(self.stream.read(4)))[4:]

    def init(self) -> bool:
        response = self.call(INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, -1))
        error, self.id, self.epoch = struct.unpack(">4xhqh", response)
        return error == 0

    def produce(self, sequence: int) -> int:
        """Returns the error code."""
        builder = DefaultRecordBatchBuilder(2, 0, False, self.id, self.epoch, sequence, 1 << 20)
        builder.append(0, None, KEYS[sequence].encode(), value_of(KEYS[sequence]), [])
        batch = bytes(builder.build())
        # One topic with one partition. The response starts with the same bytes.
        partition = struct.pack(">ih6sii", 1, 6, b"orders", 1, 0)
        body = struct.pack(">hhi", -1, -1, TIMEOUT * 1000) + partition + len(batch).to_bytes(4) + batch
        return struct.unpack_from(">h", self.call(PRODUCE, 7, body), len(partition))[0]


def start_below_min_isr(cluster: SinglePartitionCluster) -> None:
    cluster.up(2)
    cluster.create("orders", [1, 2], "min.insync.replicas=2")
    cluster.write("orders", ["earlier"])
    # In a log that was just created, every producer must start at sequence 0 anyway.
    cluster.janus("stop broker 1")
    cluster.janus("start broker 1")
    cluster.move("orders", [1, 2])
    cluster.janus("quotas set --client-id throttled producer_byte_rate=20000")
    cluster.janus("stop broker 2")
    cluster.wait_for_isr("orders", [1])


def rejected_first_batch(cluster: SinglePartitionCluster) -> None:
    start_below_min_isr(cluster)
    producer = RawProducer(cluster)
    assert producer.produce(0) == NOT_ENOUGH_REPLICAS
    cluster.janus("start broker 2")
    cluster.write("orders", ["in-sync"])
    errors = [producer.produce(sequence) for sequence in (1, 0, 1, 2)]
    assert errors[0] != 0 and errors[1:] == [0, 0, 0], f"sequences 1, 0, 1 and 2 got the errors {errors}"
    cluster.assert_keys("orders", ["earlier", "in-sync", *KEYS])


def throttled_first_batch(cluster: SinglePartitionCluster) -> None:
    """A quota mutes librdkafka's connection, so that its pipelined batches are read after the ISR has recovered."""
    start_below_min_isr(cluster)
    throttles: list[ThrottleEvent] = []
    errors = []
    producer = cluster.producer({"client.id": "throttled", "throttle_cb": throttles.append})
    for key, size in zip(KEYS, (300_000, 100, 100), strict=True):
        value = value_of(key).ljust(size, b".")[:size]
        producer.produce("orders", value, key, on_delivery=lambda error, _: errors.append(error))
    eventually("the first batch is rejected", lambda: producer.poll(0) and throttles)
    cluster.janus("start broker 2")
    assert producer.flush(TIMEOUT) == 0 and errors == [None] * 3, f"the delivery reports are {errors}"
    cluster.assert_keys("orders", ["earlier", *KEYS])
