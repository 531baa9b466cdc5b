//! UpdateFeatures (KIP-584): changes finalized feature levels, all or none.

use kafka::messages::update_features::{FeatureUpdateKey, UpdatableFeatureResult};
use kafka::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use metadata::Command;
use metadata::control::UpdateFeatures;
use metadata::features::{FIXED, FeatureUpdate, FixedFeature};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{forward, request_timeout};

const UPDATES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 255;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

pub(super) async fn update_features(
    context: RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let outcome = match build_command(&request) {
        Ok(command) => {
            let mut outcomes =
                forward(&context, &[command], request_timeout(request.timeout_ms)).await;
            outcomes.pop().expect("one outcome for each command")
        }
        Err(error) => Err(error),
    };
    let (error_code, error_message) = error_fields(&outcome);
    // As in Kafka, a failure is reported only at the top level.
    let updated = request.feature_updates.into_iter().filter(|_| outcome.is_ok());
    let results = updated
        .map(|it| UpdatableFeatureResult { feature: it.feature, error_code, error_message: None })
        .collect();
    UpdateFeaturesResponse { error_code, error_message, results, ..Default::default() }
}

fn build_command(request: &UpdateFeaturesRequest) -> Result<Command, ApiError> {
    if request.feature_updates.len() > UPDATES_MAX {
        let reason = format!("A request can update at most {UPDATES_MAX} features.");
        return Err(ApiError::invalid_request(reason));
    }
    let updates = request.feature_updates.iter().map(parse_update).collect::<Result<_, _>>()?;
    Ok(Command::UpdateFeatures(UpdateFeatures {
        updates: without_fixed_features(updates)?,
        validate_only: request.validate_only,
        reports: Default::default(),
    }))
}

/// Drops the updates of features whose level is fixed in Janus. Fails if such an update requests a
/// level that the feature has never had.
fn without_fixed_features(mut updates: Vec<FeatureUpdate>) -> Result<Vec<FeatureUpdate>, ApiError> {
    let mut reasons = Vec::new();
    for FixedFeature { feature, levels, reason } in FIXED {
        if updates.iter().any(|it| it.feature == feature && !levels.contains(&it.level)) {
            reasons.push(format!("{feature} is fixed at {}, because {reason}", levels.end()));
        }
        updates.retain(|it| it.feature != feature);
    }
    if reasons.is_empty() {
        return Ok(updates);
    }
    let reason =
        format!("{}; to complete an upgrade, run `janus features finalize`", reasons.join("; "));
    Err(ApiError::new(kafka::ErrorCode::InvalidUpdateVersion, reason))
}

fn parse_update(key: &FeatureUpdateKey) -> Result<FeatureUpdate, ApiError> {
    if !(1..=NAME_BYTES_MAX).contains(&key.feature.len()) {
        let reason = format!("A feature name must have 1 to {NAME_BYTES_MAX} bytes.");
        return Err(ApiError::invalid_request(reason));
    }
    let allow_downgrade = match key.upgrade_type {
        // Version 0 has the `allow_downgrade` flag instead of an upgrade type.
        UPGRADE => key.allow_downgrade,
        SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => true,
        other => {
            let reason = format!("Unknown upgrade type {other}.");
            return Err(ApiError::new(kafka::ErrorCode::InvalidUpdateVersion, reason));
        }
    };
    Ok(FeatureUpdate {
        feature: key.feature.to_string(),
        level: key.max_version_level,
        allow_downgrade,
    })
}
