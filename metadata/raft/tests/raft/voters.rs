//! Changes of the voters while one of them is down.

use metadata::MetadataStore;
use metadata_raft::QuorumError;

use crate::support::{Cluster, retention_config_record, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_dead_voter_of_three_can_be_removed() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let (dead, follower) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    // Stop a voter just before trying to remove the others. Its last acknowledgement is still
    // recent, but must not count as proof that it is running.
    cluster.stop_without_transfer(dead).await;
    let store = cluster.store(leader);
    for id in [follower, leader] {
        let outcome = store.remove_voter(id, cluster.configs[&id].directory_id).await;
        let Err(QuorumError::Invalid(reason)) = &outcome else { panic!("{outcome:?}") };
        assert!(reason.contains("1 of 2 in sync"), "{reason}");
        assert!(reason.ends_with(&format!(": {dead}")), "{reason}");
        store.commit(epoch, &[retention_config_record("orders", id)]).await.unwrap();
        assert_eq!(store.describe().members.len(), 3);
    }
    store.remove_voter(dead, cluster.configs[&dead].directory_id).await.unwrap();
    wait_until(|| store.describe().members.len() == 2).await;
    store.commit(epoch, &[retention_config_record("orders", 4)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_concurrent_voter_removals_succeeds() {
    let mut cluster = Cluster::started([1, 2, 3, 4], |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let others: Vec<i32> = (1..=4).filter(|id| *id != leader).collect();
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    cluster.stop_without_transfer(others[0]).await;
    let store = cluster.store(leader);
    let remove = |id: i32| store.remove_voter(id, cluster.configs[&id].directory_id);
    let (first, second) = tokio::join!(remove(others[1]), remove(others[2]));
    assert_ne!(first.is_ok(), second.is_ok(), "{first:?} {second:?}");
    store.commit(epoch, &[retention_config_record("orders", 2)]).await.unwrap();
    wait_until(|| store.describe().members.len() == 3).await;
}
