//! Queries brokers that started while the servers refuse to use the metadata store (ZooKeeper or
//! the raft log). Such brokers have no metadata, so an ordinary client cannot connect to them.

use std::time::Duration;

use client::{Bootstrap, Connection, Credentials};
use futures::future::join_all;
use kafka::messages::DescribeClusterRequest;

use super::view::QuorumView;

const TIMEOUT: Duration = Duration::from_secs(2);

/// The report of a broker that started while the metadata store is rejected.
#[derive(Clone, Debug)]
pub struct RejectedStore {
    pub cluster_id: String,
    /// The quorum description, with `store_problem` set.
    pub quorum: QuorumView,
}

impl RejectedStore {
    /// Fetches the report from the bootstrap brokers. `None` if none rejects the metadata store.
    pub async fn fetch(bootstrap: &Bootstrap) -> Option<Self> {
        let responses = join_all(
            bootstrap.split(',').map(|it| Self::fetch_from(it.trim(), &bootstrap.credentials)),
        )
        .await;
        responses.into_iter().flatten().next()
    }

    async fn fetch_from(address: &str, credentials: &Credentials) -> Option<Self> {
        let mut connection = Connection::open(address, credentials, TIMEOUT).await.ok()?;
        let cluster = connection.call(&DescribeClusterRequest::default()).await.ok()?;
        if !cluster.brokers.is_empty() {
            return None;
        }
        let quorum = QuorumView::of(&connection.call(&QuorumView::request()).await.ok()?)?;
        let is_rejected = quorum.active.is_none() && quorum.store_problem.is_some();
        is_rejected.then(|| Self { cluster_id: cluster.cluster_id.to_string(), quorum })
    }
}
