//! Three controllers over real gRPC and real disks: elect, commit, fail over, restart.

use std::time::Instant;

use crate::support::{
    Cluster, retention_config_record, retention_config_value, wait_until_applied,
};
use metadata::{CommitError, ControllerEpoch, MetadataStore};

#[tokio::test(flavor = "multi_thread")]
async fn three_controllers_started_together_elect_and_commit() {
    let mut cluster = Cluster::new([1, 2, 3], |_| {});
    let start = Instant::now();
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    println!("leader {leader} of {epoch} after {:?}", start.elapsed());
    let store = cluster.store(leader);
    let mut latencies = Vec::new();
    for round in 0..100 {
        let start = Instant::now();
        store.commit(epoch, &[retention_config_record("orders", round)]).await.unwrap();
        latencies.push(start.elapsed());
    }
    latencies.sort();
    println!("commit: median {:?}, worst {:?}", latencies[50], latencies[99]);
    let (offset, image) = store.load().await.unwrap();
    assert_eq!(retention_config_value(&image, "orders").as_deref(), Some("99"));
    assert!(offset >= 100);
    for id in [1, 2, 3] {
        wait_until_applied(cluster.store(id), |image| {
            retention_config_value(image, "orders").as_deref() == Some("99")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_leader_is_replaced_and_its_epoch_is_fenced() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (first, old) = cluster.wait_for_leader().await;
    cluster.store(first).commit(old, &[retention_config_record("orders", 1)]).await.unwrap();
    let start = Instant::now();
    cluster.kill(first);
    let (second, new) = cluster.wait_for_leader_after(old).await;
    println!("leader {second} of {new} {:?} after the death of {first}", start.elapsed());
    assert_ne!(first, second);
    let store = cluster.store(second);
    let (_, image) = store.load().await.unwrap();
    println!("loaded {:?} after", start.elapsed());
    assert_eq!(retention_config_value(&image, "orders").as_deref(), Some("1"));
    let fenced = store.commit(old, &[retention_config_record("orders", 2)]).await;
    assert_eq!(fenced, Err(CommitError::Fenced { ours: old, current: new }));
    let other_generation = ControllerEpoch { generation: 2, ..new };
    assert!(matches!(
        store.commit(other_generation, &[retention_config_record("orders", 2)]).await,
        Err(CommitError::Fenced { .. })
    ));
    store.commit(new, &[retention_config_record("orders", 3)]).await.unwrap();

    cluster.start(first).await;
    wait_until_applied(cluster.store(first), |image| {
        retention_config_value(image, "orders").as_deref() == Some("3")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_leader_is_replaced_by_the_election_timer() {
    let mut cluster = Cluster::started([1, 2, 3], |config| config.fast_failover = false).await;
    let (first, old) = cluster.wait_for_leader().await;
    let start = Instant::now();
    cluster.kill(first);
    let (second, new) = cluster.wait_for_leader_after(old).await;
    println!("leader {second} of {new} {:?} after the death of {first}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_survive_killing_all_controllers() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    for round in 0..20 {
        let name = format!("topic-{round}");
        cluster
            .store(leader)
            .commit(epoch, &[retention_config_record(&name, round)])
            .await
            .unwrap();
    }
    [1, 2, 3].into_iter().for_each(|id| cluster.kill(id));
    cluster.start_all().await;
    let (leader, new) = cluster.wait_for_leader_after(epoch).await;
    let (_, image) = cluster.store(leader).load().await.unwrap();
    for round in 0..20 {
        assert_eq!(
            retention_config_value(&image, &format!("topic-{round}")),
            Some(round.to_string())
        );
    }
    cluster.store(leader).commit(new, &[retention_config_record("orders", 1)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_controller_is_a_quorum() {
    let mut cluster = Cluster::started([7], |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    assert_eq!(leader, 7);
    cluster.store(7).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    cluster.shut_down(7).await;
    cluster.start(7).await;
    let (_, new) = cluster.wait_for_leader_after(epoch).await;
    assert!(new > epoch);
    let (_, image) = cluster.store(7).load().await.unwrap();
    assert_eq!(retention_config_value(&image, "orders").as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_restarts_is_not_waited_for() {
    let mut cluster =
        Cluster::started([1, 2, 3], |config| config.election_timeout_ms = 600_000).await;
    let (first, old) = cluster.wait_for_leader().await;
    let start = Instant::now();
    cluster.kill(first);
    cluster.start(first).await;
    let (second, new) = cluster.wait_for_leader_after(old).await;
    println!("leader {second} of {new} {:?} after the restart of {first}", start.elapsed());
}
