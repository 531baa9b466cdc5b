//! A file of high watermarks that stays current across a process crash.
//!
//! Kafka's `replication-offset-checkpoint` is seconds old when a process dies, so a replica that
//! restarts from it would treat committed records as uncommitted. This file has one slot per
//! replica, which is overwritten in the page cache whenever the high watermark moves. The file is
//! not synced for that, and Kafka does not update it. Each entry therefore has a CRC and the leader
//! epoch of the last committed record, and is used only if the log contains that record. The
//! slot also has the offset up to which the replica has acknowledged records.
//!
//! A second slot per replica has its [`InSyncRecord`]. Its partition number is negative, so an older
//! release frees it, and cannot leave it outdated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut};
use records::crc32c;
use util::locks::lock;
use uuid::Uuid;

use crate::disk::{self, DiskFile, StorageError};
use crate::in_sync::{Acknowledged, InSyncRecord, Remains, StoredInSyncRecord};
use crate::log::Log;

const FILE_NAME: &str = "janus-high-watermarks";
/// The size of one replica's entry in the high watermark file. It holds a CRC of the remaining
/// bytes, the topic id, partition, offset, leader epoch, cache id and [`REST_BYTES`]. Older releases
/// write a nil cache id. No entry crosses a sector boundary.
const SLOT_BYTES: usize = 64;
/// The bytes of a slot after the cache id.
const REST_BYTES: usize = 12;

/// Topic id and partition.
type Key = (Uuid, i32);

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    position: u64,
    offset: i64,
    epoch: i32,
    cache_id: Uuid,
    rest: [u8; REST_BYTES],
}

impl Entry {
    /// The offset is stored plus one, because older releases leave these bytes at zero.
    fn acknowledged_offset(&self) -> Option<i64> {
        (&self.rest[..]).get_i64().checked_sub(1).filter(|it| *it >= 0)
    }
}

fn in_sync_key((topic_id, partition): Key) -> Key {
    (topic_id, !partition)
}

/// The open file, which all replicas of a log directory share.
#[derive(Debug)]
struct SharedFile {
    file: DiskFile,
    id: Option<u32>,
    cache_id: Uuid,
    /// Counts the writes that need a sync.
    writes: AtomicU64,
    /// The value of `writes` that the last sync has covered.
    synced: Mutex<u64>,
}

impl SharedFile {
    fn write(&self, key: Key, entry: &Entry) -> Result<(), StorageError> {
        let mut slot = [0; SLOT_BYTES];
        let (crc, body) = slot.split_at_mut(4);
        let mut fields = &mut *body;
        fields.put_u128(key.0.as_u128());
        fields.put_i32(key.1);
        fields.put_i64(entry.offset);
        fields.put_i32(entry.epoch);
        fields.put_u128(entry.cache_id.as_u128());
        fields.put_slice(&entry.rest);
        crc.copy_from_slice(&crc32c(body).to_be_bytes());
        self.file.write_at(entry.position, &slot)
    }
}

/// A high watermark that was recorded since the last reboot or mount. The page cache has survived since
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
    cache_id: Option<Uuid>,
    existed: bool,
    /// Whether the file may come from a backup.
    is_restored: bool,
    file: Option<Arc<SharedFile>>,
    /// The slots in use, with their values at the time the file was read.
    entries: BTreeMap<Key, Entry>,
    free: Vec<u64>,
}

impl HighWatermarkFile {
    /// Loads the high watermark file, if there is one. Slots with invalid contents count as free.
    pub fn read(log_directory: &Path, cache_id: Option<Uuid>) -> Result<Self, StorageError> {
        let path = log_directory.join(FILE_NAME);
        let is_restored = disk::may_be_restored(&path);
        let bytes = match disk::read_small(&path) {
            Err(error) if error.is_media_error() => {
                // Replace the file, because writing a part of an unreadable block fails.
                tracing::warn!("{error}; replacing the file with its readable entries");
                let bytes = disk::read_small_masked(&path)?.unwrap_or_default();
                disk::write_atomically(&path, &bytes)?;
                Some(bytes)
            }
            // A new file has another identity, which keeps that knowledge for later starts.
            Ok(Some(bytes)) if is_restored => {
                disk::write_atomically(&path, &bytes).ok();
                Some(bytes)
            }
            bytes => bytes?,
        };
        let existed = bytes.is_some();
        let (mut entries, mut free) = (BTreeMap::new(), Vec::new());
        let bytes = bytes.unwrap_or_default();
        for (index, slot) in bytes.as_chunks::<SLOT_BYTES>().0.iter().enumerate() {
            let mut slot = slot.as_slice();
            let position = (index * SLOT_BYTES) as u64;
            if slot.get_u32() != crc32c(slot) {
                free.push(position);
                continue;
            }
            let key = (Uuid::from_u128(slot.get_u128()), slot.get_i32());
            let (offset, epoch) = (slot.get_i64(), slot.get_i32());
            let cache_id = Uuid::from_u128(slot.get_u128());
            let mut entry = Entry { position, offset, epoch, cache_id, ..Entry::default() };
            slot.copy_to_slice(&mut entry.rest);
            free.extend(entries.insert(key, entry).map(|duplicate| duplicate.position));
        }
        Ok(Self { path, cache_id, existed, is_restored, file: None, entries, free })
    }

