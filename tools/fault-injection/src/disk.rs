//! Disk fault injection: a server is started with `libdisk_faults.so` preloaded.
//!
//! ```text
//! DIR/broker-1/data/     its disk
//!              disk      the name of the current fault; see the library
//!              disk.met  created once the server hits the fault
//! ```

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

const LIBRARY: &str = "libdisk_faults.so";

/// The disk of a server that runs with `libdisk_faults.so`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultyDisk {
    /// The data directory that faults apply to.
    pub data: PathBuf,
    /// The control file that tells `libdisk_faults.so` which disk fault to inject.
    pub control_file: PathBuf,
}

impl FaultyDisk {
    /// Creates the disk fault handle for the server whose directory is `folder`.
    pub fn of(folder: &Path) -> Self {
        Self { data: folder.join("data"), control_file: folder.join("disk") }
    }

    /// The environment variables that enable fault injection in the server's process.
    pub(crate) fn env_vars(&self, library: &Path) -> Vec<(&'static str, OsString)> {
        vec![
            ("LD_PRELOAD", library.into()),
            ("DISK_FAULTS_BELOW", self.data.clone().into()),
            ("DISK_FAULTS_FILE", self.control_file.clone().into()),
        ]
    }
}

/// Finds `libdisk_faults.so` in `binaries` or in `binaries/../lib`.
pub fn find_disk_faults_library(binaries: &Path) -> Result<PathBuf> {
    let places = [binaries.join(LIBRARY), binaries.join("../lib").join(LIBRARY)];
    match places.into_iter().find(|path| path.is_file()) {
        Some(path) => Ok(std::path::absolute(path)?),
        None => bail!(
            "fault injection library {LIBRARY} not found in {}; build it with `make build`",
            binaries.display()
        ),
    }
}
