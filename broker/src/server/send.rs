//! The response bytes that a connection has yet to write to its socket.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use kafka::{FileRegion, Piece};
use socket2::SockRef;
use tls::Stream;
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;

use crate::limits::WRITE_SLICES;

#[derive(Default)]
pub(super) struct SendQueue {
    pieces: VecDeque<Piece>,
}

impl SendQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(super) fn push(&mut self, piece: Piece) {
        self.pieces.push_back(piece);
    }

    /// Writes the front of the queue to the socket, and returns the number of bytes sent. Returns 0
    /// if the records of a zero-copy Fetch response were truncated.
    pub(super) fn poll_send(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let sent = ready!(match self.pieces.front() {
            Some(Piece::File(region)) => poll_send_file(stream, context, region),
            _ => self.poll_send_memory(stream, context),
        })?;
        self.consume(sent);
        Poll::Ready(Ok(sent))
    }

    fn poll_send_memory(
        &self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if let (Some(Piece::Memory(bytes)), 1) = (self.pieces.front(), self.pieces.len()) {
            return Pin::new(stream).poll_write(context, bytes);
        }
        let buffers = self.pieces.iter().take(WRITE_SLICES).map_while(Piece::in_memory);
        let mut slices = Vec::with_capacity(self.pieces.len().min(WRITE_SLICES));
        slices.extend(buffers.map(|it| IoSlice::new(it)));
        match (self.pieces.get(slices.len()), stream.plaintext_socket()) {
            (Some(Piece::File(_)), Some(socket)) => poll_send_header(socket, context, &slices),
            _ => Pin::new(stream).poll_write_vectored(context, &slices),
        }
    }

    fn consume(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let front = self.pieces.front_mut().expect("no more is sent than was there");
            if front.len() > bytes {
                front.advance(bytes);
                return;
            }
            bytes -= front.len();
            self.pieces.pop_front();
        }
    }
}

/// Sends the bytes before a file region. `MSG_MORE` lets them share a packet with its records.
fn poll_send_header(
    socket: &TcpStream,
    context: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    let flags = libc::MSG_MORE | libc::MSG_NOSIGNAL;
    poll_write_with(socket, context, || {
        SockRef::from(socket).send_vectored_with_flags(slices, flags)
    })
}

/// Sends nothing if the file no longer has the region.
fn poll_send_file(
    stream: &Stream,
    context: &mut Context<'_>,
    FileRegion { file, bytes }: &FileRegion,
) -> Poll<io::Result<usize>> {
    let socket = stream.plaintext_socket().ok_or(io::Error::from(io::ErrorKind::Unsupported))?;
    let (mut position, len) = (bytes.start, (bytes.end - bytes.start) as usize);
    poll_write_with(socket, context, || {
        if !file.is_sendable() {
            return Ok(0);
        }
        Ok(rustix::fs::sendfile(socket, file, Some(&mut position), len)?)
    })
}

/// Calls `write` whenever the socket is writable, until it does not block.
fn poll_write_with<T>(
    socket: &TcpStream,
    context: &mut Context<'_>,
    mut write: impl FnMut() -> io::Result<T>,
) -> Poll<io::Result<T>> {
    loop {
        ready!(socket.poll_write_ready(context))?;
        match socket.try_io(Interest::WRITABLE, &mut write) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}
