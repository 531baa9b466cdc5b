//! Tests of replica placement and reassignment plans.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const MIB: u64 = 1 << 20;

fn layout(partitions: &[Placement], brokers: &Brokers, sizes: &PartitionSizes) -> ReplicaLayout {
    let mut partitions = partitions.to_vec();
    partitions.sort_by_key(Placement::name);
    ReplicaLayout {
        partitions,
        brokers: brokers.clone(),
        sizes: sizes.clone(),
        ..Default::default()
    }
}

fn balance(partitions: &[Placement], brokers: &Brokers, sizes: &PartitionSizes) -> Vec<Placement> {
    super::balance(&layout(partitions, brokers, sizes))
}

fn drain(
    partitions: &[Placement],
    brokers: &Brokers,
    sizes: &PartitionSizes,
    leaving: i32,
) -> Result<Vec<Placement>, DrainError> {
    super::drain(&layout(partitions, brokers, sizes), leaving)
}

fn disk(total_bytes: u64, free_bytes: u64) -> Disk {
    Disk {
        total_bytes,
        free_bytes,
        spare_bytes: free_bytes.checked_sub(total_bytes / 10),
        replica_bytes_max: None,
    }
}

fn partitions(replicas: &[&[i32]]) -> Vec<Placement> {
    let placement = |(partition, replicas): (usize, &&[i32])| Placement {
        topic: "orders".into(),
        partition: partition as i32,
        replicas: replicas.to_vec(),
    };
    replicas.iter().enumerate().map(placement).collect()
}

fn brokers_in_racks(racks: &[(i32, &str)]) -> Brokers {
    let mut brokers = Brokers::default();
    for &(id, rack) in racks {
        brokers.register(id, (!rack.is_empty()).then_some(rack), Availability::Available);
    }
    brokers
}

/// Replicas and preferred leaders of each broker after a plan.
fn replica_and_leader_counts(
    before: &[Placement],
    plan: &[Placement],
    racks: &Brokers,
) -> Vec<(usize, usize)> {
    let mut after = before.to_vec();
    for placement in plan {
        after[placement.partition as usize] = placement.clone();
    }
    for placement in &after {
        let brokers: BTreeSet<&i32> = placement.replicas.iter().collect();
        assert_eq!(brokers.len(), placement.replicas.len(), "{placement:?}");
    }
    let count = |id: &i32| {
        let held = after.iter().filter(|it| it.replicas.contains(id));
        (held.clone().count(), held.filter(|it| it.replicas[0] == *id).count())
    };
    racks.available().map(|id| count(&id)).collect()
}

#[test]
fn a_topic_is_placed_on_the_brokers_that_are_named() {
    let before = partitions(&[&[1, 2], &[2, 3], &[4, 1]]);
    let plan =
        assign(&layout(&before, &Brokers::default(), &PartitionSizes::new()), &[1, 2]).unwrap();
    let replicas: Vec<&[i32]> = plan.iter().map(|it| &it.replicas[..]).collect();
    // The plan omits the first partition, which is already on brokers 1 and 2.
    assert_eq!(replicas, [[2, 1], [1, 2]]);
}

#[test]
fn draining_moves_only_the_replicas_of_the_drained_broker() {
    let racks = brokers_in_racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
    let before = partitions(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2], &[4, 2, 3]]);
    let plan = drain(&before, &racks, &PartitionSizes::new(), 1).unwrap();
    assert_eq!(plan.len(), 4);
    assert_eq!(plan[0].replicas, [4, 2, 3]);
    assert_eq!(replica_and_leader_counts(&before, &plan, &racks)[0], (0, 0));
    let mut three = racks;
    three.exclude(4);
    let error = drain(&before[..4], &three, &PartitionSizes::new(), 1).unwrap_err().to_string();
    assert!(error.contains("orders-0 has replication factor 3"), "{error}");
}

