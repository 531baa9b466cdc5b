//! The group coordinator's timers.

use crate::{Name, WriteId};

/// Identifies a timer. Each value has at most one deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The time for a group's members to join a rebalance has expired.
    Join { group_id: Name },
    /// The time for a group's members to send SyncGroup has expired.
    Sync { group_id: Name },
    /// The session of a member or a pending member has expired.
    Session { group_id: Name, member_id: Name },
    /// A member of a consumer group has not revoked its partitions, rejoined or synced in time.
    Rebalance { group_id: Name, member_id: Name },
    /// A share group may repeat a failed call to the share coordinator.
    StateCall { group_id: Name },
    /// A write has not been replicated in time.
    Write(WriteId),
    /// The periodic check for expired offsets and empty groups.
    OffsetExpiry,
}
