//! The ZooKeeper requests that Janus sends and their responses, in the encoding of ZooKeeper 3.8.
//!
//! Each can be encoded and decoded, because both the server and the test client use them.

pub use crate::jute::{MalformedPacket, Reader, Result, Write};

/// The maximum packet size (`jute.maxbuffer`). A server closes a connection that exceeds it.
pub const PACKET_BYTES_MAX: usize = 0xf_ffff;

/// The reserved xid (correlation id) of watch events.
const EVENT: i32 = -1;
const PING: i32 = -2;
const SET_WATCHES: i32 = -8;

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PINGED: i32 = 11;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE2: i32 = 15;
const REMOVE_WATCHES: i32 = 18;
const MULTI_READ: i32 = 22;
const WATCHES_SET: i32 = 101;
const CLOSE_SESSION: i32 = -11;
const ERROR: i32 = -1;

/// The ACL `world:anyone` with all permissions.
const ANYONE: (i32, &str, &str) = (31, "world", "anyone");

/// A ZooKeeper error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum ErrorCode {
    /// In a multi response: this operation was rolled back because a later one failed.
    Fine = 0,
    /// In a multi response: this operation was skipped because an earlier one failed.
    RuntimeInconsistency = -2,
    NoNode = -101,
    BadVersion = -103,
    NoChildrenForEphemerals = -108,
    NodeExists = -110,
    NotEmpty = -111,
    NoWatcher = -121,
}

/// The first packet of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    pub seen_zxid: i64,
    pub timeout_ms: i32,
    /// The session to resume, or 0 for a new one.
    pub session: i64,
    pub password: Vec<u8>,
}

/// The response to [`ConnectRequest`]. Session 0 means that the requested session has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    pub timeout_ms: i32,
    pub session: i64,
    pub password: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    GetChildren {
        path: String,
        watch: bool,
    },
    Sync {
        path: String,
    },
    /// A single write operation.
    Write(Operation),
    /// Several operations that are applied atomically.
    Multi(Vec<Operation>),
    /// Reads the data of several znodes.
    MultiRead(Vec<String>),
    /// Restores a session's watches after a reconnect.
    SetWatches {
        seen_zxid: i64,
        data: Vec<String>,
        exist: Vec<String>,
        child: Vec<String>,
    },
    RemoveWatches {
        path: String,
        kind: WatchKind,
    },
    Ping,
    CloseSession,
}

/// A write to one znode, or a version check within a multi request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Create { path: String, data: Vec<u8>, ephemeral: bool },
    Delete { path: String, version: i32 },
    Set { path: String, data: Vec<u8>, version: i32 },
    Check { path: String, version: i32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchKind {
    Child = 1,
    Data = 2,
    Any = 3,
}

/// A znode's metadata, as in ZooKeeper's `Stat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub owner: i64,
    pub data_length: i32,
    pub children: i32,
    pub pzxid: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Done,
    /// A version check in a multi request succeeded.
    Holds,
    Stat(Stat),
    Data(Vec<u8>, Stat),
    Children(Vec<String>),
    Path(String),
    Created(String, Stat),
    Many(Vec<std::result::Result<Response, ErrorCode>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub kind: EventKind,
    pub path: String,
}

/// A packet from a server after the session handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerPacket<'a> {
    Event(WatchEvent),
    /// A response: its body, which [`Response::decode_to_text`] parses, or an error code.
    Reply {
        xid: i32,
        zxid: i64,
        error: i32,
        body: &'a [u8],
    },
}

impl ConnectRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        to.i32(0);
        to.i64(self.seen_zxid);
        to.i32(self.timeout_ms);
        to.i64(self.session);
        to.buffer(&self.password);
        to.bool(false);
        to
    }

    pub fn decode(packet: &[u8]) -> Result<Self> {
        let mut from = Reader(packet);
        from.i32()?;
        Ok(Self {
            seen_zxid: from.i64()?,
            timeout_ms: from.i32()?,
            session: from.i64()?,
            password: from.buffer()?,
        })
    }
}

