//! What the pipeline asks of the copier's tasks that do I/O.

use kafka::messages::FetchRequest;
use mirror_protocol::{Append, PartitionId, Probe};
use tokio::time::Instant;

use crate::cluster::Located;

#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) unix_ms: i64,
}

/// A partition of the source, and the attempt that a request was made for.
pub(super) type Ticket = (PartitionId, u64);

#[derive(Debug)]
pub(super) enum Job {
    Fetch { broker: i32, request: FetchRequest },
    Locate { broker: i32, tickets: Vec<Ticket>, partitions: Vec<Located> },
    Inspect { broker: i32, tickets: Vec<Ticket>, probes: Vec<Probe> },
    Append { broker: i32, tickets: Vec<Ticket>, appends: Vec<Append> },
}

/// What the copier's other tasks must do for the pipeline.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    pub(super) source_leaders: bool,
    pub(super) target_leaders: bool,
    pub(super) report: bool,
    pub(super) stop: bool,
    pub(super) keys: bool,
}
