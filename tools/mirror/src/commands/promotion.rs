//! `janus mirror promote` and `failover`: make the topics writable, with or without the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use admin_client::{Bootstrap, Client};
use metadata::control::MirrorChange;
use metadata::{Mirror, MirrorState, StopReason, TopicPartition};
use mirror_protocol::{Access, BatchIdentity, IN_TIER, LogPosition};
use serde::Serialize;
use tokio::time::Instant;

use super::offsets::{Finished, Ranges};
use super::{MirrorAdmin, ResetOffset, prefix_of};
use crate::cluster::Cluster;
use crate::copier::{Rehearsal, Settled};
use crate::error::{MirrorError, Result, Side, quoted, retry};
use crate::progress::{self, MirrorProgress};
use crate::{Copier, CopierOptions, Selection};

/// How long nothing may have changed in the source. It cannot be fenced.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// A copier notices a new topic, and reports it if it cannot mirror it, within this many reports.
const REPORTS_PER_TOPIC: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Promotion {
    /// The selected topics, which are all writable now.
    pub topics: Vec<Arc<str>>,
    /// The transactions that were open just before, up to 100 in each partition.
    pub aborted_transactions: Vec<AbortedTransaction>,
    pub reset_offsets: Vec<ResetOffset>,
    /// What could not be checked or copied.
    pub warnings: Vec<String>,
}

/// The time for which every round has found nothing to do, and the same offsets.
struct Quiet {
    settled: Settled,
    since: Instant,
    /// The times of the copier's reports that were seen in it.
    reports: BTreeSet<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AbortedTransaction {
    pub partition: String,
    pub producer_id: i64,
    pub first_offset: i64,
}

impl MirrorAdmin {
    /// Promotes the topics once the source is idle, and a round of the copier that began after that has
    /// found nothing to do. The round runs in this process.
    pub async fn promote(
        &self,
        source: &Bootstrap,
        groups: &Selection,
    ) -> Result<Promotion, MirrorError> {
        let (copier, mut quiet) = (self.rehearsing_copier(source, groups).await?, None::<Quiet>);
        let (mirrors, settled) = retry(&self.policy, async || {
            let earlier = quiet.take();
            let is_complete = earlier.as_ref().is_some_and(|it| it.since.elapsed() >= QUIET_PERIOD);
            let mirrors = self.mirrors().await?;
            check_none_is_stopped(&mirrors)?;
            let stored = progress::load(&self.target, &self.name).await?;
            let selections = progress::selections(&stored);
            let copied_topics = selections.as_ref().map(|it| &it.0);
            let how = Rehearsal { copied_topics, stored: &stored, is_complete };
            let settled = copier.rehearse(&mirrors, how).await?;
            let (mut current, is_proven) = match earlier.filter(|it| it.settled == settled) {
                Some(earlier) => (earlier, is_complete),
                None => (Quiet { settled, since: Instant::now(), reports: BTreeSet::new() }, false),
            };
            let checked = current.check_unmirrored_topics(&stored);
            if is_proven && checked.is_ok() {
                let warnings = self.check_no_readers(&copier, source, &mirrors).await?;
                current.settled.warnings.extend(warnings);
                return Ok((mirrors, current.settled));
            }
            quiet = Some(current);
            checked?;
            Err(MirrorError::NotYet("the source has not been idle for 2 s".into()))
        })
        .await?;
        let logs = self.make_writable(&mirrors).await?;
        let tiered =
            retry(&self.policy, async || self.read_tiered_ends(&mirrors, &settled, &logs).await)
                .await;
        let tiered = tiered.map_err(|it| {
            MirrorError::Rejected(format!(
                "the topics are writable, but it is unknown whether they kept all records: {it}"
            ))
        })?;
        let has_lost = |(name, end): &(&TopicPartition, &i64)| {
            let batches = (settled.last_batches.get(*name), tiered.get(*name));
            logs.get(*name).is_none_or(|it| !has_kept_records(it, **end, batches))
        };
        if let Some((partition, end)) = settled.ends.iter().find(has_lost) {
            return Err(MirrorError::Rejected(format!(
                "the topics are writable, but {partition} has lost records below offset {end} during the promotion; the source still has them"
            )));
        }
        Ok(Promotion {
            topics: names(&mirrors),
            warnings: settled.warnings,
            ..Promotion::default()
        })
    }

