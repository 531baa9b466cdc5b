//! ApiVersions (KIP-511): the supported APIs and versions, and the feature levels (KIP-584).

use kafka::ErrorCode;
use kafka::messages::api_versions::{FinalizedFeatureKey, SupportedFeatureKey};
use kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use metadata::features::{FIXED, TABLE};

use super::RequestContext;

pub(super) async fn api_versions(
    context: RequestContext,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let named = [&request.client_software_name, &request.client_software_version];
    let reject =
        |error: ErrorCode| ApiVersionsResponse { error_code: error.code(), ..Default::default() };
    if context.version >= 3 && !named.into_iter().all(|it| is_valid_software_field(it)) {
        return reject(ErrorCode::InvalidRequest);
    }
    if context.version >= 3 {
        context.caller.set_software(named);
    }
    // KIP-1242: a client names the cluster and the broker that it expects, or neither.
    let options = &context.broker.options;
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => {}
        (None, _) | (Some(_), -1) => return reject(ErrorCode::InvalidRequest),
        (Some(cluster), node) if cluster == &*options.cluster_id && node == options.id => {}
        _ => return reject(ErrorCode::RebootstrapRequired),
    }
    let finalized = context.broker.image().feature_levels.clone().unwrap_or_default();
    let mut response = kafka::api_versions_response();
    response.finalized_features_epoch = finalized.epoch;
    let stored = TABLE.supported(context.broker.build.max_level).into_iter();
    let stored = stored.map(|(name, range)| (name, range, finalized.level(name)));
    let fixed = FIXED.iter().map(|it| (it.feature, it.levels.clone(), *it.levels.end()));
    for (name, range, level) in stored.chain(fixed.filter(|(_, _, level)| *level > 0)) {
        let (min_version, max_version) = range.into_inner();
        // Clients before version 4 reject a feature whose minimum level is 0 (KAFKA-17011).
        if min_version > 0 || context.version >= 4 {
            response.supported_features.push(SupportedFeatureKey {
                name: name.into(),
                min_version,
                max_version,
            });
        }
        if level > 0 {
            response.finalized_features.push(FinalizedFeatureKey {
                name: name.into(),
                max_version_level: level,
                min_version_level: level,
            });
        }
    }
    response
}

/// KIP-511: a client software name or version consists of letters, digits, dashes and dots, and
/// starts and ends with a letter or digit.
fn is_valid_software_field(text: &str) -> bool {
    let inner = |it: char| it.is_ascii_alphanumeric() || it == '-' || it == '.';
    let outer = |it: Option<char>| it.is_some_and(|it| it.is_ascii_alphanumeric());
    text.chars().all(inner) && outer(text.chars().next()) && outer(text.chars().last())
}
