//! The wire format of raft's requests and responses, and their conversion to and from openraft's
//! types.
//!
//! As in the `format` module, the order of fields and variants determines the encoding, and must
//! not change.

use openraft::raft::{self, AppendError, AppendResult, TransferLeaderError};
use serde::{Deserialize, Serialize};

use crate::format::{Entry, LogId, SnapshotMeta, Vote};
use crate::types::{NodeKey, TypeConfig};

/// The response to a Hello request, with which one controller asks another whether it already
/// belongs to a quorum.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HelloReply {
    /// Whether the controller has neither a log nor a vote, and so may take part in a bootstrap.
    pub pristine: bool,
    /// The quorum members that the controller knows, if any.
    pub members: Vec<NodeKey>,
}

/// AppendEntries. A heartbeat has no entries.
#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

impl From<raft::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: raft::AppendEntriesRequest<TypeConfig>) -> Self {
        let raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Self {
            vote: vote.into(),
            prev_log_id: prev_log_id.map(Into::into),
            entries: entries.into_iter().map(Into::into).collect(),
            leader_commit: leader_commit.map(Into::into),
        }
    }
}

impl From<AppendRequest> for raft::AppendEntriesRequest<TypeConfig> {
    fn from(request: AppendRequest) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Accepted(Option<LogId>),
    Conflict(LogId),
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(last) => Self::Accepted(last.map(Into::into)),
            // The wire format has no hint, so the leader finds the common entry by binary search.
            Err(AppendError::Conflict { log_id, hint: _ }) => Self::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendReply> for AppendResult<TypeConfig> {
    fn from(reply: AppendReply) -> Self {
        match reply {
            AppendReply::Accepted(last) => Ok(last.map(Into::into)),
            AppendReply::Conflict(log_id) => {
                Err(AppendError::Conflict { log_id: log_id.into(), hint: None })
            }
            AppendReply::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the preceding term asked the candidate to take over.
    leadership_transfer: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        let leadership_transfer = leadership_transfer_from.is_some();
        Self { vote: vote.into(), last_log_id: last_log_id.map(Into::into), leadership_transfer }
    }
}

impl VoteRequest {
    /// Returns the request, and whether it is part of a leadership transfer.
    pub(crate) fn into_openraft_request(self) -> (raft::VoteRequest<TypeConfig>, bool) {
        let request = raft::VoteRequest::new(self.vote.into(), self.last_log_id.map(Into::into));
        (request, self.leadership_transfer)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteReply {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteReply {
    fn from(response: raft::VoteResponse<TypeConfig>) -> Self {
        let raft::VoteResponse { vote, vote_granted, last_log_id } = response;
        Self { vote: vote.into(), vote_granted, last_log_id: last_log_id.map(Into::into) }
    }
}

impl From<VoteReply> for raft::VoteResponse<TypeConfig> {
    fn from(VoteReply { vote, vote_granted, last_log_id }: VoteReply) -> Self {
        Self { vote: vote.into(), vote_granted, last_log_id: last_log_id.map(Into::into) }
    }
}

/// Announces a leadership transfer. The leader sends it to every voter, naming its successor.
#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    from: Vote,
    to: NodeKey,
    last_log_id: Option<LogId>,
}

impl From<raft::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(Into::into),
        }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(request: TransferRequest) -> Self {
        Self::new(request.from.into(), request.to, request.last_log_id.map(Into::into))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferReply {
    Accepted,
    Rejected(TransferError),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferError {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<raft::TransferLeaderResponse<TypeConfig>> for TransferReply {
    fn from(response: raft::TransferLeaderResponse<TypeConfig>) -> Self {
        let Err(error) = response else { return Self::Accepted };
        Self::Rejected(match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferError::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                TransferError::LogNotFlushed { expected, actual }
            }
        })
    }
}

impl From<TransferReply> for raft::TransferLeaderResponse<TypeConfig> {
    fn from(reply: TransferReply) -> Self {
        let TransferReply::Rejected(error) = reply else { return Ok(()) };
        Err(match error {
            TransferError::VoteChanged { expected, actual } => {
                let (expected, actual) = (expected.into(), actual.into());
                TransferLeaderError::VoteChanged { expected, actual }
            }
            TransferError::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                TransferLeaderError::LogNotFlushed { expected, actual }
            }
        })
    }
}

/// First frame of a snapshot. The file follows in chunks.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotStart {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub length: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotReply {
    vote: Vote,
}

impl From<raft::SnapshotResponse<TypeConfig>> for SnapshotReply {
    fn from(raft::SnapshotResponse { vote }: raft::SnapshotResponse<TypeConfig>) -> Self {
        Self { vote: vote.into() }
    }
}

impl From<SnapshotReply> for raft::SnapshotResponse<TypeConfig> {
    fn from(reply: SnapshotReply) -> Self {
        Self { vote: reply.vote.into() }
    }
}
