//! The final read: a separate consumer reads whole partitions to establish what the log contains.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};

/// How long to wait for the end offset to advance past the last acknowledged record.
const SHORT_END_TIMEOUT: Duration = Duration::from_secs(10);

/// The offset range to read from one partition.
#[derive(Debug, Clone, Copy)]
pub struct ReadRange {
    /// The first offset to read; None for the beginning of the log.
    pub from: Option<i64>,
    /// One more than the highest acknowledged offset. The partition's end offset must be at least
    /// this value.
    pub expected_end: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOutcome {
    /// Every partition was read to its end.
    Complete,
    /// Some partitions were not read to the end before the timeout.
    Partial {
        /// The partitions that were not read to the end.
        partitions: Vec<i32>,
        /// The client's last error, if it reported one.
        last_error: Option<String>,
    },
}

struct PartitionProgress {
    extent: ReadRange,
    position: i64,
    /// When the consumer reached the end of the partition. Cleared if another record arrives.
    ended: Option<Instant>,
}

impl PartitionProgress {
    fn is_done(&self) -> bool {
        self.ended.is_some_and(|ended| {
            self.position >= self.extent.expected_end || ended.elapsed() >= SHORT_END_TIMEOUT
        })
    }
}

/// Reads the partitions of one topic to their ends. Blocks the calling thread.
pub fn read_topic(
    mut config: ClientConfig,
    topic: &str,
    extents: &BTreeMap<i32, ReadRange>,
    limit: Duration,
    mut on_record: impl FnMut(&BorrowedMessage<'_>),
) -> anyhow::Result<ReadOutcome> {
    let consumer: BaseConsumer = config
        .set("group.id", "janus-final-read")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "earliest")
        .create()
        .context("cannot create a Kafka consumer")?;
    let mut assignment = TopicPartitionList::new();
    let mut readings = BTreeMap::new();
    for (partition, extent) in extents {
        let from = extent.from.map_or(Offset::Beginning, Offset::Offset);
        assignment.add_partition_offset(topic, *partition, from)?;
        let position = extent.from.unwrap_or(0);
        readings.insert(*partition, PartitionProgress { extent: *extent, position, ended: None });
    }
    consumer.assign(&assignment).context("cannot assign partitions")?;

    let deadline = Instant::now() + limit;
    let mut last_error = None;
    while readings.values().any(|reading| !reading.is_done()) && Instant::now() < deadline {
        match consumer.poll(Duration::from_millis(100)) {
            None => {}
            Some(Ok(message)) => {
                if let Some(reading) = readings.get_mut(&message.partition()) {
                    reading.position = message.offset() + 1;
                    reading.ended = None;
                }
                on_record(&message);
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                if let Some(reading) = readings.get_mut(&partition) {
                    reading.ended.get_or_insert_with(Instant::now);
                }
            }
            Some(Err(error)) => last_error = Some(error.to_string()),
        }
    }
    let partitions: Vec<i32> = readings
        .iter()
        .filter(|(_, reading)| reading.ended.is_none())
        .map(|(partition, _)| *partition)
        .collect();
    Ok(if partitions.is_empty() {
        ReadOutcome::Complete
    } else {
        ReadOutcome::Partial { partitions, last_error }
    })
}
