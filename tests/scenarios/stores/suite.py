"""A scenario of the console's Mode page gets a cluster that is not up yet."""

from contextlib import closing

from harness.cluster import Cluster


def play(scenario, root, options):
    with closing(Cluster(root / "data", options.mode)) as cluster:
        scenario(cluster)
