//! Random transactions, truncations, crashes and cleanings, checked against a list of all appends.

use std::collections::BTreeMap;
use std::fs;

use partition_log::{Log, LogConfig, RemovalReason};
use proptest::prelude::*;

use crate::support::{Fixture, files_with_extension, read_committed};
use crate::transactions::{append_in_transaction, clean, compacted_config, end_transaction};

#[derive(Clone, Debug)]
enum Step {
    Write {
        producer: i64,
        key: u8,
    },
    End {
        producer: i64,
        commit: bool,
    },
    /// Moves the high watermark to this far below the log end.
    Replicate(i64),
    Truncate(i64),
    Clean,
    Flush,
    FullFlush,
    Restart,
    /// Simulates a power loss, in which the index entries above the recovery point are lost.
    PowerLoss,
    /// Deletes the index files, as an administrator might.
    LoseIndexes,
    /// Deletes all producer snapshots except this many of the oldest.
    LoseSnapshots(usize),
}

fn step_strategy() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..3i64, 0..4u8).prop_map(|(producer, key)| Step::Write { producer, key }),
        10 => (0..3i64, any::<bool>()).prop_map(|(producer, commit)| Step::End { producer, commit }),
        3 => (0..4i64).prop_map(Step::Replicate),
        2 => (1..6i64).prop_map(Step::Truncate),
        4 => Just(Step::Clean),
        1 => Just(Step::Flush),
        1 => Just(Step::FullFlush),
        1 => Just(Step::Restart),
        1 => Just(Step::PowerLoss),
        1 => Just(Step::LoseIndexes),
        1 => (0..3usize).prop_map(Step::LoseSnapshots),
    ]
}

struct Model {
    fixture: Fixture,
    /// The test step (`Write` or `End`) that appended each record, indexed by offset.
    history: Vec<Step>,
    high_watermark: i64,
}

impl Model {
    fn apply(&mut self, step: &Step) {
        let log = &mut self.fixture.log;
        let end_offset = log.log_end_offset();
        match *step {
            Step::Write { producer, key } => append_in_transaction(log, producer, key),
            Step::End { producer, commit } => end_transaction(log, producer, commit),
            Step::Replicate(lag) => self.high_watermark = self.high_watermark.max(end_offset - lag),
            Step::Truncate(by) => {
                _ = log
                    .truncate_to(self.high_watermark.max(end_offset - by), RemovalReason::Diverged)
                    .unwrap()
            }
            Step::Clean if log.config().compact => clean(log, self.high_watermark, i64::MAX),
            Step::Clean => {}
            Step::Flush => _ = log.flush().unwrap(),
            Step::FullFlush => self.fixture.full_flush(),
            Step::Restart | Step::PowerLoss | Step::LoseIndexes | Step::LoseSnapshots(_) => {
                self.restart_with_fault(step);
                // Treat everything as replicated after a restart, because producer snapshots do not
                // record which markers are unreplicated.
                self.high_watermark = end_offset;
            }
        }
        self.history.resize(self.fixture.log.log_end_offset() as usize, step.clone());
        self.fixture.log.forget_replicated_transactions(self.high_watermark);
    }

    fn restart_with_fault(&mut self, step: &Step) {
        let directory = self.fixture.directory.clone();
        let files = |kind| files_with_extension(&directory, kind);
        if let Step::PowerLoss = step {
            let synced = self.fixture.log.recovery_point();
            let is_synced =
                |entry: &&[u8]| i64::from_be_bytes(entry[18..26].try_into().unwrap()) < synced;
            for path in files("txnindex") {
                let bytes = fs::read(&path).unwrap();
                fs::write(path, bytes.chunks(34).filter(is_synced).collect::<Vec<_>>().concat())
                    .unwrap();
            }
            self.fixture.reopen_unclean(synced);
            return;
        }
        self.fixture.log.close().unwrap();
        let lost = match *step {
            Step::LoseIndexes => [files("index"), files("txnindex")].concat(),
            Step::LoseSnapshots(kept) => files("snapshot").into_iter().skip(kept).collect(),
            _ => Vec::new(),
        };
        lost.iter().for_each(|path| fs::remove_file(path).unwrap());
        self.fixture
            .open(partition_log::RecoveryOptions { clean_shutdown: true, ..Default::default() });
    }

    /// The last stable offset, and the key and offset of each committed record below it.
    fn expected_lso_and_records(&self) -> (i64, Vec<(u8, i64)>) {
        let replicated = &self.history[..self.high_watermark as usize];
        let mut committed = Vec::new();
        for (offset, step) in replicated.iter().enumerate() {
            let Step::Write { producer, key } = *step else { continue };
            let outcome = replicated[offset..].iter().find_map(|later| match *later {
                Step::End { producer: ended, commit } if ended == producer => Some(commit),
                _ => None,
            });
            let Some(commit) = outcome else { return (offset as i64, committed) };
            committed.extend(commit.then_some((key, offset as i64)));
        }
        (self.high_watermark, committed)
    }

    fn assert_committed_reads_match(&self, log: &Log) {
        let (stable_offset, committed) = self.expected_lso_and_records();
        assert_eq!(log.last_stable_offset(self.high_watermark), stable_offset);
        let latest: BTreeMap<u8, i64> = committed.iter().copied().collect();
        for from in [0, stable_offset / 2, (stable_offset - 2).max(0)] {
            let read: Vec<i64> =
                read_committed(log, from, self.high_watermark).iter().map(|it| it.offset).collect();
            let is_expected = |(key, offset): &&(u8, i64)| {
                *offset >= from
                    && (!log.config().compact || latest[key] == *offset || read.contains(offset))
            };
            assert_eq!(
                read,
                committed.iter().filter(is_expected).map(|it| it.1).collect::<Vec<_>>()
            );
        }
    }

    fn check_new_follower(&self) {
        let leader = &self.fixture.log;
        let follower = &mut Fixture::new(leader.config().clone(), 0).log;
        while follower.log_end_offset() < leader.log_end_offset() {
            let chunks = leader
                .plan_read(follower.log_end_offset(), 300, i64::MAX, true)
                .unwrap()
                .execute()
                .unwrap();
            assert!(!chunks.is_empty());
            follower.append_as_follower(chunks.concat().into(), 0).unwrap();
        }
        self.assert_committed_reads_match(follower);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn consumers_read_exactly_the_committed_records(
        steps in prop::collection::vec(step_strategy(), 1..150),
        compact in any::<bool>(),
    ) {
        let fixture = Fixture::new(LogConfig { compact, ..compacted_config(400) }, 2000);
        let mut model = Model { fixture, history: Vec::new(), high_watermark: 0 };
        for step in &steps {
            model.apply(step);
            model.assert_committed_reads_match(&model.fixture.log);
        }
        model.check_new_follower();
    }
}
