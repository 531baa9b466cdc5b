//! Rejects entries from a leader whose log contradicts what this voter has committed.
//!
//! Such a leader can be elected only by voters that have lost data, as when they are restored from
//! backups. openraft assumes that this never happens: it panics, or joins the two logs.

use std::sync::Mutex;

use metadata::identity::{ConflictKind, StoreConflict};
use openraft::async_runtime::WatchReceiver;
use tonic::Status;
use util::locks;

use crate::types::{LogId, Raft, Vote};

/// Detects that the raft leader's log has diverged from this voter's committed entries.
pub(crate) struct DivergenceCheck {
    raft: Raft,
    /// The term of the last rejected leader, and the first conflict found with its log.
    rejected: Mutex<Option<(u64, StoreConflict)>>,
}

impl DivergenceCheck {
    pub(crate) fn new(raft: Raft) -> Self {
        Self { raft, rejected: Mutex::default() }
    }

    /// Rejects an append or snapshot request from `leader` if the term and index of any of its
    /// entries contradict this voter's committed log.
    pub(crate) fn reject_and_record_divergence(
        &self,
        leader: Vote,
        ids: impl IntoIterator<Item = LogId>,
    ) -> Result<(), Status> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let term = leader.leader_id.term;
        // Skip the check for a deposed leader: its uncommitted entries may differ, and openraft
        // rejects its stale vote anyway.
        let is_current = leader >= metrics.vote;
        let committed =
            metrics.local_committed.filter(|it| is_current && term >= it.leader_id.term);
        let Some(committed) = committed else { return Ok(()) };
        let Some(id) = ids.into_iter().find(|id| is_out_of_order(*id, committed)) else {
            return Ok(());
        };
        let conflict = ConflictKind::Forked.with_detail(format!(
            "controller {} has committed raft entry {} in term {}, but its leader {} has entry {} \
             in term {}",
            metrics.id.id,
            committed.index,
            committed.leader_id.term,
            leader.leader_id.voted_for.id,
            id.index,
            id.leader_id.term
        ));
        let status = Status::data_loss(conflict.to_string());
        let mut rejected = locks::lock(&self.rejected);
        if rejected.as_ref().is_none_or(|(before, _)| *before < term) {
            *rejected = Some((term, conflict));
        }
        Err(status)
    }

    /// How the current raft leader's log diverges from this voter's committed entries, if it does.
    pub(crate) fn conflict(&self) -> Option<StoreConflict> {
        let current = self.raft.metrics().borrow_watched().current_term;
        let rejected = locks::lock(&self.rejected).clone();
        rejected.filter(|(term, _)| *term >= current).map(|(_, conflict)| conflict)
    }
}

/// Whether the log ids `id` and `committed` are ordered differently by term than by index. That
/// cannot happen within one raft log, where terms never decrease.
fn is_out_of_order(id: LogId, committed: LogId) -> bool {
    (id.index > committed.index) != (id > committed)
}
