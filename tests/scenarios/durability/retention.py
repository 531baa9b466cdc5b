"""No single broker's clock or file decides what is deleted, and retention still frees the disks."""

import json
import os
import struct
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec

from cluster import SinglePartitionCluster, numbered, value_of
from filesystems import MIB, start_on_disks
from harness.logs import expect_errors
from harness.programs import attempt, binary
from harness.waiting import TIMEOUT, eventually, within

ALL = [1, 2, 3]
FREQUENT = ("log.retention.check.interval.ms=300", "log.segment.delete.delay.ms=0")
SMALL_SEGMENTS = "segment.bytes=1048576"
DAY_MS = 24 * 3600 * 1000
# In seconds: many retention checks.
OBSERVATION = 3


def offsets(cluster: SinglePartitionCluster, topic: str) -> list[int]:
    """The log start offset and the end offset."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        specs = OffsetSpec.earliest(), OffsetSpec.latest()
        listed = [cluster.admin.list_offsets({TopicPartition(topic, 0): it}, request_timeout=TIMEOUT) for it in specs]
        try:
            return [future.result().offset for it in listed for future in it.values()]
        except KafkaException:
            # The admin client keeps an outdated leader epoch.
            del cluster.admin
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def write(cluster: SinglePartitionCluster, topic: str, count: int, size: int = 10_000, age_ms: int = 0) -> None:
    errors = []
    producer, timestamp = cluster.producer({"batch.size": 100_000}), int(time.time() * 1000) - age_ms
    for _ in range(count):
        producer.produce(topic, bytes(size), None, 0, timestamp=timestamp, on_delivery=lambda e, _: errors.append(e))
    assert producer.flush(TIMEOUT) == 0 and not any(errors), f"writes were not acknowledged: {set(errors)}"


def disk_bytes(cluster: SinglePartitionCluster, broker: int) -> int:
    """The size of a broker's segments, with the retired and the deleted ones."""
    while True:
        try:
            return sum(it.stat().st_size for it in cluster.log_dir(broker).glob("*/*.log*"))
        except FileNotFoundError:
            continue


def assert_kept(cluster: SinglePartitionCluster, topic: str, count: int) -> None:
    within(OBSERVATION, lambda: offsets(cluster, topic)[0] > 0)
    start, end = offsets(cluster, topic)
    assert (start, end) == (0, count), f"{topic} has {end - start} of {count} records"


def wait_for_condition(cluster: SinglePartitionCluster, *words: str) -> None:
    eventually(f"a condition has {words}", lambda: all(it in json.dumps(cluster.status()) for it in words))


def restart_with(cluster: SinglePartitionCluster, broker: int, key: str, value: object) -> None:
    """`None` removes the key from the broker's file."""
    lines = [it for it in cluster.config(broker).read_text().splitlines() if not it.startswith(f"{key}=")]
    cluster.config(broker).write_text("\n".join([*lines, "" if value is None else f"{key}={value}\n"]))
    cluster.attempt(f"stop broker {broker}")
    cluster.janus(f"start broker {broker}")


def restart_with_clock(cluster: SinglePartitionCluster, broker: int) -> Callable[[int], None]:
    """Returns the function that sets the broker's clock ahead by some milliseconds."""
    skew = Path(f"skew-{broker}").absolute()
    skew.write_bytes(bytes(16))
    cluster.janus(f"stop broker {broker}")
    os.environ.update(LD_PRELOAD=str(binary("libdisk_faults.so")), CLOCK_SKEW_FILE=str(skew))
    cluster.janus(f"start broker {broker}")
    del os.environ["LD_PRELOAD"]

    def set_skew(milliseconds: int) -> None:
        with skew.open("r+b") as file:
            file.write(struct.pack("q", milliseconds))

    return set_skew


def wrong_clocks(cluster: SinglePartitionCluster) -> None:
    """A follower's clock jumps eight days ahead. Then it leads, and its clock jumps again."""
    cluster.up(3, *FREQUENT)
    set_skew = restart_with_clock(cluster, 2)
    cluster.create("orders", ALL)
    cluster.write("orders", numbered(100))
    set_skew(8 * DAY_MS)
    within(OBSERVATION, lambda: disk_bytes(cluster, 2) == 0)
    set_skew(0)
    cluster.write("orders", ["later"])
    cluster.janus("restart broker 1")
    cluster.wait_for_leader("orders", 2)
    assert_kept(cluster, "orders", 101)

    cluster.wait_for_isr("orders", ALL)
    set_skew(8 * DAY_MS)
    wait_for_condition(cluster, "retention_held_back", "brokers 1")
    for follower in 1, 3:
        cluster.janus(f"stop broker {follower}")
    assert_kept(cluster, "orders", 101)
    assert value_of("key-0") in next(cluster.log(2, "orders").glob("*.log")).read_bytes()


