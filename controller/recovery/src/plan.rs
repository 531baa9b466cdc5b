//! Plans a metadata recovery from the metadata copies and log reports that the servers sent. No
//! I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use metadata::identity::is_same_cluster;
use metadata::log_election::{self, awaited_brokers};
use metadata::log_report::{LogReports, LogState};
use metadata::{
    Broker, BrokerId, ClusterImage, ControllerId, FeatureLevels, Partition, Position, Record, Uuid,
    migration,
};
use mutants::Mutant;
use serde::Serialize;

use crate::Error;
use crate::access::{self, OmittedAccessChange};
use crate::survey::SurvivingMetadata;
use crate::topics::{self, OmittedConfig, OmittedTopic, RestoredTopic};
use metadata_copy::{ImageCopy, Origin};

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub export: Option<ExportedMetadata>,
    /// The name of the metadata copy to recover from, instead of the best one. If it is set, even
    /// an intact store is replaced.
    pub copy: Option<String>,
    /// Elect leaders without waiting for replicas that do not respond or are offline.
    pub accept_data_loss: bool,
}

#[derive(Clone, Debug)]
pub struct ExportedMetadata {
    pub name: String,
    pub position: Position,
    pub image: ClusterImage,
}

/// The surviving metadata and logs that were found, and what a recovery would do with them.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// Whether the recovery replaces the metadata store. If false, the store is intact, and only
    /// partitions are recovered.
    pub replaces_store: bool,
    pub copies: Vec<CopySummary>,
    pub silent_controllers: Vec<ControllerId>,
    /// Registered brokers that did not report their logs.
    pub silent_brokers: Vec<BrokerId>,
    pub restored_topics: Vec<RestoredTopic>,
    pub omitted_topics: Vec<OmittedTopic>,
    pub omitted_configs: Vec<OmittedConfig>,
    pub omitted_access: Vec<OmittedAccessChange>,
    /// What changes because the copy is below the lowest supported `janus.version`.
    pub migration: Vec<String>,
    /// Partitions that get no leader unless the operator accepts data loss.
    pub waiting: Vec<WaitingPartition>,
    #[serde(skip)]
    pub(crate) source: ImageCopy,
    /// The metadata to recover from, with the topics that were restored from logs added.
    #[serde(skip)]
    pub(crate) image: ClusterImage,
}

#[derive(Clone, Debug, Serialize)]
pub struct CopySummary {
    pub name: String,
    pub generation: u32,
    pub term: u64,
    pub offset: u64,
    pub topics: usize,
    pub partitions: usize,
    /// The role of this metadata copy in the recovery. It is `chosen` for the copy to recover from.
    /// Any other copy is described relative to the chosen one: `same`, `superseded`, `older`,
    /// `newer`, `diverged` or `another store`.
    pub status: &'static str,
}

/// A leaderless partition, and the brokers whose logs are needed before a leader can be elected
/// cleanly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct WaitingPartition {
    pub topic: Arc<str>,
    pub partition: i32,
    pub brokers: Vec<BrokerId>,
}

impl WaitingPartition {
    pub(crate) fn new(partition: &Partition, mut brokers: Vec<BrokerId>) -> Self {
        brokers.sort_unstable();
        Self { topic: partition.id.topic.clone(), partition: partition.id.partition, brokers }
    }
}

impl Plan {
    pub(crate) fn new(
        survey: &SurvivingMetadata,
        controllers: &[ControllerId],
        copy: Option<&str>,
    ) -> Result<Self, Error> {
        let best = choose_source_copy(survey, copy)?;
        let intact = survey
            .served_image()
            .filter(|served| copy.is_none() && is_store_intact(survey, served, best));
        let (source, replaces_store) = (intact.unwrap_or(best), intact.is_none());
        let (restored_topics, omitted_topics) =
            topics::find_restored_and_omitted_topics(survey, source, replaces_store);
        let mut image = ClusterImage::clone(&source.image);
        if source.origin == Origin::Logs {
            image.apply(&Record::FeatureLevels(levels_of_rebuilt_metadata(survey)));
        }
        if let Some(obstacle) = migration::obstacles(&image).pop().filter(|_| replaces_store) {
            return Err(Error::NotMigratable(obstacle));
        }
        let migration = if replaces_store { migration::effects(&image, None) } else { Vec::new() };
        for topic in &restored_topics {
            topic.request.records(&image).iter().for_each(|record| image.apply(record));
        }
        if replaces_store {
            image = migration::migrated(&image);
            add_brokers_from_newer_copies(&mut image, survey, source);
            clear_isrs(&mut image, survey, source);
            raise_counters(&mut image, survey);
        }
        let reports = survey.log_reports();
        let waiting = image.partitions.values().filter_map(|partition| {
            let brokers = blocking_brokers(
                &image,
                image.topics.get(&partition.id.topic)?.id,
                partition,
                &reports,
            );
            (!brokers.is_empty()).then(|| WaitingPartition::new(partition, brokers))
        });
        Ok(Self {
            replaces_store,
            migration,
            copies: survey.non_empty_copies().map(|copy| summary(copy, source)).collect(),
            silent_controllers: controllers
                .iter()
                .copied()
                .filter(|id| !survey.quorum.0.contains_key(id))
                .collect(),
            silent_brokers: image
                .brokers
                .keys()
                .copied()
                .filter(|id| !reports.contains_key(id))
                .collect(),
            restored_topics,
            omitted_topics,
            omitted_configs: topics::omitted_configs(survey, source),
            omitted_access: access::omitted_changes(survey, source),
            waiting: waiting.collect(),
            source: source.clone(),
            image,
        })
    }

