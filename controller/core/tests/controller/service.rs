//! Controllers over real gRPC on the loopback interface, with a store in memory.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use crate::support::{
    CLUSTER, TestBroker, TestCluster, TestController, create_topic_command, submit,
};
use controller_core::batch::BATCH_COMMANDS_MAX;
use grpc::auth::{Credentials, Role, Secret};
use grpc::change_quorum_request::Change;
use grpc::client::ControllerClient;
use grpc::{
    ChangeQuorumRequest, DescribeQuorumRequest, SubmitRequest, TransferLeadershipRequest,
    WatchRequest,
};
use metadata::memory::CommitFailurePoint;
use metadata::{ClusterImage, Command, ControlError, MetadataStore, Record, codec};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

/// Returns an ensemble, its active controller 101, and the unfenced broker 1.
async fn start_cluster() -> (TestCluster, TestController, TestBroker) {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    broker.register_and_unfence().await;
    (ensemble, controller, broker)
}

#[tokio::test]
async fn a_broker_registers_catches_up_and_serves() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    let epoch = ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    broker.try_register().await.unwrap();

    // The broker is registered, but has not applied any metadata yet.
    let reply = broker.send_heartbeat(false, false).await;
    assert!(reply.fenced && !reply.caught_up && !reply.stale_broker_epoch);
    broker.open_metadata_stream().await;
    let first = broker.apply_next_update().await.unwrap();
    assert!(first.full && first.epoch.unwrap().term == epoch.term);
    let leases = first.leases.unwrap();
    assert_eq!(leases.session_timeout_ms, 3_600_000);
    assert_eq!(leases.heartbeat_interval_ms, 900_000);
    assert_eq!(broker.image.cluster_id.as_deref(), Some(CLUSTER));
    assert!(broker.image.controllers.contains_key(&101));

    let reply = broker.send_heartbeat(true, false).await;
    assert!(reply.fenced && reply.caught_up);
    let reply = broker.send_heartbeat(false, false).await;
    assert!(!reply.fenced && reply.caught_up);
    broker.wait_for_image(|image| !image.brokers[&1].fenced).await;
}

#[tokio::test]
async fn a_submitter_reads_its_own_writes() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    let epoch = ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    broker.register_and_unfence().await;

    let topic = || create_topic_command("orders", vec![1]);
    let reply = submit(&mut broker.client, &[topic(), topic()]).await.unwrap();
    assert_eq!(reply.epoch.unwrap().term, epoch.term);
    let outcomes: Vec<_> =
        reply.outcomes.iter().map(|it| codec::decode_outcome(it).unwrap()).collect();
    assert!(outcomes[0].is_ok());
    assert_eq!(outcomes[1], Err(ControlError::TopicAlreadyExists("orders".into())));
    while broker.at.1 < reply.offset {
        broker.apply_next_update().await.unwrap();
    }
    assert_eq!(broker.image.topics["orders"].partitions, 1);
}

/// The response must fit into gRPC's message limit of 4 MiB even for a very large topic. Otherwise
/// the caller would retry forever.
#[tokio::test]
async fn a_topic_with_many_partitions_gets_a_response_and_is_committed_once() {
    let (_ensemble, _controller, mut broker) = start_cluster().await;
    let name = "long-".repeat(49);
    let Command::CreateTopic(mut large) = create_topic_command(&name, vec![1]) else {
        unreachable!()
    };
    large.assignments = vec![vec![1]; 20_000];
    let create = [Command::CreateTopic(large)];
    let first = submit(&mut broker.client, &create).await.unwrap();
    let outcome = codec::decode_outcome(&first.outcomes[0]).unwrap().unwrap();
    assert!(outcome.iter().any(|it| matches!(it, Record::Topic(it) if it.partitions == 20_000)));
    let again = submit(&mut broker.client, &create).await.unwrap();
    assert_eq!(again.offset, first.offset, "nothing has changed");
}

