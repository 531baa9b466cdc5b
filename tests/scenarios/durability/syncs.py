"""A broker syncs only its own files, and acknowledges nothing that a sync has missed. Needs root."""

import collections
import contextlib
import fcntl
import json
import mmap
import os
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka.admin import NewTopic

from cluster import SinglePartitionCluster
from corruption import write_small
from disks import batches
from filesystems import MIB, Disk, start_on_disks
from harness.logs import expect_errors
from harness.programs import attempt, run
from harness.waiting import TIMEOUT, eventually

ALL = [1, 2, 3]
PARTITIONS = 100
SYNC_CALLS = "fsync", "fdatasync", "syncfs"
PRODUCE, PRODUCE_VERSION, ACKS_ALL, PRODUCE_TIMEOUT_MS = 0, 3, -1, 10_000
# The index, the error, the base offset and the time of the append.
PARTITION_RESPONSE = struct.Struct(">ihqq")
DISK_BYTES = 320 * MIB
FIBMAP = 1


class WideProducer:
    """Sends broker 1 a batch for every partition in one request, which librdkafka does not do."""

    def __init__(self, cluster: SinglePartitionCluster, replicas: list[int] = ALL) -> None:
        cluster.create("orders", [1])
        write_small(cluster, "sample", "all")
        self.batch = batches(cluster.log(1, "orders"))[0].data
        new = NewTopic("wide", PARTITIONS, replica_assignment=[replicas] * PARTITIONS)
        cluster.admin.create_topics([new], request_timeout=TIMEOUT)["wide"].result()
        cluster.wait_until_healthy()
        host, port = cluster.address(1).rsplit(":", 1)
        self.stream = socket.create_connection((host, int(port)), TIMEOUT).makefile("rwb")
        self.acknowledged: dict[int, int] = {}
        eventually("every partition accepts writes", self.send)

    def send(self) -> bool:
        """Returns whether every batch was acknowledged."""
        topic = struct.pack(">ih4si", 1, 4, b"wide", PARTITIONS)
        request = struct.pack(">hhihhhi", PRODUCE, PRODUCE_VERSION, 0, -1, -1, ACKS_ALL, PRODUCE_TIMEOUT_MS) + topic
        request += b"".join(struct.pack(">ii", it, len(self.batch)) + self.batch for it in range(PARTITIONS))
        self.stream.write(len(request).to_bytes(4) + request)
        self.stream.flush()
        response = self.stream.read(int.from_bytes(self.stream.read(4)))
        results = PARTITION_RESPONSE.iter_unpack(response[4 + len(topic) : -4])
        acknowledged = {index: offset for index, error, offset, _ in results if not error}
        self.acknowledged |= acknowledged
        return len(acknowledged) == PARTITIONS


@contextlib.contextmanager
def counting_syncs(cluster: SinglePartitionCluster, brokers: list[int]) -> Iterator[collections.Counter[str]]:
    """Yields the number of each system call, which is known after the block."""
    pids = [it["pid"] for it in cluster.status()["brokers"] if it["id"] in brokers]
    command = ["strace", "--follow-forks", "--output=syncs", f"--trace={','.join(SYNC_CALLS)}"]
    tracer = subprocess.Popen([*command, *(f"--attach={it}" for it in pids)], stderr=subprocess.DEVNULL)
    counts: collections.Counter[str] = collections.Counter()

    def are_traced() -> bool:
        threads = [it for pid in pids for it in Path(f"/proc/{pid}/task").glob("*/status")]
        return all("TracerPid:\t0\n" not in it.read_text() for it in threads)

    try:
        eventually("the brokers are traced", are_traced)
        yield counts
    finally:
        tracer.send_signal(signal.SIGINT)
        tracer.wait(TIMEOUT)
    calls = Path("syncs").read_text()
    counts.update({it: calls.count(f" {it}(") for it in SYNC_CALLS})


def stop_third_broker(cluster: SinglePartitionCluster, producer: WideProducer) -> None:
    cluster.janus("stop broker 3")

    def is_minimal() -> bool:
        return all(len(it["isr"]) == 2 for it in json.loads(cluster.janus("topics describe wide"))[0]["partitions"])

    eventually("broker 3 has left every ISR", is_minimal)
    eventually("every partition accepts writes", producer.send)


