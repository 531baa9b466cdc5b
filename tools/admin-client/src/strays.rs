//! Queries Janus brokers for strays, followers that have stopped replicating, and offline replicas.

use anyhow::{Result, bail};
use strays::{BrokerStorageReport, StraysRequest};

use crate::Connection;

impl Connection {
    /// Sends a JanusStrays request, which manages logs that a broker keeps but does not serve.
    /// Fails if the broker rejects it.
    pub async fn send_strays_request(
        &mut self,
        request: &StraysRequest,
    ) -> Result<BrokerStorageReport> {
        let response = self.call(request).await?;
        match response.error {
            Some(error) => bail!("{}", error.replace(char::is_control, " ")),
            None => Ok(response.report),
        }
    }
}
