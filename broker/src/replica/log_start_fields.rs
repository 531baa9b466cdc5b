//! Tells a follower how much of the leader's log start offset DeleteRecords has ordered.
//!
//! Followers do not use `LastStableOffset`. If retention has deleted more than was ordered, that
//! field is -2 minus the ordered offset. An older leader never sends such a value, so all of its
//! deletions count as ordered.

use kafka::messages::fetch::PartitionData;

use super::LeaderLogStart;

pub fn set_for_follower(response: &mut PartitionData, start: LeaderLogStart) {
    response.log_start_offset = start.offset;
    if start.ordered < start.offset {
        response.last_stable_offset = -2 - start.ordered;
    }
}

pub fn leader_log_start(response: &PartitionData) -> LeaderLogStart {
    let offset = response.log_start_offset;
    let ordered = match response.last_stable_offset {
        encoded @ ..-1 => (-2 - encoded).min(offset),
        _ => offset,
    };
    LeaderLogStart { offset, ordered, high_watermark: response.high_watermark }
}
