//! A member of a classic group: its JoinGroup data, and the responses that it awaits.

use bytes::Bytes;

use crate::request::Protocol;
use crate::{Name, ReplyToken};

/// A member of a classic group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub(crate) id: Name,
    pub(crate) group_instance_id: Option<Name>,
    pub(crate) client_id: Name,
    pub(crate) client_host: Name,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// True until the member receives its first successful JoinGroup response. A new member cannot
    /// send heartbeats yet, and is removed if its JoinGroup waits too long.
    pub(crate) is_new: bool,
    /// The JoinGroup request that waits for the rebalance.
    pub(crate) join: Option<ReplyToken>,
    /// The SyncGroup request that waits for the assignment.
    pub(crate) sync: Option<ReplyToken>,
}

impl Member {
    /// Whether this is a static member, which keeps its membership across restarts (KIP-345).
    pub(crate) fn is_static(&self) -> bool {
        self.group_instance_id.is_some()
    }

    /// Whether the member awaits a JoinGroup or SyncGroup response, which keeps its session from
    /// expiring. Always false for a new member.
    pub(crate) fn is_kept_alive_by_request(&self) -> bool {
        !self.is_new && (self.join.is_some() || self.sync.is_some())
    }

    /// The member's metadata for a protocol; empty if it does not support the protocol.
    pub(crate) fn metadata(&self, protocol_name: &str) -> Bytes {
        let protocol = self.protocols.iter().find(|protocol| &*protocol.name == protocol_name);
        protocol.map(|protocol| protocol.metadata.clone()).unwrap_or_default()
    }
}
