//! Creates the internal topics, and maps a coordinator's keys to their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use config::{Setting, Settings, setting};
use metadata::control::{CreateTopic, default_replication_factor};
use metadata::features::RELEASE_0_6;
use metadata::{
    ClusterImage, Command, ControlError, FULL_REPLICATION_FACTOR, OFFSETS_TOPIC, Partition,
    SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC, Uuid, internal_topic,
};

use crate::control::{Membership, Requester};

const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the feature levels enable the coordinator of a topic. True for any other topic.
pub fn is_enabled(image: &ClusterImage, topic: &str) -> bool {
    let required = internal_topic(topic).and_then(|it| it.enabled_from);
    required.is_none_or(|(feature, level)| image.feature_level(feature) >= level)
}

/// The partition whose leader is the coordinator for `key`; `None` before the topic exists.
pub fn coordinator_partition<'a>(
    image: &'a ClusterImage,
    topic: &str,
    key: &str,
) -> Option<&'a Partition> {
    let topic = image.topics.get(topic)?;
    image.partition(&topic.name, group_state::partition_for(key, topic.partitions)).map(|it| &**it)
}

/// Creates an internal topic unless it exists. The broker acts as itself rather than as a client,
/// because clients need no permission to trigger this.
pub async fn ensure_exists(settings: &Settings, membership: &Membership, name: &str) {
    if membership.images.load().topics.contains_key(name) {
        return;
    }
    let Some(command) = creation_command(settings, &membership.images.load(), name) else { return };
    match membership.controller.submit_one(command, &Requester::broker(), CREATION_TIMEOUT).await {
        Ok(Ok(_) | Err(ControlError::TopicAlreadyExists(_))) => {}
        Ok(Err(error)) => tracing::warn!("cannot create topic {name}: {error}"),
        Err(error) => tracing::warn!("cannot create topic {name}: {error}"),
    }
}

/// The command that creates an internal topic, or `None` if the topic is not internal.
pub fn creation_command(settings: &Settings, image: &ClusterImage, name: &str) -> Option<Command> {
    let possible = default_replication_factor(image) as i32;
    let mut topic = match name {
        OFFSETS_TOPIC => NewTopic::new(
            settings.get(setting!("offsets.topic.num.partitions")),
            settings.get_if_set(setting!("offsets.topic.replication.factor")),
        )
        .with("compression.type", "producer")
        .with("segment.bytes", settings.get(setting!("offsets.topic.segment.bytes"))),
        TRANSACTION_STATE_TOPIC => NewTopic::state_log(
            settings,
            possible,
            settings.get(setting!("transaction.state.log.num.partitions")),
            setting!("transaction.state.log.replication.factor"),
            setting!("transaction.state.log.min.isr"),
        )
        .with("compression.type", "uncompressed")
        .with("segment.bytes", settings.get(setting!("transaction.state.log.segment.bytes"))),
        SHARE_GROUP_STATE_TOPIC => NewTopic::state_log(
            settings,
            possible,
            settings.get(setting!("share.coordinator.state.topic.num.partitions")),
            setting!("share.coordinator.state.topic.replication.factor"),
            setting!("share.coordinator.state.topic.min.isr"),
        )
        .with("compression.type", "producer")
        .with("retention.bytes", -1)
        .with("retention.ms", -1)
        .with(
            "segment.bytes",
            settings.get(setting!("share.coordinator.state.topic.segment.bytes")),
        ),
        _ => return None,
    };
    topic = topic.with("cleanup.policy", internal_topic(name)?.cleanup_policy);
    // A controller of the previous release would take -1 for `default.replication.factor`.
    let default = if image.janus_version() < RELEASE_0_6 { possible } else { -1 };
    Some(Command::CreateTopic(CreateTopic {
        name: name.into(),
        id: Uuid::new_v4(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor.unwrap_or(default) as i16,
        assignments: Vec::new(),
        configs: topic.configs,
        validate_only: false,
    }))
}

struct NewTopic {
    partitions: i32,
    /// `None` if the topic follows the cluster.
    replication_factor: Option<i32>,
    configs: BTreeMap<String, String>,
}

impl NewTopic {
    fn new(partitions: i32, replication_factor: Option<i32>) -> Self {
        Self { partitions, replication_factor, configs: BTreeMap::new() }
    }

    /// Caps the default replication factor at `offsets.topic.replication.factor`, because a small
    /// cluster usually lowers only that. `possible` is the factor that the cluster's size allows.
    fn state_log(
        settings: &Settings,
        possible: i32,
        partitions: i32,
        factor: Setting<i32>,
        min_isr: Setting<i32>,
    ) -> Self {
        let cap = settings.get_if_set(setting!("offsets.topic.replication.factor"));
        let factor = settings.get_if_set(factor).or(cap.map(|it| it.min(settings.get(factor))));
        let topic = Self::new(partitions, factor).with("unclean.leader.election.enable", false);
        // A smaller topic takes the cluster's minimum, which rises with its replicas.
        match settings.is_set(min_isr)
            || factor.unwrap_or(possible) >= FULL_REPLICATION_FACTOR as i32
        {
            true => topic.with("min.insync.replicas", settings.get(min_isr)),
            false => topic,
        }
    }

    fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.configs.insert(key.to_owned(), value.to_string());
        self
    }
}
