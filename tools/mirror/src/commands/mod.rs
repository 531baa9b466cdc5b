//! The commands that an operator runs beside the copier. Each may be interrupted and run again.
//!
//! A command that changes something has two steps, so that the operator can confirm in between.

mod acls;
mod bisection;
mod import;
mod promotion;
mod readiness;
mod resume;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use admin_client::{Bootstrap, Client, WaitPolicy};
use metadata::{Mirror, MirrorState, OFFSETS_TOPIC, StopReason};
use mirror_protocol::Inspection;
use serde::Serialize;

pub use self::acls::AclPlan;
pub use self::import::{GroupOffset, ImportedLog, ImportedTopic, TopicImport};
pub use self::promotion::{AbortedTransaction, Promotion};
pub use self::resume::{PlannedTruncation, ResumePlan};
pub use self::status::{MirrorStatus, TopicStatus, statuses, wait_for_statuses};
use crate::Pattern;
use crate::cluster::{Cluster, Committed, Groups, ListedGroup, Located, PartitionName};
use crate::error::{MirrorError, Result, Side, quoted, retry};

/// One mirror of the target, or a part of it.
pub struct MirrorAdmin {
    name: String,
    /// It matches the names in the source, as for the copier.
    topics: Pattern,
    target: Cluster,
    target_address: Bootstrap,
    policy: WaitPolicy,
}

/// A committed offset that was outside the offsets of its partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ResetOffset {
    pub group: String,
    pub partition: String,
    pub from: i64,
    pub to: i64,
    /// False if the group has members, so that it has kept its offset.
    pub is_reset: bool,
}

impl MirrorAdmin {
    pub fn new(name: &str, topics: Pattern, target: &Bootstrap, policy: WaitPolicy) -> Self {
        Self {
            name: name.to_owned(),
            topics,
            target: Cluster::new(Side::Target, target, None),
            target_address: target.clone(),
            policy,
        }
    }

    /// The selected topics, of which there is at least one.
    async fn mirrors(&self) -> Result<Vec<Mirror>> {
        let mut mirrors = self.target.mirrors(true).await?;
        mirrors.retain(|it| *it.name == *self.name);
        if mirrors.is_empty() {
            return Err(no_such_mirror(&self.name));
        }
        mirrors.retain(|it| self.topics.matches(&it.source.topic));
        match mirrors.is_empty() {
            true => Err(MirrorError::Rejected(format!(
                "no topic of mirror {} matches --topics '{}'",
                self.name, self.topics
            ))),
            false => Ok(mirrors),
        }
    }

    /// A client of the source, which rejects any other cluster than the mirror's.
    async fn source(&self, source: &Bootstrap) -> Result<Cluster> {
        let mirrors = retry(&self.policy, async || self.mirrors().await).await?;
        Ok(Cluster::new(Side::Source, source, Some(mirrors[0].source.cluster_id.clone())))
    }

    /// Every partition of each topic in the target.
    async fn inspect(
        &self,
        mirrors: &[Mirror],
        batch_at: Option<i64>,
    ) -> Result<Vec<Vec<(Located, Inspection)>>> {
        let layout = self.target.layout().await?;
        let partitions = |it: &Mirror| {
            layout.partitions_of(&it.topic, it.topic_id).ok_or_else(|| {
                MirrorError::NotYet(format!("the target does not describe topic {}; that needs the Describe permission on it", it.topic))
            })
        };
        let topics = mirrors.iter().map(partitions).collect::<Result<Vec<_>>>()?;
        let wanted = Vec::from_iter(topics.iter().flatten().map(|it| (it.clone(), batch_at)));
        let mut inspections = self.target.inspect(&wanted).await.into_iter();
        let mut inspected = |it: Located| {
            let inspection = inspections.next().expect("one outcome for each partition");
            inspection.map(|inspection| (it.clone(), inspection)).map_err(|error| match error {
                MirrorError::NotYet(reason) if it.leader.broker < 0 => {
                    MirrorError::NotYet(format!("{it}: {reason}"))
                }
                error => error,
            })
        };
        topics.into_iter().map(|topic| topic.into_iter().map(&mut inspected).collect()).collect()
    }

