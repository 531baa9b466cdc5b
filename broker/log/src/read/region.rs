//! Finds the bytes of a disk read in the page cache, so that the kernel can send them from there.

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use records::HEADER_BYTES;

use super::{BatchCursor, COLD_BYTES_MAX, DiskRead, FirstBatch, Search, SegmentExtent};
use crate::checked::CheckTime;
use crate::disk::ReadMode;
use crate::shared::SharedLogResources;

/// The minimum size of a zero-copy read. A smaller one is cheaper to copy.
const REGION_BYTES_MIN: u32 = 64 << 10;
/// The read size for locating a batch: the default `index.interval.bytes` plus one batch header.
const SEARCH_BYTES: usize = 4096 + HEADER_BYTES;
/// Reading the header of a batch of this size costs less than sending half of it in vain.
const LARGE_BATCH_BYTES: usize = 32 << 10;
/// For how long a region's pages are taken to be still cached.
const RESIDENCY_MS: i64 = 10;

/// Whether the broker checks the CRCs of the record batches in a zero-copy read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZeroCopy {
    /// The broker checks no CRC, and leaves that to the consumer.
    Unchecked,
    /// The broker has checked the CRCs of the copy in the page cache, within the last
    /// `janus.fetch.check.expiration.ms`.
    Checked,
}

/// The byte range of a segment's `.log` file that a Fetch response sends with `sendfile`. It starts
/// with a whole record batch, and may end with a partial one.
#[derive(Debug)]
pub struct SegmentRegion {
    extent: SegmentExtent,
    bytes: Range<u32>,
    base_offset: i64,
    is_truncated: Arc<AtomicBool>,
    /// `None` for [`ZeroCopy::Unchecked`].
    check: Option<RegionCheck>,
}

#[derive(Debug)]
struct RegionCheck {
    shared: Arc<SharedLogResources>,
    /// Whether the region was read and verified for this send.
    is_new: bool,
    resident_ms: i64,
}

impl AsFd for SegmentRegion {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.extent.file.as_fd()
    }
}

impl SegmentRegion {
    pub fn bytes(&self) -> Range<u64> {
        self.bytes.start.into()..self.bytes.end.into()
    }

    /// How many bytes were read to verify the region.
    pub fn verified_bytes(&self) -> usize {
        if self.check.as_ref().is_some_and(|it| it.is_new) { self.bytes.len() } else { 0 }
    }

    /// Whether the file still has what was checked, from `position` to the end of the region. If
    /// not, [`Self::read_again`] may have it.
    pub fn is_sendable_from(&self, position: u64) -> bool {
        let holds = |it: &RegionCheck| {
            let Some(time) = it.shared.check_time() else { return false };
            // Ask the kernel first, because a read forgets the checks before it loads a page.
            (time.now_ms - it.resident_ms < RESIDENCY_MS
                || page_cache::is_resident(self.as_fd(), position..self.bytes.end.into()))
                && self.extent.checked_until(position as u32, time) >= self.bytes.end
        };
        !self.is_truncated.load(Ordering::Acquire) && self.check.as_ref().is_none_or(holds)
    }

    /// Reads and verifies the whole region, and may wait for the disk. `None` if it is corrupt, or
    /// if the log was truncated, because other records may have replaced its own.
    pub fn read_again(&self) -> Option<Bytes> {
        let is_truncated = || self.is_truncated.load(Ordering::Acquire);
        if is_truncated() {
            return None;
        }
        let (Range { start, end }, len) = (self.bytes.clone(), self.bytes.len());
        let (extent, mode) = (&self.extent, ReadMode::Blocking);
        let mut cursor =
            BatchCursor::new(extent, mode, self.base_offset, start, len + HEADER_BYTES).ok()?;
        let bytes = (cursor.bytes.len() >= len).then(|| cursor.bytes.slice(..len))?;
        let is_valid = matches!(cursor.verify(self.base_offset, end), (end, None) if end > start);
        (is_valid && !is_truncated()).then_some(bytes)
    }
}

impl DiskRead {
    /// Returns the region for a zero-copy send, without batches at or above the read's limit offset.
    /// It never waits for the disk.
    ///
    /// Returns `None` if the read is small or not in the page cache, and after an offset gap or any
    /// error. The caller then falls back to [`Self::execute`].
    pub fn zero_copy_region(&self, rule: ZeroCopy) -> Option<SegmentRegion> {
        let extent = self.extents.first().filter(|_| self.shared.allows_zero_copy())?;
        let mode = ReadMode::CachedOnly(&self.shared.buffers);
        let time = match rule {
            ZeroCopy::Unchecked => None,
            ZeroCopy::Checked => Some(self.shared.check_time()?),
        };
        let generation = extent.file.checked()?.generation();
        let entry = extent.start.execute_with(mode).ok()?;
        let Search::Found(FirstBatch { mut cursor, header, passed }) =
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
        let (end, check) = match time {
            None => {
                extent.file.read_with(mode, (end_max - 1).into(), 1).ok()?;
                (cursor.end_without_partial_large_batch(end_max)?, None)
            }
            Some(time) => {
                let known = extent.checked_until(start, time).min(end_max);
                let is_new = known < end_min;
                let end = if is_new {
                    let (end, None) = cursor.verify(passed, end_max) else { return None };
                    let mut checked = extent.file.checked()?;
                    (checked.generation() == generation).then(|| checked.add(start..end, time))?;
                    end
                } else {
                    let bytes = start.into()..known.into();
                    page_cache::is_resident(extent.file.as_fd(), bytes).then_some(())?;
                    cursor.end_without_partial_large_batch(known)?
                };
                let shared = self.shared.clone();
                (end, Some(RegionCheck { shared, is_new, resident_ms: time.now_ms }))
            }
        };
        (end > start).then(|| SegmentRegion {
            extent: extent.clone(),
            bytes: start..end,
            base_offset: header.base_offset,
            is_truncated: self.is_truncated.clone(),
            check,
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

impl SegmentExtent {
    fn checked_until(&self, position: u32, time: CheckTime) -> u32 {
        self.file.checked().map_or(position, |it| it.checked_until(position, time))
    }
}
