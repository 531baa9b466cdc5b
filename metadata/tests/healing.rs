//! Tests when the controller moves replicas by itself, and to which brokers. The brokers are a model
//! that reports sizes and completes copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::control::{AlterPartition, empty_brokers, topics_lacking_replicas};
use metadata::healing::throttles::{ADDED_ENTRIES, LISTS, RATES, REPLACED_RATES};
use metadata::healing::{
    BALANCING, ConfigExpiry, Disk, DiskUsage, FencingTimes, Healer, MAINTENANCE, MovePlan,
    Observation, Options, PAUSE, Status, UsageReports, leftover_throttles,
};
use metadata::{
    Broker, BrokerId, ClusterImage, Command, Config, ConfigResource, ControllerSettings,
    FeatureLevels, Partition, Record, ReplicaState, Topic, TopicPartition, Uuid, contract, decide,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

mod growth;

const DELAY: u64 = 60;
const TOPIC_ID: Uuid = Uuid::from_u128(9);
const MIB: u64 = 1 << 20;

/// Brokers with the same remainder by 3 share a rack. The usual topic is `t`.
#[derive(Default)]
struct Cluster {
    image: ClusterImage,
    committed: Vec<Arc<Partition>>,
    healer: Healer,
    fencing: FencingTimes,
    expiry: ConfigExpiry,
    wants_usage: bool,
    status: Status,
    now: Duration,
    sizes: Vec<u64>,
    /// The size of a broker's disk, if it is not ample.
    disks: BTreeMap<BrokerId, u64>,
    /// The partitions whose copies make no progress.
    stalled: BTreeSet<i32>,
    silent: BTreeSet<BrokerId>,
    are_uploads_overdue: bool,
}

impl Cluster {
    fn new(brokers: BrokerId, partitions: &[&[BrokerId]]) -> Self {
        let mut cluster = Self { sizes: vec![100 * MIB; partitions.len()], ..Self::default() };
        cluster.image.apply(&Record::FeatureLevels(FeatureLevels::at(metadata::features::LATEST)));
        (1..=brokers).for_each(|id| cluster.start(id));
        for (index, replicas) in (0..).zip(partitions) {
            cluster.image.apply(&contract::partition("t", index, replicas).into());
        }
        let partitions = partitions.len() as i32;
        cluster.image.apply(&Record::Topic(Topic { name: "t".into(), id: TOPIC_ID, partitions }));
        cluster
    }

    /// Each partition has one replica in each rack of six brokers.
    fn striped(partitions: i32) -> Self {
        let replicas =
            |at: i32| Vec::from_iter((0..3).map(|it| (at + it) % 3 + 1 + 3 * ((at / 3) >> it & 1)));
        let all = Vec::from_iter((0..partitions).map(replicas));
        Self::new(6, &Vec::from_iter(all.iter().map(Vec::as_slice)))
    }

    fn start(&mut self, id: BrokerId) {
        let rack = Some((id % 3).to_string());
        self.image.apply(&Record::Broker(Broker { rack, ..contract::broker(id, 1) }));
        self.fencing.observe(&self.image, self.now);
    }

    fn fence(&mut self, id: BrokerId) {
        self.execute(&Command::FenceBroker { id, epoch: 1 });
        self.fencing.observe(&self.image, self.now);
    }

    fn configure(&mut self, resource: ConfigResource, values: &[(&str, &str)]) {
        let values = values.iter().map(|it| (it.0.into(), it.1.into())).collect();
        self.image.apply(&Record::Config(Config { resource, values }));
    }

    fn enable_balancing(&mut self) {
        self.configure(ConfigResource::BrokerDefault, &[(BALANCING, "true")]);
    }

    fn execute(&mut self, command: &Command) {
        let records = decide(&ControllerSettings::default(), &self.image, command).unwrap();
        records.iter().for_each(|it| self.image.apply(it));
    }

    /// Returns the number of commands.
    fn execute_plan(&mut self, mut plan: MovePlan) -> usize {
        let mut count = 0;
        while !plan.is_empty() {
            let commands = plan.take_batch(&self.image);
            commands.iter().for_each(|it| self.execute(it));
            count += commands.len();
        }
        count
    }

    fn set_replica_state(&mut self, index: i32, broker: BrokerId, state: ReplicaState) {
        let mut it = self.partition(index).clone();
        it.isr.retain(|id| *id != broker);
        it.states = it.states.with_replica_state(broker, state);
        self.committed.push(Arc::new(it.clone()));
        self.image.apply(&it.into());
    }

    fn reassign(&mut self, index: i32, replicas: &[BrokerId]) {
        let (partition, replicas) = (TopicPartition::new("t", index), Some(replicas.to_vec()));
        self.execute(&Command::ReassignPartition { partition, replicas });
    }

    fn partition(&self, index: i32) -> &Partition {
        &self.image.partitions[&TopicPartition::new("t", index)]
    }

    fn bytes_on(&self, id: BrokerId) -> u64 {
        let held = self.image.partitions_on(id).filter(|it| !it.adding_replicas.contains(&id));
        held.map(|it| self.size_of(it)).sum()
    }

    /// A topic with a lower id than that of `t` has larger partitions.
    fn size_of(&self, partition: &Partition) -> u64 {
        let below = TOPIC_ID.as_u128() - self.image.topics[&partition.id.topic].id.as_u128();
        self.sizes[partition.id.partition as usize] << below
    }

    fn usage(&self) -> UsageReports {
        let is_reporting = |id: &BrokerId| self.image.is_active(*id) && !self.silent.contains(id);
        let report = |id| {
            let total_bytes = self.disks.get(&id).copied().unwrap_or(1 << 50);
            let free_bytes = total_bytes.saturating_sub(self.bytes_on(id));
            let spare_bytes = free_bytes.checked_sub(total_bytes / 10);
            let led = self.image.partitions_on(id).filter(|it| it.leader == Some(id));
            let key = |it: &Partition| (self.image.topics[&it.id.topic].id, it.id.partition);
            let sizes: BTreeMap<_, _> = led.map(|it| (key(it), self.size_of(it))).collect();
            (
                id,
                DiskUsage {
                    disk: Disk { total_bytes, free_bytes, spare_bytes, replica_bytes_max: None },
                    overdue_uploads: sizes
                        .keys()
                        .copied()
                        .filter(|_| self.are_uploads_overdue)
                        .collect(),
                    sizes,
                },
            )
        };
        self.image.brokers.keys().copied().filter(is_reporting).map(report).collect()
    }

    fn observation(&self) -> Observation {
        let delay = Duration::from_secs(DELAY);
        let options = Options { is_enabled: true, delay, ..ControllerSettings::default().healing };
        Observation {
            options: options.with_dynamic(&self.image),
            image: self.image.clone(),
            committed: self.committed.clone(),
            live: self
                .image
                .brokers
                .keys()
                .copied()
                .filter(|id| self.image.is_active(*id))
                .collect(),
            fenced_for: self.fencing.durations(self.now),
            usage: self.wants_usage.then(|| self.usage()),
            now: self.now,
        }
    }

    fn complete_copies(&mut self) {
        for it in self.image.partitions.clone().values() {
            let joins = |id: &BrokerId| {
                self.image.is_active(*id) && it.replica_state(*id) == ReplicaState::Online
            };
            let isr = Vec::from_iter(it.replicas.iter().copied().filter(joins).map(|id| (id, 1)));
            let Some(leader) = it.leader else { continue };
            if isr.len() > it.isr.len() && !self.stalled.contains(&it.id.partition) {
                self.execute(&Command::AlterPartition(AlterPartition {
                    broker: leader,
                    broker_epoch: 1,
                    topic_id: self.image.topics[&it.id.topic].id,
                    partition: it.id.partition,
                    leader_epoch: it.leader_epoch,
                    partition_epoch: it.partition_epoch,
                    isr,
                    recovering: false,
                }));
            }
        }
    }

    /// Runs for `seconds` of simulated time, and returns the number of commands for moves.
    fn run(&mut self, seconds: u64) -> usize {
        let mut moves = 0;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.complete_copies();
            let step = self.healer.step(&self.observation());
            (self.wants_usage, self.status) = (step.wants_usage, step.status);
            self.committed.clear();
            moves += self.execute_plan(step.plan);
            self.expiry.step(&self.image, self.now).iter().for_each(|it| self.execute(it));
        }
        moves
    }

    fn is_fully_replicated(&self) -> bool {
        self.image.under_replicated == 0
    }

    fn racks(&self, partition: &Partition) -> usize {
        let racks = partition.replicas.iter().map(|id| &self.image.brokers[id].rack);
        BTreeSet::from_iter(racks).len()
    }
}

