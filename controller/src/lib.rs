//! The two quorums that a controller can belong to, and `stores`, which opens whichever is needed.
//!
//! What a controller does is in the library `controller-core` (folder `core`), which knows neither.

pub mod raft;
mod stores;
pub mod zookeeper;

use config::Settings;
use controller_core::quorum::StoreError;

pub use stores::ControllerStores;

/// Why the process ends, by its exit code.
#[derive(Debug)]
pub enum Failure {
    /// 2: somebody must change the configuration, or format a directory.
    Configuration(anyhow::Error),
    /// 1: the system failed.
    Runtime(anyhow::Error),
}

impl Failure {
    pub fn configuration(error: impl Into<anyhow::Error>) -> Self {
        Self::Configuration(error.into())
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Runtime(error)
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Configuration(error) => Self::Rejected(format!("{error:#}")),
            Failure::Runtime(error) => Self::Unavailable(format!("{error:#}")),
        }
    }
}

/// The value of a key whose check lets nothing negative pass.
pub fn positive(settings: &Settings, key: &str) -> u64 {
    settings.i64(key).max(0).unsigned_abs()
}
