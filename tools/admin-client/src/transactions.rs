//! Lists, describes and aborts transactions, through their coordinators and partition leaders
//! (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use kafka::ErrorCode;
use kafka::messages::describe_producers::TopicRequest;
use kafka::messages::describe_transactions::TransactionState;
use kafka::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use serde::Serialize;

use crate::internal_topics::TRANSACTION_STATE_TOPIC;
use crate::outcomes::{require_count, require_each};
use crate::routing::{fail_if_retriable, known_leader};
use crate::{Client, Destination, PartitionName, RoutedResponse, check_error_code};

/// The maximum number of transactional IDs in one DescribeTransactions request.
const DESCRIBED_MAX: usize = 1_000;

/// A transactional id and its latest transaction.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    pub transactional_id: String,
    /// The transaction state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    pub coordinator: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// When the transaction in progress began, if there is one.
    pub start_time_ms: Option<i64>,
    /// The partitions of the transaction in progress, as `TOPIC-PARTITION`.
    pub partitions: Vec<String>,
}

impl Transaction {
    fn new(coordinator: i32, it: &TransactionState) -> Self {
        let is_in_progress =
            it.transaction_state == "Ongoing" || it.transaction_state.starts_with("Prepare");
        let topics = it.topics.iter().filter(|_| is_in_progress);
        let partitions: BTreeSet<_> =
            topics.flat_map(|it| it.partitions.iter().map(|index| (&*it.topic, *index))).collect();
        Self {
            transactional_id: it.transactional_id.to_string(),
            state: it.transaction_state.to_string(),
            coordinator,
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            timeout_ms: it.transaction_timeout_ms,
            start_time_ms: Some(it.transaction_start_time_ms)
                .filter(|ms| is_in_progress && *ms >= 0),
            partitions: partitions
                .iter()
                .map(|(topic, index)| format!("{topic}-{index}"))
                .collect(),
        }
    }
}

/// A transaction that has records but no marker in a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct OpenTransaction {
    pub topic: String,
    pub partition: i32,
    pub start_offset: i64,
    pub leader: i32,
    pub producer_id: i64,
    pub producer_epoch: i32,
    pub coordinator_epoch: i32,
    pub last_timestamp_ms: i64,
}

impl Client {
    /// The transactional ids in these states and with these producer ids. An empty filter matches
    /// all.
    pub async fn list_transactions(
        &mut self,
        states: &[String],
        producer_ids: Vec<i64>,
    ) -> Result<Vec<Transaction>> {
        let request = ListTransactionsRequest {
            state_filters: states.iter().map(|it| it.as_str().into()).collect(),
            producer_id_filters: producer_ids,
            ..Default::default()
        };
        let mut wait = self.wait_policy.start();
        loop {
            match self.try_list_transactions(&request).await {
                Ok(transactions) => return Ok(transactions),
                Err(error) => self.back_off_if_retriable(&mut wait, error).await?,
            }
        }
    }

    async fn try_list_transactions(
        &mut self,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<Transaction>> {
        let unavailable = || "a transaction coordinator is unavailable".to_owned();
        let coordinators = self.leaders_and_epochs(TRANSACTION_STATE_TOPIC).await?;
        let mut all = BTreeMap::new();
        for broker in Vec::from_iter(self.broker_ids()) {
            let what = format!("cannot list the transactions of broker {broker}");
            let listed = self.call_broker(broker, request).await?;
            fail_if_retriable(listed.error_code, unavailable)?;
            check_error_code(&what, listed.error_code, None)?;
            for chunk in listed.transaction_states.chunks(DESCRIBED_MAX) {
                let transactional_ids =
                    chunk.iter().map(|it| it.transactional_id.clone()).collect();
                let request = DescribeTransactionsRequest { transactional_ids };
                let described = self.call_broker(broker, &request).await?.transaction_states;
                require_count(&what, chunk.len(), described.len())?;
                for it in described {
                    if it.error_code == ErrorCode::TransactionalIdNotFound.code() {
                        continue;
                    }
                    fail_if_retriable(it.error_code, unavailable)?;
                    check_error_code(&what, it.error_code, None)?;
                    all.insert(it.transactional_id.to_string(), Transaction::new(broker, &it));
                }
            }
        }
        self.check_coordinators_unchanged(TRANSACTION_STATE_TOPIC, &coordinators).await?;
        // Filter again: a state may change between ListTransactions and DescribeTransactions.
        let states = &request.state_filters;
        all.retain(|_, it| states.is_empty() || states.iter().any(|state| **state == *it.state));
        Ok(all.into_values().collect())
    }

    pub async fn describe_transaction(&mut self, id: &str) -> Result<Transaction> {
        let unknown = format!(
            "transactional id '{}' does not exist; run `janus transactions list`",
            id.escape_debug()
        );
        // Check that `__transaction_state` exists, because FindCoordinator would create it.
        let metadata = self.metadata(Some(&[TRANSACTION_STATE_TOPIC.to_owned()])).await?;
        if metadata
            .topics
            .iter()
            .any(|it| it.error_code == ErrorCode::UnknownTopicOrPartition.code())
        {
            bail!(unknown);
        }
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let RoutedResponse { broker: coordinator, response, .. } = self
            .call_with_retries(Destination::TransactionCoordinator(id), &request, |it| {
                it.transaction_states.first().map_or(0, |it| it.error_code)
            })
            .await?;
        let found = response.transaction_states.first();
        let found = found
            .filter(|it| it.error_code != ErrorCode::TransactionalIdNotFound.code())
            .context(unknown)?;
        check_error_code(
            format!("cannot describe '{}'", id.escape_debug()),
            found.error_code,
            None,
        )?;
        Ok(Transaction::new(coordinator, found))
    }

    /// Fences the transaction's producer with InitProducerId, as a new producer instance would.
    /// Returns when the transaction has ended.
    pub async fn fence_producer(&mut self, transaction: &Transaction) -> Result<()> {
        let id = transaction.transactional_id.as_str();
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: transaction.timeout_ms,
            ..Default::default()
        };
        let RoutedResponse { response, .. } = self
            .call_with_retries(Destination::TransactionCoordinator(id), &request, |it| {
                it.error_code
            })
            .await?;
        check_error_code(format!("cannot fence '{}'", id.escape_debug()), response.error_code, None)
    }