def wrong_clock_without_a_second_replica(cluster: SinglePartitionCluster) -> None:
    """A clock jumps on the broker that has an unreplicated topic, a compacted one and a group's offsets."""
    checks = "offsets.retention.check.interval.ms=300", "log.cleaner.backoff.ms=300", "janus.log.rest.ms=300"
    cluster.up(2, *FREQUENT, *checks, "offsets.topic.replication.factor=1")
    cluster.create("single", [1])
    cluster.write("single", numbered(10))
    cluster.janus("consume single --group g --from-beginning --max 10")
    broker = cluster.leader("__consumer_offsets")
    set_skew = restart_with_clock(cluster, broker)
    cluster.move("single", [broker])
    cluster.create("table", [broker], SMALL_SEGMENTS, "cleanup.policy=compact", f"min.compaction.lag.ms={DAY_MS}")
    cluster.write("table", ["key"] * 300)
    size = disk_bytes(cluster, broker)
    set_skew(8 * DAY_MS)
    assert_kept(cluster, "single", 10)
    assert disk_bytes(cluster, broker) >= size, "fresh records were compacted"
    assert "single" in cluster.janus("groups describe g"), "the committed offset has expired"
    wait_for_condition(cluster, "clock_differs", "ahead of")


def new_broker_with_an_empty_file(cluster: SinglePartitionCluster) -> None:
    """Three brokers keep everything, and the file of a fourth lacks that line."""
    cluster.up(3, *FREQUENT, "log.retention.hours=-1")
    text = cluster.config(1).read_text()
    cluster.config(1).write_text(text.replace("log.retention.hours=-1\n", ""))
    cluster.janus("brokers add")
    cluster.config(1).write_text(text)
    # An older controller publishes no defaults, so only another replica can protect the records.
    topics = {"orders": [4, 1, 2]} | ({} if cluster.is_mixed else {"single": [4]})
    for topic, replicas in topics.items():
        cluster.create(topic, replicas)
        write(cluster, topic, 100, age_ms=30 * DAY_MS)
        assert_kept(cluster, topic, 100)
    if not cluster.is_mixed:
        wait_for_condition(cluster, "settings_differ", "log.retention.ms is -1 on brokers 1", "unset on broker 4")


def files_change_in_turn(cluster: SinglePartitionCluster) -> None:
    """One file cannot shorten the retention, a stopped broker's value counts, and all files change it."""
    cluster.up(3, *FREQUENT)
    cluster.create("orders", [1])
    write(cluster, "orders", 10, age_ms=2 * DAY_MS)
    restart_with(cluster, 1, "log.retention.hours", 1)
    assert_kept(cluster, "orders", 10)
    restart_with(cluster, 3, "log.retention.hours", 720)
    cluster.janus("stop broker 3")
    cluster.janus("restart controller 101")
    restart_with(cluster, 2, "log.retention.hours", 1)
    assert_kept(cluster, "orders", 10)
    restart_with(cluster, 3, "log.retention.hours", 1)
    eventually("the records have expired", lambda: offsets(cluster, "orders") == [10, 10])
    eventually("the files agree", lambda: "settings_differ" not in json.dumps(cluster.status()))


def tier_and_a_missing_line(cluster: SinglePartitionCluster) -> None:
    """The file of a tier's leader loses its unlimited retention."""
    bucket = Path("bucket").absolute()
    bucket.mkdir()
    tier = f"janus.remote.url=file://{bucket}", "remote.log.manager.task.interval.ms=200"
    cluster.up(2, *FREQUENT, "log.retention.ms=-1", "janus.remote.object.bytes=1048576", *tier)
    cluster.create("orders", [1, 2], "remote.storage.enable=true", "local.retention.bytes=1", SMALL_SEGMENTS)
    write(cluster, "orders", 600, age_ms=30 * DAY_MS)
    eventually("the oldest records are only in the tier", lambda: disk_bytes(cluster, 2) < 3 * MIB)
    restart_with(cluster, 2, "log.retention.ms", None)
    cluster.wait_for_isr("orders", [1, 2])
    cluster.janus("restart broker 1")
    cluster.wait_for_leader("orders", 2)
    assert_kept(cluster, "orders", 600)
    cluster.janus("config set topic orders retention.ms=86400000")
    eventually("the tier has expired", lambda: offsets(cluster, "orders")[0] == 600)


