//! Handles the `/can-stop` endpoint, which reports whether this controller can be stopped safely.
//! It queries the other controllers, because a standby does not track their state.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use grpc::DescribeQuorumReply;
use metadata::Mode;
use metadata::can_stop::{Redundancy, VoterSync};

use crate::peers::Peers;
use crate::quorum::voter_sync;

/// Long enough to connect to a distant controller and to query it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn check(peers: Peers, allow_downtime: bool) -> Result<(), String> {
    let state = peers.quorum.state();
    let is_raft = state.mode == Some(Mode::Raft);
    let others = peers.other_voters();
    let voters = others.len() + 1;
    let queries: FuturesUnordered<_> = others
        .into_iter()
        .filter_map(|id| {
            Some(peers.describe_quorum_within(RESPONSE_TIMEOUT, id, state.endpoint(id)?))
        })
        .collect();
    let replies: Vec<_> = queries.filter_map(std::future::ready).collect().await;
    // Only the active controller knows which voters keep up. If it is none of the others, it is this
    // one, or it does not respond and no voter counts.
    let active = replies.iter().find(|it| it.active_id == it.answered_by);
    let sync = voter_sync(active.map_or(&state.members, |it| &it.members));
    let counts = |it: &&DescribeQuorumReply| {
        is_voter_with_active_controller(it)
            && (!is_raft || sync.contains(&(it.answered_by, VoterSync::InSync)))
    };
    let remaining = replies.iter().filter(counts).count();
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

/// Whether a controller reports that it is a voter and that some controller is active. A controller
/// whose disk was just replaced does not, because its empty raft log lists no voters.
fn is_voter_with_active_controller(reply: &DescribeQuorumReply) -> bool {
    reply.active_id >= 0 && reply.members.iter().any(|it| it.id == reply.answered_by && it.voter)
}