    /// Whether this replica's stored high watermark was above 0 when the file was loaded.
    pub fn had_committed_records(&self, key: Key) -> bool {
        self.entries.get(&key).is_some_and(|entry| entry.offset > 0)
    }

    /// Whether the page cache is known to have been lost since the replica's entry was written.
    pub fn predates_page_cache(&self, key: Key) -> bool {
        self.entries.get(&key).zip(self.cache_id).is_some_and(|(entry, id)| entry.cache_id != id)
    }

    /// The high watermark that the previous broker process recorded for a replica; `None` if the
    /// page cache was lost since.
    pub fn pre_crash_high_watermark(&self, key: Key) -> Option<PreCrashHighWatermark> {
        let entry = self.entries.get(&key).filter(|it| Some(it.cache_id) == self.cache_id)?;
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

    /// Returns a handle to a replica's slots in the high watermark file. The caller must drop the
    /// handle before [`Self::free_slots`] frees them.
    pub fn get_or_allocate_slot(&mut self, key: Key) -> Result<HighWatermarkSlot, StorageError> {
        let file = self.file()?;
        let (entry, in_sync) = (self.get_or_allocate(key), self.get_or_allocate(in_sync_key(key)));
        Ok(HighWatermarkSlot {
            file,
            key,
            position: entry.position,
            written: entry.offset,
            acknowledged_offset: entry.acknowledged_offset(),
            in_sync_position: in_sync.position,
            in_sync: InSyncRecord::default(),
            unsynced_write: 0,
        })
    }

    fn get_or_allocate(&mut self, key: Key) -> Entry {
        let end = ((self.entries.len() + self.free.len()) * SLOT_BYTES) as u64;
        let vacant =
            || Entry { position: self.free.pop().unwrap_or(end), epoch: -1, ..Entry::default() };
        *self.entries.entry(key).or_insert_with(vacant)
    }

    /// Gives the `slot` of a newly opened `log` the [`InSyncRecord`] of the broker's previous run,
    /// as far as it still holds. `previous_run` is `None` unless that run had this very log, and
    /// otherwise says whether it shut down cleanly.
    pub fn restore_in_sync_record(
        &mut self,
        slot: &mut HighWatermarkSlot,
        log: &Log,
        previous_run: Option<bool>,
    ) -> Result<(), StorageError> {
        let Some(entry) = self.entries.get_mut(&in_sync_key(slot.key)) else { return Ok(()) };
        // Later changes go only to the file, so the entry is valid just once.
        let entry =
            std::mem::replace(entry, Entry { position: entry.position, ..Entry::default() });
        if entry.epoch < 0 && entry.rest == [0; REST_BYTES] {
            return Ok(());
        }
        let stored = StoredInSyncRecord::decode(entry.offset, entry.epoch, &entry.rest);
        let has_kept_cache = Some(entry.cache_id) == self.cache_id;
        let mut record = previous_run.map_or_else(InSyncRecord::default, |was_clean| {
            let remains = Remains {
                has_kept_cache: was_clean || has_kept_cache,
                acknowledged_offset: slot.acknowledged_offset,
                file_id: slot.file.id,
            };
            stored.verified(log, remains)
        });
        if self.is_restored || slot.written > log.log_end_offset() {
            record.acknowledged = Acknowledged::Unknown;
        }
        slot.in_sync = stored.unverified();
        match previous_run.is_some() && has_kept_cache && record == slot.in_sync {
            true => Ok(()),
            false => slot.write_in_sync(log, record),
        }
    }

    /// Makes the high watermarks and the in-sync records durable.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.file.as_ref().map_or(Ok(()), |it| it.file.sync())
    }

