"""Plays one scenario in an empty directory, with the programs in JANUS_BIN_DIR, and checks the servers' logs.

main.rs lists the scenarios. The `play` of a suite's suite.py gives a scenario its arguments.
"""

import argparse
import contextlib
import importlib
import os
import sys
import tempfile
import time
from pathlib import Path

from harness import logs
from harness.programs import location


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", help="a directory beside this file")
    parser.add_argument("scenario", metavar="MODULE.FUNCTION")
    parser.add_argument("mode", choices=["raft", "zookeeper"])
    parser.add_argument("--stage", choices=["mixed", "upgraded"], help="start from JANUS_RELEASED_BIN_DIR")
    options = parser.parse_args()
    # They would take precedence over the scenario's own cluster.
    for variable in ("JANUS_BOOTSTRAP", "JANUS_COMMAND_CONFIG", "JANUS_SECRET_FILE", "JANUS_DATA"):
        os.environ.pop(variable, None)
    os.environ["JANUS_BIN_DIR"] = str(location("JANUS_BIN_DIR").absolute())
    sys.argv[0] = str(Path(__file__).absolute())
    sys.path.insert(0, str(Path(sys.argv[0]).with_name(options.suite)))
    module, _, function = options.scenario.partition(".")
    scenario = getattr(importlib.import_module(module), function)
    start, is_kept = time.monotonic(), "JANUS_TEST_KEEP" in os.environ
    with tempfile.TemporaryDirectory(delete=not is_kept) as directory, contextlib.chdir(directory):
        root = Path(directory)
        if is_kept:
            print(f"the files of {options.scenario}: {root}", file=sys.stderr)
        try:
            importlib.import_module("suite").play(scenario, root, options)
            logs.check(root)
        except BaseException:
            logs.print_tails(root)
            raise
    print(f"  {options.scenario} in {options.mode} mode: {time.monotonic() - start:.1f} s")


if __name__ == "__main__":
    main()
