//! Finds the failovers in the events of a running cluster, and explains each without a client's
//! measurements. An incident begins when the failed server was last heard from.

use recorder::{
    BrokerFailure, ClusterHistory, CommitCause, ElectionTrigger, EnsembleState, Event,
    ResignationCause, Server,
};
use serde::Serialize;
use util::words::capitalize;

use crate::clocks;
use crate::control::{
    MetadataCommit, add_detection_steps, add_reconnection_step, add_takeover_steps, takeover_epoch,
};
use crate::path::{CriticalPathBuilder, CriticalPathSteps, Outage, OutagePhase};
use crate::recording::{RecordedEvent, events_between};
use crate::store::{self, store_milestones};
use crate::story::Story;
use crate::timelines::{PlaybackTimelines, ServerRecording, Window};

/// The newest this many incidents are explained.
const INCIDENTS_MAX: usize = 100;
/// A broker failure that a new controller detects this soon belongs to that controller's failover.
const SAME_INCIDENT_US: u64 = 500_000;
/// How long after a commit or an election its effect on the brokers is looked for.
const EFFECT_US: u64 = 10_000_000;
/// How much of the time around an incident its replay covers.
const MARGIN_US: u64 = 1_000_000;

/// One failover of a broker, of the active controller or of the metadata store.
#[derive(Clone, Debug, Serialize)]
pub struct Incident {
    /// For example, `Broker 2 failed`.
    pub title: String,
    /// When the failed server was last heard from, on the clock of the reader.
    pub began_unix_ms: u64,
    /// Until the brokers had applied the new leaders, or the first had found the active controller.
    pub duration_ms: f64,
    /// The broker that failed, if one did.
    pub broker: Option<i32>,
    /// Times are in microseconds since the incident began.
    pub steps: CriticalPathSteps,
    pub story: Story,
}

/// An incident's path, before its replay is built.
struct Finding {
    title: String,
    /// The servers that failed.
    failed: Vec<Server>,
    began_us: u64,
    path: CriticalPathBuilder,
    missing: Vec<String>,
}

/// Returns the incidents that `history` shows, oldest first. A controlled shutdown is none.
pub fn find_incidents(history: &ClusterHistory) -> Vec<Incident> {
    let recording = ServerRecording { events: clocks::merge(history), ..Default::default() };
    let events = &recording.events;
    let mut findings: Vec<Finding> = Vec::new();
    for (index, it) in events.iter().enumerate().rev() {
        let is_covered =
            findings.iter().any(|found| (found.began_us..=found.path.now_us()).contains(&it.at_us));
        findings.extend(match it.event {
            Event::BrokerFailed { .. } => broker_failover(events, index),
            Event::Elected { .. } | Event::ServingAgain { .. } if !is_covered => {
                controller_failover(events, index)
            }
            Event::EnsembleServer { .. } if !is_covered && store::is_leader(it) => {
                ensemble_failover(events, index)
            }
            _ => None,
        });
        if findings.len() == INCIDENTS_MAX {
            break;
        }
    }
    findings.sort_by_key(|it| it.began_us);
    findings.into_iter().map(|it| it.into_incident(history, &recording)).collect()
}

fn broker_failover(events: &[RecordedEvent], index: usize) -> Option<Finding> {
    let failed = &events[index];
    let Event::BrokerFailed { broker, cause, silent_ms } = failed.event else { return None };
    let is_fencing = |it: &MetadataCommit<'_>| {
        let causes = [CommitCause::Fence { broker }, CommitCause::Register { broker }];
        it.recorded.server == failed.server && causes.iter().any(|cause| it.causes.contains(cause))
    };
    let later = events[index + 1..].iter().take_while(
        |it| !matches!(it.event, Event::BrokerFailed { broker: again, .. } if again == broker),
    );
    let commit = later.filter_map(MetadataCommit::from_event).find(is_fencing)?;
    let mut began_us = match (cause, silent_ms) {
        (BrokerFailure::SessionExpired { silent_ms }, _)
        | (BrokerFailure::ZnodeDeleted, Some(silent_ms)) => {
            failed.at_us.saturating_sub(silent_ms.saturating_mul(1000))
        }
        _ => failed.at_us,
    };
    let effects = events_between(events, commit.recorded.at_us, commit.recorded.at_us + EFFECT_US);
    let fetched = effects.iter().filter_map(|it| match it.event {
        Event::PeerFenced { broker: peer, silent_ms } if peer == broker => {
            it.at_us.checked_sub(silent_ms.saturating_mul(1000))
        }
        _ => None,
    });
    // A broker that went on fetching had lost only the controller.
    let silence = began_us..began_us.midpoint(failed.at_us);
    began_us = fetched.max().filter(|it| silence.contains(it)).unwrap_or(began_us);
    let (mut title, mut servers) =
        (format!("Broker {broker} failed"), vec![Server::Broker(broker)]);
    // A new controller starts every session again, so the broker may have been silent for longer.
    let takeover = events[..index].iter().rposition(|it| takeover_epoch(it).is_some());
    let is_recent = |it: &usize| silence.start <= events[*it].at_us + SAME_INCIDENT_US;
    if let Some(earlier) = takeover.filter(is_recent).and_then(|it| controller_failover(events, it))
    {
        title = format!("{}, and broker {broker} failed", earlier.title);
        began_us = began_us.min(earlier.began_us);
        servers.extend(earlier.failed);
    }
    let mut found = Finding::new(title, servers, began_us);
    add_takeover_steps(&mut found.path, events, commit.position.epoch, failed.at_us);
    add_detection_steps(&mut found.path, events, failed);
    commit.add_to_path(&mut found.path, events);
    let mut applied = std::collections::BTreeMap::new();
    for it in effects.iter().filter(|it| it.server != Server::Broker(broker)) {
        if let Event::MetadataApplied { position, leading, .. } = it.event
            && commit.position <= position
        {
            applied.entry(it.server).or_insert((leading > 0).then_some(it));
        }
    }
    if let Some(last) = applied.into_values().flatten().max_by_key(|it| it.at_us) {
        found.path.extend_to_event(OutagePhase::Publish, last, &[]);
    }
    Some(found)
}

