//! What a controller wrote to its metadata store, or saw there. The JSON form is a public interface:
//! add names and fields, but change none.
//!
//! No event has a config value, a credential or an ACL.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// An event of one metadata store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum StoreEvent {
    /// A voter saved its vote. `is_leader_known` says that `candidate` has won the term.
    RaftVote { generation: u32, term: u64, candidate: i32, is_leader_known: bool },
    /// A voter appended an entry to its raft log.
    RaftAppended { generation: u32, index: u64, term: u64, content: EntryContent },
    /// A voter removed its entries from `index` on, because the leader has others.
    RaftTruncated { generation: u32, index: u64 },
    /// A voter learned that the entries up to `index` are committed.
    RaftCommitted { generation: u32, index: u64 },
    /// ZooKeeper applied a transaction of this controller, which set `/janus/offset` to `offset` and
    /// to `offset_version`. `omitted` counts the changed znodes that are not listed.
    ZnodesWritten {
        generation: u32,
        offset: u64,
        offset_version: i32,
        changes: Vec<ZnodeChange>,
        omitted: usize,
    },
    /// The znodes of the election and of the servers' sessions, read after one of them changed.
    ZnodesRead { generation: u32, znodes: Vec<Znode>, omitted: usize },
    /// The target of a mode switch has the source's metadata up to `source_offset`.
    Copied { generation: u32, source_offset: u64, records: u64 },
    /// The events from this time until the next event were discarded.
    Discarded,
    /// An event type that this release does not know, recorded by a newer server.
    #[serde(other)]
    Unknown,
}

/// What a raft entry holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum EntryContent {
    /// A leader appends an empty entry to commit those of earlier terms.
    Empty,
    Voters,
    /// `kinds` counts the records of each kind, such as `partition`. It is empty for a large entry.
    Records {
        bytes: usize,
        kinds: Vec<(String, usize)>,
    },
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ZnodeOperation {
    Create,
    Set,
    Delete,
}

/// One operation of a ZooKeeper transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZnodeChange {
    pub operation: ZnodeOperation,
    /// A name that the reader may not see is replaced by `*`.
    pub path: String,
    /// The topic that `path` names.
    pub topic: Option<Arc<str>>,
    /// The version after the change. `None` after a deletion, or if the response was lost.
    pub version: Option<i32>,
    /// The previous value of a broker, of a partition's state and of the mode. That of a partition
    /// lacks `controller_epoch`, which the controller does not keep.
    pub before: Option<String>,
    /// `None` if the value is large or may be confidential.
    pub after: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Znode {
    pub path: String,
    pub version: i32,
    /// The session that owns an ephemeral znode, in hexadecimal as ZooKeeper prints it.
    pub session: Option<String>,
    pub value: Option<String>,
}

impl StoreEvent {
    /// The sequence number of the store, which increases with every mode switch.
    pub fn generation(&self) -> Option<u32> {
        match *self {
            Self::RaftVote { generation, .. }
            | Self::RaftAppended { generation, .. }
            | Self::RaftTruncated { generation, .. }
            | Self::RaftCommitted { generation, .. }
            | Self::ZnodesWritten { generation, .. }
            | Self::ZnodesRead { generation, .. }
            | Self::Copied { generation, .. } => Some(generation),
            Self::Discarded | Self::Unknown => None,
        }
    }

    /// Whether the event describes a state that lasts until the next event of its type.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::RaftVote { .. } | Self::ZnodesRead { .. })
    }

    /// Removes the names and the values of the topics that `is_visible` rejects.
    pub fn hide_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        let Self::ZnodesWritten { changes, .. } = self else { return };
        for change in changes {
            if change.topic.take_if(|it| !is_visible(it)).is_some() {
                // A topic's name is the third part of a path, as in `/config/topics/orders`.
                let parts = change.path.split('/').enumerate();
                let parts = Vec::from_iter(parts.map(|(at, it)| if at == 3 { "*" } else { it }));
                (change.path, change.before, change.after) = (parts.join("/"), None, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_topic_leaves_neither_its_name_nor_its_values() {
        let change = |topic: &str| ZnodeChange {
            operation: ZnodeOperation::Set,
            path: format!("/brokers/topics/{topic}/partitions/0/state"),
            topic: Some(topic.into()),
            version: Some(1),
            before: Some(format!("old {topic}")),
            after: Some(format!("new {topic}")),
        };
        let mut event = StoreEvent::ZnodesWritten {
            generation: 1,
            offset: 2,
            offset_version: 2,
            changes: vec![change("orders"), change("salaries")],
            omitted: 0,
        };
        event.hide_topics(|it| it == "orders");
        let json = serde_json::to_string(&event).unwrap();
        assert!(json.contains("new orders") && json.contains("/topics/*/partitions/0"), "{json}");
        assert!(!json.contains("salaries"), "{json}");
    }
}
