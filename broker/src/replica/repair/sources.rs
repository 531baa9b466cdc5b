//! Reads intact batches to replace a corrupt range, from another broker or from this one's disks.

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use kafka::{ErrorCode, PartitionId};
use metadata::{BrokerId, ClusterImage};
use mutants::RecoveryPath;
use partition_log::{CompactionOffsets, REPAIR_BYTES_MAX, ReadError, RepairBatches, stray};
use records::batches;
use strays::StrayReason;

use crate::peer::{PeerError, PeerOptions, RoundConnections};
use crate::replica::fetch_fields::LeaderFields;
use crate::replica::fetcher::FETCH_VERSION;
use crate::replica::{Partition, ReplicaError, ReplicaManager};

/// Kafka's debugging replica id. A Fetch request with this id is served by followers as well as the
/// leader, up to the log end offset.
pub const ANY_REPLICA: BrokerId = -2;
const FETCH_BYTES: usize = 1 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a broker did not supply intact batches for a corrupt range.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("it is unreachable")]
    Unreachable,
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("it responded with {}", .0.name())]
    Rejected(ErrorCode),
    /// The source has only batches saved from a truncation, with offset gaps and unknown compaction
    /// progress. They can replace only the corrupt batches that they match.
    #[error("it has only a truncated part of the log, with gaps")]
    UnknownCompaction(RepairBatches),
}

impl SourceError {
    /// Whether the source broker confirmed that it lacks the batches or that they are corrupt
    /// there.
    pub(super) fn is_data_confirmed_unavailable(&self) -> bool {
        matches!(
            self,
            Self::Rejected(ErrorCode::CorruptMessage | ErrorCode::OffsetOutOfRange)
                | Self::UnknownCompaction(_)
        )
    }
}

/// Reads intact batches from `offset` on, to repair a corrupt replica. Blocks. Tries these sources
/// in order:
/// - The local log.
/// - The partition's whole logs that are retired or strays.
/// - The parts that truncations and repairs have displaced.
pub fn read_intact_batches(
    replicas: &ReplicaManager,
    key: PartitionId,
    offset: i64,
    bytes_max: usize,
) -> Result<RepairBatches, ReplicaError> {
    let bytes_max = bytes_max.min(REPAIR_BYTES_MAX);
    let from_log = replicas.find(key.0, key.1).and_then(|it| read_log(&it, offset, bytes_max));
    from_log.or_else(|error| {
        let (parts, logs): (Vec<_>, Vec<_>) =
            (replicas.logs().strays().of_partition(key).into_iter())
                .partition(|it| it.stray.reason == StrayReason::Truncated);
        let copy =
            logs.iter().find_map(|it| stray::read_range(it.path(), offset, bytes_max).ok()?);
        let copy = copy.or_else(|| {
            let paths = Vec::from_iter(parts.iter().map(|it| it.path().to_owned()));
            stray::read_truncated_parts(&paths, offset, bytes_max)
        });
        copy.inspect(|_| mutants::mark_reached(RecoveryPath::RepairFromStray)).ok_or(error)
    })
}

fn read_log(
    partition: &Partition,
    offset: i64,
    bytes_max: usize,
) -> Result<RepairBatches, ReplicaError> {
    let planned = partition.read_log(|log, _| {
        (log.plan_read(offset, bytes_max, log.log_end_offset(), true), log.compaction_offsets())
    });
    let (read, compaction) = planned.ok_or(ReplicaError::NotLeader)?;
    match read.and_then(partition_log::PlannedRead::execute) {
        Ok(chunks) if chunks.is_empty() => Err(ReplicaError::OffsetOutOfRange),
        Ok(chunks) => Ok(RepairBatches { batches: chunks.concat().into(), compaction }),
        Err(ReadError::OffsetOutOfRange { .. }) => Err(ReplicaError::OffsetOutOfRange),
        Err(ReadError::Storage(error)) => {
            partition.schedule_scan(offset);
            Err(ReplicaError::Storage(error.to_string()))
        }
        Err(error @ ReadError::Corrupt { offset, .. }) => {
            partition.schedule_scan(offset);
            Err(ReplicaError::Corrupt(error.to_string()))
        }
    }
}

/// The brokers that supply intact batches during one round of log repairs.
pub(super) struct RepairSources<'a> {
    pub(super) peer: &'a PeerOptions,
    pub(super) replicas: &'a ReplicaManager,
    pub(super) connections: RoundConnections,
}

