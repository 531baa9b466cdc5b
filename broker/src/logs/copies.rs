//! Tracks the logs that are being copied from their leaders: those that were lost with a log
//! directory, and those that a reassignment adds. A lost log waits until its size is known and fits.
//! Any copy is deleted before it fills its directory, and then waits in the same way.
//!
//! ```text
//!  waiting --the leader's log fits--> running --joins the ISR--> an ordinary replica
//!     ^                                  |
//!     '-- its directory is nearly full --'
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use kafka::PartitionId;
use tokio::sync::Notify;
use util::locks;

use super::budget::NoSpace;

/// The delay before asking a leader again for a log size that it did not report.
const RETRY_MS: i64 = 500;
/// How often a lost replica that did not fit on disk is checked again.
const RECHECK_MS: i64 = 1_000;
/// The backoff after a partly re-replicated log was deleted for lack of space. It doubles each
/// time, because the free space may overstate what fits, for example under a quota.
const DROP_BACKOFF_MS: i64 = 1_000;
const DROP_BACKOFF_MS_MAX: i64 = 600_000;

/// Why re-replicating a lost log from its leader is postponed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReReplicationDeferral {
    #[error("its log is copied once its leader has reported the size, if it fits")]
    Unsized,
    #[error(
        "its log is not copied: {0}; free space, replace a failed disk, or reassign the partition to \
         another broker"
    )]
    NoSpace(NoSpace),
    #[error(
        "its incomplete copy was deleted because log directory {} ran out of space; free space, \
         replace a failed disk, or reassign the partition to another broker",
        .0.display()
    )]
    Dropped(PathBuf),
}

#[derive(Default)]
struct ReReplication {
    /// Why re-replication is postponed, or `None` while it is running.
    deferral: Option<ReReplicationDeferral>,
    /// The size of the leader's log.
    leader_bytes: Option<u64>,
    /// The earliest time at which to ask the leader for the size of its log.
    request_at_ms: i64,
    drop_backoff_ms: i64,
    /// Whether fetched records were not appended for lack of space, since the last check.
    was_refused: bool,
}

#[derive(Default)]
pub struct ReReplications {
    copies: Mutex<BTreeMap<PartitionId, ReReplication>>,
    size_needed: Notify,
    open_due: Notify,
    started: Notify,
}

impl ReReplications {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, ReReplication>> {
        locks::strict::lock(&self.copies)
    }

    /// Applies `change` to the re-replication state of a lost replica, creating it if needed.
    fn update<T>(&self, key: PartitionId, change: impl FnOnce(&mut ReReplication) -> T) -> T {
        let changed = change(self.lock().entry(key).or_default());
        self.size_needed.notify_one();
        changed
    }

    pub fn is_running(&self, key: PartitionId) -> bool {
        self.lock().get(&key).is_some_and(|it| it.deferral.is_none())
    }

    pub(super) fn is_deferred(&self, key: PartitionId) -> bool {
        self.lock().get(&key).is_some_and(|it| it.deferral.is_some())
    }

    /// The replicas being re-replicated, each with the size of the leader's log, or 0 if unknown.
    pub(super) fn running(&self) -> Vec<(PartitionId, u64)> {
        let copies = self.lock();
        let running = copies.iter().filter(|(_, it)| it.deferral.is_none());
        running.map(|(key, it)| (*key, it.leader_bytes.unwrap_or(0))).collect()
    }

    pub fn has_leader_size(&self, key: PartitionId) -> bool {
        self.lock().get(&key).is_some_and(|it| it.leader_bytes.is_some())
    }

    pub fn is_any_leader_size_unknown(&self) -> bool {
        self.lock().values().any(|it| it.leader_bytes.is_none())
    }

    /// The lost replicas whose leaders should be asked for their log size now, in order.
    pub fn due_for_size_request(&self, now_ms: i64) -> Vec<PartitionId> {
        let copies = self.lock();
        let due = copies.iter().filter(|(_, it)| it.is_due_for_size_request(now_ms));
        due.map(|(key, _)| *key).collect()
    }

    /// Stores the log sizes that a leader returned. A size is `None` if the leader did not report
    /// it for that replica.
    pub fn set_leader_sizes(&self, sizes: Vec<(PartitionId, Option<u64>)>, now_ms: i64) {
        let mut copies = self.lock();
        for (key, leader_bytes) in sizes {
            let Some(copy) = copies.get_mut(&key).filter(|it| it.is_due_for_size_request(now_ms))
            else {
                continue;
            };
            (copy.leader_bytes, copy.request_at_ms) = (leader_bytes, now_ms + RETRY_MS);
            if leader_bytes.is_some() && copy.deferral.is_some() {
                self.request_open_retry();
            }
        }
    }

    /// Waits until a lost replica may need the size of its leader's log.
    pub async fn wait_for_size_request(&self) {
        self.size_needed.notified().await;
    }

    /// Waits until it is time to retry re-replicating a lost log, usually because the leader has
    /// reported its log size.
    pub async fn wait_for_open_retry(&self) {
        self.open_due.notified().await;
    }

