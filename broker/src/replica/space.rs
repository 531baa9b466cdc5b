//! Handles a log directory that runs short of space: deletes its spare logs and then the incomplete
//! copies in it, declares it full if that is not enough, and resumes writes when it has space again.

use std::sync::Arc;
use std::time::Duration;

use metadata::{BrokerId, ClusterImage, ReplicaState};
use mutants::Mutant;
use tokio::time::sleep;
use util::clock::until_tick;

use super::maintenance::enforce_retention_and_unlink_now;
use super::retired::{SpareLimit, delete_spare_logs};
use super::{Partition, ReplicaManager};
use crate::blocking;
use crate::control::Membership;
use crate::logs::DiskHealth;

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check the free space while a copy is running.
const COPY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The metadata used to decide whether a partly re-replicated log may be deleted to free space.
pub(super) struct MetadataForSpaceDecision {
    pub(super) image: Arc<ClusterImage>,
    /// Whether this broker has caught up with the controller, so that the read-only replica states
    /// in `image` are current. They then change only when this broker reports a change.
    pub(super) is_confirmed: bool,
}

impl MetadataForSpaceDecision {
    /// Decides whether a partly re-replicated log may be deleted to free space. Returns an offset
    /// that its log end offset must stay below, or `None` if the log must be kept.
    ///
    /// It is not enough that the replica is outside the ISR, because the leader may be about to add
    /// it. Either of these conditions rules that out:
    /// - The log ends below the leader's high watermark. The high watermark never passes a replica
    ///   that is joining the ISR.
    /// - The replica is marked read-only, so the controller does not admit it to the ISR. The
    ///   broker then reports it as offline, which makes the leader discard its fetch position.
    pub(super) fn droppable_below_offset(
        &self,
        me: BrokerId,
        partition: &Partition,
    ) -> Option<i64> {
        let state = self.image.partitions.get(&partition.id)?;
        let is_dispensable = state.leader.is_some_and(|leader| leader != me)
            && !state.isr.contains(&me)
            && !state.elr.contains(&me)
            && partition.halt_state().is_none();
        let measured = partition.metrics_snapshot().filter(|_| is_dispensable)?;
        let lag = measured.follower_lag?;
        if self.is_confirmed && state.replica_state(me) == ReplicaState::ReadOnly {
            return Some(i64::MAX);
        }
        (lag > 0).then_some(measured.offsets.log_end_offset + lag)
    }
}

pub struct SpaceMonitor {
    pub replicas: Arc<ReplicaManager>,
    pub membership: Membership,
}

impl SpaceMonitor {
    fn health(&self) -> &Arc<DiskHealth> {
        self.replicas.logs().health()
    }

    /// Allocates the reserved disk space of each log directory, which also detects directories that
    /// are already full. Call it after log recovery.
    pub async fn check_space_at_startup(&self) {
        for directory in 0..self.replicas.logs().directories().len() {
            if self.health().has_space(directory) {
                self.allocate_reserve(directory).await;
            }
        }
        self.free_space_or_declare_full().await;
    }

    /// Handles log directories that run out of space or regain it, until the task is dropped.
    pub async fn run(self) {
        tokio::join!(
            self.watch_full_directories(),
            self.limit_spare_logs(),
            self.delete_copies_for_space()
        );
    }

    async fn limit_spare_logs(&self) {
        let strays = self.replicas.logs().strays();
        loop {
            sleep(until_tick(SPACE_CHECK_INTERVAL)).await;
            let is_wanted = strays.take_space_request();
            let limit = if is_wanted { SpareLimit::Nothing } else { SpareLimit::FreeSpace };
            for directory in
                (0..self.replicas.logs().directories().len()).filter(|_| strays.has_work())
            {
                self.delete_spare_logs(directory, limit).await;
            }
        }
    }

    async fn delete_spare_logs(&self, directory: usize, limit: SpareLimit) -> bool {
        delete_spare_logs(&self.replicas, self.membership.images.load(), directory, limit).await
    }

