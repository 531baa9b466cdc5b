//! Derives the events of one connection's share sessions from ShareFetch and ShareAcknowledge.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use history::queue::AcknowledgeType;
use kafka::messages::share_fetch::PartitionData;
use kafka::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use kafka::{ApiKey, Decoder, Message, Str};
use records::RecordIter;
use uuid::Uuid;

use super::SharedProxyState;
use super::session::{RequestId, Result, SessionError};
use crate::event::{Event, MESSAGE_BYTES_MAX, ShareExchange, TopicPartition};

const SESSIONS_MAX: usize = 1_000;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// A group ID and a member ID.
type Member = (String, String);
type Acknowledged = Vec<(i64, i64, AcknowledgeType)>;

struct Session {
    id: u64,
    partitions: BTreeSet<TopicPartition>,
    /// When the last request that the broker has answered was sent.
    alive_us: u64,
}

pub(super) struct ShareSessions<'a> {
    shared: &'a SharedProxyState,
    connection: u64,
    broker: i32,
    open: BTreeMap<Member, Session>,
    opened: u64,
}

/// A request whose response has yet to arrive.
pub(super) struct PendingShareRequest {
    member: Member,
    /// What the request means for each partition of its session, if no response arrives.
    exchanges: BTreeMap<TopicPartition, ShareExchange>,
}

impl PendingShareRequest {
    pub(super) fn events(&self) -> Vec<Event> {
        into_events(self.exchanges.values().cloned())
    }

    pub(super) fn acknowledges(&self) -> bool {
        self.exchanges.values().any(|it| !it.acknowledged.is_empty())
    }

    pub(super) fn topics(&self) -> Vec<String> {
        self.exchanges.keys().map(|it| it.0.clone()).collect()
    }
}

/// Lists the partitions of either request with their acknowledgements.
macro_rules! named_partitions {
    ($request:expr) => {
        Vec::from_iter($request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let batches = it.acknowledgement_batches.iter();
                let batches =
                    batches.map(|it| (it.first_offset, it.last_offset, &*it.acknowledge_types));
                (topic.topic_id, it.partition_index, acknowledged_ranges(batches))
            })
        }))
    };
}

impl<'a> ShareSessions<'a> {
    pub(super) fn new(shared: &'a SharedProxyState, connection: u64, broker: i32) -> Self {
        Self { shared, connection, broker, open: BTreeMap::new(), opened: 0 }
    }

