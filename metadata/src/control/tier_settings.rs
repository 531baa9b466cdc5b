//! Validates the settings of tiered topics, so that none loses its tier or is compacted by accident.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{Settings, TopicSettings};

use super::{AlterConfigs, CommandResult, ConfigOperation, tier};
use crate::{
    ClusterImage, Config, ConfigResource, ControlError, REMOTE_STORAGE_ENABLE, Record,
    is_internal_topic,
};

type Values = BTreeMap<String, String>;

const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The settings whose change can make those of a tiered topic invalid.
const RELATED: [&str; 6] = [
    REMOTE_STORAGE_ENABLE,
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "local.retention.ms",
    "local.retention.bytes",
];

pub fn is_enabled(values: &Values) -> bool {
    is_true(values.get(REMOTE_STORAGE_ENABLE))
}

fn is_true(value: Option<&String>) -> bool {
    value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// The record that enables tiering for a topic, unless it is enabled.
pub(super) fn with_tiering(image: &ClusterImage, topic: &Arc<str>) -> Option<Record> {
    let resource = ConfigResource::Topic(topic.clone());
    let mut values = image.config_values(&resource);
    (!is_enabled(&values)).then(|| {
        values.insert(REMOTE_STORAGE_ENABLE.into(), "true".into());
        Record::Config(Config { resource, values })
    })
}

/// Checks the settings of a topic as they change from `before`, with the defaults of `broker`.
pub(super) fn check_topic(
    broker: &Settings,
    topic: &str,
    before: &Values,
    after: &Values,
) -> Result<(), ControlError> {
    if !is_enabled(after) || RELATED.iter().all(|key| before.get(*key) == after.get(*key)) {
        return Ok(());
    }
    let invalid = |reason: String| Err(ControlError::InvalidConfig(reason));
    let settings = TopicSettings::resolve(broker, after);
    if is_internal_topic(topic) {
        return invalid(format!(
            "Remote log storage is unsupported for the internal topic {topic}"
        ));
    }
    if settings.compact {
        return invalid("Remote log storage is unsupported for the compacted topics".into());
    }
    let limits = [
        ("ms", settings.tiering.local_retention_ms, settings.retention_ms),
        ("bytes", settings.tiering.local_retention_bytes, settings.retention_bytes),
    ];
    match limits.into_iter().find(|(_, local, total)| *total >= 0 && !(0..=*total).contains(local))
    {
        Some((unit, local, total)) => invalid(format!(
            "Invalid value {local} for configuration local.retention.{unit}: Value must not be -1 or \
             more than retention.{unit} property value: {total}"
        )),
        None => Ok(()),
    }
}

/// Fails if the defaults of `broker` would compact a topic that has a tier.
pub(super) fn check_defaults(image: &ClusterImage, broker: &Settings) -> Result<(), ControlError> {
    if !TopicSettings::resolve(broker, &Values::new()).compact {
        return Ok(());
    }
    let compacted = image.configs.iter().find(|(resource, values)| {
        matches!(resource, ConfigResource::Topic(_))
            && is_enabled(values)
            && TopicSettings::resolve(broker, values).compact
    });
    compacted.map_or(Ok(()), |(topic, _)| {
        Err(ControlError::InvalidConfig(format!(
            "Remote log storage is unsupported for the compacted topics; set cleanup.policy=delete \
             for {topic} first"
        )))
    })
}

/// The records that delete the tiers of a topic whose settings become `after`. A request must say
/// that it disables tiering, and omitting the key is not enough.
pub(super) fn deletions_on_disable(
    image: &ClusterImage,
    request: &AlterConfigs,
    before: &Values,
    after: &Values,
) -> CommandResult {
    let ConfigResource::Topic(name) = &request.resource else { return Ok(Vec::new()) };
    let Some(topic) = image.topics.get(name).filter(|_| !is_enabled(after)) else {
        return Ok(Vec::new());
    };
    let is_explicit = request.operations.iter().any(|(key, operation)| {
        key == REMOTE_STORAGE_ENABLE && matches!(operation, ConfigOperation::Set(_))
    });
    if is_explicit && is_true(after.get(DELETE_ON_DISABLE)) {
        return Ok(tier::deletions(image.tiers_of(topic.id)).collect());
    }
    // In a cluster that has never had a bucket, the setting was adopted from Kafka and has no effect.
    match is_enabled(before) && (image.bucket.is_some() || !image.tiers.is_empty()) {
        true => Err(ControlError::InvalidConfig(format!(
            "It is invalid to disable remote storage without deleting remote data. To keep the remote \
             data and stop uploading, set {REMOTE_STORAGE_ENABLE}=true,remote.log.copy.disable=true. \
             To delete it, set {REMOTE_STORAGE_ENABLE}=false,{DELETE_ON_DISABLE}=true."
        ))),
        false => Ok(Vec::new()),
    }
}
