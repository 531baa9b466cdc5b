//! Reads every topic directly from the brokers, after the application has stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use admin_client::groups::SHARE;
use admin_client::{Bootstrap, Client, EARLIEST, LATEST, Resource};
use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::{FetchRequest, ListGroupsRequest, MetadataResponse};
use records::{BatchError, ControlRecord, RecordIter};
use uuid::Uuid;

use crate::event::{
    Event, MESSAGE_BYTES_MAX, ReadBackLog, ReadBackShareGroup, StoredRecord, TopicPartition,
    TransactionState, digest, record_digest,
};
use crate::recording::HISTORY_BYTES_MAX;
use crate::{Recording, token};

/// How long to retry while leaders move.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const FETCH_BYTES: i32 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ReadBackError {
    #[error("{0:#}")]
    Request(Box<dyn std::error::Error + Send + Sync>),
    #[error("{0}: {1}")]
    Partition(TopicPartition, ErrorCode),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the topics have more records than a history can hold")]
    TooLarge,
}

fn request_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ReadBackError {
    ReadBackError::Request(error.into())
}

/// Reads every partition into `recording`. Marks the recording incomplete if the brokers list a
/// consumer group that bypassed the proxy.
pub async fn read_back(bootstrap: &Bootstrap, recording: &Recording) -> Result<(), ReadBackError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match try_read_back(bootstrap, recording).await {
            Err(ReadBackError::Request(_) | ReadBackError::Partition(..))
                if Instant::now() < deadline =>
            {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            result => return result,
        }
    }
}

async fn try_read_back(bootstrap: &Bootstrap, recording: &Recording) -> Result<(), ReadBackError> {
    let mut client = Client::connect(bootstrap).await.map_err(request_error)?;
    let mut metadata = client.metadata(None).await.map_err(request_error)?;
    metadata.topics.retain(|topic| !topic.is_internal);
    let mut share_groups = BTreeSet::new();
    for broker in &metadata.brokers {
        let listed = client.call_broker(broker.node_id, &ListGroupsRequest::default()).await;
        for listed in listed.map_err(request_error)?.groups {
            let group = &*listed.group_id;
            if listed.group_type.eq_ignore_ascii_case(SHARE) {
                share_groups.insert(group.to_owned());
            }
            if !recording.with_progress(|it| it.groups.contains(group)) {
                recording.mark_incomplete(format!("the group {group:?} bypassed the proxy"));
            }
        }
    }
    let logs = read_logs(&mut client, &metadata).await?;
    let mut events = Vec::from_iter(logs.into_iter().map(Event::Log));
    for group in share_groups {
        events.push(Event::ShareGroup(read_share_group(&mut client, group).await?));
    }
    events.into_iter().for_each(|event| recording.record(event));
    Ok(())
}

/// Reads the partitions of one topic, without retries.
pub async fn read_topic(
    bootstrap: &Bootstrap,
    topic: &str,
) -> Result<Vec<ReadBackLog>, ReadBackError> {
    let mut client = Client::connect(bootstrap).await.map_err(request_error)?;
    let metadata = client.metadata(Some(&[topic.to_owned()])).await.map_err(request_error)?;
    read_logs(&mut client, &metadata).await
}

async fn read_logs(
    client: &mut Client,
    metadata: &MetadataResponse,
) -> Result<Vec<ReadBackLog>, ReadBackError> {
    let starts =
        client.list_uncommitted_offsets(metadata, EARLIEST).await.map_err(request_error)?;
    let ends = client.list_uncommitted_offsets(metadata, LATEST).await.map_err(request_error)?;
    let (mut logs, mut room) = (Vec::new(), HISTORY_BYTES_MAX / size_of::<StoredRecord>());
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let configs =
            client.describe_configs(&Resource::topic(name)).await.map_err(request_error)?;
        let policy = configs.iter().find(|it| &*it.name == "cleanup.policy");
        let compacted =
            policy.and_then(|it| it.value.as_ref()).is_some_and(|it| it.contains("compact"));
        for found in &topic.partitions {
            let partition = TopicPartition(name.to_owned(), found.partition_index);
            let [start, end] = [&starts, &ends].map(|offsets| {
                let offset = offsets.get(&(name.to_owned(), found.partition_index)).copied();
                let offset = offset.unwrap_or(Err(ErrorCode::LeaderNotAvailable));
                offset.map_err(|error| ReadBackError::Partition(partition.clone(), error))
            });
            let log = ReadBackLog {
                partition,
                start: start?,
                end: end?,
                compacted,
                ..Default::default()
            };
            room =
                room.checked_sub((log.end - log.start) as usize).ok_or(ReadBackError::TooLarge)?;
            let mut reader = PartitionReader { position: log.start, log, open: BTreeMap::new() };
            while reader.position < reader.log.end {
                reader.fetch(client, found.leader_id, topic.topic_id).await?;
            }
            logs.push(reader.log);
        }
    }
    Ok(logs)
}

