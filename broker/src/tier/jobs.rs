//! What this broker remembers about the work on each tier that it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka::PartitionId;
use metadata::{ManifestSummary, Uuid};
use tokio::time::Instant;
use util::locks;

#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    is_running: bool,
    /// The highest sequence number that a write has used, even one that has failed.
    pub(super) sequence: u64,
    /// The tier and its manifest after which the keys that it does not need were last deleted.
    pub(super) swept: Option<(Uuid, ManifestSummary)>,
    /// The tiered end, and since when an upload from there has been due.
    pub(super) due_since: Option<(i64, Instant)>,
    /// Why the work is not done.
    pub(super) problem: Option<String>,
}

impl Progress {
    pub(super) fn is_overdue(&self, task_interval: Duration) -> bool {
        const INTERVALS: u32 = 10;
        const MINIMUM: Duration = Duration::from_secs(10);
        let limit = task_interval.saturating_mul(INTERVALS).max(MINIMUM);
        self.due_since.is_some_and(|(_, since)| since.elapsed() >= limit)
    }
}

#[derive(Default)]
pub(super) struct Jobs(Mutex<BTreeMap<PartitionId, Progress>>);

/// Shows that nothing else works on a partition's tier.
pub(super) struct Job {
    jobs: Arc<Jobs>,
    key: PartitionId,
}

impl Jobs {
    pub(super) fn update<T>(&self, key: PartitionId, change: impl FnOnce(&mut Progress) -> T) -> T {
        change(locks::lock(&self.0).entry(key).or_default())
    }

    pub(super) fn get(&self, key: PartitionId) -> Progress {
        locks::lock(&self.0).get(&key).cloned().unwrap_or_default()
    }

    pub(super) fn overdue(&self, task_interval: Duration) -> Vec<(PartitionId, Progress)> {
        let all = locks::lock(&self.0);
        all.iter()
            .filter(|(_, it)| it.is_overdue(task_interval))
            .map(|(key, it)| (*key, it.clone()))
            .collect()
    }

    /// `None` if a job is running.
    pub(super) fn begin(self: &Arc<Self>, key: PartitionId) -> Option<Job> {
        let was_running = self.update(key, |it| std::mem::replace(&mut it.is_running, true));
        (!was_running).then(|| Job { jobs: self.clone(), key })
    }

    /// Forgets the partitions that this broker no longer leads.
    pub(super) fn retain(&self, led: &BTreeSet<PartitionId>) {
        locks::lock(&self.0).retain(|key, it| it.is_running || led.contains(key));
    }
}

impl Job {
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> T {
        self.jobs.update(self.key, change)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.update(|it| it.is_running = false);
    }
}
