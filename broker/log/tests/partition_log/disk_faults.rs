//! Compacted logs under power failures, on small disks, and with clocks that are set back.

use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use partition_log::{
    CleanError, DiskSpace, Host, Log, LogConfig, OffsetMap, RecoveryOptions, Replaceability,
    SharedLogResources,
};
use records::{BatchBuilder, Codec};

use crate::support::{
    Fixture, MONOTONIC_MS, files_with_extension, keyed_batch, read_all, temporary_directory,
};
use crate::transactions::{clean, compacted_config};

fn append_keyed_record(log: &mut Log, key: i64, value: Option<&[u8]>) {
    log.append_as_leader(keyed_batch(&[(key.to_string().as_bytes(), value)], 0), 0, 0).unwrap();
}

#[test]
fn a_compacted_log_is_truncated_where_a_segment_lost_its_unsynced_tail() {
    for replaceability in [Replaceability::Replaceable, Replaceability::Irreplaceable] {
        let mut fixture = Fixture::new(compacted_config(1000), 0);
        (0..30).for_each(|key| append_keyed_record(&mut fixture.log, key, Some(b"value")));
        let path = &files_with_extension(&fixture.directory, "log")[0];
        let bytes = fs::read(path).unwrap();
        let (third, _) = records::batches(&bytes).nth(2).unwrap().unwrap();
        fs::write(path, &bytes[..third.end]).unwrap();

        let log = fixture.open(RecoveryOptions { replaceability, ..RecoveryOptions::default() });
        assert_eq!(log.log_end_offset(), 3, "{replaceability:?}");
    }
}

#[test]
fn compaction_gaps_are_not_treated_as_data_loss_even_without_checkpoints() {
    let mut fixture = Fixture::new(compacted_config(1000), 0);
    (0..100).for_each(|offset| append_keyed_record(&mut fixture.log, offset % 3, Some(b"value")));
    clean(&mut fixture.log, 100, 0);
    let expected = read_all(&fixture.log);
    assert_eq!(read_all(fixture.reopen_unclean(0)), expected);
}

#[test]
fn the_offset_of_a_removed_tombstone_survives_a_restart() {
    let mut fixture = Fixture::new(compacted_config(1000), 0);
    append_keyed_record(&mut fixture.log, 0, Some(b"value"));
    append_keyed_record(&mut fixture.log, 0, None);
    for round in 0..2 {
        assert_eq!(fixture.log.compaction_offsets().purged, 0, "round {round}");
        (0..30).for_each(|_| append_keyed_record(&mut fixture.log, 1, Some(b"value")));
        let end_offset = fixture.log.log_end_offset();
        clean(&mut fixture.log, end_offset, 2);
    }
    assert!(read_all(&fixture.log).iter().all(|record| record.offset > 1));
    assert_eq!(fixture.reopen_unclean(0).compaction_offsets().purged, 2);
}

#[test]
fn a_corrupt_key_fails_the_cleaning_instead_of_superseding_a_record() {
    let mut fixture = Fixture::new(compacted_config(1000), 0);
    (10..50).for_each(|key| append_keyed_record(&mut fixture.log, key, Some(b"value")));
    let path = &files_with_extension(&fixture.directory, "log")[1];
    let mut bytes = fs::read(path).unwrap();
    let value = bytes.windows(5).position(|it| it == b"value").unwrap();
    bytes[value - 3..value - 1].copy_from_slice(b"10");
    fs::write(path, bytes).unwrap();

    let plan = fixture.log.plan_cleaning(fixture.log.cleanable_range(40, 0).unwrap()).unwrap();
    let mut map = OffsetMap::new(0);
    let begun =
        plan.start_and_build_offset_map(&mut map, 0, &mut |_| ControlFlow::Continue(())).map(drop);
    assert!(matches!(begun, Err(CleanError::Corrupt { .. })), "{begun:?}");
}

const DISK_BYTES: u64 = 100_000;

fn small_disk(directory: &Path) -> io::Result<DiskSpace> {
    let sizes = fs::read_dir(directory)?.map(|entry| Ok(entry?.metadata()?.len()));
    let used: u64 = sizes.sum::<io::Result<u64>>()?;
    assert!(used <= DISK_BYTES, "the disk has overflowed");
    Ok(DiskSpace { total_bytes: DISK_BYTES, free_bytes: DISK_BYTES - used })
}

#[test]
fn a_log_that_takes_80_percent_of_its_disk_is_compacted() {
    let root = temporary_directory();
    let shared = SharedLogResources::on_host(Host { disk_space: small_disk, ..Host::REAL }, 0, 100);
    let directory = root.path().join("topic-0");
    let mut log =
        Log::open(&directory, compacted_config(5000), shared, RecoveryOptions::default(), 0)
            .unwrap();
    while log.size_bytes() < DISK_BYTES * 8 / 10 {
        let key = log.log_end_offset() % 250;
        append_keyed_record(&mut log, key, Some(&[0; 200]));
    }
    // Allow segments larger than the disk. The cleaner must still merge only as many segments as
    // fit into the free space.
    log.update_config(compacted_config(1 << 30));
    let before = log.size_bytes();

    let plan = log.plan_cleaning(log.cleanable_range(log.log_end_offset(), 0).unwrap()).unwrap();
    let (mut map, mut no_throttle) = (OffsetMap::new(0), |_| ControlFlow::Continue(()));
    let mut cleaning = plan.start_and_build_offset_map(&mut map, 0, &mut no_throttle).unwrap();
    while let Some(cleaned) = cleaning.clean_next_segment_group(&mut no_throttle).unwrap() {
        log.replace_segments(cleaned).unwrap();
        if cleaning.is_short_of_space() {
            log.take_all_files_pending_unlink().unlink().unwrap();
        }
    }
    log.finish_cleaning(&cleaning).unwrap();
    assert!(!log.has_files_pending_unlink(), "they would keep the disk full");
    assert!(log.size_bytes() < before * 9 / 10, "{} of {before}", log.size_bytes());
}

#[test]
fn a_batch_accepted_under_a_higher_size_limit_is_still_compacted() {
    let mut fixture =
        Fixture::new(LogConfig { max_message_bytes: 2 << 20, ..compacted_config(1 << 20) }, 0);
    let mut builder = BatchBuilder::new(0);
    builder.compression = Codec::Lz4;
    builder.push_next(0, Some(b"1"), Some(&vec![0; 65 << 20]));
    fixture.log.append_as_leader(builder.build().unwrap(), 0, 0).unwrap();
    fixture.log.update_config(compacted_config(1000));
    (0..30).for_each(|_| append_keyed_record(&mut fixture.log, 1, Some(b"value")));

    clean(&mut fixture.log, 31, 0);
    assert!(read_all(&fixture.log)[0].offset > 0);
}

#[test]
fn flush_ms_does_not_depend_on_the_wall_clock() {
    let mut fixture = Fixture::new(LogConfig { flush_ms: 500, ..LogConfig::KAFKA }, 0);
    fixture.log.append_as_leader(keyed_batch(&[(b"key", None)], 0), 0, 1_800_000).unwrap();
    MONOTONIC_MS.set(499);
    assert!(!fixture.log.exceeds_flush_ms());
    MONOTONIC_MS.set(500);
    assert!(fixture.log.exceeds_flush_ms());
}
