//! A connection to another broker's inter-broker listener.
//!
//! It first verifies the cluster id and node id of the peer, since a stale name can lead to another
//! broker. Then follows a SASL exchange of one mechanism, `JANUS`, whose token proves membership
//! of the cluster and names the broker: only such a connection may fetch as a replica.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka::messages::describe_configs::DescribeConfigsResource;
use kafka::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka::{ErrorCode, Request, Str};
use metadata::{BrokerId, ClusterImage};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::control::Images;

/// The mechanism that only brokers use.
pub const MECHANISM: &str = "JANUS";

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
const PREFETCH_INTERVAL: Duration = Duration::from_secs(1);
/// The resource type of a broker in DescribeConfigs.
const BROKER_RESOURCE: i8 = 4;
/// Larger than any fetch answer that a broker asks for.
const FRAME_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Debug)]
pub struct PeerOptions {
    pub me: BrokerId,
    pub cluster_id: Arc<str>,
    pub inter_broker_listener: String,
    /// The token of `grpc::auth`, as text.
    pub token: String,
    /// Where to reach brokers instead of where they say (`janus.peer.address.map`).
    pub addresses: BTreeMap<BrokerId, String>,
}

/// Why talking to a broker failed: connect again, to whoever leads by then.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("broker {0} is not registered with listener {1}")]
    NoAddress(BrokerId, String),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the request timed out")]
    TimedOut,
    #[error("the request was rejected: {}", .0.name())]
    Refused(ErrorCode),
    #[error("cannot decode the response: {0}")]
    Garbled(String),
    #[error(
        "{endpoint} leads to the wrong broker ({found}); closing the connection and resolving the address again"
    )]
    WrongPeer { endpoint: String, found: String },
}

pub struct PeerConnection {
    stream: TcpStream,
    received: BytesMut,
    client_id: Str,
    correlation_id: i32,
    /// Correlation ids of requests without an answer so far, oldest first, and when each is given up.
    due: std::collections::VecDeque<(i32, Instant)>,
}

impl PeerConnection {
    /// Connects to the broker's inter-broker endpoint and proves who this broker is.
    pub async fn connect(
        options: &PeerOptions,
        image: &ClusterImage,
        to: BrokerId,
    ) -> Result<Self, PeerError> {
        let endpoint = endpoint(options, image, to)?;
        let stream = timeout(CONNECT_TIMEOUT, resolver::connect(&endpoint)).await;
        let mut connection = Self::over(stream.map_err(|_| PeerError::TimedOut)??, options.me);
        // Pipelined with the handshake, so the check adds no round trip.
        connection.request_identity(to).await?;
        let handshake = SaslHandshakeRequest { mechanism: Str::from_static(MECHANISM) };
        connection.send(&handshake, 1, CONNECT_TIMEOUT).await?;
        if let Some(found) = connection.identity_mismatch(&options.cluster_id).await? {
            resolver::forget(&endpoint);
            return Err(PeerError::WrongPeer { endpoint, found });
        }
        accepted(connection.receive::<SaslHandshakeRequest>(1).await?.error_code)?;
        let authenticate =
            SaslAuthenticateRequest { auth_bytes: Bytes::from(options.token.clone().into_bytes()) };
        let answer = connection.call(&authenticate, 2).await?;
        accepted(answer.error_code)?;
        Ok(connection)
    }

    /// Reads the responses to [`Self::request_identity`]. Returns what does not match, if anything.
    async fn identity_mismatch(&mut self, cluster_id: &str) -> Result<Option<String>, PeerError> {
        let cluster = self.receive::<DescribeClusterRequest>(0).await?;
        accepted(cluster.error_code)?;
        if &*cluster.cluster_id != cluster_id {
            return Ok(Some(format!(
                "it belongs to cluster {}",
                cluster.cluster_id.escape_debug()
            )));
        }
        let node = self.receive::<DescribeConfigsRequest>(1).await?.results.pop();
        let node = node.ok_or_else(|| PeerError::Garbled("no DescribeConfigs result".into()))?;
        if node.error_code == ErrorCode::InvalidRequest.code() {
            let message = node.error_message.unwrap_or_default();
            return Ok(Some(format!("it responded: {}", message.escape_debug())));
        }
        accepted(node.error_code).map(|()| None)
    }

