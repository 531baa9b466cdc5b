//! Tests that reports can be built from result files of the first release, which lack newer fields.

use std::fs;

use serde_json::{Value, json};

use super::*;
use crate::experiment::{Experiment, Sweep};
use crate::run::results::RepeatResult;
use crate::run::{HostInfo, LabRunCommand, ReportedClusterSetup, RunOptions, TestConditions};
use history::VerdictKind;

const MARKUP: &str = "=Kafka <img src=x onerror=alert(1)> </script><!-- \"&\u{1b}";
const EXPERIMENT: &str = "about = '<img src=y>'\n[[fault]]\nat_s = 1\nkill = 'all'\nfor_s = 1";

fn stored_result_json(verdict: &str, read_back: bool) -> Value {
    let checks =
        ["unknown", "lost", "duplicated", "reordered", "phantom", "inconsistent", "skipped"];
    let checks = checks.into_iter().chain(["committed_back", "two_leaders", "replicas_differ"]);
    json!({
        "system": "staging", "name": MARKUP, "mode": null, "repeat": 1, "seed": 7,
        "verdict": verdict, "reasons": [MARKUP], "acknowledged": 1, "read_back": read_back,
        "checks": Value::from_iter(checks.map(|name| (name, 0))),
        "gaps": { "write_ms": 40.0, "read_ms": 41.0, "admin_ms": 9.0, "complete_ms": 100.0 },
        "before_ms": 1.0,
        "phases_ms": { "detect": 1.0, "commit": 2.0, "first_ack": 36.0 },
        "faults": [{ "what": MARKUP, "servers": [], "at_s": 0.0, "until_s": 1.0 }],
        "partitions": [{ "id": 0, "led": true, "gap_ms": 40.0 }],
        "timeline": { "from_s": -1.0, "step_s": 1.0, "acked_per_s": [1, 0], "latency_max_ms": [1.0, null] },
        "close_up": { "from_ms": -20.0, "to_ms": 80.0, "partitions": [{ "id": 0, "led": true, "acks_ms": [40.0] }] },
        "judge": { "removed": { "partition": 0, "offset": 0 }, "reported": [], "noticed": true },
        "cost": { "cpu_s": 1.0, "memory_mb": 50.0, "written_mb": 1.0, "seconds": 3.0 },
        "offending": [], "events": [{ "at_s": 0.0, "text": MARKUP }],
    })
}

/// Saves one repeat's result, reloads it as `--resume` does, and writes the report.
fn save_and_write_report(
    directory: &Path,
    stored: &Value,
    change: impl FnOnce(&mut RepeatResult),
) -> Report {
    let experiment = Experiment::parse("mine", EXPERIMENT).unwrap();
    let options = json!({ "experiment": "mine", "seed": 7, "timeouts": "responsive" });
    let options: RunOptions = serde_json::from_value(options).unwrap();
    let folder = RunDirectory::create_or_resume(directory, false, EXPERIMENT, &options).unwrap();
    write_json(&directory.join("cycles/staging-001.json"), stored).unwrap();
    let mut cycle = folder.load_result("staging", 1).unwrap().unwrap();
    change(&mut cycle);
    let invocation = LabRunCommand { beside: vec![MARKUP.into()], ..LabRunCommand::default() };
    let plan = RunPlan {
        experiment,
        systems: Vec::new(),
        repeats: vec![1],
        folder,
        limits_only_janus: false,
        runs_partially: true,
        invocation,
    };
    let left_out = (cycle.verdict != VerdictKind::Pass).then(|| (MARKUP.into(), MARKUP.into()));
    let results = RunResults {
        began: jiff::ZonedDateTime::now(),
        took: Default::default(),
        host: HostInfo::default(),
        cycles: vec![cycle],
        left_out: left_out.into_iter().collect(),
        interrupted: false,
    };
    write(&plan, &results).unwrap()
}

fn read_file(directory: &Path, name: &str) -> String {
    fs::read_to_string(directory.join(name)).unwrap()
}

#[test]
fn names_are_escaped_in_every_report_file() {
    for verdict in ["pass", "fail"] {
        let directory = tempfile::tempdir().unwrap();
        let (run, all) = (directory.path().join("run"), directory.path());
        let report = save_and_write_report(&run, &stored_result_json(verdict, true), |it| {
            it.outage_ms = Some(40.0)
        });
        let sweep = Sweep { setting: MARKUP.into(), values: vec![MARKUP.into()], plot: Vec::new() };
        let experiment = Experiment::parse("mine", EXPERIMENT).unwrap();
        let page = all.join("report.html");
        write_sweep(&SweepReport::new(&experiment, &sweep, vec![report], page, MARKUP.into()))
            .unwrap();
        for name in ["run/report.html", "run/junit.xml", "report.html", "junit.xml", "outage.svg"] {
            let text = read_file(all, name);
            assert!(text.contains("&lt;img src=x"), "{name} does not show the name");
            assert!(!text.contains("<img") && !text.contains("<!--"), "markup in {name}");
            assert!(name.ends_with(".html") || !text.contains('\u{1b}'), "{name} is not XML");
        }
        let csv = read_file(all, "results.csv");
        assert!(csv.contains("'=Kafka") && !csv.contains(",=") && !csv.contains(",\"="), "{csv}");
    }
}

