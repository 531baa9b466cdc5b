//! Packet delivery between nodes: latency, loss, network partitions and powered-off machines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;
use std::ops::Range;

use super::sockets::SocketId;
use super::{Kernel, MILLISECOND, NodeId, Time};

/// The latency from a node to itself.
const LOOPBACK: Time = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Packets in that direction are lost, until TCP retransmits them after the fault.
    Drop,
    /// The connections that were opened in that direction are reset, and new ones are refused.
    Refuse,
}

pub struct Network {
    /// The minimum and maximum one-way latency.
    pub latency: (Time, Time),
    /// Packet loss per 1,000 packets. TCP retransmits lost packets, so they arrive 200 to 800 ms
    /// late.
    pub losses: u64,
    /// One-way network partitions, as (from, to).
    pub cuts: BTreeSet<(NodeId, NodeId)>,
    /// The faults of single links, as (fault, from, to). An entry may occur several times.
    pub link_faults: Vec<(LinkFault, NodeId, NodeId)>,
    /// The nodes that are far from each other, and the latency that this adds.
    pub distance: (Range<NodeId>, Time),
    /// Redirected connections: maps (source, intended destination) to the node that a new
    /// connection reaches instead.
    pub redirects: BTreeMap<(NodeId, NodeId), NodeId>,
    pub delays: Vec<super::ConnectionDelay>,
    pub source_limit: Option<super::SourceLimit>,
    /// Whether to print each packet when it arrives. Enabled by `JANUS_PACKETS=1`.
    shows_packets: bool,
    /// Packets held back until a network partition heals.
    held: VecDeque<Packet>,
    /// Packets in flight, ordered by arrival time and then by send order.
    under_way: BTreeMap<(Time, u64), Packet>,
}

#[derive(Debug)]
pub(super) struct Packet {
    from: NodeId,
    to: NodeId,
    content: Payload,
    /// How many times the packet was retransmitted to a powered-off machine.
    tries: u32,
}

#[derive(Debug)]
pub(super) enum Payload {
    Connect { by: SocketId, port: u16, address: SocketAddrV4 },
    Connected { socket: SocketId, peer: SocketId },
    Refused { socket: SocketId },
    Data { socket: SocketId, sender: SocketId, bytes: Vec<u8> },
    End { socket: SocketId },
    Reset { socket: SocketId },
}

impl Default for Network {
    fn default() -> Self {
        Self {
            latency: (100_000, 2 * MILLISECOND),
            losses: 0,
            delays: Vec::new(),
            source_limit: None,
            cuts: BTreeSet::new(),
            link_faults: Vec::new(),
            distance: (0..0, 0),
            redirects: BTreeMap::new(),
            shows_packets: std::env::var_os("JANUS_PACKETS").is_some(),
            held: VecDeque::new(),
            under_way: BTreeMap::new(),
        }
    }
}

impl Network {
    /// Drops the packets from a powered-off node that a network partition blocks or will block,
    /// because the node cannot retransmit them.
    pub fn drop_held_packets(&mut self, node: NodeId) {
        self.held.retain(|packet| packet.from != node);
        let mut under_way = std::mem::take(&mut self.under_way);
        under_way.retain(|_, packet| packet.from != node || !self.drops(packet.from, packet.to));
        self.under_way = under_way;
    }

    /// Whether each of the two nodes gets responses from the other.
    pub fn is_open(&self, one: NodeId, other: NodeId) -> bool {
        let mut directions = [(one, other), (other, one)].into_iter();
        directions.all(|(from, to)| !self.drops(from, to) && !self.refuses(from, to))
    }

    pub(super) fn refuses(&self, from: NodeId, to: NodeId) -> bool {
        self.link_faults.contains(&(LinkFault::Refuse, from, to))
    }

    fn drops(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.contains(&(from, to)) || self.link_faults.contains(&(LinkFault::Drop, from, to))
    }

    pub(super) fn next_arrival(&self) -> Option<Time> {
        self.under_way.keys().next().map(|(time, _)| *time)
    }
}