#[test]
fn an_empty_broker_gets_its_share_of_replicas_and_leaders() {
    let racks = brokers_in_racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
    let before = partitions(&[&[1, 2, 3] as &[i32]; 8]);
    let plan = balance(&before, &racks, &PartitionSizes::new());
    assert_eq!(replica_and_leader_counts(&before, &plan, &racks), [(6, 2); 4]);
    // Broker 4 got two replicas from each other broker, and nothing else moved.
    let newcomers = plan.iter().filter(|it| it.replicas.contains(&4)).count();
    assert_eq!(newcomers, 6);
}

#[test]
fn replicas_stay_in_different_racks() {
    let racks = brokers_in_racks(&[(1, "a"), (2, "b"), (3, "a"), (4, "b")]);
    let before = partitions(&[&[1, 2] as &[i32]; 6]);
    for placement in balance(&before, &racks, &PartitionSizes::new()) {
        assert_eq!(racks.rack_count(&placement.replicas), 2, "{placement:?}");
    }
    assert_eq!(drain(&before[..1], &racks, &PartitionSizes::new(), 1).unwrap()[0].replicas, [3, 2]);
}

#[test]
fn replicas_that_share_a_rack_are_separated() {
    let racks = brokers_in_racks(&[(1, "a"), (2, "a"), (3, "b")]);
    let plan = balance(&partitions(&[&[1, 2]]), &racks, &PartitionSizes::new());
    assert!(plan[0].replicas.contains(&3), "{plan:?}");
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic_and_of_the_bytes() {
    let racks = brokers_in_racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut before, mut sizes) = (Vec::new(), PartitionSizes::new());
        for (topic, count, megabytes) in [("clicks", 24, 900), ("empty", 50, 0), ("orders", 6, 400)]
        {
            for partition in 0..count {
                let replicas = (0..3).map(|it| (partition + it) % 3 + 1).collect();
                before.push(Placement { topic: topic.into(), partition, replicas });
                sizes.insert((topic.into(), partition), random.random_range(0..=megabytes) << 20);
            }
        }
        let mut after = before.clone();
        for moved in balance(&before, &racks, &sizes) {
            let at = after.iter().position(|it| it.name() == moved.name()).unwrap();
            after[at] = moved;
        }
        let spread = |weight: &dyn Fn(&Placement) -> u64| {
            let of = |id| after.iter().filter(|it| it.replicas.contains(&id)).map(weight).sum();
            let totals: BTreeSet<u64> = (1..=4).map(of).collect();
            (*totals.first().unwrap(), *totals.last().unwrap())
        };
        for topic in ["clicks", "empty", "orders"] {
            let (fewest, most) = spread(&|it| u64::from(it.topic == topic));
            assert!(most - fewest <= 1, "seed {seed}: {topic} has {fewest} to {most} replicas");
        }
        let (least, most) = spread(&|it| sizes[&it.name()]);
        assert!(most * 10 <= least * 11, "seed {seed}: {least} to {most} bytes");
        assert_eq!(balance(&after, &racks, &sizes), [], "seed {seed}: a second run moves nothing");
    }
}

#[test]
fn a_new_replication_factor_spreads_replicas_and_leaders_and_moves_no_replica() {
    let brokers = brokers_in_racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
    let resized = |before: &[Placement], factor| {
        resize(&layout(before, &brokers, &PartitionSizes::new()), factor)
    };
    let one = partitions(&[&[1] as &[i32]; 12]);
    let three = resized(&one, 3).unwrap();
    assert_eq!(
        replica_and_leader_counts(&one, &three, &brokers),
        [(12, 3), (8, 3), (8, 3), (8, 3)]
    );
    let two = resized(&three, 2).unwrap();
    assert_eq!(replica_and_leader_counts(&three, &two, &brokers), [(6, 3); 4]);
    assert!(
        two.iter().zip(&three).all(|(a, b)| a.replicas.iter().all(|id| b.replicas.contains(id)))
    );
    assert_eq!(resized(&two, 2), Ok(Vec::new()));
    let error = resized(&two, 5).unwrap_err().to_string();
    assert!(error.contains("cannot have 5 replicas, because only 4 brokers can"), "{error}");
}

