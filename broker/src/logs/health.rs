//! The health of each log directory. Every part of the broker reports its disk errors here.
//!
//! ```text
//!  no space left    the directory stores no records until it has space again
//!  any other error  the contents of the disk are unknown, so the directory goes offline
//!                   (`replica/failed_directories`); if that is not possible, the process ends
//! ```
//!
//! A full directory rejects all appends, and its replicas are reported as read-only, so that they
//! leave their ISRs without waiting for `replica.lag.time.max.ms`. If all directories are full, the
//! heartbeats report the whole broker as read-only. Restarting or fencing the broker for one
//! directory would take the replicas on its healthy disks out of their ISRs.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use mutants::RecoveryPath;
use partition_log::{DiskSpace, Host, StorageError, reserve};
use tokio::sync::watch;

use super::budget::{LogCopyPurpose, SpaceBudget};

#[derive(Clone, Debug, PartialEq, Eq)]
enum LogDirState {
    Available,
    /// A write has failed for lack of space. The directory rejects appends while the broker tries
    /// to free space. The controller is told only if that fails.
    Exhausted {
        error: String,
        needed_bytes: u64,
    },
    Full,
    /// The disk has failed. The directory never leaves this state.
    Failed,
}

/// The health of all log directories at one moment.
#[derive(Debug)]
pub struct DiskStatus {
    states: Vec<LogDirState>,
    /// Whether startup log recovery has finished. Until then a disk failure simply restarts the
    /// process, because no partitions are being served yet.
    has_recovered: bool,
    /// The file or directory whose failure ends the process, and the error.
    failure: Option<(PathBuf, String)>,
}

impl DiskStatus {
    pub fn has_fatal_failure(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether the whole broker is read-only because of full log directories.
    pub fn is_read_only(&self) -> bool {
        let (full, failed) =
            (self.in_state(&LogDirState::Full).len(), self.in_state(&LogDirState::Failed).len());
        full > 0 && full + failed == self.states.len()
    }

    fn in_state(&self, state: &LogDirState) -> Vec<usize> {
        (0..self.states.len()).filter(|at| self.states[*at] == *state).collect()
    }
}

pub struct DiskHealth {
    directories: Vec<PathBuf>,
    host: Host,
    /// The space reserved in each log directory for a full disk (`janus.log.dir.reserved.bytes`).
    reserved_bytes: u64,
    status: watch::Sender<DiskStatus>,
    /// Whether every log directory is writable. Appends read this flag to avoid locking `status`.
    is_healthy: AtomicBool,
}

impl DiskHealth {
    pub fn new(directories: Vec<PathBuf>, host: Host, reserved_bytes: u64) -> Self {
        let states = vec![LogDirState::Available; directories.len()];
        let status = watch::Sender::new(DiskStatus { states, has_recovered: false, failure: None });
        Self { directories, host, reserved_bytes, status, is_healthy: AtomicBool::new(true) }
    }

    pub fn directory_count(&self) -> usize {
        self.directories.len()
    }

    pub fn subscribe(&self) -> watch::Receiver<DiskStatus> {
        self.status.subscribe()
    }

    /// Applies `change` to the disk status. `change` must return whether it modified the status.
    fn update_status(&self, change: impl FnOnce(&mut DiskStatus) -> bool) -> bool {
        self.status.send_if_modified(|status| {
            let has_changed = change(status);
            let has_space = status.states.iter().all(|it| *it == LogDirState::Available);
            self.is_healthy.store(has_space && !status.has_fatal_failure(), Ordering::Release);
            has_changed
        })
    }

    pub(super) fn mark_log_recovery_done(&self) {
        self.update_status(|status| !std::mem::replace(&mut status.has_recovered, true));
    }

    pub fn directory_containing(&self, path: &Path) -> Option<usize> {
        // Comparing components is slow, and a log's path is usually its directory's plus a name.
        let is_inside = |directory: &Path| {
            let rest = path
                .as_os_str()
                .as_encoded_bytes()
                .strip_prefix(directory.as_os_str().as_encoded_bytes());
            matches!(rest, Some([b'/', ..])) || path.starts_with(directory)
        };
        (0..self.directories.len())
            .filter(|at| is_inside(&self.directories[*at]))
            .max_by_key(|at| self.directories[*at].as_os_str().len())
    }

    /// Whether records may be appended below `path`.
    pub fn is_writable(&self, path: &Path) -> bool {
        if self.is_healthy.load(Ordering::Acquire) {
            return true;
        }
        let status = self.status.borrow();
        !status.has_fatal_failure()
            && self
                .directory_containing(path)
                .is_some_and(|at| status.states[at] == LogDirState::Available)
    }

    pub fn has_space(&self, directory: usize) -> bool {
        self.is_healthy.load(Ordering::Acquire)
            || self.status.borrow().states[directory] == LogDirState::Available
    }

