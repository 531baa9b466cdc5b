//! The live switch of a running cluster from one store of metadata to another.
//!
//! `metadata::switch` decides; here is what acts upon it:
//!
//! - `multiplexer` shows whichever store serves as one [`Quorum`], opens the next one and closes the last.
//! - `copy` is the leader of a store that is being prepared: it follows the active controller as brokers do.
//! - `source_image` assembles the updates that the copy receives.
//! - `freeze` is when the active controller stops deciding, and leaves its store.
//! - `progress` is what these tell each other, and people.
//!
//! `service::mode` answers those who ask for a switch.
//!
//! `docs/internals/mode-switch.md` explains the protocol.

pub(crate) mod copy;
pub(crate) mod freeze;
pub(crate) mod multiplexer;
pub(crate) mod progress;
mod source_image;

use std::sync::Arc;

use async_trait::async_trait;
use metadata::switch::Hint;
use metadata::target::Contents;
use metadata::{ClusterImage, Store};
use tonic::service::Routes;

use grpc::ZnodeLease;

use crate::quorum::{Quorum, StoreError};

pub use multiplexer::StoreMultiplexer;
pub use progress::Progress;

/// The stores that a controller can open, and its memory of those that it needs.
#[async_trait]
pub trait Stores: Send + Sync + 'static {
    /// Opens a store that is to serve under `generation`. An error says why it cannot be, and what to do.
    async fn open(&self, store: &Store, generation: u32) -> Result<Arc<dyn Quorum>, StoreError>;

    /// The name of a new quorum that this controller founds alone.
    fn alone(&self) -> Store;

    /// Whether a cluster could move to this store. Changes nothing there.
    async fn check(&self, store: &Store) -> Result<(), StoreError>;

    /// What a store contains, without opening or changing it.
    async fn inspect(&self, store: &Store) -> Result<Contents, StoreError>;

    /// Whether a store of this kind can hold all that a cluster knows about itself.
    async fn fits(&self, store: &Store, image: Arc<ClusterImage>) -> Result<(), StoreError>;

    /// Cleans up a store that the cluster has left, once the store of `generation` serves.
    async fn remove_credentials(&self, _left: &Store, _generation: u32) {}

    /// Keeps the hint for the next start. It is on disk before this returns.
    async fn remember(&self, hint: &Hint) -> Result<(), StoreError>;

    /// Where brokers hold an ephemeral znode while this store serves.
    fn znodes(&self, store: &Store) -> Vec<ZnodeLease>;

    /// Services between controllers, whichever stores are open.
    fn routes(&self) -> Routes;

    /// host:port of the controllers that the configuration names.
    fn controllers(&self) -> Vec<String>;
}