#[test]
fn a_new_replication_factor_respects_the_isr_and_the_free_space() {
    let mut brokers = brokers_in_racks(&[(1, "a"), (2, "a"), (3, "b"), (4, "c")]);
    brokers.set_disk(4, disk(100 * MIB, 50 * MIB));
    let before = partitions(&[&[1, 2, 3]]);
    let mut layout = layout(&before, &brokers, &[(before[0].name(), 60 * MIB)].into());
    assert!(matches!(resize(&layout, 4), Err(ResizeError::NoSpace { broker: 4, .. })));
    assert_eq!(resize(&layout, 2).unwrap()[0].replicas, [1, 3]);
    layout.out_of_sync.insert(before[0].name(), vec![3]);
    assert_eq!(resize(&layout, 2).unwrap()[0].replicas, [1, 2]);
}

#[test]
fn a_new_replication_factor_spans_as_many_racks_as_it_can() {
    let mut checked = 0;
    for cluster in (0..500).map(Cluster::generate) {
        let layout = layout(&cluster.partitions, &cluster.brokers, &cluster.sizes);
        for moved in resize(&layout, 3).unwrap_or_default() {
            let before = &cluster.partitions[moved.partition as usize].replicas;
            assert_eq!(BTreeSet::from_iter(&moved.replicas).len(), 3, "{moved:?} {cluster:?}");
            if before.iter().any(|id| cluster.brokers.is_down(*id)) {
                continue;
            }
            let racks = |ids: &[i32]| cluster.brokers.named_rack_count(ids);
            let best = match before.len() {
                4 => racks(before).min(3),
                count => {
                    let usable = Vec::from_iter(cluster.brokers.available().chain(before.clone()));
                    racks(&usable).min(racks(before) + 3 - count)
                }
            };
            assert_eq!(racks(&moved.replicas), best, "{moved:?} {cluster:?}");
            checked += 1;
        }
    }
    assert!(checked > 300, "{checked}");
}

#[test]
fn leaderships_are_passed_on_through_a_third_broker() {
    let brokers = brokers_in_racks(&[(1, ""), (2, ""), (3, "")]);
    let before = partitions(&[&[1, 2], &[1, 2], &[2, 3]]);
    let layout = layout(&before, &brokers, &PartitionSizes::new());
    let plan = even_out_leaders(&layout, &[0, 1, 2], 10);
    assert_eq!(replica_and_leader_counts(&before, &plan, &brokers), [(2, 1), (3, 1), (1, 1)]);
    assert_eq!(even_out_leaders(&layout, &[0, 1], 10), []);
}

#[test]
fn a_move_from_a_rack_to_a_broker_without_one_counts_as_fewer_racks() {
    let brokers = brokers_in_racks(&[(1, "a"), (2, "b"), (3, "")]);
    let layout = layout(&partitions(&[&[1, 2] as &[i32]; 6]), &brokers, &PartitionSizes::new());
    assert!(super::balance(&layout).iter().all(|it| !it.replicas.contains(&3)));
    assert!(super::drain(&layout, 1).unwrap().iter().all(|it| layout.reduces_rack_count(it)));
}

#[test]
fn the_rack_of_a_cordoned_broker_counts() {
    let mut brokers = brokers_in_racks(&[(1, "a"), (2, "b"), (3, "c"), (4, "c")]);
    brokers.exclude(3);
    let plan = balance(&partitions(&[&[1, 2, 3] as &[i32]; 6]), &brokers, &PartitionSizes::new());
    assert!(plan.iter().all(|it| !it.replicas.contains(&4)), "{plan:?}");
}

