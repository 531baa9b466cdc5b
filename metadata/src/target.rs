//! Decides whether a switch between ZooKeeper and raft may overwrite the data in its target store.
//!
//! A matching cluster id does not show that the data is this cluster's, because operators reuse
//! cluster ids. The check instead looks for a shared random id, such as a topic id. That works at
//! any feature level, and whether or not the other cluster is running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::switch::{FIRST_GENERATION, StoreId};
use crate::{BrokerId, ClusterImage, ControllerId, StoreLocation, Uuid};

/// The metadata in the target store of a mode switch, and the servers that have a session with it.
#[derive(Clone, Debug, Default)]
pub struct TargetContents {
    pub image: ClusterImage,
    /// The endpoints of the controllers that have a session, by id.
    pub live_controllers: BTreeMap<ControllerId, String>,
    pub live_brokers: BTreeSet<BrokerId>,
}

/// Why a mode switch must not overwrite the metadata in its target store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    #[error(
        "the target store contains the metadata of another cluster (topics: {topics}, brokers: {brokers}); {ADVICE}"
    )]
    OtherCluster { topics: usize, brokers: usize },
    #[error(
        "the target store is in use by {0}, which is not registered in this cluster; stop it or {ADVICE}"
    )]
    InUse(String),
    #[error(
        "the target store contains metadata of generation {0} that this cluster never left; {ADVICE}"
    )]
    Diverged(u32),
    #[error(
        "the target store contains topic {0}, which this cluster does not have, and no record that this cluster left it; {ADVICE}"
    )]
    UnknownTopic(Arc<str>),
}

const ADVICE: &str = "choose an empty chroot (--zookeeper HOST:PORT/CHROOT)";

/// Checks that the metadata `found` in the target store is empty, or from the same cluster as
/// `source`.
pub fn check_empty_or_same_cluster(
    source: &ClusterImage,
    found: &ClusterImage,
) -> Result<(), TargetError> {
    if is_empty(found) {
        return Ok(());
    }
    let ours: BTreeSet<Uuid> = random_ids(source).collect();
    // Also compare the random ids that the two stores generated at bootstrap. Server ids alone can
    // match if the same servers bootstrapped a second store, for example under a mistyped chroot.
    let bootstrapped_apart =
        bootstrap_id(source).zip(bootstrap_id(found)).is_some_and(|(a, b)| a != b);
    if random_ids(found).any(|id| ours.contains(&id))
        && (!bootstrapped_apart || found.topics.is_empty())
    {
        return Ok(());
    }
    Err(TargetError::OtherCluster { topics: found.topics.len(), brokers: found.brokers.len() })
}

/// Checks that a mode switch may overwrite `found`, the metadata in its `target` store. That is
/// allowed if the target is empty, or if this cluster (`source`) has stopped using it, was copying
/// metadata to it, or declared it lost. A store counts as lost if its generation (sequence number)
/// is below `lost_before`.
pub fn check_overwrite(
    source: &ClusterImage,
    target: &StoreLocation,
    found: &ClusterImage,
    lost_before: u32,
) -> Result<(), TargetError> {
    check_empty_or_same_cluster(source, found)?;
    let (ours, theirs) = (generation(source), generation(found));
    let serves =
        !is_empty(found) && found.mode.as_ref().is_none_or(|mode| mode.serves.is_same_as(target));
    if theirs > ours || (serves && theirs == ours) {
        return Err(TargetError::Diverged(theirs));
    }
    // Do not overwrite a target store that has a topic which this cluster lacks. That store is
    // either an old backup, or belongs to a cluster that this one was cloned from.
    if serves
        && theirs >= lost_before
        && let Some(topic) = found.topics.values().find(|it| source.topic_by_id(&it.id).is_none())
    {
        return Err(TargetError::UnknownTopic(topic.name.clone()));
    }
    Ok(())
}

/// Checks that only servers of the `source` cluster have a session with the target store. Their
/// sessions outlive a switch or a crash by up to the session timeout.
pub fn check_no_foreign_sessions(
    source: &ClusterImage,
    found: &TargetContents,
) -> Result<(), TargetError> {
    for (id, endpoint) in &found.live_controllers {
        if source.controllers.get(id).is_none_or(|ours| ours.endpoint != *endpoint) {
            return Err(TargetError::InUse(format!(
                "controller {id} at {}",
                endpoint.escape_debug()
            )));
        }
    }
    match found.live_brokers.iter().find(|id| !source.brokers.contains_key(*id)) {
        Some(id) => Err(TargetError::InUse(format!("broker {id}"))),
        None => Ok(()),
    }
}

