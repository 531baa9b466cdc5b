//! Which batches an append rejects, and how the leader changes those that it accepts.

use bytes::Bytes;
use partition_log::{AppendError, LogConfig, RecordError, RemovalReason};
use records::{BatchBuilder, Codec, TimestampType};

use crate::support::{Fixture, batch, headers, keyed_batch, produced_batch, read_all};

fn append_to_new_log(
    config: LogConfig,
    record_set: Bytes,
    now_ms: i64,
) -> Result<Fixture, AppendError> {
    let mut fixture = Fixture::new(config, 1 << 20);
    let appended = fixture.log.append_as_leader(record_set, 0, now_ms);
    let expected_end = if appended.is_ok() { 1 } else { 0 };
    assert!(fixture.log.log_end_offset() >= expected_end);
    assert_eq!(fixture.log.log_end_offset() == 0, appended.is_err());
    appended.map(|_| fixture)
}

fn batch_with(change: impl FnOnce(&mut BatchBuilder)) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    change(&mut builder);
    builder.push_next(1000, Some(b"key"), Some(b"value"));
    builder.build().expect("build")
}

#[test]
fn corrupt_and_malformed_batches_are_rejected() {
    let mut flipped = produced_batch(2).to_vec();
    *flipped.last_mut().expect("bytes") ^= 1;
    let rejected = append_to_new_log(LogConfig::KAFKA, flipped.into(), 0);
    assert!(matches!(rejected, Err(AppendError::CorruptMessage(_))));

    let cut = produced_batch(2).slice(..70);
    assert!(matches!(
        append_to_new_log(LogConfig::KAFKA, cut, 0),
        Err(AppendError::CorruptMessage(_))
    ));

    let mut old = produced_batch(1).to_vec();
    old[16] = 1;
    let rejected = append_to_new_log(LogConfig::KAFKA, old.into(), 0);
    assert!(matches!(rejected, Err(AppendError::UnsupportedForMessageFormat(_))));

    let nothing = append_to_new_log(LogConfig::KAFKA, Bytes::new(), 0);
    assert!(matches!(nothing, Err(AppendError::InvalidRecord(_))));

    let elsewhere = BatchBuilder::new(7);
    let mut elsewhere = elsewhere.clone();
    elsewhere.push_next(0, None, None);
    let rejected = append_to_new_log(LogConfig::KAFKA, elsewhere.build().expect("build"), 0);
    assert!(matches!(rejected, Err(AppendError::InvalidRecord(_))));

    let no_sequence = batch_with(|builder| (builder.producer_id, builder.producer_epoch) = (1, 0));
    let rejected = append_to_new_log(LogConfig::KAFKA, no_sequence, 0);
    assert!(matches!(rejected, Err(AppendError::InvalidRecord(_))));
}

#[test]
fn control_batches_and_transactional_batches_without_a_producer_are_rejected() {
    let rejected = append_to_new_log(
        LogConfig::KAFKA,
        batch_with(|builder| builder.is_transactional = true),
        0,
    );
    assert!(matches!(rejected, Err(AppendError::InvalidRecord(_))));
    let rejected =
        append_to_new_log(LogConfig::KAFKA, batch_with(|builder| builder.is_control = true), 0);
    assert!(matches!(rejected, Err(AppendError::InvalidRecord(_))));
}

#[test]
fn sizes_are_limited_per_batch_and_per_append() {
    let config = LogConfig { max_message_bytes: 200, segment_bytes: 1000, ..LogConfig::KAFKA };
    let rejected = append_to_new_log(config.clone(), batch(20, 0), 0);
    assert!(matches!(rejected, Err(AppendError::MessageTooLarge { bytes_max: 200, .. })));
    let many: Bytes = produced_batch(1).repeat(15).into();
    let rejected = append_to_new_log(config, many, 0);
    assert!(matches!(rejected, Err(AppendError::RecordListTooLarge { bytes_max: 1000, .. })));
}

#[test]
fn timestamps_out_of_range_are_rejected() {
    let config =
        LogConfig { timestamp_before_max_ms: 100, timestamp_after_max_ms: 50, ..LogConfig::KAFKA };
    for (now_ms, accepted) in [(950, true), (949, false), (1100, true), (1101, false)] {
        let appended = append_to_new_log(config.clone(), batch_with(|_| ()), now_ms);
        match appended {
            Ok(_) => assert!(accepted, "accepted at {now_ms}"),
            Err(AppendError::Records(it)) if it.has_invalid_timestamp => {
                assert!(!accepted, "refused at {now_ms}")
            }
            Err(other) => panic!("{other}"),
        }
    }
    let stamped = batch_with(|builder| builder.timestamp_type = TimestampType::LogAppendTime);
    let rejected = append_to_new_log(LogConfig::KAFKA, stamped, 1000);
    assert!(matches!(rejected, Err(AppendError::Records(it)) if it.has_invalid_timestamp));
    // A record without a timestamp is exempt from the range check.
    let mut none = BatchBuilder::new(0);
    none.push_next(-1, None, None);
    append_to_new_log(config, none.build().expect("build"), 1 << 40).expect("accepted");
}

