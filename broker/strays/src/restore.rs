//! Plans a restore: the requests that make records readable again at their original offsets. The
//! records come from strays or from followers that have stopped replicating.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::protocol::StraysRequest;
use crate::report::{BrokerStorageReport, Stray, StrayFilter, StrayReason};

/// The exclusive limit on the index of a restored partition. No topic can have this many
/// partitions, because its replica assignment would be too large.
const PARTITIONS_MAX: i32 = 150_000;

/// A topic that already exists in the cluster metadata when a restore is planned.
#[derive(Clone, Debug)]
pub struct ExistingTopic {
    pub name: String,
    pub id: Uuid,
    pub partitions: i32,
}

#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// Restore into a new topic of this name.
    pub rename: Option<String>,
    /// Replace the logs of partitions that exist.
    pub replace: bool,
    /// Whether to create an empty partition when there is no log to restore it from.
    pub allow_missing: bool,
    /// A random topic id, used if the restored topic cannot keep its original id.
    pub new_topic_id: Uuid,
}

/// A log on one broker from which a partition's records can be restored.
#[derive(Clone, Debug)]
pub struct RestoreSource {
    pub broker: i32,
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
    /// The stray to restore from, or `None` if the source is a follower that stopped replicating.
    pub stray: Option<Stray>,
    topic: String,
    topic_id: Option<Uuid>,
    last_epoch: Option<i32>,
}

impl RestoreSource {
    fn last_epoch_and_end_offset(&self) -> (Option<i32>, i64) {
        (self.last_epoch, self.end_offset)
    }
}

#[derive(Debug)]
pub struct RestorePlan {
    pub topic: String,
    pub topic_id: Uuid,
    pub is_new_topic: bool,
    /// The best log to restore from, for each partition that is created.
    pub created: Vec<RestoreSource>,
    /// The best log to restore from, for each partition whose current log is replaced.
    pub replaced: Vec<RestoreSource>,
    requests: Vec<(i32, StraysRequest)>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestorePlanError {
    #[error(
        "no stray or halted replica matches; see `janus strays list`, and add --retired for retired logs"
    )]
    NothingSelected,
    #[error(
        "the strays belong to different topics of that name; select one with --topic-id or by its directory"
    )]
    SeveralTopics,
    #[error("another topic is named {0}; choose a new name with --as")]
    NameTaken(String),
    #[error(
        "the partitions exist in topic {0}; use --replace to serve the selected records instead \
         of the current ones, or --as to restore strays into a new topic"
    )]
    PartitionsExist(String),
    #[error(
        "partition {0} has no stray; start its brokers, or use --allow-missing to create it empty"
    )]
    Missing(i32),
    #[error("partition number {0} is too large")]
    InvalidPartition(i32),
}

/// Plans the requests that restore the selected records. `reports` are the responses to
/// [`StraysRequest::List`] by broker id.
pub fn plan_restore(
    reports: &BTreeMap<i32, BrokerStorageReport>,
    selection: &StrayFilter,
    topics: &[ExistingTopic],
    options: &RestoreOptions,
) -> Result<RestorePlan, RestorePlanError> {
    let mut sources = select_sources(reports, selection, options);
    sources.sort_by_key(|it| {
        (it.partition, Reverse(it.last_epoch_and_end_offset()), it.start_offset, it.broker)
    });
    let first = sources.first().ok_or(RestorePlanError::NothingSelected)?;
    if sources.iter().any(|it| it.topic_id != first.topic_id) {
        return Err(RestorePlanError::SeveralTopics);
    }
    let original = topics.iter().find(|it| Some(it.id) == first.topic_id);
    let (topic, topic_id, existing) = match (original, &options.rename) {
        (Some(original), None) => (&original.name, original.id, original.partitions),
        (Some(_), Some(name)) => (name, options.new_topic_id, 0),
        (None, name) => (
            name.as_ref().unwrap_or(&first.topic),
            first.topic_id.unwrap_or(options.new_topic_id),
            0,
        ),
    };
    if topics.iter().any(|it| it.name == *topic && it.id != topic_id) {
        return Err(RestorePlanError::NameTaken(topic.clone()));
    }
    let mut plan = RestorePlan {
        topic: topic.clone(),
        topic_id,
        is_new_topic: existing == 0,
        created: Vec::new(),
        replaced: Vec::new(),
        requests: Vec::new(),
    };
    // Create empty partitions in place of missing logs only if the user allows it, or if the topic
    // gets a new id. Under the original topic id, an empty partition would reuse the offsets of a
    // log that may still exist.
    let allow_missing = options.allow_missing || first.topic_id != Some(topic_id);
    let mut replicas = Vec::new();
    for copies in sources.chunk_by(|a, b| a.partition == b.partition) {
        let (best, partition) = (&copies[0], copies[0].partition);
        let next = existing.max(replicas.len() as i32);
        if !(0..PARTITIONS_MAX).contains(&partition) {
            return Err(RestorePlanError::InvalidPartition(partition));
        } else if partition > next && !allow_missing {
            return Err(RestorePlanError::Missing(next));
        } else if partition >= existing {
            replicas.resize(partition as usize + 1, plan.plan_partition_creation(copies));
        } else if options.replace {
            let stray = best.stray.as_ref().map(Stray::id);
            plan.requests
                .push((best.broker, StraysRequest::Replace { topic_id, partition, stray }));
            plan.replaced.push(best.clone());
        }
    }
    if !replicas.is_empty() {
        let create = StraysRequest::Create { topic: topic.clone(), topic_id, replicas };
        plan.requests.push((first.broker, create));
    }
    if plan.requests.is_empty() {
        return Err(RestorePlanError::PartitionsExist(plan.topic));
    }
    Ok(plan)
}

