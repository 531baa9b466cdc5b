//! A TCP connection with or without TLS.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::BytesMut;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::{Certificate, PeerChain};

const READ_AHEAD_BYTES_MIN: usize = 4 << 10;
const READ_AHEAD_BYTES_MAX: usize = 128 << 10;

/// A connection. With TLS, written bytes may stay in a buffer until it is flushed.
#[derive(Debug)]
pub struct Stream(Inner);

#[derive(Debug)]
enum Inner {
    Plaintext(TcpStream),
    Encrypted(Box<TlsStream<ReadAheadSocket>>),
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self(Inner::Plaintext(socket))
    }
}

impl Stream {
    /// The limit on buffered outgoing ciphertext: large enough to need few system calls, and small
    /// enough to fit in the CPU's cache.
    pub const BUFFERED_BYTES_MAX: usize = 256 << 10;

    pub(crate) fn encrypted(mut stream: TlsStream<ReadAheadSocket>) -> Self {
        match &mut stream {
            TlsStream::Client(client) => {
                client.get_mut().1.set_buffer_limit(Some(Self::BUFFERED_BYTES_MAX))
            }
            TlsStream::Server(server) => {
                server.get_mut().1.set_buffer_limit(Some(Self::BUFFERED_BYTES_MAX))
            }
        }
        Self(Inner::Encrypted(Box::new(stream)))
    }

    /// The socket, unless the connection is encrypted.
    pub fn plaintext_socket(&self) -> Option<&TcpStream> {
        match &self.0 {
            Inner::Plaintext(socket) => Some(socket),
            Inner::Encrypted(_) => None,
        }
    }

    /// The verified certificate of the peer, if it presented one.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        let Inner::Encrypted(stream) = &self.0 else { return None };
        Certificate::parse(stream.get_ref().1.peer_certificates()?.first()?)
    }

    pub fn peer_chain(&self) -> Option<PeerChain> {
        let Inner::Encrypted(stream) = &self.0 else { return None };
        let chain = stream.get_ref().1.peer_certificates().filter(|it| !it.is_empty())?;
        Some(PeerChain(chain.to_vec()))
    }

    /// Whether the peer has closed its side, even if some of its data is still unread.
    pub fn is_closed_by_peer(&self) -> bool {
        let socket = match &self.0 {
            Inner::Plaintext(socket) => socket,
            Inner::Encrypted(stream) => &stream.get_ref().0.socket,
        };
        let ready = pin!(socket.ready(Interest::READABLE));
        matches!(ready.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(it)) if it.is_read_closed())
    }

    /// Sends TLS's `close_notify` if that is possible without waiting.
    pub fn try_send_close_notify(&mut self) {
        if let Inner::Encrypted(stream) = &mut self.0 {
            let _ = Pin::new(stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// Reads into the buffer that `buffer` returns, which must have spare capacity. Returns the
    /// number of bytes read, or 0 at the end of the stream. `buffer` is called only when data is
    /// available, so an idle connection needs no buffer.
    #[inline]
    pub fn poll_read_into<'a>(
        &mut self,
        context: &mut Context<'_>,
        buffer: impl FnOnce() -> &'a mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Inner::Plaintext(socket) => {
                ready!(socket.poll_read_ready(context))?;
                poll_read_socket(socket, context, buffer())
            }
            Inner::Encrypted(stream) => {
                ready!(Pin::new(&mut **stream).poll_fill_buf(context))?;
                Poll::Ready(decrypt_into(stream, context, buffer()))
            }
        }
    }
}

/// Decrypts the available TLS records into `buffer`. Leaves the end of the stream for the next call
/// to report, so that the data before it is not lost.
fn decrypt_into(
    stream: &mut TlsStream<ReadAheadSocket>,
    context: &mut Context<'_>,
    buffer: &mut BytesMut,
) -> io::Result<usize> {
    let before = buffer.len();
    while buffer.len() < buffer.capacity() {
        let record = match Pin::new(&mut *stream).poll_fill_buf(context) {
            Poll::Ready(Ok(record @ [_, ..])) => record,
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(error);
            }
            _ => break,
        };
        let length = record.len().min(buffer.capacity() - buffer.len());
        buffer.extend_from_slice(&record[..length]);
        Pin::new(&mut *stream).consume(length);
    }
    Ok(buffer.len() - before)
}

/// Reads from the socket with `try_read_buf`. Unlike `read_buf`, it leaves the socket marked
/// readable after a short read, so data that arrives meanwhile is read without another wakeup.
#[inline]
fn poll_read_socket(
    socket: &TcpStream,
    context: &mut Context<'_>,
    buffer: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    loop {
        match socket.try_read_buf(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            read => return Poll::Ready(read),
        }
        ready!(socket.poll_read_ready(context))?;
    }
}

macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:expr),*)) => {
        match &mut $stream.get_mut().0 {
            Inner::Plaintext(socket) => Pin::new(socket).$method($($argument),*),
            Inner::Encrypted(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}

/// A socket that reads ahead, because rustls asks for only 4 KiB at a time. The buffer grows with the
/// traffic and is released whenever the socket is empty.
#[derive(Debug)]
pub(crate) struct ReadAheadSocket {
    socket: TcpStream,
    buffer: BytesMut,
    consumed: usize,
    next_capacity: usize,
}

impl ReadAheadSocket {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self { socket, buffer: BytesMut::new(), consumed: 0, next_capacity: READ_AHEAD_BYTES_MIN }
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = std::mem::take(&mut self.buffer);
        self.consumed = 0;
        ready!(self.socket.poll_read_ready(context))?;
        buffer.clear();
        buffer.reserve(self.next_capacity);
        let read = ready!(poll_read_socket(&self.socket, context, &mut buffer))?;
        let wanted = (read * 4).next_power_of_two().max(self.next_capacity / 2);
        self.next_capacity = wanted.clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES_MAX);
        self.buffer = buffer;
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for ReadAheadSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.consumed == self.buffer.len() {
            ready!(self.poll_fill(context))?;
        }
        let available = &self.buffer[self.consumed..];
        let length = available.len().min(output.remaining());
        output.put_slice(&available[..length]);
        self.consumed += length;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAheadSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
