//! RocksDB as the storage of the raft log, tuned for a small amount of data.
//!
//! A write goes to the memtable and to the buffer of the write-ahead log and returns. A sync writes
//! that buffer to disk on a blocking thread.
//!
//! The linked library can be as old as 7.8, so only functions of that version's C API may be
//! called.
//!
//! An operator may change between a source build and a package, so each version must open the files
//! of the others, which `make run NAME=install` checks. 7.8 cannot read the table formats above 5, not
//! every build has compression, and the default of `level_compaction_dynamic_level_bytes` changed
//! in 8.4.

use std::fs::{File, TryLockError};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, RwLock};
use std::{fs, io};

use async_trait::async_trait;
use crc_fast::{CrcAlgorithm, Digest};
use rocksdb::{
    BlockBasedOptions, Cache, ChecksumType, ColumnFamily, DB, DBCompressionType, IteratorMode,
    LogLevel, Options, ReadOptions, WriteBatch,
};
use util::locks;
use uuid::Uuid;

use crate::checkpoint::{Checkpoint, SyncPoint};
use crate::config::OpenError;
use crate::database::corrupt;
use crate::storage::{BlockingWorkMode, Storage, closed};
use crate::types::FormatError;
use crate::wal;

const LOG: &str = "log";
/// The column family for named values, such as the raft vote and this voter's identity. It is
/// RocksDB's default family, because every additional one costs syncs at the first start.
const META: &str = rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

/// The lock file that is held while the database is open. RocksDB's own lock is not enough: a
/// second process would rotate and delete the running process's info logs before failing on that
/// lock.
const LOCK: &str = "log.lock";

/// A shared handle to the RocksDB database, which holds `None` once the database is closed. It is
/// closed explicitly instead of on drop, because openraft's tasks may briefly keep handles while a
/// mode switch reopens the directory.
#[derive(Clone)]
pub(crate) struct Rocks(Arc<RwLock<Option<LockedDb>>>);

/// The open database and its lock file. Fields drop in order, so the lock is released last.
struct LockedDb {
    db: DB,
    checkpoint: Mutex<Checkpoint>,
    _lock: File,
}

impl Rocks {
    /// Opens or creates the database below `directory`, unless it has lost synced writes.
    pub(crate) fn open(directory: &Path, directory_id: Uuid) -> Result<Self, OpenError> {
        let path = directory.join("log");
        fs::create_dir_all(directory)?;
        let lock = File::create(directory.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => OpenError::Locked(path.clone()),
            TryLockError::Error(error) => OpenError::Io(error),
        })?;
        // Keep the file that records the last sync outside the database directory, so that a
        // deleted database can be detected.
        let checkpoint = directory.with_extension("checkpoint");
        // Opening for writing discards whatever follows an invalid record, so check first.
        wal::check_no_mid_file_corruption(&path)?;
        if let Some(synced) = Checkpoint::read(&checkpoint, directory_id)? {
            check_no_synced_writes_lost(&path, synced, &checkpoint)?;
        }
        let failed = |error| open_error(&path, error);
        let db = DB::open_cf_with_opts(&options(), &path, column_families()).map_err(failed)?;
        // Record the current state as synced: on open, RocksDB writes everything that it recovers
        // to synced table files.
        let recovered = current_write_position(&db).map_err(failed)?;
        let checkpoint = Mutex::new(Checkpoint::create(&checkpoint, directory_id, recovered)?);
        Ok(Self(Arc::new(RwLock::new(Some(LockedDb { db, checkpoint, _lock: lock })))))
    }

    fn sync_blocking(&self) -> io::Result<()> {
        let open = locks::strict::read(&self.0);
        let LockedDb { db, checkpoint, .. } = open.as_ref().ok_or_else(closed)?;
        // Read the write position to checkpoint before flushing the WAL, because the flush may not
        // cover later writes.
        let point = current_write_position(db).map_err(|error| io_error(db, error))?;
        db.flush_wal(true).map_err(|error| io_error(db, error))?;
        locks::lock(checkpoint).advance(point)
    }

    fn close_blocking(&self) {
        let Some(open) = locks::strict::write(&self.0).take() else { return };
        if let Err(error) = locks::lock(&open.checkpoint).sync() {
            tracing::warn!("Failed to sync the checkpoint of the raft log: {error}");
        }
    }

    fn with_db<T>(&self, run: impl FnOnce(&DB) -> Result<T, rocksdb::Error>) -> io::Result<T> {
        let open = locks::strict::read(&self.0);
        let db = &open.as_ref().ok_or_else(closed)?.db;
        run(db).map_err(|error| io_error(db, error))
    }

    async fn run_blocking<T: Send + 'static>(&self, work: fn(&Self) -> T) -> io::Result<T> {
        let this = self.clone();
        BlockingWorkMode::OnThreads.run(move || Ok(work(&this))).await
    }
}

