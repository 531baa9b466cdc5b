//! Property tests with random command sequences: the metadata is valid after every record, and a
//! cleanly elected leader has every acknowledged record.
//!
//! A model of the data runs alongside the image, and tracks which replicas of a partition have all
//! acknowledged records. Writes are acknowledged continuously, whenever a leader has enough in-sync
//! replicas. Brokers lose their unsynced data when they shut down uncleanly, and a replica loses
//! its data when it goes offline.

#[path = "support/steps.rs"]
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use metadata::control::Election;
use metadata::features::LATEST;
use metadata::{
    BrokerId, ClusterImage, Command, ConfigResource, ControlError, ControllerSettings,
    FeatureLevels, Partition, Record, ReplicaState, TopicPartition, Uuid, decide,
};
use proptest::prelude::*;
use steps::{CommandGenerator, CommandTemplate, step};

struct ClusterModel {
    defaults: ControllerSettings,
    image: ClusterImage,
    data: BTreeMap<TopicPartition, AcknowledgedData>,
    script: CommandGenerator,
    /// The highest (leader epoch, partition epoch) seen so far, by topic id and partition.
    epochs: BTreeMap<(Uuid, TopicPartition), (i32, i32)>,
    producer_ids: i64,
}

/// The test model's record of which replicas have a partition's acknowledged records.
#[derive(Clone, Debug, Default)]
struct AcknowledgedData {
    /// The replicas that have all acknowledged records. If empty, some records are permanently
    /// lost.
    complete: BTreeSet<BrokerId>,
}

impl ClusterModel {
    fn new(elr_enabled: bool) -> Self {
        let levels = [Record::FeatureLevels(FeatureLevels::at(LATEST))];
        Self {
            defaults: ControllerSettings { elr_enabled, ..ControllerSettings::default() },
            image: ClusterImage::from_records(&levels),
            data: BTreeMap::new(),
            script: CommandGenerator::default(),
            epochs: BTreeMap::new(),
            producer_ids: 0,
        }
    }

    /// Runs one random step as a controller command and commits its records. `cut` simulates a
    /// controller crash: only that many records are committed, and a new controller takes over.
    fn run(&mut self, step: &CommandTemplate, cut: Option<usize>) {
        let Some(command) = self.script.command(&self.image, step) else { return };
        let encoded = metadata::codec::encode_command(&command);
        assert_eq!(metadata::codec::decode_command(&encoded).as_ref(), Ok(&command));
        let outcome = decide(&self.defaults, &self.image, &command);
        let again = decide(&self.defaults, &self.image, &command);
        assert_eq!(outcome, again, "a decision is a function");
        let Ok(records) = outcome else { return };
        if let Some(id) = self.broker_losing_data(&command) {
            for data in self.data.values_mut() {
                data.complete.remove(&id);
            }
        }
        let kept = cut.unwrap_or(records.len()).min(records.len());
        self.commit_checking_invariants(&records[..kept], &command);
        if kept < records.len() {
            let records = decide(&self.defaults, &self.image, &Command::Reconcile).unwrap();
            self.commit_checking_invariants(&records, &Command::Reconcile);
            for topic in self.image.topics.values() {
                let count = self.image.partitions_of(&topic.name).count();
                assert_eq!(topic.partitions as usize, count, "reconciling counts partitions");
            }
        }
    }

    /// The broker that lost its unsynced data, if `command` registers one after an unclean
    /// shutdown. The loss is modeled only with ELR enabled, because nothing protects against it
    /// otherwise.
    fn broker_losing_data(&self, command: &Command) -> Option<BrokerId> {
        match command {
            Command::RegisterBroker(it) if it.previous_epoch.is_none() => {
                let before = self.image.brokers.get(&it.id);
                let is_new = before.is_none_or(|before| before.incarnation != it.incarnation);
                is_new.then_some(it.id)
            }
            _ => None,
        }
        .filter(|_| self.defaults.elr_enabled)
    }

    fn commit_checking_invariants(&mut self, records: &[Record], command: &Command) {
        let before = self.image.clone();
        for record in records {
            let previous = self.image.clone();
            self.image.apply(record);
            if let Record::Partition(partition) = record {
                self.check_and_track_partition_change(&previous, partition, command);
            }
            self.drop_data_of_unregistered_broker(record, command);
            self.simulate_acknowledged_writes();
            self.assert_invariants();
            self.producer_ids = self.image.producer_ids.as_ref().map_or(0, |ids| ids.next);
        }
        let rebuilt = ClusterImage::from_records(&self.image.records());
        assert!(rebuilt == self.image, "records rebuild the image, and so its indexes");
        assert_eq!(rebuilt.hash(), self.image.hash());
        let mut replayed = before.clone();
        before.delta(&self.image).iter().for_each(|record| replayed.apply(record));
        assert!(replayed == self.image, "the difference leads to the image");
    }

