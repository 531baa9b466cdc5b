"""Retired logs and strays are kept while they may be the only copy, and never stop a live replica."""

import json
import os
import time

from confluent_kafka import OFFSET_END, TopicPartition
from confluent_kafka.admin import OffsetSpec

from cluster import SinglePartitionCluster, numbered, send, value_of
from disks import UNSYNCED, batches
from filesystems import MIB, start_on_disks
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually, within
from power import SESSION_TIMEOUT, SHORT_SESSIONS, restore_power
from retention import restart_with_clock

ALL = [1, 2, 3]
FREQUENT_RETENTION = "log.retention.check.interval.ms=500"
EIGHT_DAYS_MS = 8 * 24 * 3600 * 1000
# In seconds. A retired log that has enough copies is deleted much sooner.
OBSERVATION = 20


def write_bulk(cluster: SinglePartitionCluster, megabytes: int, acks: str) -> None:
    errors = []
    config = {"enable.idempotence": False, "acks": acks, "bootstrap.servers": cluster.address(1)}
    producer = cluster.producer(config)
    for _ in range(2 * megabytes):
        producer.produce("orders", bytes(500_000), partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT) == 0 and not any(errors), f"writes were not acknowledged: {set(errors)}"


def log_start(cluster: SinglePartitionCluster) -> int:
    partition = TopicPartition("orders", 0, OFFSET_END)
    [listed] = cluster.admin.list_offsets({partition: OffsetSpec.earliest()}, request_timeout=TIMEOUT).values()
    return listed.result().offset


def follower_below_log_start(cluster: SinglePartitionCluster) -> None:
    """The leader's retention deletes all that a stopped follower has, which is over half of that one's disk."""
    start_on_disks(cluster, 3, "ext4", 128 * MIB, FREQUENT_RETENTION)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    write_bulk(cluster, 70, "all")
    cluster.janus("stop broker 3")
    cluster.write("orders", ["missed"])
    cluster.janus("config set topic orders retention.ms=1")
    eventually("the topic is empty", lambda: log_start(cluster) == 141)
    eventually("the running follower has deleted the records too", lambda: not batches(cluster.log(2, "orders")))
    cluster.janus("config set topic orders retention.ms=604800000")
    time.sleep(1)
    keys = numbered(10)
    cluster.write("orders", keys)
    cluster.janus("start broker 3")
    cluster.wait_until_healthy()
    cluster.assert_replicas("orders", ALL, keys)


def stored(cluster: SinglePartitionCluster, broker: int) -> bytes:
    """The segments of a broker's logs, retired logs and strays."""
    while True:
        try:
            segments = cluster.log_dir(broker).glob("**/*.log")
            return b"".join(it.read_bytes() for it in segments if not it.parent.name.endswith("-delete"))
        except FileNotFoundError:
            continue


def move_after_wrong_clock(cluster: SinglePartitionCluster) -> None:
    """A leader of the previous release deletes fresh records because of its clock. Then its followers are replaced."""
    cluster.up(5, FREQUENT_RETENTION)
    with cluster.previous_release():
        set_skew = restart_with_clock(cluster, 1)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    keys = numbered(100)
    cluster.write("orders", keys)

    set_skew(EIGHT_DAYS_MS)
    eventually("the leader has deleted the records", lambda: log_start(cluster) == len(keys))
    set_skew(0)
    cluster.write("orders", ["later"])
    is_reported = within(OBSERVATION, lambda: "replica_lacks_records" in json.dumps(cluster.status()))

    def has_records(broker: int) -> bool:
        segments = stored(cluster, broker)
        return all(value_of(it) in segments for it in keys)

    cluster.move("orders", [1, 4, 5])
    is_lost = within(OBSERVATION, lambda: not any(map(has_records, [2, 3, 2, 3])))
    assert not is_lost, "the records are on no disk"
    assert is_reported, "no condition has named the records that the leader lacks"


