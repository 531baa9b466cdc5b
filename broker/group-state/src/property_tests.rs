//! Property tests of the group coordinator under random requests, failures and restarts.
//!
//! These invariants are checked after every event:
//! - Every request gets one reply, and no reply reports data that is not in the log.
//! - The JoinGroup responses of one rebalance have the same generation.
//! - Every waiting request has a timer.
//! - No offset of a deleted topic is visible in a recreated topic.
//! - If no write is lost, replaying the log rebuilds the state of the coordinator that wrote it.

mod world;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use crate::WriteError;
use world::CoordinatorSimulation;

/// A random test event. Its numeric fields select a group, a partition or an existing member of the
/// test environment (`CoordinatorSimulation`).
#[derive(Clone, Debug)]
enum Event {
    JoinNew {
        group: u8,
        client: u8,
        is_static: bool,
        version: i16,
        protocols: u8,
    },
    RebalanceAll {
        group: u8,
    },
    Member {
        choice: usize,
        act: MemberAction,
    },
    CommitSimple {
        group: u8,
        partition: i32,
        retention_ms: Option<i64>,
    },
    Fetch {
        group: u8,
        partition: Option<i32>,
        require_stable: bool,
    },
    DeleteOffsets {
        group: u8,
        partition: i32,
    },
    DeleteGroups {
        group: u8,
    },
    /// Deletes the topic and recreates it with a new id. If `is_notified` is false, the coordinator
    /// detects the change only when it is next loaded.
    TopicReplaced {
        is_notified: bool,
    },
    Advance {
        by_ms: i64,
    },
    /// An administrator sets the wall clock.
    SetClock {
        by_ms: i64,
    },
    Written {
        error: Option<WriteError>,
    },
    Reload {
        appended: usize,
    },
}

/// The kind of request that an existing group member sends.
#[derive(Clone, Debug)]
enum MemberAction {
    Rejoin { protocols: u8 },
    Sync,
    Heartbeat,
    Leave,
    Commit { partition: i32 },
}

fn action_strategy() -> impl Strategy<Value = MemberAction> {
    prop_oneof![
        6 => (1..8_u8).prop_map(|protocols| MemberAction::Rejoin { protocols }),
        6 => Just(MemberAction::Sync),
        2 => Just(MemberAction::Heartbeat),
        1 => Just(MemberAction::Leave),
        3 => (0..2_i32).prop_map(|partition| MemberAction::Commit { partition }),
    ]
}

fn event_strategy() -> impl Strategy<Value = Event> {
    let (group, partition) = (0..2_u8, 0..2_i32);
    let versions = select(vec![3, 5, 9]);
    let steps_ms = select(vec![1, 100, 1_000, 3_000, 7_000, 61_000, 700_000]);
    let errors = select(vec![WriteError::NotEnoughReplicas, WriteError::TooLarge]);
    prop_oneof![
        12 => (group.clone(), 0..3_u8, any::<bool>(), versions, 1..8_u8).prop_map(
            |(group, client, is_static, version, protocols)| Event::JoinNew {
                group, client, is_static, version, protocols
            }
        ),
        8 => group.clone().prop_map(|group| Event::RebalanceAll { group }),
        40 => (0..100_usize, action_strategy()).prop_map(|(choice, act)| Event::Member { choice, act }),
        6 => (group.clone(), partition.clone(), option::of(0..900_000_i64)).prop_map(
            |(group, partition, retention_ms)| Event::CommitSimple {
                group, partition, retention_ms
            }
        ),
        6 => (group.clone(), option::of(partition.clone()), any::<bool>()).prop_map(
            |(group, partition, require_stable)| Event::Fetch { group, partition, require_stable }
        ),
        2 => (group.clone(), partition)
            .prop_map(|(group, partition)| Event::DeleteOffsets { group, partition }),
        2 => group.prop_map(|group| Event::DeleteGroups { group }),
        2 => any::<bool>().prop_map(|is_notified| Event::TopicReplaced { is_notified }),
        12 => steps_ms.prop_map(|by_ms| Event::Advance { by_ms }),
        1 => (-900_000_i64..900_000).prop_map(|by_ms| Event::SetClock { by_ms }),
        30 => option::weighted(0.1, errors).prop_map(|error| Event::Written { error }),
        1 => (0..3_usize).prop_map(|appended| Event::Reload { appended }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn every_request_gets_one_reply_after_its_write(events in vec(event_strategy(), 1..150)) {
        let mut world = CoordinatorSimulation::new();
        for event in events {
            world.step(event);
        }
        world.reload(0);
    }

    #[test]
    fn replaying_the_log_reproduces_the_shard(events in vec(event_strategy(), 1..150)) {
        let mut world = CoordinatorSimulation::new();
        for event in events {
            if matches!(
                event,
                Event::Written { .. }
                    | Event::Reload { .. }
                    | Event::TopicReplaced { is_notified: false }
            ) {
                continue;
            }
            world.step(event);
            world.complete_all_writes();
            world.check_replay();
        }
    }
}
