//! The live switch of a running cluster from one metadata store to another.
//!
//! `metadata::switch` makes the decisions, and these modules carry them out:
//!
//! - `multiplexer` presents the serving store as one [`CoordinationBackend`], opens the target and closes the
//!   source.
//! - `copy` is the leader of the target: it follows the active controller as brokers do.
//! - `source_image` assembles the updates that the copy receives.
//! - `freeze` decides when the active controller pauses changes and commits the switch.
//! - `progress` holds the state that these modules share and report to operators.
//!
//! `service::mode` handles requests for a switch.
//!
//! `docs/internals/mode-switch.md` explains the protocol.

pub(crate) mod copy;
pub(crate) mod freeze;
pub(crate) mod multiplexer;
pub(crate) mod progress;
mod source_image;

use std::sync::Arc;

use async_trait::async_trait;
use metadata::switch::StoreHint;
use metadata::target::TargetContents;
use metadata::{ClusterImage, StoreLocation};
use tonic::service::Routes;

use grpc::ZnodeLease;

use crate::quorum::{CoordinationBackend, StoreError};

pub use multiplexer::StoreMultiplexer;
pub use progress::SwitchProgress;

/// Returns whether this controller is active, and the cluster is not switching its store.
pub type IsSettled = Box<dyn Fn() -> bool + Send + Sync>;
pub type CredentialCleaner = futures::future::BoxFuture<'static, ()>;

/// Opens metadata stores, and persists the hint: a controller's note of which store holds the
/// metadata, and of any switch target.
#[async_trait]
pub trait StoreProvider: Send + Sync + 'static {
    /// Opens a metadata store. `generation` is its number in the cluster's sequence of stores. An
    /// error gives the cause and the remedy.
    async fn open(
        &self,
        store: &StoreLocation,
        generation: u32,
    ) -> Result<Arc<dyn CoordinationBackend>, StoreError>;

    /// Returns the description of a new raft quorum whose only voter is this controller.
    fn single_voter_store(&self) -> StoreLocation;

    /// Checks that a cluster could switch to this store, without modifying it.
    async fn check_usable_as_target(&self, store: &StoreLocation) -> Result<(), StoreError>;

    /// Reads the contents of a store without opening or modifying it.
    async fn read_contents(&self, store: &StoreLocation) -> Result<TargetContents, StoreError>;

    /// Checks that a store of this kind can hold all the metadata in `image`.
    async fn check_image_fits(
        &self,
        store: &StoreLocation,
        image: Arc<ClusterImage>,
    ) -> Result<(), StoreError>;

    /// Returns the task that deletes the SCRAM credentials from the stores that a finished or aborted
    /// switch has left behind, if this provider needs one.
    fn credential_cleaner(self: Arc<Self>, _is_settled: IsSettled) -> Option<CredentialCleaner> {
        None
    }

    /// Persists `hint`, which names the metadata stores to open at the next start. The file is
    /// synced before this returns.
    async fn persist_hint(&self, hint: &StoreHint) -> Result<(), StoreError>;

    /// The ephemeral znodes that brokers must hold while the cluster uses this metadata store.
    fn broker_lease_znodes(&self, store: &StoreLocation) -> Vec<ZnodeLease>;

    /// The gRPC services between controllers, which do not depend on which stores are open.
    fn grpc_routes(&self) -> Routes;

    /// The `host:port` of each controller in the configuration.
    fn controller_endpoints(&self) -> Vec<String>;
}