    fn check_and_track_partition_change(
        &mut self,
        before: &ClusterImage,
        after: &Partition,
        command: &Command,
    ) {
        let id = before.topics.get(&after.id.topic).map_or(Uuid::nil(), |topic| topic.id);
        let epochs = self.epochs.entry((id, after.id.clone())).or_insert((-1, -1));
        let known = before.partitions.get(&after.id);
        if id.is_nil() || known.is_none() {
            // The topic or partition is being created, so record its initial state and skip the
            // checks.
            *epochs = (after.leader_epoch, after.partition_epoch);
            let holders = after.isr.iter().copied().collect();
            self.data.insert(after.id.clone(), AcknowledgedData { complete: holders });
            return;
        }
        let known = known.expect("checked above");
        assert!(after.leader_epoch >= epochs.0, "leader epochs never fall: {after:?}");
        if **known != *after {
            assert!(after.partition_epoch > epochs.1, "partition epochs rise: {after:?}");
        }
        if known.leader != after.leader {
            assert!(after.leader_epoch > epochs.0, "a new leader has a new epoch: {after:?}");
        }
        *epochs = (after.leader_epoch, after.partition_epoch);

        for id in after.isr.iter().filter(|id| !known.isr.contains(id)) {
            let is_online = after.replica_state(*id) == ReplicaState::Online;
            assert!(is_online || after.leader == Some(*id), "{id} joined the ISR: {after:?}");
        }

        let data = self.data.entry(after.id.clone()).or_default();
        if self.defaults.elr_enabled {
            data.complete.retain(|id| after.replica_state(*id) != ReplicaState::Offline);
        }
        if let Command::AlterPartition(_) = command {
            // Followers that join the ISR have fetched everything that their leader had.
            data.complete.extend(after.isr.iter().filter(|it| !known.isr.contains(it)));
        }
        let Some(leader) = after.leader.filter(|it| known.leader != Some(*it)) else { return };
        // An election by AlterPartition is never unclean: that request can add a replica to the ISR
        // and make it the leader in one step, by completing a reassignment.
        let unclean = !known.isr.contains(&leader)
            && !known.elr.contains(&leader)
            && !matches!(command, Command::AlterPartition(_));
        let requested = matches!(command, Command::ElectLeader { election: Election::Unclean, .. });
        if unclean || after.recovering {
            assert!(after.recovering, "an unclean leader recovers: {after:?}");
            assert!(
                unclean || known.unverified_last_elr_member().is_some(),
                "{known:?} -> {after:?}"
            );
            assert_eq!(after.unclean_epoch(), Some(after.leader_epoch), "{after:?}");
            let allowed =
                self.image.configs.values().any(|it| {
                    it.get("unclean.leader.election.enable").is_some_and(|it| it == "true")
                });
            assert!(requested || allowed, "nobody allowed an unclean election: {after:?}");
        } else if !data.complete.contains(&leader) {
            assert!(
                data.complete.is_empty(),
                "{leader} leads {} without all acknowledged records: {known:?} -> {after:?}, \
                 complete {:?}",
                after.id,
                data.complete
            );
        }
        if !data.complete.contains(&leader) {
            // The new leader lacks acknowledged records. Accept that loss, and treat its log as the
            // complete one from now on.
            data.complete = BTreeSet::from([leader]);
        }
    }

    /// Updates the model when `command` unregisters a broker: its replicas count as having lost all
    /// data.
    fn drop_data_of_unregistered_broker(&mut self, record: &Record, command: &Command) {
        let Command::UnregisterBroker { id } = command else { return };
        if !self.defaults.elr_enabled {
            return;
        }
        for (partition, data) in &mut self.data {
            if matches!(record, Record::Partition(it) if it.id == *partition)
                || matches!(record, Record::BrokerRemoved(_))
            {
                data.complete.remove(id);
            }
        }
    }

    /// Models an acknowledged write to each partition that has a leader and enough in-sync
    /// replicas. Afterwards, only the ISR members have all acknowledged records.
    fn simulate_acknowledged_writes(&mut self) {
        self.data.retain(|id, _| self.image.partitions.contains_key(id));
        for (id, data) in &mut self.data {
            let partition = &self.image.partitions[id];
            data.complete.retain(|it| partition.replicas.contains(it));
            if partition.leader.is_some()
                && partition.isr.len() >= min_isr(&self.defaults, &self.image, partition)
            {
                data.complete = partition.isr.iter().copied().collect();
            }
        }
    }
}

