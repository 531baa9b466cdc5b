//! Generates valid encodings of any message in any version, from its schema and random bytes.
//!
//! The encodings are canonical: tagged fields are in ascending order, and omitted if they hold
//! their default. Decoding and re-encoding must therefore give the same bytes.

use bytes::Bytes;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::schema::{Field, Message, Type};

/// A proptest strategy for the random bytes from which a sample message is generated.
pub(crate) fn randomness() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..600)
}

/// Random bytes that are the same in every run, for tests that query another process.
pub(crate) fn fixed_randomness(count: usize) -> Vec<Vec<u8>> {
    let mut runner = TestRunner::deterministic();
    (0..count).map(|_| randomness().new_tree(&mut runner).unwrap().current()).collect()
}

/// An encoded message, and the positions of its length fields.
pub(crate) struct Sample {
    pub(crate) bytes: Bytes,
    pub(crate) lengths: Vec<LengthField>,
}

/// A length field in an encoded message: its byte offset, its size in bytes, and whether it is a
/// varint.
pub(crate) struct LengthField {
    pub(crate) at: usize,
    pub(crate) size: usize,
    pub(crate) is_varint: bool,
}

/// Generates a valid encoded message. Once `randomness` is used up, the remaining fields are
/// minimal.
pub(crate) fn sample(message: &Message, version: i16, randomness: &[u8]) -> Sample {
    let flexible = message.flexible.contains(version);
    let writer = SampleWriter {
        message,
        version,
        flexible,
        random: randomness.iter(),
        bytes: Vec::new(),
        lengths: Vec::new(),
    };
    let writer = writer.write_struct(&message.name);
    Sample { bytes: writer.bytes.into(), lengths: writer.lengths }
}

struct SampleWriter<'a> {
    message: &'a Message,
    version: i16,
    flexible: bool,
    random: std::slice::Iter<'a, u8>,
    bytes: Vec<u8>,
    lengths: Vec<LengthField>,
}

