//! The records of `__share_group_state`, in Kafka 4.4's formats.

use bytes::Bytes;
use coordinator_state::Record;
use kafka::messages::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue, share_snapshot};
use kafka::{Data, DecodeError, Decoder, Encoder};

use crate::operation::{EpochStart, SharePartitionKey};
use crate::stored::{StoredState, read_batches, write_batches};

/// The record types, which precede the key. Both have the same key fields.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// The leader epoch of a state that no leader has read since it was initialized.
pub(crate) const NO_LEADER: i32 = -1;
/// The `RecoveredGeneration` of a state that no Janus leader has read. Its other values all mean
/// that one has.
const NO_GENERATION: i64 = -1;

/// Why a record cannot be replayed: it is corrupt, or a newer version wrote it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("cannot decode a __share_group_state record: {0}")]
    Decode(#[from] DecodeError),
    #[error("unknown type {0} of a __share_group_state record")]
    UnknownType(i16),
    #[error("a __share_group_state record has an invalid group id, offset or delivery state")]
    Invalid,
}

/// All that the coordinator stores for one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) snapshot_epoch: i32,
    pub(crate) state_epoch: i32,
    pub(crate) leader_epoch: i32,
    /// Whether a Janus leader has compared the offsets with its log.
    pub(crate) is_compared: bool,
    /// The latest epochs in the log of the leader that has read the state.
    pub(crate) epoch_starts: Vec<EpochStart>,
    pub(crate) created_ms: i64,
    pub(crate) state: StoredState,
}

pub(crate) enum Change {
    Snapshot(Snapshot),
    /// A part of the state, which only Kafka writes.
    Update {
        leader_epoch: i32,
        state: StoredState,
    },
    Tombstone,
}

impl Snapshot {
    pub(crate) fn new(state_epoch: i32, start_offset: i64, created_ms: i64) -> Self {
        Self {
            snapshot_epoch: 0,
            state_epoch,
            leader_epoch: NO_LEADER,
            is_compared: false,
            epoch_starts: Vec::new(),
            created_ms,
            state: StoredState::starting_at(start_offset),
        }
    }

    /// The leader epoch in which the offsets were compared with the log. Kafka stores leader epoch 0
    /// with a reset, so its epochs say nothing about the offsets.
    pub(crate) fn compared_epoch(&self) -> Option<i32> {
        self.is_compared.then_some(self.leader_epoch)
    }
}

pub(crate) fn is_storable(key: &SharePartitionKey) -> bool {
    (1..=i16::MAX as usize).contains(&key.group_id.len()) && key.partition >= 0
}

/// Encodes a snapshot, or a tombstone if there is none. The key must be [storable](is_storable).
pub(crate) fn encode(key: &SharePartitionKey, snapshot: Option<&Snapshot>, now_ms: i64) -> Record {
    let fields = ShareSnapshotKey {
        group_id: (&*key.group_id).into(),
        topic_id: key.topic_id,
        partition: key.partition,
    };
    let mut encoder = Encoder::new();
    encoder.i16(SNAPSHOT);
    fields.encode(&mut encoder, 0).expect("the key is storable");
    let value = snapshot.map(|it| ShareSnapshotValue {
        snapshot_epoch: it.snapshot_epoch,
        state_epoch: it.state_epoch,
        leader_epoch: it.leader_epoch,
        start_offset: it.state.start_offset,
        delivery_complete_count: it.state.finished_count(),
        create_timestamp: it.created_ms,
        write_timestamp: now_ms,
        recovered_generation: if it.is_compared { 0 } else { NO_GENERATION },
        epoch_starts: Vec::from_iter(it.epoch_starts.iter().map(|it| share_snapshot::EpochStart {
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
        })),
        state_batches: write_batches!(share_snapshot, it.state),
    });
    let value = value.map(|it| it.to_versioned(0).expect("a snapshot has only numbers"));
    Record { key: encoder.finish().to_bytes(), value }
}

pub(crate) fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(SharePartitionKey, Change), RecordError> {
    let mut decoder = Decoder::new(key.clone());
    let record_type = decoder.i16()?;
    if !matches!(record_type, SNAPSHOT | UPDATE) {
        return Err(RecordError::UnknownType(record_type));
    }
    let ShareSnapshotKey { group_id, topic_id, partition } = Data::decode(&mut decoder, 0)?;
    let key = SharePartitionKey { group_id: (&*group_id).into(), topic_id, partition };
    let change = match value {
        None => Some(Change::Tombstone),
        Some(value) if record_type == SNAPSHOT => {
            let it = ShareSnapshotValue::from_versioned(value.clone())?;
            let state = StoredState::from_batches(it.start_offset, read_batches!(it.state_batches));
            let epoch_starts = it.epoch_starts.iter().map(|it| EpochStart {
                leader_epoch: it.leader_epoch,
                start_offset: it.start_offset,
            });
            state.filter(|_| it.epoch_starts.iter().all(|it| it.start_offset >= 0)).map(|state| {
                Change::Snapshot(Snapshot {
                    snapshot_epoch: it.snapshot_epoch,
                    state_epoch: it.state_epoch,
                    leader_epoch: it.leader_epoch,
                    is_compared: it.recovered_generation != NO_GENERATION,
                    epoch_starts: epoch_starts.collect(),
                    created_ms: it.create_timestamp,
                    state,
                })
            })
        }
        Some(value) => {
            let it = ShareUpdateValue::from_versioned(value.clone())?;
            let state = StoredState::from_batches(it.start_offset, read_batches!(it.state_batches));
            state.map(|state| Change::Update { leader_epoch: it.leader_epoch, state })
        }
    };
    let change = change.filter(|_| is_storable(&key)).ok_or(RecordError::Invalid)?;
    Ok((key, change))
}
