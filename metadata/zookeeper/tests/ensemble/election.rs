//! Controller election under crashes, network partitions and session expiry.

use metadata::{CommitError, ControllerEpoch, Leadership, MetadataStore};
use metadata_zookeeper::{Candidate, OpenError, TransferError, ZooKeeperConfig};

use crate::controllers::{
    Controller, config, eventually, group_config_record, unique_connect_string,
};
use crate::server::{Proxy, Server};

const ANY: ControllerEpoch = ControllerEpoch { generation: 0, term: 0 };
/// A session timeout that is short enough to wait for, but does not expire on a slow machine.
const SHORT_SESSION_MS: u32 = 5000;

/// Starts two controllers, and waits until the first leads and the second has seen that.
async fn start_leader_and_standby(
    server: &Server,
    change: impl Fn(&mut ZooKeeperConfig),
) -> (Controller, Controller, ControllerEpoch) {
    let connect = unique_connect_string(server);
    let start = |id| {
        let mut config = config(&connect, id);
        change(&mut config);
        Controller::start(config)
    };
    let first = start(1).await;
    let epoch = first.wait_until_leader(ANY).await;
    let second = start(2).await;
    second.wait_for_leadership(|now| *now == Leadership { epoch, leader: Some(1) }).await;
    (first, second, epoch)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced_before_its_session_expires() {
    let (first, second, epoch) = start_leader_and_standby(Server::shared(), |_| {}).await;
    let other_client = second.external_client().await;
    first.kill();
    second.wait_until_leader(epoch).await;
    let still_there = other_client.check_stat("/janus/candidates/1").await.unwrap();
    assert!(still_there.is_some(), "the dead leader's session has not expired yet");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_fast_failover_an_election_waits_for_the_session_to_expire() {
    let (first, second, epoch) = start_leader_and_standby(Server::shared(), |config| {
        config.fast_failover = false;
        config.session_timeout_ms = SHORT_SESSION_MS;
    })
    .await;
    let other_client = second.external_client().await;
    first.kill();
    second.wait_until_leader(epoch).await;
    let gone = other_client.check_stat("/janus/candidates/1").await.unwrap();
    assert!(gone.is_none(), "the dead leader's session has expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_leader_does_not_wait_for_its_own_session() {
    let alone = Controller::start(config(&unique_connect_string(Server::shared()), 1)).await;
    let epoch = alone.wait_until_leader(ANY).await;
    alone.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    let again = Controller::start(alone.kill()).await;
    again.wait_until_leader(epoch).await;
    assert_eq!(again.load_group_config_value("a").await.as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_controller_znode_by_hand_triggers_an_election() {
    let (first, second, epoch) = start_leader_and_standby(Server::shared(), |_| {}).await;
    let other_client = second.external_client().await;
    other_client.delete("/controller", None).await.unwrap();
    for controller in [&first, &second] {
        controller.wait_for_leadership(|now| now.epoch > epoch && now.leader.is_some()).await;
    }
    let rejected = first.store.commit(epoch, &[group_config_record("a", 1)]).await;
    assert!(matches!(rejected, Err(CommitError::Fenced { .. })), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_steps_down_and_is_fenced() {
    let server = Server::shared();
    let proxy = Proxy::to(server.port).await;
    let connect = unique_connect_string(server);
    let mut partitioned = config(&connect, 1);
    partitioned.session_timeout_ms = SHORT_SESSION_MS;
    partitioned.connect = connect.replace(&server.port.to_string(), &proxy.port.to_string());
    let first = Controller::start(partitioned).await;
    let epoch = first.wait_until_leader(ANY).await;
    first.store.load().await.unwrap();
    let second = Controller::start(config(&connect, 2)).await;
    second.wait_for_leadership(|now| now.leader == Some(1)).await;

    proxy.pause();
    // The leader is partitioned from ZooKeeper, and notices that only when its session lease
    // expires. Its port stays open, so the standby cannot fail over early and waits for the session
    // to expire.
    first.wait_for_leadership(|now| *now == Leadership { epoch, leader: None }).await;
    assert!(!first.store.describe().connected);
    let newer = second.wait_until_leader(epoch).await;
    second.store.commit(newer, &[group_config_record("a", "second")]).await.unwrap();
    let unknown = first.store.commit(epoch, &[group_config_record("a", "first")]).await;
    assert!(matches!(unknown, Err(CommitError::Unavailable(_))), "{unknown:?}");

    proxy.resume();
    first.wait_for_leadership(|now| *now == Leadership { epoch: newer, leader: Some(2) }).await;
    let rejected = first.store.commit(epoch, &[group_config_record("a", "first")]).await;
    assert_eq!(rejected, Err(CommitError::Fenced { ours: epoch, current: newer }));
    assert_eq!(second.load_group_config_value("a").await.as_deref(), Some("second"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_session_is_replaced_by_a_new_one() {
    let server = Server::shared();
    let proxy = Proxy::to(server.port).await;
    let direct = unique_connect_string(server);
    let mut config = config(&direct, 1);
    config.session_timeout_ms = SHORT_SESSION_MS;
    config.connect = direct.replace(&server.port.to_string(), &proxy.port.to_string());
    let alone = Controller::start(config).await;
    let epoch = alone.wait_until_leader(ANY).await;
    alone.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    let other_client = zookeeper_client::Client::connect(&direct).await.unwrap();

    proxy.pause();
    alone.wait_for_leadership(|now| now.leader.is_none()).await;
    eventually(async {
        let (_, gone) = other_client.check_and_watch_stat("/controller").await.unwrap();
        if other_client.check_stat("/controller").await.unwrap().is_some() {
            gone.changed().await;
        }
    })
    .await;
    proxy.resume();
    alone.wait_until_leader(epoch).await;
    assert_eq!(alone.load_group_config_value("a").await.as_deref(), Some("1"));
    let candidates = alone.store.describe().candidates;
    assert_eq!(candidates, [Candidate { id: 1, endpoint: alone.config.endpoint.clone() }]);
}

/// A standby wrongly concludes that the leader's process has exited, and takes over. The old
/// leader's next commit must be fenced.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_only_seems_dead_is_fenced() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let refusing = listener.local_addr().unwrap().to_string();
    // The listener accepts one connection and then closes, like a process that exits.
    tokio::spawn(async move { drop(listener.accept().await) });
    let connect = unique_connect_string(Server::shared());
    let first = Controller::start(config(&connect, 1)).await;
    let epoch = first.wait_until_leader(ANY).await;
    first.store.load().await.unwrap();
    let mut deceived = config(&connect, 2);
    deceived.address_map.insert(1, refusing);
    let second = Controller::start(deceived).await;
    let newer = second.wait_until_leader(epoch).await;
    let rejected = first.store.commit(epoch, &[group_config_record("a", "zombie")]).await;
    assert_eq!(rejected, Err(CommitError::Fenced { ours: epoch, current: newer }));
    assert_eq!(second.load_group_config_value("a").await, None);
}

/// Starts a controller that reaches ZooKeeper through the proxy.
async fn start_behind_proxy(proxy: &Proxy, server: &Server, direct: &str, id: i32) -> Controller {
    let mut config = config(direct, id);
    config.connect = direct.replace(&server.port.to_string(), &proxy.port.to_string());
    Controller::start(config).await
}

/// The old leader has not been notified that it was deposed, so ZooKeeper itself must reject its
/// commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_cannot_commit_even_before_it_is_notified() {
    let server = Server::shared();
    let (proxy, direct) = (Proxy::to(server.port).await, unique_connect_string(server));
    let first = start_behind_proxy(&proxy, server, &direct, 1).await;
    let epoch = first.wait_until_leader(ANY).await;
    first.store.load().await.unwrap();
    let second = Controller::start(config(&direct, 2)).await;
    second.wait_for_leadership(|now| now.leader == Some(1)).await;

    proxy.pause_responses();
    second.external_client().await.delete("/controller", None).await.unwrap();
    let newer = second.wait_until_leader(epoch).await;
    let late = [group_config_record("late", 1)];
    let (rejected, ()) = tokio::join!(first.store.commit(epoch, &late), async {
        eventually(proxy.wait_for_request_while_paused("/janus/offset")).await;
        proxy.resume();
    });
    assert_eq!(rejected, Err(CommitError::Fenced { ours: epoch, current: newer }));
    assert_eq!(second.load_group_config_value("late").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_during_a_read_of_the_election_znodes_is_not_missed() {
    let server = Server::shared();
    let (proxy, direct) = (Proxy::to(server.port).await, unique_connect_string(server));
    let first = Controller::start(config(&direct, 1)).await;
    let epoch = first.wait_until_leader(ANY).await;
    let second = start_behind_proxy(&proxy, server, &direct, 2).await;
    second.wait_for_leadership(|now| now.leader == Some(1)).await;

    proxy.pause_responses();
    // Call `resign` on the standby only to make it read the election znodes again.
    second.store.resign().await;
    eventually(proxy.wait_for_request_while_paused("/controller_epoch")).await;
    first.external_client().await.delete("/controller", None).await.unwrap();
    let newer = first.wait_until_leader(epoch).await;
    proxy.resume();
    second.wait_for_leadership(|now| *now == Leadership { epoch: newer, leader: Some(1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_processes_with_one_id_do_not_depose_each_other_without_end() {
    let connect = unique_connect_string(Server::shared());
    let older = Controller::start(config(&connect, 1)).await;
    let epoch = older.wait_until_leader(ANY).await;
    let newer = Controller::start(config(&connect, 1)).await;
    let taken = newer.wait_until_leader(epoch).await;
    older.wait_for_leadership(|now| *now == Leadership { epoch: taken, leader: None }).await;
    for value in 0..3 {
        newer.store.commit(taken, &[group_config_record("a", value)]).await.unwrap();
    }
    assert_eq!(*newer.store.leadership().borrow(), Leadership { epoch: taken, leader: Some(1) });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_epoch_deposes_and_epochs_still_rise() {
    let alone = Controller::start(config(&unique_connect_string(Server::shared()), 1)).await;
    let epoch = alone.wait_until_leader(ANY).await;
    alone.store.load().await.unwrap();
    let other_client = alone.external_client().await;
    for edit in ["77", "3"] {
        let before = alone.store.leadership().borrow().epoch;
        other_client.set_data("/controller_epoch", edit.as_bytes(), None).await.unwrap();
        // The external edit of `/controller_epoch` must make the next commit fail, which is how the
        // controller detects the edit.
        alone.store.load().await.unwrap();
        let rejected = alone.store.commit(before, &[group_config_record("a", edit)]).await;
        assert!(rejected.is_err(), "{rejected:?}");
        let after = alone.wait_until_leader(before).await;
        alone.store.commit(after, &[group_config_record("b", edit)]).await.unwrap();
        assert_eq!(alone.load_group_config_value("a").await, None);
    }
    let before = alone.store.leadership().borrow().epoch;
    assert!(before.term > 77 && epoch.term < 77);

    other_client.delete("/controller_epoch", None).await.unwrap();
    let unknown = alone.store.commit(before, &[group_config_record("a", 0)]).await;
    assert!(matches!(unknown, Err(CommitError::Unavailable(_))), "{unknown:?}");
    alone.wait_until_leader(before).await;
    assert_eq!(alone.load_group_config_value("a").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_transferred_to_the_requested_controller() {
    let (first, second, epoch) = start_leader_and_standby(Server::shared(), |_| {}).await;
    let transfer = first.store.transfer_leadership(Some(9)).await;
    assert_eq!(transfer, Err(TransferError::NoCandidate(9)));
    let transfer = second.store.transfer_leadership(Some(1)).await;
    assert_eq!(transfer, Err(TransferError::NotLeader));
    eventually(async {
        // Wait until the first controller lists the second as a candidate, which happens
        // asynchronously.
        while first.store.describe().candidates.len() < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    eventually(async {
        loop {
            match first.store.transfer_leadership(None).await {
                Ok(()) | Err(TransferError::NotLeader) => break,
                // Retry if the leadership transfer times out, which can happen on a slow machine.
                Err(TransferError::NotTaken(2)) => {}
                other => panic!("{other:?}"),
            }
        }
    })
    .await;
    let epoch = second.wait_until_leader(epoch).await;
    let view = second.store.describe();
    assert_eq!(view.leadership, Leadership { epoch, leader: Some(2) });
    assert_eq!(view.connect, second.config.connect);
    assert!(view.connected && view.session_timeout.is_some());

    second.store.resign().await;
    let epoch = first.wait_until_leader(epoch).await;
    second.store.close().await;
    second.wait_for_leadership(|now| now.leader.is_none()).await;
    eventually(async {
        while first.store.describe().candidates.len() > 1 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(first.store.transfer_leadership(None).await, Err(TransferError::Alone));
    // Closing the store gives up leadership immediately.
    let third = Controller::start(config(&first.config.connect, 3)).await;
    first.store.close().await;
    third.wait_until_leader(epoch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_clusters_tree_and_a_newer_format_are_rejected() {
    let alone = Controller::start(config(&unique_connect_string(Server::shared()), 1)).await;
    let epoch = alone.wait_until_leader(ANY).await;
    let id = metadata::Cluster { id: "gcYtisckSF6L8_dUK1ZU0w".into() };
    alone.store.commit(epoch, &[metadata::Record::Cluster(id)]).await.unwrap();
    let rejected = Controller::try_start(config(&alone.config.connect, 2)).await;
    let Err(error @ OpenError::Foreign { .. }) = rejected else { panic!("it opens") };
    assert!(error.to_string().contains("chroot"), "{error}");

    let other_client = alone.external_client().await;
    other_client.set_data("/janus", br#"{"version":99}"#, None).await.unwrap();
    let rejected = Controller::try_start(config(&alone.config.connect, 2)).await;
    let Err(error @ OpenError::Unreadable { .. }) = rejected else { panic!("it opens") };
    assert!(error.to_string().contains("upgrade"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_that_restarts_is_found_again() {
    let mut server = Server::start();
    let alone = Controller::start(config(&unique_connect_string(&server), 1)).await;
    let epoch = alone.wait_until_leader(ANY).await;
    alone.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    server.kill();
    let down = alone.store.commit(epoch, &[group_config_record("a", 2)]).await;
    assert!(matches!(down, Err(CommitError::Unavailable(_))), "{down:?}");
    server.restart();
    let value = alone.load_group_config_value("a").await.unwrap();
    assert!(["1", "2"].contains(&value.as_str()), "{value}");
    let epoch = alone.wait_for_leadership(|now| now.leader == Some(1)).await.epoch;
    alone.store.commit(epoch, &[group_config_record("a", 3)]).await.unwrap();
    assert_eq!(alone.load_group_config_value("a").await.as_deref(), Some("3"));
}

/// A short network stall only causes a delay: the session and the epoch survive.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_goes_silent_is_replaced_within_the_session() {
    let server = Server::shared();
    let proxy = Proxy::to(server.port).await;
    let direct = unique_connect_string(server);
    let mut config = config(&direct, 1);
    config.connect = direct.replace(&server.port.to_string(), &proxy.port.to_string());
    let alone = Controller::start(config).await;
    let epoch = alone.wait_until_leader(ANY).await;
    alone.store.load().await.unwrap();

    // Stall the connection. The ZooKeeper client library reconnects after two fifths of the session
    // timeout, before the session can expire.
    proxy.pause();
    let store = alone.store.clone();
    let committing =
        tokio::spawn(async move { store.commit(epoch, &[group_config_record("a", 1)]).await });
    eventually(proxy.wait_for_reconnect()).await;
    proxy.drop_connections();
    eventually(committing).await.unwrap().unwrap();
    assert_eq!(*alone.store.leadership().borrow(), Leadership { epoch, leader: Some(1) });
    assert_eq!(alone.load_group_config_value("a").await.as_deref(), Some("1"));
}
