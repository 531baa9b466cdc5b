"""Runs scenarios of `janus deploy` with the programs in JANUS_BIN_DIR, each on its own machines with systemd and sshd.

The upgrades start from the programs in JANUS_RELEASED_BIN_DIR.
"""

import argparse
import os
import shutil
import sys
import time
import traceback
from pathlib import Path

import backups
import kills
import leaks
import manual
import mistakes
import namespaces
import repairs
import upgrades
import year
from machines import NAMES, Machines, base_root

# Each with its number of machines.
SCENARIOS = {
    "year": (year.year, 4),
    "controllers": (year.controllers, 4),
    "upgrade-tarball": (upgrades.tarball, 3),
    "upgrade-deb": (upgrades.deb, 3),
    "upgrade-units-of-start": (upgrades.units_of_start, 3),
    "kills-changes": (kills.during_changes, 4),
    "kills-upgrade": (kills.during_upgrade, 3),
    "mistakes-key-store": (mistakes.key_store, 3),
    "mistakes-rollback": (mistakes.rollback, 3),
    "mistakes-hosts": (mistakes.hosts, 3),
    "mistakes-other-cluster": (mistakes.other_cluster, 4),
    "mistakes-two-runs": (mistakes.two_runs, 3),
    "mistakes-secrets": (leaks.secrets, 3),
    "repairs-by-hand": (repairs.by_hand, 3),
    "repairs-stopped-cluster": (repairs.stopped_cluster, 3),
    "backup-timer-start": (backups.with_start, 3),
    "backup-timer-apply": (backups.with_apply, 3),
}


def passes(name, out):
    """Keeps the machines' files and journals only after a failure."""
    root, start = out / name, time.monotonic()
    scenario, count = SCENARIOS[name]
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir()
    print(f"running {name}")
    try:
        with Machines(root, count) as machines:
            scenario(root, machines)
        for log in root.glob("*/journal.log"):
            assert b" panicked at " not in log.read_bytes(), f"{log} has a panic"
    except Exception:
        traceback.print_exc()
        print(f"FAILED {name}; see {root}")
        return False
    shutil.rmtree(root)
    print(f"passed {name}: {time.monotonic() - start:.1f} s")
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, nargs="?", metavar="WORKDIR", help="directory for the machines' files")
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these scenarios, or those that start with NAME-")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument("--shell", action="store_true", help="start machines, and a shell on the operator's side")
    parser.add_argument("--up", action="store_true", help="start machines for `WORKDIR/enter COMMAND...`, and wait")
    parser.add_argument("--machines", type=int, default=len(NAMES), choices=range(1, len(NAMES) + 1), help="how many")
    options = parser.parse_intermixed_args()
    if options.list:
        print("\n".join(SCENARIOS))
        return 0
    if not options.out:
        parser.error("WORKDIR is required")
    names = [] if options.names else list(SCENARIOS)
    for name in options.names:
        names += [it for it in SCENARIOS if f"{it}-".startswith(f"{name}-")] or parser.error(f"no scenario {name}")
    out = options.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    os.umask(0o022)
    # Creating it needs the network, which the namespaces lack.
    base_root()
    if not namespaces.is_inside():
        return namespaces.run_inside(out)
    # They would take precedence over the deployment.
    for variable in ("JANUS_BOOTSTRAP", "JANUS_COMMAND_CONFIG", "JANUS_SECRET_FILE"):
        os.environ.pop(variable, None)
    if options.shell or options.up:
        return manual.keep_up(out, options.machines, options.shell)
    failed = [name for name in names if not passes(name, out)]
    print(f"{len(names) - len(failed)} of {len(names)} have passed" + "".join(f"\nFAILED {it}" for it in failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
