//! Tests that the controller moves no replica to a broker that would delete its data.

use super::*;

const FOREVER: Option<(&str, &str)> = Some(("log.retention.hours", "-1"));

/// Brokers 1 to 3 keep records forever, and have all replicas. The others have Kafka's defaults.
fn with_new_brokers(brokers: BrokerId) -> Cluster {
    let rotated: [&[BrokerId]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    let mut cluster = Cluster::new(brokers, &rotated.repeat(4));
    cluster.files.extend((1..=3).map(|id| (id, FOREVER)));
    cluster
}

fn conditions(cluster: &Cluster) -> Vec<String> {
    let reasons = cluster.settings().brokers_that_delete_more(&cluster.image);
    reasons.iter().map(ToString::to_string).collect()
}

#[test]
fn balancing_leaves_a_broker_with_a_shorter_retention_empty_until_that_no_longer_matters() {
    let remedies: [fn(&mut Cluster); 5] = [
        |it| it.files.extend([(4, FOREVER)]),
        |it| it.configure(ConfigResource::Broker(4), &[("log.retention.ms", "-1")]),
        |it| it.configure(ConfigResource::Topic("t".into()), &[("retention.ms", "5")]),
        |it| it.configure(ConfigResource::Topic("t".into()), &[("cleanup.policy", "compact")]),
        |it| {
            let values = [(BALANCING, "true"), ("log.retention.ms", "5")];
            it.configure(ConfigResource::BrokerDefault, &values);
        },
    ];
    for remedy in remedies {
        let mut cluster = with_new_brokers(4);
        cluster.enable_balancing();
        assert_eq!(cluster.run(100), 0);
        assert_eq!(
            conditions(&cluster),
            ["broker 4 would delete data of topic t that broker 1 keeps: its log.retention.ms is \
              604800000, not -1"]
        );
        remedy(&mut cluster);
        cluster.run(100);
        assert!(cluster.bytes_on(4) > 0 && conditions(&cluster).is_empty());
    }
}

#[test]
fn healing_takes_another_broker_or_says_why_it_waits() {
    let mut cluster = with_new_brokers(5);
    cluster.fence(1);
    assert_eq!(cluster.run(2 * DELAY), 0);
    assert!(
        cluster.status.to_string().contains("waits: broker 4 would delete"),
        "{}",
        cluster.status
    );
    cluster.files.insert(5, FOREVER);
    cluster.run(20);
    assert!(cluster.is_fully_replicated() && cluster.bytes_on(4) == 0);
}

#[test]
fn the_settings_of_a_lost_broker_do_not_block_its_healing() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3]]);
    cluster.files.insert(1, FOREVER);
    cluster.fence(1);
    cluster.run(DELAY + 10);
    assert!(cluster.is_fully_replicated());
}

#[test]
fn a_broker_that_reports_no_settings_stops_balancing_but_not_healing() {
    for silent in [&[4][..], &[1, 2, 3], &[1, 2, 3, 4]] {
        let mut cluster = with_new_brokers(4);
        cluster.files.extend(silent.iter().map(|id| (*id, None)));
        cluster.enable_balancing();
        assert_eq!(cluster.run(100), 0);
        cluster.fence(1);
        cluster.run(DELAY + 10);
        assert!(cluster.is_fully_replicated());
    }
}

#[test]
fn a_planned_move_is_cancelled_when_its_target_begins_to_delete_more() {
    for is_healing in [false, true] {
        let mut cluster = with_new_brokers(4);
        cluster.files.insert(4, FOREVER);
        cluster.stalled.extend(0..12);
        if is_healing {
            (0..12).for_each(|index| cluster.reassign(index, &[1, 2, 3]));
            cluster.fence(1);
        } else {
            cluster.enable_balancing();
        }
        let started = cluster.run(DELAY + 10);
        cluster.configure(ConfigResource::Broker(4), &[("log.retention.bytes", "1000")]);
        assert!(started > 0 && cluster.run(1) == started);
        cluster.run(100);
        assert_eq!((cluster.run(100), cluster.image.partitions_on(4).count()), (0, 0));
    }
}

#[test]
fn a_plan_is_dropped_if_a_setting_changes_before_it_starts() {
    for resource in [ConfigResource::Broker(4), ConfigResource::Topic("t".into())] {
        let mut cluster = with_new_brokers(4);
        cluster.configure(ConfigResource::Broker(4), &[("log.retention.ms", "-1")]);
        cluster.configure(ConfigResource::Topic("t".into()), &[("retention.ms", "-1")]);
        cluster.enable_balancing();
        cluster.wants_usage = true;
        let plan = Healer::default().step(&cluster.observation()).plan;
        assert!(!plan.is_empty());
        cluster.configure(resource, &[]);
        assert_eq!(cluster.execute_plan(plan), 0);
    }
}

#[test]
fn an_explicit_assignment_proceeds_with_a_warning() {
    let mut cluster = with_new_brokers(4);
    cluster.stalled.insert(0);
    let (partition, replicas) = (TopicPartition::new("t", 0), Some(vec![4, 2, 3]));
    let commands = [Command::ReassignPartition { partition, replicas }];
    assert!(cluster.settings().find_harmful_assignment(&cluster.image, &commands).is_some());
    cluster.execute(&commands[0]);
    assert_eq!(cluster.run(100), 0);
}
