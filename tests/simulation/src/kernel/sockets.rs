//! Simulated TCP sockets: connection setup, ordered delivery, flow control, close and reset.
//!
//! Each simulated socket reserves a real file descriptor, so that the C library does not give the
//! same number to a file.

use std::collections::{BTreeMap, VecDeque};
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP, c_int};

use super::delays::{LastRequest, api_key};
use super::network::Payload;
use super::source_limits::{Limited, PendingFetch};
use super::{Errno, Kernel, NodeId, Time, address_of, node_at};

/// The maximum bytes in flight or unread in one direction of a connection.
pub(super) const WINDOW_BYTES: usize = 1 << 20;

pub(super) type SocketId = u64;

#[derive(Default)]
pub(super) struct Sockets {
    open: BTreeMap<SocketId, Socket>,
    by_descriptor: BTreeMap<c_int, SocketId>,
    listeners: BTreeMap<(NodeId, u16), SocketId>,
}

struct Socket {
    node: NodeId,
    local: SocketAddrV4,
    remote: SocketAddrV4,
    remote_node: NodeId,
    peer: Option<SocketId>,
    /// The connections that wait to be accepted, if this is a listener.
    backlog: Option<VecDeque<SocketId>>,
    /// The token under which this socket is registered with epoll.
    token: Option<u64>,
    inbox: VecDeque<u8>,
    ended: bool,
    error: Option<Errno>,
    connected: bool,
    /// The number of sent bytes that the peer has not read.
    unread: usize,
    wants_room: bool,
    closed_for_writing: bool,
    /// The arrival time of the socket's last packet, which later packets must not overtake.
    last_arrival: Time,
    /// The API key of the last request sent, if this is a Kafka client's socket.
    api_key: Option<i16>,
    /// Set if the response to that request must lose its records.
    emptied_fetch: Option<PendingFetch>,
}

/// The socket calls that programs make.
impl Kernel {
    pub fn is_socket(&self, descriptor: c_int) -> bool {
        self.sockets.by_descriptor.contains_key(&descriptor)
    }

    pub fn open_socket(&mut self, descriptor: c_int) {
        let (id, node) = (self.next_id(), self.current);
        let socket = Socket::new(node, SocketAddrV4::new(address_of(node), 0));
        self.sockets.open.insert(id, socket);
        self.sockets.by_descriptor.insert(descriptor, id);
    }

    pub fn bind(&mut self, descriptor: c_int, address: SocketAddrV4) -> Result<(), Errno> {
        let port = match address.port() {
            0 => 40_000 + (self.next_id() % 20_000) as u16,
            port => port,
        };
        if self.sockets.listeners.contains_key(&(self.current, port)) {
            return Err(Errno::ADDRINUSE);
        }
        self.socket(descriptor)?.1.local.set_port(port);
        Ok(())
    }

    pub fn listen(&mut self, descriptor: c_int) -> Result<(), Errno> {
        let (id, socket) = self.socket(descriptor)?;
        socket.backlog = Some(VecDeque::new());
        let key = (socket.node, socket.local.port());
        self.sockets.listeners.insert(key, id);
        Ok(())
    }

    /// Accepts the next connection as `descriptor`. Returns the peer's address.
    pub fn accept(&mut self, listener: c_int, descriptor: c_int) -> Result<SocketAddrV4, Errno> {
        let (_, socket) = self.socket(listener)?;
        let accepted = socket.backlog.as_mut().ok_or(Errno::INVAL)?.pop_front();
        let accepted = accepted.ok_or(Errno::AGAIN)?;
        self.sockets.by_descriptor.insert(descriptor, accepted);
        Ok(self.sockets.open[&accepted].remote)
    }

