//! Snapshot files: the whole image at one log position.
//!
//! ```text
//! "JANUSIMG" format:u32 | block* | end
//! block: length:u32 (> 0) crc32c:u32 bytes     the first holds the header, the others records
//! end:   0:u32            crc32c:u32           over the checksums of all blocks
//! ```
//!
//! A file is written under a temporary name, synced and renamed, so torn files are rare. The end
//! marker and the checksums detect the remaining cases.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crc_fast::CrcAlgorithm::Crc32Iscsi;
use metadata::codec::{decode_records, encode_records};
use metadata::{ClusterImage, ControllerEpoch, Offset, Record};
use serde::{Deserialize, Serialize};
use util::atomic_file;
use uuid::Uuid;

use crate::config::OpenError;
use crate::database::read_error_to_open_error;
use crate::format;
use crate::machine::State;
use crate::types::{FORMAT, FormatError, SnapshotMeta, decode, encode};

const MAGIC: &[u8; 8] = b"JANUSIMG";
const PREFIX: &str = "snapshot-";
const TEMPORARY: &str = ".tmp";

/// The maximum number of records in one snapshot block. `BLOCK_BYTES_MAX` below limits the block's
/// size, unless a single record is larger.
const BLOCK_RECORDS_MAX: usize = 512;
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// No valid block comes close to this size, so a larger length indicates corruption.
const BLOCK_BYTES_LIMIT: usize = 16 << 20;

/// The first block of a snapshot, which precedes the records.
#[derive(Serialize, Deserialize)]
struct Header {
    meta: format::SnapshotMeta,
    epoch: ControllerEpoch,
    offset: Offset,
}

/// A complete snapshot file, held open so that it stays readable after a newer one replaces it. The
/// default is the snapshot of an empty log, which has no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    file: Option<Arc<File>>,
    pub length: u64,
    /// Set for a received snapshot that is not installed yet, to delete its file on drop.
    _temporary: Option<Arc<TempFileGuard>>,
}

/// Deletes a file on drop, unless it has been renamed.
#[derive(Debug)]
struct TempFileGuard(PathBuf);

impl Drop for TempFileGuard {
    fn drop(&mut self) {
        // Ignore a failure, because leftover temporary files are removed at the next start.
        drop(fs::remove_file(&self.0));
    }
}

/// The file of a snapshot that is being received. Each has a unique name, because the sender may
/// time out and start again while the first snapshot is being installed.
pub(crate) struct IncomingSnapshot {
    file: File,
    temporary: TempFileGuard,
}

impl IncomingSnapshot {
    pub(crate) fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!("{PREFIX}incoming-{}{TEMPORARY}", Uuid::new_v4()));
        Ok(Self { file: File::create_new(&path)?, temporary: TempFileGuard(path) })
    }

    pub(crate) fn write(mut self, bytes: &[u8]) -> io::Result<Self> {
        self.file.write_all(bytes)?;
        Ok(self)
    }

    /// Syncs the file after the last chunk has been written.
    pub(crate) fn finish(self) -> io::Result<SnapshotFile> {
        self.file.sync_all()?;
        let file = SnapshotFile::open(self.temporary.0.clone())?;
        Ok(SnapshotFile { _temporary: Some(Arc::new(self.temporary)), ..file })
    }
}

impl SnapshotFile {
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path)?;
        let length = file.metadata()?.len();
        Ok(Self { path, file: Some(Arc::new(file)), length, _temporary: None })
    }

    /// Reads at most `length` bytes, starting at `offset`.
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length.min(left)];
        if let Some(file) = &self.file {
            file.read_exact_at(&mut bytes, offset)?;
        }
        Ok(bytes)
    }

    /// Loads the state from the file. Fails if the file is incomplete or corrupt.
    pub(crate) fn load(&self) -> io::Result<State> {
        load(&self.path)
    }

    /// Durably renames the file to its final name, and removes older snapshots. A newer one is
    /// kept, because a snapshot may be installed while another is being built.
    pub(crate) fn commit_and_remove_older(self, directory: &Path, index: u64) -> io::Result<Self> {
        let path = directory.join(format!("{PREFIX}{index:020}"));
        atomic_file::rename_durably(&self.path, &path)?;
        for (other, temporary) in list_files_with_temporary_flag(directory)? {
            if !temporary && other < path {
                // Tolerate a missing file, because a concurrent `finalize` of another snapshot may
                // have removed it.
                match fs::remove_file(other) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(Self { path, _temporary: None, ..self })
    }
}

/// Removes the temporary files left by a process that exited while writing a snapshot.
pub(crate) fn remove_unfinished(directory: &Path) -> io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    let mut unfinished =
        list_files_with_temporary_flag(directory)?.into_iter().filter(|(_, temporary)| *temporary);
    unfinished.try_for_each(|(path, _)| fs::remove_file(path))
}

