//! Tracks the active network faults. If several affect the same link, their effects are combined.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use application_history::Proxy;
use fault_injection::{LinkFaults, Network};
use health::{Role, ServerId};

use crate::experiment::{BlockedDirection, FaultKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkEndpoint {
    Server(ServerId),
    Application,
}

/// A one-way network link, as (sender, receiver).
type Link = (LinkEndpoint, LinkEndpoint);

struct ActiveNetworkFault {
    links: Vec<Link>,
    faults: LinkFaults,
    bytes_before: u64,
}

pub(super) struct NetworkFaults<'a> {
    servers: Option<&'a Network<ServerId>>,
    application: Option<&'a Network<i32>>,
    /// The active faults, keyed by fault number.
    active: BTreeMap<usize, ActiveNetworkFault>,
}

impl LinkEndpoint {
    /// The node's ID in the application proxy's network. `None` for a server that is not a broker.
    fn proxy_id(self) -> Option<i32> {
        match self {
            Self::Server(it) => (it.role == Role::Broker).then_some(it.id),
            Self::Application => Some(Proxy::APPLICATION),
        }
    }
}

/// Returns the one-way links between `targets` and `peers` that the network fault `kind` affects. A
/// network partition leaves the links between two targets intact.
pub(super) fn affected_links(
    kind: FaultKind,
    targets: &BTreeSet<LinkEndpoint>,
    peers: &BTreeSet<LinkEndpoint>,
) -> Vec<Link> {
    let (is_cut, way) = match kind {
        FaultKind::Cut(way) => (true, way),
        _ => (false, BlockedDirection::Both),
    };
    let mut links = Vec::new();
    for target in targets {
        for peer in peers.iter().filter(|it| *it != target && !(is_cut && targets.contains(it))) {
            links.extend((way != BlockedDirection::In).then_some((*target, *peer)));
            links.extend((way != BlockedDirection::Out).then_some((*peer, *target)));
        }
    }
    links
}

/// The servers that a fault on `links` affects: those with the most changed links, and so the smaller
/// side of a network partition, or both sides if they are equally large.
pub(super) fn smaller_side(links: &[Link]) -> Vec<ServerId> {
    let mut peers: BTreeMap<LinkEndpoint, BTreeSet<LinkEndpoint>> = BTreeMap::new();
    for (one, other) in links.iter().flat_map(|(from, to)| [(from, to), (to, from)]) {
        peers.entry(*one).or_default().insert(*other);
    }
    let most = peers.values().map(BTreeSet::len).max();
    let side = peers.into_iter().filter(|it| Some(it.1.len()) == most);
    side.filter_map(|(it, _)| if let LinkEndpoint::Server(id) = it { Some(id) } else { None })
        .collect()
}

impl<'a> NetworkFaults<'a> {
    pub(super) fn new(servers: Option<&'a Network<ServerId>>, proxy: Option<&'a Proxy>) -> Self {
        Self { servers, application: proxy.map(Proxy::network), active: BTreeMap::new() }
    }

    pub(super) fn begin(&mut self, number: usize, kind: FaultKind, links: &[Link]) {
        let faults = link_faults(kind);
        let bytes_before = self.affected_bytes(links, faults);
        self.active
            .insert(number, ActiveNetworkFault { links: links.to_vec(), faults, bytes_before });
        self.apply_active_faults(links);
    }

    /// Heals network fault `number`. Returns whether it affected any traffic.
    pub(super) fn end_and_check_effect(&mut self, number: usize) -> bool {
        let Some(ActiveNetworkFault { links, faults, bytes_before }) = self.active.remove(&number)
        else {
            return false;
        };
        self.apply_active_faults(&links);
        self.affected_bytes(&links, faults) != bytes_before
    }

    fn apply_active_faults(&self, links: &[Link]) {
        for link in links {
            let active = self.active.values().filter(|it| it.links.contains(link));
            let faults =
                active.map(|it| it.faults).fold(LinkFaults::default(), combine_link_faults);
            match link {
                (LinkEndpoint::Server(from), LinkEndpoint::Server(to)) => {
                    self.servers.map(|it| it.set_faults(from, to, faults))
                }
                _ => self
                    .application_link(link)
                    .map(|(it, from, to)| it.set_faults(&from, &to, faults)),
            };
        }
    }

    fn affected_bytes(&self, links: &[Link], faults: LinkFaults) -> u64 {
        let counts = links.iter().filter_map(|link| match link {
            (LinkEndpoint::Server(from), LinkEndpoint::Server(to)) => {
                self.servers.map(|it| (it.held_bytes(from, to), it.delivered_bytes(from, to)))
            }
            _ => self
                .application_link(link)
                .map(|(it, from, to)| (it.held_bytes(&from, &to), it.delivered_bytes(&from, &to))),
        });
        counts.map(|(held, passed)| if faults.cut { held } else { passed }).sum()
    }

    fn application_link(&self, (from, to): &Link) -> Option<(&Network<i32>, i32, i32)> {
        Some((self.application?, from.proxy_id()?, to.proxy_id()?))
    }
}

fn combine_link_faults(one: LinkFaults, other: LinkFaults) -> LinkFaults {
    LinkFaults {
        cut: one.cut || other.cut,
        delay: one.delay.max(other.delay),
        jitter: one.jitter.max(other.jitter),
        bytes_per_s: one.bytes_per_s.into_iter().chain(other.bytes_per_s).min(),
    }
}

fn link_faults(kind: FaultKind) -> LinkFaults {
    let fair = LinkFaults::default();
    match kind {
        FaultKind::Cut(_) => LinkFaults { cut: true, ..fair },
        FaultKind::Delay { delay_ms, jitter_ms } => LinkFaults {
            delay: Duration::from_millis(delay_ms.into()),
            jitter: Duration::from_millis(jitter_ms.into()),
            ..fair
        },
        FaultKind::Throttle { kb_per_s } => {
            LinkFaults { bytes_per_s: Some(kb_per_s.saturating_mul(1000)), ..fair }
        }
        _ => fair,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_affected_servers_do_not_depend_on_which_side_is_the_target() {
        let side = |ids: &[i32]| {
            ids.iter().map(|id| LinkEndpoint::Server(ServerId::broker(*id))).collect()
        };
        let affected = |one: &[i32], other: &[i32]| {
            let links =
                affected_links(FaultKind::Cut(BlockedDirection::Both), &side(one), &side(other));
            Vec::from_iter(smaller_side(&links).iter().map(|it| it.id))
        };
        assert_eq!(
            [affected(&[1], &[2, 3]), affected(&[2, 3], &[1]), affected(&[1], &[1, 2, 3])],
            [[1]; 3]
        );
        assert_eq!([affected(&[1, 2], &[3, 4]), affected(&[3, 4], &[1, 2])], [[1, 2, 3, 4]; 2]);
    }

    #[test]
    fn overlapping_faults_on_a_link_are_combined() {
        let cut = link_faults(FaultKind::Cut(BlockedDirection::Both));
        let slow = link_faults(FaultKind::Delay { delay_ms: 100, jitter_ms: 0 });
        let both = combine_link_faults(cut, slow);
        assert!(both.cut && both.delay == Duration::from_millis(100));
        assert_eq!(combine_link_faults(LinkFaults::default(), slow), slow);
    }
}
