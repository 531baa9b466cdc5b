//! The first elections in metadata that was adopted from Apache Kafka.

use metadata::contract::{broker, partition};
use metadata::control::{ControllerSettings, RegisterBroker, decide};
use metadata::{ClusterImage, Command, Partition, Record, Topic, Uuid};

/// Starts broker 1, and returns the state of a partition that broker 2 led when Kafka stopped.
/// Broker 2 never returns. `previous_epoch` is from broker 1's clean shutdown marker.
fn partition_after_broker_1_starts(isr: &[i32], previous_epoch: Option<i64>) -> Partition {
    let topic = Topic { name: "orders".into(), id: Uuid::from_u128(1), partitions: 1 };
    let left = Partition { leader: Some(2), isr: isr.into(), ..partition("orders", 0, &[2, 1]) };
    let mut image = ClusterImage::from_records(&[Record::Topic(topic), left.into()]);
    let sample = broker(1, 1);
    let registration = RegisterBroker {
        id: 1,
        incarnation: sample.incarnation,
        listeners: sample.listeners,
        rack: None,
        log_dirs: Vec::new(),
        previous_epoch,
    };
    for command in [
        Command::Reconcile,
        Command::RegisterBroker(registration),
        Command::UnfenceBroker { id: 1, epoch: 1 },
    ] {
        decide(&ControllerSettings::default(), &image, &command)
            .unwrap()
            .iter()
            .for_each(|it| image.apply(it));
    }
    Partition::clone(image.partition(&"orders".into(), 0).unwrap())
}

#[test]
fn a_replica_that_was_in_sync_and_stopped_cleanly_leads() {
    assert_eq!(partition_after_broker_1_starts(&[2, 1], Some(-1)).leader, Some(1));
}

#[test]
fn any_other_replica_waits_for_the_last_leader() {
    for partition in [
        partition_after_broker_1_starts(&[2, 1], None),
        partition_after_broker_1_starts(&[2], Some(-1)),
    ] {
        assert_eq!((partition.leader, &*partition.elr), (None, &[2][..]));
    }
}
