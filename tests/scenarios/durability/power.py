"""Brokers lose power, and with it every write that they have not synced. Needs root."""

import contextlib
import os
import threading
import time
from collections.abc import Iterator

from confluent_kafka import KafkaError, Message

from cluster import SinglePartitionCluster, eventually, numbered, value_of
from filesystems import MIB, Disk, start_on_disks
from harness.waiting import within

ALL = [1, 2, 3]
# When each broker loses power, in seconds.
TIMES = [float(it) for it in os.environ.get("JANUS_TEST_POWER_TIMES", "0,2,4").split(",")]
SHORT_RECOVERY_TIMEOUT = "janus.unclean.recovery.timeout.ms=1000"


@contextlib.contextmanager
def load(cluster: SinglePartitionCluster) -> Iterator[list[str]]:
    """Writes about 100 records a second. Yields the keys that are acknowledged so far."""
    acknowledged: list[str] = []
    producer, stop = cluster.producer(), threading.Event()

    def record(error: KafkaError | None, message: Message) -> None:
        if not error:
            acknowledged.append(message.key().decode())

    def write() -> None:
        for key in numbered(100_000):
            producer.produce("orders", value_of(key), key, partition=0, on_delivery=record)
            producer.poll(0)
            if stop.wait(0.01):
                break

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield acknowledged
    finally:
        stop.set()
        writer.join()
        producer.purge()
        producer.flush(1)


def restore_power(cluster: SinglePartitionCluster, disks: dict[int, Disk]) -> None:
    for broker, disk in disks.items():
        cluster.attempt(f"kill broker {broker}")
        disk.remount()


def lose_power_in_turn(cluster: SinglePartitionCluster, verb: str, times: list[float], *settings: str) -> list[str]:
    """Returns the acknowledged keys that are lost. A paused broker goes silent, as without power.
    A killed one leaves the ISR at once, as with a very short session timeout."""
    disks = start_on_disks(cluster, 3, "ext4", 256 * MIB, *settings)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    os.sync()
    with load(cluster) as acknowledged:
        eventually("the producer is running", lambda: len(acknowledged) > 100)
        start = time.monotonic()
        for after, broker in zip(times, ALL, strict=True):
            time.sleep(max(0, start + after - time.monotonic()))
            cluster.janus(f"{verb} broker {broker}")
            disks[broker].cut_power()
    restore_power(cluster, disks)
    cluster.janus("start all")
    cluster.write("orders", ["later"])
    found = set(cluster.read("orders", "later"))
    lost = [key for key in acknowledged if key not in found]
    print(f"  {len(lost)} of {len(acknowledged)} acknowledged records are lost")
    return lost


def staggered_power_loss(cluster: SinglePartitionCluster) -> None:
    assert not lose_power_in_turn(cluster, "pause", TIMES)


def staggered_power_loss_with_fencing(cluster: SinglePartitionCluster) -> None:
    """The last two brokers acknowledge records, and lose power together."""
    assert not lose_power_in_turn(cluster, "kill", [0, 2, 2])


def staggered_power_loss_without_flushes(cluster: SinglePartitionCluster) -> None:
    # With such a long poll, no peer counts as stalled in time.
    settings = "janus.log.flush.at.min.isr=false", "replica.fetch.wait.max.ms=10000"
    assert lose_power_in_turn(cluster, "pause", TIMES, *settings), "the power failures have lost nothing"


def remounted_disk(cluster: SinglePartitionCluster) -> None:
    """A disk drops out with its unsynced writes, and returns without a reboot. The other copy is on a broker
    that is down."""
    disks = start_on_disks(cluster, 2, "ext4", 128 * MIB, SHORT_RECOVERY_TIMEOUT)
    cluster.create("orders", [1, 2], "min.insync.replicas=2")
    keys = numbered(20)
    cluster.write("orders", keys[:10])
    cluster.janus("restart broker 1")
    cluster.wait_for_isr("orders", [1, 2])
    os.sync()
    cluster.write("orders", keys[10:])
    cluster.janus("pause broker 1")
    disks[1].cut_power()
    cluster.janus("kill broker 2")
    restore_power(cluster, {1: disks[1]})
    cluster.janus("start broker 1")
    assert not within(5, lambda: cluster.leader("orders") == 1), "the broker that has lost records leads"
    cluster.janus("start broker 2")
    cluster.assert_keys("orders", keys)
