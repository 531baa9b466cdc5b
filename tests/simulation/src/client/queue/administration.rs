//! Configures, resets and describes share groups, and reads their dead letters.

use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};
use lab_history::queue::Reset;
use records::Record;
use tokio::time::sleep;

use crate::client::Client;
use crate::client::reading::decode_batches;
use crate::client::wire::{RequestError, check_error_code, first_entry};
use crate::history::{Partition, Setting, ShareConsumer, Topic};
use crate::judge::now_us;

/// The config resource type of groups in the Kafka protocol.
const GROUP: i8 = 32;
const DEAD_LETTERS: &str = "dlq.all";

impl Client {
    /// Stores the share groups' settings, before the first fault.
    pub async fn prepare_queues(&mut self) {
        let history = self.history.clone();
        for config in history.share_groups() {
            let settings = [
                (config.from_earliest, "share.auto.offset.reset", "earliest"),
                (config.read_committed, "share.isolation.level", "read_committed"),
                (config.has_dead_letters, "errors.deadletterqueue.topic.name", DEAD_LETTERS),
            ];
            for (_, key, value) in settings.into_iter().filter(|it| it.0) {
                let setting = Setting { key: key.into(), value: value.into() };
                self.alter_config((GROUP, &config.group), &config.topic, &setting).await;
            }
            // With every second seed, the letters wait for their topic until the final consumer.
            if config.has_dead_letters && history.seed.is_multiple_of(2) {
                self.create_dead_letter_topic().await;
            }
            // Let every broker receive the settings.
            sleep(Duration::from_millis(200)).await;
        }
    }

    pub(in crate::client) async fn alter_share_group(&mut self, group: &str, setting: &Setting) {
        let history = self.history.clone();
        let Some(config) = history.share_groups().find(|it| it.group == group) else { return };
        if setting.value == "read_uncommitted" {
            let queues = &mut self.evidence.borrow_mut().queues;
            queues.uncommitted_from_us.entry(group.into()).or_insert(now_us());
        }
        self.alter_config((GROUP, group), &config.topic, setting).await;
    }

    async fn create_dead_letter_topic(&mut self) {
        let enable =
            Setting { key: "errors.deadletterqueue.group.enable".into(), value: "true".into() };
        let (name, replicas) = (DEAD_LETTERS.into(), vec![1, 2, 3]);
        self.create(&Topic { name, partitions: 1, replicas, settings: vec![enable] }).await;
    }

    /// Consumes what each share group has left, and reads the dead letters.
    pub async fn drain_queues(&mut self) {
        let history = self.history.clone();
        let has_dead_letters = history.share_groups().any(|it| it.has_dead_letters);
        if has_dead_letters {
            self.create_dead_letter_topic().await;
        }
        for config in history.share_groups() {
            self.consume_queue(&ShareConsumer { hold_ms: 0, max_records: 500, ..config.clone() })
                .await;
        }
        if let Some(topic) = history.share_groups().next().and_then(|it| history.topic(&it.topic)) {
            for index in topic.partitions..self.partition_count(&topic.name) {
                self.reread_from_start(&Partition { topic: topic.name.clone(), index }).await;
            }
        }
        if has_dead_letters {
            self.with_retries("read the dead letters", DEAD_LETTERS, Self::read_dead_letters).await;
        }
    }

    fn partition_count(&self, topic: &str) -> i32 {
        self.metadata.with_image(|image| image.topics.get(topic).map_or(0, |it| it.partitions))
    }

    async fn read_dead_letters(&mut self) -> Result<(), RequestError> {
        let from = Partition { topic: DEAD_LETTERS.into(), index: 0 };
        let (end, mut offset) = (self.latest_offset(&from).await?, 0);
        while offset < end {
            let (topic, leader) = self.wire.leader(&from).await?;
            let data = self.fetch_partition(topic, leader, from.index, offset).await?;
            check_error_code(data.error_code)?;
            let batches = decode_batches(&data.records.unwrap_or_default().to_bytes());
            let (letters, next) = batches.map_err(|it| RequestError::Silence(it.to_string()))?;
            offset = next.ok_or(RequestError::Refused(ErrorCode::OffsetNotAvailable))?;
            let mut evidence = self.evidence.borrow_mut();
            evidence.queues.dead_letters.extend(letters.iter().filter_map(origin_of));
            evidence.reached.add("dead-letter");
        }
        Ok(())
    }

    /// The group's lag in each partition of its topic.
    pub(super) async fn share_lags(
        &mut self,
        config: &ShareConsumer,
    ) -> Result<Vec<i64>, RequestError> {
        let topic = DescribeShareGroupOffsetsRequestTopic {
            topic_name: config.topic.as_str().into(),
            partitions: (0..self.partition_count(&config.topic)).collect(),
        };
        let (group_id, topics) = (config.group.as_str().into(), Some(vec![topic]));
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics }];
        let request = DescribeShareGroupOffsetsRequest { groups };
        let response = self.wire.call_coordinator(&config.group, &request, 1, |it| {
            it.groups.first().map_or(-1, |it| it.error_code)
        });
        let partitions = first_entry(first_entry(response.await?.groups)?.topics)?.partitions;
        partitions.iter().map(|it| check_error_code(it.error_code).map(|()| it.lag)).collect()
    }

    /// Tries once to reset the group's start offset to 0.
    pub(in crate::client) async fn rewind_queue(&mut self, group: &str, of: &Partition) {
        if self.wire.coordinator(group).await.is_err() {
            return;
        }
        let partition =
            AlterShareGroupOffsetsRequestPartition { partition_index: of.index, start_offset: 0 };
        let (topic_name, partitions) = (of.topic.as_str().into(), vec![partition]);
        let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }];
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
        let from_us = now_us();
        let result = self.wire.call_coordinator(group, &request, 0, |it| it.error_code).await;
        let result = result.and_then(|it| {
            check_error_code(first_entry(first_entry(it.responses)?.partitions)?.error_code)
        });
        let answer = result.as_ref().map_or_else(|it| it.to_string(), |()| "confirmed".into());
        self.log_event(format!("resets group {group} in {of}: {answer}"));
        if !matches!(result, Err(RequestError::Refused(ErrorCode::NonEmptyGroup))) {
            let reset =
                Reset { start_offset: 0, from_us, confirmed_us: result.ok().map(|()| now_us()) };
            self.evidence.borrow_mut().queues.entry(group, of.index).resets.push(reset);
        }
    }
}

/// The group, the partition and the offset that a dead letter's headers name.
fn origin_of(letter: &Record) -> Option<(String, i32, i64)> {
    let header = |name: &str| {
        let (_, value) = letter.headers.iter().find(|it| it.0 == format!("__dlq.errors.{name}"))?;
        std::str::from_utf8(value.as_ref()?).ok()
    };
    Some((
        header("group")?.into(),
        header("partition")?.parse().ok()?,
        header("offset")?.parse().ok()?,
    ))
}
