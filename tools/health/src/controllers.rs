//! Queries the controllers' state over gRPC.

use std::time::Duration;

use anyhow::{Result, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use grpc::auth::{Credentials, Role as PeerRole, Secret};
use grpc::{DescribeQuorumReply, DescribeQuorumRequest};
use metadata::ClusterImage;
use tokio::time::Instant;

use crate::metadata_stream::{MetadataStream, ReceivedMetadata};

/// The request timeout for one controller. A paused controller never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1000);
/// Long enough for TCP and TLS to a controller in another region.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2000);
/// The minimum time to wait for the standbys after the active controller has responded.
const GRACE: Duration = Duration::from_millis(100);
/// The timeout for fetching a metadata image, which may take many chunks.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The error for a secret that no controller accepts.
pub(crate) const SECRET_REJECTED: &str = "the controllers reject this secret; check that the secret file is a copy \
                                   of the cluster's janus.cluster.secret.file";

/// Why a DescribeQuorum request to a controller failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControllerError {
    /// The controller has a different cluster secret, or belongs to another cluster.
    #[error("{0}")]
    Rejected(String),
    #[error("{0}")]
    Unreachable(anyhow::Error),
}

/// The combined DescribeQuorum responses of the controllers.
#[derive(Clone, Debug, Default)]
pub struct QuorumResponses {
    /// The most authoritative DescribeQuorum response, preferring the newest epoch and then the
    /// active controller. `None` if no controller responded.
    pub view: Option<DescribeQuorumReply>,
    pub answered: Vec<i32>,
    /// How many controllers rejected our secret.
    pub rejections: usize,
}

impl QuorumResponses {
    /// The active controller according to the most authoritative response.
    pub fn reported_active_id(&self) -> Option<i32> {
        self.view.as_ref().map(|view| view.active_id).filter(|id| *id >= 0)
    }

    /// The active controller's ID, if it confirmed its role itself. A standby's response is not
    /// enough, because it may name a leader that hangs or cannot commit.
    pub fn confirmed_active_id(&self) -> Option<i32> {
        self.reported_active_id()
            .filter(|id| self.view.as_ref().is_some_and(|it| it.answered_by == *id))
    }

    /// Fails if controllers respond, but none accepts our secret.
    pub fn check_secret(&self) -> Result<()> {
        if self.view.is_none() && self.rejections > 0 {
            bail!(SECRET_REJECTED);
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, reply: DescribeQuorumReply) {
        self.answered.push(reply.answered_by);
        if self.view.as_ref().is_none_or(|view| authority_rank(view) < authority_rank(&reply)) {
            self.view = Some(reply);
        }
    }
}

/// Sends DescribeQuorum to all controllers concurrently.
pub async fn describe_quorum(
    endpoints: &[String],
    cluster_id: &str,
    credentials: &Credentials,
) -> QuorumResponses {
    let mut answers: FuturesUnordered<_> = endpoints
        .iter()
        .map(|endpoint| query_controller(endpoint, cluster_id, credentials, RESPONSE_TIMEOUT))
        .collect();
    let started = Instant::now();
    let deadline = started + CONNECT_TIMEOUT + RESPONSE_TIMEOUT;
    let mut quorum = QuorumResponses::default();
    loop {
        // Wait for the active controller, because only its own response confirms that it is active.
        let complete = quorum.confirmed_active_id().is_some();
        let grace = GRACE.max(started.elapsed());
        let until = if complete { deadline.min(Instant::now() + grace) } else { deadline };
        match tokio::time::timeout_at(until, answers.next()).await {
            Ok(Some(Ok(reply))) => quorum.add(reply),
            Ok(Some(Err(ControllerError::Rejected(_)))) => quorum.rejections += 1,
            Ok(Some(Err(ControllerError::Unreachable(_)))) => {}
            Ok(None) | Err(_) => return quorum,
        }
    }
}

/// Returns a sort key that is highest for the most authoritative DescribeQuorum response. The
/// newest epoch ranks first. Within an epoch, the order is: the active controller's own response, a
/// response that reports a metadata store problem, a response that names the active controller.
fn authority_rank(reply: &DescribeQuorumReply) -> (u32, u64, bool, bool, bool) {
    let epoch = reply.epoch.unwrap_or_default();
    let knows = reply.active_id >= 0;
    let is_active = knows && reply.active_id == reply.answered_by;
    (epoch.generation, epoch.term, is_active, reply.store_conflict.is_some(), knows)
}

pub(crate) async fn query_controller(
    endpoint: &str,
    cluster_id: &str,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<DescribeQuorumReply, ControllerError> {
    let client =
        grpc::client::connect(endpoint, timeout.max(CONNECT_TIMEOUT), credentials.clone()).await;
    let mut client = client.map_err(|error| ControllerError::Unreachable(error.into()))?;
    let mut request = tonic::Request::new(DescribeQuorumRequest {
        include_settings: true,
        cluster_id: cluster_id.to_owned(),
        ..Default::default()
    });
    request.set_timeout(timeout);
    let response = client.describe_quorum(request).await;
    response.map(tonic::Response::into_inner).map_err(|status| {
        let message = format!("{endpoint}: {}", status.message());
        match status.code() {
            tonic::Code::Unauthenticated => ControllerError::Rejected(message),
            _ => ControllerError::Unreachable(anyhow::Error::msg(message)),
        }
    })
}

/// Fetches the committed metadata from the controller at `endpoint`. `None` if it is not active or
/// times out.
pub(crate) async fn fetch_image(
    endpoint: &str,
    cluster_id: &str,
    credentials: &Credentials,
) -> Option<ClusterImage> {
    let fetch = async {
        let mut client =
            grpc::client::connect(endpoint, CONNECT_TIMEOUT, credentials.clone()).await.ok()?;
        let mut updates =
            MetadataStream::open(&mut client, cluster_id, ReceivedMetadata::default())
                .await
                .ok()?;
        updates.next().await.ok()??;
        Some(updates.received().image.clone())
    };
    tokio::time::timeout(IMAGE_TIMEOUT, fetch).await.ok()?
}

/// The credentials with which a tool authenticates to the controllers.
pub fn tool_credentials(
    secret: &Secret,
    cluster_id: &str,
    client: &admin_client::Credentials,
) -> Credentials {
    Credentials::new(Some(secret), cluster_id, PeerRole::Tool, -1)
        .with_tls(client.controller_tls.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(answered_by: i32, term: u64, active_id: i32) -> DescribeQuorumReply {
        let epoch = Some(grpc::Epoch { generation: 1, term });
        DescribeQuorumReply { answered_by, epoch, active_id, ..Default::default() }
    }

    #[test]
    fn the_newest_epoch_and_then_the_active_controller_ranks_highest() {
        let stale = reply(101, 4, 101);
        let candidate = reply(102, 5, -1);
        let follower = reply(103, 5, 102);
        let active = reply(102, 5, 102);
        let best = |replies: [&DescribeQuorumReply; 3]| {
            let mut quorum = QuorumResponses::default();
            replies.into_iter().for_each(|reply| quorum.add(reply.clone()));
            let view = quorum.view.unwrap();
            (view.answered_by, view.active_id)
        };
        assert_eq!(best([&stale, &candidate, &follower]), (103, 102));
        assert_eq!(best([&active, &follower, &stale]), (102, 102));
    }
}
