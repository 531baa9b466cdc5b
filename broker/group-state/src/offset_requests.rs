//! Commits offsets, inside or outside a transaction, and fetches them.

use coordinator_state::{BatchKind, ClusterMetadataView, Marker};
use mutants::Mutant;

use crate::consumer::RejectedPartitions;
use crate::context::InFlightWrite;
use crate::coordinator::Coordinator;
use crate::group::ClassicGroupState;
use crate::offsets::{CommittedOffset, OffsetKey, is_same_topic};
use crate::reply::{FetchedOffset, GroupError, PartitionResult, Reply};
use crate::request::{CommitOffsets, CommitPartition, FetchOffsets, Request};
use crate::{EventContext, ReplyToken, TopicPartitions, records};

impl Coordinator {
    pub(crate) fn commit_offsets(
        &mut self,
        commit: CommitOffsets,
        token: ReplyToken,
        event_context: &EventContext<'_>,
    ) {
        let rejected = match self.validate_commit(&commit, event_context.cluster) {
            Ok(rejected) => rejected,
            Err(error) => {
                let reply = Request::CommitOffsets(commit).error_reply(error);
                return self.context.reply(token, reply);
            }
        };
        // A commit renews the member's session, like a heartbeat.
        if let Some(group) = self.groups.get(&commit.group_id)
            && commit.producer_id().is_none()
            && matches!(
                group.state,
                ClassicGroupState::Stable | ClassicGroupState::PreparingRebalance
            )
        {
            group.renew_session(&mut self.context, &commit.member_id);
        }

        let write = self.context.next_write_id();
        let now_ms = self.context.wall_ms;
        let mut records = Vec::new();
        let mut keys = Vec::new();
        let mut results = Vec::with_capacity(commit.topics.len());
        for topic in &commit.topics {
            // Compare topic ids, so that a commit for a topic that was deleted and recreated since
            // the request arrived cannot overwrite an offset of the new topic.
            let topic_exists = event_context
                .cluster
                .topic(&topic.topic)
                .is_some_and(|it| is_same_topic(it.id, topic.topic_id));
            results.push(topic.map(|partition| {
                let id = (topic.topic_id, partition.partition);
                let result = match &rejected {
                    Some(it) if it.partitions.contains(&id) => Err(it.error),
                    _ if topic_exists && partition.exists => {
                        self.check_offset_metadata_size(partition)
                    }
                    _ => Err(GroupError::UnknownTopic),
                };
                if result.is_ok() {
                    let key = OffsetKey {
                        group_id: commit.group_id.clone(),
                        topic: topic.topic.clone(),
                        partition: partition.partition,
                    };
                    let retention_ms = commit.retention_time_ms;
                    let value = CommittedOffset {
                        offset: partition.offset,
                        leader_epoch: partition.leader_epoch,
                        metadata: partition.metadata.clone(),
                        commit_timestamp_ms: now_ms,
                        expire_timestamp_ms: retention_ms.map(|ms| now_ms.saturating_add(ms)),
                        topic_id: topic.topic_id,
                    };
                    records.push(records::offset_commit_record(&key, &value));
                    match commit.producer_id() {
                        Some(producer_id) => {
                            self.offsets.stage_pending(write, producer_id, &key, value)
                        }
                        None => self.offsets.stage(write, &key, Some(value)),
                    }
                    keys.push(key);
                }
                PartitionResult { partition: partition.partition, result }
            }));
        }
        let reply = Reply::CommitOffsets(results);
        if records.is_empty() {
            return self.context.reply(token, reply);
        }
        self.ensure_group(&commit.group_id, Some(now_ms));
        let replies = vec![(token, reply)];
        let transaction = commit.producer_id().map(|_| commit.batch);
        self.context.write(
            records,
            InFlightWrite { replies, offsets: keys, transaction, ..InFlightWrite::default() },
        );
    }

    /// Appends a transaction marker. The transaction's outcome is already decided, so the state of
    /// its groups does not matter.
    pub(crate) fn write_marker(&mut self, marker: Marker, token: ReplyToken) {
        let replies = vec![(token, Reply::WriteMarker(Ok(())))];
        let transaction = Some(BatchKind::Marker(marker));
        self.context
            .write(Vec::new(), InFlightWrite { replies, transaction, ..InFlightWrite::default() });
    }