impl Kernel {
    /// Sends a packet and returns its arrival time, which is not before `after`.
    pub(super) fn send_packet(
        &mut self,
        from: NodeId,
        to: NodeId,
        after: Time,
        content: Payload,
    ) -> Time {
        if self.nodes[from].off {
            return after;
        }
        let mut latency =
            if from == to { LOOPBACK } else { self.random.between(self.network.latency) };
        let (distant, distance) = &self.network.distance;
        if from != to && distant.contains(&from) && distant.contains(&to) {
            latency += distance;
        }
        if self.network.losses > 0 && self.random.below(1000) < self.network.losses {
            latency += self.random.between((200 * MILLISECOND, 800 * MILLISECOND));
        }
        let time = (self.monotonic() + latency).max(after);
        let number = self.next_id();
        let packet = Packet { from, to, content, tries: 0 };
        self.network.under_way.insert((time, number), packet);
        time
    }

    /// Delivers the next packet.
    pub(super) fn deliver_next(&mut self) {
        let Some((_, packet)) = self.network.under_way.pop_first() else { return };
        self.deliver_or_hold(packet);
    }

    fn deliver_or_hold(&mut self, packet: Packet) {
        if self.network.drops(packet.from, packet.to) {
            self.network.held.push_back(packet);
        } else {
            self.deliver(packet);
        }
    }

    /// Heals all network partitions. Held packets arrive now and in order, which models TCP
    /// retransmission.
    pub fn heal_partitions(&mut self) {
        self.network.cuts.clear();
        self.retransmit();
    }

    pub fn break_link(&mut self, fault: LinkFault, from: NodeId, to: NodeId) {
        self.network.link_faults.push((fault, from, to));
        if fault == LinkFault::Refuse {
            self.reset_connections(from, to);
        }
    }

    pub fn repair_link(&mut self, fault: LinkFault, from: NodeId, to: NodeId) {
        let faults = &mut self.network.link_faults;
        if let Some(index) = faults.iter().position(|it| *it == (fault, from, to)) {
            faults.remove(index);
        }
        self.retransmit();
    }

    fn retransmit(&mut self) {
        for packet in std::mem::take(&mut self.network.held) {
            self.deliver_or_hold(packet);
        }
    }

    fn deliver(&mut self, packet: Packet) {
        if self.nodes[packet.to].off {
            // The destination is powered off, so retransmit with exponential backoff, as TCP does.
            // After its restart, the destination responds with a reset. Dropping the packet would
            // leave the sender waiting forever.
            let again = self.now + ((200 * MILLISECOND) << packet.tries.min(9));
            let number = self.next_id();
            let packet = Packet { tries: packet.tries + 1, ..packet };
            self.network.under_way.insert((again, number), packet);
            return;
        }
        let Packet { from, to, content, .. } = packet;
        self.delivered += 1;
        let (kind, detail) = match &content {
            Payload::Connect { port, .. } => (1, u64::from(*port)),
            Payload::Connected { .. } => (2, 0),
            Payload::Refused { .. } => (3, 0),
            Payload::Data { bytes, .. } => (4, digest(bytes)),
            Payload::End { .. } => (5, 0),
            Payload::Reset { .. } => (6, 0),
        };
        self.add_to_trace_hash(&[self.now, from as u64, to as u64, kind, detail]);
        if self.network.shows_packets {
            let text = format!("{content:?}");
            let (time, text) = (self.elapsed() / 1000, text.get(..90).unwrap_or(&text));
            let (seconds, microseconds) = (time / 1_000_000, time % 1_000_000);
            eprintln!("{seconds:>4}.{microseconds:06} {} -> {} {text}", from + 1, to + 1);
        }
        self.handle_packet(from, to, content);
    }
}

fn digest(bytes: &[u8]) -> u64 {
    let mut digest = bytes.len() as u64;
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|it| u64::from_le_bytes(*it));
    for word in words.chain(rest.iter().map(|it| u64::from(*it))) {
        digest = (digest ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }
    digest
}
