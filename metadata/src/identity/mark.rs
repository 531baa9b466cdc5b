//! Defines [`SeenMetadata`], a size-limited summary of the newest metadata that a server has seen.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{BrokerId, ClusterImage, Position};

/// The maximum number of brokers, of directories and of topics sampled from an image.
const SAMPLE_MAX: usize = 64;
/// The maximum number of topic ids that a [`SeenMetadata`] samples from a broker's partition logs. It
/// exceeds `SAMPLE_MAX` because some logs may belong to deleted topics.
const LOGS_MAX: usize = 1024;

/// A summary of the newest cluster metadata that a server has seen, used to detect a metadata store
/// that was wiped, replaced or rolled back. The default value records only that the server has seen
/// some store.
///
/// It is persisted and sent between servers in the encoding of [`super::frame`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenMetadata {
    pub position: Position,
    /// The shortened hash of the image that the server saw; see [`digest`].
    pub digest: u64,
    pub(super) term: Option<SeenTerm>,
    pub(super) broker_epoch: i64,
    pub(super) next_producer_id: i64,
    pub(super) brokers: Vec<SeenBroker>,
    directories: Vec<Uuid>,
    pub(super) topics: Vec<Uuid>,
}

/// Identifies the latest controller term in the metadata that a server has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeenTerm {
    pub(super) bootstrap_id: Uuid,
    /// How many controller terms the metadata store had recorded before this one.
    pub(super) number: u64,
    pub(super) nonce: Uuid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeenBroker {
    pub(super) id: BrokerId,
    pub(super) epoch: i64,
    pub(super) incarnation: Uuid,
}

impl SeenMetadata {
    /// Summarizes an image. The cost does not depend on the number of partitions.
    pub fn of(position: Position, image: &ClusterImage) -> Self {
        let term = image.lineage.as_ref().and_then(|lineage| {
            let Some((last, earlier)) = lineage.terms.split_last() else {
                let restored =
                    SeenTerm { bootstrap_id: lineage.bootstrap_id, number: 0, nonce: Uuid::nil() };
                return (position == Position::default()).then_some(restored);
            };
            let number = lineage.dropped_terms.saturating_add(earlier.len() as u64);
            Some(SeenTerm { bootstrap_id: lineage.bootstrap_id, number, nonce: last.nonce })
        });
        let brokers = image.brokers.values().take(SAMPLE_MAX);
        Self {
            position,
            digest: digest(image),
            term,
            broker_epoch: highest_broker_epoch(image),
            next_producer_id: next_producer_id(image),
            brokers: brokers
                .map(|it| SeenBroker { id: it.id, epoch: it.epoch, incarnation: it.incarnation })
                .collect(),
            directories: directories(image).take(SAMPLE_MAX).collect(),
            topics: image.topic_names.keys().copied().take(SAMPLE_MAX).collect(),
        }
    }

    /// Builds the summary for a broker that has logs but no metadata checkpoint, from its directory
    /// ids and the topic ids of its logs.
    pub fn from_logs(directories: Vec<Uuid>, topics: impl IntoIterator<Item = Uuid>) -> Self {
        Self { directories, topics: topics.into_iter().take(LOGS_MAX).collect(), ..Self::default() }
    }

    /// The bootstrap id of the restore that wrote this server's data, until the server has seen a
    /// controller term.
    pub(super) fn restored_backup(&self) -> Option<Uuid> {
        let term = self.term.filter(|it| it.nonce.is_nil() && self.position == Position::default());
        term.map(|it| it.bootstrap_id)
    }

    /// Whether `image` has any of the topic ids or log directory ids that the server saw. These ids
    /// are random, so the metadata of a separately created cluster has none of them.
    pub(super) fn shares_ids_with(&self, image: &ClusterImage) -> bool {
        self.topics.iter().any(|id| image.topic_names.contains_key(id))
            || directories(image).any(|id| self.directories.contains(&id))
    }

    /// Whether this summary may come from an unused metadata store, rather than from the store of
    /// `image`. That is assumed if the summary has no topics although `image` has some, and shares
    /// no broker incarnation id with `image`. Directory ids are not compared, because a broker
    /// registers the same ones in every store.
    pub(super) fn may_be_from_unused_store(&self, image: &ClusterImage) -> bool {
        let is_registered = |seen: &SeenBroker| {
            image.brokers.get(&seen.id).is_some_and(|it| it.incarnation == seen.incarnation)
        };
        self.topics.is_empty()
            && !image.topics.is_empty()
            && !self.brokers.iter().any(is_registered)
    }
}

/// The fingerprint of an image, reduced to the 53 bits that every JSON tool preserves.
pub fn digest(image: &ClusterImage) -> u64 {
    image.fingerprint.value() >> 11
}

fn directories(image: &ClusterImage) -> impl Iterator<Item = Uuid> {
    image.brokers.values().flat_map(|broker| broker.log_dirs.iter().copied())
}

pub(super) fn highest_broker_epoch(image: &ClusterImage) -> i64 {
    let registered = image.brokers.values().map(|broker| broker.epoch);
    registered.chain(image.last_broker_epoch.as_deref().copied()).max().unwrap_or(0)
}

pub(super) fn next_producer_id(image: &ClusterImage) -> i64 {
    image.producer_ids.as_ref().map_or(0, |it| it.next)
}
