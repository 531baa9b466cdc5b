//! An object: batches exactly as in the log, followed by a footer.
//!
//! The footer divides the batches into blocks, which are the unit of reading and of checking. It also
//! lists every aborted transaction that overlaps the object, so one object serves a read.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use metadata::{LastBatch, Uuid};
use mutants::Mutant;
use records::{BatchHeader, NO_TIMESTAMP, crc32c};
use serde::{Deserialize, Serialize};

use crate::frame::{self, FormatError, Magic, ensure};
use crate::manifest::{Contents, Span};

const FOOTER: Magic = *b"JTO";
const BLOCKS_PER_OBJECT: usize = 32;
/// Enough for most footers, so that adding one does not copy the batches.
const FOOTER_CAPACITY: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footer {
    pub tier: Uuid,
    /// The first batch may start earlier, if DeleteRecords has deleted a part of it.
    pub start_offset: i64,
    pub blocks: Vec<Block>,
    /// Ordered by the offset of the marker.
    pub aborts: Vec<Abort>,
}

/// Whole batches, from the end of the previous block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub end_offset: i64,
    pub end_position: u64,
    /// The CRC-32C of all its bytes. A batch's own does not cover its offset and leader epoch.
    pub crc: u32,
    pub max_timestamp: i64,
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Abort {
    /// The offset of its marker.
    pub last_offset: i64,
    pub first_offset: i64,
    pub producer_id: i64,
}

impl Abort {
    fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.last_offset >= offsets.start && self.first_offset < offsets.end
    }
}

impl Footer {
    /// Decodes the footer of the object that `span` of `tier` names.
    pub fn decode(bytes: &[u8], tier: Uuid, span: &Span) -> Result<Self, FormatError> {
        let it: Self = frame::decode(FOOTER, bytes)?;
        let ends = it.blocks.iter().map(|block| (block.end_offset, block.end_position));
        let ends = Vec::from_iter([(it.start_offset, 0)].into_iter().chain(ends));
        ensure(ends.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "its blocks are not in order")?;
        let is_expected = (it.tier, it.start_offset) == (tier, span.start_offset)
            && ends.last() == Some(&(span.end_offset, span.size_bytes));
        ensure(is_expected, "it belongs to another key")?;
        Ok(it)
    }

    /// The index of the block that has `offset`, or else follows it.
    pub fn block_of(&self, offset: i64) -> usize {
        self.blocks.partition_point(|it| it.end_offset <= offset)
    }

    /// Where a block is in the object.
    pub fn positions(&self, index: usize) -> Range<u64> {
        let start = index.checked_sub(1).map_or(0, |it| self.blocks[it].end_position);
        start..self.blocks[index].end_position
    }

    /// Validates the length, the CRC and the end offset of a downloaded block against this footer.
    pub fn check(&self, index: usize, bytes: &[u8]) -> Result<(), FormatError> {
        let Range { start, end } = self.positions(index);
        ensure(bytes.len() as u64 == end - start, "it ends inside a block")?;
        ensure(crc32c(bytes) == self.blocks[index].crc, "a block has the wrong CRC")?;
        let last = records::batches(bytes).try_fold(None, |_, it| it.map(|(_, it)| Some(it)));
        let end_offset = last.ok().flatten().map(|it| it.next_offset());
        ensure(end_offset == Some(self.blocks[index].end_offset), "a block has other batches")
    }

    pub fn aborts_in(&self, offsets: Range<i64>) -> impl Iterator<Item = Abort> {
        self.aborts.iter().copied().filter(move |it| it.overlaps(&offsets))
    }
}

/// Collects consecutive batches into an object.
#[derive(Debug)]
pub struct ObjectBuilder {
    footer: Footer,
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The block that is being filled. Its position and CRC are set when it ends.
    open: Option<Block>,
    aborts: BTreeSet<Abort>,
    last: Option<BatchHeader>,
    is_full: bool,
}

impl ObjectBuilder {
    /// `expected_bytes` is an estimate of the batches' size.
    pub fn new(tier: Uuid, start_offset: i64, bytes_max: usize, expected_bytes: usize) -> Self {
        Self {
            footer: Footer { tier, start_offset, blocks: Vec::new(), aborts: Vec::new() },
            bytes: Vec::with_capacity(expected_bytes.min(bytes_max) + FOOTER_CAPACITY),
            bytes_max,
            open: None,
            aborts: BTreeSet::new(),
            last: None,
            is_full: false,
        }
    }

    pub fn end_offset(&self) -> i64 {
        self.last.map_or(self.footer.start_offset, |it| it.next_offset())
    }

    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Adds the whole batches of `record_set` that fit, and start below `limit_offset`. The first
    /// batch of an object always fits.
    pub fn push(&mut self, record_set: &[u8], limit_offset: i64) {
        for (range, header) in records::batches(record_set).map_while(Result::ok) {
            if self.is_full || header.base_offset >= limit_offset {
                return;
            }
            if header.next_offset() <= self.end_offset() {
                continue;
            }
            if self.last.is_some() && self.bytes.len() + range.len() > self.bytes_max {
                self.is_full = true;
                return;
            }
            let block_bytes = self.bytes.len() - self.closed_bytes() + range.len();
            if block_bytes > self.bytes_max / BLOCKS_PER_OBJECT {
                self.close_block();
            }
            self.bytes.extend_from_slice(&record_set[range]);
            let before = self.open.map_or(NO_TIMESTAMP, |it| it.max_timestamp);
            let (end_offset, max_timestamp) =
                (header.next_offset(), before.max(header.max_timestamp));
            self.open = Some(Block { end_offset, end_position: 0, crc: 0, max_timestamp });
            (self.last, self.is_full) = (Some(header), self.bytes.len() >= self.bytes_max);
        }
    }

    /// Adds aborted transactions, which may repeat or lie outside the object.
    pub fn add_aborts(&mut self, aborts: impl IntoIterator<Item = Abort>) {
        self.aborts.extend(aborts);
    }

    fn closed_bytes(&self) -> usize {
        self.footer.blocks.last().map_or(0, |it| it.end_position as usize)
    }

    fn close_block(&mut self) {
        if let Some(block) = self.open.take() {
            let (crc, end_position) =
                (crc32c(&self.bytes[self.closed_bytes()..]), self.bytes.len());
            self.footer.blocks.push(Block { crc, end_position: end_position as u64, ..block });
        }
    }

    /// The object, its span and its last batch. `None` if it has no batch.
    pub fn finish(mut self, nonce: u32, now_ms: i64) -> Option<(Bytes, Span, LastBatch)> {
        self.close_block();
        let (last, offsets) = (self.last?, self.footer.start_offset..self.end_offset());
        let is_omitted =
            |it: &Abort| it.last_offset >= offsets.end && mutants::active(Mutant::OmitLaterAborts);
        let aborts = self.aborts.iter().filter(|it| it.overlaps(&offsets) && !is_omitted(it));
        self.footer.aborts = aborts.copied().collect();
        let footer = frame::encode(FOOTER, &self.footer);
        let timestamps = self.footer.blocks.iter().map(|it| it.max_timestamp);
        let span = Span {
            start_offset: offsets.start,
            end_offset: offsets.end,
            size_bytes: self.bytes.len() as u64,
            max_timestamp: timestamps.fold(NO_TIMESTAMP, i64::max),
            written_ms: now_ms,
            contents: Contents::Object { nonce, footer_bytes: footer.len() as u32 },
        };
        self.bytes.reserve_exact(footer.len());
        self.bytes.extend_from_slice(&footer);
        Some((self.bytes.into(), span, crate::continuity::identity(&last)))
    }
}
