//! The topic settings that a mirror copies, and its partition count.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_client::ADMIN_TIMEOUT_MS;
use kafka::messages::create_partitions::CreatePartitionsTopic;
use kafka::messages::describe_configs::DescribeConfigsResource;
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::{
    CreatePartitionsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};
use mirror_protocol::{Failure, Outcome};

use super::Cluster;
use crate::error::{MirrorError, Result, check, quoted};

const TOPIC_RESOURCE: i8 = 2;
const TOPICS_PER_REQUEST: usize = 100;
const CLEANUP_POLICY: &str = "cleanup.policy";
const DELETE_RETENTION: &str = "delete.retention.ms";
const RETENTION: [&str; 2] = ["retention.bytes", "retention.ms"];
const TIMESTAMP_LIMITS: [&str; 2] =
    ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// Before Kafka 3.6, this one setting is both [`TIMESTAMP_LIMITS`].
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// Replication and flush settings are missing on purpose: they are the target's.
const COPIED: [&str; 17] = [
    CLEANUP_POLICY,
    "compression.type",
    DELETE_RETENTION,
    "errors.deadletterqueue.group.enable",
    "index.interval.bytes",
    "max.compaction.lag.ms",
    "max.message.bytes",
    TIMESTAMP_LIMITS[0],
    TIMESTAMP_LIMITS[1],
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    RETENTION[0],
    RETENTION[1],
    "segment.bytes",
    "segment.jitter.ms",
    "segment.ms",
];

/// The effective values of the copied settings, including those that are broker defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicSettings {
    pub(crate) values: BTreeMap<String, String>,
    /// Why each of the other values is invalid in Janus.
    pub(crate) invalid: Vec<String>,
}

impl TopicSettings {
    fn new<'a>(described: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut settings = Self::default();
        let mut described = BTreeMap::from_iter(described);
        if let Some(&limit) = described.get(TIMESTAMP_DIFFERENCE) {
            TIMESTAMP_LIMITS.into_iter().for_each(|it| _ = described.entry(it).or_insert(limit));
        }
        for (name, value) in described.into_iter().filter(|(name, _)| COPIED.contains(name)) {
            match config::topic_key(name).map(|key| key.validate(value)) {
                Some(Err(reason)) => {
                    settings.invalid.push(quoted(&format!("{name}={value}: {reason}")))
                }
                _ => drop(settings.values.insert(name.to_owned(), value.to_owned())),
            }
        }
        settings
    }

    /// For a compacted topic, how long its cleaner keeps a tombstone.
    pub(crate) fn tombstone_lifetime_ms(&self) -> Option<i64> {
        let lifetime_ms = self.values.get(DELETE_RETENTION).and_then(|it| it.trim().parse().ok());
        compacts(&self.values).then(|| lifetime_ms.unwrap_or(0))
    }

    pub(crate) fn for_new_topic(&self, is_tiered: bool) -> BTreeMap<String, String> {
        let mut values = self.values.clone();
        if is_tiered && !compacts(&values) {
            values.insert(metadata::REMOTE_STORAGE_ENABLE.into(), "true".into());
        }
        values
    }

    /// The values that `own` lacks. Equal numbers may be written differently.
    pub(crate) fn changes_to(&self, own: &Self) -> BTreeMap<String, String> {
        let is_same = |a: &str, b: &str| {
            a == b || a.contains('.') && a.parse::<f64>().ok().is_some_and(|a| Ok(a) == b.parse())
        };
        let mut changes = self.values.clone();
        changes.retain(|name, value| !own.values.get(name).is_some_and(|it| is_same(value, it)));
        changes
    }
}

fn compacts(values: &BTreeMap<String, String>) -> bool {
    values.get(CLEANUP_POLICY).is_some_and(|it| it.split(',').any(|it| it.trim() == "compact"))
}

