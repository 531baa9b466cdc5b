//! Produces the dead letters of a share partition (KIP-1191). A letter is retried until it is
//! replicated, so a failover can repeat it, but nothing drops it.
//!
//! Only the dead-letter topic's state can make letters wait. If the topic refuses a batch for its
//! content, the next [`Attempt`] is plainer, down to one letter without its record.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use config::setting;
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::{ProduceRequest, ProduceResponse};
use kafka::{Chunks, ErrorCode};
use metadata::control::CreateTopic;
use metadata::deletion_defaults::broker_settings;
use metadata::features::SHARE_VERSION;
use metadata::{
    BrokerId, ClusterImage, Command, ConfigResource, ControlError, TopicPartition, Uuid,
};
use records::{BatchBuilder, BatchError, BatchHeader, Codec, Record, RecordIter};
use share_state::{
    COPY_RECORD, DEAD_LETTER_TOPIC, DeadLetterCause, DeadLetters, DeliveryConfig, Operation,
    Request, SharePartition, UNKNOWN_START,
};

use super::leader::LedPartition;
use super::reading::read_log;
use super::services::{Services, ShareError, group_settings, supports_dead_letters};
use crate::clock::now_ms;
use crate::control::Requester;
use crate::limits::DECOMPRESSED_BYTES;
use crate::peer_channel::BatchedRequest;
use crate::replica::ReplicaError;

const HEADER_PREFIX: &str = "__dlq.errors.";
/// Marks a letter whose record was deleted before it could be copied.
const GONE_HEADER: &str = "__dlq.errors.record.deleted";
/// Marks a letter whose record cannot be copied, or does not fit into the dead-letter topic.
const OMITTED_HEADER: &str = "__dlq.errors.record.omitted";
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The most letters in a batch, and the size at which a batch ends earlier.
const BATCH_LETTERS: usize = 500;
const BATCH_BYTES: usize = 256 << 10;
/// More than a request has beside its batch.
const REQUEST_BYTES: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);

impl BatchedRequest for ProduceRequest {
    type Item = TopicProduceData;
    type Result = ErrorCode;
    const VERSION: i16 = 13;
    const CONNECTIONS: usize = 1;

    /// Each batch gets its own request, because a request may name a partition only once.
    fn from_items(items: Vec<TopicProduceData>) -> Vec<Self> {
        let timeout_ms = TIMEOUT.as_millis() as i32;
        let request = |topic_data| Self { acks: -1, timeout_ms, topic_data, ..Self::default() };
        match items.is_empty() {
            true => vec![request(items)],
            false => items.into_iter().map(|it| request(vec![it])).collect(),
        }
    }

    fn results(response: ProduceResponse) -> Vec<ErrorCode> {
        let partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
        partitions.map(|it| it.error_code.into()).collect()
    }
}

/// Why a group cannot have a dead-letter topic of some name.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterTopicError {
    #[error("{DEAD_LETTER_TOPIC} requires {SHARE_VERSION} 2: run `janus features finalize`")]
    Disabled,
    #[error("{DEAD_LETTER_TOPIC} must not start with two underscores")]
    Internal,
    #[error("{DEAD_LETTER_TOPIC} is not a topic's name: {0}")]
    Illegal(ControlError),
    #[error(
        "the name of the dead-letter topic {0:?} does not start with {1:?}, the brokers' \
         errors.deadletterqueue.topic.name.prefix"
    )]
    WrongPrefix(String, String),
}

pub(super) fn check_topic_name(
    services: &Services,
    name: &str,
) -> Result<(), DeadLetterTopicError> {
    let image = services.image();
    let settings = broker_settings(&services.settings, &image, services.settings.node_id());
    let prefix = settings.get(setting!("errors.deadletterqueue.topic.name.prefix"));
    if !supports_dead_letters(&image) {
        Err(DeadLetterTopicError::Disabled)
    } else if name.starts_with("__") {
        Err(DeadLetterTopicError::Internal)
    } else if !name.starts_with(prefix) {
        Err(DeadLetterTopicError::WrongPrefix(name.into(), prefix.into()))
    } else {
        metadata::control::check_topic_name(name).map_err(DeadLetterTopicError::Illegal)
    }
}

