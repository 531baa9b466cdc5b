//! Detects a start script that expects ZooKeeper inside the container, which the image lacks.
//!
//! Such a script runs `zookeeper-server-start` in the background, and Kafka right after it. The
//! image's command of that name leaves a marker file, and the servers then use raft mode.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::{Duration, Instant};

/// The file that `zookeeper-server-start` creates.
pub const MARKER: &str = "/tmp/janus-embedded-zookeeper";
/// How long to wait for the [`MARKER`] file to appear or a real ZooKeeper server to listen on
/// loopback.
pub const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether `connect` names the ZooKeeper server that `zookeeper-server-start` was asked to start.
pub fn is_requested(connect: &str, marker: &Path, timeout: Duration) -> bool {
    let Some(addresses) = loopback_addresses(connect) else { return false };
    let deadline = Instant::now() + timeout;
    loop {
        if addresses.iter().any(|it| TcpStream::connect_timeout(it, timeout).is_ok()) {
            return false;
        }
        if marker.exists() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Resolves a ZooKeeper connect string. Returns `None` unless it is a single server on loopback.
fn loopback_addresses(connect: &str) -> Option<Vec<SocketAddr>> {
    let servers = config::address::ZooKeeperConnectString::parse(connect).ok()?.servers;
    let [server] = &servers[..] else { return None };
    let (host, port) = config::parse_host_port(server)?;
    let is_loopback = ["localhost", "127.0.0.1", "::1"].contains(&host);
    Some(is_loopback.then_some((host, port))?.to_socket_addrs().ok()?.collect())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn embedding_needs_the_marker_and_an_unused_loopback_address() {
        let directory = tempfile::tempdir().unwrap();
        let marker = directory.path().join("marker");
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let running = format!("localhost:{}/kafka", server.local_addr().unwrap().port());
        // Use a connection's local port as a closed port: it is reserved, and nothing listens on
        // it.
        let client = TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let missing = client.local_addr().unwrap().to_string();
        assert!(!is_requested(&missing, &marker, POLL_INTERVAL));

        let timeout = Duration::from_secs(60);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| is_requested(&missing, &marker, timeout));
            std::fs::write(&marker, "").unwrap();
            assert!(waiting.join().unwrap());
        });
        for connect in [&running, "zookeeper:2181", &format!("{missing},zookeeper:2181"), ""] {
            assert!(!is_requested(connect, &marker, timeout), "{connect}");
        }
    }
}
