//! The leader's lease: the time during which no other controller can be elected.
//!
//! Every AppendEntries request asks its receiver for a lease, which is a promise not to vote or
//! campaign for that long. The leader holds the lease while the promises of a majority last.
//! `leader` and `voter` are the pure state machines of the two sides.
//!
//! openraft has a lease too, but it has a fixed length, a leader without a majority keeps renewing
//! it, and a voter can end it only for the rest of the term. So Janus decides every vote before
//! openraft sees it.
//!
//! A heartbeat refers only to an entry that the voter has flushed, so a slow disk delays commits
//! and elections, but does not end the lease. The exception is a throttled write of RocksDB's
//! write-ahead log, which holds a lock that raft's appends need. A dedicated disk avoids that.
//!
//! If the round trip suddenly exceeds the promises, the lease ends. The controller resumes in the
//! same epoch once it has longer ones.

mod leader;
mod round_trips;
mod voter;

use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use self::leader::{Acknowledgement, LeaderLease};
pub(crate) use self::voter::VoterLease;
use crate::types::NodeKey;

/// The highest value that a majority of each of the `voter_sets` has reached. There are two sets
/// during a change of the voters. `None` if there is no voter.
pub(crate) fn reached_by_majority<T: Ord>(
    voter_sets: &[BTreeSet<NodeKey>],
    value_of: impl Fn(&NodeKey) -> T,
) -> Option<T> {
    let of_set = |voters: &BTreeSet<NodeKey>| {
        let mut values = Vec::from_iter(voters.iter().map(&value_of));
        values.sort();
        values.into_iter().rev().nth(voters.len() / 2)
    };
    voter_sets.iter().map(of_set).min().flatten()
}

/// Converts a lease to `RaftFrame::lease_ms`.
pub(crate) fn to_wire(lease: Duration) -> Option<u32> {
    Some(lease.as_millis().try_into().unwrap_or(u32::MAX))
}

pub(crate) fn from_wire(lease_ms: Option<u32>) -> Option<Duration> {
    lease_ms.map(|it| Duration::from_millis(it.into()))
}

#[cfg(test)]
mod tests;
