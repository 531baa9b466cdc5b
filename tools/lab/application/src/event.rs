//! The event types that are recorded while the lab tests a user's application.
//! `docs/lab/histories.md` documents their JSON form.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use history::ProducerSequence;
use history::queue::AcknowledgeType;
use records::Record;
use serde::de::IntoDeserializer;
use serde::{Deserialize, Serialize};

use crate::Library;

/// The recorded Kafka traffic and faults from one run of the application under test.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    pub expectations: Expectations,
    /// The recorded events, in chronological order.
    pub entries: Vec<TimedEvent>,
}

/// The experiment settings, such as input and output topics, against which the application's
/// traffic is checked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Expectations {
    /// The wall clock time at which the recording began, in milliseconds since 1970. Each event's
    /// `at_us` is relative to this time.
    pub start_unix_ms: i64,
    /// The application's input topic, which the lab fills with test records.
    pub input: Option<String>,
    /// The application's output topic. The application must write one record to it for each input
    /// record.
    pub output: Option<String>,
    /// For each topic, how many records each input got in a run without faults, in the order of
    /// the tokens. A negative number stands for an input about which that run says nothing.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub expected_outputs: BTreeMap<String, Vec<i32>>,
    /// The kinds of anomaly, such as duplicates, that are reported but do not fail the run.
    pub allow: Vec<Allowance>,
    pub write_gap_ms: Option<u32>,
    pub read_gap_ms: Option<u32>,
    pub write_p99_ms: Option<u32>,
}

impl Expectations {
    pub(crate) fn allows(&self, kind: FindingKind, topic: &str) -> bool {
        self.allow
            .iter()
            .any(|it| it.kind == kind && it.topic.as_ref().is_none_or(|it| it == topic))
    }
}

/// A kind of anomaly that does not fail a run, written as `skipped`, or `skipped:orders` for one
/// topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Allowance {
    pub kind: FindingKind,
    pub topic: Option<String>,
}

impl From<FindingKind> for Allowance {
    fn from(kind: FindingKind) -> Self {
        Self { kind, topic: None }
    }
}

impl TryFrom<String> for Allowance {
    type Error = serde::de::value::Error;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (kind, topic) = text.split_once(':').map_or((&*text, None), |it| (it.0, Some(it.1)));
        let kind: Result<_, Self::Error> = FindingKind::deserialize(kind.into_deserializer());
        Ok(Self { kind: kind?, topic: topic.map(|it| it.trim().to_owned()) })
    }
}

