//! `janus lab run EXPERIMENT -- COMMAND` with the programs in `tests/clients/applications`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tests::{ProcessOutput, Program, janus, print_uncaptured};

pub(crate) const LIMIT: Duration = Duration::from_secs(600);
const SMALL: &str = "--repeats 1 --set cluster.controllers=1 --set application.topics=orders";

/// Runs `janus lab run`, and returns its output, its repeats and its directory.
pub(crate) fn run_lab(words: &str, arguments: &[&str]) -> (ProcessOutput, Vec<Value>, TempDir) {
    let out = tempfile::tempdir().unwrap();
    let lab = janus("lab run -o json --partitions 3 --set load.rate=20 --out")
        .argument(out.path())
        .split_args(words);
    let finished = arguments.iter().fold(lab, Program::argument).timeout(LIMIT).run();
    let document: Value = serde_json::from_str(&finished.stdout).expect(&finished.stderr);
    let runs = document["runs"].as_array().unwrap().clone();
    assert!(!runs.is_empty(), "{}", finished.stderr);
    (finished, runs, out)
}

/// Also checks that every repeat has the result `verdict`, such as "pass" or "fail".
pub(crate) fn run_lab_expecting(
    verdict: &str,
    words: &str,
    arguments: &[&str],
) -> (Vec<Value>, TempDir) {
    let (finished, runs, out) = run_lab(words, arguments);
    let status = [("pass", 0), ("fail", 1), ("unknown", 3)].into_iter().find(|it| it.0 == verdict);
    assert_eq!(finished.status.code(), status.map(|it| it.1), "{}", finished.stderr);
    assert!(runs.iter().all(|it| it["verdict"] == verdict), "{}", finished.stderr);
    (runs, out)
}

fn python_app_command(name: &str) -> String {
    format!("{} clients/applications/python/{name}.py", std::env::var("JANUS_PYTHON").unwrap())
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
            && page.contains(": no response")
            && page.contains("&lt;b&gt;orders")
            && !page.contains("<b>orders")
            && !page.contains("Failover phases")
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
        ("sleep 600", 1, "application.port"),
        (&bypass, 90, "bypassed the proxy"),
    ] {
        let words =
            format!("lost-response {SMALL} --set application.timeout_s={timeout_s} -- sh -c");
        let (runs, _) = run_lab_expecting("unknown", &words, &[script]);
        assert!(runs[0]["reasons"].to_string().contains(reason), "{}", runs[0]);
    }
    assert!(janus("lab run lost-response").run().expect_failure(2).contains("-- COMMAND"));
}

#[test]
fn a_run_with_an_application_can_be_swept_resumed_and_compared() {
    let out = tempfile::tempdir().unwrap();
    let sweep = |flags: &str, version: &str| {
        let words = format!(
            "leader-kill {SMALL} --mode raft --sweep load.partitions=1 {flags} -- {} {version}",
            python_app_command("orders")
        );
        janus("lab run -o json --out").argument(out.path()).split_args(&words).timeout(LIMIT).run()
    };
    let report: Value =
        serde_json::from_str(&sweep("", "corrected").assert_success().stdout).unwrap();
    let resumed: Value =
        serde_json::from_str(&sweep("--resume", "corrected").assert_success().stdout).unwrap();
    assert_eq!(report["points"], resumed["points"]);
    assert!(sweep("--resume", "mistaken").expect_failure(2).contains("another command"));

    let run = &report["points"][0]["runs"][0];
    assert!(run["phases_ms"]["commit"].is_number() && run["read_gap_ms"].is_null(), "{run:#}");
    let directory = Path::new(report["points"][0]["report"].as_str().unwrap()).parent().unwrap();
    let csv = fs::read_to_string(directory.join("results.csv")).unwrap();
    assert!(
        csv.starts_with("experiment,system,repeat,verdict,acknowledged,unacknowledged,consumed,"),
        "{csv}"
    );
    let page = out.path().join("compare.html");
    janus("lab compare")
        .argument(directory)
        .argument(directory)
        .argument("--out")
        .argument(&page)
        .run_successfully();
    let page = fs::read_to_string(page).unwrap();
    assert!(page.contains("Failover phases") && page.contains(r#""client \u003cb>orders"#));
}

#[test]
fn a_command_without_the_separator_is_told_where_it_belongs() {
    for words in ["lab run leader-kill python app.py", "lab test python app.py"] {
        assert!(janus(words).run().expect_failure(2).contains("-- python"), "{words}");
    }
}

#[test]
#[ignore = "timed"]
fn timed_the_proxy_passes_ten_thousand_records_per_second_on_half_a_core() {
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
