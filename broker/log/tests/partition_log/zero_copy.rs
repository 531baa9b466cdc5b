//! The file regions of zero-copy reads.

use std::fs::File;
use std::io::Read;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;

use partition_log::relocation::FutureLog;
use partition_log::{
    DiskRead, LogConfig, PlannedRead, ReadError, RecoveryOptions, RemovalReason, SegmentRegion,
    ZeroCopy,
};
use uuid::Uuid;

use crate::support::{Fixture, MONOTONIC_MS, keyed_batch};

const LIFETIME_MS: i64 = 600_000;
const BATCHES: i64 = 250;
const END: i64 = 2 * BATCHES;

/// A log of batches with two records, on a real disk, because tmpfs evicts no pages.
struct OnDisk {
    fixture: Fixture,
    _disk: tempfile::TempDir,
}

impl OnDisk {
    fn new(segment_bytes: u32, value_bytes: usize) -> Self {
        let mut fixture = Fixture::new(LogConfig { segment_bytes, ..LogConfig::KAFKA }, 0);
        let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fixture.directory = disk.path().join("orders-0");
        fixture.shared.set_check_lifetime_ms(LIFETIME_MS);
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

    fn checked_region(&self, from: i64) -> Option<SegmentRegion> {
        self.plan(from, 200_000, self.fixture.log.log_end_offset())
            .zero_copy_region(ZeroCopy::Checked)
    }

    fn file(&self) -> File {
        let path = self.fixture.directory.join("00000000000000000000.log");
        File::options().read(true).write(true).open(path).unwrap()
    }

    fn corrupt_on_disk(&self, position: u64) {
        self.file().write_all_at(b"wrong", position).unwrap();
        self.evict();
    }

    /// The kernel keeps a page that it is busy with, so one request is not always enough.
    fn evict(&self) {
        let file = self.file();
        let is_cached = |at| page_cache::is_resident(file.as_fd(), at..at + 1);
        let is_evicted = |_| {
            page_cache::evict(&file).unwrap();
            !(0..file.metadata().unwrap().len()).step_by(4096).any(is_cached)
        };
        assert!((0..1000).any(is_evicted), "the file stays in the page cache");
    }

    /// Loads the file into the page cache, as another program would.
    fn load_unnoticed(&self) {
        std::io::copy(&mut self.file(), &mut std::io::sink()).unwrap();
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
    // The blocking read below discards the segment's CRC checks. So the first `Checked` read verifies
    // the batches again, and the second relies on that.
    let rules = [ZeroCopy::Unchecked, ZeroCopy::Checked, ZeroCopy::Checked];
    let (mut regions, mut verified) = (0, 0);
    for from in (0..END).step_by(37) {
        for (limit, bytes_max) in (from + 1..=END).step_by(7).zip([100_000, 1 << 20].iter().cycle())
        {
            let visible = log.plan(from, 1 << 20, limit).execute().unwrap();
            let read = log.plan(from, *bytes_max, limit);
            for region in rules.iter().filter_map(|it| read.zero_copy_region(*it)) {
                let sent = contents(&region);
                assert!(sent.len() <= *bytes_max && visible.starts_with(&sent), "{from}..{limit}");
                regions += 1;
                verified += usize::from(region.verified_bytes() > 0);
            }
        }
    }
    assert!(verified > 100 && regions > 2 * verified, "{verified} of {regions}");
}

#[test]
fn a_region_of_large_batches_ends_with_a_whole_one() {
    let log = OnDisk::new(1 << 30, 20_000);
    let batch_bytes = log.file().metadata().unwrap().len() / BATCHES as u64;
    assert_eq!(log.checked_region(2).unwrap().bytes(), batch_bytes..5 * batch_bytes);
}

#[test]
fn batches_are_verified_again_only_when_their_check_expires() {
    let log = OnDisk::new(1 << 30, 1500);
    let is_verified = || log.checked_region(0).unwrap().verified_bytes() > 0;
    assert!(!is_verified());
    let waiting = log.checked_region(0).unwrap();
    MONOTONIC_MS.set(LIFETIME_MS);
    assert!(!waiting.is_sendable_from(0));
    assert!(is_verified() && !is_verified());
    log.corrupt_on_disk(50_000);
    log.load_unnoticed();
    MONOTONIC_MS.set(2 * LIFETIME_MS);
    assert!(log.checked_region(0).is_none());
    log.fixture.shared.set_check_lifetime_ms(0);
    assert!(log.checked_region(200).is_none());
}

#[test]
fn no_read_of_a_neighboring_range_makes_a_corrupt_batch_sendable() {
    let reads: [fn(&OnDisk); 5] = [
        |_| {},
        // A move to another directory opens the file a second time.
        |log| {
            let target = tempfile::tempdir().unwrap();
            let mut copy =
                FutureLog::create(target.path(), "orders-0".into(), Uuid::nil()).unwrap();
            let pass = log.fixture.log.plan_copy_pass();
            copy.copy_changes(&pass, 0, &mut |_| ControlFlow::Continue(())).unwrap();
        },
        |log| drop(log.plan(0, 1000, END).execute()),
        |log| drop(log.plan(0, 1000, END).execute_if_cached()),
        |log| drop(log.checked_region(0)),
    ];
    for (number, read) in reads.into_iter().enumerate() {
        let log = OnDisk::new(1 << 30, 1500);
        let planned = log.checked_region(100).unwrap();
        log.corrupt_on_disk(planned.bytes().start + 50_000);
        MONOTONIC_MS.set(MONOTONIC_MS.get() + 1000);
        if number > 0 {
            read(&log);
            // How far the kernel reads ahead depends on the machine.
            log.load_unnoticed();
        }
        assert!(!planned.is_sendable_from(planned.bytes().start), "read {number}");
        assert!(log.checked_region(100).is_none(), "read {number}");
        assert_eq!(planned.read_again(), None);
    }
}

#[test]
fn an_append_to_an_evicted_page_does_not_make_its_corrupt_batch_sendable() {
    let mut log = OnDisk::new(1 << 30, 100);
    let size = log.file().metadata().unwrap().len();
    assert!(size % 4096 > size / BATCHES as u64, "the last batch is in the last page");
    // Raise the last batch's `batchLength`, so that it looks like the partial batch with which a Fetch
    // response may end.
    log.file().write_all_at(&[0x20], size - size / BATCHES as u64 + 10).unwrap();
    log.evict();
    MONOTONIC_MS.set(1000);
    log.append(1500);
    assert!(log.checked_region(END - 2).is_none());
}

#[test]
fn a_corrupt_base_offset_is_not_taken_for_checked() {
    for shift in [-1, 1] {
        let log = OnDisk::new(1 << 30, 1500);
        let region = log.checked_region(100).unwrap();
        let batch_bytes = log.file().metadata().unwrap().len() / BATCHES as u64;
        let last = (region.bytes().end - region.bytes().start) / batch_bytes - 1;
        let base_offset = 100 + 2 * last as i64 + shift;
        let position = region.bytes().start + last * batch_bytes;
        log.file().write_all_at(&base_offset.to_be_bytes(), position).unwrap();
        MONOTONIC_MS.set(MONOTONIC_MS.get() + LIFETIME_MS);
        assert!(log.checked_region(100).is_none());
        assert_eq!(region.read_again(), None);
    }
}

#[test]
fn an_intact_region_that_was_evicted_is_read_again() {
    let log = OnDisk::new(1 << 30, 1500);
    let region = log.checked_region(100).unwrap();
    let expected = contents(&region);
    log.evict();
    MONOTONIC_MS.set(1000);
    assert!(!region.is_sendable_from(region.bytes().start));
    assert!(region.read_again().unwrap() == expected);
}

#[test]
fn a_truncation_invalidates_only_the_regions_planned_before_it() {
    for rule in [ZeroCopy::Unchecked, ZeroCopy::Checked] {
        let mut log = OnDisk::new(1 << 30, 1500);
        let before = log.plan(0, 100_000, END).zero_copy_region(rule).unwrap();
        assert!(before.is_sendable_from(0));
        log.fixture.log.truncate_to(END / 2, RemovalReason::Diverged).unwrap();
        let after = log.plan(0, 100_000, END).zero_copy_region(rule).unwrap();
        assert!(!before.is_sendable_from(0) && after.is_sendable_from(0));
        assert_eq!(before.read_again(), None);
    }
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
