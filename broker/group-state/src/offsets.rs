//! Committed offsets, and offset commits that are not replicated yet.
//!
//! A commit is validated against the *latest* value (appended, perhaps not replicated yet), and
//! becomes visible to readers once it is *committed* (replicated). So each partition has a
//! committed value and, while writes are in flight, a queue of staged values in log order.

mod pending;

use std::collections::{BTreeMap, BTreeSet};

use mutants::Mutant;
use uuid::Uuid;

use crate::{Name, WriteId};
use pending::PendingTxnCommit;

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    pub(crate) offset: i64,
    /// The leader epoch of the last consumed record, or -1 if unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: String,
    pub(crate) commit_timestamp_ms: i64,
    /// When the offset expires, if the client requested a retention time (possible before
    /// OffsetCommit version 5).
    pub(crate) expire_timestamp_ms: Option<i64>,
    /// The topic id, or zero if unknown. Records written by Kafka before 4.1 and records with an
    /// expiry time store none.
    pub(crate) topic_id: Uuid,
}

/// Identifies the offset of one group for one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OffsetKey {
    pub(crate) group_id: Name,
    pub(crate) topic: Name,
    pub(crate) partition: i32,
}

/// Whether two ids for the same topic name refer to the same topic, rather than to a deleted topic
/// and a recreated one. An unknown (zero) id matches any id.
pub(crate) fn is_same_topic(one: Uuid, other: Uuid) -> bool {
    one == other || one.is_nil() || other.is_nil() || mutants::active(Mutant::KeepOffsetsByName)
}

type Partitions<V> = BTreeMap<i32, V>;

/// Values by group, topic and partition.
#[derive(Debug)]
struct OffsetMap<V>(BTreeMap<Name, BTreeMap<Name, Partitions<V>>>);

/// A group's unreplicated offset commits for one partition, in log order. `None` is a tombstone.
type StagedCommits = Vec<(WriteId, Option<CommittedOffset>)>;

/// The offsets of all groups of one `__consumer_offsets` partition: committed, awaiting replication
/// (staged), or in an open transaction.
#[derive(Debug)]
pub(crate) struct OffsetStore {
    committed: OffsetMap<CommittedOffset>,
    staged: OffsetMap<StagedCommits>,
    pending: OffsetMap<Vec<PendingTxnCommit>>,
    /// By producer id, the group and partition of each replicated offset commit in the producer's
    /// open transaction.
    transactions: BTreeMap<i64, BTreeSet<OffsetKey>>,
    count: usize,
}

impl<V> OffsetMap<V> {
    fn get(&self, group_id: &str, topic: &str, partition: i32) -> Option<&V> {
        self.0.get(group_id)?.get(topic)?.get(&partition)
    }

    fn entry(&mut self, key: &OffsetKey) -> std::collections::btree_map::Entry<'_, i32, V> {
        let topics = self.0.entry(key.group_id.clone()).or_default();
        topics.entry(key.topic.clone()).or_default().entry(key.partition)
    }

    fn remove(&mut self, key: &OffsetKey) -> Option<V> {
        let topics = self.0.get_mut(&key.group_id)?;
        let partitions = topics.get_mut(&key.topic)?;
        let value = partitions.remove(&key.partition);
        if partitions.is_empty() {
            topics.remove(&key.topic);
        }
        if topics.is_empty() {
            self.0.remove(&key.group_id);
        }
        value
    }

    fn group(&self, group_id: &str) -> impl Iterator<Item = (&Name, i32, &V)> {
        let topics = self.0.get(group_id).into_iter().flatten();
        topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| (topic, *partition, value))
        })
    }
}

impl OffsetStore {
    pub(crate) fn new() -> Self {
        Self {
            committed: OffsetMap(BTreeMap::new()),
            staged: OffsetMap(BTreeMap::new()),
            pending: OffsetMap(BTreeMap::new()),
            transactions: BTreeMap::new(),
            count: 0,
        }
    }

    pub(crate) fn committed_count(&self) -> usize {
        self.count
    }

