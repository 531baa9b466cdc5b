//! A file of high watermarks that stays current across a process crash.
//!
//! Kafka's `replication-offset-checkpoint` is seconds old when a process dies, so a replica that
//! restarts from it would treat committed records as uncommitted. This file has one slot per
//! replica, which is overwritten in the page cache whenever the high watermark moves. The file is
//! never synced, and Kafka and older releases do not update it. Each entry therefore has a CRC and
//! the leader epoch of the last committed record, and is used only if the log contains that record.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use records::crc32c;
use uuid::Uuid;

use crate::disk::{self, DiskFile, StorageError};
use crate::log::Log;

const FILE_NAME: &str = "janus-high-watermarks";
/// The size of one replica's entry in the high watermark file. It holds a CRC of the remaining
/// bytes, the topic id, partition, offset, leader epoch, boot id and zero padding. Older releases
/// write a nil boot id. No entry crosses a sector boundary.
const SLOT_BYTES: usize = 64;

/// Topic id and partition.
type Key = (Uuid, i32);

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    position: u64,
    offset: i64,
    epoch: i32,
    boot_id: Uuid,
}

/// A high watermark that was recorded since the last reboot. The page cache has survived since
/// then, so the records below it cannot be torn writes, even if they were never flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreCrashHighWatermark {
    pub offset: i64,
    /// The leader epoch of the last record below `offset`.
    pub epoch: i32,
}

/// The high watermark file of one log directory.
#[derive(Debug)]
pub struct HighWatermarkFile {
    path: PathBuf,
    boot_id: Option<Uuid>,
    existed: bool,
    file: Option<Arc<DiskFile>>,
    /// The slots in use, with their values at the time the file was read.
    entries: BTreeMap<Key, Entry>,
    free: Vec<u64>,
}

impl HighWatermarkFile {
    /// Loads the high watermark file, if there is one. Slots with invalid contents count as free.
    pub fn read(log_directory: &Path, boot_id: Option<Uuid>) -> Result<Self, StorageError> {
        let path = log_directory.join(FILE_NAME);
        let bytes = match disk::read_small(&path) {
            Err(error) if error.is_media_error() => {
                // Replace the file, because writing a part of an unreadable block fails.
                tracing::warn!("{error}; replacing the file with its readable entries");
                let bytes = disk::read_small_masked(&path)?.unwrap_or_default();
                disk::write_atomically(&path, &bytes)?;
                Some(bytes)
            }
            bytes => bytes?,
        };
        let existed = bytes.is_some();
        let (mut entries, mut free) = (BTreeMap::new(), Vec::new());
        for (index, mut slot) in bytes.unwrap_or_default().chunks_exact(SLOT_BYTES).enumerate() {
            let position = (index * SLOT_BYTES) as u64;
            if slot.get_u32() != crc32c(slot) {
                free.push(position);
                continue;
            }
            let key = (Uuid::from_u128(slot.get_u128()), slot.get_i32());
            let (offset, epoch) = (slot.get_i64(), slot.get_i32());
            let entry =
                Entry { position, offset, epoch, boot_id: Uuid::from_u128(slot.get_u128()) };
            free.extend(entries.insert(key, entry).map(|duplicate| duplicate.position));
        }
        Ok(Self { path, boot_id, existed, file: None, entries, free })
    }

    /// Whether this replica's stored high watermark was above 0 when the file was loaded.
    pub fn had_committed_records(&self, key: Key) -> bool {
        self.entries.get(&key).is_some_and(|entry| entry.offset > 0)
    }

    /// The high watermark that the previous broker process recorded for a replica; `None` if the
    /// machine has rebooted since.
    pub fn pre_crash_high_watermark(&self, key: Key) -> Option<PreCrashHighWatermark> {
        let entry = self.entries.get(&key).filter(|it| Some(it.boot_id) == self.boot_id)?;
        Some(PreCrashHighWatermark { offset: entry.offset, epoch: entry.epoch })
    }

