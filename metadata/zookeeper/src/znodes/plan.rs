//! Plans the writes that turn one image into another, split into transactions that fit the
//! ensemble's size limit.
//!
//! One transaction is nearly always enough. JSON is larger than the binary record encoding, so a
//! large batch can exceed the limit. It then becomes an ordered series of transactions, each of
//! which leaves the tree as some prefix of the records would. When a large topic is deleted, the
//! first transaction hides it, and the others only clean up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use metadata::features::DATA_SAFETY;
use metadata::{ClusterImage, ConfigResource, Mirror, Partition, Record};

use super::{
    DELETION_PROOFS, FORMER_MIRRORS, JANUS, MIRRORS, TIERS, Znode, coordination, json,
    partition_path, partitions_path,
};

/// The largest packet that a server accepts by default (`jute.maxbuffer`).
const PACKET_BYTES_MAX: usize = 0xf_ffff;
/// The size of a transaction besides its changes: headers, the epoch check and the offset update.
const OVERHEAD_BYTES: usize = 1024;
/// Maximum size of the changes of one transaction.
pub(crate) const CHANGES_BYTES_MAX: usize = PACKET_BYTES_MAX - OVERHEAD_BYTES;
/// The maximum number of changes in one transaction that cleans up a deleted topic. A larger one
/// could block a busy ZooKeeper server until the controller's session lease expired.
const CHUNK_CHANGES_MAX: usize = 1_000;

/// An operation on one znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Create { path: String, data: Vec<u8> },
    Set { path: String, data: Vec<u8> },
    Delete { path: String },
}

impl Change {
    pub(crate) fn path(&self) -> &str {
        match self {
            Self::Create { path, .. } | Self::Set { path, .. } | Self::Delete { path } => path,
        }
    }

    /// The size of this change in a transaction, in ZooKeeper's jute encoding.
    pub(crate) fn encoded_len(&self, chroot: &str) -> usize {
        // Each operation has a header (type, done flag, error code) and a length-prefixed path and
        // value. A create adds the open ACL and flags; the other types add a version.
        const HEADER: usize = 4 + 1 + 4;
        const ACCESS: usize = 4 + (4 + 4 + "world".len() + 4 + "anyone".len());
        let path = 4 + chroot.len() + self.path().len();
        HEADER
            + path
            + match self {
                Self::Create { data, .. } => 4 + data.len() + ACCESS + 4,
                Self::Set { data, .. } => 4 + data.len() + 4,
                Self::Delete { .. } => 4,
            }
    }
}

/// One ZooKeeper transaction, and the metadata image that the znodes hold after it.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) changes: Vec<Change>,
    pub(crate) image: ClusterImage,
}

/// The error for a single item of metadata, such as a topic, that does not fit into a transaction.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path} would take {bytes} bytes, more than the {capacity} that fit into a transaction")]
pub struct TooLarge {
    path: String,
    bytes: usize,
    capacity: usize,
}

/// The size limit of a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits<'a> {
    /// The ZooKeeper chroot. It prefixes every path, so it counts toward a transaction's size.
    pub(crate) chroot: &'a str,
    /// Maximum size of the changes of one transaction.
    pub(crate) bytes_max: usize,
}

impl Limits<'_> {
    fn bytes(&self, changes: &[Change]) -> usize {
        changes.iter().map(|change| change.encoded_len(self.chroot)).sum()
    }
}

