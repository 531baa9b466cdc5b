//! The replicas that are assigned to this broker. Each is open or offline.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use kafka::PartitionId;
use metadata::TopicPartition;
use mutants::RecoveryPath;
use rustc_hash::FxBuildHasher;
use strays::OfflineReplicaInfo;
use util::locks;

use super::{Partition, ReplicaError};
use crate::logs::OpenError;

/// A replica that is offline because its log could not be opened.
#[derive(Clone, Debug)]
pub(super) struct OfflineReplica {
    pub(super) key: PartitionId,
    pub(super) id: TopicPartition,
    /// Whether its log is lost, and re-replication waits until the leader's log fits on disk.
    pub(super) is_deferred: bool,
}

#[derive(Default)]
struct OpenReplicas {
    /// The hasher needs no secret, because the controller chooses the keys.
    by_key: HashMap<PartitionId, Arc<Partition>, FxBuildHasher>,
    /// A lazily built list of all open replicas, for the tasks that visit them all.
    all: Option<Arc<[Arc<Partition>]>>,
}

/// The offline replicas, each with the error message that clients receive for it.
type OfflineReplicas = BTreeMap<PartitionId, (OfflineReplica, String)>;

#[derive(Default)]
pub(super) struct HostedReplicas {
    open: RwLock<OpenReplicas>,
    offline: Mutex<OfflineReplicas>,
}

impl HostedReplicas {
    fn read(&self) -> RwLockReadGuard<'_, OpenReplicas> {
        locks::strict::read(&self.open)
    }

    fn write(&self) -> RwLockWriteGuard<'_, OpenReplicas> {
        locks::strict::write(&self.open)
    }

    fn lock_offline(&self) -> MutexGuard<'_, OfflineReplicas> {
        locks::strict::lock(&self.offline)
    }

    pub(super) fn get(&self, key: PartitionId) -> Option<Arc<Partition>> {
        self.read().by_key.get(&key).cloned()
    }

    pub(super) fn is_open(&self, key: PartitionId) -> bool {
        self.read().by_key.contains_key(&key)
    }

    pub(super) fn is_offline(&self, key: PartitionId) -> bool {
        self.lock_offline().contains_key(&key)
    }

    pub(super) fn find(&self, key: PartitionId) -> Result<Arc<Partition>, ReplicaError> {
        self.get(key).ok_or_else(|| match self.lock_offline().get(&key) {
            Some((_, cause)) => ReplicaError::Storage(cause.clone()),
            // The caller has resolved the topic id, so the partition must be on another broker.
            None => ReplicaError::NotLeader,
        })
    }

    pub(super) fn all_open(&self) -> Arc<[Arc<Partition>]> {
        if let Some(all) = &self.read().all {
            return all.clone();
        }
        let OpenReplicas { by_key, all } = &mut *self.write();
        all.get_or_insert_with(|| by_key.values().cloned().collect()).clone()
    }

    pub(super) fn open_keys_of_topic(&self, topic: &str) -> Vec<PartitionId> {
        let open = self.read();
        open.by_key.iter().filter(|(_, it)| *it.id.topic == *topic).map(|(key, _)| *key).collect()
    }

    /// The size in bytes of a replica's log, or 0 if the log is not open.
    pub(super) fn size_bytes(&self, key: PartitionId) -> u64 {
        self.get(key).and_then(|it| it.read_log(|log, _| log.size_bytes())).unwrap_or(0)
    }

    /// Adds a replica whose log is open now.
    pub(super) fn insert(&self, key: PartitionId, partition: Arc<Partition>) {
        self.remove_offline(key);
        let mut open = self.write();
        open.all = None;
        open.by_key.insert(key, partition);
    }

    pub(super) fn remove(&self, key: PartitionId) -> Option<Arc<Partition>> {
        let mut open = self.write();
        open.all = None;
        open.by_key.remove(&key)
    }

    pub(super) fn mark_offline(&self, key: PartitionId, id: TopicPartition, error: &OpenError) {
        mutants::mark_reached(RecoveryPath::ReplicaOffline);
        let (cause, is_deferred) = (error.to_string(), matches!(error, OpenError::Deferred(_)));
        let mut offline = self.lock_offline();
        if !is_deferred && offline.get(&key).is_none_or(|(_, known)| *known != cause) {
            tracing::error!("{id}: the replica is offline: {cause}");
        }
        offline.insert(key, (OfflineReplica { key, id, is_deferred }, cause));
    }

    pub(super) fn remove_offline(&self, key: PartitionId) {
        self.lock_offline().remove(&key);
    }

    pub(super) fn offline(&self) -> Vec<OfflineReplica> {
        self.lock_offline().values().map(|(replica, _)| replica.clone()).collect()
    }

    /// Whether a log failed to open. Lost logs that wait to be re-replicated do not count.
    pub(super) fn has_logs_that_failed_to_open(&self) -> bool {
        self.lock_offline().values().any(|(replica, _)| !replica.is_deferred)
    }

    pub(super) fn for_each_offline(&self, mut visit: impl FnMut(&TopicPartition, &str)) {
        self.lock_offline().values().for_each(|(replica, cause)| visit(&replica.id, cause));
    }

    pub(super) fn describe_offline(&self) -> Vec<OfflineReplicaInfo> {
        let describe = |(replica, cause): &(OfflineReplica, String)| OfflineReplicaInfo {
            topic: replica.id.topic.to_string(),
            partition: replica.key.1,
            topic_id: replica.key.0,
            error: cause.clone(),
            is_adding: false,
        };
        self.lock_offline().values().map(describe).collect()
    }
}
