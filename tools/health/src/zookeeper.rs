//! Asks a ZooKeeper server for its role in the ensemble.

use std::time::Duration;

use net::zookeeper::srvr;
use recorder::EnsembleState;

/// The request timeout. A paused server never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The role that a ZooKeeper server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnsembleRole {
    Leader,
    Follower,
}

/// Returns `None` if the server is not in a quorum or does not respond.
pub async fn ensemble_role(endpoint: &str) -> Option<EnsembleRole> {
    match ensemble_state(endpoint).await? {
        EnsembleState::Leader { .. } => Some(EnsembleRole::Leader),
        EnsembleState::Follower => Some(EnsembleRole::Follower),
        _ => None,
    }
}

/// Returns `None` if the server does not disclose its state.
pub async fn ensemble_state(endpoint: &str) -> Option<EnsembleState> {
    EnsembleState::from_srvr(tokio::time::timeout(RESPONSE_TIMEOUT, srvr(endpoint)).await.ok())
}