impl From<Allowance> for String {
    fn from(Allowance { kind, topic }: Allowance) -> Self {
        topic.map_or_else(|| kind.to_string(), |topic| format!("{kind}:{topic}"))
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TimedEvent {
    pub at_us: u64,
    #[serde(flatten)]
    pub event: Event,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    Lost,
    Stopped,
    Abandoned,
    Unprocessed,
    Skipped,
    Duplicated,
    Reprocessed,
    Reordered,
    AbortedRead,
    SlowWrite,
    SlowRead,
    HighLatency,
    Misdelivered,
}

impl fmt::Display for FindingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition(pub String, pub i32);

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// A hash of a record's content. It has 53 bits, so that every JSON parser reads it exactly.
pub type Digest = u64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The application sent its first request on a new connection.
    Connect {
        connection: u64,
        client_id: String,
        #[serde(default)]
        library: Option<Library>,
        /// Counted from 0.
        #[serde(default)]
        instance: usize,
    },
    /// A produced batch, recorded when its outcome became known.
    Produce(ProducedBatch),
    /// The application fetched the records at offsets `from..to` of a partition.
    Fetch {
        #[serde(default)]
        connection: u64,
        partition: TopicPartition,
        from: i64,
        to: i64,
        read_committed: bool,
    },
    /// The application looked up a partition's latest offset with ListOffsets.
    LatestOffset {
        #[serde(default)]
        connection: u64,
        partition: TopicPartition,
        offset: i64,
    },
    /// An offset commit that the coordinator did not reject.
    Commit {
        #[serde(default)]
        connection: u64,
        group: String,
        partition: TopicPartition,
        offset: i64,
        transactional: bool,
    },
    /// The application ended a transaction. `committed` is true if the coordinator acknowledged a
    /// commit, and `aborted` if the application asked for an abort.
    EndTransaction {
        #[serde(default)]
        connection: u64,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
        #[serde(default)]
        aborted: bool,
    },
    /// A consumer asked to join a group, with a subscription to these topics.
    Join {
        connection: u64,
        group: String,
        topics: Vec<String>,
        /// `None` in the group protocols in which the broker sets it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session_timeout_ms: Option<u32>,
    },
    /// The coordinator confirmed that a consumer is a member of a group.
    Heartbeat { connection: u64, group: String },
    /// A consumer asked to leave a group.
    Leave { connection: u64, group: String },
    /// The lab produced a test record to the application's input topic.
    Input {
        partition: TopicPartition,
        offset: i64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sent_us: Option<u64>,
    },
    /// A ShareFetch or ShareAcknowledge request, recorded when its outcome became known.
    Share(Box<ShareExchange>),
    /// A share session has ended, at `alive_us` at the earliest.
    ShareSessionEnd { connection: u64, session: u64, alive_us: u64 },
    /// The state of a share group, read after the application under test had stopped.
    ShareGroup(ReadBackShareGroup),
    /// The lab observed a new leader epoch for a partition, with `broker` as the leader.
    Leader {
        partition: TopicPartition,
        broker: i32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        epoch: Option<i32>,
        /// Whether a fault kept the application from reaching that broker.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        unreachable: bool,
    },
    /// A fault began or ended.
    Fault { what: String },
    /// The lab started an instance of the application.
    Start {
        #[serde(default)]
        instance: usize,
    },
    /// The lab killed or stopped an instance, or it has exited by itself.
    Stop {
        #[serde(default)]
        instance: usize,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        exited: bool,
    },
    /// All faults have ended, and the cluster is healthy.
    Recovered,
    /// The lab stopped waiting for the application to resume.
    Deadline,
    /// The contents of a partition, read after the application under test had stopped.
    Log(ReadBackLog),
    /// The run cannot be fully checked, for example because a consumer group bypassed the recording
    /// proxy.
    Incomplete { reason: String },
    /// Marks the end of the recording.
    End,
}

/// One attempt to produce a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProducedBatch {
    pub connection: u64,
    pub broker: i32,
    pub sent_us: u64,
    pub partition: TopicPartition,
    pub acks: i16,
    /// The producer ID, epoch and base sequence of an idempotent producer.
    pub producer: Option<ProducerSequence>,
    pub transactional: bool,
    /// The digest and timestamp of each record.
    pub records: Vec<(Digest, i64)>,
    /// The Produce response's error code. `None` if the application received no response.
    pub error_code: Option<i16>,
    /// The base offset, if the batch was acknowledged.
    pub offset: Option<i64>,
}

/// What one request of a share session did in one partition. Ranges have an exclusive end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShareExchange {
    pub connection: u64,
    pub broker: i32,
    pub session: u64,
    pub group: String,
    pub partition: TopicPartition,
    pub sent_us: u64,
    pub acknowledged: Vec<(i64, i64, AcknowledgeType)>,
    /// The error code for the acknowledgements. `None` if the application received none.
    pub error_code: Option<i16>,
    /// The delivered records, with their delivery counts.
    pub delivered: Vec<(i64, i64, i16)>,
    /// Whether the request may have acquired records, but no response reached the application.
    pub is_lost: bool,
}

