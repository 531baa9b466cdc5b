//! Gives the bucket to another cluster.

use metadata::Uuid;
use tier_state::Owner;

use super::FaultInjector;
use crate::history::History;
use crate::judge::CheckerEvidence;
use crate::kernel::MILLISECOND;
use crate::system_calls::try_with_kernel;

impl FaultInjector {
    /// Writes another cluster's token. The operator has to claim the bucket back.
    pub(super) fn take_bucket(&mut self, evidence: &mut CheckerEvidence) {
        let interval = self.storage.history.setting(History::TIER_TASK_INTERVAL);
        let interval_ms: u64 = interval.and_then(|it| it.parse().ok()).unwrap_or(30_000);
        let lease_ms = (2 * interval_ms).clamp(5_000, 60_000);
        let owner = Owner { cluster_id: "another".into(), token: Uuid::new_v4(), lease_ms };
        try_with_kernel(|it| it.take_bucket_over(owner.encode().into(), lease_ms * MILLISECOND));
        evidence.bucket_taken = true;
        self.incident.open();
    }
}
