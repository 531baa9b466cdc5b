"""A security scenario configures each server itself. No log may have a password."""

from contextlib import closing

from harness import logs
from pki import PASSWORD
from servers import ManualCluster


def play(scenario, root, options):
    with closing(ManualCluster(options.mode)) as cluster:
        scenario(cluster)
    assert not [it for it in logs.find(root) if PASSWORD in it.read_text()]
