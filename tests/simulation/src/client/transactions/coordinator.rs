//! Single requests to the transaction coordinator.

use kafka::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use kafka::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest,
};
use kafka::{ErrorCode, Request};

use super::{EpochState, Producer, TRANSACTION_TOPIC, TransactionEnd};
use crate::client::wire::{RequestError, check_error_code};
use crate::history::Partition;

const TRANSACTION_KEY: i8 = 1;

impl Producer<'_> {
    pub(super) async fn init_producer_id(
        &mut self,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<(), RequestError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.config.id.as_str().into()),
            transaction_timeout_ms: self.config.timeout_ms as i32,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let version = if self.is_classic() { 4 } else { 5 };
        let response =
            self.call_transaction_coordinator(&request, version, |it| it.error_code).await?;
        self.client.record_internal_topic_id(TRANSACTION_TOPIC);
        let (id, epoch) = (response.producer_id, response.producer_epoch);
        let is_known = self.client.evidence.borrow().transactions.producer_ids.get(&id)
            == Some(&self.config.id);
        if !is_known {
            // Treat a duplicate producer id as fatal: the coordinator has persisted it, so a retry
            // cannot help.
            self.client
                .record_unique_producer_id(id)
                .map_err(|_| RequestError::Refused(ErrorCode::InvalidProducerIdMapping))?;
            self.client
                .evidence
                .borrow_mut()
                .transactions
                .producer_ids
                .insert(id, self.config.id.clone());
        }
        self.client.log_event(format!(
            "transactional id {} has producer id {id} and epoch {epoch}",
            self.config.id
        ));
        self.begin_epoch(id, epoch);
        Ok(())
    }

    pub(super) async fn add_partition(
        &mut self,
        partition: &Partition,
    ) -> Result<(), RequestError> {
        let topic = AddPartitionsToTxnTopic {
            name: partition.topic.as_str().into(),
            partitions: vec![partition.index],
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.config.id.as_str().into(),
            v3_and_below_producer_id: self.session.id,
            v3_and_below_producer_epoch: self.session.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let response = self.call_transaction_coordinator(&request, 3, |response| {
            let mut results = response
                .results_by_topic_v3_and_below
                .iter()
                .flat_map(|it| &it.results_by_partition);
            results.next().map_or(-1, |it| it.partition_error_code)
        });
        response.await.map(drop)
    }

    pub(super) async fn add_offsets(&mut self) -> Result<(), RequestError> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.config.id.as_str().into(),
            producer_id: self.session.id,
            producer_epoch: self.session.epoch,
            group_id: self.config.id.as_str().into(),
        };
        self.call_transaction_coordinator(&request, 3, |it| it.error_code).await.map(drop)
    }

    pub(super) async fn end_txn(&mut self, end: TransactionEnd) -> Result<(), RequestError> {
        let request = EndTxnRequest {
            transactional_id: self.config.id.as_str().into(),
            producer_id: self.session.id,
            producer_epoch: self.session.epoch,
            committed: end == TransactionEnd::Commit,
        };
        if self.is_classic() {
            let result = self.call_transaction_coordinator(&request, 1, |it| it.error_code).await;
            self.session.may_tear |= matches!(result, Err(RequestError::Silence(_)));
            return result.map(drop);
        }
        let response = self.call_transaction_coordinator(&request, 5, |it| it.error_code).await?;
        self.begin_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn begin_epoch(&mut self, id: i64, epoch: i16) {
        self.session =
            EpochState { instance: self.session.instance, id, epoch, ..EpochState::default() };
    }

    /// Sends a request to the transaction coordinator, which is looked up again after any error.
    async fn call_transaction_coordinator<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => {
                let key = self.config.id.as_str().into();
                let request =
                    FindCoordinatorRequest { key, key_type: TRANSACTION_KEY, ..Default::default() };
                let response = self.client.wire.call_any_broker(&request, 3).await?;
                check_error_code(response.error_code)?;
                response.node_id
            }
        };
        let response = self.client.wire.call(coordinator, request, version).await?;
        check_error_code(code(&response))?;
        self.coordinator = Some(coordinator);
        Ok(response)
    }
}
