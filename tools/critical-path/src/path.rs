//! A critical path: consecutive steps that together cover an outage.

use serde::{Deserialize, Serialize};

use crate::recording::{CLOCK_ERROR_US, RecordedEvent, events_between};

/// A step that is shorter than this did not wait for a timeout.
const TIMEOUT_MIN_US: u64 = 100_000;
/// The longest time from a broker's response to its arrival at the client that counts as network
/// latency. A longer one is reported as unexplained.
pub(crate) const RESPONSE_US: u64 = 20_000;
/// A lead-in that is shorter than this is only the time until the client's next request.
const LEAD_IN_MIN_US: u64 = 50_000;

/// A stage of an outage, such as failure detection or controller election, to which a client's
/// waiting time is attributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutagePhase {
    Downtime,
    Detect,
    Store,
    Elect,
    Load,
    Decide,
    Commit,
    Publish,
    IsrRecovery,
    CoordinatorLoad,
    ShareState,
    Client,
    Replicate,
    Unexplained,
}

impl OutagePhase {
    pub const ALL: [Self; 14] = [
        Self::Downtime,
        Self::Detect,
        Self::Store,
        Self::Elect,
        Self::Load,
        Self::Decide,
        Self::Commit,
        Self::Publish,
        Self::IsrRecovery,
        Self::CoordinatorLoad,
        Self::ShareState,
        Self::Client,
        Self::Replicate,
        Self::Unexplained,
    ];

    pub fn name_and_explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::Downtime => ("Downtime", "until a required server was back"),
            Self::Detect => ("Detect", "until the failure was detected"),
            Self::Store => ("Store", "until the metadata store was available"),
            Self::Elect => ("Elect", "until a controller was elected"),
            Self::Load => ("Load", "until it had loaded the metadata"),
            Self::Decide => ("Decide", "until it had chosen the change"),
            Self::Commit => ("Commit", "until the change was committed"),
            Self::Publish => ("Publish", "until the broker had applied it"),
            Self::IsrRecovery => ("ISR recovery", "until enough replicas caught up"),
            Self::CoordinatorLoad => {
                ("Coordinator load", "until the share coordinator had loaded its state")
            }
            Self::ShareState => {
                ("Share state", "until the leader had read or written the group's state")
            }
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
    /// The events up to the end of the outage, allowing for clock error.
    pub(crate) fn select_events(self, events: &[RecordedEvent]) -> &[RecordedEvent] {
        events_between(events, 0, self.to_us + CLOCK_ERROR_US)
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
    /// Removes the time before `from_us`, in which the client was still served, and returns it.
    pub fn split_off_lead_in(&mut self, from_us: u64) -> Self {
        let count =
            self.steps.iter().take_while(|it| it.to_us <= from_us && it.from_us < from_us).count();
        let mut steps = Vec::from_iter(self.steps.drain(..count));
        if let Some(first) = self.steps.first_mut().filter(|it| it.from_us < from_us) {
            if !steps.is_empty() || from_us - first.from_us > LEAD_IN_MIN_US {
                let (server, event) = ("client".into(), "began to wait".into());
                steps.push(CriticalPathStep { to_us: from_us, server, event, ..first.clone() });
            }
            first.from_us = from_us;
        }
        steps.iter_mut().for_each(|it| it.settings.clear());
        Self { steps }
    }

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

/// An event at which a step ends.
pub(crate) struct Milestone<'a> {
    pub phase: OutagePhase,
    /// The time of the event, or an earlier one if a poll observed it late.
    pub at_us: u64,
    pub end: &'a RecordedEvent,
    pub settings: &'static [&'static str],
}

impl<'a> Milestone<'a> {
    pub(crate) fn new(
        phase: OutagePhase,
        end: &'a RecordedEvent,
        settings: &'static [&'static str],
    ) -> Self {
        Self { phase, at_us: end.at_us, end, settings }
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

    /// Where the path ends so far.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(crate) fn remaining_us(&self) -> u64 {
        self.outage.to_us - self.now_us
    }

    pub(crate) fn last_phase(&self) -> Option<OutagePhase> {
        self.steps.last().map(|it| it.phase)
    }

    pub(crate) fn extend_through(&mut self, mut milestones: Vec<Milestone<'_>>) {
        milestones.sort_by_key(|it| it.at_us);
        for Milestone { phase, at_us, end, settings } in milestones {
            self.add_step(phase, at_us, &end.server, &end.event, settings);
        }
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
        let settings = if to_us - self.now_us < TIMEOUT_MIN_US { &[] } else { settings };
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

    /// Completes the critical path. The time after the last server event is the way of the response
    /// to the client, if that event released one and the time is short. Otherwise it is unexplained.
    pub(crate) fn finish(mut self, has_responded: bool) -> CriticalPathSteps {
        self.start_at_stall_if_empty();
        let (phase, event) = match has_responded && self.remaining_us() <= RESPONSE_US {
            true => (OutagePhase::Client, "received the response"),
            false => (OutagePhase::Unexplained, "made progress again"),
        };
        self.add_step(phase, self.outage.to_us, &"client", &event, &[]);
        self.into_steps()
    }

    pub(crate) fn into_steps(self) -> CriticalPathSteps {
        CriticalPathSteps { steps: self.steps }
    }
}
