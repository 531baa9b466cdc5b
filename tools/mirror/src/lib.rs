//! `janus mirror`: copies topics and group offsets from another cluster, with the same offsets.
//!
//! ```text
//! copier      the process that copies. Its `pipeline` and `partition` are pure state machines.
//! commands    status, promote, failover, resume and acls, and the import of a restored topic
//! cluster     connections to the source or the target, and the requests that both parts send
//! progress    what the copier commits to the group `janus-mirror.NAME`
//! status      the lags and problems that follow from it
//! ```
//!
//! The copier keeps no state of its own, and nothing here trusts the source's responses.

mod cluster;
pub mod commands;
mod copier;
mod error;
mod progress;
mod selection;
mod status;

pub use copier::{Copier, CopierOptions};
pub use error::{MirrorError, Side};
pub use selection::{Pattern, Selection};