#[tokio::test]
async fn another_clusters_requests_are_rejected() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut client = controller.client(Credentials::none()).await;
    let other = "AAAAAAAAAAAAAAAAAAAAAA".to_owned();
    let request = SubmitRequest { cluster_id: other.clone(), ..Default::default() };
    let status = client.submit(request).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains(CLUSTER) && status.message().contains(&other));
    let request = WatchRequest { cluster_id: other.clone(), ..Default::default() };
    assert_eq!(client.watch(request).await.unwrap_err().code(), Code::FailedPrecondition);

    let garbage = |format: u8| SubmitRequest {
        cluster_id: CLUSTER.into(),
        commands: vec![vec![format, 0xff, 0xff].into()],
        ..Default::default()
    };
    assert_eq!(client.submit(garbage(1)).await.unwrap_err().code(), Code::InvalidArgument);
    // A command in an unknown, newer format gets its own error, without failing the whole request.
    let outcomes = client.submit(garbage(0xff)).await.unwrap().into_inner().outcomes;
    let outcome = codec::decode_outcome(&outcomes[0]).unwrap();
    assert!(matches!(outcome, Err(ControlError::UnsupportedVersion(_))), "{outcome:?}");
    // A tool may omit the cluster id in order to discover it.
    let reply = client.describe_quorum(DescribeQuorumRequest::default()).await.unwrap();
    assert_eq!(reply.into_inner().cluster_id, CLUSTER);
}

#[tokio::test]
async fn a_standby_names_the_active_controller() {
    let ensemble = TestCluster::new();
    let (active, standby) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    let mut broker = standby.new_broker(1).await;
    let reply = submit(&mut broker.client, &[Command::Reconcile]).await.unwrap();
    assert_eq!(reply.not_active.unwrap().active_id, -1);

    ensemble.elect(&active);
    let reply = submit(&mut broker.client, &[Command::Reconcile]).await.unwrap();
    let not_active = reply.not_active.unwrap();
    assert_eq!((not_active.active_id, not_active.active_endpoint), (101, active.endpoint.clone()));
    assert_eq!(broker.send_heartbeat(false, false).await.not_active.unwrap().active_id, 101);
    broker.open_metadata_stream().await;
    assert!(broker.apply_next_update().await.is_none());

    let reply = broker.client.describe_quorum(DescribeQuorumRequest::default()).await.unwrap();
    let reply = reply.into_inner();
    assert_eq!((reply.active_id, reply.answered_by, reply.members.len()), (101, 102, 2));

    // Check that the standby (102) registers with the active controller, by watching the metadata
    // from another broker.
    let mut watcher = active.new_broker(2).await;
    watcher.try_register().await.unwrap();
    watcher.open_metadata_stream().await;
    watcher.wait_for_image(|image| image.controllers.contains_key(&102)).await;
}

#[tokio::test]
async fn leadership_moves_when_it_is_asked_to() {
    let ensemble = TestCluster::new();
    let (first, second) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&first);
    let mut broker = first.new_broker(1).await;
    broker.register_and_unfence().await;
    let request = TransferLeadershipRequest { cluster_id: CLUSTER.into(), to_id: second.id };
    let reply = broker.client.transfer_leadership(request.clone()).await.unwrap();
    assert_eq!(reply.into_inner().not_active, None);
    // The stream ends, and the broker moves to the new controller without being fenced.
    while broker.apply_next_update().await.is_some() {}
    let reply = broker.client.transfer_leadership(request).await.unwrap().into_inner();
    assert_eq!(reply.not_active.unwrap().active_id, 102);

    broker.client = second.client(Credentials::none()).await;
    assert!(broker.submit(create_topic_command("orders", vec![1])).await.is_ok());
    broker.open_metadata_stream().await;
    broker.wait_for_image(|image| image.topics.contains_key("orders")).await;
    assert!(!broker.send_heartbeat(false, false).await.fenced);
}