    pub fn request_open_retry(&self) {
        self.open_due.notify_one();
    }

    /// Returns and clears the leader's log size for a replica whose own log was lost. Each attempt
    /// to re-replicate needs a fresh size, because the leader's log changes.
    pub(super) fn take_leader_size(&self, key: PartitionId, now_ms: i64) -> Option<u64> {
        let mut copies = self.lock();
        let copy = copies.get_mut(&key).filter(|it| it.deferral.is_some())?;
        let leader_bytes = copy.leader_bytes.take()?;
        copy.request_at_ms = now_ms + RECHECK_MS;
        self.size_needed.notify_one();
        Some(leader_bytes)
    }

    /// Postpones re-replication of a lost log until the size of the leader's log is known. Returns
    /// the latest reason for the postponement.
    pub(super) fn defer_for_leader_size(&self, key: PartitionId) -> ReReplicationDeferral {
        self.update(key, |copy| copy.deferral.get_or_insert(ReReplicationDeferral::Unsized).clone())
    }

    /// Postpones re-replication of a lost log until there is disk space. Returns false if it was
    /// already postponed for lack of space.
    pub(super) fn defer_for_space(&self, key: PartitionId, error: NoSpace) -> bool {
        let before =
            self.update(key, |copy| copy.deferral.replace(ReReplicationDeferral::NoSpace(error)));
        !matches!(before, Some(ReReplicationDeferral::NoSpace(_)))
    }

    /// Marks a lost replica as being re-replicated. `leader_bytes` is the size of the leader's log,
    /// or `None` if re-replication began before a restart.
    pub(super) fn mark_running(&self, key: PartitionId, leader_bytes: Option<u64>) {
        self.update(key, |copy| (copy.deferral, copy.leader_bytes) = (None, leader_bytes));
        self.started.notify_one();
    }

    /// Waits until at least one copy is running.
    pub async fn wait_until_any_runs(&self) {
        while self.lock().values().all(|it| it.deferral.is_some()) {
            self.started.notified().await;
        }
    }

    /// Sets whether a copy was refused space. Returns the previous value.
    pub(super) fn set_refused(&self, key: PartitionId, was_refused: bool) -> bool {
        let mut copies = self.lock();
        copies.get_mut(&key).is_some_and(|it| std::mem::replace(&mut it.was_refused, was_refused))
    }

    /// Backs off after a partly re-replicated log was deleted from `directory` to free space.
    pub(super) fn back_off_after_drop(
        &self,
        key: PartitionId,
        directory: PathBuf,
        now_ms: i64,
    ) -> ReReplicationDeferral {
        self.update(key, |copy| {
            copy.drop_backoff_ms =
                (2 * copy.drop_backoff_ms).clamp(DROP_BACKOFF_MS, DROP_BACKOFF_MS_MAX);
            (copy.leader_bytes, copy.request_at_ms) = (None, now_ms + copy.drop_backoff_ms);
            copy.deferral.insert(ReReplicationDeferral::Dropped(directory)).clone()
        })
    }

    pub(super) fn remove(&self, key: PartitionId) {
        self.lock().remove(&key);
    }
}

impl ReReplication {
    fn is_due_for_size_request(&self, now_ms: i64) -> bool {
        self.leader_bytes.is_none() && self.request_at_ms <= now_ms
    }
}

#[cfg(test)]
mod tests {
    use metadata::Uuid;

    use super::*;

    const KEY: PartitionId = (Uuid::nil(), 0);

    fn assert_due_at(copies: &ReReplications, due_ms: i64) {
        assert!(copies.due_for_size_request(due_ms - 1).is_empty());
        assert_eq!(copies.due_for_size_request(due_ms), [KEY]);
    }

    #[test]
    fn each_attempt_needs_a_fresh_leader_log_size() {
        let copies = ReReplications::default();
        assert_eq!(copies.defer_for_leader_size(KEY), ReReplicationDeferral::Unsized);
        copies.set_leader_sizes(vec![(KEY, None)], 1_000);
        assert_due_at(&copies, 1_000 + RETRY_MS);
        copies.set_leader_sizes(vec![(KEY, Some(7))], 2_000);
        assert_eq!(
            (copies.take_leader_size(KEY, 2_000), copies.take_leader_size(KEY, 2_000)),
            (Some(7), None)
        );
        assert_due_at(&copies, 2_000 + RECHECK_MS);
    }

    #[test]
    fn a_dropped_copy_waits_longer_each_time() {
        let copies = ReReplications::default();
        for backoff_s in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600] {
            copies.mark_running(KEY, Some(7));
            assert_eq!(copies.running(), [(KEY, 7)]);
            let deferral = copies.back_off_after_drop(KEY, "/a".into(), 0);
            // A late response with the leader's log size must not shorten the backoff.
            copies.set_leader_sizes(vec![(KEY, Some(7))], 1);
            assert_eq!(copies.defer_for_leader_size(KEY), deferral);
            assert_due_at(&copies, backoff_s * 1_000);
        }
    }
}
