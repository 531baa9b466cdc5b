//! Checks the structure of every record of a batch. Keys, values and headers are skipped, so
//! nothing is allocated and a record may be larger than the decompression buffer.

use std::io::{self, BufRead};

use bytes::Bytes;

use crate::header::{BatchHeader, HEADER_BYTES};
use crate::stream::with_stream;
use crate::{BatchError, Codec};

/// The fields of a record that a leader validates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSummary {
    /// Position in the batch, from 0.
    pub index: i32,
    pub offset_delta: i32,
    /// The producer's timestamp.
    pub timestamp: i64,
    pub has_key: bool,
}

/// Calls `visit` for each record of `batch`, whose header is `header`. Fails unless the batch holds
/// exactly the declared number of well-formed records.
///
/// Decompressed bytes are subtracted from `budget_bytes`; [`BatchError::TooLarge`] if it runs out.
pub fn scan_records(
    header: &BatchHeader,
    batch: &Bytes,
    budget_bytes: &mut usize,
    visit: impl FnMut(RecordSummary),
) -> Result<(), BatchError> {
    let needs = header.size_bytes();
    let Some(payload) = batch.get(HEADER_BYTES..needs) else {
        return Err(BatchError::Incomplete { at: 0, needs, has: batch.len() });
    };
    match header.codec()? {
        Codec::None => scan(header, payload, visit)
            .map_err(|error| error.downcast().expect("reading from a slice does not fail")),
        codec => with_stream(codec, &batch.slice_ref(payload), budget_bytes, |stream| {
            scan(header, stream, visit)
        }),
    }
}

/// An error is either the source's own or wraps a [`BatchError::Invalid`].
fn scan(
    header: &BatchHeader,
    source: impl BufRead,
    mut visit: impl FnMut(RecordSummary),
) -> io::Result<()> {
    let mut reader = Reader { source, index: 0, remaining: 0 };
    while reader.index < header.records_count {
        visit(reader.record(header.base_timestamp)?);
        reader.index += 1;
    }
    match reader.source.fill_buf()? {
        [] => Ok(()),
        _ => Err(invalid(reader.index, "is beyond the declared record count")),
    }
}

struct Reader<R> {
    source: R,
    /// The current record.
    index: i32,
    /// Unread bytes of the current record.
    remaining: usize,
}

impl<R: BufRead> Reader<R> {
    fn record(&mut self, base_timestamp: i64) -> io::Result<RecordSummary> {
        self.remaining = usize::MAX;
        self.remaining = self.count("has a negative size")?;
        let _attributes = self.byte()?;
        let timestamp = base_timestamp.wrapping_add(self.zigzag(64)?);
        let offset_delta = self.zigzag(32)? as i32;
        let has_key = self.skip_nullable()?;
        self.skip_nullable()?;
        for _ in 0..self.count("has a negative number of headers")? {
            let key_bytes = self.count("has a header without a key")?;
            self.skip(key_bytes)?;
            self.skip_nullable()?;
        }
        if self.remaining > 0 {
            return Err(invalid(self.index, "is shorter than its declared size"));
        }
        Ok(RecordSummary { index: self.index, offset_delta, timestamp, has_key })
    }

    fn count(&mut self, if_negative: &str) -> io::Result<usize> {
        usize::try_from(self.zigzag(32)?).map_err(|_| invalid(self.index, if_negative))
    }

    /// Returns false for null.
    fn skip_nullable(&mut self) -> io::Result<bool> {
        match usize::try_from(self.zigzag(32)?) {
            Ok(length) => self.skip(length).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn skip(&mut self, mut length: usize) -> io::Result<()> {
        self.claim(length)?;
        while length > 0 {
            let step = self.chunk()?.len().min(length);
            self.source.consume(step);
            length -= step;
        }
        Ok(())
    }

    /// Reads a varint of at most `bits` bits.
    #[inline]
    fn zigzag(&mut self, bits: u32) -> io::Result<i64> {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = self.byte()?;
            if bits - shift < 7 && byte >> (bits - shift) != 0 {
                return Err(invalid(self.index, "has a varint that overflows"));
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
            shift += 7;
        }
    }

    #[inline]
    fn byte(&mut self) -> io::Result<u8> {
        self.claim(1)?;
        let byte = self.chunk()?[0];
        self.source.consume(1);
        Ok(byte)
    }

    #[inline]
    fn claim(&mut self, length: usize) -> io::Result<()> {
        let remaining = self.remaining.checked_sub(length);
        self.remaining =
            remaining.ok_or_else(|| invalid(self.index, "exceeds its declared size"))?;
        Ok(())
    }

    #[inline]
    fn chunk(&mut self) -> io::Result<&[u8]> {
        match self.source.fill_buf()? {
            [] => Err(invalid(self.index, "is missing or truncated")),
            chunk => Ok(chunk),
        }
    }
}

#[cold]
fn invalid(index: i32, problem: &str) -> io::Error {
    io::Error::other(BatchError::Invalid(format!("record {index} {problem}")))
}