impl SampleWriter<'_> {
    fn write_struct(mut self, name: &str) -> Self {
        let message = self.message;
        let mut tagged = Vec::new();
        for field in &message.find_struct(name).fields {
            if !field.versions.contains(self.version) {
                continue;
            }
            match field.tag {
                Some(tag) => tagged.push((tag, field)),
                None => self = self.write_field(field),
            }
        }
        if self.flexible {
            tagged.sort_by_key(|(tag, _)| *tag);
            self = self.write_tagged_fields(&tagged);
        }
        self
    }

    fn write_tagged_fields(mut self, tagged: &[(u32, &Field)]) -> Self {
        let mut written = Vec::new();
        for (tag, field) in tagged {
            let outer = (std::mem::take(&mut self.bytes), std::mem::take(&mut self.lengths));
            self = self.write_field(field);
            let (value, lengths) = (
                std::mem::replace(&mut self.bytes, outer.0),
                std::mem::replace(&mut self.lengths, outer.1),
            );
            if value != self.default_bytes(field) {
                written.push((*tag, value, lengths));
            }
        }
        self.write_varint(written.len() as u64);
        for (tag, value, lengths) in written {
            self.write_varint(u64::from(tag));
            let at = self.bytes.len();
            self.write_varint(value.len() as u64);
            let start = self.bytes.len();
            self.lengths.push(LengthField { at, size: start - at, is_varint: true });
            let moved = lengths.into_iter().map(|each| LengthField { at: each.at + start, ..each });
            self.lengths.extend(moved);
            self.bytes.extend(value);
        }
        self
    }

    fn write_field(mut self, field: &Field) -> Self {
        let null = field.nullable.contains(self.version) && self.random_below(4) == 0;
        match &field.kind {
            Type::Struct(name) => {
                if field.nullable.contains(self.version) {
                    let absent = if field.tag.is_some() { 0 } else { 0xff };
                    self.bytes.push(if null { absent } else { 1 });
                }
                if null { self } else { self.write_struct(name) }
            }
            kind if null => {
                self.write_length(None, kind);
                self
            }
            kind => self.write_random_value(kind, field),
        }
    }

    fn write_random_value(mut self, kind: &Type, field: &Field) -> Self {
        match kind {
            Type::Bool => {
                let value = self.random_below(2) as u8;
                self.bytes.push(value);
            }
            Type::Float64 => {
                let value = f64::from(self.random_integer(field) as i32) / 8.0;
                self.bytes.extend(value.to_be_bytes());
            }
            Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Int64 => {
                let value = self.random_integer(field).to_be_bytes();
                self.bytes.extend(&value[8 - fixed_size(kind)..]);
            }
            Type::Uuid => {
                let value = if self.random_below(4) == 0 {
                    [0; 16]
                } else {
                    std::array::from_fn(|_| self.random_byte())
                };
                self.bytes.extend(value);
            }
            Type::String => {
                // Mix UTF-8 characters of one to four bytes, with lengths around the varint size
                // boundary.
                let letters = ["a", "-", "7", "é", "中", "🦀"];
                let count = [0, 1, 5, 20, 126, 127, 128][self.random_below(7)];
                let value: String = (0..count).map(|_| letters[self.random_below(6)]).collect();
                self.write_length(Some(value.len()), kind);
                self.bytes.extend(value.as_bytes());
            }
            Type::Bytes | Type::Records => {
                let count = [0, 3, 126, 127, 128, 1023, 1024, 3000][self.random_below(8)];
                let filler = self.random_byte();
                self.write_length(Some(count), kind);
                self.bytes.extend((0..count).map(|i| filler.wrapping_add(i as u8)));
            }
            Type::Array(element) => {
                let count = [0, 1, 1, 2, 2, 3][self.random_below(6)];
                self.write_length(Some(count), kind);
                for _ in 0..count {
                    self = match element.as_ref() {
                        Type::Struct(name) => self.write_struct(name),
                        other => self.write_random_value(other, field),
                    };
                }
            }
            Type::Struct(_) => unreachable!("see field"),
        }
        self
    }

    fn random_integer(&mut self, field: &Field) -> i64 {
        let default = field.default.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0);
        match self.random_below(8) {
            0 => default,
            1 => 0,
            2 => -1,
            3 => i64::MAX,
            // A value that has the sign bit set when it is truncated to any integer width.
            4 => i64::MIN | i64::from(i32::MIN as u32) | 0x8080,
            5 => i64::from(self.random_byte()),
            _ => i64::from_be_bytes(std::array::from_fn(|_| self.random_byte())),
        }
    }

    /// The encoding of a tagged field's default value.
    fn default_bytes(&self, field: &Field) -> Vec<u8> {
        match &field.kind {
            Type::Struct(name) => {
                let fields = self.message.find_struct(name).fields.iter();
                let present = fields.filter(|f| f.versions.contains(self.version));
                let untagged = present.filter(|f| f.tag.is_none());
                let mut bytes: Vec<u8> = untagged.flat_map(|f| self.default_bytes(f)).collect();
                bytes.push(0);
                if field.nullable.contains(self.version) {
                    bytes.insert(0, 1);
                }
                bytes
            }
            Type::String | Type::Bytes | Type::Records | Type::Array(_) => {
                vec![u8::from(field.default.as_deref() != Some("null"))]
            }
            kind => {
                let default = match field.default.as_deref() {
                    None | Some("false") => 0,
                    Some(text) => text.parse::<i64>().unwrap(),
                };
                let bytes = default.to_be_bytes();
                match kind {
                    Type::Uuid => vec![0; 16],
                    _ => bytes[8 - fixed_size(kind)..].to_vec(),
                }
            }
        }
    }

    fn write_length(&mut self, length: Option<usize>, kind: &Type) {
        let at = self.bytes.len();
        if self.flexible {
            self.write_varint(length.map_or(0, |length| length as u64 + 1));
        } else {
            let value = length.map_or(-1, |length| length as i32);
            match kind {
                Type::String => self.bytes.extend((value as i16).to_be_bytes()),
                _ => self.bytes.extend(value.to_be_bytes()),
            }
        }
        let size = self.bytes.len() - at;
        self.lengths.push(LengthField { at, size, is_varint: self.flexible });
    }

    fn write_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    fn random_byte(&mut self) -> u8 {
        self.random.next().copied().unwrap_or(0)
    }

    fn random_below(&mut self, choices: usize) -> usize {
        usize::from(self.random_byte()) % choices
    }
}

fn fixed_size(kind: &Type) -> usize {
    match kind {
        Type::Bool | Type::Int8 => 1,
        Type::Int16 | Type::Uint16 => 2,
        Type::Int32 => 4,
        Type::Int64 | Type::Float64 => 8,
        other => unreachable!("{other:?} is not a number"),
    }
}
