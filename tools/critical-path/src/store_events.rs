//! Selects the events from which the replay draws the raft logs and the znodes.

use std::collections::{BTreeMap, BTreeSet};

use recorder::{ClusterHistory, Event, EventCategory, StoreEvent};
use serde::{Deserialize, Serialize};

use crate::recording::{RecordedStoreEvent, ServerRecording, Window, events_between};

/// About how many events of each controller a replay has.
const EVENTS_MAX: usize = 160;
/// How many events before and after a moment of interest are kept.
const AROUND: usize = 16;

/// An event of a controller's store. The page derives the store's state at any time from these.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoreMoment {
    pub at_ms: f64,
    /// For example, `controller 101`.
    pub server: String,
    #[serde(flatten)]
    pub event: StoreEvent,
}

/// The store events that the running controllers returned. Their time is negative: their age.
pub fn latest_store_events(history: &ClusterHistory) -> Vec<StoreMoment> {
    let mut moments = Vec::from_iter(history.servers.iter().flat_map(|server| {
        server.processes.iter().flat_map(|it| &it.store).map(|it| StoreMoment {
            at_ms: -(it.age_us as f64) / 1000.0,
            server: server.server.to_string(),
            event: it.event.clone(),
        })
    }));
    moments.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
    moments
}

/// The events around the start and the end of the outage, its elections and its commits. Each gap
/// between them is marked as discarded.
pub(crate) fn select(recording: &ServerRecording, window: Window) -> Vec<StoreMoment> {
    let known = &recording.store[..recording.store.partition_point(|it| it.at_us <= window.end_us)];
    let generations = generations_in_use(recording, known, window);
    let mut by_server: BTreeMap<_, Vec<&RecordedStoreEvent>> = BTreeMap::new();
    for it in known {
        if it.event.generation().is_none_or(|it| generations.contains(&it)) {
            by_server.entry(it.server).or_default().push(it);
        }
    }
    let during = events_between(&recording.events, window.fault_us, window.resumed_us);
    let notable = during.iter().filter(|it| match it.event {
        Event::Committed { .. } => it.event.scope() == EventCategory::Cluster,
        Event::SwitchStep { .. } | Event::Loaded { .. } | Event::Resigned { .. } => true,
        _ => false,
    });
    let ends = [window.fault_us, window.resumed_us];
    let moments_us = Vec::from_iter(ends.into_iter().chain(notable.rev().map(|it| it.at_us)));
    let mut selected = Vec::new();
    for (server, own) in by_server {
        let kept = indexes_to_keep(&own, &moments_us, window);
        for (index, it) in own.iter().enumerate() {
            let event = match kept.contains(&index) {
                true => it.event.clone(),
                false if index > 0 && kept.contains(&(index - 1)) => StoreEvent::Discarded,
                false => continue,
            };
            let at_ms = window.ms_since_fault(it.at_us);
            selected.push(StoreMoment { at_ms, server: server.to_string(), event });
        }
    }
    selected.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
    selected
}

/// The store that served at the start of the window, and any later one that changed during it.
fn generations_in_use(
    recording: &ServerRecording,
    known: &[RecordedStoreEvent],
    window: Window,
) -> BTreeSet<u32> {
    let before =
        recording.earlier.iter().chain(events_between(&recording.events, 0, window.fault_us));
    let serving = before.filter_map(|it| match it.event {
        Event::Elected { epoch } | Event::ControllerFollowed { epoch, .. } => {
            Some(epoch.generation)
        }
        _ => None,
    });
    let serving = serving.max();
    let during =
        known.iter().filter(|it| (window.fault_us..=window.resumed_us).contains(&it.at_us));
    let changed = during.filter_map(|it| it.event.generation()).filter(|it| serving < Some(*it));
    serving.into_iter().chain(changed).collect()
}

fn indexes_to_keep(
    own: &[&RecordedStoreEvent],
    moments_us: &[u64],
    window: Window,
) -> BTreeSet<usize> {
    let index_at = |at_us: u64| own.partition_point(|it| it.at_us <= at_us);
    let first = index_at(window.fault_us);
    let last_before = |is_wanted: fn(&StoreEvent) -> bool| {
        own[..first].iter().rposition(|it| is_wanted(&it.event))
    };
    let vote = last_before(|it| matches!(it, StoreEvent::RaftVote { .. }));
    let sessions = last_before(|it| matches!(it, StoreEvent::ZnodesRead { .. }));
    let mut kept = BTreeSet::from_iter(vote.into_iter().chain(sessions));
    let changes = (first..own.len()).filter(|it| {
        let event = &own[*it].event;
        event.is_lasting() || matches!(event, StoreEvent::RaftTruncated { .. })
    });
    // A vote or a session that was left out would leave an outdated one on the page.
    kept.extend(changes.clone().take(EVENTS_MAX / 2));
    for index in moments_us.iter().map(|it| index_at(*it)).chain(changes) {
        if kept.len() < EVENTS_MAX {
            kept.extend(index.saturating_sub(AROUND)..own.len().min(index + AROUND));
        }
    }
    kept
}
