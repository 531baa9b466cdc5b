//! The metadata copies and log reports that brokers send for a recovery. They are kept in memory
//! only, because brokers resend them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use metadata::log_report::{LogReport, LogReports};
use metadata::{BrokerId, ControllerEpoch};
use metadata_copy::{ImageCopy, Origin};
use tokio::time::Instant;
use util::locks;

/// The maximum number of metadata copies that a recovery collects from brokers at a time. It allows
/// two for each broker of a very large cluster.
const COPIES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct RecoveryCollector {
    round: Mutex<Option<CollectionRound>>,
    reports: Mutex<ReceivedLogReports>,
    /// How long elections wait for brokers that are down (`janus.unclean.recovery.timeout.ms`).
    timeout: Duration,
}

#[derive(Debug, Default)]
struct ReceivedLogReports {
    epoch: ControllerEpoch,
    latest: LogReports,
    /// When each broker first reported the state of its partition logs since it last started.
    since: BTreeMap<BrokerId, Instant>,
    /// The brokers for which a warning about a missing partition log report has already been
    /// logged.
    logged_missing: BTreeSet<BrokerId>,
}

/// One request to all brokers to send their copies of the metadata.
#[derive(Debug)]
struct CollectionRound {
    id: u64,
    until: Instant,
    copies: BTreeMap<(BrokerId, Origin), ImageCopy>,
}

impl RecoveryCollector {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    /// Starts a round of collecting the brokers' copies of the metadata, or extends the open one.
    pub(super) fn open_or_extend_round(&self, id: u64, duration: Duration) {
        let mut round = self.lock_unexpired_round();
        let copies = round.take().filter(|it| it.id == id).map(|it| it.copies).unwrap_or_default();
        *round = Some(CollectionRound { id, until: Instant::now() + duration, copies });
    }

    /// The id of the current attempt to collect the brokers' metadata for a recovery, if any.
    pub(super) fn round_id(&self) -> Option<u64> {
        self.lock_unexpired_round().as_ref().map(|it| it.id)
    }

    /// Stores a broker's copy of the metadata for a recovery. Returns false if no collection is in
    /// progress, or if `COPIES_MAX` copies are already stored.
    pub(super) fn add_copy(&self, mut copy: ImageCopy) -> bool {
        let mut round = self.lock_unexpired_round();
        let Some(round) = round.as_mut().filter(|it| it.copies.len() < COPIES_MAX) else {
            return false;
        };
        copy.share_image_with_equal_copy(round.copies.values());
        round.copies.insert((copy.node, copy.origin), copy);
        true
    }

    pub(super) fn copies(&self) -> Vec<ImageCopy> {
        self.lock_unexpired_round().iter().flat_map(|it| it.copies.values().cloned()).collect()
    }

    /// Records a broker's report of its partition logs. Returns the latest report of every broker
    /// in this controller epoch.
    pub(super) fn record_log_report(
        &self,
        epoch: ControllerEpoch,
        broker: BrokerId,
        report: Arc<LogReport>,
    ) -> LogReports {
        let mut reports = self.lock_reports();
        if reports.epoch != epoch {
            *reports = ReceivedLogReports { epoch, ..ReceivedLogReports::default() };
        }
        reports.logged_missing.remove(&broker);
        let broker_epoch = report.broker_epoch;
        if reports.latest.insert(broker, report).is_none_or(|it| it.broker_epoch != broker_epoch) {
            reports.since.insert(broker, Instant::now());
        }
        reports.latest.clone()
    }

    /// Whether `janus.unclean.recovery.timeout.ms` has passed since this broker first reported its
    /// logs. After that, elections that involve its possibly truncated replicas stop waiting for
    /// brokers that are down.
    pub(super) fn has_unclean_recovery_timed_out(&self, broker: BrokerId) -> bool {
        self.lock_reports().since.get(&broker).is_some_and(|it| it.elapsed() >= self.timeout)
    }

    /// Records that a warning is logged about this broker's missing partition log report. Returns
    /// false if that warning was already logged since the broker's last report.
    pub(super) fn mark_missing_report_logged(&self, broker: BrokerId) -> bool {
        self.lock_reports().logged_missing.insert(broker)
    }

    pub(super) fn clear_reports(&self) {
        *self.lock_reports() = ReceivedLogReports::default();
    }

    fn lock_reports(&self) -> MutexGuard<'_, ReceivedLogReports> {
        locks::lock(&self.reports)
    }

    fn lock_unexpired_round(&self) -> MutexGuard<'_, Option<CollectionRound>> {
        let mut round = locks::lock(&self.round);
        round.take_if(|it| it.until < Instant::now());
        round
    }
}
