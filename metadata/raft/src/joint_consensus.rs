//! Completes interrupted voter changes. openraft changes the voters in two steps (joint consensus).
//! If the leader fails after the first step, the next leader performs the second one here.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;

use crate::types::{NodeKey, Raft};

/// The timeout for committing a membership change.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Completes changes that a previous leader left in joint consensus, where a commit needs a
/// majority of both the old and the new voters. Never returns.
pub(crate) async fn keep_finishing_stalled_changes(raft: Raft, me: NodeKey) {
    let metrics = raft.metrics();
    let mut seen = None;
    loop {
        tokio::time::sleep(CHANGE_TIMEOUT).await;
        let joint_consensus = {
            let now = metrics.borrow_watched();
            let members = &now.membership_config;
            let is_joint = now.current_leader == Some(me) && members.get_joint_config().len() > 1;
            is_joint.then(|| *members.log_id()).flatten()
        };
        if joint_consensus.is_some() && joint_consensus == seen {
            tracing::warn!("Completing a voter change that a previous leader started");
            let empty_change = ChangeMembers::AddVoterIds(BTreeSet::new());
            if let Err(error) = raft.change_membership(empty_change, false).await {
                tracing::warn!("Failed to complete the voter change: {error}");
            }
        }
        seen = joint_consensus;
    }
}
