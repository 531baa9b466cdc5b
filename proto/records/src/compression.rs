//! Compresses and decompresses record batches, in the framing that Kafka uses for each codec.
//!
//! Decompression stops at a size limit and never trusts a declared size, so a tiny batch cannot
//! cause a huge allocation (as in CVE-2023-34455).

use std::fmt;
use std::io::{self, Read, Write};
use std::str::FromStr;

use bytes::{BufMut, Bytes, BytesMut};

use crate::BatchError;

/// The compression codec of a batch. The discriminants are the ids in the batch attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    /// Every codec, in the order of its id.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub fn id(self) -> u8 {
        self as u8
    }

    pub fn from_id(id: u8) -> Result<Self, BatchError> {
        Self::ALL.get(usize::from(id)).copied().ok_or(BatchError::UnsupportedCompression(id))
    }

    /// The name that `compression.type` uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "uncompressed",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Codec {
    type Err = String;

    /// Parses a `compression.type` value. Accepts both `uncompressed` (topics) and `none`
    /// (producers).
    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "none" => Ok(Self::None),
            name => Self::ALL
                .into_iter()
                .find(|codec| codec.name() == name)
                .ok_or_else(|| format!("'{name}' is not a compression type")),
        }
    }
}

/// Compresses the records of a batch.
pub fn compress(codec: Codec, records: &[u8]) -> Bytes {
    let compressed = match codec {
        Codec::None => Ok(records.to_vec()),
        Codec::Gzip => {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(records).and_then(|()| encoder.finish())
        }
        Codec::Snappy => return xerial::compress(records),
        Codec::Lz4 => compress_lz4(records),
        Codec::Zstd => zstd::encode_all(records, zstd::DEFAULT_COMPRESSION_LEVEL),
    };
    compressed.expect("compressing from memory to memory does not fail").into()
}

/// Compresses into independent LZ4 blocks of 64 KiB, like Kafka's Java client, which cannot read
/// linked blocks.
fn compress_lz4(records: &[u8]) -> io::Result<Vec<u8>> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    let info = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records)?;
    Ok(encoder.finish()?)
}

/// Decompresses the records of a batch to at most `limit_bytes`. Uncompressed records are not copied
/// and not limited: they are in memory already.
pub fn decompress(codec: Codec, records: &Bytes, limit_bytes: usize) -> Result<Bytes, BatchError> {
    let corrupt = |error: io::Error| BatchError::Corrupt(format!("{codec}: {error}"));
    match codec {
        Codec::None => Ok(records.clone()),
        Codec::Gzip => {
            read_to_limit(flate2::bufread::MultiGzDecoder::new(&records[..]), limit_bytes)
                .map_err(corrupt)?
        }
        Codec::Snappy => xerial::decompress(records, limit_bytes),
        Codec::Lz4 => read_to_limit(lz4_flex::frame::FrameDecoder::new(&records[..]), limit_bytes)
            .map_err(corrupt)?,
        Codec::Zstd => {
            let decoder = zstd::Decoder::with_buffer(&records[..]).map_err(corrupt)?;
            read_to_limit(decoder, limit_bytes).map_err(corrupt)?
        }
    }
}

/// Reads a stream to its end. The outer error is a read failure, and the inner one means that the
/// output exceeds `limit_bytes`.
fn read_to_limit(stream: impl Read, limit_bytes: usize) -> io::Result<Result<Bytes, BatchError>> {
    let mut records = Vec::new();
    let limit = u64::try_from(limit_bytes).unwrap_or(u64::MAX);
    stream.take(limit.saturating_add(1)).read_to_end(&mut records)?;
    Ok(match records.len() > limit_bytes {
        true => Err(BatchError::TooLarge { limit_bytes }),
        false => Ok(records.into()),
    })
}

/// The Snappy framing of the Xerial Java library: a magic, two versions, then length-prefixed raw
/// blocks. A single unframed block, which some clients send, is read but never written.
pub(crate) mod xerial {
    use super::*;

    pub(crate) const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
    const HEADER_BYTES: usize = MAGIC.len() + 8;
    const BLOCK_BYTES: usize = 32 * 1024;
    /// Snappy's maximum expansion ratio: at best, 3 bytes encode a back-reference of 64.
    pub(crate) const RATIO_MAX: usize = 22;

    pub(super) fn compress(records: &[u8]) -> Bytes {
        let mut framed = BytesMut::with_capacity(HEADER_BYTES + records.len() / 2);
        framed.put_slice(MAGIC);
        framed.put_i32(1);
        framed.put_i32(1);
        let mut encoder = snap::raw::Encoder::new();
        for block in records.chunks(BLOCK_BYTES) {
            let compressed =
                encoder.compress_vec(block).expect("a block of 32 KiB is within snappy's limit");
            framed.put_i32(compressed.len() as i32);
            framed.put_slice(&compressed);
        }
        framed.freeze()
    }

    pub(super) fn decompress(framed: &[u8], limit_bytes: usize) -> Result<Bytes, BatchError> {
        let mut records = Vec::new();
        if !framed.starts_with(MAGIC) {
            decompress_block_into(framed, &mut records, limit_bytes)?;
            return Ok(records.into());
        }
        let mut rest =
            framed.get(HEADER_BYTES..).ok_or_else(|| corrupt("the header is truncated"))?;
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let length = u32::from_be_bytes(*length) as usize;
            let block = after.get(..length).ok_or_else(|| corrupt("a block is truncated"))?;
            decompress_block_into(block, &mut records, limit_bytes)?;
            rest = &after[length..];
        }
        match rest.is_empty() {
            true => Ok(records.into()),
            false => Err(corrupt("a block length is truncated")),
        }
    }

    fn decompress_block_into(
        block: &[u8],
        records: &mut Vec<u8>,
        limit_bytes: usize,
    ) -> Result<(), BatchError> {
        let size = snap::raw::decompress_len(block).map_err(corrupt)?;
        if size > block.len().saturating_mul(RATIO_MAX) {
            return Err(corrupt("a block declares more than snappy can hold"));
        }
        let start = records.len();
        if size > limit_bytes.saturating_sub(start) {
            return Err(BatchError::TooLarge { limit_bytes });
        }
        records.resize(start + size, 0);
        let written =
            snap::raw::Decoder::new().decompress(block, &mut records[start..]).map_err(corrupt)?;
        match written == size {
            true => Ok(()),
            false => Err(corrupt("a block is shorter than it declares")),
        }
    }

    fn corrupt(what: impl fmt::Display) -> BatchError {
        BatchError::Corrupt(format!("snappy: {what}"))
    }
}
