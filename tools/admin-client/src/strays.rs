//! Queries Janus brokers for strays, followers that have stopped replicating, and offline replicas.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use strays::{BrokerStorageReport, StraysRequest};

use crate::{CONNECT_TIMEOUT, Client, Connection};

impl Client {
    /// The broker, topic and partition of each replica without a usable log. Omits the brokers that
    /// do not report them.
    pub async fn offline_replicas(&self) -> BTreeSet<(i32, String, i32)> {
        let requests = self.pool.brokers().into_iter().map(|(id, address)| async move {
            let mut connection =
                Connection::open(&address, &self.pool.credentials, CONNECT_TIMEOUT).await.ok()?;
            let offline =
                connection.send_strays_request(&StraysRequest::Status).await.ok()?.offline;
            Some(Vec::from_iter(offline.into_iter().map(|it| (id, it.topic, it.partition))))
        });
        futures::future::join_all(requests).await.into_iter().flatten().flatten().collect()
    }
}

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
