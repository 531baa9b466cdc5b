"""Kills `janus deploy apply` at random moments. The next run must reach the planned state."""

import os
import random
import signal
import subprocess
import time

import changes
import state
import upgrades
from deployment import Deployment, step

KILLS = int(os.environ.get("JANUS_KILLS", "20"))
SEED = int(os.environ.get("JANUS_KILLS_SEED", time.time()))
# In seconds: how long a kind of change is assumed to take until it has been seen.
FIRST_GUESS = 25
# Each ends with the hosts, roles and mode with which it began.
SEQUENCES = [
    [changes.setting],
    [changes.renewed_certificates],
    [changes.new_ca],
    [changes.added_host, changes.controller_to_fourth_host, changes.controller_back, changes.removed_host],
    [changes.switch_to_zookeeper, changes.switch_to_raft],
]


class Killer:
    def __init__(self, deployment):
        print(f"  JANUS_KILLS_SEED={SEED}")
        self.deployment = deployment
        self.random = random.Random(SEED)
        self.durations = {}
        self.kills = 0

    def interrupt(self, name):
        """Kills a run, unless it finishes first."""
        delay = self.random.random() * self.durations.get(name, FIRST_GUESS)
        kill, victim = self.random.choice([(os.kill, "apply"), (os.killpg, "its process group")])
        with self.deployment.applying() as process:
            try:
                status = process.wait(delay)
            except subprocess.TimeoutExpired:
                kill(process.pid, signal.SIGKILL)
                self.kills += 1
                print(f"  kill {self.kills}: {victim}, {delay:.2f} s into {name}")
            else:
                assert status == 0, f"apply exited with {status}; see {self.deployment.log()}"

    def carry_out(self, kind, *arguments, interruptions=1):
        name = kind.__name__
        with step(name):
            with kind(self.deployment, *arguments):
                start = time.monotonic()
                for _ in range(interruptions):
                    self.interrupt(name)
                self.deployment.apply()
                self.durations[name] = time.monotonic() - start
            state.check_nothing_to_do(self.deployment)


def during_changes(root, machines):
    deployment = Deployment(root, machines)
    killer = Killer(deployment)
    killer.carry_out(changes.first_start)
    with deployment.load() as load:
        while killer.kills < KILLS:
            for sequence in killer.random.sample(SEQUENCES, len(SEQUENCES)):
                if killer.kills >= KILLS:
                    break
                for kind in sequence:
                    killer.carry_out(kind)
                    load.continues()
                # A removed host keeps its data, so it could not join under a new id.
                if changes.removed_host in sequence:
                    machines[3].replace()


def during_upgrade(root, machines):
    deployment = upgrades.deploy_previous(root, machines, "deb")
    with deployment.load() as load:
        Killer(deployment).carry_out(changes.upgrade, "deb", interruptions=3)
        upgrades.check_units(deployment, "deb")
        load.continues()
