//! Tests that the metadata records the removal of replicas from brokers that are down.

use metadata::contract::{broker, partition};
use metadata::deletion_proof::DELETION_PROOFS_MAX;
use metadata::features::REPLICA_STATES;
use metadata::{
    BrokerId, ClusterImage, Command, ControllerSettings, DeletionCause, DeletionProof,
    FeatureLevels, Partition, Record, Topic, TopicPartition, Uuid, decide,
};

/// A cluster in which only broker 1 is active, with one partition per topic.
fn cluster(topics: usize, replicas: &[BrokerId]) -> ClusterImage {
    let mut image = ClusterImage::from_records(&[
        Record::FeatureLevels(FeatureLevels::at(REPLICA_STATES)),
        Record::Broker(broker(1, 1)),
    ]);
    for number in 0..topics {
        let (name, id) = (format!("topic-{number}"), Uuid::from_u128(1 + number as u128));
        image.apply(&Partition { isr: vec![1].into(), ..partition(&name, 0, replicas) }.into());
        image.apply(&Record::Topic(Topic { name: name.into(), id, partitions: 1 }));
    }
    image
}

fn move_all_to_broker_1(image: &mut ClusterImage) {
    let defaults = ControllerSettings::default();
    let ids: Vec<TopicPartition> = image.partitions.keys().cloned().collect();
    for partition in ids {
        let command = Command::ReassignPartition { partition, replicas: Some(vec![1]) };
        let records = decide(&defaults, image, &command).unwrap();
        records.iter().for_each(|record| image.apply(record));
    }
}

#[test]
fn draining_a_large_broker_drops_no_deletion_proof() {
    let mut image = cluster(DELETION_PROOFS_MAX + 1, &[1, 2]);
    let deletion =
        DeletionProof { sequence: 0, topic_id: Uuid::max(), cause: DeletionCause::TopicDeleted };
    image.apply(&Record::DeletionProof(deletion));
    move_all_to_broker_1(&mut image);
    let proven = image.partitions.values().filter(|it| it.removal_epoch(2) == Some(1));
    assert_eq!(proven.count(), DELETION_PROOFS_MAX + 1);
    assert_eq!(Vec::from_iter(image.deletion_proofs.values().map(|it| **it)), [deletion]);
}

#[test]
fn a_partition_holds_a_limited_number_of_deletion_proofs() {
    let mut image = cluster(1, &Vec::from_iter(1..=10));
    move_all_to_broker_1(&mut image);
    let partition = image.partitions.values().next().unwrap();
    assert!(partition.states.removed.iter().map(|it| it.broker).eq(3..=10), "{partition:?}");
    let global = DeletionCause::Reassigned { partition: 0, broker: 2, leader_epoch: 1 };
    assert_eq!(Vec::from_iter(image.deletion_proofs.values().map(|it| it.cause)), [global]);
}
