//! Tracks the addresses of raft voters that have moved.
//!
//! The raft membership stores an address for each voter, but updating it needs a quorum, which
//! needs working addresses. So each controller uses the first of these addresses at which the voter
//! responds:
//!
//! 1. the voter's entry in this controller's `controller.quorum.voters`,
//! 2. the address stored in the membership,
//! 3. the address that the voter announced in a Hello request.
//!
//! The leader then stores that address. A wrong address is harmless, because every raft message
//! names the cluster, node and directory of its receiver. No requests are sent while all addresses
//! agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::address::{is_loopback, is_wildcard};
use config::parse_host_port;
use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use crate::config::ConfiguredAddresses;
use crate::connections::PeerConnections;
use crate::joint_consensus::CHANGE_TIMEOUT;
use crate::types::{Member, Membership, NodeKey, Raft};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct AddressTracker {
    pub raft: Raft,
    pub links: Arc<PeerConnections>,
    pub configured: ConfiguredAddresses,
}

impl AddressTracker {
    /// Periodically locates each quorum member, and stores changed addresses. Never returns.
    pub(crate) async fn run(self) {
        loop {
            let members = self.raft.metrics().borrow_watched().membership_config.clone();
            self.links.routes.retain(|key| members.get_node(key).is_some());
            let direct =
                members.nodes().filter(|(key, _)| !self.links.has_address_override(key.id));
            let searches = direct
                .map(|(key, node)| self.probe_and_update_route(&members, *key, &node.endpoint));
            let moved = join_all(searches).await.into_iter().flatten().collect();
            self.commit_moved_addresses_if_leader(&members, moved).await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Finds an address at which a quorum member responds, and routes its traffic there. Returns
    /// the member with that address if it differs from the one in the raft membership (`stored`).
    async fn probe_and_update_route(
        &self,
        members: &Membership,
        key: NodeKey,
        stored: &str,
    ) -> Option<(NodeKey, Member)> {
        let candidates = self.candidate_addresses(members, key, stored);
        self.links.routes.reset_unless_candidate(key, &candidates, stored);
        let own = members.get_node(&self.links.identity.key).zip(self.configured.own.as_ref());
        let must_announce = own.is_some_and(|(node, own)| node.endpoint != *own);
        if candidates == [stored] && !must_announce {
            return None;
        }
        let Some(first) = self.first_responding(key, &candidates).await else {
            // The member did not respond, so announce this controller's address through the
            // bootstrap servers instead. Do not keep a bootstrap server as the member's address,
            // because it may lead to any controller.
            self.first_responding(key, &self.configured.bootstrap_servers).await;
            return None;
        };
        // Try the higher-priority addresses once more, because the member may have started just
        // after they failed.
        let best = self.first_responding(key, &candidates[..first]).await.unwrap_or(first);
        let endpoint = candidates[best].clone();
        self.links.routes.set(key, &endpoint);
        (endpoint != stored).then_some((key, Member { endpoint }))
    }

    /// The addresses at which a quorum member may be reachable, in order of preference.
    fn candidate_addresses(&self, members: &Membership, key: NodeKey, stored: &str) -> Vec<String> {
        let is_me = key == self.links.identity.key;
        let announced = if is_me {
            self.configured.own.clone()
        } else {
            self.links.routes.announced_address(key)
        };
        let all = [self.configured.voters.get(&key.id).cloned(), Some(stored.into()), announced];
        let mut candidates = Vec::from_iter(all.into_iter().flatten());
        // Drop this controller's own loopback addresses if other members are on other machines,
        // which could not use them.
        let is_distributed =
            members.nodes().any(|(it, node)| *it != key && !is_loopback(host(&node.endpoint)));
        candidates.retain(|it| {
            !(is_wildcard(host(it)) || is_me && is_distributed && is_loopback(host(it)))
        });
        candidates.dedup();
        candidates
    }

    async fn first_responding(&self, key: NodeKey, addresses: &[String]) -> Option<usize> {
        let own = self.configured.own.as_deref();
        let responses =
            join_all(addresses.iter().map(|it| self.links.announce_address(key, it, own)));
        responses.await.into_iter().position(|responded| responded)
    }

    /// Writes the new addresses in `moved` to the raft membership. Does nothing if this controller
    /// is not the leader, or if another membership change has begun.
    async fn commit_moved_addresses_if_leader(
        &self,
        members: &Membership,
        moved: BTreeMap<NodeKey, Member>,
    ) {
        let now = self.raft.metrics().borrow_watched().clone();
        if moved.is_empty()
            || now.current_leader != Some(self.links.identity.key)
            || now.membership_config.log_id() != members.log_id()
            || members.get_joint_config().len() > 1
        {
            return;
        }
        let change = self.raft.change_membership(ChangeMembers::SetNodes(moved.clone()), true);
        // Ignore a failure: the next periodic check retries the change.
        if let Ok(Ok(_)) = timeout(CHANGE_TIMEOUT, change).await {
            for (key, Member { endpoint }) in moved {
                tracing::info!("Changed the address of controller {} to {endpoint}", key.id);
            }
        }
    }
}

fn host(endpoint: &str) -> &str {
    parse_host_port(endpoint).map_or("", |(host, _)| host)
}
