//! Damages each file of a log in turn, and compares what the log then serves with an intact copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use partition_log::{
    Log, LogConfig, PreCrashHighWatermark, ReadError, RecoveryOptions, RemovalReason,
    Replaceability, SharedLogResources,
};
use records::Record;

use crate::repair::{find_corrupt_ranges, repair_all};
use crate::support::{Fixture, keyed_batch, read_all, read_committed, temporary_directory};
use crate::transactions::{append_in_transaction, clean, compacted_config, end_transaction};

/// The bytes that are damaged in each segment. Other files are damaged at more places.
const SEGMENT_STRIDE: usize = 23;

fn config() -> LogConfig {
    LogConfig { index_interval_bytes: 150, ..compacted_config(700) }
}

/// A closed log that was compacted, trimmed and truncated, with aborted transactions and three
/// leader epochs.
fn log_with_every_file() -> Fixture {
    let mut fixture = Fixture::new(config(), 0);
    let log = &mut fixture.log;
    let append = |log: &mut Log, key: u8, value: Option<&[u8]>, epoch| {
        log.append_as_leader(keyed_batch(&[(&[key], value)], 10), epoch, 0).unwrap();
    };
    (0..12).for_each(|key| append(log, key, (key % 4 > 0).then_some(b"value"), 0));
    (0..2).for_each(|_| clean(log, 12, 12));
    for round in 0..9 {
        (0..2).for_each(|key| append_in_transaction(log, 1, 100 + 2 * round + key));
        end_transaction(log, 1, round % 3 == 0);
    }
    (200..206).for_each(|key| append(log, key, Some(b"value"), 12));
    log.advance_log_start_offset(2, RemovalReason::DeleteRecords).unwrap();
    log.flush().unwrap();
    log.truncate_to(log.log_end_offset() - 1, RemovalReason::Diverged).unwrap();
    log.close().unwrap();
    fixture
}

/// Everything that clients and other replicas can learn from a log.
fn observe(log: &mut Log) -> impl PartialEq + use<> {
    let epoch_ends = Vec::from_iter((0..14).map(|it| log.end_offset_for_epoch(it).unwrap()));
    let (start, end) = (log.local_start_offset(), log.log_end_offset());
    if log.segments_with_unverified_aborts(start).next().is_some() {
        find_corrupt_ranges(log);
    }
    let sequence = log.producer(1).map(|it| it.last_sequence());
    log.check_invariants().unwrap();
    (read_all(log), read_committed(log, start, end), epoch_ends, sequence)
}

/// Copies a log. With `is_foreign`, the copy is like a log of Kafka, which has no checksums.
fn copy_log(from: &Path, to: &Path, is_foreign: bool) -> Vec<PathBuf> {
    fs::remove_dir_all(to).ok();
    fs::create_dir(to).unwrap();
    let names = BTreeSet::from_iter(fs::read_dir(from).unwrap().map(|it| it.unwrap().file_name()));
    let mut files = Vec::new();
    for name in names {
        let mut bytes = fs::read(from.join(&name)).unwrap();
        match name.to_str().unwrap() {
            "janus-txnindex-checksums" if is_foreign => continue,
            "leader-epoch-checkpoint" if is_foreign => {
                bytes = [bytes.trim_ascii_end(), b"\n"].concat();
            }
            _ => {}
        }
        fs::write(to.join(&name), bytes).unwrap();
        files.push(to.join(name));
    }
    files
}

