"""After all processes were killed, a partition resumes as soon as the running replicas suffice."""

import os

from cluster import SinglePartitionCluster, numbered
from disks import batches
from harness.waiting import within
from power import SHORT_SESSIONS

ALL = [1, 2, 3]
KEYS = numbered(100)
RECOVERY_TIMEOUT = "janus.unclean.recovery.timeout.ms=3000"
# In seconds.
RESUMPTION_TIMEOUT = 40


def crash(cluster: SinglePartitionCluster) -> None:
    cluster.up(3, RECOVERY_TIMEOUT, *SHORT_SESSIONS)
    cluster.create("other", [1])
    cluster.create("orders", ALL, "min.insync.replicas=2")
    cluster.write("orders", KEYS)
    cluster.janus("pause all")
    cluster.janus("kill all")


def assert_resumes(cluster: SinglePartitionCluster, running: list[int]) -> None:
    for broker in running:
        cluster.janus(f"start broker {broker}")
    resumes = within(RESUMPTION_TIMEOUT, lambda: set(cluster.partition("orders").get("isr", [])) == set(running))
    assert resumes, f"the partition does not resume: {cluster.partition('orders')}"
    cluster.write("orders", ["later"])
    cluster.assert_keys("orders", [*KEYS, "later"])


def torn_write(cluster: SinglePartitionCluster) -> None:
    """The kill cuts a write short on two brokers, and the third stays down."""
    crash(cluster)
    for broker in 1, 2:
        last = batches(cluster.log(broker, "orders"))[-1]
        with last.segment.open("ab") as segment:
            segment.write((last.offset + 1).to_bytes(8) + last.data[8:4096])
    cluster.start_controller()
    assert_resumes(cluster, [1, 2])


def stuck_log_recovery(cluster: SinglePartitionCluster) -> None:
    """One broker runs, but its disk hangs while it recovers its logs."""
    crash(cluster)
    hanging = cluster.log(1, "other") / "partition.metadata"
    hanging.unlink()
    os.mkfifo(hanging)
    cluster.start_controller()
    cluster.janus("start --no-wait broker 1")
    assert_resumes(cluster, [2, 3])
