"""A full log directory stays read-only until there is space, and deletions free that space at once."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise

from confluent_kafka import OFFSET_END, KafkaException, TopicPartition

from cluster import SinglePartitionCluster, numbered
from filesystems import MIB, start_on_disks
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually, wait_until

ALL = [1, 2, 3]
# In seconds. By default, a retention check comes every 300 s, and files are deleted 60 s later.
RECOVERY_TIMEOUT = min(60, TIMEOUT)
OBSERVATION = 20
QUOTA = 100 * MIB
# Less than the 16 MiB beyond its reserve that a directory needs to resume.
QUOTA_GROWTH = 8 * MIB
# btrfs overestimates pending writes, so some of the quota can really become free again.
RESUMPTIONS_MAX = 2


@contextmanager
def flooding(cluster: SinglePartitionCluster, topic: str) -> Iterator[Callable[[], None]]:
    """Yields a function that offers the topic up to 10 MB, and ignores failures."""
    config = {"enable.idempotence": False, "acks": 1, "message.timeout.ms": 2000, "retry.backoff.max.ms": 200}
    producer = cluster.producer(config)

    def flood() -> None:
        for _ in range(100 - len(producer)):
            producer.produce(topic, bytes(100_000), partition=0)
        producer.flush(0.2)

    yield flood
    producer.purge()
    producer.flush(TIMEOUT)


def is_full(cluster: SinglePartitionCluster) -> bool:
    brokers = cluster.status().get("brokers", [])
    assert all(it["pid"] for it in brokers), f"a broker has exited: {brokers}"
    return bool(brokers) and all(it["full_directories"] for it in brokers)


def fill(cluster: SinglePartitionCluster, flood: Callable[[], None]) -> None:
    eventually("every log directory is full", lambda: flood() or is_full(cluster), interval=0)


def exceed_quota(cluster: SinglePartitionCluster, *settings: str) -> None:
    # The reserve takes at most 1/32 of the disk. The image is sparse.
    disk = start_on_disks(cluster, 1, "btrfs", 2048 * MIB, *settings)[1]
    disk.enable_quota()
    disk.set_quota(QUOTA)
    cluster.create("bulk", [1])
    with flooding(cluster, "bulk") as flood:
        fill(cluster, flood)
        samples, start = [True], time.monotonic()
        while (elapsed := time.monotonic() - start) < OBSERVATION:
            # There is always room for the reserve and a little more.
            disk.set_quota(QUOTA + int(QUOTA_GROWTH * elapsed / OBSERVATION))
            flood()
            samples.append(is_full(cluster))
            time.sleep(0.2)
        # The log also has the resumptions between two samples.
        logged = (cluster.data / "broker-1/server.log").read_text().count("resuming service")
        resumptions = max(logged, sum(before and not after for before, after in pairwise(samples)))
        assert resumptions <= RESUMPTIONS_MAX, f"the directory resumed {resumptions} times without enough space"
        fill(cluster, flood)

    cluster.janus("topics delete bulk --yes")
    wait_until("the topic's space is free", lambda: not is_full(cluster), timeout=RECOVERY_TIMEOUT)
    cluster.wait_until_healthy()
    cluster.create("orders", [1])
    cluster.write("orders", numbered(1000))
    cluster.assert_keys("orders", numbered(1000))
    cluster.wait_until_healthy()


def quota(cluster: SinglePartitionCluster) -> None:
    expect_errors("quota exceeded")
    exceed_quota(cluster)


def quota_with_large_reserve(cluster: SinglePartitionCluster) -> None:
    """The released reserve alone has room for the broker's test write."""
    expect_errors("quota exceeded")
    exceed_quota(cluster, f"janus.log.dir.reserved.bytes={32 * MIB}")


def delete_with_client(cluster: SinglePartitionCluster) -> None:
    def is_deleted() -> bool:
        (future,) = cluster.admin.delete_records([TopicPartition("bulk", 0, OFFSET_END)], request_timeout=10).values()
        try:
            return future.result().low_watermark > 0
        except KafkaException:
            return False

    eventually("DeleteRecords succeeds", is_deleted)


def delete_with_command(cluster: SinglePartitionCluster) -> None:
    assert "janus topics delete-records" in json.dumps(cluster.status()), "the status does not name the command"
    (partition,) = json.loads(cluster.janus("topics delete-records bulk --all --yes"))
    assert partition["log_start_offset"] > 0, partition


def delete_records_of_full_disks(
    cluster: SinglePartitionCluster, file_system: str, delete: Callable[[SinglePartitionCluster], None]
) -> None:
    """All records are in the active segment, and retention has its default timers."""
    start_on_disks(cluster, 3, file_system, 64 * MIB)
    # The last broker with space must accept writes, too.
    cluster.create("bulk", ALL, "min.insync.replicas=1")
    with flooding(cluster, "bulk") as flood:
        fill(cluster, flood)
    delete(cluster)

    def is_serving() -> bool:
        status = cluster.status()
        return status.get("health") == "healthy" and not any(it["full_directories"] for it in status["brokers"])

    wait_until("all brokers serve again", is_serving, timeout=RECOVERY_TIMEOUT)
    cluster.wait_for_isr("bulk", ALL)
    cluster.write("bulk", numbered(1000))
    cluster.assert_replicas("bulk", ALL, numbered(1000))
    cluster.wait_until_healthy()


def full_ext4_disks(cluster: SinglePartitionCluster) -> None:
    expect_errors("No space left on device")
    delete_records_of_full_disks(cluster, "ext4", delete_with_client)


def full_btrfs_disks(cluster: SinglePartitionCluster) -> None:
    expect_errors("No space left on device")
    delete_records_of_full_disks(cluster, "btrfs", delete_with_client)


def full_disks_and_command(cluster: SinglePartitionCluster) -> None:
    expect_errors("No space left on device")
    delete_records_of_full_disks(cluster, "ext4", delete_with_command)