    /// The open transactions of one partition, or of all.
    pub async fn open_transactions(
        &mut self,
        only: Option<&PartitionName>,
    ) -> Result<BTreeSet<OpenTransaction>> {
        let mut wait = self.wait_policy.start();
        loop {
            match self.try_open_transactions(only).await {
                Ok(open) => return Ok(open),
                Err(error) => self.back_off_if_retriable(&mut wait, error).await?,
            }
        }
    }

    async fn try_open_transactions(
        &mut self,
        only: Option<&PartitionName>,
    ) -> Result<BTreeSet<OpenTransaction>> {
        let metadata = self.complete_metadata(only.map(|it| std::slice::from_ref(&it.0))).await?;
        let mut by_leader: BTreeMap<i32, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            check_error_code(format!("cannot describe topic '{name}'"), topic.error_code, None)?;
            for it in topic
                .partitions
                .iter()
                .filter(|it| only.is_none_or(|only| only.1 == it.partition_index))
            {
                by_leader
                    .entry(known_leader(name, it.partition_index, it.leader_id)?)
                    .or_default()
                    .entry(name)
                    .or_default()
                    .push(it.partition_index);
            }
        }
        let mut open = BTreeSet::new();
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partition_indexes)| TopicRequest {
                name: name.into(),
                partition_indexes,
            });
            let request = DescribeProducersRequest { topics: topics.collect() };
            let response = self.call_broker(leader, &request).await?;
            let requested = request
                .topics
                .iter()
                .flat_map(|topic| topic.partition_indexes.iter().map(|it| (&*topic.name, *it)));
            let answered = response.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| (&*topic.name, it.partition_index))
            });
            require_each(requested, answered, |(topic, partition)| {
                format!("cannot describe the producers of {topic}-{partition}")
            })?;
            for topic in response.topics {
                for found in &topic.partitions {
                    let what = format!(
                        "cannot describe the producers of {}-{}",
                        topic.name, found.partition_index
                    );
                    fail_if_retriable(found.error_code, || what.clone())?;
                    check_error_code(what, found.error_code, found.error_message.as_deref())?;
                    let producers =
                        found.active_producers.iter().filter(|it| it.current_txn_start_offset >= 0);
                    open.extend(producers.map(|it| OpenTransaction {
                        topic: topic.name.to_string(),
                        partition: found.partition_index,
                        start_offset: it.current_txn_start_offset,
                        leader,
                        producer_id: it.producer_id,
                        producer_epoch: it.producer_epoch,
                        coordinator_epoch: it.coordinator_epoch,
                        last_timestamp_ms: it.last_timestamp,
                    }));
                }
            }
        }
        Ok(open)
    }

    /// Finds hanging transactions: those that are open in a partition, unknown to every
    /// coordinator, and unchanged on a second check.
    pub async fn hanging_transactions(
        &mut self,
        only: Option<&PartitionName>,
    ) -> Result<BTreeSet<OpenTransaction>> {
        let mut suspects = self.open_transactions(only).await?;
        // List the transactions twice, because a single listing can miss those whose coordinator
        // moves before the metadata shows it.
        for _ in 0..2 {
            if suspects.is_empty() {
                break;
            }
            let producer_ids: BTreeSet<i64> = suspects.iter().map(|it| it.producer_id).collect();
            let known = self.list_transactions(&[], producer_ids.into_iter().collect()).await?;
            let known: BTreeSet<(i64, String)> = known
                .into_iter()
                .flat_map(|it| it.partitions.into_iter().map(move |name| (it.producer_id, name)))
                .collect();
            let open = self.open_transactions(only).await?;
            suspects.retain(|it| {
                open.contains(it)
                    && !known.contains(&(it.producer_id, format!("{}-{}", it.topic, it.partition)))
            });
        }
        Ok(suspects)
    }

    /// Aborts a hanging transaction by writing the abort marker directly, bypassing the
    /// coordinator.
    pub async fn abort_hanging(&mut self, it: &OpenTransaction) -> Result<()> {
        let marker = WritableTxnMarker {
            producer_id: it.producer_id,
            producer_epoch: it
                .producer_epoch
                .try_into()
                .context("the producer epoch is invalid")?,
            coordinator_epoch: it.coordinator_epoch.max(0),
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: it.topic.as_str().into(),
                partition_indexes: vec![it.partition],
            }],
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let code = |response: &WriteTxnMarkersResponse| {
            let topics = response.markers.iter().flat_map(|it| &it.topics);
            topics.flat_map(|it| &it.partitions).map(|it| it.error_code).next()
        };
        let leader = Destination::Leader(&it.topic, it.partition);
        let routed = self.call_with_retries(leader, &request, |it| code(it).unwrap_or(0)).await?;
        let code = code(&routed.response).context("the response does not include the partition")?;
        let message = (code == ErrorCode::UnsupportedVersion.code())
            .then_some("transactions are not enabled; see `janus features`");
        check_error_code(
            format!("cannot abort the transaction in {}-{}", it.topic, it.partition),
            code,
            message,
        )
    }
}
