//! The file regions of zero-copy reads.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;

use partition_log::{
    DiskRead, LogConfig, PlannedRead, ReadError, RecoveryOptions, RemovalReason, SegmentRegion,
};

use crate::support::{Fixture, keyed_batch};

const BATCHES: i64 = 250;
const END: i64 = 2 * BATCHES;

/// A log of batches with two records, on a real disk, because tmpfs allows no zero-copy reads.
struct OnDisk {
    fixture: Fixture,
    _disk: tempfile::TempDir,
}

impl OnDisk {
    fn new(segment_bytes: u32, value_bytes: usize) -> Self {
        let mut fixture = Fixture::new(LogConfig { segment_bytes, ..LogConfig::KAFKA }, 0);
        let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fixture.directory = disk.path().join("orders-0");
        fixture.open(RecoveryOptions::default());
        let mut log = Self { fixture, _disk: disk };
        log.append(value_bytes);
        log
    }

    fn append(&mut self, value_bytes: usize) {
        let batch = keyed_batch(&[(&b"key"[..], Some(&vec![7; value_bytes][..])); 2], 0);
        (0..BATCHES).for_each(|_| drop(self.fixture.log.append_as_leader(batch.clone(), 0, 0)));
    }

    fn plan(&self, from: i64, bytes_max: usize, limit: i64) -> DiskRead {
        match self.fixture.log.plan_read(from, bytes_max, limit, true).unwrap() {
            PlannedRead::Cold(read) => read,
            PlannedRead::Tail(_) => panic!("the tail cache is disabled"),
        }
    }

    fn file(&self) -> File {
        let path = self.fixture.directory.join("00000000000000000000.log");
        File::options().read(true).write(true).open(path).unwrap()
    }
}

fn contents(region: &SegmentRegion) -> Vec<u8> {
    let mut sent = vec![0; (region.bytes().end - region.bytes().start) as usize];
    let file = File::from(region.as_fd().try_clone_to_owned().unwrap());
    file.read_exact_at(&mut sent, region.bytes().start).unwrap();
    sent
}

#[test]
fn a_region_starts_like_an_ordinary_read_and_ends_below_the_limit() {
    let log = OnDisk::new(300_000, 1500);
    let mut regions = 0;
    for from in (0..END).step_by(37) {
        for (limit, bytes_max) in (from + 1..=END).step_by(7).zip([100_000, 1 << 20].iter().cycle())
        {
            let visible = log.plan(from, 1 << 20, limit).execute().unwrap();
            let read = log.plan(from, *bytes_max, limit);
            if let Some(region) = read.zero_copy_region() {
                let sent = contents(&region);
                assert!(sent.len() <= *bytes_max && visible.starts_with(&sent), "{from}..{limit}");
                regions += 1;
            }
        }
    }
    assert!(regions > 100, "{regions}");
}

#[test]
fn a_region_of_large_batches_ends_with_a_whole_one() {
    let log = OnDisk::new(1 << 30, 20_000);
    let batch_bytes = log.file().metadata().unwrap().len() / BATCHES as u64;
    let region = log.plan(2, 200_000, END).zero_copy_region().unwrap();
    assert_eq!(region.bytes(), batch_bytes..5 * batch_bytes);
}

#[test]
fn a_batch_that_changes_after_it_was_read_fails_the_next_read() {
    let log = OnDisk::new(1 << 30, 1500);
    let read = || log.plan(0, 200_000, END);
    assert!(read().execute().unwrap().len() > 100_000);
    log.file().write_all_at(b"wrong", 1000).unwrap();
    assert_eq!(read().execute_if_cached(), None);
    assert!(matches!(read().execute(), Err(ReadError::Corrupt { .. })));
}

#[test]
fn a_truncation_invalidates_only_the_regions_planned_before_it() {
    let mut log = OnDisk::new(1 << 30, 1500);
    let before = log.plan(0, 100_000, END).zero_copy_region().unwrap();
    assert!(!before.is_truncated());
    log.fixture.log.truncate_to(END / 2, RemovalReason::Diverged).unwrap();
    let after = log.plan(0, 100_000, END).zero_copy_region().unwrap();
    assert!(before.is_truncated() && !after.is_truncated());
}

#[test]
fn a_truncation_and_new_records_do_not_change_what_a_socket_still_holds() {
    // The file ends in the block of the truncation point, or after it.
    for (value_bytes, cut) in [(1500, 20), (200, END - 2)] {
        let mut log = OnDisk::new(1 << 30, value_bytes);
        let size = log.file().metadata().unwrap().len();
        let mut position = size / END as u64 * (cut - 10) as u64;
        let mut expected = vec![0; (size - position).min(50_000) as usize];
        log.file().read_exact_at(&mut expected, position).unwrap();
        let (sender, mut receiver) = UnixStream::pair().unwrap();
        let sent = rustix::fs::sendfile(&sender, log.file(), Some(&mut position), expected.len());
        assert_eq!(sent, Ok(expected.len()));
        let kept = log.plan(0, 1 << 20, cut).execute().unwrap();

        log.fixture.log.truncate_to(cut, RemovalReason::Diverged).unwrap();
        log.append(900);
        let mut received = vec![0; expected.len()];
        receiver.read_exact(&mut received).unwrap();
        assert!(received == expected, "the bytes in the socket have changed");
        assert!(log.plan(0, 1 << 20, cut).execute().unwrap() == kept);
    }
}

#[test]
fn a_segment_that_has_lost_its_end_is_corrupt_from_there() {
    let log = OnDisk::new(300_000, 1500);
    let size = log.file().metadata().unwrap().len();
    log.file().set_len(size - 100).unwrap();
    let batch_bytes = log.plan(0, 1, END).execute().unwrap().len() as u64;
    let last = 2 * (size / batch_bytes - 1);
    let read = log.plan(last as i64, 1 << 20, END).execute();
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
}
