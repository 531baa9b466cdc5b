"""A mirror scenario gets two clusters that are not up yet."""

from contextlib import closing

from sites import Sites


def play(scenario, root, options):
    with closing(Sites(root, options.mode)) as sites:
        scenario(sites)