#[test]
fn replicas_move_within_their_rack_after_the_delay_and_only_once() {
    let mut cluster = Cluster::new(6, &[&[2, 1, 3] as &[_]; 4]);
    cluster.stalled.extend(0..4);
    cluster.fence(1);
    assert_eq!((cluster.run(DELAY - 1), cluster.run(3)), (0, 4));
    assert!(cluster.image.partitions.values().all(|it| *it.replicas == [2, 4, 3, 1]));
    cluster.healer = Healer::default();
    assert_eq!(cluster.run(3 * DELAY), 0);
    assert_eq!(cluster.status.to_string(), "healing of broker 1 is moving 4 partitions");
}

#[test]
fn only_the_return_of_its_own_broker_starts_the_delay_of_a_replica_again() {
    for (restarted, moves) in [(1, 0), (5, 1)] {
        let mut cluster = Cluster::new(6, &[&[1, 2, 3]]);
        cluster.fence(1);
        cluster.run(DELAY - 1);
        cluster.start(restarted);
        cluster.fence(restarted);
        cluster.start(5);
        assert_eq!(cluster.run(DELAY - 1), moves);
    }
}

#[test]
fn a_replica_that_was_usable_between_two_steps_starts_its_delay_again() {
    for (between, moves) in [(ReplicaState::Online, 0), (ReplicaState::Offline, 1)] {
        let mut cluster = Cluster::new(6, &[&[1, 2, 3]]);
        cluster.set_replica_state(0, 2, ReplicaState::ReadOnly);
        cluster.run(DELAY - 1);
        cluster.set_replica_state(0, 2, between);
        cluster.set_replica_state(0, 2, ReplicaState::ReadOnly);
        assert_eq!(cluster.run(DELAY - 1), moves);
        assert_eq!(cluster.run(5), 1 - moves);
    }
}

