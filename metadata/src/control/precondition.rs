//! Rejects administrative commands that would make a partition unavailable.
//!
//! Reassignments need no check: they drop an in-sync replica only once its replacement, or every
//! remaining replica, is in sync.

use super::state::{CommandContext, ControllerSettings};
use crate::can_stop::Redundancy;
use crate::{ClusterImage, Command, ControlError};

/// Rejects unregistering a running broker if a partition would then fall below
/// `min.insync.replicas`. The active controller calls this just before it executes the command,
/// with the same `image`.
pub fn check_disruption(
    defaults: &ControllerSettings,
    image: &ClusterImage,
    command: &Command,
) -> Result<(), ControlError> {
    let Command::UnregisterBroker { id } = command else { return Ok(()) };
    if image.brokers.get(id).is_none_or(|broker| broker.fenced) {
        return Ok(());
    }
    let state = CommandContext { defaults, image };
    for partition in image.partitions_on(*id).filter(|it| it.isr.contains(id)) {
        let redundancy = Redundancy {
            members: partition.replicas.len(),
            remaining: partition.isr.len() - 1,
            required: state.min_insync_replicas(partition),
        };
        if let Some(blocker) =
            redundancy.stop_blocker(false, format_args!("partition {}", partition.id))
        {
            return Err(ControlError::InvalidRequest(format!(
                "broker {id} is running, and without it {blocker}; run `janus brokers drain {id}` \
                 and stop the broker first"
            )));
        }
    }
    Ok(())
}