def syncs_per_batch(cluster: SinglePartitionCluster) -> None:
    start_on_disks(cluster, 3, "ext4", DISK_BYTES)
    producer, rounds = WideProducer(cluster), 50
    with counting_syncs(cluster, ALL) as counts:
        assert all(producer.send() for _ in range(rounds))
    per_batch = counts.total() / (rounds * PARTITIONS * len(ALL))
    print(f"  {per_batch:.3f} syncs per batch and replica: {counts}")
    assert 1 <= per_batch <= 1.2 and not counts["syncfs"]


def move_to_thin_volume(disk: Disk, cluster: SinglePartitionCluster) -> Path:
    """Moves the image of a stopped broker to a tmpfs, whose size then limits the blocks that it can write."""
    pool = Path("pool").absolute()
    pool.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "pool", pool)
    cluster.cleanup.callback(attempt, "umount", "--lazy", pool)
    disk.unmount()
    run("cp", "--sparse=always", disk.image, pool)
    disk.image = pool / disk.image.name
    disk.mount()
    return pool


def write_errors_of_another_program(cluster: SinglePartitionCluster) -> None:
    """The disk cannot write another program's file, before the broker starts and while it runs."""
    disk = start_on_disks(cluster, 1, "ext4", 64 * MIB, "log.flush.interval.messages=1")[1]
    cluster.janus("stop broker 1")
    pool = move_to_thin_volume(disk, cluster)
    run("fallocate", "--length", str(disk.image.stat().st_size), disk.image)
    other, content = disk.log_dir / "other", b"x" * 4 * mmap.PAGESIZE
    with other.open("wb", buffering=0) as file:
        file.write(content)
        os.fsync(file)
        (number,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", 0)))
    position = number * os.statvfs(other).f_bsize
    run("fallocate", "--punch-hole", "--offset", str(position), "--length", str(len(content)), disk.image)
    exhaust(pool)

    def fail_to_write() -> None:
        with other.open("r+b", buffering=0) as file:
            file.write(content)
            try:
                os.fsync(file)
            except OSError:
                return
        raise AssertionError("the other program has no write error")

    fail_to_write()
    cluster.janus("start broker 1")
    producer = WideProducer(cluster, [1])
    for _ in range(5):
        fail_to_write()
        assert producer.send(), "the broker has rejected a batch"
    cluster.wait_until_healthy()


def exhaust(pool: Path) -> None:
    used = os.statvfs(pool)
    run("mount", "-o", f"remount,size={(used.f_blocks - used.f_bfree) * used.f_frsize}", pool)


def fail_under_load(cluster: SinglePartitionCluster, file_system: str, has_write_errors: bool) -> None:
    """The disk of the only follower fails while it syncs many logs for every request."""
    disk = start_on_disks(cluster, 3, file_system, DISK_BYTES)[2]
    cluster.janus("stop broker 2")
    pool = move_to_thin_volume(disk, cluster)
    cluster.janus("start broker 2")
    producer = WideProducer(cluster)
    stop_third_broker(cluster, producer)
    assert all(producer.send() for _ in range(10))

    if has_write_errors:
        exhaust(pool)
    else:
        disk.cut_power()
    deadline = time.monotonic() + TIMEOUT
    while producer.send():
        assert time.monotonic() < deadline, "the failed disk still acknowledges records"
    cluster.attempt("kill broker 2")
    with contextlib.suppress(OSError):
        disk.cut_power()
    run("mount", "-o", f"remount,size={DISK_BYTES}", pool)
    disk.remount()
    for index, offset in producer.acknowledged.items():
        stored = [it.data[16:] for it in batches(disk.log_dir / f"wide-{index}")][: offset + 1]
        intact = stored.count(producer.batch[16:])
        assert intact == offset + 1, f"partition {index} has {intact} of {offset + 1} acknowledged records"


def write_error_on_ext4(cluster: SinglePartitionCluster) -> None:
    expect_errors("repair the disk and restart this broker")
    fail_under_load(cluster, "ext4", has_write_errors=True)


def write_error_on_xfs(cluster: SinglePartitionCluster) -> None:
    expect_errors("repair the disk and restart this broker")
    fail_under_load(cluster, "xfs", has_write_errors=True)


def shutdown_of_ext4(cluster: SinglePartitionCluster) -> None:
    expect_errors("repair the disk and restart this broker")
    fail_under_load(cluster, "ext4", has_write_errors=False)


def shutdown_of_xfs(cluster: SinglePartitionCluster) -> None:
    expect_errors("repair the disk and restart this broker")
    fail_under_load(cluster, "xfs", has_write_errors=False)
