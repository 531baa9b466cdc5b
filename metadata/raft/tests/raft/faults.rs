//! Faults that a quorum must survive: network partitions, lagging and wiped members, corrupt files
//! and leadership transfers.

use std::fs::File;
use std::io;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering::SeqCst};
use std::time::{Duration, Instant};

use crate::support::{
    Cluster, eventually, retention_config_record, retention_config_value, wait_until,
    wait_until_applied,
};
use futures::FutureExt;
use metadata::{CommitError, MetadataStore};
use metadata_raft::memory::MemoryDisk;
use metadata_raft::{OpenError, QuorumError};
use tokio_stream::wrappers::TcpListenerStream;

/// Shortens the election timeout, for tests that must wait for it to expire. The cost is a spurious
/// election if the test machine stalls for longer than that.
fn short_election_timeout(config: &mut metadata_raft::RaftConfig) {
    config.election_timeout_ms = 3000;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_steps_down_and_returns_as_a_follower() {
    let mut cluster = Cluster::new([1, 2, 3], short_election_timeout);
    cluster.insert_proxies().await;
    cluster.start_all().await;
    let (first, old) = cluster.wait_for_leader().await;
    cluster.store(first).commit(old, &[retention_config_record("orders", 1)]).await.unwrap();

    let start = Instant::now();
    cluster.isolate(first);
    let lost = [retention_config_record("orders", "lost")];
    let rejected = eventually(cluster.store(first).commit(old, &lost)).await.unwrap_err();
    assert!(matches!(rejected, CommitError::Unavailable(_)), "{rejected}");
    let mut leadership = cluster.store(first).leadership();
    eventually(leadership.wait_for(|it| it.leader != Some(first))).await.unwrap();
    println!("leader {first} stepped down {:?} after it was cut off", start.elapsed());

    let (second, new) = cluster.wait_for_leader_after(old).await;
    println!("leader {second} elected {:?} after {first} was cut off", start.elapsed());
    let store = cluster.store(second);
    store.commit(new, &[retention_config_record("orders", 2)]).await.unwrap();

    cluster.rejoin(first);
    wait_until_applied(cluster.store(first), |image| {
        retention_config_value(image, "orders").as_deref() == Some("2")
    })
    .await;
    eventually(leadership.wait_for(|it| it.leader == Some(second))).await.unwrap();
    store.commit(new, &[retention_config_record("orders", 3)]).await.expect("the epoch goes on");
    let stale =
        cluster.store(first).commit(old, &[retention_config_record("orders", "late")]).await;
    assert_eq!(stale, Err(CommitError::Fenced { ours: old, current: new }));
    let (_, image) = store.load().await.unwrap();
    assert_eq!(retention_config_value(&image, "orders").as_deref(), Some("3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_leader_keeps_its_leadership() {
    let cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let mut leadership = cluster.store(leader).leadership();
    let time = Duration::from_millis(2 * cluster.configs[&leader].election_timeout_ms);
    tokio::select! {
        newer = leadership.wait_for(|it| it.epoch != epoch) => {
            panic!("{:?} after {epoch}", *newer.unwrap())
        }
        () = cluster.block_runtime(leader, time) => {}
    }
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_follower_does_not_depose_the_leader() {
    let mut cluster = Cluster::new([1, 2, 3], short_election_timeout);
    cluster.insert_proxies().await;
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let follower = [1, 2, 3].into_iter().find(|id| *id != leader).unwrap();
    // A new controller requests votes only after it has replicated the voter set.
    wait_until(|| cluster.store(follower).describe().members.len() == 3).await;
    cluster.isolate(follower);
    let store = cluster.store(leader);
    store.commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let other = 6 - leader - follower;
    // Wait until the follower has requested votes more than once.
    wait_until(|| cluster.proxy_between(follower, other).attempts_since_cut() >= 3).await;
    cluster.rejoin(follower);
    wait_until_applied(cluster.store(follower), |image| {
        retention_config_value(image, "orders").is_some()
    })
    .await;
    let mut leadership = cluster.store(follower).leadership();
    eventually(leadership.wait_for(|it| it.leader == Some(leader))).await.unwrap();
    assert_eq!(leadership.borrow().epoch, epoch);
    store.commit(epoch, &[retention_config_record("orders", 2)]).await.expect("the epoch goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_acknowledge_heartbeats_while_their_disks_stall() {
    let mut cluster = Cluster::new([1, 2, 3], short_election_timeout);
    let stuck = Arc::new(AtomicBool::new(false));
    for id in [1, 2, 3] {
        let stuck = stuck.clone();
        let sync_time = move || Duration::from_secs(if stuck.load(SeqCst) { 3600 } else { 0 });
        cluster.disks.insert(id, MemoryDisk::new(sync_time));
    }
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let store = cluster.nodes[&leader].store.clone();
    let before = store.commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    wait_until(|| store.describe().members.iter().all(|it| it.log_end_offset == Some(before)))
        .await;

    stuck.store(true, SeqCst);
    let committing = store.clone();
    tokio::spawn(
        async move { committing.commit(epoch, &[retention_config_record("orders", 2)]).await },
    );
    let followers = || cluster.nodes.iter().filter(|(id, _)| **id != leader);
    wait_until(|| followers().all(|(_, it)| it.store.describe().log_end_offset > Some(before)))
        .await;
    let written = Instant::now();
    wait_until(|| {
        let members = store.describe().members;
        members.iter().all(|it| it.last_contact.is_some_and(|age| age < written.elapsed()))
    })
    .await;
    assert_eq!(store.leadership().borrow().epoch, epoch);
    // Kill the controllers, because a clean close would wait for their stalled disks.
    [1, 2, 3].into_iter().for_each(|id| cluster.kill(id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_stalls_does_not_count_as_in_sync() {
    let mut cluster = Cluster::new([1, 2, 3], |_| {});
    let stuck = Arc::new(AtomicI32::new(0));
    for id in [1, 2, 3] {
        let stuck = stuck.clone();
        let sync_time =
            move || Duration::from_secs(if stuck.load(SeqCst) == id { 3600 } else { 0 });
        cluster.disks.insert(id, MemoryDisk::new(sync_time));
    }
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let store = cluster.nodes[&leader].store.clone();
    stuck.store(leader, SeqCst);
    store.commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();

    let member = |id| store.describe().members.into_iter().find(|it| it.id == id).unwrap();
    wait_until(|| member(leader).last_caught_up != Some(Duration::ZERO)).await;
    let other = member(leader % 3 + 1);
    let removal = store.remove_voter(other.id, other.directory_id).await;
    assert!(matches!(removal, Err(QuorumError::Invalid(_))), "{removal:?}");
    [1, 2, 3].into_iter().for_each(|id| cluster.kill(id));
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_slower_than_a_heartbeat_interval_are_reconnected() {
    let mut cluster = Cluster::new([1, 2, 3], |_| {});
    cluster.insert_proxies().await;
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let store = cluster.store(leader);
    store.commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();

    // Make the round trip longer than a heartbeat interval, but shorter than the election timeout.
    cluster.isolate(leader);
    let followers = || [1, 2, 3].into_iter().filter(|id| *id != leader);
    wait_until(|| followers().all(|id| cluster.proxy_between(leader, id).attempts_since_cut() > 0))
        .await;
    cluster.slow_down(leader, Duration::from_millis(100));
    cluster.rejoin(leader);
    eventually(async {
        while store.load().await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_controller_is_sent_a_snapshot() {
    let mut cluster = Cluster::started([1, 2, 3], |config| {
        config.snapshot_after_entries = 50;
    })
    .await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let lagging = [3, 2].into_iter().find(|id| *id != leader).unwrap();
    let behind =
        cluster.store(leader).commit(epoch, &[retention_config_record("first", 0)]).await.unwrap();
    wait_until(|| cluster.store(lagging).describe().log_end_offset >= Some(behind)).await;
    cluster.kill(lagging);
    let store = cluster.store(leader);
    let mut round = 0;
    while store.describe().log_start_offset <= behind + 1 {
        let name = format!("topic-{}", round % 40);
        store.commit(epoch, &[retention_config_record(&name, round)]).await.unwrap();
        round += 1;
    }
    store.commit(epoch, &[retention_config_record("last", 0)]).await.unwrap();
    println!("log begins at {} after {round} commits", store.describe().log_start_offset);
    cluster.start(lagging).await;
    wait_until_applied(cluster.store(lagging), |image| {
        retention_config_value(image, "last").is_some()
    })
    .await;
    let copy = cluster.store(lagging);
    assert_eq!(copy.applied_image().1, cluster.store(leader).load().await.unwrap().1);
    assert!(copy.describe().log_start_offset > behind + 1, "it did not get the log");

    // After a restart, the controller loads the snapshot that it received.
    cluster.kill(lagging);
    cluster.start(lagging).await;
    assert!(retention_config_value(&cluster.store(lagging).applied_image().1, "first").is_some());

    // Truncate the snapshot file. The controller must then fail to start, because its log no longer
    // has the entries that the snapshot covers.
    cluster.kill(lagging);
    for entry in std::fs::read_dir(&cluster.configs[&lagging].directory).unwrap() {
        let path = entry.unwrap().path();
        let whole = if path.is_file() { std::fs::read(&path).unwrap() } else { Vec::new() };
        if !whole.is_empty() {
            std::fs::write(&path, &whole[..whole.len() - 1]).unwrap();
        }
    }
    assert!(matches!(cluster.try_start(lagging).await, Err(OpenError::Corrupt(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_voter_has_no_vote_until_it_is_added_again() {
    let mut cluster = Cluster::started([1, 2, 3], short_election_timeout).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let [wiped, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..]
    else {
        unreachable!()
    };
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let before = cluster.configs[&wiped].directory_id;
    cluster.kill(wiped);
    cluster.wipe_and_change_directory_id(wiped);
    cluster.start(wiped).await;

    // Kill the third voter. Commits must then fail, because the wiped controller must not count
    // toward a majority.
    cluster.kill(other);
    let rejected =
        cluster.store(leader).commit(epoch, &[retention_config_record("orders", "lost?")]).await;
    assert!(matches!(rejected, Err(CommitError::Unavailable(_))), "{rejected:?}");
    assert!(cluster.store(wiped).describe().members.is_empty());
    // The leader has no majority, so a voter that campaigns as soon as it starts could depose it
    // during the changes below.
    cluster.configs.get_mut(&other).unwrap().fast_failover = false;
    cluster.start(other).await;

    let (leader, epoch) = cluster.wait_for_leader().await;
    assert_ne!(leader, wiped);
    let voter =
        metadata_raft::Voter { id: wiped, endpoint: cluster.endpoint(wiped), directory_id: None };
    let store = cluster.store(leader);
    let rejected = store.add_voter(voter.clone()).await;
    assert!(matches!(rejected, Err(QuorumError::Invalid(_))), "{rejected:?}");
    store.remove_voter(wiped, before).await.unwrap();
    store.add_voter(voter).await.unwrap();
    let follower = [1, 2, 3].into_iter().find(|id| ![leader, wiped].contains(id)).unwrap();
    cluster.kill(follower);
    let store = cluster.store(leader);
    store.commit(epoch, &[retention_config_record("orders", 2)]).await.expect("two of three");
    wait_until_applied(cluster.store(wiped), |image| {
        retention_config_value(image, "orders").as_deref() == Some("2")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_controllers_do_not_bootstrap_a_second_quorum() {
    let mut cluster = Cluster::new([1, 2, 3], short_election_timeout);
    cluster.insert_proxies().await;
    cluster.start_all().await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let offset =
        cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    wait_until_applied(cluster.store(3), |image| retention_config_value(image, "orders").is_some())
        .await;
    [1, 2, 3].into_iter().for_each(|id| cluster.kill(id));
    // Wipe two of the three controllers while controller 3, which still has its data, is down. They
    // must not bootstrap a new quorum.
    for id in [1, 2] {
        cluster.wipe_and_change_directory_id(id);
        cluster.start(id).await;
    }
    cluster.isolate(3);
    wait_until(|| cluster.proxy_between(1, 3).attempts_since_cut() >= 3).await;
    for id in [1, 2] {
        assert!(cluster.store(id).describe().members.is_empty());
    }
    cluster.rejoin(3);
    cluster.start(3).await;
    // Controller 3 still has its log and the original membership.
    let view = cluster.store(3).describe();
    assert_eq!(view.members.len(), 3);
    assert!(view.log_end_offset >= Some(offset));
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_handed_over_without_waiting() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (first, old) = cluster.wait_for_leader().await;
    let successor = [1, 2, 3].into_iter().find(|id| *id != first).unwrap();
    cluster.store(first).commit(old, &[retention_config_record("orders", 1)]).await.unwrap();
    let members = || cluster.store(first).describe().members;
    wait_until(|| members().iter().all(|it| it.id == first || it.last_contact.is_some())).await;
    let start = Instant::now();
    cluster.store(first).transfer_leadership(Some(successor)).await.unwrap();
    let (second, new) = cluster.wait_for_leader_after(old).await;
    println!("handed over in {:?}", start.elapsed());
    assert_eq!(second, successor);
    assert!(matches!(
        cluster.store(first).transfer_leadership(None).await,
        Err(QuorumError::NotLeader { leader }) if leader == Some(successor)
    ));
    let start = Instant::now();
    cluster.shut_down(second).await;
    println!("shut down in {:?}", start.elapsed());
    let (third, newest) = cluster.wait_for_leader_after(new).await;
    assert_ne!(third, second);
    cluster.store(third).commit(newest, &[retention_config_record("orders", 2)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_votes_for_its_successor_despite_its_lease() {
    let cluster = Cluster::started([1, 2], |_| {}).await;
    let (first, old) = cluster.wait_for_leader().await;
    cluster.store(first).commit(old, &[retention_config_record("orders", 1)]).await.unwrap();
    let members = || cluster.store(first).describe().members;
    wait_until(|| members().iter().all(|it| it.last_contact.is_some())).await;
    cluster.store(first).transfer_leadership(None).await.unwrap();
    let (second, new) = cluster.wait_for_leader_after(old).await;
    assert_eq!((second, new.term), (3 - first, old.term + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quorum_grows_and_shrinks() {
    let mut cluster = Cluster::started([1], short_election_timeout).await;
    let (_, epoch) = cluster.wait_for_leader().await;
    cluster.store(1).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    for id in [2, 3] {
        let voter = cluster.configure_non_member(id, short_election_timeout);
        cluster.start(id).await;
        cluster.store(1).add_voter(voter).await.unwrap();
    }
    let view = cluster.store(1).describe();
    assert_eq!(view.leader, Some(1));
    assert!(view.members.iter().all(|member| member.voter));
    wait_until(|| {
        let view = cluster.store(1).describe();
        view.members.iter().all(|member| member.log_end_offset == view.log_end_offset)
    })
    .await;
    assert!(view.members.iter().all(|it| it.last_contact < Some(Duration::from_secs(60))));

    // Remove the current leader. Another voter must take over.
    let directory_id = cluster.configs[&1].directory_id;
    cluster.store(1).remove_voter(1, directory_id).await.unwrap();
    let (second, new) = cluster.wait_for_leader_after(epoch).await;
    assert_ne!(second, 1);
    cluster.kill(1);
    cluster.store(second).commit(new, &[retention_config_record("orders", 2)]).await.unwrap();
    assert_eq!(cluster.store(second).describe().members.len(), 2);
    assert!(matches!(
        cluster.store(second).remove_voter(9, directory_id).await,
        Err(QuorumError::Invalid(_))
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_change_completes_after_its_caller_is_cancelled() {
    let cluster = Cluster::started([1, 2, 3], short_election_timeout).await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    let store = cluster.store(leader);
    store.commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let leaving = [1, 2, 3].into_iter().find(|id| *id != leader).unwrap();
    let directory_id = cluster.configs[&leaving].directory_id;
    // Cancel the call after its first poll. The removal must still complete.
    let outcome = store.remove_voter(leaving, directory_id).now_or_never();
    assert_eq!(outcome, None);
    wait_until(|| store.describe().members.len() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_voter_waits_until_it_has_opened_the_group() {
    let mut cluster = Cluster::started([1], short_election_timeout).await;
    let (_, epoch) = cluster.wait_for_leader().await;
    cluster.store(1).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let mut voter = cluster.configure_non_member(2, short_election_timeout);
    cluster.start(2).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    voter.endpoint = listener.local_addr().unwrap().to_string();
    let groups = metadata_raft::Groups::default();
    let service = groups.service(None, &cluster.configs[&2].cluster_id);
    let router = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));

    let mut adding = std::pin::pin!(cluster.store(1).add_voter(voter));
    let early = tokio::time::timeout(Duration::from_millis(300), &mut adding).await;
    assert!(early.is_err(), "{early:?}");
    cluster.store(2).register_in(&groups);
    adding.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_with_its_own_quorum_cannot_be_added() {
    let mut cluster = Cluster::started([1], short_election_timeout).await;
    let (_, epoch) = cluster.wait_for_leader().await;
    cluster.store(1).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let voter = cluster.configure_non_member(2, short_election_timeout);
    cluster.configs.get_mut(&2).unwrap().initial_controllers = vec![voter.clone()];
    cluster.start(2).await;
    let mut leadership = cluster.store(2).leadership();
    eventually(leadership.wait_for(|it| it.leader == Some(2))).await.unwrap();
    let rejected = cluster.store(1).add_voter(voter).await;
    assert!(matches!(rejected, Err(QuorumError::Invalid(_))), "{rejected:?}");
    assert_eq!(cluster.store(1).describe().members.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_snapshot_write_does_not_stop_raft() {
    let cluster = Cluster::started([1], |config| config.snapshot_after_entries = 20).await;
    let (_, epoch) = cluster.wait_for_leader().await;
    let store = cluster.store(1);
    let commit = async |rounds: std::ops::Range<i32>| {
        for round in rounds {
            store.commit(epoch, &[retention_config_record("orders", round)]).await.unwrap();
        }
    };
    commit(0..30).await;
    wait_until(|| store.describe().snapshot_offset.is_some()).await;
    let first = store.describe().snapshot_offset.unwrap();
    // Make the next snapshots fail by creating directories at their paths.
    for index in first + 1..first + 400 {
        let path = format!("snapshot-{index:020}.built.tmp");
        std::fs::create_dir(cluster.configs[&1].directory.join(path)).unwrap();
    }
    commit(30..200).await;
    let view = store.describe();
    assert_eq!((view.snapshot_offset, view.failure), (Some(first), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_snapshot_that_fails_is_retried_later() {
    let cluster = Cluster::started([1], |config| config.snapshot_after_entries = 20).await;
    let (_, epoch) = cluster.wait_for_leader().await;
    for index in 0..50 {
        let path = format!("snapshot-{index:020}.built.tmp");
        std::fs::create_dir(cluster.configs[&1].directory.join(path)).unwrap();
    }
    let store = cluster.store(1);
    for round in 0..80 {
        store.commit(epoch, &[retention_config_record("orders", round)]).await.unwrap();
    }
    wait_until(|| store.describe().snapshot_offset >= Some(50)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hostname_that_reached_the_wrong_controller_is_resolved_again() {
    let mut cluster = Cluster::new([1, 2], short_election_timeout);
    cluster.insert_proxies().await;
    // Run twice: the first iteration tests the quorum's bootstrap, and the second tests an election
    // after a restart.
    for round in 0..2 {
        let before = cluster.proxy_between(1, 2).total_accepted_connections();
        let reverse = cluster.proxy_between(2, 1).total_accepted_connections();
        let second = cluster.proxy_between(1, 2).redirect_new_connections(cluster.ports[&1]);
        let first = cluster.proxy_between(2, 1).redirect_new_connections(second);
        cluster.start_all().await;
        wait_until(|| cluster.proxy_between(1, 2).total_accepted_connections() > before).await;
        wait_until(|| {
            round == 0 || cluster.proxy_between(2, 1).total_accepted_connections() > reverse
        })
        .await;
        cluster.proxy_between(1, 2).redirect_new_connections(second);
        cluster.proxy_between(2, 1).redirect_new_connections(first);
        let (leader, epoch) = cluster.wait_for_leader().await;
        cluster
            .store(leader)
            .commit(epoch, &[retention_config_record("orders", round)])
            .await
            .unwrap();
        cluster.stop_without_transfer(1).await;
        cluster.stop_without_transfer(2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_belongs_to_one_controller() {
    let mut cluster = Cluster::started([1], |_| {}).await;
    cluster.wait_for_leader().await;
    let config = cluster.configs[&1].clone();
    // Lists RocksDB's info logs. Every attempt to open the database starts a new one.
    let logs = || {
        let files = std::fs::read_dir(config.directory.join("log")).unwrap();
        let names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("LOG")).collect::<std::collections::BTreeSet<_>>()
    };
    let before = logs();
    let second = metadata_raft::RaftStore::open(config.clone()).await;
    assert!(matches!(second, Err(OpenError::Locked(_))));
    assert_eq!(logs(), before, "the first one's files stay as they are");
    cluster.shut_down(1).await;
    for other in [
        metadata_raft::RaftConfig { cluster_id: "another".into(), ..config.clone() },
        metadata_raft::RaftConfig { node_id: 2, initial_controllers: vec![], ..config.clone() },
        metadata_raft::RaftConfig { directory_id: uuid::Uuid::new_v4(), ..config },
    ] {
        let other = metadata_raft::RaftStore::open(other).await;
        assert!(matches!(other, Err(OpenError::Foreign { .. })));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_with_another_secret_cannot_be_added() {
    let secret = |text: &str| grpc::auth::Secret::new(text.as_bytes());
    let mut cluster = Cluster::started([1, 2, 3], |config| {
        short_election_timeout(config);
        config.secret = secret("the secret of this cluster");
    })
    .await;
    let (leader, epoch) = cluster.wait_for_leader().await;
    cluster.store(leader).commit(epoch, &[retention_config_record("orders", 1)]).await.unwrap();
    let voter =
        cluster.configure_non_member(4, |config| config.secret = secret("that of another one"));
    cluster.start(4).await;
    let rejected = cluster.store(leader).add_voter(voter).await;
    assert!(matches!(rejected, Err(QuorumError::Unavailable(_))), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn as_root_a_controller_survives_a_disk_that_its_first_snapshot_fills() {
    let disk = SmallDisk::mount();
    let mut cluster = Cluster::started([1], |config| {
        config.directory = disk.0.path().join("metadata");
        config.snapshot_after_entries = 40;
    })
    .await;
    let (_, epoch) = cluster.wait_for_leader().await;
    let store = cluster.store(1);
    for index in 0..20 {
        let large = retention_config_record(&index.to_string(), "x".repeat(50_000));
        store.commit(epoch, &[large]).await.unwrap();
    }
    // Leave enough space for small log entries, but not for the snapshot of 1 MB.
    let filler = disk.fill(256 << 10);
    for round in 0..200 {
        store.commit(epoch, &[retention_config_record("orders", round)]).await.unwrap();
    }
    let view = store.describe();
    assert_eq!((view.snapshot_offset, view.failure), (None, None));
    drop(filler);
    for round in 200..300 {
        store.commit(epoch, &[retention_config_record("orders", round)]).await.unwrap();
    }
    wait_until(|| store.describe().snapshot_offset.is_some()).await;
    cluster.stop_without_transfer(1).await;
    cluster.start(1).await;
    cluster.wait_for_leader().await;
    assert_eq!(cluster.store(1).load().await.unwrap().1.configs.len(), 21);
}

/// A tmpfs, mounted until it is dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let arguments = ["-t", "tmpfs", "-o", "size=128m", "janus-test"];
        assert!(
            Command::new("mount").args(arguments).arg(directory.path()).status().unwrap().success()
        );
        Self(directory)
    }

    /// Fills the disk until only `free_bytes` remain. Closing the returned file frees the space.
    fn fill(&self, free_bytes: u64) -> File {
        let mut file = tempfile::tempfile_in(self.0.path()).unwrap();
        let error = io::copy(&mut io::repeat(0), &mut file).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        file.set_len(file.metadata().unwrap().len() - free_bytes).unwrap();
        file
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(self.0.path()).status().ok();
    }
}
