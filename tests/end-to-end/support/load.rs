//! Produces and consumes during a test, and verifies the recorded operations afterwards.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

use admin_client::Bootstrap;
use history::VerdictKind;
use lab::load::{LoadOptions, LoadReport, RunningWorkload};
use tests::{Cluster, eventually, print_uncaptured};
use tokio::runtime::Runtime;

/// The number of acknowledgements which show that the load flows.
const FLOW_RECORDS: u64 = 500;
/// The unacknowledged records per partition. It lets a load adapt to the machine's speed.
const WINDOW: usize = 500;

/// Runs a load on the topic `orders` during `test`, and verifies its writes and reads.
pub(crate) fn under_load(cluster: &Cluster, test: impl FnOnce(&RunningWorkload)) -> LoadReport {
    under_custom_load(|options| options, cluster, test)
}

/// Like [`under_load`], with modified load options.
pub(crate) fn under_custom_load(
    kind: impl FnOnce(LoadOptions) -> LoadOptions,
    cluster: &Cluster,
    test: impl FnOnce(&RunningWorkload),
) -> LoadReport {
    run_under_load(
        kind(LoadOptions::new(&Bootstrap::plaintext(&cluster.bootstrap), "orders")),
        test,
    )
}

/// Runs a load during `test`, and verifies its writes and reads.
pub(crate) fn run_under_load(
    options: LoadOptions,
    test: impl FnOnce(&RunningWorkload),
) -> LoadReport {
    let runtime = Runtime::new().unwrap();
    let load = runtime
        .block_on(RunningWorkload::start(LoadOptions { window: Some(WINDOW), ..options }))
        .unwrap();
    // Wait for the first writes, so that connection setup is not measured as an outage.
    wait_for_acknowledgements(&load);
    if let Err(failure) = catch_unwind(AssertUnwindSafe(|| test(&load))) {
        // Shut the runtime down in the background after a test failure. Dropping it would block on
        // consumers that are never stopped.
        runtime.shutdown_background();
        resume_unwind(failure);
    }
    let report = runtime.block_on(load.stop_and_check()).unwrap();
    print_stalls_and_verdict(&report);
    report
}

/// Waits until records are acknowledged again, so that the next fault hits a steady load.
pub(crate) fn wait_for_acknowledgements(load: &RunningWorkload) {
    let start = Instant::now();
    eventually("all partitions acknowledge", || load.all_partitions_acked_in_phase().then_some(()));
    let before = load.acknowledged_count();
    eventually("the load flows", || {
        (load.acknowledged_count() > before + FLOW_RECORDS).then_some(())
    });
    // The delay of an earlier record would be attributed to the next fault.
    eventually("no earlier record is pending", || {
        (u128::from(load.oldest_unacked_age_ms()) <= start.elapsed().as_millis()).then_some(())
    });
}

fn print_stalls_and_verdict(gaps: &LoadReport) {
    print_uncaptured(format!("  {:<28}{:>10}{:>10}", "", "write gap", "read gap"));
    for (write, read) in gaps.write_gaps.iter().zip(&gaps.read_gaps) {
        let recovered = if write.recovered && read.recovered { "" } else { " (not recovered)" };
        print_uncaptured(format!(
            "  {:<28}{:>7} ms{:>7} ms{recovered}",
            write.name, write.gap_ms, read.gap_ms
        ));
    }
    print_uncaptured(format!("  {}", gaps.verdict.to_string().trim_end()));
}

pub(crate) fn assert_no_violations(report: &LoadReport) {
    let verdict = &report.verdict;
    let counts = (verdict.lost.count, verdict.duplicated.count, verdict.reordered.count);
    assert_eq!(counts, (0, 0, 0), "lost, duplicated, reordered: {verdict}");
    assert_eq!(verdict.verdict, VerdictKind::Pass, "{verdict} {:?}", report.remarks);
    let remarks = [&report.stopped[..], &report.remarks].concat();
    assert!(remarks.is_empty(), "{remarks:?}");
}
