//! Streaming decompression, block by block, with contexts and a buffer that each thread reuses.
//!
//! This is stricter than [`crate::decompress`], which has to read whatever is already stored.

use std::cell::Cell;
use std::io::{self, BufRead, Cursor, Read};

use bytes::{Buf, Bytes};
use flate2::bufread::GzDecoder;
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name};

use crate::compression::xerial;
use crate::{BatchError, Codec, lz4};

/// The output size of one gzip or zstd decompression step. It equals the largest zstd block.
const CHUNK_BYTES: usize = 128 << 10;
/// The largest buffer or zstd context that a thread keeps for reuse. A larger one is freed after
/// the batch.
const RETAINED_BYTES_MAX: usize = 9 << 20;

thread_local! {
    static CONTEXTS: Cell<Option<Box<DecompressionContexts>>> = const { Cell::new(None) };
}

#[derive(Default)]
struct DecompressionContexts {
    buffer: Vec<u8>,
    gzip: Option<GzDecoder<Cursor<Bytes>>>,
    zstd: Option<DCtx<'static>>,
}

/// The decompressed records of one batch.
pub(crate) struct DecompressedStream<'a> {
    decoder: Decoder<'a>,
    buffer: &'a mut Vec<u8>,
    /// Where the unread part of the buffer starts.
    start: usize,
    end: usize,
    budget_bytes: &'a mut usize,
}

