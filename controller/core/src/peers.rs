//! Connections to the other controllers of the quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grpc::auth::Credentials;
use grpc::client::{ConnectError, ControllerClient, connect};
use grpc::{DescribeModeRequest, DescribeQuorumReply, DescribeQuorumRequest};
use metadata::ControllerId;
use net::resolver;
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::quorum::CoordinationBackend;

const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to back off when a different server than the expected controller responds at an
/// address, for example because of a stale DNS entry. Without it, callers that retry immediately
/// would flood the log.
const WRONG_PEER_BACKOFF: Duration = Duration::from_millis(500);

/// Why there is no connection to another controller. A later attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("the address of controller {0} is unknown")]
    UnknownAddress(ControllerId),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("no response from controller {id}: {reason}")]
    NoResponse { id: ControllerId, reason: String },
    #[error("{endpoint} is not controller {id} of this cluster: {found}")]
    WrongPeer { id: ControllerId, endpoint: String, found: String },
}

#[derive(Clone)]
pub(crate) struct Peers {
    /// This controller's node id.
    pub(crate) me: ControllerId,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) quorum: Arc<dyn CoordinationBackend>,
    pub(crate) credentials: Credentials,
    /// Overrides for the controllers' advertised addresses (`janus.peer.address.map`).
    pub(crate) addresses: BTreeMap<ControllerId, String>,
}

impl Peers {
    /// The endpoints of the other raft members or ZooKeeper candidates.
    pub(crate) fn other_member_endpoints(&self) -> BTreeMap<ControllerId, String> {
        let members = self.quorum.state().members.into_iter();
        members.filter(|it| it.id != self.me).map(|it| (it.id, it.endpoint)).collect()
    }

    /// Sends DescribeQuorum to one controller. Returns `None` unless it responds in time.
    pub(crate) async fn describe_quorum_of(
        &self,
        id: ControllerId,
        endpoint: &str,
    ) -> Option<DescribeQuorumReply> {
        self.describe_quorum_within(PROBE_TIMEOUT, id, endpoint).await
    }

    pub(crate) async fn describe_quorum_within(
        &self,
        limit: Duration,
        id: ControllerId,
        endpoint: &str,
    ) -> Option<DescribeQuorumReply> {
        let request =
            DescribeQuorumRequest { cluster_id: self.cluster_id.to_string(), ..Default::default() };
        let reply = async {
            let mut client =
                self.connect_unverified(&self.mapped_address(id, endpoint)).await.ok()?;
            Some(client.describe_quorum(request).await.ok()?.into_inner())
        };
        timeout(limit, reply).await.ok()?.filter(|reply| reply.answered_by == id)
    }

    pub(crate) fn other_voters(&self) -> Vec<ControllerId> {
        let members = self.quorum.state().members.into_iter();
        members.filter(|it| it.voter && it.id != self.me).map(|it| it.id).collect()
    }

    /// A connection to the controller `id`.
    pub(crate) async fn connect(&self, id: ControllerId) -> Result<ControllerClient, PeerError> {
        let mapped = self.addresses.get(&id).cloned();
        let known = || self.quorum.state().endpoint(id).map(str::to_owned);
        let endpoint = mapped.or_else(known).ok_or(PeerError::UnknownAddress(id))?;
        self.connect_and_verify(id, &endpoint).await
    }

    /// A connection to `endpoint`, if the controller `id` of this cluster responds there.
    pub(crate) async fn connect_and_verify(
        &self,
        id: ControllerId,
        endpoint: &str,
    ) -> Result<ControllerClient, PeerError> {
        let mut client = self.connect_unverified(endpoint).await?;
        let cluster_id = self.cluster_id.to_string();
        let mut request = Request::new(DescribeModeRequest { cluster_id });
        request.set_timeout(CONNECT_DEADLINE);
        let found = match client.describe_mode(request).await {
            Ok(reply) if reply.get_ref().answered_by == id => return Ok(client),
            Ok(reply) => format!("controller {} responded", reply.get_ref().answered_by),
            Err(status) => match status.code() {
                Code::FailedPrecondition | Code::Unauthenticated | Code::Unimplemented => {
                    status.message().to_owned()
                }
                _ => return Err(PeerError::NoResponse { id, reason: status.message().to_owned() }),
            },
        };
        drop(client);
        resolver::evict_cached_addresses(endpoint);
        let error = PeerError::WrongPeer { id, endpoint: endpoint.to_owned(), found };
        tracing::warn!("Closed a connection; the address will be resolved again: {error}");
        tokio::time::sleep(WRONG_PEER_BACKOFF).await;
        Err(error)
    }

    /// A connection to whichever server listens at `endpoint`.
    pub(crate) async fn connect_unverified(
        &self,
        endpoint: &str,
    ) -> Result<ControllerClient, PeerError> {
        Ok(connect(endpoint, CONNECT_DEADLINE, self.credentials.clone()).await?)
    }

    /// The address to connect to for a controller that advertises `endpoint`.
    pub(crate) fn mapped_address(&self, id: ControllerId, endpoint: &str) -> String {
        self.addresses.get(&id).cloned().unwrap_or_else(|| endpoint.to_owned())
    }
}