def retention_without_one_broker(cluster: SinglePartitionCluster) -> None:
    """Records expire while a follower is down, and stay expired when it leads."""
    cluster.up(3, *FREQUENT)
    limits = {"timed": "retention.ms=1000", "sized": f"retention.bytes={MIB}"}
    for topic in limits:
        cluster.create(topic, [1, 3, 2], SMALL_SEGMENTS)
        write(cluster, topic, 800)
    cluster.janus("stop broker 3")
    for topic, limit in limits.items():
        cluster.janus(f"config set topic {topic} {limit}")
    eventually("the other disks are free", lambda: max(disk_bytes(cluster, 1), disk_bytes(cluster, 2)) < 3 * MIB)
    seen = {topic: offsets(cluster, topic) for topic in limits}
    for topic in limits:
        cluster.janus(f"config set topic {topic} retention.ms=-1 retention.bytes=-1")
    cluster.janus("start broker 3")
    cluster.wait_until_healthy()
    cluster.janus("restart broker 1")
    for topic in limits:
        cluster.wait_for_leader(topic, 3)
        assert offsets(cluster, topic) == seen[topic], f"{topic} had {seen[topic]}, and has {offsets(cluster, topic)}"


def size_limit_without_other_servers(cluster: SinglePartitionCluster) -> None:
    """Only the leader runs when its next retention check is due."""
    cluster.up(3, "log.retention.check.interval.ms=8000", FREQUENT[1])
    cluster.create("orders", ALL, SMALL_SEGMENTS, f"retention.bytes={MIB}")
    write(cluster, "orders", 800)
    for server in "controller 101", "broker 2", "broker 3":
        cluster.janus(f"kill {server}")
    assert disk_bytes(cluster, 1) > 3 * MIB, "the check came too early for this test"
    eventually("the leader's disk is free", lambda: disk_bytes(cluster, 1) < 3 * MIB)


def follower_behind_larger_records(cluster: SinglePartitionCluster) -> None:
    """A stopped follower's log fills 60 % of its disk, and much larger records take its place."""
    start_on_disks(cluster, 3, "ext4", 128 * MIB, *FREQUENT)
    cluster.create("orders", ALL, SMALL_SEGMENTS, f"retention.bytes={60 * MIB}")
    write(cluster, "orders", 600, size=100_000)
    cluster.janus("stop broker 3")
    for _ in range(16):
        write(cluster, "orders", 10, size=450_000)
        eventually("retention keeps up", lambda: max(disk_bytes(cluster, it) for it in (1, 2)) < 66 * MIB)
    assert offsets(cluster, "orders")[0] > 600
    cluster.janus("start broker 3")
    cluster.wait_for_isr("orders", ALL)
    eventually("the old log is gone", lambda: disk_bytes(cluster, 3) < 66 * MIB)


def move_after_deleting_all_records(cluster: SinglePartitionCluster) -> None:
    cluster.up(2, "log.segment.delete.delay.ms=0")
    cluster.janus("restart broker 1")
    cluster.create("orders", [1], "retention.ms=-1")
    write(cluster, "orders", 1200)
    [deletion] = cluster.admin.delete_records([TopicPartition("orders", 0, 1200)]).values()
    deletion.result()
    cluster.move("orders", [2])
    eventually("the old broker has freed the space", lambda: disk_bytes(cluster, 1) == 0)


def full_disk_without_other_servers(cluster: SinglePartitionCluster) -> None:
    """The leader's disk is full and its followers are down when the operator lowers the retention."""
    expect_errors("No space left on device")
    start_on_disks(cluster, 3, "ext4", 128 * MIB, FREQUENT[1])
    cluster.create("orders", ALL, SMALL_SEGMENTS)
    write(cluster, "orders", 200, size=100_000)
    for follower in 2, 3:
        cluster.janus(f"stop broker {follower}")
    attempt("dd", "if=/dev/zero", f"of={cluster.log_dir(1) / 'filler'}", "bs=64k")
    producer = cluster.producer({"enable.idempotence": False, "acks": 1, "message.timeout.ms": 2000})
    producer.produce("orders", bytes(900_000), partition=0)
    wait_for_condition(cluster, "log_directory_full")
    cluster.janus("config set topic orders retention.ms=1000")
    eventually("the disk has space", lambda: disk_bytes(cluster, 1) < 3 * MIB)
    start = offsets(cluster, "orders")[0]
    cluster.janus("config set topic orders retention.ms=-1")
    cluster.janus("start all")
    cluster.move("orders", [2, 3, 1])
    assert offsets(cluster, "orders")[0] == start > 0
