//! `janus mirror promote` and `failover`: make the topics writable, with or without the source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_client::Bootstrap;
use metadata::control::MirrorChange;
use metadata::{Mirror, MirrorState, StopReason};
use mirror_protocol::Access;
use serde::Serialize;
use tokio::time::Instant;

use super::{MirrorAdmin, ResetOffset};
use crate::Pattern;
use crate::cluster::PartitionName;
use crate::error::{MirrorError, Result, retry};
use crate::progress;

/// How long nothing may have changed in the source. It cannot be fenced.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Promotion {
    /// The selected topics, which are all writable now.
    pub topics: Vec<Arc<str>>,
    /// The transactions that were open just before, up to 100 in each partition.
    pub aborted_transactions: Vec<AbortedTransaction>,
    pub reset_offsets: Vec<ResetOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AbortedTransaction {
    pub partition: String,
    pub producer_id: i64,
    pub first_offset: i64,
}

impl MirrorAdmin {
    /// Promotes the topics once the target has all their records and offsets, and the source is idle.
    pub async fn promote(
        &self,
        source: &Bootstrap,
        groups: &Pattern,
    ) -> Result<Promotion, MirrorError> {
        let (source, mut first_seen) = (self.source(source).await?, None);
        let (mirrors, ends) = retry(&self.policy, async || {
            let (began, earlier) = (Instant::now(), first_seen.take());
            let mirrors = self.mirrors().await?;
            let following = comparable(&mirrors)?;
            if following.is_empty() {
                return Ok((mirrors, BTreeMap::new()));
            }
            self.check_no_topic_is_left_out().await?;
            let equal = self.compare(&source, &following, groups).await?;
            let since = earlier
                .filter(|(it, _)| *it == equal)
                .map_or_else(Instant::now, |(_, since)| since);
            if began >= since + QUIET_PERIOD {
                return Ok((mirrors, equal.ends));
            }
            first_seen = Some((equal, since));
            Err(MirrorError::NotYet("the source has not been idle for 2 s".into()))
        })
        .await?;
        let copied = self.make_writable(&mirrors).await?;
        if let Some((partition, end)) =
            ends.iter().find(|(name, end)| copied.get(*name) < Some(*end))
        {
            return Err(MirrorError::Rejected(format!(
                "the topics are writable, but {partition} has lost records below offset {end} during the promotion; the source still has them"
            )));
        }
        Ok(Promotion { topics: names(&mirrors), ..Promotion::default() })
    }

    /// Clients would start without the records of a topic that the copier has rejected.
    async fn check_no_topic_is_left_out(&self) -> Result<()> {
        if !self.topics.is_default() {
            return Ok(());
        }
        let progress = progress::load(&self.target, &self.name).await?;
        match progress.into_values().find_map(|it| it.rejected) {
            Some(why) => Err(MirrorError::NotYet(format!(
                "{why}; or name the topics to promote with --topics"
            ))),
            None => Ok(()),
        }
    }

    /// Promotes the topics as they are.
    pub async fn failover(&self) -> Result<Promotion, MirrorError> {
        let (mirrors, promotion) = retry(&self.policy, async || {
            let mirrors = self.mirrors().await?;
            let read_only =
                Vec::from_iter(mirrors.iter().filter(|it| !it.state.is_promoted()).cloned());
            let partitions = self.inspect_settled(&read_only).await?.concat();
            let ranges = partitions.iter().map(|(it, found)| {
                (it.name(), found.position.log_start_offset..=found.position.log_end_offset)
            });
            // This comes first, because new records would hide that an offset is too high.
            let reset_offsets = self.reset_offsets(&ranges.collect()).await?;
            let open = partitions.iter().flat_map(|(partition, found)| {
                found.open_transactions.iter().map(|&(first_offset, producer_id)| {
                    AbortedTransaction {
                        partition: partition.to_string(),
                        producer_id,
                        first_offset,
                    }
                })
            });
            let promotion = Promotion {
                topics: names(&mirrors),
                aborted_transactions: open.collect(),
                reset_offsets,
            };
            Ok((mirrors, promotion))
        })
        .await?;
        // The operator wants the topics whatever the copier has made of them since.
        let current = retry(&self.policy, async || self.mirrors().await).await?;
        let same = current
            .into_iter()
            .filter(|it| mirrors.iter().any(|before| before.topic_id == it.topic_id));
        self.make_writable(&Vec::from_iter(same)).await?;
        Ok(promotion)
    }

    /// Waits until every partition has committed its barrier. Returns where the source's records end.
    pub(super) async fn make_writable(
        &self,
        mirrors: &[Mirror],
    ) -> Result<BTreeMap<PartitionName, i64>> {
        let read_only = mirrors.iter().filter(|it| !it.state.is_promoted());
        let changes = Vec::from_iter(read_only.cloned().map(MirrorChange::Promote));
        let promoted =
            retry(&self.policy, async || self.target.change_mirrors(&changes).await).await;
        promoted.map_err(|it| {
            MirrorError::Rejected(format!(
                "{it}; some topics may be writable, so run the command again"
            ))
        })?;
        let completed = retry(&self.policy, async || {
            let partitions = self.inspect(mirrors, None).await?.concat();
            let each = partitions.iter().map(|(partition, found)| {
                let it = found.position;
                let is_committed = it.high_watermark > it.mirrored_end_offset
                    || it.high_watermark == it.log_end_offset;
                match it.access == Access::Clients && is_committed {
                    true => Ok((partition.name(), it.mirrored_end_offset)),
                    false => Err(MirrorError::NotYet(format!("{partition} is not writable yet"))),
                }
            });
            each.collect()
        });
        completed
            .await
            .map_err(|it| MirrorError::Rejected(format!("the topics are promoted, but: {it}")))
    }
}

/// The topics that must be compared with the source. A stopped one cannot become equal to it.
fn comparable(mirrors: &[Mirror]) -> Result<Vec<Mirror>> {
    for it in mirrors {
        let resume = match it.state {
            MirrorState::Stopped(StopReason::Replaced) => "delete it",
            MirrorState::Stopped(_) => "run `janus mirror resume` first",
            _ => continue,
        };
        return Err(MirrorError::Rejected(format!(
            "topic {} is {}; {resume}, or keep it as it is with `janus mirror failover --topics`",
            it.topic, it.state
        )));
    }
    Ok(mirrors.iter().filter(|it| it.state == MirrorState::Following).cloned().collect())
}

fn names(mirrors: &[Mirror]) -> Vec<Arc<str>> {
    mirrors.iter().map(|it| it.topic.clone()).collect()
}