/// Splits `records` into one or more ZooKeeper transactions, given that the znodes currently hold
/// the image `before`. `term` is the controller epoch under which the records are written.
pub(crate) fn plan(
    before: &ClusterImage,
    records: &[Record],
    term: u64,
    limits: Limits<'_>,
) -> Result<Vec<Transaction>, TooLarge> {
    let mut image = before.clone();
    records.iter().for_each(|record| image.apply(record));
    let changes = changes(before, &image, term);
    let bytes = limits.bytes(&changes);
    if bytes <= limits.bytes_max {
        return Ok(vec![Transaction { changes, image }]);
    }
    match records {
        [Record::TopicRemoved(name)] => plan_large_topic_deletion(name, changes, image, limits),
        [] | [_] => {
            let largest = changes.iter().max_by_key(|change| change.encoded_len(""));
            let path = largest.map_or_else(String::new, |change| change.path().to_owned());
            Err(TooLarge { path, bytes, capacity: limits.bytes_max })
        }
        _ => {
            let pieces = bytes.div_ceil(limits.bytes_max).clamp(2, records.len());
            let (mut steps, mut reached) = (Vec::new(), before.clone());
            for piece in records.chunks(records.len().div_ceil(pieces)) {
                let planned = plan(&reached, piece, term, limits)?;
                reached = planned.last().map_or(reached, |step| step.image.clone());
                steps.extend(planned);
            }
            Ok(steps)
        }
    }
}

/// Deletes a topic that is too large for one transaction. The first transaction empties the topic's
/// znode, so that readers no longer see the topic. The later ones delete its znodes.
fn plan_large_topic_deletion(
    name: &Arc<str>,
    changes: Vec<Change>,
    image: ClusterImage,
    limits: Limits<'_>,
) -> Result<Vec<Transaction>, TooLarge> {
    let config = Znode::Config(ConfigResource::Topic(name.clone())).path();
    let paths = [config.as_str(), &Znode::Mirror(name.clone()).path(), MIRRORS];
    let (visible, hidden): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|change| paths.contains(&change.path()));
    let topic = Znode::Topic(name.clone()).path();
    let mut first =
        vec![Change::Set { path: topic, data: json::encode_topic(None, [].into_iter()) }];
    first.extend(visible);
    let mut steps = vec![Transaction { changes: first, image: image.clone() }];
    for changes in chunks(hidden, limits) {
        steps.push(Transaction { changes, image: image.clone() });
    }
    Ok(steps)
}

/// Splits changes that need not be atomic into transactions, in order.
pub(crate) fn chunks(changes: Vec<Change>, limits: Limits<'_>) -> Vec<Vec<Change>> {
    let mut chunks = Vec::new();
    let (mut chunk, mut bytes) = (Vec::new(), 0);
    for change in changes {
        let len = change.encoded_len(limits.chroot);
        if bytes + len > limits.bytes_max && !chunk.is_empty() || chunk.len() == CHUNK_CHANGES_MAX {
            chunks.push(std::mem::take(&mut chunk));
            bytes = 0;
        }
        bytes += len;
        chunk.push(change);
    }
    if !chunk.is_empty() {
        chunks.push(chunk);
    }
    chunks
}

/// Returns the largest znode of the image if it does not fit into a transaction.
pub(crate) fn find_oversized(image: &ClusterImage, limits: Limits<'_>) -> Option<TooLarge> {
    // Reserve space for partition state znodes that may share the largest znode's transaction.
    const SPARE_BYTES: usize = 4 << 10;
    let capacity = limits.bytes_max.saturating_sub(SPARE_BYTES);
    let changes = changes(&ClusterImage::default(), image, 0);
    let sizes = changes.iter().map(|change| (change.encoded_len(limits.chroot), change.path()));
    let (bytes, path) = sizes.max()?;
    (bytes > capacity).then(|| TooLarge { path: path.to_owned(), bytes, capacity })
}