impl ConnectResponse {
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        to.i32(0);
        to.i32(self.timeout_ms);
        to.i64(self.session);
        to.buffer(&self.password);
        to.bool(false);
        to
    }

    pub fn decode(packet: &[u8]) -> Result<Self> {
        let mut from = Reader(packet);
        from.i32()?;
        Ok(Self { timeout_ms: from.i32()?, session: from.i64()?, password: from.buffer()? })
    }
}

impl Request {
    /// Encodes the request with `xid` as its correlation id, unless its type has a reserved xid.
    pub fn encode(&self, xid: i32) -> Vec<u8> {
        let mut to = Vec::new();
        let mut header = |xid, kind| {
            to.i32(xid);
            to.i32(kind);
        };
        match self {
            Self::Exists { path, watch } => {
                header(xid, EXISTS);
                to.buffer(path.as_bytes());
                to.bool(*watch);
            }
            Self::GetData { path, watch } => {
                header(xid, GET_DATA);
                to.buffer(path.as_bytes());
                to.bool(*watch);
            }
            Self::GetChildren { path, watch } => {
                header(xid, GET_CHILDREN);
                to.buffer(path.as_bytes());
                to.bool(*watch);
            }
            Self::Sync { path } => {
                header(xid, SYNC);
                to.buffer(path.as_bytes());
            }
            Self::Write(operation) => {
                header(xid, operation.opcode());
                operation.encode(&mut to);
            }
            Self::Multi(operations) => {
                header(xid, MULTI);
                for operation in operations {
                    write_multi_header(&mut to, operation.opcode(), false, -1);
                    operation.encode(&mut to);
                }
                write_multi_header(&mut to, ERROR, true, -1);
            }
            Self::MultiRead(paths) => {
                header(xid, MULTI_READ);
                for path in paths {
                    write_multi_header(&mut to, GET_DATA, false, -1);
                    to.buffer(path.as_bytes());
                    to.bool(false);
                }
                write_multi_header(&mut to, ERROR, true, -1);
            }
            Self::SetWatches { seen_zxid, data, exist, child } => {
                header(SET_WATCHES, WATCHES_SET);
                to.i64(*seen_zxid);
                [data, exist, child].into_iter().for_each(|paths| to.strings(paths));
            }
            Self::RemoveWatches { path, kind } => {
                header(xid, REMOVE_WATCHES);
                to.buffer(path.as_bytes());
                to.i32(*kind as i32);
            }
            Self::Ping => header(PING, PINGED),
            Self::CloseSession => header(xid, CLOSE_SESSION),
        }
        to
    }

    /// Decodes a request and its xid.
    ///
    /// Panics on request types that Janus does not send. Add them here when it starts to.
    pub fn decode(packet: &[u8]) -> Result<(i32, Self)> {
        let mut from = Reader(packet);
        let (xid, kind) = (from.i32()?, from.i32()?);
        let request = match kind {
            EXISTS => Self::Exists { path: from.string()?, watch: from.bool()? },
            GET_DATA => Self::GetData { path: from.string()?, watch: from.bool()? },
            GET_CHILDREN => Self::GetChildren { path: from.string()?, watch: from.bool()? },
            SYNC => Self::Sync { path: from.string()? },
            CREATE2 | DELETE | SET_DATA => Self::Write(Operation::decode(kind, &mut from)?),
            MULTI => Self::Multi(read_multi_operations(&mut from, Operation::decode)?),
            MULTI_READ => Self::MultiRead(read_multi_operations(&mut from, |kind, from| {
                assert!(kind == GET_DATA, "ensemble: no part {kind} of a request that reads");
                let path = from.string()?;
                from.bool().map(|_| path)
            })?),
            WATCHES_SET => Self::SetWatches {
                seen_zxid: from.i64()?,
                data: from.list(Reader::string)?,
                exist: from.list(Reader::string)?,
                child: from.list(Reader::string)?,
            },
            REMOVE_WATCHES => {
                let path = from.string()?;
                let kind = match from.i32()? {
                    1 => WatchKind::Child,
                    2 => WatchKind::Data,
                    3 => WatchKind::Any,
                    other => panic!("ensemble: no watches of kind {other}"),
                };
                Self::RemoveWatches { path, kind }
            }
            PINGED => Self::Ping,
            CLOSE_SESSION => Self::CloseSession,
            other => panic!("ensemble: requests of kind {other} are not known here"),
        };
        Ok((xid, request))
    }
}

