//! `janus mirror resume`: continues stopped topics, after moving the records that cannot be matched
//! with the source to strays.
//!
//! Those records may be the outputs of inputs that a group has finished. Nothing says of which, so the
//! copied groups go back to the start of the other topics, until the copier has their offsets again.
//!
//! A follower that is elected before it has truncated brings the records back. So the command
//! truncates again, and lets the topic follow only once every electable replica has fetched from
//! its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_client::Bootstrap;
use metadata::control::MirrorChange;
use metadata::{Mirror, MirrorState, StopReason, TopicPartition};
use mirror_protocol::{Access, Inspection};
use mutants::Mutant;
use serde::Serialize;

use super::bisection::Bisection;
use super::offsets::{Finished, Ranges, Resets, lasting};
use super::{MirrorAdmin, ResetOffset, prefix_of};
use crate::cluster::{Cluster, GROUP_PREFIX, Layout, Located};
use crate::error::{MirrorError, Result, retry};
use crate::progress;

#[derive(Clone, Debug, Default, Serialize)]
pub struct ResumePlan {
    /// The topics that will follow their source again.
    pub topics: Vec<Arc<str>>,
    pub truncations: Vec<PlannedTruncation>,
    /// The stopped topics that cannot be resumed, because their source topic is gone.
    pub replaced: Vec<Arc<str>>,
    /// The copied groups that read other topics than the truncated one, by their names in the target.
    pub rewound_groups: BTreeSet<String>,
    /// The groups that read those topics only in the target, and may have written the removed records.
    /// They keep their offsets, because no copier would set them again.
    pub local_groups: BTreeSet<String>,
    /// The topics in which their offsets go back to the log start offset.
    #[serde(skip)]
    rewound_topics: Vec<Mirror>,
    #[serde(skip)]
    mirrors: Vec<Mirror>,
    /// The log end offset that each compared partition will continue from.
    #[serde(skip)]
    ends: BTreeMap<TopicPartition, i64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Resumption {
    /// The offsets that were beyond the new log ends.
    pub reset_offsets: Vec<ResetOffset>,
    /// The offsets whose outputs may have been removed.
    pub rewound_offsets: Vec<ResetOffset>,
    /// What could not be checked.
    pub warnings: Vec<String>,
}

/// The offsets `from_offset..to_offset` of a partition, which every replica moves to a stray.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedTruncation {
    pub topic: Arc<str>,
    pub partition: i32,
    pub from_offset: i64,
    pub to_offset: i64,
    /// The size of the partition's tier, if that becomes a stray and everything is copied again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiered_bytes: Option<u64>,
    /// The new log end offset. It is 0 if nothing is kept, which also clears the producer state.
    #[serde(skip)]
    end_offset: i64,
}

impl PlannedTruncation {
    fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.partition)
    }
}

/// A partition of a stopped topic.
struct Candidate {
    own: Located,
    inspection: Inspection,
    /// `None` if the source has fewer partitions.
    theirs: Option<Located>,
    /// Whether a prefix of the log may be kept, and whether the whole log may.
    keeps_part: bool,
    keeps_all: bool,
    /// The end and the size of its tier, which can only be given up as a whole.
    tier: Option<(i64, u64)>,
    /// Whether a truncation has given up a tier. If it was interrupted, the log lacks those records.
    has_stray_tier: bool,
}

