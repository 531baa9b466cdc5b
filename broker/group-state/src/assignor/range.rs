//! The range assignor.

use super::GroupSpec;
use crate::Partitions;

pub(super) fn assign(spec: &GroupSpec) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); spec.members.len()];
    for (mut subscribers, topics) in spec.topics_by_subscribers() {
        // Sort by instance id, so that a static member keeps its range when it restarts with a new
        // member id.
        subscribers.sort_by_key(|&index| {
            let member = &spec.members[index];
            (member.instance_id.is_none(), &member.instance_id, &member.id)
        });
        for topic in topics {
            let mut partitions = (0..topic.partitions).map(|partition| (topic.id, partition));
            for (served, &index) in subscribers.iter().enumerate() {
                let count = partitions.len().div_ceil(subscribers.len() - served);
                targets[index].extend(partitions.by_ref().take(count));
            }
        }
    }
    targets
}
