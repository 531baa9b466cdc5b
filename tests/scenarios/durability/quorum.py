"""Broken and slow links among raft controllers, and a standby with an older disk."""

import json
import shutil
import time

from cluster import SinglePartitionCluster
from harness.logs import expect_errors
from harness.waiting import eventually
from links import Link, insert_proxies

DEFAULT_TIMEOUT = "controller.quorum.election.timeout.ms=1000"


def start(cluster: SinglePartitionCluster, controllers: int, one_way_s: float = 0) -> dict[tuple[int, int], Link]:
    cluster.up(1, DEFAULT_TIMEOUT, controllers=controllers)
    links = insert_proxies(cluster)
    ids = sorted({one for one, _ in links})
    for controller in ids:
        cluster.janus(f"kill controller {controller}")
    for link in links.values():
        link.one_way_s = one_way_s
    cluster.janus("start all")
    cluster.wait_until_healthy()
    return links


def roles(cluster: SinglePartitionCluster) -> tuple[int, list[int]]:
    """The active controller and the others."""
    controllers = cluster.status()["controllers"]
    (active,) = (it["id"] for it in controllers if it["role"] == "active")
    return active, [it["id"] for it in controllers if it["id"] != active]


def active(cluster: SinglePartitionCluster) -> dict:
    """Empty while no controller is active."""
    return cluster.status().get("controller") or {}


def drop(links: dict[tuple[int, int], Link], one: int, other: int) -> None:
    links[one, other].is_dropping = links[other, one].is_dropping = True


def leader_with_one_follower(cluster: SinglePartitionCluster) -> None:
    links = start(cluster, 5)
    leader, (_reached, *cut, stopped) = roles(cluster)
    cluster.janus(f"stop controller {stopped}")
    for other in cut:
        drop(links, leader, other)
    eventually("the connected majority has a leader", lambda: active(cluster).get("id", leader) != leader)
    cluster.create("orders", [1])


def standby_with_older_disk(cluster: SinglePartitionCluster) -> None:
    cluster.up(1, DEFAULT_TIMEOUT, controllers=3)
    before, (_, (restored, other)) = active(cluster), roles(cluster)
    directory = cluster.data / f"controller-{restored}/data"
    cluster.janus(f"stop controller {restored}")
    shutil.copytree(directory, "backup")
    cluster.janus(f"start controller {restored}")
    for number in range(5):
        cluster.create(f"before-{number}", [1])
    cluster.wait_until_healthy()
    cluster.janus(f"stop controller {restored}")
    shutil.rmtree(directory)
    shutil.copytree("backup", directory)
    cluster.janus(f"start controller {restored}")

    eventually("the other standby can stop", lambda: cluster.attempt(f"can-stop controller {other}").returncode == 0)
    cluster.janus(f"stop controller {other}")
    cluster.create("after", [1])
    assert active(cluster) == before, "the leader has changed"
    log = (cluster.data / f"controller-{before['id']}/server.log").read_text()
    assert f"Controller {restored} has lost raft entries" in log


def refusal_and_later_cut(cluster: SinglePartitionCluster) -> None:
    links = start(cluster, 3)
    before, (leader, (first, second)) = active(cluster), roles(cluster)
    restarted = [links[first, leader], links[leader, first]]
    log = cluster.data / f"controller-{first}/server.log"
    exits = log.read_text().count("has exited")
    for link in restarted:
        link.refuse()
    eventually("the standby suspects its leader", lambda: log.read_text().count("has exited") > exits)
    for link in restarted:
        link.accept()
    cluster.create("first", [1])
    eventually("both standbys have that entry", lambda: len(log_ends(cluster)) == 1)

    drop(links, leader, second)
    eventually("the cut is reported", lambda: cluster.status().get("health") == "degraded")
    assert active(cluster) == before, "the leader was deposed"


def log_ends(cluster: SinglePartitionCluster) -> set[int]:
    return {it["log_end_offset"] for it in cluster.status()["controllers"]}


def distant_quorum(cluster: SinglePartitionCluster) -> None:
    start(cluster, 3, one_way_s=0.4)
    cluster.create("first", [1])
    leader, _ = roles(cluster)
    cluster.janus(f"kill controller {leader}")
    killed_at = time.monotonic()
    eventually("another controller is active", lambda: active(cluster).get("id", leader) != leader)
    print(f"  replaced the leader in {time.monotonic() - killed_at:.1f} s")
    cluster.create("second", [1])


def too_distant_quorum(cluster: SinglePartitionCluster) -> None:
    expect_errors("voter_too_distant")
    for link in start(cluster, 3).values():
        link.one_way_s = 0.92
    setting = "raise controller.quorum.election.timeout.ms"
    eventually("the status names the setting", lambda: setting in json.dumps(cluster.status()))
