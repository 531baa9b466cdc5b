//! The backup of a cluster: the runs that belong to its history, the newest metadata, and the copies
//! of each partition in the order of preference.
//!
//! All of that follows from the manifests and their lists, without reading a log. So every machine
//! restores the same metadata, whichever logs it then reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::directory::ClusterId;
use jiff::{SignedDuration, Timestamp};
use kafka::PartitionId;
use metadata::backup::{MetadataCut, RestoredEnd};
use metadata::healing::FORMER_REPLICATION_FACTOR;
use metadata::recovery::first_recovered_epoch;
use metadata::switch::FIRST_GENERATION;
use metadata::{
    BrokerIds, ClusterImage, Config, ConfigResource, Lineage, Partition, Record, TopicPartition,
};
use util::text;
use util::words::{count_with_noun, list};
use uuid::Uuid;

use crate::catalog::{Outline, Run, Runs, Store};
use crate::error::{Error, Result};
use crate::location::Location;
use crate::manifest::LogCopy;
use crate::objects::Checksum;

/// The runs of one round of backups start within this time.
const ROUND_MAX: SignedDuration = SignedDuration::from_hours(1);

pub struct BackupSet {
    /// Differs between any two backups.
    pub(crate) id: Uuid,
    pub(crate) cluster_id: ClusterId,
    pub(crate) image: ClusterImage,
    /// The encrypted SCRAM credentials that belong to `image`, until they are added to it.
    pub(crate) sealed_users: Option<String>,
    pub(crate) cut: MetadataCut,
    /// The part and the start of the run with the newest metadata.
    pub(crate) metadata_part: usize,
    pub(crate) started: Timestamp,
    pub(crate) left_out: BTreeSet<i32>,
    pub(crate) store: Store,
    /// Oldest first.
    pub(crate) runs: Vec<Run>,
    /// The backup runs whose manifest or list of logs is corrupt, as part index and start time.
    pub(crate) corrupt_runs: Vec<(usize, Timestamp)>,
    /// The runs that are too many controller failovers away to prove that they have this history.
    unproven: BTreeSet<usize>,
    /// The indexes of a run and of a log in it, best first.
    copies: BTreeMap<PartitionId, Vec<(usize, usize)>>,
    pub(crate) warnings: Vec<String>,
}

/// The copy of a partition in one run. It has every record that was acknowledged before that started.
#[derive(Clone, Copy)]
pub(crate) struct Copy<'a> {
    pub(crate) run: &'a Run,
    pub(crate) log: &'a LogCopy,
    pub(crate) is_unproven: bool,
}

type Outlined = (Run, Option<Outline>);

impl BackupSet {
    /// The backed-up metadata, which may be of an earlier release.
    pub fn metadata(&self) -> &ClusterImage {
        &self.image
    }

