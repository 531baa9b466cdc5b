"""Healing, balancing and the commands that move replicas keep working after a second fault."""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.admin import NewTopic

from cluster import SinglePartitionCluster, numbered, send
from filesystems import MIB, start_on_disks
from harness.logs import expect_errors
from harness.waiting import TIMEOUT, eventually, wait_until
from healing import DELAY, RACKS, assign_racks, conditions, healing, write_until

HEALING = ["janus.healing.enable=true", f"janus.healing.delay.ms={DELAY * 1000}"]


def all_replicas(cluster: SinglePartitionCluster) -> dict[str, list[int]]:
    topics = json.loads(cluster.attempt("topics describe").stdout or "[]")
    return {f"{topic['name']}-{it['partition']}": it["replicas"] for topic in topics for it in topic["partitions"]}


def throttles(cluster: SinglePartitionCluster, entity: str) -> dict[str, str]:
    settings = json.loads(cluster.janus(f"config get {entity}"))
    return {it["key"]: it["value"] for it in settings if "throttled" in it["key"] and it["source"] != "default"}


def start_slow_move(cluster: SinglePartitionCluster, topic: str, to: str) -> None:
    """Returns with the move in progress, and no command waiting for it."""
    assert cluster.attempt(f"topics move {topic} --to {to} --throttle 1kB --timeout 1").returncode == 1


def two_lost_and_two_new_brokers(cluster: SinglePartitionCluster) -> None:
    cluster.up(8, *HEALING, "janus.healing.throttled.rate=5000000", controllers=3)
    assign_racks(cluster, range(1, 9))
    cluster.janus("restart all")
    # These stand in for the brokers that join later. They are in the racks of brokers 1 and 2.
    for broker in (7, 8):
        cluster.janus(f"stop broker {broker}")
    topics = [f"topic-{number}" for number in range(24)]
    new = [NewTopic(it, 1, 3, config={"min.insync.replicas": "2"}) for it in topics]
    for created in cluster.admin.create_topics(new, request_timeout=TIMEOUT).values():
        created.result()
    cluster.janus("config set broker default janus.balancing.enable=true")

    def is_even() -> bool:
        sizes = [it["size_bytes"] or 0 for it in cluster.status()["brokers"] if it["id"] > 2]
        in_racks = all(sorted(it % RACKS for it in ids) == [0, 1, 2] for ids in all_replicas(cluster).values())
        return in_racks and max(sizes) < 1.2 * min(sizes)

    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        written = pool.submit(write_until, cluster, stop, topics)
        try:
            for lost in (1, 2):
                cluster.janus(f"kill broker {lost}")
                shutil.rmtree(cluster.log_dir(lost))
                eventually("its replicas move", lambda lost=lost: f"of broker {lost} " in healing(cluster))
            eventually("all have moved", lambda: healing(cluster) == "healing is on")
            assert all(min(ids) > 2 for ids in all_replicas(cluster).values())
            for broker in (7, 8):
                cluster.janus(f"start broker {broker}")
            eventually("the disks are even", is_even)
        finally:
            stop.set()
    print("  bytes:", [it["size_bytes"] for it in cluster.status()["brokers"] if it["id"] > 2])
    for topic in topics:
        cluster.assert_keys(topic, written.result())


def healing_beside_other_moves(cluster: SinglePartitionCluster) -> None:
    cluster.up(5, *HEALING, controllers=3)
    for topic, replicas in {"archive": [2, 3], "orders": [1, 2, 3], "single": [1]}.items():
        cluster.create(topic, replicas)
        cluster.write(topic, numbered(300))
    cluster.janus("brokers cordon 5")
    start_slow_move(cluster, "archive", "2,4")
    cluster.janus("kill broker 1")
    # Broker 4 has the rate of 1 kB/s, at which this would take 50 minutes.
    cluster.wait_for_isr("orders", [2, 3, 4])
    eventually("the loss is named", lambda: "single-0 has no leader" in healing(cluster))
    assert "healing_blocked" in conditions(cluster)

    cluster.janus("brokers uncordon 5")
    cluster.janus("kill broker 4")

    def is_healed_despite_failovers() -> bool:
        active = [it["id"] for it in cluster.status()["controllers"] if it["role"] == "active"]
        for controller in active if "waits: it has 2 s" in healing(cluster) else []:
            cluster.janus(f"restart controller {controller}")
        replicas = all_replicas(cluster)
        return sorted(replicas.get("orders-0", [])) == [2, 3, 5] and replicas["archive-0"] == [2, 3]

    eventually("both partitions have left broker 4", is_healed_despite_failovers)
    throttled = ("topic archive", "broker 2")
    eventually("the throttles are gone", lambda: not any(throttles(cluster, it) for it in throttled))
    cluster.assert_keys("orders", numbered(300))


