//! The raft logs of the simulated controllers.
//!
//! The raft implementation is production code, but the log is stored in memory instead of RocksDB.
//! As with RocksDB, which buffers writes in the process, unsynced entries are lost when the process
//! ends. Snapshots are files.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metadata::Uuid;
use metadata_raft::Storage;
use metadata_raft::memory::MemoryDisk;
use util::locks;

use crate::kernel::NodeId;
use crate::system_calls::try_with_kernel;

/// How long a sync takes on a disk without faults.
const SYNC_TIME: Duration = Duration::from_millis(1);
/// The number of raft log entries between two snapshots. It is low, so that even short runs take
/// snapshots.
pub const SNAPSHOT_AFTER_ENTRIES: u64 = 50;

/// The raft logs of all controllers, with one simulated disk per controller and quorum. Clones
/// share the disks.
#[derive(Clone, Default)]
pub struct RaftLogs(Arc<Mutex<BTreeMap<(NodeId, Uuid), MemoryDisk>>>);

impl RaftLogs {
    /// Discards a random part of the raft entries that a node's previous process left unsynced.
    /// Called when a process starts.
    pub fn lose_unsynced_entries(&self, node: NodeId) {
        let disks = locks::lock(&self.0);
        for (_, disk) in disks.range((node, Uuid::nil())..=(node, Uuid::max())) {
            disk.crash(|unsynced| {
                try_with_kernel(|it| it.random.below(unsynced as u64 + 1)).unwrap_or_default()
                    as usize
            });
        }
    }

    pub fn open(&self, node: NodeId, group: Uuid) -> Arc<dyn Storage> {
        self.disk(node, group).open()
    }

    /// Copies the synced logs of a controller.
    pub fn backup(&self, node: NodeId) -> BTreeMap<Uuid, MemoryDisk> {
        let disks = locks::lock(&self.0);
        let own = disks.range((node, Uuid::nil())..=(node, Uuid::max()));
        own.map(|((_, group), disk)| (*group, disk.backup())).collect()
    }

    /// Replaces all logs of a stopped controller.
    pub fn restore(&self, node: NodeId, backup: &BTreeMap<Uuid, MemoryDisk>) {
        let mut disks = locks::lock(&self.0);
        disks.retain(|(owner, _), _| *owner != node);
        disks.extend(backup.iter().map(|(group, disk)| ((node, *group), disk.backup())));
    }

    fn disk(&self, node: NodeId, group: Uuid) -> MemoryDisk {
        let mut disks = locks::lock(&self.0);
        let new = || MemoryDisk::new(move || sync_time(node));
        disks.entry((node, group)).or_insert_with(new).clone()
    }
}

fn sync_time(node: NodeId) -> Duration {
    let more = try_with_kernel(|it| it.disk.faults(node).sync_time).unwrap_or_default();
    SYNC_TIME + Duration::from_nanos(more)
}