    fn validate_commit(
        &self,
        commit: &CommitOffsets,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<Option<RejectedPartitions>, GroupError> {
        if mutants::active(Mutant::AcceptFencedCommit) {
            return Ok(None);
        }
        match self.modern_groups.get(&commit.group_id) {
            Some(group) => group.validate_commit(commit, cluster),
            None => self.validate_classic_commit(commit).map(|()| None),
        }
    }

    fn validate_classic_commit(&self, commit: &CommitOffsets) -> Result<(), GroupError> {
        let (is_simple, is_transactional) =
            (commit.generation_id < 0, commit.producer_id().is_some());
        let Some(group) = self.groups.get(&commit.group_id) else {
            return match is_simple {
                true if self.has_reached_group_limit() => Err(GroupError::GroupMaxSizeReached),
                true => Ok(()),
                false if commit.knows_member_epochs() => Err(GroupError::GroupIdNotFound),
                false => Err(GroupError::IllegalGeneration),
            };
        };
        if is_simple && group.state == ClassicGroupState::Empty {
            return Ok(());
        }
        if commit.has_no_member_identity() {
            // Accept a transactional commit without a member id, because TxnOffsetCommit has no
            // such field before version 3.
            return if is_transactional { Ok(()) } else { Err(GroupError::UnknownMemberId) };
        }
        let instance_id = commit.group_instance_id.as_deref();
        group.validate_member(&commit.member_id, instance_id)?;
        if commit.generation_id != group.generation_id {
            Err(GroupError::IllegalGeneration)
        } else if group.state == ClassicGroupState::CompletingRebalance && !is_transactional {
            Err(GroupError::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    fn check_offset_metadata_size(&self, partition: &CommitPartition) -> Result<(), GroupError> {
        let bytes_max = self.context.config.offset_metadata_max_bytes;
        // Kafka's limit counts UTF-16 code units. Count them only if the byte length, which is
        // never smaller, exceeds the limit. Also enforce the record format's limit of 32767 bytes.
        let length = partition.metadata.len();
        let is_too_large =
            length > bytes_max && partition.metadata.encode_utf16().count() > bytes_max;
        if is_too_large || i16::try_from(length).is_err() {
            Err(GroupError::OffsetMetadataTooLarge)
        } else {
            Ok(())
        }
    }

    pub(crate) fn fetch_offsets(&mut self, fetch: FetchOffsets, token: ReplyToken) {
        if let Some((member_id, epoch)) = &fetch.member
            && let Some(group) = self.modern_groups.get(&fetch.group_id)
            && group.group_type.commits_offsets()
            && let Err(error) = group.validate_fetch(member_id, *epoch)
        {
            return self.context.reply(token, Reply::FetchOffsets(Err(error)));
        }
        match self.offsets.last_write_in_flight(&fetch.group_id) {
            Some(write) if fetch.require_stable => self.context.defer_fetch(write, token, fetch),
            _ => {
                let reply = self.committed_offsets(&fetch);
                self.context.reply(token, reply);
            }
        }
    }

    /// Builds the OffsetFetch reply from the offsets that are replicated now.
    pub(crate) fn committed_offsets(&self, fetch: &FetchOffsets) -> Reply {
        let group_id = &*fetch.group_id;
        let is_known = self.has_group(group_id);
        let mut found = match &fetch.topics {
            Some(topics) => {
                topics.iter().map(|it| self.fetch_topic_offsets(group_id, it)).collect()
            }
            None if is_known => self.fetch_all_offsets(group_id),
            None => Vec::new(),
        };
        for topic in found.iter_mut().filter(|_| fetch.require_stable) {
            for offset in &mut topic.partitions {
                if self.offsets.has_pending_txn_commit(group_id, &topic.topic, offset.partition) {
                    *offset = FetchedOffset { is_unstable: true, ..no_offset(offset.partition) };
                }
            }
        }
        Reply::FetchOffsets(Ok(found))
    }

    fn fetch_topic_offsets(
        &self,
        group_id: &str,
        topic: &TopicPartitions<i32>,
    ) -> TopicPartitions<FetchedOffset> {
        let is_known = self.has_group(group_id);
        topic.map(|&partition| {
            let found = self.offsets.committed(group_id, &topic.topic, partition);
            match found.filter(|it| is_known && is_same_topic(it.topic_id, topic.topic_id)) {
                Some(found) => fetched_offset(partition, found),
                None => no_offset(partition),
            }
        })
    }

    fn fetch_all_offsets(&self, group_id: &str) -> Vec<TopicPartitions<FetchedOffset>> {
        let mut topics: Vec<TopicPartitions<FetchedOffset>> = Vec::new();
        for (topic, partition, found) in self.offsets.committed_by_group(group_id) {
            let found_offset = fetched_offset(partition, found);
            let is_same = |last: &&mut TopicPartitions<_>| {
                last.topic == *topic && last.topic_id == found.topic_id
            };
            match topics.last_mut().filter(is_same) {
                Some(last) => last.partitions.push(found_offset),
                None => topics.push(TopicPartitions {
                    topic: topic.clone(),
                    topic_id: found.topic_id,
                    partitions: vec![found_offset],
                }),
            }
        }
        topics
    }
}

fn fetched_offset(partition: i32, found: &CommittedOffset) -> FetchedOffset {
    FetchedOffset {
        partition,
        offset: found.offset,
        leader_epoch: found.leader_epoch,
        metadata: found.metadata.clone(),
        is_unstable: false,
    }
}

fn no_offset(partition: i32) -> FetchedOffset {
    FetchedOffset {
        partition,
        offset: -1,
        leader_epoch: -1,
        metadata: String::new(),
        is_unstable: false,
    }
}
