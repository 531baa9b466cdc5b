//! Condenses the recorded server events into one bounded timeline per server, which the HTML report
//! plays back.

use std::collections::BTreeMap;

use critical_path::Server;
use recorder::{Event, EventCategory};
use serde::{Deserialize, Serialize};

use super::inject::InjectedFault;
use super::measures::round_to_tenths;
use super::recording::ServerRecording;

/// The lane of the lab's own clients. Those of an application have names that begin with it.
pub(super) const CLIENT_LANE: &str = "client";
/// How long before the first fault the report's timelines start.
const LEAD_IN_US: u64 = 1_000_000;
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
}

/// The data from which the timelines are built. Times are in microseconds since the run started.
pub(super) struct PlaybackInputs<'a> {
    pub recording: Option<&'a ServerRecording>,
    pub faults: &'a [InjectedFault],
    pub client_lanes: BTreeMap<String, Vec<(u64, String)>>,
    pub partition: i32,
    pub fault_us: u64,
    pub resumed_us: u64,
    pub end_us: u64,
}

impl PlaybackInputs<'_> {
    pub(super) fn build_timelines(&self) -> PlaybackTimelines {
        let mut lanes: BTreeMap<String, ServerTimeline> = BTreeMap::new();
        for fault in self.faults {
            let [from, to] = [fault.at_us, fault.until_us.unwrap_or(self.end_us)]
                .map(|it| self.ms_since_fault(it));
            let clients = self
                .client_lanes
                .keys()
                .filter(|it| fault.targets_application && *it != CLIENT_LANE);
            for name in fault.servers.iter().map(ToString::to_string).chain(clients.cloned()) {
                lanes.entry(name).or_default().faults.push((from, to, fault.what.clone()));
            }
        }
        for (name, events) in &self.client_lanes {
            let events = events.iter().filter(|(at_us, _)| self.start_us() <= *at_us);
            lanes.entry(name.clone()).or_default().events =
                events.map(|(at_us, text)| (self.ms_since_fault(*at_us), text.clone())).collect();
        }
        if let Some(recording) = self.recording {
            for server in recording.samples.keys() {
                self.fill_timeline(
                    lanes.entry(server.to_string()).or_default(),
                    *server,
                    recording,
                );
            }
        }
        let outage_ms = self.ms_since_fault(self.resumed_us);
        let mut is_partial = self.recording.is_some_and(|it| it.overflowed);
        lanes
            .values_mut()
            .for_each(|it| is_partial |= dedup_and_truncate(&mut it.events, outage_ms));
        let span_ms = (self.ms_since_fault(self.start_us()), self.ms_since_fault(self.end_us));
        PlaybackTimelines { partition: self.partition, span_ms, outage_ms, lanes, is_partial }
    }

    fn fill_timeline(
        &self,
        lane: &mut ServerTimeline,
        server: Server,
        recording: &ServerRecording,
    ) {
        let events = recording
            .events
            .iter()
            .filter(|it| (self.start_us()..=self.end_us).contains(&it.at_us));
        let own = events.clone().filter(|it| it.server == server && self.should_show(&it.event));
        lane.events = own.map(|it| (self.ms_since_fault(it.at_us), it.event.to_string())).collect();
        let heartbeats =
            events.filter(|it| matches!(it.event, Event::Heartbeat { broker } if Server::Broker(broker) == server));
        lane.heartbeats =
            self.downsample(heartbeats.map(|it| (it.at_us, ()))).map(|(at_ms, ())| at_ms).collect();
        let samples = recording.samples[&server].iter().filter_map(|(at_us, replicas)| {
            Some((*at_us, replicas.iter().find(|it| it.partition == self.partition)?))
        });
        lane.replica = self
            .downsample(samples)
            .map(|(at_ms, it)| {
                (at_ms, it.is_leader, it.leader_epoch, it.log_end_offset, it.high_watermark)
            })
            .collect();
    }

    fn should_show(&self, event: &Event) -> bool {
        match event {
            Event::VoteRequested { .. } | Event::Voted { .. } => true,
            _ => {
                event.scope() != EventCategory::Routine
                    && event.partition().is_none_or(|it| it.index == self.partition)
            }
        }
    }

    /// Downsamples timestamped items for a timeline. Keeps the last item of each time interval, so
    /// that the last item before a stall is preserved.
    fn downsample<T>(
        &self,
        items: impl Iterator<Item = (u64, T)>,
    ) -> impl Iterator<Item = (f64, T)> {
        let outage_us = self.resumed_us.saturating_sub(self.fault_us);
        let near = self.fault_us.saturating_sub(outage_us / 5 + 100_000)
            ..self.resumed_us + outage_us / 5 + 100_000;
        let interval = move |at_us: u64| match near.contains(&at_us) {
            true => (true, at_us / ((near.end - near.start) / SAMPLES)),
            false => (false, at_us / (self.end_us.saturating_sub(self.start_us()) / SAMPLES + 1)),
        };
        let mut items = items.filter(|it| self.start_us() <= it.0).peekable();
        std::iter::from_fn(move || {
            let mut last = items.next()?;
            while let Some(next) = items.next_if(|it| interval(it.0) == interval(last.0)) {
                last = next;
            }
            Some((self.ms_since_fault(last.0), last.1))
        })
    }

    fn start_us(&self) -> u64 {
        self.faults.first().map_or(self.fault_us, |it| it.at_us).saturating_sub(LEAD_IN_US)
    }

    fn ms_since_fault(&self, at_us: u64) -> f64 {
        round_to_tenths((at_us as f64 - self.fault_us as f64) / 1000.0)
    }
}

/// Sorts events and drops repetitions. Returns whether it also truncated them to `EVENTS_MAX`.
fn dedup_and_truncate(events: &mut Vec<(f64, String)>, outage_ms: f64) -> bool {
    events.sort_by(|one, other| one.0.total_cmp(&other.0));
    let mut shown: BTreeMap<String, f64> = BTreeMap::new();
    events.retain(|(at_ms, text)| {
        shown.insert(text.clone(), *at_ms).is_none_or(|it| it + REPETITION_MS < *at_ms)
    });
    if events.len() <= EVENTS_MAX {
        return false;
    }
    let distance = |at_ms: f64| (-at_ms).max(at_ms - outage_ms).max(0.0);
    events.sort_by(|one, other| distance(one.0).total_cmp(&distance(other.0)));
    events.truncate(EVENTS_MAX);
    events.sort_by(|one, other| one.0.total_cmp(&other.0));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_timeline_keeps_the_events_nearest_to_the_outage() {
        let sources = PlaybackInputs {
            recording: None,
            faults: &[],
            client_lanes: [(
                CLIENT_LANE.into(),
                (0..100_000).map(|it| (it * 10_000, it.to_string())).collect(),
            )]
            .into(),
            partition: 0,
            fault_us: 5_000_000,
            resumed_us: 5_200_000,
            end_us: 1_000_000_000,
        };
        let replay = sources.build_timelines();
        let events = &replay.lanes["client"].events;
        assert!(replay.is_partial && events.len() == EVENTS_MAX);
        assert!(events.contains(&(0.0, "500".into())) && events.contains(&(200.0, "520".into())));
        assert!(
            sources.downsample((0..1_000_000).map(|it| (it * 1000, ()))).count() as u64
                <= 2 * SAMPLES + 4
        );
    }
}
