//! Reads the changed partitions of a fetch session, within the request's limits.

use std::sync::Arc;
use std::time::Duration;

use kafka::messages::fetch::{EpochEndOffset, LeaderIdAndEpoch, PartitionData};
use kafka::{ApiKey, Chunks, ErrorCode};
use partition_log::ReadError;
use replica_state::ReadOutcome;
use security::Operation;
use tokio::time::Instant;

use super::selector::{ReadReplicaSelector, is_follower_fetching_allowed};
use super::{empty_partition_data, reported_offsets};
use crate::api::RequestContext;
use crate::api::access::RequestAuthorizer;
use crate::api::lookup::{find_replica, find_topic};
use crate::broker::Broker;
use crate::clock::monotonic_ms;
use crate::log_read::{self, FetchedRecords, LogRead};
use crate::metrics::Traffic;
use crate::replica::fetch_fields::LeaderFields;
use crate::replica::fetch_session::{FetchSession, SessionKey, SessionPartition, local_replica};
use crate::replica::{
    FetchResult, LeaderLogStart, Partition, PartitionFetch, Reader, ReplicaError,
};

/// The first Fetch version in which leaders and followers exchange their log cleaners'
/// progress (see [`crate::replica::fetch_fields`]).
const COMPACTION_VERSION: i16 = 18;

#[derive(Default)]
pub(super) struct CollectedResponses {
    /// By the partition's index in the session.
    pub(super) partitions: Vec<(u32, PartitionData)>,
    /// When the replication throttle allows a throttled partition to be read again.
    pub(super) throttled_until: Option<Instant>,
    /// Whether a partition has had to wait for a download from the tier.
    has_download: bool,
    bytes: usize,
    /// Whether to respond at once, for example after an error, a diverging epoch or a redirect.
    is_urgent: bool,
    /// The partitions that are being read.
    selected: Vec<u32>,
}

impl CollectedResponses {
    /// Whether the response would be empty only because a download has not ended.
    pub(super) fn awaits_download(&self) -> bool {
        self.has_download && self.bytes == 0 && !self.is_urgent
    }

    /// Whether to respond now: the response is urgent, has `min_bytes`, or could not hold all
    /// available records. In the last case, later appends would not make it larger.
    pub(super) fn is_enough(&self, min_bytes: usize, reader: Reader) -> bool {
        self.is_urgent
            || self.bytes >= min_bytes
            || self.partitions.iter().any(|(_, data)| has_more_records(data, reader))
    }
}

pub(super) struct PartitionReader<'a> {
    pub(super) context: &'a RequestContext,
    pub(super) reader: Reader,
    pub(super) selector: Option<&'a ReadReplicaSelector>,
    /// The request's limit for all partitions.
    pub(super) bytes_max: usize,
    /// Whether the response also has the partitions that have nothing new.
    pub(super) reports_all: bool,
    /// Whether a new high watermark, last stable offset or log start offset completes the delayed
    /// fetch, even without records. Followers that serve consumers need these offsets at once.
    pub(super) hurries_offsets: bool,
}

/// How much may be read of one partition.
#[derive(Clone, Copy)]
struct Allowance {
    bytes: usize,
    at_least_one_batch: bool,
    is_throttled: bool,
}

/// A planned read, and whether the reader may see records at or after its offset.
type PlannedRecords = (LogRead, bool);

