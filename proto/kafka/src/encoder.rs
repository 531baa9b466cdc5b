//! Writes Kafka's wire types into a frame of several buffers.
//!
//! Everything except large record sets goes into one growing buffer. For a large record set, the
//! encoder keeps a reference and its position, so that it reaches the socket without a copy.

use bytes::Bytes;
use uuid::Uuid;

use crate::{Chunks, Piece, Str};

/// Record set buffers of at least this size are referenced by the frame instead of copied into it.
const PIECE_BYTES_MIN: usize = 1024;

/// Why a message cannot be written in a version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A field has a non-default value, but does not exist in this version.
    #[error("{field} cannot be sent in version {version}")]
    UnsupportedField {
        /// The field's name, in the form `Struct.field`.
        field: &'static str,
        /// The version of the message.
        version: i16,
    },
    /// A field is null but the version does not allow it.
    #[error("{field} must not be null in version {version}")]
    UnexpectedNull {
        /// The field's name, in the form `Struct.field`.
        field: &'static str,
        /// The version of the message.
        version: i16,
    },
    /// The message does not exist in the version.
    #[error("unsupported version {version} of {message}")]
    UnsupportedVersion {
        /// The message's name in Kafka's schemas.
        message: &'static str,
        /// The version that was asked for.
        version: i16,
    },
    /// A string, byte field, array or frame is too long for its length prefix.
    #[error("length {0} is too large to be sent")]
    TooLong(usize),
}

type Result<T> = std::result::Result<T, EncodeError>;

/// A frame that is being written.
#[derive(Debug, Default)]
pub struct Encoder {
    head: Vec<u8>,
    /// The record set buffers that were not copied, each with its insertion position in `head`.
    pieces: Vec<(usize, Piece)>,
    pieces_len: usize,
}

/// The tagged fields of a struct while they are written; see [`Encoder::begin_tags`].
#[derive(Debug)]
pub struct Tags {
    count_at: usize,
}

impl Encoder {
    /// Creates an encoder with capacity for a small message.
    pub fn new() -> Self {
        Self::with_capacity(256)
    }

    /// Creates an encoder with `capacity` bytes for everything except large record sets.
    pub fn with_capacity(capacity: usize) -> Self {
        Self { head: Vec::with_capacity(capacity), pieces: Vec::new(), pieces_len: 0 }
    }

    /// How many bytes the frame has.
    pub fn len(&self) -> usize {
        self.head.len() + self.pieces_len
    }

    /// Whether nothing was written yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the encoded frame as a list of buffers, with large record sets as separate ones.
    pub fn finish(self) -> Chunks {
        let head = Bytes::from(self.head);
        if self.pieces.is_empty() && !head.is_empty() {
            return Chunks::from(head);
        }
        let mut chunks = Vec::with_capacity(2 * self.pieces.len() + 1);
        let mut start = 0;
        for (at, piece) in self.pieces {
            if at > start {
                chunks.push(Piece::Memory(head.slice(start..at)));
                start = at;
            }
            chunks.push(piece);
        }
        if start < head.len() {
            chunks.push(Piece::Memory(head.slice(start..)));
        }
        Chunks(chunks)
    }

    /// Writes a boolean as one byte, 1 or 0.
    pub fn bool(&mut self, value: bool) {
        self.i8(i8::from(value));
    }