    /// A group's committed offset for a partition, counting only replicated commits.
    pub(crate) fn committed(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Option<&CommittedOffset> {
        self.committed.get(group_id, topic, partition)
    }

    /// A group's latest offset commit for a partition, which may not be replicated yet.
    pub(crate) fn latest(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Option<&CommittedOffset> {
        match self.staged.get(group_id, topic, partition).and_then(|staged| staged.last()) {
            Some((_, value)) => value.as_ref(),
            None => self.committed(group_id, topic, partition),
        }
    }

    /// A group's replicated offset commits, by topic and partition.
    pub(crate) fn committed_by_group(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (&Name, i32, &CommittedOffset)> {
        self.committed.group(group_id)
    }

    /// Returns a group's offset commits for one partition: first those in open transactions, then
    /// the latest other commit, even if it is not replicated yet.
    pub(crate) fn transactional_and_latest(
        &self,
        key: &OffsetKey,
    ) -> impl Iterator<Item = &CommittedOffset> {
        let OffsetKey { group_id, topic, partition } = key;
        let pending = self.pending.get(group_id, topic, *partition).into_iter().flatten();
        pending.filter_map(|it| it.value.as_ref()).chain(self.latest(group_id, topic, *partition))
    }

    /// The sorted keys of a group's offsets, including unreplicated and transactional ones. A key
    /// is omitted if [`OffsetStore::transactional_and_latest`] is empty for it, for example because its tombstone is
    /// being written.
    pub(crate) fn keys_of(&self, group_id: &Name) -> Vec<OffsetKey> {
        let partitions: BTreeSet<(&Name, i32)> =
            (self.committed.group(group_id).map(|it| (it.0, it.1)))
                .chain(self.staged.group(group_id).map(|it| (it.0, it.1)))
                .chain(self.pending.group(group_id).map(|it| (it.0, it.1)))
                .collect();
        let keys = partitions.into_iter().map(|(topic, partition)| OffsetKey {
            group_id: group_id.clone(),
            topic: topic.clone(),
            partition,
        });
        keys.filter(|key| self.transactional_and_latest(key).next().is_some()).collect()
    }

    /// The ids of the groups that have any offset: committed, awaiting replication, or in an open
    /// transaction.
    pub(crate) fn group_ids(&self) -> BTreeSet<Name> {
        self.committed
            .0
            .keys()
            .chain(self.staged.0.keys())
            .chain(self.pending.0.keys())
            .cloned()
            .collect()
    }

    /// The last write in flight that touches offsets of the group.
    pub(crate) fn last_write_in_flight(&self, group_id: &str) -> Option<WriteId> {
        self.staged.group(group_id).filter_map(|(_, _, staged)| Some(staged.last()?.0)).max()
    }

    /// Applies a replicated, non-transactional offset commit or tombstone.
    pub(crate) fn apply_replicated(
        &mut self,
        write: WriteId,
        key: &OffsetKey,
        value: Option<CommittedOffset>,
    ) {
        self.supersede_pending(write, key, value.is_none());
        self.set_committed(key, value);
    }

    fn set_committed(&mut self, key: &OffsetKey, value: Option<CommittedOffset>) {
        let previous = match value {
            Some(value) => {
                self.count += 1;
                match self.committed.entry(key) {
                    std::collections::btree_map::Entry::Occupied(mut entry) => {
                        Some(entry.insert(value))
                    }
                    std::collections::btree_map::Entry::Vacant(entry) => {
                        entry.insert(value);
                        None
                    }
                }
            }
            None => self.committed.remove(key),
        };
        self.count -= usize::from(previous.is_some());
    }

    /// Gives each offset without a topic id the id of the topic that currently has its name.
    pub(crate) fn fill_missing_topic_ids(&mut self, topic_id: &dyn Fn(&str) -> Option<Uuid>) {
        for (topic, partitions) in self.committed.0.values_mut().flatten() {
            for offset in partitions.values_mut().filter(|it| it.topic_id.is_nil()) {
                offset.topic_id = topic_id(topic).unwrap_or_default();
            }
        }
        for (topic, partitions) in self.pending.0.values_mut().flatten() {
            let offsets = partitions.values_mut().flatten().filter_map(|it| it.value.as_mut());
            for offset in offsets.filter(|it| it.topic_id.is_nil()) {
                offset.topic_id = topic_id(topic).unwrap_or_default();
            }
        }
    }

    /// Stores an offset commit or tombstone that stays hidden from OffsetFetch until it is
    /// replicated.
    pub(crate) fn stage(
        &mut self,
        write: WriteId,
        key: &OffsetKey,
        value: Option<CommittedOffset>,
    ) {
        self.staged.entry(key).or_default().push((write, value));
    }

    /// Makes the offset commits of `write` and of earlier writes visible to OffsetFetch, once
    /// `write` is replicated.
    pub(crate) fn apply_staged_up_to(&mut self, write: WriteId, key: &OffsetKey) {
        for (_, value) in self.unstage(key, |staged| staged <= write) {
            self.apply_replicated(write, key, value);
        }
    }

    /// Discards the unreplicated offset commits of a write that never reached the log.
    pub(crate) fn discard_failed_write(&mut self, write: WriteId, key: &OffsetKey) {
        self.unstage(key, |staged| staged == write);
        self.discard_pending(write, key);
    }

    fn unstage(&mut self, key: &OffsetKey, is_done: impl Fn(WriteId) -> bool) -> StagedCommits {
        let Some(staged) = self.staged.remove(key) else { return StagedCommits::new() };
        let (done, rest): (StagedCommits, StagedCommits) =
            staged.into_iter().partition(|(id, _)| is_done(*id));
        if !rest.is_empty() {
            *self.staged.entry(key).or_default() = rest;
        }
        done
    }
}
