//! Tests of the check that detects a wiped, replaced or rolled back metadata store, with and
//! without a `Lineage` (the store's record of controller terms).

use super::ConflictKind::{Edited, Empty, Foreign, Forked, Older};
use super::*;
use crate::contract::broker;
use crate::{Broker, Cluster, ProducerIds, Record, Topic, Uuid};

#[derive(Clone, Default)]
struct TestStore {
    has_lineage: bool,
    ids: u128,
    position: Position,
    image: ClusterImage,
    start: Option<TermStart>,
}

impl TestStore {
    fn bootstrap(has_lineage: bool, seed: u128) -> Self {
        let mut store = Self { has_lineage, ids: seed << 64, ..Self::default() };
        store.position.epoch.generation = 1;
        store.commit(Record::Cluster(Cluster { id: "same".into() })).start_new_term();
        store
    }

    fn with_broker_and_topic(has_lineage: bool, seed: u128) -> Self {
        let mut store = Self::bootstrap(has_lineage, seed);
        store.register_broker(1).create_topic();
        store
    }

    fn backup(&self) -> Self {
        Self { ids: self.ids + (1 << 32), ..self.clone() }
    }

    fn next_id(&mut self) -> Uuid {
        self.ids += 1;
        Uuid::from_u128(self.ids)
    }

    fn commit(&mut self, record: Record) -> &mut Self {
        self.image.apply(&record);
        self.position.offset += 1;
        self
    }

    fn start_new_term(&mut self) -> &mut Self {
        self.position.epoch.term += 1;
        let Position { epoch, offset } = self.position;
        let start =
            TermStart { epoch, nonce: self.next_id(), offset, fingerprint: digest(&self.image) };
        self.start = Some(start);
        if self.has_lineage {
            self.commit(Record::Lineage(Lineage::with_new_term(
                self.image.lineage.as_deref(),
                start,
            )));
        }
        self
    }

    fn switch_to_generation(&mut self, generation: u32) -> &mut Self {
        self.position = Position::default();
        self.position.epoch.generation = generation;
        self.start_new_term()
    }

    fn register_broker(&mut self, epoch: i64) -> &mut Self {
        let (incarnation, log_dirs) = (self.next_id(), vec![self.next_id()]);
        self.commit(Record::Broker(Broker { incarnation, log_dirs, ..broker(1, epoch) }))
    }

    fn create_topic(&mut self) -> &mut Self {
        let id = self.next_id();
        self.commit(Record::Topic(Topic { name: id.to_string().into(), id, partitions: 0 }))
    }

    fn seen_metadata(&self) -> SeenMetadata {
        SeenMetadata::of(self.position, &self.image)
    }

    fn conflict(&self, mark: &SeenMetadata) -> Option<ConflictKind> {
        let store = StoreState { start: self.start, ..StoreState::new(self.position, &self.image) };
        check_store_has_seen_changes(mark, store).err().map(|it| it.kind)
    }
}

#[test]
fn a_store_is_consistent_with_all_its_earlier_states() {
    let mut store = TestStore::with_broker_and_topic(false, 1);
    let mut marks = Vec::new();
    for step in 1..200 {
        store.has_lineage = step > 30;
        match step % 8 {
            0 => store.switch_to_generation(store.position.epoch.generation + 1),
            1 => store.register_broker(step + 1),
            2 | 5 => store.create_topic(),
            _ => store.start_new_term(),
        };
        marks.push(store.seen_metadata());
        assert_eq!(marks.iter().find_map(|mark| store.conflict(mark)), None, "step {step}");
    }
    assert!(store.image.lineage.unwrap().dropped_terms > 0);
}

#[test]
fn empty_and_foreign_stores_are_rejected_at_any_position() {
    for (ours, theirs) in [(false, false), (false, true), (true, false), (true, true)] {
        let store = TestStore::with_broker_and_topic(ours, 1);
        let logs = SeenMetadata::from_logs(Vec::new(), store.image.topic_names.keys().copied());
        for mark in [store.seen_metadata(), logs] {
            assert_eq!(store.conflict(&mark), None);
            assert_eq!(TestStore::default().conflict(&mark), Some(Empty));
            assert_eq!(
                TestStore::bootstrap(theirs, 2).start_new_term().conflict(&mark),
                Some(Empty)
            );
            assert_eq!(
                TestStore::with_broker_and_topic(theirs, 2).switch_to_generation(9).conflict(&mark),
                Some(Foreign)
            );
        }
        let misled = TestStore::bootstrap(theirs, 2).register_broker(1).seen_metadata();
        assert_eq!(store.conflict(&misled), None, "a server without topics has nothing to lose");
    }
}

