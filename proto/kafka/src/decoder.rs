//! Reads Kafka's wire types from one received frame.
//!
//! Frames are untrusted, so every length is checked against the remaining bytes, and all
//! allocations for a frame share one budget. Without the budget, memory use could reach about 30
//! times the frame size, because a one-byte value such as an empty string is much larger in memory.
//! Strings and byte fields are slices of the frame, and allocate nothing.

use bytes::Bytes;
use uuid::Uuid;

use crate::{Chunks, Str};

/// The heap bytes that decoding may allocate per byte of the frame, beyond [`HEAP_ALLOWANCE`].
pub const HEAP_PER_FRAME_BYTE: usize = 8;
/// The heap bytes that decoding may allocate for any frame, whatever its size.
pub const HEAP_ALLOWANCE: usize = 1 << 20;

/// For the limit of [`Decoder::with_element_limit`], a string counts as one array element per this
/// many bytes.
const STRING_BYTES_PER_ELEMENT: usize = 128;

/// Why decoding a message failed, and at which position in the frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason} at byte {position}")]
pub struct DecodeError {
    /// Offset from the start of the frame (without its length prefix).
    pub position: usize,
    /// What is wrong with the bytes at `position`.
    pub reason: DecodeReason,
}

/// What is wrong with the bytes at the position of a [`DecodeError`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeReason {
    /// The frame ends too early, or a length in it is too large.
    #[error("{wanted} more bytes are needed but only {remaining} remain")]
    Truncated {
        /// How many bytes the value at this position needs at least.
        wanted: usize,
        /// The number of bytes left in the frame.
        remaining: usize,
    },
    /// A negative length other than the one that encodes null.
    #[error("invalid length {0}")]
    InvalidLength(i64),
    /// Null in a version that does not allow it.
    #[error("null where a value is required")]
    UnexpectedNull,
    /// A varint is longer than its type allows.
    #[error("varint is longer than {0} bytes")]
    VarintTooLong(usize),
    /// A tagged field whose declared size is not the size of its value.
    #[error("tagged field {tag} has {left} trailing bytes")]
    TaggedFieldSize {
        /// The tag of the field.
        tag: u32,
        /// The number of bytes left unread in the tagged field.
        left: usize,
    },
    /// Decoding would allocate more memory than is allowed for a frame of this size.
    #[error("message needs too much memory for its size")]
    TooMuchMemory,
    /// The frame exceeds the limit of [`Decoder::with_element_limit`].
    #[error("message has more than {0} elements")]
    TooManyElements(usize),
    /// The body of a Janus-specific API is not the expected JSON document.
    #[error("invalid JSON body")]
    InvalidJson,
    /// The body of a Janus-specific API is not the expected binary value.
    #[error("invalid body")]
    InvalidPayload,
    /// The message is not known in this version.
    #[error("unsupported version {version} of {message}")]
    UnsupportedVersion {
        /// The message's name in Kafka's schemas.
        message: &'static str,
        /// The version that was asked for.
        version: i16,
    },
    /// No API has this key.
    #[error("unknown api key {0}")]
    UnknownApiKey(i16),
    /// The response's correlation id does not match the request's.
    #[error("response has correlation id {found}, expected {expected}")]
    CorrelationId {
        /// The correlation id of the request.
        expected: i32,
        /// The correlation id in the response.
        found: i32,
    },
}

/// Reads Kafka's wire types sequentially from one frame.
#[derive(Debug)]
pub struct Decoder {
    frame: Bytes,
    position: usize,
    end: usize,
    heap_left: usize,
    elements: usize,
    elements_max: usize,
}

/// A tagged field that is being read; see [`Decoder::begin_tag`].
#[derive(Debug)]
pub struct Tag {
    /// The field's tag number.
    pub number: u32,
    outer_end: usize,
}

type Result<T> = std::result::Result<T, DecodeError>;

impl Decoder {
    /// Creates a decoder for `frame`, which excludes the length prefix.
    pub fn new(frame: Bytes) -> Self {
        Self::with_element_limit(frame, usize::MAX)
    }

    /// Like [`Self::new`], with a limit on the total number of array elements and tagged fields. A
    /// long string counts as several elements.
    pub fn with_element_limit(frame: Bytes, elements_max: usize) -> Self {
        let end = frame.len();
        let heap_left = end.saturating_mul(HEAP_PER_FRAME_BYTE).saturating_add(HEAP_ALLOWANCE);
        Self { frame, position: 0, end, heap_left, elements: 0, elements_max }
    }

    /// The number of array elements and tagged fields counted toward the limit so far.
    pub fn elements_counted(&self) -> usize {
        self.elements
    }

    /// Counts elements toward the limit, before they are read.
    fn count_elements(&mut self, count: usize) -> Result<()> {
        self.elements = self.elements.saturating_add(count);
        if self.elements > self.elements_max {
            return Err(self.error(DecodeReason::TooManyElements(self.elements_max)));
        }
        Ok(())
    }