    /// Whether this recovery plan told the operator that the partition's log is unavailable on each
    /// of `brokers`, because the log is missing or the broker does not respond. This can be false
    /// despite a loss, because a broker may discover a missing log only after the recovery.
    pub(crate) fn announced_log_loss(&self, partition: &Partition, brokers: &[BrokerId]) -> bool {
        let key = (&partition.id.topic, partition.id.partition);
        self.waiting.binary_search_by_key(&key, |it| (&it.topic, it.partition)).is_ok_and(|index| {
            brokers.iter().all(|id| {
                self.waiting[index].brokers.contains(id) || self.silent_brokers.contains(id)
            })
        })
    }

    /// Whether this recovery plan needs no new approval, because it does nothing beyond the plan
    /// that the operator already approved (`confirmed`).
    pub(crate) fn is_covered_by(&self, confirmed: &Self) -> bool {
        self.replaces_store == confirmed.replaces_store
            && self.image.topics == confirmed.image.topics
            && self.image.configs == confirmed.image.configs
            && self.omitted_topics == confirmed.omitted_topics
            && BTreeSet::from_iter(&self.waiting)
                .is_subset(&BTreeSet::from_iter(&confirmed.waiting))
    }
}

/// Chooses the copy of the metadata to recover from. Unless `name` selects one, this is the copy
/// that equals or extends the metadata of the most brokers, because brokers hold the data. Choosing
/// the highest epoch and offset would be unsafe, since an empty or restored store may have the
/// highest.
fn choose_source_copy<'a>(
    survey: &'a SurvivingMetadata,
    name: Option<&str>,
) -> Result<&'a ImageCopy, Error> {
    if let Some(name) = name {
        if survey.copies.contains_key(&(Origin::Logs, -1)) && survey.log_reports().is_empty() {
            return Err(Error::NoCopy);
        }
        return survey.non_empty_copies().find(|it| it.name() == name).ok_or_else(|| {
            Error::UnknownCopy {
                name: name.to_owned(),
                known: survey.non_empty_copies().map(ImageCopy::name).collect(),
            }
        });
    }
    let is_rejected = survey.store_rejected;
    let rank = |copy: &&ImageCopy| {
        // Rank each copy of the metadata by the number of servers whose metadata it equals or
        // extends. Ignore servers whose metadata has no topics, because they have no data to lose.
        let with_topics = || survey.non_empty_copies().filter(|it| !it.image.topics.is_empty());
        let continued = |origin| {
            with_topics().filter(|it| it.origin == origin && copy.descends_from(it)).count()
        };
        let votes = [Origin::Broker, Origin::Export, Origin::Memory].map(continued);
        let is_trusted = !is_rejected || copy.origin != Origin::Store;
        (votes, !copy.image.brokers.is_empty(), is_trusted, copy.position, copy.origin)
    };
    let best =
        survey.non_empty_copies().filter(|it| it.origin != Origin::Superseded).max_by_key(rank);
    // Do not recover from a newly bootstrapped store, which has none of the lost metadata.
    let is_usable = |it: &&ImageCopy| {
        !it.image.brokers.is_empty()
            || it.origin == Origin::Export
            || survey.broker_copies().next().is_some()
    };
    best.filter(is_usable).ok_or(Error::NoCopy)
}

fn is_store_intact(survey: &SurvivingMetadata, served: &ImageCopy, best: &ImageCopy) -> bool {
    let stored = survey.copies.get(&(Origin::Store, served.node));
    let is_edited = stored
        .is_some_and(|it| it.position == served.position && it.fingerprint != served.fingerprint);
    let mut exports = survey.non_empty_copies().filter(|it| it.origin == Origin::Export);
    !is_edited && served.descends_from(best) && exports.all(|it| served.descends_from(it))
}

/// Adds to `image` the brokers that registered after `source`, the metadata chosen for the
/// recovery, was written. Partitions may have been reassigned to those brokers.
fn add_brokers_from_newer_copies(
    image: &mut ClusterImage,
    survey: &SurvivingMetadata,
    source: &ImageCopy,
) {
    let newer = survey
        .non_empty_copies()
        .filter(|it| is_same_cluster(&it.image, &source.image) && !source.descends_from(it));
    for broker in newer.flat_map(|it| it.image.brokers.values()) {
        if !image.brokers.contains_key(&broker.id) {
            image.apply(&Record::Broker(Broker { fenced: true, ..Broker::clone(broker) }));
        }
    }
}

