//! The sessions and watches of the fake ensemble: a state machine from request packets to
//! responses.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::{
    self, ConnectRequest, ConnectResponse, ErrorCode, EventKind, MalformedPacket, Operation,
    Request, Response, WatchEvent, WatchKind,
};
use crate::tree::{Tree, TxnHeader};

pub type ConnectionId = u64;

/// An action that the server must perform on a client connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionAction {
    Send(Vec<u8>),
    Close,
}

type ConnectionActions = Vec<(ConnectionId, ConnectionAction)>;

/// The sessions, watches and znode tree of an ensemble. Times are milliseconds of a monotonic
/// clock.
#[derive(Clone, Debug)]
pub struct Ensemble {
    tick_ms: i64,
    zxid: i64,
    tree: Tree,
    sessions: BTreeMap<i64, Session>,
    connections: BTreeMap<ConnectionId, i64>,
    /// The one-shot watches on znode data, as (path, connection).
    data_watches: BTreeSet<(String, ConnectionId)>,
    child_watches: BTreeSet<(String, ConnectionId)>,
    ticked_ms: i64,
}

#[derive(Clone, Debug)]
struct Session {
    timeout_ms: i32,
    expires_ms: i64,
    connection: Option<ConnectionId>,
}

impl Ensemble {
    /// Creates an empty ensemble. Session timeouts are clamped to between 2 and 20 ticks.
    pub fn new(tick_ms: u32) -> Self {
        Self {
            tick_ms: tick_ms.into(),
            zxid: 0,
            tree: Tree::default(),
            sessions: BTreeMap::new(),
            connections: BTreeMap::new(),
            data_watches: BTreeSet::new(),
            child_watches: BTreeSet::new(),
            ticked_ms: 0,
        }
    }

