//! Opening a corrupt log terminates, reports the problem, and never serves a corrupt batch.

use std::fs;
use std::path::PathBuf;

use partition_log::{
    AppendError, Log, LogConfig, LogError, ReadError, RecoveryOptions, RemovalReason,
    Replaceability, SharedLogResources,
};
use proptest::prelude::*;
use records::batches;
use uuid::Uuid;

use crate::support::{Fixture, batch, idempotent_batch, read_all};

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1500, index_interval_bytes: 200, ..LogConfig::KAFKA }
}

/// Builds a log with several segments, two leader epochs and one idempotent producer.
pub(crate) fn filled_log() -> Fixture {
    let mut fixture = Fixture::new(config(), 0);
    fixture.log.assign_topic_id(Uuid::from_u128(7)).expect("assign");
    for round in 0..20 {
        let record_set = match round % 3 {
            0 => idempotent_batch(3, 0, round / 3 * 2, 2),
            _ => batch(3, i64::from(round) * 100),
        };
        fixture.log.append_as_leader(record_set, round / 8, 0).expect("append");
    }
    fixture
}

fn files(fixture: &Fixture) -> Vec<PathBuf> {
    let entries = fs::read_dir(&fixture.directory).expect("list");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("entry").path()).collect();
    files.sort();
    files
}

pub(crate) fn unclean_recovery(recovery_point: i64) -> RecoveryOptions {
    RecoveryOptions {
        recovery_point,
        log_start_offset: 0,
        clean_shutdown: false,
        ..RecoveryOptions::default()
    }
}

/// Reads to the log end or the first error, and asserts that every returned batch has a valid CRC.
fn read_valid_batches(log: &Log) -> Result<(), ReadError> {
    let mut from = log.local_start_offset();
    while from < log.log_end_offset() {
        let chunks = log.plan_read(from, 400, log.log_end_offset(), true)?.execute()?;
        let before = from;
        for chunk in &chunks {
            for batch in batches(chunk) {
                let (range, header) = batch.expect("only whole batches are served");
                header.check_crc(&chunk[range]).expect("only good batches are served");
                assert!(header.last_offset() >= from, "offsets rise");
                from = header.next_offset();
            }
        }
        if from == before {
            break;
        }
    }
    Ok(())
}

