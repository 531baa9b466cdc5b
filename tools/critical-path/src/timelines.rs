//! Condenses the recorded events into one bounded timeline per server.

use std::collections::{BTreeMap, BTreeSet};

use recorder::{Event, EventCategory, Server};
use serde::{Deserialize, Serialize};

use crate::arrows::{Arrow, arrows};
use crate::recording::{ServerRecording, Window, events_between};
use crate::roles::{RoleChange, role_changes};
use crate::store_events::{self, StoreMoment};

/// The maximum number of events per timeline. Those nearest to the outage are kept.
const EVENTS_MAX: usize = 60;
/// The approximate number of samples (replica states or heartbeats) that a server's timeline keeps
/// for the time around the outage. As many again are kept for the rest of the run.
const SAMPLES: u64 = 40;
/// An event that repeats within this time is shown once.
const REPETITION_MS: f64 = 1000.0;

/// The per-server timelines that the report plays back. Times are in milliseconds since the fault
/// that caused the outage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlaybackTimelines {
    /// The partition whose replicas are shown.
    pub partition: i32,
    /// The start and end of the server timelines, in milliseconds since the fault.
    pub span_ms: (f64, f64),
    /// When the outage ended, in milliseconds since the fault.
    pub outage_ms: f64,
    /// The timelines, keyed by a name such as `broker 1` or `client`.
    pub lanes: BTreeMap<String, ServerTimeline>,
    /// Whether the timelines lack some server events, because they were truncated or events were
    /// lost.
    pub is_partial: bool,
    /// The votes, commits and session expiries during the outage.
    #[serde(default)]
    pub arrows: Vec<Arrow>,
    /// What the controllers wrote to their stores around the outage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub store: Vec<StoreMoment>,
}

/// The timeline of one server, or of the lab's clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerTimeline {
    /// The start, the end and the description of each fault.
    pub faults: Vec<(f64, f64, String)>,
    /// The time and the description of each event.
    pub events: Vec<(f64, String)>,
    /// A sample of the times at which a controller received this broker's heartbeats.
    pub heartbeats: Vec<f64>,
    /// Samples of this broker's replica: (time, is leader, leader epoch, log end offset, high
    /// watermark).
    pub replica: Vec<(f64, bool, i32, i64, i64)>,
    #[serde(default)]
    pub roles: Vec<RoleChange>,
}

impl PlaybackTimelines {
    /// The caller may add faults and lanes, and must then call [`Self::condense`].
    pub fn from_recording(
        recording: &ServerRecording,
        window: Window,
        partition: Option<i32>,
    ) -> Self {
        let events = events_between(&recording.events, window.start_us, window.end_us);
        let mut roles = role_changes(recording, window, partition);
        let servers =
            recording.samples.keys().chain(roles.keys()).chain(events.iter().map(|it| &it.server));
        let lane = |server: Server| {
            let own =
                events.iter().filter(|it| it.server == server && is_shown(&it.event, partition));
            let heartbeats = events.iter().filter(
                |it| matches!(it.event, Event::Heartbeat { broker } if Server::Broker(broker) == server),
            );
            let samples = recording.samples.get(&server).into_iter().flatten();
            let samples = samples.filter_map(|(at_us, replicas)| {
                Some((*at_us, replicas.iter().find(|it| Some(it.partition) == partition)?))
            });
            let replica = window.downsample(samples).map(|(at_ms, it)| {
                (at_ms, it.is_leader, it.leader_epoch, it.log_end_offset, it.high_watermark)
            });
            let timeline = ServerTimeline {
                faults: Vec::new(),
                events: own
                    .map(|it| (window.ms_since_fault(it.at_us), it.event.to_string()))
                    .collect(),
                heartbeats: window
                    .downsample(heartbeats.map(|it| (it.at_us, ())))
                    .map(|it| it.0)
                    .collect(),
                replica: replica.collect(),
                roles: Vec::new(),
            };
            (server, timeline)
        };
        let lanes = Vec::from_iter(BTreeSet::from_iter(servers.copied()).into_iter().map(lane));
        let lanes = lanes.into_iter().map(|(server, timeline)| {
            (
                server.to_string(),
                ServerTimeline { roles: roles.remove(&server).unwrap_or_default(), ..timeline },
            )
        });
        Self {
            partition: partition.unwrap_or(0),
            span_ms: (window.ms_since_fault(window.start_us), window.ms_since_fault(window.end_us)),
            outage_ms: window.ms_since_fault(window.resumed_us),
            lanes: lanes.collect(),
            is_partial: recording.overflowed,
            arrows: arrows(recording, window),
            store: store_events::select(recording, window),
        }
    }