/// Clears all ISRs in the recovered metadata, because they may be outdated.
///
/// If a broker that hosts the partition may have newer metadata than `source` (the copy being
/// recovered), the replica list may be incomplete. The last known leader is then cleared too, which
/// makes the election wait for all brokers. Otherwise the replica list is complete, because a new
/// replica can fetch only from a leader whose metadata lists it.
fn clear_isrs(image: &mut ClusterImage, survey: &SurvivingMetadata, source: &ImageCopy) {
    let is_covered = |it: &&ImageCopy| {
        it.position.epoch.generation == source.position.epoch.generation && source.descends_from(it)
    };
    let covered: BTreeSet<BrokerId> =
        survey.broker_copies().filter(is_covered).map(|it| it.node).collect();
    for before in image.partitions.clone().values() {
        let mut after = before.without_leader_isr_and_elr();
        if !after.replicas.iter().all(|id| covered.contains(id)) {
            after.last_known_leader = None;
        }
        if mutants::active(Mutant::TrustOldIsr) {
            after = Partition::clone(before);
        }
        for other in survey.non_empty_copies().filter_map(|it| it.image.partitions.get(&before.id))
        {
            after.leader_epoch = after.leader_epoch.max(other.leader_epoch);
            after.partition_epoch = after.partition_epoch.max(other.partition_epoch);
        }
        image.apply(&Record::from(after));
    }
}

/// Raises the producer id, broker epoch and feature level counters to the highest values in any
/// copy of the metadata. Ids and epochs are then never reused, and feature levels never decrease.
fn raise_counters(image: &mut ClusterImage, survey: &SurvivingMetadata) {
    let images = || survey.non_empty_copies().map(|it| &*it.image);
    if let Some(ids) = images().filter_map(|it| it.producer_ids.as_deref()).max_by_key(|it| it.next)
    {
        image.apply(&Record::ProducerIds(ids.clone()));
    }
    if let Some(epoch) = images().map(metadata::recovery::last_broker_epoch).max() {
        image.apply(&Record::LastBrokerEpoch(epoch));
    }
    let related: Vec<&ClusterImage> = images().filter(|it| is_same_cluster(it, image)).collect();
    if let Some(levels) =
        related.iter().filter_map(|it| it.feature_levels.as_deref()).max_by_key(|it| it.epoch)
    {
        image.apply(&Record::FeatureLevels(levels.clone()));
    }
}

/// Returns the brokers whose logs a partition needs before it can elect a leader cleanly.
fn blocking_brokers(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> Vec<BrokerId> {
    let is_offline = |id: &BrokerId| {
        let log = reports.get(id).and_then(|it| it.logs.get(&(topic_id, partition.id.partition)));
        log.is_some_and(|log| log.state == LogState::Offline)
    };
    let is_gone = |id: &BrokerId| !reports.contains_key(id) || is_offline(id);
    let is_blocked = match &partition.leader {
        Some(leader) => is_offline(leader),
        None if log_election::has_complete_log(image, topic_id, partition, reports) => false,
        None => {
            let mut eligible = partition.isr.iter().chain(&partition.elr);
            eligible.all(is_gone) || awaited_brokers(image, partition).iter().any(is_gone)
        }
    };
    if !is_blocked {
        return Vec::new();
    }
    let is_in_doubt = partition.without_leader_isr_and_elr().last_known_leader.is_none();
    let others = image.brokers.keys().filter(|_| is_in_doubt);
    let needed: BTreeSet<BrokerId> = partition.replicas.iter().chain(others).copied().collect();
    needed.into_iter().filter(is_gone).collect()
}

fn summary(copy: &ImageCopy, source: &ImageCopy) -> CopySummary {
    let status = if (copy.origin, copy.node) == (source.origin, source.node) {
        "chosen"
    } else if copy.fingerprint == source.fingerprint {
        "same"
    } else if copy.origin == Origin::Superseded {
        "superseded"
    } else if source.descends_from(copy) {
        "older"
    } else if copy.descends_from(source) {
        "newer"
    } else if is_same_cluster(&copy.image, &source.image) {
        "diverged"
    } else {
        "another store"
    };
    CopySummary {
        name: copy.name(),
        generation: copy.position.epoch.generation,
        term: copy.position.epoch.term,
        offset: copy.position.offset,
        topics: copy.image.topics.len(),
        partitions: copy.image.partitions.len(),
        status,
    }
}

/// The feature levels of metadata that is rebuilt from the logs. A cluster that is known not to be
/// finalized keeps its levels, because servers of the previous release may have to join it.
fn levels_of_rebuilt_metadata(survey: &SurvivingMetadata) -> FeatureLevels {
    let copies = survey.non_empty_copies().filter(|it| !it.image.topics.is_empty());
    let newest = copies.max_by_key(|it| it.position).map(|it| migration::migrated(&it.image));
    let known = newest.and_then(|it| it.feature_levels.as_deref().cloned());
    let brokers = survey.broker_copies().map(|it| it.max_level);
    known
        .unwrap_or_else(|| FeatureLevels::at(brokers.fold(survey.quorum.highest_level(), Ord::min)))
}
