//! A critical path: consecutive steps that together cover an outage.

use serde::{Deserialize, Serialize};

use crate::recording::{CLOCK_ERROR_US, RecordedEvent, events_between};

/// A stage of an outage, such as failure detection or controller election, to which a client's
/// waiting time is attributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutagePhase {
    Downtime,
    Detect,
    Elect,
    Load,
    Decide,
    Commit,
    Publish,
    IsrRecovery,
    Client,
    Replicate,
    Unexplained,
}

impl OutagePhase {
    pub const ALL: [Self; 11] = [
        Self::Downtime,
        Self::Detect,
        Self::Elect,
        Self::Load,
        Self::Decide,
        Self::Commit,
        Self::Publish,
        Self::IsrRecovery,
        Self::Client,
        Self::Replicate,
        Self::Unexplained,
    ];

    pub fn name_and_explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::Downtime => ("Downtime", "until a required server was back"),
            Self::Detect => ("Detect", "until the failure was detected"),
            Self::Elect => ("Elect", "until a controller was elected"),
            Self::Load => ("Load", "until it had loaded the metadata"),
            Self::Decide => ("Decide", "until it had chosen the change"),
            Self::Commit => ("Commit", "until the change was committed"),
            Self::Publish => ("Publish", "until the broker had applied it"),
            Self::IsrRecovery => ("ISR recovery", "until enough replicas caught up"),
            Self::Client => ("Client", "until a request reached the broker"),
            Self::Replicate => ("Replicate", "until the ISR had the records"),
            Self::Unexplained => ("Unexplained", "no event accounts for this time"),
        }
    }
}

/// An interval after a fault in which a client's requests made no progress.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    /// When the fault was injected.
    pub fault_us: u64,
    /// When the client's stall began. At a low send rate, the client may send its first blocked
    /// request only after the failover.
    pub from_us: u64,
    pub to_us: u64,
}

impl Outage {
    /// The events between the fault and the end of the outage, allowing for clock error.
    pub(crate) fn select_events(self, events: &[RecordedEvent]) -> &[RecordedEvent] {
        events_between(
            events,
            self.fault_us.saturating_sub(CLOCK_ERROR_US),
            self.to_us + CLOCK_ERROR_US,
        )
    }
}

/// One interval of a critical path, which ends at an event. Times are relative to the fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CriticalPathStep {
    pub phase: OutagePhase,
    pub from_us: u64,
    pub to_us: u64,
    /// Where the event happened, such as `broker 2` or `client`.
    pub server: String,
    /// A description of the event that ended the step.
    pub event: String,
    /// The config keys, such as timeouts, that limit how long this step of the outage can take.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
}

/// The consecutive steps that determined an outage's duration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CriticalPathSteps {
    pub steps: Vec<CriticalPathStep>,
}

impl CriticalPathSteps {
    pub fn phase_us(&self, phase: OutagePhase) -> u64 {
        self.steps_in(phase).map(CriticalPathStep::length_us).sum()
    }

    pub fn steps_in(&self, phase: OutagePhase) -> impl Iterator<Item = &CriticalPathStep> {
        self.steps.iter().filter(move |it| it.phase == phase)
    }

    pub fn total_us(&self) -> u64 {
        self.steps.iter().map(CriticalPathStep::length_us).sum()
    }
}

impl CriticalPathStep {
    pub fn length_us(&self) -> u64 {
        self.to_us - self.from_us
    }
}

/// Builds an outage's critical path by appending steps in causal order.
pub(crate) struct CriticalPathBuilder {
    outage: Outage,
    now_us: u64,
    steps: Vec<CriticalPathStep>,
}

impl CriticalPathBuilder {
    pub(crate) fn new(outage: Outage) -> Self {
        let outage = Outage { fault_us: outage.fault_us.min(outage.to_us), ..outage };
        Self { outage, now_us: outage.fault_us, steps: Vec::new() }
    }

    /// Extends the critical path up to the event `end`, and attributes that time to `phase`.
    pub(crate) fn extend_to_event(
        &mut self,
        phase: OutagePhase,
        end: &RecordedEvent,
        settings: &[&str],
    ) {
        self.add_step(phase, end.at_us, &end.server, &end.event, settings);
    }

    /// Appends a step that ends at `at_us` to the outage's critical path. Ignores a step that ended
    /// before the previous one, because it ran in parallel and delayed nothing.
    pub(crate) fn add_step(
        &mut self,
        phase: OutagePhase,
        at_us: u64,
        server: &dyn ToString,
        event: &dyn ToString,
        settings: &[&str],
    ) {
        let (server, event) = (server.to_string(), event.to_string());
        let to_us = at_us.clamp(self.now_us, self.outage.to_us);
        let is_listed = || self.steps.iter().any(|it| it.server == server && it.event == event);
        if at_us + CLOCK_ERROR_US < self.now_us || to_us == self.now_us && is_listed() {
            return;
        }
        self.steps.push(CriticalPathStep {
            phase,
            from_us: self.now_us - self.outage.fault_us,
            to_us: to_us - self.outage.fault_us,
            server,
            event,
            settings: settings.iter().map(|it| (*it).to_owned()).collect(),
        });
        self.now_us = to_us;
    }

    /// Whether the critical path so far ends within `from_us..to_us`, allowing for clock error.
    pub(crate) fn ends_within(&self, from_us: u64, to_us: u64) -> bool {
        (from_us.saturating_sub(CLOCK_ERROR_US)..to_us).contains(&self.now_us)
    }

    /// If the critical path has no steps yet, makes it start when the client's stall began instead
    /// of when the fault was injected. No recorded event then connects the stall to the fault.
    pub(crate) fn start_at_stall_if_empty(&mut self) {
        if self.steps.is_empty() {
            self.now_us = self.outage.from_us.clamp(self.now_us, self.outage.to_us);
        }
    }

    /// Completes the critical path. The time from the last server event until the client's request
    /// succeeded is attributed to `Unexplained`, because no server observes it.
    pub(crate) fn finish(mut self) -> CriticalPathSteps {
        self.start_at_stall_if_empty();
        self.add_step(
            OutagePhase::Unexplained,
            self.outage.to_us,
            &"client",
            &"made progress again",
            &[],
        );
        CriticalPathSteps { steps: self.steps }
    }
}
