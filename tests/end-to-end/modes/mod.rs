//! The metadata stores: switching between them, changing them, and recovering them.

mod exports;
mod recovery;
pub(crate) mod store_identity;
mod switch_targets;
mod switches;
mod voters;
pub(crate) mod znodes;
