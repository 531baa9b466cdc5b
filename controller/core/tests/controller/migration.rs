//! A controller whose store is below the lowest supported `janus.version`.

use metadata::contract::broker;
use metadata::control::{OlderReleaseRunning, Server, UpdateFeatures};
use metadata::features::{FLOOR, INITIAL, LATEST, Level};
use metadata::memory::CommitFailurePoint;
use metadata::{
    Broker, Cluster, Command, FeatureLevels, Lineage, MetadataStore, ModeRecord, Record,
    StoreLocation, TermStart, Topic, Uuid, codec,
};

use crate::identity::{current_seen_metadata, describe_quorum};
use crate::support::{CLUSTER, TestCluster, create_topic_command, submit};

/// A store as an earlier release left it, with broker 1 and a topic.
async fn stored_at(level: Level, more: &[Record]) -> TestCluster {
    let ensemble = TestCluster::new();
    let epoch = ensemble.store.elect(100);
    let mut records = vec![
        Record::Cluster(Cluster { id: CLUSTER.into() }),
        Record::Broker(Broker { fenced: true, ..broker(1, 1) }),
        Record::Topic(Topic { name: "orders".into(), id: Uuid::max(), partitions: 0 }),
    ];
    if level > INITIAL {
        let start = TermStart { epoch, nonce: Uuid::max(), offset: 0, fingerprint: 0 };
        records.push(Record::FeatureLevels(FeatureLevels::at(level)));
        records.push(Record::Lineage(Lineage::with_new_term(None, start)));
    }
    ensemble.store.commit(epoch, &[&records, more].concat()).await.unwrap();
    ensemble
}

fn finalize(validate_only: bool) -> Command {
    let request = UpdateFeatures::upgrade_all_to_highest(LATEST);
    Command::UpdateFeatures(UpdateFeatures { validate_only, ..request })
}

#[tokio::test]
async fn nothing_is_committed_until_the_migration_and_the_cluster_serves_after_it() {
    for level in INITIAL..FLOOR {
        let ensemble = stored_at(level, &[]).await;
        let before = ensemble.store.load().await.unwrap();
        let controller = ensemble.start_controller(101).await;
        let _standby = ensemble.start_controller(102).await;
        ensemble.elect(&controller);
        let mut broker = controller.new_broker(1).await;
        let error = broker.try_register().await.unwrap_err().to_string();
        assert!(error.contains(&format!("janus.version {level}")), "{error}");
        assert!(broker.submit(create_topic_command("new", vec![1])).await.is_err());
        assert_eq!(broker.submit(finalize(true)).await, Ok(Vec::new()));
        let mark = current_seen_metadata(&ensemble).await;
        let told = describe_quorum(&controller, Some((1, &mark))).await.store_conflict.unwrap();
        assert!(told.needs_migration && told.halted, "{told:?}");
        assert_eq!(describe_quorum(&controller, None).await.rejected_brokers, []);
        assert_eq!(ensemble.store.load().await.unwrap(), before);

        broker.try_register().await.unwrap_err();
        broker.submit(finalize(false)).await.unwrap();
        broker.register_and_unfence().await;
        broker.wait_for_image(|it| it.controllers.contains_key(&102)).await;
        assert_eq!(broker.image.janus_version(), LATEST);
        assert!(broker.image.lineage.is_some() && broker.image.topics.contains_key("orders"));
        let reply = describe_quorum(&controller, Some((1, &mark))).await;
        assert_eq!((reply.active_id, reply.store_conflict), (101, None));
    }
}

#[tokio::test]
async fn a_restored_store_of_level_1_is_rejected_instead_of_migrated() {
    let ensemble = stored_at(INITIAL, &[]).await;
    let mut newer = current_seen_metadata(&ensemble).await;
    newer.position.offset += 1;
    let before = ensemble.store.load().await.unwrap();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut tool = controller.new_broker(9).await;
    let error = tool.submit(finalize(false)).await.unwrap_err().to_string();
    assert!(error.contains("start the brokers"), "{error}");

    assert_eq!(describe_quorum(&controller, Some((1, &newer))).await.active_id, -1);
    assert!(submit(&mut tool.client, &[finalize(false)]).await.unwrap().not_active.is_some());
    assert_eq!(ensemble.store.load().await.unwrap(), before);
}

#[tokio::test]
async fn a_mode_switch_is_aborted_and_an_interrupted_migration_is_repeated() {
    let serves = StoreLocation::ZooKeeper { connect: "old:1".into() };
    let next = Some(StoreLocation::Raft { group: Uuid::max(), voters: Vec::new() });
    let mode = ModeRecord { generation: 1, serves, next, left_at_ms: 0 };
    let ensemble = stored_at(3, &[Record::Mode(mode.clone())]).await;
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut tool = controller.new_broker(9).await;
    assert!(tool.submit(finalize(false)).await.unwrap_err().to_string().contains("mode abort"));
    tool.submit(Command::ChangeMode(ModeRecord { next: None, ..mode })).await.unwrap();
    let mark = current_seen_metadata(&ensemble).await;

    ensemble.store.interrupt_next_commit(CommitFailurePoint::BeforeCommit);
    tool.submit(finalize(false)).await.unwrap();
    tool.submit(Command::Reconcile).await.unwrap();
    assert_eq!(ensemble.store.load().await.unwrap().1.janus_version(), LATEST);
    assert_eq!(describe_quorum(&controller, Some((1, &mark))).await.active_id, 101);
}

#[tokio::test]
async fn a_controller_exits_instead_of_stalling_the_cluster_of_an_older_release() {
    let mut ensemble = stored_at(4, &[]).await;
    let before = ensemble.store.load().await.unwrap();
    let upgraded = ensemble.start_controller(101).await;
    ensemble.max_level = 4;
    let _older = ensemble.start_controller(102).await;
    ensemble.elect(&upgraded);
    let error = upgraded.wait_for_exit().await;
    assert_eq!(
        error,
        OlderReleaseRunning { server: Server::Controller(102), level: 4 }.to_string()
    );
    assert_eq!(ensemble.store.load().await.unwrap(), before);
}

#[tokio::test]
async fn the_only_controller_exits_if_an_older_broker_was_never_stopped() {
    let ensemble = stored_at(4, &[]).await;
    let before = ensemble.store.load().await.unwrap();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut older = controller.new_broker(1).await;
    older.try_register().await.unwrap_err();
    older.incarnation = before.1.brokers[&1].incarnation;
    let request = grpc::SubmitRequest {
        cluster_id: CLUSTER.into(),
        commands: vec![
            codec::encode_command(&Command::RegisterBroker(older.registration())).into(),
        ],
        build: Some(grpc::Build { id: "older".into(), max_level: 4 }),
        ..Default::default()
    };
    drop(older.client.submit(request).await);
    let error = controller.wait_for_exit().await;
    assert_eq!(error, OlderReleaseRunning { server: Server::Broker(1), level: 4 }.to_string());
    assert_eq!(ensemble.store.load().await.unwrap(), before);
}
