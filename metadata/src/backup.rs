//! What a broker tells `janus backup`, and the metadata with which `janus restore` starts a cluster.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::identity::{ConflictKind, StoreConflict, checkpoint, frame};
use crate::recovery::recovered_records;
use crate::switch::{FIRST_GENERATION, InitialVoter};
use crate::{
    Cluster, ClusterImage, Config, ConfigResource, Lineage, LogFacts, Partition, Position, Record,
    ReplicaStates, TopicPartition, Uuid, codec,
};

/// The file in a log directory that has the Unix time, in milliseconds, at which the broker's last
/// complete backup started.
pub const LAST_BACKUP_FILE: &str = "janus-last-backup";
pub const EXPIRATION_PAUSED: &str = "janus.expiration.paused";

/// Whether no record, tombstone or committed offset may be deleted for its age.
pub fn is_expiration_paused(image: &ClusterImage) -> bool {
    let defaults = image.configs.get(&ConfigResource::BrokerDefault);
    let value = defaults.and_then(|it| it.get(EXPIRATION_PAUSED));
    value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// Describes the metadata that a broker had at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataCut {
    pub position: Position,
    /// Positions are comparable only if this id is the same. A restore changes it.
    pub bootstrap_id: Option<Uuid>,
    /// The voters, or in ZooKeeper mode the running controllers.
    pub voters: Vec<InitialVoter>,
}

/// The extent of a log at one moment. The bytes that it names change only by a truncation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCut {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The highest leader epoch in the log, or -1.
    pub last_epoch: i32,
    pub segments: Vec<SegmentCut>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentCut {
    pub base_offset: i64,
    pub path: PathBuf,
    /// Compaction puts another file at the same path.
    pub inode: u64,
    pub bytes: u64,
}

/// Where the restored log of a partition ends, and the highest leader epoch that it can have.
#[derive(Clone, Copy, Debug)]
pub struct RestoredEnd {
    pub offset: i64,
    pub leader_epoch: i32,
}

/// The records that the first active controller of a restored cluster commits to its empty store.
#[derive(Clone, Debug, PartialEq)]
pub struct RestoredMetadata {
    /// The cluster id is last, so its presence shows a complete import.
    pub records: Vec<Record>,
    /// The Unix time from which something in the backup is past its retention. A first start after
    /// it pauses expiration.
    pub expires_at_ms: Option<i64>,
}

impl RestoredMetadata {
    /// The name of the file in a controller's directory.
    pub const FILE: &str = "restored-metadata";

    /// Treats the backup like the copy that survives a lost store, in a cluster whose servers are
    /// all new. `backup_id` becomes the bootstrap id, and `now` is Unix time.
    pub fn new(
        saved: &ClusterImage,
        backup_id: Uuid,
        now: Duration,
        end_of: impl Fn(&TopicPartition) -> RestoredEnd,
    ) -> Self {
        let restore = |record| match record {
            Record::Partition(it) => Some(restored_partition(&it, end_of(&it.id)).into()),
            // Without the bucket's tokens, a drill changes no object.
            Record::Cluster(_)
            | Record::Broker(_)
            | Record::Lineage(_)
            | Record::DeletionProof(_)
            | Record::Bucket(_) => None,
            other => Some(other),
        };
        let records = recovered_records(saved, FIRST_GENERATION, now).into_iter();
        let lineage = Record::Lineage(Lineage::without_terms(backup_id, 0));
        let id = saved.cluster_id.iter().map(|id| Record::Cluster(Cluster { id: id.to_string() }));
        let records = records.filter_map(restore).chain([lineage]).chain(id).collect();
        Self { records, expires_at_ms: None }
    }

    /// The records for a first start at the Unix time `now_ms`.
    pub fn records_to_import(&self, now_ms: i64) -> Vec<Record> {
        let mut records = self.records.clone();
        if self.expires_at_ms.is_some_and(|it| it <= now_ms) {
            let resource = ConfigResource::BrokerDefault;
            let saved = records.iter().find_map(|it| match it {
                Record::Config(it) if it.resource == resource => Some(it.values.clone()),
                _ => None,
            });
            let mut values = saved.unwrap_or_default();
            values.insert(EXPIRATION_PAUSED.into(), "true".into());
            records.retain(|it| !matches!(it, Record::Config(it) if it.resource == resource));
            records.insert(0, Record::Config(Config { resource, values }));
        }
        records
    }

    /// The metadata checkpoint of a restored broker, with which it rejects every other store.
    pub fn broker_checkpoint(&self) -> Vec<u8> {
        let image = ClusterImage::from_records(&self.records);
        checkpoint::encode_entry(Position::default(), &image, image.records())
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = frame::encode(&codec::encode_records(&self.records));
        bytes.extend(self.expires_at_ms.iter().flat_map(frame::encode));
        bytes
    }

