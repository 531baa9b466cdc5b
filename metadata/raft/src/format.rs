//! The layout of what raft stores, and its conversion to and from openraft's types.
//!
//! postcard encodes fields and variants by position, so their order here is the format. The file
//! `tests/golden/format-1` pins it, together with the types of `messages`.
//!
//! openraft is built without serde, so updating it cannot change a format. A new field or variant
//! needs a feature level.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::impls::leader_id_std::LeaderId;
use serde::{Deserialize, Serialize};

use crate::types::{self, Batch, Member, NodeKey};

#[cfg(test)]
mod tests;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    index: u64,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        Self::new_term_index(id.term, id.index)
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    #[serde(with = "always_some")]
    voted_for: NodeKey,
    /// Whether a majority granted this vote, which makes `voted_for` the leader of the term.
    committed: bool,
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        let LeaderId { term, voted_for } = vote.leader_id;
        Self { term, voted_for, committed: vote.committed }
    }
}

impl From<Vote> for types::Vote {
    fn from(Vote { term, voted_for, committed }: Vote) -> Self {
        Self { leader_id: LeaderId { term, voted_for }, committed }
    }
}

/// A membership that is encoded as [`MembershipFields`], and validated when it is decoded.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "MembershipFields", try_from = "MembershipFields")]
struct Membership(openraft::Membership<NodeKey, Member>);

#[derive(Serialize, Deserialize)]
struct MembershipFields {
    /// The old and the new voter set during a voter change, otherwise a single set.
    voters: Vec<BTreeSet<NodeKey>>,
    /// Voters and observers.
    members: BTreeMap<NodeKey, Member>,
}

impl From<Membership> for MembershipFields {
    fn from(Membership(membership): Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(key, member)| (*key, member.clone())).collect(),
        }
    }
}

impl TryFrom<MembershipFields> for Membership {
    type Error = String;

    fn try_from(fields: MembershipFields) -> Result<Self, String> {
        let membership = openraft::Membership::new(fields.voters, fields.members);
        membership.map(Self).map_err(|error| error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Batch(Batch),
    Membership(Membership),
}

impl From<types::Entry> for Entry {
    fn from(entry: types::Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(batch) => Payload::Batch(batch),
            EntryPayload::Membership(membership) => Payload::Membership(Membership(membership)),
        };
        Self { log_id: entry.log_id.into(), payload }
    }
}

impl From<Entry> for types::Entry {
    fn from(entry: Entry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Batch(batch) => EntryPayload::Normal(batch),
            Payload::Membership(Membership(membership)) => EntryPayload::Membership(membership),
        };
        Self { log_id: entry.log_id.into(), payload }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    last_log_id: Option<LogId>,
    membership_log_id: Option<LogId>,
    membership: Membership,
    /// Unused: always written as an empty string, and ignored when read.
    snapshot_id: String,
}

impl From<types::SnapshotMeta> for SnapshotMeta {
    fn from(meta: types::SnapshotMeta) -> Self {
        Self {
            last_log_id: meta.last_log_id.map(Into::into),
            membership_log_id: meta.last_membership.log_id().map(Into::into),
            membership: Membership(meta.last_membership.membership().clone()),
            snapshot_id: String::new(),
        }
    }
}

impl From<SnapshotMeta> for types::SnapshotMeta {
    fn from(meta: SnapshotMeta) -> Self {
        let membership_log_id = meta.membership_log_id.map(Into::into);
        Self {
            last_log_id: meta.last_log_id.map(Into::into),
            last_membership: types::Membership::new(membership_log_id, meta.membership.0),
        }
    }
}

/// Serializes a required field as `Some(value)`, because the stored format has an `Option` there.
mod always_some {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::types::NodeKey;

    pub(super) fn serialize<S: Serializer>(key: &NodeKey, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_some(key)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<NodeKey, D::Error> {
        Option::deserialize(input)?.ok_or_else(|| Error::custom("the vote has no candidate"))
    }
}
