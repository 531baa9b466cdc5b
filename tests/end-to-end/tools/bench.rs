//! `janus bench` produces machine-readable results and cleans up after itself.

use std::time::Duration;

use serde_json::Value;
use tests::{Mode, janus};

#[test]
#[ignore = "timed"]
fn timed_the_disk_hang_and_growth_benchmarks_report_results() {
    let scenarios = "catch-up flush after-bulk-load hang growth neighbor wide-fetch";
    let text = janus(&format!("bench run {scenarios} --quick --peer none -o json"))
        .timeout(Duration::from_secs(600))
        .run_successfully();
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(report["failures"], serde_json::json!([]));
    let rows = report["rows"].as_array().unwrap();
    let measured = rows.iter().filter(|row| row["janus"][0].is_f64());
    let names: std::collections::BTreeSet<_> =
        measured.map(|row| row["scenario"].as_str()).collect();
    assert_eq!(names.len(), 11, "{names:?}");
}

#[test]
fn a_quick_run_measures_and_leaves_nothing_behind() {
    let temporary = tempfile::tempdir().unwrap();
    for mode in Mode::of_this_test() {
        let words =
            "bench run cold-start requests replay-catch-up --quick --peer none -o json --mode";
        let text = janus(words)
            .split_args(&mode.to_string())
            .env("TMPDIR", temporary.path().to_str().unwrap())
            .run_successfully();
        let report: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(report["verdict"], "none", "a quick run judges nothing: {report}");
        assert_eq!(report["failures"], serde_json::json!([]));
        let rows = report["rows"].as_array().unwrap();
        for (scenario, metric) in [
            ("cold-start", "to the first acknowledged record"),
            ("cold-start", "memory without work"),
            ("requests", "requests"),
            ("replay-catch-up", "throughput"),
        ] {
            let row =
                rows.iter().find(|row| row["scenario"] == scenario && row["metric"] == metric);
            let figure = row.and_then(|row| row["janus"][0].as_f64());
            assert!(figure.is_some_and(|figure| figure > 0.0), "{scenario} {metric}: {row:?}");
        }
        let settings = report["settings"].to_string();
        for absent in ["flush", "janus.fetch", "secret"] {
            assert!(!settings.contains(absent), "{settings}");
        }
        let left: Vec<_> = std::fs::read_dir(temporary.path()).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}
