//! Restores one topic into a running cluster.
//!
//! The topic is created as a mirror whose source is the backup, so no client can write to it and
//! nothing expires while its batches are appended at their own offsets. Its promotion comes last, so
//! a writable topic is complete, and a second run continues an interrupted one.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_client::{Bootstrap, WaitPolicy};
use bytes::BytesMut;
use metadata::healing::FORMER_REPLICATION_FACTOR;
use metadata::{
    ConfigResource, MirrorSource, OFFSETS_TOPIC, Partition, RESTORE_PREFIX, Topic,
    is_internal_topic,
};
use mirror::Pattern;
use mirror::commands::{GroupOffset, ImportedTopic, TopicImport};
use serde::Serialize;
use util::clock::now_ms;
use uuid::Uuid;

use crate::batches::{Batches, Item};
use crate::choice::{Choice, Need, Selection};
use crate::error::{Error, Result};
use crate::expiration::{Expiring, config_of};
use crate::offsets;
use crate::pace::Pace;
use crate::set::BackupSet;

pub const ALL_GROUPS: &str = ".*";
const APPEND_BYTES: usize = 1 << 20;
/// They name the brokers that a reassignment was copying from and to.
const THROTTLED_REPLICAS: &str = ".replication.throttled.replicas";

pub struct TopicOptions {
    pub topic: String,
    /// The name of the new topic.
    pub name: String,
    /// The groups whose offsets are restored.
    pub groups: Option<Pattern>,
    /// Without it, the topic gets as many replicas as it had.
    pub replication_factor: Option<i16>,
    /// The most bytes per second to append.
    pub rate: Option<u64>,
    /// Whether records that are past their retention stay.
    pub keeps_expired: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoredTopic {
    pub topic: String,
    pub partitions: i32,
    pub log_bytes: u64,
    pub aborted_transactions: usize,
    /// The consumer groups whose committed offsets were restored.
    pub groups: Vec<String>,
    /// The offsets that could not be committed, because their group has gained members meanwhile.
    pub uncommitted_offsets: Vec<GroupOffset>,
    pub expiring: Expiring,
    /// The `retention.ms` that -1 has replaced, so that the expired records stay.
    pub suspended_retention_ms: Option<i64>,
}

/// A restore of one topic that has read its logs, but has changed nothing yet.
pub struct TopicPlan<'a> {
    pub selection: Selection<'a>,
    options: &'a TopicOptions,
    topic: &'a Topic,
    offsets: Vec<GroupOffset>,
}

impl<'a> TopicPlan<'a> {
    /// `set` must have been opened for this topic. `progress` is called with the number of partitions
    /// that were read, and the number in all.
    pub fn new(
        set: &'a BackupSet,
        options: &'a TopicOptions,
        progress: &dyn Fn(usize, usize),
    ) -> Result<Self> {
        let topic = set.image.topics.get(options.topic.as_str());
        let topic = topic.filter(|it| !is_internal_topic(&it.name)).ok_or_else(|| {
            Error::Usage("an internal topic is restored only with its cluster".into())
        })?;
        let need = |it: &Partition| {
            let has_offsets = options.groups.is_some() && *it.id.topic == *OFFSETS_TOPIC;
            if has_offsets || it.id.topic == topic.name { Need::Contents } else { Need::Nothing }
        };
        let (selection, mut offsets) = (Selection::new(set, need, progress)?, Vec::new());
        offsets::read_all(&selection, |saved| {
            let (id, of) = (&saved.partition, saved.value.topic_id);
            if id.topic == topic.name
                && id.partition < topic.partitions
                && (of.is_nil() || of == topic.id)
                && options.groups.as_ref().is_some_and(|it| it.matches(&saved.group))
            {
                offsets.push(GroupOffset {
                    partition: id.partition,
                    offset: saved.value.offset.min(set.end_of(id).offset),
                    metadata: saved.value.metadata.to_string(),
                    group: saved.group,
                });
            }
        })?;
        if let Some(pattern) = options.groups.as_ref().filter(|_| offsets.is_empty())
            && pattern.to_string() != ALL_GROUPS
        {
            let name = &topic.name;
            let reason =
                format!("no group that has offsets of {name} matches --groups '{pattern}'");
            return Err(Error::Usage(reason));
        }
        Ok(Self { selection, options, topic, offsets })
    }

