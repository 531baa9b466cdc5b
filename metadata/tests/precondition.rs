//! Tests which brokers may be unregistered without making a partition unavailable.

use metadata::contract::{broker, partition};
use metadata::control::check_disruption;
use metadata::{
    Broker, BrokerId, ClusterImage, Command, ControllerSettings, Partition, Record, Topic, Uuid,
};

/// Returns the brokers that may be unregistered. Brokers 1 to 3 have a replica, and are fenced
/// unless they are in `isr`. Broker 4 has none.
fn removable_brokers(isr: &[BrokerId]) -> Vec<BrokerId> {
    let mut image = ClusterImage::default();
    for id in 1..=4 {
        let fenced = id != 4 && !isr.contains(&id);
        image.apply(&Record::Broker(Broker { fenced, ..broker(id, id.into()) }));
    }
    image.apply(&Partition { isr: isr.into(), ..partition("orders", 0, &[1, 2, 3]) }.into());
    image.apply(&Record::Topic(Topic { name: "orders".into(), id: Uuid::max(), partitions: 1 }));
    let defaults =
        ControllerSettings { min_insync_replicas: Some(2), ..ControllerSettings::default() };
    let check = |id| check_disruption(&defaults, &image, &Command::UnregisterBroker { id });
    (1..=4).filter(|id| check(*id).is_ok()).collect()
}

#[test]
fn a_broker_that_the_minimum_isr_needs_cannot_be_unregistered() {
    assert_eq!(removable_brokers(&[1, 2, 3]), [1, 2, 3, 4]);
    assert_eq!(removable_brokers(&[1, 2]), [3, 4]);
    assert_eq!(removable_brokers(&[1]), [2, 3, 4]);
}
