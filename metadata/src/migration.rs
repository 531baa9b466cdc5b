//! Brings metadata from below [`FLOOR`], the lowest `janus.version` at which a server runs, to a
//! supported level.
//!
//! `janus features finalize`, a recovery, a restore and an adoption all call [`migrate`]. The
//! readers of the older formats stay, so no log is rewritten and almost no record.
//!
//! The level is the last record. An interrupted migration therefore leaves metadata that is still
//! below the floor, which no broker uses, and running it again adds what is missing.

use security::{AclBinding, AclFilter, HostPattern};

use crate::features::{
    FLOOR, FeatureLevels, JANUS_VERSION, LATEST, Level, Levels, RELEASE_0_4, SECURITY,
};
use crate::{
    ClusterImage, ConfigResource, Mode, Partition, Record, ReplicaStates, SHARE_GROUP_STATE_TOPIC,
    TRANSACTION_STATE_TOPIC, log_election,
};

const MAINTENANCE: &str = "janus.healing.maintenance";

/// Why a cluster below the floor serves no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "metadata store needs a migration: it is at {JANUS_VERSION} {0}, and this release runs at \
     {FLOOR} to {LATEST}. Save it with `janus metadata export FILE`, and migrate it with `janus \
     features finalize`. Until then no broker serves, and the previous programs can return"
)]
pub struct MigrationRequired(pub Level);

impl ClusterImage {
    /// Whether this is the metadata of a cluster below the floor. A store that is still being
    /// bootstrapped is not, because its levels are committed before its cluster id.
    pub fn needs_migration(&self) -> bool {
        self.cluster_id.is_some() && self.janus_version() < FLOOR
    }
}

/// The levels of `image`, with `janus.version` raised to at least `janus_version`.
pub fn levels_raised_to(image: &ClusterImage, janus_version: Level) -> Levels {
    let mut levels = image.feature_levels.as_ref().map(|it| it.levels.clone()).unwrap_or_default();
    levels.insert(JANUS_VERSION.into(), janus_version.max(image.janus_version()));
    levels
}

/// The records that finalize `levels`, preceded by those that metadata below the floor lacks. Empty
/// if `image` already has these levels.
pub fn migrate(image: &ClusterImage, levels: Levels) -> Vec<Record> {
    let current = image.feature_levels.as_deref().cloned().unwrap_or_default();
    if levels == current.levels {
        return Vec::new();
    }
    let mut records = Vec::new();
    if image.janus_version() < FLOOR {
        records.extend(unrecorded_unclean_elections(image));
    }
    let epoch = current.epoch.saturating_add(1);
    records.push(Record::FeatureLevels(FeatureLevels { epoch, levels }));
    records
}

/// The metadata of a copy or a backup, migrated to the floor if it is below.
pub fn migrated(image: &ClusterImage) -> ClusterImage {
    let mut migrated = image.clone();
    migrate(image, levels_raised_to(image, FLOOR)).iter().for_each(|it| migrated.apply(it));
    migrated
}

/// At level 1, and in Apache Kafka, only the flag `recovering` shows an unclean election. Without a
/// record of it, a comparison of the logs could bring back the records that it gave up.
fn unrecorded_unclean_elections(image: &ClusterImage) -> impl Iterator<Item = Record> {
    image.partitions.values().filter(|it| it.recovering).filter_map(|it| {
        let topic = image.topics.get(&it.id.topic)?;
        log_election::last_unclean_epoch(image, topic.id, it).is_none().then(|| {
            let unclean_epoch = Some(it.leader_epoch);
            Record::from(Partition {
                states: ReplicaStates { unclean_epoch, ..ReplicaStates::clone(&it.states) }.into(),
                partition_epoch: it.partition_epoch.saturating_add(1),
                ..Partition::clone(it)
            })
        })
    })
}

/// What the operator must change with the previous release before `image` can be migrated.
pub fn obstacles(image: &ClusterImage) -> Vec<String> {
    // Release 0.1.0 auto-created these as ordinary topics. An internal one has a `cleanup.policy`.
    let is_ordinary = |name: &&str| {
        let config = image.configs.get(&ConfigResource::Topic((*name).into()));
        image.needs_migration()
            && image.topics.contains_key(*name)
            && config.is_none_or(|it| !it.contains_key("cleanup.policy"))
    };
    let ordinary =
        [TRANSACTION_STATE_TOPIC, SHARE_GROUP_STATE_TOPIC].into_iter().filter(is_ordinary);
    Vec::from_iter(ordinary.map(|name| {
        format!(
            "topic {name} is an ordinary topic with the name of an internal one (delete it with \
             the previous release)"
        )
    }))
}

/// What changes for clients and operators when `image` is migrated. `store` is the mode of the store
/// that is migrated in place, or `None` for a copy.
pub fn effects(image: &ClusterImage, store: Option<Mode>) -> Vec<String> {
    let (level, mut effects) = (image.janus_version(), Vec::new());
    if level < SECURITY && store == Some(Mode::ZooKeeper) {
        effects.push(
            "any ACLs, SCRAM credentials and quotas that Apache Kafka left in ZooKeeper take effect"
                .to_owned(),
        );
    }
    if level >= RELEASE_0_4 {
        return effects;
    }
    let is_range =
        |it: &AclBinding| it.entry.host.parse().is_ok_and(|it: HostPattern| it.is_range());
    let ranges = image.acls.find(&AclFilter::default()).into_iter().filter(is_range);
    effects.extend(ranges.map(|acl| format!("this ACL with an address range takes effect: {acl}")));
    let defaults = image.configs.get(&ConfigResource::BrokerDefault);
    if defaults.is_some_and(|it| it.contains_key(MAINTENANCE)) {
        effects.push(format!(
            "{MAINTENANCE} is still set, perhaps by an interrupted `janus roll`; unset it afterwards"
        ));
    }
    if image.configs.values().flat_map(|it| it.keys()).any(|key| key.contains(".throttled.")) {
        effects.push(
            "the replication throttles have no recorded owner, so they stay until you remove them"
                .to_owned(),
        );
    }
    if !image.topics.is_empty() {
        effects.push(
            "no assignment is recorded as chosen by you; repeat those with `janus topics move \
             --to` before you enable continuous balancing"
                .to_owned(),
        );
    }
    effects
}
