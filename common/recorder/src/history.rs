//! The cluster events of a server's present and earlier processes, as `janus explain` reads them.
//!
//! An event has an age instead of a time, so a reader needs no common clock with the server.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::log::TimestampedEvent;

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
pub struct AgedEvent {
    /// The time from the event until the history was read. It is negative if the wall clock was set
    /// back by more than that.
    pub age_us: i64,
    #[serde(flatten)]
    pub event: Event,
}

/// The events of one process, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessHistory {
    /// If false, the ages rest on the wall clock, which may have been set since.
    pub is_running: bool,
    /// Whether earlier events of the process were discarded.
    pub is_truncated: bool,
    pub events: Vec<AgedEvent>,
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
        }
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