    pub fn connect(&mut self, descriptor: c_int, to: SocketAddrV4) -> Result<(), Errno> {
        let port = 20_000 + (self.next_id() % 20_000) as u16;
        let node = node_at(*to.ip()).unwrap_or(self.current);
        let node = self.network.redirects.get(&(self.current, node)).copied().unwrap_or(node);
        if node >= self.nodes.len() {
            return Err(Errno::NETUNREACH);
        }
        let (id, socket) = self.socket(descriptor)?;
        socket.local.set_port(port);
        (socket.remote, socket.remote_node) = (to, node);
        let address = socket.local;
        self.send_from(id, Payload::Connect { by: id, port: to.port(), address });
        Err(Errno::INPROGRESS)
    }

    pub fn local_and_peer_addresses(
        &mut self,
        descriptor: c_int,
    ) -> Result<(SocketAddrV4, SocketAddrV4), Errno> {
        self.socket(descriptor).map(|(_, socket)| (socket.local, socket.remote))
    }

    /// Returns and clears the socket's pending error, like `SO_ERROR`.
    pub fn take_error(&mut self, descriptor: c_int) -> Result<Option<Errno>, Errno> {
        Ok(self.socket(descriptor)?.1.error.take())
    }

    pub fn send(&mut self, descriptor: c_int, bytes: &[u8]) -> Result<usize, Errno> {
        let (id, socket) = self.socket(descriptor)?;
        if socket.error.is_some() || socket.closed_for_writing {
            return Err(Errno::PIPE);
        }
        let (true, Some(peer)) = (socket.connected, socket.peer) else { return Err(Errno::AGAIN) };
        let count = bytes.len().min(WINDOW_BYTES.saturating_sub(socket.unread));
        if count == 0 && !bytes.is_empty() {
            socket.wants_room = true;
            return Err(Errno::AGAIN);
        }
        socket.api_key = api_key(bytes).or(socket.api_key);
        let Some(bytes) = self.apply_source_limit(id, peer, &bytes[..count]) else {
            return Ok(count);
        };
        self.socket(descriptor)?.1.unread += bytes.len();
        self.apply_delays(id, peer);
        self.send_from(id, Payload::Data { socket: peer, sender: id, bytes });
        Ok(count)
    }

    /// The bytes that reach the peer, or `None` if they were a request that has been answered.
    fn apply_source_limit(
        &mut self,
        id: SocketId,
        peer: SocketId,
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        if let Some(fetch) = self.sockets.open.get_mut(&peer).and_then(|it| it.emptied_fetch.take())
        {
            return fetch.without_records(bytes).or_else(|| Some(bytes.to_vec()));
        }
        let socket = self.sockets.open.get_mut(&id).expect("it is open");
        match self.network.source_limit.and_then(|it| it.apply(bytes)) {
            Some(Limited::Answered(bytes)) => {
                let (from, to) = (socket.remote_node, socket.node);
                self.send_packet(from, to, 0, Payload::Data { socket: id, sender: peer, bytes });
                return None;
            }
            Some(Limited::Emptied(fetch)) => socket.emptied_fetch = Some(fetch),
            None => {}
        }
        Some(bytes.to_vec())
    }

    pub fn receive(
        &mut self,
        descriptor: c_int,
        into: &mut [MaybeUninit<u8>],
    ) -> Result<usize, Errno> {
        let (_, socket) = self.socket(descriptor)?;
        if socket.inbox.is_empty() {
            return match socket.error {
                Some(error) => Err(error),
                None if socket.ended => Ok(0),
                None => Err(Errno::AGAIN),
            };
        }
        let count = into.len().min(socket.inbox.len());
        into[..count].write_copy_of_slice(&socket.inbox.make_contiguous()[..count]);
        socket.inbox.drain(..count);
        let peer = socket.peer;
        let sender = peer.and_then(|it| Some((it, self.sockets.open.get_mut(&it)?)));
        if let Some((peer, sender)) = sender {
            sender.unread = sender.unread.saturating_sub(count);
            if std::mem::take(&mut sender.wants_room) {
                self.push_epoll_event(peer, EPOLLOUT);
            }
        }
        Ok(count)
    }