def spare_logs_on_a_small_disk(cluster: SinglePartitionCluster) -> None:
    """A leader twice crashes with 45 MB that were never committed, and the topic keeps its records forever."""
    expect_errors("No space left on device")
    start_on_disks(cluster, 3, "ext4", 128 * MIB, "replica.lag.time.max.ms=60000")
    cluster.create("orders", ALL, "min.insync.replicas=2", "retention.ms=-1")
    for key in "first", "second":
        cluster.janus("pause broker 2")
        cluster.janus("pause broker 3")
        write_bulk(cluster, 45, "1")
        cluster.janus("kill broker 1")
        cluster.janus("resume all")
        cluster.write("orders", [key])
        cluster.janus("start broker 1")
        cluster.wait_until_healthy()
        cluster.move("orders", ALL)
    log = cluster.data / "broker-1/server.log"
    earlier = len(log.read_text())
    write_bulk(cluster, 60, "all")
    cluster.write("orders", ["last"])
    assert cluster.partition("orders")["leader"] == 1, "the broker with the retired logs no longer leads"
    assert " is full" not in log.read_text()[earlier:], "its directory was full"
    cluster.wait_until_healthy()


def last_copy_on_a_small_disk(cluster: SinglePartitionCluster) -> None:
    """Only the leader has synced when the power fails, and the election is configured not to wait for it."""
    settings = "janus.unclean.recovery.timeout.ms=0", "janus.log.rest.ms=3600000", UNSYNCED, *SHORT_SESSIONS
    disks = start_on_disks(cluster, 3, "ext4", 128 * MIB, *settings)
    cluster.create("orders", [3, 2, 1], "min.insync.replicas=2", "retention.ms=-1")
    cluster.write("orders", ["first"])
    os.sync()
    keys = numbered(1500)
    cluster.write("orders", keys)
    for segment in cluster.log(3, "orders").glob("*.log"):
        with segment.open("rb") as file:
            os.fsync(file)
    # A broker that sees another one fail would sync.
    cluster.janus("pause all")
    for disk in disks.values():
        disk.cut_power()
    cluster.janus("kill all")
    restore_power(cluster, disks)
    cluster.start_controller()
    # The controller fences the leader first, so that it is no candidate.
    time.sleep(2 * SESSION_TIMEOUT)
    cluster.janus("start broker 1")
    cluster.janus("start broker 2")
    cluster.write("orders", ["later"])
    cluster.janus("start broker 3")
    cluster.wait_for_isr("orders", ALL)
    assert value_of(keys[-1]) not in stored(cluster, 2), "the power failure has lost nothing"

    free = os.statvfs(disks[3].log_dir)
    with (disks[3].log_dir / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, free.f_bavail * free.f_frsize - 5 * MIB)
    assert not within(OBSERVATION, lambda: value_of(keys[-1]) not in stored(cluster, 3)), "the records are on no disk"


def restored_stray(cluster: SinglePartitionCluster) -> None:
    """A stray has several leader epochs, the last with a single batch, and a transaction that never ends."""
    cluster.up(3)
    cluster.create("orders", [1, 2], "min.insync.replicas=1", "unclean.leader.election.enable=true")
    cluster.write("orders", ["shared"])
    producer = cluster.transactional_producer()
    cluster.janus("stop broker 2")
    cluster.wait_for_isr("orders", [1])
    cluster.write("orders", ["a", "b"])
    producer.begin_transaction()
    send(producer, "orders", ["open"])
    cluster.janus("restart broker 1")
    cluster.write("orders", ["c"])
    cluster.janus("kill broker 1")
    cluster.janus("start broker 2")
    cluster.wait_for_leader("orders", 2)
    cluster.write("orders", ["later"])
    cluster.janus("start broker 1")
    eventually("broker 1 has a stray", lambda: "truncated" in cluster.attempt("strays list orders").stdout)

    cluster.janus("strays restore orders --as lost")
    cluster.assert_keys("lost", ["a", "b", "c"])
    cluster.assert_replicas("lost", [1, 3], ["a", "b", "c"])
    cluster.wait_until_healthy()
