//! Wraps the [`Healer`], which reassigns the replicas of lost brokers. The wrapper adds a clock,
//! and lets the controller's event loop and its gRPC service share it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use metadata::healing::{DiskUsage, DiskUsageRequest, Healer, Obstacle, Options, Status};
use metadata::{BrokerId, ClusterImage, Command, Uuid};
use tokio::time::Instant;
use util::locks;

pub(crate) const STEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct SharedAutoReassigner {
    started: Instant,
    healer: Mutex<Healer>,
}

impl Default for SharedAutoReassigner {
    fn default() -> Self {
        Self { started: Instant::now(), healer: Mutex::default() }
    }
}

impl SharedAutoReassigner {
    /// Resets the state of automatic replica reassignment when this controller becomes active,
    /// because any state from an earlier epoch is stale.
    pub(crate) fn reset(&self) {
        *self.lock() = Healer::default();
    }

    pub(crate) fn plan_due_reassignments(
        &self,
        options: Options,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
    ) -> Vec<Command> {
        let mut healer = self.lock();
        let before = healer.status().clone();
        let commands =
            healer.advance_and_plan_reassignments(options, image, live, self.started.elapsed());
        let is_delayed =
            |it: &Status| matches!(it, Status::Waiting { obstacle: Obstacle::Delay(_), .. });
        let after = healer.status();
        let is_news = *after != before && !(is_delayed(&before) && is_delayed(after));
        if is_news && *after != Status::Off {
            tracing::info!("Automatic {after}");
        }
        commands
    }

    pub(crate) fn status_text(&self) -> String {
        self.lock().status().to_string()
    }

    pub(crate) fn disk_usage_request_for(&self, broker: BrokerId) -> Option<grpc::UsageRequest> {
        let DiskUsageRequest { lost, at } = self.lock().usage_request_for(broker)?;
        Some(grpc::UsageRequest { lost_broker_id: lost, id: at.as_nanos() as u64 })
    }

    pub(crate) fn record_disk_usage(&self, report: grpc::UsageReport) {
        let Some(request) = report.request else { return };
        let request =
            DiskUsageRequest { lost: request.lost_broker_id, at: Duration::from_nanos(request.id) };
        let sizes = report.sizes.iter().filter_map(|it| {
            Some(((Uuid::from_slice(&it.topic_id).ok()?, it.partition), it.bytes))
        });
        let usage = DiskUsage { spare_bytes: report.spare_bytes, sizes: sizes.collect() };
        self.lock().record_usage(report.broker_id, request, usage);
    }

    fn lock(&self) -> MutexGuard<'_, Healer> {
        locks::lock(&self.healer)
    }
}
