//! The types that openraft is instantiated with, and the version prefix of stored values.
//!
//! Everything that is stored or sent starts with a format version, so that a newer format is
//! rejected with a clear error instead of being misread.

use std::fmt;
use std::io;

use bytes::Bytes;
use metadata::codec::{self, DecodeError};
use metadata::{ControllerEpoch, ControllerId};
use openraft::impls::leader_id_std;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use util::errors::root_cause;
use uuid::Uuid;

/// Version of everything that this crate keeps on disk or sends to a peer.
///
/// Peers reject frames of any other version, so a new one may be written only after a new
/// `janus.version` has been finalized. The records inside have their own version.
pub(crate) const FORMAT: u32 = 1;

openraft::declare_raft_types!(
    /// The types that openraft is instantiated with. `leader_id_std` allows only one leader per
    /// term, which is required because the term identifies the active controller in the controller
    /// epoch.
    pub(crate) TypeConfig:
        D = Batch,
        R = ApplyResult,
        NodeId = NodeKey,
        Node = Member,
        LeaderId = leader_id_std::LeaderId<u64, NodeKey>,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, crate::machine::StateMachine>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The last log entry that the leader knows `member` to have stored. `None` on a follower.
pub(crate) fn matched_log_id(metrics: &Metrics, member: &NodeKey) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(member)?
}

/// A controller's identity in raft: its node id and its directory id, as in KIP-853.
///
/// A wiped controller is a different node to raft. It cannot vote until it is added, and its
/// messages cannot be mistaken for votes or acknowledgements of the previous node with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct NodeKey {
    pub id: ControllerId,
    pub directory_id: Uuid,
}

impl fmt::Display for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.directory_id)
    }
}

/// The data that the membership stores for a controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The `host:port` of the controller's gRPC services.
    pub endpoint: String,
}

/// One raft entry: an atomic batch of records, computed in one controller epoch.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub epoch: ControllerEpoch,
    /// The metadata records, as encoded by the crate `metadata`.
    #[serde(with = "blob")]
    pub records: Bytes,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes under {}", self.records.len(), self.epoch)
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying a raft log entry to the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyResult {
    Done,
    /// The batch is from a stale epoch, and changed nothing. Carries the newest epoch.
    Fenced(ControllerEpoch),
}

impl fmt::Display for ApplyResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// An error from decoding stored or received bytes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("{what} has format {found}, but this version supports up to {known}")]
    Newer { what: String, found: u32, known: u32 },
    #[error("{what} cannot be decoded: {reason}")]
    Corrupt { what: String, reason: String },
}

impl FormatError {
    /// Converts an error from decoding metadata records. `what` names the data in the error
    /// message.
    pub(crate) fn from_decode_error(what: String, error: DecodeError) -> Self {
        match error {
            DecodeError::NewerFormat { found } => {
                Self::Newer { what, found: found.into(), known: codec::FORMAT_VERSION.into() }
            }
            error @ DecodeError::Malformed { .. } => {
                Self::Corrupt { what, reason: error.to_string() }
            }
        }
    }
}

impl From<FormatError> for io::Error {
    fn from(error: FormatError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Encodes a value, prefixed with the format version.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![FORMAT as u8];
    postcard::to_extend(value, &mut bytes).expect("a Vec takes everything");
    bytes
}

/// Decodes a value that [`encode`] wrote. `what` describes the bytes in error messages.
pub(crate) fn decode<T: DeserializeOwned>(
    what: impl FnOnce() -> String,
    bytes: &[u8],
) -> Result<T, FormatError> {
    match bytes.split_first() {
        Some((&format, value)) if u32::from(format) == FORMAT => postcard::from_bytes(value)
            .map_err(|error| FormatError::Corrupt { what: what(), reason: root_cause(&error) }),
        Some((&format, _)) if u32::from(format) > FORMAT => {
            Err(FormatError::Newer { what: what(), found: format.into(), known: FORMAT })
        }
        _ => Err(FormatError::Corrupt { what: what(), reason: "no format version".into() }),
    }
}

/// Serializes `Bytes` as one byte string. By default, serde would visit each byte separately.
mod blob {
    use std::fmt;

    use bytes::Bytes;
    use serde::de::{Deserializer, Error, Visitor};
    use serde::ser::Serializer;

    pub(super) fn serialize<S: Serializer>(
        bytes: &Bytes,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Bytes, D::Error> {
        struct BytesVisitor;

        impl Visitor<'_> for BytesVisitor {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_from_slice(bytes))
            }

            fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
                Ok(bytes.into())
            }
        }

        deserializer.deserialize_byte_buf(BytesVisitor)
    }
}
