//! Broker leases: a broker is alive while it holds its znode, and notices when it loses it.

use std::collections::{BTreeMap, BTreeSet};

use metadata::{BrokerId, ControllerEpoch, Listener};
use metadata_zookeeper::{BrokerLease, BrokerLeaseConfig, OpenError};
use tokio::sync::watch;
use zookeeper_client::Client;

use crate::controllers::{Controller, config, eventually, unique_connect_string};
use crate::server::{Proxy, Server};

fn lease_config(connect: &str, broker_id: BrokerId) -> BrokerLeaseConfig {
    let listener = Listener {
        name: "PLAINTEXT".into(),
        host: "broker".into(),
        port: 9092,
        security_protocol: "PLAINTEXT".into(),
    };
    BrokerLeaseConfig {
        connect: connect.into(),
        server_address_map: BTreeMap::new(),
        security: Default::default(),
        session_timeout_ms: 10_000,
        broker_id,
        listeners: vec![listener],
        rack: None,
    }
}

fn hold_lease(connect: &str, broker_id: BrokerId) -> BrokerLease {
    BrokerLease::hold(lease_config(connect, broker_id)).unwrap()
}

/// Starts an active controller, and returns it with its set of live brokers.
async fn start_leader_watching_brokers(
    connect: &str,
) -> (Controller, watch::Receiver<BTreeSet<BrokerId>>) {
    let controller = Controller::start(config(connect, 101)).await;
    controller.wait_until_leader(ControllerEpoch::default()).await;
    let live = controller.store.live_brokers();
    (controller, live)
}

async fn wait_for_live_brokers(live: &mut watch::Receiver<BTreeSet<BrokerId>>, ids: &[BrokerId]) {
    eventually(live.wait_for(|live| live.iter().eq(ids))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_lives_until_it_releases_its_znode() {
    let connect = unique_connect_string(Server::shared());
    let (_controller, mut live) = start_leader_watching_brokers(&connect).await;
    let (seven, eight) = (hold_lease(&connect, 7), hold_lease(&connect, 8));
    wait_for_live_brokers(&mut live, &[7, 8]).await;
    let mut renewals = seven.renewals();
    let renewal = eventually(renewals.wait_for(Option::is_some)).await.unwrap().unwrap();
    assert!(renewal.lease.as_millis() < 10_000, "it ends before the session");
    eventually(renewals.wait_for(|next| next.is_some_and(|next| next.sent > renewal.sent)))
        .await
        .unwrap();
    seven.release().await;
    wait_for_live_brokers(&mut live, &[8]).await;
    eight.release().await;
    wait_for_live_brokers(&mut live, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_broker_loses_its_lease_before_its_session_expires() {
    let server = Server::shared();
    let proxy = Proxy::to(server.port).await;
    let connect = unique_connect_string(server);
    let (_controller, mut live) = start_leader_watching_brokers(&connect).await;
    let config = BrokerLeaseConfig {
        session_timeout_ms: 2000,
        server_address_map: [(server.address(), format!("127.0.0.1:{}", proxy.port))].into(),
        ..lease_config(&connect, 7)
    };
    let broker = BrokerLease::hold(config).unwrap();
    let mut renewals = broker.renewals();
    eventually(renewals.wait_for(Option::is_some)).await.unwrap();
    wait_for_live_brokers(&mut live, &[7]).await;

    proxy.pause();
    eventually(renewals.wait_for(Option::is_none)).await.unwrap();
    wait_for_live_brokers(&mut live, &[]).await;
    proxy.resume();
    eventually(renewals.wait_for(Option::is_some)).await.unwrap();
    wait_for_live_brokers(&mut live, &[7]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_lease_replaces_the_znode_and_the_older_one_waits() {
    let connect = unique_connect_string(Server::shared());
    let (_controller, mut live) = start_leader_watching_brokers(&connect).await;
    let older = hold_lease(&connect, 7);
    let mut renewals = older.renewals();
    eventually(renewals.wait_for(Option::is_some)).await.unwrap();
    wait_for_live_brokers(&mut live, &[7]).await;
    live.mark_unchanged();
    let newer = hold_lease(&connect, 7);
    eventually(newer.renewals().wait_for(Option::is_some)).await.unwrap();
    eventually(renewals.wait_for(Option::is_none)).await.unwrap();
    assert!(!live.has_changed().unwrap(), "there was no moment without the znode");
    // After the newer lease on the same broker id is released, the older lease must recreate the
    // broker's znode.
    newer.release().await;
    eventually(renewals.wait_for(Option::is_some)).await.unwrap();
    wait_for_live_brokers(&mut live, &[7]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_externally_deleted_znode_is_recreated() {
    let connect = unique_connect_string(Server::shared());
    let (_controller, mut live) = start_leader_watching_brokers(&connect).await;
    let _broker = hold_lease(&connect, 7);
    wait_for_live_brokers(&mut live, &[7]).await;
    let other_client = Client::connect(&connect).await.unwrap();
    let (_, created, _) = other_client.get_and_watch_data("/brokers/ids/7").await.unwrap();
    other_client.delete("/brokers/ids/7", None).await.unwrap();
    eventually(async {
        loop {
            let (stat, changed) =
                other_client.check_and_watch_stat("/brokers/ids/7").await.unwrap();
            if stat.is_some_and(|stat| stat.czxid > created.czxid) {
                break;
            }
            changed.changed().await;
        }
    })
    .await;
    wait_for_live_brokers(&mut live, &[7]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_connect_string_is_rejected() {
    let rejected = BrokerLease::hold(lease_config("zk1:port", 7)).map(drop);
    assert!(matches!(rejected, Err(OpenError::Config(_))), "{rejected:?}");
}
