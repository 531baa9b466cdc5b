//! A share consumer's requests to one broker. At random, it accepts, releases, rejects, renews or
//! ignores its records, or drops its connection as if it had crashed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::share_fetch::{ForgottenTopic, PartitionData};
use kafka::messages::{
    ApiVersionsRequest, ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge, share_fetch,
};
use lab_history::queue::{AcknowledgeType, Acknowledgement, Delivery, Exchange};
use lab_history::{OperationOutcome, RequestTimeSpan};
use tokio::time::sleep;

use super::Consumer;
use crate::client::polling::STALENESS_MAX;
use crate::client::reading::decode_batches;
use crate::client::wire::{NetworkClient, RequestError, check_error_code};
use crate::client::{PAUSE, decode_record};
use crate::history::Partition;
use crate::judge::{LAST_READER, LogId, now, now_us};
use crate::kernel::Random;

const MAX_WAIT_MS: i32 = 1_000;
const FINAL_EPOCH: i32 = -1;

/// Sorted ranges of offsets in each partition, with their acknowledgements.
type Acknowledgements = BTreeMap<LogId, Vec<(Range<i64>, AcknowledgeType)>>;

struct Session {
    id: u64,
    epoch: i32,
    partitions: BTreeSet<LogId>,
    /// When the last request that the broker has answered was sent.
    alive_us: u64,
}

pub(super) struct SessionRunner<'a> {
    consumer: &'a Consumer<'a>,
    broker: i32,
    wire: NetworkClient,
    random: Random,
    session: Option<Session>,
    /// What the next request acknowledges.
    pending: Acknowledgements,
}

/// Builds the topics of either request.
macro_rules! topics {
    ($module:ident, $topic:ident, $partition:ident, $acknowledgements:expr) => {{
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for ((topic_id, partition_index), ranges) in $acknowledgements {
            let batches = ranges.iter().map(|(offsets, kind)| $module::AcknowledgementBatch {
                first_offset: offsets.start,
                last_offset: offsets.end - 1,
                acknowledge_types: vec![*kind as i8],
            });
            let (partition_index, acknowledgement_batches) = (*partition_index, batches.collect());
            let partition = $module::$partition { partition_index, acknowledgement_batches };
            topics.entry(*topic_id).or_default().push(partition);
        }
        Vec::from_iter(
            topics
                .into_iter()
                .map(|(topic_id, partitions)| $module::$topic { topic_id, partitions }),
        )
    }};
}

impl<'a> SessionRunner<'a> {
    pub(super) fn new(
        consumer: &'a Consumer,
        broker: i32,
        wire: NetworkClient,
        random: Random,
    ) -> Self {
        Self { consumer, broker, wire, random, session: None, pending: Acknowledgements::new() }
    }

    pub(super) async fn run(mut self) {
        while !self.consumer.is_closing.get() {
            if let Err(failure) = self.consume_once().await {
                self.consumer.log_event(format_args!("broker {}: {failure}", self.broker));
                self.consumer.has_stale_leaders.set(true);
                self.drop_session();
                sleep(PAUSE).await;
            }
        }
        self.close().await;
        self.consumer.open_runners.set(self.consumer.open_runners.get() - 1);
    }

    /// Whether to take an unusual step. The final consumer never does.
    fn one_in(&mut self, count: u64) -> bool {
        self.consumer.number != LAST_READER && self.random.below(count) == 0
    }

    async fn hold(&mut self) {
        sleep(Duration::from_millis(self.random.below(self.consumer.config.hold_ms + 1))).await;
    }

    async fn consume_once(&mut self) -> Result<(), RequestError> {
        let assignment = self.consumer.assignment.borrow().clone();
        let led = assignment.into_iter().filter(|it| it.1 == Some(self.broker));
        let wanted = BTreeSet::from_iter(led.map(|it| it.0));
        if wanted.is_empty() {
            self.close().await;
            sleep(PAUSE).await;
            return Ok(());
        }
        let acquired = self.fetch(wanted).await?;
        if acquired.is_empty() {
            return Ok(());
        }
        self.hold().await;
        if self.one_in(25) {
            self.consumer.log_event(format_args!("drops its connection to broker {}", self.broker));
            self.session.iter_mut().for_each(|it| it.alive_us = now_us());
            self.drop_session();
            return Ok(());
        } else if self.one_in(10) {
            self.choose(&acquired, |_| Some(AcknowledgeType::Renew));
            self.acknowledge(false).await?;
            self.hold().await;
        }
        let one_in = [1, 4, 16][self.random.below(3) as usize];
        self.choose(&acquired, |it| match it.one_in(one_in).then(|| it.random.below(8)) {
            Some(0..4) => Some(AcknowledgeType::Release),
            Some(4) => Some(AcknowledgeType::Reject),
            Some(5) => None,
            _ => Some(AcknowledgeType::Accept),
        });
        if self.one_in(2) {
            self.acknowledge(false).await?;
            self.hold().await;
        }
        Ok(())
    }