async fn read_share_group(
    client: &mut Client,
    group: String,
) -> Result<ReadBackShareGroup, ReadBackError> {
    let configs = client.describe_configs(&Resource::group(&group)).await.map_err(request_error)?;
    let value =
        |key: &str| configs.iter().find(|it| it.name == key).and_then(|it| it.value.as_deref());
    let positions = client.share_positions(&group).await.map_err(request_error)?.into_iter();
    let positions = positions.filter_map(|((topic, index), it)| {
        Some((TopicPartition(topic, index), it.start_offset?, it.lag.unwrap_or(0)))
    });
    // A broker that does not describe a setting uses Kafka's default.
    Ok(ReadBackShareGroup {
        delivery_limit: value("share.delivery.count.limit")
            .and_then(|it| it.parse().ok())
            .unwrap_or(5),
        lock_duration_ms: value("share.record.lock.duration.ms")
            .and_then(|it| it.parse().ok())
            .unwrap_or(30_000),
        read_committed: value("share.isolation.level") == Some("read_committed"),
        positions: positions.collect(),
        group,
    })
}

/// Reads one partition with `read_uncommitted`, so that an open transaction does not hide later
/// records.
struct PartitionReader {
    log: ReadBackLog,
    position: i64,
    /// For each producer ID with an open transaction, the indexes of that transaction's records in
    /// `log.records`.
    open: BTreeMap<i64, Vec<usize>>,
}

impl PartitionReader {
    async fn fetch(
        &mut self,
        client: &mut Client,
        leader: i32,
        topic_id: Uuid,
    ) -> Result<(), ReadBackError> {
        let (TopicPartition(topic, index), fetch_offset) = (&self.log.partition, self.position);
        let wanted = FetchPartition {
            partition: *index,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let topics =
            vec![FetchTopic { topic: topic.as_str().into(), topic_id, partitions: vec![wanted] }];
        let request = FetchRequest { topics, ..Default::default() };
        let response = client.call_broker(leader, &request).await.map_err(request_error)?;
        let mut error = ErrorCode::OffsetNotAvailable;
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            match (data.error_code, &data.records) {
                (0, Some(records)) => self.append_fetched_batches(&records.to_bytes())?,
                (code, _) => error = code.into(),
            }
        }
        match self.position > fetch_offset {
            true => Ok(()),
            false => Err(ReadBackError::Partition(self.log.partition.clone(), error)),
        }
    }

    fn append_fetched_batches(&mut self, bytes: &Bytes) -> Result<(), BatchError> {
        // Stop at the first parse error, because a fetch response may end with a partial batch.
        for (range, header) in records::batches(bytes).map_while(Result::ok) {
            let batch = bytes.slice(range);
            self.position = header.next_offset();
            if header.is_control() {
                let state = match ControlRecord::of_batch(&batch) {
                    Some(ControlRecord::Commit { .. }) => TransactionState::Committed,
                    Some(ControlRecord::Abort { .. }) => TransactionState::Aborted,
                    _ => continue,
                };
                for index in self.open.remove(&header.producer_id).unwrap_or_default() {
                    self.log.records[index].state = state;
                }
                continue;
            }
            let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
            self.log
                .batches
                .push((header.base_offset, header.has_producer_id().then_some(producer)));
            for record in RecordIter::new(&batch, MESSAGE_BYTES_MAX)? {
                let (record, mut state) = (record?, TransactionState::Committed);
                if header.is_transactional() {
                    state = TransactionState::Open;
                    self.open.entry(header.producer_id).or_default().push(self.log.records.len());
                }
                let (offset, key) = (record.offset, digest(&record.key));
                self.log.tokens.extend(token::find(&record).into_iter().map(|it| (offset, it)));
                self.log.records.push(StoredRecord {
                    offset,
                    digest: record_digest(&record),
                    key,
                    state,
                });
            }
        }
        Ok(())
    }
}
