//! The response to `/can-stop`.

use std::collections::BTreeMap;

use config::TopicSettings;
use metadata::ConfigResource;
use metadata::can_stop::Redundancy;

use crate::broker::Broker;
use crate::replica::dynamic_settings;

pub(super) fn check(broker: &Broker, allow_downtime: bool) -> Result<(), String> {
    if !broker.membership.is_in_touch() {
        return Err("this broker has no session with an active controller".into());
    }
    let (image, me) = (broker.image(), broker.options.id);
    let settings = dynamic_settings(&broker.settings, &image, me);
    let default = TopicSettings::resolve(&settings, &BTreeMap::new()).min_insync_replicas;
    let blocker = image.partitions_on(me).filter(|it| it.isr.contains(&me)).find_map(|partition| {
        let config = image.configs.get(&ConfigResource::Topic(partition.id.topic.clone()));
        let own = config.and_then(|it| it.get("min.insync.replicas")?.parse().ok());
        let redundancy = Redundancy {
            members: partition.replicas.len(),
            remaining: partition
                .isr
                .iter()
                .filter(|id| **id != me && image.is_active(**id))
                .count(),
            required: own.unwrap_or(default).max(1) as usize,
        };
        redundancy.check(allow_downtime, format_args!("partition {}", partition.id))
    });
    blocker.map_or(Ok(()), |it| Err(it.to_string()))
}
