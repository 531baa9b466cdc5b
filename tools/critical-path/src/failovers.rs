//! Decides whether an event of a running cluster ends a failover, when that began, and what failed.

use std::collections::BTreeMap;

use recorder::{
    BrokerFailure, CommitCause, ElectionTrigger, EnsembleState, Event, ResignationCause, Server,
    StoreEvent,
};
use serde::Serialize;
use util::words::capitalize;

use crate::control::{
    MetadataCommit, add_detection_steps, add_reconnection_step, add_takeover_steps, takeover_epoch,
    waited_for_store, while_active,
};
use crate::path::{CriticalPathBuilder, Outage, OutagePhase};
use crate::recording::{RecordedEvent, ServerRecording, events_between};
use crate::store::{self, store_milestones};
use crate::terms::Interruption;

/// If a broker's last heartbeat came at most this long after a controller became active, the broker's
/// failure and the controller failover are reported as one incident.
const SAME_INCIDENT_US: u64 = 500_000;
/// How long after a commit or an election its effect on the brokers is looked for.
const EFFECT_US: u64 = 10_000_000;
/// How long a follower of idle partitions goes without a fetch, and a broker without a heartbeat.
const IDLE_US: u64 = 1_000_000;
/// How long before a failure a controller may have renewed its ZooKeeper session for the last time.
const RENEWAL_US: u64 = 500_000;
/// How long after an election has begun a broker may still hear from the previous controller.
const LAST_WORD_US: u64 = 150_000;
const UNKNOWN_START: &str =
    "No server recorded when this began: the outage was longer than its steps.";

/// What an incident interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentKind {
    /// A broker, the active controller or the metadata store failed, and was replaced or came back.
    Failover,
    /// The active controller passed its leadership on.
    Handover,
    /// Requests waited for a server that kept its role.
    Stall,
    /// Partitions had no leader or too few in-sync replicas.
    Partitions,
    Switch,
}

pub(crate) struct Failover {
    pub kind: IncidentKind,
    pub is_planned: bool,
    /// Whether it is a broker's failover that includes one of the controller.
    pub has_takeover: bool,
    pub title: String,
    /// The servers that failed.
    pub failed: Vec<Server>,
    pub began_us: u64,
    pub path: CriticalPathBuilder,
    /// Sentences on what was not recorded.
    pub missing: Vec<String>,
}

impl Failover {
    pub(crate) fn new(
        kind: IncidentKind,
        title: String,
        failed: Vec<Server>,
        began_us: u64,
    ) -> Self {
        let outage = Outage { fault_us: began_us, from_us: began_us, to_us: u64::MAX };
        Self {
            kind,
            is_planned: false,
            has_takeover: false,
            title,
            failed,
            began_us,
            path: CriticalPathBuilder::new(outage),
            missing: Vec::new(),
        }
    }
}

