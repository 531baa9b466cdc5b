//! Collects the brokers' disk usage for one round of planning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::Disk;
use uuid::Uuid;

use crate::{BrokerId, ClusterImage};

/// How long a round waits for a broker's report. A broker without one gets no replicas in it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(6);

/// One broker's report.
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    pub disk: Disk,
    /// The size in bytes of each replica that the broker leads or is copying, by topic id and
    /// partition index.
    pub sizes: BTreeMap<(Uuid, i32), u64>,
    /// The tiered partitions whose logs will shrink once the bucket takes their records.
    pub overdue_uploads: BTreeSet<(Uuid, i32)>,
}

pub type UsageReports = BTreeMap<BrokerId, DiskUsage>;

/// The active brokers whose disk usage is not known.
pub(super) fn brokers_without_report(
    image: &ClusterImage,
    reports: &UsageReports,
) -> impl Iterator<Item = BrokerId> {
    image.brokers.keys().copied().filter(|id| image.is_active(*id) && !reports.contains_key(id))
}

#[derive(Debug, Default)]
pub struct UsageSurvey {
    /// When the survey in progress began. This also identifies it.
    started: Option<Duration>,
    reports: UsageReports,
}

impl UsageSurvey {
    /// Begins a survey, unless one is in progress.
    pub fn start(&mut self, now: Duration) {
        self.started.get_or_insert(now);
    }

    /// The id of the survey to which `broker` has yet to respond.
    pub fn request_for(&self, broker: BrokerId) -> Option<Duration> {
        self.started.filter(|_| !self.reports.contains_key(&broker))
    }

    /// Returns whether the report belongs to the survey in progress.
    pub fn record(&mut self, broker: BrokerId, id: Duration, usage: DiskUsage) -> bool {
        let is_current = self.started == Some(id);
        if is_current {
            self.reports.insert(broker, usage);
        }
        is_current
    }

    /// Ends the survey if every active broker has reported, or its time is up.
    pub fn take_if_complete(
        &mut self,
        image: &ClusterImage,
        now: Duration,
    ) -> Option<UsageReports> {
        let is_complete = now - self.started? >= REPORT_TIMEOUT
            || brokers_without_report(image, &self.reports).next().is_none();
        is_complete.then(|| std::mem::take(self).reports)
    }
}
