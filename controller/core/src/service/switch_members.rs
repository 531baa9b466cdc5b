//! Makes sure that a mode switch does not leave the cluster weaker unnoticed.
//!
//! A new quorum consists of the registered controllers. A standby registers only some time after it
//! has started, so a switch to raft waits for every controller that runs or is configured.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use metadata::{ClusterImage, ControllerId, StoreLocation};
use tokio::time::{Instant, sleep};
use util::words::plain_count_with_noun;

use super::ControllerService;
use crate::switch::copy::fetch_store_hint;

/// Longer than the longest pause of a standby between two attempts to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The controllers that are not registered.
#[derive(Default)]
pub(super) struct Unregistered {
    running: BTreeSet<ControllerId>,
    /// The configured addresses at which no controller responds.
    silent: Vec<String>,
}

impl Unregistered {
    /// Why the switch must not start.
    pub(super) fn problem(&self) -> Option<String> {
        let id = self.running.first()?;
        Some(format!(
            "controller {id} is running but has not registered, so it would not become a voter: \
             see its log, or stop it"
        ))
    }
}

impl ControllerService {
    /// Waits until all controllers are registered, and returns those that are not by then.
    pub(super) async fn wait_for_registrations(&self) -> Unregistered {
        let deadline = Instant::now() + REGISTRATION_TIMEOUT;
        loop {
            let Some(published) = self.publication.current() else {
                return Unregistered::default();
            };
            let missing = self.find_unregistered(&published.image).await;
            if missing.running.is_empty() && missing.silent.is_empty() || Instant::now() >= deadline
            {
                return missing;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn find_unregistered(&self, image: &ClusterImage) -> Unregistered {
        let mut running = BTreeSet::from_iter(self.peers.other_member_endpoints().into_keys());
        let stores = self.multiplexer.store_provider();
        let mut unknown = stores.map(|it| it.controller_endpoints()).unwrap_or_default();
        unknown.retain(|endpoint| image.controllers.values().all(|it| it.endpoint != *endpoint));
        unknown.sort();
        unknown.dedup();
        // A configured address may be another name of a registered controller.
        let replies = join_all(unknown.iter().map(|it| fetch_store_hint(&self.peers, it))).await;
        let mut silent = Vec::new();
        for (endpoint, reply) in unknown.into_iter().zip(replies) {
            match reply {
                Some((id, _)) => drop(running.insert(id)),
                None => silent.push(endpoint),
            }
        }
        running.retain(|id| !image.controllers.contains_key(id));
        Unregistered { running, silent }
    }
}

/// Describes how the store `next` tolerates fewer failures than the cluster's `controllers` do now.
pub(super) fn warnings(
    next: &StoreLocation,
    controllers: usize,
    missing: &Unregistered,
) -> Vec<String> {
    let StoreLocation::Raft { voters, .. } = next else {
        let hosts = next.zookeeper_connect().split('/').next().unwrap_or_default();
        let servers = hosts.split(',').filter(|it| !it.is_empty()).count();
        let is_weaker = servers > 0 && tolerated(servers) < tolerated(controllers);
        return Vec::from_iter(is_weaker.then(|| {
            format!(
                "the connection string names {}; such an ensemble tolerates {}, and the quorum \
                 tolerates {}",
                plain_count_with_noun(servers, "server"),
                failures(servers),
                failures(controllers)
            )
        }));
    };
    let quorum = format!(
        "the new quorum has {} and tolerates {}",
        plain_count_with_noun(voters.len(), "voter"),
        failures(voters.len())
    );
    let absent = missing.silent.iter().map(|endpoint| {
        format!(
            "no controller responds at the configured address {endpoint}, so {quorum}; once it runs, \
             add it with `janus quorum add ID@{endpoint}`"
        )
    });
    let mut warnings = Vec::from_iter(absent);
    // In ZooKeeper mode, any one controller is enough.
    if warnings.is_empty() && voters.len() == 2 {
        warnings.push(format!("{quorum}; add a third with `janus quorum add`"));
    }
    warnings
}

/// How many of a quorum's `members` may fail.
fn tolerated(members: usize) -> usize {
    members.saturating_sub(1) / 2
}

fn failures(members: usize) -> String {
    match tolerated(members) {
        0 => "no failure".into(),
        count => plain_count_with_noun(count, "failure"),
    }
}

#[cfg(test)]
mod tests {
    use metadata::Uuid;
    use metadata::switch::InitialVoter;

    use super::*;

    fn raft(count: i32) -> StoreLocation {
        let voters = (0..count).map(|id| InitialVoter { id, endpoint: String::new() });
        StoreLocation::Raft { group: Uuid::nil(), voters: voters.collect() }
    }

    #[test]
    fn a_switch_warns_if_the_new_store_tolerates_less() {
        let ensemble = |connect: &str| StoreLocation::ZooKeeper { connect: connect.into() };
        for (next, controllers, warns) in [
            (raft(1), 1, false),
            (raft(2), 2, true),
            (raft(3), 3, false),
            (ensemble("a:1/x,y"), 1, false),
            (ensemble("a:1,b:1/x,y"), 3, true),
            (ensemble("a:1,b:1,c:1"), 3, false),
            (ensemble("a:1,b:1,c:1"), 5, true),
        ] {
            let found = warnings(&next, controllers, &Unregistered::default());
            assert_eq!(found.len(), usize::from(warns), "{next:?}: {found:?}");
        }
        let missing = Unregistered { silent: vec!["c:9093".into()], ..Unregistered::default() };
        assert_eq!(
            warnings(&raft(2), 2, &missing),
            [
                "no controller responds at the configured address c:9093, so the new quorum has 2 voters \
              and tolerates no failure; once it runs, add it with `janus quorum add ID@c:9093`"
            ]
        );
    }
}
