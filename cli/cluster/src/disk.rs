//! Disks that go wrong on purpose: a server is started with the library `disk-faults` before the C library.
//!
//! ```text
//! DIR/broker-1/data/     its disk
//!              disk      what is wrong with it, in a word; see the library
//!              disk.met  there once that was noticed
//! ```

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

const LIBRARY: &str = "libdisk_faults.so";

/// The disk of a server that was started with the library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadDisk {
    /// What is on it.
    pub data: PathBuf,
    /// The file that says what is wrong with it.
    pub trouble: PathBuf,
}

impl BadDisk {
    /// The disk of the server in `folder`.
    pub(crate) fn of(folder: &Path) -> Self {
        Self { data: folder.join("data"), trouble: folder.join("disk") }
    }

    /// What the server's process needs in its environment.
    pub(crate) fn variables(&self, library: &Path) -> Vec<(&'static str, OsString)> {
        vec![
            ("LD_PRELOAD", library.into()),
            ("DISK_FAULTS_BELOW", self.data.clone().into()),
            ("DISK_FAULTS_FILE", self.trouble.clone().into()),
        ]
    }
}

/// The library, beside the servers' binaries or in the `lib` beside their `bin`.
pub fn find_disk_faults(binaries: &Path) -> Result<PathBuf> {
    let places = [binaries.join(LIBRARY), binaries.join("../lib").join(LIBRARY)];
    match places.into_iter().find(|path| path.is_file()) {
        Some(path) => Ok(std::path::absolute(path)?),
        None => bail!(
            "disk fault injection library {LIBRARY} not found in {}; build it with `make build`",
            binaries.display()
        ),
    }
}
