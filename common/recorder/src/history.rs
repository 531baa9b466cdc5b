//! The cluster events of a server's present and earlier processes, as `janus explain` reads them.
//!
//! An event has an age instead of a time, so a reader needs no common clock with the server.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::log::TimestampedEvent;
use crate::store::StoreEvent;
use crate::store_log::{Entry, Source};

/// How many store events from before the requested time are returned, to show the store's state then.
const EARLIER_STORE_EVENTS: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Server {
    Controller(i32),
    Broker(i32),
    ZooKeeper(i32),
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::ZooKeeper(id) => write!(f, "zookeeper {id}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AgedEvent<E = Event> {
    /// The time from the event until the history was read. It is negative if the wall clock was set
    /// back by more than that.
    pub age_us: i64,
    #[serde(flatten)]
    pub event: E,
}

/// The events of one process, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessHistory {
    /// If false, the ages rest on the wall clock, which may have been set since.
    pub is_running: bool,
    /// Whether earlier events of the process were discarded.
    pub is_truncated: bool,
    pub events: Vec<AgedEvent>,
    /// The events of a running controller's metadata store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub store: Vec<AgedEvent<StoreEvent>>,
}

impl ProcessHistory {
    /// `uptime_us` is what the process's monotonic clock shows now, or would if it were running.
    pub(crate) fn new<'a>(
        entries: impl Iterator<Item = &'a TimestampedEvent> + Clone,
        is_running: bool,
        uptime_us: i64,
        age_max_us: u64,
    ) -> Self {
        let aged = |it: &TimestampedEvent| AgedEvent {
            age_us: uptime_us.saturating_sub_unsigned(it.uptime_us),
            event: it.event.clone(),
        };
        let is_wanted = |it: &AgedEvent| it.age_us.max(0).unsigned_abs() <= age_max_us;
        let first = entries.clone().next().map(aged);
        Self {
            is_running,
            is_truncated: first.is_some_and(|it| it.event != Event::Started && is_wanted(&it)),
            // Keep what says who led, however old it is.
            events: entries.map(aged).filter(|it| is_wanted(it) || it.event.sets_role()).collect(),
            store: Vec::new(),
        }
    }

    /// Adds the store events of the last `age_max_us`, and the earlier ones that give their context.
    pub(crate) fn add_store_events(&mut self, entries: &[Entry], uptime_us: u64, age_max_us: u64) {
        let age_us = |it: &Entry| uptime_us.saturating_sub(it.uptime_us);
        let first = entries.partition_point(|it| age_max_us < age_us(it));
        let (earlier, wanted) = entries.split_at(first.saturating_sub(EARLIER_STORE_EVENTS));
        let mut kinds = Vec::new();
        let lasting = Vec::from_iter(earlier.iter().rev().filter(|it| {
            let Source::Ready(event) = &it.source else { return false };
            let kind = std::mem::discriminant(&**event);
            let is_newest = event.is_lasting() && !kinds.contains(&kind);
            kinds.extend(is_newest.then_some(kind));
            is_newest
        }));
        let aged =
            |it: &Entry| AgedEvent { age_us: age_us(it).cast_signed(), event: it.source.build() };
        self.store = lasting.into_iter().rev().chain(wanted).map(aged).collect();
    }
}

/// What one server returned.
#[derive(Clone, Debug)]
pub struct ServerHistory {
    pub server: Server,
    /// When the server read its clock, on the wall clock of the reader.
    pub read_unix_us: u64,
    /// Oldest first.
    pub processes: Vec<ProcessHistory>,
}

/// What the servers of a cluster returned.
#[derive(Clone, Debug, Default)]
pub struct ClusterHistory {
    pub servers: Vec<ServerHistory>,
    /// The servers that returned nothing, each with the reason.
    pub unread: Vec<(Server, String)>,
}
