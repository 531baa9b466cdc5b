//! Limits the total memory of all clients' requests and responses.
//!
//! A request reserves its full length before it is buffered, and releases it when its response is
//! ready. A connection that cannot reserve is not read, so TCP applies backpressure to the client.
//! Reservations are granted in FIFO order, and never in part. Large requests have a separate pool,
//! so that a few slow ones do not block the many ordinary ones. Other brokers are exempt, because
//! client requests wait for replication.
//!
//! The limit on responses is soft: while it is exceeded, each connection may buffer only a little.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{
    LARGE_REQUEST_BYTES, RESPONSE_BYTES_UNDER_PRESSURE, SHARED_FRAME_BYTES,
    UNSENT_BYTES_PER_CONNECTION,
};

/// The memory accounting that all connections share.
#[derive(Debug)]
pub struct MemoryLimiter {
    ordinary: Pool,
    large: Pool,
    unsent: Arc<AtomicUsize>,
    /// The soft limit on all unsent responses (`janus.queued.max.response.bytes`).
    response_bytes_max: usize,
}

#[derive(Debug)]
struct Pool {
    bytes: usize,
    free: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

impl MemoryLimiter {
    /// Creates the memory pools. `request_bytes_max` is `queued.max.request.bytes`, or `None` for
    /// no limit. Half of it is for large requests.
    pub fn new(request_bytes_max: Option<usize>, response_bytes_max: usize) -> Self {
        let half = request_bytes_max.map_or(Semaphore::MAX_PERMITS, |bytes| bytes / 2);
        Self {
            ordinary: Pool::new(half),
            large: Pool::new(half),
            unsent: Arc::default(),
            response_bytes_max,
        }
    }

    fn pool(&self, length: usize) -> &Pool {
        if length > LARGE_REQUEST_BYTES { &self.large } else { &self.ordinary }
    }

    /// Whether any request is waiting for the pool that a request of this length uses.
    pub fn has_waiters(&self, length: usize) -> bool {
        self.pool(length).waiting.load(Relaxed) > 0
    }

    pub fn add_unsent_bytes(&self, bytes: usize) {
        self.unsent.fetch_add(bytes, Relaxed);
    }

    pub fn release_sent_bytes(&self, bytes: usize) {
        self.unsent.fetch_sub(bytes, Relaxed);
    }

    /// Reserves memory for a response that is yet to be built. Succeeds if `bytes` fits within the
    /// response memory limit, or if at most half of that limit is in use.
    pub fn try_reserve_response(&self, bytes: usize) -> Option<ResponseReservation> {
        let used = self.unsent.fetch_add(bytes, Relaxed);
        let charge = ResponseReservation { unsent: self.unsent.clone(), bytes };
        (used + bytes.min(self.response_bytes_max / 2) <= self.response_bytes_max).then_some(charge)
    }

    /// Whether the unsent responses of all connections have reached
    /// `janus.queued.max.response.bytes`.
    pub fn is_under_pressure(&self) -> bool {
        self.unsent.load(Relaxed) >= self.response_bytes_max
    }

    /// How many unsent bytes a connection may buffer before it stops producing responses.
    pub fn unsent_bytes_max(&self) -> usize {
        if self.is_under_pressure() {
            RESPONSE_BYTES_UNDER_PRESSURE
        } else {
            UNSENT_BYTES_PER_CONNECTION
        }
    }

    /// The size limit of a client's fetch response: `configured`, or less under memory pressure.
    pub fn fetch_bytes_max(&self, configured: usize) -> usize {
        if self.is_under_pressure() {
            configured.min(RESPONSE_BYTES_UNDER_PRESSURE)
        } else {
            configured
        }
    }
}

/// Memory reserved for one response out of `janus.queued.max.response.bytes`. It is released on
/// drop.
pub struct ResponseReservation {
    unsent: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        self.unsent.fetch_sub(self.bytes, Relaxed);
    }
}

impl Pool {
    fn new(bytes: usize) -> Self {
        let bytes = bytes.clamp(1, Semaphore::MAX_PERMITS);
        Self { bytes, free: Arc::new(Semaphore::new(bytes)), waiting: Arc::default() }
    }
}

/// The memory reservation for the next request of a connection.
#[derive(Default)]
pub enum RequestReservation {
    #[default]
    Nothing,
    Waiting(Pin<Box<dyn Future<Output = OwnedSemaphorePermit> + Send>>),
    /// The request may be read. Holds `None` if it is small enough to need no reservation.
    Granted(Option<OwnedSemaphorePermit>),
}