#[derive(Debug, thiserror::Error)]
enum LetterError {
    #[error(transparent)]
    Name(#[from] DeadLetterTopicError),
    #[error("its dead-letter topic {0:?} does not exist")]
    MissingTopic(String),
    #[error("its dead-letter topic {0:?} lacks {TOPIC_ENABLE}=true")]
    NotEnabled(String),
    #[error("cannot produce to {0}: {1}")]
    Produce(TopicPartition, ErrorCode),
    #[error("cannot read the record: {0}")]
    Read(#[from] ReplicaError),
    #[error("cannot copy the record: {0}")]
    Copy(#[from] BatchError),
}

/// The form of the next batch of letters.
struct Attempt {
    /// The most letters. Building the batch lowers it to the number that fit.
    letters: usize,
    /// A compacted topic needs a key in every letter.
    adds_keys: bool,
    omits_record: bool,
}

impl Attempt {
    /// Changes the form if the batch's content has caused `error`, and returns whether it did.
    fn avoid(&mut self, error: &LetterError) -> bool {
        use ErrorCode::{CorruptMessage, InvalidRecord, MessageTooLarge, RecordListTooLarge};
        match error {
            LetterError::Produce(_, InvalidRecord) if !self.adds_keys => self.adds_keys = true,
            LetterError::Copy(_)
            | LetterError::Read(ReplicaError::Corrupt(_))
            | LetterError::Produce(
                _,
                CorruptMessage | InvalidRecord | MessageTooLarge | RecordListTooLarge,
            ) => match self.letters {
                1 => return !std::mem::replace(&mut self.omits_record, true),
                _ => self.letters /= 2,
            },
            _ => return false,
        }
        true
    }
}

struct Destination {
    id: TopicPartition,
    topic_id: Uuid,
    leader: BrokerId,
}

/// Produces the first of `letters`, and archives their records.
pub(super) async fn produce(
    led: &LedPartition,
    state_epoch: i32,
    letters: Vec<DeadLetters>,
) -> Result<(), ShareError> {
    let first_attempt =
        || Attempt { letters: BATCH_LETTERS, adds_keys: false, omits_record: false };
    let mut attempt = first_attempt();
    loop {
        let (config, image) = (led.config(), led.services.image());
        let topic =
            group_settings(&image, &led.key.group_id)(DEAD_LETTER_TOPIC).unwrap_or_default();
        // The operator has given the letters up, or the group would consume them again without end.
        if !config.has_dead_letters || topic == &*led.replica.id.topic {
            led.letters_stall.clear();
            led.update(&config, SharePartition::drop_dead_letters);
            return Ok(());
        }
        match produce_batch(led, &image, topic, &letters, &mut attempt).await {
            Ok(end_offset) => {
                led.letters_stall.clear();
                led.update(&config, |it| it.complete_dead_letters(&letters, end_offset));
                return Ok(());
            }
            Err(error) if attempt.avoid(&error) => {}
            Err(error) => {
                led.check_leadership()?;
                led.letters_stall.back_off(error).await;
                check_not_reset(led, state_epoch).await?;
                // The topic's settings may have changed.
                attempt = first_attempt();
            }
        }
    }
}

/// Without a session, nothing else shows that the group was reset or deleted.
async fn check_not_reset(led: &LedPartition, state_epoch: i32) -> Result<(), ShareError> {
    let request = Request { key: led.key.clone(), operation: Operation::Summary };
    match led.services.state.call(request).await {
        // A coordinator that has been replaced may know only an earlier epoch.
        Ok(it) if it.state_epoch > state_epoch || it.state.start_offset == UNKNOWN_START => {
            Err(ShareError::Reset)
        }
        _ => Ok(()),
    }
}

/// Returns the offset after the last record whose letter was produced.
async fn produce_batch(
    led: &LedPartition,
    image: &ClusterImage,
    topic: &str,
    letters: &[DeadLetters],
    attempt: &mut Attempt,
) -> Result<i64, LetterError> {
    let copies = group_settings(image, &led.key.group_id)(COPY_RECORD);
    let copies = copies.is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let to = destination(led, image, topic).await?;
    let each = letters.iter().flat_map(|it| it.offsets.clone().map(move |offset| (offset, it)));
    let each = Vec::from_iter(each.take(attempt.letters));
    let (mut batch, mut originals) = (BatchBuilder::new(0), Originals::default());
    let (mut end_offset, mut count) = (0, 0);
    for (offset, letter) in each {
        if batch.size_bytes() >= BATCH_BYTES {
            break;
        }
        attempt.letters = count as usize + 1;
        let (original, mark) = match copies {
            false => (None, None),
            true if attempt.omits_record => (None, Some(OMITTED_HEADER)),
            true => match originals.take(led, offset).await? {
                None => (None, Some(GONE_HEADER)),
                found => (found, None),
            },
        };
        let mut record = Record { offset: count, ..build_letter(led, offset, letter, original) };
        record.headers.extend(mark.map(|name| (name.into(), Some("true".into()))));
        if attempt.adds_keys && record.key.is_none() {
            record.key = Some(format!("{}:{}:{offset}", led.key.group_id, led.replica.id).into());
            // Without a value, it would be a tombstone.
            record.value.get_or_insert_default();
        }
        batch.push(&record);
        (end_offset, count) = (offset + 1, count + 1);
    }
    // A record that fit into its topic only compressed must also fit into this one.
    batch.compression = originals.codec.unwrap_or(Codec::None);
    let batch = batch.build()?;
    // The leader would close the connection, which says nothing about the cause.
    let bytes_max = led.services.settings.get(setting!("socket.request.max.bytes"));
    if i32::try_from(batch.len() + REQUEST_BYTES).is_ok_and(|it| it > bytes_max) {
        return Err(LetterError::Produce(to.id, ErrorCode::MessageTooLarge));
    }
    let records = Some(Chunks::from_iter([batch]));
    let partition_data = vec![PartitionProduceData { index: to.id.partition, records }];
    let item = TopicProduceData { topic_id: to.topic_id, partition_data, ..Default::default() };
    let produced = led.services.producer.call(to.leader, slice::from_ref(&to.id), item).await;
    match produced.unwrap_or(ErrorCode::NetworkException) {
        ErrorCode::None => led.services.counters.dead_letters.add(count.unsigned_abs()),
        error => return Err(LetterError::Produce(to.id, error)),
    }
    Ok(end_offset)
}

async fn destination(
    led: &LedPartition,
    image: &ClusterImage,
    name: &str,
) -> Result<Destination, LetterError> {
    let services = &led.services;
    let settings = broker_settings(&services.settings, image, services.settings.node_id());
    check_topic_name(services, name)?;
    let Some(topic) = image.topics.get(name) else {
        if settings.get(setting!("errors.deadletterqueue.auto.create.topics.enable")) {
            let controller = &services.membership.controller;
            // If this fails, the next attempt finds the topic missing again.
            controller.submit_one(creation_command(name), &Requester::broker(), TIMEOUT).await.ok();
        }
        return Err(LetterError::MissingTopic(name.into()));
    };
    let configs = image.configs.get(&ConfigResource::Topic(topic.name.clone()));
    let enabled = configs.and_then(|it| it.get(TOPIC_ENABLE));
    if !enabled.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
        return Err(LetterError::NotEnabled(name.into()));
    }
    let id = TopicPartition::new(topic.name.clone(), led.key.partition % topic.partitions);
    match image.partitions.get(&id).and_then(|it| it.leader) {
        Some(leader) => Ok(Destination { id, topic_id: topic.id, leader }),
        None => Err(LetterError::Produce(id, ErrorCode::LeaderNotAvailable)),
    }
}

fn creation_command(name: &str) -> Command {
    Command::CreateTopic(CreateTopic {
        name: name.into(),
        id: Uuid::new_v4(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: [(TOPIC_ENABLE.to_owned(), "true".to_owned())].into(),
        validate_only: false,
    })
}

fn build_letter(
    led: &LedPartition,
    offset: i64,
    letter: &DeadLetters,
    original: Option<Record>,
) -> Record {
    let (key, value, mut headers) =
        original.map(|it| (it.key, it.value, it.headers)).unwrap_or_default();
    headers.retain(|(name, _)| !name.starts_with(HEADER_PREFIX.as_bytes()));
    let message = match letter.cause {
        DeadLetterCause::Rejected => "Offset rejected by client.",
        DeadLetterCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    let context = [
        ("topic", led.replica.id.topic.to_string()),
        ("partition", led.key.partition.to_string()),
        ("offset", offset.to_string()),
        ("group", led.key.group_id.to_string()),
        ("delivery.count", letter.delivery_count.to_string()),
        ("message", message.to_owned()),
    ];
    headers.extend(
        context.map(|(name, it)| (format!("{HEADER_PREFIX}{name}").into(), Some(Bytes::from(it)))),
    );
    Record { offset, timestamp: now_ms(), key, value, headers }
}

/// The remaining records of the batch that was last read.
#[derive(Default)]
struct Originals {
    records: BTreeMap<i64, Record>,
    end_offset: i64,
    /// The codec of the last compressed batch.
    codec: Option<Codec>,
}

impl Originals {
    /// The record at an offset above the previous one. `None` if the log no longer has it.
    async fn take(
        &mut self,
        led: &LedPartition,
        offset: i64,
    ) -> Result<Option<Record>, LetterError> {
        if offset >= self.end_offset {
            let config = DeliveryConfig { read_committed: false, ..led.config() };
            led.replica.download_if_tiered(offset).await;
            let leader_epoch = led.check_leadership()?;
            let (read, batches) = match read_log(led, leader_epoch, offset, 1, true, &config).await
            {
                Err(ReplicaError::OffsetOutOfRange) => return Ok(None),
                read => read?,
            };
            // A new leader's high watermark may still be below the offset.
            let (found, batch) = read
                .batches
                .first()
                .zip(batches.first())
                .ok_or(ReplicaError::OffsetNotAvailable)?;
            let codec = BatchHeader::parse(batch)?.codec()?;
            self.codec = Some(codec).filter(|it| *it != Codec::None).or(self.codec);
            let records = RecordIter::new(batch, DECOMPRESSED_BYTES)?;
            self.records =
                records.map(|it| it.map(|it| (it.offset, it))).collect::<Result<_, _>>()?;
            self.end_offset = found.offsets.end;
        }
        Ok(self.records.remove(&offset))
    }
}
