//! Rebuilds a lost metadata store from a surviving copy of the metadata, such as a broker's.
//!
//! The lost store may have changed ISRs and assigned epochs and producer ids after the copy was
//! made. So no ISR is kept (see `log_election`), and epochs and producer ids skip ahead. They also
//! get a minimum derived from the current time, so that they exceed those of an earlier recovery
//! from the same copy, which the surviving servers may not know of.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mutants::Mutant;
use serde::{Deserialize, Serialize};

use crate::log_report::LogReports;
use crate::switch::{FIRST_GENERATION, StoreId};
use crate::{
    BrokerId, BrokerIds, ClusterImage, Config, ConfigResource, ControllerEpoch, DeletionCause,
    LogFacts, Mirror, MirrorState, Partition, Position, ProducerIds, Record, ReplicaStates,
    StopReason, StoreLocation, Topic, TopicPartition, Uuid,
};

/// How much a metadata recovery adds to leader, partition and broker epochs, to avoid reusing any.
/// It exceeds the number of changes that a partition can have had since the recovered metadata was
/// saved.
pub const EPOCHS_SKIPPED: i32 = 100_000;
/// How much a metadata recovery adds to the next producer id, to avoid reusing ids: 100,000 blocks.
const PRODUCER_IDS_SKIPPED: i64 = 100_000_000;
/// 2026-01-01 in Unix time. A metadata recovery assigns leader epochs of at least the number of
/// seconds since this date, so that a later recovery assigns higher epochs.
const CLOCK_ORIGIN: Duration = Duration::from_secs(1_767_225_600);
/// Caps the leader epoch that a metadata recovery derives from the current time, so that a clock
/// set far in the future uses up at most half of the epoch range.
const CLOCK_EPOCHS_MAX: u64 = 1 << 30;
/// Caps the Unix time, in milliseconds, from which a metadata recovery derives the next producer
/// id. This keeps producer ids below 2^53, so that JSON tools do not round them in an export.
const CLOCK_MS_MAX: u128 = 8_000_000_000_000;

/// A command that the active controller executes while the cluster recovers from lost metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecoveryCommand {
    /// Elects leaders for these partitions (topic id, index) if their replicas have reported their
    /// log ends.
    Elect {
        partitions: BTreeSet<(Uuid, i32)>,
        reports: LogReports,
        accept_data_loss: bool,
    },
    /// Clears the leader, ISR and ELR of a partition whose eligible replicas are lost, so that the
    /// next leader is elected by comparing the replicas' log ends.
    ClearIsr {
        topic_id: Uuid,
        partition: i32,
        partition_epoch: i32,
    },
    Restore(RestoreTopic),
}

/// A topic, or additional partitions of one, found in the brokers' logs but missing from the
/// metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoreTopic {
    pub name: Arc<str>,
    pub id: Uuid,
    /// The replicas of every partition. Existing partitions are not changed.
    pub replicas: Vec<Vec<BrokerId>>,
    /// The topic's configuration. Ignored if the topic exists.
    pub configs: BTreeMap<String, String>,
    /// The initial leader epoch and partition epoch of the restored partitions.
    pub epoch: i32,
}

impl RestoreTopic {
    /// Builds the metadata records that restore this topic, replacing any other topic of that name.
    /// The new partitions have no leader until their replicas report their log end offsets.
    pub fn records(&self, image: &ClusterImage) -> Vec<Record> {
        let name = &self.name;
        let existing = image.topic_by_id(&self.id).map(|topic| topic.partitions);
        let mut records = Vec::new();
        if existing.is_none() {
            let resource = ConfigResource::Topic(name.clone());
            if image.has_parts_of(name) {
                records.push(Record::TopicRemoved(name.clone()));
            }
            if !self.configs.is_empty() {
                records.push(Record::Config(Config { resource, values: self.configs.clone() }));
            }
        }
        let existing = existing.unwrap_or(0);
        for (index, replicas) in (0..).zip(&self.replicas).filter(|(index, _)| *index >= existing) {
            records.push(Record::from(Partition {
                id: TopicPartition::new(name.clone(), index),
                replicas: BrokerIds::from(&replicas[..]),
                isr: BrokerIds::new(),
                elr: BrokerIds::new(),
                last_known_leader: None,
                leader: None,
                leader_epoch: self.epoch,
                partition_epoch: self.epoch,
                recovering: false,
                adding_replicas: BrokerIds::new(),
                removing_replicas: BrokerIds::new(),
                states: Default::default(),
            }));
        }
        let partitions = existing.max(self.replicas.len() as i32);
        records.push(Record::Topic(Topic { name: name.clone(), id: self.id, partitions }));
        records
    }
}