fn write_multi_header(to: &mut Vec<u8>, kind: i32, is_end: bool, error: i32) {
    to.i32(kind);
    to.bool(is_end);
    to.i32(error);
}

fn read_multi_operations<T>(
    from: &mut Reader<'_>,
    mut item: impl FnMut(i32, &mut Reader<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut items = Vec::new();
    loop {
        let (kind, is_end, _) = (from.i32()?, from.bool()?, from.i32()?);
        if is_end {
            return Ok(items);
        }
        items.push(item(kind, from)?);
    }
}

impl Operation {
    fn opcode(&self) -> i32 {
        match self {
            Self::Create { .. } => CREATE2,
            Self::Delete { .. } => DELETE,
            Self::Set { .. } => SET_DATA,
            Self::Check { .. } => CHECK,
        }
    }

    fn encode(&self, to: &mut Vec<u8>) {
        match self {
            Self::Create { path, data, ephemeral } => {
                to.buffer(path.as_bytes());
                to.buffer(data);
                let (rights, scheme, id) = ANYONE;
                to.i32(1);
                to.i32(rights);
                to.buffer(scheme.as_bytes());
                to.buffer(id.as_bytes());
                to.i32((*ephemeral).into());
            }
            Self::Set { path, data, version } => {
                to.buffer(path.as_bytes());
                to.buffer(data);
                to.i32(*version);
            }
            Self::Delete { path, version } | Self::Check { path, version } => {
                to.buffer(path.as_bytes());
                to.i32(*version);
            }
        }
    }

    fn decode(kind: i32, from: &mut Reader<'_>) -> Result<Self> {
        let path = from.string()?;
        Ok(match kind {
            CREATE2 => {
                let data = from.buffer()?;
                let access = from.list(|it| Ok((it.i32()?, it.string()?, it.string()?)))?;
                let anyone = access.iter().map(|(rights, scheme, id)| (*rights, &**scheme, &**id));
                assert!(anyone.eq([ANYONE]), "ensemble: no access lists, such as {access:?}");
                let flags = from.i32()?;
                assert!((0..=1).contains(&flags), "ensemble: no znodes of kind {flags}");
                Self::Create { path, data, ephemeral: flags == 1 }
            }
            SET_DATA => Self::Set { path, data: from.buffer()?, version: from.i32()? },
            DELETE => Self::Delete { path, version: from.i32()? },
            CHECK => Self::Check { path, version: from.i32()? },
            other => panic!("ensemble: no part {other} of a transaction"),
        })
    }
}

impl Stat {
    fn encode(&self, to: &mut Vec<u8>) {
        [self.czxid, self.mzxid, self.ctime, self.mtime].into_iter().for_each(|it| to.i64(it));
        [self.version, self.cversion, self.aversion].into_iter().for_each(|it| to.i32(it));
        to.i64(self.owner);
        [self.data_length, self.children].into_iter().for_each(|it| to.i32(it));
        to.i64(self.pzxid);
    }

    fn decode(from: &mut Reader<'_>) -> Result<Self> {
        Ok(Self {
            czxid: from.i64()?,
            mzxid: from.i64()?,
            ctime: from.i64()?,
            mtime: from.i64()?,
            version: from.i32()?,
            cversion: from.i32()?,
            aversion: from.i32()?,
            owner: from.i64()?,
            data_length: from.i32()?,
            children: from.i32()?,
            pzxid: from.i64()?,
        })
    }
}

impl Response {
    fn encode(&self, to: &mut Vec<u8>) {
        match self {
            Self::Done | Self::Holds => {}
            Self::Stat(stat) => stat.encode(to),
            Self::Data(data, stat) => {
                to.buffer(data);
                stat.encode(to);
            }
            Self::Children(names) => to.strings(names),
            Self::Path(path) => to.buffer(path.as_bytes()),
            Self::Created(path, stat) => {
                to.buffer(path.as_bytes());
                stat.encode(to);
            }
            Self::Many(responses) => {
                for response in responses {
                    match response {
                        // Omit the created znode's stat, as ZooKeeper 3.8 does (ZOOKEEPER-4026).
                        Ok(Self::Created(path, _)) => {
                            write_multi_header(to, CREATE, false, 0);
                            to.buffer(path.as_bytes());
                        }
                        Ok(response) => {
                            write_multi_header(to, response.multi_result_opcode(), false, 0);
                            response.encode(to);
                        }
                        Err(code) => {
                            write_multi_header(to, ERROR, false, *code as i32);
                            to.i32(*code as i32);
                        }
                    }
                }
                write_multi_header(to, ERROR, true, -1);
            }
        }
    }

    fn multi_result_opcode(&self) -> i32 {
        match self {
            Self::Stat(_) => SET_DATA,
            Self::Data(..) => GET_DATA,
            Self::Holds => CHECK,
            _ => DELETE,
        }
    }

    /// Decodes the response to `request` into text, for comparison.
    pub fn decode_to_text(request: &Request, body: &[u8]) -> Result<String> {
        let mut from = Reader(body);
        let response = match request {
            Request::Exists { .. } | Request::Write(Operation::Set { .. }) => {
                format!("{:?}", Stat::decode(&mut from)?)
            }
            Request::GetData { .. } => {
                format!("{:?} {:?}", from.buffer()?, Stat::decode(&mut from)?)
            }
            Request::GetChildren { .. } => {
                let mut names = from.list(Reader::string)?;
                names.sort();
                format!("{names:?}")
            }
            Request::Sync { .. } => from.string()?,
            Request::Write(Operation::Create { .. }) => {
                format!("{} {:?}", from.string()?, Stat::decode(&mut from)?)
            }
            Request::Multi(_) | Request::MultiRead(_) => {
                read_multi_operations(&mut from, |kind, from| {
                    Ok(match kind {
                        ERROR => format!("error {}", from.i32()?),
                        GET_DATA => format!("{:?} {:?}", from.buffer()?, Stat::decode(from)?),
                        SET_DATA => format!("{:?}", Stat::decode(from)?),
                        CREATE => format!("created {}", from.string()?),
                        CREATE2 => format!("created {} {:?}", from.string()?, Stat::decode(from)?),
                        CHECK => "holds".into(),
                        DELETE => "deleted".into(),
                        other => format!("part {other}"),
                    })
                })?
                .join(", ")
            }
            _ => String::new(),
        };
        if from.0.is_empty() { Ok(response) } else { Err(MalformedPacket) }
    }
}

/// Encodes the response to request `xid` as a packet.
pub fn encode_reply(
    xid: i32,
    zxid: i64,
    response: std::result::Result<&Response, ErrorCode>,
) -> Vec<u8> {
    let mut to = Vec::new();
    to.i32(xid);
    to.i64(zxid);
    to.i32(response.as_ref().map_or_else(|code| *code as i32, |_| 0));
    if let Ok(response) = response {
        response.encode(&mut to);
    }
    to
}

impl WatchEvent {
    pub fn encode(&self) -> Vec<u8> {
        const CONNECTED: i32 = 3;
        let mut to = Vec::new();
        to.i32(EVENT);
        to.i64(-1);
        to.i32(0);
        to.i32(self.kind as i32);
        to.i32(CONNECTED);
        to.buffer(self.path.as_bytes());
        to
    }
}

impl<'a> ServerPacket<'a> {
    pub fn decode(packet: &'a [u8]) -> Result<Self> {
        let mut from = Reader(packet);
        let (xid, zxid, error) = (from.i32()?, from.i64()?, from.i32()?);
        if xid != EVENT {
            return Ok(Self::Reply { xid, zxid, error, body: from.0 });
        }
        let kind = match from.i32()? {
            1 => EventKind::Created,
            2 => EventKind::Deleted,
            3 => EventKind::DataChanged,
            4 => EventKind::ChildrenChanged,
            _ => return Err(MalformedPacket),
        };
        from.i32()?;
        Ok(Self::Event(WatchEvent { kind, path: from.string()? }))
    }
}
