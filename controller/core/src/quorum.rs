//! The interface between the controller and a coordination mode: the metadata store, its elections
//! and its membership.
//!
//! This library knows nothing else about raft or ZooKeeper. The program `janus-controller`
//! implements the interface for both, and tests implement it for an in-memory store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tonic::Status;
use tonic::service::Routes;
use uuid::Uuid;

use grpc::{QuorumMember, ZnodeLease};
use metadata::can_stop::VoterSync;
use metadata::identity::StoreConflict;
use metadata::target::TargetError;
use metadata::{
    BrokerId, ClusterImage, CommitError, ControllerId, MetadataStore, Mode, ModeRecord, Offset,
    Position,
};

/// Why an operation on a metadata store or its quorum failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// A retry may succeed. The outcome of a write is unknown.
    #[error("{0}")]
    Unavailable(String),
    /// Nothing was changed, and a retry fails until an operator acts.
    #[error("{0}")]
    Rejected(String),
}

impl StoreError {
    pub fn unavailable(reason: impl ToString) -> Self {
        Self::Unavailable(reason.to_string())
    }

    pub fn rejected(reason: impl ToString) -> Self {
        Self::Rejected(reason.to_string())
    }
}

impl From<CommitError> for StoreError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Refused(_) => Self::rejected(error),
            _ => Self::unavailable(error),
        }
    }
}

impl From<TargetError> for StoreError {
    fn from(error: TargetError) -> Self {
        Self::rejected(error)
    }
}

/// Maps both errors to the same gRPC code, never UNAVAILABLE: clients resend on that code, and
/// voter changes are not idempotent.
impl From<StoreError> for Status {
    fn from(error: StoreError) -> Self {
        Self::failed_precondition(error.to_string())
    }
}

/// One controller's view of the group that elects the active controller and stores the metadata.
#[async_trait]
pub trait CoordinationBackend: Send + Sync + 'static {
    /// The store that holds the metadata and reports the elected leader.
    fn store(&self) -> Arc<dyn MetadataStore>;

    /// Reads the metadata that this controller currently sees in the store, even without a leader.
    async fn read_metadata(&self) -> Result<(Position, ClusterImage), StoreError> {
        let store = self.store();
        let epoch = store.leadership().borrow().epoch;
        let (offset, image) = store.load().await?;
        Ok((Position { epoch, offset }, image))
    }

    fn state(&self) -> QuorumState;

    /// Returns the conflict if this controller's raft log is known to have diverged from the
    /// leader's log, which prevents it from replicating.
    fn log_divergence(&self) -> Option<StoreConflict> {
        None
    }

    /// Whether the leader that the store reports has long been silent. A raft follower keeps its last
    /// leader for as long as no election can succeed.
    fn is_leader_silent(&self) -> bool {
        false
    }

    /// Transfers leadership to `to`, or to the best candidate if it is `None`. Returns once the
    /// transfer has started.
    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError>;

    /// Changes the voter set, and returns once the change is committed.
    async fn change_voters(&self, change: QuorumChange) -> Result<(), StoreError>;

    /// The latest mode record that this controller has seen. It names the store that holds the
    /// metadata, and the target of any mode switch.
    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        watch::channel(None).1
    }

    /// The brokers that hold a lease (a znode) in this store, or `None` if it has no broker leases.
    fn subscribe_leased_brokers(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        None
    }

    /// The ephemeral znodes that brokers must hold.
    fn broker_lease_znodes(&self) -> Vec<ZnodeLease> {
        Vec::new()
    }

    /// Returns the gRPC services that this coordination mode needs for calls between controllers.
    fn routes(&self) -> Routes {
        Routes::default()
    }

    /// Closes the store, once nothing uses it any more.
    async fn close(&self) {}
}

/// The members of the quorum and their replication progress.
#[derive(Clone, Debug, Default)]
pub struct QuorumState {
    /// The coordination mode (raft or ZooKeeper), or `None` for the in-memory store of tests.
    pub mode: Option<Mode>,
    pub committed_offset: Offset,
    pub members: Vec<QuorumMember>,
    pub zookeeper_connect: String,
    /// The members whose round trip is too long for the election timeout, with that round trip.
    pub too_distant: Vec<(ControllerId, Duration)>,
}

impl QuorumState {
    /// The `host:port` of a controller, if it is known.
    pub fn endpoint(&self, id: ControllerId) -> Option<&str> {
        let member = self.members.iter().find(|member| member.id == id)?;
        Some(member.endpoint.as_str()).filter(|endpoint| !endpoint.is_empty())
    }
}

/// The state of each voter among the `members` that the active controller reports.
pub(crate) fn voter_sync(members: &[QuorumMember]) -> Vec<(ControllerId, VoterSync)> {
    let timestamps =
        members.iter().map(|it| (it.last_fetch_timestamp_ms, it.last_caught_up_timestamp_ms));
    let all = members.iter().zip(VoterSync::of_voters(timestamps));
    all.filter(|(member, _)| member.voter).map(|(member, sync)| (member.id, sync)).collect()
}

/// A change to the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumChange {
    /// Adds the controller at `endpoint`, once it has caught up.
    Add { id: ControllerId, endpoint: String },
    /// Removes the controller with this id and directory id.
    Remove { id: ControllerId, directory_id: Uuid },
}