    /// Sorts the events, drops repetitions, and keeps those nearest to the outage.
    pub fn condense(&mut self) {
        let outage_ms = self.outage_ms;
        let distance = |at_ms: f64| (-at_ms).max(at_ms - outage_ms).max(0.0);
        for ServerTimeline { events, roles, .. } in self.lanes.values_mut() {
            events.sort_by(|one, other| one.0.total_cmp(&other.0));
            let mut shown: BTreeMap<String, f64> = BTreeMap::new();
            events.retain(|(at_ms, text)| {
                shown.insert(text.clone(), *at_ms).is_none_or(|it| it + REPETITION_MS < *at_ms)
            });
            self.is_partial |= events.len().max(roles.len()) > EVENTS_MAX;
            events.sort_by(|one, other| distance(one.0).total_cmp(&distance(other.0)));
            events.truncate(EVENTS_MAX);
            events.sort_by(|one, other| one.0.total_cmp(&other.0));
            roles.truncate(EVENTS_MAX);
        }
    }
}

fn is_shown(event: &Event, partition: Option<i32>) -> bool {
    match event {
        Event::VoteRequested { .. } | Event::Voted { .. } => true,
        Event::Exited
        | Event::PeerFenced { .. }
        | Event::PartitionsUnavailable { leaderless: 0, under_min_isr: 0, .. } => false,
        _ => {
            event.scope() != EventCategory::Routine
                && event.partition().is_none_or(|it| Some(it.index) == partition)
        }
    }
}

impl Window {
    /// Downsamples timestamped items for a timeline. Keeps the last item of each time interval, so
    /// that the last item before a stall is preserved.
    fn downsample<T>(
        self,
        items: impl Iterator<Item = (u64, T)>,
    ) -> impl Iterator<Item = (f64, T)> {
        let outage_us = self.resumed_us.saturating_sub(self.fault_us);
        let near = self.fault_us.saturating_sub(outage_us / 5 + 100_000)
            ..self.resumed_us + outage_us / 5 + 100_000;
        let interval = move |at_us: u64| match near.contains(&at_us) {
            true => (true, at_us / ((near.end - near.start) / SAMPLES)),
            false => (false, at_us / (self.end_us.saturating_sub(self.start_us) / SAMPLES + 1)),
        };
        let mut items = items.filter(move |it| self.start_us <= it.0).peekable();
        std::iter::from_fn(move || {
            let mut last = items.next()?;
            while let Some(next) = items.next_if(|it| interval(it.0) == interval(last.0)) {
                last = next;
            }
            Some((self.ms_since_fault(last.0), last.1))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_timeline_keeps_the_events_nearest_to_the_outage() {
        let window = Window {
            start_us: 4_000_000,
            fault_us: 5_000_000,
            resumed_us: 5_200_000,
            end_us: 1_000_000_000,
        };
        let mut replay =
            PlaybackTimelines::from_recording(&ServerRecording::default(), window, None);
        let events = (0..100_000).map(|it| (window.ms_since_fault(it * 10_000), it.to_string()));
        replay.lanes.entry("client".into()).or_default().events.extend(events);
        replay.condense();
        let events = &replay.lanes["client"].events;
        assert!(replay.is_partial && events.len() == EVENTS_MAX);
        assert!(events.contains(&(0.0, "500".into())) && events.contains(&(200.0, "520".into())));
        assert!(
            window.downsample((0..1_000_000).map(|it| (it * 1000, ()))).count() as u64
                <= 2 * SAMPLES + 4
        );
    }
}
