//! Puts the events of all servers in one order, although their clocks differ.
//!
//! A process times its own events with one monotonic clock, so only its offset is in doubt. The
//! reader measured that of a running process. For an earlier one, the server's wall clock stands in.
//! Both are then corrected by cause: a broker applies a commit after the controller has made it, and
//! a vote follows its request.

use std::collections::BTreeMap;

use recorder::{ClusterHistory, EnsembleState, Event, MetadataPosition, Server, StoreEvent};

use crate::recording::{RecordedEvent, RecordedStoreEvent, ServerRecording};

/// If every effect seems to follow its cause by more than this, the wall clock has been set since.
const LAG_MAX_US: i64 = 1_000_000;

/// The newest this many processes of each server are used.
const PROCESSES_MAX: usize = 50;

struct Process<'a> {
    server: Server,
    is_running: bool,
    events: Vec<(i64, &'a Event)>,
    store: Vec<(i64, &'a StoreEvent)>,
    /// What to add to its times, once that is decided.
    shift_us: Option<i64>,
}

/// What links an event to its effect on another server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Message {
    Commit(MetadataPosition),
    /// Each raft quorum counts its terms from 1, so `generation` is the one that served meanwhile.
    VoteRequest {
        candidate: Server,
        voter: Server,
        term: u64,
        generation: Option<u32>,
    },
}

/// All events in chronological order, in microseconds since 1970 on the reader's clock. What the
/// controllers saw of a ZooKeeper server becomes that server's events.
pub(crate) fn merge(history: &ClusterHistory) -> ServerRecording {
    let mut processes = Vec::new();
    for server in &history.servers {
        let read_us = server.read_unix_us.cast_signed();
        let newest = &server.processes[server.processes.len().saturating_sub(PROCESSES_MAX)..];
        processes.extend(newest.iter().map(|it| Process {
            server: server.server,
            is_running: it.is_running,
            events:
                it.events.iter().map(|it| (read_us.saturating_sub(it.age_us), &it.event)).collect(),
            store:
                it.store.iter().map(|it| (read_us.saturating_sub(it.age_us), &it.event)).collect(),
            shift_us: None,
        }));
    }
    align(&mut processes);
    let mut events = Vec::from_iter(processes.iter().flat_map(|process| {
        process.events.iter().filter_map(|(at_us, event)| {
            let at_us = process.corrected(*at_us)?;
            Some(RecordedEvent { at_us, server: process.server, event: (*event).clone() })
        })
    }));
    events.sort_by_key(|it| it.at_us);
    attribute_to_ensemble(&mut events);
    let mut store = Vec::from_iter(processes.iter().flat_map(|process| {
        process.store.iter().filter_map(|(at_us, event)| {
            let at_us = process.corrected(*at_us)?;
            Some(RecordedStoreEvent { at_us, server: process.server, event: (*event).clone() })
        })
    }));
    store.sort_by_key(|it| it.at_us);
    ServerRecording { events, store, ..Default::default() }
}

impl Process<'_> {
    fn corrected(&self, at_us: i64) -> Option<u64> {
        let at_us = at_us.saturating_add(self.shift_us?).try_into().ok();
        // Beyond this limit, a sum of times could overflow.
        at_us.filter(|it| *it < u64::MAX / 4)
    }
}

