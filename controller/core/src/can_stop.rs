//! Handles the `/can-stop` endpoint, which reports whether this controller can be stopped safely.
//! It queries the other controllers, because a standby does not track their state.

use std::time::Duration;

use grpc::DescribeQuorumRequest;
use metadata::can_stop::Redundancy;
use metadata::{ControllerId, Mode};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::peers::Peers;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn check(peers: Peers, allow_downtime: bool) -> Result<(), String> {
    let state = peers.quorum.state();
    let is_raft = state.mode == Some(Mode::Raft);
    let others = peers.other_voters();
    let voters = others.len() + 1;
    let queries: JoinSet<_> = others
        .into_iter()
        .map(|id| timeout(RESPONSE_TIMEOUT, is_voter_with_active_controller(peers.clone(), id)))
        .collect();
    let remaining = queries.join_all().await.into_iter().filter(|it| *it == Ok(true)).count();
    let has_vote = state.members.iter().any(|it| it.id == peers.me && it.voter);
    let redundancy = match is_raft {
        true if !has_vote => return Ok(()),
        true => Redundancy::of_raft(voters, remaining),
        false => Redundancy::of_standbys(voters, remaining),
    };
    redundancy
        .stop_blocker(allow_downtime, "the controller quorum")
        .map_or(Ok(()), |it| Err(it.to_string()))
}

/// Whether controller `id` reports that it is a voter and that some controller is active. A
/// controller whose disk was just replaced does not, because its empty raft log lists no voters.
async fn is_voter_with_active_controller(peers: Peers, id: ControllerId) -> bool {
    let Ok(mut client) = peers.connect(id).await else { return false };
    let request =
        DescribeQuorumRequest { cluster_id: peers.cluster_id.to_string(), ..Default::default() };
    client.describe_quorum(request).await.is_ok_and(|reply| {
        let reply = reply.into_inner();
        reply.active_id >= 0 && reply.members.iter().any(|it| it.id == id && it.voter)
    })
}
