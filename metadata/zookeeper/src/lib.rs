//! Cluster metadata on a ZooKeeper ensemble: `MetadataStore` with Kafka's own znodes.
//!
//! The diagram shows which modules each of the controller's calls (left) passes through.
//!
//! ```text
//!   controller                      this crate                                   ensemble
//!  ------------    -------------------------------------------------------    --------------
//!   commit  ---->  store --> znodes::plan --> commit ----------- multi ---->  the whole tree
//!   load    <----  store <-- znodes::assembly <-- load <-------- reads -----  the whole tree
//!   leadership <-  leadership <- election <--------------------- watch -----  /controller
//!   live       <-  leadership <- election <--------------------- watch -----  /brokers/ids
//! ```
//!
//! Start with `znodes`, which is pure and defines the layout of the tree. Then read `store`,
//! `commit` and `load`. `session`, `leadership`, `lease` and `election` implement controller
//! election. `broker_lease` is the only module that a broker uses. `inspection`, `capabilities` and
//! `unsupported` examine an ensemble before anything is written to it.
//!
//! This crate makes no metadata decisions and writes no notification znodes. Brokers receive all
//! changes from the active controller's metadata stream.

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
mod observer;
mod protection;
mod recording;
mod registration;
mod session;
mod store;
mod unsupported;
mod znodes;

pub use access::Security;
pub use broker_lease::{BrokerLease, BrokerLeaseConfig};
pub use config::{OpenError, ZooKeeperConfig};
pub use credentials::{UnprotectedCredentials, remove_credentials};
pub use handover::{KafkaMigrationReport, inspect_for_kafka_migration};
pub use inspection::{check_ensemble_requirements, contents};
pub use lease::Renewal;
pub use store::{Candidate, EnsembleView, TransferError, ZooKeeperStore, check_image_fits};
pub use znodes::plan::TooLarge;