fn align(processes: &mut [Process<'_>]) {
    let lags = shortest_lags(processes);
    loop {
        let shift = |index: usize| processes[index].shift_us;
        // The least and the greatest shift that keep every cause before its effect.
        let bounds = |index: usize| {
            let of_causes = lags.iter().filter(|it| it.0.1 == index);
            let of_effects = lags.iter().filter(|it| it.0.0 == index);
            (
                of_causes
                    .filter_map(|((cause, _), lag)| Some(shift(*cause)?.saturating_sub(*lag)))
                    .max(),
                of_effects
                    .filter_map(|((_, effect), lag)| Some(shift(*effect)?.saturating_add(*lag)))
                    .min(),
            )
        };
        let open =
            (0..processes.len()).filter(|it| shift(*it).is_none()).map(|it| (it, bounds(it)));
        let next = open.max_by_key(|(index, bounds)| {
            let Process { is_running, server, .. } = processes[*index];
            (is_running, *bounds != (None, None), matches!(server, Server::Controller(_)))
        });
        let Some((index, (least, greatest))) = next else { return };
        let shift_us = 0.min(greatest.unwrap_or(0)).max(least.unwrap_or(i64::MIN));
        let nearest = least.into_iter().chain(greatest).min_by_key(|it| it.abs_diff(shift_us));
        let is_doubtful = |it: &i64| it.abs_diff(shift_us) > LAG_MAX_US.unsigned_abs();
        let corrected = nearest.filter(|it| !processes[index].is_running && is_doubtful(it));
        processes[index].shift_us = Some(corrected.unwrap_or(shift_us));
    }
}

/// For each pair of processes, the shortest time from a cause in the first to its effect in the
/// second. It is negative if their clocks contradict that order.
fn shortest_lags(processes: &[Process<'_>]) -> BTreeMap<(usize, usize), i64> {
    let mut events = processes.iter().flat_map(|it| &it.events);
    let has_switched = events.any(|it| match it.1 {
        Event::Elected { epoch } | Event::ControllerFollowed { epoch, .. } => epoch.generation > 1,
        event => matches!(event, Event::SwitchStep { .. }),
    });
    let all = || {
        let indexed = processes.iter().enumerate();
        indexed.flat_map(|(index, it)| {
            it.events.iter().scan(None, move |generation, (at_us, event)| {
                if let Event::Elected { epoch } | Event::ControllerFollowed { epoch, .. } = event {
                    *generation = Some(epoch.generation);
                }
                Some((index, it.server, *at_us, *event, generation.filter(|_| has_switched)))
            })
        })
    };
    let mut sent = BTreeMap::new();
    for (index, server, at_us, event, generation) in all() {
        let message = match *event {
            Event::Committed { position, .. } => Message::Commit(position),
            Event::VoteRequested { voter, term, pre_vote: false }
                if generation.is_some() || !has_switched =>
            {
                let voter = Server::Controller(voter);
                Message::VoteRequest { candidate: server, voter, term, generation }
            }
            _ => continue,
        };
        sent.entry(message).or_insert((index, at_us));
    }
    let mut lags = BTreeMap::new();
    for (index, server, at_us, event, generation) in all() {
        let message = match *event {
            Event::MetadataApplied { position, .. } => Message::Commit(position),
            Event::Voted { candidate, term, pre_vote: false, .. } => Message::VoteRequest {
                candidate: Server::Controller(candidate),
                voter: server,
                term,
                generation,
            },
            _ => continue,
        };
        // A message that waited for a paused process says nothing about its clock.
        let has_waited = |sent_us: i64| {
            let mut own = processes[index].events.iter();
            LAG_MAX_US < at_us.saturating_sub(sent_us)
                && own.any(|it| {
                    matches!(it.1, Event::WasPaused { .. })
                        && it.0.abs_diff(at_us) < LAG_MAX_US.unsigned_abs()
                })
        };
        if let Some((cause, sent_us)) = sent.get(&message).filter(|it| !has_waited(it.1)) {
            let lag = lags.entry((*cause, index)).or_insert(i64::MAX);
            *lag = at_us.saturating_sub(*sent_us).min(*lag);
        }
    }
    lags
}

/// Keeps the first report of each change of a ZooKeeper server, as an event of that server.
fn attribute_to_ensemble(events: &mut Vec<RecordedEvent>) {
    let (mut states, mut newest_epoch) = (BTreeMap::new(), 0);
    events.retain_mut(|it| {
        let Event::EnsembleServer { number, state } = it.event else { return true };
        it.server = Server::ZooKeeper(number);
        if let EnsembleState::Leader { epoch } = state {
            // A controller that was cut off with a deposed leader still reports that one.
            if epoch.checked_add(1) == Some(newest_epoch) {
                return false;
            }
            newest_epoch = epoch;
        }
        states.insert(number, state) != Some(state)
    });
}