    /// Sets the pending acknowledgements. Acquired offsets without a record are gaps.
    fn choose(
        &mut self,
        acquired: &BTreeMap<(LogId, i64), bool>,
        choice: impl Fn(&mut Self) -> Option<AcknowledgeType>,
    ) {
        for (&(log, offset), has_record) in acquired {
            let chosen = choice(self);
            let is_gap = !has_record && chosen != Some(AcknowledgeType::Renew);
            let Some(kind) = is_gap.then_some(AcknowledgeType::Gap).or(chosen) else { continue };
            let ranges = self.pending.entry(log).or_default();
            match ranges.last_mut() {
                Some((last, same)) if last.end == offset && *same == kind => last.end += 1,
                _ => ranges.push((offset..offset + 1, kind)),
            }
        }
    }

    /// Returns the acquired offsets, and whether each has a record.
    async fn fetch(
        &mut self,
        wanted: BTreeSet<LogId>,
    ) -> Result<BTreeMap<(LogId, i64), bool>, RequestError> {
        if self.session.is_none() {
            // Connect first, so that a ShareFetch without a response has at least been sent.
            self.wire.call(self.broker, &ApiVersionsRequest::default(), 0).await?;
        }
        let (consumer, acknowledged) = (self.consumer, std::mem::take(&mut self.pending));
        let session = self.session.get_or_insert_with(|| {
            let queues = &mut consumer.evidence.borrow_mut().queues;
            queues.sessions += 1;
            Session {
                id: queues.sessions,
                epoch: 0,
                partitions: BTreeSet::new(),
                alive_us: now_us(),
            }
        });
        let mut named = acknowledged.clone();
        wanted.difference(&session.partitions).for_each(|it| _ = named.entry(*it).or_default());
        let known = session.partitions.iter().chain(acknowledged.keys());
        let forgotten = known.filter(|it| !wanted.contains(it));
        let request = ShareFetchRequest {
            group_id: Some(consumer.config.group.as_str().into()),
            member_id: Some(consumer.member_id.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: if consumer.number == LAST_READER { 100 } else { MAX_WAIT_MS },
            min_bytes: 1,
            max_bytes: [200, 1 << 20][self.random.below(2) as usize],
            max_records: consumer.config.max_records,
            batch_size: consumer.config.max_records,
            share_acquire_mode: self.random.below(2) as i8,
            is_renew_ack: false,
            topics: topics!(share_fetch, FetchTopic, FetchPartition, &named),
            forgotten_topics_data: Vec::from_iter(
                forgotten.map(|it| ForgottenTopic { topic_id: it.0, partitions: vec![it.1] }),
            ),
        };
        session.partitions.clone_from(&wanted);
        let sent = now();
        let (exchange, response) = self.call(&request, |it| it.error_code).await;
        let partitions = response.map(|response| {
            BTreeMap::from_iter(response.responses.into_iter().flat_map(|topic| {
                topic
                    .partitions
                    .into_iter()
                    .map(move |it| ((topic.topic_id, it.partition_index), it))
            }))
        });
        self.record_acknowledgements(exchange, acknowledged, |log| {
            let found = partitions.as_ref().map_err(Clone::clone)?.get(&log);
            check_error_code(found.map_or(-1, |it| it.acknowledge_error_code))
        });
        let calm_since = consumer.evidence.borrow().calm_since;
        let is_calm =
            calm_since.is_some_and(|it| it <= consumer.began || it + STALENESS_MAX < sent);
        for log in &wanted {
            let mut evidence = consumer.evidence.borrow_mut();
            let queue = evidence.queues.entry(&consumer.config.group, log.1);
            match &partitions {
                Err(RequestError::Silence(_)) => queue.lost_fetches.push(exchange),
                Ok(all) if is_calm && all.get(log).is_none_or(|it| it.error_code == 0) => {
                    queue.undisturbed_fetches.push(exchange);
                }
                _ => {}
            }
        }
        let (mut acquired, mut has_error) = (BTreeMap::new(), false);
        for (log, data) in partitions? {
            if let Err(failure) = check_error_code(data.error_code) {
                consumer.log_event(format_args!(
                    "broker {}, partition {}: {failure}",
                    self.broker, log.1
                ));
                consumer.has_stale_leaders.set(true);
                has_error = true;
            }
            acquired.extend(self.record_deliveries(exchange, log, &data));
        }
        if has_error && acquired.is_empty() {
            sleep(PAUSE).await;
        }
        Ok(acquired)
    }

    fn record_deliveries(
        &self,
        exchange: Exchange,
        log: LogId,
        data: &PartitionData,
    ) -> Vec<((LogId, i64), bool)> {
        let consumer = self.consumer;
        let of = Partition { topic: consumer.config.topic.clone(), index: log.1 };
        let records =
            decode_batches(&data.records.to_bytes()).map(|it| it.0).unwrap_or_else(|error| {
                consumer.evidence.borrow_mut().report_violation(
                    "corrupt",
                    &of,
                    format!("{of}: {error}"),
                );
                Vec::new()
            });
        let mut acquired = Vec::new();
        for range in &data.acquired_records {
            let (first, last, delivery_count) =
                (range.first_offset, range.last_offset, range.delivery_count);
            consumer.log_event(format_args!(
                "broker {} makes delivery {delivery_count} of {of} {first}..={last}",
                self.broker
            ));
            for offset in first..=last {
                let record = records.iter().find(|it| it.offset == offset).and_then(decode_record);
                acquired.push(((log, offset), record.is_some()));
                let Some(record) = record else { continue };
                let mut evidence = consumer.evidence.borrow_mut();
                evidence.record_share_delivery(log, &of, offset, &record);
                let delivery = Delivery { exchange, offsets: offset..offset + 1, delivery_count };
                evidence.queues.entry(&consumer.config.group, log.1).deliveries.push(delivery);
            }
        }
        acquired
    }

    /// Sends the pending acknowledgements in a ShareAcknowledge request.
    async fn acknowledge(&mut self, closes: bool) -> Result<(), RequestError> {
        let (consumer, acknowledged) = (self.consumer, std::mem::take(&mut self.pending));
        let Some(session) = &mut self.session else { return Ok(()) };
        let request = ShareAcknowledgeRequest {
            group_id: Some(consumer.config.group.as_str().into()),
            member_id: Some(consumer.member_id.clone()),
            share_session_epoch: if closes { FINAL_EPOCH } else { session.epoch },
            is_renew_ack: acknowledged.values().flatten().any(|it| it.1 == AcknowledgeType::Renew),
            topics: topics!(
                share_acknowledge,
                AcknowledgeTopic,
                AcknowledgePartition,
                &acknowledged
            ),
        };
        let (exchange, response) = self.call(&request, |it| it.error_code).await;
        self.record_acknowledgements(exchange, acknowledged, |log| {
            let topics = response.as_ref().map_err(Clone::clone)?.responses.iter();
            let mut partitions =
                topics.filter(|it| it.topic_id == log.0).flat_map(|it| &it.partitions);
            check_error_code(
                partitions.find(|it| it.partition_index == log.1).map_or(-1, |it| it.error_code),
            )
        });
        response.map(drop)
    }

    /// Sends a request of the open session.
    async fn call<R: kafka::Request>(
        &mut self,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> (Exchange, Result<R::Response, RequestError>) {
        let Consumer { config, evidence, metadata, .. } = self.consumer;
        let observe = || {
            metadata
                .with_image(|it| evidence.borrow_mut().queues.observe_leaders(&config.topic, it))
        };
        observe();
        let from_us = now_us();
        let response = self.wire.call(self.broker, request, 2).await;
        let response = response.and_then(|it| check_error_code(code(&it)).map(|()| it));
        observe();
        let session = self.session.as_mut().expect("the caller has opened it");
        if response.is_ok() {
            (session.epoch, session.alive_us) = (session.epoch + 1, from_us);
        }
        let span = RequestTimeSpan { from_us, to_us: now_us() };
        (Exchange { session: session.id, broker: self.broker, span }, response)
    }

    fn record_acknowledgements(
        &self,
        exchange: Exchange,
        acknowledged: Acknowledgements,
        result: impl Fn(LogId) -> Result<(), RequestError>,
    ) {
        use ErrorCode::{
            InvalidRecordState, InvalidRequest, InvalidShareSessionEpoch, ShareSessionNotFound,
        };
        for (log, ranges) in acknowledged {
            let result = result(log);
            let outcome = match result.as_ref().map_err(RequestError::code) {
                Ok(()) => OperationOutcome::Ok,
                Err(Some(
                    InvalidRecordState
                    | InvalidRequest
                    | InvalidShareSessionEpoch
                    | ShareSessionNotFound,
                )) => OperationOutcome::Fail,
                Err(_) => OperationOutcome::Info,
            };
            let answer = result.map_or_else(|it| it.to_string(), |()| "confirmed".into());
            self.consumer.log_event(format_args!(
                "broker {}, partition {}: {ranges:?}: {answer}",
                self.broker, log.1
            ));
            let all = ranges.into_iter().map(|(offsets, kind)| Acknowledgement {
                exchange,
                offsets,
                kind,
                outcome,
            });
            let queues = &mut self.consumer.evidence.borrow_mut().queues;
            queues.entry(&self.consumer.config.group, log.1).acknowledgements.extend(all);
        }
    }

    async fn close(&mut self) {
        // If this fails, the end of the connection ends the session.
        self.acknowledge(true).await.ok();
        self.drop_session();
    }

    fn drop_session(&mut self) {
        self.pending.clear();
        if let Some(Session { id, alive_us, .. }) = self.session.take() {
            self.consumer.evidence.borrow_mut().queues.session_ends.insert(id, alive_us);
            self.wire = self.wire.without_connections();
        }
    }
}
