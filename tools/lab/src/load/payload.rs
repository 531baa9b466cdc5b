//! The workload's record format: run ID, producer and sequence number, intended send time, and
//! verifiable padding.

use history::Value;

/// The header has four 8-byte fields: magic, run ID, value and intended send time.
pub const HEADER_BYTES: usize = 32;

const MAGIC: [u8; 8] = *b"janusLAB";

/// The multiplier that makes record values unique: a value is `producer * PRODUCER_STEP +
/// sequence`.
const PRODUCER_STEP: u64 = 1_000_000_000_000;

/// The exclusive upper bound on the record values that the workload produces. Values from this one
/// up identify corrupt or unrecognized records.
const VALUE_MAX: u64 = 1 << 62;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DecodedPayload {
    /// A record that the current workload run produced.
    Ours { value: Value, intended_us: u64 },
    /// A record of another run on the same topic.
    OtherRun,
    /// An unrecognized or corrupt record. The value is derived from a hash of its bytes.
    Foreign { value: Value },
}

/// Combines a producer index and a sequence number, so that both are legible in decimal.
pub(super) fn pack_producer_and_sequence(producer: usize, sequence: u64) -> Value {
    producer as u64 * PRODUCER_STEP + sequence
}

pub(super) fn unpack_producer_and_sequence(value: Value) -> (usize, u64) {
    ((value / PRODUCER_STEP) as usize, value % PRODUCER_STEP)
}

/// Fills `bytes` with a record of at least [`HEADER_BYTES`].
pub(super) fn encode(bytes: &mut Vec<u8>, run: u64, value: Value, intended_us: u64, size: usize) {
    bytes.clear();
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&run.to_be_bytes());
    bytes.extend_from_slice(&value.to_be_bytes());
    bytes.extend_from_slice(&intended_us.to_be_bytes());
    emit_padding(value, size.saturating_sub(HEADER_BYTES), |chunk| bytes.extend_from_slice(chunk));
}

/// Decodes a record and verifies its padding.
pub(super) fn decode(bytes: &[u8], run: u64) -> DecodedPayload {
    let word = |index: usize| {
        let part = bytes.get(8 * index..8 * index + 8)?;
        Some(u64::from_be_bytes(part.try_into().expect("eight bytes were taken")))
    };
    let parsed = (|| Some((word(1)?, word(2)?, word(3)?)))();
    let foreign = DecodedPayload::Foreign { value: VALUE_MAX + hash(bytes) % VALUE_MAX };
    let Some((their_run, value, intended_us)) = parsed else { return foreign };
    if !bytes.starts_with(&MAGIC) {
        return foreign;
    }
    if their_run != run {
        return DecodedPayload::OtherRun;
    }
    let mut rest = &bytes[HEADER_BYTES..];
    let mut whole = true;
    emit_padding(value, rest.len(), |chunk| {
        whole &= rest.starts_with(chunk);
        rest = &rest[chunk.len().min(rest.len())..];
    });
    if whole { DecodedPayload::Ours { value, intended_us } } else { foreign }
}

/// Emits pseudo-random padding (xorshift, seeded by `value`), which resists compression.
fn emit_padding(value: Value, length: usize, mut emit: impl FnMut(&[u8])) {
    let mut state = value.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut left = length;
    while left > 0 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let chunk = state.to_le_bytes();
        emit(&chunk[..left.min(8)]);
        left -= left.min(8);
    }
}

/// Hashes the bytes with FNV-1a.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_round_trips_and_corruption_is_detected() {
        for size in [HEADER_BYTES, 33, 100, 1000] {
            let mut bytes = Vec::new();
            encode(&mut bytes, 5, pack_producer_and_sequence(3, 77), 1234, size);
            assert_eq!(bytes.len(), size);
            let value = pack_producer_and_sequence(3, 77);
            assert_eq!(decode(&bytes, 5), DecodedPayload::Ours { value, intended_us: 1234 });
            assert_eq!(unpack_producer_and_sequence(value), (3, 77));
            assert_eq!(decode(&bytes, 6), DecodedPayload::OtherRun);

            let last = bytes.len() - 1;
            if size > HEADER_BYTES {
                bytes[last] ^= 1;
                assert!(matches!(decode(&bytes, 5), DecodedPayload::Foreign { .. }));
            }
            assert!(matches!(decode(&bytes[..20], 5), DecodedPayload::Foreign { .. }));
        }
        assert!(matches!(decode(b"", 5), DecodedPayload::Foreign { .. }));
    }
}
