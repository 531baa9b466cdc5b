//! Collects the deletion settings that brokers report in their heartbeats.

use std::collections::BTreeMap;
use std::sync::Mutex;

use metadata::deletion_defaults::{self, Files};
use metadata::{BrokerId, ClusterImage, Command};
use util::locks;

/// The settings of each broker, with the broker epoch for which they were reported.
#[derive(Debug, Default)]
pub(crate) struct BrokerFiles(Mutex<BTreeMap<BrokerId, (i64, config::deletion::Values)>>);

impl BrokerFiles {
    /// Returns the command that publishes the settings, if `image` lacks any of them. It waits for
    /// all unfenced brokers, so that the first one to report does not decide alone.
    pub(crate) fn record(
        &self,
        heartbeat: &grpc::HeartbeatRequest,
        image: &ClusterImage,
    ) -> Option<Command> {
        let mut known = locks::lock(&self.0);
        let settings = heartbeat.deletion_settings.iter().flat_map(|it| &it.values);
        let lookup = |key: &str| settings.clone().find(|it| it.key == key).map(|it| &*it.value);
        let values = config::deletion::normalize(lookup);
        known.insert(heartbeat.broker_id, (heartbeat.broker_epoch, values));
        known.retain(|id, (epoch, _)| image.brokers.get(id).is_some_and(|it| it.epoch == *epoch));
        if image.brokers.values().any(|it| !it.fenced && !known.contains_key(&it.id)) {
            return None;
        }
        let files: Files = known.iter().map(|(id, (_, values))| (*id, values.clone())).collect();
        drop(known);
        deletion_defaults::publish(image, &files).map(|_| Command::PublishDeletionDefaults(files))
    }
}
