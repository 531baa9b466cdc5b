//! Moves an open log to another log directory.
//!
//! The log's files are copied in several passes to `<topic>-<partition>.<id>-future`, without the
//! partition's lock. The last pass runs under the lock and marks the copy as complete. The original
//! is then deleted before the copy is renamed, so the partition never has two live logs. The log's
//! in-memory state is kept throughout.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::contiguity::is_pending_deletion;
use crate::directory::{self, PartitionDirectoryKind};
use crate::disk::{self, DiskFile, StorageError};
use crate::log::Log;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::retention::DeletedLog;

/// The name of a marker file in a future log (the copy made to move a log between log directories).
/// The file holds the original log's directory name, and gets a second line once the copy is
/// complete.
const MARKER: &str = "janus-move";
const COMPLETE: &str = "\ncomplete";
const BLOCK_BYTES: u64 = 1 << 20;
/// How old a file's modification time must be before it is used to detect changes. Timestamps are
/// coarse, so a more recent file may change again and keep the same time.
const SETTLED_MS: i64 = 2000;

/// A callback that receives the size of each block copied while a log is moved. It can throttle or
/// stop the copying.
pub type ThrottleCallback<'a> = &'a mut dyn FnMut(u64) -> ControlFlow<()>;

/// The sizes of a log's segments at one point in time. They limit how much one copy pass writes to
/// the future log.
#[derive(Debug)]
pub struct CopyPassPlan {
    source: PathBuf,
    /// The size of each segment's complete batches, by file name.
    segments: BTreeMap<String, u64>,
    truncations: u32,
}

/// The copy of a log that is being moved to another log directory. The original log must not be
/// compacted while the copy exists.
#[derive(Debug)]
pub struct FutureLog {
    path: PathBuf,
    name: String,
    /// The length and modification time of each file copied so far, by name. `.log` files have no
    /// time: they only grow, so their length shows any change.
    copied: BTreeMap<String, (u64, Option<i64>)>,
    truncations: u32,
}

impl Log {
    pub fn plan_copy_pass(&self) -> CopyPassPlan {
        let segments = self.segments.iter();
        let segments = segments.map(|it| (format!("{:020}.log", it.base_offset), it.size.into()));
        let source = self.location.directory.clone();
        CopyPassPlan { source, segments: segments.collect(), truncations: self.truncations.count() }
    }

    /// Copies the remaining data to the future log, and durably marks that copy as complete. After
    /// an error this log is still usable, unless [`Self::has_failed`] returns true.
    pub fn close_and_finish_future_log(
        &mut self,
        future: &mut FutureLog,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        self.close()?;
        future.copy(&self.plan_copy_pass(), now_ms, true, &mut |_| ControlFlow::Continue(()))?;
        disk::write_atomically(
            &future.path.join(MARKER),
            (future.name.clone() + COMPLETE).as_bytes(),
        )?;
        disk::sync_directory(&future.path)?;
        sync_parent(&future.path)
    }

    /// Replaces the current log with the future log, right after [`Self::close_and_finish_future_log`]. After an
    /// error the log is unusable, and recovery at the next broker startup decides which of the two
    /// to keep.
    pub fn replace_with_future_log(
        &mut self,
        future: &FutureLog,
        unique: Uuid,
    ) -> Result<DeletedLog, StorageError> {
        self.flush.begin_multi_step_change();
        let original = DeletedLog::rename_for_deletion(
            &self.location.directory,
            unique,
            RemovalReason::Moved,
        )?;
        sync_parent(&self.location.directory)?;
        self.location.directory = promote(&future.path, &future.name)?;
        self.flush.finish_multi_step_change();
        Ok(original)
    }
}

impl FutureLog {
    /// Creates an empty future log in `log_directory`. `name` is the directory name of the log
    /// being moved, and `unique` makes the future log's directory name unique.
    pub fn create(log_directory: &Path, name: String, unique: Uuid) -> Result<Self, StorageError> {
        let target = log_directory.join(&name);
        if target.exists() {
            return Err(StorageError::new("create", &target, ErrorKind::AlreadyExists.into()));
        }
        let path = directory::unique_suffixed_path(&target, unique, "future");
        disk::create_directory(&path)?;
        disk::write_atomically(&path.join(MARKER), name.as_bytes())?;
        Ok(Self { path, name, copied: BTreeMap::new(), truncations: 0 })
    }

    /// Copies what has changed since the last pass. Returns the bytes copied from `.log` files.
    pub fn copy_changes(
        &mut self,
        pass: &CopyPassPlan,
        now_ms: i64,
        throttle: ThrottleCallback<'_>,
    ) -> Result<u64, StorageError> {
        self.copy(pass, now_ms, false, throttle)
    }

    pub fn discard(self) -> Result<(), StorageError> {
        discard(&self.path)
    }