/// Returns the znode changes that take ZooKeeper from the image `before` to the image `after`.
/// Parents are created before their children and deleted after them. The cost is proportional to
/// the changes.
pub(crate) fn changes(before: &ClusterImage, after: &ClusterImage, term: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    diff_singletons(before, after, &mut changes);
    changes.extend(super::access::changes(before, after));
    diff_map(&before.brokers, &after.brokers, &mut changes, |id, value| {
        (Znode::Broker(*id), value.map(|it| json::encode_broker(it)))
    });
    diff_map(&before.controllers, &after.controllers, &mut changes, |id, value| {
        (Znode::Controller(*id), value.map(|it| json::encode_controller(it)))
    });
    diff_configs(before, after, &mut changes);
    diff_optional_directory(MIRRORS, &before.mirrors, &after.mirrors, &mut changes, |topic, it| {
        let level = |it: &Mirror| Record::Mirror(it.clone()).required_janus_version();
        (Znode::Mirror(topic.clone()), it.map(|it| json::encode_versioned(level(it), it)))
    });
    let (old, new) = (&before.former_mirrors, &after.former_mirrors);
    diff_optional_directory(FORMER_MIRRORS, old, new, &mut changes, |name, it| {
        let level = |it: &Mirror| Record::FormerMirror(it.clone()).required_janus_version();
        (Znode::FormerMirror(name.clone()), it.map(|it| json::encode_versioned(level(it), it)))
    });
    diff_optional_directory(TIERS, &before.tiers, &after.tiers, &mut changes, |id, it| {
        let level = |it: &Arc<_>| Record::Tier(Arc::clone(it)).required_janus_version();
        (Znode::Tier(*id), it.map(|it| json::encode_versioned(level(it), it)))
    });
    diff_topics(before, after, term, &mut changes);
    let (old, new) = (&before.deletion_proofs, &after.deletion_proofs);
    diff_optional_directory(DELETION_PROOFS, old, new, &mut changes, |sequence, it| {
        let level = |it| Record::DeletionProof(it).required_janus_version();
        (Znode::DeletionProof(*sequence), it.map(|it| json::encode_versioned(level(**it), it)))
    });
    changes
}

/// The format version in the znode `/janus` after `changes`, given its version `before` them.
pub(crate) fn format_after(before: u32, changes: &[Change]) -> u32 {
    let set = changes.iter().find_map(|change| match change {
        Change::Set { path, data } if path == JANUS => {
            coordination::parse_supported_format_version(path, data).ok()
        }
        _ => None,
    });
    set.map_or(before, |format| format.max(before))
}

fn set_or_create(exists: bool, znode: &Znode, data: Vec<u8>) -> Change {
    let path = znode.path();
    if exists { Change::Set { path, data } } else { Change::Create { path, data } }
}

fn diff_singletons(before: &ClusterImage, after: &ClusterImage, changes: &mut Vec<Change>) {
    if let Some(levels) = &after.feature_levels
        && before.feature_levels != after.feature_levels
    {
        let data = json::encode_versioned(after.janus_version(), levels);
        changes.push(set_or_create(before.feature_levels.is_some(), &Znode::FeatureLevels, data));
        let data =
            coordination::encode_format(json::format_version_for_level(after.janus_version()));
        changes.push(Change::Set { path: JANUS.into(), data });
    }
    if let Some(lineage) = &after.lineage
        && before.lineage != after.lineage
    {
        let data = json::encode_versioned(DATA_SAFETY, lineage);
        changes.push(set_or_create(before.lineage.is_some(), &Znode::Lineage, data));
    }
    if let Some(id) = &after.cluster_id
        && before.cluster_id != after.cluster_id
    {
        changes.push(set_or_create(
            before.cluster_id.is_some(),
            &Znode::ClusterId,
            json::encode_cluster_id(id),
        ));
    }
    if let Some(ids) = &after.producer_ids
        && before.producer_ids != after.producer_ids
    {
        // Always update the producer id znode instead of creating it, because it is created at
        // startup, as in Kafka.
        changes.push(set_or_create(true, &Znode::ProducerIds, json::encode_producer_ids(ids)));
    }
    if let Some(mode) = &after.mode
        && before.mode != after.mode
    {
        changes.push(set_or_create(before.mode.is_some(), &Znode::Mode, json::encode_mode(mode)));
    }
    if let Some(epoch) = &after.last_broker_epoch
        && before.last_broker_epoch != after.last_broker_epoch
    {
        let exists = before.last_broker_epoch.is_some();
        changes.push(set_or_create(
            exists,
            &Znode::LastBrokerEpoch,
            json::encode_last_broker_epoch(**epoch),
        ));
    }
    if let Some(copied) = after.copied
        && before.copied != after.copied
    {
        changes.push(set_or_create(
            before.copied.is_some(),
            &Znode::Copied,
            json::encode_copied_position(copied),
        ));
    }
    if let Some(tokens) = &after.bucket
        && before.bucket != after.bucket
    {
        let data =
            json::encode_versioned(Record::Bucket(**tokens).required_janus_version(), tokens);
        changes.push(set_or_create(before.bucket.is_some(), &Znode::Bucket, data));
    }
    if before.features != after.features {
        changes.push(set_or_create(true, &Znode::Features, json::encode_features(after)));
    }
}

