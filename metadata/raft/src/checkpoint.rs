//! Records outside RocksDB how far the raft log has been synced.
//!
//! RocksDB cannot tell a write that was never synced from one that was synced and then lost, or a
//! removed database from a new one. Raft needs the difference: a voter that forgets entries can
//! elect a leader that lacks committed ones.
//!
//! The file is overwritten after every sync of the log, and is itself synced only on open and
//! close. It is therefore a lower bound: exact after a process crash, and possibly behind after a
//! power failure or after running an older release that does not update the file.
//!
//! A controller whose log does not reach the checkpoint exits, and leaves its files unchanged. If
//! synced entries beyond an outdated checkpoint are lost, that passes for a torn write. Nor can a
//! voter detect that its whole directory was restored from a backup: the leader sends the missing
//! entries again, and if it fails first, `metadata::identity` detects any loss. A file-by-file copy
//! of a running controller may have a checkpoint that is newer than its log.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crc_fast::CrcAlgorithm::Crc32Iscsi;
use serde::{Deserialize, Serialize};
use util::atomic_file;
use uuid::Uuid;

use crate::config::OpenError;
use crate::database::{corrupt, read_error_to_open_error};
use crate::types::{decode, encode};

/// The size of the checkpoint file. It is fixed and smaller than a sector, so that an overwrite is
/// atomic and allocates nothing.
const FILE_BYTES: usize = 64;
const CHECKSUM_BYTES: usize = 4;

/// A position in the write history of the raft log's RocksDB database. It is saved after each sync,
/// to detect lost writes at the next start.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct SyncPoint {
    /// RocksDB's sequence number, which increases with every write.
    pub sequence: u64,
    /// A checksum of the last raft log index and of the other stored raft state, such as the vote.
    /// `None` if a concurrent write prevented a consistent read.
    pub digest: Option<u64>,
}

impl SyncPoint {
    /// Whether a database at this position still has every write up to `synced`. That is the case
    /// if its sequence number is higher. If the numbers are equal, the digests must also match,
    /// unless `synced` has none.
    pub(crate) fn includes_writes_up_to(self, synced: Self) -> bool {
        let same_contents = synced.digest.is_none() || self.digest == synced.digest;
        self.sequence > synced.sequence || (self.sequence == synced.sequence && same_contents)
    }
}

/// The open checkpoint file, which records how far the raft log has been synced to disk.
pub(crate) struct Checkpoint {
    file: File,
    directory_id: Uuid,
    sequence: u64,
}

impl Checkpoint {
    /// Reads how far the raft log is known to have been synced to disk. Returns `None` if there is
    /// no checkpoint file, or if the controller was reformatted and is a new voter.
    pub(crate) fn read(path: &Path, directory_id: Uuid) -> Result<Option<SyncPoint>, OpenError> {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        if file.metadata()?.len() != FILE_BYTES as u64 {
            return Err(corrupt(path.display(), "it has the wrong length"));
        }
        let mut bytes = [0; FILE_BYTES];
        file.read_exact_at(&mut bytes, 0)?;
        let (body, stored) = bytes.split_at(FILE_BYTES - CHECKSUM_BYTES);
        if stored != checksum(body) {
            return Err(corrupt(path.display(), "its checksum does not match"));
        }
        let (owner, point): (Uuid, SyncPoint) = decode(|| path.display().to_string(), body)
            .map_err(|error| read_error_to_open_error(error.into()))?;
        Ok((owner == directory_id).then_some(point))
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn create(path: &Path, directory_id: Uuid, point: SyncPoint) -> io::Result<Self> {
        atomic_file::write(path, &encode_checkpoint_file(directory_id, point))?;
        let file = File::options().write(true).open(path)?;
        Ok(Self { file, directory_id, sequence: point.sequence })
    }

    /// Records that the database is durable up to `point`.
    pub(crate) fn advance(&mut self, point: SyncPoint) -> io::Result<()> {
        if point.sequence < self.sequence {
            return Ok(());
        }
        self.sequence = point.sequence;
        self.file.write_all_at(&encode_checkpoint_file(self.directory_id, point), 0)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

fn encode_checkpoint_file(directory_id: Uuid, point: SyncPoint) -> Vec<u8> {
    let mut bytes = encode(&(directory_id, point));
    bytes.resize(FILE_BYTES - CHECKSUM_BYTES, 0);
    bytes.extend(checksum(&bytes));
    bytes
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    (crc_fast::checksum(Crc32Iscsi, bytes) as u32).to_be_bytes()
}
