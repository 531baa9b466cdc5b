//! openraft changes the members of a quorum in two steps. If a leader ends after the first one, the next leader takes the
//! second one here.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;

use crate::types::{NodeKey, Raft};

/// A change must be committed within this time.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Finishes changes that an earlier leader has left half done. Until then, most of the old voters and most of the new
/// ones are needed. Never ends.
pub(crate) async fn finish_changes(raft: Raft, me: NodeKey) {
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
            let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
            if let Err(error) = raft.change_membership(nothing_more, false).await {
                tracing::warn!("Failed to complete the voter change: {error}");
            }
        }
        seen = joint_consensus;
    }
}
