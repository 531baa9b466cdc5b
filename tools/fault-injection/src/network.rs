//! Network fault injection: every connection between two servers goes through a proxy.
//!
//! ```text
//!  broker 1 ──> port of (1 -> 2) ──> [  faults of 1 -> 2 ] ──> broker 2
//!           <──                  <── [  faults of 2 -> 1 ] <──
//! ```
//!
//! A link is one direction between two servers. Its faults apply to all bytes in that direction,
//! regardless of which side opened the connection. A partitioned link holds data back and delivers
//! it after healing, as TCP does. No privileges are needed. Unlike in a real network, connecting
//! over a partitioned link succeeds: the proxy accepts the connection but forwards nothing.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use util::locks::lock;

/// The maximum size of one forwarded chunk.
const CHUNK_BYTES: usize = 64 << 10;
/// The maximum number of chunks in flight in one direction of a connection. Beyond it, the sender
/// is blocked.
const CHUNKS_MAX: usize = 256;
/// The number of recently forwarded data chunks used to measure a link's latency.
const SAMPLES_MAX: usize = 101;
/// The backoff before the proxy retries a server that refused a connection.
const REFUSED_PAUSE: Duration = Duration::from_millis(5);

/// The faults injected into one link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// Whether the link is partitioned.
    pub cut: bool,
    /// Added latency.
    pub delay: Duration,
    /// The upper bound of a random additional delay.
    pub jitter: Duration,
    /// The bandwidth limit, if any.
    pub bytes_per_s: Option<u32>,
}

/// How the proxy retries when the target server refuses a connection. The client cannot retry by
/// itself, because its connection to the proxy has already succeeded, and it would give up if that
/// connection closed.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectRetries {
    pub count: u32,
    pub backoff: Duration,
}

/// The network path from one server to another, in one direction, with its injected faults.
#[derive(Debug, Default)]
struct Link {
    /// The latency without faults.
    distance: Mutex<Duration>,
    /// The latencies of recently forwarded data chunks, excluding those affected by a fault.
    samples: Mutex<VecDeque<Duration>>,
    link_faults: watch::Sender<LinkFaults>,
    /// Bytes held back by a network partition.
    held: AtomicU64,
    /// Bytes delivered.
    passed: AtomicU64,
}

impl Link {
    fn latency(&self) -> Duration {
        *lock(&self.distance) + self.link_faults.borrow().delay
    }

    fn record_latency_sample(&self, took: Duration) {
        let mut samples = lock(&self.samples);
        samples.truncate(SAMPLES_MAX - 1);
        samples.push_front(took);
    }

    fn measured_latency(&self) -> Option<Duration> {
        let mut samples = Vec::from(lock(&self.samples).clone());
        samples.sort();
        samples.get(samples.len() / 2).copied()
    }
}

type Links<Peer> = Arc<Mutex<BTreeMap<(Peer, Peer), Arc<Link>>>>;

/// The fault injection proxies between all servers. Dropping this closes their connections.
#[derive(Debug)]
pub struct Network<Peer> {
    links: Links<Peer>,
    proxies: Mutex<JoinSet<()>>,
}

impl<Peer> Default for Network<Peer> {
    fn default() -> Self {
        Self { links: Arc::default(), proxies: Mutex::default() }
    }
}