impl ShareExchange {
    /// The offset after the last delivered record.
    pub(crate) fn delivered_to(&self) -> Option<i64> {
        self.delivered.iter().map(|it| it.1).max()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadBackShareGroup {
    pub group: String,
    pub delivery_limit: i16,
    pub lock_duration_ms: u64,
    pub read_committed: bool,
    /// The start offset and the lag in each partition.
    pub positions: Vec<(TopicPartition, i64, i64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadBackLog {
    pub partition: TopicPartition,
    pub start: i64,
    pub end: i64,
    pub compacted: bool,
    /// The partition's records in offset order, without transaction markers.
    pub records: Vec<StoredRecord>,
    /// The offsets of the records that contain [tokens](crate::token), each with the index of an
    /// input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<(i64, u32)>,
    /// The base offset and the numbering of each batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub batches: Vec<(i64, Option<ProducerSequence>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredRecord {
    pub offset: i64,
    pub digest: Digest,
    pub key: Digest,
    pub state: TransactionState,
}

/// A non-transactional record counts as committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TransactionState {
    Committed,
    Aborted,
    Open,
}

impl ReadBackLog {
    pub(crate) fn record_at(&self, offset: i64) -> Option<&StoredRecord> {
        let index = self.records.binary_search_by_key(&offset, |it| it.offset);
        Some(&self.records[index.ok()?])
    }

    /// `None` for a record that no idempotent producer has sent.
    pub fn sequence_at(&self, offset: i64) -> Option<ProducerSequence> {
        let index = self.batches.partition_point(|it| it.0 <= offset).checked_sub(1)?;
        let (base, (id, epoch, sequence)) = (self.batches[index].0, self.batches[index].1?);
        Some((id, epoch, sequence.wrapping_add(offset.wrapping_sub(base) as i32)))
    }

    pub(crate) fn tokens_at(&self, offset: i64) -> impl Iterator<Item = u32> {
        let later = &self.tokens[self.tokens.partition_point(|it| it.0 < offset)..];
        later.iter().take_while(move |it| it.0 == offset).map(|it| it.1)
    }

    pub(crate) fn committed(&self) -> impl Iterator<Item = &StoredRecord> {
        self.records.iter().filter(|it| it.state == TransactionState::Committed)
    }
}

impl Event {
    /// The partition of an event that happened on one.
    pub(crate) fn partition(&self) -> Option<&TopicPartition> {
        match self {
            Self::Produce(ProducedBatch { partition, .. })
            | Self::Fetch { partition, .. }
            | Self::LatestOffset { partition, .. }
            | Self::Commit { partition, .. }
            | Self::Input { partition, .. }
            | Self::Leader { partition, .. } => Some(partition),
            Self::Share(it) => Some(&it.partition),
            _ => None,
        }
    }

    /// The partition from which the application has received records, and the offset after them.
    pub(crate) fn received(&self) -> Option<(&TopicPartition, i64)> {
        match self {
            Self::Fetch { partition, to, .. } => Some((partition, *to)),
            Self::Share(it) => Some((&it.partition, it.delivered_to()?)),
            _ => None,
        }
    }

    /// The connection of an event that a request of the application caused.
    pub(crate) fn connection(&self) -> Option<u64> {
        match self {
            Self::Produce(ProducedBatch { connection, .. })
            | Self::Connect { connection, .. }
            | Self::Fetch { connection, .. }
            | Self::LatestOffset { connection, .. }
            | Self::Commit { connection, .. }
            | Self::EndTransaction { connection, .. }
            | Self::Join { connection, .. }
            | Self::Heartbeat { connection, .. }
            | Self::ShareSessionEnd { connection, .. }
            | Self::Leave { connection, .. } => Some(*connection),
            Self::Share(it) => Some(it.connection),
            _ => None,
        }
    }

    /// The size of the recorded event in memory, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<TimedEvent>()
            + match self {
                Self::Produce(it) => it.partition.0.len() + size_of_val(&*it.records),
                Self::Log(it) => {
                    let extra = size_of_val(&*it.tokens) + size_of_val(&*it.batches);
                    it.partition.0.len() + size_of_val(&*it.records) + extra
                }
                Self::Share(it) => {
                    let ranges = size_of_val(&*it.acknowledged) + size_of_val(&*it.delivered);
                    size_of::<ShareExchange>() + it.group.len() + it.partition.0.len() + ranges
                }
                Self::ShareGroup(it) => it.group.len() + size_of_val(&*it.positions),
                Self::Commit { group, partition, .. } => group.len() + partition.0.len(),
                Self::Fetch { partition, .. }
                | Self::LatestOffset { partition, .. }
                | Self::Input { partition, .. }
                | Self::Leader { partition, .. } => partition.0.len(),
                Self::Connect { client_id: text, .. }
                | Self::Heartbeat { group: text, .. }
                | Self::Leave { group: text, .. }
                | Self::Fault { what: text }
                | Self::Incomplete { reason: text } => text.len(),
                Self::Join { group, topics, .. } => {
                    group.len()
                        + size_of_val(&**topics)
                        + topics.iter().map(String::len).sum::<usize>()
                }
                Self::EndTransaction { .. }
                | Self::ShareSessionEnd { .. }
                | Self::Start { .. }
                | Self::Stop { .. }
                | Self::Recovered
                | Self::Deadline
                | Self::End => 0,
            }
    }
}

/// Hashes a record's key, value and headers. Omits the timestamp, which a broker may replace.
pub(crate) fn record_digest(record: &Record) -> Digest {
    digest((&record.key, &record.value, &record.headers))
}

pub(crate) fn digest(content: impl Hash) -> Digest {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish() >> 11
}

/// The maximum size of a request, a response or an uncompressed batch. Matches the default of
/// Kafka's `socket.request.max.bytes`.
pub(crate) const MESSAGE_BYTES_MAX: usize = 100 << 20;