fn controller_failover(events: &[RecordedEvent], index: usize) -> Option<Finding> {
    let takeover = &events[index];
    let epoch = takeover_epoch(takeover)?;
    let previous = events[..index].iter().rposition(|it| takeover_epoch(it).is_some());
    // The failed controller's own events may be missing, but a broker registered with it.
    let served = events[..index].iter().rposition(|it| it.event == Event::ControllerConnected);
    let before = &events[previous.max(served).map_or(0, |it| it + 1)..index];
    let lost = before.iter().rev().find_map(|it| match it.event {
        Event::ControllerLost { controller } => Some(Server::Controller(controller)),
        _ => None,
    });
    let old = lost.or(previous.map(|it| events[it].server));
    let is_planned = |it: &RecordedEvent| match it.event {
        Event::Resigned { cause, .. } => {
            matches!(cause, ResignationCause::Shutdown | ResignationCause::ModeSwitch)
        }
        Event::ElectionStarted { cause } => cause == ElectionTrigger::Takeover,
        _ => false,
    };
    let is_failure = |it: &RecordedEvent| match it.event {
        Event::ElectionStarted { cause: ElectionTrigger::ZnodeDeleted } => old.is_some(),
        Event::ElectionStarted { cause } => {
            cause == ElectionTrigger::ProcessExited
                || old.is_some() && cause == ElectionTrigger::Timeout
        }
        _ => false,
    };
    let is_again = matches!(takeover.event, Event::ServingAgain { .. });
    if before.iter().any(is_planned) || !is_again && !before.iter().any(is_failure) {
        return None;
    }
    let after = events_between(events, takeover.at_us, takeover.at_us + EFFECT_US);
    let connected = after.iter().find(|it| it.event == Event::ControllerConnected);
    let began_us = last_contact_us(events, takeover, connected);
    let mut found = match (is_again, old) {
        (true, _) => {
            let began_us =
                store_failure_us(events, takeover.at_us).map_or(began_us, |it| it.min(began_us));
            let [old, new] = [began_us, takeover.at_us].map(|at_us| {
                events_between(events, 0, at_us)
                    .iter()
                    .rfind(|it| store::is_leader(it))
                    .map(|it| it.server)
            });
            let failed = Vec::from_iter(old.filter(|_| old != new));
            Finding::new("The metadata store was unavailable".into(), failed, began_us)
        }
        (false, Some(old)) => {
            Finding::new(format!("{} failed", capitalize(&old.to_string())), vec![old], began_us)
        }
        (false, None) => Finding::new("The active controller failed".into(), Vec::new(), began_us),
    };
    let until_us = connected.map_or(takeover.at_us + EFFECT_US, |it| it.at_us);
    let next = after.iter().find(|it| takeover.at_us < it.at_us && takeover_epoch(it).is_some());
    add_takeover_steps(
        &mut found.path,
        events,
        epoch,
        next.map_or(until_us, |it| until_us.min(it.at_us - 1)),
    );
    match connected {
        Some(connected) => add_reconnection_step(&mut found.path, events, connected),
        None => {
            found.missing.push("No broker recorded that it found the active controller.".into())
        }
    }
    Some(found)
}

/// An election in the ensemble that the active controller outlasted.
fn ensemble_failover(events: &[RecordedEvent], index: usize) -> Option<Finding> {
    let elected = &events[index];
    let active = events[..index].iter().rfind(|it| takeover_epoch(it).is_some())?.server;
    let old = events[..index]
        .iter()
        .rfind(|it| store::is_leader(it))
        .filter(|it| it.event != elected.event)?;
    let began_us = store_failure_us(events, elected.at_us)?;
    let after = events_between(events, began_us, elected.at_us + EFFECT_US);
    let connected =
        after.iter().find(|it| it.server == active && it.event == Event::ZookeeperReconnected);
    let until_us = connected.map_or(0, |it| it.at_us).max(elected.at_us);
    let title = format!("The leader of the ensemble, {}, failed", old.server);
    let mut found = Finding::new(title, vec![old.server], began_us);
    found.path.extend_through(store_milestones(events, active, began_us, until_us));
    Some(found)
}