#[test]
fn a_broker_from_an_unused_store_is_still_accepted_once_it_has_registered() {
    for (had_lineage, has_lineage) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut unused = TestStore::bootstrap(had_lineage, 2);
        unused.register_broker(7).start_new_term().start_new_term();
        let mut store = TestStore::with_broker_and_topic(has_lineage, 1);
        assert_eq!(store.conflict(&unused.seen_metadata()), None);
        let log_dirs = unused.image.brokers[&1].log_dirs.clone();
        let incarnation = store.next_id();
        store.commit(Record::Broker(Broker { incarnation, log_dirs, ..broker(1, 2) }));
        assert_eq!(store.conflict(&unused.seen_metadata()), None);
    }
}

#[test]
fn a_backup_is_rejected_after_the_last_topic_was_deleted() {
    let mut store = TestStore::with_broker_and_topic(false, 1);
    let backup = store.backup();
    let topic = store.image.topics.keys().next().unwrap().clone();
    store.commit(Record::TopicRemoved(topic));
    assert_eq!(backup.conflict(&store.seen_metadata()), Some(Older));
}

#[test]
fn a_restored_backup_is_rejected_after_it_caught_up_and_accepted_after_a_recovery() {
    for has_lineage in [false, true] {
        let mut store = TestStore::with_broker_and_topic(has_lineage, 1);
        let mut restored = store.backup();
        let mark = store.create_topic().seen_metadata();
        assert_eq!(
            restored.start_new_term().create_topic().create_topic().conflict(&mark),
            Some(Older)
        );
        assert_eq!(restored.switch_to_generation(3).conflict(&mark), None);
        assert_eq!(
            store.conflict(&restored.seen_metadata()),
            Some(Older),
            "the lost store returns"
        );
    }
}

#[test]
fn a_lineage_reveals_a_fork_across_elections_and_switches() {
    let mut store = TestStore::with_broker_and_topic(true, 1);
    let mut restored = store.backup();
    restored
        .start_new_term()
        .create_topic()
        .start_new_term()
        .switch_to_generation(2)
        .switch_to_generation(3);
    assert_eq!(restored.conflict(&store.create_topic().seen_metadata()), Some(Older));
    assert_eq!(restored.conflict(&store.start_new_term().seen_metadata()), Some(Forked));
}

#[test]
fn without_a_lineage_counters_reveal_a_fork() {
    let mut store = TestStore::with_broker_and_topic(false, 1);
    let mut restored = store.backup();
    restored.start_new_term().register_broker(2).create_topic().create_topic().start_new_term();
    assert_eq!(restored.conflict(&store.register_broker(2).seen_metadata()), Some(Forked));
    store.commit(Record::ProducerIds(ProducerIds { next: 1000, broker: 1, broker_epoch: 2 }));
    assert_eq!(restored.register_broker(3).conflict(&store.seen_metadata()), Some(Older));
}

#[test]
fn a_change_without_a_commit_is_detected_as_an_external_edit() {
    for has_lineage in [false, true] {
        let mut store = TestStore::with_broker_and_topic(has_lineage, 1);
        let mark = store.seen_metadata();
        let name = store.image.topics.keys().next().unwrap().clone();
        store.image.apply(&Record::TopicRemoved(name));
        assert_eq!(store.start_new_term().create_topic().conflict(&mark), Some(Edited));
    }
}

#[test]
fn a_frame_detects_truncation_and_corruption_of_any_byte() {
    let mark = TestStore::with_broker_and_topic(true, 1).seen_metadata();
    let bytes = frame::encode(&mark);
    assert_eq!(frame::decode(&bytes), Ok((mark, &[][..])));
    for at in 0..bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 0x80;
        assert!(frame::decode::<SeenMetadata>(&corrupt).is_err());
        assert!(frame::decode::<SeenMetadata>(&bytes[..at]).is_err());
    }
}

/// The encoding of `SeenMetadata` and `StoreConflict` must not change, because controllers store
/// these values, and servers of different releases exchange them.
#[test]
fn marks_and_conflicts_have_the_bytes_of_the_golden_file() {
    let line = |name: &str, bytes: Vec<u8>| {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{name} {hex}\n")
    };
    let mut text =
        line("mark", frame::encode(&TestStore::with_broker_and_topic(true, 1).seen_metadata()));
    text += &line(
        "mark-without-lineage",
        frame::encode(&TestStore::with_broker_and_topic(false, 1).seen_metadata()),
    );
    for kind in [Empty, Foreign, Older, Forked, Edited] {
        text += &line(&format!("conflict-{kind:?}"), frame::encode(&kind.with_detail("detail")));
    }
    assert_eq!(text, include_str!("../../tests/golden/identity"));
}
