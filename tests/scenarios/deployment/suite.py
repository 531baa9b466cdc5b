"""A deployment scenario gets machines with systemd and sshd. `manual.py --prepare` must have made their root."""

import os

import namespaces
from machines import Machines

WITH_FOUR_MACHINES = ("year", "controllers", "during_changes", "other_cluster")


def play(scenario, root, _options):
    os.umask(0o022)
    if not namespaces.is_inside():
        assert namespaces.run_inside(root) == 0, "the scenario has failed in its namespaces"
        return
    with Machines(root, 4 if scenario.__name__ in WITH_FOUR_MACHINES else 3) as machines:
        scenario(root, machines)
