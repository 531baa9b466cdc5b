//! Describes the events of a history in words, for the evidence of a finding and for the replay.

use std::collections::BTreeMap;

use kafka::ErrorCode;
use util::words::{list, plain_count_with_noun};

use crate::Library;
use crate::event::{Event, History, ProducedBatch, ShareExchange, TimedEvent};

/// The length at which a client ID is cut in a label.
const ID_CHARS_MAX: usize = 60;

/// The client ID, the instance and the library of each connection.
#[derive(Default)]
pub(crate) struct Clients<'a> {
    ids: BTreeMap<u64, (&'a str, usize)>,
    is_replicated: bool,
    /// By client ID, because some libraries identify themselves only on their first connection.
    libraries: BTreeMap<&'a str, Library>,
}

impl<'a> Clients<'a> {
    pub(crate) fn of(history: &'a History) -> Self {
        let mut clients = Self::default();
        for entry in &history.entries {
            if let Event::Connect { connection, client_id, library, instance } = &entry.event {
                clients.ids.insert(*connection, (client_id, *instance));
                clients.is_replicated |= *instance > 0;
                clients.libraries.extend(library.map(|it| (client_id.as_str(), it)));
            }
        }
        clients
    }

    /// The client ID of the request behind an event.
    pub(crate) fn id(&self, event: &Event) -> Option<&'a str> {
        self.ids.get(&event.connection()?).map(|it| it.0)
    }

    pub(crate) fn instance(&self, event: &Event) -> usize {
        event.connection().and_then(|it| self.ids.get(&it)).map_or(0, |it| it.1)
    }

    pub(crate) fn library(&self, event: &Event) -> Option<Library> {
        self.libraries.get(self.id(event)?).copied()
    }

    /// For example, `client producer-1`. `None` for an event of the lab.
    pub(crate) fn label(&self, event: &Event) -> Option<String> {
        let client = match self.id(event)? {
            "" => "client without an ID".into(),
            id => format!("client {}", String::from_iter(id.chars().take(ID_CHARS_MAX))),
        };
        Some(match self.is_replicated {
            true => format!("instance {}, {client}", self.instance(event) + 1),
            false => client,
        })
    }
}

/// What became of an attempt to produce, such as `no response`.
pub(crate) fn describe_outcome(batch: &ProducedBatch) -> String {
    match (batch.offset, batch.error_code) {
        (Some(offset), _) => format!("acknowledged at offset {offset}"),
        (None, Some(code)) => ErrorCode::from(code).to_string(),
        (None, None) if batch.acks == 0 => "no response is sent with acks=0".into(),
        (None, None) => "no response".into(),
    }
}

fn describe_share_exchange(it: &ShareExchange) -> String {
    let answer = it.error_code.map_or("no response".into(), |code| match ErrorCode::from(code) {
        ErrorCode::None => "confirmed".into(),
        error => error.to_string(),
    });
    let acknowledged = it.acknowledged.first().zip(it.acknowledged.last()).map(|(first, last)| {
        format!("acknowledged offsets {} to {} ({answer})", first.0, last.1.saturating_sub(1))
    });
    let delivered = it.delivered.first().zip(it.delivered.last()).map(|(first, last)| {
        format!(
            "received offsets {} to {} (delivery {})",
            first.0,
            last.1.saturating_sub(1),
            first.2
        )
    });
    let lost = it.is_lost.then(|| "got no response to a fetch".to_owned());
    let parts = Vec::from_iter([acknowledged, delivered, lost].into_iter().flatten());
    format!("{} in {} on broker {}", list(&parts), it.partition, it.broker)
}

pub(crate) fn describe_event(event: &Event) -> String {
    match event {
        Event::Connect { .. } => "connected".into(),
        Event::Produce(it) => format!(
            "sent {} for {} to broker {}: {}",
            plain_count_with_noun(it.records.len(), "record"),
            it.partition,
            it.broker,
            describe_outcome(it)
        ),
        Event::Fetch { partition, from, to, .. } => {
            format!("fetched offsets {from} to {} of {partition}", to.saturating_sub(1))
        }
        Event::LatestOffset { partition, offset, .. } => {
            format!("looked up the end of {partition}: offset {offset}")
        }
        Event::Commit { partition, offset, transactional, .. } => {
            let how = if *transactional { " in a transaction" } else { "" };
            format!("committed offset {offset} of {partition}{how}")
        }
        Event::EndTransaction { committed: true, .. } => "committed a transaction".into(),
        Event::EndTransaction { aborted: true, .. } => "aborted a transaction".into(),
        Event::EndTransaction { .. } => "got no confirmation of a transaction's commit".into(),
        Event::Join { group, topics, .. } => format!("asked to join {group} for {}", list(topics)),
        Event::Heartbeat { group, .. } => format!("sent a heartbeat for {group}"),
        Event::Leave { group, .. } => format!("left {group}"),
        Event::Share(it) => describe_share_exchange(it),
        Event::ShareSessionEnd { .. } => "ended a share session".into(),
        Event::ShareGroup(it) => format!("read share group {} back", it.group),
        Event::Input { partition, offset, .. } => {
            format!("produced offset {offset} of {partition}")
        }
        Event::Leader { partition, broker, .. } => format!("saw broker {broker} lead {partition}"),
        Event::Fault { what } => what.clone(),
        Event::Start { instance } => format!("started instance {}", instance + 1),
        Event::Stop { instance, exited: true } => format!("saw instance {} exit", instance + 1),
        Event::Stop { instance, .. } => format!("stopped instance {}", instance + 1),
        Event::Recovered => "saw that the cluster had recovered".into(),
        Event::Deadline => "stopped waiting".into(),
        Event::Log(it) => format!("read {} back", it.partition),
        Event::Incomplete { reason } => reason.clone(),
        Event::End => "ended the recording".into(),
    }
}

/// Each client's events that are not routine, with their times, by the client's label: what failed,
/// and the first success on a partition after each fault or failure.
pub fn notable_client_events(history: &History) -> BTreeMap<String, Vec<(u64, String)>> {
    let (clients, mut lanes) = (Clients::of(history), BTreeMap::<String, Vec<_>>::new());
    let mut routine = BTreeMap::new();
    for TimedEvent { at_us, event } in &history.entries {
        let mut is_new =
            |kind, partition, state| routine.insert((kind, partition), state) != Some(state);
        let is_notable = match event {
            Event::Produce(it) => {
                is_new("produce", &it.partition, (it.connection, it.error_code))
                    || it.offset.is_none() && it.acks != 0
            }
            Event::Fetch { partition, connection, .. } => {
                is_new("fetch", partition, (*connection, None))
            }
            Event::Commit { partition, connection, .. } => {
                is_new("commit", partition, (*connection, None))
            }
            Event::Share(it) => {
                let is_repeated = it.delivered.iter().any(|it| it.2 > 1);
                is_new("share", &it.partition, (it.broker.unsigned_abs().into(), it.error_code))
                    || is_repeated
            }
            Event::EndTransaction { committed, .. } => !committed,
            Event::Join { .. } | Event::Leave { .. } => true,
            Event::Fault { .. } => {
                routine.clear();
                false
            }
            _ => false,
        };
        if is_notable && let Some(label) = clients.label(event) {
            lanes.entry(label).or_default().push((*at_us, describe_event(event)));
        }
    }
    lanes
}
