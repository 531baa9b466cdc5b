//! Tests `janus lab` with a standby cluster.

use crate::lab::applications::run_lab_expecting;

#[test]
fn clients_move_to_the_standby_and_the_records_that_were_not_copied_are_reported() {
    let words =
        "site-loss --mode both --repeats 1 --set load.partitions=3 --set cluster.controllers=1";
    let (runs, _) = run_lab_expecting("pass", words, &[]);
    assert_eq!(runs.len(), 2);
    for run in runs {
        let (lost, acknowledged) = (run["checks"]["lost"].as_u64(), run["acknowledged"].as_u64());
        assert!(lost < acknowledged.map(|it| it / 2), "{run:#}");
        assert!(run["outage_ms"].as_f64() > Some(0.0), "{run:#}");
        assert!(run["critical_path"].is_null(), "{run:#}");
    }
}
