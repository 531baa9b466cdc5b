//! Tests that read a metadata log written by Kafka 4.3 (`tests/fixtures/create-kraft`): unchanged,
//! corrupted, and with added records.

use std::fs;
use std::path::PathBuf;

use records::BatchBuilder;
use tempfile::TempDir;

use crate::{KraftMetadata, PartialTailPolicy};

const SEGMENT: &str = "00000000000000000000.log";
const BEGIN: &[u8] = &[1, 23, 0, 0];
const END: &[u8] = &[1, 24, 0, 0];
const ABORT: &[u8] = &[1, 25, 0, 0];

struct FixtureLogDir(TempDir);

impl FixtureLogDir {
    fn new() -> Self {
        let copy = tempfile::tempdir().unwrap();
        for file in
            fs::read_dir("../../tests/fixtures/kraft/__cluster_metadata-0").unwrap().flatten()
        {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        Self(copy)
    }

    fn read(&self) -> Result<KraftMetadata, String> {
        crate::read(self.0.path(), PartialTailPolicy::Complete).map_err(|it| it.to_string())
    }

    fn newest_snapshot_path(&self) -> PathBuf {
        let files = fs::read_dir(self.0.path()).unwrap().map(|it| it.unwrap().path());
        files.filter(|it| it.extension().is_some_and(|it| it == "checkpoint")).max().unwrap()
    }

    /// Adds a segment with one batch, `gap` offsets after the end.
    fn with_appended_segment(self, gap: i64, values: &[&[u8]]) -> Self {
        let end = self.read().unwrap().end;
        let mut batch = BatchBuilder::new(end.offset + gap);
        batch.partition_leader_epoch = end.epoch;
        values.iter().for_each(|it| batch.push_next(0, None, Some(it)));
        let path = self.0.path().join(format!("{:020}.log", batch.base_offset));
        fs::write(path, batch.build().unwrap()).unwrap();
        self
    }
}

fn encode_compact_string(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn encode_topic_record(name: &str, id: u8) -> Vec<u8> {
    [&[1, 2, 0], &*encode_compact_string(name), &[id; 16], &[0]].concat()
}

fn encode_feature_level_record(name: &str, level: u8) -> Vec<u8> {
    [&[1, 12, 0], &*encode_compact_string(name), &[0, level, 0]].concat()
}

#[test]
fn the_snapshot_and_the_log_replay_to_the_same_metadata() {
    let log = FixtureLogDir::new();
    let KraftMetadata { image, voters, brokers, unsupported, .. } = log.read().unwrap();
    assert_eq!((voters, brokers, unsupported), (vec![1], [1].into(), vec![]));
    let records = format!("{:?}", image.records());
    assert!(!records.contains("removed"), "{records}");
    let counts = [
        image.topics.len(),
        image.acls.iter().count(),
        image.credentials.len(),
        image.quotas.len(),
    ];
    // Expect two credentials, because the fixture's user has one for each SCRAM mechanism.
    assert_eq!(counts, [1, 1, 2, 1]);
    assert_eq!(image.feature_levels.as_ref().unwrap().level("transaction.version"), 2);
    // The partition has no leader, because its only broker was shut down.
    let partition = image.partition(&"kept".into(), 0).unwrap();
    assert_eq!(
        (partition.leader, partition.leader_epoch, &*partition.replicas),
        (None, 1, &[1][..])
    );
    fs::remove_file(log.newest_snapshot_path()).unwrap();
    assert_eq!(log.read().unwrap().image, image);
}

#[test]
fn a_changed_byte_is_an_error_or_has_no_effect() {
    let log = FixtureLogDir::new();
    let expected = log.read().unwrap();
    for path in [log.newest_snapshot_path(), log.0.path().join(SEGMENT)] {
        let mut bytes = fs::read(&path).unwrap();
        for at in (0..bytes.len()).step_by(3) {
            bytes[at] ^= 4;
            fs::write(&path, &bytes).unwrap();
            bytes[at] ^= 4;
            match log.read() {
                Ok(it) => assert_eq!((it.end, &it.image), (expected.end, &expected.image), "{at}"),
                Err(error) => assert!(error.contains(path.to_str().unwrap()), "{error}"),
            }
        }
        fs::write(&path, bytes).unwrap();
    }
}

#[test]
fn only_the_last_segment_of_a_running_node_may_be_incomplete() {
    let log = FixtureLogDir::new();
    let (end, segment) = (log.read().unwrap().end, log.0.path().join(SEGMENT));
    let bytes = fs::read(&segment).unwrap();
    fs::write(&segment, &bytes[..bytes.len() - 1]).unwrap();
    assert!(log.read().unwrap_err().contains("ends within the batch"));
    assert!(crate::read(log.0.path(), PartialTailPolicy::Growing).unwrap().end < end);

    let bytes = fs::read(log.newest_snapshot_path()).unwrap();
    let (footer, _) = records::batches(&bytes).last().unwrap().unwrap();
    fs::write(log.newest_snapshot_path(), &bytes[..footer.start]).unwrap();
    assert!(log.read().unwrap_err().contains("no footer"));
}

#[test]
fn a_log_truncated_between_batches_is_an_error() {
    let log = FixtureLogDir::new();
    let segment = log.0.path().join(SEGMENT);
    let bytes = fs::read(&segment).unwrap();
    for (batch, _) in records::batches(&bytes).map(Result::unwrap) {
        fs::write(&segment, &bytes[..batch.start]).unwrap();
        assert!(log.read().unwrap_err().contains("it ends at offset"), "{batch:?}");
    }
    // Without the file that a graceful shutdown leaves, the metadata snapshot is the evidence.
    fs::remove_file(log.0.path().join("00000000000000000039.snapshot")).unwrap();
    fs::write(&segment, []).unwrap();
    assert!(log.read().unwrap_err().contains("it ends at offset 0, but once reached 34"));
}

#[test]
fn a_corrupt_record_that_the_snapshot_covers_is_not_needed() {
    let log = FixtureLogDir::new();
    let (expected, segment) = (log.read().unwrap().image, log.0.path().join(SEGMENT));
    let mut bytes = fs::read(&segment).unwrap();
    bytes[records::HEADER_BYTES + 5] ^= 1;
    fs::write(&segment, bytes).unwrap();
    assert_eq!(log.read().unwrap().image, expected);
    fs::remove_file(log.newest_snapshot_path()).unwrap();
    assert!(log.read().unwrap_err().contains("back up"));
}

#[test]
fn only_ended_transactions_apply() {
    let log = FixtureLogDir::new()
        .with_appended_segment(
            0,
            &[
                BEGIN,
                &encode_topic_record("aborted", 1),
                ABORT,
                BEGIN,
                &encode_topic_record("ended", 2),
            ],
        )
        .with_appended_segment(0, &[END, BEGIN, &encode_topic_record("open", 3)]);
    let image = log.read().unwrap().image;
    assert_eq!(Vec::from_iter(image.topics.keys().map(|it| &**it)), ["ended", "kept"]);
}

#[test]
fn gaps_and_unknown_or_impossible_records_are_errors() {
    for (gap, value, expected) in [
        (1, encode_topic_record("late", 1), "expected offset"),
        (0, vec![1, 99, 0, 0], "version 0 of record type 99"),
        (0, vec![1, 3, 3, 0], "version 3 of record type 3"),
        (0, encode_feature_level_record("metadata.version", 34), "metadata.version 34"),
        (0, encode_feature_level_record("transaction.version", 3), "transaction.version 3"),
        (0, encode_feature_level_record("other.version", 1), "other.version 1"),
        (0, encode_topic_record("kept", 1), "two topics"),
        (0, encode_topic_record("../up", 1), "../up"),
        (0, END.into(), "out of place"),
    ] {
        let error = FixtureLogDir::new().with_appended_segment(gap, &[&value]).read().unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unsupported_entries_are_named_until_they_are_removed() {
    let (user, id) = (encode_compact_string("User:a"), [9; 16]);
    let denial = [
        &[1, 18, 0],
        &id[..],
        &[2],
        &encode_compact_string("kept"),
        &[3],
        &user,
        &encode_compact_string("10.0.0.0/8"),
        &[3, 2, 0],
    ];
    let token = [&[1, 10, 0], &*user, &user, &[1], &[0; 24], &encode_compact_string("id"), &[0]];
    let log = FixtureLogDir::new()
        .with_appended_segment(0, &[&denial.concat(), &token.concat(), &[1, 21, 0, 1, 0]]);
    let named = log.read().unwrap().unsupported.join("\n");
    assert!(["tokens", "migration"].iter().all(|it| named.contains(it)), "{named}");
    let acls = log.read().unwrap().image.acls;
    let ranges = security::AclFilter { host: Some("10.0.0.0/8".into()), ..Default::default() };
    assert!(acls.find(&ranges).len() == 1);
    let (denial, token) = (
        [&[1, 19, 0], &id[..], &[0]].concat(),
        [&[1, 26, 0], &*encode_compact_string("id"), &[0]].concat(),
    );
    let log = log.with_appended_segment(0, &[&denial, &token, &[1, 21, 0, 3, 0]]);
    assert_eq!(log.read().unwrap().unsupported, [""; 0]);
}
