//! The formats of tiered storage, and its decisions. No I/O, no clock.
//!
//! | Key | Contents |
//! |---|---|
//! | `tiers/ID/records/END-NONCE` | Batches in blocks, and a [`Footer`] (`object`) |
//! | `tiers/ID/manifests/EPOCH-SEQUENCE-NONCE` | The list of a partition's objects (`manifest`) |
//! | `tiers/ID/pages/END-NONCE` | The older part of that list, once it is long |
//! | `owner` | The token of the cluster that may write (`owner`). No other key is overwritten |
//!
//! Invariants:
//! - The metadata commits a manifest ([`metadata::Tier`]), and the leader builds only on that one.
//! - An offset below the tiered end never gets another record (`continuity`).
//! - A replica deletes no segment above the tiered end.
//! - An object that a manifest has named is deleted only below a committed start, or with a deleted
//!   tier, and only by the cluster that owns the bucket.
//!
//! `schedule` decides what a leader does next.

mod continuity;
mod frame;
pub mod keys;
mod manifest;
mod object;
mod owner;
mod schedule;

pub use continuity::{Continuity, LocalLog, continuity};
pub use frame::FormatError;
pub use manifest::{Contents, MANIFEST_BYTES_MAX, Manifest, Page, Span};
pub use object::{Abort, Block, Footer, ObjectBuilder};
pub use owner::{OWNER_BYTES_MAX, Owner, Standing, standing};
pub use schedule::{Action, Expiry, LeaderLog, Policy, Upload, next};
