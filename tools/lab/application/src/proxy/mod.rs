//! The proxy that records an application's Kafka traffic. For each instance, it listens on one port
//! per broker, and replaces the broker addresses in responses with those. A client that bootstraps
//! from the proxy therefore sends all requests through it, and the port tells its instance.

mod addresses;
mod aims;
mod groups;
mod session;
mod share;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fault_injection::Network;
use session::{ConnectionRecorder, SessionError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::ReadHalf;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use util::locks::lock;
use uuid::Uuid;

use self::aims::Aims;
pub use self::aims::{Aim, Interception, Route, Side};
use crate::Recording;
use crate::event::MESSAGE_BYTES_MAX;

const CONNECTIONS_MAX: usize = 1000;
const READ_BYTES: usize = 16 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

/// The recording proxy between the application and the brokers. Dropping it closes its connections.
#[derive(Debug)]
pub struct Proxy {
    instances: Vec<Arc<SharedProxyState>>,
    aims: Arc<Aims>,
    network: Network<i32>,
    listeners: Mutex<JoinSet<()>>,
}

/// What the connections of one instance share.
#[derive(Debug)]
struct SharedProxyState {
    instance: usize,
    recording: Recording,
    /// Whether the lab produces input, so that records may contain tokens.
    has_input: bool,
    /// The port on which the proxy listens for each broker, by broker ID.
    ports: BTreeMap<i32, u16>,
    topic_names: Mutex<BTreeMap<Uuid, String>>,
    aims: Arc<Aims>,
    last_connection: Arc<AtomicU64>,
    open_connections: Semaphore,
}

impl Proxy {
    /// The ID that represents the application in the proxy's simulated `network`. Brokers are
    /// represented by their broker IDs.
    pub const APPLICATION: i32 = -1;

    /// Starts a proxy for `brokers`, a map from broker ID to address. The first instance's listener
    /// for the first broker binds `first_port`, or a free port if `first_port` is 0.
    pub async fn start(
        brokers: &BTreeMap<i32, String>,
        instance_count: usize,
        mut first_port: u16,
        recording: Recording,
    ) -> io::Result<Self> {
        let (network, mut links) = (Network::default(), BTreeMap::new());
        for (broker, address) in brokers {
            let address = lookup_host(address).await?.min_by_key(SocketAddr::is_ipv6);
            let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?;
            links.insert(*broker, network.start_proxy(&Self::APPLICATION, broker, address).await?);
        }
        let (aims, last_connection) = (Arc::<Aims>::default(), Arc::<AtomicU64>::default());
        let (mut instances, mut listeners) = (Vec::new(), JoinSet::new());
        for instance in 0..instance_count {
            let (mut ports, mut bound) = (BTreeMap::new(), Vec::new());
            for broker in brokers.keys() {
                let port = std::mem::take(&mut first_port);
                let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
                ports.insert(*broker, listener.local_addr()?.port());
                bound.push((listener, *broker));
            }
            let shared = Arc::new(SharedProxyState {
                instance,
                recording: recording.clone(),
                has_input: recording.has_input(),
                ports,
                topic_names: Mutex::default(),
                aims: aims.clone(),
                last_connection: last_connection.clone(),
                open_connections: Semaphore::new(CONNECTIONS_MAX),
            });
            for (listener, broker) in bound {
                listeners.spawn(accept_loop(listener, broker, links[&broker], shared.clone()));
            }
            instances.push(shared);
        }
        Ok(Self { instances, aims, network, listeners: listeners.into() })
    }

    /// An instance's `bootstrap.servers`.
    pub fn bootstrap(&self, instance: usize) -> String {
        let ports = self.instances[instance].ports.values();
        Vec::from_iter(ports.map(|port| format!("127.0.0.1:{port}"))).join(",")
    }

    /// The simulated network between the application and the brokers, in which faults can be
    /// injected.
    pub fn network(&self) -> &Network<i32> {
        &self.network
    }

    /// Holds the next request or response that `aim` names.
    pub fn intercept(&self, aim: Aim) -> Interception {
        self.aims.arm(aim)
    }

    pub fn has_connections(&self, instance: usize) -> bool {
        self.instances[instance].open_connections.available_permits() < CONNECTIONS_MAX
    }

    /// Closes all connections, and waits until their requests have been recorded.
    pub async fn close(&self) {
        let mut listeners = std::mem::take(&mut *lock(&self.listeners));
        listeners.shutdown().await;
        for instance in &self.instances {
            let _ = instance.open_connections.acquire_many(CONNECTIONS_MAX as u32).await;
        }
    }
}

async fn accept_loop(listener: TcpListener, broker: i32, link: u16, shared: Arc<SharedProxyState>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let shared = shared.clone();
        connections.spawn(async move {
            match proxy_connection(client, broker, link, &shared).await {
                Ok(()) | Err(SessionError::Io(_) | SessionError::Intercepted) => {}
                Err(error) => shared
                    .recording
                    .mark_incomplete(format!("the proxy closed a connection: {error}")),
            }
        });
    }
}

async fn proxy_connection(
    mut client: TcpStream,
    broker: i32,
    link: u16,
    shared: &SharedProxyState,
) -> Result<(), SessionError> {
    let permit = shared.open_connections.try_acquire();
    let _permit = permit.map_err(|_| SessionError::TooMany("connections", CONNECTIONS_MAX))?;
    let mut upstream = TcpStream::connect((Ipv4Addr::LOCALHOST, link)).await?;
    client.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let connection = shared.last_connection.fetch_add(1, Ordering::Relaxed) + 1;
    let session = Mutex::new(ConnectionRecorder::new(shared, connection, broker));
    let ((from_client, mut to_client), (from_broker, mut to_broker)) =
        (client.split(), upstream.split());
    let route = Route { instance: shared.instance, broker };
    let requests = async {
        let mut frames = FrameReader { from: from_client, buffer: BytesMut::new() };
        while let Some(frame) = frames.next().await? {
            let subject = lock(&session).read_request(&frame)?;
            if !shared.aims.admit(Side::Before, &subject, route).await {
                return Err(SessionError::Intercepted);
            }
            lock(&session).on_request_forwarded();
            to_broker.write_all(&frame).await?;
        }
        Ok(())
    };
    let responses = async {
        let mut frames = FrameReader { from: from_broker, buffer: BytesMut::new() };
        while let Some(frame) = frames.next().await? {
            let (frame, success) = lock(&session).read_response(frame)?;
            if let Some(subject) = success
                && !shared.aims.admit(Side::After, &subject, route).await
            {
                return Err(SessionError::Intercepted);
            }
            lock(&session).on_response_delivered();
            to_client.write_all(&frame).await?;
        }
        Ok(())
    };
    // Poll the client side first, so that no response is recorded as received after the client has
    // closed the connection.
    tokio::select! {
        biased;
        ended = requests => ended,
        ended = responses => ended,
    }
}

/// Splits a stream into frames, which keep their size prefix.
struct FrameReader<'a> {
    from: ReadHalf<'a>,
    buffer: BytesMut,
}

impl FrameReader<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, SessionError> {
        loop {
            if let Some(prefix) = self.buffer.first_chunk() {
                let size = u32::from_be_bytes(*prefix) as usize + prefix.len();
                if size > MESSAGE_BYTES_MAX {
                    return Err(SessionError::NotPlaintext);
                }
                if self.buffer.len() >= size {
                    return Ok(Some(self.buffer.split_to(size).freeze()));
                }
            }
            self.buffer.reserve(READ_BYTES);
            if self.from.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }
}
