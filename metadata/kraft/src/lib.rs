//! Reads the metadata log of Apache Kafka in KRaft mode, for `janus adopt`.
//!
//! ```text
//!  __cluster_metadata-0 --> directory --> replay ----> state -----> conversion --> ClusterImage
//!                           (files)       (batches)    (records)
//! ```
//!
//! It knows the records of Kafka up to 4.4. Any other record is an error, because it could restrict
//! access or move a partition. Nothing is written.

mod conversion;
mod directory;
mod error;
mod replay;
mod state;
#[cfg(test)]
mod tests;

pub use conversion::KraftMetadata;
pub use directory::{PartialTailPolicy, read};
pub use error::{LogError, ReadError};
pub use replay::Replay;