/// Calls `check` for each damage to each file, with a function that opens the damaged log.
fn for_each_damage(
    is_foreign: bool,
    check: impl Fn(&mut Log, &Path, &dyn Fn(Replaceability) -> Option<Log>, &str),
) -> BTreeSet<String> {
    let (mut intact, root) = (log_with_every_file(), temporary_directory());
    let (directory, end) = (root.path().join("topic-0"), intact.log.log_end_offset());
    let (cleaned_offset, mut kinds) = (intact.log.cleaned_offset(), BTreeSet::new());
    intact.reopen_clean();
    for file in copy_log(&intact.directory, &directory, is_foreign) {
        copy_log(&intact.directory, &directory, is_foreign);
        let bytes = fs::read(&file).unwrap();
        let name = file.file_name().unwrap().to_str().unwrap();
        kinds.insert(name.rsplit('.').next().unwrap().to_owned());
        let is_large = ["log", "snapshot"].iter().any(|it| name.ends_with(it));
        let stride = if is_large { SEGMENT_STRIDE } else { 1 };
        for (round, position) in (0..bytes.len()).step_by(stride).enumerate() {
            copy_log(&intact.directory, &directory, is_foreign);
            let mut damaged = bytes.clone();
            damaged[position] ^= 1 << (round % 3);
            fs::write(&file, damaged).unwrap();
            let clean_shutdown = round % 2 == 0;
            let open = |replaceability| {
                let recovery = RecoveryOptions {
                    recovery_point: end,
                    log_start_offset: 2,
                    cleaned_offset,
                    clean_shutdown,
                    replaceability,
                    replicated: replaceability != Replaceability::Irreplaceable,
                    committed: Some(PreCrashHighWatermark { offset: end, epoch: 12 }),
                    ..RecoveryOptions::default()
                };
                let opened =
                    Log::open(&directory, config(), SharedLogResources::new(0, 99), recovery, 0);
                let names_log = |error: &_| assert!(format!("{error}").contains(name), "{error}");
                opened.inspect_err(names_log).ok()
            };
            let damage = format!("byte {position} of {name}, clean shutdown: {clean_shutdown}");
            check(&mut intact.log, &file, &open, &damage);
        }
    }
    kinds
}

#[test]
fn a_replica_repairs_any_damaged_byte_or_does_not_open() {
    for is_foreign in [false, true] {
        let kinds = for_each_damage(is_foreign, |intact, file, open, damage| {
            let is_segment = file.extension().is_some_and(|it| it == "log");
            let Some(mut log) = open(Replaceability::LeaderCandidate) else {
                return assert!(is_segment, "{damage}");
            };
            if is_segment || log.first_corrupt_offset().is_some() {
                repair_all(&mut log, intact);
                log.rebuild_state_after_repair().unwrap();
            }
            assert!(observe(&mut log) == observe(intact), "{damage}, foreign: {is_foreign}");
            let (found, true_offsets) = (log.compaction_offsets(), intact.compaction_offsets());
            assert!(found.purged >= true_offsets.purged, "{damage}");
            assert!(found.compacted <= true_offsets.compacted, "{damage}");
        });
        let rare = ["janus-purged-offset", "truncated-recovery-point"];
        assert!(rare.iter().chain(&["txnindex"]).all(|it| kinds.contains(*it)), "{kinds:?}");
    }
}

#[test]
fn an_only_replica_reports_and_keeps_a_corrupt_range_and_serves_the_rest() {
    for_each_damage(false, |intact, file, open, damage| {
        if file.extension().is_none_or(|it| it != "log") {
            return;
        }
        let before = fs::read(file).unwrap();
        let mut log = open(Replaceability::Irreplaceable).expect(damage);
        let ranges = find_corrupt_ranges(&mut log);
        assert!(fs::read(file).unwrap() == before, "{damage}");
        assert_eq!(log.log_end_offset(), intact.log_end_offset(), "{damage}");
        assert!(
            ranges.iter().any(|it| it.to_string().contains(file.to_str().unwrap())),
            "{damage}"
        );
        for Record { offset, .. } in read_all(intact) {
            let read = |log: &Log| log.plan_read(offset, 1, i64::MAX, true)?.execute();
            match read(&log) {
                Ok(batch) => assert!(batch == read(intact).unwrap(), "{damage}, offset {offset}"),
                Err(ReadError::Corrupt { .. }) => {
                    assert!(ranges.iter().any(|it| it.offsets.contains(&offset)), "{damage}");
                }
                Err(error) => panic!("{damage}: {error}"),
            }
        }
    });
}