/// Returns the controller epoch and offset that tell how recent a store's metadata is. During or
/// after a switch between ZooKeeper and raft, they may differ from `read_at`, the position that the
/// store itself reports. Returns `None` if such a switch has only partly copied the metadata into
/// this store.
pub fn effective_metadata_position(
    store: &StoreLocation,
    image: &ClusterImage,
    read_at: Position,
) -> Option<Position> {
    let mode = image.mode.as_deref();
    let next = mode.and_then(|mode| mode.next.as_ref());
    if next.is_some_and(|next| next.is_same_as(store)) {
        // This store is the target of a mode switch, so return how far it has copied the source
        // store. That is `None` until the first full copy is complete.
        return image.copied;
    }
    // Take the generation (the count of metadata stores that the cluster has used) from the stored
    // mode record, not from `read_at`. During a switch back to ZooKeeper, `read_at` has the new
    // generation while the znodes still hold old metadata.
    let generation = match mode {
        None => FIRST_GENERATION,
        Some(mode) if mode.serves.is_same_as(store) => mode.generation,
        Some(mode) => mode.generation.saturating_sub(1),
    };
    Some(Position { epoch: ControllerEpoch { generation, ..read_at.epoch }, ..read_at })
}

/// The highest broker epoch ever assigned, including to brokers that were unregistered since. New
/// epochs must exceed it, so that a broker that returns with an empty disk never reuses its old
/// one.
pub fn last_broker_epoch(image: &ClusterImage) -> i64 {
    let registered = image.brokers.values().map(|broker| broker.epoch);
    registered.chain(image.last_broker_epoch.as_deref().copied()).max().unwrap_or(0)
}

/// The lowest leader epoch and partition epoch that a metadata recovery assigns at Unix time `now`.
/// It grows with time, so that a later recovery does not reuse an earlier one's epochs.
pub fn first_recovered_epoch(generation: u32, now: Duration) -> i32 {
    let seconds = now.saturating_sub(CLOCK_ORIGIN).as_secs();
    let skipped = u64::from(generation) * EPOCHS_SKIPPED as u64;
    seconds.saturating_add(skipped).min(CLOCK_EPOCHS_MAX) as i32
}

/// Builds the records that fill a replacement metadata store from the surviving `copy`. They
/// exclude the `ModeRecord` that puts the new store into use. A copy below the floor is migrated.
/// `now` is Unix time.
pub fn recovered_records(copy: &ClusterImage, generation: u32, now: Duration) -> Vec<Record> {
    let copy = &crate::migration::migrated(copy);
    let now_ms = now.as_millis().min(CLOCK_MS_MAX) as i64;
    let skip = |last: i64, skipped: i64, clock: i64| {
        last.saturating_add(skipped).max(clock + i64::from(generation) * skipped)
    };
    // Advance the next producer id even if the surviving metadata records no allocation, because
    // the lost store may have allocated ids after that metadata was saved.
    let none = ProducerIds { next: 0, broker: -1, broker_epoch: -1 };
    let ids = copy.producer_ids.as_deref().cloned().unwrap_or(none);
    // The minimum producer id grows with the clock, by one block of 1000 per millisecond.
    let next = skip(ids.next, PRODUCER_IDS_SKIPPED, now_ms * 1000);
    let floor = first_recovered_epoch(generation, now);
    let mut records: Vec<Record> =
        copy.records().into_iter().filter_map(|it| recovered_record(copy, it, floor)).collect();
    records.push(Record::ProducerIds(ProducerIds { next, ..ids }));
    records.push(Record::LastBrokerEpoch(skip(
        last_broker_epoch(copy),
        EPOCHS_SKIPPED.into(),
        now_ms,
    )));
    records
}