#[tokio::test]
async fn voter_changes_require_the_active_controller_and_a_store_with_voters() {
    let ensemble = TestCluster::new();
    let (first, second) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&first);
    let mut broker = second.new_broker(1).await;
    let change = Some(Change::AddAt("localhost:1".into()));
    let request = ChangeQuorumRequest { cluster_id: CLUSTER.into(), id: 103, change };
    let reply = broker.client.change_quorum(request.clone()).await.unwrap().into_inner();
    assert_eq!(reply.not_active.unwrap().active_id, 101);

    broker.client = first.client(Credentials::none()).await;
    let rejected = broker.client.change_quorum(request.clone()).await.unwrap_err();
    assert_eq!(rejected.code(), Code::FailedPrecondition, "{rejected}");
    let change = Some(Change::RemoveDirectoryId("no directory".into()));
    let garbled = ChangeQuorumRequest { change, ..request };
    let rejected = broker.client.change_quorum(garbled).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected}");
}

#[tokio::test]
async fn a_deposed_controller_drops_in_flight_requests() {
    let ensemble = TestCluster::new();
    let (old, new) = (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&old);
    let mut broker = old.new_broker(1).await;
    broker.register_and_unfence().await;

    let held = ensemble.store.block_commits().await;
    let mut client = broker.client.clone();
    let waiting = tokio::spawn(async move {
        submit(&mut client, &[create_topic_command("orders", vec![1])]).await.unwrap()
    });
    ensemble.store.waiting.subscribe().wait_for(|waiting| *waiting == 1).await.unwrap();
    ensemble.elect(&new);
    let reply = waiting.await.unwrap();
    assert_eq!(reply.not_active.unwrap().active_id, 102);
    drop(held);

    broker.client = new.client(Credentials::none()).await;
    assert!(broker.submit(create_topic_command("orders", vec![1])).await.is_ok());
}

#[tokio::test]
async fn the_controller_reloads_after_a_commit_with_an_unknown_outcome() {
    let (ensemble, _controller, mut broker) = start_cluster().await;
    for (topic, interruption) in
        [("lost", CommitFailurePoint::BeforeCommit), ("kept", CommitFailurePoint::AfterCommit)]
    {
        ensemble.store.interrupt_next_commit(interruption);
        let create = create_topic_command(topic, vec![1]);
        let reply = submit(&mut broker.client, slice::from_ref(&create)).await.unwrap();
        assert!(reply.not_active.is_some());
        while broker.apply_next_update().await.is_some() {}
        // The controller reloads and serves again in the same epoch, and the retry succeeds.
        assert!(broker.submit(create).await.is_ok());
        broker.open_metadata_stream().await;
        broker.wait_for_image(|image| image.topics.contains_key(topic)).await;
    }
    assert!(!broker.send_heartbeat(false, false).await.fenced);
}

#[tokio::test]
async fn a_full_queue_rejects_requests() {
    let (ensemble, controller, mut broker) = start_cluster().await;

    // Pause tokio's clock, because on a slow machine this test's many calls would delay HTTP/2
    // pings past their timeout. The blocking task keeps the paused clock from auto-advancing.
    let (_until_the_end, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    tokio::time::pause();

    let held = ensemble.store.block_commits().await;
    // Send 800 requests, more than the controller can hold (1 in flight and 512 queued). Use 4
    // connections, because each allows only 256 concurrent calls.
    let mut calls = tokio::task::JoinSet::new();
    for connection in 0..4 {
        let client = controller.client(Credentials::none()).await;
        for index in 0..200 {
            let mut client = client.clone();
            let topic = create_topic_command(&format!("orders-{connection}-{index}"), vec![1]);
            calls.spawn(async move { submit(&mut client, &[topic]).await });
        }
    }
    // The queue is full, so further requests are rejected, but heartbeats still succeed.
    let rejected = calls.join_next().await.unwrap().unwrap().unwrap_err();
    assert_eq!(rejected.code(), Code::ResourceExhausted);
    assert!(!broker.send_heartbeat(false, false).await.fenced);
    drop(held);
    let mut done = 0;
    while let Some(outcome) = calls.join_next().await {
        match outcome.unwrap() {
            Ok(reply) => {
                assert!(codec::decode_outcome(&reply.outcomes[0]).unwrap().is_ok());
                done += 1;
            }
            Err(status) => assert_eq!(status.code(), Code::ResourceExhausted),
        }
    }
    assert!(done >= 512, "{done} of 800");
    assert!(broker.submit(create_topic_command("last", vec![1])).await.is_ok());
}

/// The controller must close idle connections, because they count against the connection limit and
/// could lock out cluster members.
#[tokio::test(start_paused = true)]
async fn a_connection_without_calls_is_closed() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    let mut silent = TcpStream::connect(&controller.endpoint).await.unwrap();
    let closed = timeout(crate::support::WAIT_TIMEOUT, silent.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "it is still open after {:?}", crate::support::WAIT_TIMEOUT);
}

