//! The HTTP endpoint `/can-stop`, which reports whether this broker can be stopped safely.

use std::collections::BTreeMap;

use config::TopicSettings;
use metadata::can_stop::Redundancy;
use metadata::deletion_defaults::broker_settings;
use metadata::{ConfigResource, MinIsr};

use crate::broker::Broker;

pub(super) fn check(broker: &Broker, allow_downtime: bool) -> Result<(), String> {
    if !broker.membership.has_active_lease() {
        return Err("this broker has no session with an active controller".into());
    }
    let (image, me) = (broker.image(), broker.options.id);
    let settings = broker_settings(&broker.settings, &image, me);
    let (mut min_isr, none) = (BTreeMap::new(), BTreeMap::new());
    let blocker = image.partitions_on(me).filter(|it| it.isr.contains(&me)).find_map(|partition| {
        let required = *min_isr.entry(&partition.id.topic).or_insert_with(|| {
            let config = image.configs.get(&ConfigResource::Topic(partition.id.topic.clone()));
            TopicSettings::resolve(&settings, config.map_or(&none, |it| it)).min_insync_replicas
        });
        let redundancy = Redundancy {
            members: partition.replicas.len(),
            remaining: partition
                .isr
                .iter()
                .filter(|id| **id != me && image.is_active(**id))
                .count(),
            required: MinIsr::new(required).of(partition),
        };
        redundancy.stop_blocker(allow_downtime, format_args!("partition {}", partition.id))
    });
    blocker.map_or(Ok(()), |it| Err(it.to_string()))
}
