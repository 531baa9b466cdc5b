"""A durability scenario gets a cluster that is not up yet."""

from contextlib import closing

from cluster import SinglePartitionCluster


def play(scenario, root, options):
    with closing(SinglePartitionCluster(root / "data", options.mode, options.stage)) as cluster:
        scenario(cluster)