def drain_with_obstacles(cluster: SinglePartitionCluster) -> None:
    cluster.up(4)
    cluster.create("debug", [1])
    cluster.janus("brokers cordon 3")
    cluster.janus("brokers cordon 4")
    cluster.janus("topics create many --partitions 150 --replication-factor 2")
    for topic in ("deleted", "kept"):
        cluster.create(topic, [2, 1])
        cluster.write(topic, numbered(100))
    cluster.janus("brokers uncordon 3")
    cluster.janus("brokers uncordon 4")
    own = {"leader.replication.throttled.rate": "7000000"}
    cluster.janus("config set broker 2 leader.replication.throttled.rate=7000000")
    cluster.janus("kill broker 1")
    with ThreadPoolExecutor() as pool:
        drain = pool.submit(cluster.attempt, "brokers drain 1 --throttle 50kB")
        eventually("the copies start", lambda: len(cluster.partition("kept").get("replicas", [])) == 3)
        cluster.janus("topics delete deleted --yes")
        [target] = set(cluster.partition("kept")["replicas"]) - {1, 2}
        cluster.janus(f"kill broker {target}")
        result = drain.result()
    assert result.returncode == 1 and "1 of 153" in result.stderr and "debug-0 has no leader" in result.stderr, result
    assert all(1 not in ids for name, ids in all_replicas(cluster).items() if name != "debug-0")
    cluster.wait_for_isr("kept", [2, 7 - target])
    cluster.janus("topics move --cancel")
    assert (throttles(cluster, "broker 2"), throttles(cluster, "topic kept")) == (own, {})


def drain_to_a_small_disk(cluster: SinglePartitionCluster) -> None:
    expect_errors("the replica is offline")
    start_on_disks(cluster, 3, "ext4", 200 * MIB)
    cluster.create("bulk", [1, 2])
    cluster.create("other", [3], "min.insync.replicas=1")
    cluster.write("bulk", numbered(11_000))
    cluster.write("other", numbered(7_000))
    rejected = cluster.attempt("brokers drain 1")
    assert rejected.returncode == 1 and "broker 3" in rejected.stderr and " MB" in rejected.stderr, rejected
    assert cluster.partition("bulk")["replicas"] == [1, 2]

    # This copy fits when it starts. Then the other topic grows.
    cluster.janus("topics delete bulk --yes")
    cluster.create("copied", [1, 2])
    cluster.write("copied", numbered(5_000))
    producer = cluster.producer({"retries": 0, "enable.idempotence": False, "acks": "all"})
    with ThreadPoolExecutor() as pool:
        move = pool.submit(cluster.attempt, "topics move copied --to 3,2 --throttle 2MB --timeout 15")
        eventually("the copy starts", lambda: 3 in cluster.partition("copied")["replicas"])
        for _ in range(70):
            send(producer, "other", numbered(100))
        result = move.result()
    assert result.returncode == 1 and "copied-0 cannot be copied to broker 3" in result.stderr, result
    assert cluster.status()["health"] == "degraded", cluster.status()["problems"]
    assert "is full" not in (cluster.data / "broker-3/server.log").read_text()
    send(producer, "other", ["last"])
    cluster.janus("topics move --cancel")
    cluster.wait_until_healthy()


def balancing_and_commands(cluster: SinglePartitionCluster) -> None:
    cluster.up(4, *HEALING)
    cluster.janus("brokers cordon 4")
    for topic in ("free", "named"):
        cluster.janus(f"topics create {topic} --partitions 12 --replication-factor 2")
    cluster.janus("topics move --balance")
    cluster.janus("topics move named --to 1,2")
    cluster.janus("brokers uncordon 4")
    eventually("the empty broker is reported", lambda: "empty_broker" in conditions(cluster))

    def topics_on(broker: int) -> set[str]:
        return {name.split("-")[0] for name, ids in all_replicas(cluster).items() if broker in ids}

    cluster.janus("config set broker default janus.balancing.enable=true")
    eventually("it gets replicas", lambda: "free" in topics_on(4) and "free" not in topics_on(1) | topics_on(2))
    assert "named" not in topics_on(3) | topics_on(4)
    cluster.janus("brokers drain 4")
    cluster.janus("topics move named --release")
    eventually("the released topic moves", lambda: "named" in topics_on(3))
    assert not topics_on(4), "a drained broker stays empty"

    assert cluster.attempt("roll --only brokers --allow-downtime --restart-command false{id}").returncode == 1
    eventually("the roll has paused healing", lambda: "paused until" in healing(cluster))
    wait_until("the pause expires", lambda: healing(cluster) == "healing is on", timeout=60 + TIMEOUT)
    cluster.janus("config set broker default janus.healing.maintenance=true")
    eventually("an operator's pause is a condition", lambda: "healing_paused" in conditions(cluster))
