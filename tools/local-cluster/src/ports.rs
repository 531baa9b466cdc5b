//! Allocates the ports of a local cluster, avoiding conflicts with other clusters on the machine.
//!
//! Each kind of listener has its own range above the base port. If any port is taken, all of the
//! cluster's ports move up by the same step, so that the numbering stays recognisable. Until a
//! server binds its port, an abstract Unix socket (a *claim*) keeps other `janus` processes from
//! choosing that port. The claim is released when the process exits.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

use health::ServerId;

use super::state::Server;

/// The step between the base ports that are tried when one of a cluster's ports is taken. The
/// search ends below the kernel's ephemeral port range.
const BLOCK_STEP: u16 = 1000;
const PORT_MAX: u16 = 32_000;
/// The highest base port that leaves enough port numbers above it for a whole cluster.
pub const BASE_MAX: u16 = 60_000;

/// The ports derived from one base port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PortBlock {
    base: u16,
}

impl PortBlock {
    /// The client listener of broker `id` (1, 2, ...).
    pub(super) fn broker(self, id: i32) -> u16 {
        self.base + (id - 1) as u16
    }

    /// The inter-broker listener of broker `id`.
    pub(super) fn replication(self, id: i32) -> u16 {
        self.base + 200 + (id - 1) as u16
    }

    /// The client port of ZooKeeper server `id` (1 to 9). Its quorum and election ports are derived
    /// from this one.
    pub(super) fn zookeeper(self, id: i32) -> u16 {
        self.base + 300 + (id - 1) as u16
    }

    /// The metrics listener of broker `id`.
    pub(super) fn broker_metrics(self, id: i32) -> u16 {
        self.base + 400 + (id - 1) as u16
    }

    /// The metrics listener of controller `id` (101, 102, ...).
    pub(super) fn controller_metrics(self, id: i32) -> u16 {
        self.base + 500 + (id - 101) as u16
    }

    /// The gRPC listener of controller `id` (101, 102, ...).
    pub(super) fn controller(self, id: i32) -> u16 {
        self.base + id as u16
    }

    /// Builds the [`Server`] for broker `id`, with its ports assigned and no process yet.
    pub(super) fn broker_server(self, id: i32) -> Server {
        Server {
            id: ServerId::broker(id),
            port: self.broker(id),
            replication_port: Some(self.replication(id)),
            metrics_port: Some(self.broker_metrics(id)),
            process: None,
        }
    }

    /// The servers of a cluster of this size, in startup order.
    pub(super) fn servers(self, sizes: ServerCounts) -> Vec<Server> {
        let zookeepers = (1..=sizes.zookeepers).map(|id| Server {
            id: ServerId::zookeeper(id),
            port: self.zookeeper(id),
            replication_port: None,
            metrics_port: None,
            process: None,
        });
        let controllers = (101..=100 + sizes.controllers).map(|id| Server {
            id: ServerId::controller(id),
            port: self.controller(id),
            replication_port: None,
            metrics_port: Some(self.controller_metrics(id)),
            process: None,
        });
        let brokers = (1..=sizes.brokers).map(|id| self.broker_server(id));
        zookeepers.chain(controllers).chain(brokers).collect()
    }
}

/// How many servers of each kind need ports.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerCounts {
    pub brokers: i32,
    pub controllers: i32,
    pub zookeepers: i32,
}

/// Port reservations that keep other `janus` processes from choosing the same ports. Released on
/// drop.
#[derive(Debug, Default)]
pub struct PortReservations(Vec<UnixListener>);

impl PortReservations {
    /// Reserves one port. Returns false if it is already reserved or in use.
    pub(super) fn reserve(&mut self, port: u16) -> bool {
        let name = format!("janus-port-{port}");
        let claim = SocketAddr::from_abstract_name(name)
            .and_then(|address| UnixListener::bind_addr(&address));
        match claim {
            Ok(claim) if is_free(port) => {
                self.0.push(claim);
                true
            }
            _ => false,
        }
    }
}

/// Assigns servers to the first entirely free block of ports, starting at `base`. A base of 0 means
/// any.
pub(super) fn reserve_for_counts(
    base: u16,
    sizes: ServerCounts,
) -> Option<(Vec<Server>, PortReservations)> {
    reserve_for_servers(base, |ports| ports.servers(sizes))
}

/// Like [`reserve_for_counts`], finds a free block of ports, but for an arbitrary list of servers.
pub(super) fn reserve_for_servers(
    base: u16,
    servers: impl Fn(PortBlock) -> Vec<Server>,
) -> Option<(Vec<Server>, PortReservations)> {
    let first = if base == 0 { 10_000 + (std::process::id() % 20 * 1000) as u16 } else { base };
    // If the requested port is above `PORT_MAX`, extend the search up to `BASE_MAX`.
    let last = if first > PORT_MAX { BASE_MAX } else { PORT_MAX };
    let above = (first..=last).step_by(BLOCK_STEP as usize);
    let below = (10_000..first).step_by(BLOCK_STEP as usize);
    above.chain(below).find_map(|base| {
        let servers = servers(PortBlock { base });
        let mut claims = PortReservations::default();
        let free = servers.iter().flat_map(Server::ports).all(|port| claims.reserve(port));
        free.then_some((servers, claims))
    })
}

/// Whether the port can be bound. std sets SO_REUSEADDR, so connections in TIME_WAIT do not count.
fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::super::state::zookeeper_ports;
    use super::*;

    const SIZES: ServerCounts = ServerCounts { brokers: 3, controllers: 3, zookeepers: 3 };

    #[test]
    fn port_ranges_of_one_block_do_not_overlap() {
        let ports = PortBlock { base: 9092 };
        assert_eq!(ports.broker(1), 9092);
        assert_eq!(ports.controller(101), 9193);
        assert_eq!(ports.replication(1), 9292);
        assert_eq!(zookeeper_ports(ports.zookeeper(1)), [9392, 9402, 9412]);
        assert_eq!(ports.broker_metrics(1), 9492);
        assert_eq!(ports.controller_metrics(101), 9592);
    }

    #[test]
    fn a_block_with_a_port_in_use_is_skipped() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let wanted = taken.local_addr().unwrap().port() - 1;
        let (servers, _claims) = reserve_for_counts(wanted, SIZES).unwrap();
        let next = servers.iter().map(|server| server.port).min().unwrap();
        assert!(next > wanted, "{next}");
    }

    #[test]
    fn a_reserved_block_is_skipped_until_it_is_released() {
        let port = |servers: &[Server]| servers.iter().map(|server| server.port).min().unwrap();
        let (first, claims) = reserve_for_counts(0, SIZES).unwrap();
        let (second, _held) = reserve_for_counts(port(&first), SIZES).unwrap();
        assert_ne!(port(&first), port(&second));
        drop(claims);
    }
}
