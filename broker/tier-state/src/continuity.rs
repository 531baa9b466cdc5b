//! Whether a log continues a tier. A leader whose log does not would give a tiered offset another
//! record.

use metadata::LastBatch;
use records::BatchHeader;

/// What the check needs to know about a log.
#[derive(Clone, Copy, Debug)]
pub struct LocalLog {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The leader epoch of the record just below the tiered end.
    pub epoch: Option<i32>,
    /// The batch of that record. It is needed only if two leaders may have had one epoch.
    pub batch: Option<BatchHeader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    Continues,
    EndsEarly,
    Differs,
}

/// Compares a log with a tier that ends at `end_offset`. Logs that have the same leader epoch at an
/// offset are the same up to it. Without a `last_batch`, the log need only reach the end.
pub fn continuity(end_offset: i64, last_batch: Option<LastBatch>, log: &LocalLog) -> Continuity {
    let is_last = |last: LastBatch| {
        log.epoch.unwrap_or(-1) == last.leader_epoch
            && log.batch.is_none_or(|it| it.next_offset() == end_offset && it.crc == last.crc)
    };
    if log.end_offset < end_offset {
        Continuity::EndsEarly
    } else if log.start_offset >= end_offset || last_batch.is_none_or(is_last) {
        Continuity::Continues
    } else {
        Continuity::Differs
    }
}

pub(crate) fn identity(header: &BatchHeader) -> LastBatch {
    LastBatch { leader_epoch: header.partition_leader_epoch, crc: header.crc }
}
