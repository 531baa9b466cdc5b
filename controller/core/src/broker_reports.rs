//! Collects what brokers report in their heartbeats so that none of them decides alone what is
//! deleted: the settings in their files, and their clocks.

use std::collections::BTreeMap;
use std::sync::Mutex;

use metadata::deletion_defaults::{self, Files};
use metadata::{BrokerId, ClusterImage, Command};
use tokio::time::Instant;
use util::locks;

#[derive(Debug)]
struct Report {
    broker_epoch: i64,
    file: config::deletion::Values,
    clock_ms: Option<i64>,
    received: Instant,
}

/// The last report of each broker's current registration.
#[derive(Debug, Default)]
pub(crate) struct BrokerReports(Mutex<BTreeMap<BrokerId, Report>>);

impl BrokerReports {
    /// Returns the command that publishes the files' settings, if that changes `image`. It waits for
    /// all unfenced brokers, so that the first one to report does not decide alone.
    pub(crate) fn record(
        &self,
        heartbeat: &grpc::HeartbeatRequest,
        image: &ClusterImage,
    ) -> Option<Command> {
        let settings = heartbeat.deletion_settings.iter().flat_map(|it| &it.values);
        let lookup = |key: &str| settings.clone().find(|it| it.key == key).map(|it| &*it.value);
        let report = Report {
            broker_epoch: heartbeat.broker_epoch,
            file: config::deletion::normalize(lookup),
            clock_ms: heartbeat.clock_ms,
            received: Instant::now(),
        };
        let mut known = locks::lock(&self.0);
        known.insert(heartbeat.broker_id, report);
        known.retain(|id, report| {
            image.brokers.get(id).is_some_and(|it| it.epoch == report.broker_epoch)
        });
        if image.brokers.values().any(|it| !it.fenced && !known.contains_key(&it.id)) {
            return None;
        }
        let files: Files = known.iter().map(|(id, it)| (*id, it.file.clone())).collect();
        drop(known);
        deletion_defaults::publish(image, &files).map(|_| Command::PublishDeletionDefaults(files))
    }

    /// What the clocks of the unfenced brokers other than `broker` show now.
    pub(crate) fn other_clocks(
        &self,
        broker: BrokerId,
        image: &ClusterImage,
    ) -> Option<grpc::Clocks> {
        let known = locks::lock(&self.0);
        let is_other =
            |id: BrokerId| id != broker && image.brokers.get(&id).is_some_and(|it| !it.fenced);
        let clocks = known.iter().filter(|(id, _)| is_other(**id)).filter_map(|(_, it)| {
            Some(it.clock_ms?.saturating_add(it.received.elapsed().as_millis() as i64))
        });
        Some(grpc::Clocks { earliest_ms: clocks.clone().min()?, latest_ms: clocks.max()? })
    }
}
