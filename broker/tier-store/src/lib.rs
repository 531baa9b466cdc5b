//! A broker's access to its bucket: uploads, downloads, and the memory that they share. It knows
//! nothing of logs or of the controller.
//!
//! ```text
//!  reading, searching --> index (manifest, page, footer, block) --> cache --> bucket
//!  writing, deleting --> lease (may this broker write?) ----------------------^
//! ```
//!
//! Every byte that is returned has passed its CRC, and everything that is written is read back.

mod cache;
mod deleting;
mod error;
mod index;
mod lease;
mod reading;
mod searching;
mod store;
#[cfg(test)]
mod tests;
mod writing;

pub use error::TierError;
pub use lease::Lease;
pub use reading::{TieredRecords, Wanted};
pub use searching::{Found, Target};
pub use store::{Counters, Options, TierStore};