#[async_trait]
impl Storage for Rocks {
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.with_db(|db| db.get_cf(column_family(db, META), name))
    }

    fn put(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        self.with_db(|db| db.put_cf(column_family(db, META), name, value))
    }

    fn append(&self, entries: Vec<(u64, Vec<u8>)>) -> io::Result<()> {
        self.with_db(|db| {
            let mut batch = WriteBatch::default();
            for (index, entry) in entries {
                batch.put_cf(column_family(db, LOG), index.to_be_bytes(), entry);
            }
            db.write(batch)
        })
    }

    fn remove_entries_and_put(
        &self,
        entries: Range<u64>,
        value: Option<(&str, Vec<u8>)>,
    ) -> io::Result<()> {
        self.with_db(|db| {
            let mut batch = WriteBatch::default();
            if let Some((name, value)) = value {
                batch.put_cf(column_family(db, META), name, value);
            }
            let (from, to) = (entries.start.to_be_bytes(), entries.end.to_be_bytes());
            batch.delete_range_cf(column_family(db, LOG), from, to);
            db.write(batch)
        })
    }

    fn scan(
        &self,
        entries: Range<u64>,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> io::Result<()> {
        self.with_db(|db| {
            let mut read = ReadOptions::default();
            read.set_iterate_upper_bound(entries.end.to_be_bytes());
            let mut at = db.raw_iterator_cf_opt(column_family(db, LOG), read);
            at.seek(entries.start.to_be_bytes());
            while let (Some(key), Some(value)) = (at.key(), at.value()) {
                let index = key.try_into().map(u64::from_be_bytes).expect("keys have 8 bytes");
                if !take(index, value) {
                    return Ok(());
                }
                at.next();
            }
            at.status()
        })
    }

    fn last_entry(&self) -> io::Result<Option<Vec<u8>>> {
        self.with_db(|db| {
            let mut at = db.raw_iterator_cf(column_family(db, LOG));
            at.seek_to_last();
            at.status()?;
            Ok(at.value().map(<[u8]>::to_vec))
        })
    }

    async fn sync(&self) -> io::Result<()> {
        self.run_blocking(Self::sync_blocking).await?
    }

    async fn close(&self) {
        let closed = self.run_blocking(Self::close_blocking);
        closed.await.expect("closing the database does not panic");
    }

    fn blocking_work(&self) -> BlockingWorkMode {
        BlockingWorkMode::OnThreads
    }
}

/// Opens the database read-only, and checks that it has every write up to the last known sync.
fn check_no_synced_writes_lost(
    path: &Path,
    synced: SyncPoint,
    checkpoint: &Path,
) -> Result<(), OpenError> {
    let lost = |what: &str| {
        OpenError::Corrupt(format!(
            "the raft log {} is missing or corrupt: {} records a sync at sequence number {}, but {what}",
            path.display(),
            checkpoint.display(),
            synced.sequence
        ))
    };
    if !path.join("CURRENT").try_exists()? {
        return Err(lost("there is no database"));
    }
    let db = DB::open_cf_with_opts_for_read_only(&options(), path, column_families(), false);
    let found =
        db.and_then(|db| current_write_position(&db)).map_err(|error| match error.kind() {
            // Treat `InvalidArgument` as corruption: here it means that a column family is missing from
            // RocksDB's manifest.
            rocksdb::ErrorKind::InvalidArgument => corrupt(path.display(), error),
            _ => open_error(path, error),
        })?;
    if !found.includes_writes_up_to(synced) {
        return Err(lost(&format!(
            "the log, at sequence number {}, lacks some of those writes",
            found.sequence
        )));
    }
    Ok(())
}

