//! Tests of how a log handles the page cache, file descriptors, and files from old Kafka versions.

use std::fs;

use std::path::Path;

use partition_log::{
    Log, LogConfig, LogError, OffsetMap, RecoveryOptions, SharedLogResources, find_legacy_segment,
};

use crate::support::{keyed_batch, produced_batch, read_all, temporary_directory};

const SEGMENT: &str = "00000000000000000000.log";
/// A message in format v1 without a key, with the value `old`.
const V1_MESSAGE: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x19\x98\x0f\xaa\x1f\x01\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\0\0\0\x03old";

fn open_unclean(directory: &Path, config: LogConfig) -> Result<Log, LogError> {
    Log::open(directory, config, SharedLogResources::new(0, 4), RecoveryOptions::default(), 0)
}

#[test]
fn old_message_formats_are_distinguished_from_corruption() {
    let mut wrong_magic = produced_batch(1).to_vec();
    wrong_magic[16] = 1;
    for name in [SEGMENT, "00000000000000000700.log"] {
        let directory = temporary_directory();
        let magic_of = |bytes: &[u8]| {
            fs::write(directory.path().join(name), bytes).unwrap();
            find_legacy_segment(directory.path()).unwrap().map(|it| it.magic)
        };
        assert_eq!(magic_of(V1_MESSAGE), Some(1));
        for other in [&[][..], &[0; 100], &wrong_magic, &produced_batch(1), &V1_MESSAGE[..30]] {
            assert_eq!(magic_of(other), None);
        }
    }
}

#[test]
fn recovery_does_not_truncate_an_old_message() {
    let directory = temporary_directory();
    let (path, bytes) = (directory.path().join(SEGMENT), [&produced_batch(1), V1_MESSAGE].concat());
    fs::write(&path, &bytes).unwrap();
    let error = open_unclean(directory.path(), LogConfig::KAFKA).map(drop).unwrap_err();
    assert!(error.to_string().contains("message format v1"), "{error}");
    assert_eq!(fs::read(path).unwrap(), bytes);
}

/// Bytes that this thread reads from a block device during `work`.
fn disk_bytes_read_during(work: impl FnOnce()) -> usize {
    let total = || -> Option<usize> {
        let text = fs::read_to_string("/proc/thread-self/io").ok()?;
        text.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse().ok()
    };
    let before = total().unwrap_or(0);
    work();
    total().unwrap_or(0) - before
}

#[test]
fn recovery_reads_the_disk_instead_of_the_page_cache() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (path, value) = (directory.path().join(SEGMENT), vec![7; 1 << 20]);
    fs::write(&path, keyed_batch(&[(b"key", Some(&value))], 0)).unwrap();
    let file = fs::File::open(&path).unwrap();
    file.sync_all().unwrap();
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    if disk_bytes_read_during(|| drop(fs::read(&path))) < value.len() {
        return eprintln!("skipped: this file system does not report disk reads");
    }
    let read =
        disk_bytes_read_during(|| drop(open_unclean(directory.path(), LogConfig::KAFKA).unwrap()));
    assert!(read >= value.len(), "{read} bytes came from the disk");
}

#[test]
fn flushing_and_compacting_many_segments_needs_few_descriptors() {
    let directory = temporary_directory();
    let open_files = || {
        let links = fs::read_dir("/proc/self/fd")
            .unwrap()
            .flatten()
            .flat_map(|it| fs::read_link(it.path()));
        links.filter(|path| path.starts_with(directory.path())).count()
    };
    let config = LogConfig { segment_bytes: 100, compact: true, ..LogConfig::KAFKA };
    let mut log = open_unclean(directory.path(), config).unwrap();
    for _ in 0..50 {
        log.append_as_leader(produced_batch(1), 0, 0).unwrap();
    }
    let flush = log.plan_flush(50).unwrap().unwrap();
    let cleaning = log.plan_cleaning(log.cleanable_range(50, 0).unwrap()).unwrap();
    assert!(open_files() < 20, "{} files are open", open_files());
    flush.execute().unwrap();
    crate::support::run_cleaning(&mut log, cleaning, &mut OffsetMap::new(1 << 16), 0);
    assert!(read_all(&log).iter().map(|record| record.offset).eq([48, 49]));
}