/// The failover that follows the `BrokerFailed` event at `index`.
pub(crate) fn of_broker(recording: &ServerRecording, index: usize) -> Option<Failover> {
    let events = &recording.events[..];
    let failed = &events[index];
    let Event::BrokerFailed { broker, cause, silent_ms } = failed.event else { return None };
    let later = &events[index + 1..];
    let again = later
        .iter()
        .position(|it| matches!(it.event, Event::BrokerFailed { broker: id, .. } if id == broker));
    let later = &later[..again.unwrap_or(later.len())];
    let command = match cause {
        BrokerFailure::Restarted => CommitCause::Register { broker },
        _ => CommitCause::Fence { broker },
    };
    let commit = while_active(later, failed.server)
        .filter_map(MetadataCommit::from_event)
        .find(|it| it.causes.contains(&command));
    // A commit may succeed after its controller has stopped waiting for it.
    let end = commit
        .as_ref()
        .map(|it| it.recorded)
        .or(later.iter().find(|it| fenced_peer(it) == Some(broker)))?;
    let effects = events_between(events, end.at_us, end.at_us + EFFECT_US);
    let session_us = before_by(failed, cause.detection_delay_ms(silent_ms));
    // A new controller starts every session again, so the broker may have been silent for longer.
    let takeover = events[..index].iter().rposition(|it| takeover_epoch(it).is_some());
    let takeover = takeover.filter(|it| session_us <= events[*it].at_us + SAME_INCIDENT_US);
    let earlier = takeover.and_then(|it| of_controller(recording, it));
    let earlier = earlier.filter(|it| it.kind == IncidentKind::Failover);
    let earliest_us = match (&earlier, cause) {
        (Some(it), _) => it.began_us.saturating_sub(failed.at_us - session_us + IDLE_US),
        (None, BrokerFailure::Restarted) => failed.at_us.saturating_sub(EFFECT_US),
        (None, _) => session_us,
    };
    // A broker that went on fetching had lost only the controller.
    let fetched_us = last_fetch_us(effects, broker)
        .filter(|it| (earliest_us..session_us.midpoint(failed.at_us)).contains(it));
    let (title, servers) = (format!("broker {broker} failed"), vec![Server::Broker(broker)]);
    let began_us = fetched_us.unwrap_or(session_us);
    let mut found = match earlier {
        Some(it) => Failover {
            missing: it.missing,
            has_takeover: true,
            ..Failover::new(
                IncidentKind::Failover,
                format!("{}, and {title}", it.title),
                [servers, it.failed].concat(),
                began_us.min(it.began_us),
            )
        },
        None => Failover::new(IncidentKind::Failover, capitalize(&title), servers, began_us),
    };
    if cause == BrokerFailure::Restarted && fetched_us.is_none() && found.missing.is_empty() {
        found.missing.push(UNKNOWN_START.into());
    }
    let newest = recorder::Epoch { generation: u32::MAX, term: u64::MAX };
    add_takeover_steps(&mut found.path, events, newest, failed.at_us);
    add_detection_steps(&mut found.path, events, failed);
    let Some(commit) = commit else {
        let has_taken_over = add_takeover_steps(&mut found.path, events, newest, end.at_us);
        let phase = if has_taken_over { OutagePhase::Publish } else { OutagePhase::Unexplained };
        found.path.extend_to_event(phase, end, &[]);
        return Some(found);
    };
    commit.add_to_path(&mut found.path, events);
    let mut applied = BTreeMap::new();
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

/// A fencing that only the brokers recorded, if the `PeerFenced` event at `index` is the first of it.
pub(crate) fn of_unknown_cause(events: &[RecordedEvent], index: usize) -> Option<Failover> {
    let (learned, broker) = (&events[index], fenced_peer(&events[index])?);
    let recent =
        events[..index].iter().rev().take_while(|it| it.event != Event::BrokerUnfenced { broker });
    let is_known = |it: &RecordedEvent| match it.event {
        Event::BrokerFailed { broker: id, .. } | Event::BrokerFenced { broker: id } => id == broker,
        Event::Requested { cause } => cause == CommitCause::Fence { broker },
        Event::ShutdownRequested if it.server == Server::Broker(broker) => {
            learned.at_us <= it.at_us + 2 * EFFECT_US
        }
        _ => fenced_peer(it) == Some(broker) && learned.at_us <= it.at_us + EFFECT_US,
    };
    // A broker that was cut off learns of a fencing late, and a clock may be a little wrong.
    let around =
        events_between(events, learned.at_us.saturating_sub(EFFECT_US), learned.at_us + IDLE_US);
    if recent.clone().any(is_known)
        || around.iter().any(|it| it.event == Event::BrokerFenced { broker })
    {
        return None;
    }
    let fetched_us =
        last_fetch_us(events_between(events, learned.at_us, learned.at_us + IDLE_US), broker);
    let began_us =
        fetched_us.filter(|it| learned.at_us <= it + 6 * EFFECT_US).unwrap_or(learned.at_us);
    let title = format!("Broker {broker} was fenced, for an unknown reason");
    let mut found = Failover::new(
        IncidentKind::Failover,
        title,
        vec![Server::Broker(broker)],
        began_us.min(learned.at_us),
    );
    found.path.extend_to_event(OutagePhase::Unexplained, learned, &[]);
    found.missing.push("The events of the controller that fenced it are missing.".into());
    Some(found)
}

/// The time without a serving controller that the takeover at `index` ended, unless that of a switch.
pub(crate) fn of_controller(recording: &ServerRecording, index: usize) -> Option<Failover> {
    let events = &recording.events[..];
    let gap = Interruption::ended_at(events, index)?;
    let Interruption { takeover, epoch, loaded, served, .. } = gap;
    if gap.resigned.is_some_and(|it| it.1 == ResignationCause::ModeSwitch) {
        return None;
    }
    let after = events_between(events, takeover.at_us, takeover.at_us + EFFECT_US);
    let connected = after.iter().find(|it| it.event == Event::ControllerConnected);
    let until_us = connected.map_or(takeover.at_us, |it| it.at_us + IDLE_US);
    let contact_us = last_contact_us(events_between(events, served.at_us, until_us), takeover);
    let mut found = match of_failure(recording, &gap, contact_us) {
        Some(found) => found,
        None if loaded.is_none() && gap.shutdown().is_none() => return None,
        None => of_handover(&gap, contact_us),
    };
    match loaded {
        Some(loaded) => drop(add_takeover_steps(&mut found.path, events, epoch, loaded.at_us)),
        None => found.path.extend_to_event(OutagePhase::Unexplained, takeover, &[]),
    }
    match connected {
        Some(connected) => add_reconnection_step(&mut found.path, events, connected),
        None => {
            found.missing.push("No broker recorded that it found the active controller.".into())
        }
    }
    Some(found)
}

/// A term that ended without a failure that any server detected.
fn of_handover(gap: &Interruption<'_>, contact_us: Option<u64>) -> Failover {
    let (takeover, shutdown) = (gap.takeover, gap.shutdown());
    let is_election = |it: &&RecordedEvent| match it.event {
        Event::VoteRequested { term, pre_vote: false, .. } => term == gap.epoch.term,
        Event::ElectionStarted { .. } => takeover.at_us < it.at_us + IDLE_US,
        _ => false,
    };
    let election = gap.between.iter().filter(|it| it.server == gap.successor).find(is_election);
    let signs = [gap.resigned.map(|it| it.0).or(shutdown), election].into_iter().flatten();
    let began_us = signs.fold(takeover.at_us, |first, it| first.min(it.at_us));
    // A controller that receives no heartbeats passes its leadership on too.
    let unheard_us = contact_us.filter(|it| shutdown.is_none() && it + 2 * IDLE_US < began_us);
    let who = gap.previous.map_or("the active controller".into(), |it| it.to_string());
    let what = match (shutdown, unheard_us) {
        (Some(_), _) => "shut down",
        (None, Some(_)) => "lost contact with the brokers",
        (None, None) => "handed over its leadership",
    };
    let title = capitalize(&format!("{who} {what}"));
    let found =
        Failover::new(IncidentKind::Handover, title, Vec::new(), unheard_us.unwrap_or(began_us));
    Failover { is_planned: unheard_us.is_none(), ..found }
}

/// A term that ended because its controller or its store failed. `contact_us` is when a broker last
/// heard from that controller.
fn of_failure(
    recording: &ServerRecording,
    gap: &Interruption<'_>,
    contact_us: Option<u64>,
) -> Option<Failover> {
    let Interruption { takeover, successor, previous, between, resigned, .. } = *gap;
    let lost_store =
        resigned.filter(|it| it.1 == ResignationCause::StoreUnavailable).map(|it| it.0);
    // What a controller sends when it resumes does not shorten its pause.
    let paused_us = gap.pause_start_us(&recording.events);
    let contact_us = contact_us.into_iter().chain(paused_us).min();
    // An election that the controller outlasted, or one of a switch's target, did not end its term.
    let is_election = |it: &RecordedEvent| {
        matches!(it.event, Event::ElectionStarted { .. })
            && contact_us.is_none_or(|contact_us| contact_us < it.at_us + LAST_WORD_US)
    };
    let planned = Event::ElectionStarted { cause: ElectionTrigger::Takeover };
    let is_detected =
        paused_us.is_some() || between.iter().any(|it| is_election(it) && it.event != planned);
    let restart = gap.of_previous().find(|it| it.event == Event::Started && resigned.is_none());
    // A raft leader that hands over its leadership is also without a quorum for a moment.
    let is_disconnected =
        between.iter().any(|it| matches!(it.event, Event::ZookeeperDisconnected { .. }));
    let has_waited = lost_store.is_some_and(|it| it.server == successor || is_disconnected);
    let is_again = previous == Some(successor);
    if gap.shutdown().is_some() || !is_detected && restart.is_none() && !has_waited && !is_again {
        return None;
    }
    let signs = [resigned.map(|it| it.0), restart, between.iter().find(|it| is_election(it))];
    let first_sign = signs.into_iter().flatten().min_by_key(|it| it.at_us);
    let sign_us = first_sign.map_or(takeover.at_us, |it| it.at_us);
    let has_exited = first_sign.is_some_and(|it| {
        it.event == Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }
    });
    let began_us = contact_us.filter(|_| !has_exited).unwrap_or(sign_us).min(sign_us);
    let silence_us = lost_store.and_then(|it| last_response_us(recording, between, it));
    let began_us = silence_us.map_or(began_us, |it| it.min(began_us));
    let is_store = paused_us.is_none()
        && lost_store.is_some_and(|it| {
            it.server == successor || waited_for_store(between, began_us, successor)
        });
    // A controller that went silent towards ZooKeeper and the brokers at once worked until the later
    // of its last contacts.
    let later_us =
        contact_us.filter(|it| (began_us..sign_us.min(began_us + RENEWAL_US)).contains(it));
    let began_us = later_us.filter(|_| !is_store).unwrap_or(began_us);
    let (title, failed) = match (is_store, previous) {
        (true, _) => {
            let [old, new] = [began_us, takeover.at_us]
                .map(|at_us| ensemble_leader(&recording.events, at_us).map(|it| it.server));
            let failed = Vec::from_iter(old.filter(|_| old != new));
            ("The metadata store was unavailable".into(), failed)
        }
        (false, Some(old)) if is_again && paused_us.is_some() => {
            (capitalize(&format!("{old} was paused")), vec![old])
        }
        (false, Some(old)) => (capitalize(&format!("{old} failed")), vec![old]),
        (false, None) => ("The active controller failed".into(), Vec::new()),
    };
    let mut found = Failover::new(IncidentKind::Failover, title, failed, began_us);
    if contact_us.is_none() && first_sign.is_some_and(|it| it.event == Event::Started) {
        found.missing.push(UNKNOWN_START.into());
    }
    Some(found)
}