/// Like [`diff_map`], for znodes whose `parent` exists only while it has a child. So it never exists
/// below the `janus.version` that they need.
fn diff_optional_directory<K: Ord, V: PartialEq>(
    parent: &str,
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    changes: &mut Vec<Change>,
    znode: impl Fn(&K, Option<&V>) -> (Znode, Option<Vec<u8>>),
) {
    if before.is_empty() && !after.is_empty() {
        changes.push(Change::Create { path: parent.into(), data: Vec::new() });
    }
    diff_map(before, after, changes, znode);
    if !before.is_empty() && after.is_empty() {
        changes.push(Change::Delete { path: parent.into() });
    }
}

/// Adds the changes to config znodes. As in Kafka, every topic has one, even if it is empty.
fn diff_configs(before: &ClusterImage, after: &ClusterImage, changes: &mut Vec<Change>) {
    let mut touched = BTreeSet::new();
    for item in before.configs.diff(&after.configs) {
        let (DiffItem::Add(resource, _)
        | DiffItem::Remove(resource, _)
        | DiffItem::Update { new: (resource, _), .. }) = item;
        touched.insert(resource.clone());
    }
    for item in before.topics.diff(&after.topics) {
        if let DiffItem::Add(name, _) | DiffItem::Remove(name, _) = item {
            touched.insert(ConfigResource::Topic(name.clone()));
        }
    }
    for resource in touched {
        let (was, is) = (has_config(before, &resource), has_config(after, &resource));
        let values = after.config_values(&resource);
        let znode = Znode::Config(resource);
        match is {
            true => changes.push(set_or_create(was, &znode, json::encode_config(&values))),
            false => changes.push(Change::Delete { path: znode.path() }),
        }
    }
}

/// Whether `resource` has a config znode when ZooKeeper holds `image`. Every topic has one.
fn has_config(image: &ClusterImage, resource: &ConfigResource) -> bool {
    let is_topic = match resource {
        ConfigResource::Topic(name) => image.topics.contains_key(name),
        _ => false,
    };
    is_topic || image.configs.contains_key(resource)
}

/// Adds the changes for a map that is stored as one znode per entry.
fn diff_map<K: Ord, V: PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    changes: &mut Vec<Change>,
    znode: impl Fn(&K, Option<&V>) -> (Znode, Option<Vec<u8>>),
) {
    for item in before.diff(after) {
        let (exists, (znode, data)) = match item {
            DiffItem::Add(key, value) => (false, znode(key, Some(value))),
            DiffItem::Update { new: (key, value), .. } => (true, znode(key, Some(value))),
            DiffItem::Remove(key, _) => (true, znode(key, None)),
        };
        changes.push(match data {
            Some(data) => set_or_create(exists, &znode, data),
            None => Change::Delete { path: znode.path() },
        });
    }
}

/// The changes to one topic and its partitions.
#[derive(Default)]
struct TopicDelta<'a> {
    /// Whether the topic's own znode, which lists the replica assignments, must be written.
    assignments_changed: bool,
    /// The partitions whose state znode must be written. The flag is true if that znode already
    /// exists.
    written: Vec<(bool, &'a Partition)>,
    removed: Vec<&'a Partition>,
}

