//! Tests that two `janus lab` clusters on one machine never use the same ports.

use health::ServerId;
use lab::system::{JanusCluster, Signal, SystemUnderTest};
use local_cluster::UpOptions;

#[tokio::test]
async fn a_second_lab_leaves_the_ports_of_killed_servers_alone() {
    let small = || {
        let (brokers, controllers, port) = (Some(1), Some(1), Some(0));
        let options = UpOptions { brokers, controllers, port, ..UpOptions::default() };
        JanusCluster::with_options(options, false).unwrap()
    };
    let (first, second) = (small(), small());
    first.start_empty_cluster().await.unwrap();
    for (server, _) in first.servers_with_pids().unwrap() {
        first.signal(server, Signal::Kill).await.unwrap();
    }
    second.start_empty_cluster().await.unwrap();
    let addresses = [&first, &second].map(|it| it.endpoint(ServerId::broker(1)).unwrap());
    second.tear_down().await.unwrap();
    first.tear_down().await.unwrap();
    assert_ne!(addresses[0], addresses[1]);
}
