//! `janus lab run EXPERIMENT -- COMMAND` with the programs in `tests/clients/applications`.

use std::fs;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::{Program, janus, print_uncaptured};

const LIMIT: Duration = Duration::from_secs(600);
const SMALL: &str = "--repeats 1 --set cluster.controllers=1 --set application.topics=orders";

/// Runs `janus lab`, and checks that every repetition has the result `verdict`, such as "pass" or
/// "fail".
pub(crate) fn run_lab_expecting(
    verdict: &str,
    words: &str,
    arguments: &[&str],
) -> (Vec<Value>, TempDir) {
    let out = tempfile::tempdir().unwrap();
    let lab = janus("lab run -o json --partitions 3 --set load.rate=20 --out")
        .argument(out.path())
        .split_args(words);
    let finished = arguments.iter().fold(lab, Program::argument).timeout(LIMIT).run();
    let status = [("pass", 0), ("fail", 1), ("unknown", 3)].into_iter().find(|it| it.0 == verdict);
    assert_eq!(finished.status.code(), status.map(|it| it.1), "{}", finished.stderr);
    let document: Value = serde_json::from_str(&finished.stdout).unwrap();
    let runs = document["runs"].as_array().unwrap().clone();
    assert!(
        !runs.is_empty() && runs.iter().all(|it| it["verdict"] == verdict),
        "{}",
        finished.stderr
    );
    (runs, out)
}

fn python_app_command(name: &str) -> String {
    format!("{} clients/applications/python/{name}.py", std::env::var("JANUS_PYTHON").unwrap())
}

fn java_app_command(name: &str) -> String {
    let libs = std::env::var("KAFKA_CLIENTS_LIBS").unwrap();
    format!("java -XX:TieredStopAtLevel=1 -cp {libs}/* clients/applications/java/{name}.java")
}

fn build_go_app_command(name: &str) -> String {
    let build = Program::new("go")
        .split_args(&format!("-C clients/applications/go build -o /dev/null ./{name}"));
    build.env("CGO_ENABLED", "0").timeout(LIMIT).run_successfully();
    format!("env CGO_ENABLED=0 go -C clients/applications/go run ./{name}")
}

#[test]
fn a_lost_response_report_names_the_setting_and_escapes_the_client_id() {
    let (runs, out) = run_lab_expecting(
        "fail",
        &format!("lost-response {SMALL} -- {} mistaken", python_app_command("orders")),
        &[],
    );
    let finding = &runs[0]["findings"][0];
    assert_eq!([&finding["kind"], &finding["cause"]], ["duplicated", "no_idempotence"]);
    let page = fs::read_to_string(out.path().join("report.html")).unwrap();
    assert!(
        page.contains("enable.idempotence=true")
            && page.contains("&lt;b&gt;orders")
            && !page.contains("<b>orders")
    );
    assert!(
        janus("lab check")
            .argument(out.path())
            .run()
            .expect_failure(1)
            .contains("enable.idempotence=true")
    );
}

#[test]
fn a_correct_application_fails_only_its_verify_command() {
    let words = format!(
        "lost-response {SMALL} --mode zookeeper --set application.verify=false -- {} corrected",
        python_app_command("orders")
    );
    let (runs, out) = run_lab_expecting("fail", &words, &[]);
    let reasons = runs[0]["reasons"].as_array().unwrap();
    assert!(
        reasons.len() == 1 && reasons[0].to_string().contains("the verify command failed"),
        "{reasons:?}"
    );
    janus("lab check").argument(out.path()).run_successfully();
}

#[test]
fn an_application_that_was_not_observed_never_passes() {
    // Bypass the proxy by reading the broker's real address from its configuration.
    let bypass = format!(
        "own=$({}/janus config get broker 1 --bootstrap {{bootstrap}} -o json | grep -o 'PLAINTEXT://[^,\"]*' | head -1); \
         echo hidden | kcat -P -b $own -t orders; exec {} corrected",
        tests::binaries().display(),
        python_app_command("orders")
    );
    for (script, timeout_s, reason) in [
        ("true", 90, "exited before the first fault"),
        ("sleep 600", 1, "never connected"),
        (&bypass, 90, "bypassed the proxy"),
    ] {
        let words =
            format!("lost-response {SMALL} --set application.timeout_s={timeout_s} -- sh -c");
        let (runs, _) = run_lab_expecting("unknown", &words, &[script]);
        assert!(runs[0]["reasons"].to_string().contains(reason), "{}", runs[0]);
    }
    assert!(janus("lab run lost-response").run().expect_failure(2).contains("-- COMMAND"));
}

