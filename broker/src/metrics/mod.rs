//! The broker's counters. The request path only increments relaxed atomics.
//!
//! Gauges (offsets, leaders, groups, the lease) are read at scrape time by `observer`.

mod requests;
mod traffic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use security::AuditLog;
use telemetry::{Counter, LogRateLimiter};
use util::locks;

pub use requests::{RequestMetrics, RequestStart};
pub use traffic::{Traffic, TrafficByTopic};

/// All counters of one broker.
#[derive(Debug, Default)]
pub struct Metrics {
    pub requests: RequestMetrics,
    pub topics: TrafficByTopic,
    pub audit: AuditLog,
    pub throttled_requests: Counter,
    /// Changes of the ISR of partitions that this broker leads.
    pub isr_shrinks: Counter,
    pub isr_expands: Counter,
    pub corrupt_ranges_found: Counter,
    pub corrupt_ranges_repaired: Counter,
    pub scrubbed_bytes: Counter,
    pub scrub_passes: Counter,
    /// Segments that the scrubber (the background scan for corrupt batches) could not read.
    pub scrub_errors: Counter,
    listeners: Mutex<BTreeMap<Arc<str>, Arc<ConnectionMetrics>>>,
}

/// Connections of clients and other brokers on one listener.
#[derive(Debug, Default)]
pub struct ConnectionMetrics {
    pub opened: Counter,
    pub closed: Counter,
    /// Connections that were closed immediately because of a per-IP limit.
    pub rejected: Counter,
    pub authenticated: Counter,
    pub reauthenticated: Counter,
    pub failed_authentications: Counter,
    pub failed_reauthentications: Counter,
    /// Connections that were closed because their SASL session had expired.
    pub expired: Counter,
    pub log: LogRateLimiter,
}

impl Metrics {
    /// Returns the counters of a listener, and creates them on first use.
    pub fn listener(&self, name: &Arc<str>) -> Arc<ConnectionMetrics> {
        let mut listeners = locks::lock(&self.listeners);
        listeners.entry(name.clone()).or_default().clone()
    }

    pub fn listeners(&self) -> BTreeMap<Arc<str>, Arc<ConnectionMetrics>> {
        locks::lock(&self.listeners).clone()
    }
}