impl<Peer: Clone + Ord + Send + Sync + 'static> Network<Peer> {
    fn link(&self, from: &Peer, to: &Peer) -> Arc<Link> {
        lock(&self.links).entry((from.clone(), to.clone())).or_default().clone()
    }

    /// Starts the proxy through which `from` reaches `to`, which listens at `address`. Returns the
    /// proxy's port.
    pub async fn start_proxy(
        &self,
        from: &Peer,
        to: &Peer,
        address: SocketAddr,
    ) -> io::Result<u16> {
        self.start_proxy_with_retries(from, to, address, ConnectRetries::default()).await
    }

    /// Like [`Self::start_proxy`], with a proxy that retries refused connections.
    pub async fn start_proxy_with_retries(
        &self,
        from: &Peer,
        to: &Peer,
        address: SocketAddr,
        retries: ConnectRetries,
    ) -> io::Result<u16> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let directions = [self.link(from, to), self.link(to, from)];
        lock(&self.proxies).spawn(accept_loop(listener, port, address, retries, directions));
        Ok(port)
    }

    /// Sets the faults injected into the traffic from `from` to `to`.
    pub fn set_faults(&self, from: &Peer, to: &Peer, link_faults: LinkFaults) {
        self.link(from, to).link_faults.send_replace(link_faults);
    }

    /// Sets the base latency from `from` to `to`. Injected delays are added to it.
    pub fn set_base_latency(&self, from: &Peer, to: &Peer, latency: Duration) {
        *lock(&self.link(from, to).distance) = latency;
    }

    /// The round-trip time between two peers: the sum of each direction's recent median latency.
    /// `None` without traffic.
    pub fn measured_round_trip(&self, one: &Peer, other: &Peer) -> Option<Duration> {
        Some(self.link(one, other).measured_latency()? + self.link(other, one).measured_latency()?)
    }

    pub fn stop_proxies_and_clear_links(&self) {
        *lock(&self.proxies) = JoinSet::new();
        lock(&self.links).clear();
    }

    /// Clears the faults of all links.
    pub fn heal(&self) {
        for link in lock(&self.links).values() {
            link.link_faults.send_replace(LinkFaults::default());
        }
    }

    /// Partitions one peer from all others.
    pub fn isolate(&self, peer: &Peer) {
        for ((from, to), link) in lock(&self.links).iter() {
            if from == peer || to == peer {
                link.link_faults.send_replace(LinkFaults { cut: true, ..LinkFaults::default() });
            }
        }
    }

    /// Whether all links to a peer are partitioned.
    pub fn is_isolated(&self, peer: &Peer) -> bool {
        let links = lock(&self.links);
        let mut directions = links.iter().filter(|((_, to), _)| to == peer).peekable();
        directions.peek().is_some() && directions.all(|(_, link)| link.link_faults.borrow().cut)
    }

    /// The bytes held back by network partitions so far, in one direction.
    pub fn held_bytes(&self, from: &Peer, to: &Peer) -> u64 {
        self.link(from, to).held.load(Ordering::Relaxed)
    }

    /// The bytes delivered so far, in one direction.
    pub fn delivered_bytes(&self, from: &Peer, to: &Peer) -> u64 {
        self.link(from, to).passed.load(Ordering::Relaxed)
    }
}

/// The proxy's accept loop. While the target server refuses connections, the proxy closes its own
/// listener, so that peers also get "connection refused" and can tell that the process is down.
async fn accept_loop(
    mut listener: TcpListener,
    port: u16,
    address: SocketAddr,
    retries: ConnectRetries,
    directions: [Arc<Link>; 2],
) {
    let mut connections = JoinSet::new();
    let (refused, mut refusals) = mpsc::channel(1);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((near, _)) => {
                    let (directions, refused) = (directions.clone(), refused.clone());
                    connections.spawn(proxy_connection(near, address, retries, directions, refused));
                }
                Err(_) => tokio::time::sleep(REFUSED_PAUSE).await,
            },
            Some(near) = refusals.recv() => {
                drop(listener);
                drop(near);
                while TcpStream::connect(address).await.is_err() {
                    tokio::time::sleep(REFUSED_PAUSE).await;
                }
                listener = rebind_with_retry(port).await;
                while refusals.try_recv().is_ok() {}
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Binds the port again, with retries, because another socket may hold it briefly.
async fn rebind_with_retry(port: u16) -> TcpListener {
    loop {
        let listener = TcpSocket::new_v4().and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
            socket.listen(1024)
        });
        match listener {
            Ok(listener) => return listener,
            Err(_) => tokio::time::sleep(REFUSED_PAUSE).await,
        }
    }
}