enum Decoder<'a> {
    Uncompressed(&'a [u8]),
    Gzip(&'a mut GzDecoder<Cursor<Bytes>>),
    Snappy { rest: &'a [u8], is_framed: bool },
    Lz4(lz4::Frame<'a>),
    Zstd { context: &'a mut DCtx<'static>, input: InBuffer<'a>, in_frame: bool },
    Finished,
}

/// Calls `read` with the decompressed `payload`, and subtracts its output from `budget_bytes`.
pub(crate) fn with_decompressed_stream<T>(
    codec: Codec,
    payload: &Bytes,
    budget_bytes: &mut usize,
    read: impl FnOnce(DecompressedStream<'_>) -> io::Result<T>,
) -> Result<T, BatchError> {
    let limit_bytes = *budget_bytes;
    let mut contexts = CONTEXTS.take().unwrap_or_default();
    let result = contexts.open(codec, payload, budget_bytes).and_then(read);
    contexts.drop_input_and_large_buffers();
    CONTEXTS.set(Some(contexts));
    result.map_err(|error| match error.downcast::<BatchError>() {
        Ok(error) => error,
        Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => {
            BatchError::TooLarge { limit_bytes }
        }
        Err(error) => BatchError::Decompression { codec, reason: error.to_string() },
    })
}

impl DecompressionContexts {
    fn open<'a>(
        &'a mut self,
        codec: Codec,
        payload: &'a Bytes,
        budget_bytes: &'a mut usize,
    ) -> io::Result<DecompressedStream<'a>> {
        let decoder = match codec {
            Codec::None => Decoder::Uncompressed(payload),
            Codec::Gzip => {
                let gzip = self.gzip.get_or_insert_with(|| GzDecoder::new(Cursor::default()));
                gzip.reset(Cursor::new(payload.clone()));
                Decoder::Gzip(gzip)
            }
            Codec::Snappy => match payload.strip_prefix(xerial::MAGIC) {
                None => Decoder::Snappy { rest: payload, is_framed: false },
                Some(mut rest) => {
                    let (version, _compatible) = (rest.try_get_i32()?, rest.try_get_i32()?);
                    if version < 1 {
                        return Err(io::Error::other("unsupported stream version"));
                    }
                    Decoder::Snappy { rest, is_framed: true }
                }
            },
            Codec::Lz4 => Decoder::Lz4(lz4::Frame::open(payload)?),
            Codec::Zstd => {
                let context = self.zstd.get_or_insert_with(DCtx::create);
                context.reset(ResetDirective::SessionOnly).map_err(zstd_error)?;
                Decoder::Zstd { context, input: InBuffer::around(payload), in_frame: true }
            }
        };
        Ok(DecompressedStream { decoder, buffer: &mut self.buffer, start: 0, end: 0, budget_bytes })
    }

    /// Drops the reference to the batch, and frees buffers larger than `RETAINED_BYTES_MAX`.
    fn drop_input_and_large_buffers(&mut self) {
        if let Some(gzip) = &mut self.gzip {
            *gzip.get_mut() = Cursor::default();
        }
        self.zstd.take_if(|context| context.sizeof() > RETAINED_BYTES_MAX);
        if self.buffer.len() > RETAINED_BYTES_MAX {
            self.buffer = Vec::new();
        }
    }
}

impl Decoder<'_> {
    /// Decompresses the next block to the start of `buffer`. Returns its length, which may be 0, or
    /// `None` at the end of the stream.
    fn decompress_block(
        &mut self,
        buffer: &mut Vec<u8>,
        limit_bytes: usize,
    ) -> io::Result<Option<usize>> {
        match self {
            Self::Finished | Self::Uncompressed([]) | Self::Snappy { rest: [], .. } => Ok(None),
            Self::Uncompressed(rest) => rest.read(scratch_slice(buffer, CHUNK_BYTES)).map(Some),
            Self::Gzip(gzip) => match gzip.read(scratch_slice(buffer, CHUNK_BYTES))? {
                0 if gzip.get_ref().has_remaining() => {
                    let next_member = std::mem::take(gzip.get_mut());
                    gzip.reset(next_member);
                    Ok(Some(0))
                }
                length => Ok((length > 0).then_some(length)),
            },
            Self::Snappy { rest, is_framed } => {
                let length = if *is_framed { rest.try_get_u32()? as usize } else { rest.len() };
                let block = rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
                let size = snap::raw::decompress_len(block)?;
                if size > length.saturating_mul(xerial::RATIO_MAX) {
                    return Err(io::Error::other("a block declares an impossible size"));
                }
                if size > limit_bytes {
                    return Err(io::ErrorKind::QuotaExceeded.into());
                }
                Ok(Some(snap::raw::Decoder::new().decompress(block, scratch_slice(buffer, size))?))
            }
            Self::Lz4(frame) => {
                let length = frame.read_block(scratch_slice(buffer, frame.block_bytes_max))?;
                Ok((length > 0).then_some(length))
            }
            Self::Zstd { context, input, in_frame } => {
                let is_drained = input.pos() == input.src.len();
                if is_drained && !*in_frame {
                    return Ok(None);
                }
                let mut output = OutBuffer::around(scratch_slice(buffer, CHUNK_BYTES));
                *in_frame = context.decompress_stream(&mut output, input).map_err(zstd_error)? > 0;
                if is_drained && *in_frame && output.pos() == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Ok(Some(output.pos()))
            }
        }
    }
}

impl DecompressedStream<'_> {
    #[inline(never)]
    fn refill(&mut self) -> io::Result<()> {
        while self.start == self.end {
            let Some(length) = self.decoder.decompress_block(self.buffer, *self.budget_bytes)?
            else {
                self.decoder = Decoder::Finished;
                break;
            };
            let remaining = self.budget_bytes.checked_sub(length);
            *self.budget_bytes = remaining.ok_or(io::ErrorKind::QuotaExceeded)?;
            (self.start, self.end) = (0, length);
        }
        Ok(())
    }
}

impl BufRead for DecompressedStream<'_> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.start == self.end {
            self.refill()?;
        }
        Ok(&self.buffer[self.start..self.end])
    }

    #[inline]
    fn consume(&mut self, amount: usize) {
        self.start += amount;
    }
}

impl Read for DecompressedStream<'_> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(output)?;
        self.consume(length);
        Ok(length)
    }
}

fn scratch_slice(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    if buffer.len() < length {
        *buffer = vec![0; length];
    }
    &mut buffer[..length]
}

fn zstd_error(code: usize) -> io::Error {
    io::Error::other(get_error_name(code))
}