impl RepairSources<'_> {
    /// Reads the batches in `offsets` from `broker`, stopping early at [`REPAIR_BYTES_MAX`] or at a
    /// batch that is missing or corrupt there. Also returns whether it read the whole range.
    pub(super) async fn read(
        &mut self,
        image: &ClusterImage,
        broker: BrokerId,
        key: PartitionId,
        offsets: Range<i64>,
    ) -> Result<(RepairBatches, bool), SourceError> {
        let (mut collected, mut compaction, mut offset) = (BytesMut::new(), None, offsets.start);
        while offset < offsets.end && collected.len() < REPAIR_BYTES_MAX {
            let part = match broker == self.peer.me {
                true => read_intact_batches(self.replicas, key, offset, FETCH_BYTES)
                    .map_err(|error| SourceError::Rejected(error.code())),
                false => self.fetch(image, broker, key, offset).await,
            };
            let part = match part {
                Err(error) if error.is_data_confirmed_unavailable() && !collected.is_empty() => {
                    break;
                }
                part => part?,
            };
            // Stop if the source log's compaction progress changed between two reads, because
            // batches from different compaction states must not be mixed. The next repair fetches
            // the rest.
            if *compaction.get_or_insert(part.compaction) != part.compaction {
                break;
            }
            if part.compaction == CompactionOffsets::UNKNOWN {
                return Err(SourceError::UnknownCompaction(part));
            }
            let whole = batches(&part.batches).map_while(Result::ok).last();
            let whole = whole.filter(|(_, header)| header.next_offset() > offset);
            let (last, header) = whole.ok_or(SourceError::Rejected(ErrorCode::OffsetOutOfRange))?;
            collected.extend_from_slice(&part.batches[..last.end]);
            offset = header.next_offset();
        }
        let (batches, compaction) = (collected.freeze(), compaction.unwrap_or_default());
        Ok((RepairBatches { batches, compaction }, offset >= offsets.end))
    }

    /// Finds and reads the first intact batches in `offsets` on `broker`, whose log is corrupt at
    /// the start of that range.
    pub(super) async fn read_after_corruption(
        &mut self,
        image: &ClusterImage,
        broker: BrokerId,
        key: PartitionId,
        offsets: Range<i64>,
    ) -> Option<RepairBatches> {
        let (mut corrupt, mut readable, mut copy) = (offsets.start, offsets.end, None);
        while readable - corrupt > 1 {
            let middle = corrupt + (readable - corrupt) / 2;
            match self.fetch(image, broker, key, middle).await {
                Ok(part) if part.compaction == CompactionOffsets::UNKNOWN => {
                    (corrupt, copy) = (middle, copy.or(Some(part)));
                }
                Ok(part) => (readable, copy) = (middle, Some(part)),
                Err(SourceError::Rejected(ErrorCode::CorruptMessage)) => corrupt = middle,
                Err(_) => break,
            }
        }
        copy
    }

    async fn fetch(
        &mut self,
        image: &ClusterImage,
        broker: BrokerId,
        (topic_id, partition): PartitionId,
        fetch_offset: i64,
    ) -> Result<RepairBatches, SourceError> {
        let wanted = FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES as i32,
            ..Default::default()
        };
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: ANY_REPLICA, replica_epoch: -1 },
            session_epoch: -1,
            topics: vec![FetchTopic { topic_id, partitions: vec![wanted], ..Default::default() }],
            ..Default::default()
        };
        let peer = (self.peer, image, broker);
        let called = self.connections.call(peer, &request, FETCH_VERSION, RESPONSE_TIMEOUT).await;
        let response = called.ok_or(SourceError::Unreachable)??;

        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        let data = data.ok_or(SourceError::Rejected(response.error_code.into()))?;
        if data.error_code != ErrorCode::None.code() {
            return Err(SourceError::Rejected(data.error_code.into()));
        }
        let fields = LeaderFields::read(data);
        let compaction = CompactionOffsets {
            compacted: fields.compacted_offset.unwrap_or(0),
            purged: fields.purged_offset.unwrap_or(0),
        };
        let batches = data.records.as_ref().map_or(Bytes::new(), |it| it.to_bytes());
        Ok(RepairBatches { batches, compaction })
    }
}