#[test]
fn a_plan_that_does_not_fit_names_the_broker_and_the_sizes() {
    let mut brokers = brokers_in_racks(&[(1, ""), (2, ""), (3, ""), (4, "")]);
    brokers.set_disk(3, disk(200 * MIB, 120 * MIB));
    brokers.set_disk(4, disk(200 * MIB, 90 * MIB));
    let before = partitions(&[&[1, 2], &[1, 2]]);
    let sizes = PartitionSizes::from_iter(before.iter().map(|it| (it.name(), 60 * MIB)));
    let mut layout = layout(&before, &brokers, &sizes);
    let targets = super::drain(&layout, 1).unwrap().into_iter().flat_map(|it| it.replicas);
    assert_eq!(BTreeSet::from_iter(targets), [2, 3, 4].into());
    let (needed_bytes, spare_bytes) = (120 * MIB, 100 * MIB);
    assert_eq!(assign(&layout, &[3, 2]), Err(NoSpace { broker: 3, needed_bytes, spare_bytes }));
    let small_directories =
        Disk { spare_bytes: Some(1 << 40), replica_bytes_max: Some(MIB), ..Disk::default() };
    let mut split = layout.clone();
    split.brokers.set_disk(3, small_directories);
    assert_eq!(assign(&split, &[3, 2]).map_err(|it| it.spare_bytes), Err(MIB));

    // Another topic is being copied to broker 4, and needs 20 MiB more.
    layout.sizes.insert(("other".into(), 0), 50 * MIB);
    layout.adding.insert(("other".into(), 0), [(4, 30 * MIB)].into());
    let error = super::drain(&layout, 1).unwrap_err().to_string();
    assert!(error.contains("needs 63 MB, and broker 4") && error.contains("only 52 MB"), "{error}");
}

#[test]
fn continuous_balancing_stops_and_fills_no_disk() {
    let mut moves = 0;
    for seed in 0..300 {
        let (cluster, mut random) = (Cluster::generate(seed), StdRng::seed_from_u64(seed));
        let mut layout = layout(&cluster.partitions, &cluster.brokers, &cluster.sizes);
        let totals =
            BTreeMap::from_iter((1..=8).map(|id| (id, random.random_range(200..900) * MIB)));
        let used = |layout: &ReplicaLayout, id| -> u64 {
            let held = layout.partitions.iter().filter(|it| it.replicas.contains(&id));
            held.map(|it| layout.sizes[&it.name()]).sum()
        };
        for round in 0.. {
            for (id, total) in &totals {
                layout
                    .brokers
                    .set_disk(*id, disk(*total, total.saturating_sub(used(&layout, *id))));
            }
            let before = layout.clone();
            let plan = rebalance(&layout, &Vec::from_iter(0..12), 3);
            if plan.is_empty() {
                break;
            }
            assert!(round < 30 && plan.len() <= 3, "seed {seed}: {plan:?}");
            for moved in plan {
                let at = layout.index_of(&moved.topic, moved.partition).unwrap();
                let racks = cluster.rack_count(&layout.partitions[at].replicas);
                assert!(cluster.rack_count(&moved.replicas) >= racks, "seed {seed}: {moved:?}");
                (layout.partitions[at], moves) = (moved, moves + 1);
            }
            for (id, total) in &totals {
                assert!(
                    used(&layout, *id) <= used(&before, *id).max(total / 10 * 9),
                    "seed {seed}"
                );
            }
        }
    }
    assert!(moves > 300, "{moves}");
}

/// A random cluster, with brokers in every state and some that the planner does not know.
#[derive(Debug, Default)]
struct Cluster {
    racks: BTreeMap<i32, Option<&'static str>>,
    brokers: Brokers,
    partitions: Vec<Placement>,
    sizes: PartitionSizes,
}

