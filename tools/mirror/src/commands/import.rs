//! Fills a new topic with batches that come from a backup instead of from a source cluster.
//!
//! Each append names the log end offset that it expects, so a retry writes nothing twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_client::{Bootstrap, WaitPolicy};
use bytes::Bytes;
use kafka::ErrorCode;
use metadata::{Mirror, MirrorSource, MirrorState, TopicPartition};
use mirror_protocol::{Append, LogPosition, NewTopic};
use records::BatchHeader;
use serde::Serialize;
use util::words::list;

use super::MirrorAdmin;
use crate::Selection;
use crate::cluster::{Committed, GroupKind, Groups, Located};
use crate::error::{MirrorError, Result, Side, quoted, retry};

const RETENTION: &str = "retention.ms";

pub struct ImportedTopic {
    pub topic: Arc<str>,
    pub partitions: i32,
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
    /// The name of the mirror. An unfinished import is continued only under the same name.
    pub mirror: Arc<str>,
    pub source: MirrorSource,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupOffset {
    pub group: String,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

/// A topic that is read-only until [`Self::finish`].
pub struct TopicImport {
    admin: MirrorAdmin,
    mirror: Mirror,
}

/// One partition of an import.
pub struct ImportedLog<'a> {
    import: &'a TopicImport,
    index: i32,
    start_offset: i64,
    /// The log is known to have the batches below this offset.
    appended_until: i64,
    /// `None` after a failure.
    leader: Option<(Located, LogPosition)>,
}

impl TopicImport {
    /// Creates the topic, or finds its unfinished import. Fails if another topic has its name, or if
    /// one of the groups in `offsets` has members.
    pub async fn begin(
        target: &Bootstrap,
        policy: WaitPolicy,
        new: ImportedTopic,
        offsets: &[GroupOffset],
    ) -> Result<Self, MirrorError> {
        let admin = MirrorAdmin::new(&new.mirror, Selection::default(), target, policy);
        let ImportedTopic { topic, partitions, replication_factor, configs, mirror, source } = new;
        let new = NewTopic { topic, partitions, configs, name: mirror, source };
        let groups = BTreeSet::from_iter(offsets.iter().map(|it| it.group.as_str()));
        let mirror = retry(&admin.policy, async || {
            let mirrors = admin.target.mirrors(true).await?;
            let unfinished =
                mirrors.into_iter().find(|it| it.topic == new.topic && !it.state.is_promoted());
            if let Some(it) = unfinished {
                return match (&it.name, &it.source, it.state)
                    == (&new.name, &new.source, MirrorState::Following)
                {
                    true => Ok(it),
                    false => Err(MirrorError::Rejected(format!(
                        "topic {} is a mirror, or an unfinished restore that this one cannot continue, \
                         and a restore never overwrites a topic; choose another name with --as, or \
                         delete it",
                        it.topic
                    ))),
                };
            }
            check_no_members(&admin, &groups).await?;
            match admin.target.create_replicated(&new, replication_factor).await? {
                Ok(()) => Err(MirrorError::NotYet(format!("topic {} is being created", new.topic))),
                Err(it) if it.code() == ErrorCode::TopicAlreadyExists => {
                    Err(MirrorError::Rejected(format!(
                        "topic {} exists, and a restore never overwrites a topic; choose another name \
                         with --as",
                        new.topic
                    )))
                }
                Err(it) if it.code() == ErrorCode::InvalidReplicationFactor => {
                    Err(MirrorError::Rejected(format!(
                        "cannot create topic {}: {}; start more brokers, or set --replication-factor",
                        new.topic,
                        quoted(&it.message)
                    )))
                }
                Err(it) => {
                    let action = format!("create topic {}", new.topic);
                    Err(MirrorError::of_failure(Side::Target, action, &it))
                }
            }
        });
        let mirror = mirror.await?;
        Ok(Self { admin, mirror })
    }

    /// The records of the partition start at `start_offset`.
    pub async fn open(
        &self,
        index: i32,
        start_offset: i64,
    ) -> Result<ImportedLog<'_>, MirrorError> {
        let leader = retry(&self.admin.policy, async || self.locate(index).await).await?;
        let appended_until = leader.1.log_end_offset;
        Ok(ImportedLog { import: self, index, start_offset, appended_until, leader: Some(leader) })
    }

    async fn locate(&self, index: i32) -> Result<(Located, LogPosition)> {
        let (target, Mirror { topic, topic_id, .. }) = (&self.admin.target, &self.mirror);
        let layout = target.layout_of(Some(&[topic])).await?;
        let partitions = layout.partitions_of(topic, *topic_id).unwrap_or_default();
        let located = partitions.into_iter().find(|it| it.id.index == index).ok_or_else(|| {
            MirrorError::NotYet(format!("the cluster does not describe the restored topic {topic}"))
        })?;
        let found = target.inspect(&[(located.clone(), None)]).await.pop();
        Ok((located, found.ok_or(MirrorError::incomplete_response(Side::Target))??.position))
    }

    /// The time after which the cluster would delete the topic's records.
    pub async fn retention_ms(&self) -> Result<Option<i64>, MirrorError> {
        let topic = &self.mirror.topic;
        let settings = retry(&self.admin.policy, async || {
            let mut all = self.admin.target.topic_settings(std::slice::from_ref(topic)).await?;
            all.remove(topic).unwrap_or(Err(MirrorError::incomplete_response(Side::Target)))
        });
        let values = settings.await?.values;
        let deletes = values.get("cleanup.policy").is_some_and(|it| it.contains("delete"));
        Ok(values
            .get(RETENTION)
            .and_then(|it| it.trim().parse().ok())
            .filter(|it| deletes && *it >= 0))
    }

