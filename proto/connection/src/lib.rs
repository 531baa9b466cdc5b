//! The client end of a Kafka connection: framing, correlation IDs, deadlines and the SASL login.
//!
//! Brokers use it to reach each other, and the admin client to reach brokers. The caller connects,
//! and chooses the version of each request.

mod login;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka::{Chunks, DecodeError, EncodeError, ErrorCode, Message, Request, Str};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, Sleep, sleep_until};

pub use login::SaslVersions;

/// The first two bytes of a TLS alert.
const TLS_ALERT: usize = 0x1503;

/// Why a request failed. The connection must not be used afterwards.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out after {} ms", .0.as_millis())]
    TimedOut(Duration),
    #[error("the listener requires TLS (security.protocol SSL or SASL_SSL)")]
    TlsRequired,
    #[error("invalid response size of {0} bytes; check that this is a plaintext Kafka listener")]
    ResponseSize(usize),
    #[error("no request is in flight")]
    NoRequest,
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error("{source}")]
    Decode { message: &'static str, source: DecodeError },
    /// This end cannot continue the SASL exchange.
    #[error(transparent)]
    Login(#[from] authentication::Error),
    /// The broker rejected the SASL mechanism or the credentials.
    #[error("{reason}")]
    LoginRejected { code: ErrorCode, reason: String },
}

/// A connection on which several requests may be in flight.
#[derive(Debug)]
pub struct Connection {
    stream: tls::Stream,
    received: BytesMut,
    client_id: Str,
    response_bytes_max: usize,
    correlation_id: i32,
    /// Oldest first.
    in_flight: VecDeque<InFlight>,
    /// Serves all deadlines. Postponing a timer is much cheaper than setting a new one.
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    correlation_id: i32,
    deadline: Instant,
    timeout: Duration,
}

/// A response that is not decoded yet.
#[derive(Debug)]
pub struct ResponseFrame {
    /// The frame without its length prefix.
    pub bytes: Bytes,
    correlation_id: i32,
}

impl ResponseFrame {
    pub fn decode<R: Request>(self, version: i16) -> Result<R::Response, Error> {
        kafka::decode_response::<R>(self.bytes, self.correlation_id, version)
            .map_err(|source| Error::Decode { message: R::Response::NAME, source })
    }
}

impl Connection {
    pub fn new(stream: tls::Stream, client_id: Str, response_bytes_max: usize) -> Self {
        let (received, in_flight) = (BytesMut::new(), VecDeque::new());
        Self {
            stream,
            received,
            client_id,
            response_bytes_max,
            correlation_id: 0,
            in_flight,
            timer: None,
        }
    }

    /// Sets the client id of the following requests.
    pub fn set_client_id(&mut self, client_id: Str) {
        self.client_id = client_id;
    }

    /// Sends a request and waits for its response. No other request may be in flight.
    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, Error> {
        self.send(request, version, timeout).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request. A later [`Self::receive`] returns the response, which must arrive within
    /// `timeout` from now.
    pub async fn send<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<(), Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let client_id = Some(self.client_id.clone());
        let frame = kafka::encode_request(self.correlation_id, client_id, request, version)?;
        self.send_frame(frame, timeout).await
    }

    /// Waits for the response to the oldest request. Cancel-safe: received bytes are kept, and
    /// calling it again does not extend the deadline.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, Error> {
        self.receive_frame().await?.decode::<R>(version)
    }

    /// Like [`Self::receive`], for a caller that must see the bytes to know their version.
    pub async fn receive_frame(&mut self) -> Result<ResponseFrame, Error> {
        let InFlight { correlation_id, deadline, timeout } =
            *self.in_flight.front().ok_or(Error::NoRequest)?;
        let read = pin!(read_frame(&mut self.stream, &mut self.received, self.response_bytes_max));
        let bytes =
            until(&mut self.timer, deadline, read).await.ok_or(Error::TimedOut(timeout))??;
        self.in_flight.pop_front();
        Ok(ResponseFrame { bytes, correlation_id })
    }

    async fn send_frame(&mut self, frame: Chunks, timeout: Duration) -> Result<(), Error> {
        let now = Instant::now();
        // A timeout may come from the command line.
        let deadline = now.checked_add(timeout).unwrap_or(now + Duration::from_secs(1 << 30));
        let write = pin!(async {
            let pieces = frame.0.iter().map(|it| it.in_memory().expect("a request is in memory"));
            let pieces = pieces.filter(|it| !it.is_empty());
            let mut slices = Vec::from_iter(pieces.map(|it| IoSlice::new(it)));
            let mut rest = &mut slices[..];
            while !rest.is_empty() {
                match self.stream.write_vectored(rest).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => IoSlice::advance_slices(&mut rest, written),
                }
            }
            self.stream.flush().await
        });
        until(&mut self.timer, deadline, write).await.ok_or(Error::TimedOut(timeout))??;
        self.in_flight.push_back(InFlight {
            correlation_id: self.correlation_id,
            deadline,
            timeout,
        });
        Ok(())
    }
}

/// The result of `work`, or `None` if it is not ready at `deadline`.
fn until<'a, T>(
    timer: &'a mut Option<Pin<Box<Sleep>>>,
    deadline: Instant,
    mut work: Pin<&'a mut impl Future<Output = T>>,
) -> impl Future<Output = Option<T>> {
    poll_fn(move |context| {
        if let Poll::Ready(result) = work.as_mut().poll(context) {
            return Poll::Ready(Some(result));
        }
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context).map(|()| None)
    })
}

async fn read_frame(
    stream: &mut tls::Stream,
    received: &mut BytesMut,
    bytes_max: usize,
) -> Result<Bytes, Error> {
    loop {
        if let Some(prefix) = received.first_chunk::<4>() {
            let length = u32::from_be_bytes(*prefix) as usize;
            if length >> 16 == TLS_ALERT {
                return Err(Error::TlsRequired);
            }
            if length > bytes_max {
                return Err(Error::ResponseSize(length));
            }
            if received.len() >= 4 + length {
                received.advance(4);
                return Ok(received.split_to(length).freeze());
            }
            received.reserve(4 + length - received.len());
        } else {
            received.reserve(4 << 10);
        }
        if stream.read_buf(received).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka::messages::FetchRequest;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_request_times_out_even_if_receive_is_cancelled_repeatedly() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let mut connection = Connection::new(stream.into(), "test".into(), 1 << 20);
        let time_limit = Duration::from_millis(100);
        connection.send(&FetchRequest::default(), 17, time_limit).await.unwrap();
        let response = loop {
            tokio::select! {
                response = connection.receive::<FetchRequest>(17) => break response,
                // Keep cancelling `receive` before its time limit. It must still time out.
                () = tokio::time::sleep(time_limit / 10) => {}
            }
        };
        assert!(matches!(response, Err(Error::TimedOut(_))));
    }
}