#[test]
fn a_failover_drops_the_rest_of_a_plan() {
    let mut cluster = Cluster::striped(600);
    cluster.fence(1);
    (cluster.now, cluster.wants_usage) = (Duration::from_secs(DELAY), true);
    let mut plan = Healer::default().step(&cluster.observation()).plan;
    assert_eq!(plan.take_batch(&cluster.image).len(), 100);
    cluster.fence(4);
    assert_eq!(cluster.execute_plan(plan), 0);
}

#[test]
fn a_new_controller_continues_the_delay_that_a_broker_has_measured() {
    let mut cluster = Cluster::new(6, &[&[1, 2, 3]]);
    cluster.fence(1);
    (cluster.healer, cluster.fencing) = Default::default();
    cluster.fencing.observe(&cluster.image, cluster.now);
    cluster.fence(2);
    cluster.run(1);
    assert!(cluster.wants_usage);
    // This controller saw broker 2 being fenced, so it knows better.
    for id in [1, 2] {
        cluster.fencing.adopt(id, Duration::from_secs(DELAY), cluster.now);
    }
    cluster.run(5);
    assert_eq!(BTreeSet::from_iter(cluster.partition(0).replicas.to_vec()), [2, 3, 4].into());
}

#[test]
fn a_full_disk_is_healed_and_blocks_no_other_loss() {
    let mut cluster = Cluster::new(5, &[&[1, 4, 5], &[2, 5, 1], &[2, 4, 1]]);
    cluster.disks.insert(5, 200 * MIB);
    (0..2).for_each(|index| cluster.set_replica_state(index, 5, ReplicaState::ReadOnly));
    cluster.fence(4);
    cluster.run(DELAY + 10);
    assert!(cluster.is_fully_replicated(), "{}", cluster.status);
    assert_eq!((cluster.bytes_on(4), cluster.bytes_on(5)), (0, 0));
}

