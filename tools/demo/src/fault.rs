//! Injects caller-supplied faults during a demo run. Each fault has a name, a start time and an
//! action.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lab::publisher::{RunClock, SharedStallTracker};
use tokio::sync::mpsc;
use util::locks::lock;

/// A fault's action. It returns a description, such as `killed broker 2, pid 4711`.
pub type FaultFuture = Pin<Box<dyn Future<Output = anyhow::Result<String>> + Send>>;

/// A fault to inject at a scheduled time during a demo run.
pub struct ScheduledFault {
    /// The fault's name in the demo's final report.
    pub name: String,
    /// The start time, in seconds since the run started.
    pub at_second: f64,
    /// The function that injects the fault. Once started, it runs to completion even if the demo
    /// run ends.
    pub run: Box<dyn FnOnce() -> FaultFuture + Send>,
}

/// The result of a fault.
#[derive(Debug, Clone)]
pub(crate) struct FaultOutcome {
    pub name: String,
    pub at_second: f64,
    /// False if the run ended before the fault was due.
    pub begun: bool,
    /// A description of what the fault did, or the error if it could not be injected.
    pub result: Result<String, String>,
}

/// Progress events of the faults of a run.
#[derive(Debug, Clone)]
pub(crate) enum FaultEvent {
    Begins { name: String, at_second: f64 },
    Ends(FaultOutcome),
}

/// How often the stop flag is checked while waiting for the next fault.
const STOP_CHECK: Duration = Duration::from_millis(100);

/// Injects the faults at their scheduled times. Records each fault's start in `gaps`, the write
/// stall tracker, so that a stall is attributed to the fault that preceded it.
///
/// Faults that are not yet due when the run ends are skipped.
pub(crate) async fn run_faults(
    mut faults: Vec<ScheduledFault>,
    clock: RunClock,
    opened_us: u64,
    gaps: SharedStallTracker,
    stop: Arc<AtomicBool>,
    fault_events: mpsc::Sender<FaultEvent>,
) -> Vec<FaultOutcome> {
    faults.sort_by(|a, b| a.at_second.total_cmp(&b.at_second));
    let mut outcomes = Vec::new();
    for fault in faults {
        let due_us = opened_us + (fault.at_second.max(0.0) * 1e6) as u64;
        while clock.now_us() < due_us && !stop.load(Ordering::Relaxed) {
            let left = Duration::from_micros(due_us.saturating_sub(clock.now_us()));
            tokio::time::sleep(left.min(STOP_CHECK)).await;
        }
        if stop.load(Ordering::Relaxed) {
            let result = Err("the demo ended before the fault was due".to_owned());
            outcomes.push(FaultOutcome {
                name: fault.name,
                at_second: fault.at_second,
                begun: false,
                result,
            });
            continue;
        }
        let now_us = clock.now_us();
        let at_second = (now_us - opened_us) as f64 / 1e6;
        lock(&gaps).start_phase(&fault.name, now_us);
        // Ignore a closed progress channel: the fault must still be injected.
        let _ = fault_events.send(FaultEvent::Begins { name: fault.name.clone(), at_second }).await;
        let result = (fault.run)().await.map_err(|error| format!("{error:#}"));
        let outcome = FaultOutcome { name: fault.name, at_second, begun: true, result };
        let _ = fault_events.send(FaultEvent::Ends(outcome.clone())).await;
        outcomes.push(outcome);
    }
    outcomes
}
