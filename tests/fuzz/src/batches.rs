//! Fuzzes record batches in every codec. Any batch that passes a leader's validation must be
//! readable by a consumer.

use bytes::Bytes;
use records::{
    BatchBuilder, BatchHeader, Codec, ControlRecord, HEADER_BYTES, LOG_OVERHEAD_BYTES,
    LegacyHeader, Marker, RecordIter,
};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 10;
const LENGTH: std::ops::Range<usize> = 8..12;
const CRC: std::ops::Range<usize> = 17..21;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let batches = Codec::ALL.map(|codec| {
        let mut builder = BatchBuilder::new(0);
        builder.compression = codec;
        builder.push_next(1_000, Some(b"key"), Some(&[b'v'; 40]));
        builder.push_next(2_000, None, None);
        builder.build().unwrap()
    });
    let marker = Marker {
        producer_id: 1,
        producer_epoch: 0,
        coordinator_epoch: 0,
        commit: true,
        transaction_version: 2,
    };
    batches.into_iter().chain([marker.to_batch(1_000)]).map(Vec::from).collect()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    LegacyHeader::parse(input).map(|header| header.crc_matches(input));
    for (range, header) in records::batches(input).map_while(Result::ok) {
        header.check_crc(&input[range]).ok();
    }

    let batch = with_valid_checksum(input)?;
    let is_valid_header = BatchHeader::parse_produced(&batch)
        .and_then(|header| header.validate_produced(&batch))
        .is_ok();
    let marker = ControlRecord::of_batch(&batch);
    let header = BatchHeader::parse(&batch).ok()?;
    std::hint::black_box((header.next_offset(), header.last_sequence()));
    let read = count_records(&batch);
    let (mut budget, mut in_order) = (DECOMPRESSED_BYTES_MAX, true);
    records::scan_records(&header, &batch, &mut budget, |it| {
        in_order &= it.offset_delta == it.index
    })
    .ok()?;
    let declared = Ok(header.records_count as usize);
    // Check the record count only if the offsets are consecutive. A leader rewrites any other batch
    // before storing it, and the rewritten batch is checked below.
    if in_order && header.records_count - 1 == header.last_offset_delta {
        assert_eq!(read, declared);
    }
    // Skip the rewrite check: control batches are never rewritten.
    if header.is_control() {
        return marker.map(drop);
    }
    let rewritten =
        records::recompress_and_renumber(&batch, Codec::None, DECOMPRESSED_BYTES_MAX).ok()?;
    if is_valid_header {
        assert_eq!(count_records(&rewritten), declared);
    }
    Some(())
}

fn count_records(batch: &Bytes) -> Result<usize, records::BatchError> {
    RecordIter::new(batch, DECOMPRESSED_BYTES_MAX)?
        .try_fold(0, |count, record| record.map(|_| count + 1))
}

/// Fixes the length and CRC of a fuzzed batch, which would otherwise almost never be valid.
pub(crate) fn with_valid_checksum(input: &[u8]) -> Option<Bytes> {
    let mut batch = Some(input.to_vec()).filter(|it| it.len() >= HEADER_BYTES)?;
    batch[LENGTH].copy_from_slice(&((input.len() - LOG_OVERHEAD_BYTES) as u32).to_be_bytes());
    batch[CRC].copy_from_slice(&records::crc32c(&input[CRC.end..]).to_be_bytes());
    Some(batch.into())
}
