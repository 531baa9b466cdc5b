//! Sends the requests of `object_store` over pooled HTTP/1.1 connections, with the servers' own name
//! resolution and TLS. It follows no redirect and uses no proxy, so credentials reach only the
//! configured hosts.

use std::error::Error;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use hyper::header::AUTHORIZATION;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use util::errors::root_cause;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Servers close an idle connection after about 20 s. A request that races with that would fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 64;
/// Limits all responses but objects. The largest is a page of 1,000 keys of 1,024 bytes.
const BUFFERED_BYTES_MAX: usize = 4 << 20;

/// Marks a request for an object, whose caller limits how much of the response it reads.
#[derive(Clone, Copy)]
pub(super) struct StreamResponse;

#[derive(Clone)]
pub(super) struct Transport(Client<Dialer, HttpRequestBody>);

impl Transport {
    pub(super) fn new(tls: tls::Connector) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(Dialer(Arc::new(tls)));
        Self(client)
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.headers().get(AUTHORIZATION).is_some_and(|it| it.is_empty()) {
            request.headers_mut().remove(AUTHORIZATION);
        }
        let may_stream = request.extensions().get::<StreamResponse>().is_some();
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let response = self.0.request(request).await.map_err(|it| failed(&server, &it))?;
        let (head, body) = response.into_parts();
        let body = if may_stream && head.status.is_success() {
            HttpResponseBody::new(body.map_err(move |it| failed(&server, &it)))
        } else {
            let body = Limited::new(body, BUFFERED_BYTES_MAX).collect().await;
            body.map_err(|it| failed(&server, &*it))?.to_bytes().into()
        };
        Ok(HttpResponse::from_parts(head, body))
    }
}

/// Names the server but not the URL, whose query may have a token.
fn failed(server: &str, error: &(dyn Error + 'static)) -> HttpError {
    let message = format!("the request to {server} failed: {}", root_cause(error));
    HttpError::new_boxed(HttpErrorKind::Unknown, message.into())
}

#[derive(Clone)]
struct Dialer(Arc<tls::Connector>);

impl tower_service::Service<Uri> for Dialer {
    type Response = Socket;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Socket>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = self.0.clone();
        let connect = async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let is_plain = uri.scheme_str() == Some("http");
            let port = uri.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
            let socket = net::resolver::connect_to(host, port).await?;
            let stream = if is_plain { socket.into() } else { tls.connect(host, socket).await? };
            Ok(Socket(TokioIo::new(stream)))
        };
        Box::pin(async move {
            let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "connecting timed out");
            tokio::time::timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)?
        })
    }
}

/// Exists because the pool needs [`Connection`], which only this crate's types can implement here.
struct Socket(TokioIo<tls::Stream>);

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    /// Otherwise hyper copies each object into its own buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
