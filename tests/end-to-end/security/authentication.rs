//! TLS and SASL with real clients. The scenarios are in `tests/scenarios/security`, so that the other
//! end of every handshake is an independent implementation.

use std::time::Duration;

use tests::{Mode, print_uncaptured, python, quick_or_soak};

/// Runs a Python security scenario in one metadata mode, or in both if `modes` is 2.
fn run_python_scenario(scenario: &str, modes: usize) {
    let wanted =
        |mode: &Mode| std::env::var("JANUS_TEST_MODE").ok().is_none_or(|it| it == mode.to_string());
    for mode in Mode::ALL.into_iter().filter(wanted).take(modes) {
        let program = python("scenarios/security/scenario.py", &format!("{scenario} {mode}"));
        program
            .timeout(Duration::from_secs(quick_or_soak(900, 3000) as u64))
            .run_successfully()
            .lines()
            .for_each(print_uncaptured);
    }
}

#[test]
fn brokers_librdkafka_kcat_and_kafka_python_log_in_with_each_mechanism() {
    run_python_scenario("native", 2);
}

#[test]
fn java_clients_log_in_with_each_mechanism_and_reauthenticate() {
    run_python_scenario("java", quick_or_soak(1, 2));
}

#[test]
fn java_and_kcat_log_in_with_kerberos_while_keytabs_and_rules_change() {
    run_python_scenario("kerberos", quick_or_soak(1, 2));
}

#[test]
#[ignore = "make soak"]
fn soak_a_kerberos_login_needs_no_system_call_that_the_unit_forbids() {
    run_python_scenario("kerberos_system_calls", 1);
}

#[test]
fn wrong_expired_and_replayed_credentials_are_rejected() {
    run_python_scenario("credentials", quick_or_soak(1, 2));
}

#[test]
fn certificates_listeners_and_connection_limits_change_without_a_restart() {
    run_python_scenario("dynamic", quick_or_soak(1, 2));
}

#[test]
fn a_request_behind_a_long_poll_is_denied_after_a_revocation() {
    run_python_scenario("revocation", quick_or_soak(1, 2));
}

#[test]
fn a_broker_that_would_enforce_less_serves_no_client() {
    run_python_scenario("weaker_broker", quick_or_soak(1, 2));
    run_python_scenario("missing_client_authentication", 1);
    run_python_scenario("listeners_without_a_login", 1);
    run_python_scenario("missing_issuer", 1);
}

#[test]
fn a_session_ends_with_its_credential() {
    run_python_scenario("deleted_user", quick_or_soak(1, 2));
    run_python_scenario("recreated_user", 1);
    run_python_scenario("replaced_password", 1);
    run_python_scenario("ended_certificate", 1);
}

#[test]
fn no_change_of_a_password_stops_replication() {
    run_python_scenario("rotation_with_a_secret", 1);
    run_python_scenario("rotation_without_a_secret", 1);
}

#[test]
fn no_key_stays_on_storage_that_others_can_read() {
    for scenario in ["private_directories", "aborted_switch", "backup_without_modes"] {
        python("scenarios/security/scenario.py", &format!("{scenario} raft")).run_successfully();
    }
}

#[test]
fn a_user_without_acls_cannot_exhaust_memory_or_connections() {
    run_python_scenario("budgets", 1);
}

#[test]
#[ignore = "make soak"]
fn soak_the_largest_request_of_every_api_takes_bounded_memory() {
    run_python_scenario("budgets_of_every_api", 1);
}

#[test]
#[ignore = "make soak"]
fn soak_franz_go_logs_in_with_each_mechanism() {
    run_python_scenario("franz_go", 1);
}

#[test]
#[ignore = "make soak"]
fn soak_stalled_handshakes_are_bounded_and_lock_no_client_out() {
    run_python_scenario("stalled", 1);
}

#[test]
#[ignore = "make soak"]
fn soak_a_cluster_under_load_is_secured_and_rotates_its_credentials() {
    run_python_scenario("migrate", 2);
}
