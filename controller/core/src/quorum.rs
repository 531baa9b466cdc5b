//! What a mode brings to the controller: a store that elects, and what belongs to it beyond storing.
//!
//! This is all that the library knows of raft and ZooKeeper. The program `janus-controller` implements
//! it for both, tests for a store in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tonic::Status;
use tonic::service::Routes;
use uuid::Uuid;

use grpc::{QuorumMember, ZnodeLease};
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

/// Both kinds share one code: clients resend on UNAVAILABLE, and voter changes are not idempotent.
impl From<StoreError> for Status {
    fn from(error: StoreError) -> Self {
        Self::failed_precondition(error.to_string())
    }
}

/// The controllers that agree on who is active and on the metadata, as one of them sees it.
#[async_trait]
pub trait Quorum: Send + Sync + 'static {
    /// Where the metadata is, and who is elected.
    fn store(&self) -> Arc<dyn MetadataStore>;

    /// The metadata as this controller finds it in the store now, whether or not anybody leads.
    async fn read(&self) -> Result<(Position, ClusterImage), StoreError> {
        let store = self.store();
        let epoch = store.leadership().borrow().epoch;
        let (offset, image) = store.load().await?;
        Ok((Position { epoch, offset }, image))
    }

    fn state(&self) -> QuorumState;

    /// Hands leadership to this controller; `None`: to whichever is best. Returns once that has
    /// begun. An error says why it cannot be.
    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError>;

    /// Changes who votes and returns when that is committed. An error says why it cannot be.
    async fn change(&self, change: QuorumChange) -> Result<(), StoreError>;

    /// The record that says which store serves, as far as this controller has seen it.
    fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        watch::channel(None).1
    }

    /// The brokers that something beside heartbeats proves to be alive, where there is such a thing.
    fn witnessed(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        None
    }

    /// Where brokers hold an ephemeral znode.
    fn znodes(&self) -> Vec<ZnodeLease> {
        Vec::new()
    }

    /// Services between controllers.
    fn routes(&self) -> Routes {
        Routes::default()
    }

    /// Closes the store, once nothing uses it any more.
    async fn close(&self) {}
}

/// Who belongs to the quorum, and how far each is.
#[derive(Clone, Debug, Default)]
pub struct QuorumState {
    /// `None`: a store in memory, in tests.
    pub mode: Option<Mode>,
    pub committed_offset: Offset,
    pub members: Vec<QuorumMember>,
    pub zookeeper_connect: String,
}

impl QuorumState {
    /// host:port of a controller, as far as it is known.
    pub fn endpoint(&self, id: ControllerId) -> Option<&str> {
        let member = self.members.iter().find(|member| member.id == id)?;
        Some(member.endpoint.as_str()).filter(|endpoint| !endpoint.is_empty())
    }
}

/// Who votes from now on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumChange {
    /// The controller that answers at `endpoint`, once it has caught up.
    Add { id: ControllerId, endpoint: String },
    /// Not the controller with this disk.
    Remove { id: ControllerId, directory_id: Uuid },
}
