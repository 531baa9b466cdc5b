//! The tmpfs directory that holds all files of one simulation run.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const PARENT: &str = "/dev/shm";
const PREFIX: &str = "janus-history-";
/// The age at which an unlocked scratch directory counts as abandoned. A newer one may belong to a
/// run that has not locked it yet.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

static ENTERED: OnceLock<PathBuf> = OnceLock::new();

/// A run's temporary directory. The parent process owns it, so it is removed however the run ends.
pub struct ScratchDirectory {
    path: PathBuf,
    _lock: File,
}

impl ScratchDirectory {
    pub fn create() -> io::Result<Self> {
        // Add a timestamp to the name, because process ids repeat across PID namespaces.
        let nanoseconds = util::clock::unix_time().as_nanos();
        let path = scratch_root().join(format!("{PREFIX}{}-{nanoseconds}", std::process::id()));
        std::fs::create_dir(&path)?;
        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(Self { path, _lock: lock })
    }

    /// Changes into this directory. Servers then use relative paths, so their messages are the same
    /// in every run.
    pub fn enter(&self) -> io::Result<()> {
        std::env::set_current_dir(ENTERED.get_or_init(|| self.path.clone()))
    }

    /// The memory used by the files in this directory.
    pub fn size_bytes(&self) -> u64 {
        size_bytes(&self.path)
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.path).ok();
    }
}

/// An unused path in which to keep deleted files that a simulated power cut may restore.
pub fn path_for_removed_files() -> PathBuf {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let name = format!("removed-{}-{}", std::process::id(), COUNT.fetch_add(1, Relaxed));
    // Use a default path in the simulated kernel's unit tests, which have no scratch directory.
    ENTERED.get().map_or(Path::new("/dev/shm/janus-sim"), PathBuf::as_path).join(name)
}

/// Removes the scratch directories left behind by worker processes that were killed.
pub fn remove_abandoned() {
    for entry in std::fs::read_dir(scratch_root()).into_iter().flatten().flatten() {
        let age =
            entry.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && age.is_some_and(|it| it > ABANDONED_AFTER)
            && File::open(entry.path()).is_ok_and(|it| it.try_lock().is_ok())
        {
            std::fs::remove_dir_all(entry.path()).ok();
        }
    }
}

fn scratch_root() -> PathBuf {
    std::env::var_os("JANUS_SIMULATION_DIR").map_or_else(|| PARENT.into(), PathBuf::from)
}

fn size_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(it) if it.is_dir() => size_bytes(&entry.path()),
        Ok(it) => it.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}
