//! Tests a metadata store that conflicts with what servers have seen before, and broker ports that
//! refuse connections while the broker is alive.

use std::time::Duration;

use grpc::auth::Credentials;
use grpc::{DescribeQuorumReply, DescribeQuorumRequest, StoreReport};
use metadata::identity::{ConflictKind, SeenMetadata, frame};
use metadata::{Command, MetadataStore, Position, Record, Topic, Uuid};
use tokio::time::{sleep, timeout};

use crate::support::{
    CLUSTER, TestBroker, TestCluster, TestController, WAIT_TIMEOUT, create_topic_command,
};

async fn cluster_with_topic() -> (TestCluster, TestController, TestBroker) {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    broker.register_and_unfence().await;
    broker.submit(create_topic_command("orders", vec![1])).await.unwrap();
    (ensemble, controller, broker)
}

/// Calls DescribeQuorum as a broker with this id and metadata summary, or as a tool if `from` is
/// `None`.
pub(crate) async fn describe_quorum(
    controller: &TestController,
    from: Option<(i32, &SeenMetadata)>,
) -> DescribeQuorumReply {
    let request = DescribeQuorumRequest {
        cluster_id: CLUSTER.into(),
        seeks_active: from.is_some(),
        include_settings: false,
        report: from.map(|(node_id, it)| StoreReport { node_id, mark: frame::encode(it).into() }),
    };
    let mut client = controller.client(Credentials::none()).await;
    client.describe_quorum(request).await.unwrap().into_inner()
}

