"""Damage to one disk costs no record, and does not change what consumers read."""

import struct
import time
from collections.abc import Callable
from contextlib import closing

from confluent_kafka import Consumer, TopicPartition

from cluster import SinglePartitionCluster, numbered, send, value_of
from disks import Batch, batches, corrupt_magic
from filesystems import MIB, start_on_disks, unreadable_segments
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually

ALL = [1, 2, 3]
TIME_INDEX_ENTRY = struct.Struct(">qi")
YEAR_MS = 365 * 24 * 3600 * 1000


def stores(cluster: SinglePartitionCluster, broker: int, key: str) -> bool:
    return any(f"<{key}>".encode() in it.data for it in batches(cluster.log(broker, "orders")))


def wait_for_equal_logs(cluster: SinglePartitionCluster) -> None:
    def are_equal() -> bool:
        return len({b"".join(it.data for it in batches(cluster.log(broker, "orders"))) for broker in ALL}) == 1

    eventually("the replicas are equal byte for byte", are_equal)


def write_small(cluster: SinglePartitionCluster, key: str, acks: str, broker: int = 1) -> None:
    """Writes a batch that is too small to cause an index entry for the next one."""
    errors = []
    config = {"enable.idempotence": False, "acks": acks, "bootstrap.servers": cluster.address(broker)}
    producer = cluster.producer(config)
    producer.produce("orders", f"<{key}>", key, partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT) == 0 and not any(errors), f"{key} was not acknowledged: {errors}"


def truncate_corrupt_follower(cluster: SinglePartitionCluster, choose: Callable[[list[Batch]], Batch]) -> None:
    """Broker 3 has a corrupt batch and an open transaction when it truncates after a failover. Later it leads."""
    # The scrubber must not find the batch before the truncation does.
    cluster.up(3, "janus.log.scrub.max.bytes.per.second=0")
    cluster.create("orders", ALL, "min.insync.replicas=2")
    producer = cluster.transactional_producer()
    for key in numbered(10):
        producer.begin_transaction()
        send(producer, "orders", [key])
        producer.commit_transaction(TIMEOUT)
    producer.begin_transaction()
    send(producer, "orders", ["aborted"])
    small = ["small-0", "small-1"]
    for key in small:
        write_small(cluster, key, "all")
    corrupt_magic(choose(batches(cluster.log(3, "orders"))))

    # The pending fetch of the paused broker may still receive the first of these records.
    cluster.janus("pause broker 2")
    for key in "in-flight", "truncated":
        write_small(cluster, key, "1")
        eventually(f"broker 3 has {key}", lambda key=key: stores(cluster, 3, key))
    cluster.janus("kill broker 1")
    cluster.janus("resume broker 2")
    cluster.wait_for_leader("orders", 2)
    assert not stores(cluster, 2, "truncated"), "broker 3 has nothing to truncate"
    eventually("broker 3 has truncated its log", lambda: not stores(cluster, 3, "truncated"))
    cluster.janus("start broker 1")
    producer.abort_transaction(TIMEOUT)
    cluster.write("orders", ["later"])
    cluster.wait_for_isr("orders", ALL)

    expected = [*numbered(10), *small, *(["in-flight"] if stores(cluster, 2, "in-flight") else []), "later"]
    cluster.assert_keys("orders", expected)
    cluster.move("orders", [3, 1, 2])
    cluster.assert_keys("orders", expected)
    wait_for_equal_logs(cluster)
    # The producer snapshot and the transaction index that it has stored must be right, too.
    cluster.janus("restart broker 3")
    cluster.move("orders", [3, 1, 2])
    cluster.assert_keys("orders", expected)
    cluster.wait_until_healthy()


def corrupt_commit_marker(cluster: SinglePartitionCluster) -> None:
    expect_errors("corrupt data in")
    truncate_corrupt_follower(cluster, lambda stored: next(it for it in stored if it.is_marker))


def corrupt_transactional_batch(cluster: SinglePartitionCluster) -> None:
    expect_errors("corrupt data in")
    truncate_corrupt_follower(cluster, lambda stored: next(it for it in stored if b"<key-5>" in it.data))


