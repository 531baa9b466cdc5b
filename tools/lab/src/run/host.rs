//! The properties of the host that affect an experiment's measurements.

use std::sync::OnceLock;
use std::{fmt, fs};

use anyhow::{Context, Result};
use local_cluster::find_binaries_directory;
use serde::{Deserialize, Serialize};
use util::procinfo;
use util::words::plain_count_with_noun;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HostInfo {
    /// The CPU cores available to this process.
    pub cores: usize,
    /// Total memory.
    pub memory_mb: u64,
    /// The Linux kernel version.
    pub kernel: String,
    /// The one-minute load average before the run.
    pub load_before: f64,
}

impl HostInfo {
    pub fn current() -> Self {
        Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_mb: procinfo::total_memory_kib().unwrap_or(0) / 1000,
            kernel: procinfo::kernel_release(),
            load_before: procinfo::load_average().unwrap_or(0.0),
        }
    }

    /// Whether other processes caused enough load to inflate the measured times.
    pub fn was_busy(&self) -> bool {
        self.load_before > self.cores as f64 / 2.0
    }
}

pub(super) fn server_binaries_digest() -> Result<String> {
    static BUILD: OnceLock<String> = OnceLock::new();
    if let Some(build) = BUILD.get() {
        return Ok(build.clone());
    }
    let mut hasher = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
    for name in ["janus-broker", "janus-controller"] {
        let path = find_binaries_directory()?.join(name);
        hasher.update(&fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?);
    }
    Ok(BUILD.get_or_init(|| format!("{:016x}", hasher.finalize())).clone())
}

impl fmt::Display for HostInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gigabytes = (self.memory_mb as f64 / 1000.0).round();
        write!(
            f,
            "{}, {gigabytes} GB, Linux {}",
            plain_count_with_noun(self.cores, "core"),
            self.kernel
        )?;
        write!(f, "; load average before the run: {:.1}", self.load_before)
    }
}
