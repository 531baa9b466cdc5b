//! Controllers that restart at other addresses, with their disks.

use std::collections::BTreeMap;

use metadata::MetadataStore;
use metadata_raft::ConfiguredAddresses;

use crate::support::{
    Cluster, retention_config_record, retention_config_value, wait_until, wait_until_applied,
};

const IDS: [i32; 3] = [1, 2, 3];

fn endpoints(cluster: &Cluster) -> BTreeMap<i32, String> {
    IDS.map(|id| (id, cluster.endpoint(id))).into()
}

/// Waits until every controller's raft membership has the current addresses, and it has applied the
/// test record named `orders`.
async fn wait_for_convergence(cluster: &Cluster) {
    for store in IDS.map(|id| cluster.store(id)) {
        let stored = || store.describe().members.into_iter().map(|it| (it.id, it.endpoint));
        wait_until(|| stored().eq(endpoints(cluster))).await;
        wait_until_applied(store, |image| retention_config_value(image, "orders").is_some()).await;
    }
}

async fn cluster_with_a_record() -> Cluster {
    let cluster = Cluster::started(IDS, |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    wait_for_convergence(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_that_exchange_their_addresses_form_a_quorum() {
    let mut cluster = cluster_with_a_record().await;
    for id in IDS {
        cluster.stop_without_transfer(id).await;
    }
    cluster.ports = IDS.map(|id| (id, cluster.ports[&(id % 3 + 1)])).into();
    let voters = endpoints(&cluster);
    cluster.configs.values_mut().for_each(|it| it.addresses.voters = voters.clone());
    cluster.start_all().await;
    wait_for_convergence(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_voters_find_each_other_through_the_bootstrap_servers() {
    let mut cluster = cluster_with_a_record().await;
    for id in IDS {
        cluster.stop_without_transfer(id).await;
        cluster.reserve_port(id);
    }
    let endpoints = endpoints(&cluster);
    for (id, config) in &mut cluster.configs {
        config.addresses.own = Some(endpoints[id].clone());
        config.addresses.bootstrap_servers = endpoints.values().cloned().collect();
    }
    cluster.start_all().await;
    wait_for_convergence(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_move_one_at_a_time_although_the_voter_lists_are_outdated() {
    let mut cluster = cluster_with_a_record().await;
    let outdated = endpoints(&cluster);
    for id in IDS {
        cluster.shut_down(id).await;
        let own = Some(cluster.reserve_port(id).endpoint);
        cluster.configs.get_mut(&id).unwrap().addresses =
            ConfiguredAddresses { own, voters: outdated.clone(), ..ConfiguredAddresses::default() };
        cluster.start(id).await;
        wait_for_convergence(&cluster).await;
    }
}
