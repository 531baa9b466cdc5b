//! The shared state of the current or most recent mode switch.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use metadata::switch::Confirmation;
use metadata::{BrokerId, ModeRecord};
use tokio::sync::watch;

/// A step of a mode switch. `janus lab` matches the log messages to kill servers at a given step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Planned,
    Copying,
    Copied,
    Frozen,
    Left,
    Serving,
}

impl Step {
    /// Logs that the switch to `generation` has reached this step.
    pub(crate) fn reached(self, generation: u32) {
        let what = match self {
            Self::Planned => "planned: every controller opens the target store",
            Self::Copying => {
                "copying: the leader of the target store replicates from the active controller"
            }
            Self::Copied => "copied: the target store has caught up for the first time",
            Self::Frozen => "frozen: metadata changes are paused until the copy is complete",
            Self::Left => "left: the source store accepts no more writes",
            Self::Serving => "serving: the copy is complete",
        };
        tracing::info!("Switch to generation {generation}, {what}");
        let step = format!("{self:?}").to_lowercase();
        recorder::record(recorder::Event::SwitchStep { generation, step });
    }
}

/// The progress of a switch, shared by the driver, the gRPC service and the copy task.
#[derive(Debug, Default)]
pub struct Progress {
    state: watch::Sender<State>,
    report: Mutex<Report>,
}

/// The part of the progress that the active controller acts on.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The latest confirmation from the target store's leader of how far it has copied the
    /// metadata.
    pub(crate) confirmed: Option<Confirmation>,
    pub(crate) prepared: Prepared,
    pub(crate) leaving: Leaving,
}

/// The brokers that would stay alive if the target store served now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Prepared {
    /// This controller has not opened the target yet.
    #[default]
    Unknown,
    /// The target has no broker leases, so all brokers are ready.
    All,
    /// Only these brokers hold a lease in the target.
    Only(BTreeSet<BrokerId>),
}

/// Whether this controller has written the record that commits a mode switch to the source store.
#[derive(Clone, Debug, Default)]
pub(crate) enum Leaving {
    #[default]
    No,
    /// The commit is in flight.
    Unknown,
    /// The record is committed.
    Left(ModeRecord),
}

/// The status of a switch, for operators.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) records_copied: u64,
    pub(crate) problem: String,
    /// The generation of the store that this controller has just activated. It is cleared at the
    /// first response to a command.
    taken_over: Option<u32>,
    /// The generation of the last switch and how long it paused metadata changes, in milliseconds,
    /// if this controller activated the target store.
    pub(crate) freeze: Option<(u32, i64)>,
    /// The number of requests that were queued when this controller committed the switch.
    pub(crate) queued: usize,
}

impl Progress {
    pub(crate) fn subscribe(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    pub(crate) fn confirm(&self, confirmed: Confirmation) {
        self.state.send_modify(|state| state.confirmed = Some(confirmed));
    }

    pub(crate) fn set_prepared(&self, prepared: Prepared) {
        self.state.send_if_modified(|state| {
            std::mem::replace(&mut state.prepared, prepared.clone()) != prepared
        });
    }

    pub(crate) fn set_leaving(&self, leaving: Leaving) {
        self.state.send_modify(|state| state.leaving = leaving);
    }

    /// Returns the record that commits the switch if this controller wrote one, first waiting for
    /// the outcome if that write is in flight.
    pub(crate) async fn left(&self) -> Option<ModeRecord> {
        let mut state = self.subscribe();
        let known = state.wait_for(|state| !matches!(state.leaving, Leaving::Unknown)).await;
        match &known.ok()?.leaving {
            Leaving::Left(mode) => Some(mode.clone()),
            Leaving::No | Leaving::Unknown => None,
        }
    }

    pub(crate) fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this controller has activated the target store. Its next response ends the
    /// measured pause in metadata changes.
    pub(crate) fn take_over(&self, generation: u32) {
        self.report().taken_over = Some(generation);
    }

    /// Records a response to a command. The first one after a switch ends the measured pause in
    /// metadata changes.
    pub(crate) fn record_response(&self, mode: Option<&ModeRecord>, unix_ms: i64) {
        let mut report = self.report();
        if let Some(mode) = mode.filter(|mode| report.taken_over == Some(mode.generation)) {
            let frozen_ms = (unix_ms - mode.left_at_ms).max(0);
            tracing::info!("The mode switch paused metadata changes for {frozen_ms} ms");
            report.taken_over = None;
            report.freeze = Some((mode.generation, frozen_ms));
        }
    }

    /// Records what blocks the switch, and logs it if it has changed.
    pub(crate) fn report_problem(&self, problem: String) {
        let mut report = self.report();
        if report.problem != problem {
            tracing::warn!("The mode switch is blocked: {problem}");
            report.problem = problem;
        }
    }
}