def corrupt_batch_before_truncation(cluster: SinglePartitionCluster) -> None:
    expect_errors("corrupt data in")
    truncate_corrupt_follower(cluster, lambda stored: stored[-1])


def corrupt_time_index(cluster: SinglePartitionCluster) -> None:
    """One flipped bit makes a segment of the leader look decades old."""
    cluster.up(3, "log.retention.check.interval.ms=500", "log.segment.delete.delay.ms=0")
    cluster.create("orders", ALL, "min.insync.replicas=2", "segment.bytes=1048576", f"retention.ms={YEAR_MS}")
    cluster.create("expiring", [1], "min.insync.replicas=1", "retention.ms=1")
    keys, first_ms = numbered(120), int(time.time() * 1000) - 60_000
    producer = cluster.producer()
    for offset, key in enumerate(keys):
        producer.produce("orders", value_of(key), key, partition=0, timestamp=first_ms + 10 * offset)
    assert producer.flush(TIMEOUT) == 0
    cluster.assert_keys("orders", keys)

    cluster.janus("stop broker 1")
    index, *later_indexes = sorted(cluster.log(1, "orders").glob("*.timeindex"))
    assert later_indexes, "the segment has not rolled"
    entries = bytearray(index.read_bytes())
    last = len(entries) - TIME_INDEX_ENTRY.size
    timestamp, last_offset = TIME_INDEX_ENTRY.unpack_from(entries, last)
    assert timestamp == first_ms + 10 * last_offset, f"{index} does not end with its largest timestamp"
    TIME_INDEX_ENTRY.pack_into(entries, last, timestamp ^ (1 << (timestamp.bit_length() - 1)), last_offset)
    index.write_bytes(entries)
    cluster.janus("start broker 1")
    cluster.move("orders", ALL)

    with closing(Consumer(cluster.client | {"group.id": "reader"})) as consumer:

        def offset_at(topic: str, timestamp: int) -> int:
            return consumer.offsets_for_times([TopicPartition(topic, 0, timestamp)], TIMEOUT)[0].offset

        # Between two expirations lies a whole retention check.
        for _ in range(2):
            cluster.write("expiring", ["expired"])
            eventually("retention deletes an expired record", lambda: offset_at("expiring", 0) < 0)
        cluster.assert_keys("orders", keys)
        for offset in 0, 50, last_offset, last_offset + 1, 119:
            found = offset_at("orders", first_ms + 10 * offset)
            assert found == offset, f"the timestamp of offset {offset} leads to offset {found}"
    cluster.assert_replicas("orders", ALL, keys)
    wait_for_equal_logs(cluster)
    cluster.wait_until_healthy()


def bad_sectors(cluster: SinglePartitionCluster) -> None:
    """Each replica has another block that returns EIO, so every record has two readable copies."""
    expect_errors("corrupt data in")
    disks = start_on_disks(cluster, 3, "btrfs", 64 * MIB, "janus.log.scrub.interval.ms=1000")
    cluster.create("orders", ALL, "min.insync.replicas=2")
    keys = numbered(100)
    cluster.write("orders", keys)
    cluster.janus("stop all")
    logs = [cluster.log(broker, "orders") for broker in ALL]
    for disk, log, offset in zip(disks.values(), logs, (25, 55, 85), strict=True):
        disk.flip_bit(f"<{keys[offset]}>".encode())
        assert unreadable_segments(log), f"btrfs has not noticed the flipped bit in {log}"
    cluster.janus("start all --no-wait")

    cluster.assert_keys("orders", keys)
    cluster.wait_for_isr("orders", ALL)
    cluster.write("orders", ["later"])
    # No consumer has read from the followers, so only the scrubber finds their blocks.
    eventually("every segment is readable", lambda: not any(map(unreadable_segments, logs)))
    cluster.assert_replicas("orders", ALL, [*keys, "later"])
    cluster.wait_until_healthy()

    # The page cache could hide a block that is still bad.
    cluster.janus("stop all")
    for disk, log in zip(disks.values(), logs, strict=True):
        disk.unmount()
        disk.mount()
        assert not unreadable_segments(log), f"{log} was repaired only in memory"
    wait_for_equal_logs(cluster)