impl MirrorAdmin {
    /// Compares the logs, and changes nothing.
    pub async fn plan_resume(&self, source: &Bootstrap) -> Result<ResumePlan, MirrorError> {
        let source = self.source(source).await?;
        retry(&self.policy, async || {
            let (mut plan, layout) = (ResumePlan::default(), source.layout().await?);
            for mirror in self.mirrors().await? {
                match mirror.state {
                    MirrorState::Stopped(StopReason::Replaced) => plan.replaced.push(mirror.topic),
                    MirrorState::Stopped(_)
                        if layout.topic(&mirror.source.topic, mirror.source.topic_id).is_none() =>
                    {
                        plan.replaced.push(mirror.topic);
                    }
                    MirrorState::Stopped(_) => plan.mirrors.push(mirror),
                    MirrorState::Following | MirrorState::Promoted { .. } => {}
                }
            }
            plan.topics = plan.mirrors.iter().map(|it| it.topic.clone()).collect();
            let candidates = self.candidates(&source, &layout, &plan.mirrors).await?;
            let ends =
                candidates.iter().map(|it| (it.own.name(), it.inspection.position.log_end_offset));
            plan.ends = ends.collect();
            plan.truncations = self.find_truncations(&source, candidates).await?;
            plan.ends.extend(plan.truncations.iter().map(|it| (it.name(), it.end_offset)));
            self.plan_rewind(&source, &mut plan).await?;
            Ok(plan)
        })
        .await
    }

    /// Finds the groups whose outputs the truncations may remove, in all topics of the mirror.
    async fn plan_rewind(&self, source: &Cluster, plan: &mut ResumePlan) -> Result<()> {
        let removing = plan.truncations.iter().filter(|it| it.from_offset < it.to_offset);
        let truncated = BTreeSet::from_iter(removing.map(|it| &it.topic));
        if truncated.is_empty() || mutants::active(Mutant::ResumeKeepsOffsets) {
            return Ok(());
        }
        let mut inputs = self.target.mirrors(true).await?;
        inputs.retain(|it| {
            *it.name == *self.name
                && !it.state.is_promoted()
                && truncated.iter().any(|topic| **topic != it.topic)
        });
        let Some(prefix) = inputs.first().map(prefix_of) else { return Ok(()) };
        let stored = progress::load(&self.target, &self.name).await?;
        let selected = progress::selections(&stored).unwrap_or_default().1;
        let listed = source.list_groups(&|it| selected.matches(it)).await.complete()?.groups;
        let mut read = BTreeSet::new();
        for (group, found) in source.positions(&listed).await {
            let offsets = lasting(found)?.unwrap_or_default().offsets;
            let topics = BTreeSet::from_iter(offsets.into_keys().map(|it| it.topic));
            for input in inputs.iter().filter(|it| topics.contains(&it.source.topic)) {
                plan.rewound_groups.insert(format!("{prefix}{group}"));
                read.insert(input.topic_id);
            }
        }
        let unverified = MirrorState::Stopped(StopReason::Unverified);
        if plan.mirrors.iter().any(|it| it.state == unverified && truncated.contains(&it.topic)) {
            let is_local =
                |it: &str| !it.starts_with(GROUP_PREFIX) && !plan.rewound_groups.contains(it);
            let local = self.target.list_groups(&is_local).await.complete()?.groups;
            for (group, found) in self.target.positions(&local).await {
                let offsets = lasting(found)?.unwrap_or_default().offsets;
                if offsets.keys().any(|at| inputs.iter().any(|it| it.topic == at.topic)) {
                    plan.local_groups.insert(group);
                }
            }
        }
        inputs.retain(|it| read.contains(&it.topic_id));
        plan.rewound_topics = inputs;
        Ok(())
    }

    async fn rewind(&self, plan: &ResumePlan) -> Result<Resets> {
        retry(&self.policy, async || {
            let partitions = self.inspect(&plan.rewound_topics, None).await?.concat();
            let starts =
                partitions.iter().map(|(it, log)| (it.name(), 0..=log.position.log_start_offset));
            self.reset_offsets(&starts.collect(), Finished::Forgotten, |it| {
                plan.rewound_groups.contains(it)
            })
            .await
        })
        .await
    }

