//! What this broker counts as it happens: the request path adds to relaxed atomics and knows nothing else.
//!
//! What can be read when somebody asks (offsets, leaders, groups, the lease) is read then, by `observer`.

mod requests;
mod traffic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use security::AuditLog;
use telemetry::{Counter, LogLimit};

pub use requests::{Arrival, Requests};
pub use traffic::{Topics, Traffic};

/// Everything that is counted as it happens.
#[derive(Debug, Default)]
pub struct Metrics {
    pub requests: Requests,
    pub topics: Topics,
    pub audit: AuditLog,
    pub throttled_requests: Counter,
    /// Changes of the ISR of partitions that this broker leads.
    pub isr_shrinks: Counter,
    pub isr_expands: Counter,
    listeners: Mutex<BTreeMap<Arc<str>, Arc<Connections>>>,
}

/// Connections of clients and other brokers on one listener.
#[derive(Debug, Default)]
pub struct Connections {
    pub opened: Counter,
    pub closed: Counter,
    /// Closed at once because of a limit of their IP address.
    pub rejected: Counter,
    pub authenticated: Counter,
    pub reauthenticated: Counter,
    pub failed_authentications: Counter,
    pub failed_reauthentications: Counter,
    /// Closed because their session had expired.
    pub expired: Counter,
    pub log: LogLimit,
}

impl Metrics {
    /// The counters of one listener, for whoever accepts on it.
    pub fn listener(&self, name: &Arc<str>) -> Arc<Connections> {
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.entry(name.clone()).or_default().clone()
    }

    pub fn listeners(&self) -> BTreeMap<Arc<str>, Arc<Connections>> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