/// Whether the image describes no server, partition or configuration.
pub fn is_empty(image: &ClusterImage) -> bool {
    image.controllers.is_empty()
        && image.brokers.is_empty()
        && image.topics.is_empty()
        && image.partitions.is_empty()
        && image.configs.is_empty()
}

fn generation(image: &ClusterImage) -> u32 {
    image.mode.as_ref().map_or(FIRST_GENERATION, |mode| mode.generation)
}

fn bootstrap_id(image: &ClusterImage) -> Option<Uuid> {
    image.lineage.as_ref().map(|lineage| lineage.bootstrap_id)
}

fn random_ids(image: &ClusterImage) -> impl Iterator<Item = Uuid> {
    let group = image.mode.as_ref().and_then(|mode| match mode.serves {
        StoreLocation::Raft { group, .. } => Some(group),
        StoreLocation::ZooKeeper { .. } => None,
    });
    let controllers = image.controllers.values().flat_map(|it| [it.directory_id, it.incarnation]);
    let brokers = image.brokers.values().flat_map(|it| it.log_dirs.iter().copied());
    let topics = image.topics.values().map(|it| it.id);
    let ids = controllers.chain(brokers).chain(topics).chain(group).chain(bootstrap_id(image));
    ids.filter(|id| !id.is_nil())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Controller, Lineage, ModeRecord, Record, Topic};

    fn ensemble() -> StoreLocation {
        StoreLocation::ZooKeeper { connect: "zk1:2181".into() }
    }

    fn raft() -> StoreLocation {
        StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() }
    }

    fn image(directory: u128, topic: u128, generation: u32, serves: StoreLocation) -> ClusterImage {
        let directory_id = Uuid::from_u128(directory);
        ClusterImage::from_records(&[
            Record::Controller(Controller {
                id: 101,
                incarnation: Uuid::nil(),
                endpoint: "a:1".into(),
                directory_id,
            }),
            Record::Topic(Topic {
                name: "orders".into(),
                id: Uuid::from_u128(topic),
                partitions: 0,
            }),
            Record::Mode(ModeRecord { generation, serves, next: None, left_at_ms: 0 }),
        ])
    }

    #[test]
    fn only_stale_metadata_of_this_cluster_is_overwritten() {
        let source = image(1, 10, 3, raft());
        let other = Err(TargetError::OtherCluster { topics: 1, brokers: 0 });
        for (case, found, lost_before, expected) in [
            ("empty", ClusterImage::default(), 0, Ok(())),
            ("left", image(1, 11, 3, raft()), 0, Ok(())),
            ("left, disks replaced", image(2, 10, 3, raft()), 0, Ok(())),
            ("declared lost", image(1, 11, 1, ensemble()), 3, Ok(())),
            ("old backup", image(1, 10, 1, ensemble()), 0, Ok(())),
            ("another cluster", image(2, 11, 1, ensemble()), 3, other.clone()),
            ("left by another", image(2, 11, 2, raft()), 0, other),
            ("clone", image(1, 10, 3, ensemble()), 0, Err(TargetError::Diverged(3))),
            ("newer", image(1, 10, 5, raft()), 0, Err(TargetError::Diverged(5))),
            (
                "original",
                image(1, 11, 1, ensemble()),
                0,
                Err(TargetError::UnknownTopic("orders".into())),
            ),
        ] {
            assert_eq!(
                check_overwrite(&source, &ensemble(), &found, lost_before),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn bootstrap_ids_take_precedence_over_other_ids() {
        let bootstrapped = |directory, topic, id| {
            let mut image = image(directory, topic, 1, raft());
            image.apply(&Record::Lineage(Lineage {
                bootstrap_id: Uuid::from_u128(id),
                recovered_generation: 0,
                dropped_terms: 0,
                terms: Vec::new(),
            }));
            image
        };
        assert_eq!(
            check_empty_or_same_cluster(&bootstrapped(1, 10, 20), &bootstrapped(2, 11, 20)),
            Ok(())
        );
        assert!(
            check_empty_or_same_cluster(&bootstrapped(1, 10, 20), &bootstrapped(1, 11, 21))
                .is_err()
        );
    }

    #[test]
    fn sessions_of_other_servers_block_a_switch() {
        let check = |endpoint: &str, live_brokers| {
            let live_controllers = [(101, endpoint.to_owned())].into();
            let found =
                TargetContents { live_controllers, live_brokers, ..TargetContents::default() };
            check_no_foreign_sessions(&image(1, 10, 1, raft()), &found)
        };
        assert_eq!(check("a:1", [].into()), Ok(()));
        assert_eq!(
            check("b:1", [].into()),
            Err(TargetError::InUse("controller 101 at b:1".into()))
        );
        assert_eq!(check("a:1", [7].into()), Err(TargetError::InUse("broker 7".into())));
    }
}
