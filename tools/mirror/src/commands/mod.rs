//! The commands that an operator runs beside the copier. Each may be interrupted and run again.
//!
//! A command that changes something has two steps, so that the operator can confirm in between.

mod acls;
mod bisection;
mod import;
mod offsets;
mod promotion;
mod resume;
mod status;

use std::collections::BTreeSet;

use admin_client::{Bootstrap, Client, WaitPolicy};
use metadata::{Mirror, MirrorState, StopReason};
use mirror_protocol::Inspection;

pub use self::acls::AclPlan;
pub use self::import::{GroupOffset, ImportedLog, ImportedTopic, TopicImport};
pub use self::offsets::ResetOffset;
pub use self::promotion::{AbortedTransaction, Promotion};
pub use self::resume::{PlannedTruncation, ResumePlan, Resumption};
pub use self::status::{statuses, wait_for_statuses};
use crate::Selection;
use crate::cluster::{Cluster, Located};
use crate::error::{MirrorError, Result, Side, quoted, retry};
pub use crate::status::{GroupsStatus, MirrorStatus, TopicStatus};

/// One mirror of the target, or a part of it.
pub struct MirrorAdmin {
    name: String,
    /// It matches the names in the source, as for the copier.
    topics: Selection,
    target: Cluster,
    target_address: Bootstrap,
    policy: WaitPolicy,
}

impl MirrorAdmin {
    pub fn new(name: &str, topics: Selection, target: &Bootstrap, policy: WaitPolicy) -> Self {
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
                "no topic of mirror {} matches {}",
                self.name,
                self.topics.topic_flags()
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
                    MirrorError::NotYet(format!(
                        "{it}: {reason}; start its brokers, or leave the topic out with --exclude-topics"
                    ))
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
}

fn no_such_mirror(name: &str) -> MirrorError {
    MirrorError::Rejected(format!(
        "this cluster has no mirror '{name}'; `janus mirror status` lists them"
    ))
}

/// What the name of a mirrored topic, and of its groups, has in front in the target.
fn prefix_of(mirror: &Mirror) -> &str {
    mirror.topic.strip_suffix(&*mirror.source.topic).unwrap_or_default()
}