    /// Takes the runs at `location` that started before `before`. With `topic`, takes only those
    /// that saw the last topic of that name.
    pub fn open(
        location: &Location,
        before: Option<Timestamp>,
        topic: Option<&str>,
    ) -> Result<Self> {
        let store = Store::open(location)?;
        let Runs { readable, corrupt } = store.runs(before)?;
        let mut warnings = Vec::new();
        for (index, part) in store.parts.iter().enumerate() {
            if !readable.iter().any(|it| it.part == index) {
                warnings.push(format!("{} has no finished backup", part.name()));
            }
        }
        let outlined = readable.into_iter().map(|it| store.outline(&it).map(|line| (it, line)));
        let mut runs: Vec<Outlined> = outlined.collect::<Result<_>>()?;
        let is_empty = runs.is_empty();
        let not_found = || {
            let (path, since) =
                (location.path.clone(), before.map(|it| format!(" from before {it}")));
            let since = since.unwrap_or_default();
            match store.corrupt_files().into_iter().next() {
                None => match topic.filter(|_| !is_empty || before.is_some()) {
                    Some(it) => {
                        Error::NoTopic { path, what: format!("{}{since}", text::escape(it)) }
                    }
                    None => Error::NotFound {
                        path,
                        what: format!("finished backup of a broker{since}"),
                    },
                },
                Some(first) => Error::Damaged {
                    first: first.into(),
                    others: String::new(),
                    outcome: "no run with intact metadata is left to restore from",
                },
            }
        };
        if let Some(name) = topic {
            warnings.extend(keep_runs_of_topic(&mut runs, name));
        }
        let (last, outline) = runs.iter().rfind(|it| it.1.is_some()).ok_or_else(not_found)?;
        let path = |run: &Run| &store.parts[run.part].path;
        let cluster_id = ClusterId::parse(&last.manifest.cluster_id)
            .map_err(|reason| Error::corrupt(path(last), reason))?;
        let history = (bootstrap_id(last), outline.as_ref().and_then(|it| it.lineage.clone()));
        for (run, _) in &runs {
            Error::check_cluster(path(run), &run.manifest.cluster_id, cluster_id)?;
        }
        let is_own = |(run, outline): &Outlined| {
            let lineage = outline.as_ref().and_then(|it| it.lineage.as_ref());
            match lineage.zip(history.1.as_ref()) {
                _ if bootstrap_id(run).is_some_and(|it| Some(it) != history.0) => Some(false),
                Some((own, last)) => have_one_history(own, last),
                None => Some(true),
            }
        };
        let parts = |runs: &[Outlined]| BTreeSet::from_iter(runs.iter().map(|it| it.0.part));
        let all_parts = parts(&runs);
        runs.retain(|it| is_own(it) != Some(false));
        warnings.extend(all_parts.difference(&parts(&runs)).map(|it| {
            format!("{} is ignored, because it is from before a restore", store.parts[*it].name())
        }));
        let unproven =
            BTreeSet::from_iter((0..runs.len()).filter(|it| is_own(&runs[*it]).is_none()));
        let usable = runs.iter().filter(|it| it.1.is_some() && is_own(it).is_some());
        let (newest, broker) = usable
            .filter_map(|(run, _)| Some((run, run.manifest.broker.as_ref()?)))
            .max_by_key(|(run, it)| (it.cut.position, run.manifest.started_ms))
            .ok_or_else(not_found)?;
        let image = store.metadata(newest)?.ok_or_else(not_found)?;
        let (cut, metadata_part, started) = (broker.cut.clone(), newest.part, newest.started());
        let sealed_users = broker.sealed_users.clone();
        let runs = Vec::from_iter(runs.into_iter().map(|it| it.0));
        let last_runs = BTreeMap::from_iter(runs.iter().map(|it| (it.part, it)));
        for (part, run) in last_runs.into_iter().filter(|_| topic.is_none()) {
            let name = store.parts[part].name();
            warnings.extend(run.manifest.describe_omissions().map(|it| format!("{name}: {it}")));
        }
        let of_brokers = runs.iter().filter(|it| it.manifest.broker.is_some());
        let mut identity = Vec::from_iter(of_brokers.flat_map(|it| it.manifest.encode()));
        identity.extend(started.as_millisecond().to_be_bytes());
        Ok(Self {
            id: Uuid::from_bytes(*Checksum::of(&identity).0.first_chunk().expect("it is longer")),
            copies: rank_copies(&runs, &unproven),
            left_out: BTreeSet::new(),
            corrupt_runs: corrupt,
            cluster_id,
            image,
            sealed_users,
            cut,
            metadata_part,
            started,
            store,
            runs,
            unproven,
            warnings,
        })
    }