#[test]
fn each_record_of_a_compressed_batch_has_a_size_limit() {
    let limited = LogConfig { max_decompressed_message_bytes: 10_000, ..LogConfig::KAFKA };
    for (codec, validate_compressed_records) in Codec::ALL.into_iter().zip([true, false].repeat(3))
    {
        let append = |bytes: usize| {
            let mut builder = BatchBuilder::new(0);
            builder.compression = codec;
            (0..3).for_each(|_| builder.push_next(0, None, Some(&vec![0; bytes])));
            let config = LogConfig { validate_compressed_records, ..limited.clone() };
            append_to_new_log(config, builder.build().expect("build"), 0)
        };
        append(9_900).expect("accepted");
        let is_rejected = matches!(append(100_000), Err(AppendError::InvalidRecord(_)));
        assert_eq!(is_rejected, codec != Codec::None, "{codec}");
    }
}

#[test]
fn a_compacted_topic_requires_keys() {
    let config = LogConfig { compact: true, ..LogConfig::KAFKA };
    for codec in Codec::ALL {
        let mut builder = BatchBuilder::new(0);
        builder.compression = codec;
        builder.push_next(0, Some(b"key"), None);
        builder.push_next(0, None, Some(b"value"));
        let rejected = append_to_new_log(config.clone(), builder.build().expect("build"), 0);
        assert!(
            matches!(rejected, Err(AppendError::Records(it)) if it.listed == [(1, RecordError::MissingKey)]),
            "{codec}"
        );
    }
    append_to_new_log(config, keyed_batch(&[(b"key", None)], 0), 0).expect("accepted");
}

#[test]
fn a_compacted_topic_rejects_a_decompression_bomb() {
    let config = LogConfig { compact: true, ..LogConfig::KAFKA };
    let mut builder = BatchBuilder::new(0);
    builder.compression = Codec::Zstd;
    let value = vec![0; 80 << 20];
    builder.push_next(0, Some(b"key"), Some(&value));
    let rejected = append_to_new_log(config, builder.build().expect("build"), 0);
    assert!(matches!(rejected, Err(AppendError::DecompressedTooLarge { .. })));
}

#[test]
fn batches_are_recompressed_with_the_codec_of_the_topic() {
    for (sent, wanted) in [(Codec::None, Codec::Gzip), (Codec::Lz4, Codec::None)] {
        let config = LogConfig { compression: Some(wanted), ..LogConfig::KAFKA };
        let record_set = batch_with(|builder| builder.compression = sent);
        let fixture = append_to_new_log(config, record_set, 1000).expect("append");
        let read = fixture.log.plan_read(0, 1000, 1, true).expect("plan").execute().expect("read");
        assert_eq!(headers(&read)[0].codec(), Ok(wanted));
        let records = read_all(&fixture.log);
        assert_eq!(records[0].value.as_deref(), Some(&b"value"[..]));
        assert_eq!(records[0].timestamp, 1000);
    }
}

#[test]
fn an_append_does_not_modify_a_shared_buffer() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 1 << 20);
    fixture.log.append_as_leader(produced_batch(3), 4, 0).expect("append");
    let held = produced_batch(2);
    let before = held.to_vec();
    fixture.log.append_as_leader(held.clone(), 4, 0).expect("append");
    assert_eq!(held, before);
    let chunks = fixture.log.plan_read(3, 1000, 5, true).expect("plan").execute().expect("read");
    assert_eq!((headers(&chunks)[0].base_offset, chunks[0].len()), (3, held.len()));
}

#[test]
fn a_follower_rejects_overlapping_and_corrupt_batches() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 1 << 20);
    let at = |offset: i64| {
        let mut builder = BatchBuilder::new(offset);
        builder.push_next(0, None, None);
        builder.push_next(0, None, None);
        builder.build().expect("build")
    };
    fixture.log.append_as_follower(at(0), 0).expect("append");
    let rejected = fixture.log.append_as_follower(at(1), 0);
    assert!(matches!(
        rejected,
        Err(AppendError::OffsetsOutOfOrder { first: 1, log_end_offset: 2 })
    ));
    let mut flipped = at(2).to_vec();
    *flipped.last_mut().expect("bytes") ^= 1;
    let rejected = fixture.log.append_as_follower(flipped.into(), 0);
    assert!(matches!(rejected, Err(AppendError::CorruptMessage(_))));
    // A follower must accept a batch that starts below its log start offset. The leader sends the
    // whole batch when its own log start offset is inside one.
    fixture.log.truncate_fully_and_start_at(11, RemovalReason::LeaderLogStart).expect("truncate");
    fixture.log.append_as_follower(at(10), 0).expect("append");
    assert_eq!((fixture.log.local_start_offset(), fixture.log.log_end_offset()), (10, 12));
}

#[test]
fn an_offset_gap_too_large_for_a_segment_rolls_a_new_one() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    let mut record_set = Vec::new();
    for offset in [0, 3_000_000_000, 9_000_000_000] {
        let mut builder = BatchBuilder::new(offset);
        builder.push_next(0, None, None);
        record_set.extend_from_slice(&builder.build().expect("build"));
    }
    fixture.log.append_as_follower(record_set.into(), 0).expect("append");
    assert_eq!(fixture.log.segment_count(), 3);
    let offsets: Vec<i64> = read_all(&fixture.log).iter().map(|record| record.offset).collect();
    assert_eq!(offsets, [0, 3_000_000_000, 9_000_000_000]);
}
