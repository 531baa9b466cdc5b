//! Checks, before every change of the raft voters, that enough voters are running to commit the
//! change.
//!
//! A new membership takes effect as soon as it is appended to the log, and cannot be withdrawn. If
//! either the old or the new voters lack a running majority, nothing can be committed from then on.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use metadata::ControllerId;
use metadata::can_stop::{Redundancy, StopBlocker};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;

use crate::types::{Member, Metrics, NodeKey, Raft, matched_log_id};

/// The minimum time that voters get to respond before a voter change. The election timeout
/// can lengthen it.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The error for a voter set in which too few voters are in sync to commit.
#[derive(Debug)]
pub(crate) struct NoMajority {
    blocker: StopBlocker,
    unavailable: Vec<ControllerId>,
}

/// Waits until a majority of both the old and the new voters is in sync. A voter counts if it stores
/// an empty entry that this call writes. A response alone proves nothing about its log or its disk.
pub(crate) async fn wait_for_old_and_new_majorities(
    raft: &Raft,
    change: &ChangeMembers<NodeKey, Member>,
    within: Duration,
) -> Result<(), NoMajority> {
    let initial = metrics(raft);
    let old: BTreeSet<NodeKey> =
        initial.membership_config.get_joint_config().last().cloned().unwrap_or_default();
    let new: BTreeSet<NodeKey> = match change {
        ChangeMembers::AddVoterIds(added) => old.union(added).copied().collect(),
        ChangeMembers::RemoveVoters(removed) => old.difference(removed).copied().collect(),
        // Other changes need no check: they affect only observers and endpoints.
        _ => return Ok(()),
    };
    let deadline = tokio::time::Instant::now() + within.max(RESPONSE_TIMEOUT_MIN);
    // Ignore a failure: too few voters then have the entry.
    let _ = tokio::time::timeout_at(deadline, raft.write_blank()).await;
    loop {
        let now = metrics(raft);
        let is_in_sync =
            |key: &NodeKey| matched_log_id(&now, key).map(|it| it.index) > initial.last_log_index;
        let in_sync: BTreeSet<NodeKey> = old.union(&new).copied().filter(is_in_sync).collect();
        let outcome = check_majority(&new, &in_sync).and(check_majority(&old, &in_sync));
        if outcome.is_ok() || tokio::time::Instant::now() >= deadline {
            return outcome;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn metrics(raft: &Raft) -> Metrics {
    raft.metrics().borrow_watched().clone()
}

fn check_majority(
    voters: &BTreeSet<NodeKey>,
    in_sync: &BTreeSet<NodeKey>,
) -> Result<(), NoMajority> {
    let unavailable: Vec<ControllerId> = voters.difference(in_sync).map(|it| it.id).collect();
    let redundancy = Redundancy::of_raft(voters.len(), voters.len() - unavailable.len());
    match redundancy.stop_blocker(false, "the controller quorum") {
        Some(blocker) => Err(NoMajority { blocker, unavailable }),
        None => Ok(()),
    }
}

impl fmt::Display for NoMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.unavailable.iter().map(ToString::to_string).collect();
        write!(
            f,
            "the voters were not changed: {}; first start or remove the controllers that are down \
             or lagging: {}",
            self.blocker,
            ids.join(", ")
        )
    }
}
