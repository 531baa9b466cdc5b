//! Tests that a partition whose replication factor nobody chose gains replicas as brokers join.

use metadata::FactorSource;
use metadata::healing::ENABLE;

use super::*;

/// One broker, with six partitions whose factor comes from `source`.
fn single_broker(source: FactorSource) -> Cluster {
    let mut cluster = Cluster::new(1, &[&[1][..]; 6]);
    for index in 0..6 {
        let it = cluster.partition(index).clone();
        cluster
            .image
            .apply(&Partition { states: it.states.with_factor_source(source), ..it }.into());
    }
    cluster
}

fn factors(cluster: &Cluster) -> BTreeSet<usize> {
    cluster.image.partitions.values().map(|it| it.replica_counts().settled).collect()
}

fn lacking(cluster: &mut Cluster) -> Option<usize> {
    let is_blocked = cluster.healer.step(&cluster.observation()).is_growth_blocked;
    topics_lacking_replicas(&cluster.image, is_blocked).next().map(|it| it.1)
}

#[test]
fn replicas_are_added_up_to_three_even_without_healing() {
    let mut cluster = single_broker(FactorSource::Cluster);
    cluster.configure(ConfigResource::BrokerDefault, &[(ENABLE, "false")]);
    assert_eq!(cluster.run(20), 0);
    for (id, factor) in [(2, 2), (3, 3), (4, 3)] {
        cluster.start(id);
        assert_eq!(lacking(&mut cluster), None);
        cluster.run(4);
        assert_eq!(factors(&cluster), [factor].into());
    }
    assert!(cluster.image.partitions.values().all(|it| it.states.is_empty()));
    let preferred = cluster.image.partitions.values().map(|it| it.replicas[0]);
    assert_eq!(BTreeSet::from_iter(preferred), [1, 2, 3].into());
}

#[test]
fn an_older_topic_is_reported_and_a_chosen_factor_is_left_alone() {
    for (source, expected) in [(FactorSource::Unrecorded, Some(3)), (FactorSource::User, None)] {
        let mut cluster = single_broker(source);
        assert_eq!(lacking(&mut cluster), None);
        (2..=4).for_each(|id| cluster.start(id));
        assert_eq!((cluster.run(30), lacking(&mut cluster)), (0, expected));
    }
}

#[test]
fn growth_that_is_blocked_is_reported_and_resumes() {
    let mut cluster = single_broker(FactorSource::Cluster);
    cluster.start(2);
    cluster.disks.insert(2, MIB);
    assert_eq!((cluster.run(5), lacking(&mut cluster)), (0, Some(2)));
    cluster.disks.clear();
    cluster.configure(ConfigResource::BrokerDefault, &[(MAINTENANCE, "true")]);
    assert_eq!((cluster.run(20), lacking(&mut cluster)), (0, Some(2)));
    cluster.configure(ConfigResource::BrokerDefault, &[]);
    assert_eq!((cluster.run(20), lacking(&mut cluster)), (6, None));
}

#[test]
fn growth_that_maintenance_holds_back_is_reported_even_without_healing() {
    let mut cluster = single_broker(FactorSource::Cluster);
    cluster.configure(ConfigResource::BrokerDefault, &[(ENABLE, "false"), (MAINTENANCE, "true")]);
    cluster.start(2);
    assert_eq!((cluster.run(5), lacking(&mut cluster)), (0, Some(2)));
}

#[test]
fn a_topic_that_shrank_for_a_cordoned_broker_grows_after_the_cordon() {
    let mut cluster = single_broker(FactorSource::Cluster);
    cluster.start(2);
    cluster.run(4);
    cluster.configure(ConfigResource::Broker(2), &[("cordoned.log.dirs", "*")]);
    for partition in (0..6).map(|it| TopicPartition::new("t", it)) {
        cluster.execute(&Command::PlanReassignment {
            partition,
            replicas: vec![1],
            releases: false,
        });
    }
    assert_eq!((cluster.run(20), factors(&cluster)), (0, [1].into()));
    cluster.configure(ConfigResource::Broker(2), &[]);
    assert_eq!((cluster.run(4), factors(&cluster)), (6, [2].into()));
}
