//! Derives the conditions of the log directories and the replicas.
//!
//! This runs every few seconds, so it must not lock every replica. Each source locks only the
//! affected ones.

use conditions::{ConditionList, kinds};
use strays::HaltedFollower;

use super::ReplicaManager;
use super::duties::Duty;

/// May block on the lock of a replica.
pub fn list_storage_conditions(replicas: &ReplicaManager, list: &mut ConditionList) {
    let directories = replicas.logs().directories();
    for at in directories.health().full_directories() {
        let path = directories[at].path.display();
        list.add(kinds::LOG_DIRECTORY_FULL, format_args!("the disk of {path} is out of space"));
    }
    for path in directories.offline() {
        let path = path.display();
        list.add(kinds::LOG_DIRECTORY_FAILED, format_args!("the disk of {path} has failed"));
    }
    replicas.for_each_offline(|id, cause| {
        list.add(kinds::REPLICA_OFFLINE, format_args!("replica {id}: {cause}"));
    });
    for HaltedFollower { topic, partition, start_offset, end_offset, .. } in replicas.halted() {
        list.add(
            kinds::FOLLOWER_HALTED,
            format_args!(
                "the leader of {topic}-{partition} lacks offsets [{start_offset}, {end_offset})"
            ),
        );
    }
    for partition in replicas.due(Duty::ReportEarlierStart) {
        if let Some(message) = partition.describe_records_missing_elsewhere() {
            list.add(kinds::REPLICA_LACKS_RECORDS, message);
        }
    }
    if let Some(message) = replicas.disks().other_clocks().describe_difference() {
        list.add(kinds::CLOCK_DIFFERS, message);
    }
    for message in replicas.disks().held_back_retention() {
        list.add(kinds::RETENTION_HELD_BACK, message);
    }
    for partition in replicas.needing_repair() {
        for range in partition.corrupt_ranges() {
            list.add(kinds::CORRUPT_DATA, format_args!("file {range}"));
        }
    }
}
