//! The subset of the LZ4 frame format that Kafka clients read: one complete frame of independent
//! blocks, without a dictionary.
//!
//! The frame decoder of `lz4_flex` also accepts linked blocks, legacy frames and a missing end mark,
//! and cannot be reset after an error. So only the blocks are left to that library.

use std::hash::Hasher;
use std::io;

use bytes::Buf;
use twox_hash::XxHash32;

const MAGIC: u32 = 0x184d_2204;
const VERSION_1: u8 = 0x40;
/// The mask of the frame flags that must have fixed values: version, reserved bit and dictionary.
const FIXED_FLAGS: u8 = 0xc3;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
const UNCOMPRESSED_BLOCK: u32 = 1 << 31;

/// A frame that is being read.
pub(crate) struct Frame<'a> {
    rest: &'a [u8],
    flags: u8,
    pub(crate) block_bytes_max: usize,
    /// The decompressed size that the frame header declares, or 0 if unknown.
    declared_bytes: u64,
    content_bytes: u64,
    content_hash: XxHash32,
}

impl<'a> Frame<'a> {
    pub(crate) fn open(frame: &'a [u8]) -> io::Result<Self> {
        let mut rest = frame;
        ensure(rest.try_get_u32_le()? == MAGIC, "not an LZ4 frame")?;
        let (flags, block_size) = (rest.try_get_u8()?, rest.try_get_u8()?);
        ensure(flags & FIXED_FLAGS == VERSION_1, "unsupported frame flags")?;
        ensure(flags & INDEPENDENT_BLOCKS != 0, "linked blocks are not supported")?;
        ensure(matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70), "invalid maximum block size")?;
        let declared_bytes = if flags & CONTENT_SIZE == 0 { 0 } else { rest.try_get_u64_le()? };
        let hash = XxHash32::oneshot(0, &frame[4..frame.len() - rest.len()]);
        ensure(rest.try_get_u8()? == (hash >> 8) as u8, "wrong frame descriptor checksum")?;
        Ok(Self {
            rest,
            flags,
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            declared_bytes,
            content_bytes: 0,
            content_hash: XxHash32::with_seed(0),
        })
    }

    /// Decompresses the next block into `output`, which is `block_bytes_max` long. Returns its
    /// length, or 0 at the end of the frame.
    pub(crate) fn read_block(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let size = self.rest.try_get_u32_le()?;
        if size == 0 {
            return self.finish().map(|()| 0);
        }
        let length = (size & !UNCOMPRESSED_BLOCK) as usize;
        ensure(length <= self.block_bytes_max, "a block exceeds the maximum block size")?;
        let block = self.rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        if self.flags & BLOCK_CHECKSUMS != 0 {
            let checksum = self.rest.try_get_u32_le()?;
            ensure(checksum == XxHash32::oneshot(0, block), "wrong block checksum")?;
        }
        let written = if size & UNCOMPRESSED_BLOCK == 0 {
            lz4_flex::block::decompress_into(block, output).map_err(io::Error::other)?
        } else {
            output[..length].copy_from_slice(block);
            length
        };
        // Reject an empty block, which some decoders mistake for the end of the frame.
        ensure(written > 0, "an empty block")?;
        self.content_bytes += written as u64;
        if self.flags & CONTENT_CHECKSUM != 0 {
            self.content_hash.write(&output[..written]);
        }
        Ok(written)
    }

    fn finish(&mut self) -> io::Result<()> {
        if self.flags & CONTENT_CHECKSUM != 0 {
            let checksum = self.rest.try_get_u32_le()?;
            ensure(checksum == self.content_hash.finish_32(), "wrong content checksum")?;
        }
        if self.flags & CONTENT_SIZE != 0 {
            ensure(self.declared_bytes == self.content_bytes, "wrong content size")?;
        }
        ensure(self.rest.is_empty(), "trailing bytes after the frame")
    }
}

fn ensure(condition: bool, otherwise: &'static str) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::other(otherwise)) }
}