    fn copy(
        &mut self,
        pass: &CopyPassPlan,
        now_ms: i64,
        is_last: bool,
        throttle: ThrottleCallback<'_>,
    ) -> Result<u64, StorageError> {
        if std::mem::replace(&mut self.truncations, pass.truncations) != pass.truncations {
            self.copied.clear();
        }
        let mut files = disk::list(&pass.source)?;
        files.retain(|it| it.name != MARKER && !is_pending_deletion(&it.name));
        files.sort_by(|a, b| a.name.cmp(&b.name));
        for stale in disk::list(&self.path)? {
            let is_current = files.binary_search_by(|it| it.name.cmp(&stale.name)).is_ok();
            if !is_current && stale.name != MARKER {
                let path = self.path.join(&stale.name);
                disk::remove_record_file(
                    &path,
                    &RemovalPermit::log_and_issue(
                        &path,
                        RemovalExtent::All,
                        RemovalReason::Interrupted,
                    ),
                )?;
                self.copied.remove(&stale.name);
            }
        }
        let mut record_bytes = 0;
        for file in files {
            let known = self.copied.remove(&file.name);
            let (range, modified_ms) = match pass.segments.get(&file.name) {
                Some(size) => (known.map_or(0, |it| it.0)..*size, None),
                // Skip a segment that was created after this copy pass was planned. A later pass
                // copies it.
                None if !is_last && file.name.ends_with(".log") => continue,
                None if known == Some((file.len, Some(file.modified_ms))) => {
                    (file.len..file.len, Some(file.modified_ms))
                }
                None => (0..file.len, Some(file.modified_ms).filter(|it| now_ms - it > SETTLED_MS)),
            };
            if known.is_none() || !range.is_empty() || range.start == 0 {
                let (from, to) = (pass.source.join(&file.name), self.path.join(&file.name));
                match copy_range(&from, &to, range.clone(), file.modified_ms, throttle) {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => break,
                    // Skip a source file that retention or a truncation has removed meanwhile.
                    Err(error)
                        if !is_last && error.path == from && is_missing_or_truncated(&error) =>
                    {
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
            if file.name.ends_with(".log") {
                record_bytes += range.end - range.start;
            }
            self.copied.insert(file.name, (range.end, modified_ms));
        }
        Ok(record_bytes)
    }
}

fn is_missing_or_truncated(error: &StorageError) -> bool {
    matches!(error.source.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}

/// Copies a byte range of `from` to `to`. A range that starts at 0 replaces the file.
fn copy_range(
    from: &Path,
    to: &Path,
    range: Range<u64>,
    modified_ms: i64,
    throttle: ThrottleCallback<'_>,
) -> Result<ControlFlow<()>, StorageError> {
    let source = DiskFile::open(from)?;
    let target = if range.start == 0 { DiskFile::create(to)? } else { DiskFile::open(to)? };
    for position in range.clone().step_by(BLOCK_BYTES as usize) {
        let len = BLOCK_BYTES.min(range.end - position);
        let block = source.read_at(position, len as usize)?;
        if (block.len() as u64) < len {
            return Err(StorageError::new("read", from, ErrorKind::UnexpectedEof.into()));
        }
        target.write_at(position, &block)?;
        if throttle(len).is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    // Preserve the modification time, which retention uses for records without timestamps.
    target.set_modified_ms(modified_ms)?;
    target.sync().map(ControlFlow::Continue)
}

/// A future log left on disk because the broker stopped during a move between log directories.
#[derive(Debug)]
pub struct InterruptedMove {
    path: PathBuf,
    /// The directory name of the log that was being moved.
    pub name: String,
    pub is_complete: bool,
}

impl InterruptedMove {
    /// Recognizes `path` as the future log of an interrupted move between log directories. Returns
    /// `None` for any other directory, including future logs that Apache Kafka created.
    pub fn from_path(path: PathBuf) -> Result<Option<Self>, StorageError> {
        if !path.to_string_lossy().ends_with("-future") || !path.is_dir() {
            return Ok(None);
        }
        let marker = disk::read_small(&path.join(MARKER))?.unwrap_or_default();
        let marker = String::from_utf8_lossy(&marker);
        let name = marker.strip_suffix(COMPLETE).unwrap_or(&marker);
        let is_log = matches!(
            PartitionDirectoryKind::parse(name),
            Some(PartitionDirectoryKind::Partition { .. })
        );
        let is_complete = name.len() < marker.len();
        Ok((is_log && !name.contains('/')).then(|| Self { path, name: name.into(), is_complete }))
    }

    pub fn promote(self) -> Result<(), StorageError> {
        promote(&self.path, &self.name).map(drop)
    }

    pub fn discard(self) -> Result<(), StorageError> {
        discard(&self.path)
    }
}

fn promote(future: &Path, name: &str) -> Result<PathBuf, StorageError> {
    let path = future.with_file_name(name);
    disk::rename(future, &path)?;
    sync_parent(&path)?;
    disk::remove(&path.join(MARKER))?;
    Ok(path)
}

/// Deletes a future log. It is renamed first, because a partly removed copy might still be marked
/// complete.
fn discard(future: &Path) -> Result<(), StorageError> {
    let name = future.to_string_lossy();
    let deleted = PathBuf::from(format!("{}-delete", name.trim_end_matches("-future")));
    disk::rename(future, &deleted)?;
    sync_parent(&deleted)?;
    DeletedLog::from_renamed_directory(deleted).remove()
}

fn sync_parent(path: &Path) -> Result<(), StorageError> {
    path.parent().map_or(Ok(()), disk::sync_directory)
}
