//! Accepting connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use super::connection::Connection;
use super::quota::ConnectionQuota;
use super::transport::Transport;
use crate::api::Caller;
use crate::broker::Broker;

/// How long the kernel tries to deliver an answer, whatever `net.ipv4.tcp_retries2` says. That is set low
/// on our servers, so that they notice each other's deaths.
const UNACKNOWLEDGED_FOR: Duration = Duration::from_secs(120);

/// A port that is listened on, before anything is accepted.
pub struct Bound {
    pub name: Arc<str>,
    pub address: SocketAddr,
    listener: TcpListener,
}

/// Binds the first of these addresses that can be bound. Port 0 lets the system choose.
pub async fn bind(name: &str, addresses: &[SocketAddr]) -> io::Result<Bound> {
    let listener = TcpListener::bind(addresses).await?;
    let address = listener.local_addr()?;
    Ok(Bound { name: name.into(), address, listener })
}

/// Accepts until the task is dropped. Connections beyond the limit wait in the kernel's queue.
pub async fn serve(bound: Bound, broker: Arc<Broker>, connections: ConnectionQuota) {
    let Bound { name, listener, .. } = bound;
    let counted = broker.metrics.listener(&name);
    loop {
        let permit = connections.acquire().await;
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, usually: connections end and make room.
                tracing::warn!("cannot accept a connection on listener {name}: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        prepare(&stream);
        // IPv4 clients of a listener for both look like IPv6 ones.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let caller = Caller::new(name.clone(), address);
        let connection = Connection::new(Transport::Plaintext(stream), broker.clone(), caller);
        let counted = counted.clone();
        counted.opened.increment();
        tokio::spawn(async move {
            connection.run().await;
            counted.closed.increment();
            drop(permit);
        });
    }
}

/// Small answers must not wait for an acknowledgement of the previous ones, and an outage that ends in time
/// must not end the connection: a client would wait for an answer that the kernel has given up to send.
fn prepare(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let prepared = stream
        .set_nodelay(true)
        .and_then(|()| socket.set_keepalive(true))
        .and_then(|()| socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_FOR)));
    if let Err(error) = prepared {
        tracing::debug!("socket options: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_of_clients_outlive_an_outage() {
        let bound = bind("PLAINTEXT", &["127.0.0.1:0".parse().unwrap()]).await.unwrap();
        let _client = TcpStream::connect(bound.address).await.unwrap();
        let (stream, _) = bound.listener.accept().await.unwrap();
        prepare(&stream);
        let timeout = SockRef::from(&stream).tcp_user_timeout().unwrap();
        assert_eq!(timeout, Some(UNACKNOWLEDGED_FOR), "the system's own may be a second");
    }
}