#[derive(Clone, Debug)]
enum Corruption {
    Flip { file: prop::sample::Index, at: prop::sample::Index, mask: u8 },
    Cut { file: prop::sample::Index, at: prop::sample::Index },
    Extend { file: prop::sample::Index, garbage: Vec<u8> },
    Zero { file: prop::sample::Index, at: prop::sample::Index },
    Remove { file: prop::sample::Index },
    Invent { name: &'static str, garbage: Vec<u8> },
}

fn corruption_strategy() -> impl Strategy<Value = Corruption> {
    let file = any::<prop::sample::Index>;
    let garbage = || prop::collection::vec(any::<u8>(), 0..200);
    prop_oneof![
        5 => (file(), file(), 1u8..=255).prop_map(|(file, at, mask)| Corruption::Flip { file, at, mask }),
        2 => (file(), file()).prop_map(|(file, at)| Corruption::Cut { file, at }),
        2 => (file(), garbage()).prop_map(|(file, garbage)| Corruption::Extend { file, garbage }),
        1 => (file(), file()).prop_map(|(file, at)| Corruption::Zero { file, at }),
        1 => file().prop_map(|file| Corruption::Remove { file }),
        1 => (prop::sample::select(vec![
            "00000000000000000005.log",
            "00000000000000000005.log.swap",
            "00000000000000000000.index.swap",
            "00000000000000000000.log.cleaned",
            "00000000000000000010.timeindex",
            "99999999999999999999.log",
            "09223372036854775807.log",
            "00000000000000000099.snapshot",
            "nonsense",
        ]), garbage()).prop_map(|(name, garbage)| Corruption::Invent { name, garbage }),
    ]
}

fn inject(fixture: &Fixture, corruption: &Corruption) {
    let files = files(fixture);
    let change = |file: &prop::sample::Index, change: &dyn Fn(&mut Vec<u8>)| {
        let path = file.get(&files);
        let mut bytes = fs::read(path).expect("read");
        change(&mut bytes);
        fs::write(path, bytes).expect("write");
    };
    match corruption {
        Corruption::Flip { file, at, mask } => change(file, &|bytes| {
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] ^= mask;
            }
        }),
        Corruption::Cut { file, at } => {
            change(file, &|bytes| bytes.truncate(at.index(bytes.len() + 1)));
        }
        Corruption::Extend { file, garbage } => change(file, &|bytes| bytes.extend(garbage)),
        Corruption::Zero { file, at } => change(file, &|bytes| {
            let at = at.index(bytes.len() + 1);
            bytes[at..].fill(0);
        }),
        Corruption::Remove { file } => fs::remove_file(file.get(&files)).expect("remove"),
        Corruption::Invent { name, garbage } => {
            fs::write(fixture.directory.join(name), garbage).expect("write");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn corruption_never_panics_or_serves_a_corrupt_batch(
        corruptions in prop::collection::vec(corruption_strategy(), 1..4),
        clean_shutdown in any::<bool>(),
        recovery_point in 0i64..60,
    ) {
        let mut fixture = filled_log();
        fixture.log.close().expect("close");
        corruptions.iter().for_each(|corruption| inject(&fixture, corruption));
        let recovery = RecoveryOptions { recovery_point, log_start_offset: 0, clean_shutdown, ..RecoveryOptions::default() };
        let shared = SharedLogResources::new(1 << 16, 10);
        let opened = Log::open(&fixture.directory, config(), shared, recovery, 0);
        if let Ok(mut log) = opened {
            let _ = read_valid_batches(&log);
            let _ = log.plan_timestamp_search(700, 60).and_then(|search| search.execute());
            let _ = log.plan_max_timestamp_search(60).and_then(|search| search.execute());
            let _ = log.end_offset_for_epoch(1);
            if log.append_as_leader(batch(2, 0), 9, 0).is_ok() {
                let _ = log.truncate_to(log.log_end_offset() / 2, RemovalReason::Diverged);
            }
            let _ = log.delete_old_segments(1 << 40, 10);
            let _ = log.close();
        }
    }
}

#[test]
fn recovery_starts_at_the_recovery_point() {
    let mut fixture = filled_log();
    let expected = read_all(&fixture.log);
    let first = files(&fixture).into_iter().find(|it| it.extension().is_some_and(|x| x == "log"));
    let first = first.expect("a log file");
    let mut bytes = fs::read(&first).expect("read");
    bytes[100] ^= 1;
    fs::write(&first, bytes).expect("write");
    let recovery_point = fixture.log.active_base_offset();
    // Recovery does not scan flushed segments, so only a read detects the corruption.
    fixture.open(unclean_recovery(recovery_point));
    let error =
        fixture.log.plan_read(0, 100, 10, true).expect("plan").execute().expect_err("damaged");
    match error {
        ReadError::Corrupt { path, position, .. } => assert_eq!((path, position), (first, 0)),
        other => panic!("{other}"),
    }
    let chunks =
        fixture.log.plan_read(10, 1 << 20, 60, true).expect("plan").execute().expect("read");
    assert!(chunks[0].len() > 100 && expected.len() > 10);
}

/// Returns a log whose second batch (offsets 2 to 4) is corrupt at the given byte, the segment's
/// path, and the position of that batch.
fn log_corrupted_at(byte: usize) -> (Fixture, PathBuf, u64) {
    let mut fixture = filled_log();
    let first = fixture.directory.join("00000000000000000000.log");
    let mut bytes = fs::read(&first).expect("read");
    let second = records::BatchHeader::parse(&bytes).expect("header").size_bytes();
    bytes[second + byte] ^= 1;
    fs::write(&first, bytes).expect("write");
    let recovery_point = fixture.log.active_base_offset();
    fixture.open(unclean_recovery(recovery_point));
    (fixture, first, second as u64)
}

/// Positions in a batch: in the base offset (not covered by the CRC), the magic, and the records.
const CORRUPTED_BYTES: [usize; 3] = [6, 16, 70];

#[test]
fn batches_before_a_corrupt_one_are_served_and_the_error_names_file_and_offset() {
    for byte in CORRUPTED_BYTES {
        let (fixture, file, second) = log_corrupted_at(byte);
        let before = fixture.log.plan_read(0, 1 << 20, 60, true).expect("plan").execute();
        let before = before.expect("the first batch is good").concat();
        assert_eq!(before.len() as u64, second, "byte {byte}");
        for offset in [2, 3] {
            let error = fixture.log.plan_read(offset, 100, 60, true).expect("plan").execute();
            match error.expect_err("damaged") {
                ReadError::Corrupt { path, position, offset: named, .. } => {
                    assert_eq!((&path, position, named), (&file, second, offset), "byte {byte}");
                }
                other => panic!("byte {byte}: {other}"),
            }
        }
    }
}

#[test]
fn a_directory_in_place_of_a_segment_is_a_storage_error() {
    let fixture = filled_log();
    let first = fixture.directory.join("00000000000000000000.log");
    fs::remove_file(&first).expect("remove");
    fs::create_dir(&first).expect("create");
    let rejected = Log::open(
        &fixture.directory,
        config(),
        SharedLogResources::new(0, 10),
        unclean_recovery(0),
        0,
    );
    match rejected.expect_err("refused") {
        LogError::Storage(error) => assert_eq!(error.path, first),
        other => panic!("{other}"),
    }
}

#[test]
fn recovery_does_not_truncate_flushed_records() {
    let fixture = filled_log();
    let shared = SharedLogResources::new(0, 10);
    let first = fixture.directory.join("00000000000000000000.log");
    let mut bytes = fs::read(&first).expect("read");
    let second = records::BatchHeader::parse(&bytes).expect("header").size_bytes();
    bytes[second + 70] ^= 1;
    fs::write(&first, &bytes).expect("write");
    let rejected = Log::open(&fixture.directory, config(), shared.clone(), unclean_recovery(20), 0)
        .expect_err("refused");
    match rejected {
        LogError::Corrupt { path, position, .. } => {
            assert_eq!((path, position), (first.clone(), second as u64));
        }
        other => panic!("{other}"),
    }
    assert!(fs::read(&first).expect("read") == bytes, "something was changed");
    // If the batch was not flushed, recovery truncates the log before it.
    let log =
        Log::open(&fixture.directory, config(), shared, unclean_recovery(0), 0).expect("open");
    assert_eq!(log.log_end_offset(), 2);
    assert_eq!(log.segment_count(), 1);
}

#[test]
fn a_log_is_truncated_where_a_segment_lost_its_unsynced_tail() {
    let fixture = filled_log();
    let first = fixture.directory.join("00000000000000000000.log");
    let bytes = fs::read(&first).expect("read");
    let whole: Vec<_> = batches(&bytes).map(|batch| batch.expect("sound")).collect();
    let (last, header) = whole.last().expect("a batch");
    fs::File::options()
        .write(true)
        .open(&first)
        .expect("open")
        .set_len(last.start as u64)
        .expect("cut");
    let log = Log::open(
        &fixture.directory,
        config(),
        SharedLogResources::new(0, 10),
        unclean_recovery(0),
        0,
    )
    .expect("open");
    assert_eq!((log.log_end_offset(), log.segment_count()), (header.base_offset, 1));
    read_valid_batches(&log).expect("whole");
}

#[test]
fn missing_epochs_are_read_from_the_batches() {
    for contents in [None, Some("0\n7\nnonsense\n"), Some("")] {
        let mut fixture = filled_log();
        let expected = fixture.log.leader_epochs().to_vec();
        assert_eq!(expected.len(), 3);
        fixture.log.close().expect("close");
        let path = fixture.directory.join("leader-epoch-checkpoint");
        match contents {
            None => fs::remove_file(path).expect("remove"),
            Some(contents) => fs::write(path, contents).expect("write"),
        }
        let recovery = RecoveryOptions {
            recovery_point: 0,
            log_start_offset: 0,
            clean_shutdown: true,
            ..RecoveryOptions::default()
        };
        assert_eq!(fixture.open(recovery).leader_epochs(), expected);
    }
}

/// A power loss may empty the leader epoch checkpoint. The log start offset must not change, even
/// after another restart.
#[test]
fn epochs_lost_in_a_power_failure_are_all_rebuilt() {
    let mut fixture = filled_log();
    let expected = fixture.log.leader_epochs().to_vec();
    let recovery_point = fixture.log.flush().expect("flush");
    fs::write(fixture.directory.join("leader-epoch-checkpoint"), "").expect("write");
    assert_eq!(fixture.open(unclean_recovery(recovery_point)).leader_epochs(), expected);
    assert_eq!(fixture.reopen_clean().local_start_offset(), 0);
}

#[test]
fn epochs_above_the_recovery_point_are_recovered_without_a_checkpoint() {
    let mut fixture = filled_log();
    let expected = fixture.log.leader_epochs().to_vec();
    let path = fixture.directory.join("leader-epoch-checkpoint");
    assert!(!path.exists(), "nothing was flushed");
    assert_eq!(fixture.open(unclean_recovery(0)).leader_epochs(), expected);
    // A flush must write the leader epoch checkpoint, because recovery does not scan flushed
    // batches for their epochs.
    let recovery_point = fixture.log.flush().expect("flush");
    let written = fs::read_to_string(&path).expect("read");
    assert_eq!(written.lines().nth(1), Some("3"), "{written}");
    assert_eq!(fixture.open(unclean_recovery(recovery_point)).leader_epochs(), expected);
}

#[test]
fn a_corrupt_index_does_not_hide_records() {
    let mut fixture = filled_log();
    let expected = read_all(&fixture.log);
    fixture.log.close().expect("close");
    for path in files(&fixture) {
        if path.extension().is_some_and(|it| it == "index") {
            let mut bytes = fs::read(&path).expect("read");
            bytes
                .as_chunks_mut::<8>()
                .0
                .iter_mut()
                .for_each(|entry| entry[7] = entry[7].wrapping_add(13));
            fs::write(&path, bytes).expect("write");
        }
    }
    let recovery = RecoveryOptions {
        recovery_point: 0,
        log_start_offset: 0,
        clean_shutdown: true,
        ..RecoveryOptions::default()
    };
    assert_eq!(read_all(fixture.open(recovery)), expected);
}

#[test]
fn a_different_topic_id_is_rejected() {
    let mut fixture = filled_log();
    fixture.reopen_clean();
    assert_eq!(fixture.log.topic_id(), Some(Uuid::from_u128(7)));
    fixture.log.assign_topic_id(Uuid::from_u128(7)).expect("the same one");
    let rejected = fixture.log.assign_topic_id(Uuid::from_u128(8));
    assert!(matches!(rejected, Err(LogError::InconsistentTopicId { .. })));
}

#[test]
fn a_topic_id_lost_in_a_crash_can_be_assigned_again() {
    let mut fixture = filled_log();
    fs::write(fixture.directory.join("partition.metadata"), "").expect("write");
    fixture.reopen_clean();
    assert_eq!(fixture.log.topic_id(), None);
    fixture.log.assign_topic_id(Uuid::from_u128(7)).expect("assign");
    fixture.reopen_clean();
    assert_eq!(fixture.log.topic_id(), Some(Uuid::from_u128(7)));
}

#[test]
fn the_error_names_a_file_in_place_of_the_directory() {
    let fixture = filled_log();
    fs::remove_dir_all(&fixture.directory).expect("remove");
    fs::write(&fixture.directory, "no directory").expect("write");
    let opened = Log::open(
        &fixture.directory,
        LogConfig::KAFKA,
        SharedLogResources::new(0, 1),
        unclean_recovery(0),
        0,
    );
    let rejected = opened.expect_err("not a directory").to_string();
    assert!(
        rejected.contains(&format!("cannot create {}", fixture.directory.display())),
        "{rejected}"
    );
}

#[test]
fn files_that_a_deletion_left_are_removed() {
    let mut fixture = filled_log();
    let expected = read_all(&fixture.log);
    for name in ["00000000000000000000.log.deleted", "x.log.cleaned", "leader-epoch-checkpoint.tmp"]
    {
        fs::write(fixture.directory.join(name), b"left").expect("write");
    }
    assert_eq!(read_all(fixture.reopen_clean()), expected);
    let names: Vec<_> = files(&fixture);
    assert!(!names.iter().any(|path| {
        path.extension().is_some_and(|it| it == "deleted" || it == "cleaned" || it == "tmp")
            && !path.ends_with("janus-contiguous-from-0.deleted")
    }));
}

#[test]
fn a_write_that_cannot_be_undone_takes_the_log_offline() {
    let mut fixture = Fixture::new(config(), 0);
    let active = fixture.directory.join("00000000000000000000.log");
    fs::remove_file(&active).expect("remove");
    // Replace the segment with `/dev/full`, so that both the append and the truncation that would
    // undo it fail.
    std::os::unix::fs::symlink("/dev/full", &active).expect("link");
    fixture.open(unclean_recovery(0));
    let failed = fixture.log.append_as_leader(batch(1, 0), 0, 0);
    assert!(matches!(failed, Err(AppendError::Io(_))), "{failed:?}");
    let rejected = fixture.log.append_as_leader(batch(1, 0), 0, 0);
    assert!(matches!(rejected, Err(AppendError::Offline)), "{rejected:?}");
    assert_eq!(fixture.log.log_end_offset(), 0);
    assert!(fixture.log.close().is_err(), "it must not count as closed properly");
}

#[test]
fn a_truncation_overrides_a_stale_recovery_point() {
    let mut fixture = filled_log();
    fixture.log.flush().expect("flush");
    let checkpoint = fixture.log.recovery_point();
    let truncated = fixture.log.truncate_to(20, RemovalReason::Diverged).expect("truncate");
    fixture.log.append_as_leader(batch(3, 0), 9, 0).expect("append");
    assert!(fixture.log.log_end_offset() < checkpoint);
    let base = fixture.log.active_base_offset();
    let active = fixture.directory.join(format!("{base:020}.log"));
    let len = fs::metadata(&active).expect("metadata").len();
    fs::OpenOptions::new().write(true).open(&active).expect("open").set_len(len - 1).expect("cut");
    // Recovery must truncate the torn batch, although the stale checkpointed recovery point is
    // above it.
    assert_eq!(fixture.open(unclean_recovery(checkpoint)).log_end_offset(), truncated);
    // The file that overrides the stale checkpoint must be removed once the checkpoint is
    // rewritten.
    let has_override = |fixture: &Fixture| {
        files(fixture).iter().any(|path| path.ends_with("truncated-recovery-point"))
    };
    for _ in 0..20 {
        fixture.log.append_as_leader(batch(3, 0), 9, 0).expect("append");
    }
    fixture.log.flush().expect("flush");
    assert!(has_override(&fixture));
    let truncations =
        fixture.log.pending_checkpoint_correction().expect("they say more than is true");
    fixture.log.on_checkpoints_written(truncations + 1).expect("write");
    assert!(has_override(&fixture), "that was about another state of the log");
    fixture.log.on_checkpoints_written(truncations).expect("write");
    assert!(!has_override(&fixture));
}

/// Changes one byte of a segment.
fn flip_bit_in_segment(fixture: &Fixture, base_offset: i64, at: usize) {
    let path = fixture.directory.join(format!("{base_offset:020}.log"));
    let mut bytes = fs::read(&path).expect("read");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("write");
}

#[test]
fn recovery_skips_a_fully_flushed_log() {
    let mut fixture = filled_log();
    let (end, active) = (fixture.log.log_end_offset(), fixture.log.active_base_offset());
    crate::support::MONOTONIC_MS.set(1000);
    assert!(fixture.log.needs_idle_flush(1000) && !fixture.log.needs_idle_flush(1001));
    fixture.full_flush();
    assert_eq!(fixture.log.recovery_point(), end);
    assert!(!fixture.log.needs_idle_flush(1000), "it rests already");
    let producers = |log: &Log| log.producers().map(|(id, it)| (id, it.last_sequence())).collect();
    let (expected, epochs): (Vec<_>, _) =
        (producers(&fixture.log), fixture.log.leader_epochs().to_vec());
    // Corrupt a batch that recovery does not scan, so that only a read can detect it.
    flip_bit_in_segment(&fixture, active, 70);
    let log = fixture.open(unclean_recovery(end));
    assert_eq!((log.log_end_offset(), log.recovery_point()), (end, end));
    assert_eq!((producers(log), log.leader_epochs().to_vec()), (expected, epochs));
    assert!(log.plan_read(active, 100, end, true).expect("plan").execute().is_err());
    flip_bit_in_segment(&fixture, active, 70);

    // Recovery scans the batches appended after the full flush, and truncates the torn one.
    for _ in 0..3 {
        fixture.log.append_as_leader(batch(3, 0), 9, 0).expect("append");
    }
    let mut expected = read_all(&fixture.log);
    expected.truncate(expected.len() - 3);
    let path = fixture.directory.join(format!("{:020}.log", fixture.log.active_base_offset()));
    let len = fs::metadata(&path).expect("metadata").len();
    fs::OpenOptions::new().write(true).open(&path).expect("open").set_len(len - 1).expect("cut");
    assert_eq!(fixture.open(unclean_recovery(end)).log_end_offset(), end + 6);
    assert_eq!(read_all(&fixture.log), expected);
}

#[test]
fn an_irreplaceable_log_skips_corrupt_batches_and_reuses_no_offset() {
    for byte in CORRUPTED_BYTES {
        let mut fixture = filled_log();
        let expected = read_all(&fixture.log);
        let end = fixture.log.flush().expect("flush");
        fixture.log.close().expect("close");
        let first = fixture.directory.join("00000000000000000000.log");
        let second = records::BatchHeader::parse(&fs::read(first).expect("read")).expect("header");
        flip_bit_in_segment(&fixture, 0, second.size_bytes() + byte);
        let rejected = Log::open(
            &fixture.directory,
            config(),
            SharedLogResources::new(0, 10),
            unclean_recovery(20),
            0,
        );
        assert!(matches!(rejected, Err(LogError::Corrupt { .. })), "byte {byte}: others have it");
        let only = RecoveryOptions {
            replaceability: Replaceability::Irreplaceable,
            ..unclean_recovery(20)
        };
        let log = fixture.open(only);
        assert_eq!(
            (log.first_corrupt_offset(), log.log_end_offset()),
            (Some(2), end),
            "byte {byte}"
        );
        assert!(log.plan_read(2, 100, end, true).expect("plan").execute().is_err(), "byte {byte}");
        for offset in [0, 5, 6, 7, end - 1] {
            let read = log.plan_read(offset, 1, end, true).expect("plan").execute().expect("read");
            let header = records::BatchHeader::parse(&read[0]).expect("header");
            let there = header.base_offset..=header.last_offset();
            assert!(there.contains(&offset), "byte {byte}: {there:?} at {offset}");
        }
        let appended = log.append_as_leader(batch(1, 0), 9, 0).expect("append");
        assert_eq!(appended.base_offset, expected.len() as i64);
    }
}

/// A log that lost its last flushed records must not open if the replica can be elected leader,
/// because its followers would then truncate those records.
#[test]
fn a_leader_candidate_that_lost_its_tail_fails_to_open() {
    let mut fixture = filled_log();
    let end = fixture.log.flush().expect("flush");
    let active = fixture.log.active_base_offset();
    fixture.log.close().expect("close");
    fs::write(fixture.directory.join(format!("{active:020}.log")), "").expect("write");
    let clean = RecoveryOptions { clean_shutdown: true, ..unclean_recovery(end) };
    let candidate = RecoveryOptions { replaceability: Replaceability::LeaderCandidate, ..clean };
    let rejected =
        Log::open(&fixture.directory, config(), SharedLogResources::new(0, 10), candidate, 0);
    assert!(
        matches!(rejected, Err(LogError::Short { recovery_point, .. }) if recovery_point == end)
    );
    // The same log opens if the replica can fetch the lost records from other replicas.
    assert_eq!(fixture.open(clean).log_end_offset(), active);
}

#[test]
fn a_failed_full_truncation_keeps_a_segment_and_can_be_retried() {
    let mut fixture = filled_log();
    let next = fixture.directory.join(format!("{:020}.log", 5000));
    fs::create_dir(&next).expect("create");
    fixture
        .log
        .truncate_fully_and_start_at(5000, RemovalReason::LeaderLogStart)
        .expect_err("a folder is in the way");
    assert!(fixture.log.has_failed() && fixture.log.active_base_offset() == 5000);
    fs::remove_dir(&next).expect("remove");
    fixture
        .log
        .truncate_fully_and_start_at(5000, RemovalReason::LeaderLogStart)
        .expect("nothing is in the way");
    assert_eq!(fixture.log.append_as_leader(batch(1, 0), 9, 0).expect("append").base_offset, 5000);
}

#[test]
fn an_irreplaceable_log_with_missing_files_keeps_its_end_offset() {
    // Lose the contents of the active segment, then a sealed segment, then the whole directory.
    let mut fixture = filled_log();
    for _ in 0..20 {
        fixture.log.append_as_leader(batch(3, 0), 9, 0).expect("append");
    }
    let end = fixture.log.flush().expect("flush");
    let only =
        RecoveryOptions { replaceability: Replaceability::Irreplaceable, ..unclean_recovery(end) };
    let active = fixture.log.active_base_offset();
    fs::write(fixture.directory.join(format!("{active:020}.log")), "").expect("write");
    let log = fixture.open(only);
    assert_eq!((log.log_end_offset(), log.first_corrupt_offset()), (end, Some(active)));

    let first = fixture.directory.join("00000000000000000000.log");
    fs::remove_file(&first).expect("remove");
    fs::create_dir(&first).expect("create");
    let log = fixture.open(only);
    assert_eq!((log.log_end_offset(), log.first_corrupt_offset()), (end, Some(0)));
    assert!(log.plan_read(0, 100, end, true).is_err());
    let second = log.plan_read(active - 1, 100, end, true).expect("plan").execute().expect("read");
    assert!(!second.is_empty());

    fs::remove_dir_all(&fixture.directory).expect("remove");
    let log = fixture.open(only);
    assert_eq!((log.local_start_offset(), log.log_end_offset()), (end, end));
}

/// A background flush captures the leader epochs when it is planned. If the log writes newer epochs
/// to the checkpoint file before the flush runs, the flush must not overwrite them.
#[test]
fn a_slow_flush_does_not_overwrite_newer_epochs() {
    let mut fixture = filled_log();
    let plan = fixture.log.plan_full_flush().expect("plan");
    let end = fixture.log.log_end_offset();
    fixture.log.append_as_leader(batch(1, 0), 9, 0).expect("append");
    // Truncate at the log end offset, which removes no records but writes the leader epoch
    // checkpoint.
    assert_eq!(
        fixture.log.truncate_to(end + 1, RemovalReason::Diverged).expect("nothing to cut"),
        end + 1
    );
    plan.execute().expect("sync");
    fixture.log.on_flushed(&plan);
    let written = fs::read_to_string(fixture.directory.join("leader-epoch-checkpoint"));
    assert!(written.expect("a file").trim_end().ends_with(&format!("\n9 {end}")));
}
