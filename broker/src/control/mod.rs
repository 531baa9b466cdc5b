//! The broker's client of the controllers: discovery of the active controller, registration,
//! heartbeats, the metadata stream, and commands on behalf of clients and partition leaders.
//!
//! ```text
//!   session ---- registers, heartbeats, watches ------> active controller
//!      |  publishes images (ClusterImage, offset)            ^
//!      v                                                     |
//!   ImagePublisher -- waited on by -- ActiveControllerClient::submit
//! ```
//!
//! The rest of the broker uses all of this through `Membership`.
//!
//! The broker does not know the coordination mode. The metadata stream tells it which leases to
//! hold: heartbeats or znodes (`znodes`). They are combined into one lease (`lease`).

mod checkpoint;
mod deaths;
mod discovery;
mod epoch;
mod images;
mod lease;
mod membership;
mod offer;
mod received;
mod registration_retry;
mod rejection;
mod session;
mod submit;
#[cfg(test)]
pub(crate) mod tests;
mod znodes;

pub use checkpoint::MetadataCheckpoint;
pub use discovery::ControllerAddresses;
pub use images::{ImagePublisher, PositionedImage};
pub use lease::Lease;
pub use membership::Membership;
pub use offer::MetadataCopyRequest;
pub use received::{MetadataUpdate, ReceivedMetadata};
pub use rejection::LatestStoreConflict;
pub use session::{ControllerSession, Registration, RequestedState, SessionError, SessionOptions};
pub use submit::{ActiveControllerClient, COMMANDS_PER_CALL, Requester, SubmitError};
pub use znodes::ZnodeLeases;
