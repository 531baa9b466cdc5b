//! Finds the critical path of an outage in the deliveries to a share group.
//!
//! A leader delivers records only while it can read and write the group's state. So the outage lasts
//! until the partition has a leader, and that leader a share coordinator, which may have moved too.
//! A ShareFetch request also waits for its acknowledgements, which may be of other partitions.

use recorder::{Event, PartitionId};

use crate::path::{CriticalPathBuilder, CriticalPathSteps, Outage, OutagePhase};
use crate::recording::{CLOCK_ERROR_US, RecordedEvent, events_between};
use crate::writes::add_leader_changes;

/// Explains an interval in which a share group received no record of a partition. `None` if no
/// leader has read or waited for a share group's state meanwhile.
pub fn explain_delivery_outage(
    events: &[RecordedEvent],
    partition: &PartitionId,
    outage: Outage,
) -> Option<CriticalPathSteps> {
    let (events, mut path) = (outage.select_events(events), CriticalPathBuilder::new(outage));
    let since = events_between(events, outage.fault_us, outage.to_us + CLOCK_ERROR_US);
    let of = |id: &PartitionId| {
        Vec::from_iter(since.iter().filter(|it| it.event.partition() == Some(id)))
    };
    let own = of(partition);
    let (leader, own_group) = own.iter().rev().find_map(|it| match &it.event {
        Event::ShareStateCall { group, .. } => Some((it.server, group)),
        _ => None,
    })?;
    add_leader_changes(&mut path, events, &own);
    for call in since.iter().filter(|it| it.server == leader) {
        let Event::ShareStateCall { partition: called, group, state_partition, is_read, took_us } =
            &call.event
        else {
            continue;
        };
        if called != partition && (*is_read || group != own_group) {
            continue;
        }
        let began_us = call.at_us.saturating_sub(*took_us);
        path.add_step(OutagePhase::Client, began_us, &leader, &"called the share coordinator", &[]);
        let mut state = of(state_partition);
        state.retain(|it| it.at_us <= call.at_us + CLOCK_ERROR_US);
        add_leader_changes(&mut path, events, &state);
        let loaded = state.iter().rfind(|it| matches!(it.event, Event::CoordinatorLoaded { .. }));
        loaded
            .into_iter()
            .for_each(|it| path.extend_to_event(OutagePhase::CoordinatorLoad, it, &[]));
        path.extend_to_event(OutagePhase::ShareState, call, &[]);
    }
    // If the producer was slower than the consumer, the first record arrives only now.
    for it in own.iter().filter(|it| it.server == leader) {
        match it.event {
            Event::FirstAppend { .. } => path.extend_to_event(OutagePhase::Client, it, &[]),
            Event::HighWatermarkAdvanced { .. } => {
                path.extend_to_event(OutagePhase::Replicate, it, &[])
            }
            _ => {}
        }
    }
    Some(path.finish(true))
}
