//! The console's connections to brokers. They are opened on demand, and reopened after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{Bootstrap, ClientError, Connection, Credentials};
use anyhow::{Result, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka::Request;
use kafka::messages::MetadataResponse;

use crate::layout::MetadataSnapshot;

/// How long to wait for one broker before sending a hedged request to the next.
const HEDGE: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(crate) struct BrokerConnection {
    address: String,
    credentials: Credentials,
    timeout: Duration,
    connection: Option<Connection>,
}

impl BrokerConnection {
    pub(crate) fn new(
        address: impl Into<String>,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Self {
        Self {
            address: address.into(),
            credentials: credentials.clone(),
            timeout,
            connection: None,
        }
    }

    pub(crate) async fn call<R: Request>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut connection = self.take_or_connect().await?;
        let answer = connection.call(request).await?;
        self.give_back(connection);
        Ok(answer)
    }

    /// Takes ownership of the cached broker connection, or opens a new one. A cancelled request
    /// thus drops the connection, so the next request cannot read a stale response.
    pub(crate) async fn take_or_connect(&mut self) -> Result<Connection, ClientError> {
        match self.connection.take() {
            Some(connection) => Ok(connection),
            None => Connection::open(&self.address, &self.credentials, self.timeout).await,
        }
    }

    pub(crate) fn give_back(&mut self, connection: Connection) {
        self.connection = Some(connection);
    }
}

/// One connection per live broker.
#[derive(Debug)]
pub(crate) struct BrokerConnections {
    credentials: Credentials,
    timeout: Duration,
    pub brokers: BTreeMap<i32, BrokerConnection>,
}

impl BrokerConnections {
    pub(crate) fn new(credentials: &Credentials, timeout: Duration) -> Self {
        Self { credentials: credentials.clone(), timeout, brokers: BTreeMap::new() }
    }

    /// Updates the broker connections when brokers join, leave or change address.
    pub(crate) fn update_brokers(&mut self, layout: &MetadataSnapshot) {
        self.brokers
            .retain(|id, link| layout.brokers.get(id).is_some_and(|it| it.address == link.address));
        for (id, broker) in &layout.brokers {
            let link = || BrokerConnection::new(&broker.address, &self.credentials, self.timeout);
            self.brokers.entry(*id).or_insert_with(link);
        }
    }
}

/// Broker connections for requests that any broker can serve.
#[derive(Debug)]
pub(crate) struct AnyBrokerConnection {
    bootstrap: Vec<String>,
    credentials: Credentials,
    timeout: Duration,
    links: Vec<BrokerConnection>,
}

impl AnyBrokerConnection {
    /// Creates a lazy connection to each bootstrap server.
    pub(crate) fn new(bootstrap: &Bootstrap, timeout: Duration) -> Self {
        let credentials = bootstrap.credentials.clone();
        let addresses = bootstrap.split(',').map(str::trim).filter(|it| !it.is_empty());
        let bootstrap: Vec<String> = addresses.map(str::to_owned).collect();
        let links =
            bootstrap.iter().map(|it| BrokerConnection::new(it, &credentials, timeout)).collect();
        Self { bootstrap, credentials, timeout, links }
    }

    /// Adds the current broker addresses, because all bootstrap addresses may have become obsolete.
    pub(crate) fn update_brokers(&mut self, layout: &MetadataSnapshot) {
        let serving = || layout.brokers.values().map(|it| &it.address).chain(&self.bootstrap);
        self.links.retain(|link| serving().any(|it| *it == link.address));
        for address in serving() {
            if self.links.iter().all(|link| link.address != *address) {
                self.links.push(BrokerConnection::new(address, &self.credentials, self.timeout));
            }
        }
    }

    /// Switches to another broker for later requests if the one that returned `metadata` cannot
    /// reach the controller.
    pub(crate) fn avoid_stale_broker(&mut self, metadata: &MetadataResponse) {
        let connection = self.links.first().and_then(|link| link.connection.as_ref());
        let Some(address) = connection.and_then(|it| it.fresher_broker_address(metadata)) else {
            return;
        };
        if let Some(index) = self.links.iter().position(|link| link.address == address) {
            self.links.swap(0, index);
        }
    }

    /// Makes the next broker in the list the first choice for later requests.
    pub(crate) fn rotate(&mut self) {
        let first = self.links.len().min(1);
        self.links.rotate_left(first);
    }

    /// Asks fenced brokers last, because their metadata may be stale.
    pub(crate) fn prefer_unfenced(&mut self, layout: &MetadataSnapshot) {
        self.links.sort_by_key(|link| layout.brokers.values().all(|it| it.address != link.address));
    }

    /// Sends a request to the brokers in order of preference, and returns the first response. The
    /// broker that responded is tried first next time, so a hung broker delays only one request.
    pub(crate) async fn call_hedged<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let mut refusals = Vec::new();
        let mut rest = self.links.iter_mut().enumerate();
        let mut answers = FuturesUnordered::new();
        let (index, answer) = loop {
            match rest.next() {
                Some((index, link)) => {
                    answers.push(async move { (index, link.call(request).await) });
                }
                None if answers.is_empty() => bail!("{}", refusals.join(", ")),
                None => {}
            }
            match tokio::time::timeout(HEDGE, answers.next()).await {
                Ok(Some((index, Ok(answer)))) => break (index, answer),
                Ok(Some((_, Err(error)))) => refusals.push(error.to_string()),
                Ok(None) | Err(_) => {}
            }
        };
        drop(answers);
        self.links.swap(0, index);
        Ok(answer)
    }
}
