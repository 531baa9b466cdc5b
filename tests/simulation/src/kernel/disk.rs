//! Simulated disks: I/O faults, and the loss of unsynced data in a power failure.
//!
//! Files are real, and stored in memory (/dev/shm). The bytes that a write replaces are kept until
//! the next sync. A power failure picks a random unsynced write, which may be torn, and undoes all
//! later writes. A file may also keep its new length, with zeros instead of the new bytes. The
//! `names` module simulates the loss of unsynced directory entries.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::{pread, pwrite};

use super::names::UnsyncedDirectories;
use super::sectors::BadSector;
use super::volumes::{LogDirFaults, PowerCutTrigger, strip_working_directory};
use super::{Errno, ExecutionContext, Kernel, NodeId, Random, Time};

/// The active faults of a node's disk. They persist across process restarts.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults {
    /// The bytes by which files may still grow before writes fail with ENOSPC. Only the fault
    /// schedule raises this limit; deleting files does not.
    pub room: Option<u64>,
    /// Writes and directory operations fail with EIO and have no effect.
    pub fails_writes: bool,
    /// Syncs fail with EIO, and make nothing durable.
    pub fails_syncs: bool,
    /// Opening a file in this directory fails with EIO.
    pub unreadable: Option<PathBuf>,
    /// How long each write takes. It blocks the whole process, because a simulated process has a
    /// single thread.
    pub write_time: Time,
    /// How long each sync takes.
    pub sync_time: Time,
}

pub struct Disk {
    pub syncs: u64,
    pub writes: u64,
    /// If set, collects the `.log` files that are written to.
    pub written_segments: Option<BTreeSet<PathBuf>>,
    pub(super) names: UnsyncedDirectories,
    pub(super) volumes: BTreeMap<PathBuf, LogDirFaults>,
    /// The pending power cut of each node, if any.
    pub(super) triggers: Vec<Option<PowerCutTrigger>>,
    pub(super) bad_sectors: Vec<BadSector>,
    /// The active disk faults of each node.
    faults: Vec<DiskFaults>,
    unsynced: BTreeMap<FileId, UnsyncedFile>,
}

/// Identifies a file by its device and inode numbers.
pub(super) type FileId = (u64, u64);

/// A file with contents that are not durable.
struct UnsyncedFile {
    node: NodeId,
    /// A sequence number that orders files by their first write. Inode numbers would differ between
    /// runs.
    number: u64,
    /// The simulator's own descriptor for the file, which stays valid if the file is renamed.
    file: OwnedFd,
    /// The file's unsynced changes, oldest first.
    changes: Vec<UndoRecord>,
}

/// The undo record of one unsynced write or truncation.
struct UndoRecord {
    position: u64,
    before: Vec<u8>,
    length_before: u64,
}

/// System calls on file contents.
impl Kernel {
    /// Called before a write of `length` bytes at `position`. Returns how many may be written.
    pub fn before_write(
        &mut self,
        file: BorrowedFd<'_>,
        position: u64,
        length: usize,
    ) -> Result<usize, Errno> {
        let Some(stat) = regular_file_stat(file) else { return Ok(length) };
        let growth = (position + length as u64).saturating_sub(stat.length).min(length as u64);
        let mut fitting = self.apply_log_dir_faults(file, growth)?;
        let faults = &mut self.disk.faults[self.current];
        if faults.fails_writes {
            return Err(Errno::IO);
        }
        if let Some(room) = &mut faults.room {
            fitting = fitting.min(*room);
            *room -= fitting;
        }
        let allowed = length - (growth - fitting) as usize;
        if allowed == 0 && length > 0 {
            return Err(Errno::NOSPC);
        }
        let time = faults.write_time;
        self.block_on_disk(time);
        self.record_file_change(file, position, allowed as u64);
        if let Some(written) = &mut self.disk.written_segments {
            let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok();
            written.extend(path.filter(|it| it.extension().is_some_and(|it| it == "log")));
        }
        Ok(allowed)
    }

    /// Called before a file is truncated to `length`.
    pub fn before_truncate(&mut self, file: BorrowedFd<'_>, length: u64) -> Result<(), Errno> {
        if self.disk.faults[self.current].fails_writes {
            return Err(Errno::IO);
        }
        self.apply_log_dir_faults(file, 0)?;
        self.record_file_change(file, length, u64::MAX);
        self.free_bad_sectors_from(file, length);
        Ok(())
    }

    /// Makes a file's contents or a directory's entries durable.
    pub fn sync(&mut self, file: BorrowedFd<'_>) -> Result<(), Errno> {
        let faults = &self.disk.faults[self.current];
        let (fails, time) = (faults.fails_syncs, faults.sync_time);
        self.block_on_disk(time);
        if fails {
            return Err(Errno::IO);
        }
        self.apply_log_dir_faults(file, 0)?;
        self.disk.syncs += 1;
        if let Some(stat) = stat_of(file) {
            self.disk.unsynced.remove(&stat.id);
            self.disk.names.mark_synced(stat.id);
        }
        Ok(())
    }

    /// Whether the running process can open a file.
    pub fn is_readable(&self, path: &Path) -> bool {
        let unreadable = self.disk.faults[self.current].unreadable.as_ref();
        self.running != ExecutionContext::Process
            || unreadable.is_none_or(|it| !strip_working_directory(path).starts_with(it))
    }

    /// Fails if the disk of the running process rejects directory operations.
    pub(super) fn check_directory_writable(
        &mut self,
        directory: BorrowedFd<'_>,
    ) -> Result<(), Errno> {
        self.apply_log_dir_faults(directory, 0)?;
        match self.disk.faults[self.current].fails_writes {
            true => Err(Errno::IO),
            false => Ok(()),
        }
    }

