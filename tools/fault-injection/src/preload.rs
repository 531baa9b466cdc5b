//! Preloads the fault injection library, which redirects a server's connections and skews its
//! clock.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::disk::FaultyDisk;

/// The file in a server's directory that maps ports to those of their proxies.
pub const ROUTES: &str = "routes";

/// The wall clock of a server that runs with the fault injection library.
#[derive(Clone, Debug)]
pub struct ClockSkewControl(PathBuf);

impl ClockSkewControl {
    pub fn of(directory: &Path) -> Self {
        Self(directory.join("clock"))
    }

    /// Skews the clock. The offset applies immediately, and survives a restart of the server.
    pub fn set_offset(&self, offset_ms: i64) -> io::Result<()> {
        File::options().write(true).open(&self.0)?.write_all_at(&offset_ms.to_ne_bytes(), 0)
    }

    /// How many times the server has read its clock while the clock was skewed.
    pub fn skewed_read_count(&self) -> io::Result<u64> {
        let mut count = [0; 8];
        File::open(&self.0)?.read_exact_at(&mut count, 8)?;
        Ok(u64::from_ne_bytes(count))
    }
}

/// The environment variables that preload the fault injection library into the server in
/// `directory`. Disk faults are enabled separately, because they slow down every write.
pub fn preload_env_vars(
    directory: &Path,
    preload: Option<&Path>,
    disk_faults: Option<&Path>,
) -> Vec<(&'static str, OsString)> {
    let mut all = disk_faults.map(|it| FaultyDisk::of(directory).env_vars(it)).unwrap_or_default();
    if let Some(library) = preload {
        all.extend([
            ("LD_PRELOAD", library.into()),
            ("NETWORK_ROUTES_FILE", directory.join(ROUTES).into()),
            ("CLOCK_SKEW_FILE", ClockSkewControl::of(directory).0.into()),
        ]);
    }
    all
}
