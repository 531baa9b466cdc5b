//! Connections between servers that keep working while DNS is slow or down.
//!
//! `getaddrinfo` blocks and cannot be cancelled, so lookups on a shared pool let one slow name delay
//! all others. Here each name has at most one lookup in flight, on its own thread. Every connection
//! resolves the name again, and uses the last known addresses if the lookup is slow or fails. These
//! may be stale, so callers verify which server they reached.
//!
//! A server may accept connections without working, so each connection to a name starts at the next
//! of its addresses.
//!
//! IP literals use no thread and no shared state.

mod names;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::names::DnsCache;

/// How long one address of a name is tried before the next one is tried in parallel.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

static NAMES: LazyLock<DnsCache> =
    LazyLock::new(|| DnsCache::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));

/// Connects to `HOST:PORT`, with `TCP_NODELAY`. The caller sets the timeout.
pub async fn connect(endpoint: &str) -> io::Result<TcpStream> {
    let (host, port) = split(endpoint)?;
    connect_to(host, port).await
}

/// Like [`connect`], with a separate host and port.
pub async fn connect_to(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = match host.parse::<IpAddr>() {
        Ok(ip) => TcpStream::connect((ip, port)).await?,
        Err(_) => connect_any(with_port(NAMES.resolve_rotated(host, port).await?, port)).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Resolves `HOST:PORT` without falling back to the last known addresses.
pub async fn resolve_fresh(endpoint: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split(endpoint)?;
    match host.parse() {
        Ok(ip) => Ok(vec![SocketAddr::new(ip, port)]),
        Err(_) => Ok(with_port(NAMES.resolve_fresh(host).await?, port)),
    }
}

/// Resolves `HOST:PORT` in the background unless it has known addresses, so that the first
/// connection does not depend on DNS.
pub fn prefetch(endpoint: &str) {
    if let Some(host) = host_name(endpoint) {
        NAMES.prefetch(host);
    }
}

/// Discards the last known addresses of `HOST:PORT`, because they led to the wrong server.
pub fn evict_cached_addresses(endpoint: &str) {
    if let Some(host) = host_name(endpoint) {
        NAMES.evict_addresses(host);
    }
}

fn host_name(endpoint: &str) -> Option<&str> {
    let (host, _) = split(endpoint).ok()?;
    host.parse::<IpAddr>().is_err().then_some(host)
}

fn split(endpoint: &str) -> io::Result<(&str, u16)> {
    let invalid =
        || io::Error::new(io::ErrorKind::InvalidInput, format!("'{endpoint}' is not HOST:PORT"));
    let (host, port) = endpoint.rsplit_once(':').ok_or_else(invalid)?;
    Ok((host.trim_matches(['[', ']']), port.parse().map_err(|_| invalid())?))
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

/// Returns the first connection that succeeds. An address that drops packets delays the others by
/// [`ATTEMPT_DELAY`] only.
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        let Ok(finished) = timeout(ATTEMPT_DELAY, attempts.join_next()).await else { continue };
        match finished.transpose()? {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) => last_error = error,
            None => return Err(last_error),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn endpoints_are_split_into_host_and_port() {
        assert_eq!(split("broker:1").unwrap(), ("broker", 1));
        assert_eq!(split("[::1]:2").unwrap(), ("::1", 2));
        assert!(split("broker").is_err() && split("broker:65536").is_err());
    }

    #[tokio::test]
    async fn every_address_of_a_name_is_tried() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let not_listening = tokio::net::TcpSocket::new_v4().unwrap();
        not_listening.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = not_listening.local_addr().unwrap();
        assert_eq!(connect_any(vec![closed, open]).await.unwrap().peer_addr().unwrap(), open);
        let error = connect_any(vec![closed]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
