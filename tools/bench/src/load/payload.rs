//! Record values: a header with the run ID, sequence number and scheduled send time, then JSON
//! event text.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// Run ID, per-partition sequence number and scheduled send time: eight bytes each.
pub(crate) const HEADER_BYTES: usize = 24;

/// The number of pre-generated JSON bodies for record values. It is prime, so each partition cycles
/// through all bodies and no batch repeats one.
const TEXTS: usize = 1021;

/// The header at the start of a record's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueHeader {
    /// The ID of the workload run that produced the record.
    pub run: u64,
    /// The record's sequence number within its partition, starting at 0.
    pub sequence: u64,
    /// The scheduled send time, in microseconds since the load began.
    pub intended_us: u64,
}

impl ValueHeader {
    /// Parses the header of a record value. Returns `None` if the value is too short.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let word = |index: usize| {
            let part = bytes.get(8 * index..8 * index + 8)?;
            Some(u64::from_be_bytes(part.try_into().expect("eight bytes were taken")))
        };
        Some(Self { run: word(0)?, sequence: word(1)?, intended_us: word(2)? })
    }
}

/// Generates record values of a fixed size.
#[derive(Debug)]
pub(crate) struct ValueGenerator {
    texts: Vec<u8>,
    value: Vec<u8>,
}

impl ValueGenerator {
    /// Creates a generator of values of `value_bytes` bytes. The generated JSON is deterministic.
    pub(crate) fn new(value_bytes: usize) -> Self {
        assert!(value_bytes > HEADER_BYTES, "a record has room for its header");
        // A named algorithm, so that payloads are the same on every machine.
        let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
        let text_bytes = value_bytes - HEADER_BYTES;
        let mut texts = Vec::with_capacity(TEXTS * text_bytes);
        for _ in 0..TEXTS {
            let mut text = json_event(&mut random, text_bytes);
            text.truncate(text_bytes);
            texts.extend_from_slice(text.as_bytes());
        }
        Self { texts, value: vec![0; value_bytes] }
    }

    /// The value of record `number`.
    pub(crate) fn value(&mut self, number: u64, header: ValueHeader) -> &[u8] {
        let text_bytes = self.value.len() - HEADER_BYTES;
        let at = (number % TEXTS as u64) as usize * text_bytes;
        for (place, word) in [header.run, header.sequence, header.intended_us].iter().enumerate() {
            self.value[8 * place..8 * place + 8].copy_from_slice(&word.to_be_bytes());
        }
        self.value[HEADER_BYTES..].copy_from_slice(&self.texts[at..at + text_bytes]);
        &self.value
    }
}

/// At least `bytes` of JSON. About half is random, for a realistic compression ratio.
fn json_event(random: &mut Xoshiro256PlusPlus, bytes: usize) -> String {
    const ACTIONS: [&str; 4] = ["page_view", "add_to_cart", "checkout", "search"];
    const PLACES: [&str; 4] = ["Lisbon", "Nairobi", "Osaka", "Valparaiso"];
    let mut text = String::with_capacity(bytes + 256);
    while text.len() < bytes {
        let action = ACTIONS[random.random_range(0..4)];
        let place = PLACES[random.random_range(0..4)];
        text += &format!(
            "{{\"action\":\"{action}\",\"customer\":\"c{:08}\",\"session\":\"{:016x}{:016x}\",\
             \"product\":\"p{:06}\",\"place\":\"{place}\",\"amount\":{}.{:02},\"trace\":\"{:016x}\"}}",
            random.random_range(0..100_000_000),
            random.random::<u64>(),
            random.random::<u64>(),
            random.random_range(0..1_000_000),
            random.random_range(0..500),
            random.random_range(0..100),
            random.random::<u64>(),
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_their_header() {
        for bytes in [25, 100, 1024] {
            let mut values = ValueGenerator::new(bytes);
            let header = ValueHeader { run: 7, sequence: 3, intended_us: 99 };
            let value = values.value(2_000, header);
            assert_eq!(value.len(), bytes);
            assert_eq!(ValueHeader::read(value), Some(header));
            assert_eq!(ValueHeader::read(&value[..23]), None);
        }
    }

    #[test]
    fn nearby_records_have_different_values() {
        let mut values = ValueGenerator::new(1024);
        let header = ValueHeader { run: 0, sequence: 0, intended_us: 0 };
        let first = values.value(0, header).to_vec();
        assert_ne!(values.value(16, header), first);
        assert_eq!(values.value(TEXTS as u64, header), first);
    }
}