    /// Deletes one copy after the other while their directory is nearly full, so that the replicas
    /// that are in sync keep their space.
    async fn delete_copies_for_space(&self) {
        loop {
            self.replicas.logs().re_replications().wait_until_any_runs().await;
            sleep(COPY_CHECK_INTERVAL).await;
            for directory in 0..self.replicas.logs().directories().len() {
                while self.is_crowded_by_copies(directory).await
                    && (self.delete_spare_logs(directory, SpareLimit::Nothing).await
                        || self.delete_copies(directory, false, 1).await)
                {}
            }
        }
    }

    async fn is_crowded_by_copies(&self, directory: usize) -> bool {
        let replicas = self.replicas.clone();
        let is_crowded = move || replicas.logs().is_crowded_by_copies(directory);
        // A directory that is out of space deletes all of its copies at once.
        self.health().has_space(directory) && blocking::run(is_crowded).await.unwrap_or(false)
    }

    async fn watch_full_directories(&self) {
        let mut status = self.health().subscribe();
        loop {
            self.free_space_or_declare_full().await;
            let full = self.health().full_directories();
            tokio::select! {
                _ = status.changed() => {}
                () = sleep(SPACE_CHECK_INTERVAL), if !full.is_empty() => {
                    for directory in full {
                        self.delete_spare_logs(directory, SpareLimit::Nothing).await;
                        self.abort_re_replications(directory).await;
                        self.free_space(directory).await;
                        self.allocate_reserve(directory).await;
                    }
                }
            }
        }
    }

    async fn free_space_or_declare_full(&self) {
        for directory in self.health().exhausted_directories() {
            if self.delete_spare_logs(directory, SpareLimit::Nothing).await {
                self.try_to_resume(directory).await;
            }
            if !self.health().has_space(directory) && self.abort_re_replications(directory).await {
                self.try_to_resume(directory).await;
            }
            self.health().declare_full(directory);
        }
    }

    async fn try_to_resume(&self, directory: usize) {
        // Keep rejecting appends for a moment, so that a producer's batches in flight do not
        // overtake the one that failed.
        sleep(SPACE_CHECK_INTERVAL).await;
        self.allocate_reserve(directory).await;
    }

    /// Deletes partly re-replicated logs in a directory to free space. Returns whether it deleted
    /// any.
    async fn abort_re_replications(&self, directory: usize) -> bool {
        if mutants::active(Mutant::RepairWithoutSpace)
            || self.replicas.logs().re_replications_in(directory).is_empty()
        {
            return false;
        }
        // Catch up with the controller, so that the metadata's read-only replica states can be
        // trusted. They cannot change to `Online` meanwhile, because only this task makes a full
        // directory writable again.
        let is_confirmed = self.health().full_directories().contains(&directory)
            && !self.replicas.local_states().is_reporting()
            && self.membership.controller.catch_up(CATCH_UP_TIMEOUT).await.is_ok();
        self.delete_copies(directory, is_confirmed, usize::MAX).await
    }

    async fn delete_copies(&self, directory: usize, is_confirmed: bool, count_max: usize) -> bool {
        let view = MetadataForSpaceDecision { image: self.membership.images.load(), is_confirmed };
        let replicas = self.replicas.clone();
        let job = blocking::spawn_blocking_future(async move {
            let deleted = replicas.abort_re_replications(directory, &view, count_max).await;
            let has_deleted = !deleted.is_empty();
            for log in deleted {
                if let Err(error) = log.remove() {
                    tracing::error!("failed to remove a deleted log: {error}");
                }
            }
            has_deleted
        });
        job.await.unwrap_or(false)
    }

    async fn free_space(&self, directory: usize) {
        let replicas = self.replicas.clone();
        if let Err(error) =
            blocking::run(move || enforce_retention_and_unlink_now(&replicas, directory)).await
        {
            tracing::error!("failed to apply retention to a full log directory: {error}");
        }
    }

    async fn allocate_reserve(&self, directory: usize) {
        let health = self.health().clone();
        if let Err(error) =
            blocking::run(move || health.allocate_reserve_and_resume(directory)).await
        {
            tracing::error!("failed to check the free disk space: {error}");
        }
    }
}
