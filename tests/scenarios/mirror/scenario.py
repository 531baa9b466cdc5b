"""Runs scenarios of `janus mirror`, each on its own two clusters, with the programs in JANUS_BIN_DIR."""

import argparse
import os
import shutil
import sys
import time
import traceback
from contextlib import closing
from pathlib import Path

import access
import failovers
import groups
import logs
import promotions
import streams
import upgrades
from sites import Sites

MODES = ("raft", "zookeeper")
SCENARIOS = {
    it.__name__: it
    for it in (
        failovers.failover_with_deleted_inputs,
        failovers.failover_with_uncopied_inputs,
        failovers.deletion_follows_outputs,
        failovers.gap_follows_outputs,
        failovers.failover_after_resume,
        failovers.offsets_return_after_resume,
        failovers.leaderless_partition,
        failovers.advice_for_busy_group,
        failovers.failback_with_groups_of_the_old_primary,
        promotions.promotion_without_copier,
        promotions.new_topic_without_copier,
        promotions.recreated_topic,
        promotions.records_after_partial_promotion,
        promotions.exclusions,
        promotions.deleted_promoted_topic,
        promotions.deleted_last_topic,
        promotions.deleted_topic_beside_mirrored_ones,
        promotions.takeover_with_old_name,
        promotions.records_in_empty_or_added_partition,
        promotions.group_in_earlier_promoted_topic,
        promotions.member_without_offsets,
        promotions.names_that_match_nothing,
        groups.foreign_group,
        groups.oldest_group,
        groups.offsets_at_start_of_transactions,
        groups.unchanged_offset,
        groups.deleted_group,
        groups.member_in_progress_group,
        groups.share_group_promotion,
        groups.share_group_failover,
        groups.share_group_members,
        groups.share_group_that_has_not_started,
        groups.lowered_offset,
        access.denials,
        access.loop_without_permission,
        access.stray_lines_in_source_file,
        logs.compacted_failback,
        logs.partial_resume,
        logs.erased_key,
        logs.two_copiers,
        logs.throttled_source,
        streams.streams_failovers,
        upgrades.upgraded_mirror,
    )
}


def passes(name: str, mode: str, out: Path) -> bool:
    """Keeps the data and the logs only after a failure."""
    root, start = out / f"{name}-{mode}", time.monotonic()
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    try:
        with closing(Sites(root, mode)) as sites:
            SCENARIOS[name](sites)
        for log in [*root.glob("*/*/server.log"), *root.glob("copier-*.log")]:
            assert " panicked at " not in log.read_text(), f"{log} has a panic"
    except Exception:
        traceback.print_exc()
        print(f"FAILED {name} in {mode} mode; see {root}", flush=True)
        return False
    shutil.rmtree(root)
    print(f"passed {name} in {mode} mode: {time.monotonic() - start:.1f} s", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("out", type=Path, help="directory for the servers' data and logs")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, metavar="SCENARIO", help="only these scenarios")
    parser.add_argument("--mode", choices=MODES, action="append", help="only this mode")
    options = parser.parse_args()
    # It would take precedence over the local clusters.
    os.environ.pop("JANUS_BOOTSTRAP", None)
    runs = [(name, mode) for mode in options.mode or MODES for name in options.only or SCENARIOS]
    failed = [f"{name} ({mode})" for name, mode in runs if not passes(name, mode, options.out.resolve())]
    print(f"{len(runs) - len(failed)} of {len(runs)} runs have passed" + "".join(f"\nFAILED {it}" for it in failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
