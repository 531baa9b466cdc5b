//! The parts of a log's state. Each has private fields, and does not know the log.

mod append_times;
mod checkpoint_bounds;
mod corruption_marker;
mod epoch_checkpoint;
mod flush_state;
mod ordered_deletion;
mod pending_unlinks;
mod tier_marker;
mod truncations;

pub(crate) use append_times::AppendTimes;
pub(crate) use checkpoint_bounds::CheckpointBounds;
pub(crate) use corruption_marker::CorruptionMarker;
pub(crate) use epoch_checkpoint::EpochCheckpoint;
pub(crate) use flush_state::FlushState;
pub(crate) use ordered_deletion::OrderedDeletion;
pub(crate) use pending_unlinks::PendingUnlinks;
pub(crate) use tier_marker::TierMarker;
pub(crate) use truncations::Truncations;
