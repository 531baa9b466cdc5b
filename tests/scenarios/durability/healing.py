"""Six brokers in three racks replace a lost broker without a command, and move nothing otherwise."""

import json
import shutil
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from cluster import SinglePartitionCluster, send
from harness.waiting import eventually, within

DELAY = 5
# Brokers with the same remainder share a rack.
RACKS = 3
BRAKE = "janus.healing.max.absent.brokers.percentage"
TOPICS = {"a": [1, 2, 3], "b": [5, 6, 1], "c": [4, 5, 6], "d": [3, 1, 5]}


def healing(cluster: SinglePartitionCluster) -> str:
    return json.loads(cluster.attempt("status").stdout)["healing"] or ""


def conditions(cluster: SinglePartitionCluster) -> set[str]:
    return {it["name"] for controller in cluster.status()["controllers"] for it in controller["conditions"]}


def assignments(cluster: SinglePartitionCluster) -> dict[str, list[int]]:
    return {topic: cluster.partition(topic).get("replicas", []) for topic in TOPICS}


def write_until(cluster: SinglePartitionCluster, stop: threading.Event, topics: Iterable[str]) -> list[str]:
    producer, keys = cluster.producer(), []
    while not stop.is_set():
        keys.append(f"key-{len(keys)}")
        for topic in topics:
            send(producer, topic, keys[-1:])
        time.sleep(0.1)
    return keys


def disturb(cluster: SinglePartitionCluster) -> None:
    # Broker 1 stays away for longer than the delay.
    script = cluster.data.with_name("restart")
    janus = f'"$JANUS_BIN_DIR/janus" --data {cluster.data}'
    script.write_text(
        f"#!/bin/sh -e\n{janus} stop broker $1\n[ $1 != 1 ] || sleep {3 * DELAY}\n{janus} start broker $1\n"
    )
    script.chmod(0o755)
    cluster.janus("roll --only brokers --restart-command", f"{script} {{id}}")
    for mode in sorted(["raft", "zookeeper"], key=lambda it: it == cluster.mode):
        cluster.janus(f"mode switch --to {mode}")

    cluster.janus("config set broker default janus.healing.maintenance=true")
    for broker in (1, 4):
        cluster.janus(f"kill broker {broker}")
    cluster.janus(f"config set broker default {BRAKE}=20")
    cluster.janus("config unset broker default janus.healing.maintenance")
    eventually("healing waits", lambda: healing(cluster) == "healing waits: 2 brokers are absent at once")
    assert not within(2 * DELAY, lambda: "moving" in healing(cluster))
    assert "healing_blocked" in conditions(cluster)
    cluster.janus("start all")
    for topic, replicas in TOPICS.items():
        cluster.wait_for_isr(topic, replicas)
    assert assignments(cluster) == TOPICS


def assign_racks(cluster: SinglePartitionCluster, brokers: Iterable[int]) -> None:
    for broker in brokers:
        with cluster.config(broker).open("a") as file:
            file.write(f"broker.rack=rack-{broker % RACKS}\n")


def lost_broker(cluster: SinglePartitionCluster) -> None:
    cluster.up(6, f"janus.healing.delay.ms={DELAY * 1000}", "janus.healing.throttled.rate=2000000")
    assign_racks(cluster, range(1, 7))
    cluster.janus("restart all")
    for topic, replicas in TOPICS.items():
        cluster.create(topic, replicas, "min.insync.replicas=2")
    cluster.janus("config set broker default janus.healing.enable=true")
    eventually("healing is on", lambda: healing(cluster) == "healing is on")

    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        written = pool.submit(write_until, cluster, stop, TOPICS)
        try:
            disturb(cluster)
            cluster.janus("kill broker 1")
            shutil.rmtree(cluster.log_dir(1))
            eventually("the replicas move", lambda: "of broker 1 is moving" in healing(cluster))
            cluster.janus("kill controller 101")
            cluster.janus("start controller 101")
            eventually("they have moved", lambda: all(it and 1 not in it for it in assignments(cluster).values()))
        finally:
            stop.set()
    for topic, replicas in assignments(cluster).items():
        assert sorted(it % RACKS for it in replicas) == list(range(RACKS)), f"{topic} is on {replicas}"
        cluster.assert_replicas(topic, replicas, written.result())