    /// Expires the sessions whose timeout has elapsed. Call it every half tick.
    pub fn tick(&mut self, now_ms: i64) -> ConnectionActions {
        // A long gap between ticks means that the ensemble was down. In that case renew every
        // session, as a newly elected ZooKeeper leader does.
        let was_away = now_ms - self.ticked_ms > 2 * self.tick_ms;
        self.ticked_ms = now_ms;
        let mut outputs = Vec::new();
        if was_away {
            for session in self.sessions.values_mut() {
                session.expires_ms = now_ms + i64::from(session.timeout_ms);
            }
        }
        let over = self.sessions.iter().filter(|(_, session)| session.expires_ms <= now_ms);
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            let connection = self.sessions[&id].connection;
            self.end_session(id, now_ms, &mut outputs);
            outputs.extend(connection.map(|it| (it, ConnectionAction::Close)));
        }
        outputs
    }

    /// Returns the state that a backup of ZooKeeper's data directory would hold: znodes and
    /// sessions, but no connections or watches.
    pub fn backup(&self) -> Self {
        let mut copy = self.clone();
        self.connections.keys().for_each(|connection| copy.handle_disconnect(*connection));
        copy
    }

    /// Deletes a znode and its descendants, like `deleteall` in ZooKeeper's shell. A missing znode
    /// is ignored.
    pub fn delete_all(&mut self, path: &str) -> ConnectionActions {
        let mut outputs = Vec::new();
        for child in self.tree.children(path).unwrap_or_default() {
            outputs.extend(self.delete_all(&format!("{path}/{child}")));
        }
        let stamp = TxnHeader { zxid: self.zxid + 1, time_ms: self.ticked_ms, session: 0 };
        let delete = Operation::Delete { path: path.to_owned(), version: -1 };
        self.apply_and_fire_watches(stamp, &[delete], &mut outputs).ok();
        outputs
    }

    /// Handles a closed connection. Its session stays alive.
    pub fn handle_disconnect(&mut self, connection: ConnectionId) {
        self.data_watches.retain(|(_, watcher)| *watcher != connection);
        self.child_watches.retain(|(_, watcher)| *watcher != connection);
        if let Some(session) = self.connections.remove(&connection)
            && let Some(session) = self.sessions.get_mut(&session)
            && session.connection == Some(connection)
        {
            session.connection = None;
        }
    }

    /// Handles a packet from a client. A connection's first packet requests a session.
    pub fn handle_packet(
        &mut self,
        now_ms: i64,
        connection: ConnectionId,
        packet: &[u8],
    ) -> Result<ConnectionActions, MalformedPacket> {
        let mut outputs = Vec::new();
        let Some(session) = self.connections.get(&connection).copied() else {
            self.connect(now_ms, connection, &ConnectRequest::decode(packet)?, &mut outputs);
            return Ok(outputs);
        };
        let (xid, request) = Request::decode(packet)?;
        self.renew_session(session, now_ms);
        let stamp = TxnHeader { zxid: self.zxid + 1, time_ms: now_ms, session };
        let response = match request {
            Request::CloseSession => {
                self.end_session(session, now_ms, &mut outputs);
                Ok(Response::Done)
            }
            Request::Write(operation) => {
                let written = self.apply_and_fire_watches(stamp, &[operation], &mut outputs);
                written.map(|mut responses| responses.remove(0)).map_err(|(_, code)| code)
            }
            Request::Multi(operations) => {
                let written = self.apply_and_fire_watches(stamp, &operations, &mut outputs);
                Ok(Response::Many(match written {
                    Ok(responses) => responses.into_iter().map(Ok).collect(),
                    Err((failed, code)) => failed_multi_results(operations.len(), failed, code),
                }))
            }
            request => self.handle_read(connection, request, &mut outputs),
        };
        let reply = protocol::encode_reply(xid, self.zxid, response.as_ref().map_err(|code| *code));
        outputs.push((connection, ConnectionAction::Send(reply)));
        if !self.sessions.contains_key(&session) {
            outputs.push((connection, ConnectionAction::Close));
        }
        Ok(outputs)
    }

    fn connect(
        &mut self,
        now_ms: i64,
        connection: ConnectionId,
        request: &ConnectRequest,
        outputs: &mut ConnectionActions,
    ) {
        if request.seen_zxid > self.zxid {
            // ZooKeeper rejects a client that has seen a newer transaction than the server.
            return outputs.push((connection, ConnectionAction::Close));
        }
        let (id, tick) = (request.session, self.tick_ms as i32);
        let timeout_ms = request.timeout_ms.clamp(2 * tick, 20 * tick);
        let id = if id == 0 {
            self.zxid += 1;
            // Include the connection id, so that session ids stay unique after a restore, which
            // reuses zxids.
            self.zxid << 32 | connection as i64
        } else if self.sessions.contains_key(&id) && request.password == session_password(id) {
            id
        } else {
            let over = ConnectResponse { timeout_ms: 0, session: 0, password: vec![0; 16] };
            outputs.push((connection, ConnectionAction::Send(over.encode())));
            outputs.push((connection, ConnectionAction::Close));
            return;
        };
        let session = Session { timeout_ms, expires_ms: 0, connection: Some(connection) };
        let before = self.sessions.insert(id, session);
        self.renew_session(id, now_ms);
        self.connections.insert(connection, id);
        if let Some(older) = before.and_then(|it| it.connection) {
            self.handle_disconnect(older);
            outputs.push((older, ConnectionAction::Close));
        }
        let connected = ConnectResponse { timeout_ms, session: id, password: session_password(id) };
        outputs.push((connection, ConnectionAction::Send(connected.encode())));
    }

    /// Renews a session, with the time rounded down to a half tick. Real servers report sessions to
    /// their leader only that often, so later activity may be lost in a crash.
    fn renew_session(&mut self, session: i64, now_ms: i64) {
        if let Some(session) = self.sessions.get_mut(&session) {
            let told_ms = now_ms - now_ms % (self.tick_ms / 2).max(1);
            session.expires_ms = told_ms + i64::from(session.timeout_ms);
        }
    }

    fn end_session(&mut self, id: i64, now_ms: i64, outputs: &mut ConnectionActions) {
        self.sessions.remove(&id);
        let owned = self.tree.ephemerals_of(id).into_iter();
        let deletions: Vec<_> = owned.map(|path| Operation::Delete { path, version: -1 }).collect();
        let stamp = TxnHeader { zxid: self.zxid + 1, time_ms: now_ms, session: id };
        self.apply_and_fire_watches(stamp, &deletions, outputs)
            .expect("ephemeral znodes have no children");
    }

    /// Applies a transaction and fires its watches. Even a rejected transaction consumes a zxid.
    fn apply_and_fire_watches(
        &mut self,
        stamp: TxnHeader,
        operations: &[Operation],
        outputs: &mut ConnectionActions,
    ) -> Result<Vec<Response>, (usize, ErrorCode)> {
        self.zxid = stamp.zxid;
        let (responses, events) = self.tree.apply(stamp, operations)?;
        events.into_iter().for_each(|event| self.notify_watchers(event, outputs));
        Ok(responses)
    }

    /// Sends `event` to its watchers, and removes their watches.
    fn notify_watchers(&mut self, event: WatchEvent, outputs: &mut ConnectionActions) {
        let mut watchers = BTreeSet::new();
        if event.kind != EventKind::ChildrenChanged {
            watchers.extend(take_watches(&mut self.data_watches, &event.path));
        }
        if matches!(event.kind, EventKind::ChildrenChanged | EventKind::Deleted) {
            watchers.extend(take_watches(&mut self.child_watches, &event.path));
        }
        let packet = event.encode();
        outputs.extend(watchers.into_iter().map(|it| (it, ConnectionAction::Send(packet.clone()))));
    }

    /// Handles a read request, which may set watches.
    fn handle_read(
        &mut self,
        connection: ConnectionId,
        request: Request,
        outputs: &mut ConnectionActions,
    ) -> Result<Response, ErrorCode> {
        match request {
            Request::Exists { path, watch } => {
                let found = self.tree.get(&path).map(|(_, stat)| Response::Stat(stat));
                if watch {
                    self.data_watches.insert((path, connection));
                }
                found
            }
            Request::GetData { path, watch } => {
                let (data, stat) = self.tree.get(&path)?;
                let response = Response::Data(data.to_vec(), stat);
                if watch {
                    self.data_watches.insert((path, connection));
                }
                Ok(response)
            }
            Request::GetChildren { path, watch } => {
                let names = self.tree.children(&path)?;
                if watch {
                    self.child_watches.insert((path, connection));
                }
                Ok(Response::Children(names))
            }
            Request::Sync { path } => Ok(Response::Path(path)),
            Request::MultiRead(paths) => {
                let read = |path: &String| {
                    self.tree.get(path).map(|(data, stat)| Response::Data(data.to_vec(), stat))
                };
                Ok(Response::Many(paths.iter().map(read).collect()))
            }
            Request::SetWatches { seen_zxid, data, exist, child } => {
                let mut events = Vec::new();
                let mut happened = |kind, path: &String| {
                    events.push(WatchEvent { kind, path: path.clone() });
                };
                for path in data {
                    match self.tree.get(&path) {
                        Err(_) => happened(EventKind::Deleted, &path),
                        Ok((_, stat)) if stat.mzxid > seen_zxid => {
                            happened(EventKind::DataChanged, &path)
                        }
                        Ok(_) => drop(self.data_watches.insert((path, connection))),
                    }
                }
                for path in exist {
                    match self.tree.get(&path) {
                        Ok(_) => happened(EventKind::Created, &path),
                        Err(_) => drop(self.data_watches.insert((path, connection))),
                    }
                }
                for path in child {
                    match self.tree.get(&path) {
                        Err(_) => happened(EventKind::Deleted, &path),
                        Ok((_, stat)) if stat.pzxid > seen_zxid => {
                            happened(EventKind::ChildrenChanged, &path)
                        }
                        Ok(_) => drop(self.child_watches.insert((path, connection))),
                    }
                }
                outputs.extend(
                    events.iter().map(|it| (connection, ConnectionAction::Send(it.encode()))),
                );
                Ok(Response::Done)
            }
            Request::RemoveWatches { path, kind } => {
                let watch = (path, connection);
                let child = kind != WatchKind::Data && self.child_watches.remove(&watch);
                let data = kind != WatchKind::Child && self.data_watches.remove(&watch);
                if child || data { Ok(Response::Done) } else { Err(ErrorCode::NoWatcher) }
            }
            Request::Ping | Request::CloseSession | Request::Write(_) | Request::Multi(_) => {
                Ok(Response::Done)
            }
        }
    }
}

