//! The file regions of zero-copy reads.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering::Acquire;

use partition_log::{Log, LogConfig, PlannedRead, RecoveryOptions, RemovalReason};

use crate::support::{Fixture, keyed_batch};

#[test]
fn a_region_starts_like_an_ordinary_read_and_ends_below_the_limit() {
    let mut fixture = Fixture::new(LogConfig { segment_bytes: 300_000, ..LogConfig::KAFKA }, 0);
    // Use a real disk, because tmpfs does not report whether a page is cached.
    let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fixture.directory = disk.path().join("orders-0");
    let log = fixture.open(RecoveryOptions::default());
    for _ in 0..250 {
        log.append_as_leader(keyed_batch(&[(&b"key"[..], Some(&[7; 1500][..])); 2], 0), 0, 0)
            .unwrap();
    }
    let mut regions = 0;
    for from in (0..500).step_by(37) {
        for (limit, bytes_max) in (from + 1..=500).step_by(7).zip([100_000, 1 << 20].iter().cycle())
        {
            let PlannedRead::Cold(read) = log.plan_read(from, *bytes_max, limit, true).unwrap()
            else {
                panic!()
            };
            let Some((file, bytes)) = read.zero_copy_region() else { continue };
            let mut sent = vec![0; (bytes.end - bytes.start) as usize];
            let file = File::from(file.as_fd().try_clone_to_owned().unwrap());
            file.read_exact_at(&mut sent, bytes.start).unwrap();
            let visible = log.plan_read(from, 1 << 20, limit, true).unwrap().execute().unwrap();
            assert!(sent.len() <= *bytes_max && visible[0].starts_with(&sent), "{from}..{limit}");
            regions += 1;
        }
    }
    assert!(regions > 100, "{regions}");
}

#[test]
fn a_truncation_invalidates_only_the_regions_planned_before_it() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    for _ in 0..10 {
        fixture.log.append_as_leader(keyed_batch(&[(b"key", Some(b"value"))], 0), 0, 0).unwrap();
    }
    let plan = |log: &Log| match log.plan_read(0, 1000, 10, true).unwrap() {
        PlannedRead::Cold(read) => read.truncation_flag(),
        PlannedRead::Tail(_) => panic!("the tail cache is disabled"),
    };
    let before = plan(&fixture.log);
    assert!(!before.load(Acquire));
    fixture.log.truncate_to(5, RemovalReason::Diverged).unwrap();
    assert!(before.load(Acquire) && !plan(&fixture.log).load(Acquire));
}
