//! The console's choice of a broker for requests that any broker can serve.

use std::time::Duration;

use admin_client::snapshot::MetadataSnapshot;
use admin_client::{Bootstrap, Pool, PoolOptions};
use anyhow::{Result, anyhow};
use kafka::Request;
use kafka::messages::MetadataResponse;

/// How long to wait for one broker before sending a hedged request to the next.
const HEDGE: Duration = Duration::from_millis(300);

/// Broker connections in order of preference.
#[derive(Debug)]
pub(crate) struct AnyBrokerConnection {
    pool: Pool,
    addresses: Vec<String>,
}

impl AnyBrokerConnection {
    pub(crate) fn new(bootstrap: &Bootstrap, timeout: Duration) -> Self {
        let pool = Pool::new(bootstrap, PoolOptions::with_timeout(timeout));
        Self { addresses: pool.addresses(0), pool }
    }

    /// Adds the current broker addresses, because all bootstrap addresses may have become obsolete.
    pub(crate) fn update_brokers(&mut self, layout: &MetadataSnapshot) {
        self.pool.learn_brokers(layout);
        let mut serving = self.pool.addresses(0);
        self.addresses.retain(|it| serving.contains(it));
        serving.retain(|it| !self.addresses.contains(it));
        self.addresses.extend(serving);
    }

    /// Switches to another broker for later requests if the one that returned `metadata` cannot
    /// reach the controller.
    pub(crate) fn avoid_stale_broker(&mut self, metadata: &MetadataResponse) {
        let first = self.addresses.first();
        if let Some(address) = first.and_then(|it| self.pool.fresher_broker_address(it, metadata)) {
            self.prefer(&address);
        }
    }

    fn prefer(&mut self, address: &str) {
        if let Some(index) = self.addresses.iter().position(|it| it == address) {
            self.addresses.swap(0, index);
        }
    }

    /// Makes the next broker in the list the first choice for later requests.
    pub(crate) fn rotate(&mut self) {
        let first = self.addresses.len().min(1);
        self.addresses.rotate_left(first);
    }

    /// Asks fenced brokers last, because their metadata may be stale.
    pub(crate) fn prefer_unfenced(&mut self, layout: &MetadataSnapshot) {
        self.addresses.sort_by_key(|it| layout.brokers.values().all(|live| live.address != *it));
    }

    /// Sends a request to the brokers in order of preference, and returns the first response. The
    /// broker that responded is tried first next time, so a hung broker delays only one request.
    pub(crate) async fn call_hedged<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let first = self.pool.first_response(self.addresses.clone(), HEDGE, request).await;
        let (address, response) = first.map_err(|errors| {
            anyhow!(Vec::from_iter(errors.iter().map(ToString::to_string)).join(", "))
        })?;
        self.prefer(&address);
        Ok(response)
    }
}