/// Proxies one connection until both directions are closed.
async fn proxy_connection(
    near: TcpStream,
    address: SocketAddr,
    retries: ConnectRetries,
    [there, back]: [Arc<Link>; 2],
    refused: mpsc::Sender<TcpStream>,
) {
    let mut retries_left = retries.count;
    let far = loop {
        // Wait until neither direction is partitioned, as a TCP handshake would.
        wait_until_healed(&there).await;
        wait_until_healed(&back).await;
        delay_until(Instant::now() + there.latency() + back.latency()).await;
        match TcpStream::connect(address).await {
            Ok(far) => break far,
            Err(error) if error.kind() != ErrorKind::ConnectionRefused => return,
            Err(_) if retries_left > 0 => {
                retries_left -= 1;
                tokio::time::sleep(retries.backoff).await;
            }
            Err(_) => {
                // Tell the accept loop to close its listener, because the server is unreachable.
                // Ignore a full channel: one pending notification is enough.
                let _ = refused.try_send(near);
                return;
            }
        }
    };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    tokio::join!(
        forward_with_faults(near_in, far_out, &there),
        forward_with_faults(far_in, near_out, &back)
    );
}

/// Sleeps until `due`. If that has passed, returns without waiting for the timer's next tick.
async fn delay_until(due: Instant) {
    if Instant::now() < due {
        tokio::time::sleep_until(due).await;
    }
}

/// Waits until the link is not partitioned.
async fn wait_until_healed(link: &Link) {
    let mut link_faults = link.link_faults.subscribe();
    // Cannot fail, because the link owns the channel's sender.
    let _ = link_faults.wait_for(|link_faults| !link_faults.cut).await;
}

