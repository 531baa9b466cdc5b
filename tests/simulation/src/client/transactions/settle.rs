//! The final checks of a run with transactions: none may stay open, and every replica is read with
//! `read_committed`.
//!
//! Hanging transactions are checked first, because to a consumer they look like lost records.

use kafka::messages::describe_producers::TopicRequest;
use kafka::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka::messages::{DescribeProducersRequest, ListTransactionsRequest, WriteTxnMarkersRequest};
use tokio::time::sleep;

use super::OFFSETS_TOPIC;
use crate::client::polling::FetchCursor;
use crate::client::wire::{RequestError, check_error_code};
use crate::client::{Client, PAUSE};
use crate::history::{ClientOperation, Partition, TransactionalProducer};
use crate::judge::{LogId, now};

/// The initial fetch size. It is small, so that fetches start inside transactions and end before
/// their markers.
const FETCH_BYTES: i32 = 700;
const ACTIVE_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

impl Client {
    pub async fn settle_transactions(&mut self) {
        let is_void = self.evidence.borrow().exposure.voids_transactions;
        if is_void || self.evidence.borrow().transactions.all.is_empty() {
            return;
        }
        self.detect_lost_state_topics();
        let (logs, image) =
            (self.evidence.borrow().transactions.written_partitions(), self.metadata.image());
        let states = logs
            .into_iter()
            .filter_map(|log| Some((log, image.partition(image.topic_names.get(&log.0)?, log.1)?)));
        self.retry_or_report_violation("hanging", async |it: &mut Self| {
            it.check_no_active_transactions().await
        })
        .await;
        for (log, state) in states {
            let partition = partition_of(state);
            let Some(end) = self.wait_until_stable(&partition).await else { return };
            let follower_reads = self.history.has_follower_reads();
            for broker in state.isr.iter().filter(|it| follower_reads || state.leader == Some(**it))
            {
                self.read_committed_until(log, &partition, *broker, end).await;
            }
        }
        for state in image.partitions.values().filter(|it| &*it.id.topic == OFFSETS_TOPIC) {
            self.wait_until_stable(&partition_of(state)).await;
        }
        for operation in self.history.clone().operations() {
            if let ClientOperation::Transact(TransactionalProducer {
                id, input: Some(input), ..
            }) = operation
            {
                self.retry_or_report_violation("hanging", async |it: &mut Self| {
                    it.fetch_and_check_stable_offset(id, input).await
                })
                .await;
            }
        }
    }

    /// Records the current id of a coordinator's internal topic, to detect later that it was
    /// recreated.
    pub(super) fn record_internal_topic_id(&self, topic: &'static str) {
        let id = self.topic_id(topic).unwrap_or_default();
        if !id.is_nil() || self.evidence.borrow().metadata_lost {
            self.evidence.borrow_mut().transactions.state_topics.entry(topic).or_insert(id);
        }
        self.detect_lost_state_topics();
    }

    pub(super) fn detect_lost_state_topics(&self) {
        let mut evidence = self.evidence.borrow_mut();
        let forgotten = self.metadata.lost_topics();
        let mut topics = evidence.transactions.state_topics.iter();
        let is_lost = topics.any(|(name, id)| {
            self.topic_id(name).is_some_and(|it| it != *id)
                || *name == OFFSETS_TOPIC && forgotten.contains(id)
        });
        evidence.transactions.state_lost |= is_lost && evidence.metadata_lost;
        evidence.transactions.displaced_topics = self.metadata.lost_topics_with_reused_names();
    }

    async fn check_no_active_transactions(&mut self) -> Result<(), RequestError> {
        let request = ListTransactionsRequest {
            state_filters: ACTIVE_STATES.map(Into::into).into(),
            ..Default::default()
        };
        for broker in 1..=self.history.brokers as i32 {
            let response = self.wire.call(broker, &request, 0).await?;
            check_error_code(response.error_code)?;
            if let Some(it) = response.transaction_states.first() {
                return Err(RequestError::Silence(format!(
                    "{} is in state {}",
                    it.transactional_id, it.transaction_state
                )));
            }
        }
        Ok(())
    }

