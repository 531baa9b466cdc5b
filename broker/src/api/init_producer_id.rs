//! InitProducerId: the id and epoch of an idempotent or transactional producer.

use kafka::ErrorCode;
use kafka::messages::{InitProducerIdRequest, InitProducerIdResponse};
use transaction_state::{Operation, ProducerIdAndEpoch};

use super::RequestContext;
use crate::broker::Broker;

/// The first version that supports PRODUCER_FENCED.
const FENCED_VERSION: i16 = 4;

pub(super) async fn init_producer_id(
    context: RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (producer, code) = match init(&context.broker, request).await {
        Ok(producer) => (producer, ErrorCode::None),
        Err(ErrorCode::ProducerFenced) if context.version < FENCED_VERSION => {
            (ProducerIdAndEpoch::NONE, ErrorCode::InvalidProducerEpoch)
        }
        Err(code) => (ProducerIdAndEpoch::NONE, code),
    };
    InitProducerIdResponse {
        error_code: code.code(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    }
}

async fn init(
    broker: &Broker,
    request: InitProducerIdRequest,
) -> Result<ProducerIdAndEpoch, ErrorCode> {
    let held = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(ProducerIdAndEpoch { id, epoch }),
    };
    let Some(transactional_id) = request.transactional_id else {
        // An idempotent producer gets a new id even if it sends its old one, and restarts at
        // sequence 0.
        let id = broker.producer_ids.next(broker.options.id, &broker.membership).await?;
        return Ok(ProducerIdAndEpoch { id, epoch: 0 });
    };
    let init = Operation::Init { timeout_ms: request.transaction_timeout_ms, held };
    broker.transactions.shards.run_producer_operation(&transactional_id, init).await
}
