"""Checks `janus explain`, the replay and the console's Mode page against independent observations."""

import argparse
import shutil
import sys
from pathlib import Path

import pages
import replays
import sequences
from harness.local import LocalCluster

MODES = ["raft", "zookeeper"]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--only", choices=["sequences", "pages", "replays"])
    parser.add_argument("--mode", choices=MODES)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=50, help="sequences per mode")
    options = parser.parse_args()
    failures = 0
    for mode in [options.mode] if options.mode else MODES:

        def fresh(name, mode=mode):
            directory = options.directory / f"{name}-{mode}"
            shutil.rmtree(directory, ignore_errors=True)
            return directory

        if options.only in (None, "sequences"):
            cluster = LocalCluster(fresh("sequences"), timeout=120)
            with cluster.running(f"--mode {mode} --port 0"):
                seeds = range(options.first_seed, options.first_seed + options.count)
                failures += sequences.run(cluster, mode, seeds)
        if options.only in (None, "pages"):
            cluster = LocalCluster(fresh("pages"), timeout=120)
            with cluster.running(f"--mode {mode} --port 0"):
                pages.check_store(cluster, mode)
            cluster = LocalCluster(fresh("secrets"), timeout=120)
            with cluster.running(f"--mode {mode} --port 0 --secure"):
                pages.check_secrets(cluster)
    if options.only in (None, "replays"):
        shutil.rmtree(options.directory / "replays", ignore_errors=True)
        failures += replays.run(options.directory / "replays", options.mode or "both")
    sys.exit(f"{failures} checks failed" if failures else 0)


if __name__ == "__main__":
    main()
