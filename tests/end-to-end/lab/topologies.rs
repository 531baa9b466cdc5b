//! Tests `janus lab` with regions, link faults inside the ZooKeeper ensemble, and clock skew.

use serde_json::Value;
use tests::{janus, print_uncaptured};

use crate::lab::applications::run_lab_expecting;
use crate::lab::explanations::is_explained;

const ALL_SYSTEMS: &str =
    "--repeats 1 --mode both --beside kafka-4.3,kafka-3.9 --set load.members=0";

#[test]
fn an_isolated_zookeeper_leader_is_replaced() {
    let (runs, _) = run_lab_expecting(
        "pass",
        "quorum-leader-cut --mode zookeeper --repeats 1 --set load.members=0",
        &[],
    );
    assert!(runs[0]["elections"]["zookeeper_leaders"][1].is_number(), "{:#}", runs[0]);
    let steps = runs[0]["critical_path"]["steps"].to_string();
    assert!(
        is_explained(&runs[0])
            && steps.contains("leader of the ensemble")
            && steps.contains("syncLimit"),
        "{steps}"
    );
    assert_eq!(steps.contains("was elected"), runs[0]["elections"]["controller"] != 0, "{steps}");
}

#[test]
fn link_latency_delays_writes_and_a_latency_limit_fails_the_run() {
    let words = "clock-skew --repeats 1 --set load.members=0 --set topology.regions=a,b,c \
                 --set topology.delay_ms=20 --set limits.write_p99_ms=39";
    let (runs, _) = run_lab_expecting("fail", words, &[]);
    let (reasons, latency) = (runs[0]["reasons"].as_array().unwrap(), &runs[0]["latency"]);
    assert!(
        reasons.len() == 1 && reasons[0].to_string().contains("p99 latency of writes"),
        "{reasons:?}"
    );
    assert!(latency["write"]["p50_ms"].as_f64() >= Some(40.0), "{latency:#}");
    let error = janus("lab run region-cut --set topology.regions=a,c").run().expect_failure(2);
    assert!(error.contains("the region 'b' is not in topology.regions"), "{error}");
}

#[test]
#[ignore = "timed"]
fn timed_every_link_of_every_system_has_its_configured_latency() {
    for run in run_lab_expecting("pass", &format!("region-cut {ALL_SYSTEMS}"), &[]).0 {
        let links = run["latency"]["links"].as_array().unwrap();
        let ms = |link: &Value, field: &str| link[field].as_f64().unwrap();
        let distant = links.iter().filter(|it| ms(it, "configured_ms") == 80.0);
        let distant = Vec::from_iter(distant.map(|it| ms(it, "measured_ms")));
        print_uncaptured(format!("{}: {distant:.1?} ms", run["system_id"]));
        assert!(
            distant.len() >= 6 && distant.iter().all(|it| (70.0..=90.0).contains(it)),
            "{links:#?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn soak_every_system_reads_a_skewed_clock_and_loses_nothing() {
    assert_eq!(run_lab_expecting("pass", &format!("clock-skew {ALL_SYSTEMS}"), &[]).0.len(), 4);
}

#[test]
#[ignore = "slow"]
fn soak_a_leader_kill_during_a_bucket_outage_loses_nothing() {
    let runs = run_lab_expecting("pass", "bucket-outage --repeats 1 --mode both", &[]).0;
    assert_eq!(runs.len(), 2);
}