#[test]
fn a_partition_without_a_leader_is_named_and_blocks_no_later_loss() {
    let mut cluster = Cluster::new(5, &[&[3], &[1, 2, 3], &[4, 2, 1]]);
    for lost in [3, 4] {
        cluster.fence(lost);
        cluster.run(DELAY + 10);
        assert!((1..3).all(|index| cluster.partition(index).isr.len() == 3));
        assert_eq!(
            cluster.status.to_string(),
            "healing of broker 3 waits: t-0 has no leader to copy from"
        );
    }
}

#[test]
fn a_move_whose_target_is_lost_is_planned_again() {
    let mut cluster = Cluster::new(5, &[&[1, 2, 3]]);
    cluster.stalled.insert(0);
    cluster.fence(3);
    cluster.run(DELAY + 10);
    let target = cluster.partition(0).adding_replicas[0];
    cluster.fence(target);
    cluster.stalled.clear();
    cluster.run(DELAY + 10);
    assert_eq!(*cluster.partition(0).replicas, [1, 2, 9 - target]);

    let mut cluster = Cluster::new(5, &[&[1, 2, 3]]);
    cluster.reassign(0, &[4, 2, 3]);
    cluster.fence(4);
    cluster.run(DELAY + 10);
    assert_eq!(*cluster.partition(0).replicas, [1, 2, 3], "the old replica needs no copy");
}

#[test]
fn a_voluntary_move_keeps_its_space_only_if_healing_fits_beside_it() {
    for (disk, is_cancelled) in [(300 * MIB, false), (150 * MIB, true)] {
        let mut cluster = Cluster::new(4, &[&[2], &[1, 2, 3]]);
        cluster.disks.insert(4, disk);
        cluster.stalled.insert(0);
        cluster.reassign(0, &[4]);
        cluster.fence(1);
        cluster.run(DELAY + 10);
        assert_eq!(BTreeSet::from_iter(cluster.partition(1).isr.to_vec()), [2, 3, 4].into());
        assert_eq!(!cluster.partition(0).is_reassigning(), is_cancelled);
    }
}

#[test]
fn each_obstacle_is_named() {
    let waits = |expected: &str, cause: fn(&mut Cluster)| {
        let mut cluster = Cluster::new(4, &[&[1, 2, 3]]);
        cluster.fence(1);
        cause(&mut cluster);
        assert_eq!(cluster.run(3 * DELAY), 0);
        assert!(cluster.status.to_string().contains(expected), "{}", cluster.status);
    };
    waits("is paused", |it| it.configure(ConfigResource::BrokerDefault, &[(MAINTENANCE, "true")]));
    waits("2 brokers are absent at once", |it| it.fence(2));
    waits("t-0 does not fit", |it| it.disks.extend([(4, 110 * MIB)]));
    waits("broker 4 has not reported", |it| it.silent.extend([4]));
    waits("no available broker can take t-0", |it| {
        it.configure(ConfigResource::Broker(4), &[("cordoned.log.dirs", "*")])
    });
}

#[test]
fn planned_moves_together_fit_into_the_free_disk_space() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3] as &[_]; 4]);
    cluster.disks.insert(4, 280 * MIB);
    cluster.stalled.extend(0..4);
    cluster.fence(1);
    assert_eq!(cluster.run(3 * DELAY), 2);
    assert!(cluster.status.to_string().ends_with("(and 1 more partition)"), "{}", cluster.status);
}