fn diff_topics(before: &ClusterImage, after: &ClusterImage, term: u64, changes: &mut Vec<Change>) {
    let mut touched: BTreeMap<&Arc<str>, TopicDelta<'_>> = BTreeMap::new();
    for item in before.topics.diff(&after.topics) {
        let (DiffItem::Add(name, _)
        | DiffItem::Remove(name, _)
        | DiffItem::Update { new: (name, _), .. }) = item;
        touched.entry(name).or_default().assignments_changed = true;
    }
    for item in before.partitions.diff(&after.partitions) {
        let (DiffItem::Add(id, _)
        | DiffItem::Remove(id, _)
        | DiffItem::Update { new: (id, _), .. }) = item;
        let topic = touched.entry(&id.topic).or_default();
        match item {
            DiffItem::Add(_, partition) => {
                topic.assignments_changed = true;
                topic.written.push((false, partition));
            }
            DiffItem::Remove(_, partition) => {
                topic.assignments_changed = true;
                topic.removed.push(partition);
            }
            DiffItem::Update { old: (_, old), new: (_, new) } => {
                topic.assignments_changed |= !same_assignment(old, new);
                if !same_except_assignment(old, new) {
                    topic.written.push((true, new));
                }
            }
        }
    }
    for (name, delta) in touched {
        diff_topic(before, after, name, delta, term, changes);
    }
}

fn diff_topic(
    before: &ClusterImage,
    after: &ClusterImage,
    name: &Arc<str>,
    delta: TopicDelta<'_>,
    term: u64,
    changes: &mut Vec<Change>,
) {
    let exists = |image: &ClusterImage| {
        image.topics.contains_key(name) || image.partitions_of(name).next().is_some()
    };
    let (was, is) = (exists(before), exists(after));
    let znode = Znode::Topic(name.clone());
    for partition in delta.removed {
        changes.push(Change::Delete { path: Znode::State(partition.id.clone()).path() });
        changes.push(Change::Delete { path: partition_path(name, partition.id.partition) });
    }
    if !is {
        changes.push(Change::Delete { path: partitions_path(name) });
        changes.push(Change::Delete { path: znode.path() });
        return;
    }
    if delta.assignments_changed {
        let partitions = after.partitions_of(name).map(|it| &**it);
        let topic = after.topics.get(name).map(|it| &**it);
        changes.push(set_or_create(was, &znode, json::encode_topic(topic, partitions)));
    }
    if !was {
        changes.push(Change::Create { path: partitions_path(name), data: Vec::new() });
    }
    for (exists, partition) in delta.written {
        if !exists {
            let path = partition_path(name, partition.id.partition);
            changes.push(Change::Create { path, data: Vec::new() });
        }
        changes.push(set_or_create(
            exists,
            &Znode::State(partition.id.clone()),
            json::encode_partition_state(partition, term),
        ));
    }
}

fn same_assignment(old: &Partition, new: &Partition) -> bool {
    old.replicas == new.replicas
        && old.adding_replicas == new.adding_replicas
        && old.removing_replicas == new.removing_replicas
}

fn same_except_assignment(old: &Partition, new: &Partition) -> bool {
    let replicas = new.replicas.clone();
    let adding_replicas = new.adding_replicas.clone();
    let removing_replicas = new.removing_replicas.clone();
    *new == Partition { replicas, adding_replicas, removing_replicas, ..old.clone() }
}

/// The ancestors that the changes require but do not create, parents first.
pub(crate) fn ancestors_not_created(changes: &[Change]) -> BTreeSet<&str> {
    let created: BTreeSet<&str> = changes
        .iter()
        .filter(|change| matches!(change, Change::Create { .. }))
        .map(Change::path)
        .collect();
    let kept = changes.iter().filter(|change| !matches!(change, Change::Delete { .. }));
    let parents = kept.flat_map(|change| ancestors(change.path()));
    parents.filter(|path| !created.contains(path)).collect()
}

/// The ancestors of a path, excluding the root.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).map(|(at, _)| &path[..at])
}
