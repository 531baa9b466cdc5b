//! The size of a topic's assignment as JSON, which must fit in a znode of 1 MiB. The limits also
//! apply in raft mode, so that a switch to ZooKeeper is always possible.

use crate::{BrokerId, Partition};

/// The limit for creating a topic, and for adding partitions or replicas to it.
pub(crate) const ASSIGNMENT_BYTES_MAX: usize = 1_000_000;
/// The limit while replicas move. A reassignment in progress takes more space than its final
/// assignment, and the largest topic must be able to heal.
pub(crate) const MOVING_ASSIGNMENT_BYTES_MAX: usize = 1_040_000;

/// The replicas, adding replicas and removing replicas of a partition.
pub(crate) type Assignment<'a> = [&'a [BrokerId]; 3];

/// The bytes that the assignment of partition `number` takes.
pub(crate) fn json_bytes(number: i32, assignment: Assignment<'_>) -> usize {
    let digits = |number: i32| number.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1;
    // The JSON of one entry looks like `"12":[1,2,3],`.
    let entry = |replicas: &[BrokerId]| {
        digits(number) + 6 + replicas.iter().map(|id| digits(*id) + 1).sum::<usize>()
    };
    assignment.into_iter().filter(|it| !it.is_empty()).map(entry).sum()
}

impl Partition {
    pub(crate) fn assignment(&self) -> Assignment<'_> {
        [&self.replicas, &self.adding_replicas, &self.removing_replicas]
    }

    pub(crate) fn assignment_bytes(&self) -> usize {
        json_bytes(self.id.partition, self.assignment())
    }
}