#[test]
fn the_brake_allows_two_of_six_brokers_and_not_three() {
    for (lost, heals) in [(&[1, 4] as &[_], true), (&[1, 2, 4], false)] {
        let mut cluster = Cluster::striped(24);
        lost.iter().for_each(|id| cluster.fence(*id));
        assert_eq!(cluster.run(2 * DELAY) > 0, heals);
        assert_eq!(cluster.is_fully_replicated(), heals);
    }
}

#[test]
fn healing_spreads_the_preferred_leaders() {
    let all = Vec::from_iter((0..60).map(|at| Vec::from_iter((0..3).map(|it| (at + it) % 5 + 1))));
    let mut cluster = Cluster::new(5, &Vec::from_iter(all.iter().map(Vec::as_slice)));
    cluster.fence(1);
    cluster.run(DELAY + 10);
    let preferring =
        |id| cluster.image.partitions.values().filter(|it| it.replicas[0] == id).count();
    // Broker 5 shares a rack with broker 2, so it gets none of the partitions that broker 1 led.
    assert_eq!([2, 3, 4, 5].map(preferring), [16, 16, 16, 12]);
}

#[test]
fn after_two_losses_two_empty_brokers_restore_the_racks_and_even_out_the_disks() {
    for seed in 0..10 {
        let (mut cluster, mut random) = (Cluster::striped(36), StdRng::seed_from_u64(seed));
        cluster.sizes.fill_with(|| random.random_range(20..200) * MIB);
        cluster.enable_balancing();
        let lost = [1, random.random_range(2..=6)];
        for id in lost {
            cluster.fence(id);
            cluster.run(random.random_range(1..2 * DELAY));
        }
        cluster.run(2 * DELAY);
        assert!(cluster.is_fully_replicated(), "seed {seed}: {}", cluster.status);
        lost.iter().for_each(|id| cluster.start(id + 6));
        assert_eq!(empty_brokers(&cluster.image).len(), 2);
        cluster.run(120);
        assert_eq!(cluster.run(100), 0, "seed {seed}: moves stop");
        assert!(cluster.image.partitions.values().all(|it| cluster.racks(it) == 3), "seed {seed}");
        let bytes = BTreeSet::from_iter(cluster.usage().keys().map(|id| cluster.bytes_on(*id)));
        assert!(bytes.last().unwrap() * 10 < bytes.first().unwrap() * 12, "seed {seed}: {bytes:?}");
    }
}

#[test]
fn balancing_moves_a_few_at_a_time_and_leaves_explicit_assignments_alone() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3] as &[_]; 40]);
    (0..40).for_each(|index| cluster.reassign(index, &[1, 2, 3]));
    cluster.start(4);
    cluster.enable_balancing();
    assert_eq!(cluster.run(100), 0);
    for index in 0..30 {
        let (partition, replicas) = (TopicPartition::new("t", index), vec![1, 2, 3]);
        cluster.execute(&Command::PlanReassignment { partition, replicas, releases: true });
    }
    cluster.stalled.extend(0..40);
    assert_eq!(cluster.run(100), 5);
    cluster.stalled.clear();
    cluster.run(100);
    assert_eq!(cluster.bytes_on(4) / (100 * MIB), 19);
    assert!((30..40).all(|index| *cluster.partition(index).replicas == [1, 2, 3]));
    assert!((0..30).all(|index| !cluster.partition(index).states.is_explicit));
}

#[test]
fn balancing_waits_for_overdue_uploads() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3] as &[_]; 8]);
    cluster.start(4);
    cluster.enable_balancing();
    cluster.are_uploads_overdue = true;
    assert_eq!(cluster.run(100), 0);
    cluster.are_uploads_overdue = false;
    assert!(cluster.run(100) > 0);
}