/// Runs an experiment three times on the buggy version of an application, which must fail with
/// `cause`, and three times on the corrected version, which must pass.
fn check_bug_is_detected(experiment: &str, command: &str, kind: &str, cause: &str) {
    let words = format!("{experiment} --repeats 3 -- {command}");
    for run in run_lab_expecting("fail", &words, &["mistaken"]).0 {
        let finding = &run["findings"][0];
        assert_eq!([&finding["kind"], &finding["cause"]], [kind, cause], "{run:#}");
    }
    run_lab_expecting("pass", &words, &["corrected"]);
}

#[test]
#[ignore = "make soak"]
fn soak_python_without_idempotence() {
    let experiment = "lost-response --set application.topics=orders";
    check_bug_is_detected(
        experiment,
        &python_app_command("orders"),
        "duplicated",
        "no_idempotence",
    );
}

#[test]
#[ignore = "make soak"]
fn soak_python_with_default_timeouts() {
    let experiment = "leader-pause --set application.topics=sensors --set fault.for_sessions=4 \
                      --set limits.write_gap_ms=9000";
    check_bug_is_detected(
        experiment,
        &python_app_command("sensors"),
        "slow_write",
        "long_request_timeout",
    );
}

#[test]
#[ignore = "make soak"]
fn soak_go_with_acks_1() {
    let experiment = "leader-cut --set application.topics=payments";
    check_bug_is_detected(experiment, &build_go_app_command("payments"), "lost", "weak_acks");
}

#[test]
#[ignore = "make soak"]
fn soak_go_that_resets_to_the_latest_offset() {
    let experiment = "application-kill --mode zookeeper --set application.input=orders";
    check_bug_is_detected(experiment, &build_go_app_command("audit"), "skipped", "reset_to_latest");
}

#[test]
#[ignore = "make soak"]
fn soak_java_that_commits_before_processing() {
    let experiment = "application-kill --set application.input=orders --set application.output=shipments \
                      --set application.allow=reprocessed --set fault.at_s=0.5 --set fault.spread_s=0";
    check_bug_is_detected(
        experiment,
        &java_app_command("Shipping"),
        "unprocessed",
        "commit_before_processing",
    );
}

#[test]
#[ignore = "make soak"]
fn soak_java_with_offsets_outside_the_transaction() {
    let experiment = "application-kill --set application.input=orders --set application.output=invoices \
                      --set fault.at_s=0.5";
    check_bug_is_detected(
        experiment,
        &java_app_command("Billing"),
        "reprocessed",
        "offsets_outside_transaction",
    );
}

#[test]
#[ignore = "make soak"]
fn soak_the_proxy_passes_ten_thousand_records_per_second_on_half_a_core() {
    let words = format!(
        "lost-response --repeats 1 --set application.topics=steady --set fault.at_s=30 -- {}",
        python_app_command("steady")
    );
    let (_, out) = run_lab_expecting("pass", &words, &[]);
    let log = fs::read_to_string(out.path().join("logs/raft-001/application.log")).unwrap();
    let samples: Vec<[f64; 4]> =
        log.lines().filter_map(|it| serde_json::from_str(it).ok()).collect();
    let [records, seconds, cpu_s, bytes] =
        std::array::from_fn(|it| samples[1][it] - samples[0][it]);
    print_uncaptured(format!(
        "{:.0} records/s, {:.2} cores, {:.0} bytes per record",
        records / seconds,
        cpu_s / seconds,
        bytes / records
    ));
    assert!(cpu_s / records < 0.5 / 10_000.0);
    assert!(
        bytes / records < 100.0,
        "the history must not keep the values, which have 1,000 bytes"
    );
}
