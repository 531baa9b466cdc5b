//! Tests that need no special settings and inject no fault share a cluster.

use tests::{Mode, cases, with_cluster, with_cluster_in};

use crate::clients::groups;
use crate::clients::kafka_tools;
use crate::clients::libraries;
use crate::protocol::batches;
use crate::protocol::kept_sessions;
use crate::protocol::response_fields;
use crate::tools::command_line;
use crate::tools::console;

#[test]
fn client_libraries() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            libraries::kcat_produces_consumes_lists_queries_and_joins_a_group,
            libraries::a_topic_is_auto_created_by_its_first_record,
            libraries::confluent_kafka_admin_client_works,
            libraries::partitions_move_between_cooperative_members_one_by_one,
            libraries::kafka_python_administers_produces_and_consumes,
            libraries::the_python_example_prints_what_the_manual_shows,
            groups::a_static_member_comes_back_without_a_rebalance,
        ]);
    });
}

#[test]
fn commands_and_responses() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            command_line::topic_record_group_and_config_commands_work_end_to_end,
            command_line::failed_commands_report_the_cause_and_the_fix,
            command_line::records_that_cannot_be_written_are_not_committed,
            kafka_tools::the_cluster_the_quorum_and_the_versions_are_described,
            batches::invalid_batches_are_rejected,
            batches::a_rejected_first_batch_is_not_overtaken,
            kept_sessions::a_kept_session_responds_like_a_new_connection,
            response_fields::responses_match_kafka,
        ]);
    });
}

#[test]
fn records_in_the_console() {
    with_cluster(&[], |cluster| {
        cluster
            .run_cases(cases![console::search_finds_a_record_and_shows_its_content_as_plain_text]);
    });
}

// The cases that use Java tools are split across several tests. Each starts JVMs in sequence, which
// takes minutes on a busy machine, so more than two in one test would approach its time limit.

#[test]
fn java_topics_tool() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![kafka_tools::kafka_topics_creates_describes_alters_and_deletes]);
    });
}

#[test]
fn java_operator_tools() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            kafka_tools::kafka_features_sees_fixed_levels,
            kafka_tools::kafka_configs_changes_log_levels,
            kafka_tools::bootstrap_controller_is_rejected_with_a_reason
        ]);
    });
}

#[test]
fn java_offsets_tools() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            kafka_tools::offsets_are_found_and_records_deleted,
            libraries::the_java_example_prints_what_the_manual_shows
        ]);
    });
}

#[test]
#[ignore = "slow"]
fn soak_java_configs_tool() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            kafka_tools::kafka_configs_changes_topics_and_brokers_while_they_run
        ]);
    });
}

#[test]
#[ignore = "slow"]
fn soak_java_console_clients() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            kafka_tools::console_clients_and_kafka_consumer_groups_share_a_group
        ]);
    });
}

#[test]
fn java_load_generators() {
    with_cluster(&[], |cluster| {
        cluster.run_cases(cases![
            kafka_tools::load_generators_run_and_log_directories_are_described,
            libraries::every_client_reads_what_every_client_compressed
        ]);
    });
}

#[test]
fn console_and_top_in_raft_mode() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        cluster.run_cases(cases![
            console::cross_origin_requests_and_unauthorized_changes_are_rejected,
            console::top_shows_the_cluster_state_in_a_terminal,
        ]);
    });
}
