//! Splits a byte stream into length-prefixed frames, with bounded memory.

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tls::Stream;

use crate::limits::{READ_BYTES_MAX, READ_BYTES_MIN, SHARED_FRAME_BYTES};

/// After a frame of at least this size, the next frame is read directly into a buffer of its own.
/// Smaller frames are copied out of a shared buffer, which is cheaper than one system call per
/// frame.
const DIRECT_FRAME_BYTES: usize = 64 << 10;
/// How far to read past the end of a large request, to get the next one's length and API key.
const LOOKAHEAD_BYTES: usize = 6;

thread_local! {
    /// Takes the reads of connections that have no buffer, which then allocate only what has arrived.
    static FIRST_READ: RefCell<BytesMut> = RefCell::new(BytesMut::with_capacity(READ_BYTES_MIN));
}

/// Buffers the received bytes of a connection until they form a complete frame.
#[derive(Debug)]
pub(super) struct FrameBuffer {
    buffer: BytesMut,
    /// A partly received large frame: (the bytes so far, its full length).
    large: Option<(BytesMut, usize)>,
    read_bytes: usize,
    frame_bytes_max: usize,
}

/// An invalid length prefix. The rest of the stream cannot be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid request size {length}: the limit is {max} (socket.request.max.bytes); \
     the client may be using another protocol"
)]
pub(super) struct BadLength {
    length: i32,
    max: usize,
}

impl FrameBuffer {
    pub(super) fn new(frame_bytes_max: usize) -> Self {
        let buffer = BytesMut::new();
        Self { buffer, large: None, read_bytes: READ_BYTES_MIN, frame_bytes_max }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.large.is_none()
    }

    /// Reads once from `stream`, and returns the number of bytes.
    pub(super) fn poll_fill(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let bytes = if self.is_empty() && self.read_bytes == READ_BYTES_MIN {
            FIRST_READ.with_borrow_mut(|first| {
                first.clear();
                let read = stream.poll_read_into(context, || first);
                if !first.is_empty() {
                    self.buffer = BytesMut::from(&first[..]);
                }
                read
            })
        } else {
            stream.poll_read_into(context, || self.read_buffer())
        };
        let bytes = ready!(bytes)?;
        self.record_read(bytes);
        Poll::Ready(Ok(bytes))
    }

    /// The buffer for the next read. Its spare capacity limits the size of that read.
    fn read_buffer(&mut self) -> &mut BytesMut {
        match &mut self.large {
            Some((frame, length)) => {
                // Grow with the bytes actually received, not with the declared length.
                let missing = length.saturating_sub(frame.len());
                let step = missing.min(frame.len().max(READ_BYTES_MAX));
                if frame.capacity() == frame.len() {
                    frame.reserve(step);
                }
                frame
            }
            None => {
                self.buffer.reserve(self.read_bytes);
                &mut self.buffer
            }
        }
    }

    /// Records that a read returned `bytes`, and adjusts the read size: larger after a full read,
    /// smaller after a mostly empty one.
    fn record_read(&mut self, bytes: usize) {
        if bytes >= self.read_bytes {
            self.read_bytes = (self.read_bytes * 4).min(READ_BYTES_MAX);
        } else if bytes * 8 < self.read_bytes {
            self.read_bytes = (self.read_bytes / 2).max(READ_BYTES_MIN);
        }
    }

    /// The length of the next frame, once its length prefix has arrived.
    pub(super) fn next_frame_length(&self) -> Result<Option<usize>, BadLength> {
        if let Some((_, length)) = &self.large {
            return Ok(Some(*length));
        }
        let Some(prefix) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let announced = i32::from_be_bytes(*prefix);
        let max = self.frame_bytes_max;
        let length = usize::try_from(announced).ok().filter(|length| (1..=max).contains(length));
        length.map(Some).ok_or(BadLength { length: announced, max })
    }

    /// The API key of the next frame, once it has arrived.
    pub(super) fn api_key(&self) -> Option<i16> {
        let frame = self.large.as_ref().map_or(self.buffer.get(4..), |(frame, _)| Some(frame))?;
        frame.first_chunk().copied().map(i16::from_be_bytes)
    }

    pub(super) fn next_frame_received_bytes(&self) -> usize {
        self.large.as_ref().map_or(self.buffer.len(), |(frame, _)| frame.len())
    }

