//! Creates the internal topics, and maps a coordinator's keys to their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use config::{Setting, Settings, setting};
use metadata::control::CreateTopic;
use metadata::{
    ClusterImage, Command, ControlError, OFFSETS_TOPIC, Partition, SHARE_GROUP_STATE_TOPIC,
    TRANSACTION_STATE_TOPIC, Uuid, internal_topic,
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
    let Some(command) = creation_command(settings, name) else { return };
    match membership.controller.submit_one(command, &Requester::broker(), CREATION_TIMEOUT).await {
        Ok(Ok(_) | Err(ControlError::TopicAlreadyExists(_))) => {}
        Ok(Err(error)) => tracing::warn!("cannot create topic {name}: {error}"),
        Err(error) => tracing::warn!("cannot create topic {name}: {error}"),
    }
}

/// The command that creates an internal topic, or `None` if the topic is not internal.
pub fn creation_command(settings: &Settings, name: &str) -> Option<Command> {
    let mut topic = match name {
        OFFSETS_TOPIC => NewTopic::new(
            settings.get(setting!("offsets.topic.num.partitions")),
            settings.get(setting!("offsets.topic.replication.factor")),
        )
        .with("compression.type", "producer")
        .with("segment.bytes", settings.get(setting!("offsets.topic.segment.bytes"))),
        TRANSACTION_STATE_TOPIC => NewTopic::state_log(
            settings,
            settings.get(setting!("transaction.state.log.num.partitions")),
            setting!("transaction.state.log.replication.factor"),
            setting!("transaction.state.log.min.isr"),
        )
        .with("compression.type", "uncompressed")
        .with("segment.bytes", settings.get(setting!("transaction.state.log.segment.bytes"))),
        SHARE_GROUP_STATE_TOPIC => NewTopic::state_log(
            settings,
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
    Some(Command::CreateTopic(CreateTopic {
        name: name.into(),
        id: Uuid::new_v4(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor as i16,
        assignments: Vec::new(),
        configs: topic.configs,
        validate_only: false,
    }))
}

struct NewTopic {
    partitions: i32,
    replication_factor: i32,
    configs: BTreeMap<String, String>,
}

impl NewTopic {
    fn new(partitions: i32, replication_factor: i32) -> Self {
        Self { partitions, replication_factor, configs: BTreeMap::new() }
    }

    /// Caps the default replication factor at `offsets.topic.replication.factor`, and the default
    /// minimum ISR at the resulting factor. A small cluster usually lowers only that setting.
    fn state_log(
        settings: &Settings,
        partitions: i32,
        factor: Setting<i32>,
        min_isr: Setting<i32>,
    ) -> Self {
        let capped = |key: Setting<i32>, cap: i32| {
            if settings.is_set(key) { settings.get(key) } else { settings.get(key).min(cap) }
        };
        let factor = capped(factor, settings.get(setting!("offsets.topic.replication.factor")));
        Self::new(partitions, factor)
            .with("min.insync.replicas", capped(min_isr, factor))
            .with("unclean.leader.election.enable", false)
    }

    fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.configs.insert(key.to_owned(), value.to_string());
        self
    }
}
