//! Registers each Python scenario as a Rust test, so that nextest isolates them and runs them in parallel.
//! `run.py` runs one scenario.

use std::time::Duration;

use tests::{Mode, python};

/// For a scenario that depends on the mode.
const BOTH: fn() -> Vec<Mode> = Mode::both;
const ONE: fn() -> Vec<Mode> = Mode::of_this_test;
/// For one that chooses its own mode, or is about the raft quorum.
const RAFT: fn() -> Vec<Mode> = || vec![Mode::Raft];

fn play(suite: &str, scenario: &str, modes: fn() -> Vec<Mode>) {
    for mode in modes() {
        let program = python("scenarios/run.py", &format!("{suite} {scenario} {mode}"));
        print!("{}", program.timeout(Duration::from_mins(50)).run_successfully());
    }
}

/// Defines a test for each `MODES: module::{function, ...};` of the directory `SUITE`.
macro_rules! scenarios {
    (slow $($rows:tt)+) => { scenarios! { #[ignore = "slow"] $($rows)+ } };
    (timed $($rows:tt)+) => { scenarios! { #[ignore = "timed"] $($rows)+ } };
    (quick $($rows:tt)+) => { scenarios! { #[cfg(test)] $($rows)+ } };
    (#[$kind:meta] $($modes:ident: $module:ident::{$($function:ident),+ $(,)?};)+) => {$($(
        #[test]
        #[$kind]
        fn $function() {
            let scenario = concat!(stringify!($module), ".", stringify!($function));
            crate::play(SUITE, scenario, crate::$modes);
        }
    )+)+};
}

/// Sequences of faults that could lose a record, or bring back a deleted one.
mod durability {
    const SUITE: &str = "durability";

    scenarios! { quick RAFT: retention::{wrong_clocks, new_broker_with_an_empty_file}; }
    scenarios! {
        slow
        ONE: logs::{gap, gap_over_abort_marker, returning_stray};
        ONE: logs::{corrupt_replicas, corrupt_unflushed_replicas};
        ONE: elections::{offline_last_replica, eligible_replica_without_log, second_disk_loss};
        ONE: elections::{last_known_elr, deposed_leader, cancelled_reassignment};
        ONE: elections::{last_replica_never_returns};
        ONE: crashes::{torn_write, stuck_log_recovery};
        ONE: retention::{wrong_clock_without_a_second_replica, files_change_in_turn};
        ONE: retention::{tier_and_a_missing_line, retention_without_one_broker};
        ONE: retention::{size_limit_without_other_servers};
        ONE: retired::{restored_stray};
        ONE: healing::{lost_broker};
        ONE: moves::{two_lost_and_two_new_brokers, healing_beside_other_moves};
        ONE: moves::{balancing_and_commands, drain_with_obstacles};
        ONE: producers::{rejected_first_batch, throttled_first_batch};
        ONE: corruption::{corrupt_commit_marker, corrupt_transactional_batch};
        ONE: corruption::{corrupt_batch_before_truncation, corrupt_time_index};
        BOTH: switches::{switch_before_standbys_register};
        RAFT: quorum::{leader_with_one_follower, standby_with_older_disk, refusal_and_later_cut};
        RAFT: quorum::{distant_quorum, too_distant_quorum};
    }

    mod as_root {
        use super::SUITE;

        scenarios! { quick RAFT: syncs::{write_errors_of_another_program}; }
        scenarios! {
            slow
            ONE: power::{staggered_power_loss, staggered_power_loss_with_fencing};
            ONE: power::{staggered_power_loss_without_flushes, remounted_disk};
            ONE: power::{remounted_disk_on_older_kernel, leader_boots_late, corrupt_last_synced_batch};
            ONE: retention::{full_disk_without_other_servers, follower_behind_larger_records};
            ONE: retention::{move_after_deleting_all_records};
            ONE: retired::{follower_below_log_start, spare_logs_on_a_small_disk};
            ONE: retired::{last_copy_on_a_small_disk};
            ONE: moves::{drain_to_a_small_disk};
            ONE: corruption::{bad_sectors};
            ONE: space::{quota, quota_with_large_reserve, full_ext4_disks, full_btrfs_disks};
            ONE: space::{full_disks_and_command};
            RAFT: syncs::{syncs_per_batch, write_error_on_ext4, write_error_on_xfs};
            RAFT: syncs::{shutdown_of_ext4, shutdown_of_xfs};
        }
    }
}

/// Durability scenarios in a cluster that the previous release has created.
mod rolling_upgrade {
    macro_rules! stage {
        ($stage:ident $($more:tt)*) => {
            mod $stage {
                const SUITE: &str = concat!("--stage ", stringify!($stage), " durability");

                scenarios! {
                    slow
                    RAFT: retention::{wrong_clocks, new_broker_with_an_empty_file};
                    RAFT: retention::{tier_and_a_missing_line, follower_behind_larger_records};
                    RAFT: retention::{move_after_deleting_all_records};
                    $($more)*
                }
            }
        };
    }

    stage! { mixed }
    stage! {
        upgraded
        RAFT: syncs::{write_errors_of_another_program};
        BOTH: retired::{move_after_wrong_clock};
    }
}

/// Share groups that meet moves, unclean elections and records without room for their dead letters.
mod queues {
    const SUITE: &str = "queues";

    scenarios! {
        slow
        ONE: changes::{moved_follower, moved_leader, balancing, changed_isolation_level};
        ONE: changes::{lag_after_unclean_election, two_unclean_elections};
        ONE: letters::{large_rejected_record, letters_above_the_request_limit};
        ONE: letters::{small_compacted_dead_letter_topic, deleted_locked_record};
        ONE: letters::{group_consumes_its_letters, no_dead_letter_topic};
    }
    scenarios! { timed BOTH: changes::{delivery_gaps}; }
}

/// TLS and SASL, with an independent implementation at the other end of every handshake.
mod security {
    const SUITE: &str = "security";

    scenarios! {
        quick
        BOTH: libraries::{native};
        ONE: libraries::{java};
        ONE: kerberized::{kerberos};
        ONE: rejections::{credentials};
        ONE: reconfiguration::{dynamic};
        ONE: revocation::{revocation};
        ONE: budgets::{budgets};
        ONE: rules::{weaker_broker, missing_client_authentication, listeners_without_a_login};
        RAFT: rules::{missing_issuer, missing_znode_acls};
        ONE: sessions::{deleted_user, recreated_user, replaced_password, ended_certificate};
        ONE: sessions::{rotation_with_a_secret, rotation_without_a_secret};
        RAFT: leftovers::{private_directories, aborted_switch, backup_without_modes};
    }
    scenarios! {
        slow
        ONE: kerberized::{kerberos_system_calls};
        ONE: budgets::{budgets_of_every_api};
        ONE: libraries::{franz_go};
        ONE: rejections::{stalled};
        BOTH: migration::{migrate};
    }
}

/// Failovers, failbacks and promotions between two clusters.
mod mirror {
    const SUITE: &str = "mirror";

    scenarios! {
        slow
        ONE: failovers::{failover_with_deleted_inputs, failover_with_uncopied_inputs};
        ONE: failovers::{deletion_follows_outputs, gap_follows_outputs, failover_after_resume};
        ONE: failovers::{offsets_return_after_resume, leaderless_partition, advice_for_busy_group};
        ONE: failovers::{failback_with_groups_of_the_old_primary};
        ONE: promotions::{promotion_without_copier, new_topic_without_copier, recreated_topic};
        ONE: promotions::{records_after_partial_promotion, exclusions, deleted_promoted_topic};
        ONE: promotions::{deleted_last_topic, deleted_topic_beside_mirrored_ones};
        ONE: promotions::{takeover_with_old_name, records_in_empty_or_added_partition};
        ONE: promotions::{group_in_earlier_promoted_topic, member_without_offsets};
        ONE: promotions::{names_that_match_nothing};
        ONE: groups::{foreign_group, oldest_group, offsets_at_start_of_transactions};
        ONE: groups::{unchanged_offset, deleted_group, member_in_progress_group, lowered_offset};
        ONE: groups::{share_group_promotion, share_group_failover, share_group_members};
        ONE: groups::{share_group_that_has_not_started};
        ONE: access::{denials, loop_without_permission, stray_lines_in_source_file};
        ONE: logs::{compacted_failback, partial_resume, erased_key, two_copiers, throttled_source};
        ONE: streams::{streams_failovers};
        BOTH: upgrades::{upgraded_mirror};
    }
}

/// The console's Mode page, against `janus metadata` and ZooKeeper's own client.
mod stores {
    const SUITE: &str = "stores";

    scenarios! { slow BOTH: pages::{store_page, secrets_page}; }
}

/// What `janus lab test` says about frameworks, and about services that once misled it.
mod lab {
    const SUITE: &str = "lab";

    scenarios! {
        slow
        RAFT: findings::{commit_before_output_with_other_key, commit_before_outside_store};
        RAFT: findings::{commit_without_flush_at_sigterm, default_session_timeout, fixed_port};
        RAFT: findings::{consumer_without_evidence, producer_that_retries_by_itself};
        RAFT: findings::{producer_in_isolated_region, expiring_records};
        RAFT: frameworks::{quix_default, quix_exactly_once, faststream_default, faststream_corrected};
        RAFT: frameworks::{streams_at_least_once, streams_exactly_once, streams_group};
    }
}

/// `janus deploy` on machines with systemd and sshd. All need root.
mod deployment {
    const SUITE: &str = "deployment";

    scenarios! {
        slow
        RAFT: year::{year, controllers};
        RAFT: upgrades::{tarball, deb, units_of_start};
        RAFT: kills::{during_changes, during_upgrade};
        RAFT: mistakes::{key_store, rollback, hosts, other_cluster, two_runs};
        RAFT: leaks::{secrets};
        RAFT: repairs::{by_hand, stopped_cluster};
        RAFT: backups::{with_start, with_apply};
    }
}
