//! Enables the features that a client needs, as an operator would after an upgrade.

use kafka::ErrorCode;
use kafka::messages::UpdateFeaturesRequest;
use kafka::messages::update_features::FeatureUpdateKey;
use metadata::features::{JANUS_VERSION, Level, Levels, TRANSACTIONS, level_of};
use tokio::time::sleep;

use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code};
use super::{Client, PAUSE};
use crate::history::ClientOperation;
use crate::judge::now;
use crate::kernel::{SECOND, Time};

/// How long after the start of a run clients wait for a rolling upgrade to be finalized.
const UPGRADE_TIMEOUT: Time = 7 * SECOND;

impl Client {
    pub(super) fn feature_level(&self, feature: &str) -> Level {
        self.metadata.with_image(|image| match &image.feature_levels {
            Some(levels) => levels.level(feature),
            None => level_of(&Levels::new(), feature),
        })
    }

    /// Waits for a pending upgrade, then raises `feature` to `level`. Returns false if
    /// `janus.version` is too low.
    pub(super) async fn enable_feature(&mut self, feature: &str, level: Level) -> bool {
        let finalizes = self.history.operations().any(|it| *it == ClientOperation::Finalize);
        while self.feature_level(JANUS_VERSION) < TRANSACTIONS
            && finalizes
            && now() < self.began + UPGRADE_TIMEOUT
        {
            sleep(PAUSE).await;
        }
        let since = now();
        while self.feature_level(JANUS_VERSION) >= TRANSACTIONS {
            if self.feature_level(feature) >= level {
                return true;
            }
            let update = FeatureUpdateKey {
                feature: feature.into(),
                max_version_level: level,
                ..Default::default()
            };
            let request = UpdateFeaturesRequest {
                timeout_ms: SERVER_TIMEOUT_MS,
                feature_updates: vec![update],
                validate_only: false,
            };
            let result = self
                .wire
                .call_any_broker(&request, 2)
                .await
                .and_then(|it| check_error_code(it.error_code));
            let failure =
                result.err().unwrap_or(RequestError::Refused(ErrorCode::UnsupportedVersion));
            if self.report_if_retries_overdue(
                since,
                &format!("enable {feature} {level}"),
                "",
                &failure,
            ) {
                break;
            }
            sleep(PAUSE).await;
        }
        false
    }

    /// Call this after `api` has succeeded. Reports a violation if the scenario never finalizes the
    /// `janus.version` that the API requires.
    pub(super) fn report_feature_gate_bypass(&self, api: &str) {
        let may_be_finalized = self.history.operations().any(|it| *it == ClientOperation::Finalize);
        if self.history.level.is_some_and(|it| it < TRANSACTIONS) && !may_be_finalized {
            let what = format!("{api} succeeded below {JANUS_VERSION} {TRANSACTIONS}");
            self.evidence.borrow_mut().report_violation("level", "", what);
        }
    }
}
