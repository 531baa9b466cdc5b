//! Lists the logs that are on disk but not open. Controllers use this list to rebuild lost cluster
//! metadata.

use std::collections::BTreeMap;
use std::io;

use kafka::PartitionId;
use metadata::log_report::{LogEnd, LogState, ReplicaLog};
use partition_log::PartitionDirectoryKind;
use strays::Stray;

use super::checkpoints::LogDirectory;

pub type Inventory = BTreeMap<PartitionId, ReplicaLog>;

pub(super) fn add_unopened(directories: &[LogDirectory], logs: &mut Inventory) -> io::Result<()> {
    for directory in directories {
        for entry in std::fs::read_dir(&directory.path)? {
            let entry = entry?;
            let name = entry.file_name().to_str().and_then(PartitionDirectoryKind::parse);
            if let Some(PartitionDirectoryKind::Partition { topic, partition }) = name
                && let Ok(Some(id)) = partition_log::topic_id_of(&entry.path())
            {
                logs.insert(
                    (id, partition),
                    ReplicaLog { topic: topic.into(), state: LogState::Unopened },
                );
            }
        }
    }
    Ok(())
}

/// Adds to `logs` the strays that would be served again if their partition were assigned to this
/// broker. If a partition has several strays, only the most complete one is reported.
pub(super) fn add_strays(strays: impl Iterator<Item = Stray>, logs: &mut Inventory) {
    for stray in strays.filter(|it| it.reason.is_auto_restored()) {
        let Some(id) = stray.topic_id else { continue };
        let epoch = (stray.start_offset < stray.end_offset).then(|| stray.last_epoch.unwrap_or(-1));
        let end = LogEnd { epoch, offset: stray.end_offset };
        let log = ReplicaLog { topic: stray.topic.into(), state: LogState::Stray(end) };
        if let LogState::Stray(best) = &mut logs.entry((id, stray.partition)).or_insert(log).state {
            *best = end.max(*best);
        }
    }
}
