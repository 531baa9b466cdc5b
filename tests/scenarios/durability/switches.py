"""A mode switch leaves the cluster as many controllers to lose as it had, or says that it does not."""

import json

from cluster import SinglePartitionCluster

CONTROLLERS = [101, 102, 103]


def switch_before_standbys_register(cluster: SinglePartitionCluster) -> None:
    """The standbys start just before the switch, and have no registration yet."""
    cluster.up(1, controllers=3)
    if cluster.mode == "raft":
        cluster.janus("mode switch --to zookeeper")
    cluster.janus("mode switch --to raft")
    cluster.wait_until_healthy()
    members = json.loads(cluster.janus("quorum status"))["members"]
    assert sorted(it["id"] for it in members if it["voter"]) == CONTROLLERS, members
