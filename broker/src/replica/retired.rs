//! Deletes retired logs and strays by the rule of [`replica_state::RetiredRecords`].
//!
//! The task asks the members of the ISR whether they have a retired log's last batch. Equal offsets
//! would not do, because after a data loss they can hold other records. It then has enough members
//! sync and verify their own copies.
//!
//! | The replicas | The retired log |
//! |---|---|
//! | Have the same records | Is deleted |
//! | Lack only records above its high watermark | Is deleted, except for that tail |
//! | Lack committed records, or had an unclean election since | Becomes a stray |
//! | Have other records at those offsets | Is spare |
//! | Find a corrupt batch in their own logs | Stays, for their repair |

mod copies;
mod spare;
mod verifying;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::ClusterImage;
use mutants::RecoveryPath;
use partition_log::{RemovalReason, stray};
use records::BatchHeader;
use replica_state::RetiredRecords;
use strays::{StrayId, StrayReason, VerifyRequest};
use tokio::time::{Instant, sleep};

use self::copies::{Copies, CopyFinder, Subject};
pub(super) use self::spare::{SpareLimit, delete_spare_logs};
pub use self::verifying::verify;
use super::ReplicaManager;
use super::topic_config::TopicConfigs;
use crate::blocking;
use crate::control::ImagePublisher;
use crate::logs::{StrayEntry, StrayError};
use crate::peer::{PeerOptions, RoundConnections};

const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the task looks for new entries and for metadata changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A failed attempt is followed by a pause of at least this many times its duration.
const PAUSE_FACTOR: u32 = 4;

pub struct RetiredLogCleaner {
    pub replicas: Arc<ReplicaManager>,
    pub images: ImagePublisher,
    pub peer: PeerOptions,
}

/// When to look at an entry again, unless its partition changes earlier.
#[derive(Clone, Copy)]
struct Retry {
    due: Instant,
    pause: Duration,
    partition_epoch: i32,
}

impl RetiredLogCleaner {
    /// Runs until the task is dropped. Start it after log recovery.
    pub async fn run(self) {
        let mut retries: BTreeMap<StrayId, Retry> = BTreeMap::new();
        loop {
            let strays = self.replicas.logs().strays();
            if strays.has_work() {
                self.run_round(&mut retries).await;
            }
            let due = retries.values().map(|it| it.due.saturating_duration_since(Instant::now()));
            tokio::select! {
                () = strays.added() => {}
                () = sleep(due.fold(util::clock::until_tick(IDLE_INTERVAL), Duration::min)) => {}
            }
            if !strays.has_work() {
                retries.clear();
            }
        }
    }

