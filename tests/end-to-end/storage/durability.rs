//! Tests sequences of faults that could lose a record or bring back a deleted one. The scenarios
//! are in `tests/scenarios/durability`.

use std::time::Duration;

use tests::{Mode, print_uncaptured, python};

/// Runs a scenario in both modes.
fn run_python_scenario(scenario: &str) {
    run_python_scenario_in(&Mode::ALL, scenario);
}

fn run_python_scenario_in(modes: &[Mode], scenario: &str) {
    let wanted =
        |mode: &Mode| std::env::var("JANUS_TEST_MODE").ok().is_none_or(|it| it == mode.to_string());
    for mode in modes.iter().copied().filter(wanted) {
        let program = python("scenarios/durability/scenario.py", &format!("{scenario} {mode}"));
        program
            .timeout(Duration::from_secs(900))
            .run_successfully()
            .lines()
            .for_each(print_uncaptured);
    }
}

#[test]
#[ignore = "make soak"]
fn soak_a_power_loss_leaves_no_gap_in_a_compacted_log() {
    run_python_scenario("gap");
}

#[test]
#[ignore = "make soak"]
fn soak_a_power_loss_does_not_commit_an_aborted_record() {
    run_python_scenario("gap_over_abort_marker");
}

#[test]
#[ignore = "make soak"]
fn soak_a_returning_stray_brings_back_no_deleted_or_aborted_record() {
    run_python_scenario("returning_stray");
}

#[test]
#[ignore = "make soak"]
fn soak_records_survive_a_different_corrupt_batch_on_each_replica() {
    run_python_scenario("corrupt_replicas");
}

#[test]
#[ignore = "make soak"]
fn soak_a_corrupt_batch_after_a_crash_is_not_taken_for_a_torn_write() {
    run_python_scenario("corrupt_unflushed_replicas");
}

#[test]
#[ignore = "make soak"]
fn soak_an_offline_replica_does_not_block_an_unclean_election() {
    run_python_scenario("offline_last_replica");
}

#[test]
#[ignore = "make soak"]
fn soak_an_elr_member_without_a_log_does_not_block_the_other() {
    run_python_scenario("eligible_replica_without_log");
}

#[test]
#[ignore = "make soak"]
fn soak_accepting_one_data_loss_does_not_accept_the_next() {
    run_python_scenario("second_disk_loss");
}

#[test]
#[ignore = "make soak"]
fn soak_unclean_recovery_waits_for_the_only_replica_with_a_commit() {
    run_python_scenario("last_known_elr");
}

#[test]
#[ignore = "make soak"]
fn soak_no_batch_overtakes_the_rejected_first_batch_of_its_producer() {
    run_python_scenario("rejected_first_batch");
}

#[test]
#[ignore = "make soak"]
fn soak_a_throttled_librdkafka_producer_does_not_lose_its_first_batch() {
    run_python_scenario("throttled_first_batch");
}

#[test]
#[ignore = "make soak"]
fn soak_a_lost_broker_is_replaced_without_a_command() {
    run_python_scenario("lost_broker");
}

#[test]
#[ignore = "make soak"]
fn soak_two_lost_brokers_are_replaced_and_two_new_ones_get_their_share() {
    run_python_scenario("two_lost_and_two_new_brokers");
}

#[test]
#[ignore = "make soak"]
fn soak_healing_overtakes_a_slow_move_and_revisits_a_lost_target() {
    run_python_scenario("healing_beside_other_moves");
}

#[test]
#[ignore = "make soak"]
fn soak_a_drain_moves_what_it_can_and_names_the_rest() {
    run_python_scenario("drain_with_obstacles");
}

