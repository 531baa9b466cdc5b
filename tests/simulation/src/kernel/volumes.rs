//! Faults of single log directories, and power cuts at a chosen disk operation.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};

use janus_broker::DiskSpace;

use super::{Errno, Kernel, NodeId, Time};

/// An absolute path of the working directory that is the same in every run.
pub const WORKING_DIRECTORY: &str = "/proc/self/cwd";
const AMPLE: DiskSpace = DiskSpace { total_bytes: 1 << 40, free_bytes: 1 << 39 };

/// The disk faults of one log directory.
#[derive(Default)]
pub struct LogDirFaults {
    /// The capacity in bytes. Deleting files frees space.
    pub size: Option<u64>,
    /// Whether the log directory has ever had a capacity limit or has failed.
    pub was_limited: bool,
    /// Whether every modification in the log directory fails with EIO.
    pub has_failed: bool,
    /// The time since which appends in this log directory have been failing for lack of space.
    pub full_since: Option<Time>,
    /// The first append that failed for lack of space, since a checker last took it.
    pub failed_write: Option<FailedWrite>,
}

pub struct FailedWrite {
    pub at: Time,
    pub missing_bytes: u64,
    /// The bytes of records in each partition directory on the disk at that time.
    pub logs: BTreeMap<String, u64>,
}

impl FailedWrite {
    fn new(root: &Path, missing_bytes: u64, at: Time) -> Self {
        let name =
            |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let entries = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
        let record_bytes = |log: &Path| {
            let segments =
                entries(log).filter(|it| it.path().extension().is_some_and(|it| it == "log"));
            segments.filter_map(|it| it.metadata().ok()).map(|it| it.len()).sum()
        };
        let logs = entries(root).map(|it| (name(&it.path()), record_bytes(&it.path()))).collect();
        Self { at, missing_bytes, logs }
    }
}

/// A broker task that consists of several disk operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskActivity {
    Roll,
    /// Log compaction, or rewriting a segment to repair it.
    Compaction,
    Move,
}

/// A pending power cut that fires after a broker starts an [`DiskActivity`], such as a segment roll.
#[derive(Clone, Copy)]
pub struct PowerCutTrigger {
    /// The broker activity to wait for. `None` once it has started.
    pub activity: Option<DiskActivity>,
    /// How many disk operations succeed after the activity starts.
    pub changes: u32,
}

impl Kernel {
    /// The fault state of a log directory, whose path is relative to the working directory.
    pub fn log_dir_faults(&mut self, directory: &Path) -> &mut LogDirFaults {
        self.disk.volumes.entry(directory.to_owned()).or_default()
    }

    pub fn disk_space(&self, path: &Path) -> DiskSpace {
        let path = strip_working_directory(path);
        let mut volumes = self.disk.volumes.iter().filter(|(root, _)| path.starts_with(root));
        let limited = volumes.find_map(|(root, volume)| Some((root, volume.size?)));
        limited.map_or(AMPLE, |(root, total_bytes)| DiskSpace {
            total_bytes,
            free_bytes: total_bytes.saturating_sub(used_bytes(root)),
        })
    }

    /// Applies a log directory's faults to a write that adds `growth` bytes. Returns how many of
    /// them fit, or EIO if the directory has failed.
    pub(super) fn apply_log_dir_faults(
        &mut self,
        file: BorrowedFd<'_>,
        growth: u64,
    ) -> Result<u64, Errno> {
        if self.disk.volumes.values().all(|it| it.size.is_none() && !it.has_failed) {
            return Ok(growth);
        }
        let (Some(path), now) = (path_of(file), self.elapsed()) else { return Ok(growth) };
        let found = self.disk.volumes.iter_mut().find(|(root, _)| path.starts_with(root));
        let Some((root, volume)) = found else { return Ok(growth) };
        volume.was_limited |= volume.has_failed || volume.size.is_some();
        if volume.has_failed {
            return Err(Errno::IO);
        }
        let Some(size) = volume.size.filter(|_| growth > 0) else { return Ok(growth) };
        let fitting = growth.min(size.saturating_sub(used_bytes(root)));
        if path.extension().is_some_and(|it| it == "log") {
            volume.full_since = (fitting < growth).then(|| volume.full_since.unwrap_or(now));
            if fitting < growth && volume.failed_write.is_none() {
                volume.failed_write = Some(FailedWrite::new(root, growth - fitting, now));
            }
        }
        Ok(fitting)
    }

    pub fn set_power_cut_trigger(&mut self, node: NodeId, trigger: Option<PowerCutTrigger>) {
        self.disk.triggers[node] = trigger;
    }

    /// Starts the countdown to a pending power cut if the new file's name shows that the awaited
    /// activity, such as a segment roll, has begun.
    pub(super) fn on_file_created(&mut self, name: &str) {
        let activity = match name {
            _ if name.ends_with(".log") && name != "00000000000000000000.log" => DiskActivity::Roll,
            _ if name.ends_with(".log.cleaned") => DiskActivity::Compaction,
            _ if name.ends_with("-future") => DiskActivity::Move,
            _ => return,
        };
        if let Some(trigger) = &mut self.disk.triggers[self.current] {
            trigger.activity = trigger.activity.filter(|it| *it != activity);
        }
    }

    /// Called before each disk modification. Fails once the power is cut. The process then has no
    /// disk or network access until it yields and is killed.
    pub fn count_change_and_check_power(&mut self) -> Result<(), Errno> {
        let trigger = &mut self.disk.triggers[self.current];
        if let Some(PowerCutTrigger { activity: None, changes }) = trigger {
            match changes.checked_sub(1) {
                Some(left) => *changes = left,
                None => (*trigger, self.nodes[self.current].off) = (None, true),
            }
        }
        if self.nodes[self.current].off { Err(Errno::IO) } else { Ok(()) }
    }
}

pub(super) fn strip_working_directory(path: &Path) -> &Path {
    path.strip_prefix(WORKING_DIRECTORY).unwrap_or(path)
}

/// The total size of the files below a directory.
pub fn used_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
        metadata => metadata.map_or(0, |it| it.len()),
    };
    entries.map(size).sum()
}

pub(super) fn path_of(file: BorrowedFd<'_>) -> Option<PathBuf> {
    let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
    Some(path.strip_prefix(std::env::current_dir().ok()?).ok()?.to_owned())
}
