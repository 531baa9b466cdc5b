//! Decides whether an event of a running cluster ends a failover, when that began, and what failed.

use std::collections::BTreeMap;

use recorder::{
    BrokerFailure, CommitCause, ElectionTrigger, EnsembleState, Event, ResignationCause, Server,
};
use util::words::capitalize;

use crate::control::{
    MetadataCommit, add_detection_steps, add_reconnection_step, add_takeover_steps, load_after,
    takeover_epoch, waited_for_store, while_active,
};
use crate::path::{CriticalPathBuilder, Outage, OutagePhase};
use crate::recording::{RecordedEvent, events_between};
use crate::store::{self, store_milestones};

/// If a broker's last heartbeat came at most this long after a controller became active, the broker's
/// failure and the controller failover are reported as one incident.
const SAME_INCIDENT_US: u64 = 500_000;
/// How long after a commit or an election its effect on the brokers is looked for.
const EFFECT_US: u64 = 10_000_000;
/// How long a follower of idle partitions goes without a fetch, and a broker without a heartbeat.
const IDLE_US: u64 = 1_000_000;
/// How long before a failure a controller may have renewed its ZooKeeper session for the last time.
const RENEWAL_US: u64 = 500_000;
const UNKNOWN_START: &str =
    "No server recorded when this began: the outage was longer than its steps.";

pub(crate) struct Failover {
    pub title: String,
    /// The servers that failed.
    pub failed: Vec<Server>,
    pub began_us: u64,
    pub path: CriticalPathBuilder,
    /// Sentences on what was not recorded.
    pub missing: Vec<String>,
}

impl Failover {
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
}

/// The failover that follows the `BrokerFailed` event at `index`.
pub(crate) fn of_broker(events: &[RecordedEvent], index: usize) -> Option<Failover> {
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
    let earlier = takeover.and_then(|it| of_controller(events, it));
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
            ..Failover::new(
                format!("{}, and {title}", it.title),
                [servers, it.failed].concat(),
                began_us.min(it.began_us),
            )
        },
        None => Failover::new(capitalize(&title), servers, began_us),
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
    let mut found = Failover::new(title, vec![Server::Broker(broker)], began_us.min(learned.at_us));
    found.path.extend_to_event(OutagePhase::Unexplained, learned, &[]);
    found.missing.push("The events of the controller that fenced it are missing.".into());
    Some(found)
}

/// The time without an active controller that the takeover at `index` ended, unless it was planned.
pub(crate) fn of_controller(events: &[RecordedEvent], index: usize) -> Option<Failover> {
    let (takeover, epoch) = (&events[index], takeover_epoch(&events[index])?);
    let loaded = load_after(events, takeover)?;
    let has_served = |at: &usize| {
        takeover_epoch(&events[*at]).is_some() && load_after(events, &events[*at]).is_some()
    };
    let previous = (0..index).rfind(has_served);
    // The failed controller's own events may be missing, but a broker registered with it.
    let registered = events[..index].iter().rposition(|it| it.event == Event::ControllerConnected);
    let served = previous.max(registered)?;
    let before = &events[served + 1..index];
    let resigned = before.iter().find_map(|it| match it.event {
        Event::Resigned { cause, .. } => Some((it, cause)),
        _ => None,
    });
    let lost_store =
        resigned.filter(|it| it.1 == ResignationCause::StoreUnavailable).map(|it| it.0);
    let is_planned = resigned.is_some_and(|it| {
        matches!(it.1, ResignationCause::Shutdown | ResignationCause::ModeSwitch)
    });
    let is_detected = before.iter().any(|it| matches!(it.event, Event::ElectionStarted { cause } if cause != ElectionTrigger::Takeover));
    let last_active = previous.map(|it| events[it].server);
    let has_crashed = resigned.is_none()
        && before.iter().any(|it| Some(it.server) == last_active && it.event == Event::Started);
    // A raft leader that hands over its leadership is also without a quorum for a moment.
    let is_disconnected =
        before.iter().any(|it| matches!(it.event, Event::ZookeeperDisconnected { .. }));
    let has_waited = lost_store.is_some_and(|it| it.server == takeover.server || is_disconnected);
    if is_planned || !is_detected && !has_crashed && !has_waited {
        return None;
    }
    let after = events_between(events, takeover.at_us, takeover.at_us + EFFECT_US);
    let connected = after.iter().find(|it| it.event == Event::ControllerConnected);
    let until_us = connected.map_or(takeover.at_us, |it| it.at_us + IDLE_US);
    let contact_us =
        last_contact_us(events_between(events, events[served].at_us, until_us), takeover);
    let first_sign = before.iter().find(|it| match it.event {
        Event::Started => has_crashed,
        Event::Resigned { .. } | Event::ElectionStarted { .. } => true,
        _ => false,
    });
    let sign_us = first_sign.map_or(takeover.at_us, |it| it.at_us);
    let has_exited = first_sign.is_some_and(|it| {
        it.event == Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }
    });
    let began_us = contact_us.filter(|_| !has_exited).unwrap_or(sign_us).min(sign_us);
    let silence_us = lost_store.and_then(|it| store_silence_us(before, it));
    let began_us = silence_us.map_or(began_us, |it| it.min(began_us));
    let lost = before.iter().find_map(|it| match it.event {
        Event::ControllerLost { controller } => Some(Server::Controller(controller)),
        _ => None,
    });
    let is_store = lost_store.is_some_and(|it| {
        it.server == takeover.server || waited_for_store(before, began_us, takeover.server)
    });
    // A controller that went silent towards ZooKeeper and the brokers at once worked until the later
    // of its last contacts.
    let later_us =
        contact_us.filter(|it| (began_us..sign_us.min(began_us + RENEWAL_US)).contains(it));
    let began_us = later_us.filter(|_| !is_store).unwrap_or(began_us);
    let mut found = match (is_store, lost_store.map(|it| it.server).or(lost).or(last_active)) {
        (true, _) => {
            let [old, new] = [began_us, takeover.at_us]
                .map(|at_us| ensemble_leader(events, at_us).map(|it| it.server));
            let failed = Vec::from_iter(old.filter(|_| old != new));
            Failover::new("The metadata store was unavailable".into(), failed, began_us)
        }
        (false, Some(old)) => {
            Failover::new(capitalize(&format!("{old} failed")), vec![old], began_us)
        }
        (false, None) => Failover::new("The active controller failed".into(), Vec::new(), began_us),
    };
    if contact_us.is_none() && first_sign.is_some_and(|it| it.event == Event::Started) {
        found.missing.push(UNKNOWN_START.into());
    }
    add_takeover_steps(&mut found.path, events, epoch, loaded.at_us);
    match connected {
        Some(connected) => add_reconnection_step(&mut found.path, events, connected),
        None => {
            found.missing.push("No broker recorded that it found the active controller.".into())
        }
    }
    Some(found)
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
    let mut found = Failover::new(title, vec![old.server], began_us);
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