    /// `progress` is called with the number of restored partitions, and the number in all.
    pub async fn execute(
        &self,
        cluster: &Bootstrap,
        policy: WaitPolicy,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<RestoredTopic> {
        let import = TopicImport::begin(cluster, policy, self.definition(), &self.offsets).await?;
        let filled = self.fill(import, progress).await;
        filled
            .map_err(|it| Error::Unfinished { topic: self.options.name.clone(), source: it.into() })
    }

    async fn fill(
        &self,
        import: TopicImport,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<RestoredTopic> {
        let (set, options) = (self.selection.set, self.options);
        let mut report = RestoredTopic {
            topic: options.name.clone(),
            partitions: self.topic.partitions,
            ..Default::default()
        };
        let (mut ends, mut pace) = (BTreeMap::new(), Pace::new(options.rate));
        for (id, choice) in self.choices() {
            progress(ends.len(), self.topic.partitions as usize);
            let end = self.append(&import, (id.partition, *choice), &mut pace, &mut report).await?;
            ends.insert(id.partition, end);
        }
        if let Some(retention_ms) = import.retention_ms().await? {
            for (id, choice) in self.choices() {
                report.expiring.add_records(set, id, choice, retention_ms, now_ms());
            }
            set.store.location.check_reachable()?;
            if options.keeps_expired && !report.expiring.is_empty() {
                import.suspend_retention().await?;
                report.suspended_retention_ms = Some(retention_ms);
            }
        }
        report.uncommitted_offsets = import.commit(&self.offsets).await?;
        let committed = self.offsets.iter().filter(|it| !report.uncommitted_offsets.contains(it));
        report.groups = committed.map(|it| it.group.clone()).collect();
        report.groups.sort();
        report.groups.dedup();
        import.finish(&ends).await?;
        Ok(report)
    }

    fn choices(&self) -> impl Iterator<Item = (&metadata::TopicPartition, &Choice<'a>)> {
        self.selection.choices.iter().filter(|it| it.0.topic == self.topic.name)
    }

    fn definition(&self) -> ImportedTopic {
        let (set, name) = (self.selection.set, &self.topic.name);
        let mut configs = config_of(&set.image, ConfigResource::Topic(name.clone()));
        configs.retain(|key, _| {
            let is_of_tier = ["remote.", "local.retention."].iter().any(|it| key.starts_with(it));
            !key.ends_with(THROTTLED_REPLICAS) && key != FORMER_REPLICATION_FACTOR && !is_of_tier
        });
        let replicas = set.image.partitions_of(name).map(|it| {
            it.replicas.iter().filter(|id| !it.removing_replicas.contains(id)).count() as i16
        });
        let follows = set.image.partitions_of(name).any(|it| it.follows_cluster());
        let chosen = replicas.max().filter(|_| !follows);
        // Only a restore of the same bytes may continue an interrupted one.
        let copies = self.choices().flat_map(|it| it.1.pieces());
        let checksums = Vec::from_iter(copies.flat_map(|it| it.object.sha256.0));
        let contents = Uuid::new_v5(&self.topic.id, &checksums).simple().to_string();
        ImportedTopic {
            topic: self.options.name.as_str().into(),
            partitions: self.topic.partitions,
            replication_factor: self.options.replication_factor.or(chosen).unwrap_or(-1),
            configs,
            mirror: Arc::from(format!("{RESTORE_PREFIX}{}", &contents[..12])),
            source: MirrorSource {
                cluster_id: set.cluster_id.to_string().into(),
                topic: name.clone(),
                topic_id: self.topic.id,
            },
        }
    }

    /// Returns the offset at which the partition's batches end.
    async fn append(
        &self,
        import: &TopicImport,
        (index, choice): (i32, Choice<'a>),
        pace: &mut Pace,
        report: &mut RestoredTopic,
    ) -> Result<i64> {
        let mut log = import.open(index, choice.start_offset).await?;
        let (mut batches, mut buffer) = (Batches::new(self.selection.set, choice), BytesMut::new());
        let mut end_offset = choice.start_offset;
        loop {
            let item = batches.next()?;
            if let Some(Item::Batch(header, batch)) = &item {
                end_offset = end_offset.max(header.next_offset());
                if log.lacks(header) {
                    buffer.extend_from_slice(batch);
                }
            }
            if item.is_none() || buffer.len() >= APPEND_BYTES {
                tokio::time::sleep(pace.delay(buffer.len())).await;
                log.append(std::mem::take(&mut buffer).freeze()).await?;
            }
            if item.is_none() {
                report.log_bytes += choice.bytes();
                report.aborted_transactions += batches.aborted_transactions;
                return Ok(end_offset);
            }
        }
    }
}
