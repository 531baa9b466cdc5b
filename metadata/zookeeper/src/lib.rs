//! Cluster metadata on a ZooKeeper ensemble: `MetadataStore` with Kafka's own znodes.
//!
//! ```text
//!   controller                      this crate                                   ensemble
//!  ------------    -------------------------------------------------------    --------------
//!   commit  ---->  store --> znodes::plan --> commit ----------- multi ---->  the whole tree
//!   load    <----  store <-- znodes::assembly <-- load <-------- reads -----  the whole tree
//!   leadership <-  standing <-- election <---------------------- watch -----  /controller
//!   live       <-  standing <-- election <---------------------- watch -----  /brokers/ids
//! ```
//!
//! Read `znodes` first, which is pure and says what stands in the ensemble; then `store`, `commit`
//! and `load`; then `session`, `leadership`, `lease` and `election` for the life of a
//! controller that contends for leadership. `broker_lease` is the one thing here that a broker uses.
//! `inspection`, `capabilities` and `unsupported` examine an ensemble before anything is written to it.
//!
//! What this does not do: decide anything, and tell brokers by znode what has changed. Brokers learn
//! everything from the active controller's stream, so no notification znodes are written.

mod access;
mod broker_lease;
mod capabilities;
mod commit;
mod config;
mod credentials;
mod election;
mod handover;
mod inspection;
mod leadership;
mod lease;
mod load;
mod protection;
mod registration;
mod session;
mod store;
mod unsupported;
mod znodes;

pub use access::Security;
pub use broker_lease::{BrokerLease, BrokerLeaseConfig};
pub use config::{OpenError, ZooKeeperConfig};
pub use credentials::{UnprotectedCredentials, remove_credentials};
pub use handover::{Handover, inspect_handover};
pub use inspection::{check, contents};
pub use lease::Renewal;
pub use store::{Candidate, EnsembleView, TransferError, ZooKeeperStore, fits};
pub use znodes::plan::TooLarge;
