//! Derives the broker's conditions from its current state. `replica/storage_conditions.rs` has
//! those of its log directories and replicas.

use std::sync::Arc;

use conditions::{Condition, ConditionList, kinds};
use metadata::{BrokerId, ClusterImage, MirrorState};
use telemetry::ConditionMonitor;

use crate::blocking;
use crate::broker::Broker;
use crate::replica::{dynamic_settings, list_storage_conditions};

/// Checks the conditions periodically, so that they are logged even if no tool asks.
pub async fn check_periodically(broker: Arc<Broker>) {
    loop {
        tokio::time::sleep(ConditionMonitor::INTERVAL).await;
        let broker = broker.clone();
        blocking::run(move || check(&broker)).await.ok();
    }
}

/// Returns the current conditions. May block on the lock of a replica.
pub fn check(broker: &Broker) -> Vec<Condition> {
    broker.condition_monitor.check(|list| {
        list_storage_conditions(&broker.replicas, list);
        broker.share.list_conditions(list);
        if let Some(rejection) = broker.membership.rejection.message() {
            list.add(kinds::METADATA_STORE_REJECTED, rejection);
        }
        let image = broker.image();
        list_stopped_mirrors(&image, broker.options.id, list);
        let settings = dynamic_settings(&broker.settings, &image, broker.options.id);
        for message in settings.overridden_by_dynamic() {
            list.add(kinds::SETTING_OVERRIDDEN, message);
        }
    })
}

/// Each stopped topic is listed by one broker: the leader of its first partition.
fn list_stopped_mirrors(image: &ClusterImage, me: BrokerId, list: &mut ConditionList) {
    for mirror in image.mirrored_topics() {
        if let MirrorState::Stopped(reason) = mirror.state
            && image.partition(&mirror.topic, 0).is_some_and(|it| it.leader == Some(me))
        {
            let (topic, name, why) = (&mirror.topic, &mirror.name, reason.explanation());
            list.add(kinds::MIRROR_STOPPED, format!("topic {topic} of mirror {name}: {why}"));
        }
    }
}
