//! Records one proxied connection's requests and responses as events, and rewrites broker addresses
//! to point at the proxy.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kafka::messages::{
    ApiVersionsRequest, DescribeClusterRequest, EndTxnRequest, FetchRequest, FetchResponse,
    FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest,
    ProduceRequest, TxnOffsetCommitRequest,
};
use kafka::{ApiKey, DecodeError, Decoder, EncodeError, Message, Request, RequestHeader, Str};
use records::{BatchError, RecordIter};
use util::locks::lock;
use uuid::Uuid;

use super::SharedProxyState;
use crate::event::{Event, MESSAGE_BYTES_MAX, ProducedBatch, TopicPartition, record_digest};

const IN_FLIGHT_MAX: usize = 100_000;
const GROUPS_MAX: usize = 10_000;
const SIZE_PREFIX: usize = 4;
/// Values of `key_type` in FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("a fault dropped a response")]
    ResponseLost,
    #[error("it uses TLS, SASL or another protocol; set security.protocol=PLAINTEXT")]
    NotPlaintext,
    #[error("more than {1} {0}")]
    TooMany(&'static str, usize),
    #[error("the broker sent a response to no request")]
    Unrequested,
    #[error("broker {0} joined the cluster after the proxy had started")]
    UnknownBroker(i32),
    #[error("the application used a topic ID that it did not get through the proxy")]
    UnknownTopic,
    #[error("invalid message: {0}")]
    Decode(#[from] DecodeError),
    #[error("invalid message: {0}")]
    Encode(#[from] EncodeError),
    #[error("invalid record batch: {0}")]
    Batch(#[from] BatchError),
}

type Result<T> = std::result::Result<T, SessionError>;

struct PendingRequest {
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    read_committed: bool,
    /// The partitions for which this request, if it is a ListOffsets request, asks for the latest
    /// offset.
    latest: Vec<TopicPartition>,
    /// The events to record for this request. Their results are filled in only if a response
    /// reaches the application.
    events: Vec<Event>,
}

pub(super) struct ConnectionRecorder<'a> {
    shared: &'a SharedProxyState,
    connection: u64,
    broker: i32,
    is_new: bool,
    pending: VecDeque<PendingRequest>,
    /// The last fetch offset of each partition, kept because incremental fetches omit unchanged
    /// offsets.
    fetch_offsets: BTreeMap<TopicPartition, i64>,
}

impl<'a> ConnectionRecorder<'a> {
    pub(super) fn new(shared: &'a SharedProxyState, connection: u64, broker: i32) -> Self {
        Self {
            shared,
            connection,
            broker,
            is_new: true,
            pending: VecDeque::new(),
            fetch_offsets: BTreeMap::new(),
        }
    }

    pub(super) fn record_request(&mut self, frame: &Bytes) -> Result<()> {
        if self.pending.len() >= IN_FLIGHT_MAX {
            return Err(SessionError::TooMany("requests in flight", IN_FLIGHT_MAX));
        }
        let (body, recording) =
            (&mut Decoder::new(frame.slice(SIZE_PREFIX..)), &self.shared.recording);
        let RequestHeader { api_key: api, api_version: version, correlation_id, client_id } =
            RequestHeader::decode(body)?;
        if std::mem::take(&mut self.is_new) {
            let client_id = client_id.as_deref().unwrap_or_default().to_owned();
            recording.record(Event::Connect { connection: self.connection, client_id });
        }
        let (mut read_committed, mut latest, mut events) = (false, Vec::new(), Vec::new());
        let commit = |group: &str, partition, offset| {
            let transactional = api == ApiKey::TxnOffsetCommit;
            Event::Commit { group: group.to_owned(), partition, offset, transactional }
        };
        match api {
            ApiKey::SaslHandshake => return Err(SessionError::NotPlaintext),
            ApiKey::Produce => {
                let (request, now_us) =
                    (ProduceRequest::decode(body, version)?, recording.now_us());
                events = self.events_from_produce_request(&request, now_us)?;
                if request.acks == 0 {
                    events.into_iter().for_each(|event| recording.record(event));
                    return Ok(());
                }
                recording.with_progress(|it| {
                    it.in_flight.insert((self.connection, correlation_id), now_us)
                });
            }
            ApiKey::Fetch => {
                let request = FetchRequest::decode(body, version)?;
                read_committed = request.isolation_level == 1;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition =
                            self.resolve_partition(&topic.topic, topic.topic_id, it.partition)?;
                        self.fetch_offsets.insert(partition, it.fetch_offset);
                    }
                }
            }
            ApiKey::ListOffsets => {
                for topic in ListOffsetsRequest::decode(body, version)?.topics {
                    let asked =
                        topic.partitions.iter().filter(|it| it.timestamp == admin_client::LATEST);
                    latest.extend(
                        asked.map(|it| TopicPartition(topic.name.to_string(), it.partition_index)),
                    );
                }
            }
            ApiKey::OffsetCommit => {
                let request = OffsetCommitRequest::decode(body, version)?;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition = self.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?;
                        events.push(commit(&request.group_id, partition, it.committed_offset));
                    }
                }
            }
            ApiKey::TxnOffsetCommit => {
                let request = TxnOffsetCommitRequest::decode(body, version)?;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition = TopicPartition(topic.name.to_string(), it.partition_index);
                        events.push(commit(&request.group_id, partition, it.committed_offset));
                    }
                }
            }
            ApiKey::EndTxn => {
                let EndTxnRequest { producer_id, producer_epoch, committed, .. } =
                    EndTxnRequest::decode(body, version)?;
                events.push(Event::EndTransaction { producer_id, producer_epoch, committed });
            }
            ApiKey::FindCoordinator => {
                self.record_coordinator_keys(&Message::decode(body, version)?)
            }
            _ => {}
        }
        self.pending.push_back(PendingRequest {
            api,
            version,
            correlation_id,
            read_committed,
            latest,
            events,
        });
        Ok(())
    }

    /// Records a broker's response, and returns the frame to forward to the application.
    pub(super) fn record_and_rewrite_response(&mut self, frame: Bytes) -> Result<Bytes> {
        let mut pending = self.pending.pop_front().ok_or(SessionError::Unrequested)?;
        let replaced = self.update_events_and_rewrite(&mut pending, &frame);
        self.record_finished_request(pending, replaced.is_ok());
        Ok(replaced?.unwrap_or(frame))
    }

    /// Updates the pending request's events with the results in its response. Returns a rewritten
    /// response if the proxy cannot forward the original.
    fn update_events_and_rewrite(
        &self,
        pending: &mut PendingRequest,
        frame: &Bytes,
    ) -> Result<Option<Bytes>> {
        let (api, mut replaced) = (pending.api, None);
        let deliver = |succeeded: bool| match succeeded && self.shared.take_response_drop(api) {
            true => Err(SessionError::ResponseLost),
            false => Ok(()),
        };
        match api {
            ApiKey::Produce => {
                let mut response = pending.decode_response::<ProduceRequest>(frame)?;
                let mut results = BTreeMap::new();
                for topic in &response.responses {
                    for it in &topic.partition_responses {
                        let partition =
                            self.resolve_partition(&topic.name, topic.topic_id, it.index)?;
                        results.insert(partition, (it.error_code, it.base_offset));
                    }
                }
                deliver(results.values().any(|(error_code, _)| *error_code == 0))?;
                for event in &mut pending.events {
                    if let Event::Produce(batch) = event
                        && let Some((error_code, offset)) = results.get(&batch.partition)
                    {
                        batch.error_code = Some(*error_code);
                        batch.offset = (*error_code == 0).then_some(*offset);
                    }
                }
                if self.rewrite_broker_addresses(
                    response
                        .node_endpoints
                        .iter_mut()
                        .map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )? {
                    replaced = Some(pending.encode_response(&response)?);
                }
            }
            ApiKey::Fetch => {
                let mut response = pending.decode_response::<FetchRequest>(frame)?;
                let events = self.events_from_fetch_response(&response, pending.read_committed)?;
                deliver(!events.is_empty())?;
                pending.events = events;
                if self.rewrite_broker_addresses(
                    response
                        .node_endpoints
                        .iter_mut()
                        .map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )? {
                    replaced = Some(pending.encode_response(&response)?);
                }
            }
            ApiKey::ListOffsets => {
                for topic in pending.decode_response::<ListOffsetsRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code == 0) {
                        let partition = TopicPartition(topic.name.to_string(), it.partition_index);
                        if pending.latest.contains(&partition) {
                            pending
                                .events
                                .push(Event::LatestOffset { partition, offset: it.offset });
                        }
                    }
                }
            }
            ApiKey::OffsetCommit => {
                for topic in pending.decode_response::<OffsetCommitRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
                        pending.discard_rejected_commit(&self.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?);
                    }
                }
                deliver(!pending.events.is_empty())?;
            }
            ApiKey::TxnOffsetCommit => {
                for topic in pending.decode_response::<TxnOffsetCommitRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
                        pending.discard_rejected_commit(&TopicPartition(
                            topic.name.to_string(),
                            it.partition_index,
                        ));
                    }
                }
                deliver(!pending.events.is_empty())?;
            }
            ApiKey::EndTxn => match pending.decode_response::<EndTxnRequest>(frame)?.error_code {
                0 => deliver(true)?,
                _ => pending.mark_transaction_unconfirmed(),
            },
            _ => return self.rewrite_response(pending, frame),
        }
        Ok(replaced)
    }

    /// Rewrites the broker addresses or the supported API versions in a response.
    fn rewrite_response(&self, pending: &PendingRequest, frame: &Bytes) -> Result<Option<Bytes>> {
        let frame = match pending.api {
            ApiKey::ApiVersions => {
                // An UNSUPPORTED_VERSION response is encoded as version 0 and may not decode.
                // Forward it unchanged.
                let response = pending.decode_response::<ApiVersionsRequest>(frame).ok();
                let Some(mut response) = response.filter(|it| it.error_code == 0) else {
                    return Ok(None);
                };
                // Advertise only the API versions that the proxy can decode. The broker may offer
                // more.
                response.api_keys.retain_mut(|api| {
                    let known =
                        ApiKey::try_from(api.api_key).ok().and_then(kafka::find_supported_api);
                    api.max_version = known.map_or(-1, |it| it.max.min(api.max_version));
                    api.min_version <= api.max_version
                });
                pending.encode_response(&response)
            }
            ApiKey::Metadata => {
                let mut response = pending.decode_response::<MetadataRequest>(frame)?;
                let names = response
                    .topics
                    .iter()
                    .filter_map(|it| Some((it.topic_id, it.name.as_deref()?.to_owned())));
                lock(&self.shared.topic_names).extend(names);
                self.rewrite_broker_addresses(
                    response.brokers.iter_mut().map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )?;
                pending.encode_response(&response)
            }
            ApiKey::DescribeCluster => {
                let mut response = pending.decode_response::<DescribeClusterRequest>(frame)?;
                self.rewrite_broker_addresses(
                    response
                        .brokers
                        .iter_mut()
                        .map(|it| (it.broker_id, &mut it.host, &mut it.port)),
                )?;
                pending.encode_response(&response)
            }
            ApiKey::FindCoordinator => {
                let mut response = pending.decode_response::<FindCoordinatorRequest>(frame)?;
                let batched = response
                    .coordinators
                    .iter_mut()
                    .map(|it| (it.node_id, &mut it.host, &mut it.port));
                self.rewrite_broker_addresses(batched.chain([(
                    response.node_id,
                    &mut response.host,
                    &mut response.port,
                )]))?;
                pending.encode_response(&response)
            }
            _ => return Ok(None),
        };
        frame.map(Some)
    }

    /// Replaces the broker addresses in a response with the proxy's addresses. Returns true if any
    /// address was replaced.
    fn rewrite_broker_addresses<'b>(
        &self,
        brokers: impl Iterator<Item = (i32, &'b mut Str, &'b mut i32)>,
    ) -> Result<bool> {
        let mut changed = false;
        for (id, host, port) in brokers.filter(|(id, host, _)| *id >= 0 && !host.is_empty()) {
            *port = (*self.shared.ports.get(&id).ok_or(SessionError::UnknownBroker(id))?).into();
            *host = Str::from_static("127.0.0.1");
            changed = true;
        }
        Ok(changed)
    }

    fn events_from_produce_request(
        &self,
        request: &ProduceRequest,
        sent_us: u64,
    ) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        for topic in &request.topic_data {
            for data in &topic.partition_data {
                let bytes = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
                // Record only the first batch, because brokers accept only one per partition.
                let Some((range, header)) = records::batches(&bytes).next().transpose()? else {
                    continue;
                };
                let mut records = Vec::new();
                for record in RecordIter::new(&bytes.slice(range), MESSAGE_BYTES_MAX)? {
                    records.push(record.map(|it| (record_digest(&it), it.timestamp))?);
                }
                records.shrink_to_fit();
                let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
                events.push(Event::Produce(ProducedBatch {
                    connection: self.connection,
                    broker: self.broker,
                    sent_us,
                    partition: self.resolve_partition(&topic.name, topic.topic_id, data.index)?,
                    acks: request.acks,
                    producer: header.has_producer_id().then_some(producer),
                    transactional: header.is_transactional(),
                    records,
                    error_code: None,
                    offset: None,
                }));
            }
        }
        Ok(events)
    }

    fn events_from_fetch_response(
        &self,
        response: &FetchResponse,
        read_committed: bool,
    ) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let bytes = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
                let mut headers =
                    records::batches(&bytes).map_while(|it| Some(it.ok()?.1)).peekable();
                let Some(first) = headers.peek().map(|it| it.base_offset) else { continue };
                let to = headers.last().map_or(first, |it| it.next_offset());
                let partition =
                    self.resolve_partition(&topic.topic, topic.topic_id, data.partition_index)?;
                let from = self.fetch_offsets.get(&partition).copied().unwrap_or(first);
                events.push(Event::Fetch { partition, from, to, read_committed });
            }
        }
        Ok(events)
    }

    /// Records the group IDs and the transactional ID in a FindCoordinator request, so that faults
    /// can target the application's coordinators.
    fn record_coordinator_keys(&self, request: &FindCoordinatorRequest) {
        for key in request.coordinator_keys.iter().chain([&request.key]).filter(|it| !it.is_empty())
        {
            self.shared.recording.with_progress(|it| match request.key_type {
                GROUP if it.groups.len() < GROUPS_MAX => drop(it.groups.insert(key.to_string())),
                TRANSACTION => it.transactional_id = Some(key.to_string()),
                _ => {}
            });
        }
    }

    fn resolve_partition(&self, name: &str, id: Uuid, index: i32) -> Result<TopicPartition> {
        let name = match id.is_nil() {
            true => Some(name.to_owned()),
            false => lock(&self.shared.topic_names).get(&id).cloned(),
        };
        Ok(TopicPartition(name.ok_or(SessionError::UnknownTopic)?, index))
    }

    fn record_finished_request(&self, mut pending: PendingRequest, has_response: bool) {
        if !has_response {
            pending.mark_transaction_unconfirmed();
        }
        let recording = &self.shared.recording;
        pending.events.into_iter().for_each(|event| recording.record(event));
        recording
            .with_progress(|it| it.in_flight.remove(&(self.connection, pending.correlation_id)));
    }
}

impl Drop for ConnectionRecorder<'_> {
    fn drop(&mut self) {
        while let Some(pending) = self.pending.pop_front() {
            self.record_finished_request(pending, false);
        }
    }
}

impl PendingRequest {
    fn decode_response<R: Request>(&self, frame: &Bytes) -> Result<R::Response> {
        Ok(kafka::decode_response::<R>(
            frame.slice(SIZE_PREFIX..),
            self.correlation_id,
            self.version,
        )?)
    }

    fn encode_response(&self, response: &impl Message) -> Result<Bytes> {
        Ok(kafka::encode_response(self.correlation_id, response, self.version)?.to_bytes())
    }

    fn discard_rejected_commit(&mut self, rejected: &TopicPartition) {
        self.events
            .retain(|it| !matches!(it, Event::Commit { partition, .. } if partition == rejected));
    }

    fn mark_transaction_unconfirmed(&mut self) {
        if let [Event::EndTransaction { committed, .. }] = &mut *self.events {
            *committed = false;
        }
    }
}
