//! Finds the failovers in the events of a running cluster, and explains each without a client's
//! measurements. An incident begins when the failed server was last heard from.

use recorder::{ClusterHistory, Event, Server};
use serde::Serialize;

use crate::clocks;
use crate::failovers::{self, Failover};
use crate::path::CriticalPathSteps;
use crate::recording::{ServerRecording, Window};
use crate::store;
use crate::story::Story;
use crate::timelines::PlaybackTimelines;

/// The newest this many incidents are explained.
const INCIDENTS_MAX: usize = 100;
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

/// Returns the incidents that `history` shows, oldest first. A controlled shutdown is none.
pub fn find_incidents(history: &ClusterHistory) -> Vec<Incident> {
    let recording = ServerRecording { events: clocks::merge(history), ..Default::default() };
    let events = &recording.events;
    let mut found: Vec<Failover> = Vec::new();
    for (index, it) in events.iter().enumerate().rev() {
        let is_covered =
            found.iter().any(|found| (found.began_us..=found.path.now_us()).contains(&it.at_us));
        let failover = match it.event {
            Event::BrokerFailed { .. } => failovers::of_broker(events, index),
            Event::PeerFenced { .. } => failovers::of_unknown_cause(events, index),
            _ if is_covered => None,
            Event::Elected { .. } | Event::ServingAgain { .. } => {
                failovers::of_controller(events, index)
            }
            _ if store::is_leader(it) => failovers::of_ensemble(events, index),
            _ => None,
        };
        // Only a damaged file has a failover that began in 1970.
        found.extend(failover.filter(|it| it.began_us > 0));
        if found.len() == INCIDENTS_MAX {
            break;
        }
    }
    found.sort_by_key(|it| it.began_us);
    found.into_iter().map(|it| it.into_incident(history, &recording)).collect()
}

impl Failover {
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
