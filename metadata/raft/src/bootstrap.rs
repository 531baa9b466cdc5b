//! Bootstraps the quorum. The initial controller with the lowest id does this once, and only if all
//! initial controllers are reachable and have empty disks.
//!
//! That controller asks every initial controller for its identity. If all respond and none has ever
//! belonged to a quorum, it writes the first membership with their directory ids, and is elected
//! immediately. Wiped controllers cannot bootstrap a second quorum, even together, because the
//! check includes the controllers that still have the data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;

use crate::config::Voter;
use crate::connections::PeerConnections;
use crate::types::{Member, NodeKey, Raft};
use crate::warning_limiter::WarningLimiter;

const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(200);

/// Whether this controller is the one that bootstraps the quorum.
pub(crate) fn is_bootstrapper(me: NodeKey, initial: &[Voter]) -> bool {
    initial.iter().map(|voter| voter.id).min() == Some(me.id)
}

/// Tries to bootstrap the quorum until this controller belongs to one.
pub(crate) async fn run(raft: Raft, links: Arc<PeerConnections>, initial: Vec<Voter>) {
    let (warnings, mut pause) = (WarningLimiter::default(), RETRY_FIRST);
    loop {
        match raft.is_initialized().await {
            Ok(false) => {}
            Ok(true) | Err(_) => return,
        }
        match probe_initial_members(&links, &initial).await {
            Ok(members) => match raft.initialize(members).await {
                Ok(()) => tracing::info!(
                    "Bootstrapped the quorum of cluster {}",
                    links.identity.cluster_id
                ),
                Err(error) => tracing::warn!("Failed to bootstrap the quorum: {error}"),
            },
            Err(reason) => {
                warnings.warn_unless_recent(format!("Waiting to bootstrap the quorum: {reason}"))
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Returns the initial members, if all of them respond and none belongs to a quorum yet.
async fn probe_initial_members(
    links: &PeerConnections,
    initial: &[Voter],
) -> Result<BTreeMap<NodeKey, Member>, String> {
    let me = links.identity.key;
    let responses = initial.iter().map(|voter| async move {
        let member = Member { endpoint: voter.endpoint.clone() };
        if voter.id == me.id {
            return Ok((me, member));
        }
        let started = tokio::time::Instant::now();
        let (key, reply) = links.hello(voter.id, &voter.endpoint).await.map_err(|status| {
            let reason =
                format!("controller {} at {}: {}", voter.id, voter.endpoint, status.message());
            match started.elapsed() > links.timing.round_trip_max() {
                true => format!("{reason}. {}", links.timing.distance_advice()),
                false => reason,
            }
        })?;
        if let Some(listed) = voter.directory_id.filter(|it| *it != key.directory_id) {
            return Err(format!("controller {key} is listed with directory {listed}"));
        }
        if reply.pristine {
            return Ok((key, member));
        }
        match reply.members.iter().find(|known| known.id == me.id && **known != me) {
            Some(known) => Err(format!(
                "the cluster exists and knows this controller as {known}, not {me}: its directory \
                 was reformatted; remove that voter and add the new one"
            )),
            None => Err(format!("controller {key} already belongs to a quorum")),
        }
    });
    Ok(try_join_all(responses).await?.into_iter().collect())
}
