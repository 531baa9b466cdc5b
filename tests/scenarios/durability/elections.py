"""A replica that has lost records must not lead in place of one that has them."""

import json
import shutil
import subprocess

from cluster import SinglePartitionCluster, numbered, send, value_of
from corruption import stores, write_small
from disks import NO_CHECKPOINTS, UNSYNCED, batches, lose_segment_end, mount, unmount
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually, within

ALL = [1, 2, 3]
KEYS = numbered(100)
STATE = "__transaction_state"
# The default of janus.unclean.recovery.timeout.ms, in seconds.
UNCLEAN_RECOVERY_TIMEOUT = 15


def is_offline(cluster: SinglePartitionCluster, topic: str) -> bool:
    listed = cluster.attempt(f"strays list {topic}").stdout
    return bool(listed and json.loads(listed).get("offline"))


def offline_last_replica(cluster: SinglePartitionCluster) -> None:
    """The disk of the last in-sync replica fails, and an unclean election is allowed."""
    expect_errors("was deleted or replaced while", "the replica is offline")
    cluster.up(2)
    cluster.create("orders", [1, 2], "min.insync.replicas=1", "unclean.leader.election.enable=true")
    cluster.write("orders", KEYS)
    cluster.add_disk(1)
    cluster.move("orders", [1, 2])
    cluster.janus("stop broker 2")
    cluster.wait_for_isr("orders", [1])
    unmount(cluster.log_dir(1))
    eventually("the replica is offline", lambda: is_offline(cluster, "orders"))

    cluster.janus("start broker 2")
    cluster.wait_for_leader("orders", 2)
    cluster.write("orders", ["later"])
    cluster.assert_replicas("orders", [2, 1], [*KEYS, "later"])


def eligible_replica_without_log(cluster: SinglePartitionCluster) -> None:
    """Of two members of the ELR, the one that starts first has lost its partition directory."""
    expect_errors("the replica is offline")
    cluster.up(3)
    cluster.create("orders", ALL, "min.insync.replicas=2")
    cluster.write("orders", KEYS)
    for broker in 3, 2, 1:
        cluster.janus(f"stop broker {broker}")
    shutil.rmtree(cluster.log(1, "orders"))
    cluster.janus("start broker 1")
    eventually("the replica is offline", lambda: is_offline(cluster, "orders"))

    cluster.janus("start broker 2")
    cluster.wait_for_leader("orders", 2)
    cluster.janus("start broker 3")
    cluster.write("orders", ["later"])
    cluster.assert_replicas("orders", ALL, [*KEYS, "later"])


def second_disk_loss(cluster: SinglePartitionCluster) -> None:
    """An operator accepts the loss of an only replica. Later its new disk is unmounted for a while."""
    expect_errors("was deleted or replaced while", "the replica is offline")
    cluster.up(1)
    cluster.create("orders", [1])
    cluster.write("orders", ["lost"])
    second = cluster.add_disk(1)
    unmount(cluster.log_dir(1))
    eventually("the replica is offline", lambda: is_offline(cluster, "orders"))
    cluster.janus("mode recover --accept-data-loss --yes")
    cluster.write("orders", KEYS)
    cluster.janus("stop broker 1")
    cluster.format(1)
    cluster.janus("start broker 1")
    cluster.assert_keys("orders", KEYS)

    unmount(second)
    replacement = cluster.log(1, "orders")
    eventually("the broker notices", lambda: replacement.exists() or is_offline(cluster, "orders"))
    # A record in an empty replacement would make it supersede the real log.
    producer = cluster.producer({"enable.idempotence": False, "message.timeout.ms": 5000})
    producer.produce("orders", value_of("rejected"), "rejected")
    assert producer.flush(TIMEOUT) == 0
    cluster.janus("stop broker 1")
    mount(second)
    cluster.janus("start broker 1")
    cluster.write("orders", ["later"])
    cluster.assert_keys("orders", [*KEYS, "later"])


