//! Finds the outages in the events of a running cluster, and explains each without a client's
//! measurements. A failover begins when the failed server was last heard from.

use recorder::{ClusterHistory, Event, Server};
use serde::Serialize;

use crate::failovers::{self, Failover, IncidentKind};
use crate::path::{CriticalPathStep, CriticalPathSteps};
use crate::recording::{ServerRecording, Window, events_between};
use crate::roles::{Role, RoleChange};
use crate::story::Story;
use crate::switch::{FREEZE, Switch};
use crate::terms::pause_start_us;
use crate::timelines::PlaybackTimelines;
use crate::{clocks, stalls, store};

/// The newest this many failovers, handovers and switches are explained. The other incidents have limits
/// of their own, so that they displace none.
const INCIDENTS_MAX: usize = 100;
const OTHERS_MAX: usize = 30;
/// How much of the time around an incident its replay covers.
const MARGIN_US: u64 = 1_000_000;

/// One interval in which metadata changes, or the writes to some partitions, had to wait.
#[derive(Clone, Debug, Serialize)]
pub struct Incident {
    pub kind: IncidentKind,
    /// Whether a request caused it, such as a shutdown or a switch.
    pub is_planned: bool,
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

/// Returns the incidents that `history` shows, oldest first.
pub fn find_incidents(history: &ClusterHistory) -> Vec<Incident> {
    let recording = clocks::merge(history);
    let (mut found, switches) = find_failovers(&recording);
    add_stalls(&recording, &mut found, &switches);
    found.extend(stalls::of_partitions(&recording.events).into_iter().rev().take(OTHERS_MAX));
    // Only a damaged file has a failover that began in 1970.
    found.retain(|it| it.began_us > 0);
    found.sort_by_key(|it| it.began_us);
    let mut incidents = Vec::from_iter(found.into_iter().map(|it| it.into_incident(&recording)));
    incidents.extend(switches.into_iter().map(|it| of_switch(it, &recording)));
    incidents.sort_by_key(|it| it.began_unix_ms);
    incidents.iter_mut().for_each(|it| it.add_missing_events(history));
    incidents
}

fn find_failovers(recording: &ServerRecording) -> (Vec<Failover>, Vec<Switch>) {
    let events = &recording.events;
    let (mut found, mut switches) = (Vec::<Failover>::new(), Vec::new());
    for (index, it) in events.iter().enumerate().rev() {
        let is_covered =
            found.iter().any(|found| (found.began_us..=found.path.now_us()).contains(&it.at_us));
        found.extend(match it.event {
            Event::BrokerFailed { .. } => failovers::of_broker(recording, index),
            Event::PeerFenced { .. } => failovers::of_unknown_cause(events, index),
            Event::Elected { .. } | Event::ControllerFollowed { .. }
                if let Some(switch) = Switch::ended_at(recording, index) =>
            {
                switches.push(switch);
                None
            }
            Event::Elected { .. }
            | Event::ServingAgain { .. }
            | Event::ControllerFollowed { .. } => {
                let is_included = |outer: &Failover, inner: &Failover| {
                    outer.began_us <= inner.began_us && it.at_us <= outer.path.now_us()
                };
                failovers::of_controller(recording, index).filter(|inner| {
                    !found.iter().any(|outer| outer.has_takeover && is_included(outer, inner))
                })
            }
            _ if !is_covered && store::is_leader(it) => failovers::of_ensemble(events, index),
            _ => None,
        });
        if found.len() + switches.len() == INCIDENTS_MAX {
            break;
        }
    }
    (found, switches)
}

/// Adds the pauses and the slow commits that are not part of another outage of the same broker, or of
/// the controller.
fn add_stalls(recording: &ServerRecording, found: &mut Vec<Failover>, switches: &[Switch]) {
    let span = |it: &Failover| (it.broker(), it.began_us, it.path.now_us());
    let mut taken = Vec::from_iter(found.iter().map(span));
    taken.extend(found.iter().filter(|it| it.has_takeover).map(span).map(|it| (None, it.1, it.2)));
    taken.extend(switches.iter().map(|it| (None, it.frozen_us, it.window.resumed_us)));
    let (pauses, commits): (Vec<_>, Vec<_>) =
        recording.events.iter().rev().partition(|it| pause_start_us(it).is_some());
    for events in [pauses, commits] {
        let stalls = events.into_iter().filter_map(|it| stalls::ended_by(&recording.events, it));
        for stall in stalls.take(OTHERS_MAX) {
            let (broker, from_us, to_us) = span(&stall);
            if taken.iter().all(|it| it.0 != broker || to_us < it.1 || it.2 < from_us) {
                taken.push((broker, from_us, to_us));
                found.push(stall);
            }
        }
    }
}

fn of_switch(switch: Switch, recording: &ServerRecording) -> Incident {
    let (window, frozen_us) = (switch.window, switch.frozen_us);
    let replay = switch.into_replay(timelines(recording, window, &[]), &[]);
    let since_freeze = |it: &CriticalPathStep| CriticalPathStep {
        from_us: it.from_us + window.fault_us - frozen_us,
        to_us: it.to_us + window.fault_us - frozen_us,
        ..it.clone()
    };
    Incident {
        kind: IncidentKind::Switch,
        is_planned: true,
        title: replay.title.clone(),
        began_unix_ms: frozen_us / 1000,
        duration_ms: Window { fault_us: frozen_us, ..window }.ms_since_fault(window.resumed_us),
        broker: None,
        steps: CriticalPathSteps {
            steps: replay.steps.steps[FREEZE..].iter().map(since_freeze).collect(),
        },
        story: Story::of_switch(&replay),
    }
}

/// The servers' timelines, with what their own events and their silence show of their faults.
fn timelines(recording: &ServerRecording, window: Window, failed: &[Server]) -> PlaybackTimelines {
    let mut timelines = PlaybackTimelines::from_recording(recording, window, None);
    for it in events_between(&recording.events, window.start_us, u64::MAX) {
        if let Some(paused_us) = pause_start_us(it).filter(|it| *it < window.end_us) {
            let [from, to] = [paused_us, it.at_us].map(|it| window.ms_since_fault(it));
            let lane = timelines.lanes.entry(it.server.to_string()).or_default();
            lane.faults.push((from, to, "was paused".into()));
        }
    }
    for server in failed {
        let lane = timelines.lanes.entry(server.to_string()).or_default();
        if lane.faults.is_empty() {
            lane.faults.push((0.0, timelines.outage_ms, "was not heard from".into()));
        }
    }
    // A process does not record its own end, so its role is unknown from its last sign of life on.
    let later = events_between(&recording.events, window.start_us, u64::MAX);
    for started in later.iter().filter(|it| it.event == Event::Started) {
        let earlier = events_between(&recording.events, 0, started.at_us.saturating_sub(1));
        let Some(last) = earlier.iter().rfind(|it| it.server == started.server) else { continue };
        let heard_us = match failed.contains(&started.server) && window.fault_us < started.at_us {
            true => last.at_us.max(window.fault_us),
            false => last.at_us.max(window.start_us),
        };
        let lane = timelines.lanes.get_mut(&started.server.to_string());
        if let Some(lane) = lane.filter(|_| heard_us < window.resumed_us) {
            let at_ms = window.ms_since_fault(heard_us);
            let index = lane.roles.partition_point(|it| it.at_ms <= at_ms);
            let label = "no record".into();
            lane.roles.insert(index, RoleChange { at_ms, role: Role::Unknown, label });
        }
    }
    timelines.condense();
    timelines
}

impl Failover {
    fn broker(&self) -> Option<i32> {
        self.failed.iter().find_map(|it| if let Server::Broker(id) = it { Some(*id) } else { None })
    }

