"""Runs one scenario of share groups with the programs in JANUS_BIN_DIR: scenario.py SCENARIO MODE."""

import os
import sys
import tempfile
import time
from pathlib import Path

import changes
import letters
from cluster import Queue

SCENARIOS = {
    it.__name__: it
    for it in (
        changes.moved_follower,
        changes.moved_leader,
        changes.balancing,
        changes.changed_isolation_level,
        changes.lag_after_unclean_election,
        changes.two_unclean_elections,
        changes.delivery_gaps,
        letters.large_rejected_record,
        letters.letters_above_the_request_limit,
        letters.small_compacted_dead_letter_topic,
        letters.deleted_locked_record,
        letters.group_consumes_its_letters,
        letters.no_dead_letter_topic,
    )
}


def main(name: str, mode: str) -> None:
    # It would take precedence over the local cluster.
    os.environ.pop("JANUS_BOOTSTRAP", None)
    start = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        queue = Queue(Path(directory) / "data", mode)
        try:
            with queue.cleanup:
                SCENARIOS[name](queue)
            for log in queue.data.glob("*/server.log"):
                assert " panicked at " not in log.read_text(), f"{log.parent.name} has panicked"
        except BaseException:
            for log in sorted(queue.data.glob("*/server.log")):
                print(f"--- {log.parent.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
            raise
        finally:
            queue.attempt("kill all")
            queue.attempt("down")
    print(f"  {name} in {mode} mode: {time.monotonic() - start:.1f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