    /// Returns the end offset once the last stable offset has reached it.
    async fn wait_until_stable(&mut self, partition: &Partition) -> Option<i64> {
        let attempt = async |it: &mut Self| {
            it.wire.invalidate_metadata(&partition.topic);
            let (end, stable) = (
                it.latest_offset(partition).await?,
                it.list_and_record_stable_offset(partition).await?,
            );
            if stable >= end {
                return Ok(end);
            }
            let topic = it.topic_id(&partition.topic).unwrap_or_default();
            if it.evidence.borrow().transactions.may_lack_markers(topic) {
                it.abort_open_transactions(partition).await?;
            }
            Err(RequestError::Silence(format!(
                "the last stable offset of {partition} is {stable} of {end}"
            )))
        };
        self.retry_or_report_violation("hanging", attempt).await
    }

    /// Aborts hanging transactions (open in a partition but unknown to every coordinator), as
    /// `janus transactions abort` does.
    async fn abort_open_transactions(&mut self, partition: &Partition) -> Result<(), RequestError> {
        let (_, leader) = self.wire.leader(partition).await?;
        let (name, partition_indexes) =
            (kafka::Str::from(partition.topic.as_str()), vec![partition.index]);
        let topics =
            vec![TopicRequest { name: name.clone(), partition_indexes: partition_indexes.clone() }];
        let response = self.wire.call(leader, &DescribeProducersRequest { topics }, 0).await?;
        let producers = response
            .topics
            .iter()
            .flat_map(|it| &it.partitions)
            .flat_map(|it| &it.active_producers);
        let topics = vec![WritableTxnMarkerTopic { name, partition_indexes }];
        let markers =
            producers.filter(|it| it.current_txn_start_offset >= 0).map(|it| WritableTxnMarker {
                producer_id: it.producer_id,
                producer_epoch: it.producer_epoch as i16,
                coordinator_epoch: it.coordinator_epoch.max(0),
                topics: topics.clone(),
                ..Default::default()
            });
        self.log_event(format!("janus transactions abort in {partition}"));
        self.wire
            .call(leader, &WriteTxnMarkersRequest { markers: markers.collect() }, 1)
            .await
            .map(drop)
    }

    async fn read_committed_until(
        &mut self,
        log: LogId,
        partition: &Partition,
        broker: i32,
        end: i64,
    ) {
        let mut cursor = FetchCursor::new(log, broker);
        let read = async |it: &mut Self| {
            let mut fetches = 0;
            while cursor.offset < end {
                let offset = cursor.offset;
                cursor.max_bytes = FETCH_BYTES << (fetches / 2).min(10);
                fetches += 1;
                if let Err(failure) = it.fetch_and_record(partition, &mut cursor).await {
                    // Fall back to the current leader: this replica may be corrupt or have been
                    // reassigned.
                    it.wire.invalidate_metadata(&partition.topic);
                    (_, cursor.broker) = it.wire.leader(partition).await?;
                    return Err(failure);
                }
                if cursor.offset == offset {
                    return Err(RequestError::Silence(format!(
                        "broker {broker} serves {partition} up to {offset} of {end}"
                    )));
                }
            }
            Ok(())
        };
        self.retry_or_report_violation("stuck", read).await;
    }

    /// Retries an operation for longer than any transaction timeout. Reports an invariant violation
    /// if it never succeeds.
    async fn retry_or_report_violation<T>(
        &mut self,
        kind: &'static str,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Option<T> {
        let since = now();
        while self.evidence.borrow().violation.is_none() {
            match attempt(self).await {
                Ok(result) => return Some(result),
                Err(failure) if self.evidence.borrow().is_operation_overdue(since) => {
                    self.evidence.borrow_mut().report_violation(
                        kind,
                        "transaction",
                        format!("long after the last fault: {failure}"),
                    );
                }
                Err(_) => sleep(5 * PAUSE).await,
            }
        }
        None
    }
}

fn partition_of(state: &metadata::Partition) -> Partition {
    Partition { topic: state.id.topic.to_string(), index: state.id.partition }
}