async fn forward_with_faults(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: &Link) {
    let (sender, mut underway) = mpsc::channel(CHUNKS_MAX);
    let receive = async move {
        let mut buffer = Vec::with_capacity(CHUNK_BYTES);
        loop {
            buffer.clear();
            match from.read_buf(&mut buffer).await {
                Ok(1..) => {}
                Ok(0) | Err(_) => return delay_until(Instant::now() + link.latency()).await,
            }
            let faults @ LinkFaults { jitter, bytes_per_s, .. } = *link.link_faults.borrow();
            let (now, length) = (Instant::now(), buffer.len() as f64);
            let due = now + link.latency() + jitter.mul_f64(rand::random());
            let measured_from = (faults == LinkFaults::default()).then_some(now);
            if sender.send((due, measured_from, buffer.clone())).await.is_err() {
                return;
            }
            if let Some(bytes_per_s) = bytes_per_s {
                tokio::time::sleep(Duration::from_secs_f64(length / f64::from(bytes_per_s))).await;
            }
        }
    };
    let deliver = async move {
        while let Some((due, mut measured_from, chunk)) = underway.recv().await {
            delay_until(due).await;
            let length = chunk.len() as u64;
            if link.link_faults.borrow().cut {
                measured_from = None;
                link.held.fetch_add(length, Ordering::Relaxed);
                wait_until_healed(link).await;
            }
            if to.write_all(&chunk).await.is_err() {
                return;
            }
            measured_from.into_iter().for_each(|it| link.record_latency_sample(it.elapsed()));
            link.passed.fetch_add(length, Ordering::Relaxed);
        }
        // Wait for any network partition to heal before closing, because a partition also delays
        // the TCP FIN.
        wait_until_healed(link).await;
        let _ = to.shutdown().await;
    };
    tokio::join!(receive, deliver);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a test waits to confirm that nothing crosses a partitioned link.
    const SOON: Duration = Duration::from_millis(200);

    struct ProxiedConnection {
        network: Network<u8>,
        near: TcpStream,
        far: TcpStream,
        server: TcpListener,
        port: u16,
    }

    async fn proxied_connection() -> ProxiedConnection {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = Network::default();
        let port = network.start_proxy(&1, &2, server.local_addr().unwrap()).await.unwrap();
        let near = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (far, _) = server.accept().await.unwrap();
        ProxiedConnection { network, near, far, server, port }
    }

    async fn data_arrives(from: &mut TcpStream, to: &mut TcpStream) -> bool {
        data_arrives_within(Duration::from_secs(30), from, to).await
    }

    async fn data_arrives_within(
        limit: Duration,
        from: &mut TcpStream,
        to: &mut TcpStream,
    ) -> bool {
        from.write_all(b"x").await.unwrap();
        tokio::time::timeout(limit, to.read_exact(&mut [0])).await.is_ok()
    }

    #[tokio::test]
    async fn a_partitioned_link_holds_traffic_until_it_is_healed() {
        let ProxiedConnection { network, mut near, mut far, server, port } =
            proxied_connection().await;
        assert!(data_arrives(&mut near, &mut far).await && data_arrives(&mut far, &mut near).await);

        network.set_faults(&1, &2, LinkFaults { cut: true, ..LinkFaults::default() });
        assert!(!data_arrives_within(SOON, &mut near, &mut far).await, "the link is cut");
        while network.held_bytes(&1, &2) < 1 {
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
        assert!(data_arrives(&mut far, &mut near).await, "the other direction is not");
        let _knocks = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        assert!(tokio::time::timeout(SOON, server.accept()).await.is_err(), "nobody gets through");

        network.heal();
        far.read_exact(&mut [0]).await.unwrap();
        server.accept().await.unwrap();
        assert!(data_arrives(&mut near, &mut far).await);
        assert_eq!(network.delivered_bytes(&1, &2), 3);
    }

    #[tokio::test]
    async fn a_slow_link_delays_data_without_losing_any() {
        let ProxiedConnection { network, mut near, mut far, .. } = proxied_connection().await;
        let delay = Duration::from_millis(100);
        network.set_faults(&1, &2, LinkFaults { delay, ..LinkFaults::default() });
        let begin = Instant::now();
        near.write_all(b"late").await.unwrap();
        let mut text = [0; 4];
        far.read_exact(&mut text).await.unwrap();
        assert!(begin.elapsed() >= delay && &text == b"late");

        network.set_faults(
            &1,
            &2,
            LinkFaults { bytes_per_s: Some(1_000_000), ..LinkFaults::default() },
        );
        let (begin, sent) = (Instant::now(), vec![7; 300_000]);
        let (written, mut received) = (near.write_all(&sent), vec![0; sent.len()]);
        let (written, read) = tokio::join!(written, far.read_exact(&mut received));
        written.unwrap();
        read.unwrap();
        assert!(received == sent && begin.elapsed() >= Duration::from_millis(200));
    }

    #[tokio::test]
    async fn base_latency_survives_healing_and_is_measured() {
        let ProxiedConnection { network, mut near, mut far, .. } = proxied_connection().await;
        network.set_base_latency(&1, &2, Duration::from_millis(30));
        network.set_base_latency(&2, &1, Duration::from_millis(50));
        network.heal();
        assert_eq!(network.measured_round_trip(&1, &2), None);
        let begin = Instant::now();
        assert!(data_arrives(&mut near, &mut far).await && data_arrives(&mut far, &mut near).await);
        assert!(
            (Duration::from_millis(80)..=begin.elapsed())
                .contains(&network.measured_round_trip(&1, &2).unwrap())
        );
    }

    #[tokio::test]
    async fn a_refused_connection_stays_open_only_while_it_has_retries() {
        let server = TcpSocket::new_v4().unwrap();
        server.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let (network, address) = (Network::default(), server.local_addr().unwrap());
        let connect = async |count| {
            let retries = ConnectRetries { count, backoff: REFUSED_PAUSE };
            let port = network.start_proxy_with_retries(&1, &2, address, retries).await.unwrap();
            TcpStream::connect(("127.0.0.1", port)).await.unwrap()
        };
        assert!(matches!(connect(2).await.read(&mut [0]).await, Ok(0) | Err(_)));
        network.stop_proxies_and_clear_links();

        let mut near = connect(10_000).await;
        assert!(tokio::time::timeout(SOON, near.read(&mut [0])).await.is_err(), "it was closed");
        let (mut far, _) = server.listen(1).unwrap().accept().await.unwrap();
        assert!(data_arrives(&mut near, &mut far).await);
    }

    #[tokio::test]
    async fn a_server_exit_is_visible_through_the_proxy() {
        let ProxiedConnection { network: _network, mut near, far, server, port } =
            proxied_connection().await;
        let address = server.local_addr().unwrap();
        drop((far, server));
        assert!(matches!(near.read(&mut [0]).await, Ok(0) | Err(_)));
        let refused = async {
            while TcpStream::connect(("127.0.0.1", port)).await.is_ok() {
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), refused).await.expect("it refuses");
        let server = TcpListener::bind(address).await.unwrap();
        let again = async {
            while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), again).await.expect("it is back");
        server.accept().await.unwrap();
    }
}
