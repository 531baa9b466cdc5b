//! Deletes spare logs, so that they never take space from a live replica.

use std::sync::Arc;

use metadata::ClusterImage;
use mutants::{Mutant, RecoveryPath};
use partition_log::{RemovalReason, StorageError};
use replica_state::spare_logs_to_delete;

use crate::blocking;
use crate::logs::StrayEntry;
use crate::replica::ReplicaManager;
use crate::replica::topic_config::TopicConfigs;

/// How much space the spare logs of a log directory may keep.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpareLimit {
    FreeSpace,
    Nothing,
}

/// Whether the partition lacks the entry's records, and may once have committed them.
pub(super) fn may_be_last_copy(entry: &StrayEntry) -> bool {
    entry.is_expected
        && entry.is_spare
        && !entry.was_uncommitted
        && entry.stray.last_epoch.is_some()
}

/// Whether the entry is spare, and enough replicas have the records that were committed instead.
pub(super) fn is_dispensable(
    entry: &StrayEntry,
    image: &ClusterImage,
    configs: &mut TopicConfigs<'_>,
) -> bool {
    let is_safe =
        |it: &metadata::Partition| it.isr.len() >= configs.of(&it.id.topic).min_isr.of(it);
    entry.is_expected
        && entry.is_spare
        && !may_be_last_copy(entry)
        && entry.partition(image).filter(|it| it.leader.is_some()).is_some_and(is_safe)
}

/// Deletes a log directory's spare logs down to `limit`. Returns whether that has freed any space.
pub(crate) async fn delete_spare_logs(
    replicas: &Arc<ReplicaManager>,
    image: Arc<ClusterImage>,
    directory: usize,
    limit: SpareLimit,
) -> bool {
    if mutants::active(Mutant::KeepSpareLogs) {
        return false;
    }
    let replicas = replicas.clone();
    let job = blocking::spawn_blocking_future(async move {
        let mut has_freed = false;
        for entry in excess(&replicas, &image, directory, limit) {
            match delete(&replicas, &entry).await {
                Ok(()) => has_freed = true,
                Err(error) => tracing::warn!("cannot delete {}: {error}", entry.stray.name),
            }
        }
        has_freed
    });
    job.await.unwrap_or(false)
}

fn excess(
    replicas: &ReplicaManager,
    image: &ClusterImage,
    directory: usize,
    limit: SpareLimit,
) -> Vec<StrayEntry> {
    let (health, options) = (replicas.logs().health(), replicas.options());
    let mut configs = TopicConfigs::new(&options.settings, image, options.me);
    let mut spare = replicas.logs().strays().spare();
    spare.retain(|it| {
        health.directory_containing(it.path()) == Some(directory)
            && is_dispensable(it, image, &mut configs)
    });
    if limit == SpareLimit::FreeSpace && !spare.is_empty() {
        let sizes = Vec::from_iter(spare.iter().map(|it| it.stray.size_bytes));
        let space = health.disk_space(directory).ok().filter(|it| it.total_bytes > 0);
        spare.truncate(space.map_or(0, |it| spare_logs_to_delete(&sizes, it.free_bytes)));
    }
    spare
}

async fn delete(replicas: &ReplicaManager, entry: &StrayEntry) -> Result<(), StorageError> {
    let strays = replicas.logs().strays();
    // A metadata update may be about to serve the log again, or an operator to restore it.
    let unchanged = replicas.lock_changes().await;
    let Some(entry) = strays.get(&entry.stray.id()).ok().filter(|it| it.is_expected) else {
        return Ok(());
    };
    let deleted = strays.take_for_deletion(&entry, RemovalReason::Spare)?;
    drop(unchanged);
    mutants::mark_reached(RecoveryPath::RetiredLogDeleted);
    deleted.map_or(Ok(()), |it| it.remove())
}
