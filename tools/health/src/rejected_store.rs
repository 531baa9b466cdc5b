//! Asks brokers why the cluster rejects its metadata store (ZooKeeper or the raft log), for example
//! because the store belongs to another cluster. A broker that starts in this state has no
//! metadata, so an ordinary client cannot connect to it.

use std::time::Duration;

use admin_client::{Bootstrap, Connection, Credentials};
use futures::future::join_all;
use kafka::messages::DescribeClusterRequest;

use crate::view::QuorumView;

const TIMEOUT: Duration = Duration::from_secs(2);

/// A broker's explanation of why the cluster refuses to use its metadata store.
#[derive(Clone, Debug)]
pub struct RejectedStore {
    pub cluster_id: String,
    /// The broker's DescribeQuorum response. Its `store_problem` says why the metadata store is
    /// unusable.
    pub quorum: QuorumView,
}

impl RejectedStore {
    /// Asks the bootstrap brokers why the metadata store is unusable. `None` if no broker reports
    /// such a problem.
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