    async fn candidates(
        &self,
        source: &Cluster,
        layout: &Layout,
        mirrors: &[Mirror],
    ) -> Result<Vec<Candidate>> {
        let names =
            |name: fn(&Mirror) -> &Arc<str>| Vec::from_iter(mirrors.iter().map(name).cloned());
        let theirs = source.topic_settings(&names(|it| &it.source.topic)).await?;
        let own = self.target.topic_settings(&names(|it| &it.topic)).await?;
        let (mut candidates, mut tiers) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for tier in self.target.tiers().await? {
            tiers.entry((tier.topic_id, tier.partition)).or_default().push(tier);
        }
        for (mirror, partitions) in mirrors.iter().zip(self.inspect_settled(mirrors).await?) {
            // A cleaner may have dropped older values in favor of records that are truncated now.
            let settings = [theirs[&mirror.source.topic].clone()?, own[&mirror.topic].clone()?];
            let is_compacted = settings.iter().any(|it| it.tombstone_lifetime_ms().is_some());
            let (keeps_part, keeps_all) = match mirror.state {
                MirrorState::Stopped(StopReason::Unreadable) => continue,
                MirrorState::Stopped(StopReason::Diverged | StopReason::Unverified) => {
                    (!is_compacted, true)
                }
                _ => (false, false),
            };
            let mut sources = layout
                .partitions_of(&mirror.source.topic, mirror.source.topic_id)
                .into_iter()
                .flatten();
            for (own, inspection) in partitions {
                if inspection.position.access != Access::Nobody {
                    return Err(MirrorError::NotYet(format!(
                        "the leader of {own} has not stopped it yet"
                    )));
                }
                let tiers = tiers.remove(&(own.id.topic_id, own.id.index)).unwrap_or_default();
                let active = tiers.iter().find(|it| it.state == "active");
                candidates.push(Candidate {
                    tier: active.map(|it| (it.offsets.end, it.size_bytes)),
                    has_stray_tier: tiers.iter().any(|it| it.state == "stray"),
                    own,
                    inspection,
                    theirs: sources.next(),
                    keeps_part,
                    keeps_all,
                });
            }
        }
        Ok(candidates)
    }

