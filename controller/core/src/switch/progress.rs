//! The shared state of the current or most recent mode switch.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use metadata::switch::CopyConfirmation;
use metadata::{BrokerId, ModeRecord, StoreLocation};
use tokio::sync::watch;
use util::locks;

/// A step of a mode switch. `janus lab` matches the log messages to kill servers at a given step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SwitchPhase {
    Planned,
    Copying,
    Copied,
    Frozen,
    Left,
    Serving,
}

impl SwitchPhase {
    /// Logs that a mode switch has reached this step. `generation` numbers its target store.
    pub(crate) fn log_reached(self, generation: u32, target: &StoreLocation) {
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
        let to = Some(target.mode().to_string());
        recorder::record(recorder::Event::SwitchStep { generation, step, to });
    }
}

/// The progress of a switch, shared by the driver, the gRPC service and the copy task.
#[derive(Debug, Default)]
pub struct SwitchProgress {
    state: watch::Sender<SwitchReadiness>,
    report: Mutex<SwitchStatus>,
}

/// The mode switch state from which the active controller decides when to commit the switch.
#[derive(Clone, Debug, Default)]
pub(crate) struct SwitchReadiness {
    /// The latest confirmation from the target store's leader of how far it has copied the
    /// metadata.
    pub(crate) confirmed: Option<CopyConfirmation>,
    pub(crate) prepared: BrokerReadiness,
    pub(crate) leaving: SwitchCommitState,
}

/// Which brokers are ready for a mode switch, and so would not be fenced if it completed now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum BrokerReadiness {
    /// Readiness is unknown, because this controller has not opened the target store yet.
    #[default]
    Unknown,
    /// All brokers are ready, because the target store does not require broker znodes.
    All,
    /// Only these brokers are ready: they have an ephemeral znode in the target ensemble.
    Only(BTreeSet<BrokerId>),
}

/// Whether this controller has written the record that commits a mode switch to the source store.
#[derive(Clone, Debug, Default)]
pub(crate) enum SwitchCommitState {
    #[default]
    No,
    /// The record that commits the mode switch is being written, and the outcome is not known yet.
    Unknown,
    /// The mode switch was committed in the source store with this record.
    Left(ModeRecord),
}

/// The status of a switch, for operators.
#[derive(Clone, Debug, Default)]
pub(crate) struct SwitchStatus {
    pub(crate) records_copied: u64,
    pub(crate) problem: String,
    /// The generation (sequence number) of the metadata store that this controller has just
    /// switched to. It is cleared by the first response to a command, which marks the end of the
    /// pause in metadata changes.
    taken_over: Option<u32>,
    /// The new store's generation (sequence number), and how long the last mode switch paused
    /// metadata changes, in milliseconds. Set only on the controller that completed the switch.
    pub(crate) freeze: Option<(u32, i64)>,
    /// The number of requests that were queued when this controller committed the switch.
    pub(crate) queued: usize,
}

impl SwitchProgress {
    pub(crate) fn subscribe(&self) -> watch::Receiver<SwitchReadiness> {
        self.state.subscribe()
    }

    pub(crate) fn record_confirmation(&self, confirmed: CopyConfirmation) {
        self.state.send_modify(|state| state.confirmed = Some(confirmed));
    }

    pub(crate) fn set_broker_readiness(&self, prepared: BrokerReadiness) {
        self.state.send_if_modified(|state| {
            std::mem::replace(&mut state.prepared, prepared.clone()) != prepared
        });
    }

    pub(crate) fn set_commit_state(&self, leaving: SwitchCommitState) {
        self.state.send_modify(|state| state.leaving = leaving);
    }

    /// Returns the record with which this controller committed a mode switch, if it did. Waits if
    /// that record is still being written.
    pub(crate) async fn wait_for_switch_commit_outcome(&self) -> Option<ModeRecord> {
        let mut state = self.subscribe();
        let known =
            state.wait_for(|state| !matches!(state.leaving, SwitchCommitState::Unknown)).await;
        match &known.ok()?.leaving {
            SwitchCommitState::Left(mode) => Some(mode.clone()),
            SwitchCommitState::No | SwitchCommitState::Unknown => None,
        }
    }

    pub(crate) fn lock_status(&self) -> MutexGuard<'_, SwitchStatus> {
        locks::lock(&self.report)
    }

    /// Records that this controller has started serving from the target store of a mode switch. The
    /// next response to a command marks the end of the pause in metadata changes.
    pub(crate) fn record_takeover(&self, generation: u32) {
        self.lock_status().taken_over = Some(generation);
    }

    /// Call on every response to a command. On the first one after a mode switch, logs and records
    /// how long the switch paused metadata changes.
    pub(crate) fn record_freeze_end_on_response(&self, mode: Option<&ModeRecord>, unix_ms: i64) {
        let mut report = self.lock_status();
        if let Some(mode) = mode.filter(|mode| report.taken_over == Some(mode.generation)) {
            let frozen_ms = (unix_ms - mode.left_at_ms).max(0);
            tracing::info!("The mode switch paused metadata changes for {frozen_ms} ms");
            report.taken_over = None;
            report.freeze = Some((mode.generation, frozen_ms));
        }
    }

    /// Records what blocks the switch, and logs it if it has changed.
    pub(crate) fn report_problem(&self, problem: String) {
        let mut report = self.lock_status();
        if report.problem != problem {
            tracing::warn!("The mode switch is blocked: {problem}");
            report.problem = problem;
        }
    }
}