    /// Blocks the running process on disk I/O. Other processes keep running.
    fn block_on_disk(&mut self, time: Time) {
        if time > 0 {
            self.nodes[self.current].busy_until = self.monotonic() + time;
        }
    }

    fn record_file_change(&mut self, file: BorrowedFd<'_>, position: u64, length: u64) {
        let (node, number) = (self.current, self.next_id());
        self.disk.save_undo_record(node, number, file, position, length);
    }
}

/// Disk fault injection.
impl Kernel {
    pub fn set_disk_faults(&mut self, node: NodeId, faults: DiskFaults) {
        self.disk.faults[node] = faults;
    }

    /// Simulates a power failure. Returns the number of bytes lost.
    pub fn lose_unsynced(&mut self, node: NodeId) -> u64 {
        let lost = self.disk.lose_unsynced_writes(node, &mut self.random);
        self.disk.names.apply_power_failure(node, &mut self.random);
        lost
    }
}

impl Disk {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            syncs: 0,
            writes: 0,
            written_segments: None,
            names: UnsyncedDirectories::default(),
            volumes: BTreeMap::new(),
            triggers: vec![None; nodes],
            bad_sectors: Vec::new(),
            faults: vec![DiskFaults::default(); nodes],
            unsynced: BTreeMap::new(),
        }
    }

    /// A node's active disk faults, for simulated storage that does not use files, such as the raft
    /// log.
    pub fn faults(&self, node: NodeId) -> &DiskFaults {
        &self.faults[node]
    }

    /// The files that have grown since their last sync: the node, the path and the new bytes.
    pub fn unsynced_tails(&self) -> impl Iterator<Item = (NodeId, PathBuf, Vec<u8>)> {
        self.unsynced.values().filter_map(|UnsyncedFile { node, file, changes, .. }| {
            let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
            let start = changes.iter().map(|it| it.length_before).min()?;
            let mut tail = vec![0; stat_of(file.as_fd())?.length.checked_sub(start)? as usize];
            pread(file, &mut tail[..], start).ok()?;
            Some((*node, path, tail))
        })
    }

    /// Saves the `length` bytes at `position` before a write, so that a power failure can undo it.
    fn save_undo_record(
        &mut self,
        node: NodeId,
        number: u64,
        file: BorrowedFd<'_>,
        position: u64,
        length: u64,
    ) {
        let Some(stat) = regular_file_stat(file) else { return };
        self.writes += 1;
        let unsynced = self.unsynced.entry(stat.id).or_insert_with(|| UnsyncedFile {
            node,
            number,
            file: reopen(file),
            changes: Vec::new(),
        });
        let mut before = vec![0; stat.length.saturating_sub(position).min(length) as usize];
        if !before.is_empty() {
            pread(&unsynced.file, &mut before[..], position).expect("a file in memory");
        }
        unsynced.changes.push(UndoRecord { position, before, length_before: stat.length });
    }

    /// Discards a random suffix of each file's unsynced writes on `node`. Returns the bytes lost.
    fn lose_unsynced_writes(&mut self, node: NodeId, random: &mut Random) -> u64 {
        let files = self.unsynced.extract_if(.., |_, file| file.node == node);
        let mut files: Vec<UnsyncedFile> = files.map(|(_, file)| file).collect();
        files.sort_by_key(|it| it.number);
        files.into_iter().map(|file| file.apply_power_failure(random)).sum()
    }
}

impl UnsyncedFile {
    /// Applies a power failure to this file. Returns the number of appended bytes that were lost.
    fn apply_power_failure(self, random: &mut Random) -> u64 {
        let length = || rustix::fs::fstat(&self.file).expect("a file in memory").st_size as u64;
        let resize = |length| rustix::fs::ftruncate(&self.file, length).expect("a file in memory");
        let written = length();
        let count = self.changes.len() as u64;
        let kept = if random.below(2) == 0 { 0 } else { random.below(count + 1) } as usize;
        for (index, change) in self.changes.iter().enumerate().skip(kept).rev() {
            let growth = length().saturating_sub(change.length_before);
            pwrite(&self.file, &change.before, change.position).expect("a file in memory");
            let is_torn = index == kept && change.before.is_empty() && random.below(2) == 0;
            resize(change.length_before + if is_torn { random.below(growth + 1) } else { 0 });
        }
        let left = length();
        let lost = written.saturating_sub(left);
        if lost > 0 && random.below(4) == 0 {
            resize(left + random.below(lost + 1));
        }
        lost
    }
}

pub(super) struct Stat {
    pub(super) id: FileId,
    length: u64,
    kind: FileType,
}

pub(super) fn stat_of(file: BorrowedFd<'_>) -> Option<Stat> {
    let stat = rustix::fs::fstat(file).ok()?;
    Some(Stat {
        id: (stat.st_dev, stat.st_ino),
        length: stat.st_size as u64,
        kind: FileType::from_raw_mode(stat.st_mode),
    })
}

/// The `stat` of a regular file. `None` for pipes, terminals and sockets, which are not on the
/// disk.
fn regular_file_stat(file: BorrowedFd<'_>) -> Option<Stat> {
    stat_of(file).filter(|it| it.kind == FileType::RegularFile)
}

/// Reopens the file, because the program's descriptor may be write-only, and a duplicate would
/// share its lock.
fn reopen(file: BorrowedFd<'_>) -> OwnedFd {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).expect("a file that is open")
}