#[test]
fn balancing_gives_a_new_broker_its_share_of_the_leaders_of_each_topic() {
    let mut cluster = Cluster::new(3, &[]);
    for (name, id) in [("a", 1), ("b", 2), ("c", 3), ("d", 4)] {
        for at in 0..12 {
            let replicas = [0, 1, 2].map(|it| (at + it) % 3 + 1);
            cluster.image.apply(&contract::partition(name, at, &replicas).into());
        }
        let topic = Topic { name: name.into(), id: Uuid::from_u128(id), partitions: 12 };
        cluster.image.apply(&Record::Topic(topic));
    }
    cluster.sizes = Vec::from_iter((0..12).map(|it| (10 + it) * MIB));
    cluster.enable_balancing();
    cluster.start(4);
    cluster.run(100);
    for topic in cluster.image.topics.keys().take(4) {
        let led = |id| cluster.image.partitions_of(topic).filter(|it| it.replicas[0] == id).count();
        assert_eq!([1, 2, 3, 4].map(led), [3; 4], "topic {topic}");
    }
    assert_eq!(cluster.run(100), 0);
}

#[test]
fn moves_to_a_lost_broker_do_not_use_up_the_moves_of_balancing() {
    let mut cluster = Cluster::new(1, &[&[1] as &[_]; 30]);
    cluster.enable_balancing();
    cluster.stalled.extend(0..30);
    cluster.start(4);
    assert_eq!(cluster.run(5), 5);
    cluster.fence(4);
    cluster.start(7);
    assert_eq!(cluster.run(DELAY / 2), 5);
}

#[test]
fn replicas_leave_a_filling_disk_and_do_not_return() {
    let mut cluster = Cluster::striped(24);
    cluster.disks.insert(1, 1400 * MIB);
    cluster.enable_balancing();
    assert_eq!(cluster.bytes_on(1), 1200 * MIB);
    cluster.run(100);
    assert!(cluster.bytes_on(1) <= 1100 * MIB);
    assert_eq!(cluster.run(100), 0);
}

#[test]
fn a_broker_without_a_rack_gets_only_replicas_that_have_no_other_rack_to_go_to() {
    let mut cluster = Cluster::striped(24);
    cluster.enable_balancing();
    cluster.image.apply(&Record::Broker(Broker { rack: None, ..contract::broker(7, 1) }));
    assert_eq!(cluster.run(100), 0);
    for (lost, gets_replicas) in [(1, false), (4, true)] {
        cluster.fence(lost);
        cluster.run(DELAY + 10);
        assert_eq!(cluster.bytes_on(7) > 0, gets_replicas);
    }
}

#[test]
fn a_topic_lacks_replicas_unless_a_user_has_chosen_fewer() {
    let given = |it: &Cluster| topics_lacking_replicas(&it.image, false).next().map(|it| it.1);
    let mut cluster = Cluster::new(3, &[&[1, 2, 3], &[1, 2]]);
    assert_eq!(given(&cluster), Some(3));
    cluster.reassign(1, &[1, 2]);
    assert_eq!(given(&cluster), None);
    let former = [(metadata::healing::FORMER_REPLICATION_FACTOR, "3")];
    cluster.configure(ConfigResource::Topic("t".into()), &former);
    assert_eq!(given(&cluster), Some(3));
    cluster.reassign(1, &[1, 2, 3]);
    cluster.run(1);
    assert_eq!(given(&cluster), None);
}

#[test]
fn a_pause_expires_unless_it_is_renewed() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3]]);
    cluster.fence(1);
    for renewal in ["60000", "60001", "60002"] {
        cluster.configure(ConfigResource::BrokerDefault, &[(PAUSE, renewal)]);
        assert_eq!((cluster.run(50), &cluster.status), (0, &Status::Paused));
    }
    assert_eq!(cluster.run(15), 1);
    assert!(cluster.image.configs.is_empty());
}

