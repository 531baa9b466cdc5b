//! The records of streams groups, compared with a log that Kafka 4.4 wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::ReplayedRecord;
use group_state::streams::{
    CurrentTasks, Endpoint, Member, ReconciliationState, StreamsChange, TaskId, TaskReplica,
    TaskRole,
};
use group_state::{Config, Coordinator, CoordinatorShard, EventContext, Record, RecordError};
use kafka::Data;
use kafka::messages::StreamsGroupCurrentMemberAssignmentValue as CurrentValue;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::notation::{cluster, tasks, topology};

pub(super) fn kafka_log() -> Vec<Record> {
    let bytes = |hex: &str| -> Bytes {
        let offsets = (0..hex.len()).step_by(2);
        offsets.map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    let records = include_str!("../fixtures/kafka-4.4.0/records.txt").lines().map(|line| {
        let (key, value) = line.split_once(' ').unwrap();
        Record { key: bytes(key), value: (value != "-").then(|| bytes(value)) }
    });
    records.collect()
}

pub(super) fn kafka_changes(group_id: &str) -> Vec<StreamsChange> {
    let changes = kafka_log().into_iter().map(|it| decode(&it).unwrap().unwrap());
    changes.filter(|(id, _)| &**id == group_id).map(|(_, change)| change).collect()
}

fn decode(record: &Record) -> Result<Option<(Arc<str>, StreamsChange)>, RecordError> {
    StreamsChange::decode(&record.key, record.value.as_ref())
}

/// The tasks, with `epoch` as the assignment epoch of the active ones.
fn since(epoch: i32, text: &str) -> BTreeMap<TaskReplica, i32> {
    let epoch_of = |it: &TaskReplica| if it.role == TaskRole::Active { epoch } else { 0 };
    tasks(text).iter().map(|it| (it.clone(), epoch_of(it))).collect()
}

#[test]
fn every_record_that_kafka_wrote_is_encoded_to_the_same_bytes() {
    let mut kinds = BTreeSet::new();
    for record in kafka_log() {
        let (group_id, change) = decode(&record).unwrap().unwrap();
        assert_eq!(change.encode(&group_id), record, "{change:?}");
        kinds.insert((record.key[1], record.value.is_some()));
    }
    let expected = [17, 19, 20, 21, 22, 23].into_iter().flat_map(|it| [(it, false), (it, true)]);
    assert_eq!(kinds, expected.collect());
}

#[test]
fn the_records_hold_what_the_members_sent_and_received() {
    let mut sent = topology("0 in:two in:pair co:0,1/ log:shop-store out:shop-r; 1 from:shop-r");
    sent.epoch = 7;
    let store = &mut sent.subtopologies[0].changelog_topics[0];
    store.replication_factor = 1;
    store.configs =
        vec![("segment.ms".into(), "60000".into()), ("cleanup.policy".into(), "compact".into())];
    let member = Member {
        instance_id: Some("static".into()),
        rack_id: Some("north".into()),
        client_id: "fixture".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 30_000,
        topology_epoch: 7,
        process_id: "process-a".into(),
        endpoint: Some(Endpoint { host: "a.example".into(), port: 50_000 }),
        client_tags: [("zone".into(), "1".into()), ("cell".into(), "2".into())].into(),
    };
    let current = |id: &str, (epoch, previous_epoch), progress, assigned, revoking| {
        let current = CurrentTasks { epoch, previous_epoch, progress, assigned, revoking };
        StreamsChange::Current(id.into(), Some(current.into()))
    };
    let (kept, none) = ("0_0 1_0 s0_1", BTreeMap::new);
    let changes = kafka_changes("shop");
    for expected in [
        StreamsChange::Topology(Some(sent.into())),
        StreamsChange::Member("a".into(), Some(member)),
        StreamsChange::Target("b".into(), Some(tasks("0_1 1_1 s0_0").into())),
        current("a", (3, 3), ReconciliationState::Unrevoked, since(3, kept), since(3, "0_1 1_1")),
        current("b", (4, 0), ReconciliationState::Unreleased, since(0, "s0_0"), none()),
        current("a", (-2, 3), ReconciliationState::Stable, since(0, kept), none()),
    ] {
        assert!(changes.contains(&expected), "{expected:?}");
    }
    let epochs = changes.iter().filter_map(|change| match change {
        StreamsChange::GroupEpoch(epoch) => epoch.as_ref(),
        _ => None,
    });
    let configs = [("num.standby.replicas".into(), "1".into())];
    assert!(epochs.clone().all(|it| it.assignment_configs == configs));
    let epochs = epochs.map(|it| (it.epoch, it.validated_topology_epoch));
    assert_eq!(Vec::from_iter(epochs), [(2, -1), (3, 7), (4, 7), (5, 7), (6, 7)]);
}

#[test]
fn missing_assignment_epochs_and_unknown_states_get_safe_values() {
    let stored = CurrentTasks { epoch: 9, assigned: since(4, "0_0 s0_1"), ..Default::default() };
    let mut record = StreamsChange::Current("a".into(), Some(stored.into())).encode(&"g".into());
    let mut value = CurrentValue::from_versioned(record.value.unwrap()).unwrap();
    (value.state, value.active_tasks[0].assignment_epochs) = (127, None);
    record.value = Some(value.to_versioned(0).unwrap());
    let Ok(Some((_, StreamsChange::Current(_, Some(loaded))))) = decode(&record) else { panic!() };
    assert_eq!(loaded.assigned, since(9, "0_0 s0_1"));
    assert_eq!(loaded.progress, ReconciliationState::Unrevoked);
}

#[test]
fn the_coordinator_skips_the_records_of_streams_groups() {
    let mut shard = Coordinator::new(Config::kafka_defaults());
    for Record { key, value } in kafka_log() {
        shard.replay(ReplayedRecord::non_transactional(0, &key, value.as_ref())).unwrap();
    }
    let context =
        EventContext { monotonic_ms: 0, wall_ms: 0, leader_epoch: 0, cluster: &cluster() };
    assert!(shard.on_loaded(&context).writes.is_empty());
    assert_eq!(shard.gauges(), Coordinator::new(Config::kafka_defaults()).gauges());
}

#[test]
fn a_truncated_value_is_an_error_and_another_record_type_is_skipped() {
    for Record { key, value } in kafka_log() {
        let value = value.unwrap_or_default();
        for length in 0..value.len() {
            let decoded = StreamsChange::decode(&key, Some(&value.slice(..length)));
            assert!(matches!(decoded, Err(RecordError::Value(_))), "{decoded:?}");
        }
    }
    let classic_group_key = Bytes::from_static(b"\0\x02\0\x01g");
    assert_eq!(StreamsChange::decode(&classic_group_key, None), Ok(None));
}

fn owned_tasks() -> impl Strategy<Value = BTreeMap<TaskReplica, i32>> {
    let replica = ("[0-2]{1,2}", 0..4, select(&TaskRole::ALL[..]))
        .prop_map(|(id, partition, role)| TaskId::new(id, partition).in_role(role));
    btree_map(replica, 0..9, 0..20).prop_map(|mut owned| {
        owned.iter_mut().filter(|it| it.0.role != TaskRole::Active).for_each(|it| *it.1 = 0);
        owned
    })
}

proptest! {
    #[test]
    fn assignments_round_trip(assigned in owned_tasks(), revoking in owned_tasks()) {
        let target = Arc::new(assigned.keys().cloned().collect());
        let current = CurrentTasks { epoch: 9, assigned, revoking, ..CurrentTasks::default() };
        for change in [
            StreamsChange::Target("a".into(), Some(target)),
            StreamsChange::Current("a".into(), Some(current.into())),
        ] {
            prop_assert_eq!(decode(&change.encode(&"g".into())), Ok(Some(("g".into(), change))));
        }
    }

    #[test]
    fn a_corrupt_record_that_decodes_can_be_used_and_written_again(
        record in select(kafka_log()),
        corruptions in vec((any::<Index>(), prop_oneof![0..4_u8, any::<u8>()]), 1..3),
    ) {
        let mut value = record.value.map_or(vec![0], Vec::from);
        for (index, byte) in corruptions {
            *index.get_mut(&mut value) = byte;
        }
        if let Ok(Some((id, change))) = StreamsChange::decode(&record.key, Some(&value.into())) {
            if let StreamsChange::Topology(Some(topology)) = &change {
                prop_assert!(topology.validate().is_ok() || topology.configure(&cluster()).is_err());
            }
            prop_assert_eq!(decode(&change.encode(&id)), Ok(Some((id, change))));
        }
    }
}