impl Cluster {
    fn generate(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut cluster = Self::default();
        let mut ids: Vec<i32> = (1..=random.random_range(4..=8_i32)).collect();
        for &id in &ids {
            let rack = [Some("a"), Some("b"), Some("c"), None][random.random_range(0..4_usize)];
            cluster.racks.insert(id, rack);
            let availability = match random.random_range(0..10_u8) {
                0 => continue,
                1 => Availability::Fenced,
                2 | 3 => Availability::Excluded,
                _ => Availability::Available,
            };
            cluster.brokers.register(id, rack, availability);
        }
        for partition in 0..12 {
            ids.shuffle(&mut random);
            let replicas = ids[..random.random_range(1..=4_usize)].to_vec();
            let placement = Placement { topic: format!("t{}", partition % 2), partition, replicas };
            cluster.sizes.insert(placement.name(), random.random_range(0..100_u64) << 20);
            cluster.partitions.push(placement);
        }
        cluster
    }

    fn rack_count(&self, replicas: &[i32]) -> usize {
        BTreeSet::from_iter(replicas.iter().map(|id| self.racks[id])).len()
    }

    /// Asserts the invariants of a planned reassignment, and returns the previous replicas.
    fn check_move_and_get_old_replicas(&self, moved: &Placement) -> &[i32] {
        let before = &self.partitions[moved.partition as usize].replicas;
        assert_eq!(BTreeSet::from_iter(&moved.replicas).len(), before.len(), "{moved:?} {self:?}");
        let is_allowed = |id: &i32| before.contains(id) || self.brokers.is_available(*id);
        assert!(moved.replicas.iter().all(is_allowed), "{moved:?} {self:?}");
        before
    }
}

#[test]
fn balancing_never_lowers_the_number_of_racks() {
    let mut checked = 0;
    for cluster in (0..500).map(Cluster::generate) {
        for moved in balance(&cluster.partitions, &cluster.brokers, &cluster.sizes) {
            let before = cluster.check_move_and_get_old_replicas(&moved);
            assert!(
                cluster.rack_count(&moved.replicas) >= cluster.rack_count(before),
                "{moved:?} {cluster:?}"
            );
            checked += 1;
        }
    }
    assert!(checked > 300, "{checked}");
}

#[test]
fn draining_reaches_as_many_racks_as_any_replacement() {
    let mut checked = 0;
    for cluster in (0..500).map(Cluster::generate) {
        let plan = drain(&cluster.partitions, &cluster.brokers, &cluster.sizes, 1);
        for moved in plan.unwrap_or_default() {
            let before = cluster.check_move_and_get_old_replicas(&moved);
            assert!(!moved.replicas.contains(&1), "{moved:?} {cluster:?}");
            let staying: Vec<i32> = before.iter().copied().filter(|id| *id != 1).collect();
            if staying.iter().all(|id| cluster.brokers.contains(*id)) {
                let targets = cluster.brokers.available().filter(|id| !before.contains(id));
                let best = targets
                    .map(|id| cluster.rack_count(&[staying.clone(), vec![id]].concat()))
                    .max();
                assert_eq!(
                    Some(cluster.rack_count(&moved.replicas)),
                    best,
                    "{moved:?} {cluster:?}"
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 300, "{checked}");
}

#[test]
fn a_new_partition_spans_as_many_racks_as_it_can() {
    for seed in 0..500 {
        let cluster = Cluster::generate(seed);
        let usable =
            cluster.brokers.iter().filter(|(_, it)| it.availability != Availability::Excluded);
        let usable: Vec<i32> = usable.map(|(id, _)| id).collect();
        let has_leader = cluster.brokers.available().next().is_some();
        for factor in 1..=4 {
            let placed = stripe(&cluster.brokers, seed, 0..10, factor);
            assert_eq!(placed.is_ok(), has_leader && factor <= usable.len(), "{cluster:?}");
            for replicas in placed.unwrap_or_default() {
                let best = cluster.rack_count(&usable).min(factor);
                assert_eq!(cluster.rack_count(&replicas), best, "{replicas:?} {cluster:?}");
                assert!(replicas.iter().all(|id| usable.contains(id)), "{replicas:?} {cluster:?}");
            }
        }
    }
}
