//! Offsets that are committed in transactions.

use coordinator_state::{BatchKind, Marker};
use group_state::request::{CommitOffsets, DeleteOffsets};
use group_state::{CoordinatorShard, GroupError, Request, WriteError};
use proptest::prelude::*;

use super::harness::Harness;
use super::migration::{full_assignment, join_and_sync};
use super::requests::*;

pub(crate) fn in_transaction(producer_id: i64, commit: CommitOffsets) -> CommitOffsets {
    CommitOffsets {
        batch: BatchKind::Transactional { producer_id, producer_epoch: 0, guard: 0 },
        api_version: 5,
        ..commit
    }
}

fn marker(producer_id: i64, commit: bool) -> Request {
    Request::WriteMarker(Marker {
        producer_id,
        producer_epoch: 0,
        coordinator_epoch: 0,
        commit,
        transaction_version: 1,
    })
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entry {
    Plain,
    Transactional(i64),
    Marker(i64, bool),
}

/// What OffsetFetch should report for `log`: the last committed offset (-1 if none), and whether an
/// open transaction has an offset pending.
fn expected_fetch_result(log: &[(i64, Entry)]) -> (i64, bool) {
    let (mut visible, mut is_pending) = (-1, false);
    for (index, (offset, entry)) in log.iter().enumerate() {
        let committed = match *entry {
            Entry::Plain => Some(true),
            Entry::Marker(..) => continue,
            Entry::Transactional(producer) => {
                log[index..].iter().find_map(|(_, later)| match *later {
                    Entry::Marker(id, commit) if id == producer => Some(commit),
                    _ => None,
                })
            }
        };
        is_pending |= committed.is_none();
        if committed == Some(true) {
            visible = *offset;
        }
    }
    (visible, is_pending)
}

fn entry_strategy() -> impl Strategy<Value = Entry> {
    prop_oneof![
        1 => Just(Entry::Plain),
        3 => (0..3_i64).prop_map(Entry::Transactional),
        3 => (0..3_i64, any::<bool>()).prop_map(|(id, commit)| Entry::Marker(id, commit)),
    ]
}

proptest! {
    #[test]
    fn the_last_committed_record_wins(
        entries in prop::collection::vec((entry_strategy(), prop::bool::weighted(0.85)), 1..25),
        in_flight in 1..6_usize,
        reloads: bool,
    ) {
        let (mut it, mut log) = (Harness::new(), Vec::new());
        let entries: Vec<_> = (0..).zip(entries).collect();
        for chunk in entries.chunks(in_flight) {
            for &(offset, (entry, _)) in chunk {
                let commit = commit("", -1, 0, offset);
                it.send(match entry {
                    Entry::Plain => Request::CommitOffsets(commit),
                    Entry::Transactional(id) => Request::CommitOffsets(in_transaction(id, commit)),
                    Entry::Marker(id, commit) => marker(id, commit),
                });
            }
            for &(offset, (entry, succeeds)) in chunk {
                it.finish_write(if succeeds { Ok(()) } else { Err(WriteError::NotEnoughReplicas) });
                log.extend(succeeds.then_some((offset, entry)));
            }
            if reloads {
                it.fail_over();
            }
            let (visible, is_pending) = expected_fetch_result(&log);
            prop_assert_eq!(it.fetch_committed_offset(false), Some(visible));
            prop_assert_eq!(it.fetch_committed_offset(true), (!is_pending).then_some(visible));
        }
    }
}

#[test]
fn an_open_transaction_blocks_expiry() {
    let mut it = Harness::with_config(|config| config.offsets_retention_ms = 1);
    it.commit(commit("", -1, 0, 5)).unwrap();
    it.commit(in_transaction(1, commit("", -1, 0, 7))).unwrap();
    it.advance_clock(600_000);
    it.send_and_replicate(marker(1, false));
    assert_eq!(it.fetch_committed_offset(true), Some(5));
    it.advance_clock(600_000);
    assert_eq!(it.group_types_and_states(), []);
}

#[test]
fn a_marker_does_not_revive_deleted_offsets() {
    let deletions: [fn(&mut Harness); 3] = [
        |it| drop(it.send_and_replicate(Request::DeleteGroups(vec![GROUP.into()]))),
        |it| {
            drop(it.send_and_replicate(Request::DeleteOffsets(DeleteOffsets {
                group_id: GROUP.into(),
                topics: single_partition(0),
            })))
        },
        |it| {
            it.cluster.topics.clear();
            it.step(CoordinatorShard::topics_deleted);
        },
    ];
    for delete in deletions {
        let mut it = Harness::new();
        it.commit(in_transaction(1, commit("", -1, 0, 7))).unwrap();
        delete(&mut it);
        it.send_and_replicate(marker(1, true));
        assert_eq!(it.fetch_committed_offset(true), Some(-1));
        it.fail_over();
        assert_eq!(it.fetch_committed_offset(true), Some(-1));
    }
}

#[test]
fn both_group_types_fence_by_member_and_generation() {
    let (mut classic, mut consumer) = (Harness::new(), Harness::new());
    assert_eq!(
        classic.commit(in_transaction(1, commit("a", 1, 0, 7))),
        Err(GroupError::IllegalGeneration)
    );
    let (id, generation, _) = join_and_sync(&mut classic, join("", &[]), full_assignment());
    let (epoch, _) = consumer.heartbeat(full_heartbeat(&id, 0, &[])).unwrap();
    for (mut it, current) in [(classic, generation), (consumer, epoch)] {
        let mut send = |member: &str, generation| {
            it.commit(in_transaction(1, commit(member, generation, 0, 7)))
        };
        assert_eq!(send("zombie", current), Err(GroupError::UnknownMemberId));
        assert_eq!(send(&id, current - 1), Err(GroupError::IllegalGeneration));
        assert_eq!(send(&id, current), Ok(()));
        assert_eq!(send("", -1), Ok(()));
    }
}