impl PartitionReader<'_> {
    /// Reads the session's partitions that may have something to return. The new results replace
    /// those that `collected` has for the same partitions.
    pub(super) async fn read_changed(
        &self,
        session: &mut FetchSession,
        collected: &mut CollectedResponses,
    ) {
        if self.context.authorizer().is_some() {
            // Check for ACL changes: a revoked permission also covers the records collected so far.
            session.reread_all_if_acls_changed(&self.context.broker.image().acls);
        }
        session.select_partitions_to_read(&mut collected.selected);
        collected.partitions.retain(|(index, data)| {
            let is_read_again = session.partitions.is_selected(*index);
            collected.bytes -= if is_read_again { record_bytes(data) } else { 0 };
            !is_read_again
        });
        let gate = RequestAuthorizer::new(self.context);
        let bytes_max = self.bytes_max.min(self.broker_bytes_limit());
        for at in 0..collected.selected.len() {
            let index = collected.selected[at];
            session
                .find_missing_replica(index, |key| find_partition(&self.context.broker, key).ok());
            let Some(entry) = session.partitions.entry(index) else { continue };
            let allowance = self.allowance(entry, bytes_max, collected);
            let mut data = empty_partition_data(entry.key.partition);
            let outcome = match self.plan_read(
                gate.as_ref(),
                entry,
                allowance,
                &mut data,
                &mut collected.has_download,
            ) {
                Err(outcome) => outcome,
                Ok((read, has_more)) => {
                    let records = match read.execute_if_in_memory() {
                        Ok(records) => Some(records),
                        Err(read) => Box::pin(read.execute()).await,
                    };
                    self.add_records(entry, &mut data, records, has_more)
                }
            };
            self.collect(index, entry, data, allowance, collected);
            session.partitions.record_outcome(index, outcome);
        }
    }

    fn broker_bytes_limit(&self) -> usize {
        let broker = &self.context.broker;
        match self.reader {
            Reader::Client { .. } => broker.memory.fetch_bytes_max(broker.options.fetch_bytes_max),
            Reader::Local | Reader::Follower { .. } => usize::MAX,
        }
    }

    fn allowance(
        &self,
        entry: &SessionPartition,
        bytes_max: usize,
        collected: &mut CollectedResponses,
    ) -> Allowance {
        let remaining_bytes = bytes_max.saturating_sub(collected.bytes);
        let throttled = self.throttle_allowance(entry);
        let (bytes, at_least_one_batch) = match throttled {
            _ if self.context.caller.has_session_expired() => (0, false),
            None => (remaining_bytes, collected.bytes == 0),
            Some(Ok(bytes)) => (remaining_bytes.min(bytes), collected.bytes == 0),
            Some(Err(delay)) => {
                collected.throttled_until = Some(Instant::now() + delay);
                (0, false)
            }
        };
        Allowance { bytes, at_least_one_batch, is_throttled: throttled.is_some() }
    }

    /// How many bytes a follower may read of a throttled partition, or how long it must wait.
    fn throttle_allowance(&self, entry: &SessionPartition) -> Option<Result<usize, Duration>> {
        let broker = &self.context.broker;
        let throttle = &broker.replicas.throttles().leader;
        let Reader::Follower { id, .. } = self.reader else { return None };
        let hosted = entry.hosted.as_ref().filter(|_| throttle.is_configured())?;
        throttle.applies(&broker.image(), &hosted.partition.id, id).then(|| throttle.allowance())
    }

    /// Fills in `data` except for the records. Returns the outcome instead if none are to be read.
    /// A partition that fails counts as served, so that every response repeats its error.
    fn plan_read(
        &self,
        gate: Option<&RequestAuthorizer>,
        entry: &mut SessionPartition,
        allowance: Allowance,
        data: &mut PartitionData,
        has_download: &mut bool,
    ) -> Result<PlannedRecords, ReadOutcome> {
        let SessionKey { topic, topic_id, .. } = &entry.key;
        if let Some(Err(denial)) =
            gate.map(|it| it.check_topic_or_id(Operation::Read, topic, *topic_id))
        {
            data.error_code = denial.code();
            return Err(ReadOutcome::Served);
        }
        match self.fetch_from_replica(entry, allowance) {
            Ok(fetched) => {
                *has_download |= fetched.awaits_download;
                self.fill_offsets(entry, data, fetched)
            }
            Err(error) => {
                self.fill_error(entry, data, error);
                // Drop the cached replica, so that the next fetch looks it up again.
                entry.hosted = None;
                Err(ReadOutcome::Served)
            }
        }
    }

    fn fetch_from_replica(
        &self,
        entry: &SessionPartition,
        allowance: Allowance,
    ) -> Result<FetchResult, ReplicaError> {
        let RequestContext { broker, version, .. } = self.context;
        self.traffic(entry).fetch_requests.increment();
        let fetch = PartitionFetch {
            offset: entry.wanted.fetch_offset,
            max_bytes: allowance.bytes.min(entry.wanted.max_bytes.max(0) as usize),
            current_leader_epoch: entry.wanted.current_leader_epoch,
            last_fetched_epoch: entry.wanted.last_fetched_epoch,
            log_start: entry.wanted.log_start,
            reader: match self.reader {
                Reader::Client { read_committed, .. } => Reader::Client {
                    read_committed,
                    accepts_follower: is_follower_fetching_allowed(broker, *version),
                },
                Reader::Follower { id, epoch, .. } => {
                    Reader::Follower { id, epoch, compacted_offset: entry.wanted.compacted_offset }
                }
                Reader::Local => Reader::Local,
            },
            at_least_one_batch: allowance.at_least_one_batch,
        };
        let hosted = local_replica(entry)?;
        // Only a follower's progress is timed.
        let now_ms = if self.reader.is_follower() { monotonic_ms() } else { 0 };
        let fetched = hosted.partition.fetch(&fetch, Some(hosted.subscription), now_ms)?;
        if fetched.may_join_isr {
            broker.replicas.request_isr_check(&hosted.partition);
        }
        Ok(fetched)
    }

    fn traffic<'a>(&'a self, entry: &'a SessionPartition) -> &'a Traffic {
        match &entry.hosted {
            Some(hosted) => &hosted.partition.traffic,
            None => self.context.broker.metrics.topics.unhosted(),
        }
    }

    #[cold]
    fn fill_error(&self, entry: &SessionPartition, data: &mut PartitionData, error: ReplicaError) {
        let broker = &self.context.broker;
        let error = match self.reader {
            // The current metadata shows whether the partition is hosted elsewhere, offline or deleted.
            Reader::Client { .. } => find_partition(broker, &entry.key).err().unwrap_or(error),
            Reader::Local | Reader::Follower { .. } => error,
        };
        data.error_code = error.code().code();
        broker.metrics.requests.record_error(ApiKey::Fetch, error.code());
        if !error.is_misdirected() {
            self.traffic(entry).failed_fetch_requests.increment();
        }
        if matches!(error, ReplicaError::OffsetOutOfRange)
            && let Some(hosted) = &entry.hosted
            && let Ok(offsets) = hosted.partition.offsets()
        {
            // Include the log start offset and high watermark, which a follower uses to reset its
            // fetch position after OFFSET_OUT_OF_RANGE.
            data.log_start_offset = offsets.log_start_offset;
            data.high_watermark = offsets.high_watermark;
            let start = hosted.partition.log_start_for_followers();
            let fields = start.map(|it| self.set_log_start(data, it, offsets.log_start_offset));
            fields.unwrap_or_default().write(data);
        }
    }

    /// Also returns what only a follower is told about the log start offset.
    fn set_log_start(
        &self,
        response: &mut PartitionData,
        start: LeaderLogStart,
        for_consumers: i64,
    ) -> LeaderFields {
        response.log_start_offset =
            if self.reader.is_follower() { start.offset } else { for_consumers };
        let is_understood = self.reader.is_follower() && self.context.version >= COMPACTION_VERSION;
        LeaderFields {
            ordered_offset: is_understood.then_some(start.ordered),
            ..Default::default()
        }
    }

    fn fill_offsets(
        &self,
        entry: &SessionPartition,
        response: &mut PartitionData,
        fetched: FetchResult,
    ) -> Result<PlannedRecords, ReadOutcome> {
        response.high_watermark = fetched.high_watermark;
        response.last_stable_offset = fetched.last_stable_offset;
        let leader_id = self.context.broker.options.id;
        let fields = LeaderFields {
            compacted_offset: fetched
                .removal_bound
                .filter(|_| self.context.version >= COMPACTION_VERSION),
            purged_offset: fetched.purged_offset,
            confirmation: fetched
                .confirmed_epoch
                .map(|leader_epoch| LeaderIdAndEpoch { leader_id, leader_epoch }),
            ..self.set_log_start(response, fetched.log_start, fetched.log_start_offset)
        };
        fields.write(response);
        if let Some(snapshot) = fetched.producer_snapshot {
            response.producer_snapshot = snapshot;
        }
        if let Some((epoch, end_offset)) = fetched.diverging {
            response.diverging_epoch = EpochEndOffset { epoch, end_offset };
            if matches!(self.reader, Reader::Client { .. }) {
                // Keep the partition active in the fetch session, so that every response repeats
                // the diverging epoch until the consumer fetches from another position.
                return Err(ReadOutcome::Served);
            }
        }
        let (Some(read), Some(hosted)) = (fetched.data, &entry.hosted) else {
            return Err(ReadOutcome::Complete);
        };
        let from = entry.wanted.fetch_offset;
        if let Some(id) = self.selector.and_then(|it| it.select(&hosted.partition, from)) {
            response.preferred_read_replica = id;
            return Err(ReadOutcome::Served);
        }
        // Followers get only batches that were just checked, so that no corrupt one is replicated.
        let is_zero_copy = self.context.caller.is_zero_copy && !self.reader.is_follower();
        Ok((LogRead { read, aborts: fetched.aborts, from, is_zero_copy }, fetched.has_more))
    }

    fn add_records(
        &self,
        entry: &SessionPartition,
        response: &mut PartitionData,
        batches: Option<Result<FetchedRecords, ReadError>>,
        has_more: bool,
    ) -> ReadOutcome {
        match (batches, &entry.hosted) {
            (Some(Ok(batches)), _) => {
                response.records = Some(batches.records);
                if self.reader.reads_committed() {
                    response.aborted_transactions = Some(batches.aborted);
                }
            }
            (Some(Err(error)), Some(hosted)) => {
                let code =
                    hosted.partition.handle_read_error(entry.wanted.fetch_offset, &error).code();
                self.context.broker.metrics.requests.record_error(ApiKey::Fetch, code);
                response.error_code = code.code();
            }
            _ => response.error_code = ErrorCode::KafkaStorageError.code(),
        }
        match record_bytes(response) {
            0 if has_more => ReadOutcome::LeftOut,
            0 if response.error_code == ErrorCode::None.code() => ReadOutcome::Complete,
            _ => ReadOutcome::Served,
        }
    }

    fn collect(
        &self,
        index: u32,
        entry: &SessionPartition,
        data: PartitionData,
        allowance: Allowance,
        collected: &mut CollectedResponses,
    ) {
        let bytes = record_bytes(&data);
        if allowance.is_throttled && bytes > 0 {
            self.context.broker.replicas.throttles().leader.record_bytes(bytes);
            // Respond without waiting for more data, because reading the partition again would
            // count the same bytes against the replication throttle twice.
            collected.is_urgent = true;
        }
        let have_offsets_changed = entry.differs_from_sent(reported_offsets(&data));
        let is_urgent = data.error_code != ErrorCode::None.code()
            || data.diverging_epoch.end_offset >= 0
            || LeaderFields::read(&data).confirmation.is_some()
            || data.preferred_read_replica >= 0
            || have_offsets_changed && self.hurries_offsets;
        collected.bytes += bytes;
        collected.is_urgent |= is_urgent;
        if self.reports_all || bytes > 0 || is_urgent || have_offsets_changed {
            collected.partitions.push((index, data));
        }
    }
}

pub(super) fn find_partition(
    broker: &Broker,
    key: &SessionKey,
) -> Result<Arc<Partition>, ReplicaError> {
    let image = broker.image();
    let id = find_topic(&image, &key.topic, key.topic_id)?;
    find_replica(&broker.replicas, &image, id, key.partition)
}

fn record_bytes(response: &PartitionData) -> usize {
    response.records.as_ref().map_or(0, Chunks::len)
}

/// Whether more records are available to the reader than the response contains.
fn has_more_records(response: &PartitionData, reader: Reader) -> bool {
    let limit = if reader.reads_committed() {
        response.last_stable_offset
    } else {
        response.high_watermark
    };
    // If the response ends in a zero-copy file region, more records are available, because a
    // zero-copy read always leaves out the last batch that the consumer may see.
    let last = response.records.as_ref().and_then(|it| it.0.last());
    last.is_some_and(|it| {
        it.in_memory().is_none_or(|it| log_read::end_offset(it).is_some_and(|end| end < limit))
    })
}