/// The per-operation results of a multi request whose operation at index `failed` was rejected.
fn failed_multi_results(
    count: usize,
    failed: usize,
    code: ErrorCode,
) -> Vec<Result<Response, ErrorCode>> {
    let refusal = |index: usize| match index.cmp(&failed) {
        std::cmp::Ordering::Less => Err(ErrorCode::Fine),
        std::cmp::Ordering::Equal => Err(code),
        std::cmp::Ordering::Greater => Err(ErrorCode::RuntimeInconsistency),
    };
    (0..count).map(refusal).collect()
}

/// Removes the watches on `path`, and returns their connections.
fn take_watches(watches: &mut BTreeSet<(String, ConnectionId)>, path: &str) -> Vec<ConnectionId> {
    let all = watches.range((path.to_owned(), 0)..=(path.to_owned(), ConnectionId::MAX));
    let watchers: Vec<ConnectionId> = all.map(|(_, watcher)| *watcher).collect();
    for watcher in &watchers {
        watches.remove(&(path.to_owned(), *watcher));
    }
    watchers
}

/// Derives the password that a client must present to resume a session.
fn session_password(session: i64) -> Vec<u8> {
    let half = session.wrapping_mul(0x5851_f42d_4c95_7f2d).to_be_bytes();
    [half, half].concat()
}