    /// Leaves brokers and controllers out of the cluster that is restored. A partition that was only
    /// on those brokers moves to another.
    pub fn without_servers(mut self, ids: &BTreeSet<i32>) -> Result<Self> {
        let image = &self.image;
        let is_known =
            |id: &i32| self.has_broker(*id) || self.cut.voters.iter().any(|it| it.id == *id);
        if let Some(id) = ids.iter().find(|it| !is_known(it)) {
            return Err(Error::Usage(format!("--without: the backup has no broker or voter {id}")));
        }
        let brokers = Vec::from_iter(image.brokers.keys().copied().filter(|it| !ids.contains(it)));
        self.cut.voters.retain(|it| !ids.contains(&it.id));
        if ids.is_empty() {
            return Ok(self);
        } else if brokers.is_empty() || self.cut.voters.is_empty() {
            return Err(Error::Usage("--without must leave a broker and a controller".into()));
        }
        let affected =
            image.partitions.values().filter(|it| it.replicas.iter().any(|id| ids.contains(id)));
        let mut changes =
            Vec::from_iter(affected.zip(brokers.iter().cycle()).map(|(old, spare)| {
                let mut replicas = old.replicas.clone();
                replicas.retain(|it| !ids.contains(it));
                replicas.extend(replicas.is_empty().then_some(*spare));
                let (adding_replicas, removing_replicas) = (BrokerIds::new(), BrokerIds::new());
                let old = Partition::clone(old);
                Record::from(Partition { replicas, adding_replicas, removing_replicas, ..old })
            }));
        let shrunk = Vec::from_iter(changes.iter().filter_map(|it| {
            let Record::Partition(new) = it else { return None };
            let former = image.partitions.get(&new.id)?.target_replicas().count();
            (former > new.replicas.len()).then(|| (new.id.topic.clone(), former))
        }));
        if !shrunk.is_empty() {
            self.warnings.push(format!(
                "--without leaves {} with fewer replicas, which may be too few for \
                 min.insync.replicas; add replicas with `janus topics move TOPIC \
                 --replication-factor N` after the start",
                count_with_noun(shrunk.len(), "partition")
            ));
        }
        changes.extend(former_factor_records(image, shrunk));
        changes.iter().for_each(|it| self.image.apply(it));
        self.id = Uuid::new_v5(&self.id, list(ids).as_bytes());
        self.left_out.clone_from(ids);
        Ok(self)
    }

    pub(crate) fn has_broker(&self, id: i32) -> bool {
        self.image.brokers.contains_key(&id) || self.image.partitions_on(id).next().is_some()
    }

    /// The copies of a partition, best first. There is none of the transaction log.
    pub(crate) fn copies_of(&self, id: &TopicPartition) -> Vec<Copy<'_>> {
        let key = self.image.topics.get(&id.topic).map(|it| (it.id, id.partition));
        let copy = |&(index, log): &(usize, usize)| {
            let run = &self.runs[index];
            Copy { run, log: &run.logs[log], is_unproven: self.unproven.contains(&index) }
        };
        key.and_then(|it| self.copies.get(&it)).into_iter().flatten().map(copy).collect()
    }

    /// Where a partition's best copy ends, and the highest leader epoch of what a restore appends.
    /// Each copy has its own epoch below that, so that replicas which were restored from different
    /// copies notice where they diverge.
    pub(crate) fn end_of(&self, id: &TopicPartition) -> RestoredEnd {
        let time = self.started.duration_since(Timestamp::UNIX_EPOCH).max(SignedDuration::ZERO);
        let floor = first_recovered_epoch(FIRST_GENERATION, time.unsigned_abs());
        let copies = self.copies_of(id);
        let unused = copies.iter().map(|it| it.log.last_epoch.saturating_add(1));
        RestoredEnd {
            offset: copies.first().map_or(0, |it| it.log.end_offset),
            leader_epoch: unused.fold(floor, i32::max).saturating_add(copies.len() as i32),
        }
    }

    /// How many runs of a part started after `time`, corrupt ones too.
    pub(crate) fn later_runs(&self, part: usize, time: Timestamp) -> usize {
        let readable = self.runs.iter().map(|it| (it.part, it.started()));
        let all = readable.chain(self.corrupt_runs.iter().copied());
        all.filter(|it| it.0 == part && it.1 > time).count()
    }

    pub(crate) fn has_corrupt_run_after(&self, part: usize, time: Timestamp) -> bool {
        self.corrupt_runs.iter().any(|it| it.0 == part && it.1 > time)
    }

    /// Whether the broker whose cluster metadata is restored made a later backup whose metadata is
    /// corrupt. The restore then loses the changes in between.
    pub(crate) fn has_later_corrupt_metadata(&self) -> bool {
        let (part, time) = (self.metadata_part, self.started);
        let mut later = self.runs.iter().filter(|it| it.part == part && it.started() > time);
        self.has_corrupt_run_after(part, time)
            || later.any(|it| {
                it.manifest.broker.is_some() && self.store.metadata(it).is_ok_and(|it| it.is_none())
            })
    }

    /// Whether the machines have backed up again since this run.
    pub(crate) fn is_outdated(&self, run: &Run) -> bool {
        let later = |part| self.later_runs(part, run.started());
        later(run.part) > 0
            || self.started.duration_since(run.started()) > ROUND_MAX
            || (0..self.store.parts.len()).any(|it| later(it) > 1)
    }

    /// The newest readable run of each part.
    pub(crate) fn newest_runs(&self) -> impl Iterator<Item = &Run> {
        BTreeMap::from_iter(self.runs.iter().map(|it| (it.part, it))).into_values()
    }
}