    /// The error says what is wrong with the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (records, rest) = frame::decode::<Vec<u8>>(bytes).map_err(|it| it.to_string())?;
        let expiry = (!rest.is_empty()).then(|| frame::decode::<i64>(rest)).transpose();
        Ok(Self {
            records: codec::decode_records(&records).map_err(|it| it.to_string())?,
            expires_at_ms: expiry.map_err(|it| it.to_string())?.map(|it| it.0),
        })
    }

    /// Fails if `store` did not start from these records. It would not match the restored logs.
    pub fn check_store(&self, store: &ClusterImage) -> Result<(), StoreConflict> {
        let own = self.records.iter().find_map(|it| match it {
            Record::Lineage(it) => Some(it.bootstrap_id),
            _ => None,
        });
        if own.is_none() || own == store.lineage.as_ref().map(|it| it.bootstrap_id) {
            return Ok(());
        }
        Err(ConflictKind::Restored.with_detail(
            "it has other metadata than the backup that this controller was restored from",
        ))
    }
}

fn restored_partition(saved: &Partition, end: RestoredEnd) -> Partition {
    // The metadata may be newer than the log, whose missing offsets are assigned again.
    let deleted_below = saved.states.log.deleted_below.min(end.offset);
    let states = ReplicaStates {
        log: LogFacts { deleted_below, ..saved.states.log },
        unclean_epoch: None,
        ..ReplicaStates::clone(&saved.states)
    };
    Partition {
        // With a last known leader, an election waits only for the assigned replicas.
        last_known_leader: saved.replicas.first().copied(),
        states: states.into(),
        ..saved.with_epochs_bumped_above(end.leader_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::partition;
    use crate::identity::{SeenMetadata, StoreState, check_store_has_seen_changes};
    use crate::{ControllerEpoch, Topic};

    #[test]
    fn restored_metadata_fits_the_restored_logs_and_rejects_the_old_store() {
        let log = LogFacts { is_new: false, deleted_below: 90 };
        let states = ReplicaStates { log, ..Default::default() }.into();
        let lineage = Lineage {
            bootstrap_id: Uuid::from_u128(1),
            recovered_generation: 4,
            dropped_terms: 9,
            terms: Vec::new(),
        };
        let saved = ClusterImage::from_records(&[
            Record::Cluster(Cluster { id: "cluster".into() }),
            Record::Lineage(lineage),
            Record::from(Partition { states, ..partition("orders", 0, &[1, 2]) }),
            Record::Topic(Topic { name: "orders".into(), id: Uuid::from_u128(7), partitions: 1 }),
        ]);
        let end = |_: &_| RestoredEnd { offset: 60, leader_epoch: 5_000_000 };
        let restored = RestoredMetadata::new(&saved, Uuid::from_u128(2), Duration::ZERO, end);
        assert_eq!(RestoredMetadata::decode(&restored.encode()).as_ref(), Ok(&restored));
        assert!(matches!(restored.records.last(), Some(Record::Cluster(_))));

        let image = ClusterImage::from_records(&restored.records);
        let orders = image.partition(&"orders".into(), 0).unwrap();
        assert!(orders.awaits_log_ends() && orders.leader_epoch > 5_000_000);
        assert_eq!(orders.states.log.deleted_below, 60);
        assert_eq!(restored.check_store(&image), Ok(()));
        assert_eq!(restored.check_store(&saved).unwrap_err().kind, ConflictKind::Restored);

        let checkpoint = restored.broker_checkpoint();
        let ((epoch, offset, _, records), _) =
            frame::decode::<checkpoint::Entry>(&checkpoint).unwrap();
        let mark =
            SeenMetadata::of(Position { epoch, offset }, &ClusterImage::from_records(&records));
        for generation in [1, 2, 5] {
            let position = Position { epoch: ControllerEpoch { generation, term: 3 }, offset: 9 };
            let check = |it| check_store_has_seen_changes(&mark, StoreState::new(position, it));
            assert_eq!(check(&image), Ok(()));
            assert_eq!(check(&saved).unwrap_err().kind, ConflictKind::Restored);
        }
    }

    #[test]
    fn a_first_start_pauses_expiration_only_if_something_has_expired_by_then() {
        let values = [("log.retention.ms".into(), "5".into())].into();
        let saved = ClusterImage::from_records(&[
            Record::Cluster(Cluster { id: "cluster".into() }),
            Record::Config(Config { resource: ConfigResource::BrokerDefault, values }),
        ]);
        let end = |_: &_| RestoredEnd { offset: 0, leader_epoch: 0 };
        let restored = RestoredMetadata::new(&saved, Uuid::nil(), Duration::ZERO, end);
        let restored = RestoredMetadata { expires_at_ms: Some(70), ..restored };
        let restored = RestoredMetadata::decode(&restored.encode()).unwrap();
        let [early, late] =
            [69, 70].map(|it| ClusterImage::from_records(&restored.records_to_import(it)));
        assert!(!is_expiration_paused(&early) && is_expiration_paused(&late));
        assert_eq!(late.configs.get(&ConfigResource::BrokerDefault).unwrap().len(), 2);
    }
}