    async fn run_round(&self, retries: &mut BTreeMap<StrayId, Retry>) {
        let replicas = self.replicas.clone();
        let entries = blocking::run(move || replicas.logs().strays().entries()).await;
        // Wait for the metadata update that may have retired one of them.
        drop(self.replicas.lock_changes().await);
        let (image, options) = (self.images.load(), self.replicas.options());
        let mut configs = TopicConfigs::new(&options.settings, &image, options.me);
        let mut finder = CopyFinder {
            peer: &self.peer,
            replicas: &self.replicas,
            image: &image,
            connections: RoundConnections::default(),
        };
        let mut earlier = std::mem::take(retries);
        for entry in entries.unwrap_or_default() {
            // Its topic may have been deleted before this broker took the entry over.
            if self.replicas.logs().disposer().is_of_deleted_topic(&image, &entry) {
                self.delete(&entry, RemovalReason::TopicDeleted).await.ok();
            }
            // The configuration of a partition is outdated until its election after a recovery.
            let Some(partition) = entry.partition(&image).filter(|it| it.leader.is_some()) else {
                continue;
            };
            // An outdated image would have the replicas of the previous leader epoch vouch for
            // records that they are about to truncate.
            let own = self
                .replicas
                .get((entry.stray.topic_id.unwrap_or_default(), entry.stray.partition));
            if own.is_some_and(|it| it.leader_epoch() > partition.leader_epoch) {
                continue;
            }
            let (config, records) =
                (configs.of(&partition.id.topic), self.describe(&entry, partition));
            let (id, started, partition_epoch) =
                (entry.stray.id(), Instant::now(), partition.partition_epoch);
            let retry = earlier.remove(&id).filter(|it| it.partition_epoch == partition_epoch);
            let required = config.min_isr.of(partition);
            let now_ms = self.replicas.disks().other_clocks().confirmed_now_ms();
            let outcome = if records.has_expired(
                config.log.effective_retention_ms(),
                config.log.delete,
                now_ms,
            ) {
                self.delete(&entry, RemovalReason::RetentionTime).await
            } else if records.has_expired_as_spare(now_ms)
                && spare::is_dispensable(&entry, &image, &mut configs)
            {
                self.delete(&entry, RemovalReason::Spare).await
            } else if records.has_expired_as_spare(now_ms) && spare::may_be_last_copy(&entry) {
                self.keep_as_stray(&entry).await
            } else if records.is_expected
                && records.offsets.end <= self.deleted_below(&entry, partition)
            {
                self.delete(&entry, RemovalReason::BelowLogStart).await
            } else if let Some(retry) = retry.filter(|it| it.due > started) {
                retries.insert(id, retry);
                continue;
            } else if image
                .mirror_of(&partition.id.topic)
                .is_some_and(|it| matches!(it.state, metadata::MirrorState::Stopped(_)))
            {
                // Its replicas would vouch for records that `janus mirror resume` is about to
                // truncate.
                Ok(())
            } else if let Some(tiered_end) = self.tiered_end(&image, &entry, partition) {
                let (entry, config) = (&entry, config.log);
                let subject =
                    Subject { entry, records, partition, config, tiered_end, required, now_ms };
                self.delete_if_replicated(&mut finder, &subject).await
            } else {
                Ok(())
            };
            if let Err(error) = outcome {
                tracing::warn!("{}: cannot clean up {}: {error}", partition.id, entry.stray.name);
            }
            let pause = retry.map_or(RETRY_MIN, |it| (it.pause * 2).min(RETRY_MAX));
            let due = Instant::now() + pause.max(started.elapsed() * PAUSE_FACTOR);
            retries.insert(id, Retry { due, pause, partition_epoch });
        }
    }

    fn describe(&self, entry: &StrayEntry, partition: &metadata::Partition) -> RetiredRecords {
        let stray = &entry.stray;
        let key = (stray.topic_id.unwrap_or_default(), stray.partition);
        let proven = self.replicas.logs().disposer().last_unclean_election_epoch(key);
        let is_all_deleted = stray.reason == StrayReason::Unassigned
            && (1..=stray.high_watermark).contains(&stray.end_offset);
        // A torn write has no known end.
        let is_torn = stray.last_epoch.is_none() && !is_all_deleted;
        RetiredRecords {
            offsets: stray.start_offset
                ..stray.end_offset.max(stray.start_offset + i64::from(is_torn)),
            high_watermark: stray.high_watermark,
            retired_ms: entry.retired_ms,
            is_expected: entry.is_expected,
            missed_unclean_election: stray.last_epoch.is_some()
                && stray.last_epoch < proven.max(partition.unclean_epoch()),
            is_whole_log: stray.reason != StrayReason::Truncated || entry.is_left_behind,
        }
    }

    /// The end of the partition's tier, or 0. `None` while this broker cannot rely on the tier.
    fn tiered_end(
        &self,
        image: &ClusterImage,
        entry: &StrayEntry,
        partition: &metadata::Partition,
    ) -> Option<i64> {
        let Some(tier) =
            image.tier_of(entry.stray.topic_id.unwrap_or_default(), entry.stray.partition)
        else {
            return Some(0);
        };
        let has_bucket = self.replicas.disks().has_bucket_lease();
        (has_bucket && tier.is_verified_in(partition.leader_epoch)).then_some(tier.end_offset)
    }

    /// The partition's log start offset. For a truncated tail, that of this broker's replica counts too.
    fn deleted_below(&self, entry: &StrayEntry, partition: &metadata::Partition) -> i64 {
        let key = (entry.stray.topic_id.unwrap_or_default(), entry.stray.partition);
        let own = self.replicas.get(key).and_then(|it| it.offsets().ok());
        let own =
            own.filter(|_| entry.stray.reason == StrayReason::Truncated && !entry.is_left_behind);
        partition.states.log.deleted_below.max(own.map_or(0, |it| it.log_start_offset))
    }

