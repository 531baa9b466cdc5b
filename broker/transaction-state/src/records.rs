//! The records of `__transaction_state`, in Kafka's format.

use bytes::Bytes;
use coordinator_state::Record;
use kafka::messages::transaction_log::PartitionsSchema;
use kafka::messages::{TransactionLogKey, TransactionLogValue};
use kafka::{Data, DecodeError, EncodeError};

use crate::metadata::{
    Name, Partitions, ProducerIdAndEpoch, State, TransactionMetadata, TransactionProtocol, by_topic,
};

const KEY_TYPE: i16 = 0;

/// Why a record cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("cannot decode the key of a transaction record: {0}")]
    Key(DecodeError),
    #[error("cannot decode the record of transactional id {0:?}: {1}")]
    Value(Name, DecodeError),
    #[error("transactional id {0:?} has the unknown state {1}")]
    State(Name, i8),
}

pub(crate) fn tombstone(id: &str) -> Result<Record, EncodeError> {
    let key = TransactionLogKey { transactional_id: id.into() }.to_versioned(KEY_TYPE)?;
    Ok(Record { key, value: None })
}

/// Encodes the metadata of a transactional id as a record. `transaction_version` is the cluster's
/// level of the `transaction.version` feature.
pub(crate) fn encode(
    id: &str,
    metadata: &TransactionMetadata,
    transaction_version: i16,
) -> Result<Record, EncodeError> {
    // Also use the flexible record version for a KIP-890 producer, whose state needs tagged fields.
    // Producers keep using that protocol for a while after `transaction.version` is downgraded.
    let flexible = transaction_version >= 1 || metadata.protocol == TransactionProtocol::EpochBump;
    let topics = by_topic(&metadata.partitions)
        .map(|(topic, partition_ids)| PartitionsSchema { topic: topic.into(), partition_ids });
    let value = TransactionLogValue {
        producer_id: metadata.producer.id,
        previous_producer_id: if flexible { metadata.previous_producer_id } else { -1 },
        next_producer_id: metadata.next_producer_id.filter(|_| flexible).unwrap_or(-1),
        producer_epoch: metadata.producer.epoch,
        next_producer_epoch: -1,
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_status: metadata.state as i8,
        transaction_partitions: (metadata.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: metadata.updated_ms,
        transaction_start_timestamp_ms: metadata.start_ms,
        client_transaction_version: metadata.protocol as i16,
    };
    Ok(Record { value: Some(value.to_versioned(flexible.into())?), ..tombstone(id)? })
}

pub(crate) fn decode_key(key: &Bytes) -> Result<Name, RecordError> {
    let key = TransactionLogKey::from_versioned(key.clone()).map_err(RecordError::Key)?;
    Ok(Name::from(&*key.transactional_id))
}

pub(crate) fn decode_value(id: &Name, value: &Bytes) -> Result<TransactionMetadata, RecordError> {
    let value = TransactionLogValue::from_versioned(value.clone())
        .map_err(|error| RecordError::Value(id.clone(), error))?;
    let state = State::ALL.into_iter().find(|state| *state as i8 == value.transaction_status);
    let state = state.ok_or_else(|| RecordError::State(id.clone(), value.transaction_status))?;
    let mut partitions = Partitions::new();
    for topic in value
        .transaction_partitions
        .into_iter()
        .flatten()
        .filter(|_| state.is_ongoing_or_prepared())
    {
        let name = Name::from(&*topic.topic);
        partitions.extend(topic.partition_ids.into_iter().map(|index| (name.clone(), index)));
    }
    Ok(TransactionMetadata {
        producer: ProducerIdAndEpoch { id: value.producer_id, epoch: value.producer_epoch },
        state,
        timeout_ms: value.transaction_timeout_ms,
        start_ms: value.transaction_start_timestamp_ms,
        partitions,
        updated_ms: value.transaction_last_update_timestamp_ms,
        protocol: TransactionProtocol::from_transaction_version(value.client_transaction_version),
        previous_producer_id: value.previous_producer_id,
        next_producer_id: Some(value.next_producer_id).filter(|id| *id >= 0 && state.is_prepared()),
        bumped_from: None,
    })
}
