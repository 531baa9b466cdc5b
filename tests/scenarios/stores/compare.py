"""Compares `janus explain` and the lab's replays with independent observations. Needs an idle machine."""

import argparse
import shutil
import sys
from pathlib import Path

import replays
import sequences
from harness.local import LocalCluster


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["sequences", "replays"])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=50, help="sequences per mode")
    options = parser.parse_args()
    shutil.rmtree(options.directory, ignore_errors=True)
    if options.what == "replays":
        return replays.run(options.directory, "both")
    failures, seeds = 0, range(options.first_seed, options.first_seed + options.count)
    for mode in ("raft", "zookeeper"):
        cluster = LocalCluster(options.directory / mode, timeout=120)
        with cluster.running(f"--mode {mode} --port 0"):
            failures += sequences.run(cluster, mode, seeds)
    return failures


if __name__ == "__main__":
    sys.exit(f"{failures} checks failed" if (failures := main()) else 0)
