//! Validation of the records of produced batches, and the timestamps that depend on it.

use std::io::Write;

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use partition_log::{AppendError, LogConfig, RemovalReason, ValidatedRecords};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use records::{BatchBuilder, Codec, HEADER_BYTES, Record, RecordIter, compress, crc32c};

use crate::support::{Fixture, INFLATED_BYTES_MAX, read_all};

const DAY_MS: i64 = 86_400_000;
const NOW_MS: i64 = 100 * DAY_MS;

/// A batch as kafka-go writes it: the header's largest timestamp is that of the last record.
fn batch_with_timestamps(codec: Codec, timestamps: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    (builder.compression, builder.max_timestamp) = (codec, timestamps.last().copied());
    for (offset, &timestamp) in (0..).zip(timestamps) {
        let headers = vec![("name".into(), Some("value".into()))];
        builder.push(&Record {
            offset,
            timestamp,
            key: None,
            value: Some("value".into()),
            headers,
        });
    }
    builder.build().unwrap()
}

/// The header of `batch` with another payload and a matching CRC.
fn with_payload(batch: &[u8], codec: Codec, payload: &[u8]) -> Bytes {
    let mut batch = [&batch[..HEADER_BYTES], payload].concat();
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] = codec.id();
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

fn validate(batch: Bytes) -> Result<ValidatedRecords, AppendError> {
    ValidatedRecords::new(batch, &LogConfig::KAFKA, NOW_MS)
}

#[test]
fn retention_uses_the_newest_record_and_the_payload_is_stored_as_sent() {
    for codec in Codec::ALL {
        let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
        let batch =
            batch_with_timestamps(codec, &[NOW_MS - 9 * DAY_MS, NOW_MS, NOW_MS - 8 * DAY_MS]);
        fixture.log.append_as_leader(batch.clone(), 0, NOW_MS).unwrap();
        let log = fixture.reopen_unclean(0);
        assert_eq!(log.delete_old_segments(NOW_MS, 3).unwrap().segments, 0, "{codec}");
        let stored = log.plan_read(0, 1000, 3, true).unwrap().execute().unwrap();
        assert_eq!(stored[0][HEADER_BYTES..], batch[HEADER_BYTES..]);
    }
}

#[test]
fn nothing_is_allocated_per_record_and_contexts_are_reused() {
    for codec in Codec::ALL {
        let [few, many] = [1, 10_000].map(|count| {
            let batch = batch_with_timestamps(codec, &vec![NOW_MS; count]);
            validate(batch.clone()).unwrap();
            allocation_counter::measure(|| drop(validate(batch.clone()).unwrap()))
        });
        assert_eq!(few.count_total, many.count_total, "{codec}");
        assert!(many.count_total <= 2 && many.bytes_total < 1024, "{codec}: {many:?}");
    }
}

#[test]
fn a_large_record_is_streamed_up_to_the_budget() {
    for codec in &Codec::ALL[1..] {
        let mut builder = BatchBuilder::new(0);
        builder.compression = *codec;
        builder.push_next(NOW_MS, None, Some(&vec![0; 2 << 20]));
        let (batch, size) = (builder.build().unwrap(), builder.size_bytes() - HEADER_BYTES);
        let within = |mut budget| {
            ValidatedRecords::with_decompression_budget(
                &batch,
                &LogConfig::KAFKA,
                NOW_MS,
                &mut budget,
            )
        };
        let allocated = allocation_counter::measure(|| {
            assert!(matches!(within(size - 1), Err(AppendError::DecompressedTooLarge { .. })));
            within(size).unwrap();
        });
        assert!(allocated.bytes_max < 512 << 10, "{codec}: {allocated:?}");
    }
}

#[test]
fn every_truncation_is_rejected_and_does_not_affect_the_next_batch() {
    for codec in Codec::ALL {
        let batch = batch_with_timestamps(codec, &[1, 2, 3]);
        for end in HEADER_BYTES..batch.len() {
            let truncated = with_payload(&batch, codec, &batch[HEADER_BYTES..end]);
            assert!(validate(truncated).is_err(), "{codec}: {end} of {} bytes", batch.len());
            validate(batch.clone()).unwrap();
        }
    }
}

