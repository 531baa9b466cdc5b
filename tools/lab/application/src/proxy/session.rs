//! Records one proxied connection's requests and responses as events.
//!
//! A fault may hold a message and then drop it. So a message is first read, and takes effect in the
//! history only when it is passed on.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kafka::messages::{
    ApiVersionsRequest, EndTxnRequest, FetchRequest, FetchResponse, FindCoordinatorRequest,
    InitProducerIdRequest, ListOffsetsRequest, OffsetCommitRequest, ProduceRequest,
    TxnOffsetCommitRequest,
};
use kafka::{ApiKey, DecodeError, Decoder, EncodeError, Message, Request, RequestHeader};
use records::{BatchError, RecordIter};

use super::aims::Subject;
use super::share::{PendingShareRequest, ShareSessions};
use super::{SharedProxyState, groups};
use crate::event::{Event, MESSAGE_BYTES_MAX, ProducedBatch, TopicPartition, record_digest};
use crate::{Library, token};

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
    #[error("a fault dropped a message")]
    Intercepted,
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

pub(super) type Result<T> = std::result::Result<T, SessionError>;

/// What it takes to decode and encode a request's response.
pub(super) struct RequestId {
    pub api: ApiKey,
    pub version: i16,
    correlation_id: i32,
}

struct PendingRequest {
    id: RequestId,
    is_forwarded: bool,
    expects_response: bool,
    read_committed: bool,
    /// The partitions for which this request, if it is a ListOffsets request, asks for the latest
    /// offset.
    latest: Vec<TopicPartition>,
    /// The events to record if no response reaches the application, or it changes nothing.
    events: Vec<Event>,
    /// The events that take their place if one does.
    if_delivered: Vec<Event>,
    /// The error code and the base offset of each batch in a Produce response.
    results: BTreeMap<TopicPartition, (i16, i64)>,
    share: Option<PendingShareRequest>,
}

