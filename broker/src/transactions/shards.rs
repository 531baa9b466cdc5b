//! Routes requests to the transaction coordinator's shards. A shard holds the state of one
//! `__transaction_state` partition that this broker leads.

use std::sync::Arc;

use kafka::ErrorCode;
use kafka::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use metadata::is_internal_topic;
use tokio::sync::mpsc;
use transaction_state::{
    Config, Coordinator, Filter, Gauges, ListedTransaction, Name, Operation, Partitions,
    ProducerIdAndEpoch, Reply, Request, Response, TransactionMetadata, TransactionProtocol,
};

use super::state_topic::state_partition;
use crate::control::ImagePublisher;
use crate::coordinator::{Runtime, TaskLauncher};
use crate::replica::{LeadershipChange, Partition};
use crate::self_fencing::SelfFencing;

pub struct TransactionCoordinator {
    config: Config,
    images: ImagePublisher,
    self_fencing: SelfFencing,
    runtime: Runtime<Coordinator>,
}

impl TransactionCoordinator {
    pub(super) fn new(
        config: Config,
        images: ImagePublisher,
        self_fencing: SelfFencing,
        damaged: mpsc::Sender<Arc<Partition>>,
        calls: TaskLauncher<Coordinator>,
    ) -> Self {
        let runtime = Runtime::new(config.clone(), images.clone(), damaged, calls);
        Self { config, images, self_fencing, runtime }
    }

    /// Loads or unloads the state of one `__transaction_state` partition (a shard) when its
    /// leadership changes.
    pub fn on_leadership_change(&self, change: LeadershipChange) {
        self.runtime.on_leadership_change(change);
    }

    /// Runs a client's operation, and returns the id and epoch that the producer continues with.
    pub async fn run_producer_operation(
        &self,
        id: &str,
        operation: Operation,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        match self.call(id, Request::Run(id.into(), operation)).await? {
            Response::Producer(producer) => Ok(producer),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Handles AddPartitionsToTxn: adds or verifies either all partitions or none. The results are
    /// in request order. Clients send this request in the classic protocol, and brokers send it
    /// under KIP-890.
    pub async fn add_partitions(
        &self,
        request: AddPartitionsToTxnTransaction,
        protocol: TransactionProtocol,
    ) -> AddPartitionsToTxnResult {
        let image = self.images.load();
        let find = |topic: &str, index: i32| -> Result<(Name, i32), ErrorCode> {
            if protocol == TransactionProtocol::Classic && is_internal_topic(topic) {
                return Err(ErrorCode::TopicAuthorizationFailed);
            }
            let topic = image.topics.get(topic).filter(|it| (0..it.partitions).contains(&index));
            Ok((topic.ok_or(ErrorCode::UnknownTopicOrPartition)?.name.clone(), index))
        };
        let partitions: Result<Partitions, _> = request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| find(&topic.name, *index)))
            .collect();
        let id = &*request.transactional_id;
        let producer =
            ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
        let operation = partitions.map(|partitions| match request.verify_only {
            true => Operation::Verify { producer, partitions },
            false => Operation::Add { producer, partitions, protocol },
        });
        let reply = match operation {
            Err(_) => Err(ErrorCode::OperationNotAttempted),
            Ok(operation) if protocol == TransactionProtocol::Classic => {
                self.run_producer_operation(id, operation).await.map(Response::Producer)
            }
            Ok(operation) => self.call(id, Request::Run(id.into(), operation)).await,
        };
        let code = |topic: &str, index: i32| match (find(topic, index), &reply) {
            (Err(code), _) | (_, &Err(code)) => code,
            (Ok(it), Ok(Response::Missing(missing))) if missing.contains(&it) => {
                ErrorCode::TransactionAbortable
            }
            _ => ErrorCode::None,
        };
        let topic_result = |topic: AddPartitionsToTxnTopic| {
            let results = topic.partitions.iter().map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: code(&topic.name, *index).code(),
            });
            AddPartitionsToTxnTopicResult {
                results_by_partition: results.collect(),
                name: topic.name,
            }
        };
        AddPartitionsToTxnResult {
            transactional_id: request.transactional_id,
            topic_results: request.topics.into_iter().map(topic_result).collect(),
        }
    }

    pub async fn describe(&self, id: &str) -> Result<TransactionMetadata, ErrorCode> {
        match self.call(id, Request::Describe(id.into())).await? {
            Response::Described(metadata) => Ok(metadata),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Lists the transactions that match `filter`. Fails while any `__transaction_state` partition
    /// is loading, because tools would report an omitted transaction as hanging.
    pub async fn list(&self, filter: Filter) -> Result<Vec<ListedTransaction>, ErrorCode> {
        let mut all = Vec::new();
        for reply in self.runtime.call_all(Request::List(filter)).await {
            match reply {
                Ok(Response::Listed(listed)) => all.extend(listed),
                _ => return Err(ErrorCode::CoordinatorLoadInProgress),
            }
        }
        Ok(all)
    }

    /// Returns the gauge metrics of each loaded `__transaction_state` partition.
    pub async fn gauges(&self) -> Vec<Gauges> {
        self.runtime.inspect_loaded_shards(Coordinator::gauges).await
    }

    async fn call(&self, id: &str, request: Request) -> Reply {
        request.validate(&self.config)?;
        let index = state_partition(&self.images.load(), id).map(|it| it.id.partition);
        match self.runtime.call(index.ok_or(ErrorCode::NotCoordinator)?, request).await {
            // These are fatal for the producer, and no write has shown that the state is current.
            Err(
                ErrorCode::InvalidTxnState
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::ProducerFenced,
            ) if self.self_fencing.may_have_been_replaced() => Err(ErrorCode::NotCoordinator),
            reply => reply,
        }
    }
}