    /// Searches all partitions at once, with one round of requests for each step.
    async fn find_truncations(
        &self,
        source: &Cluster,
        candidates: Vec<Candidate>,
    ) -> Result<Vec<PlannedTruncation>> {
        let sources = Vec::from_iter(candidates.iter().filter_map(|it| it.theirs.clone()));
        let (mut ranges, mut searches) = (source.ranges(&sources).await.into_iter(), Vec::new());
        for candidate in &candidates {
            let own = candidate.inspection.position;
            let theirs = candidate.theirs.as_ref().and_then(|_| ranges.next()).transpose()?;
            let lacks_tier = candidate.has_stray_tier
                && theirs.is_some_and(|it| it.start < own.log_start_offset);
            let shared = theirs.filter(|_| candidate.keeps_all && !lacks_tier).map_or(0..0, |it| {
                own.log_start_offset.max(it.start)..own.log_end_offset.min(it.end)
            });
            let mut search = Bisection::new(shared);
            // An empty log stays if the source continues it.
            if own.log_start_offset == own.log_end_offset
                && theirs.is_some_and(|it| it.start == own.log_end_offset)
            {
                search.common_end = Some(own.log_end_offset);
            }
            searches.push(search);
        }
        loop {
            let (mut open, mut own, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
            for (candidate, search) in candidates.iter().zip(&mut searches) {
                if let Some((offset, source)) = search.next_offset().zip(candidate.theirs.clone()) {
                    own.push((candidate.own.clone(), Some(offset)));
                    theirs.push((source, offset));
                    open.push(search);
                }
            }
            if open.is_empty() {
                break;
            }
            let (own, theirs) =
                (self.target.inspect(&own).await, source.batches_at(&theirs).await?);
            for ((search, own), theirs) in open.into_iter().zip(own).zip(theirs) {
                search.record(own?.batch, theirs);
            }
        }
        Ok(candidates
            .iter()
            .zip(searches)
            .filter_map(|(it, search)| it.truncation(search.common_end))
            .collect())
    }

    pub async fn resume(&self, plan: &ResumePlan) -> Result<Resumption, MirrorError> {
        let mut rewound_offsets = self.rewind(plan).await?.offsets;
        for truncation in &plan.truncations {
            retry(&self.policy, async || self.truncate(plan, truncation).await).await?;
        }
        let reset = retry(&self.policy, async || {
            let partitions = self.inspect(&plan.mirrors, None).await?.concat();
            self.check_ends_are_final(plan, &partitions).await?;
            let ranges =
                partitions.iter().map(|(it, found)| (it.name(), 0..=found.position.log_end_offset));
            self.reset_offsets(&Ranges::from_iter(ranges), Finished::Kept, |_| true).await
        })
        .await?;
        // A commit of the copier may have been on its way.
        rewound_offsets.retain(|it| it.is_reset);
        let again = self.rewind(plan).await?.offsets;
        rewound_offsets.extend(again.into_iter().filter(|it| it.from != it.to || !it.is_reset));
        let changes = Vec::from_iter(plan.mirrors.iter().cloned().map(MirrorChange::Resume));
        retry(&self.policy, async || self.target.change_mirrors(&changes).await).await?;
        Ok(Resumption { reset_offsets: reset.offsets, rewound_offsets, warnings: reset.warnings })
    }

    /// A follower that was elected before it had truncated its log has brought the records back, so
    /// this truncates them again. Fails until that can no longer happen.
    async fn check_ends_are_final(
        &self,
        plan: &ResumePlan,
        partitions: &[(Located, Inspection)],
    ) -> Result<()> {
        let mut outcome = Ok(());
        for (partition, found) in partitions {
            let name = partition.name();
            let Some(&end) = plan.ends.get(&name) else { continue };
            if found.position.log_end_offset > end {
                let truncation = plan.truncations.iter().find(|it| it.name() == name);
                self.truncate(plan, truncation.ok_or_else(|| changed(partition))?).await?;
            } else if found.is_end_final {
                continue;
            }
            outcome = Err(MirrorError::NotYet(format!(
                "a replica of {partition} that can be elected has not caught up with its leader"
            )));
        }
        outcome
    }

    async fn truncate(&self, plan: &ResumePlan, truncation: &PlannedTruncation) -> Result<()> {
        let mirror =
            plan.mirrors.iter().find(|it| it.topic == truncation.topic).expect("a planned topic");
        let layout = self.target.layout_of(Some(&[&mirror.topic])).await?;
        let partition = layout
            .partitions_of(&mirror.topic, mirror.topic_id)
            .and_then(|it| it.into_iter().nth(truncation.partition as usize));
        let partition = partition.ok_or(MirrorError::NotYet(format!(
            "the target does not describe topic {}",
            mirror.topic
        )))?;
        let position = self.target.inspect(&[(partition.clone(), None)]).await.remove(0)?.position;
        match position.log_end_offset {
            end if end <= truncation.end_offset => Ok(()),
            // Only what the operator has agreed to is removed.
            end if end <= truncation.to_offset && position.access == Access::Nobody => {
                self.target.truncate(&partition, position.leader_epoch, truncation.end_offset).await
            }
            _ => Err(changed(&partition)),
        }
    }
}

fn changed(partition: &Located) -> MirrorError {
    MirrorError::Rejected(format!(
        "{partition} has changed since it was compared; run the command again"
    ))
}

impl Candidate {
    fn truncation(&self, common_end: Option<i64>) -> Option<PlannedTruncation> {
        let position = self.inspection.position;
        if position.log_end_offset == common_end.unwrap_or(0) {
            return None;
        }
        let tiered_end = self.tier.map_or(0, |it| it.0);
        let end_offset = common_end.filter(|it| self.keeps_part && *it >= tiered_end).unwrap_or(0);
        Some(PlannedTruncation {
            topic: self.own.topic.clone(),
            partition: self.own.id.index,
            from_offset: end_offset.max(position.log_start_offset),
            to_offset: position.log_end_offset,
            tiered_bytes: self.tier.filter(|it| it.0 > end_offset && it.1 > 0).map(|it| it.1),
            end_offset,
        })
    }
}