impl PendingRequest {
    fn subject(&self, topics: Vec<String>) -> Subject {
        let acknowledges = self.share.as_ref().is_some_and(PendingShareRequest::acknowledges);
        Subject { api: self.id.api, topics, acknowledges }
    }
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
    share_sessions: ShareSessions<'a>,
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
            share_sessions: ShareSessions::new(shared, connection, broker),
        }
    }

    pub(super) fn read_request(&mut self, frame: &Bytes) -> Result<Subject> {
        if self.pending.len() >= IN_FLIGHT_MAX {
            return Err(SessionError::TooMany("requests in flight", IN_FLIGHT_MAX));
        }
        let body = &mut Decoder::new(frame.slice(SIZE_PREFIX..));
        let RequestHeader { api_key: api, api_version: version, correlation_id, client_id } =
            RequestHeader::decode(body)?;
        if std::mem::take(&mut self.is_new) {
            let client_id = client_id.as_deref().unwrap_or_default().to_owned();
            // A version that is newer than the proxy has no readable software name.
            let software = (api == ApiKey::ApiVersions).then(|| {
                ApiVersionsRequest::decode(body, version).unwrap_or_default().client_software_name
            });
            let library =
                Library::recognize(&client_id, software.as_deref().map(|it| (version, it)));
            self.shared.recording.record(Event::Connect {
                connection: self.connection,
                client_id,
                library,
                instance: self.shared.instance,
            });
        }
        let mut pending = PendingRequest {
            id: RequestId { api, version, correlation_id },
            is_forwarded: false,
            expects_response: true,
            read_committed: false,
            latest: Vec::new(),
            events: Vec::new(),
            if_delivered: Vec::new(),
            results: BTreeMap::new(),
            share: None,
        };
        self.read_request_body(&mut pending, body)?;
        let topics = match api {
            ApiKey::Fetch => self.fetch_offsets.keys().map(|it| it.0.clone()).collect(),
            _ if let Some(share) = &pending.share => share.topics(),
            _ => topics_of(&pending.events),
        };
        let subject = pending.subject(topics);
        self.pending.push_back(pending);
        Ok(subject)
    }

    fn read_request_body(
        &mut self,
        pending: &mut PendingRequest,
        body: &mut Decoder,
    ) -> Result<()> {
        let RequestId { api, version, correlation_id } = pending.id;
        let (connection, recording) = (self.connection, &self.shared.recording);
        let commit = |group: &str, partition, offset| {
            let transactional = api == ApiKey::TxnOffsetCommit;
            Event::Commit { connection, group: group.to_owned(), partition, offset, transactional }
        };
        match api {
            ApiKey::SaslHandshake => return Err(SessionError::NotPlaintext),
            ApiKey::Produce => {
                let (request, now_us) =
                    (ProduceRequest::decode(body, version)?, recording.now_us());
                pending.events = self.events_from_produce_request(&request, now_us)?;
                pending.expects_response = request.acks != 0;
                recording
                    .with_progress(|it| it.in_flight.insert((connection, correlation_id), now_us));
            }
            ApiKey::Fetch => {
                let request = FetchRequest::decode(body, version)?;
                pending.read_committed = request.isolation_level == 1;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition = self.shared.resolve_partition(
                            &topic.topic,
                            topic.topic_id,
                            it.partition,
                        )?;
                        self.fetch_offsets.insert(partition, it.fetch_offset);
                    }
                }
            }
            ApiKey::ListOffsets => {
                for topic in ListOffsetsRequest::decode(body, version)?.topics {
                    let asked =
                        topic.partitions.iter().filter(|it| it.timestamp == admin_client::LATEST);
                    pending.latest.extend(
                        asked.map(|it| TopicPartition(topic.name.to_string(), it.partition_index)),
                    );
                }
            }
            ApiKey::OffsetCommit => {
                let request = OffsetCommitRequest::decode(body, version)?;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition = self.shared.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?;
                        pending.events.push(commit(
                            &request.group_id,
                            partition,
                            it.committed_offset,
                        ));
                    }
                }
            }
            ApiKey::TxnOffsetCommit => {
                let request = TxnOffsetCommitRequest::decode(body, version)?;
                for topic in &request.topics {
                    for it in &topic.partitions {
                        let partition = self.shared.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?;
                        pending.events.push(commit(
                            &request.group_id,
                            partition,
                            it.committed_offset,
                        ));
                    }
                }
            }
            ApiKey::EndTxn => {
                let EndTxnRequest { producer_id, producer_epoch, committed, .. } =
                    EndTxnRequest::decode(body, version)?;
                let end = |is_confirmed| Event::EndTransaction {
                    connection,
                    producer_id,
                    producer_epoch,
                    committed: committed && is_confirmed,
                    aborted: !committed,
                };
                (pending.events, pending.if_delivered) = (vec![end(false)], vec![end(true)]);
            }
            ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
                let share = self.share_sessions.read_request(&pending.id, body)?;
                (pending.events, pending.share) = (share.events(), Some(share));
            }
            ApiKey::InitProducerId => {
                self.record_transactional_id(&Message::decode(body, version)?)
            }
            ApiKey::FindCoordinator => {
                self.record_coordinator_keys(&Message::decode(body, version)?)
            }
            _ => {
                let (sent, confirmed) = groups::events_of_request(&pending.id, connection, body)?;
                sent.into_iter().for_each(|it| recording.record(it));
                pending.if_delivered.extend(confirmed);
                recording.with_progress(|it| it.joins += usize::from(api == ApiKey::JoinGroup));
            }
        }
        Ok(())
    }

    pub(super) fn on_request_forwarded(&mut self) {
        let Some(pending) = self.pending.back_mut() else { return };
        pending.is_forwarded = true;
        if !pending.expects_response {
            self.pending.pop_back().into_iter().for_each(|it| self.finish(it));
        }
    }

    /// Returns the frame to pass on to the application, and the request's subject if it succeeded.
    pub(super) fn read_response(&mut self, frame: Bytes) -> Result<(Bytes, Option<Subject>)> {
        let mut pending = self.pending.pop_front().ok_or(SessionError::Unrequested)?;
        let replaced = self.read_response_body(&mut pending, &frame);
        let stored = pending.results.iter().filter(|(_, (error_code, _))| *error_code == 0);
        let topics = match pending.id.api {
            ApiKey::Produce => stored.map(|(it, _)| it.0.clone()).collect(),
            _ if pending.share.is_some() => topics_of(&pending.if_delivered),
            _ => [topics_of(&pending.events), topics_of(&pending.if_delivered)].concat(),
        };
        let has_succeeded = !topics.is_empty() || !pending.if_delivered.is_empty();
        let success = has_succeeded.then(|| pending.subject(topics));
        self.pending.push_front(pending);
        Ok((replaced?.unwrap_or(frame), success))
    }

    /// Returns a rewritten response if the proxy cannot pass the original on.
    fn read_response_body(
        &mut self,
        pending: &mut PendingRequest,
        frame: &Bytes,
    ) -> Result<Option<Bytes>> {
        let id = &pending.id;
        let mut discard_commit = |rejected: TopicPartition| {
            pending.events.retain(|it| it.partition() != Some(&rejected));
        };
        match id.api {
            ApiKey::Produce => {
                let mut response = id.decode_response::<ProduceRequest>(frame)?;
                for topic in &response.responses {
                    for it in &topic.partition_responses {
                        let partition =
                            self.shared.resolve_partition(&topic.name, topic.topic_id, it.index)?;
                        pending.results.insert(partition, (it.error_code, it.base_offset));
                    }
                }
                let brokers = response.node_endpoints.iter_mut();
                if self.shared.rewrite_broker_addresses(
                    brokers.map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )? {
                    return id.encode_response(&response).map(Some);
                }
            }
            ApiKey::Fetch => {
                let mut response = id.decode_response::<FetchRequest>(frame)?;
                pending.if_delivered =
                    self.events_from_fetch_response(&response, pending.read_committed)?;
                let brokers = response.node_endpoints.iter_mut();
                if self.shared.rewrite_broker_addresses(
                    brokers.map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )? {
                    return id.encode_response(&response).map(Some);
                }
            }
            ApiKey::ListOffsets => {
                for topic in id.decode_response::<ListOffsetsRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code == 0) {
                        let partition = TopicPartition(topic.name.to_string(), it.partition_index);
                        if pending.latest.contains(&partition) {
                            let (connection, offset) = (self.connection, it.offset);
                            pending.if_delivered.push(Event::LatestOffset {
                                connection,
                                partition,
                                offset,
                            });
                        }
                    }
                }
            }
            ApiKey::OffsetCommit => {
                for topic in id.decode_response::<OffsetCommitRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
                        if it.error_code == kafka::ErrorCode::NotCoordinator.code() {
                            let (recording, now_us) =
                                (&self.shared.recording, self.shared.recording.now_us());
                            recording.with_progress(|it| it.note_misdirected_commit(now_us));
                        }
                        discard_commit(self.shared.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?);
                    }
                }
            }
            ApiKey::TxnOffsetCommit => {
                for topic in id.decode_response::<TxnOffsetCommitRequest>(frame)?.topics {
                    for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
                        discard_commit(self.shared.resolve_partition(
                            &topic.name,
                            topic.topic_id,
                            it.partition_index,
                        )?);
                    }
                }
            }
            _ if let Some(share) = &pending.share => {
                let (events, rewritten) = self.share_sessions.read_response(id, share, frame)?;
                pending.if_delivered = events;
                return Ok(rewritten);
            }
            ApiKey::EndTxn if id.decode_response::<EndTxnRequest>(frame)?.error_code == 0 => {}
            _ if groups::is_confirmation(id, frame)? => {}
            _ => {
                pending.if_delivered.clear();
                return self.shared.rewrite_response(id, frame);
            }
        }
        Ok(None)
    }

    pub(super) fn on_response_delivered(&mut self) {
        let Some(mut pending) = self.pending.pop_front() else { return };
        if !pending.if_delivered.is_empty() || pending.share.is_some() {
            pending.events = std::mem::take(&mut pending.if_delivered);
        }
        for event in &mut pending.events {
            if let Event::Produce(batch) = event
                && let Some((error_code, offset)) = pending.results.get(&batch.partition)
            {
                batch.error_code = Some(*error_code);
                batch.offset = (*error_code == 0).then_some(*offset);
            }
        }
        self.finish(pending);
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
                let partition =
                    self.shared.resolve_partition(&topic.name, topic.topic_id, data.index)?;
                let mut records = Vec::new();
                for record in RecordIter::new(&bytes.slice(range), MESSAGE_BYTES_MAX)? {
                    let record = record?;
                    records.push((record_digest(&record), record.timestamp));
                    for index in
                        self.shared.has_input.then(|| token::find(&record)).into_iter().flatten()
                    {
                        self.shared
                            .recording
                            .with_progress(|it| it.note_output(&partition.0, index, sent_us));
                    }
                }
                records.shrink_to_fit();
                let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
                events.push(Event::Produce(ProducedBatch {
                    connection: self.connection,
                    broker: self.broker,
                    sent_us,
                    partition,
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
                let partition = self.shared.resolve_partition(
                    &topic.topic,
                    topic.topic_id,
                    data.partition_index,
                )?;
                let from = self.fetch_offsets.get(&partition).copied().unwrap_or(first);
                events.push(Event::Fetch {
                    connection: self.connection,
                    partition,
                    from,
                    to,
                    read_committed,
                });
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

    fn record_transactional_id(&self, request: &InitProducerIdRequest) {
        let Some(id) = &request.transactional_id else { return };
        self.shared.recording.with_progress(|it| {
            let own = it.instances.entry(self.shared.instance).or_default();
            own.timeout_ms = own.timeout_ms.max(request.transaction_timeout_ms.unsigned_abs());
            if own.transactional_ids.len() < GROUPS_MAX {
                own.transactional_ids.insert(id.to_string());
            }
        });
    }

    fn finish(&self, PendingRequest { id, events, is_forwarded, .. }: PendingRequest) {
        let recording = &self.shared.recording;
        // A commit that the proxy dropped had no effect. A dropped batch was still sent.
        let events =
            events.into_iter().filter(|it| is_forwarded || matches!(it, Event::Produce(_)));
        events.for_each(|event| recording.record(event));
        recording.with_progress(|it| {
            it.in_flight.remove(&(self.connection, id.correlation_id));
            it.joins = it.joins.saturating_sub(usize::from(id.api == ApiKey::JoinGroup));
        });
    }
}

impl Drop for ConnectionRecorder<'_> {
    fn drop(&mut self) {
        while let Some(pending) = self.pending.pop_front() {
            self.finish(pending);
        }
    }
}

fn topics_of(events: &[Event]) -> Vec<String> {
    events.iter().filter_map(|it| Some(it.partition()?.0.clone())).collect()
}

impl RequestId {
    pub(super) fn decode_response<R: Request>(&self, frame: &Bytes) -> Result<R::Response> {
        Ok(kafka::decode_response::<R>(
            frame.slice(SIZE_PREFIX..),
            self.correlation_id,
            self.version,
        )?)
    }

    pub(super) fn encode_response(&self, response: &impl Message) -> Result<Bytes> {
        Ok(kafka::encode_response(self.correlation_id, response, self.version)?.to_bytes())
    }
}