    /// Returns the next frame without its length prefix, once all `length` bytes have arrived.
    pub(super) fn take_frame(&mut self, length: usize) -> Option<Bytes> {
        if length >= DIRECT_FRAME_BYTES {
            self.read_bytes = READ_BYTES_MIN;
        }
        if let Some((frame, length)) = &mut self.large {
            if frame.len() < *length {
                return None;
            }
            let whole = frame.split_to(*length).freeze();
            // Keep any bytes after this frame, because they are the start of the next frame.
            self.buffer = BytesMut::from(&frame[..]);
            self.large = None;
            return Some(whole);
        }
        if self.buffer.len() == 4 + length && self.read_bytes == READ_BYTES_MIN {
            // An idle connection keeps no buffer.
            let mut frame = std::mem::take(&mut self.buffer).freeze();
            frame.advance(4);
            return Some(frame);
        }
        if self.buffer.len() >= 4 + length {
            self.buffer.advance(4);
            return Some(self.buffer.split_to(length).freeze());
        }
        if length > SHARED_FRAME_BYTES {
            self.buffer.advance(4);
            let mut frame =
                BytesMut::with_capacity(length.min(READ_BYTES_MAX * 4) + LOOKAHEAD_BYTES);
            frame.extend_from_slice(&self.buffer);
            self.buffer = BytesMut::new();
            self.large = Some((frame, length));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(length: usize, fill: u8) -> Vec<u8> {
        let mut bytes = (length as i32).to_be_bytes().to_vec();
        bytes.extend(std::iter::repeat_n(fill, length));
        bytes
    }

    fn next(frames: &mut FrameBuffer) -> Option<Bytes> {
        let length = frames.next_frame_length().unwrap()?;
        frames.take_frame(length)
    }

    #[test]
    fn frames_of_any_size_are_reassembled_from_reads_of_any_size() {
        let sizes = [1, 5, 4_000, SHARED_FRAME_BYTES + 1, 3, 2_000_000, 7];
        let stream: Vec<u8> =
            sizes.iter().enumerate().flat_map(|(i, size)| frame(*size, i as u8)).collect();
        for step in [1, 3, 4, 5, 1_000, 65_536, 1 << 22] {
            if step < 1_000 && cfg!(debug_assertions) {
                continue; // Small steps are slow in debug builds and add no coverage.
            }
            let mut frames = FrameBuffer::new(100 << 20);
            let (mut at, mut found) = (0, Vec::new());
            while at < stream.len() {
                let space = frames.read_buffer();
                let count = (space.capacity() - space.len()).min(step).min(stream.len() - at);
                space.extend_from_slice(&stream[at..at + count]);
                at += count;
                frames.record_read(count);
                while let Some(frame) = next(&mut frames) {
                    found.push(frame);
                }
            }
            assert_eq!(found.iter().map(Bytes::len).collect::<Vec<_>>(), sizes);
            assert!(found.iter().enumerate().all(|(i, it)| it.iter().all(|b| *b == i as u8)));
        }
    }

    #[test]
    fn each_large_frame_takes_one_read_and_owns_its_buffer() {
        let stream = frame(DIRECT_FRAME_BYTES, 1).repeat(10);
        let (mut frames, mut unread, mut reads) = (FrameBuffer::new(100 << 20), &stream[..], 0);
        while !unread.is_empty() {
            let space = frames.read_buffer();
            let count = (space.capacity() - space.len()).min(unread.len());
            space.extend_from_slice(unread.split_off(..count).unwrap());
            frames.record_read(count);
            reads += 1;
            while let Some(frame) = next(&mut frames) {
                assert!(frame.is_unique());
            }
        }
        assert_eq!(reads, 11);
    }

    #[test]
    fn invalid_lengths_are_rejected_before_anything_is_allocated() {
        for announced in [0, -1, i32::MIN, i32::MAX, 1_001] {
            let mut frames = FrameBuffer::new(1_000);
            frames.read_buffer().extend_from_slice(&announced.to_be_bytes());
            assert!(frames.next_frame_length().is_err(), "{announced}");
        }
    }

    #[test]
    fn an_announced_frame_takes_memory_only_as_it_arrives() {
        let mut frames = FrameBuffer::new(100 << 20);
        frames.read_buffer().extend_from_slice(&(100i32 << 20).to_be_bytes());
        assert_eq!(next(&mut frames), None);
        assert!(frames.read_buffer().capacity() <= 2 << 20);
    }
}
