//! The znode tree and its atomic transactions.

use std::collections::BTreeMap;

use crate::protocol::{ErrorCode, EventKind, Operation, Response, Stat, WatchEvent};

/// Identifies a znode by its parent's path and its own name.
type ZnodeKey = (String, String);

#[derive(Clone, Debug, Default)]
struct Znode {
    data: Vec<u8>,
    /// The znode's `Stat`, except for the fields derived from its data.
    stat: Stat,
}

impl Znode {
    fn stat(&self) -> Stat {
        Stat { data_length: self.data.len() as i32, ..self.stat }
    }
}

/// The transaction metadata, such as the zxid, that is recorded in each changed znode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TxnHeader {
    pub(crate) zxid: i64,
    pub(crate) time_ms: i64,
    /// The session that owns any ephemeral znodes that the transaction creates.
    pub(crate) session: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Tree {
    znodes: BTreeMap<ZnodeKey, Znode>,
}

/// A transaction in progress, with the previous state of each znode for a rollback.
struct Transaction<'a> {
    tree: &'a mut Tree,
    before: Vec<(ZnodeKey, Option<Znode>)>,
    events: Vec<WatchEvent>,
}

impl Default for Tree {
    fn default() -> Self {
        Self { znodes: [(split_parent_and_name("/"), Znode::default())].into() }
    }
}

fn split_parent_and_name(path: &str) -> ZnodeKey {
    match path.rsplit_once('/') {
        Some(("", "")) | None => (String::new(), String::new()),
        Some(("", name)) => ("/".into(), name.into()),
        Some((parent, name)) => (parent.into(), name.into()),
    }
}

impl Tree {
    pub(crate) fn get(&self, path: &str) -> Result<(&[u8], Stat), ErrorCode> {
        let znode = self.znodes.get(&split_parent_and_name(path)).ok_or(ErrorCode::NoNode)?;
        Ok((&znode.data, znode.stat()))
    }

    pub(crate) fn children(&self, path: &str) -> Result<Vec<String>, ErrorCode> {
        self.get(path)?;
        let all = self.znodes.range((path.to_owned(), String::new())..);
        let below = all.take_while(|((parent, _), _)| parent == path);
        Ok(below.map(|((_, name), _)| name.clone()).collect())
    }

    /// The paths of a session's ephemeral znodes, in order.
    pub(crate) fn ephemerals_of(&self, session: i64) -> Vec<String> {
        let owned = self.znodes.iter().filter(|(_, znode)| znode.stat.owner == session);
        let path = |(parent, name): &ZnodeKey| format!("{}/{name}", parent.trim_end_matches('/'));
        owned.map(|(key, _)| path(key)).collect()
    }

    /// Applies the operations atomically. On failure, returns the failed operation's index and
    /// error.
    pub(crate) fn apply(
        &mut self,
        stamp: TxnHeader,
        operations: &[Operation],
    ) -> Result<(Vec<Response>, Vec<WatchEvent>), (usize, ErrorCode)> {
        let mut changes = Transaction { tree: self, before: Vec::new(), events: Vec::new() };
        let mut responses = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            match changes.apply(stamp, operation) {
                Ok(response) => responses.push(response),
                Err(code) => {
                    changes.undo();
                    return Err((index, code));
                }
            }
        }
        Ok((responses, changes.events))
    }
}

impl Transaction<'_> {
    fn undo(self) {
        for (key, znode) in self.before.into_iter().rev() {
            match znode {
                Some(znode) => drop(self.tree.znodes.insert(key, znode)),
                None => drop(self.tree.znodes.remove(&key)),
            }
        }
    }

    /// Checks a znode's version, saves it for a rollback, and returns it for modification.
    fn check_version_and_get_mut(
        &mut self,
        path: &str,
        version: i32,
    ) -> Result<&mut Znode, ErrorCode> {
        let key = split_parent_and_name(path);
        let znode = self.tree.znodes.get_mut(&key).ok_or(ErrorCode::NoNode)?;
        if version != -1 && version != znode.stat.version {
            return Err(ErrorCode::BadVersion);
        }
        self.before.push((key, Some(znode.clone())));
        Ok(znode)
    }

    /// Updates the parent's stat and fires its child watches after `path` is created or deleted.
    fn update_parent(&mut self, path: &str, zxid: i64, more: i32) -> Result<(), ErrorCode> {
        let (parent, _) = split_parent_and_name(path);
        let znode = self.check_version_and_get_mut(&parent, -1)?;
        znode.stat.children += more;
        znode.stat.cversion += 1;
        znode.stat.pzxid = zxid;
        self.push_event(EventKind::ChildrenChanged, &parent);
        Ok(())
    }

    fn push_event(&mut self, kind: EventKind, path: &str) {
        self.events.push(WatchEvent { kind, path: path.into() });
    }

    fn apply(&mut self, stamp: TxnHeader, operation: &Operation) -> Result<Response, ErrorCode> {
        let TxnHeader { zxid, time_ms, session } = stamp;
        match operation {
            Operation::Create { path, data, ephemeral } => {
                let key = split_parent_and_name(path);
                let parent = self
                    .tree
                    .znodes
                    .get(&split_parent_and_name(&key.0))
                    .ok_or(ErrorCode::NoNode)?;
                if self.tree.znodes.contains_key(&key) {
                    return Err(ErrorCode::NodeExists);
                }
                if parent.stat.owner != 0 {
                    return Err(ErrorCode::NoChildrenForEphemerals);
                }
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time_ms,
                    mtime: time_ms,
                    owner: if *ephemeral { session } else { 0 },
                    ..Stat::default()
                };
                let znode = Znode { data: data.clone(), stat };
                let stat = znode.stat();
                self.tree.znodes.insert(key.clone(), znode);
                self.before.push((key, None));
                self.push_event(EventKind::Created, path);
                self.update_parent(path, zxid, 1)?;
                Ok(Response::Created(path.clone(), stat))
            }
            Operation::Delete { path, version } => {
                if self.check_version_and_get_mut(path, *version)?.stat.children > 0 {
                    return Err(ErrorCode::NotEmpty);
                }
                self.tree.znodes.remove(&split_parent_and_name(path));
                self.push_event(EventKind::Deleted, path);
                self.update_parent(path, zxid, -1)?;
                Ok(Response::Done)
            }
            Operation::Set { path, data, version } => {
                let znode = self.check_version_and_get_mut(path, *version)?;
                znode.data.clone_from(data);
                (znode.stat.mzxid, znode.stat.mtime) = (zxid, time_ms);
                znode.stat.version += 1;
                let stat = znode.stat();
                self.push_event(EventKind::DataChanged, path);
                Ok(Response::Stat(stat))
            }
            Operation::Check { path, version } => {
                self.check_version_and_get_mut(path, *version)?;
                Ok(Response::Holds)
            }
        }
    }
}