    /// Returns the stored high watermark of a closed log. `None` unless the leader epoch stored
    /// with it equals `last_epoch`, the epoch of the log's last record.
    pub fn high_watermark_of_closed_log(&self, key: Key, last_epoch: Option<i32>) -> Option<i64> {
        self.entries.get(&key).filter(|it| Some(it.epoch) == last_epoch).map(|it| it.offset)
    }

    /// Computes the initial high watermark of a newly opened log from its entry in this file and
    /// from `checkpointed`, its entry in Kafka's `replication-offset-checkpoint`.
    pub fn initial_high_watermark(&self, key: Key, log: &Log, checkpointed: i64) -> i64 {
        if !self.existed {
            return checkpointed;
        }
        let recorded = self.entries.get(&key).and_then(|entry| {
            let offset = entry.offset.clamp(0, log.log_end_offset());
            if offset < entry.offset {
                let (directory, recorded) = (log.directory().display(), entry.offset);
                tracing::warn!("{directory} ends at {offset}, below its high watermark {recorded}");
            }
            (log.epoch_of(offset - 1) == Some(entry.epoch)).then_some(offset)
        });
        // Trust Kafka's checkpoint only up to the recovery point. Above it, a power loss may have
        // undone a truncation, so the same offsets may now hold different records.
        checkpointed.min(log.recovery_point()).max(recorded.unwrap_or(0))
    }

    /// Returns a handle to a replica's slot in the high watermark file. The caller must drop the
    /// handle before [`Self::free_slots`] frees the slot.
    pub fn get_or_allocate_slot(&mut self, key: Key) -> Result<HighWatermarkSlot, StorageError> {
        let file = self.file()?;
        let end = ((self.entries.len() + self.free.len()) * SLOT_BYTES) as u64;
        let vacant =
            || Entry { position: self.free.pop().unwrap_or(end), epoch: -1, ..Entry::default() };
        let entry = self.entries.entry(key).or_insert_with(vacant);
        let boot_id = self.boot_id.unwrap_or_default();
        Ok(HighWatermarkSlot {
            file,
            key,
            boot_id,
            position: entry.position,
            written: entry.offset,
        })
    }

    /// Frees the slots of replicas that have left the directory.
    pub fn free_slots(&mut self, has_left: impl Fn(&Key) -> bool) -> Result<(), StorageError> {
        let first = self.free.len();
        let released = self.entries.extract_if(.., |key, _| has_left(key));
        self.free.extend(released.map(|(_, entry)| entry.position));
        for index in first..self.free.len() {
            self.file()?.write_at(self.free[index], &[0; SLOT_BYTES])?;
        }
        Ok(())
    }

    fn file(&mut self) -> Result<Arc<DiskFile>, StorageError> {
        match &self.file {
            Some(file) => Ok(file.clone()),
            None => Ok(self.file.insert(Arc::new(DiskFile::open_or_create(&self.path)?)).clone()),
        }
    }
}

/// One replica's slot in the high watermark file of its log directory.
#[derive(Debug)]
pub struct HighWatermarkSlot {
    file: Arc<DiskFile>,
    key: Key,
    boot_id: Uuid,
    position: u64,
    written: i64,
}

impl HighWatermarkSlot {
    pub fn is_at(&self, high_watermark: i64) -> bool {
        self.written == high_watermark
    }

    pub fn write(&mut self, log: &Log, high_watermark: i64) -> Result<(), StorageError> {
        let mut slot = [0; SLOT_BYTES];
        let (crc, body) = slot.split_at_mut(4);
        let mut fields = &mut *body;
        fields.put_u128(self.key.0.as_u128());
        fields.put_i32(self.key.1);
        fields.put_i64(high_watermark);
        fields.put_i32(log.epoch_of(high_watermark - 1).unwrap_or(-1));
        fields.put_u128(self.boot_id.as_u128());
        crc.copy_from_slice(&crc32c(body).to_be_bytes());
        self.written = high_watermark;
        self.file.write_at(self.position, &slot)
    }
}