    /// Like [`Self::inspect`], but fails while a transaction of the target is open in these topics.
    /// Its producer could still commit it after its records were aborted or truncated.
    async fn inspect_settled(&self, mirrors: &[Mirror]) -> Result<Vec<Vec<(Located, Inspection)>>> {
        let topics = self.inspect(mirrors, None).await?;
        let mut open = BTreeSet::new();
        for (mirror, partitions) in mirrors.iter().zip(&topics) {
            // Clients cannot have written to a topic in another state.
            if let MirrorState::Stopped(StopReason::Unverified | StopReason::Replaced) =
                mirror.state
            {
                for (partition, found) in partitions {
                    let producers = found.open_transactions.iter();
                    open.extend(producers.map(|(_, id)| (*id, partition.name().to_string())));
                }
            }
        }
        if open.is_empty() {
            return Ok(topics);
        }
        let producer_ids = BTreeSet::from_iter(open.iter().map(|(id, _)| *id));
        let listed = async {
            let mut client =
                Client::connect_with(&self.target_address, self.policy.clone()).await?;
            client.list_transactions(&[], Vec::from_iter(producer_ids)).await
        };
        let listed = Box::pin(listed).await.map_err(|it| {
            MirrorError::NotYet(format!("cannot list the transactions of the target: {it:#}"))
        })?;
        for it in listed {
            let is_open = |name: &&String| open.contains(&(it.producer_id, (*name).clone()));
            if let Some(partition) = it.partitions.iter().find(is_open) {
                return Err(MirrorError::NotYet(format!(
                    "transaction '{}' of this cluster is still open in {partition}; let it end, or run `janus transactions abort`",
                    quoted(&it.transactional_id)
                )));
            }
        }
        // A transaction may have been committed in the meantime.
        self.inspect(mirrors, None).await
    }

    /// Moves the offsets of all groups into `ranges`. Beyond the end, a group would skip the next
    /// records. Below the start, `auto.offset.reset` could make it skip all others.
    async fn reset_offsets(
        &self,
        ranges: &BTreeMap<PartitionName, RangeInclusive<i64>>,
    ) -> Result<Vec<ResetOffset>> {
        let (mut reset, mut changes) = (Vec::new(), Groups::new());
        for (group, listed) in all_groups(&self.target, &|_| true).await? {
            for (partition, it) in listed.offsets {
                if let Some(range) = ranges.get(&partition).filter(|of| !of.contains(&it.offset)) {
                    let to = it.offset.max(*range.start()).min(*range.end());
                    reset.push(ResetOffset {
                        group: group.clone(),
                        partition: partition.to_string(),
                        from: it.offset,
                        to,
                        is_reset: true,
                    });
                    changes
                        .entry(group.clone())
                        .or_default()
                        .insert(partition, Committed { offset: to, ..it });
                }
            }
        }
        let busy = self.target.commit(&changes).await?;
        reset.iter_mut().for_each(|it| it.is_reset = !busy.contains(&it.group));
        Ok(reset)
    }
}

fn no_such_mirror(name: &str) -> MirrorError {
    MirrorError::Rejected(format!(
        "this cluster has no mirror '{name}'; `janus mirror status` lists them"
    ))
}

/// The wanted groups of a cluster. Fails if a coordinator moves meanwhile, which could hide some.
async fn all_groups(
    cluster: &Cluster,
    is_wanted: &impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, ListedGroup>> {
    let coordinators = async || {
        let mut layout = cluster.layout_of(Some(&[OFFSETS_TOPIC])).await?;
        Ok::<_, MirrorError>(layout.topics.remove(OFFSETS_TOPIC).map(|it| it.leaders))
    };
    let before = coordinators().await?;
    let listed = cluster.list_groups(is_wanted).await.into_iter().collect::<Result<Vec<_>>>()?;
    if before != coordinators().await? || before.iter().flatten().any(|it| it.broker < 0) {
        return Err(MirrorError::NotYet(format!(
            "some groups of {} have no coordinator",
            cluster.side
        )));
    }
    Ok(listed.into_iter().flatten().collect())
}

/// What the name of a mirrored topic, and of its groups, has in front in the target.
fn prefix_of(mirror: &Mirror) -> &str {
    mirror.topic.strip_suffix(&*mirror.source.topic).unwrap_or_default()
}

/// The offsets that the source's groups have in these topics, under their names in the target. None
/// exceeds `end_of` its partition in the source, and a partition without an end is omitted.
pub(crate) fn offsets_in_target(
    groups: &BTreeMap<String, ListedGroup>,
    mirrors: &[&Mirror],
    end_of: impl Fn(&PartitionName) -> Option<i64>,
) -> Groups {
    let by_source = BTreeMap::from_iter(mirrors.iter().map(|it| (&it.source.topic, *it)));
    let mut translated = Groups::new();
    for (group, listed) in groups {
        for (partition, it) in &listed.offsets {
            if let Some((mirror, end)) = by_source.get(&partition.topic).zip(end_of(partition)) {
                let offsets =
                    translated.entry(format!("{}{group}", prefix_of(mirror))).or_default();
                let committed =
                    Committed { offset: it.offset.min(end), metadata: it.metadata.clone() };
                offsets.insert(
                    PartitionName::new(mirror.topic.clone(), partition.partition),
                    committed,
                );
            }
        }
    }
    translated
}
