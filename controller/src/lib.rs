//! The raft and ZooKeeper implementations of `CoordinationBackend`. The module `stores` opens the
//! metadata store of the current mode.
//!
//! The controller's logic is in the library `controller-core` (directory `core`), which depends on
//! neither.

pub mod advertised;
mod copied_credentials;
pub mod raft;
mod stores;
pub mod zookeeper;

use config::{Setting, Settings};
use controller_core::quorum::StoreError;

pub use copied_credentials::CopiedCredentials;
pub use stores::ControllerStores;

/// A fatal error, classified by exit code.
#[derive(Debug)]
pub enum FatalError {
    /// Exit code 2: the operator must change the configuration or format a directory.
    Configuration(anyhow::Error),
    /// Exit code 1: a runtime failure.
    Runtime(anyhow::Error),
}

impl FatalError {
    pub fn configuration(error: impl Into<anyhow::Error>) -> Self {
        Self::Configuration(error.into())
    }
}

impl From<anyhow::Error> for FatalError {
    fn from(error: anyhow::Error) -> Self {
        Self::Runtime(error)
    }
}

impl From<FatalError> for StoreError {
    fn from(failure: FatalError) -> Self {
        match failure {
            FatalError::Configuration(error) => Self::Rejected(format!("{error:#}")),
            FatalError::Runtime(error) => Self::Unavailable(format!("{error:#}")),
        }
    }
}

/// Reads a setting whose validation rejects negative values.
pub fn non_negative_setting(settings: &Settings, key: Setting<i64>) -> u64 {
    settings.get(key).max(0).unsigned_abs()
}
