//! A TCP proxy between two controllers that can be disconnected or slowed down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(crate) struct Proxy {
    pub(crate) port: u16,
    target: Arc<AtomicU16>,
    connections: Arc<AtomicUsize>,
    cut: watch::Sender<bool>,
    attempts: Arc<AtomicUsize>,
    delay_ms: Arc<AtomicU64>,
}

impl Proxy {
    /// Starts a proxy that forwards connections to the port `target`.
    pub(crate) async fn to(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (cut, state) = watch::channel(false);
        let attempts = Arc::new(AtomicUsize::new(0));
        let target = Arc::new(AtomicU16::new(target));
        let connections = Arc::new(AtomicUsize::new(0));
        let (resolved, connected) = (target.clone(), connections.clone());
        let counter = attempts.clone();
        let delay_ms = Arc::new(AtomicU64::new(0));
        let delay = delay_ms.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut state = state.clone();
                if *state.borrow() {
                    counter.fetch_add(1, SeqCst);
                    continue;
                }
                let (delay, target) = (delay.clone(), resolved.load(SeqCst));
                connected.fetch_add(1, SeqCst);
                tokio::spawn(async move {
                    let Ok(mut server) = TcpStream::connect(("127.0.0.1", target)).await else {
                        return;
                    };
                    let (from_client, to_client) = client.split();
                    let (from_server, to_server) = server.split();
                    tokio::select! {
                        () = forward(from_client, to_server, &delay) => {}
                        () = forward(from_server, to_client, &delay) => {}
                        _ = state.wait_for(|cut| *cut) => {}
                    }
                });
            }
        });
        Self { port, target, connections, cut, attempts, delay_ms }
    }

    /// Sends new connections to another port and keeps the open ones, as a changed DNS record
    /// would. Returns the previous port.
    pub(crate) fn redirect_new_connections(&self, target: u16) -> u16 {
        self.target.swap(target, SeqCst)
    }

    pub(crate) fn total_accepted_connections(&self) -> usize {
        self.connections.load(SeqCst)
    }

    /// Breaks every connection. New ones are accepted and closed, as a firewall would.
    pub(crate) fn cut(&self) {
        self.attempts.store(0, SeqCst);
        self.cut.send_replace(true);
    }

    pub(crate) fn heal(&self) {
        self.cut.send_replace(false);
    }

    /// Sets the delay of all further traffic, in each direction.
    pub(crate) fn delay(&self, delay: Duration) {
        self.delay_ms.store(delay.as_millis() as u64, SeqCst);
    }

    pub(crate) fn attempts_since_cut(&self) -> usize {
        self.attempts.load(SeqCst)
    }
}

/// Copies bytes with the configured delay until the connection ends.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay_ms: &AtomicU64,
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        tokio::time::sleep(Duration::from_millis(delay_ms.load(SeqCst))).await;
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}