    /// The indexes of the log directories that have been declared full.
    pub fn full_directories(&self) -> Vec<usize> {
        self.status.borrow().in_state(&LogDirState::Full)
    }

    /// The directories that have failed while this process was running.
    pub fn failed_directories(&self) -> Vec<usize> {
        self.status.borrow().in_state(&LogDirState::Failed)
    }

    pub fn has_failed(&self, directory: usize) -> bool {
        self.status.borrow().states[directory] == LogDirState::Failed
    }

    /// The indexes of the log directories in which a write has just run out of space. The caller
    /// must either free space and call [`Self::allocate_reserve_and_resume`], or call [`Self::declare_full`].
    pub fn exhausted_directories(&self) -> Vec<usize> {
        let status = self.status.borrow();
        let is_exhausted = |at: &usize| matches!(status.states[*at], LogDirState::Exhausted { .. });
        (0..status.states.len()).filter(is_exhausted).collect()
    }

    /// Reads the size and free space of a directory's disk. Blocks.
    pub fn disk_space(&self, directory: usize) -> io::Result<DiskSpace> {
        (self.host.disk_space)(&self.directories[directory])
    }

    fn disk_space_or_unknown(&self, directory: usize) -> DiskSpace {
        self.disk_space(directory).unwrap_or(DiskSpace { total_bytes: 0, free_bytes: 0 })
    }

    /// The disk space in a log directory that is available for re-replicating lost logs.
    /// `promised_bytes` is the space that running re-replications still need.
    pub(super) fn re_replication_budget(
        &self,
        directory: usize,
        promised_bytes: u64,
    ) -> SpaceBudget {
        let purpose = LogCopyPurpose::Repair { reserved_bytes: self.reserved_bytes };
        self.copy_space_budget(directory, purpose, promised_bytes)
    }

    pub(super) fn copy_space_budget(
        &self,
        directory: usize,
        purpose: LogCopyPurpose,
        promised_bytes: u64,
    ) -> SpaceBudget {
        let path = &self.directories[directory];
        if purpose != LogCopyPurpose::Stray && !self.has_space(directory)
            || self.has_failed(directory)
        {
            return SpaceBudget::exhausted(path);
        }
        SpaceBudget::new(path, self.disk_space_or_unknown(directory), purpose, promised_bytes)
    }

    /// Reports a failed write that left the files consistent. A lack of space or resources is
    /// recoverable; any other error fails the directory.
    pub fn handle_write_error(&self, error: &StorageError) {
        if error.is_out_of_resources() {
            return tracing::error!("{error}");
        }
        if !error.is_out_of_space() {
            return self.fail_directory(error);
        }
        match self.directory_containing(&error.path) {
            Some(at) => self.mark_exhausted_and_release_reserve(at, error),
            None => (0..self.directories.len())
                .for_each(|at| self.mark_exhausted_and_release_reserve(at, error)),
        }
    }

    fn mark_exhausted_and_release_reserve(&self, directory: usize, error: &StorageError) {
        if !self.has_space(directory) {
            return;
        }
        let disk = self.disk_space_or_unknown(directory);
        let needed_bytes =
            reserve::resume_headroom_bytes(disk) + reserve::size_bytes(disk, self.reserved_bytes);
        let has_filled = self.update_status(|status| {
            let had_space = status.states[directory] == LogDirState::Available;
            if had_space {
                status.states[directory] =
                    LogDirState::Exhausted { error: error.to_string(), needed_bytes };
            }
            had_space
        });
        if has_filled
            && self.reserved_bytes > 0
            && let Err(error) = reserve::release(&self.directories[directory])
        {
            self.fail_directory(&error);
        }
    }

    /// Marks a log directory as full after freeing space in it has failed. Its replicas become
    /// read-only.
    pub fn declare_full(&self, directory: usize) {
        let state = self.status.borrow().states[directory].clone();
        let LogDirState::Exhausted { error, needed_bytes } = state else { return };
        if !self.set_unless_failed(directory, LogDirState::Full) {
            return;
        }
        mutants::mark_reached(RecoveryPath::DirectoryFull);
        let (path, needed) =
            (self.directories[directory].display(), util::words::bytes(needed_bytes));
        if self.status.borrow().is_read_only() {
            tracing::error!(
                "{error}: log directory {path} is full; this broker is fenced until {needed} are \
                 free there, except to serve reads that no other broker can; delete topics or \
                 records (`janus topics delete-records`), or enlarge the disk"
            );
        } else {
            tracing::error!(
                "{error}: log directory {path} is full; its replicas are read-only until {needed} \
                 are free there; move replicas to another log directory, delete topics or records \
                 (`janus topics delete-records`), or enlarge the disk"
            );
        }
    }