/// When a broker last had a response from the controller that preceded `takeover`. Without that, the
/// first sign of the election.
fn last_contact_us(
    events: &[RecordedEvent],
    takeover: &RecordedEvent,
    connected: Option<&RecordedEvent>,
) -> u64 {
    let before = &events[..events.partition_point(|it| it.at_us < takeover.at_us)];
    let served_us = before.iter().rfind(|it| takeover_epoch(it).is_some()).map_or(0, |it| it.at_us);
    // A broker whose connection stayed open gives it up only after the election.
    let until_us = connected.map_or(takeover.at_us, |it| it.at_us + MARGIN_US);
    let window = events_between(events, served_us, until_us);
    let mut signs = window.iter().filter(|it| it.at_us <= takeover.at_us);
    let first_sign = signs.rfind(|it| {
        it.server == takeover.server
            && matches!(it.event, Event::ElectionStarted { .. } | Event::Resigned { .. })
    });
    let sign_us = first_sign.map_or(takeover.at_us, |it| it.at_us);
    if first_sign.is_some_and(|it| {
        it.event == Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }
    }) {
        return sign_us;
    }
    let contacts = window.iter().filter_map(|it| match it.event {
        Event::ControllerDisconnected { silent_ms, .. } => {
            it.at_us.checked_sub(silent_ms?.saturating_mul(1000))
        }
        _ => None,
    });
    contacts.filter(|it| (served_us..=sign_us).contains(it)).max().unwrap_or(sign_us)
}

/// When the ensemble was last known to work, before it recovered at `recovered_us`.
fn store_failure_us(events: &[RecordedEvent], recovered_us: u64) -> Option<u64> {
    let recent = events_between(events, recovered_us.saturating_sub(6 * EFFECT_US), recovered_us);
    let signs = recent.iter().rev().filter_map(|it| match it.event {
        Event::ZookeeperDisconnected { silent_ms } => {
            Some((it.at_us, it.at_us.saturating_sub(silent_ms.saturating_mul(1000))))
        }
        _ => (store::state(it)? == EnsembleState::Electing).then_some((it.at_us, it.at_us)),
    });
    // Go back for as long as one sign of the failure follows another.
    let mut since_us = None;
    for (at_us, silent_since_us) in signs {
        if since_us.is_some_and(|it| at_us + MARGIN_US < it) {
            break;
        }
        since_us = Some(silent_since_us.min(since_us.unwrap_or(u64::MAX)));
    }
    since_us
}

impl Finding {
    fn new(title: String, failed: Vec<Server>, began_us: u64) -> Self {
        let outage = Outage { fault_us: began_us, from_us: began_us, to_us: u64::MAX };
        Self {
            title,
            failed,
            began_us,
            path: CriticalPathBuilder::new(outage),
            missing: Vec::new(),
        }
    }

    fn into_incident(self, history: &ClusterHistory, recording: &ServerRecording) -> Incident {
        let Self { title, failed, began_us, path, mut missing } = self;
        let (ended_us, steps) = (path.now_us(), path.into_steps());
        let window = Window {
            start_us: began_us.saturating_sub(MARGIN_US),
            fault_us: began_us,
            resumed_us: ended_us,
            end_us: ended_us + MARGIN_US,
        };
        let mut timelines = PlaybackTimelines::from_recording(recording, window, None);
        for server in &failed {
            let fault = (0.0, timelines.outage_ms, "was not heard from".to_owned());
            timelines.lanes.entry(server.to_string()).or_default().faults.push(fault);
        }
        timelines.condense();
        missing.extend(
            history
                .unread
                .iter()
                .map(|(server, why)| format!("The events of {server} are missing: {why}.")),
        );
        for it in &history.servers {
            let began_age_us = it.read_unix_us.cast_signed().saturating_sub_unsigned(began_us);
            let starts_later = |it: &recorder::ProcessHistory| {
                it.events.first().is_none_or(|it| it.age_us < began_age_us)
            };
            if it.processes.iter().all(starts_later)
                && it.processes.iter().any(|it| it.is_truncated)
            {
                missing.push(format!("The events of {} do not reach back this far.", it.server));
            }
        }
        let settings = |it: &[String]| (!it.is_empty()).then(|| it.join(" and "));
        let mut story = Story::new(
            "the last sign of life",
            &timelines,
            &CriticalPathSteps::default(),
            &steps,
            settings,
        );
        story.missing.extend(missing);
        Incident {
            title,
            began_unix_ms: began_us / 1000,
            duration_ms: timelines.outage_ms,
            broker: failed
                .iter()
                .find_map(|it| if let Server::Broker(id) = it { Some(*id) } else { None }),
            steps,
            story,
        }
    }
}
