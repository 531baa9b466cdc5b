//! Mirrored batches, and the barrier that ends their producers.

use bytes::Bytes;
use partition_log::{Log, LogConfig};
use records::{BARRIER_PRODUCER_ID, BatchBuilder, Marker, PROMOTION_COORDINATOR_EPOCH};

use crate::support::{Fixture, committed_offsets, headers, idempotent_batch, keyed_batch};
use crate::transactions::{clean, compacted_config};

const PROMOTED: i32 = 2;

/// One record of producer 1 or 2 as the source has it. That of producer 2 is in a transaction.
fn source_batch(offset: i64, producer_id: i64) -> Bytes {
    let mut builder = BatchBuilder::new(offset);
    (builder.producer_id, builder.producer_epoch, builder.base_sequence) = (producer_id, 0, 0);
    builder.is_transactional = producer_id == 2;
    builder.push_next(0, Some(&[producer_id as u8]), Some(b"mirrored"));
    let mut batch = builder.build().unwrap().to_vec();
    records::set_partition_leader_epoch(&mut batch, 77);
    batch.into()
}

fn mirrored(config: LogConfig) -> Fixture {
    let mut fixture = Fixture::new(config, 1 << 20);
    fixture
        .log
        .append_mirrored([source_batch(0, 1), source_batch(5, 2)].concat().into(), 1, 0)
        .unwrap();
    fixture
}

fn batches_from(log: &Log, mut offset: i64) -> Vec<Bytes> {
    let mut all = Vec::new();
    while offset < log.log_end_offset() {
        all.extend(log.plan_read(offset, 1, i64::MAX, true).unwrap().execute().unwrap());
        offset = headers(&all).last().unwrap().next_offset();
    }
    all
}

fn stores_first_batch_of_producer_1(log: &mut Log) -> bool {
    !log.append_as_leader(idempotent_batch(1, 0, 0, 1), PROMOTED, 0).unwrap().duplicate
}

#[test]
fn mirrored_batches_keep_their_offsets_and_get_the_local_epoch() {
    let log = &mut mirrored(LogConfig::KAFKA).log;
    let stored = headers(&batches_from(log, 0));
    assert_eq!(
        Vec::from_iter(stored.iter().map(|it| (it.base_offset, it.partition_leader_epoch))),
        [(0, 1), (5, 1)]
    );
    let mut corrupt = source_batch(7, 3).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    for bad in [corrupt.into(), source_batch(6, 3), source_batch(7, 3).slice(..40)] {
        assert!(log.append_mirrored([source_batch(6, 4), bad].concat().into(), 1, 0).is_err());
        assert_eq!(log.log_end_offset(), 6);
    }
}

#[test]
fn after_the_barrier_a_producer_with_a_mirrored_id_is_new_on_every_replica() {
    assert!(!stores_first_batch_of_producer_1(&mut mirrored(LogConfig::KAFKA).log));
    let mut leader = mirrored(LogConfig::KAFKA);
    leader.log.append_barrier(PROMOTED, PROMOTED, 0).unwrap();
    assert_eq!((leader.log.last_stable_offset(8), committed_offsets(&leader.log)), (8, vec![0]));
    assert_eq!(
        (leader.log.lacks_barrier(PROMOTED), leader.log.mirrored_end_offset(PROMOTED)),
        (false, 6)
    );
    let mut follower = mirrored(LogConfig::KAFKA);
    follower.log.append_as_follower(batches_from(&leader.log, 6).concat().into(), 0).unwrap();
    assert!(stores_first_batch_of_producer_1(&mut follower.log));
    assert!(stores_first_batch_of_producer_1(leader.reopen_unclean(0)));
}

#[test]
fn a_leader_that_has_only_the_aborts_appends_the_barrier() {
    let (mut first, mut next) = (mirrored(LogConfig::KAFKA), mirrored(LogConfig::KAFKA));
    first.log.append_barrier(PROMOTED, PROMOTED, 0).unwrap();
    next.log.append_as_follower(batches_from(&first.log, 6).remove(0), 0).unwrap();
    next.log.expire_producers(i64::MAX);
    assert!(next.reopen_clean().lacks_barrier(PROMOTED));
    assert_eq!(next.log.append_barrier(PROMOTED, PROMOTED + 1, 0).unwrap().records, 1);
    assert_eq!(next.log.append_barrier(PROMOTED, PROMOTED + 1, 0).unwrap().records, 0);
}

#[test]
fn compaction_keeps_the_barrier() {
    let log = &mut mirrored(compacted_config(200)).log;
    log.append_barrier(PROMOTED, PROMOTED, 0).unwrap();
    for _ in 0..8 {
        log.append_as_leader(keyed_batch(&[(b"local", Some(b"value"))], 0), PROMOTED, 0).unwrap();
        log.append_as_leader(keyed_batch(&[(b"local", Some(b"value"))], 0), PROMOTED, 0).unwrap();
        clean(log, log.log_end_offset(), i64::MAX);
    }
    let mut new_replica = Fixture::new(compacted_config(200), 1 << 20);
    new_replica.log.append_as_follower(batches_from(log, 0).concat().into(), 0).unwrap();
    assert!(
        headers(&batches_from(log, 0)).iter().any(|it| it.is_barrier() && it.records_count == 1)
    );
    assert!(stores_first_batch_of_producer_1(&mut new_replica.log));
}

#[test]
fn no_other_marker_passes_for_a_part_of_a_promotion() {
    let log = &mut mirrored(LogConfig::KAFKA).log;
    for (producer_id, coordinator_epoch) in
        [(BARRIER_PRODUCER_ID, 0), (2, PROMOTION_COORDINATOR_EPOCH)]
    {
        let marker = Marker {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch,
            commit: false,
            transaction_version: 0,
        };
        assert!(log.append_marker(&marker, 1, 0).is_err());
    }
}
