//! How many connections the listeners accept: `max.connections`, within the open file limit.

use std::sync::{Arc, Once};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::Descriptors;

/// The quota of the inter-broker listener, or of all other listeners together.
#[derive(Clone)]
pub struct ConnectionQuota {
    /// `max.connections`.
    configured: Arc<Semaphore>,
    /// The descriptors that these listeners may use.
    share: Arc<Semaphore>,
    /// The descriptors of all listeners.
    descriptors: Arc<Semaphore>,
    warning: Arc<Once>,
}

impl ConnectionQuota {
    /// Each quota leaves an eighth of the descriptors to the other, so clients cannot stop replication.
    pub fn for_clients_and_brokers(max_connections: usize) -> (Self, Self) {
        let semaphore =
            |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        let total = Descriptors::of_process().connections;
        let descriptors = semaphore(total);
        let quota = || Self {
            configured: semaphore(max_connections),
            share: semaphore(total - total / 8),
            descriptors: descriptors.clone(),
            warning: Arc::new(Once::new()),
        };
        (quota(), quota())
    }

    /// Waits until another connection may be accepted. The connection holds the permits.
    pub(super) async fn acquire(&self) -> [OwnedSemaphorePermit; 3] {
        let configured = permit(&self.configured).await;
        if self.share.available_permits().min(self.descriptors.available_permits()) == 0 {
            self.warning.call_once(|| {
                tracing::warn!(
                    "new connections must wait because the open file limit is too low; raise the \
                     hard limit (ulimit -Hn, LimitNOFILE)"
                );
            });
        }
        [configured, permit(&self.share).await, permit(&self.descriptors).await]
    }
}

async fn permit(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_owned().await.expect("the semaphore is never closed")
}