    fn into_incident(self, recording: &ServerRecording) -> Incident {
        let broker = self.broker();
        let Self { kind, is_planned, title, failed, began_us, path, missing, .. } = self;
        let (ended_us, steps) = (path.now_us(), path.into_steps());
        let window = Window {
            start_us: began_us.saturating_sub(MARGIN_US),
            fault_us: began_us,
            resumed_us: ended_us,
            end_us: ended_us + MARGIN_US,
        };
        let timelines = timelines(recording, window, &failed);
        let origin = match kind {
            IncidentKind::Failover => "the last sign of life",
            _ => "the start of the outage",
        };
        let settings = |it: &[String]| (!it.is_empty()).then(|| it.join(" and "));
        let mut story =
            Story::new(origin, &timelines, &CriticalPathSteps::default(), &steps, settings);
        story.missing.extend(missing);
        let (began_unix_ms, duration_ms) = (began_us / 1000, timelines.outage_ms);
        Incident { kind, is_planned, title, began_unix_ms, duration_ms, broker, steps, story }
    }
}

impl Incident {
    /// For example, `The failover took`, which its duration is to follow.
    pub fn duration_phrase(&self) -> &'static str {
        match self.kind {
            IncidentKind::Failover => "The failover took",
            IncidentKind::Partitions => "Writes to them waited for",
            _ if self.broker.is_some() => "Writes to its partitions waited for",
            _ => "Metadata changes waited for",
        }
    }

    fn add_missing_events(&mut self, history: &ClusterHistory) {
        let (missing, began_us) = (&mut self.story.missing, self.began_unix_ms * 1000);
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
    }
}