    pub async fn suspend_retention(&self) -> Result<(), MirrorError> {
        let (topic, values) = (&self.mirror.topic, [(RETENTION.into(), "-1".into())].into());
        retry(&self.admin.policy, async || {
            let changed = self.admin.target.set_topic_settings(topic, &values, false).await?;
            let action = format!("change the retention of topic {topic}");
            changed.map_err(|it| MirrorError::of_failure(Side::Target, action, &it))
        })
        .await
    }

    /// Returns the offsets that were not committed, because their groups have members.
    pub async fn commit(&self, offsets: &[GroupOffset]) -> Result<Vec<GroupOffset>, MirrorError> {
        let mut groups = Groups::new();
        for GroupOffset { group, partition, offset, metadata } in offsets {
            let committed = Committed { offset: *offset, metadata: metadata.clone() };
            let name = TopicPartition::new(self.mirror.topic.clone(), *partition);
            let new = (GroupKind::Consumer, BTreeMap::new());
            groups.entry(group.clone()).or_insert(new).1.insert(name, committed);
        }
        let active = retry(&self.admin.policy, async || {
            let mut active = Vec::new();
            for outcome in self.admin.target.commit(&groups).await.into_values() {
                match outcome {
                    Err(MirrorError::HasMembers(group)) => active.push(group),
                    outcome => outcome?,
                }
            }
            Ok(active)
        });
        let active = active.await?;
        Ok(offsets.iter().filter(|it| active.contains(&it.group)).cloned().collect())
    }

    /// Makes the topic writable, once each partition has committed its batches up to `ends`.
    pub async fn finish(self, ends: &BTreeMap<i32, i64>) -> Result<(), MirrorError> {
        let mirrors = std::slice::from_ref(&self.mirror);
        let end_of = |index: i32| ends.get(&index).copied().unwrap_or(0);
        retry(&self.admin.policy, async || {
            for (partition, found) in self.admin.inspect(mirrors, None).await?.concat() {
                let LogPosition { high_watermark, log_end_offset, .. } = found.position;
                if log_end_offset != end_of(partition.id.index) {
                    return Err(lost_records(&partition));
                } else if high_watermark < log_end_offset {
                    return Err(MirrorError::NotYet(format!("{partition} is not replicated yet")));
                }
            }
            Ok(())
        })
        .await?;
        let copied = self.admin.make_writable(mirrors).await?;
        match copied.iter().find(|(name, it)| it.mirrored_end_offset < end_of(name.partition)) {
            Some((name, _)) => Err(MirrorError::Rejected(format!(
                "{name} lost records as it became writable; delete the topic, and restore it again"
            ))),
            None => Ok(()),
        }
    }
}

impl ImportedLog<'_> {
    /// Whether the batch is still to be appended.
    pub fn lacks(&self, batch: &BatchHeader) -> bool {
        batch.next_offset() > self.appended_until.max(self.start_offset)
    }

    /// Appends whole batches, or none, and waits until they are replicated.
    pub async fn append(&mut self, batches: Bytes) -> Result<(), MirrorError> {
        retry(&self.import.admin.policy, async || self.try_append(&batches).await).await
    }

    async fn try_append(&mut self, batches: &Bytes) -> Result<()> {
        let (partition, position) = match self.leader.take() {
            Some(known) => known,
            None => self.import.locate(self.index).await?,
        };
        // The leader would accept a gap, as compaction leaves them.
        if position.log_end_offset < self.appended_until {
            return Err(lost_records(&partition));
        }
        let mut all = records::batches(batches).map_while(std::result::Result::ok);
        let first = all.find(|(_, it)| it.next_offset() > position.log_end_offset);
        let append = Append {
            partition: partition.id,
            leader_epoch: position.leader_epoch,
            log_end_offset: position.log_end_offset,
            source_start_offset: self.start_offset,
            records: batches.slice(first.map_or(batches.len(), |it| it.0.start)..).into(),
        };
        let position = self.import.admin.target.append(&partition, append).await?;
        self.appended_until = position.log_end_offset;
        if position.log_start_offset < self.start_offset.min(position.high_watermark) {
            let reason =
                format!("the controller has not stored the log start offset of {partition}");
            return Err(MirrorError::NotYet(reason));
        }
        self.leader = Some((partition, position));
        Ok(())
    }
}

fn lost_records(partition: &Located) -> MirrorError {
    MirrorError::Rejected(format!(
        "{partition} has changed during the restore; run the command again to continue"
    ))
}

/// The members would start to read the new topic before it has their offsets.
async fn check_no_members(admin: &MirrorAdmin, groups: &BTreeSet<&str>) -> Result<()> {
    if groups.is_empty() {
        return Ok(());
    }
    let listing = admin.target.list_groups(&|it| groups.contains(it)).await.complete()?;
    let active = Vec::from_iter(listing.active.iter().map(|it| quoted(it)));
    match active.is_empty() {
        true => Ok(()),
        false => Err(MirrorError::Rejected(format!(
            "offsets can be restored only for groups without members; stop {}, or leave that out of \
             --groups",
            list(active)
        ))),
    }
}