fn current_write_position(db: &DB) -> Result<SyncPoint, rocksdb::Error> {
    let sequence = db.latest_sequence_number();
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for pair in db.iterator_cf(column_family(db, META), IteratorMode::Start) {
        digest.update(&pair?.1);
    }
    let mut last = db.raw_iterator_cf(column_family(db, LOG));
    last.seek_to_last();
    last.status()?;
    digest.update(last.key().unwrap_or_default());
    let digest = (db.latest_sequence_number() == sequence).then(|| digest.finalize());
    Ok(SyncPoint { sequence, digest })
}

fn io_error(db: &DB, error: rocksdb::Error) -> io::Error {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => FormatError::Corrupt {
            what: db.path().display().to_string(),
            reason: error.to_string(),
        }
        .into(),
        _ => io::Error::other(error),
    }
}

fn column_families() -> [(&'static str, Options); 2] {
    [LOG, META].map(|name| (name, options()))
}

fn column_family<'a>(db: &'a DB, name: &str) -> &'a ColumnFamily {
    db.cf_handle(name).expect("both column families are created when the database is opened")
}

/// Options for a database of a few thousand entries, each of which is read once.
fn options() -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(1 << 20));
    let mut options = Options::default();
    pin_file_formats(&mut options, &mut table);
    options.set_block_based_table_factory(&table);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_manual_wal_flush(true);
    options.set_write_buffer_size(4 << 20);
    options.set_arena_block_size(128 << 10);
    options.set_max_write_buffer_number(2);
    options.set_max_total_wal_size(16 << 20);
    options.set_max_background_jobs(2);
    options.set_max_open_files(64);
    options.set_max_manifest_file_size(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// Makes every RocksDB version write files that RocksDB 7.8, used by Janus 0.2.0, can open.
fn pin_file_formats(options: &mut Options, table: &mut BlockBasedOptions) {
    table.set_format_version(5);
    table.set_checksum_type(ChecksumType::XXH3);
    options.set_compression_type(DBCompressionType::None);
    options.set_level_compaction_dynamic_level_bytes(false);
    // Make each compaction write a single file. If it splits a range deletion between files,
    // RocksDB before 10.9 can record a key type in the manifest that older versions reject.
    options.set_target_file_size_base(1 << 40);
    // Never recycle write-ahead logs: the check in `wal.rs` cannot parse their record types.
    options.set_recycle_log_file_num(0);
}

fn open_error(path: &Path, error: rocksdb::Error) -> OpenError {
    let message = error.to_string();
    match error.kind() {
        // These messages mean that RocksDB's own lock file is held. The holder is an open database
        // whose directory was removed and recreated.
        rocksdb::ErrorKind::IOError
            if message.contains("lock hold by current process")
                || message.contains("While lock file") =>
        {
            OpenError::Locked(path.into())
        }
        rocksdb::ErrorKind::Corruption => corrupt(path.display(), message),
        rocksdb::ErrorKind::IOError if message.contains("No such file") => {
            corrupt(path.display(), message)
        }
        _ => OpenError::Io(io::Error::other(message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table file ends with: checksum type (1 byte), two block handles (40), format version (4)
    /// and magic number (8).
    const FOOTER_BYTES: usize = 53;

    #[test]
    fn table_files_have_the_format_of_rocksdb_7_8() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("metadata");
        let storage = Rocks::open(&path, Uuid::nil()).unwrap();
        storage.append(vec![(1, vec![1])]).unwrap();
        storage.put("vote", vec![2]).unwrap();
        storage.sync_blocking().unwrap();
        storage.close_blocking();
        // Reopen the database, because RocksDB's recovery writes the table files whose format this
        // test checks.
        Rocks::open(&path, Uuid::nil()).unwrap().close_blocking();

        let files = fs::read_dir(path.join("log")).unwrap().map(|entry| entry.unwrap().path());
        let formats: Vec<(u32, u8)> = files
            .filter(|file| file.extension().is_some_and(|extension| extension == "sst"))
            .map(|file| {
                let footer = *fs::read(file).unwrap().last_chunk::<FOOTER_BYTES>().unwrap();
                (u32::from_le_bytes(footer[41..45].try_into().unwrap()), footer[0])
            })
            .collect();
        assert_eq!(formats, [(5, ChecksumType::XXH3 as u8); 2]);
    }
}
