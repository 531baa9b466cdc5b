//! Writes a connection's oldest queued response bytes to its socket, with one system call.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use kafka::{FileRegion, Piece};
use tls::Stream;
use tokio::io::{AsyncWrite, Interest};

use crate::limits::WRITE_SLICES;

/// Writes queued responses to the socket. Returns the number of bytes sent, which is 0 if a segment
/// file has been truncated.
pub(super) fn poll_send(
    stream: &mut Stream,
    context: &mut Context<'_>,
    queue: &VecDeque<Piece>,
) -> Poll<io::Result<usize>> {
    match queue.front() {
        Some(Piece::File(region)) => poll_send_file(stream, context, region),
        Some(Piece::Memory(bytes)) if queue.len() == 1 => {
            Pin::new(stream).poll_write(context, bytes)
        }
        _ => {
            let buffers = queue.iter().take(WRITE_SLICES).map_while(Piece::in_memory);
            let mut slices = Vec::with_capacity(queue.len().min(WRITE_SLICES));
            slices.extend(buffers.map(|it| IoSlice::new(it)));
            Pin::new(stream).poll_write_vectored(context, &slices)
        }
    }
}

fn poll_send_file(
    stream: &Stream,
    context: &mut Context<'_>,
    FileRegion { file, bytes, is_truncated }: &FileRegion,
) -> Poll<io::Result<usize>> {
    let socket = stream.plaintext_socket().ok_or(io::Error::from(io::ErrorKind::Unsupported))?;
    let (mut position, len) = (bytes.start, (bytes.end - bytes.start) as usize);
    loop {
        ready!(socket.poll_write_ready(context))?;
        if is_truncated.load(Ordering::Acquire) {
            return Poll::Ready(Ok(0));
        }
        let send = || Ok(rustix::fs::sendfile(socket, file, Some(&mut position), len)?);
        match socket.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}