    /// Writes a signed byte.
    pub fn i8(&mut self, value: i8) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian INT16.
    pub fn i16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian UINT16.
    pub fn u16(&mut self, value: u16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian INT32.
    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian INT64.
    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian IEEE 754 double.
    pub fn f64(&mut self, value: f64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a 16-byte UUID.
    pub fn uuid(&mut self, value: Uuid) {
        self.raw(value.as_bytes());
    }

    /// Writes an unsigned varint of up to five bytes.
    #[inline]
    pub fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.head.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.head.push(value as u8);
    }

    /// Writes a zigzag varint, as used in records.
    pub fn varint(&mut self, value: i32) {
        self.unsigned_varint(((value << 1) ^ (value >> 31)) as u32);
    }

    /// Writes a zigzag varint of up to ten bytes, as used in records.
    pub fn varlong(&mut self, value: i64) {
        let (bytes, length) = varint_bytes(((value << 1) ^ (value >> 63)) as u64);
        self.raw(&bytes[..length]);
    }

    /// Writes a length-prefixed string. Kafka allows at most 32767 bytes.
    pub fn string(&mut self, value: &str, flexible: bool) -> Result<()> {
        let length = i16::try_from(value.len()).map_err(|_| EncodeError::TooLong(value.len()))?;
        if flexible {
            self.unsigned_varint(length as u32 + 1);
        } else {
            self.i16(length);
        }
        self.raw(value.as_bytes());
        Ok(())
    }

    /// Writes a string, or the null length for `None`.
    pub fn nullable_string(&mut self, value: Option<&Str>, flexible: bool) -> Result<()> {
        match value {
            Some(value) => self.string(value, flexible),
            None if flexible => {
                self.unsigned_varint(0);
                Ok(())
            }
            None => {
                self.i16(-1);
                Ok(())
            }
        }
    }

    /// Writes a length-prefixed byte field.
    pub fn bytes(&mut self, value: &[u8], flexible: bool) -> Result<()> {
        self.collection_length(value.len(), flexible)?;
        self.raw(value);
        Ok(())
    }

    /// Writes a byte field, or the null length for `None`.
    pub fn nullable_bytes(&mut self, value: Option<&Bytes>, flexible: bool) -> Result<()> {
        match value {
            Some(value) => self.bytes(value, flexible),
            None => {
                self.null_collection(flexible);
                Ok(())
            }
        }
    }

    /// Writes a length-prefixed record set, without copying its large buffers.
    pub fn records(&mut self, value: &Chunks, flexible: bool) -> Result<()> {
        self.collection_length(value.len(), flexible)?;
        for piece in &value.0 {
            if let Some(bytes) = piece.in_memory().filter(|it| it.len() < PIECE_BYTES_MIN) {
                self.raw(bytes);
            } else {
                self.pieces.push((self.head.len(), piece.clone()));
                self.pieces_len += piece.len();
            }
        }
        Ok(())
    }

    /// Writes a record set, or the null length for `None`.
    pub fn nullable_records(&mut self, value: Option<&Chunks>, flexible: bool) -> Result<()> {
        match value {
            Some(value) => self.records(value, flexible),
            None => {
                self.null_collection(flexible);
                Ok(())
            }
        }
    }

    /// Writes an array's length and then its elements.
    pub fn array<T>(
        &mut self,
        value: &[T],
        flexible: bool,
        version: i16,
        element: fn(&T, &mut Self, i16) -> Result<()>,
    ) -> Result<()> {
        self.collection_length(value.len(), flexible)?;
        value.iter().try_for_each(|each| element(each, self, version))
    }

    /// Writes an array, or the null length for `None`.
    pub fn nullable_array<T>(
        &mut self,
        value: Option<&Vec<T>>,
        flexible: bool,
        version: i16,
        element: fn(&T, &mut Self, i16) -> Result<()>,
    ) -> Result<()> {
        match value {
            Some(value) => self.array(value, flexible, version, element),
            None => {
                self.null_collection(flexible);
                Ok(())
            }
        }
    }

    /// Writes the marker byte that tells whether a nullable struct is present.
    pub fn presence_marker(&mut self, present: bool) {
        self.i8(if present { 1 } else { -1 });
    }

    /// Ends a struct with a tagged field count of zero.
    pub fn no_tags(&mut self) {
        self.i8(0);
    }

    /// Starts a struct's tagged fields. Reserves one byte for their varint count, which is enough
    /// because every schema has far fewer than 128.
    pub fn begin_tags(&mut self) -> Tags {
        self.no_tags();
        Tags { count_at: self.head.len() - 1 }
    }

    /// Starts a tagged field, and returns the position of its value. Tags must be in ascending
    /// order.
    pub fn begin_tag(&mut self, tags: &Tags, number: u32) -> usize {
        self.head[tags.count_at] += 1;
        self.unsigned_varint(number);
        self.head.len()
    }

    /// Ends a tagged field by inserting its size before its value, which begins at `start`.
    pub fn end_tag(&mut self, start: usize) {
        let size = self.head.len() - start;
        let (bytes, length) = varint_bytes(size as u64);
        self.raw(&bytes[..length]);
        self.head[start..].rotate_right(length);
    }

    /// Overwrites four bytes at the start of the frame, which were kept free for its length.
    pub(crate) fn set_length_prefix(&mut self, length: i32) {
        self.head[..4].copy_from_slice(&length.to_be_bytes());
    }

    #[inline]
    fn collection_length(&mut self, length: usize, flexible: bool) -> Result<()> {
        let length = i32::try_from(length).map_err(|_| EncodeError::TooLong(length))?;
        if flexible {
            self.unsigned_varint(length as u32 + 1);
        } else {
            self.i32(length);
        }
        Ok(())
    }

    fn null_collection(&mut self, flexible: bool) {
        if flexible {
            self.unsigned_varint(0);
        } else {
            self.i32(-1);
        }
    }

    #[inline]
    fn raw(&mut self, bytes: &[u8]) {
        self.head.extend_from_slice(bytes);
    }
}

/// Unwraps a field that is not nullable in this version, or fails if it is null.
pub(crate) fn required<'a, T>(
    value: &'a Option<T>,
    field: &'static str,
    version: i16,
) -> Result<&'a T> {
    value.as_ref().ok_or(EncodeError::UnexpectedNull { field, version })
}

fn varint_bytes(mut value: u64) -> ([u8; 10], usize) {
    let mut bytes = [0; 10];
    let mut length = 0;
    loop {
        bytes[length] = (value & 0x7f) as u8;
        value >>= 7;
        length += 1;
        if value == 0 {
            return (bytes, length);
        }
        bytes[length - 1] |= 0x80;
    }
}
