//! The TCP servers of the fake ensemble, which connect clients to its shared state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use util::locks;

use crate::ensemble::{ConnectionAction, ConnectionId, Ensemble};
use crate::protocol::PACKET_BYTES_MAX;

/// A fake ZooKeeper server. Clones share one ensemble, each with its own address and runtime.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Mutex<Shared>>,
    /// The origin of the ensemble's clock, set on first use.
    began: Arc<OnceLock<Instant>>,
    half_tick: Duration,
    bytes_per_ms: u64,
}

struct Shared {
    ensemble: Ensemble,
    outboxes: BTreeMap<ConnectionId, UnboundedSender<ConnectionAction>>,
    connections: ConnectionId,
}

impl Server {
    pub fn new(tick_ms: u32) -> Self {
        let (outboxes, connections) = (BTreeMap::new(), 0);
        let shared = Shared { ensemble: Ensemble::new(tick_ms), outboxes, connections };
        let half_tick = Duration::from_millis(u64::from(tick_ms) / 2);
        let (shared, began) = (Arc::new(Mutex::new(shared)), Arc::default());
        Self { shared, began, half_tick, bytes_per_ms: u64::MAX }
    }

    /// Limits the response bandwidth of each connection.
    pub fn with_bandwidth(self, bytes_per_ms: u64) -> Self {
        Self { bytes_per_ms, ..self }
    }

    /// Copies the ensemble's znodes and sessions. See [`Ensemble::backup`].
    pub fn backup(&self) -> Ensemble {
        self.shared().ensemble.backup()
    }

    /// Replaces the ensemble's znodes and sessions with `backup`. Every server must be stopped
    /// first.
    pub fn restore(&self, backup: Ensemble) {
        self.shared().ensemble = backup;
    }

    /// Deletes a znode and its descendants. See [`Ensemble::delete_all`].
    pub fn delete_all(&self, path: &str) {
        self.shared().update_ensemble_and_send(|ensemble| ensemble.delete_all(path));
    }

    /// Serves connections until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let now_ms = self.now_ms();
            self.shared().update_ensemble_and_send(|ensemble| ensemble.tick(now_ms));
            let next = sleep(self.half_tick);
            tokio::pin!(next);
            loop {
                tokio::select! {
                    () = &mut next => break,
                    accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                        connections.spawn(Connection::open(self.clone()).run(stream));
                    },
                    Some(ended) = connections.join_next() => {
                        // Propagate a connection's panic, which means that a client sent an
                        // unsupported request.
                        if let Err(error) = ended && let Ok(panic) = error.try_into_panic() {
                            std::panic::resume_unwind(panic);
                        }
                    }
                }
            }
        }
    }

    fn now_ms(&self) -> i64 {
        self.began.get_or_init(Instant::now).elapsed().as_millis() as i64
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        locks::lock(&self.shared)
    }
}

impl Shared {
    /// Runs `work` on the ensemble, and sends the resulting outputs to their connections.
    fn update_ensemble_and_send(
        &mut self,
        work: impl FnOnce(&mut Ensemble) -> Vec<(ConnectionId, ConnectionAction)>,
    ) {
        for (connection, output) in work(&mut self.ensemble) {
            if let Some(outbox) = self.outboxes.get(&connection) {
                outbox.send(output).ok();
            }
        }
    }
}

/// One client's connection. Dropping it unregisters the connection from the ensemble.
struct Connection {
    id: ConnectionId,
    server: Server,
    outbox: Option<UnboundedReceiver<ConnectionAction>>,
}

impl Connection {
    fn open(server: Server) -> Self {
        let (sender, outbox) = unbounded_channel();
        let mut shared = server.shared();
        shared.connections += 1;
        let id = shared.connections;
        shared.outboxes.insert(id, sender);
        drop(shared);
        Self { id, server, outbox: Some(outbox) }
    }

    /// Serves the connection until either side closes it.
    async fn run(mut self, stream: TcpStream) {
        stream.set_nodelay(true).ok();
        let (from, to) = stream.into_split();
        let outbox = self.outbox.take().expect("it runs once");
        tokio::select! {
            () = self.receive(from) => {}
            () = send(outbox, to, self.server.bytes_per_ms) => {}
        }
    }

    async fn receive(&self, from: OwnedReadHalf) {
        let mut from = BufReader::new(from);
        while let Ok(length) = from.read_i32().await {
            let Some(length) = usize::try_from(length).ok().filter(|it| *it <= PACKET_BYTES_MAX)
            else {
                return;
            };
            let mut packet = vec![0; length];
            if from.read_exact(&mut packet).await.is_err() {
                return;
            }
            let now_ms = self.server.now_ms();
            let mut malformed = false;
            self.server.shared().update_ensemble_and_send(|ensemble| {
                ensemble.handle_packet(now_ms, self.id, &packet).unwrap_or_else(|_| {
                    malformed = true;
                    Vec::new()
                })
            });
            if malformed {
                return;
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut shared = self.server.shared();
        shared.outboxes.remove(&self.id);
        shared.ensemble.handle_disconnect(self.id);
    }
}

async fn send(
    mut outbox: UnboundedReceiver<ConnectionAction>,
    mut to: OwnedWriteHalf,
    bytes_per_ms: u64,
) {
    // Send throttled packets in small pieces, because clients drop a connection that stays silent.
    const PIECE_MS: u64 = 10;
    let piece_len = usize::try_from(bytes_per_ms.saturating_mul(PIECE_MS)).unwrap_or(usize::MAX);
    while let Some(ConnectionAction::Send(packet)) = outbox.recv().await {
        let length = (packet.len() as i32).to_be_bytes();
        for piece in [&length, &*packet].concat().chunks(piece_len) {
            if to.write_all(piece).await.is_err() {
                return;
            }
            if piece.len() == piece_len {
                sleep(Duration::from_millis(PIECE_MS)).await;
            }
        }
    }
}
