"""scenario.py NAME[@STAGE] MODE: runs one durability scenario on its own cluster, with the programs in JANUS_BIN_DIR.

With a stage, the programs in JANUS_RELEASED_BIN_DIR create the cluster. `upgraded` then upgrades all servers, and
`mixed` only those that the scenario starts again.
"""

import contextlib
import os
import sys
import tempfile
import time

import corruption
import crashes
import elections
import healing
import logs
import moves
import power
import producers
import quorum
import retention
import retired
import space
import switches
import syncs
from cluster import SinglePartitionCluster

SCENARIOS = {
    it.__name__: it
    for it in (
        logs.gap,
        logs.gap_over_abort_marker,
        logs.returning_stray,
        logs.corrupt_replicas,
        logs.corrupt_unflushed_replicas,
        elections.offline_last_replica,
        elections.eligible_replica_without_log,
        elections.second_disk_loss,
        elections.last_known_elr,
        elections.deposed_leader,
        elections.cancelled_reassignment,
        elections.last_replica_never_returns,
        power.staggered_power_loss,
        power.staggered_power_loss_with_fencing,
        power.staggered_power_loss_without_flushes,
        power.remounted_disk,
        power.remounted_disk_on_older_kernel,
        power.leader_boots_late,
        power.corrupt_last_synced_batch,
        crashes.torn_write,
        crashes.stuck_log_recovery,
        retention.wrong_clocks,
        retention.full_disk_without_other_servers,
        retention.wrong_clock_without_a_second_replica,
        retention.new_broker_with_an_empty_file,
        retention.files_change_in_turn,
        retention.tier_and_a_missing_line,
        retention.retention_without_one_broker,
        retention.size_limit_without_other_servers,
        retention.follower_behind_larger_records,
        retention.move_after_deleting_all_records,
        retired.follower_below_log_start,
        retired.move_after_wrong_clock,
        retired.spare_logs_on_a_small_disk,
        retired.last_copy_on_a_small_disk,
        retired.restored_stray,
        switches.switch_before_standbys_register,
        syncs.syncs_per_batch,
        syncs.write_errors_of_another_program,
        syncs.write_error_on_ext4,
        syncs.write_error_on_xfs,
        syncs.shutdown_of_ext4,
        syncs.shutdown_of_xfs,
        healing.lost_broker,
        moves.two_lost_and_two_new_brokers,
        moves.healing_beside_other_moves,
        moves.balancing_and_commands,
        moves.drain_with_obstacles,
        moves.drain_to_a_small_disk,
        producers.rejected_first_batch,
        producers.throttled_first_batch,
        quorum.leader_with_one_follower,
        quorum.standby_with_older_disk,
        quorum.refusal_and_later_cut,
        quorum.distant_quorum,
        quorum.too_distant_quorum,
        corruption.corrupt_commit_marker,
        corruption.corrupt_transactional_batch,
        corruption.corrupt_batch_before_truncation,
        corruption.corrupt_time_index,
        corruption.bad_sectors,
        space.quota,
        space.quota_with_large_reserve,
        space.full_ext4_disks,
        space.full_btrfs_disks,
        space.full_disks_and_command,
    )
}


def main(name: str, mode: str) -> None:
    # It would take precedence over the local cluster.
    os.environ.pop("JANUS_BOOTSTRAP", None)
    os.environ["JANUS_BIN_DIR"] = os.path.abspath(os.environ["JANUS_BIN_DIR"])
    start = time.monotonic()
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        scenario, _, stage = name.partition("@")
        cluster = SinglePartitionCluster(mode, stage)
        try:
            SCENARIOS[scenario](cluster)
            for log in cluster.data.glob("*/server.log"):
                assert " panicked at " not in log.read_text(), f"{log.parent.name} has panicked"
        except BaseException:
            for log in sorted(cluster.data.glob("*/server.log")):
                print(f"--- {log.parent.name}", *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.attempt("kill all")
            cluster.attempt("down")
            cluster.cleanup.close()
    print(f"  {name} in {mode} mode: {time.monotonic() - start:.1f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