/// Adapts a record of the surviving metadata for the replacement store, raising leader and
/// partition epochs to at least `floor`. Returns `None` if the record must be dropped.
fn recovered_record(copy: &ClusterImage, record: Record, floor: i32) -> Option<Record> {
    let skip = |epoch: i32| epoch.saturating_add(EPOCHS_SKIPPED).max(floor);
    Some(match record {
        Record::Partition(it) => {
            let it = if mutants::active(Mutant::TrustOldIsr) {
                Partition::clone(&it)
            } else {
                it.without_leader_isr_and_elr()
            };
            // The other states may be outdated, and brokers report their offline and read-only
            // replicas again.
            let states = ReplicaStates {
                unclean_epoch: it.unclean_epoch(),
                log: LogFacts { is_new: false, ..it.states.log },
                is_explicit: it.states.is_explicit,
                factor_source: it.states.factor_source,
                ..Default::default()
            };
            Record::from(Partition {
                states: states.into(),
                leader_epoch: skip(it.leader_epoch),
                partition_epoch: skip(it.partition_epoch),
                ..it
            })
        }
        // The topic may have been promoted since, and may have records that the source lacks.
        Record::Mirror(it)
            if it.state.has_source() && !mutants::active(Mutant::MirrorResumesAfterRecovery) =>
        {
            Record::Mirror(Mirror { state: MirrorState::Stopped(StopReason::Unverified), ..it })
        }
        Record::Tier(it) if !mutants::active(Mutant::TrustRecoveredTier) => {
            it.in_doubt(copy).into()
        }
        // Drop the records that let an older broker delete a reassigned replica's log: the replica may
        // have moved back to that broker since the metadata was copied.
        Record::DeletionProof(it) if matches!(it.cause, DeletionCause::Reassigned { .. }) => {
            return None;
        }
        Record::Controller(_)
        | Record::ProducerIds(_)
        | Record::LastBrokerEpoch(_)
        | Record::Mode(_)
        | Record::Copied(_) => return None,
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::partition;
    use crate::{Controller, ModeRecord, RemovedReplica};

    #[test]
    fn a_store_reports_the_position_of_the_metadata_that_it_holds() {
        let raft = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
        let ensemble = StoreLocation::ZooKeeper { connect: "zk1:2181".into() };
        let at = |generation| {
            let epoch = ControllerEpoch { generation, term: 9 };
            Position { epoch, offset: 70 }
        };
        let mode = |generation, serves: &StoreLocation, next: Option<&StoreLocation>| {
            let (serves, next) = (serves.clone(), next.cloned());
            Record::Mode(ModeRecord { generation, serves, next, left_at_ms: 0 })
        };
        let found = |records: &[Record]| {
            effective_metadata_position(&ensemble, &ClusterImage::from_records(records), at(3))
        };
        assert_eq!(found(&[mode(3, &ensemble, None)]), Some(at(3)));
        // The mode record says that the cluster's second store (generation 2) is a raft quorum, so
        // ZooKeeper must still hold the metadata of generation 1.
        assert_eq!(found(&[mode(2, &raft, None)]), Some(at(1)));
        assert_eq!(found(&[mode(2, &raft, Some(&ensemble))]), None);
        let copied = [mode(2, &raft, Some(&ensemble)), Record::Copied(at(2))];
        assert_eq!(found(&copied), Some(at(2)));
    }

    #[test]
    fn recovery_keeps_only_the_unclean_epoch_of_the_replica_states() {
        let kept = ReplicaStates { unclean_epoch: Some(3), ..Default::default() };
        let removed = vec![RemovedReplica { broker: 4, leader_epoch: 2 }];
        let states = ReplicaStates { offline: vec![1], removed, ..kept.clone() }.into();
        let copied = Record::from(Partition { states, ..partition("orders", 0, &[1, 2]) });
        let Some(Record::Partition(recovered)) =
            recovered_record(&ClusterImage::default(), copied, 0)
        else {
            panic!("the partition was dropped")
        };
        assert_eq!(*recovered.states, kept);
    }

    #[test]
    fn no_epoch_or_producer_id_is_reused_over_repeated_recoveries() {
        let copy = ClusterImage::from_records(&[
            Record::from(partition("orders", 0, &[1, 2])),
            Record::Topic(Topic { name: "orders".into(), id: Uuid::from_u128(1), partitions: 1 }),
            Record::ProducerIds(ProducerIds { next: 3000, broker: 1, broker_epoch: 1 }),
            Record::LastBrokerEpoch(7),
            Record::Copied(Position::default()),
            Record::Controller(Controller {
                id: 101,
                incarnation: Uuid::nil(),
                endpoint: "gone:1".into(),
                directory_id: Uuid::nil(),
            }),
        ]);
        let recover = |copy: &ClusterImage, generation, seconds| {
            let now = CLOCK_ORIGIN + Duration::from_secs(seconds);
            ClusterImage::from_records(&recovered_records(copy, generation, now))
        };
        let counters = |image: &ClusterImage| {
            let orders = &image.partitions[&TopicPartition::new("orders", 0)];
            let blocks = image.producer_ids.as_ref().unwrap().next / 1000;
            [
                orders.leader_epoch.into(),
                orders.partition_epoch.into(),
                blocks,
                last_broker_epoch(image),
            ]
        };
        let gap = |before: &ClusterImage, after: &ClusterImage| {
            counters(after).iter().zip(counters(before)).map(|(a, b)| a - b).min().unwrap()
        };
        let first = recover(&copy, 3, 1_000_000);
        assert_eq!(first.awaiting_log_ends().count(), 1);
        assert_eq!((first.copied, first.controllers.len()), (None, 0));
        assert_eq!(first.topics, copy.topics);
        assert!(gap(&copy, &first) >= 100_000);
        assert!(gap(&first, &recover(&first, 5, 0)) >= 100_000, "the clock went back");
        assert!(
            gap(&first, &recover(&copy, 5, 1_000_000)) >= 100_000,
            "only the generation survived"
        );
        assert!(gap(&first, &recover(&copy, 3, 1_000_060)) >= 60, "nothing survived");

        let [epoch, _, blocks, _] = counters(&recover(&copy, 3, u64::MAX / 2));
        assert!(epoch <= 1 << 30 && blocks * 1000 < 1 << 53, "the clock is far ahead");
    }
}
