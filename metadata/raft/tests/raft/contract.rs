//! Runs the contract test of `MetadataStore` on a quorum of three controllers.

use std::sync::Arc;
use std::time::Duration;

use crate::support::Cluster;
use async_trait::async_trait;
use metadata::contract::{StoreFixture, check_store_contract};
use metadata::{ControllerId, MetadataStore};

/// The raft quorum under test. It forces a new leader by a leadership transfer, or every third time
/// by restarting the leader.
struct Quorum {
    cluster: Cluster,
    deposed: usize,
}

#[async_trait]
impl StoreFixture for Quorum {
    fn stores(&self) -> Vec<(ControllerId, Arc<dyn MetadataStore>)> {
        let store = |store: &Arc<_>| -> Arc<dyn MetadataStore> { Arc::clone(store) as _ };
        self.cluster.nodes.iter().map(|(id, node)| (*id, store(&node.store))).collect()
    }

    async fn depose(&mut self) {
        let (leader, _) = self.cluster.wait_for_leader().await;
        self.deposed += 1;
        if self.deposed.is_multiple_of(3) {
            self.cluster.stop_without_transfer(leader).await;
            self.cluster.start(leader).await;
        } else {
            let successor = leader % 3 + 1;
            // If the leadership transfer fails, restart the leader to force an election. The
            // transfer can fail if the successor has just restarted.
            if let Err(error) =
                self.cluster.store(leader).transfer_leadership(Some(successor)).await
            {
                println!("{leader} stays: {error}");
                self.cluster.stop_without_transfer(leader).await;
                self.cluster.start(leader).await;
            }
        }
    }

    async fn restart(&mut self) {
        for id in [1, 2, 3] {
            self.cluster.stop_without_transfer(id).await;
        }
        self.cluster.start_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_satisfies_the_store_contract() {
    let cluster = Cluster::started([1, 2, 3], |config| {
        config.snapshot_after_entries = 20;
    })
    .await;
    let mut quorum = Quorum { cluster, deposed: 0 };
    let checked = tokio::time::timeout(Duration::from_secs(300), check_store_contract(&mut quorum));
    checked.await.expect("within the time limit");
}