    pub fn shut_down(&mut self, descriptor: c_int) -> Result<(), Errno> {
        let (id, socket) = self.socket(descriptor)?;
        if let (false, Some(peer)) = (socket.closed_for_writing, socket.peer) {
            socket.closed_for_writing = true;
            self.send_from(id, Payload::End { socket: peer });
        }
        Ok(())
    }

    /// Handles `close` for any descriptor, whether or not it is a socket.
    pub fn close(&mut self, descriptor: c_int) {
        self.alarms.remove(&descriptor);
        if let Some(id) = self.sockets.by_descriptor.remove(&descriptor) {
            self.close_socket(id);
        }
    }

    /// `epoll_ctl` for a simulated socket. `None` deregisters it.
    ///
    /// Existing readiness is reported immediately, as by real epoll. A registration belongs to the
    /// node, not to the epoll descriptor, because mio duplicates that descriptor.
    pub fn set_epoll_token(&mut self, descriptor: c_int, token: Option<u64>) -> Result<(), Errno> {
        let (id, socket) = self.socket(descriptor)?;
        let (node, before) = (socket.node, std::mem::replace(&mut socket.token, token));
        if token.is_none() {
            self.forget_events(node, before);
        }
        let socket = &self.sockets.open[&id];
        let mut flags = 0;
        if socket.connected {
            flags |= EPOLLOUT;
        }
        if !socket.inbox.is_empty() || socket.backlog.as_ref().is_some_and(|it| !it.is_empty()) {
            flags |= EPOLLIN;
        }
        if socket.ended {
            flags |= EPOLLIN | EPOLLRDHUP;
        }
        if token.is_some() && flags != 0 {
            self.push_epoll_event(id, flags);
        }
        Ok(())
    }

    /// Drops a token's pending events. A token is a pointer into the runtime, which may be freed
    /// after deregistration.
    fn forget_events(&mut self, node: NodeId, token: Option<u64>) {
        self.nodes[node].events.retain(|(other, _)| Some(*other) != token);
    }

    fn socket(&mut self, descriptor: c_int) -> Result<(SocketId, &mut Socket), Errno> {
        let id = *self.sockets.by_descriptor.get(&descriptor).ok_or(Errno::NOTSOCK)?;
        Ok((id, self.sockets.open.get_mut(&id).expect("it is open")))
    }

    /// Closes a socket. The peer gets a FIN, or a reset if there was unread data.
    fn close_socket(&mut self, id: SocketId) {
        let socket = &self.sockets.open[&id];
        if let Some(peer) = socket.peer.filter(|_| socket.error.is_none()) {
            match (socket.inbox.is_empty(), socket.closed_for_writing) {
                (false, _) => self.send_from(id, Payload::Reset { socket: peer }),
                (true, false) => self.send_from(id, Payload::End { socket: peer }),
                (true, true) => {}
            }
        }
        let socket = self.sockets.open.remove(&id).expect("it is open");
        self.forget_events(socket.node, socket.token);
        if let Some(backlog) = socket.backlog {
            self.sockets.listeners.remove(&(socket.node, socket.local.port()));
            backlog.into_iter().for_each(|waiting| self.close_socket(waiting));
        }
    }

    fn apply_delays(&mut self, id: SocketId, peer: SocketId) {
        for delay in &mut self.network.delays {
            let client = self.sockets.open.get(if delay.responses { &peer } else { &id });
            let Some(&Socket { api_key: Some(api_key), remote, remote_node, .. }) = client else {
                continue;
            };
            let request = LastRequest { api_key, server: remote_node, port: remote.port() };
            let socket = self.sockets.open.get_mut(&id).expect("it is open");
            if let Some(until) =
                delay.claim_delayed_arrival(&request, socket.last_arrival.max(self.now))
            {
                socket.last_arrival = until;
            }
        }
    }

    fn send_from(&mut self, id: SocketId, content: Payload) {
        let Socket { node, remote_node, last_arrival, .. } = self.sockets.open[&id];
        let arrival = self.send_packet(node, remote_node, last_arrival, content);
        self.sockets.open.get_mut(&id).expect("it was there").last_arrival = arrival;
    }
}

