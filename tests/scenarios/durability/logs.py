"""A replica whose log is incomplete, outdated or corrupt must not change what consumers read."""

from cluster import SinglePartitionCluster, numbered, send, value_of
from disks import NO_CHECKPOINTS, UNSYNCED, batches, corrupt, lose_segment_end
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually

ALL = [1, 2, 3]


def start_with_compacted_topic(cluster: SinglePartitionCluster) -> None:
    # The cleaner would flush the sealed segment.
    cluster.up(3, "log.cleaner.enable=false", UNSYNCED, *NO_CHECKPOINTS)
    cluster.create("prices", ALL, "cleanup.policy=compact", "segment.bytes=1048576", "min.insync.replicas=2")


def lose_power_after_roll(cluster: SinglePartitionCluster, first_lost: int) -> None:
    """Broker 1 loses the end of a sealed segment but keeps the next segment, and then leads again."""
    cluster.janus("kill broker 1")
    cluster.wait_for_isr("prices", [2, 3])
    stored = batches(cluster.log(1, "prices"))
    assert stored[first_lost].segment != stored[-1].segment, "the segment has not rolled"
    lose_segment_end(stored[first_lost])
    cluster.janus("start broker 1")
    cluster.move("prices", ALL)


def gap(cluster: SinglePartitionCluster) -> None:
    start_with_compacted_topic(cluster)
    cluster.write("prices", numbered(120))
    lose_power_after_roll(cluster, 50)
    cluster.assert_replicas("prices", ALL, numbered(120))


def gap_over_abort_marker(cluster: SinglePartitionCluster) -> None:
    start_with_compacted_topic(cluster)
    producer = cluster.transactional_producer()
    producer.begin_transaction()
    send(producer, "prices", ["aborted"])
    producer.abort_transaction(TIMEOUT)
    eventually("the marker is written", lambda: batches(cluster.log(1, "prices"))[-1].is_marker)
    cluster.write("prices", numbered(120))
    lose_power_after_roll(cluster, 1)

    # Without the abort marker, this commit would cover both records.
    producer.begin_transaction()
    send(producer, "prices", ["later"])
    producer.commit_transaction(TIMEOUT)
    cluster.assert_replicas("prices", ALL, [*numbered(120), "later"])


def returning_stray(cluster: SinglePartitionCluster) -> None:
    """A stray is assigned again after the other replicas have removed a tombstone and an abort marker."""
    cluster.up(3, "log.cleaner.backoff.ms=200")
    compaction = ["cleanup.policy=compact", "segment.ms=100", "delete.retention.ms=100", "min.cleanable.dirty.ratio=0"]
    cluster.create("prices", [1, 2], "min.insync.replicas=1", "unclean.leader.election.enable=true", *compaction)
    cluster.write("prices", ["kept", "deleted"])
    transactional = cluster.transactional_producer()
    transactional.begin_transaction()
    send(transactional, "prices", ["aborted"])

    # A reassigned replica is kept if it has a record that an unclean election has given up.
    cluster.janus("stop broker 2")
    cluster.wait_for_isr("prices", [1])
    cluster.write("prices", ["given-up"])
    cluster.janus("kill broker 1")
    cluster.janus("start broker 2")
    cluster.wait_for_leader("prices", 2)
    cluster.move("prices", [2, 3])
    cluster.janus("start broker 1")
    eventually("broker 1 has a stray", lambda: "unassigned" in cluster.attempt("strays list prices").stdout)

    transactional.abort_transaction(TIMEOUT)
    # The cleaner keeps a producer's last batch, and with it the marker.
    transactional.begin_transaction()
    send(transactional, "prices", ["later"])
    transactional.commit_transaction(TIMEOUT)
    producer = cluster.producer()
    send(producer, "prices", ["deleted"], tombstones=True)

    def is_purged() -> bool:
        send(producer, "prices", ["filler"])
        stored = batches(cluster.log(2, "prices")) + batches(cluster.log(3, "prices"))
        # The commit marker remains on both replicas.
        return sum(it.is_marker for it in stored) == 2 and not any(b"deleted" in it.data for it in stored)

    eventually("the tombstone and the marker are removed", is_purged)
    send(producer, "prices", ["last"])
    for replicas in [2, 3], [1, 2], [2, 1]:
        cluster.move("prices", replicas)
        keys = sorted(set(cluster.read("prices", "last")))
        assert keys == ["filler", "kept", "last", "later"], f"broker {replicas[0]} serves {keys}"


def corrupt_replicas(cluster: SinglePartitionCluster) -> None:
    """Each replica has another corrupt batch, so every record has two intact copies."""
    expect_errors("corrupt data in")
    cluster.up(3)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    keys = numbered(100)
    cluster.write("orders", keys)
    for broker, offset in (1, 20), (2, 50), (3, 80):
        # The restart empties the broker's cache.
        cluster.janus(f"stop broker {broker}")
        corrupt(batches(cluster.log(broker, "orders"))[offset])
        cluster.janus(f"start broker {broker}")
        cluster.wait_for_isr("orders", ALL)
    cluster.move("orders", ALL)

    def assert_intact_on(brokers: list[int]) -> None:
        stored = b"".join(it.data for broker in brokers for it in batches(cluster.log(broker, "orders")))
        lost = [key for key in keys if value_of(key) not in stored]
        assert not lost, f"brokers {brokers} have no intact copy of {lost}"

    assert cluster.read("orders", keys[-1], lambda: assert_intact_on(ALL)) == keys
    cluster.write("orders", ["later"])
    cluster.assert_replicas("orders", ALL, [*keys, "later"])
    for broker in ALL:
        assert_intact_on([broker])


def corrupt_unflushed_replicas(cluster: SinglePartitionCluster) -> None:
    """All brokers crash, and each has another corrupt batch above its recovery point."""
    expect_errors("corrupt data in", "skipping corrupt records", "are unreadable")
    cluster.up(3, UNSYNCED, *NO_CHECKPOINTS)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    cluster.write("orders", numbered(100))
    cluster.janus("kill all")
    for broker, offset in (1, 0), (2, 5), (3, 8):
        corrupt(batches(cluster.log(broker, "orders"))[offset])
    cluster.janus("start all")
    cluster.write("orders", ["later"])
    cluster.assert_replicas("orders", ALL, [*numbered(100), "later"])
