//! Requests on the wire: their responses, error codes and limits.

pub(crate) mod batches;
mod consumer_groups;
mod error_codes;
mod follower_fetching;
pub(crate) mod invalid_input;
pub(crate) mod kept_sessions;
mod propagation;
pub(crate) mod response_fields;
mod share_groups;
mod share_sessions;
mod streams_groups;
pub(crate) mod zero_copy;