    /// Reads the batch at the copied end of each of the promoted `logs` that has it only in its tier.
    async fn read_tiered_ends(
        &self,
        mirrors: &[Mirror],
        settled: &Settled,
        logs: &BTreeMap<TopicPartition, LogPosition>,
    ) -> Result<BTreeMap<TopicPartition, BatchIdentity>> {
        let mut batches = BTreeMap::new();
        let is_tiered = |log: &LogPosition| log.mirrored_end_offset == IN_TIER;
        if !logs.values().any(is_tiered) {
            return Ok(batches);
        }
        let partitions = self.inspect(mirrors, None).await?.into_iter().flatten();
        let wanted = Vec::from_iter(partitions.filter_map(|(it, _)| {
            let end = settled.ends.get(&it.name())?;
            logs.get(&it.name()).is_some_and(is_tiered).then_some((it, Some(end - 1)))
        }));
        for ((partition, _), found) in wanted.iter().zip(self.target.inspect(&wanted).await) {
            batches.extend(found?.batch.map(|it| (partition.name(), it)));
        }
        Ok(batches)
    }

    /// Finds the members that have not committed an offset yet. Returns the groups whose type is unknown,
    /// as warnings.
    async fn check_no_readers(
        &self,
        copier: &Copier,
        source: &Bootstrap,
        mirrors: &[Mirror],
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        let active = copier.active_groups().await?;
        if active.is_empty() {
            return Ok(warnings);
        }
        let mut client =
            Box::pin(Client::connect_with(source, self.policy.clone())).await.map_err(|it| {
                MirrorError::NotYet(format!("cannot describe the source's groups: {it:#}"))
            })?;
        for name in active {
            let members = match Box::pin(client.describe_group(&name)).await {
                Ok(group) => group.members,
                Err(error) => {
                    warnings.push(quoted(&format!(
                        "cannot check which topics a group reads: {error:#}"
                    )));
                    continue;
                }
            };
            let mut assigned = members.iter().flat_map(|it| &it.partitions);
            if assigned.any(|(topic, _)| mirrors.iter().any(|it| *it.source.topic == **topic)) {
                return Err(MirrorError::NotYet(format!(
                    "group {} still has members in the source; stop them, or leave it out with \
                     --exclude-groups",
                    quoted(&name)
                )));
            }
        }
        Ok(warnings)
    }

    /// A copier for the selected topics and groups, without the groups that the real one excludes.
    async fn rehearsing_copier(&self, source: &Bootstrap, groups: &Selection) -> Result<Copier> {
        let (mirrors, stored) = retry(&self.policy, async || {
            Ok((self.mirrors().await?, progress::load(&self.target, &self.name).await?))
        })
        .await?;
        let copied_groups = progress::selections(&stored).unwrap_or_default().1;
        let options = CopierOptions {
            name: self.name.as_str().into(),
            topics: self.topics.clone(),
            groups: groups.clone().with_exclusions_of(&copied_groups),
            prefix: prefix_of(&mirrors[0]).to_owned(),
            takes_over: false,
            is_tiered: false,
            bytes_per_second: None,
        };
        let source = Cluster::new(Side::Source, source, Some(mirrors[0].source.cluster_id.clone()));
        let target = Cluster::new(Side::Target, &self.target_address, self.target.id());
        Ok(Copier::new(options, source, target))
    }

