//! Whether a replica may claim, after a crash, that it still has every acknowledged record.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

use partition_log::{Acknowledged, HighWatermarkFile, InSyncRecord};
use uuid::Uuid;

use crate::support::Fixture;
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
