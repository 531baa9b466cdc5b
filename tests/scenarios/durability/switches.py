"""A mode switch leaves the cluster as many controllers to lose as it had, or says that it does not."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import SinglePartitionCluster

CONTROLLERS = [101, 102, 103]


def switch_before_standbys_register(cluster: SinglePartitionCluster) -> None:
    """The standbys are configured, but register a second after the switch was requested."""
    cluster.up(1, controllers=3)
    if cluster.mode == "raft":
        cluster.janus("mode switch --to zookeeper")
    for standby in CONTROLLERS[1:]:
        cluster.janus(f"stop controller {standby}")
        cluster.janus(f"quorum remove {standby}")
    with ThreadPoolExecutor() as pool:
        switched = pool.submit(cluster.janus, "mode switch --to raft")
        time.sleep(1)
        for standby in CONTROLLERS[1:]:
            cluster.janus(f"start --no-wait controller {standby}")
        switched.result()
    cluster.wait_until_healthy()
    members = json.loads(cluster.janus("quorum status"))["members"]
    assert sorted(it["id"] for it in members if it["voter"]) == CONTROLLERS, members
