"""Brokers lose power, and with it every write that they have not synced. Needs root."""

import contextlib
import ctypes
import os
import shlex
import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import KafkaError, Message

from cluster import SinglePartitionCluster, numbered, value_of
from disks import NO_CHECKPOINTS, UNSYNCED, batches, corrupt
from filesystems import MIB, Disk, start_on_disks
from harness.programs import attempt, binary
from harness.waiting import eventually, within

ALL = [1, 2, 3]
# When each broker loses power, in seconds. 0,0.8,0.8 tests the interval that docs/operations/tuning.md promises.
TIMES = [float(it) for it in os.environ.get("JANUS_TEST_POWER_TIMES", "0,2,4").split(",")]
SHORT_RECOVERY_TIMEOUT = "janus.unclean.recovery.timeout.ms=1000"
# In seconds.
SESSION_TIMEOUT = 6
SHORT_SESSIONS = [f"{it}.session.timeout.ms={SESSION_TIMEOUT * 1000}" for it in ("broker", "zookeeper")]
AT_FDCWD, STATX_BYTES = -100, 256
# The basic fields, the creation time and the reusable mount id.
STATX_MASK_BEFORE_6_8 = 0x1FFF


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
    disks = start_on_disks(cluster, 3, "ext4", 256 * MIB, UNSYNCED, *settings)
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
    return find_lost(cluster, acknowledged)


def find_lost(cluster: SinglePartitionCluster, acknowledged: list[str]) -> list[str]:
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
    disks = start_on_disks(cluster, 2, "ext4", 128 * MIB, UNSYNCED, SHORT_RECOVERY_TIMEOUT)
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


def leader_boots_late(cluster: SinglePartitionCluster) -> None:
    """A follower loses power, and two seconds later every other server. The leader returns last."""
    disks = start_on_disks(cluster, 3, "ext4", 256 * MIB, UNSYNCED, SHORT_RECOVERY_TIMEOUT, *SHORT_SESSIONS)
    cluster.create("orders", [3, 2, 1], "min.insync.replicas=2")
    os.sync()
    with load(cluster) as acknowledged:
        eventually("the producer is running", lambda: len(acknowledged) > 100)
        cluster.janus("pause broker 1")
        disks[1].cut_power()
        time.sleep(2)
        cluster.janus("pause all")
        disks[2].cut_power()
        disks[3].cut_power()
    cluster.janus("kill all")
    restore_power(cluster, disks)
    cluster.start_controller()
    # The controller fences the brokers one by one, so the leader leaves an ISR that is still large enough.
    time.sleep(2 * SESSION_TIMEOUT)
    cluster.janus("start broker 1")
    cluster.janus("start broker 2")
    within(5, lambda: cluster.leader("orders") in ALL)
    assert not find_lost(cluster, acknowledged)


def corrupt_last_synced_batch(cluster: SinglePartitionCluster) -> None:
    """A broker that syncs every batch loses power, and its last batch is corrupt. The other copy is on a broker
    that is down."""
    disks = start_on_disks(cluster, 3, "ext4", 128 * MIB, SHORT_RECOVERY_TIMEOUT, *NO_CHECKPOINTS)
    cluster.create("orders", ALL, "min.insync.replicas=2", "flush.messages=1")
    os.sync()
    keys = numbered(30)
    cluster.write("orders", keys[:10])
    cluster.janus("stop broker 3")
    cluster.wait_for_isr("orders", [1, 2])
    cluster.write("orders", keys[10:])
    cluster.janus("kill broker 2")
    cluster.wait_for_isr("orders", [1])
    cluster.janus("pause broker 1")
    disks[1].cut_power()
    restore_power(cluster, {1: disks[1]})
    corrupt(batches(cluster.log(1, "orders"))[-1])
    cluster.janus("start broker 1")
    cluster.janus("start broker 3")
    assert not within(5, lambda: cluster.leader("orders") in ALL), "a broker that has lost a record leads"
    cluster.janus("start broker 2")
    cluster.write("orders", ["later"])
    cluster.assert_replicas("orders", ALL, [*keys, "later"])


def start_with_older_statx(cluster: SinglePartitionCluster, broker: int, answer: bytes) -> None:
    """Starts a broker that gets `answer` whenever it calls `statx` for its log directory."""
    programs, wrappers = os.environ["JANUS_BIN_DIR"], Path("wrappers").absolute()
    command = ["strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null", "--trace=statx"]
    command += [f"--trace-path={cluster.log_dir(broker)}", f"--inject=statx:poke_exit=@arg5={answer.hex()}"]
    wrappers.mkdir(exist_ok=True)
    wrapper = wrappers / "janus-broker"
    wrapper.write_text(f'#!/bin/sh\nexec {shlex.join([*command, str(binary("janus-broker"))])} "$@"\n')
    wrapper.chmod(0o755)
    os.environ["JANUS_BIN_DIR"] = str(wrappers)
    try:
        cluster.janus(f"start broker {broker}")
    finally:
        os.environ["JANUS_BIN_DIR"] = programs


def remounted_disk_on_older_kernel(cluster: SinglePartitionCluster) -> None:
    """Like `remounted_disk`, but on btrfs, and the new mount gets the id of the old one, as before Linux 6.8."""
    settings = UNSYNCED, SHORT_RECOVERY_TIMEOUT, "janus.log.flush.at.min.isr=false"
    disk = start_on_disks(cluster, 2, "btrfs", 128 * MIB, *settings)[1]
    answer = ctypes.create_string_buffer(STATX_BYTES)
    assert ctypes.CDLL(None).statx(AT_FDCWD, bytes(disk.log_dir), 0, STATX_MASK_BEFORE_6_8, answer) == 0
    cluster.janus("stop broker 1")
    start_with_older_statx(cluster, 1, answer.raw)
    cluster.create("orders", [1, 2], "min.insync.replicas=2")
    keys = numbered(200)
    cluster.write("orders", keys[:100])
    os.sync()
    synced = shutil.copyfile(disk.image, "synced.image")
    cluster.write("orders", keys[100:])
    cluster.janus("kill broker 2")
    cluster.janus("kill broker 1")
    eventually("the disk is no longer busy", lambda: attempt("umount", disk.log_dir).returncode == 0)
    shutil.copyfile(synced, disk.image)
    disk.mount()
    start_with_older_statx(cluster, 1, answer.raw)
    assert not within(5, lambda: cluster.leader("orders") == 1), "the broker that has lost records leads"
    cluster.janus("start broker 2")
    cluster.assert_keys("orders", keys)
