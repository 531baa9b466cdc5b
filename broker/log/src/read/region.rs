//! Locates the bytes of a disk read without reading them, for zero-copy fetches.

use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use records::HEADER_BYTES;

use super::{BatchCursor, COLD_BYTES_MAX, DiskRead, SegmentExtent};
use crate::disk::ReadMode;

/// The minimum size of a zero-copy read. A smaller one is cheaper to copy.
const REGION_BYTES_MIN: usize = 64 << 10;
/// The read size for locating a batch: the default `index.interval.bytes` plus one batch header.
const SEARCH_BYTES: usize = 4096 + HEADER_BYTES;

impl DiskRead {
    /// Returns the file and byte range for a zero-copy send. The range starts with a whole batch,
    /// may end inside one, and excludes batches at or above the read's limit offset. No CRC is
    /// checked.
    ///
    /// Returns `None` if the read is small, if either end of the range is not in the page cache, or
    /// after an offset gap or any error. The caller then falls back to [`Self::execute`].
    pub fn zero_copy_region(&self) -> Option<(Arc<dyn AsFd + Send + Sync>, Range<u64>)> {
        let (extent, mode) = (self.extents.first()?, ReadMode::CachedOnly(&self.buffers));
        let (from, bytes_max) = (self.bounds.from, self.bounds.bytes_max.min(COLD_BYTES_MAX));
        let indexed = extent.start.execute_with(mode).ok()?.map_or(0, |it| it.position);
        let mut buffer =
            BatchCursor::new(extent, mode, from, indexed.min(extent.end), SEARCH_BYTES).ok()?;
        let mut offsets = extent.offsets.clone();
        let first = loop {
            let header = buffer.next_header_within(&mut offsets).ok()??;
            if header.last_offset() >= from {
                break header;
            }
            buffer.skip(header.size_bytes());
        };
        let len = bytes_max
            .min(self.visible_end_position(extent, mode)?.checked_sub(buffer.at)? as usize);
        if first.base_offset > from || len < first.size_bytes().max(REGION_BYTES_MIN) {
            return None;
        }
        let bytes = u64::from(buffer.at)..u64::from(buffer.at) + len as u64;
        extent.file.read_with(mode, bytes.end - 1, 1).ok()?;
        Some((extent.file.clone(), bytes))
    }

    /// A flag that the log sets before its next truncation. The bytes of [`Self::zero_copy_region`]
    /// must not be sent after that, because other records may replace them.
    pub fn truncation_flag(&self) -> Arc<AtomicBool> {
        self.is_truncated.clone()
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