/// A replica that may be elected stays available whichever byte of its last batch has changed.
#[test]
fn a_leader_candidate_repairs_its_last_batch() {
    let (mut intact, root) = (log_with_every_file(), temporary_directory());
    let (directory, end) = (root.path().join("topic-0"), intact.log.log_end_offset());
    intact.reopen_clean();
    let batch_bytes = keyed_batch(&[(&[0], Some(b"value"))], 10).len();
    for (is_foreign, back) in (1..=batch_bytes).flat_map(|it| [(false, it), (true, it)]) {
        let mut files = copy_log(&intact.directory, &directory, is_foreign);
        files.retain(|it| it.extension().is_some_and(|it| it == "log"));
        let mut bytes = fs::read(files.last().unwrap()).unwrap();
        let position = bytes.len() - back;
        bytes[position] ^= 0x40;
        fs::write(files.last().unwrap(), bytes).unwrap();
        let recovery = RecoveryOptions {
            recovery_point: end,
            log_start_offset: 2,
            clean_shutdown: true,
            replaceability: Replaceability::LeaderCandidate,
            replicated: true,
            leader_epoch: Some(13),
            ..RecoveryOptions::default()
        };
        let damage = format!("byte {}, foreign: {is_foreign}", batch_bytes - back);
        let opened = Log::open(&directory, config(), SharedLogResources::new(0, 99), recovery, 0);
        let mut log = opened.expect(&damage);
        assert_eq!((log.log_end_offset(), log.last_epoch()), (end, Some(12)), "{damage}");
        repair_all(&mut log, &intact.log);
        log.rebuild_state_after_repair().unwrap();
        assert!(observe(&mut log) == observe(&mut intact.log), "{damage}");
    }
}

fn open_copy(directory: &Path, end: i64) -> Log {
    let recovery = RecoveryOptions {
        recovery_point: end,
        log_start_offset: 2,
        clean_shutdown: true,
        replicated: true,
        ..RecoveryOptions::default()
    };
    Log::open(directory, config(), SharedLogResources::new(0, 99), recovery, 0).unwrap()
}

#[test]
fn a_lost_or_outdated_file_is_rebuilt() {
    let (mut intact, root) = (log_with_every_file(), temporary_directory());
    let (directory, end) = (root.path().join("topic-0"), intact.log.log_end_offset());
    intact.reopen_clean();
    let mut files = copy_log(&intact.directory, &directory, true);
    files.retain(|it| it.extension().is_some_and(|it| it == "txnindex"));
    assert!(files.len() > 1);
    let losses = files.chunks(1).chain([&files[..]]);
    for (lost, is_deleted) in losses.flat_map(|it| [(it, false), (it, true)]) {
        copy_log(&intact.directory, &directory, true);
        for file in lost {
            if is_deleted { fs::remove_file(file) } else { fs::write(file, "") }.unwrap();
        }
        // The first start ends before anything is verified.
        open_copy(&directory, end).close().unwrap();
        let mut log = open_copy(&directory, end);
        assert!(observe(&mut log) == observe(&mut intact.log), "{lost:?}");
        log.close().unwrap();
        assert_eq!(open_copy(&directory, end).first_segment_with_unverified_aborts(), None);
    }

    let epochs = intact.directory.join("leader-epoch-checkpoint");
    let outdated = fs::read(&epochs).unwrap();
    for key in [1, 2] {
        intact.log.append_as_leader(keyed_batch(&[(&[key], Some(b"value"))], 10), 13, 0).unwrap();
    }
    intact.log.close().unwrap();
    copy_log(&intact.directory, &directory, false);
    fs::write(directory.join("leader-epoch-checkpoint"), outdated).unwrap();
    assert!(observe(&mut open_copy(&directory, end + 2)) == observe(&mut intact.log));
}