    /// Promotes the topics as they are.
    pub async fn failover(&self) -> Result<Promotion, MirrorError> {
        let (mirrors, mut promotion, ranges) = retry(&self.policy, async || {
            let mirrors = self.mirrors().await?;
            let read_only =
                Vec::from_iter(mirrors.iter().filter(|it| !it.state.is_promoted()).cloned());
            let partitions = self.inspect_settled(&read_only).await?.concat();
            let ranges = Ranges::from_iter(partitions.iter().map(|(it, found)| {
                (it.name(), found.position.log_start_offset..=found.position.log_end_offset)
            }));
            // This comes first, because new records would hide that an offset is too high.
            let resets = self.reset_offsets(&ranges, Finished::Kept, |_| true).await?;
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
                reset_offsets: resets.offsets,
                warnings: resets.warnings,
            };
            Ok((mirrors, promotion, ranges))
        })
        .await?;
        // The operator wants the topics whatever the copier has made of them since.
        let current = retry(&self.policy, async || self.mirrors().await).await?;
        let same = current
            .into_iter()
            .filter(|it| mirrors.iter().any(|before| before.topic_id == it.topic_id));
        let logs = self.make_writable(&Vec::from_iter(same)).await?;
        // The copier may have deleted records until the topics were promoted.
        let shortened = logs.into_iter().filter(|(name, it)| {
            ranges.get(name).is_some_and(|of| *of.start() < it.log_start_offset)
        });
        let ranges = shortened.map(|(name, it)| (name, it.log_start_offset..=i64::MAX)).collect();
        let resets = retry(&self.policy, async || {
            self.reset_offsets(&ranges, Finished::Kept, |_| true).await
        })
        .await;
        let resets = resets
            .map_err(|it| MirrorError::Rejected(format!("the topics are promoted, but: {it}")))?;
        promotion.reset_offsets.extend(resets.offsets);
        Ok(promotion)
    }

    /// Waits until every partition has committed its barrier, and returns their logs.
    pub(super) async fn make_writable(
        &self,
        mirrors: &[Mirror],
    ) -> Result<BTreeMap<TopicPartition, LogPosition>> {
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
                    true => Ok((partition.name(), it)),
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

impl Quiet {
    /// If the copier's selection is not stored, only a running copier shows that it does not select the
    /// source's other topics.
    fn check_unmirrored_topics(&mut self, stored: &MirrorProgress) -> Result<()> {
        let Some(topic) = self.settled.unmirrored.first() else { return Ok(()) };
        if self.reports.len() < REPORTS_PER_TOPIC {
            self.reports.extend(stored.values().map(|it| it.reported_ms).max());
        }
        let why = match stored.values().find_map(|it| it.rejected.clone()) {
            Some(why) => why,
            None if self.reports.len() == REPORTS_PER_TOPIC => return Ok(()),
            None => format!(
                "topic {topic} of the source has no mirror, and no copier has reported whether it \
                 selects it; start the copier"
            ),
        };
        Err(MirrorError::NotYet(format!("{why}; or name the topics to promote with --topics")))
    }
}

/// Whether a promoted log has the source's records up to `end`. If only its tier shows where they end,
/// the batch below `end` must be the same `before` and `after` the promotion.
fn has_kept_records(
    log: &LogPosition,
    end: i64,
    (before, after): (Option<&BatchIdentity>, Option<&BatchIdentity>),
) -> bool {
    match log.mirrored_end_offset {
        IN_TIER => log.log_start_offset >= end || before.is_none() || before == after,
        mirrored_end_offset => mirrored_end_offset >= end,
    }
}

/// A stopped topic cannot become equal to its source.
fn check_none_is_stopped(mirrors: &[Mirror]) -> Result<()> {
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
    Ok(())
}

fn names(mirrors: &[Mirror]) -> Vec<Arc<str>> {
    mirrors.iter().map(|it| it.topic.clone()).collect()
}

#[cfg(test)]
mod tests {
    use records::{BatchHeader, Marker};

    use super::*;

    #[test]
    fn a_loss_is_noticed_if_only_the_tier_has_the_mirrored_end() {
        let [copied, barrier] = [1, 2].map(|producer_id| {
            let marker = Marker {
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: 0,
                commit: false,
                transaction_version: 0,
            };
            BatchIdentity::of(&BatchHeader::parse(&marker.to_batch(0)).unwrap())
        });
        let log = LogPosition {
            leader_epoch: 1,
            access: Access::Clients,
            log_start_offset: 0,
            last_stable_offset: 9,
            high_watermark: 9,
            log_end_offset: 9,
            mirrored_end_offset: IN_TIER,
        };
        assert!(has_kept_records(&log, 1, (Some(&copied), Some(&copied))));
        assert!(!has_kept_records(&log, 1, (Some(&copied), Some(&barrier))));
        assert!(!has_kept_records(&log, 1, (Some(&copied), None)));
    }
}
