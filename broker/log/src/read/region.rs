//! Finds the bytes of a disk read in the page cache, so that the kernel can send them from there.
//!
//! The kernel may load a page again from a faulty disk at any time, so no check would hold for the bytes
//! that it sends. They are unchecked, and only `janus.fetch.zero.copy.enable` asks for them.

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use records::HEADER_BYTES;

use super::{BatchCursor, COLD_BYTES_MAX, DiskRead, FirstBatch, Search, SegmentExtent};
use crate::disk::{DiskFile, ReadMode};

/// The minimum size of a zero-copy read. A smaller one is cheaper to copy.
const REGION_BYTES_MIN: u32 = 64 << 10;
/// The read size for locating a batch: the default `index.interval.bytes` plus one batch header.
const SEARCH_BYTES: usize = 4096 + HEADER_BYTES;
/// Reading the header of a batch of this size costs less than sending half of it in vain.
const LARGE_BATCH_BYTES: usize = 32 << 10;

/// The byte range of a segment's `.log` file that a Fetch response sends with `sendfile`. It starts
/// with a whole record batch, and may end with a partial one.
#[derive(Debug)]
pub struct SegmentRegion {
    file: Arc<DiskFile>,
    bytes: Range<u32>,
    is_truncated: Arc<AtomicBool>,
}

impl AsFd for SegmentRegion {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl SegmentRegion {
    pub fn bytes(&self) -> Range<u64> {
        self.bytes.start.into()..self.bytes.end.into()
    }

    /// Whether the log was truncated since the read was planned. Other records may have replaced
    /// those of the region.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated.load(Ordering::Acquire)
    }
}

impl DiskRead {
    /// Returns the region for a zero-copy send, without batches at or above the read's limit offset.
    /// It never waits for the disk.
    ///
    /// Returns `None` if the read is small or not in the page cache, and after an offset gap or any
    /// error. The caller then falls back to [`Self::execute`].
    pub fn zero_copy_region(&self) -> Option<SegmentRegion> {
        let extent = self.extents.first().filter(|_| self.shared.allows_zero_copy())?;
        let mode = ReadMode::CachedOnly(&self.shared.buffers);
        let entry = extent.start.execute_with(mode).ok()?;
        let Search::Found(FirstBatch { mut cursor, header, .. }) =
            self.find_first_batch(extent, entry, mode, SEARCH_BYTES).ok()?
        else {
            return None;
        };
        let (start, bytes_max) = (cursor.at, self.bounds.bytes_max.min(COLD_BYTES_MAX) as u32);
        let end_min = start + REGION_BYTES_MIN.max(header.size_bytes() as u32);
        let end_max = self.visible_end_position(extent, mode)?.min(start + bytes_max);
        if header.base_offset > self.bounds.from || end_max < end_min {
            return None;
        }
        extent.file.read_with(mode, (end_max - 1).into(), 1).ok()?;
        let end = cursor.end_without_partial_large_batch(end_max)?;
        (end > start).then(|| SegmentRegion {
            file: extent.file.clone(),
            bytes: start..end,
            is_truncated: self.is_truncated.clone(),
        })
    }

    /// The file position at which a zero-copy read must stop, so that it sends no batch at or above
    /// `limit_offset`.
    fn visible_end_position(&self, extent: &SegmentExtent, mode: ReadMode<'_>) -> Option<u32> {
        let limit = self.bounds.limit_offset;
        if extent.offsets.end < limit {
            return Some(extent.end);
        }
        let position =
            self.last_visible.as_ref()?.execute_with(mode).ok()??.position.min(extent.end);
        // Verify the position against the batch header, because the index has no checksum.
        let header =
            BatchCursor::new(extent, mode, limit, position, HEADER_BYTES).ok()?.header().ok()??;
        (header.base_offset < limit).then_some(position)
    }
}

impl BatchCursor<'_> {
    /// Moves `end` back to the start of a batch that it cuts, if the batches are large.
    fn end_without_partial_large_batch(&mut self, end: u32) -> Option<u32> {
        self.read_bytes = HEADER_BYTES;
        while self.at < end {
            match self.header().ok()??.size_bytes() {
                size if size > (end - self.at) as usize => return Some(self.at),
                ..LARGE_BATCH_BYTES => break,
                size => self.skip(size),
            }
        }
        Some(end)
    }
}