/// The handling of incoming packets.
impl Kernel {
    pub(super) fn handle_packet(&mut self, from: NodeId, to: NodeId, content: Payload) {
        match content {
            Payload::Connect { by, port, address } => {
                let listener = self.sockets.listeners.get(&(to, port)).copied();
                let Some(listener) = listener.filter(|_| !self.network.refuses(from, to)) else {
                    self.send_packet(to, from, 0, Payload::Refused { socket: by });
                    return;
                };
                let id = self.next_id();
                let mut socket = Socket::new(to, SocketAddrV4::new(address_of(to), port));
                (socket.remote, socket.remote_node) = (address, from);
                (socket.peer, socket.connected) = (Some(by), true);
                let connected = Payload::Connected { socket: by, peer: id };
                socket.last_arrival = self.send_packet(to, from, 0, connected);
                self.sockets.open.insert(id, socket);
                let backlog =
                    self.sockets.open.get_mut(&listener).and_then(|it| it.backlog.as_mut());
                backlog.expect("it listens").push_back(id);
                self.push_epoll_event(listener, EPOLLIN);
            }
            Payload::Connected { socket, peer } => match self.sockets.open.get_mut(&socket) {
                Some(it) => {
                    (it.connected, it.peer) = (true, Some(peer));
                    self.push_epoll_event(socket, EPOLLOUT);
                }
                None => drop(self.send_packet(to, from, 0, Payload::Reset { socket: peer })),
            },
            Payload::Refused { socket } => self.fail_socket(socket, Errno::CONNREFUSED),
            Payload::Data { socket, sender, bytes } => match self.sockets.open.get_mut(&socket) {
                Some(it) => {
                    it.inbox.extend(bytes);
                    self.push_epoll_event(socket, EPOLLIN);
                }
                None => drop(self.send_packet(to, from, 0, Payload::Reset { socket: sender })),
            },
            Payload::End { socket } => {
                if let Some(it) = self.sockets.open.get_mut(&socket) {
                    it.ended = true;
                    self.push_epoll_event(socket, EPOLLIN | EPOLLRDHUP);
                }
            }
            Payload::Reset { socket } => self.fail_socket(socket, Errno::CONNRESET),
        }
    }

    /// Resets both ends of the connections that `from` has opened to `to`.
    pub(super) fn reset_connections(&mut self, from: NodeId, to: NodeId) {
        let is_listening = |port| self.sockets.listeners.contains_key(&(to, port));
        let is_end = |it: &Socket| match (it.node, it.remote_node) {
            nodes if nodes == (from, to) => is_listening(it.remote.port()),
            nodes => nodes == (to, from) && it.backlog.is_none() && is_listening(it.local.port()),
        };
        let ends = self.sockets.open.iter().filter(|(_, it)| is_end(it)).map(|(id, _)| *id);
        for socket in Vec::from_iter(ends) {
            self.fail_socket(socket, Errno::CONNRESET);
        }
    }

    fn fail_socket(&mut self, socket: SocketId, error: Errno) {
        if let Some(it) = self.sockets.open.get_mut(&socket) {
            (it.error, it.ended) = (Some(error), true);
            self.push_epoll_event(socket, EPOLLIN | EPOLLOUT | EPOLLERR | EPOLLHUP);
        }
    }

    fn push_epoll_event(&mut self, socket: SocketId, flags: c_int) {
        let it = &self.sockets.open[&socket];
        if let Some(token) = it.token {
            let node = &mut self.nodes[it.node];
            node.events.push((token, flags as u32));
            node.runnable = true;
        }
    }
}

impl Socket {
    fn new(node: NodeId, local: SocketAddrV4) -> Self {
        Self {
            node,
            local,
            remote: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            remote_node: node,
            peer: None,
            backlog: None,
            token: None,
            inbox: VecDeque::new(),
            ended: false,
            error: None,
            connected: false,
            unread: 0,
            wants_room: false,
            closed_for_writing: false,
            last_arrival: 0,
            api_key: None,
            emptied_fetch: None,
        }
    }
}
