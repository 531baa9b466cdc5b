//! The inputs for handling a command: the metadata image and the controller's static configuration.

use std::sync::Arc;
use std::time::Duration;

use config::setting;
use mutants::Mutant;

use crate::{BrokerId, ClusterImage, ConfigResource, ControlError, MinIsr, Partition};

pub(super) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(super) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";

/// The controller's static configuration. A cluster-wide dynamic default in the image overrides
/// `min_insync_replicas` and `unclean_leader_election`.
#[derive(Clone, Debug, PartialEq)]
pub struct ControllerSettings {
    pub num_partitions: i32,
    /// `None` if the file does not set it, and likewise below.
    pub default_replication_factor: Option<i16>,
    pub min_insync_replicas: Option<i32>,
    pub unclean_leader_election: bool,
    /// Keep eligible leader replicas (KIP-966).
    pub elr_enabled: bool,
    /// How long an election after an unclean shutdown waits for brokers that are down. Zero
    /// disables [`crate::log_election`].
    pub unclean_recovery_timeout: Duration,
    pub healing: crate::healing::Options,
    pub delete_topic_enable: bool,
    /// The settings that this controller reports, for comparison with those of other servers.
    pub reported: Arc<[config::compared::ReportedSetting]>,
}

impl ControllerSettings {
    /// Reads the defaults from a controller's `server.properties`.
    pub fn new(settings: &config::Settings) -> Self {
        let factor = settings.get_if_set(setting!("default.replication.factor"));
        Self {
            num_partitions: settings.get(setting!("num.partitions")),
            default_replication_factor: factor.map(|it| i16::try_from(it).unwrap_or(i16::MAX)),
            min_insync_replicas: settings.get_if_set(setting!(MIN_INSYNC_REPLICAS).allow_static()),
            unclean_leader_election: settings.get(setting!(UNCLEAN_LEADER_ELECTION).allow_static()),
            elr_enabled: true,
            healing: crate::healing::Options::new(settings),
            delete_topic_enable: settings.get(setting!("delete.topic.enable")),
            reported: config::compared::controller_values(settings).into(),
            unclean_recovery_timeout: Duration::from_millis(
                settings.get(setting!("janus.unclean.recovery.timeout.ms")).unsigned_abs().into(),
            ),
        }
    }
}

impl Default for ControllerSettings {
    fn default() -> Self {
        Self::new(&config::Settings::default())
    }
}

/// The metadata image and the config defaults against which the controller evaluates a command.
#[derive(Clone, Copy)]
pub(super) struct CommandContext<'a> {
    pub(super) defaults: &'a ControllerSettings,
    pub(super) image: &'a ClusterImage,
}

impl<'a> CommandContext<'a> {
    pub(super) fn min_insync_replicas(self, partition: &Partition) -> usize {
        effective_min_isr(self.image, partition, self.defaults.min_insync_replicas)
    }

    /// Whether the committed records would still be on `min.insync.replicas` replicas without
    /// `removed`, or on as many as now.
    pub(super) fn may_remove_replicas(self, partition: &Partition, removed: &[BrokerId]) -> bool {
        let stays = |id: &&BrokerId| !removed.contains(id);
        let required = self
            .min_insync_replicas(partition)
            .min(partition.replicas.iter().filter(stays).count());
        let is_eligible = |id: &&BrokerId| partition.isr.contains(id) || partition.elr.contains(id);
        !removed.iter().any(|id| partition.has_had_committed_records(*id))
            || partition.replicas.iter().filter(stays).filter(is_eligible).count() >= required
            || mutants::active(Mutant::RemoveSecondCopy)
    }

    /// `unclean.leader.election.enable` of a topic.
    pub(super) fn unclean_leader_election(self, topic: &Arc<str>) -> bool {
        match topic_config_or_cluster_default(self.image, topic, UNCLEAN_LEADER_ELECTION) {
            Some(value) => value.trim().eq_ignore_ascii_case("true"),
            None => self.defaults.unclean_leader_election,
        }
    }

    /// Rejects a request with a stale broker epoch.
    pub(super) fn check_broker_epoch(self, id: BrokerId, got: i64) -> Result<(), ControlError> {
        let current = self.image.brokers.get(&id).map(|broker| broker.epoch);
        if current == Some(got) {
            Ok(())
        } else {
            Err(ControlError::StaleBrokerEpoch { id, got, current })
        }
    }
}

/// The size of the ISR that a write to the partition needs. `own` is the value in this server's file.
pub fn effective_min_isr(image: &ClusterImage, partition: &Partition, own: Option<i32>) -> usize {
    let value = topic_config_or_cluster_default(image, &partition.id.topic, MIN_INSYNC_REPLICAS);
    MinIsr::new(value.and_then(|it| it.trim().parse().ok()).or(own)).of(partition)
}

/// The topic's value of `key`, or else the cluster-wide broker default of the same name.
fn topic_config_or_cluster_default<'a>(
    image: &'a ClusterImage,
    topic: &Arc<str>,
    key: &str,
) -> Option<&'a String> {
    let value = |resource| image.configs.get(&resource)?.get(key);
    value(ConfigResource::Topic(topic.clone())).or_else(|| value(ConfigResource::BrokerDefault))
}