impl RestorePlan {
    /// The requests to send, in order, each with the id of its broker.
    pub fn requests(&self) -> &[(i32, StraysRequest)] {
        &self.requests
    }

    /// Plans the creation of a partition from its surviving logs (`copies`, best first). Returns
    /// the ids of the brokers that become its replicas.
    fn plan_partition_creation(&mut self, copies: &[RestoreSource]) -> Vec<i32> {
        let (mut replicas, mut seen) = (Vec::new(), BTreeSet::new());
        for copy in copies.iter().filter(|it| seen.insert(it.broker)) {
            let Some(stray) = &copy.stray else { continue };
            if !stray.reason.is_auto_restored() || stray.topic_id != Some(self.topic_id) {
                if (copy.last_epoch_and_end_offset(), copy.start_offset)
                    != (copies[0].last_epoch_and_end_offset(), copies[0].start_offset)
                {
                    continue;
                }
                let (stray, topic, topic_id) = (stray.id(), self.topic.clone(), self.topic_id);
                self.requests.push((copy.broker, StraysRequest::Adopt { stray, topic, topic_id }));
            }
            replicas.push(copy.broker);
        }
        self.created.push(copies[0].clone());
        replicas
    }
}

/// Collects the logs that match `selection`, as sources for a restore. Prefers followers that
/// stopped replicating over strays, which may be from an earlier incident.
fn select_sources(
    reports: &BTreeMap<i32, BrokerStorageReport>,
    selection: &StrayFilter,
    options: &RestoreOptions,
) -> Vec<RestoreSource> {
    let (mut halted, mut strays) = (Vec::new(), Vec::new());
    for (&broker, report) in reports {
        for it in report.halted.iter().filter(|it| selection.matches_halted(broker, it)) {
            halted.push(RestoreSource {
                broker,
                partition: it.partition,
                start_offset: it.start_offset,
                end_offset: it.end_offset,
                stray: None,
                topic: it.topic.clone(),
                topic_id: Some(it.topic_id),
                last_epoch: it.last_epoch,
            });
        }
        for it in report.strays.iter().filter(|it| selection.matches_stray(broker, it)) {
            let is_named = selection.name.as_ref() == Some(&it.name);
            if options.replace && it.reason == StrayReason::Corrupt && !is_named {
                continue;
            }
            strays.push(RestoreSource {
                broker,
                partition: it.partition,
                start_offset: it.start_offset,
                end_offset: it.end_offset,
                stray: Some(it.clone()),
                topic: it.topic.clone(),
                topic_id: it.topic_id,
                last_epoch: it.last_epoch,
            });
        }
    }
    if halted.is_empty() || options.rename.is_some() { strays } else { halted }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    /// Plans a restore from strays, given as (broker, partition, end offset). If `existing` is set,
    /// the metadata has a one-partition topic `orders` with that topic id.
    fn plan(
        strays: &[(i32, i32, i64)],
        existing: Option<Uuid>,
        options: &RestoreOptions,
    ) -> Result<Vec<(i32, StraysRequest)>, RestorePlanError> {
        let mut reports: BTreeMap<i32, BrokerStorageReport> = BTreeMap::new();
        for &(broker, partition, end_offset) in strays {
            reports.entry(broker).or_default().strays.push(Stray {
                name: format!("orders-{partition}.0-stray"),
                log_dir: "logs".into(),
                topic: "orders".into(),
                partition,
                topic_id: Some(ID),
                reason: StrayReason::Unassigned,
                start_offset: 0,
                end_offset,
                last_epoch: Some(0),
                high_watermark: 0,
                size_bytes: 1,
            });
        }
        let topic = existing.map(|id| ExistingTopic { name: "orders".into(), id, partitions: 1 });
        Ok(plan_restore(&reports, &StrayFilter::default(), topic.as_slice(), options)?.requests)
    }

    #[test]
    fn a_lost_topic_is_created_on_the_brokers_that_have_it() {
        let planned = plan(&[(1, 0, 5), (2, 0, 9), (3, 1, 4)], None, &RestoreOptions::default());
        let replicas = vec![vec![2, 1], vec![3]];
        let create = StraysRequest::Create { topic: "orders".into(), topic_id: ID, replicas };
        assert_eq!(planned, Ok(vec![(2, create)]));
    }

    #[test]
    fn nothing_is_replaced_or_left_empty_unless_asked() {
        let error =
            |strays, existing| plan(strays, existing, &RestoreOptions::default()).unwrap_err();
        assert_eq!(error(&[], None), RestorePlanError::NothingSelected);
        assert_eq!(error(&[(1, 0, 5), (1, 2, 5)], None), RestorePlanError::Missing(1));
        assert_eq!(error(&[(1, i32::MAX, 5)], None), RestorePlanError::InvalidPartition(i32::MAX));
        assert_eq!(
            error(&[(1, 0, 5)], Some(ID)),
            RestorePlanError::PartitionsExist("orders".into())
        );
        assert_eq!(
            error(&[(1, 0, 5)], Some(Uuid::max())),
            RestorePlanError::NameTaken("orders".into())
        );
        let replace = RestoreOptions { replace: true, ..RestoreOptions::default() };
        let planned = plan(&[(1, 0, 5), (2, 0, 9)], Some(ID), &replace).unwrap();
        assert!(matches!(planned[..], [(2, StraysRequest::Replace { partition: 0, .. })]));
    }
}
