//! Lists the mirrored topics, as `janus mirror status` does.

use std::sync::Arc;

use mirror::commands::{MirrorStatus, TopicStatus, statuses};
use serde::Serialize;

use super::{Listing, ListingWarning, ListingWarningKind, REQUEST_TIMEOUT};
use crate::observe::ClusterMonitor;

#[derive(Debug, Serialize)]
pub(crate) struct MirrorRow {
    mirror: Arc<str>,
    #[serde(flatten)]
    status: TopicStatus,
    notes: Vec<String>,
}

impl ClusterMonitor {
    pub(crate) async fn list_mirrors(&self, find: &str) -> Listing<MirrorRow> {
        let now_ms = util::clock::now_ms();
        let (rows, warnings) = match self.mirrors().await {
            Ok(mirrors) => (Some(rows(&mirrors, now_ms)), warnings(&mirrors, now_ms)),
            Err(warning) => (None, vec![warning]),
        };
        Listing::new(rows, warnings, find, |it| {
            let TopicStatus { topic, state, reason, .. } = &it.status;
            format!("{} {topic} {state} {}", it.mirror, reason.unwrap_or_default())
        })
    }

    async fn mirrors(&self) -> Result<Vec<MirrorStatus>, ListingWarning> {
        let action = "list mirrors";
        if self.may_describe_cluster().await == Some(false) {
            ListingWarning::check(
                action,
                kafka::ErrorCode::ClusterAuthorizationFailed.code(),
                None,
            )?;
        }
        let target = self.known_brokers();
        let listed = tokio::time::timeout(3 * REQUEST_TIMEOUT, statuses(&target)).await;
        let listed = listed.map_err(|error| ListingWarning::failed(action, error))?;
        listed.map_err(|error| ListingWarning::failed(action, error))
    }
}

/// The stopped topics come first.
fn rows(mirrors: &[MirrorStatus], now_ms: i64) -> Vec<MirrorRow> {
    let mut rows = Vec::from_iter(mirrors.iter().flat_map(|mirror| {
        mirror.topics.iter().map(|it| MirrorRow {
            mirror: mirror.name.clone(),
            status: it.clone(),
            notes: it.notes(now_ms),
        })
    }));
    rows.sort_by_key(|it| it.status.reason.is_none());
    rows
}

fn warnings(mirrors: &[MirrorStatus], now_ms: i64) -> Vec<ListingWarning> {
    let messages = mirrors.iter().flat_map(|it| {
        it.warnings(now_ms).into_iter().map(|text| format!("Mirror {}: {text}.", it.name))
    });
    messages.map(|it| ListingWarning::new(ListingWarningKind::Failed, it)).collect()
}
