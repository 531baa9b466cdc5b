//! Tests controller failover and leadership transfer as brokers see them.

use std::time::Duration;

use crate::support::{CLUSTER, TestCluster, WAIT_TIMEOUT, create_topic_command, submit};
use grpc::DescribeQuorumRequest;
use grpc::auth::Credentials;
use grpc::client::ControllerClient;
use metadata::{Command, ControllerId, MetadataStore};
use tokio::time::timeout;

/// Asks for the active controller, as a broker does when it gets no responses.
async fn active_controller(client: &mut ControllerClient) -> ControllerId {
    let request = DescribeQuorumRequest {
        cluster_id: CLUSTER.into(),
        seeks_active: true,
        ..Default::default()
    };
    client.describe_quorum(request).await.unwrap().into_inner().active_id
}

#[tokio::test]
async fn an_elected_controller_is_not_reported_active_while_loading() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    let mut client = controller.client(Credentials::none()).await;
    let loading = ensemble.store.block_loads().await;
    ensemble.elect(&controller);
    assert_eq!(active_controller(&mut client).await, -1);
    drop(loading);
    while active_controller(&mut client).await != 101 {
        tokio::task::yield_now().await;
    }
    assert!(submit(&mut client, &[Command::Reconcile]).await.unwrap().not_active.is_none());
}

#[tokio::test]
async fn a_new_controller_sends_a_broker_only_what_it_missed() {
    let ensemble = TestCluster::new();
    let (old, new) = (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&old);
    let mut broker = old.new_broker(1).await;
    broker.register_and_unfence().await;
    broker.close_metadata_stream();
    broker.submit(create_topic_command("missed", vec![1])).await.unwrap();

    ensemble.elect(&new);
    broker.client = new.client(Credentials::none()).await;
    broker.submit(Command::Reconcile).await.unwrap();
    broker.open_metadata_stream().await;
    let update = broker.apply_next_update().await.unwrap();
    assert!(!update.full, "it has all but one commit");
    assert!(broker.image.topics.contains_key("missed"));
}

/// An active controller that no broker can reach must hand leadership to another controller, even
/// though it can still reach the quorum.
#[tokio::test]
async fn a_controller_partitioned_from_all_brokers_transfers_leadership() {
    let ensemble = TestCluster {
        session_timeout: Duration::from_millis(400),
        fence_on_process_death: false,
        ..TestCluster::new()
    };
    let (partitioned, reachable) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&partitioned);
    let mut broker = partitioned.new_broker(1).await;
    broker.register_and_unfence().await;

    broker.client = reachable.client(Credentials::none()).await;
    let found = async {
        while active_controller(&mut broker.client).await != 102 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_TIMEOUT, found).await.expect("the other one becomes active");
}

#[tokio::test]
async fn dead_brokers_are_fenced_without_a_controller_failover() {
    let ensemble = TestCluster {
        session_timeout: Duration::from_millis(400),
        fence_on_process_death: false,
        ..TestCluster::new()
    };
    let (active, _other) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&active);
    let mut broker = active.new_broker(1).await;
    broker.register_and_unfence().await;
    // The broker keeps its stream open, but stops sending heartbeats.
    broker.wait_for_image(|image| image.brokers[&1].fenced).await;
    assert_eq!(ensemble.store.leadership().borrow().leader, Some(101));
}