/// When the store last worked for the controller that gave up waiting for it with `resigned`.
fn last_response_us(
    recording: &ServerRecording,
    between: &[RecordedEvent],
    resigned: &RecordedEvent,
) -> Option<u64> {
    let silence_us = store_silence_us(between, resigned);
    let own = recording.store.iter().filter(|it| it.server == resigned.server);
    let mut uncommitted_us = None;
    for it in own.rev().skip_while(|it| resigned.at_us < it.at_us) {
        match it.event {
            StoreEvent::ZnodesWritten { .. } => return Some(silence_us?.max(it.at_us)),
            StoreEvent::RaftAppended { .. } => uncommitted_us = Some(it.at_us),
            StoreEvent::RaftCommitted { .. } | StoreEvent::Discarded => break,
            _ => {}
        }
    }
    silence_us.or(uncommitted_us)
}

/// The election in the ensemble that ended at `index`, which the active controller outlasted.
pub(crate) fn of_ensemble(events: &[RecordedEvent], index: usize) -> Option<Failover> {
    let elected = &events[index];
    let active = events[..index].iter().rfind(|it| takeover_epoch(it).is_some())?.server;
    let previous = events[..index].iter().rposition(store::is_leader)?;
    let (old, before) = (&events[previous], &events[previous + 1..index]);
    let electing = before.iter().rev().take_while(|it| {
        store::state(it) != Some(EnsembleState::Follower) || elected.at_us < it.at_us + IDLE_US
    });
    let electing = electing.filter(|it| store::state(it) == Some(EnsembleState::Electing)).last();
    let sign = RecordedEvent { server: active, ..electing.unwrap_or(elected).clone() };
    let began_us = store_silence_us(before, &sign).map_or(sign.at_us, |it| it.min(sign.at_us));
    let mut later = events[index + 1..]
        .iter()
        .take_while(|it| it.at_us <= elected.at_us + EFFECT_US && !store::is_leader(it));
    let connection = later.find(|it| {
        it.server == active
            && matches!(it.event, Event::ZookeeperReconnected | Event::ZookeeperDisconnected { .. })
    });
    let until_us =
        connection.filter(|it| it.event == Event::ZookeeperReconnected).unwrap_or(elected).at_us;
    let title = format!("The ensemble replaced its leader, {}", old.server);
    let mut found = Failover::new(IncidentKind::Failover, title, vec![old.server], began_us);
    found.path.extend_through(store_milestones(events, active, began_us, until_us));
    (old.event != elected.event && began_us < until_us).then_some(found)
}

