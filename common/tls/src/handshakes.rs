//! Bounds the number and duration of connections that have not authenticated yet.
//!
//! At the limit, a new connection evicts the oldest one, so stalled handshakes cannot lock clients
//! out. A connection is safe from eviction for a grace period, so that in a burst, new clients wait
//! instead of evicting each other.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Timeout, timeout, timeout_at};
use util::locks;

const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Tracks and limits the unauthenticated connections of one listener.
pub struct HandshakeLimiter {
    capacity: usize,
    timeout: Duration,
    grace_period: Duration,
    next_id: u64,
    shared: Arc<Shared>,
}

/// The unauthenticated connections, oldest first, each with its start time. Dropping an entry's
/// sender evicts that connection.
type PendingHandshakes = BTreeMap<u64, (Instant, oneshot::Sender<()>)>;

#[derive(Default)]
struct Shared {
    pending: Mutex<PendingHandshakes>,
    released: Notify,
}

impl Shared {
    fn lock_pending(&self) -> MutexGuard<'_, PendingHandshakes> {
        locks::lock(&self.pending)
    }
}

/// The slot of one unauthenticated connection, released on drop. As a future, it completes when the
/// connection must be closed.
pub struct HandshakeSlot {
    id: u64,
    end: Pin<Box<Timeout<oneshot::Receiver<()>>>>,
    shared: Arc<Shared>,
}

impl HandshakeLimiter {
    pub fn new(capacity: usize, timeout: Duration) -> Self {
        Self { capacity, timeout, grace_period: GRACE_PERIOD, next_id: 0, shared: Arc::default() }
    }

    /// Sets how long a new connection is safe from eviction. A listener can thus evict at most
    /// `capacity` stalled connections per grace period.
    pub fn with_grace_period(self, grace_period: Duration) -> Self {
        Self { grace_period, ..self }
    }

    /// Evicts the oldest connection unless it is in its grace period. Returns whether it did.
    pub fn evict_oldest(&self) -> bool {
        let mut pending = self.shared.lock_pending();
        let oldest = pending.first_entry().filter(|it| it.get().0.elapsed() >= self.grace_period);
        oldest.map(|it| it.remove()).is_some()
    }

    pub async fn acquire_or_evict(&mut self) -> HandshakeSlot {
        while let Some(oldest) = self.oldest_if_full() {
            if !self.evict_oldest() {
                timeout_at(oldest + self.grace_period, self.shared.released.notified()).await.ok();
            }
        }
        let (sender, evicted) = oneshot::channel();
        self.next_id += 1;
        self.shared.lock_pending().insert(self.next_id, (Instant::now(), sender));
        HandshakeSlot {
            id: self.next_id,
            end: Box::pin(timeout(self.timeout, evicted)),
            shared: self.shared.clone(),
        }
    }

    fn oldest_if_full(&self) -> Option<Instant> {
        let pending = self.shared.lock_pending();
        pending.values().next().filter(|_| pending.len() >= self.capacity).map(|(began, _)| *began)
    }
}

impl Future for HandshakeSlot {
    type Output = io::Error;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Error> {
        self.end.as_mut().poll(context).map(|end| {
            let reason = if end.is_ok() {
                "too many handshakes are pending"
            } else {
                "the handshake timed out"
            };
            io::Error::new(io::ErrorKind::TimedOut, reason)
        })
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.shared.lock_pending().remove(&self.id);
        self.shared.released.notify_one();
    }
}
