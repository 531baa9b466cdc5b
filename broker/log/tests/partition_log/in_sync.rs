//! Whether a replica may claim, after a crash, that it still has every acknowledged record.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

use partition_log::{Acknowledged, HighWatermarkFile, InSyncRecord, Log, LogConfig};
use uuid::Uuid;

use crate::support::{Fixture, batch, files_with_extension};
use crate::transactions::compacted_config;

/// Stores `acknowledged`, changes the file, and starts again with the page cache `cache`.
fn after_restart(acknowledged: Acknowledged, cache: u128, change: fn(&Path)) -> Acknowledged {
    let fixture = Fixture::new(compacted_config(1000), 0);
    let directory = fixture.directory.parent().unwrap();
    let start = |cache| {
        let mut file = HighWatermarkFile::read(directory, Some(Uuid::from_u128(cache))).unwrap();
        let mut slot = file.get_or_allocate_slot((Uuid::max(), 0)).unwrap();
        file.restore_in_sync_record(&mut slot, &fixture.log, Some(false)).unwrap();
        slot
    };
    start(1).write_in_sync(&fixture.log, InSyncRecord { epoch: None, acknowledged }).unwrap();
    change(&directory.join("janus-high-watermarks"));
    start(cache).in_sync_record().acknowledged
}

#[test]
fn written_records_survive_only_in_the_same_page_cache() {
    assert_eq!(after_restart(Acknowledged::Written, 1, |_| ()), Acknowledged::Written);
    assert_eq!(after_restart(Acknowledged::Written, 2, |_| ()), Acknowledged::Unknown);
    assert_eq!(after_restart(Acknowledged::Synced, 2, |_| ()), Acknowledged::Synced);
}

#[test]
fn a_restored_file_claims_nothing() {
    let replace = |path: &Path| {
        fs::copy(path, path.with_extension("copy")).unwrap();
        fs::rename(path.with_extension("copy"), path).unwrap();
    };
    let overwrite = |path: &Path| {
        File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap()
    };
    for acknowledged in [Acknowledged::Written, Acknowledged::Synced] {
        assert_eq!(after_restart(acknowledged, 1, replace), Acknowledged::Unknown);
        assert_eq!(after_restart(acknowledged, 1, overwrite), Acknowledged::Unknown);
    }
}

/// Appends two batches, acknowledges the records below `offset`, changes the segment, and starts again
/// with the page cache `cache`. Returns whether the log counts as complete.
fn is_complete(how: Acknowledged, offset: i64, cache: u128, change: fn(&mut Vec<u8>)) -> bool {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    let directory = fixture.directory.parent().unwrap().to_owned();
    let start = |log: &Log, cache| {
        let mut file = HighWatermarkFile::read(&directory, Some(Uuid::from_u128(cache))).unwrap();
        let mut slot = file.get_or_allocate_slot((Uuid::max(), 0)).unwrap();
        file.restore_in_sync_record(&mut slot, log, Some(false)).unwrap();
        slot
    };
    let mut slot = start(&fixture.log, 1);
    slot.write_in_sync(&fixture.log, InSyncRecord { epoch: None, acknowledged: how }).unwrap();
    for _ in 0..2 {
        fixture.log.append_as_leader(batch(1, 0), 0, 0).unwrap();
    }
    slot.write(&fixture.log, 0, offset).unwrap();
    let segment = &files_with_extension(&fixture.directory, "log")[0];
    let mut bytes = fs::read(segment).unwrap();
    change(&mut bytes);
    fs::write(segment, bytes).unwrap();
    start(fixture.reopen_unclean(0), cache).in_sync_record().acknowledged == how
}

const TEAR: fn(&mut Vec<u8>) = |it| it.truncate(it.len() - 1);
const CORRUPT: fn(&mut Vec<u8>) = |it| *it.last_mut().unwrap() ^= 1;
const LOSE_BATCH: fn(&mut Vec<u8>) = |it| it.truncate(it.len() / 2);

#[test]
fn a_crashed_log_is_complete_if_it_reaches_the_acknowledged_offset() {
    for how in [Acknowledged::Written, Acknowledged::Synced] {
        for change in [TEAR, CORRUPT, LOSE_BATCH] {
            assert!(is_complete(how, 1, 1, change) && !is_complete(how, 2, 1, change));
        }
    }
}

#[test]
fn after_a_power_failure_any_cut_may_have_been_acknowledged() {
    assert!(is_complete(Acknowledged::Synced, 1, 2, |_| ()));
    for change in [TEAR, CORRUPT] {
        assert!(!is_complete(Acknowledged::Synced, 1, 2, change));
    }
}