#[test]
#[ignore = "make soak"]
fn soak_balancing_respects_named_brokers_and_drains_and_the_pause_of_a_roll_expires() {
    run_python_scenario("balancing_and_commands");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_copy_takes_no_space_from_a_replica_in_sync() {
    run_python_scenario("drain_to_a_small_disk");
}

#[test]
#[ignore = "make soak"]
fn soak_a_corrupt_commit_marker_hides_no_transaction_after_a_truncation() {
    run_python_scenario("corrupt_commit_marker");
}

#[test]
#[ignore = "make soak"]
fn soak_a_corrupt_batch_shows_no_aborted_record_after_a_truncation() {
    run_python_scenario("corrupt_transactional_batch");
}

#[test]
#[ignore = "make soak"]
fn soak_a_follower_truncates_next_to_a_corrupt_batch_and_rejoins_the_isr() {
    run_python_scenario("corrupt_batch_before_truncation");
}

#[test]
#[ignore = "make soak"]
fn soak_a_corrupt_time_index_deletes_no_record() {
    run_python_scenario("corrupt_time_index");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_different_bad_sector_on_each_replica_is_repaired() {
    run_python_scenario("bad_sectors");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_directory_at_its_quota_stays_full_until_a_topic_is_deleted() {
    run_python_scenario("quota");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_directory_at_its_quota_does_not_resume_on_its_released_reserve() {
    run_python_scenario("quota_with_large_reserve");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_deleting_records_frees_full_ext4_disks_at_once() {
    run_python_scenario("full_ext4_disks");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_deleting_records_frees_full_btrfs_disks_at_once() {
    run_python_scenario("full_btrfs_disks");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_the_command_that_status_advises_frees_full_disks() {
    run_python_scenario("full_disks_and_command");
}

#[test]
#[ignore = "make soak"]
fn soak_a_deposed_leader_does_not_replace_a_committed_record() {
    run_python_scenario("deposed_leader");
}

#[test]
#[ignore = "make soak"]
fn soak_a_cancelled_reassignment_keeps_the_second_copy() {
    run_python_scenario("cancelled_reassignment");
}

#[test]
#[ignore = "make soak"]
fn soak_two_replicas_continue_without_the_last_one_to_crash() {
    run_python_scenario("last_replica_never_returns");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_replicas_flush_before_they_lose_power_in_turn() {
    run_python_scenario("staggered_power_loss");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_minimal_isr_syncs_before_it_loses_power() {
    run_python_scenario("staggered_power_loss_with_fencing");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_replicas_that_do_not_flush_lose_records_with_their_power() {
    run_python_scenario("staggered_power_loss_without_flushes");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_remounted_disk_does_not_count_as_complete() {
    run_python_scenario("remounted_disk");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_reused_mount_id_does_not_count_as_complete() {
    run_python_scenario("remounted_disk_on_older_kernel");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_leader_that_boots_late_loses_no_record() {
    run_python_scenario("leader_boots_late");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_corrupt_last_batch_does_not_count_as_complete() {
    run_python_scenario("corrupt_last_synced_batch");
}

#[test]
#[ignore = "make soak"]
fn soak_a_torn_write_keeps_no_partition_offline() {
    run_python_scenario("torn_write");
}

#[test]
#[ignore = "make soak"]
fn soak_a_broker_that_is_stuck_in_log_recovery_blocks_no_election() {
    run_python_scenario("stuck_log_recovery");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_follower_below_the_log_start_rejoins_without_space_for_a_copy() {
    run_python_scenario("follower_below_log_start");
}

#[test]
#[ignore = "make soak"]
fn soak_a_move_keeps_the_records_that_only_followers_have() {
    run_python_scenario("move_after_wrong_clock");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_spare_logs_stop_no_live_replica() {
    run_python_scenario("spare_logs_on_a_small_disk");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_possible_last_copy_is_not_deleted_for_space() {
    run_python_scenario("last_copy_on_a_small_disk");
}

#[test]
#[ignore = "make soak"]
fn soak_a_restored_stray_can_be_read_to_its_end() {
    run_python_scenario("restored_stray");
}

#[test]
#[ignore = "make soak"]
fn soak_a_switch_to_raft_makes_every_controller_a_voter() {
    run_python_scenario("switch_before_standbys_register");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_many_logs_share_few_syncs() {
    run_python_scenario_in(&[Mode::Raft], "syncs_per_record");
}

#[test]
#[ignore = "make soak"]
fn soak_as_root_a_sync_of_the_file_system_reports_a_failed_disk() {
    for scenario in
        ["write_error_on_ext4", "write_error_on_xfs", "shutdown_of_ext4", "shutdown_of_xfs"]
    {
        run_python_scenario_in(&[Mode::Raft], scenario);
    }
}

#[test]
#[ignore = "make soak"]
fn soak_a_leader_with_one_follower_blocks_no_election() {
    run_python_scenario_in(&[Mode::Raft], "leader_with_one_follower");
}

#[test]
#[ignore = "make soak"]
fn soak_a_standby_with_an_older_disk_catches_up() {
    run_python_scenario_in(&[Mode::Raft], "standby_with_older_disk");
}

#[test]
#[ignore = "make soak"]
fn soak_an_earlier_refusal_does_not_let_one_standby_depose_the_leader() {
    run_python_scenario_in(&[Mode::Raft], "refusal_and_later_cut");
}

#[test]
#[ignore = "make soak"]
fn soak_a_distant_quorum_starts_commits_and_replaces_its_leader() {
    run_python_scenario_in(&[Mode::Raft], "distant_quorum");
}

#[test]
#[ignore = "make soak"]
fn soak_a_quorum_that_is_too_distant_names_the_setting() {
    run_python_scenario_in(&[Mode::Raft], "too_distant_quorum");
}