#[tokio::test]
async fn a_heartbeat_does_not_wait_behind_commands() {
    let (ensemble, controller, broker) = start_cluster().await;

    let mut late = controller.new_broker(2).await;
    late.try_register().await.unwrap();
    late.open_metadata_stream().await;
    late.wait_for_image(|image| image.brokers.contains_key(&2)).await;

    let held = ensemble.store.block_commits().await;
    let mut client = broker.client.clone();
    let first = [create_topic_command("first", vec![1])];
    let first = tokio::spawn(async move { submit(&mut client, &first).await.unwrap() });
    ensemble.store.waiting.subscribe().wait_for(|waiting| *waiting == 1).await.unwrap();
    // Queue exactly one full batch of commands. If the heartbeat is given priority, it pushes the
    // last command into the next batch.
    let topics: Vec<_> = (0..BATCH_COMMANDS_MAX)
        .map(|index| create_topic_command(&format!("topic-{index}"), vec![1]))
        .collect();
    // Use DescribeQuorum as a barrier. Calls on one connection start in order, so its response
    // shows that the earlier calls have reached the controller.
    let ask = |mut client: ControllerClient| async move {
        client.describe_quorum(DescribeQuorumRequest::default()).await.unwrap();
    };
    let (mut client, asking) =
        (broker.client.clone(), [&broker, &late].map(|it| it.client.clone()));
    let (commands, unfenced) = tokio::join!(submit(&mut client, &topics), async {
        let [behind_commands, behind_heartbeat] = asking;
        ask(behind_commands).await;
        let (unfenced, ()) = tokio::join!(late.send_heartbeat(false, false), async move {
            ask(behind_heartbeat).await;
            drop(held);
        });
        unfenced
    });
    assert!(!unfenced.fenced);
    assert_eq!(commands.unwrap().outcomes.len(), BATCH_COMMANDS_MAX);
    assert_eq!(first.await.unwrap().outcomes.len(), 1);
    let images = ensemble.store.recent_images();
    let last = format!("topic-{}", BATCH_COMMANDS_MAX - 1);
    let before = |image: &ClusterImage| {
        let unfenced = image.brokers.get(&2).is_some_and(|broker| !broker.fenced);
        unfenced && !image.topics.contains_key(&*last)
    };
    assert!(images.iter().any(|(_, image)| before(image)), "it was decided last");
}

#[tokio::test]
async fn a_silent_broker_is_fenced_when_its_session_ends() {
    let ensemble = TestCluster {
        session_timeout: Duration::from_millis(300),
        fence_on_process_death: false,
        ..TestCluster::new()
    };
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    broker.try_register().await.unwrap();
    broker.open_metadata_stream().await;
    broker.apply_next_update().await.unwrap();
    broker.send_heartbeat(false, false).await;
    broker.wait_for_image(|image| !image.brokers[&1].fenced).await;
    // The broker keeps its stream open, but stops sending heartbeats.
    broker.wait_for_image(|image| image.brokers[&1].fenced).await;
    // Resume heartbeats from the same broker process, which must get the broker unfenced.
    broker.send_heartbeat(false, false).await;
    broker.wait_for_image(|image| !image.brokers[&1].fenced).await;
}