impl Cluster {
    /// Returns an outcome for each of `topics`.
    pub(crate) async fn topic_settings(
        &self,
        topics: &[Arc<str>],
    ) -> Result<BTreeMap<Arc<str>, Result<TopicSettings>>> {
        let mut all = BTreeMap::new();
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = chunk.iter().map(|name| DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: (**name).into(),
                configuration_keys: Some(
                    COPIED.into_iter().chain([TIMESTAMP_DIFFERENCE]).map(Into::into).collect(),
                ),
            });
            let request =
                DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
            let results = self.ask_any(&request).await?.results;
            all.extend(chunk.iter().map(|name| {
                let found = results.iter().find(|it| *it.resource_name == **name);
                let settings =
                    found.ok_or(MirrorError::incomplete_response(self.side)).and_then(|it| {
                        check(
                            self.side,
                            format_args!("read the settings of topic {name}"),
                            it.error_code,
                        )?;
                        let values = it
                            .configs
                            .iter()
                            .filter_map(|it| Some((&*it.name, it.value.as_deref()?)));
                        Ok(TopicSettings::new(values))
                    });
                (name.clone(), settings)
            }));
        }
        Ok(all)
    }

    /// Applies the source's changed settings. If the topic rejects compaction, as a tiered one does, it gets
    /// unlimited retention instead. Otherwise a failover would delete old keys that the source has kept.
    pub(crate) async fn copy_topic_settings(
        &self,
        topic: &str,
        changes: &BTreeMap<String, String>,
    ) -> Result<()> {
        let set = async |values| {
            let action = format!("change the settings of topic {topic}");
            let changed = self.set_topic_settings(topic, values, false).await?;
            Ok(changed.map_err(|it| MirrorError::of_failure(self.side, action, &it)))
        };
        let unlimited = RETENTION.map(|name| (name.to_owned(), "-1".to_owned())).into();
        match set(changes).await? {
            Err(MirrorError::Rejected(why)) if compacts(changes) => {
                set(&unlimited).await??;
                Err(MirrorError::Rejected(format!(
                    "{why}; it keeps all records instead. Delete it there, so that it is copied again"
                )))
            }
            changed => changed,
        }
    }

    pub(crate) async fn set_topic_settings(
        &self,
        topic: &str,
        values: &BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<Outcome<()>> {
        let configs = values.iter().map(|(name, value)| AlterableConfig {
            name: name.as_str().into(),
            config_operation: 0,
            value: Some(value.as_str().into()),
        });
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: configs.collect(),
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
        let result = self.call_any(&request).await?.responses.pop();
        let result = result.ok_or(MirrorError::incomplete_response(self.side))?;
        Ok(outcome(result.error_code, result.error_message.as_deref()))
    }

    pub(crate) async fn add_partitions(
        &self,
        topic: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<Outcome<()>> {
        let topics = vec![CreatePartitionsTopic { name: topic.into(), count, assignments: None }];
        let request =
            CreatePartitionsRequest { topics, timeout_ms: ADMIN_TIMEOUT_MS, validate_only };
        let result = self.call_any(&request).await?.results.pop();
        let result = result.ok_or(MirrorError::incomplete_response(self.side))?;
        Ok(outcome(result.error_code, result.error_message.as_deref()))
    }
}

fn outcome(code: i16, message: Option<&str>) -> Outcome<()> {
    let code = kafka::ErrorCode::from(code);
    match code {
        kafka::ErrorCode::None => Ok(()),
        _ => Err(Failure::new(code, message.unwrap_or(code.name()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_values_of_the_copied_settings_are_kept() {
        assert!(COPIED.iter().all(|it| config::topic_key(it).is_some()));
        let described = [
            (CLEANUP_POLICY, "delete, compact"),
            (DELETE_RETENTION, "5"),
            ("min.insync.replicas", "2"),
            ("segment.ms", "-7"),
        ];
        let settings = TopicSettings::new(described.into_iter());
        assert_eq!(Vec::from_iter(settings.values.keys()), [CLEANUP_POLICY, DELETE_RETENTION]);
        assert_eq!((settings.invalid.len(), settings.tombstone_lifetime_ms()), (1, Some(5)));
    }

    #[test]
    fn the_one_timestamp_limit_of_an_old_source_becomes_both() {
        let old = [(TIMESTAMP_DIFFERENCE, "7")];
        let limits = |it: TopicSettings| TIMESTAMP_LIMITS.map(|name| it.values[name].clone());
        assert_eq!(limits(TopicSettings::new(old.into_iter())), ["7", "7"]);
        let newer = old.into_iter().chain([(TIMESTAMP_LIMITS[0], "5")]);
        assert_eq!(limits(TopicSettings::new(newer)), ["5", "7"]);
    }

    #[test]
    fn a_ratio_in_another_notation_is_no_change() {
        let of = |value| TopicSettings::new([("min.cleanable.dirty.ratio", value)].into_iter());
        assert!(of("1.0E-4").changes_to(&of("0.0001")).is_empty());
        assert_eq!(of("0.5").changes_to(&of("0.1")).len(), 1);
    }
}
