//! Wraps the [`Healer`], which reassigns the replicas of lost brokers. The wrapper adds a clock,
//! and lets the controller's event loop and its gRPC service share it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use metadata::healing::{Healer, Obstacle, Options, Status, Usage, UsageRequest};
use metadata::{BrokerId, ClusterImage, Command, Uuid};
use tokio::time::Instant;

pub(crate) const STEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Healing {
    started: Instant,
    healer: Mutex<Healer>,
}

impl Default for Healing {
    fn default() -> Self {
        Self { started: Instant::now(), healer: Mutex::default() }
    }
}

impl Healing {
    /// Resets the state of automatic replica reassignment when this controller becomes active,
    /// because any state from an earlier epoch is stale.
    pub(crate) fn begin(&self) {
        *self.lock() = Healer::default();
    }

    pub(crate) fn step(
        &self,
        options: Options,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
    ) -> Vec<Command> {
        let mut healer = self.lock();
        let before = healer.status().clone();
        let commands = healer.step(options, image, live, self.started.elapsed());
        let is_delayed =
            |it: &Status| matches!(it, Status::Waiting { obstacle: Obstacle::Delay(_), .. });
        let after = healer.status();
        let is_news = *after != before && !(is_delayed(&before) && is_delayed(after));
        if is_news && *after != Status::Off {
            tracing::info!("Automatic {after}");
        }
        commands
    }

    pub(crate) fn describe(&self) -> String {
        self.lock().status().to_string()
    }

    pub(crate) fn request_for(&self, broker: BrokerId) -> Option<grpc::UsageRequest> {
        let UsageRequest { lost, at } = self.lock().request_for(broker)?;
        Some(grpc::UsageRequest { lost_broker_id: lost, id: at.as_nanos() as u64 })
    }

    pub(crate) fn report(&self, report: grpc::UsageReport) {
        let Some(request) = report.request else { return };
        let request =
            UsageRequest { lost: request.lost_broker_id, at: Duration::from_nanos(request.id) };
        let sizes = report.sizes.iter().filter_map(|it| {
            Some(((Uuid::from_slice(&it.topic_id).ok()?, it.partition), it.bytes))
        });
        let usage = Usage { spare_bytes: report.spare_bytes, sizes: sizes.collect() };
        self.lock().report(report.broker_id, request, usage);
    }

    fn lock(&self) -> MutexGuard<'_, Healer> {
        locks::lock(&self.healer)
    }
}