def last_known_elr(cluster: SinglePartitionCluster) -> None:
    """After one power loss and several crashes, only a broker that is down has all of a committed transaction."""
    cluster.up(3, UNSYNCED, *NO_CHECKPOINTS)
    topics = ["a", "b"]

    def wait_for_isrs(isr: list[int]) -> None:
        for topic in [*topics, STATE]:
            cluster.wait_for_isr(topic, isr)

    for topic in topics:
        cluster.create(topic, ALL, "min.insync.replicas=2")
    producer = cluster.transactional_producer()
    cluster.janus("kill broker 3")
    wait_for_isrs([1, 2])
    producer.begin_transaction()
    for topic in topics:
        send(producer, topic, ["committed"])
    before_commit = {topic: len(batches(cluster.log(1, topic))) for topic in ("b", STATE)}
    producer.commit_transaction(TIMEOUT)
    for topic in topics:
        cluster.assert_keys(topic, ["committed"])

    cluster.janus("kill broker 2")
    wait_for_isrs([1])
    cluster.janus("kill broker 1")
    for topic, count in before_commit.items():
        lose_segment_end(batches(cluster.log(1, topic))[count])
    # Broker 2 leaves the ELR, because it registers after an unclean shutdown.
    cluster.janus("start broker 2")
    cluster.janus("kill broker 2")
    cluster.janus("start broker 1")
    cluster.janus("start broker 3")
    if within(2 * UNCLEAN_RECOVERY_TIMEOUT, lambda: cluster.leader(STATE)):
        # A coordinator that lacks the commit now aborts the transaction.
        cluster.transactional_producer()

    cluster.janus("start broker 2")
    cluster.transactional_producer()
    for topic in topics:
        cluster.write(topic, ["later"])
        cluster.assert_keys(topic, ["committed", "later"])
    wait_for_isrs(ALL)
    cluster.assert_replicas("b", ALL, ["committed", "later"])


def deposed_leader(cluster: SinglePartitionCluster) -> None:
    """The third leader commits a record of the first, and appends none. The second has the highest epoch."""
    cluster.up(3, UNSYNCED, *NO_CHECKPOINTS)
    cluster.create("orders", ALL, "min.insync.replicas=2", "flush.messages=1")
    cluster.write("orders", ["first"])
    cluster.janus("pause broker 2")
    # The pending fetch of the paused broker may still receive the first of these records.
    for key in "in-flight", "committed":
        write_small(cluster, key, "1")
        eventually(f"broker 3 has {key}", lambda key=key: stores(cluster, 3, key))
    cluster.janus("pause broker 3")
    cluster.janus("kill broker 1")
    cluster.janus("resume broker 2")
    write_small(cluster, "deposed", "1", broker=2)
    cluster.janus("kill broker 2")
    cluster.janus("resume broker 3")
    cluster.wait_for_leader("orders", 3)
    cluster.janus("start broker 1")
    keys = ["first", "in-flight", "committed"]
    cluster.assert_keys("orders", keys)

    for broker in 1, 3:
        cluster.janus(f"kill broker {broker}")
        # Broker 1 has not learned the high watermark yet, and broker 3 loses it with its power.
        (cluster.log_dir(broker) / "janus-high-watermarks").write_bytes(b"")
    for broker in 2, 1, 3:
        cluster.janus(f"start broker {broker}")
    cluster.write("orders", ["later"])
    cluster.assert_keys("orders", [*keys, "later"])


def cancelled_reassignment(cluster: SinglePartitionCluster) -> None:
    """A replica that is being added has one of the two copies when the move is cancelled. The other is lost."""
    cluster.up(5, "janus.healing.enable=false")
    cluster.create("orders", ALL, "min.insync.replicas=2")
    cluster.janus("pause broker 5")
    # The command waits for broker 5. The reassignment continues without the command.
    with subprocess.Popen([*cluster.command, "topics", "move", "orders", "--to", "1,4,5"]) as move:
        cluster.wait_for_isr("orders", [1, 2, 3, 4])
        move.kill()
    for broker in 5, 2, 3:
        cluster.janus(f"kill broker {broker}")
    cluster.wait_for_isr("orders", [1, 4])
    cluster.write("orders", KEYS)
    cluster.janus("topics move orders --cancel")

    cluster.janus("kill broker 1")
    shutil.rmtree(cluster.log_dir(1))
    cluster.format(1)
    cluster.janus("start all")
    cluster.write("orders", ["later"])
    cluster.assert_keys("orders", [*KEYS, "later"])
    cluster.wait_for_isr("orders", ALL)
    eventually("broker 4 has deleted its log", lambda: not any(cluster.log_dir(4).glob("orders-0*")))


def last_replica_never_returns(cluster: SinglePartitionCluster) -> None:
    """All brokers crash, and the last of them stays down."""
    cluster.up(3, "janus.unclean.recovery.timeout.ms=1000")
    cluster.create("orders", ALL, "min.insync.replicas=2")
    cluster.write("orders", KEYS)
    for broker in 3, 2, 1:
        cluster.janus(f"kill broker {broker}")
    for broker in 2, 3:
        cluster.janus(f"start broker {broker}")
    cluster.write("orders", ["later"])
    cluster.assert_keys("orders", [*KEYS, "later"])
