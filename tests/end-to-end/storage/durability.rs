//! Tests sequences of faults that could lose a record or bring back a deleted one. The scenarios
//! are in `tests/scenarios/durability`.

use std::time::Duration;

use tests::{Mode, print_uncaptured, python};

pub(crate) fn run_python_scenario(modes: &[Mode], scenario: &str) {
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
fn as_root_the_write_errors_of_another_program_do_not_stop_a_broker() {
    run_python_scenario(&[Mode::Raft], "write_errors_of_another_program");
}

#[test]
fn no_single_clock_or_file_deletes_records() {
    run_python_scenario(&[Mode::Raft], "wrong_clocks");
    run_python_scenario(&[Mode::Raft], "new_broker_with_an_empty_file");
}

/// Defines a test per row, which runs the row's scenarios in each of the modes.
macro_rules! scenarios {
    (in $modes:expr; $($test:ident: $($scenario:literal),+;)+) => {
        $(#[test]
        #[ignore = "make soak"]
        fn $test() {
            $(run_python_scenario(&$modes, $scenario);)+
        })+
    };
}

scenarios! {
    in Mode::ALL;
    soak_a_power_loss_leaves_no_gap_in_a_compacted_log: "gap";
    soak_a_power_loss_does_not_commit_an_aborted_record: "gap_over_abort_marker";
    soak_a_returning_stray_brings_back_no_deleted_or_aborted_record: "returning_stray";
    soak_records_survive_a_different_corrupt_batch_on_each_replica: "corrupt_replicas";
    soak_a_corrupt_batch_after_a_crash_is_not_taken_for_a_torn_write: "corrupt_unflushed_replicas";
    soak_an_offline_replica_does_not_block_an_unclean_election: "offline_last_replica";
    soak_an_elr_member_without_a_log_does_not_block_the_other: "eligible_replica_without_log";
    soak_accepting_one_data_loss_does_not_accept_the_next: "second_disk_loss";
    soak_unclean_recovery_waits_for_the_only_replica_with_a_commit: "last_known_elr";
    soak_no_batch_overtakes_the_rejected_first_batch_of_its_producer: "rejected_first_batch";
    soak_a_throttled_librdkafka_producer_does_not_lose_its_first_batch: "throttled_first_batch";
    soak_a_lost_broker_is_replaced_without_a_command: "lost_broker";
    soak_two_lost_brokers_are_replaced_and_two_new_ones_get_their_share:
        "two_lost_and_two_new_brokers";
    soak_healing_overtakes_a_slow_move_and_revisits_a_lost_target: "healing_beside_other_moves";
    soak_a_drain_moves_what_it_can_and_names_the_rest: "drain_with_obstacles";
    soak_balancing_respects_named_brokers_and_drains_and_the_pause_of_a_roll_expires:
        "balancing_and_commands";
    soak_as_root_a_copy_takes_no_space_from_a_replica_in_sync: "drain_to_a_small_disk";
    soak_a_corrupt_commit_marker_hides_no_transaction_after_a_truncation: "corrupt_commit_marker";
    soak_a_corrupt_batch_shows_no_aborted_record_after_a_truncation: "corrupt_transactional_batch";
    soak_a_follower_truncates_next_to_a_corrupt_batch_and_rejoins_the_isr:
        "corrupt_batch_before_truncation";
    soak_a_corrupt_time_index_deletes_no_record: "corrupt_time_index";
    soak_as_root_a_different_bad_sector_on_each_replica_is_repaired: "bad_sectors";
    soak_as_root_a_directory_at_its_quota_stays_full_until_a_topic_is_deleted: "quota";
    soak_as_root_a_directory_at_its_quota_does_not_resume_on_its_released_reserve:
        "quota_with_large_reserve";
    soak_as_root_deleting_records_frees_full_ext4_disks_at_once: "full_ext4_disks";
    soak_as_root_deleting_records_frees_full_btrfs_disks_at_once: "full_btrfs_disks";
    soak_as_root_the_command_that_status_advises_frees_full_disks: "full_disks_and_command";
    soak_a_deposed_leader_does_not_replace_a_committed_record: "deposed_leader";
    soak_a_cancelled_reassignment_keeps_the_second_copy: "cancelled_reassignment";
    soak_two_replicas_continue_without_the_last_one_to_crash: "last_replica_never_returns";
    soak_as_root_replicas_flush_before_they_lose_power_in_turn: "staggered_power_loss";
    soak_as_root_a_minimal_isr_syncs_before_it_loses_power: "staggered_power_loss_with_fencing";
    soak_as_root_replicas_that_do_not_flush_lose_records_with_their_power:
        "staggered_power_loss_without_flushes";
    soak_as_root_a_remounted_disk_does_not_count_as_complete: "remounted_disk";
    soak_as_root_a_reused_mount_id_does_not_count_as_complete: "remounted_disk_on_older_kernel";
    soak_as_root_a_leader_that_boots_late_loses_no_record: "leader_boots_late";
    soak_as_root_a_corrupt_last_batch_does_not_count_as_complete: "corrupt_last_synced_batch";
    soak_a_torn_write_keeps_no_partition_offline: "torn_write";
    soak_a_broker_that_is_stuck_in_log_recovery_blocks_no_election: "stuck_log_recovery";
    soak_as_root_a_follower_below_the_log_start_rejoins_without_space_for_a_copy:
        "follower_below_log_start";
    soak_the_defaults_for_retention_belong_to_the_cluster:
        "new_broker_with_an_empty_file", "files_change_in_turn", "tier_and_a_missing_line";
    soak_replicas_agree_on_the_log_start_offset:
        "wrong_clocks", "wrong_clock_without_a_second_replica", "retention_without_one_broker",
        "size_limit_without_other_servers";
    soak_as_root_a_log_below_the_log_start_offset_takes_no_space:
        "follower_behind_larger_records", "move_after_deleting_all_records",
        "full_disk_without_other_servers";
    soak_as_root_spare_logs_stop_no_live_replica: "spare_logs_on_a_small_disk";
    soak_as_root_a_possible_last_copy_is_not_deleted_for_space: "last_copy_on_a_small_disk";
    soak_a_restored_stray_can_be_read_to_its_end: "restored_stray";
    soak_a_switch_to_raft_makes_every_controller_a_voter: "switch_before_standbys_register";
}

scenarios! {
    in [Mode::Raft];
    soak_as_root_a_batch_costs_one_sync_on_each_replica: "syncs_per_batch";
    soak_as_root_a_failed_disk_acknowledges_nothing_that_it_lacks:
        "write_error_on_ext4", "write_error_on_xfs", "shutdown_of_ext4", "shutdown_of_xfs";
    soak_a_leader_with_one_follower_blocks_no_election: "leader_with_one_follower";
    soak_a_standby_with_an_older_disk_catches_up: "standby_with_older_disk";
    soak_an_earlier_refusal_does_not_let_one_standby_depose_the_leader: "refusal_and_later_cut";
    soak_a_distant_quorum_starts_commits_and_replaces_its_leader: "distant_quorum";
    soak_a_quorum_that_is_too_distant_names_the_setting: "too_distant_quorum";
}