#[tokio::test]
async fn a_broker_whose_process_died_is_fenced_at_once() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let (mut dying, mut observer) =
        (controller.new_broker(1).await, controller.new_broker(2).await);
    dying.register_and_unfence().await;
    observer.register_and_unfence().await;
    drop(dying);
    observer.wait_for_image(|image| image.brokers[&1].fenced).await;
    assert!(!observer.image.brokers[&2].fenced);
}

#[tokio::test]
async fn a_broker_that_only_lost_its_connection_is_not_fenced() {
    let (_ensemble, _controller, mut broker) = start_cluster().await;
    broker.wait_for_probes(1).await;
    broker.close_metadata_stream();
    // Accept the connection of the controller's liveness probe, and wait until the controller
    // closes it.
    let (mut probe, _) = broker.listener.as_ref().unwrap().accept().await.unwrap();
    assert_eq!(probe.read(&mut [0]).await.unwrap(), 0);
    assert!(!broker.send_heartbeat(false, false).await.fenced);
    assert!(!broker.send_heartbeat(false, false).await.fenced);
}

#[tokio::test]
async fn a_probe_that_is_cancelled_does_not_hide_the_result_of_another() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let (mut dying, mut returning) =
        (controller.new_broker(1).await, controller.new_broker(2).await);
    for broker in [&mut dying, &mut returning] {
        broker.register_and_unfence().await;
        broker.wait_for_probes(1).await;
    }
    for broker in [&mut dying, &mut returning] {
        broker.close_metadata_stream();
        // Wait until the controller has started probing the disconnected broker's port.
        broker.wait_for_probes(1).await;
    }
    // Reconnect one broker, which cancels the controller's liveness probe of it. Then kill the
    // other broker. Its probe result must be handled even though no further event wakes the
    // controller.
    returning.open_metadata_stream().await;
    drop(dying);
    returning.wait_for_image(|image| image.brokers[&1].fenced).await;
}

#[tokio::test]
async fn a_new_controller_probes_brokers_that_do_not_connect() {
    let ensemble = TestCluster::new();
    let (old, new) = (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&old);
    let (mut dying, mut observer) = (old.new_broker(1).await, old.new_broker(2).await);
    dying.register_and_unfence().await;
    observer.register_and_unfence().await;
    dying.wait_for_probes(2).await;
    ensemble.elect(&new);
    drop(old);
    drop(dying);
    observer.client = new.client(Credentials::none()).await;
    assert!(observer.submit(Command::Reconcile).await.is_ok());
    observer.open_metadata_stream().await;
    observer.wait_for_image(|image| image.brokers[&1].fenced).await;
    assert!(!observer.image.brokers[&2].fenced);
}

#[tokio::test]
async fn a_restarted_broker_replaces_its_dead_incarnation() {
    let (_ensemble, controller, mut broker) = start_cluster().await;
    let old_epoch = broker.epoch;

    // A second process with the same id cannot replace a connected broker.
    let mut impostor = controller.new_broker(1).await;
    assert_eq!(impostor.try_register().await, Err(ControlError::DuplicateBrokerRegistration(1)));

    // Simulate a fast restart: the new broker process takes over the port before the controller
    // notices that the old process has exited.
    let mut restarted = controller.new_broker(1).await;
    restarted.port = broker.port;
    restarted.listener = broker.listener.take();
    broker.close_metadata_stream();
    let registered = async {
        while restarted.try_register().await.is_err() {
            // Retry until the controller sees that the stream has closed.
            tokio::task::yield_now().await;
        }
    };
    timeout(crate::support::WAIT_TIMEOUT, registered).await.unwrap();
    assert!(restarted.epoch > old_epoch);
    restarted.register_and_unfence().await;
    assert!(broker.send_heartbeat(false, false).await.stale_broker_epoch);
}