async fn wait_for_conflict(controller: &TestController) -> String {
    let reported = async {
        loop {
            let reply = describe_quorum(controller, None).await;
            if let Some(conflict) = reply.store_conflict {
                assert_eq!(reply.active_id, -1);
                return conflict.message;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_TIMEOUT, reported).await.expect("the controller reports a conflict")
}

pub(crate) async fn current_seen_metadata(ensemble: &TestCluster) -> SeenMetadata {
    let (offset, image) = ensemble.store.load().await.unwrap();
    SeenMetadata::of(Position { epoch: ensemble.store.leadership().borrow().epoch, offset }, &image)
}

#[tokio::test]
async fn brokers_with_foreign_disks_stop_a_cluster_only_if_they_outnumber_its_brokers() {
    let (_ensemble, controller, mut broker) = cluster_with_topic().await;
    let foreign = SeenMetadata::from_logs(Vec::new(), [Uuid::from_u128(77)]);
    let reply = describe_quorum(&controller, Some((2, &foreign))).await;
    assert_eq!((reply.active_id, reply.store_conflict.unwrap().halted), (-1, false));
    broker.submit(create_topic_command("later", vec![1])).await.unwrap();
    broker.wait_for_image(|image| image.topics.contains_key("later")).await;
    assert_eq!(describe_quorum(&controller, None).await.store_rejected_by, ["broker 2"]);

    describe_quorum(&controller, Some((3, &foreign))).await;
    assert!(wait_for_conflict(&controller).await.contains("rejected as foreign"));
}

#[tokio::test]
async fn a_broker_with_newer_metadata_halts_this_controller_and_its_successor() {
    let (ensemble, controller, _broker) = cluster_with_topic().await;
    let mut mark = current_seen_metadata(&ensemble).await;
    let offset = mark.position.offset;
    mark.position.offset += 1;
    assert_eq!(describe_quorum(&controller, Some((2, &mark))).await.active_id, -1);
    assert!(wait_for_conflict(&controller).await.contains("reported by broker 2"));

    let standby = ensemble.start_controller(102).await;
    wait_for_conflict(&standby).await;
    drop(controller);
    ensemble.elect(&standby);
    assert!(wait_for_conflict(&standby).await.contains("rejected as outdated"));
    assert_eq!(
        current_seen_metadata(&ensemble).await.position.offset,
        offset,
        "nothing was written"
    );
}

#[tokio::test]
async fn a_controller_that_only_missed_an_election_serves_when_it_is_elected_again() {
    let (ensemble, controller, mut broker) = cluster_with_topic().await;
    let mut mark = current_seen_metadata(&ensemble).await;
    mark.position.epoch.term += 1;
    let reply = describe_quorum(&controller, Some((1, &mark))).await;
    assert_eq!((reply.active_id, reply.store_conflict), (-1, None));
    while broker.apply_next_update().await.is_some() {}
    ensemble.store.elect(102);
    ensemble.elect(&controller);
    broker.submit(Command::Reconcile).await.unwrap();
    assert_eq!(describe_quorum(&controller, Some((1, &mark))).await.active_id, 101);
}

/// Copies the metadata of `ensemble` into a new store in a single commit, with `leader` elected.
async fn copy_of(ensemble: &TestCluster, leader: i32) -> TestCluster {
    let copy = TestCluster { endpoints: ensemble.endpoints.clone(), ..TestCluster::new() };
    let (_, image) = ensemble.store.load().await.unwrap();
    copy.store.commit(copy.store.elect(leader), &image.records()).await.unwrap();
    copy
}

#[tokio::test]
async fn a_leaderless_controller_halts_a_store_restored_from_an_old_backup() {
    let (ensemble, _newest, mut broker) = cluster_with_topic().await;
    let backup = copy_of(&ensemble, 102).await;
    broker.submit(create_topic_command("later", vec![1])).await.unwrap();
    ensemble.store.depose();
    let restored = backup.start_controller(102).await;
    assert!(wait_for_conflict(&restored).await.contains("reported by controller 101"));
}

#[tokio::test]
async fn a_standby_whose_replica_has_diverged_stops_the_active_controller() {
    let (ensemble, active, _broker) = cluster_with_topic().await;
    let replica = copy_of(&ensemble, 101).await;
    let Position { epoch, offset } = current_seen_metadata(&ensemble).await.position;
    let other =
        [Record::Topic(Topic { name: "other".into(), id: Uuid::from_u128(77), partitions: 0 })];
    // Commit until the standby's diverged store has a higher offset than the active controller's.
    // The 4 extra commits allow for the standby's registration, which advances the active
    // controller's offset.
    for _ in 0..offset + 4 {
        replica.store.commit(epoch, &other).await.unwrap();
    }
    let _standby = replica.start_controller(102).await;
    assert!(wait_for_conflict(&active).await.contains("reported by controller 102"));
}

#[tokio::test]
async fn a_diverged_standby_reports_the_conflict_without_an_active_controller() {
    let conflict = ConflictKind::Forked.with_detail("the logs differ");
    let ensemble = TestCluster { divergence: Some(conflict.clone()), ..TestCluster::new() };
    assert_eq!(
        wait_for_conflict(&ensemble.start_controller(102).await).await,
        conflict.to_string()
    );
}

#[tokio::test]
async fn a_diverged_standby_without_a_checkpoint_halts_the_active_controller() {
    let (ensemble, active, _broker) = cluster_with_topic().await;
    let divergence = Some(ConflictKind::Forked.with_detail("the logs differ"));
    let replica = TestCluster { divergence, ..copy_of(&ensemble, 101).await };
    // Make the standby's store diverge: add a topic in a term that the active controller never saw.
    let other =
        Record::Topic(Topic { name: "other".into(), id: Uuid::from_u128(77), partitions: 0 });
    replica.store.commit(replica.store.elect(101), &[other]).await.unwrap();
    let _standby = replica.start_controller(102).await;
    assert!(wait_for_conflict(&active).await.contains("reported by controller 102"));
}

#[tokio::test]
async fn a_port_that_was_never_reachable_does_not_prove_a_broker_dead() {
    let (_ensemble, controller, mut observer) = cluster_with_topic().await;
    let (mut firewalled, mut dying) =
        (controller.new_broker(2).await, controller.new_broker(3).await);
    firewalled.listener = None;
    firewalled.register_and_unfence().await;
    firewalled.close_metadata_stream();
    dying.register_and_unfence().await;
    dying.wait_for_probes(1).await;
    observer.wait_for_image(|image| image.is_active(3)).await;
    drop(dying);
    observer.wait_for_image(|image| !image.is_active(3)).await;
    assert!(observer.image.is_active(2));
}