#[test]
fn the_throttles_of_janus_end_with_their_move_and_those_of_an_operator_stay() {
    let mut cluster = Cluster::new(4, &[&[1], &[1]]);
    let (topic, broker) = (ConfigResource::Topic("t".into()), ConfigResource::Broker(2));
    cluster.configure(topic.clone(), &[(LISTS[1], "0:2,1:3"), (ADDED_ENTRIES, "follower/0:2")]);
    cluster
        .configure(broker.clone(), &[(RATES[0], "9"), (RATES[1], "9"), (REPLACED_RATES, "none,5")]);
    cluster.stalled.insert(0);
    cluster.reassign(0, &[2]);
    let before = cluster.image.configs.clone();
    cluster.run(100);
    assert_eq!(cluster.image.configs, before);
    cluster.stalled.clear();
    cluster.run(40);
    assert_eq!(*cluster.image.configs[&topic], [(LISTS[1].into(), "1:3".into())].into());
    assert_eq!(*cluster.image.configs[&broker], [(RATES[1].into(), "5".into())].into());
    assert_eq!(leftover_throttles(&cluster.image).count(), 1);
}

#[test]
#[ignore = "timed"]
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a benchmark")]
fn timed_planning_ten_times_the_partitions_takes_at_most_fifteen_times_as_long() {
    let measure = |partitions, is_healing| {
        let mut cluster = Cluster::striped(partitions);
        cluster.enable_balancing();
        if is_healing {
            cluster.fence(1)
        } else {
            cluster.start(7)
        }
        (cluster.now, cluster.wants_usage) = (Duration::from_secs(DELAY), true);
        let seen = cluster.observation();
        let times = (0..5).map(|_| {
            let start = std::time::Instant::now();
            assert!(!Healer::default().step(&seen).plan.is_empty());
            start.elapsed()
        });
        times.min().unwrap().as_secs_f64()
    };
    for (name, is_healing) in [("healing", true), ("balancing", false)] {
        let (small, large) = (measure(10_000, is_healing), measure(100_000, is_healing));
        eprintln!("  {name}: {small:.3} s and {large:.3} s, {:.1} times", large / small);
        assert!(large <= 15.0 * small);
    }
}

#[test]
fn the_largest_topic_heals_but_gets_no_more_replicas() {
    let mut cluster = Cluster::striped(59_477);
    assert!((999_990..=1_000_000).contains(&cluster.image.assignment_bytes["t"]));
    let (partition, replicas) = (TopicPartition::new("t", 0), Some(vec![1, 2, 3, 4]));
    let command = Command::ReassignPartition { partition, replicas };
    assert!(decide(&ControllerSettings::default(), &cluster.image, &command).is_err());
    cluster.fence(1);
    (cluster.now, cluster.wants_usage) = (Duration::from_secs(DELAY), true);
    cluster.execute_plan(Healer::default().step(&cluster.observation()).plan);
    assert_eq!(cluster.image.partitions.values().filter(|it| it.is_reassigning()).count(), 1_000);
    let records = cluster.image.partitions.values().map(|it| Record::Partition(it.clone()));
    let rebuilt = ClusterImage::from_records(&Vec::from_iter(records));
    assert_eq!(cluster.image.assignment_bytes, rebuilt.assignment_bytes);
}

/// Planning runs on its own thread. A failover can wait only for one batch of a plan.
#[test]
#[ignore = "timed"]
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a benchmark")]
fn timed_applying_the_largest_plan_takes_a_fraction_of_a_failover() {
    // One topic cannot be much larger: its assignment is limited to 1 MB.
    let mut cluster = Cluster::striped(50_000);
    let start = std::time::Instant::now();
    cluster.fence(1);
    let failover = start.elapsed().as_secs_f64();
    (cluster.now, cluster.wants_usage) = (Duration::from_secs(DELAY), true);
    let mut plan = Healer::default().step(&cluster.observation()).plan;
    let mut longest: f64 = 0.0;
    while !plan.is_empty() {
        let start = std::time::Instant::now();
        let mut commands = plan.take_batch(&cluster.image);
        commands.extend(cluster.expiry.step(&cluster.image, cluster.now));
        commands.iter().for_each(|it| cluster.execute(it));
        longest = longest.max(start.elapsed().as_secs_f64());
    }
    eprintln!("  the longest batch: {longest:.3} s; a failover: {failover:.3} s");
    assert_eq!(cluster.image.partitions.values().filter(|it| it.is_reassigning()).count(), 1_000);
    assert!(longest <= failover / 5.0);
}