/// Writes `state` to a new file in `directory`. On failure, the partial file is removed.
pub(crate) fn write_and_remove_older(directory: &Path, state: &State) -> io::Result<SnapshotFile> {
    let index = state.meta().last_log_id.map_or(0, |it| it.index);
    let path = directory.join(format!("{PREFIX}{index:020}.built{TEMPORARY}"));
    let written = write_to(&path, state).and_then(|()| SnapshotFile::open(path.clone()));
    written.and_then(|file| file.commit_and_remove_older(directory, index)).inspect_err(|_| {
        // Delete the partial snapshot, because the raft log may need the disk space.
        let _ = fs::remove_file(&path);
    })
}

fn write_to(path: &Path, state: &State) -> io::Result<()> {
    let meta = state.meta().into();
    let mut blocks =
        BlockWriter { out: BufWriter::new(File::create(path)?), checksums: Vec::new() };
    blocks.out.write_all(MAGIC)?;
    blocks.out.write_all(&FORMAT.to_be_bytes())?;
    blocks.write(&encode(&Header { meta, epoch: state.epoch, offset: state.offset }))?;
    for records in state.image.records().chunks(BLOCK_RECORDS_MAX) {
        blocks.write_records(records)?;
    }
    blocks.finish()
}

/// The newest valid snapshot in `directory` and its state. Corrupt snapshots are logged and
/// skipped.
pub(crate) fn load_newest_and_remove_temporary(
    directory: &Path,
) -> Result<Option<(SnapshotFile, State)>, OpenError> {
    let mut files = list_files_with_temporary_flag(directory)?;
    files.sort_by(|(a, _), (b, _)| b.cmp(a));
    for (path, temporary) in files {
        if temporary {
            fs::remove_file(path)?;
            continue;
        }
        match load(&path) {
            Ok(state) => return Ok(Some((SnapshotFile::open(path)?, state))),
            Err(error)
                if matches!(
                    error.get_ref().and_then(|it| it.downcast_ref()),
                    Some(FormatError::Newer { .. })
                ) =>
            {
                return Err(read_error_to_open_error(error));
            }
            Err(error) => {
                tracing::warn!("Skipping the unreadable snapshot {}: {error}", path.display())
            }
        }
    }
    Ok(None)
}

/// The log index in the name of the newest snapshot file, valid or not.
pub(crate) fn highest_index(directory: &Path) -> io::Result<Option<u64>> {
    let index = |path: &Path| path.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse::<u64>().ok();
    Ok(list_files_with_temporary_flag(directory)?.iter().filter_map(|(path, _)| index(path)).max())
}

fn list_files_with_temporary_flag(directory: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) {
            files.push((entry.path(), name.ends_with(TEMPORARY)));
        }
    }
    Ok(files)
}

fn load(path: &Path) -> io::Result<State> {
    let name = || path.display().to_string();
    let corrupt = |reason: String| FormatError::Corrupt { what: name(), reason };
    let mut input = BufReader::new(File::open(path)?);
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic)?;
    if &magic != MAGIC {
        return Err(corrupt("it is not a snapshot file".into()).into());
    }
    match read_u32(&mut input)? {
        FORMAT => {}
        found if found > FORMAT => {
            return Err(FormatError::Newer { what: name(), found, known: FORMAT }.into());
        }
        found => return Err(corrupt(format!("format {found} does not exist")).into()),
    }
    let (mut checksums, mut header, mut image) = (Vec::new(), None, ClusterImage::default());
    loop {
        let (length, checksum) = (read_u32(&mut input)? as usize, read_u32(&mut input)?);
        if length == 0 {
            if checksum != crc(&checksums) {
                return Err(corrupt("blocks are missing".into()).into());
            }
            break;
        }
        if length > BLOCK_BYTES_LIMIT {
            return Err(corrupt(format!("invalid block length {length}")).into());
        }
        let mut bytes = vec![0; length];
        input.read_exact(&mut bytes)?;
        if crc(&bytes) != checksum {
            return Err(corrupt("a checksum does not match".into()).into());
        }
        checksums.extend_from_slice(&checksum.to_be_bytes());
        match header {
            None => header = Some(decode::<Header>(name, &bytes)?),
            Some(_) => {
                let records = decode_records(&bytes)
                    .map_err(|error| FormatError::from_decode_error(name(), error))?;
                records.iter().for_each(|record| image.apply(record));
            }
        }
    }
    let header = header.ok_or_else(|| corrupt("it has no header".into()))?;
    let meta = SnapshotMeta::from(header.meta);
    Ok(State {
        offset: header.offset,
        applied: meta.last_log_id,
        membership: meta.last_membership,
        epoch: header.epoch,
        image,
    })
}

struct BlockWriter {
    out: BufWriter<File>,
    checksums: Vec<u8>,
}