    /// How many bytes were read.
    pub fn position(&self) -> usize {
        self.position
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// An error at the current position.
    pub fn error(&self, reason: DecodeReason) -> DecodeError {
        DecodeError { position: self.position, reason }
    }

    /// Reads a one-byte boolean. Any nonzero value is true.
    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.i8()? != 0)
    }

    /// Reads a signed byte.
    pub fn i8(&mut self) -> Result<i8> {
        self.read_fixed().map(i8::from_be_bytes)
    }

    /// Reads a big-endian INT16.
    pub fn i16(&mut self) -> Result<i16> {
        self.read_fixed().map(i16::from_be_bytes)
    }

    /// Reads a big-endian UINT16.
    pub fn u16(&mut self) -> Result<u16> {
        self.read_fixed().map(u16::from_be_bytes)
    }

    /// Reads a big-endian INT32.
    pub fn i32(&mut self) -> Result<i32> {
        self.read_fixed().map(i32::from_be_bytes)
    }

    /// Reads a big-endian INT64.
    pub fn i64(&mut self) -> Result<i64> {
        self.read_fixed().map(i64::from_be_bytes)
    }

    /// Reads a big-endian IEEE 754 double.
    pub fn f64(&mut self) -> Result<f64> {
        self.read_fixed().map(f64::from_be_bytes)
    }

    /// Reads a 16-byte UUID.
    pub fn uuid(&mut self) -> Result<Uuid> {
        self.read_fixed().map(Uuid::from_bytes)
    }

    /// Reads an unsigned varint of at most five bytes.
    #[inline]
    pub fn unsigned_varint(&mut self) -> Result<u32> {
        match self.frame[..self.end].get(self.position) {
            Some(&byte @ ..0x80) => {
                self.position += 1;
                Ok(byte.into())
            }
            _ => self.long_unsigned_varint(),
        }
    }

    fn long_unsigned_varint(&mut self) -> Result<u32> {
        let (value, length) = self.peek_varint(5)?;
        self.position += length;
        // Bits above the 32nd are dropped, as Kafka drops them.
        Ok(value as u32)
    }

    /// Reads a zigzag varint of at most five bytes, as used in records.
    pub fn varint(&mut self) -> Result<i32> {
        let value = self.unsigned_varint()?;
        Ok((value >> 1) as i32 ^ -((value & 1) as i32))
    }

    /// Reads a zigzag varint of at most ten bytes, as used in records.
    pub fn varlong(&mut self) -> Result<i64> {
        let (value, length) = self.peek_varint(10)?;
        self.position += length;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads a non-null string. Malformed UTF-8 is replaced by U+FFFD, as in Kafka.
    pub fn string(&mut self, flexible: bool) -> Result<Str> {
        let at = self.position;
        self.nullable_string(flexible)?.ok_or(unexpected_null_at(at))
    }

    /// Reads a length-prefixed string, or `None` if it is null.
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<Str>> {
        let length = if flexible { self.compact_length()? } else { i64::from(self.i16()?) };
        let Some(length) = self.check_length(length)? else { return Ok(None) };
        if length == 0 {
            return Ok(Some(Str::new()));
        }
        // As in Kafka, limit compact strings to the 32767 bytes of non-compact ones.
        if length > i16::MAX as usize {
            return Err(self.error(DecodeReason::InvalidLength(length as i64)));
        }
        self.count_elements(length / STRING_BYTES_PER_ELEMENT)?;
        if let Ok(string) = Str::try_from(self.take(length)?) {
            return Ok(Some(string));
        }
        let bytes = self.frame.slice(self.position - length..self.position);
        // Budget for the worst case, in which each byte becomes a three-byte U+FFFD.
        self.charge_memory(3 * bytes.len())?;
        self.count_elements(3 * length / STRING_BYTES_PER_ELEMENT)?;
        Ok(Some(Str::from(String::from_utf8_lossy(&bytes).into_owned())))
    }

    /// Reads a non-null byte field.
    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes> {
        let at = self.position;
        self.nullable_bytes(flexible)?.ok_or(unexpected_null_at(at))
    }

    /// Reads a length-prefixed byte field, or `None` if it is null.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>> {
        match self.collection_length(flexible)? {
            Some(length) => self.take(length).map(Some),
            None => Ok(None),
        }
    }

    /// Reads a non-null record set.
    pub fn records(&mut self, flexible: bool) -> Result<Chunks> {
        self.bytes(flexible).map(Chunks::from)
    }

    /// Reads a length-prefixed record set, or `None` if it is null.
    pub fn nullable_records(&mut self, flexible: bool) -> Result<Option<Chunks>> {
        Ok(self.nullable_bytes(flexible)?.map(Chunks::from))
    }

    /// Reads a non-null array. See [`Decoder::nullable_array`].
    pub fn array<T>(
        &mut self,
        flexible: bool,
        version: i16,
        element_size_min: usize,
        element: fn(&mut Self, i16) -> Result<T>,
    ) -> Result<Vec<T>> {
        let at = self.position;
        self.nullable_array(flexible, version, element_size_min, element)?
            .ok_or(unexpected_null_at(at))
    }

    /// Reads a nullable array, whose elements take at least `element_size_min` bytes each.
    pub fn nullable_array<T>(
        &mut self,
        flexible: bool,
        version: i16,
        element_size_min: usize,
        element: fn(&mut Self, i16) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let Some(count) = self.collection_length(flexible)? else { return Ok(None) };
        self.ensure_remaining(count.saturating_mul(element_size_min))?;
        self.count_elements(count)?;
        self.charge_memory(count.saturating_mul(size_of::<T>()))?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(element(self, version)?);
        }
        Ok(Some(elements))
    }

    /// Reads the marker byte of a nullable struct, and returns whether the struct is present.
    pub fn is_struct_present(&mut self) -> Result<bool> {
        Ok(self.i8()? >= 0)
    }

    /// The number of tagged fields that follow; each takes two bytes or more.
    #[inline]
    pub fn tag_count(&mut self) -> Result<u32> {
        let count = self.unsigned_varint()?;
        if count == 0 {
            return Ok(0);
        }
        self.ensure_remaining((count as usize).saturating_mul(2))?;
        self.count_elements(count as usize)?;
        Ok(count)
    }

    /// Enters a tagged field. Until [`Decoder::end_tag`], only its bytes can be read.
    pub fn begin_tag(&mut self) -> Result<Tag> {
        let number = self.unsigned_varint()?;
        let size = self.unsigned_varint()? as usize;
        self.ensure_remaining(size)?;
        let outer_end = self.end;
        self.end = self.position + size;
        Ok(Tag { number, outer_end })
    }

    /// Skips the remaining bytes of a tagged field that the schema does not define.
    pub fn skip_tag(&mut self) {
        self.position = self.end;
    }

    /// Leaves a tagged field, which must have been read to its end.
    pub fn end_tag(&mut self, tag: Tag) -> Result<()> {
        match self.remaining() {
            0 => self.end = tag.outer_end,
            left => {
                return Err(self.error(DecodeReason::TaggedFieldSize { tag: tag.number, left }));
            }
        }
        Ok(())
    }

    /// Skips all tagged fields, for a struct whose schema defines none.
    #[inline]
    pub fn skip_tags(&mut self) -> Result<()> {
        match self.tag_count()? {
            0 => Ok(()),
            count => self.skip_counted_tags(count),
        }
    }

    fn skip_counted_tags(&mut self, count: u32) -> Result<()> {
        for _ in 0..count {
            let tag = self.begin_tag()?;
            self.skip_tag();
            self.end_tag(tag)?;
        }
        Ok(())
    }

    /// Reads the length of an array or byte field. Returns `None` if the field is null.
    #[inline]
    fn collection_length(&mut self, flexible: bool) -> Result<Option<usize>> {
        let length = if flexible { self.compact_length()? } else { i64::from(self.i32()?) };
        self.check_length(length)
    }

    fn compact_length(&mut self) -> Result<i64> {
        Ok(i64::from(self.unsigned_varint()?) - 1)
    }

    fn check_length(&self, length: i64) -> Result<Option<usize>> {
        match usize::try_from(length) {
            Ok(length) => self.ensure_remaining(length).map(|()| Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(self.error(DecodeReason::InvalidLength(length))),
        }
    }

    fn take(&mut self, length: usize) -> Result<Bytes> {
        self.ensure_remaining(length)?;
        let bytes = self.frame.slice(self.position..self.position + length);
        self.position += length;
        Ok(bytes)
    }

    fn read_fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        match self.frame[self.position..self.end].first_chunk() {
            Some(bytes) => {
                self.position += N;
                Ok(*bytes)
            }
            None => Err(self.truncated_error(N)),
        }
    }

    /// A varint's raw value and how many bytes it takes.
    fn peek_varint(&self, length_max: usize) -> Result<(u64, usize)> {
        let mut value = 0;
        for (i, &byte) in self.frame[self.position..self.end].iter().take(length_max).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte & 0x80 == 0 {
                return Ok((value, i + 1));
            }
        }
        Err(if self.remaining() < length_max {
            self.truncated_error(self.remaining() + 1)
        } else {
            self.error(DecodeReason::VarintTooLong(length_max))
        })
    }

    fn ensure_remaining(&self, wanted: usize) -> Result<()> {
        if wanted > self.remaining() { Err(self.truncated_error(wanted)) } else { Ok(()) }
    }

    fn charge_memory(&mut self, heap: usize) -> Result<()> {
        match self.heap_left.checked_sub(heap) {
            Some(left) => {
                self.heap_left = left;
                Ok(())
            }
            None => Err(self.error(DecodeReason::TooMuchMemory)),
        }
    }

    #[cold]
    fn truncated_error(&self, wanted: usize) -> DecodeError {
        self.error(DecodeReason::Truncated { wanted, remaining: self.remaining() })
    }
}

fn unexpected_null_at(position: usize) -> DecodeError {
    DecodeError { position, reason: DecodeReason::UnexpectedNull }
}