/// Returns a warning if an earlier topic had the same name.
fn keep_runs_of_topic(runs: &mut Vec<Outlined>, name: &str) -> Option<String> {
    let id_in = |it: &Outlined| it.1.as_ref()?.topics.get(name).copied();
    let id = runs.iter().rev().find_map(id_in);
    let has_earlier = runs.iter().filter_map(id_in).any(|it| Some(it) != id);
    runs.retain(|it| {
        id.is_some_and(|id| id_in(it) == Some(id) || it.0.logs.iter().any(|it| it.topic_id == id))
    });
    // The topic was deleted during such a run.
    runs.iter_mut().filter(|it| id_in(it) != id).for_each(|it| it.1 = None);
    let first = runs.first().filter(|_| has_earlier)?.0.started();
    Some(format!(
        "the backup also has an earlier topic of this name; --before {first} chooses that"
    ))
}

fn bootstrap_id(run: &Run) -> Option<Uuid> {
    run.manifest.broker.as_ref()?.cut.bootstrap_id
}

/// Whether the newest controller term that both have recorded is the same. Two restores of one backup
/// share a bootstrap id, but no term. `None` if one of them has forgotten that term.
fn have_one_history(one: &Lineage, other: &Lineage) -> Option<bool> {
    let count = |it: &Lineage| it.dropped_terms.saturating_add(it.terms.len() as u64);
    let shared = count(one).min(count(other));
    let nonce = |it: &Lineage| {
        let index = shared.checked_sub(it.dropped_terms)?.checked_sub(1)?;
        it.terms.get(usize::try_from(index).ok()?).map(|it| it.nonce)
    };
    if one == other { Some(true) } else { Some(nonce(one)? == nonce(other)?) }
}

/// Orders the copies of each partition, best first. Of one broker's copies, the newer wins. Copies of
/// different brokers are compared by leader epoch and log end offset, because clocks may differ.
fn rank_copies(
    runs: &[Run],
    unproven: &BTreeSet<usize>,
) -> BTreeMap<PartitionId, Vec<(usize, usize)>> {
    let mut by_part = BTreeMap::<PartitionId, BTreeMap<usize, Vec<(usize, usize)>>>::new();
    for (index, run) in runs.iter().enumerate() {
        for (at, log) in run.logs.iter().enumerate() {
            by_part.entry(log.key()).or_default().entry(run.part).or_default().push((index, at));
        }
    }
    let rank = |mut parts: BTreeMap<usize, Vec<(usize, usize)>>| {
        let mut ranked = Vec::new();
        loop {
            let heads = parts.values().filter_map(|it| it.last().copied());
            let log = |(index, at): (usize, usize)| &runs[index].logs[at];
            let last_epoch = heads.clone().map(|it| log(it).last_epoch).max();
            let best = heads.max_by_key(|it| {
                // A log that retention has emptied has no leader epoch.
                let epoch = Some(log(*it).last_epoch).filter(|it| *it >= 0).or(last_epoch);
                (!unproven.contains(&it.0), epoch, log(*it).end_offset, it.0)
            });
            let Some(best) = best else { return ranked };
            ranked.extend(parts.get_mut(&runs[best.0].part).and_then(Vec::pop));
        }
    };
    by_part.into_iter().map(|(key, parts)| (key, rank(parts))).collect()
}

/// Records in each topic's configs the most replicas that one of its `shrunk` partitions had, so that
/// the controller can report the loss.
fn former_factor_records(image: &ClusterImage, mut shrunk: Vec<(Arc<str>, usize)>) -> Vec<Record> {
    shrunk.sort_unstable();
    let records = BTreeMap::from_iter(shrunk).into_iter().map(|(topic, factor)| {
        let resource = ConfigResource::Topic(topic);
        let mut values = image.configs.get(&resource).map(|it| (**it).clone()).unwrap_or_default();
        values.entry(FORMER_REPLICATION_FACTOR.into()).or_insert_with(|| factor.to_string());
        Record::Config(Config { resource, values })
    });
    records.collect()
}
