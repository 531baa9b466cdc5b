//! `janus mirror status`. It asks only the target, so it works while the source or the copier is down.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_client::{Bootstrap, WaitPolicy};
use metadata::Mirror;

use super::{MirrorAdmin, no_such_mirror};
use crate::cluster::Cluster;
use crate::error::{MirrorError, Result, Side, retry};
use crate::progress;
use crate::status::{GroupsStatus, MirrorStatus, TopicStatus};

/// The status of every mirror of a cluster. Each request is sent once.
pub async fn statuses(target: &Bootstrap) -> Result<Vec<MirrorStatus>, MirrorError> {
    let target = Cluster::new(Side::Target, target, None);
    let mut by_name: BTreeMap<Arc<str>, Vec<Mirror>> = BTreeMap::new();
    for mirror in target.mirrors(false).await? {
        by_name.entry(mirror.name.clone()).or_default().push(mirror);
    }
    let mut all = Vec::new();
    for mirrors in by_name.values() {
        all.push(status_of(&target, mirrors).await?);
    }
    Ok(all)
}

/// Like [`statuses`], but retries while the cluster does not respond.
pub async fn wait_for_statuses(
    target: &Bootstrap,
    policy: &WaitPolicy,
) -> Result<Vec<MirrorStatus>, MirrorError> {
    retry(policy, async || statuses(target).await).await
}

impl MirrorAdmin {
    pub async fn status(&self) -> Result<MirrorStatus, MirrorError> {
        retry(&self.policy, async || {
            let mut mirrors = self.target.mirrors(false).await?;
            mirrors.retain(|it| *it.name == *self.name && self.topics.matches(&it.source.topic));
            match mirrors.is_empty() {
                true => Err(no_such_mirror(&self.name)),
                false => status_of(&self.target, &mirrors).await,
            }
        })
        .await
    }
}

/// `mirrors` are the topics of one mirror, and at least one.
async fn status_of(target: &Cluster, mirrors: &[Mirror]) -> Result<MirrorStatus> {
    let (name, layout) = (mirrors[0].name.clone(), target.layout().await?);
    let progress = progress::load(target, &name).await;
    let progress_error = progress.as_ref().err().map(ToString::to_string);
    let progress = progress.unwrap_or_default();
    let partitions = mirrors.iter().filter_map(|it| layout.partitions_of(&it.topic, it.topic_id));
    let wanted = Vec::from_iter(partitions.flatten().map(|it| (it, None)));
    let ends =
        wanted.iter().zip(target.inspect(&wanted).await).filter_map(|((partition, _), it)| {
            Some((partition.name(), progress::copied_end_offset(it.ok()?.position)?))
        });
    let (ends, now_ms) = (ends.collect(), util::clock::now_ms());
    let copier_seen_ms = progress.values().map(|it| it.reported_ms).max();
    let topics = mirrors.iter().map(|it| {
        let partitions = layout.topic(&it.topic, it.topic_id).map_or(0, |it| it.leaders.len());
        TopicStatus::new(it, partitions, &progress, &ends, copier_seen_ms.unwrap_or(0), now_ms)
    });
    let is_copying = mirrors.iter().any(|it| !it.state.is_promoted());
    let summary = progress::summary(&progress).filter(|_| is_copying);
    let mut status = MirrorStatus {
        name,
        source_cluster_id: mirrors[0].source.cluster_id.clone(),
        copier_seen_ms,
        progress_error,
        rejected: progress.values().find_map(|it| it.rejected.clone()),
        topics: topics.collect(),
        groups: summary.map(|it| GroupsStatus::new(&it.groups, now_ms)),
    };
    let group = progress::group_of(&status.name);
    if status.progress_error.is_none()
        && status.staleness(now_ms).is_some()
        && target.list_groups(&|it| it == group).await.has_members(&group)
    {
        status.progress_error = Some(progress::has_members(&group));
    }
    Ok(status)
}
