"""A scenario of share groups gets a cluster that is not up yet."""

from contextlib import closing

from cluster import Queue


def play(scenario, root, options):
    # The workers leave their group before the servers end.
    with closing(Queue(root / "data", options.mode)) as queue, queue.cleanup:
        scenario(queue)
