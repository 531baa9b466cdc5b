//! Fuzzes the records of `__consumer_offsets` and `__transaction_state`. A coordinator that loads
//! them successfully must then run without panicking.

use coordinator_state::Record;
use kafka::Data;
use kafka::messages::transaction_log::PartitionsSchema;
use kafka::messages::{TransactionLogKey, TransactionLogValue};

use crate::shard::{ShardHarness, TOPIC};
use crate::{framing, groups};

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let of_groups = groups::seeds()
        .into_iter()
        .map(|requests| groups::run_requests(&requests).unwrap().0.written);
    let of_transactions = (0..6)
        .flat_map(|status| [0, 1].map(|version| vec![transaction_log_record(status, version)]));
    let encode = |log: Vec<Record>| {
        let parts =
            log.into_iter().flat_map(|record| [record.key, record.value.unwrap_or_default()]);
        framing::join(&parts.collect::<Vec<_>>())
    };
    of_groups.chain(of_transactions).map(encode).collect()
}

fn transaction_log_record(transaction_status: i8, version: i16) -> Record {
    let key = TransactionLogKey { transactional_id: "t".into() };
    let value = TransactionLogValue {
        transaction_status,
        transaction_timeout_ms: 60_000,
        transaction_partitions: Some(vec![PartitionsSchema {
            topic: TOPIC.into(),
            partition_ids: vec![0, 1],
        }]),
        client_transaction_version: 2 * version,
        ..Default::default()
    };
    Record { key: key.to_versioned(0).unwrap(), value: Some(value.to_versioned(version).unwrap()) }
}

/// Loads the input as a coordinator's log of alternating keys and values. An empty value is a
/// tombstone.
pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let parts = framing::split(input);
    let log = parts.chunks(2).map(|pair| Record {
        key: pair[0].clone(),
        value: pair.get(1).filter(|it| !it.is_empty()).cloned(),
    });
    let log: Vec<Record> = log.collect();
    let config = transaction_state::Config {
        max_timeout_ms: 900_000,
        id_expiration_ms: 86_400_000,
        expiration_interval_ms: 600_000,
        queue_timeout_ms: 100,
        state_bytes_max: 1 << 20,
    };
    let transactions = ShardHarness::<transaction_state::Coordinator>::load(config, &log, |_| None)
        .map(ShardHarness::expire_and_unload);
    groups::load_coordinator(&log).map(ShardHarness::expire_and_unload).or(transactions).map(drop)
}