impl RequestReservation {
    /// Ready when a request of this length may be read. Small requests need no reservation, because
    /// they fit into the connection's ordinary read buffer.
    pub fn poll(
        &mut self,
        memory: &MemoryLimiter,
        length: usize,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        if matches!(self, Self::Nothing) {
            *self = Self::new(memory, length);
        }
        if let Self::Waiting(permit) = self {
            match permit.as_mut().poll(context) {
                Poll::Ready(permit) => *self = Self::Granted(Some(permit)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(())
    }

    fn new(memory: &MemoryLimiter, length: usize) -> Self {
        if length <= SHARED_FRAME_BYTES {
            return Self::Granted(None);
        }
        let pool = memory.pool(length);
        // A request that is larger than the pool reserves the whole pool.
        let bytes = u32::try_from(length.min(pool.bytes)).expect("a length is an i32");
        if let Ok(permit) = pool.free.clone().try_acquire_many_owned(bytes) {
            return Self::Granted(Some(permit));
        }
        let free = pool.free.clone();
        let waiter = Waiter::new(&pool.waiting);
        Self::Waiting(Box::pin(async move {
            let permit = free.acquire_many_owned(bytes).await.expect("never closed");
            drop(waiter);
            permit
        }))
    }

    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Whether this reservation holds memory from a pool.
    pub fn holds_memory(&self) -> bool {
        matches!(self, Self::Granted(Some(_)))
    }

    /// Takes the granted permit, and resets the reservation for the next request.
    pub fn take_permit(&mut self) -> Option<OwnedSemaphorePermit> {
        match std::mem::take(self) {
            Self::Granted(permit) => permit,
            Self::Nothing | Self::Waiting(_) => None,
        }
    }
}

/// Counts a request as waiting for memory for as long as this value lives.
struct Waiter(Arc<AtomicUsize>);

impl Waiter {
    fn new(waiting: &Arc<AtomicUsize>) -> Self {
        waiting.fetch_add(1, Relaxed);
        Self(waiting.clone())
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const RESPONSE_BYTES: usize = 256 << 20;

    fn poll(reservation: &mut RequestReservation, memory: &MemoryLimiter, length: usize) -> bool {
        reservation.poll(memory, length, &mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn requests_wait_for_memory_in_fifo_order() {
        let memory = MemoryLimiter::new(Some(2 << 20), RESPONSE_BYTES);
        let (mut first, mut second, mut third) = Default::default();
        assert!(poll(&mut first, &memory, 600 << 10));
        assert!(!memory.has_waiters(1));
        assert!(!poll(&mut second, &memory, 600 << 10));
        assert!(!poll(&mut third, &memory, 100 << 10), "there is room, but the second came first");
        assert!(memory.has_waiters(1));
        let permit = first.take_permit();
        assert!(!poll(&mut second, &memory, 600 << 10));
        drop(permit);
        assert!(poll(&mut second, &memory, 600 << 10) && poll(&mut third, &memory, 100 << 10));
        assert!(!memory.has_waiters(1));
    }

    #[test]
    fn a_cancelled_reservation_unblocks_the_next_one() {
        let memory = MemoryLimiter::new(Some(2 << 20), RESPONSE_BYTES);
        let (mut first, mut second, mut third) = Default::default();
        assert!(poll(&mut first, &memory, 600 << 10));
        assert!(!poll(&mut second, &memory, 1 << 20));
        assert!(!poll(&mut third, &memory, 100 << 10));
        drop(second);
        assert!(poll(&mut third, &memory, 100 << 10));
        assert!(!memory.has_waiters(1));
    }

    #[test]
    fn a_request_larger_than_the_pool_reserves_all_of_it() {
        let memory = MemoryLimiter::new(Some(8 << 20), RESPONSE_BYTES);
        let (mut small, mut huge) = Default::default();
        assert!(poll(&mut small, &memory, 3 << 20));
        assert!(!poll(&mut huge, &memory, 100 << 20));
        drop(small);
        assert!(poll(&mut huge, &memory, 100 << 20));
        let mut next = RequestReservation::default();
        assert!(!poll(&mut next, &memory, 3 << 20));
        drop(huge);
        assert!(poll(&mut next, &memory, 3 << 20));
    }

    #[test]
    fn large_requests_do_not_block_ordinary_ones_and_small_ones_need_no_reservation() {
        let memory = MemoryLimiter::new(Some(8 << 20), RESPONSE_BYTES);
        let (mut large, mut ordinary, mut small) = Default::default();
        assert!(poll(&mut large, &memory, 64 << 20));
        assert!(poll(&mut ordinary, &memory, 1 << 20) && ordinary.holds_memory());
        assert!(poll(&mut small, &memory, SHARED_FRAME_BYTES) && !small.holds_memory());
        let unlimited = MemoryLimiter::new(None, RESPONSE_BYTES);
        let mut reservations: Vec<RequestReservation> =
            (0..100).map(|_| RequestReservation::default()).collect();
        assert!(reservations.iter_mut().all(|reservation| poll(
            reservation,
            &unlimited,
            100 << 20
        )));
    }

    #[test]
    fn unsent_responses_over_the_total_limit_lower_the_connection_limits() {
        let memory = MemoryLimiter::new(None, RESPONSE_BYTES);
        memory.add_unsent_bytes(RESPONSE_BYTES);
        assert_eq!(memory.unsent_bytes_max(), RESPONSE_BYTES_UNDER_PRESSURE);
        assert_eq!(memory.fetch_bytes_max(50 << 20), RESPONSE_BYTES_UNDER_PRESSURE);
        memory.release_sent_bytes(1);
        assert_eq!(memory.unsent_bytes_max(), UNSENT_BYTES_PER_CONNECTION);
        assert_eq!(memory.fetch_bytes_max(50 << 20), 50 << 20);
    }
}