#[tokio::test]
async fn controlled_shutdown_moves_partition_leadership_first() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let (mut leaving, mut staying) =
        (controller.new_broker(1).await, controller.new_broker(2).await);
    leaving.register_and_unfence().await;
    staying.register_and_unfence().await;
    leaving.submit(create_topic_command("orders", vec![1, 2])).await.unwrap();
    let partition =
        |image: &ClusterImage| image.partition(&Arc::from("orders"), 0).map(|it| it.leader);
    staying.wait_for_image(|image| partition(image) == Some(Some(1))).await;

    let reply = leaving.send_heartbeat(false, true).await;
    assert!(!reply.may_shutdown && !reply.fenced);
    staying.wait_for_image(|image| partition(image) == Some(Some(2))).await;
    assert!(staying.image.brokers[&1].in_controlled_shutdown);
    // The controlled shutdown is not permitted until the other broker reports that it has applied
    // the leadership change.
    assert!(!leaving.send_heartbeat(false, true).await.may_shutdown);
    staying.send_heartbeat(false, false).await;
    let reply = leaving.send_heartbeat(false, true).await;
    assert!(reply.may_shutdown && reply.fenced);
    // A retried heartbeat also permits the shutdown, in case the first response was lost.
    assert!(leaving.send_heartbeat(false, true).await.may_shutdown);
    staying.wait_for_image(|image| image.brokers[&1].fenced).await;
}

#[tokio::test]
async fn a_cluster_secret_rejects_unauthenticated_callers() {
    let secret = Secret::new(b"0123456789abcdef").unwrap();
    let ensemble = TestCluster { secret: Some(secret.clone()), ..TestCluster::new() };
    let (active, _standby) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&active);
    let mut unauthenticated = active.client(Credentials::none()).await;
    let status = submit(&mut unauthenticated, &[Command::Reconcile]).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);

    let client = active.client(TestBroker::credentials(&secret, 1)).await;
    let mut broker = TestBroker::new(client.clone(), 1).await;
    broker.register_and_unfence().await;
    // Controllers also authenticate with the cluster secret, so the standby can register.
    broker.wait_for_image(|image| image.controllers.contains_key(&102)).await;
    let mut other = TestBroker::new(client, 2).await;
    other.epoch = 1;
    let request = WatchRequest {
        cluster_id: CLUSTER.into(),
        broker_id: 2,
        broker_epoch: 1,
        ..Default::default()
    };
    assert_eq!(other.client.watch(request).await.unwrap_err().code(), Code::PermissionDenied);
    let tool = Credentials::new(Some(&secret), CLUSTER, Role::Tool, -1);
    let mut tool = active.client(tool).await;
    assert!(submit(&mut tool, &[Command::Reconcile]).await.unwrap().not_active.is_none());
}

#[tokio::test]
async fn a_stale_broker_is_told_to_register_again() {
    let ensemble = TestCluster::new();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut broker = controller.new_broker(1).await;
    assert!(broker.submit(Command::Reconcile).await.is_ok());
    assert!(broker.send_heartbeat(false, false).await.stale_broker_epoch);
    broker.register_and_unfence().await;
    broker.epoch -= 1;
    assert!(broker.send_heartbeat(false, false).await.stale_broker_epoch);
}

#[tokio::test]
async fn an_incarnation_keeps_its_epoch_across_controllers() {
    let ensemble = TestCluster::new();
    let (old, new) = (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&old);
    let mut broker = old.new_broker(1).await;
    broker.register_and_unfence().await;
    let epoch = broker.epoch;
    ensemble.elect(&new);
    broker.client = new.client(Credentials::none()).await;
    broker.try_register().await.unwrap();
    assert_eq!(broker.epoch, epoch);
    assert!(!broker.send_heartbeat(false, false).await.fenced);
}