#[test]
fn the_framings_that_kafka_consumers_read_are_accepted() {
    let batch = batch_with_timestamps(Codec::None, &[NOW_MS; 10]);
    let records = &batch[HEADER_BYTES..];
    let accepts = |codec, payload: &[u8]| validate(with_payload(&batch, codec, payload)).is_ok();
    let lz4 = |info| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(records).unwrap();
        encoder.finish().unwrap()
    };
    let checked = FrameInfo::new().block_checksums(true).content_checksum(true);
    assert!(accepts(Codec::Lz4, &lz4(checked.content_size(Some(records.len() as u64)))));
    assert!(accepts(Codec::Lz4, &lz4(FrameInfo::new().block_size(BlockSize::Max4MB))));
    assert!(!accepts(Codec::Lz4, &lz4(FrameInfo::new().block_mode(BlockMode::Linked))));
    assert!(accepts(Codec::Snappy, &compress(Codec::Snappy, records)[20..]), "a raw block");
    for (codec, expected) in [(Codec::Gzip, true), (Codec::Zstd, true), (Codec::Lz4, false)] {
        let two_frames =
            [compress(codec, &records[..30]), compress(codec, &records[30..])].concat();
        assert_eq!(accepts(codec, &two_frames), expected, "{codec}");
    }
}

#[test]
fn wrong_offset_deltas_are_renumbered() {
    for codec in Codec::ALL {
        let mut builder = BatchBuilder::new(0);
        (builder.compression, builder.last_offset) = (codec, Some(2));
        let record = |offset| Record {
            offset,
            timestamp: 5,
            key: None,
            value: Some("v".into()),
            headers: vec![],
        };
        [0, 0, 1000].into_iter().for_each(|offset| builder.push(&record(offset)));
        let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
        fixture.log.append_as_leader(builder.build().unwrap(), 0, NOW_MS).unwrap();
        assert_eq!(read_all(&fixture.log), [0, 1, 2].map(record));
    }
}

#[test]
fn record_errors_are_counted_in_full_and_listed_up_to_a_bound() {
    let rejected = validate(batch_with_timestamps(Codec::Lz4, &[NOW_MS + DAY_MS; 1500]));
    let Err(AppendError::Records(errors)) = rejected else { panic!("{rejected:?}") };
    assert_eq!((errors.total, errors.listed.len()), (1500, 1000));
}

#[test]
fn header_only_validation_applies_to_compressed_batches_of_uncompacted_topics() {
    let trusting = LogConfig { validate_compressed_records: false, ..LogConfig::KAFKA };
    let accepts = |config, codec, times: &[i64]| {
        ValidatedRecords::new(batch_with_timestamps(codec, times), config, NOW_MS).is_ok()
    };
    let hidden = [NOW_MS, NOW_MS + DAY_MS, NOW_MS];
    assert!(accepts(&trusting, Codec::Zstd, &hidden));
    assert!(!accepts(&trusting, Codec::None, &hidden));
    assert!(!accepts(&trusting, Codec::Zstd, &hidden[..2]), "the header is still checked");
    let compacted = LogConfig { compact: true, ..trusting.clone() };
    assert!(!accepts(&compacted, Codec::Zstd, &[NOW_MS]));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(300) })]

    #[test]
    fn an_accepted_batch_is_readable(codec in 0usize..5, at in any::<prop::sample::Index>(), mask in 1u8..) {
        let codec = Codec::ALL[codec];
        let batch = batch_with_timestamps(codec, &[1, 2, 3]);
        let mut payload = batch[HEADER_BYTES..].to_vec();
        *at.get_mut(&mut payload) ^= mask;
        let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
        let changed = with_payload(&batch, codec, &payload);
        match fixture.log.append_as_leader(changed.clone(), 0, NOW_MS) {
            Ok(_) => prop_assert!(read_all(&fixture.log).iter().map(|it| it.offset).eq(0..3)),
            Err(AppendError::InvalidRecord(_)) => {
                let records = RecordIter::new(&changed, INFLATED_BYTES_MAX);
                prop_assert!(records.and_then(Iterator::collect::<Result<Vec<_>, _>>).is_err());
            }
            Err(error) => prop_assert!(matches!(error, AppendError::Decompression(_)), "{}", error),
        }
    }

    #[test]
    fn the_largest_timestamp_is_that_of_the_visible_records(
        batches in vec(vec(-3i64..40, 1..5), 1..15),
        start in 0i64..20,
        length in 0i64..40,
    ) {
        let config = LogConfig { segment_bytes: 700, index_interval_bytes: 1, ..LogConfig::KAFKA };
        let mut fixture = Fixture::new(config, 0);
        for timestamps in &batches {
            fixture.log.append_as_leader(batch_with_timestamps(Codec::None, timestamps), 0, 0).unwrap();
        }
        fixture.log.advance_log_start_offset(start, RemovalReason::DeleteRecords).unwrap();
        let visible = (0..start + length).zip(batches.concat()).skip(start as usize);
        let expected = visible.filter(|(_, timestamp)| *timestamp >= 0).min_by_key(|(_, timestamp)| -timestamp);
        let found = fixture.log.plan_max_timestamp_search(start + length).unwrap().execute().unwrap();
        prop_assert_eq!(found.map(|it| (it.offset, it.timestamp)), expected);
    }
}
