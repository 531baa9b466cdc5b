//! Decides whether a metadata store is safe to use, by comparing it with the newest metadata that
//! each server has seen. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use metadata::identity::{
    ConflictKind, SeenMetadata, StoreConflict, StoreState, check_store_has_seen_changes, digest,
};

use super::checkpoint::{RejectedStoreState, SeenMetadataCheckpoint};

/// How long to keep a server's report of the newest metadata that it has seen. A server whose
/// metadata conflicts with the store resends its report well within this time.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);
const REPORTS_MAX: usize = 1024;

/// Another server's report of the newest metadata that it has seen (its mark).
#[derive(Debug)]
pub(super) struct SeenMetadataReport {
    pub(super) mark: SeenMetadata,
    pub(super) is_broker: bool,
    pub(super) received: Instant,
}

impl SeenMetadataReport {
    pub(super) fn sender_name(&self, id: i32) -> String {
        format!("{} {id}", if self.is_broker { "broker" } else { "controller" })
    }
}

/// Summaries of the newest metadata that this controller and the other servers have seen. A
/// metadata store is rejected if it is inconsistent with them.
#[derive(Debug, Default)]
pub(super) struct SeenMetadataReports {
    pub(super) checkpoint: SeenMetadataCheckpoint,
    /// The newest metadata that each server has reported seeing, by node id.
    pub(super) reports: BTreeMap<i32, SeenMetadataReport>,
}

impl SeenMetadataReports {
    /// Records the newest metadata that server `id` has seen. `None` means that it has seen none.
    pub(super) fn record(&mut self, id: i32, report: Option<SeenMetadataReport>) {
        self.reports.remove(&id);
        if self.reports.len() < REPORTS_MAX {
            self.reports.extend(report.map(|report| (id, report)));
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.reports.retain(|_, it| now.duration_since(it.received) < REPORT_LIFETIME);
    }

    /// Checks that the metadata just loaded from the store is consistent with the metadata that
    /// this controller and the other servers have seen before.
    pub(super) fn check_loaded_store(
        &mut self,
        store: StoreState<'_>,
    ) -> Result<(), StoreConflict> {
        if let Some(mark) = &self.checkpoint.mark {
            if let Some(rejected) = self.checkpoint.rejected.as_ref().filter(|it| it.matches(store))
            {
                return Err(rejected.conflict.clone());
            }
            match check_store_has_seen_changes(mark, store) {
                // Ignore that this controller's checkpoint comes from a different metadata store,
                // because most brokers' metadata matches the current store. This controller must
                // have been started with the wrong disk.
                Err(conflict)
                    if conflict.kind.is_unrelated() && self.is_confirmed_by_majority(store) => {}
                result => result?,
            }
        }
        self.check_against_reports(store, 0, |mark| check_store_has_seen_changes(mark, store))?;
        self.checkpoint.rejected = None;
        Ok(())
    }

    /// Whether the metadata store has topics, and is consistent with the metadata that a majority
    /// of its registered brokers have seen.
    fn is_confirmed_by_majority(&self, store: StoreState<'_>) -> bool {
        let reports = store.image.brokers.keys().filter_map(|id| self.reports.get(id));
        let accepting = reports
            .filter(|report| check_store_has_seen_changes(&report.mark, store).is_ok())
            .count();
        !store.image.topics.is_empty() && accepting * 2 > store.image.brokers.len()
    }

    /// Checks a metadata store against the metadata that other servers report having seen.
    /// `connected` is the number of brokers with a metadata stream to this controller.
    ///
    /// A single server that has seen newer metadata from this store causes a rejection, even if
    /// that server has since stopped. A server whose metadata came from a different store may just
    /// have the wrong disk. Such servers cause a rejection only if they outnumber this store's
    /// brokers, or if this store has no topics. Brokers that were restored from a backup outnumber
    /// nobody, because they have never used a store.
    pub(super) fn check_against_reports(
        &mut self,
        store: StoreState<'_>,
        connected: usize,
        check: impl Fn(&SeenMetadata) -> Result<(), StoreConflict>,
    ) -> Result<(), StoreConflict> {
        let (mut accepting, mut unrelated) = (0, Vec::new());
        for (id, report) in &self.reports {
            let Err(StoreConflict { kind, detail }) = check(&report.mark) else {
                accepting += usize::from(report.is_broker);
                continue;
            };
            let conflict =
                kind.with_detail(format!("{detail} (reported by {})", report.sender_name(*id)));
            if kind == ConflictKind::Restored && !store.image.topics.is_empty() {
                continue;
            }
            if kind.is_unrelated() {
                unrelated.push(conflict);
                continue;
            }
            let rejected = (!may_be_false_conflict(&report.mark, store))
                .then(|| RejectedStoreState::new(store, conflict.clone()));
            self.checkpoint = SeenMetadataCheckpoint { mark: Some(report.mark.clone()), rejected };
            return Err(conflict);
        }
        let unfenced = store.image.brokers.values().filter(|it| !it.fenced).count();
        let tolerated = match store.image.topics.is_empty() {
            true => 0,
            false => accepting.max(unfenced).max(connected),
        };
        if unrelated.len() > tolerated { Err(unrelated.swap_remove(0)) } else { Ok(()) }
    }
}

/// Whether a mismatch between the store and `mark` (a summary of the newest metadata that a server
/// has seen) may be a false alarm. The server may just have seen a newer controller epoch, because
/// this controller has lost its leadership.
fn may_be_false_conflict(mark: &SeenMetadata, store: StoreState<'_>) -> bool {
    let was_loaded = store.start.is_some_and(|start| mark.position.offset < start.offset);
    mark.position.epoch > store.position.epoch && (was_loaded || mark.digest == digest(store.image))
}

#[cfg(test)]
mod tests {
    use metadata::contract::broker;
    use metadata::{Cluster, ClusterImage, Position, Record, Topic, Uuid};

    use super::*;

    #[test]
    fn most_brokers_overrule_a_controller_with_a_foreign_disk() {
        let mut image = ClusterImage::from_records(&[
            Record::Cluster(Cluster { id: "same".into() }),
            Record::Topic(Topic { name: "orders".into(), id: Uuid::from_u128(1), partitions: 0 }),
        ]);
        (1..=3).for_each(|id| image.apply(&Record::Broker(broker(id, 1))));
        let store = StoreState::new(Position::default(), &image);
        let mut evidence = SeenMetadataReports::default();
        evidence.checkpoint.mark = Some(SeenMetadata::from_logs(Vec::new(), [Uuid::from_u128(2)]));
        for id in 1..=2 {
            assert!(evidence.check_loaded_store(store).is_err());
            let mark = SeenMetadata::of(store.position, &image);
            evidence.record(
                id,
                Some(SeenMetadataReport { mark, is_broker: true, received: Instant::now() }),
            );
        }
        assert_eq!(evidence.check_loaded_store(store), Ok(()));
    }
}