    /// Uses requests that every release supports: a broker describes only its own configuration.
    async fn request_identity(&mut self, expected: BrokerId) -> Result<(), PeerError> {
        self.send(&DescribeClusterRequest::default(), 0, CONNECT_TIMEOUT).await?;
        let resource = DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: Str::from(expected.to_string()),
            configuration_keys: Some(vec![Str::from_static("node.id")]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.send(&request, 1, CONNECT_TIMEOUT).await
    }

    fn over(stream: TcpStream, me: BrokerId) -> Self {
        Self {
            stream,
            received: BytesMut::new(),
            client_id: Str::from(format!("broker-{me}")),
            correlation_id: 0,
            due: std::collections::VecDeque::new(),
        }
    }

    async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, PeerError> {
        self.send(request, version, CONNECT_TIMEOUT).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request; its answer comes with a later [`PeerConnection::receive`], within `patience`
    /// from now on.
    pub async fn send<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        patience: Duration,
    ) -> Result<(), PeerError> {
        let deadline = Instant::now() + patience;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = kafka::encode_request(
            self.correlation_id,
            Some(self.client_id.clone()),
            request,
            version,
        )
        .map_err(|error| PeerError::Garbled(error.to_string()))?;
        for mut chunk in frame.0 {
            let written = timeout_at(deadline, self.stream.write_all_buf(&mut chunk)).await;
            written.map_err(|_| PeerError::TimedOut)??;
        }
        self.due.push_back((self.correlation_id, deadline));
        Ok(())
    }

    /// Waits for the answer to the oldest request. Cancel-safe: what has arrived is kept, and waiting
    /// again gives the other side no more time.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, PeerError> {
        let oldest = self.due.front().copied();
        let (due, deadline) =
            oldest.ok_or_else(|| PeerError::Garbled("no request is in flight".into()))?;
        let frame = timeout_at(deadline, self.read_frame()).await;
        let frame = frame.map_err(|_| PeerError::TimedOut)??;
        self.due.pop_front();
        kafka::decode_response::<R>(frame, due, version)
            .map_err(|error| PeerError::Garbled(error.to_string()))
    }

    async fn read_frame(&mut self) -> Result<Bytes, PeerError> {
        loop {
            if let Some(prefix) = self.received.first_chunk::<4>() {
                let length = i32::from_be_bytes(*prefix);
                let length = usize::try_from(length)
                    .ok()
                    .filter(|length| *length <= FRAME_BYTES_MAX)
                    .ok_or_else(|| PeerError::Garbled(format!("a frame of {length} bytes")))?;
                if self.received.len() >= 4 + length {
                    self.received.advance(4);
                    let frame = self.received.split_to(length).freeze();
                    return Ok(frame);
                }
                self.received.reserve(4 + length - self.received.len());
            } else {
                self.received.reserve(4 << 10);
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

/// Resolves the names of all servers as they appear in the metadata, so that a failover to a server
/// that this broker has never contacted does not wait for DNS.
pub(crate) async fn prefetch_addresses(options: PeerOptions, images: Images) {
    let mut changes = images.changes();
    loop {
        let image = images.load();
        let brokers = image.brokers.keys().filter_map(|id| endpoint(&options, &image, *id).ok());
        brokers.for_each(|endpoint| resolver::prefetch(&endpoint));
        for controller in image.controllers.values() {
            resolver::prefetch(
                options.addresses.get(&controller.id).unwrap_or(&controller.endpoint),
            );
        }
        drop(image);
        tokio::time::sleep(PREFETCH_INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// `HOST:PORT` of a broker's inter-broker listener.
fn endpoint(
    options: &PeerOptions,
    image: &ClusterImage,
    to: BrokerId,
) -> Result<String, PeerError> {
    if let Some(mapped) = options.addresses.get(&to) {
        return Ok(mapped.clone());
    }
    let name = &options.inter_broker_listener;
    let listeners = image.brokers.get(&to).into_iter().flat_map(|broker| &broker.listeners);
    let listener = listeners.into_iter().find(|it| it.name == *name);
    let listener = listener.ok_or_else(|| PeerError::NoAddress(to, name.clone()))?;
    Ok(format!("{}:{}", listener.host, listener.port))
}

fn accepted(code: i16) -> Result<(), PeerError> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(PeerError::Refused(code)),
    }
}

#[cfg(test)]
mod tests {
    use kafka::messages::FetchRequest;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn whatever_else_happens_a_silent_broker_is_given_up() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let mut connection = PeerConnection::over(stream, 1);
        let patience = Duration::from_millis(100);
        connection.send(&FetchRequest::default(), 17, patience).await.unwrap();
        let answer = loop {
            tokio::select! {
                answer = connection.receive::<FetchRequest>(17) => break answer,
                // News of other things come more often than that.
                () = tokio::time::sleep(patience / 10) => {}
            }
        };
        assert!(matches!(answer, Err(PeerError::TimedOut)));
    }
}
