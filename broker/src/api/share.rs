//! The APIs of share groups (KIP-932).

pub(super) mod delivery;
pub(super) mod groups;
pub(super) mod offsets;
pub(super) mod state;

use kafka::ErrorCode;

use super::RequestContext;
use super::error::ApiError;

fn check_enabled(context: &RequestContext) -> Result<(), ApiError> {
    crate::share::check_enabled(&context.broker.image())
        .map_err(|error| ApiError::new(ErrorCode::UnsupportedVersion, error.to_string()))
}