    /// Frees the slots of replicas that have left the directory.
    pub fn free_slots(&mut self, has_left: impl Fn(&Key) -> bool) -> Result<(), StorageError> {
        let first = self.free.len();
        let released = self
            .entries
            .extract_if(.., |&key, _| has_left(&if key.1 < 0 { in_sync_key(key) } else { key }));
        self.free.extend(released.map(|(_, entry)| entry.position));
        for index in first..self.free.len() {
            self.file()?.file.write_at(self.free[index], &[0; SLOT_BYTES])?;
        }
        Ok(())
    }

    fn file(&mut self) -> Result<Arc<SharedFile>, StorageError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = DiskFile::open_or_create(&self.path)?;
        let (id, cache_id) = (file.identity()?, self.cache_id.unwrap_or_default());
        let shared =
            SharedFile { file, id, cache_id, writes: AtomicU64::new(0), synced: Mutex::new(0) };
        Ok(self.file.insert(Arc::new(shared)).clone())
    }
}

/// One replica's slots in the high watermark file of its log directory.
#[derive(Debug)]
pub struct HighWatermarkSlot {
    file: Arc<SharedFile>,
    key: Key,
    position: u64,
    written: i64,
    acknowledged_offset: Option<i64>,
    in_sync_position: u64,
    in_sync: InSyncRecord,
    /// The number of the write that acknowledgements have to wait for, or 0.
    unsynced_write: u64,
}

impl HighWatermarkSlot {
    pub fn is_at(&self, high_watermark: i64, acknowledged_offset: i64) -> bool {
        (self.written, self.acknowledged_offset()) == (high_watermark, acknowledged_offset)
    }

    /// The end of the records that the replica may have acknowledged.
    pub fn acknowledged_offset(&self) -> i64 {
        self.acknowledged_offset.unwrap_or(0)
    }

    /// Call it before the replica acknowledges the records below `acknowledged_offset`.
    pub fn write(
        &mut self,
        log: &Log,
        high_watermark: i64,
        acknowledged_offset: i64,
    ) -> Result<(), StorageError> {
        let (position, cache_id) = (self.position, self.file.cache_id);
        let epoch = log.epoch_of(high_watermark - 1).unwrap_or(-1);
        (self.written, self.acknowledged_offset) = (high_watermark, Some(acknowledged_offset));
        let mut entry =
            Entry { position, offset: high_watermark, epoch, cache_id, ..Entry::default() };
        (&mut entry.rest[..]).put_i64(acknowledged_offset + 1);
        self.file.write(self.key, &entry)
    }

    pub fn in_sync_record(&self) -> InSyncRecord {
        self.in_sync
    }

    /// Replaces the in-sync record. If the log's records are synced before they are acknowledged,
    /// or were until now, the record must be too: see [`Self::pending_sync`].
    pub fn write_in_sync(&mut self, log: &Log, record: InSyncRecord) -> Result<(), StorageError> {
        let before = std::mem::replace(&mut self.in_sync, record);
        let stored = StoredInSyncRecord::new(record, log, self.file.id.unwrap_or(0));
        let mut entry = Entry {
            position: self.in_sync_position,
            offset: stored.end_offset,
            epoch: stored.last_epoch,
            cache_id: self.file.cache_id,
            ..Entry::default()
        };
        stored.encode_rest(&mut entry.rest);
        self.file.write(in_sync_key(self.key), &entry)?;
        if before.acknowledged == Acknowledged::Synced || log.syncs_every_append() {
            self.unsynced_write = self.file.writes.fetch_add(1, Ordering::SeqCst) + 1;
        }
        Ok(())
    }

    /// The sync that must complete before this replica acknowledges more records.
    pub fn pending_sync(&self) -> Option<SlotSync> {
        self.needs_sync().then(|| SlotSync { file: self.file.clone(), write: self.unsynced_write })
    }

    pub fn needs_sync(&self) -> bool {
        self.unsynced_write > 0
    }

    pub fn on_synced(&mut self, sync: &SlotSync) {
        if Arc::ptr_eq(&self.file, &sync.file) && self.unsynced_write == sync.write {
            self.unsynced_write = 0;
        }
    }
}

/// A sync of the high watermark file. One covers all replicas of the log directory.
#[derive(Debug)]
pub struct SlotSync {
    file: Arc<SharedFile>,
    write: u64,
}

impl SlotSync {
    /// Blocks. Call it without the partition's lock.
    pub fn execute(&self) -> Result<(), StorageError> {
        let mut synced = lock(&self.file.synced);
        if *synced < self.write {
            let writes = self.file.writes.load(Ordering::SeqCst);
            self.file.file.sync()?;
            *synced = writes;
        }
        Ok(())
    }
}