    pub(super) fn read_request(
        &mut self,
        id: &RequestId,
        body: &mut Decoder,
    ) -> Result<PendingShareRequest> {
        let member = |group: &Option<Str>, member: &Option<Str>| {
            [group, member].map(|it| it.as_deref().unwrap_or_default().to_owned()).into()
        };
        if id.api == ApiKey::ShareAcknowledge {
            let request = ShareAcknowledgeRequest::decode(body, id.version)?;
            let member = member(&request.group_id, &request.member_id);
            return self.begin(
                member,
                request.share_session_epoch,
                named_partitions!(request),
                None,
            );
        }
        let request = ShareFetchRequest::decode(body, id.version)?;
        let mut forgotten = BTreeSet::new();
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                forgotten.insert(self.shared.resolve_partition("", topic.topic_id, *index)?);
            }
        }
        let member = member(&request.group_id, &request.member_id);
        self.begin(member, request.share_session_epoch, named_partitions!(request), Some(forgotten))
    }

    /// `forgotten` is `None` for ShareAcknowledge.
    fn begin(
        &mut self,
        member: Member,
        epoch: i32,
        named: Vec<(Uuid, i32, Acknowledged)>,
        forgotten: Option<BTreeSet<TopicPartition>>,
    ) -> Result<PendingShareRequest> {
        let sent_us = self.shared.recording.now_us();
        if epoch == INITIAL_EPOCH {
            self.end(&member);
        }
        if self.open.len() >= SESSIONS_MAX {
            return Err(SessionError::TooMany("share sessions on a connection", SESSIONS_MAX));
        }
        let session = self.open.entry(member.clone()).or_insert_with(|| {
            self.opened += 1;
            Session {
                id: (self.connection << 24) + self.opened,
                partitions: BTreeSet::new(),
                alive_us: sent_us,
            }
        });
        let (connection, broker, id) = (self.connection, self.broker, session.id);
        let new = |partition: &TopicPartition| {
            let (group, partition) = (member.0.clone(), partition.clone());
            ShareExchange {
                connection,
                broker,
                session: id,
                group,
                partition,
                sent_us,
                ..Default::default()
            }
        };
        let mut exchanges = BTreeMap::new();
        for (topic_id, index, acknowledged) in named {
            let partition = self.shared.resolve_partition("", topic_id, index)?;
            exchanges.insert(partition.clone(), ShareExchange { acknowledged, ..new(&partition) });
        }
        if epoch == FINAL_EPOCH {
            session.alive_us = sent_us;
            self.end(&member);
        } else if let Some(forgotten) = forgotten {
            session.partitions.extend(exchanges.keys().cloned());
            session.partitions.retain(|it| !forgotten.contains(it));
            for partition in &session.partitions {
                exchanges.entry(partition.clone()).or_insert_with(|| new(partition)).is_lost = true;
            }
        }
        Ok(PendingShareRequest { member, exchanges })
    }

    /// Returns the events if the response reaches the application, and the response if it had to be
    /// rewritten.
    pub(super) fn read_response(
        &mut self,
        id: &RequestId,
        pending: &PendingShareRequest,
        frame: &Bytes,
    ) -> Result<(Vec<Event>, Option<Bytes>)> {
        let (shared, mut exchanges) = (self.shared, pending.exchanges.clone());
        let (error_code, rewritten);
        if id.api == ApiKey::ShareAcknowledge {
            let mut response = id.decode_response::<ShareAcknowledgeRequest>(frame)?;
            for topic in &response.responses {
                for it in &topic.partitions {
                    let partition =
                        shared.resolve_partition("", topic.topic_id, it.partition_index)?;
                    exchanges
                        .entry(partition)
                        .and_modify(|own| own.error_code = Some(it.error_code));
                }
            }
            let brokers = response
                .node_endpoints
                .iter_mut()
                .map(|it| (it.node_id, &mut it.host, &mut it.port));
            rewritten =
                shared.rewrite_broker_addresses(brokers)?.then(|| id.encode_response(&response));
            error_code = response.error_code;
        } else {
            let mut response = id.decode_response::<ShareFetchRequest>(frame)?;
            for topic in &response.responses {
                for it in &topic.partitions {
                    let partition =
                        shared.resolve_partition("", topic.topic_id, it.partition_index)?;
                    let Some(own) = exchanges.get_mut(&partition) else { continue };
                    (own.error_code, own.delivered) =
                        (Some(it.acknowledge_error_code), delivered_ranges(it)?);
                }
            }
            let brokers = response
                .node_endpoints
                .iter_mut()
                .map(|it| (it.node_id, &mut it.host, &mut it.port));
            rewritten =
                shared.rewrite_broker_addresses(brokers)?.then(|| id.encode_response(&response));
            error_code = response.error_code;
        }
        for exchange in exchanges.values_mut() {
            exchange.is_lost = false;
            exchange.error_code = Some(error_code).filter(|it| *it != 0).or(exchange.error_code);
            let session = self.open.get_mut(&pending.member).filter(|_| error_code == 0);
            session.into_iter().for_each(|it| it.alive_us = it.alive_us.max(exchange.sent_us));
        }
        Ok((into_events(exchanges.into_values()), rewritten.transpose()?))
    }

    fn end(&mut self, member: &Member) {
        if let Some(Session { id, alive_us, .. }) = self.open.remove(member) {
            self.shared.recording.record(Event::ShareSessionEnd {
                connection: self.connection,
                session: id,
                alive_us,
            });
        }
    }
}

impl Drop for ShareSessions<'_> {
    fn drop(&mut self) {
        Vec::from_iter(self.open.keys().cloned()).iter().for_each(|it| self.end(it));
    }
}

/// Leaves out the partitions in which nothing has happened.
fn into_events(exchanges: impl Iterator<Item = ShareExchange>) -> Vec<Event> {
    let notable = exchanges
        .filter(|it| it.is_lost || !it.acknowledged.is_empty() || !it.delivered.is_empty());
    notable.map(|it| Event::Share(it.into())).collect()
}

/// Appends a range with an exclusive end, or extends the last one.
fn push_range<T: PartialEq>(ranges: &mut Vec<(i64, i64, T)>, from: i64, to: i64, value: T) {
    match ranges.last_mut() {
        Some((_, end, same)) if *end == from && *same == value => *end = to,
        _ => ranges.push((from, to, value)),
    }
}

/// Skips unknown types, for which the broker rejects the whole partition.
fn acknowledged_ranges<'b>(batches: impl Iterator<Item = (i64, i64, &'b [i8])>) -> Acknowledged {
    use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
    let mut ranges = Vec::new();
    for (first, last, codes) in batches {
        for (offset, code) in (first..i64::MAX).zip(codes) {
            let end = if codes.len() == 1 { last.saturating_add(1) } else { offset + 1 };
            if let Some(kind) = [Gap, Accept, Release, Reject, Renew].get(*code as usize) {
                push_range(&mut ranges, offset, end, *kind);
            }
        }
    }
    ranges
}

/// The acquired offsets that have a record, with their delivery counts.
fn delivered_ranges(data: &PartitionData) -> Result<Vec<(i64, i64, i16)>> {
    let (bytes, acquired, mut ranges) =
        (data.records.to_bytes(), &data.acquired_records, Vec::new());
    for (range, _) in
        records::batches(&bytes).map_while(|it| it.ok()).filter(|it| !it.1.is_control())
    {
        for record in RecordIter::new(&bytes.slice(range), MESSAGE_BYTES_MAX)? {
            let offset = record?.offset;
            let found = acquired.get(acquired.partition_point(|it| it.last_offset < offset));
            if let Some(it) = found.filter(|it| it.first_offset <= offset) {
                push_range(&mut ranges, offset, offset.saturating_add(1), it.delivery_count);
            }
        }
    }
    Ok(ranges)
}
