//! A record set in pieces.
//!
//! A Fetch response is written from several segments of the log. Joining them first would copy
//! every byte once more, so a record set is a list of buffers that are written one after the other.

use std::fmt::Debug;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

/// A byte sequence that is stored in several buffers or file regions, to avoid copying.
#[derive(Clone, Debug, Default)]
pub struct Chunks(pub Vec<Piece>);

/// A part of a record set or of a frame.
#[derive(Clone, Debug)]
pub enum Piece {
    Memory(Bytes),
    /// Bytes that the kernel sends from a file. Only a broker's outgoing Fetch response has them.
    File(Box<FileRegion>),
}

/// A range of an open file.
#[derive(Clone)]
pub struct FileRegion {
    pub file: Arc<dyn RegionFile>,
    pub bytes: Range<u64>,
}

/// The file of one [`FileRegion`]. It may change while the region waits to be sent.
pub trait RegionFile: AsFd + Send + Sync {
    /// Whether the file still has the region's records.
    fn is_sendable(&self) -> bool;
}

impl Debug for FileRegion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} of {:?}", self.bytes, self.file.as_fd())
    }
}

impl Piece {
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(region) => (region.bytes.end - region.bytes.start) as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, unless they are in a file.
    pub fn in_memory(&self) -> Option<&Bytes> {
        match self {
            Self::Memory(bytes) => Some(bytes),
            Self::File(_) => None,
        }
    }

    /// Drops the first `count` bytes.
    pub fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(region) => region.bytes.start += count as u64,
        }
    }
}

impl Chunks {
    /// The number of bytes in all pieces.
    pub fn len(&self) -> usize {
        self.0.iter().map(Piece::len).sum()
    }

    /// Whether no piece holds a byte.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Piece::is_empty)
    }

    /// The pieces as one buffer; copies only when there is more than one.
    ///
    /// # Panics
    /// If a piece is in a file, which no decoded message has.
    pub fn to_bytes(&self) -> Bytes {
        let mut pieces =
            self.0.iter().map(|it| it.in_memory().expect("only a socket takes a file"));
        if pieces.len() <= 1 {
            return pieces.next().cloned().unwrap_or_default();
        }
        let mut joined = BytesMut::with_capacity(self.len());
        pieces.for_each(|piece| joined.extend_from_slice(piece));
        joined.freeze()
    }
}

impl From<Bytes> for Chunks {
    fn from(bytes: Bytes) -> Self {
        Self(vec![Piece::Memory(bytes)])
    }
}

impl FromIterator<Bytes> for Chunks {
    fn from_iter<T: IntoIterator<Item = Bytes>>(buffers: T) -> Self {
        Self(buffers.into_iter().map(Piece::Memory).collect())
    }
}

/// Compares the bytes, regardless of how they are split into pieces.
impl PartialEq for Chunks {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.to_bytes() == other.to_bytes()
    }
}

impl Eq for Chunks {}