    /// Allocates a directory's reserved space (`janus.log.dir.reserved.bytes`). If the directory
    /// was out of space and this succeeds, it is writable again. Blocks.
    pub fn allocate_reserve_and_resume(&self, directory: usize) {
        let (path, was_full) = (&self.directories[directory], !self.has_space(directory));
        if let Err(error) = reserve::allocate(self.host, path, self.reserved_bytes, was_full) {
            return self.handle_write_error(&error);
        }
        if was_full && self.set_unless_failed(directory, LogDirState::Available) {
            tracing::info!("disk space is available again in {}; resuming service", path.display());
        }
    }

    fn set_unless_failed(&self, directory: usize, state: LogDirState) -> bool {
        self.update_status(|status| {
            let is_set = status.states[directory] != LogDirState::Failed;
            if is_set {
                status.states[directory] = state;
            }
            is_set
        })
    }

    /// Reports an I/O error that leaves the files in an unknown state, so that their log directory
    /// is treated as failed.
    pub fn fail_directory(&self, error: &StorageError) {
        self.fail_directory_at(&error.path, error);
    }

    pub fn fail_directory_at(&self, path: &Path, error: &dyn Display) {
        if !self.take_offline(path, error) {
            self.request_process_exit(path, error);
        }
    }

    /// Marks the log directory that contains `path` as failed, provided that the broker can keep
    /// running without it. Returns whether the broker can keep running.
    pub fn take_offline(&self, path: &Path, error: &dyn Display) -> bool {
        let Some(at) = self.directory_containing(path) else { return false };
        let is_news = self.update_status(|status| {
            let working = status.states.iter().filter(|it| **it != LogDirState::Failed).count();
            status.has_recovered
                && working > 1
                && std::mem::replace(&mut status.states[at], LogDirState::Failed)
                    != LogDirState::Failed
        });
        if is_news {
            mutants::mark_reached(RecoveryPath::DirectoryOffline);
            tracing::error!(
                "{error}: log directory {} is offline; repair or replace its disk and restart this \
                 broker",
                self.directories[at].display()
            );
        }
        self.has_failed(at)
    }

    /// Makes the broker process exit because of a disk error at `path`. With several log
    /// directories, it restarts without the failed one (see `offline_dirs`).
    pub fn request_process_exit(&self, path: &Path, error: &dyn Display) {
        self.update_status(|status| {
            let is_first = !status.has_fatal_failure();
            if is_first {
                status.failure = Some((path.to_owned(), error.to_string()));
            }
            is_first
        });
    }

    /// Returns when a disk failure must end the process, with the path and the error.
    pub async fn wait_for_fatal_failure(&self) -> (PathBuf, String) {
        let mut status = self.subscribe();
        let failure = status
            .wait_for(DiskStatus::has_fatal_failure)
            .await
            .ok()
            .and_then(|it| it.failure.clone());
        failure.expect("`self` holds the sender")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(path: &Path, kind: io::ErrorKind) -> StorageError {
        StorageError { operation: "write to", path: path.join("orders-0"), source: kind.into() }
    }

    #[test]
    fn a_full_directory_stops_only_its_own_writes_if_the_controller_tracks_replicas() {
        let root = tempfile::tempdir().unwrap();
        let paths = [root.path().to_owned(), root.path().join("nested")];
        std::fs::create_dir(&paths[1]).unwrap();
        let health = DiskHealth::new(paths.to_vec(), Host::REAL, 0);
        let state = || {
            let is_writable = paths.each_ref().map(|it| health.is_writable(&it.join("orders-0")));
            (is_writable, health.status.borrow().is_read_only())
        };
        health.handle_write_error(&error(&paths[1], io::ErrorKind::StorageFull));
        assert_eq!((state(), health.exhausted_directories()), (([true, false], false), vec![1]));
        health.declare_full(1);
        assert_eq!((state(), health.full_directories()), (([true, false], false), vec![1]));

        health.handle_write_error(&error(&paths[0], io::ErrorKind::QuotaExceeded));
        health.declare_full(0);
        assert_eq!(state(), ([false, false], true));
        health.allocate_reserve_and_resume(1);
        assert_eq!(state(), ([false, true], false));
        health.handle_write_error(&error(&paths[0], io::ErrorKind::ReadOnlyFilesystem));
        assert_eq!(state().0, [false, false]);
    }

    #[test]
    fn the_process_survives_a_failed_directory_only_if_another_one_works() {
        let paths = [PathBuf::from("/a"), PathBuf::from("/b")];
        for has_recovered in [false, true] {
            let health = DiskHealth::new(paths.to_vec(), Host::REAL, 0);
            if has_recovered {
                health.mark_log_recovery_done();
            }
            for _ in 0..2 {
                health.handle_write_error(&error(&paths[0], io::ErrorKind::ReadOnlyFilesystem));
            }
            let survives = has_recovered;
            assert_eq!(health.status.borrow().has_fatal_failure(), !survives);
            assert_eq!(paths.each_ref().map(|it| health.is_writable(it)), [false, survives]);
            health.handle_write_error(&error(&paths[1], io::ErrorKind::ReadOnlyFilesystem));
            assert!(health.status.borrow().has_fatal_failure());
        }
    }
}