impl BlockWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let checksum = crc(bytes).to_be_bytes();
        self.out.write_all(&length.to_be_bytes())?;
        self.out.write_all(&checksum)?;
        self.out.write_all(bytes)?;
        self.checksums.extend_from_slice(&checksum);
        Ok(())
    }

    fn write_records(&mut self, records: &[Record]) -> io::Result<()> {
        let bytes = encode_records(records);
        if bytes.len() > BLOCK_BYTES_MAX && records.len() > 1 {
            let (first, second) = records.split_at(records.len() / 2);
            self.write_records(first)?;
            return self.write_records(second);
        }
        self.write(&bytes)
    }

    fn finish(mut self) -> io::Result<()> {
        self.out.write_all(&0u32.to_be_bytes())?;
        self.out.write_all(&crc(&self.checksums).to_be_bytes())?;
        self.out.flush()?;
        self.out.get_ref().sync_all()
    }
}

fn crc(bytes: &[u8]) -> u32 {
    crc_fast::checksum(Crc32Iscsi, bytes) as u32
}

fn read_u32(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, NodeKey};
    use metadata::{Topic, Uuid};
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId;

    fn state(topics: u128) -> State {
        let index = u64::try_from(topics).unwrap();
        let mut state = State {
            applied: Some(LogId::new(leader(3).to_committed(), index)),
            epoch: ControllerEpoch { generation: 2, term: 3 },
            offset: index / 2,
            ..State::default()
        };
        for number in 0..topics {
            let name = format!("topic-{number}").into();
            let topic = Topic { name, id: Uuid::from_u128(number), partitions: 1 };
            state.image.apply(&Record::Topic(topic));
        }
        state
    }

    fn leader(term: u64) -> LeaderId<u64, NodeKey> {
        LeaderId::new(term, NodeKey { id: 1, directory_id: Uuid::nil() })
    }

    #[test]
    fn a_snapshot_is_read_as_it_was_written_and_replaces_older_ones() {
        let directory = tempfile::tempdir().unwrap();
        assert!(load_newest_and_remove_temporary(directory.path()).unwrap().is_none());
        for topics in [3, 2000] {
            let before = state(topics);
            write_and_remove_older(directory.path(), &before).unwrap();
            let (_, after) = load_newest_and_remove_temporary(directory.path()).unwrap().unwrap();
            assert_eq!(after.meta(), before.meta());
            assert_eq!((after.epoch, after.offset), (before.epoch, before.offset));
            assert_eq!(after.image, before.image);
            assert_eq!(list_files_with_temporary_flag(directory.path()).unwrap().len(), 1);
        }
        // Write an older snapshot last, as happens if it was being built while a newer one was
        // installed. The newer one must still be chosen.
        write_and_remove_older(directory.path(), &state(5)).unwrap();
        let (_, after) = load_newest_and_remove_temporary(directory.path()).unwrap().unwrap();
        assert_eq!(after.image.topics.len(), 2000);
    }

    #[test]
    fn a_snapshot_is_installed_while_the_next_one_arrives() {
        let directory = tempfile::tempdir().unwrap();
        write_and_remove_older(directory.path(), &state(3)).unwrap();
        let bytes =
            fs::read(&list_files_with_temporary_flag(directory.path()).unwrap()[0].0).unwrap();
        let first = IncomingSnapshot::create(directory.path()).unwrap().write(&bytes).unwrap();
        let first = first.finish().unwrap();
        let second =
            IncomingSnapshot::create(directory.path()).unwrap().write(&bytes[..9]).unwrap();
        assert_eq!(first.load().unwrap().image, state(3).image);
        first.commit_and_remove_older(directory.path(), 4).unwrap();
        drop(second);
        let files = list_files_with_temporary_flag(directory.path()).unwrap();
        assert!(
            matches!(&files[..], [(path, false)] if path.ends_with(format!("{PREFIX}{:020}", 4)))
        );
    }

    #[test]
    fn a_torn_or_corrupt_snapshot_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        write_and_remove_older(directory.path(), &state(3)).unwrap();
        let path = list_files_with_temporary_flag(directory.path()).unwrap().remove(0).0;
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(
                load_newest_and_remove_temporary(directory.path()).unwrap().is_none(),
                "cut at {length}"
            );
        }
        for at in (0..8).chain(12..whole.len()) {
            let mut altered = whole.clone();
            altered[at] ^= 0x10;
            fs::write(&path, altered).unwrap();
            assert!(
                load_newest_and_remove_temporary(directory.path()).unwrap().is_none(),
                "altered at {at}"
            );
        }
        fs::write(&path, &whole).unwrap();
        assert!(load_newest_and_remove_temporary(directory.path()).unwrap().is_some());
    }

    #[test]
    fn a_newer_format_is_rejected_with_a_specific_error() {
        let directory = tempfile::tempdir().unwrap();
        write_and_remove_older(directory.path(), &state(1)).unwrap();
        let path = list_files_with_temporary_flag(directory.path()).unwrap().remove(0).0;
        let mut newer = fs::read(&path).unwrap();
        newer[11] = FORMAT as u8 + 1;
        fs::write(&path, newer).unwrap();
        assert!(matches!(
            load_newest_and_remove_temporary(directory.path()),
            Err(OpenError::Newer { .. })
        ));
    }
}
