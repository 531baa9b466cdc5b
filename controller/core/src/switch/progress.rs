//! What the parts of a controller know of a switch that goes on, and of the last one.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use metadata::switch::Confirmation;
use metadata::{BrokerId, ModeRecord};
use tokio::sync::watch;

/// What a switch has reached. The log says so in words that `janus lab` knows, which kills servers there.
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
    /// Says it of the switch to `generation`.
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
    }
}

/// Shared by the driver, the service, and the leader of the copy.
#[derive(Debug, Default)]
pub struct Progress {
    state: watch::Sender<State>,
    report: Mutex<Report>,
}

/// What the active controller acts upon.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// What the leader of the store that is being prepared said last.
    pub(crate) confirmed: Option<Confirmation>,
    pub(crate) prepared: Prepared,
    pub(crate) leaving: Leaving,
}

/// The brokers that could go on if the store that is being prepared served now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Prepared {
    /// It is not open here yet.
    #[default]
    Unknown,
    /// It does not look at them.
    All,
    /// Those that it sees alive.
    Only(BTreeSet<BrokerId>),
}

/// Whether this controller has left the store that it led.
#[derive(Clone, Debug, Default)]
pub(crate) enum Leaving {
    #[default]
    No,
    /// The record is on its way.
    Unknown,
    /// The store holds it.
    Left(ModeRecord),
}

/// For people.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) records_copied: u64,
    pub(crate) problem: String,
    /// The generation that this controller has begun, until it answers the first command.
    taken_over: Option<u32>,
    /// Of the last switch, if the new side is here: its generation, and how long nobody decided.
    pub(crate) freeze: Option<(u32, i64)>,
    /// Commands that waited when this controller left.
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

    /// The record with which this controller has left its store, once it is known whether it has.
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

    /// This controller has let its copy serve. The next answer ends the time in which nobody decided.
    pub(crate) fn take_over(&self, generation: u32) {
        self.report().taken_over = Some(generation);
    }

    /// A command has been answered.
    pub(crate) fn note_answer(&self, mode: Option<&ModeRecord>, unix_ms: i64) {
        let mut report = self.report();
        if let Some(mode) = mode.filter(|mode| report.taken_over == Some(mode.generation)) {
            let frozen_ms = (unix_ms - mode.left_at_ms).max(0);
            tracing::info!("The mode switch paused metadata changes for {frozen_ms} ms");
            report.taken_over = None;
            report.freeze = Some((mode.generation, frozen_ms));
        }
    }

    /// Says what a switch waits for; in the log, too, unless it was said before.
    pub(crate) fn object(&self, problem: String) {
        let mut report = self.report();
        if report.problem != problem {
            tracing::warn!("The mode switch is blocked: {problem}");
            report.problem = problem;
        }
    }
}
