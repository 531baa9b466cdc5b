//! Deletes the oldest records of partitions with DeleteRecords.
//!
//! Needs only the partition leaders and no coordinator, so it works while all disks are full.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use kafka::ErrorCode;
use kafka::messages::DeleteRecordsRequest;
use kafka::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};

use crate::routing::{RetriableError, fail_if_retriable, known_leader};
use crate::{Client, EARLIEST, Isolation, check_error_code};

/// The DeleteRecords offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// How long a leader waits for its followers, after it has deleted the records itself.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition whose leader has deleted the records.
#[derive(Clone, Copy, Debug)]
pub struct RecordDeletion {
    pub log_start_offset: i64,
    /// Whether all live replicas have confirmed the log start offset.
    pub is_replicated: bool,
}

/// The low watermark in a leader's response, or `None` if a follower has not reached it in time.
type LowWatermark = Option<i64>;

impl Client {
    /// Deletes the records below the offset `before`, or below the high watermark if `None`, in one
    /// partition or in all. Follows leaders that move. A partition that fails does not stop the
    /// others, so each has its own result.
    pub async fn delete_records(
        &mut self,
        topic: &str,
        partition: Option<i32>,
        before: Option<i64>,
    ) -> Result<BTreeMap<i32, Result<RecordDeletion>>> {
        let mut pending = self.partition_leaders(topic).await?;
        if let Some(wanted) = partition {
            if !pending.contains_key(&wanted) {
                bail!(
                    "topic '{topic}' has no partition {wanted}; run `janus topics describe {topic}` \
                     to list its partitions"
                );
            }
            pending.retain(|index, _| *index == wanted);
        }
        let offset = before.unwrap_or(HIGH_WATERMARK);
        let mut answers = BTreeMap::new();
        if let Err(error) = self.delete_pending(topic, offset, &mut pending, &mut answers).await {
            for index in pending.into_keys() {
                let error = anyhow!("cannot confirm the deletion in {topic}-{index}: {error:#}");
                answers.insert(index, Err(error));
            }
        }
        let mut results = BTreeMap::new();
        for (index, answer) in answers {
            let result = match answer {
                Ok(Some(log_start_offset)) => {
                    Ok(RecordDeletion { log_start_offset, is_replicated: true })
                }
                Ok(None) => self
                    .log_start_offset(topic, index)
                    .await
                    .map(|log_start_offset| RecordDeletion {
                        log_start_offset,
                        is_replicated: false,
                    })
                    .with_context(|| format!("cannot confirm the deletion in {topic}-{index}")),
                Err(error) => Err(error),
            };
            results.insert(index, result);
        }
        Ok(results)
    }

    /// Asks the leaders in `pending` until each partition has moved to `answers`.
    async fn delete_pending(
        &mut self,
        topic: &str,
        offset: i64,
        pending: &mut BTreeMap<i32, i32>,
        answers: &mut BTreeMap<i32, Result<LowWatermark>>,
    ) -> Result<()> {
        let mut wait = self.wait_policy.start();
        let timeout = FOLLOWER_TIMEOUT.min(self.wait_policy.call_timeout() / 2);
        loop {
            let mut obstacle = None;
            let mut by_leader: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
            for (&partition_index, &leader) in pending.iter() {
                let wanted = DeleteRecordsPartition { partition_index, offset };
                match known_leader(topic, partition_index, leader) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(wanted),
                    Err(error) => obstacle = Some(error),
                }
            }
            for (leader, partitions) in by_leader {
                let request = DeleteRecordsRequest {
                    topics: vec![DeleteRecordsTopic { name: topic.into(), partitions }],
                    timeout_ms: timeout.as_millis() as i32,
                };
                let response = match self.call_broker(leader, &request).await {
                    Ok(response) => response,
                    Err(error) => {
                        obstacle = Some(error);
                        continue;
                    }
                };
                for result in response.topics.iter().flat_map(|it| &it.partitions) {
                    let index = result.partition_index;
                    match low_watermark_or_error(
                        topic,
                        index,
                        offset,
                        result.error_code,
                        result.low_watermark,
                    ) {
                        Err(error) if error.is::<RetriableError>() => obstacle = Some(error),
                        answer => {
                            if pending.remove(&index).is_some() {
                                answers.insert(index, answer);
                                wait.record_progress();
                            }
                        }
                    }
                }
            }
            if pending.is_empty() {
                return Ok(());
            }
            let error = obstacle.context("the response does not include the partition")?;
            self.back_off_if_retriable(&mut wait, error).await?;
            let current = self.partition_leaders(topic).await?;
            for (index, leader) in pending.iter_mut() {
                *leader = current.get(index).copied().unwrap_or(-1);
            }
        }
    }

    /// The leader of each partition of a topic; negative if it has none.
    async fn partition_leaders(&mut self, name: &str) -> Result<BTreeMap<i32, i32>> {
        let metadata = self.metadata(Some(&[name.to_owned()])).await?;
        let topic = metadata.topics.first().context("the response does not include the topic")?;
        check_error_code(
            format!("cannot delete records of topic '{name}'"),
            topic.error_code,
            None,
        )?;
        Ok(topic.partitions.iter().map(|it| (it.partition_index, it.leader_id)).collect())
    }

    async fn log_start_offset(&mut self, topic: &str, partition: i32) -> Result<i64> {
        let mut metadata = self.metadata(Some(&[topic.to_owned()])).await?;
        for found in &mut metadata.topics {
            found.partitions.retain(|it| it.partition_index == partition);
        }
        let offsets =
            self.wait_for_all_offsets(&metadata, EARLIEST, Isolation::Uncommitted).await?;
        offsets.into_values().next().context("the partition no longer exists")
    }
}

/// Interprets a leader's result for one partition. Fails with [`RetriableError`] if a retry can help.
fn low_watermark_or_error(
    topic: &str,
    partition: i32,
    offset: i64,
    code: i16,
    low_watermark: i64,
) -> Result<LowWatermark> {
    let what = format!("cannot delete records of {topic}-{partition}");
    fail_if_retriable(code, || format!("the leader of {topic}-{partition} is changing"))?;
    match ErrorCode::from(code) {
        ErrorCode::RequestTimedOut => Ok(None),
        error @ ErrorCode::OffsetOutOfRange if offset != HIGH_WATERMARK => bail!(
            "{what}: offset {offset} is above the high watermark ({error}); specify a lower \
             offset, or use --all"
        ),
        error @ ErrorCode::PolicyViolation => bail!(
            "{what}: the topic's cleanup.policy does not include delete ({error}); to allow it, and \
             retention too, run `janus topics alter {topic} --config cleanup.policy=compact,delete`"
        ),
        error @ ErrorCode::InvalidTopicException => bail!(
            "{what}: the topic is internal, and only the brokers delete its records ({error}); \
             choose another topic"
        ),
        error @ ErrorCode::KafkaStorageError => bail!(RetriableError(format!(
            "the leader of {topic}-{partition} cannot use its log directory ({error}); run `janus \
             status` for details"
        ))),
        _ => check_error_code(what, code, None).map(|()| Some(low_watermark)),
    }
}
