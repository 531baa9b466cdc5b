//! Creates, replaces and deletes the files of a directory.
//!
//! An object is written and synced in `.janus/pending`, and then renamed to its key. Every change of
//! a key holds a file lock, which makes a conditional put atomic between processes. No lock is held
//! during a sync, so a slow writer does not delay the others.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use close_err::Closable;
use uuid::Uuid;

use super::{is_absent, reading};
use crate::{Cause, Version};

const PENDING: &str = ".janus/pending";
const LOCKS: &str = ".janus/locks";
/// Keys share this many lock files. All processes must agree on it.
const LOCK_FILES: u8 = 64;
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_BACKOFF: Duration = Duration::from_millis(2);
/// A pending file of this age has lost its writer. If not, its removal only fails that write.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// How often a put creates its directories, which concurrent deletions remove while they are empty.
const RENAME_ATTEMPTS: usize = 100;

pub(super) enum Condition {
    Always,
    /// The object has this version, or with `None` does not exist.
    Has(Option<Version>),
}

#[derive(Debug)]
pub(super) struct Writer {
    root: PathBuf,
    last_sweep: Mutex<Option<Instant>>,
}

impl Writer {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, last_sweep: Mutex::new(None) }
    }

    pub(super) fn put(&self, key: &str, bytes: &[u8], when: &Condition) -> Result<(), Cause> {
        self.sweep_if_due();
        let pending = format!("{PENDING}/{}", Uuid::new_v4().simple());
        let published =
            self.stage(&pending, bytes).and_then(|()| self.publish(&pending, key, when));
        if published.is_err() {
            fs::remove_file(self.root.join(&pending)).ok();
        }
        published?;
        // All of them, because the process that created one may not have synced its parent yet.
        Ok(parents(key).try_for_each(|parent| self.sync(parent))?)
    }

    pub(super) fn delete(&self, key: &str) -> Result<(), Cause> {
        let lock = self.lock(key)?;
        match fs::remove_file(self.root.join(key)) {
            Err(error) if is_absent(&error) || error.kind() == ErrorKind::IsADirectory => {}
            removed => removed?,
        }
        drop(lock);
        parents(key).take(1).try_for_each(|parent| self.sync(parent))?;
        for parent in parents(key).filter(|it| !it.as_os_str().is_empty()) {
            // Only an empty directory can be removed.
            if fs::remove_dir(self.root.join(parent)).is_err_and(|it| !is_absent(&it)) {
                break;
            }
        }
        Ok(())
    }

    fn stage(&self, pending: &str, bytes: &[u8]) -> Result<(), Cause> {
        let mut file = self.with_parents(pending, |path| File::create_new(path))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        // A network file system may report a failed write only now.
        Ok(file.close()?)
    }

    fn publish(&self, pending: &str, key: &str, when: &Condition) -> Result<(), Cause> {
        let _lock = self.lock(key)?;
        if let Condition::Has(expected) = when
            && reading::version(&self.root.join(key))? != *expected
        {
            return Err(Cause::conflict());
        }
        let pending = self.root.join(pending);
        Ok(self.with_parents(key, |path| fs::rename(&pending, path))?)
    }

    /// The lock ends when the file is dropped, or its process dies.
    fn lock(&self, key: &str) -> Result<File, Cause> {
        let name = format!("{LOCKS}/{}", digest(&SHA256, key.as_bytes()).as_ref()[0] % LOCK_FILES);
        let open =
            |path: &Path| File::options().write(true).create(true).truncate(false).open(path);
        let file = self.with_parents(&name, open)?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(error.into()),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    std::thread::sleep(LOCK_BACKOFF);
                }
                Err(TryLockError::WouldBlock) => {
                    return Err(Cause::unavailable(format!(
                        "another process has held the lock {name} for {} s; check whether it hangs",
                        LOCK_TIMEOUT.as_secs()
                    )));
                }
            }
        }
    }

    /// Calls `create` with the path of `name`, and creates the missing directories below the root.
    fn with_parents<T>(
        &self,
        name: &str,
        create: impl Fn(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let path = self.root.join(name);
        for _ in 1..RENAME_ATTEMPTS {
            match create(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound && self.root.is_dir() => {}
                created => return created,
            }
            for (end, _) in name.match_indices('/') {
                match fs::create_dir(self.root.join(&name[..end])) {
                    Err(it)
                        if matches!(it.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {}
                    created => created?,
                }
            }
        }
        create(&path)
    }

    fn sync(&self, directory: &Path) -> io::Result<()> {
        match File::open(self.root.join(directory)) {
            // Its last key has been deleted since.
            Err(error) if is_absent(&error) => Ok(()),
            opened => opened?.sync_all(),
        }
    }

    /// Removes the pending files of writers that died. What fails is tried again by the next sweep.
    fn sweep_if_due(&self) {
        {
            let mut last_sweep = util::locks::lock(&self.last_sweep);
            if last_sweep.is_some_and(|it| it.elapsed() < SWEEP_INTERVAL) {
                return;
            }
            *last_sweep = Some(Instant::now());
        }
        for entry in
            fs::read_dir(self.root.join(PENDING)).into_iter().flatten().map_while(Result::ok)
        {
            let modified = entry.metadata().and_then(|it| it.modified());
            if modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
                fs::remove_file(entry.path()).ok();
            }
        }
    }
}

/// The directories of a key, from the innermost to the root, which is the empty path.
fn parents(key: &str) -> impl Iterator<Item = &Path> {
    Path::new(key).ancestors().skip(1)
}