fn ensemble_leader(events: &[RecordedEvent], at_us: u64) -> Option<&RecordedEvent> {
    events_between(events, 0, at_us).iter().rfind(|it| store::is_leader(it))
}

fn fenced_peer(recorded: &RecordedEvent) -> Option<i32> {
    if let Event::PeerFenced { broker, .. } = recorded.event { Some(broker) } else { None }
}

fn before_by(recorded: &RecordedEvent, ms: u64) -> u64 {
    recorded.at_us.saturating_sub(ms.saturating_mul(1000))
}

/// The last fetch of `broker` before its first fencing among `events`.
fn last_fetch_us(events: &[RecordedEvent], broker: i32) -> Option<u64> {
    let fencing = events.iter().take_while(|it| it.event != Event::BrokerUnfenced { broker });
    let fetches = fencing.filter_map(|it| match it.event {
        Event::PeerFenced { broker: peer, silent_ms } if peer == broker => {
            Some(before_by(it, silent_ms))
        }
        _ => None,
    });
    fetches.max()
}

/// When a broker last heard from the controller that preceded `takeover`.
fn last_contact_us(events: &[RecordedEvent], takeover: &RecordedEvent) -> Option<u64> {
    let contacts = events.iter().filter_map(|it| match it.event {
        Event::ControllerDisconnected { silent_ms, .. } => Some(before_by(it, silent_ms?)),
        _ => None,
    });
    contacts.filter(|it| *it < takeover.at_us).max()
}

/// When the ensemble last responded to the controller of `sign`, which is an event of its outage.
fn store_silence_us(events: &[RecordedEvent], sign: &RecordedEvent) -> Option<u64> {
    let own = Vec::from_iter(events.iter().filter(|it| it.server == sign.server));
    let is_connection = |it: &RecordedEvent| {
        matches!(it.event, Event::ZookeeperConnected | Event::ZookeeperReconnected)
    };
    let connected = own.iter().rposition(|it| it.at_us < sign.at_us && is_connection(it));
    let silences = own[connected.unwrap_or(0)..].iter().filter_map(|it| match it.event {
        Event::ZookeeperDisconnected { silent_ms } => Some(before_by(it, silent_ms)),
        _ => None,
    });
    silences.min()
}