    async fn delete_if_replicated(
        &self,
        finder: &mut CopyFinder<'_>,
        subject: &Subject<'_>,
    ) -> Result<(), StrayError> {
        let Subject { entry, records, partition, .. } = subject;
        let reason = match entry.stray.reason {
            StrayReason::Unassigned => RemovalReason::Reassigned,
            _ => RemovalReason::Replicated,
        };
        if read(entry, |it| Ok(stray::has_no_records(it.path()))).await? {
            return self.delete(entry, reason).await;
        }
        // The summary of a log that cannot be read says nothing about its records.
        if records.is_whole_log && entry.stray.last_epoch.is_none() {
            return self.keep_as_stray(entry).await;
        }
        let replicas = self.replicas.clone();
        let last_header =
            read(entry, move |it| Ok(replicas.logs().strays().last_header(it))).await?;
        let mut request = VerifyRequest {
            topic_id: entry.stray.topic_id.unwrap_or_default(),
            partition: entry.stray.partition,
            leader_epoch: partition.leader_epoch,
            from_offset: records.offsets.start,
            end_offset: records.offsets.end,
            last_epoch: entry.stray.last_epoch,
            last_header,
        };
        let is_spare = loop {
            let (epoch, end_offset) = match finder.find(subject, &request).await {
                Copies::Enough if request.end_offset < records.offsets.end => {
                    let (replicas, offset) = (self.replicas.clone(), request.end_offset);
                    let epoch = request.last_epoch;
                    read(entry, move |it| replicas.logs().strays().retire_tail(it, offset, epoch))
                        .await?;
                    return self.delete(entry, reason).await;
                }
                Copies::Enough => return self.delete(entry, reason).await,
                Copies::Differ { epoch, end_offset } if records.is_whole_log => (epoch, end_offset),
                Copies::Deleted if records.is_whole_log => {
                    return self.keep_as_stray(entry).await;
                }
                Copies::Differ { .. } | Copies::Deleted => break true,
                // Bytes without an intact batch are no copy of anything.
                Copies::TooFew => break request.last_epoch.is_none(),
            };
            // A removed leader usually has a few records that it never replicated. They must not
            // keep the whole log on disk.
            let below = end_offset.min(request.end_offset - 1);
            let shared =
                read(entry, move |it| Ok(stray::last_header(it.path(), below, epoch)?)).await?;
            let header = shared.as_deref().and_then(|it| BatchHeader::parse(it).ok());
            let shared_end = header.map_or(records.offsets.start, |it| it.next_offset());
            if !records.may_be_uncommitted_from(shared_end.max(records.offsets.start)) {
                return self.keep_as_stray(entry).await;
            }
            if shared_end <= records.offsets.start || records.retired_ms.is_none() {
                break shared_end <= records.offsets.start;
            }
            let last_epoch = header.map(|it| it.partition_leader_epoch);
            request = VerifyRequest {
                end_offset: shared_end,
                last_epoch,
                last_header: shared,
                ..request
            };
        };
        self.replicas.logs().strays().set_spare(&entry.stray.id(), is_spare);
        Ok(())
    }

    async fn keep_as_stray(&self, entry: &StrayEntry) -> Result<(), StrayError> {
        let replicas = self.replicas.clone();
        let _unchanged = self.replicas.lock_changes().await;
        read(entry, move |it| replicas.logs().strays().mark_unexpected(it)).await
    }

    async fn delete(&self, entry: &StrayEntry, reason: RemovalReason) -> Result<(), StrayError> {
        let replicas = self.replicas.clone();
        // A metadata update may be about to serve the log again.
        let _unchanged = self.replicas.lock_changes().await;
        mutants::mark_reached(RecoveryPath::RetiredLogDeleted);
        read(entry, move |it| Ok(replicas.logs().strays().delete(it, reason)?)).await
    }
}

/// Works with an entry's files, outside the threads that serve clients.
async fn read<T: Send + 'static>(
    entry: &StrayEntry,
    work: impl FnOnce(&StrayEntry) -> Result<T, StrayError> + Send + 'static,
) -> Result<T, StrayError> {
    let entry = entry.clone();
    blocking::run(move || work(&entry)).await.unwrap_or(Err(StrayError::NotFound))
}
