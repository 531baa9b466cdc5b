//! The `janus-store-checkpoint` file, in which a controller saves a summary of the newest metadata
//! that it has seen. After a restart, the summary reveals a wrong or outdated metadata store.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use metadata::Offset;
use metadata::identity::{SeenMetadata, StoreConflict, StoreState, digest, frame};
use serde::{Deserialize, Serialize};
use tracing::warn;
use util::{atomic_file, locks};

const FILE: &str = "janus-store-checkpoint";

/// What a controller persists in order to recognize a wrong or outdated metadata store after a
/// restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SeenMetadataCheckpoint {
    /// A summary of the newest metadata that this controller has seen. `None` until a broker has
    /// connected to the active controller, which confirms that the metadata store is the right one.
    pub(super) mark: Option<SeenMetadata>,
    pub(super) rejected: Option<RejectedStoreState>,
}

/// The position and digest of a metadata store that was rejected because a server had seen
/// conflicting metadata. It is saved so that the next active controller also rejects the store. If
/// the store does not record past controller terms, later commits could otherwise hide the
/// conflict.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RejectedStoreState {
    pub(super) generation: u32,
    pub(super) offset: Offset,
    pub(super) digest: u64,
    pub(super) conflict: StoreConflict,
}

impl RejectedStoreState {
    pub(super) fn new(store: StoreState<'_>, conflict: StoreConflict) -> Self {
        let (generation, offset) = (store.position.epoch.generation, store.position.offset);
        Self { generation, offset, digest: digest(store.image), conflict }
    }

    pub(super) fn matches(&self, store: StoreState<'_>) -> bool {
        *self == Self::new(store, self.conflict.clone())
    }
}

/// The file in which a controller records the newest metadata that it has seen.
#[derive(Clone, Debug)]
pub struct CheckpointFile {
    directory: PathBuf,
    inline: bool,
    /// Serializes writes of the file. A write keeps running after its future is cancelled, and must
    /// not overlap the next write.
    writing: Arc<Mutex<()>>,
}

impl CheckpointFile {
    /// Returns a handle that writes the checkpoint on Tokio's blocking thread pool.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), inline: false, writing: Arc::default() }
    }

    /// Returns a handle that writes the checkpoint on the calling thread, for simulation tests.
    pub fn with_inline_writes(directory: impl Into<PathBuf>) -> Self {
        Self { inline: true, ..Self::new(directory) }
    }

    /// Returns the controller's directory if it has no checkpoint file. A missing file means that
    /// the controller has never served with this directory.
    pub(crate) fn directory_if_unused(&self) -> Option<&Path> {
        matches!(self.path().try_exists(), Ok(false)).then_some(&self.directory)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(FILE)
    }

    /// Reads the checkpoint file. If it is unreadable, returns a placeholder that records only that
    /// this controller has used a metadata store before.
    pub(super) fn read(&self) -> SeenMetadataCheckpoint {
        let decode =
            |bytes: Vec<u8>| frame::decode(&bytes).map(|it| it.0).map_err(io::Error::other);
        match fs::read(self.path()).and_then(decode) {
            Ok(checkpoint) => checkpoint,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                SeenMetadataCheckpoint::default()
            }
            Err(error) => {
                warn!(
                    "Cannot read {}: {error}; relying on other servers to verify the metadata store",
                    self.path().display()
                );
                SeenMetadataCheckpoint { mark: Some(SeenMetadata::default()), rejected: None }
            }
        }
    }

    pub(super) async fn write(&self, checkpoint: &SeenMetadataCheckpoint) -> io::Result<()> {
        let (file, bytes) = (self.clone(), frame::encode(checkpoint));
        if self.inline {
            return file.replace(&bytes);
        }
        tokio::task::spawn_blocking(move || file.replace(&bytes)).await?
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let _writing = locks::lock(&self.writing);
        atomic_file::write(&self.path(), bytes)
    }
}

#[cfg(test)]
mod tests {
    use metadata::identity::ConflictKind;

    use super::*;

    #[test]
    fn a_checkpoint_has_the_same_bytes_in_every_release() {
        let conflict = ConflictKind::Older.with_detail("detail");
        let rejected = RejectedStoreState { generation: 2, offset: 300, digest: 7, conflict };
        let bytes = frame::encode(&SeenMetadataCheckpoint { mark: None, rejected: Some(rejected) });
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "01000000000000000ebb75010bcfc2ddf8000102ac0207020664657461696c");
    }
}