impl ClusterModel {
    fn assert_invariants(&self) {
        for partition in self.image.partitions.values() {
            self.check_partition(partition);
        }
        for topic in self.image.topics.values() {
            for number in 0..topic.partitions {
                assert!(self.image.partition(&topic.name, number).is_some(), "{topic:?}");
            }
            assert_eq!(self.image.topic_names.get(&topic.id), Some(&topic.name));
        }
        let epochs: BTreeSet<i64> = self.image.brokers.values().map(|it| it.epoch).collect();
        assert_eq!(epochs.len(), self.image.brokers.len(), "broker epochs are unique");
        if let Some(ids) = &self.image.producer_ids {
            assert!(ids.next >= self.producer_ids && ids.next % 1000 == 0);
        }
    }

    fn check_partition(&self, it: &Partition) {
        let distinct = |list: &[BrokerId]| list.iter().collect::<BTreeSet<_>>().len() == list.len();
        assert!(distinct(&it.replicas) && distinct(&it.isr) && distinct(&it.elr), "{it:?}");
        assert!(it.isr.iter().chain(&it.elr).all(|id| it.replicas.contains(id)), "{it:?}");
        assert!(it.elr.iter().all(|id| !it.isr.contains(id)), "ISR and ELR are disjoint: {it:?}");
        assert!(!it.isr.is_empty() || !it.elr.is_empty(), "somebody holds the data: {it:?}");
        assert!(it.leader.is_none_or(|id| it.isr.contains(&id)), "LeaderInIsr: {it:?}");
        let enough = it.isr.len() >= min_isr(&self.defaults, &self.image, it);
        assert!(!enough || it.elr.is_empty(), "a full ISR leaves no ELR: {it:?}");
        assert!(!it.recovering || it.isr.len() <= 1, "recovering alone: {it:?}");
        let serves = |id: &BrokerId| self.image.brokers.get(id).is_some_and(|it| !it.fenced);
        assert!(it.leader.iter().all(serves), "a fenced broker leads nothing: {it:?}");
        if self.defaults.elr_enabled {
            assert!(it.isr.iter().all(serves), "a fenced broker is not in sync: {it:?}");
            assert_eq!(it.leader.is_none(), it.isr.is_empty(), "an ISR has a leader: {it:?}");
        } else {
            assert!(it.elr.is_empty(), "{it:?}");
            assert!(it.isr.len() == 1 || it.isr.iter().all(serves), "only as the last: {it:?}");
        }
        for id in it.adding_replicas.iter().chain(&it.removing_replicas) {
            assert!(it.replicas.contains(id), "{it:?}");
        }
        assert!(!it.recovering || it.leader.is_some(), "only a leader recovers: {it:?}");
        self.check_states(it, enough);
    }

    fn check_states(&self, it: &Partition, has_min_isr: bool) {
        let states = &it.states;
        let mut listed =
            states.offline.iter().chain(&states.read_only).chain(&states.last_known_elr);
        assert!(listed.all(|id| it.replicas.contains(id)), "{it:?}");
        assert!(states.removed.iter().all(|gone| !it.replicas.contains(&gone.broker)), "{it:?}");
        let eligible: Vec<BrokerId> = it.isr.iter().chain(&it.elr).copied().collect();
        assert!(states.last_known_elr.iter().all(|id| !eligible.contains(id)), "{it:?}");
        assert!(!has_min_isr || states.last_known_elr.is_empty(), "{it:?}");
        for id in &states.offline {
            assert_ne!(it.leader, Some(*id), "an offline replica leads: {it:?}");
            assert!(!eligible.contains(id) || eligible.len() == 1, "only as the last: {it:?}");
        }
    }
}

fn min_isr(defaults: &ControllerSettings, image: &ClusterImage, partition: &Partition) -> usize {
    let topic = ConfigResource::Topic(partition.id.topic.clone());
    let value = [topic, ConfigResource::BrokerDefault].into_iter().find_map(|resource| {
        image.configs.get(&resource)?.get("min.insync.replicas")?.parse().ok()
    });
    let settled = partition.replicas.len() - partition.adding_replicas.len();
    let value = value.or(defaults.min_insync_replicas.map(|it| it as usize));
    let counted = if partition.follows_cluster() { settled } else { partition.replicas.len() };
    value.unwrap_or(if settled < 3 { 1 } else { 2 }).min(counted)
}

proptest! {
    #[test]
    fn whatever_happens_the_cluster_is_valid_and_no_acknowledged_record_is_lost(
        steps in prop::collection::vec((step(), prop::option::weighted(0.1, 0..4usize)), 1..120),
        elr_enabled in prop::bool::weighted(0.8),
    ) {
        let mut world = ClusterModel::new(elr_enabled);
        for (step, cut) in &steps {
            world.run(step, *cut);
        }
    }
}

#[test]
fn a_rejected_command_has_an_error_and_no_records() {
    let command = Command::UnregisterBroker { id: 1 };
    let outcome = decide(&ControllerSettings::default(), &ClusterImage::default(), &command);
    assert_eq!(outcome, Err(ControlError::BrokerIdNotRegistered(1)));
}
