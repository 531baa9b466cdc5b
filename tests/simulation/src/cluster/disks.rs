//! Operations on the simulated servers' disks: formatting, backup, restore and corruption.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use config::directory::{self, ClusterId};
use in_memory_zookeeper::Ensemble;
use metadata::Uuid;
use metadata_raft::memory::MemoryDisk;

use super::{CLUSTER_ID, Cluster, Mode, id_of, zookeeper};
use crate::history::Partition;
use crate::kernel::NodeId;

const IN_MEMORY: &str = "simulated disks are in memory";
const HIGH_WATERMARK_SLOT_BYTES: usize = 64;

/// A snapshot of every disk at one instant.
pub struct Backup {
    /// The disks of brokers and controllers, indexed by node.
    disks: Vec<DiskSnapshot>,
    ensemble: Ensemble,
}

struct DiskSnapshot {
    /// The contents of each path, or `None` for a directory. Directories sort before their entries.
    files: BTreeMap<PathBuf, Option<Vec<u8>>>,
    raft_logs: BTreeMap<Uuid, MemoryDisk>,
}

impl Cluster {
    /// All data directories of a broker or controller, configured or not.
    pub fn directories(&self, node: NodeId) -> Vec<PathBuf> {
        let has_second = self.two_log_directories && self.layout.broker_nodes().contains(&node);
        let second = has_second.then(|| self.data_dir(node).with_extension("second"));
        [self.data_dir(node)].into_iter().chain(second).collect()
    }

    /// A broker's data directory `number` (1 or 2). If the broker has only one, returns that one.
    pub fn directory(&self, node: NodeId, number: usize) -> PathBuf {
        let mut directories = self.directories(node);
        directories.swap_remove((number - 1) % directories.len())
    }

    /// The path of a partition's log directory on a broker. The directory may not exist.
    pub fn replica_directory(&self, node: NodeId, of: &Partition) -> PathBuf {
        let mut directories = self.directories(node);
        directories.sort_by_key(|it| {
            (Some(it) == self.missing_directory.as_ref(), crate::logs::last_offline_report(it))
        });
        let mut candidates = directories.into_iter().map(|it| it.join(of.directory_name()));
        candidates
            .find(|it| it.is_dir())
            .unwrap_or_else(|| self.data_dir(node).join(of.directory_name()))
    }

    /// The high watermark that a broker has recorded for its replica, or 0.
    pub fn high_watermark(&self, node: NodeId, topic: Uuid, partition: i32) -> i64 {
        let key = [&topic.as_bytes()[..], &partition.to_be_bytes()].concat();
        let recorded = self.directories(node).into_iter().filter_map(|directory| {
            let slots = fs::read(directory.join("janus-high-watermarks")).ok()?;
            // Find the partition's slot in the high watermark file. Each fixed-size slot starts
            // with a 4-byte CRC, then the topic id and partition, then the offset.
            let mut entries = slots.as_chunks::<HIGH_WATERMARK_SLOT_BYTES>().0.iter();
            let entry = entries.find_map(|slot| slot[4..].strip_prefix(&*key))?;
            Some(i64::from_be_bytes(*entry.first_chunk()?))
        });
        recorded.max().unwrap_or(0)
    }

    /// The ZooKeeper chroot that holds the metadata, or `None` if the cluster is not in ZooKeeper
    /// mode.
    pub fn chroot(&self) -> Option<String> {
        let Some(mode) = self.metadata.with_image(|image| image.mode.clone()) else {
            return (self.first_mode == Mode::Zookeeper).then(|| zookeeper::CHROOT.to_owned());
        };
        let connect = mode.serves.zookeeper_connect();
        connect.find('/').map(|start| connect[start..].to_owned())
    }

    pub fn backup(&self) -> Backup {
        let disk = |node| {
            let mut files = BTreeMap::new();
            self.directories(node).iter().for_each(|it| read_tree(it, &mut files));
            DiskSnapshot { files, raft_logs: self.persistent.logs.backup(node) }
        };
        let disks = (0..self.layout.zookeeper_nodes().start).map(disk).collect();
        Backup { disks, ensemble: self.persistent.ensemble.backup() }
    }

    /// Gives a stopped server a newly formatted disk. For a ZooKeeper server this empties the whole
    /// ensemble, whose servers share their data.
    pub fn wipe_and_format(&self, node: NodeId) {
        if self.layout.zookeeper_nodes().contains(&node) {
            return self.persistent.ensemble.restore(Ensemble::new(zookeeper::TICK_MS));
        }
        self.remove_files(node);
        self.persistent.logs.restore(node, &BTreeMap::new());
        let cluster_id = ClusterId::parse(CLUSTER_ID).expect("a valid id");
        for path in self.directories(node) {
            directory::format(&path, cluster_id, id_of(node), Uuid::new_v4()).expect(IN_MEMORY);
        }
    }

    /// Replaces the disk of a stopped server with its copy in `backup`.
    pub fn restore_disk(&self, node: NodeId, backup: &Backup) {
        if self.layout.zookeeper_nodes().contains(&node) {
            return self.persistent.ensemble.restore(backup.ensemble.clone());
        }
        self.remove_files(node);
        self.restore_raft_logs(node, backup);
        for (path, contents) in &backup.disks[node].files {
            match contents {
                Some(bytes) => fs::write(path, bytes).expect(IN_MEMORY),
                None => fs::create_dir(path).expect(IN_MEMORY),
            }
        }
    }

    /// Rolls back only the raft logs of a stopped controller to `backup`. This simulates a
    /// write-ahead log whose replay ends early.
    pub fn restore_raft_logs(&self, node: NodeId, backup: &Backup) {
        self.persistent.logs.restore(node, &backup.disks[node].raft_logs);
    }

    pub fn delete_znodes(&self, path: &str) {
        self.persistent.ensemble.delete_all(path);
    }

    fn remove_files(&self, node: NodeId) {
        for path in self.directories(node).iter().filter(|it| it.exists()) {
            fs::remove_dir_all(path).expect(IN_MEMORY);
        }
    }
}

fn read_tree(path: &Path, files: &mut BTreeMap<PathBuf, Option<Vec<u8>>>) {
    if path.is_file() {
        files.insert(path.to_owned(), Some(fs::read(path).expect(IN_MEMORY)));
        return;
    }
    files.insert(path.to_owned(), None);
    for entry in fs::read_dir(path).expect(IN_MEMORY) {
        read_tree(&entry.expect(IN_MEMORY).path(), files);
    }
}
