//! Tests of the recovery plans for different sets of surviving metadata and logs, and of the leader
//! elections that follow.

use std::sync::Arc;

use grpc::{DescribeModeReply, DescribeQuorumReply, QuorumMember};
use metadata::contract::partition;
use metadata::identity::{self, SeenMetadata, StoreState};
use metadata::log_election::{self, ElectionDecision};
use metadata::log_report::{
    LogEnd, LogReport, LogReports, LogState, OpenLogState, ReplicaLog, Retention,
};
use metadata::recovery::{RecoveryCommand, RestoreTopic};
use metadata::{
    Broker, ClusterImage, Command, Config, ConfigResource, ControllerEpoch, ControllerSettings,
    DeletionCause, DeletionProof, Partition, Position, ProducerIds, Record, ReplicaStates,
    ResourceAcls, Topic, Uuid, decide,
};
use security::{
    AclEntry, Operation, PatternType, Permission, Principal, ResourcePattern, ResourceType,
};

use crate::cluster::QuorumStatus;
use crate::run::next_generation;
use crate::survey::SurvivingMetadata;
use crate::{Error, Plan};
use metadata_copy::{ImageCopy, Origin};

/// A topic's name and id.
type TestTopic = (&'static str, u128);
const ORDERS: TestTopic = ("orders", 1);
const LATER: TestTopic = ("later", 2);

fn broker(id: i32, fenced: bool) -> Record {
    let uuid = Uuid::from_u128(100 + id as u128);
    Record::Broker(Broker {
        id,
        epoch: id.into(),
        incarnation: uuid,
        listeners: Vec::new(),
        rack: None,
        log_dirs: vec![uuid],
        fenced,
        in_controlled_shutdown: false,
    })
}

fn empty_cluster_image() -> ClusterImage {
    ClusterImage::from_records(&[Record::Cluster(metadata::Cluster { id: "id".into() })])
}

/// Builds a metadata image with brokers 1 to 3. Every topic has one partition, with replicas on
/// brokers 1 and 2.
fn image(topics: &[TestTopic]) -> ClusterImage {
    let mut image = empty_cluster_image();
    (1..=3).for_each(|id| image.apply(&broker(id, false)));
    for (name, id) in topics {
        image.apply(&Record::from(partition(name, 0, &[1, 2])));
        image.apply(&Record::Topic(Topic {
            name: (*name).into(),
            id: Uuid::from_u128(*id),
            partitions: 1,
        }));
    }
    image
}

fn image_copy(origin: Origin, node: i32, offset: u64, image: ClusterImage) -> ImageCopy {
    let position = Position { epoch: ControllerEpoch { generation: 1, term: 1 }, offset };
    ImageCopy::new(origin, node, position, Arc::new(image))
}

fn build_log_report(broker: i32, logs: &[(TestTopic, i32, LogState)]) -> Arc<LogReport> {
    let logs = logs.iter().map(|&((name, id), index, state)| {
        ((Uuid::from_u128(id), index), ReplicaLog { topic: name.into(), state })
    });
    Arc::new(LogReport { broker_epoch: broker.into(), logs: logs.collect() })
}

fn broker_copy(
    id: i32,
    offset: u64,
    known: &[TestTopic],
    on_disk: &[(TestTopic, i32)],
) -> ImageCopy {
    let logs: Vec<_> =
        on_disk.iter().map(|&(topic, index)| (topic, index, LogState::Unopened)).collect();
    ImageCopy {
        logs: Some(build_log_report(id, &logs)),
        ..image_copy(Origin::Broker, id, offset, image(known))
    }
}

/// Builds the input to a recovery plan from these metadata copies. A controller that supplies a
/// copy with `Origin::Memory` is marked as the active controller.
fn surviving_metadata(copies: impl IntoIterator<Item = ImageCopy>) -> SurvivingMetadata {
    let mut survey = SurvivingMetadata::default();
    for copy in copies {
        if copy.origin == Origin::Memory {
            let mode =
                DescribeModeReply { answered_by: copy.node, active: true, ..Default::default() };
            survey.quorum.0.insert(copy.node, (DescribeQuorumReply::default(), mode));
        }
        survey.add(copy);
    }
    survey
}

fn plan(copies: impl IntoIterator<Item = ImageCopy>) -> Plan {
    Plan::new(&surviving_metadata(copies), &[101], None).unwrap()
}

#[test]
fn the_newest_copy_of_the_brokers_history_is_chosen() {
    let ours = |origin, node, offset| image_copy(origin, node, offset, image(&[ORDERS]));
    let empty = || image_copy(Origin::Memory, 101, 900, empty_cluster_image());
    let edited = || image_copy(Origin::Store, 101, 9, image(&[]));
    let cases = [
        (vec![ours(Origin::Store, 101, 9), ours(Origin::Export, -1, 8)], "controller-101"),
        (vec![ours(Origin::Store, 101, 7), ours(Origin::Export, -1, 8)], "export"),
        (vec![empty(), ours(Origin::Export, -1, 8)], "export"),
        (vec![empty(), ours(Origin::Broker, 1, 9), ours(Origin::Broker, 2, 8)], "broker-1"),
        (vec![ours(Origin::Memory, 101, 5), ours(Origin::Broker, 1, 9)], "broker-1"),
        (vec![edited(), ours(Origin::Memory, 101, 9), ours(Origin::Broker, 1, 9)], "broker-1"),
        (vec![edited(), ours(Origin::Export, -1, 9)], "export"),
    ];
    for (index, (copies, expected)) in cases.into_iter().enumerate() {
        let plan = plan(copies);
        assert_eq!((plan.source.name().as_str(), plan.replaces_store), (expected, true), "{index}");
    }
    assert!(!plan([ours(Origin::Memory, 101, 9), ours(Origin::Broker, 1, 8)]).replaces_store);
    assert!(matches!(Plan::new(&surviving_metadata([empty()]), &[], None), Err(Error::NoCopy)));
}

#[test]
fn a_recovery_exceeds_the_counters_and_generations_of_unchosen_copies() {
    let mut newer = image(&[ORDERS]);
    newer.apply(&Record::ProducerIds(ProducerIds { next: 7000, broker: 1, broker_epoch: 1 }));
    newer.apply(&Record::from(Partition { leader_epoch: 70, ..partition("orders", 0, &[1, 2]) }));
    let mut newer = image_copy(Origin::Export, -1, 9, newer);
    newer.position.epoch.generation = 5;
    let survey = surviving_metadata([newer, image_copy(Origin::Store, 101, 5, image(&[ORDERS]))]);
    let plan = Plan::new(&survey, &[], Some("controller-101")).unwrap();
    assert_eq!(plan.image.awaiting_log_ends().next().unwrap().1.leader_epoch, 70);
    assert_eq!(plan.image.producer_ids.unwrap().next, 7000);
    assert_eq!(next_generation(&survey, 1), 7);
    assert!(matches!(Plan::new(&survey, &[], Some("broker-9")), Err(Error::UnknownCopy { .. })));
}

#[test]
fn topics_and_partitions_found_only_on_disk_are_restored() {
    let plan = plan([broker_copy(1, 9, &[ORDERS], &[(ORDERS, 0), (ORDERS, 2), (LATER, 0)])]);
    assert_eq!(plan.image.topics["orders"].partitions, 3);
    assert_eq!(plan.image.topics["later"].id, Uuid::from_u128(LATER.1));
    assert_eq!(plan.image.configs[&ConfigResource::Topic("later".into())]["retention.ms"], "-1");
    assert_eq!(plan.waiting.len(), 4);
    assert!(plan.waiting.iter().all(|it| it.brokers == [2, 3]));
}

#[test]
fn internal_topics_are_restored_as_compacted() {
    for name in ["__consumer_offsets", "__transaction_state"] {
        let plan = plan([broker_copy(1, 9, &[ORDERS], &[(ORDERS, 0), ((name, 3), 0)])]);
        let configs = &plan.image.configs[&ConfigResource::Topic(name.into())];
        assert_eq!(configs["cleanup.policy"], "compact");
    }
}

#[test]
fn without_any_copy_the_topics_are_rebuilt_from_the_logs_on_request() {
    let logs = Some(build_log_report(1, &[(ORDERS, 0, LogState::Unopened)]));
    let broker = ImageCopy { logs, ..image_copy(Origin::Broker, 1, 0, ClusterImage::default()) };
    assert!(matches!(
        Plan::new(&surviving_metadata([broker.clone()]), &[], None),
        Err(Error::NoCopy)
    ));
    let plan = Plan::new(
        &surviving_metadata([broker, ImageCopy::empty_for_log_recovery("id")]),
        &[],
        Some("logs"),
    )
    .unwrap();
    assert!(plan.replaces_store && plan.waiting.is_empty());

    let recovered =
        metadata::recovery::recovered_records(&plan.image, 3, std::time::Duration::ZERO);
    let recovered = ClusterImage::from_records(&recovered);
    assert_eq!(*recovered.awaiting_log_ends().next().unwrap().1.replicas, [1]);
    let mark = SeenMetadata::from_logs(Vec::new(), [Uuid::from_u128(ORDERS.1)]);
    let position = Position { epoch: ControllerEpoch { generation: 3, term: 1 }, offset: 1 };
    identity::check_store_has_seen_changes(&mark, StoreState::new(position, &recovered)).unwrap();
}

#[test]
fn a_rebuild_from_the_logs_does_not_lock_out_a_broker_of_the_previous_release() {
    for max_level in [metadata::features::FLOOR, metadata::features::LATEST] {
        let logs = Some(build_log_report(1, &[(ORDERS, 0, LogState::Unopened)]));
        let empty = image_copy(Origin::Broker, 1, 0, ClusterImage::default());
        let copies =
            [ImageCopy { logs, max_level, ..empty }, ImageCopy::empty_for_log_recovery("id")];
        let plan = Plan::new(&surviving_metadata(copies), &[], Some("logs")).unwrap();
        assert_eq!(plan.image.janus_version(), max_level);
    }
}

#[test]
fn a_deleted_topic_is_not_restored() {
    let stale = || broker_copy(2, 5, &[ORDERS, LATER], &[(LATER, 0)]);
    let without_proof = plan([stale(), broker_copy(1, 9, &[ORDERS], &[])]);
    assert_eq!((without_proof.restored_topics.len(), without_proof.omitted_topics.len()), (0, 1));

    let mut deleted = image(&[ORDERS]);
    let topic_id = Uuid::from_u128(LATER.1);
    deleted.apply(&Record::DeletionProof(DeletionProof {
        sequence: 1,
        topic_id,
        cause: DeletionCause::TopicDeleted,
    }));
    let export = image_copy(Origin::Export, -1, 5, image(&[ORDERS, LATER]));
    let plan = plan([stale(), export, image_copy(Origin::Store, 101, 9, deleted)]);
    assert!(plan.restored_topics.is_empty() && plan.omitted_topics.is_empty());
}

#[test]
fn topics_of_an_export_are_restored_or_reported() {
    let export = || image_copy(Origin::Export, -1, 5, image(&[ORDERS, LATER]));
    let with_logs = plan([export(), broker_copy(1, 9, &[ORDERS], &[(LATER, 0)])]);
    assert_eq!(with_logs.restored_topics[0].configuration_from.as_deref(), Some("export"));
    let without = plan([export(), broker_copy(1, 9, &[ORDERS], &[])]);
    assert!(without.omitted_topics[0].reason.contains("--use export"));
    assert!(!with_logs.is_covered_by(&without), "a late copy needs a new confirmation");
}

#[test]
fn a_recreated_topic_takes_its_name_only_if_the_old_one_has_no_logs() {
    let recreated = |id| broker_copy(id, 9, &[ORDERS], &[(("orders", 7), 0)]);
    assert_eq!(plan([recreated(1), recreated(2)]).image.topics["orders"].id, Uuid::from_u128(7));
    assert!(plan([recreated(1)]).omitted_topics[0].reason.contains("--as NAME"));
}

#[test]
fn an_unresponsive_broker_does_not_block_a_verified_assignment() {
    let plan = plan([1, 2].map(|id| broker_copy(id, 9, &[ORDERS], &[(ORDERS, 0)])));
    assert_eq!((plan.silent_brokers, plan.waiting), (vec![3], vec![]));
}

/// Plans a recovery with an intact metadata store, and returns the brokers that a leaderless
/// partition waits for. The partition's only eligible replica is on broker 1, which shut down
/// uncleanly. `logs` lists the partition's log state on each broker, starting with broker 1.
fn blocking_brokers(states: ReplicaStates, logs: &[LogState]) -> Vec<i32> {
    let mut image = image(&[ORDERS]);
    let (elr, states) = (vec![1].into(), states.into());
    image.apply(&Record::from(Partition {
        elr,
        last_known_leader: None,
        states,
        ..partition_awaiting_log_ends()
    }));
    let brokers = (1..).zip(logs).map(|(id, log)| ImageCopy {
        logs: Some(build_log_report(id, &[(ORDERS, 0, *log)])),
        ..image_copy(Origin::Broker, id, 9, image.clone())
    });
    let plan = plan(brokers.chain([image_copy(Origin::Memory, 101, 9, image.clone())]));
    assert!(!plan.replaces_store);
    plan.waiting.into_iter().flat_map(|it| it.brokers).collect()
}

#[test]
fn the_plan_names_an_offline_last_replica_and_a_missing_member_of_the_last_known_elr() {
    let offline = ReplicaStates { offline: vec![1], ..Default::default() };
    assert_eq!(blocking_brokers(offline, &[LogState::Offline, open_log(0, 10)]), [1]);
    let remembered = ReplicaStates { last_known_elr: vec![2], ..Default::default() };
    assert_eq!(blocking_brokers(remembered.clone(), &[open_log(0, 10)]), [2]);
    assert!(blocking_brokers(remembered, &[open_log(0, 10), open_log(0, 10)]).is_empty());
    let any = blocking_brokers(ReplicaStates::default(), &[open_log(0, 10)]);
    assert_eq!(any, [2], "any replica may have synced more");
}

fn partition_awaiting_log_ends() -> Partition {
    Partition { leader_epoch: 50, ..partition("orders", 0, &[1, 2]).without_leader_isr_and_elr() }
}

fn open_log(epoch: impl Into<Option<i32>>, offset: i64) -> LogState {
    LogState::Open(OpenLogState {
        leader_epoch: 50,
        end: LogEnd { epoch: epoch.into(), offset },
        ..Default::default()
    })
}

/// Runs an election in which brokers 1, 2 and so on report the log `states`. The other brokers are
/// fenced.
fn elect(partition: &Partition, states: &[LogState], accept_data_loss: bool) -> ElectionDecision {
    let reports: LogReports =
        (1..).zip(states).map(|(id, it)| (id, build_log_report(id, &[(ORDERS, 0, *it)]))).collect();
    let mut image = image(&[ORDERS]);
    (1..=3).for_each(|id| image.apply(&broker(id, !reports.contains_key(&id))));
    log_election::elect(&image, Uuid::from_u128(ORDERS.1), partition, &reports, accept_data_loss)
}

fn expect_changed_partition(verdict: ElectionDecision) -> Partition {
    let ElectionDecision::Change(after) = verdict else { panic!("{verdict:?}") };
    after
}

#[test]
fn the_most_complete_log_leads() {
    let corrupt = LogState::Open(OpenLogState {
        leader_epoch: 50,
        end: LogEnd { epoch: Some(1), offset: 10 },
        corrupt: true,
        ..Default::default()
    });
    let trimmed = LogState::Open(OpenLogState {
        leader_epoch: 50,
        start_offset: 4,
        end: LogEnd { epoch: Some(1), offset: 10 },
        ..Default::default()
    });
    let cases: [(_, &[i32]); 8] = [
        ([open_log(1, 10), trimmed], &[2, 1]),
        ([open_log(1, 10), open_log(None, 10)], &[2]),
        ([open_log(0, 10), open_log(0, 110)], &[2]),
        ([open_log(0, 110), open_log(1, 20)], &[2]),
        ([open_log(1, 10), open_log(1, 10)], &[1, 2]),
        ([open_log(None, 0), open_log(0, 1)], &[2]),
        ([open_log(0, 10), open_log(None, 110)], &[2]),
        ([corrupt, open_log(1, 10)], &[2]),
    ];
    for (states, isr) in cases {
        let after = expect_changed_partition(elect(&partition_awaiting_log_ends(), &states, false));
        assert_eq!((after.leader, &*after.isr), (Some(isr[0]), isr), "{states:?}");
        assert_eq!((after.leader_epoch, after.recovering), (51, false));
    }
}

#[test]
fn a_later_epoch_does_not_replace_committed_records_with_uncommitted_ones() {
    let at = |epoch, offset| LogEnd { epoch: Some(epoch), offset };
    let log = |end, epoch_start_offset, committed| {
        LogState::Open(OpenLogState {
            leader_epoch: 50,
            end,
            epoch_start_offset,
            committed,
            ..Default::default()
        })
    };
    let leader = |first| {
        expect_changed_partition(elect(
            &partition_awaiting_log_ends(),
            &[first, log(at(1, 120), 10, at(1, 110))],
            false,
        ))
        .leader
    };
    assert_eq!(leader(log(at(2, 200), 10, at(0, 10))), Some(2));
    assert_eq!(leader(log(at(2, 111), 110, at(0, 10))), Some(1), "a clean election");
    assert_eq!(leader(log(at(2, 20), 10, at(2, 20))), Some(1), "an unclean election");
}

#[test]
fn config_changes_in_a_newer_copy_are_reported() {
    let mut late = image(&[ORDERS]);
    let values = [("retention.ms".into(), "-1".into())].into();
    late.apply(&Record::Config(Config {
        resource: ConfigResource::Topic("orders".into()),
        values,
    }));
    let plan =
        plan([image_copy(Origin::Superseded, 2, 5, late), broker_copy(1, 9, &[ORDERS], &[])]);
    assert_eq!(plan.omitted_configs[0].values["retention.ms"], "-1");
}

#[test]
fn access_changes_in_a_newer_copy_are_reported() {
    let pattern = ResourcePattern::new(ResourceType::Topic, PatternType::Literal, "orders");
    let denial = AclEntry {
        principal: Principal::user("alice"),
        host: "*".into(),
        operation: Operation::Write,
        permission: Permission::Deny,
    };
    let mut late = image(&[ORDERS]);
    late.apply(&Record::Acls(ResourceAcls { pattern: pattern.clone(), entries: vec![denial] }));
    let current = || broker_copy(1, 9, &[ORDERS], &[]);
    let omitted =
        plan([image_copy(Origin::Superseded, 2, 5, late.clone()), current()]).omitted_access;
    assert_eq!(omitted.len(), 1);
    assert_eq!(omitted[0].subject, format!("the ACLs of {pattern}"));
    assert_eq!(plan([image_copy(Origin::Broker, 2, 5, late), current()]).omitted_access, []);
}

#[test]
fn a_missing_replica_blocks_the_election_until_the_loss_is_accepted() {
    for states in [&[open_log(0, 10)][..], &[open_log(0, 10), LogState::Offline]] {
        assert_eq!(
            elect(&partition_awaiting_log_ends(), states, false),
            ElectionDecision::Blocked([2][..].into())
        );
        let after = expect_changed_partition(elect(&partition_awaiting_log_ends(), states, true));
        assert_eq!((after.leader, after.recovering), (Some(1), true));
    }
    let mut image = image(&[ORDERS]);
    let values = [("unclean.leader.election.enable".into(), "true".into())].into();
    image.apply(&Record::Config(Config { resource: ConfigResource::BrokerDefault, values }));
    image.apply(&Record::from(partition_awaiting_log_ends()));
    assert_eq!(decide(&ControllerSettings::default(), &image, &Command::Reconcile), Ok(Vec::new()));
}

#[test]
fn only_reports_of_replicas_that_stopped_writing_are_used() {
    let end = LogEnd { epoch: Some(0), offset: 10 };
    let at = |leader_epoch| {
        [open_log(0, 10), LogState::Open(OpenLogState { leader_epoch, end, ..Default::default() })]
    };
    assert_eq!(
        elect(&partition_awaiting_log_ends(), &at(49), true),
        ElectionDecision::Pending([2][..].into())
    );
    let after = expect_changed_partition(elect(&partition_awaiting_log_ends(), &at(90), false));
    assert_eq!((after.leader, after.leader_epoch), (None, 91));
}

#[test]
fn a_stray_log_restores_a_replica_that_was_added_after_the_copy() {
    let doubtful = Partition { last_known_leader: None, ..partition_awaiting_log_ends() };
    let states = [
        open_log(None, 0),
        open_log(0, 10),
        LogState::Stray(LogEnd { epoch: Some(3), offset: 110 }),
    ];
    assert_eq!(elect(&doubtful, &states[..2], false), ElectionDecision::Blocked([3][..].into()));
    let after = expect_changed_partition(elect(&doubtful, &states, false));
    assert_eq!((after.leader, &*after.replicas), (None, &[1, 2, 3][..]));
}

#[test]
fn only_data_loss_shown_in_the_plan_is_accepted() {
    let plan = plan([1, 3].map(|id| broker_copy(id, 9, &[ORDERS], &[])));
    assert!(plan.announced_log_loss(&partition_awaiting_log_ends(), &[2]));
    assert!(!plan.announced_log_loss(&partition_awaiting_log_ends(), &[1, 2]));
    assert!(!plan.announced_log_loss(&partition("later", 0, &[2]), &[2]));
}

#[test]
fn an_older_copy_waits_for_brokers_that_joined_later() {
    let mut newer = image(&[ORDERS]);
    newer.apply(&broker(4, false));
    let survey = surviving_metadata([
        image_copy(Origin::Export, -1, 5, image(&[ORDERS])),
        image_copy(Origin::Store, 101, 9, newer),
    ]);
    assert_eq!(Plan::new(&survey, &[], Some("export")).unwrap().waiting[0].brokers, [1, 2, 3, 4]);
}

#[test]
fn the_longest_reported_retention_applies_before_the_election() {
    let mut image = image(&[ORDERS]);
    image.apply(&Record::from(partition_awaiting_log_ends()));
    let reports = [(1, u64::MAX, 5), (2, 7, 9)].map(|(id, ms, bytes)| {
        let retention = Some(Retention { ms, bytes, compact: false });
        let log = OpenLogState { leader_epoch: 50, retention, ..Default::default() };
        (id, build_log_report(id, &[(ORDERS, 0, LogState::Open(log))]))
    });
    let partitions = [(Uuid::from_u128(ORDERS.1), 0)].into();
    let step =
        RecoveryCommand::Elect { partitions, reports: reports.into(), accept_data_loss: false };
    let records = decide(&ControllerSettings::default(), &image, &Command::Recover(step)).unwrap();
    let [Record::Config(config), Record::Partition(_)] = &records[..] else {
        panic!("{records:?}")
    };
    assert_eq!(Vec::from_iter(config.values.values()), ["delete", "9", "-1"]);
}

#[test]
fn a_restored_topic_is_validated_like_a_new_one() {
    let is_accepted = |name: &str, id, replicas: &[i32]| {
        let (id, replicas) = (Uuid::from_u128(id), vec![replicas.to_vec()]);
        let request =
            RestoreTopic { name: name.into(), id, replicas, configs: [].into(), epoch: 0 };
        decide(
            &ControllerSettings::default(),
            &image(&[("a.b", 1)]),
            &Command::Recover(RecoveryCommand::Restore(request)),
        )
        .is_ok()
    };
    assert!(is_accepted("c", 2, &[1]) && is_accepted("a.b", 1, &[1]));
    for (name, id) in [("a.b", 2), ("a_b", 2), ("c", 0), ("c", 1), ("../c", 2)] {
        assert!(!is_accepted(name, id, &[1]), "{name} {id}");
    }
    assert!(
        !is_accepted("c", 2, &[]) && !is_accepted("c", 2, &[-1]) && !is_accepted("c", 2, &[1, 1])
    );
}

#[tokio::test]
async fn a_metadata_copy_is_received_completely_or_not_at_all() {
    let on_disk: Vec<_> = (0..6000).map(|index| (ORDERS, index)).collect();
    let sent = broker_copy(1, 9, &[ORDERS], &on_disk);
    let messages = sent.to_messages("id");
    let receive = async |part: &[grpc::MetadataCopy]| {
        ImageCopy::receive(&mut futures::stream::iter(part.iter().cloned().map(Ok)), "id", false)
            .await
    };
    let received = receive(&messages).await.unwrap().unwrap();
    assert_eq!(
        (received.position, received.image, received.logs),
        (sent.position, sent.image, sent.logs)
    );
    assert!(receive(&messages[1..]).await.is_err() && receive(&messages[..2]).await.is_err());
}

/// One controller's report of the leader is not enough, because a restarted controller still
/// reports its last known leader, which may be dead.
#[test]
fn a_leader_counts_only_if_a_majority_of_the_voters_follows_it() {
    let followed = |views: &[(i32, i32)]| {
        let responses = views.iter().map(|&(answered_by, active_id)| {
            let member = |id| QuorumMember { id, voter: id <= 103, ..Default::default() };
            let members = (101..=104).map(member).collect();
            let view =
                DescribeQuorumReply { answered_by, active_id, members, ..Default::default() };
            (answered_by, (view, DescribeModeReply::default()))
        });
        QuorumStatus(responses.collect()).majority_leader()
    };
    assert_eq!(followed(&[(101, 103)]), None);
    assert_eq!(followed(&[(101, 103), (104, 103)]), None, "104 is an observer");
    assert_eq!(followed(&[(101, 103), (102, 103)]), Some(103));
    assert_eq!(followed(&[(101, -1), (102, -1)]), None);
}