#[test]
fn without_a_final_read_counts_show_as_unknown_but_stay_numeric_in_json() {
    let directory = tempfile::tempdir().unwrap();
    let report =
        save_and_write_report(directory.path(), &stored_result_json("unknown", false), |_| {});
    let run = json!(report.runs[0]);
    assert!(run["lost"] == 0 && run["unobserved"].as_array().unwrap().contains(&json!("lost")));
    let page = read_file(directory.path(), "report.html");
    assert!(page.contains("missing at the end</small></th><td class=\"r\">unknown<"), "{page}");
    assert!(page.contains("topology and topic settings unknown"));
    let csv = read_file(directory.path(), "results.csv");
    assert!(csv.contains(",verdict,acknowledged,lost,") && csv.contains(",unknown,1,,"), "{csv}");
    let junit = read_file(directory.path(), "junit.xml");
    assert!(junit.contains("tests=\"2\" failures=\"0\" errors=\"1\" skipped=\"1\""), "{junit}");
}

#[test]
fn the_page_shows_what_the_cluster_reported() {
    let directory = tempfile::tempdir().unwrap();
    save_and_write_report(directory.path(), &stored_result_json("pass", true), |cycle| {
        let topic_config = [("min.insync.replicas".to_owned(), "1".to_owned())].into();
        let one = Some(1);
        cycle.setup = ReportedClusterSetup {
            brokers: one,
            partitions: one,
            replication_factor: one,
            topic_config,
            ..ReportedClusterSetup::default()
        };
    });
    let page = read_file(directory.path(), "report.html");
    for expected in [
        "1 broker, an unknown number of controllers",
        "1 partition, replication factor 1, <code>min.insync.replicas=1</code>",
        "<code>unclean.leader.election.enable</code> unknown",
        "1 of 1 repeat passed: 1 acknowledged record,",
    ] {
        assert!(page.contains(expected), "{expected} is missing");
    }
}

#[test]
fn a_report_from_an_older_release_can_be_compared() {
    let directory = tempfile::tempdir().unwrap();
    let run = directory.path().join("run");
    let mut stored = json!(save_and_write_report(&run, &stored_result_json("fail", false), |_| {}));
    let later =
        ["unobserved", "outage_ms", "setup", "session_ms", "commands", "command", "left_out"];
    for pointer in ["", "/runs/0", "/systems/0"] {
        let object = stored.pointer_mut(pointer).unwrap().as_object_mut().unwrap();
        object.retain(|key, _| !later.contains(&key.as_str()) && key != "limits_only_janus");
    }
    write_json(&run.join("report.json"), &stored).unwrap();
    let both = write_comparison_page(&run, &run, &directory.path().join("both.html")).unwrap();
    assert_eq!(both.verdict, VerdictKind::Fail);
    assert!(both.systems.iter().all(|system| system.unobserved.if_complete("lost", 0).is_none()));
}

#[test]
fn a_sweep_plots_no_inconclusive_repeat_and_does_not_pass_with_a_value_missing() {
    let directory = tempfile::tempdir().unwrap();
    let experiment = Experiment::parse("mine", EXPERIMENT).unwrap();
    let reports = ["pass", "unknown"].map(|verdict| {
        let stored = stored_result_json(verdict, true);
        save_and_write_report(&directory.path().join(verdict), &stored, |it| {
            it.outage_ms = Some(40.0)
        })
    });
    let of = |reports: &[Report]| {
        let sweep = Sweep::parse("load.rate=1,2").unwrap();
        SweepReport::new(&experiment, &sweep, reports.to_vec(), "page".into(), String::new())
    };
    assert_eq!(of(&reports).plots[0].series[0].medians, [Some(40.0), None]);
    assert_eq!(of(&reports[..1]).verdict, VerdictKind::Unknown);
}

#[test]
fn a_comparison_lists_the_conditions_that_differ() {
    let directory = tempfile::tempdir().unwrap();
    let [one, other] = ["killed", "paused"].map(|fault| {
        let run = directory.path().join(fault);
        let conditions = TestConditions { faults: vec![fault.into()], ..TestConditions::default() };
        save_and_write_report(&run, &stored_result_json("pass", true), |it| {
            it.conditions = Some(conditions)
        });
        run
    });
    let page = directory.path().join("both.html");
    assert_eq!(write_comparison_page(&one, &one, &page).unwrap().differences, []);
    let expected = json!([{ "condition": "Faults", "values": ["killed", "paused"] }]);
    assert_eq!(json!(write_comparison_page(&one, &other, &page).unwrap().differences), expected);
    assert!(read_file(directory.path(), "both.html").contains("ran under different conditions"));
}
