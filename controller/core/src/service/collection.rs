//! What brokers have sent to this controller for a recovery. It is kept in memory only: they send it again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use metadata::log_report::{LogReport, LogReports};
use metadata::{BrokerId, ControllerEpoch};
use recovery::copy::{ImageCopy, Origin};
use tokio::time::Instant;

/// Two for each broker of a very large cluster.
const COPIES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Collection {
    round: Mutex<Option<Round>>,
    reports: Mutex<(ControllerEpoch, LogReports)>,
}

/// One request for the copies of all brokers.
#[derive(Debug)]
struct Round {
    id: u64,
    until: Instant,
    copies: BTreeMap<(BrokerId, Origin), ImageCopy>,
}

impl Collection {
    /// Starts or extends a round.
    pub(super) fn open(&self, id: u64, duration: Duration) {
        let mut round = self.round();
        let copies = round.take().filter(|it| it.id == id).map(|it| it.copies).unwrap_or_default();
        *round = Some(Round { id, until: Instant::now() + duration, copies });
    }

    /// The round that brokers should respond to.
    pub(super) fn id(&self) -> Option<u64> {
        self.round().as_ref().map(|it| it.id)
    }

    /// False if no round is open.
    pub(super) fn add(&self, mut copy: ImageCopy) -> bool {
        let mut round = self.round();
        let Some(round) = round.as_mut().filter(|it| it.copies.len() < COPIES_MAX) else {
            return false;
        };
        copy.deduplicate(round.copies.values());
        round.copies.insert((copy.node, copy.origin), copy);
        true
    }

    pub(super) fn copies(&self) -> Vec<ImageCopy> {
        self.round().iter().flat_map(|it| it.copies.values().cloned()).collect()
    }

    /// Records a report, and returns all that were made in this controller epoch.
    pub(super) fn report(
        &self,
        epoch: ControllerEpoch,
        broker: BrokerId,
        report: Arc<LogReport>,
    ) -> LogReports {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        if reports.0 != epoch {
            *reports = (epoch, LogReports::new());
        }
        reports.1.insert(broker, report);
        reports.1.clone()
    }

    pub(super) fn clear_reports(&self) {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner).1.clear();
    }

    fn round(&self) -> MutexGuard<'_, Option<Round>> {
        let mut round = self.round.lock().unwrap_or_else(PoisonError::into_inner);
        round.take_if(|it| it.until < Instant::now());
        round
    }
}
