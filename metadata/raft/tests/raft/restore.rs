//! Voters that were restored from backups of different times.

use std::fs;
use std::process::Command;

use metadata::MetadataStore;

use crate::support::{
    Cluster, retention_config_record, retention_config_value, wait_until, wait_until_applied,
};

async fn stop_and_back_up(cluster: &mut Cluster, id: i32) {
    cluster.stop_without_transfer(id).await;
    let directory = &cluster.configs[&id].directory;
    let backup = directory.with_extension("backup");
    assert!(Command::new("cp").arg("-a").arg(directory).arg(backup).status().unwrap().success());
}

async fn restore_and_start(cluster: &mut Cluster, id: i32) {
    let directory = cluster.configs[&id].directory.clone();
    fs::remove_dir_all(&directory).unwrap();
    fs::remove_file(directory.with_extension("checkpoint")).unwrap();
    fs::rename(directory.with_extension("backup"), &directory).unwrap();
    cluster.start(id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_rejoins_after_a_restore_elects_a_second_leader_in_its_term() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (newest, epoch) = cluster.wait_for_leader().await;
    let (first, second) = (newest % 3 + 1, (newest + 1) % 3 + 1);
    // Back up two followers, with one more commit before each backup. The backup of `second`
    // therefore has the longer log, and wins the election after the restore.
    for id in [first, second] {
        cluster
            .store(newest)
            .commit(epoch, &[retention_config_record("orders", id)])
            .await
            .unwrap();
        wait_until_applied(cluster.store(id), |image| {
            retention_config_value(image, "orders") == Some(id.to_string())
        })
        .await;
        stop_and_back_up(&mut cluster, id).await;
        cluster.start(id).await;
    }
    cluster.stop_without_transfer(second).await;
    cluster
        .store(newest)
        .commit(epoch, &[retention_config_record("orders", "newest")])
        .await
        .unwrap();
    cluster.store(newest).transfer_leadership(Some(first)).await.unwrap();
    cluster.wait_for_leader_after(epoch).await;
    cluster.stop_without_transfer(newest).await;
    cluster.stop_without_transfer(first).await;

    for id in [first, second] {
        restore_and_start(&mut cluster, id).await;
    }
    assert_eq!(cluster.wait_for_leader().await.0, second);
    cluster.start(newest).await;
    let leader = |id: i32| cluster.store(id).leadership().borrow().leader;
    wait_until(|| leader(newest).is_some() && leader(newest) == leader(second)).await;
}

/// Commits the values 1 to `count`, and waits until all running voters have applied them.
async fn commit_values(cluster: &Cluster, name: &str, count: u32) {
    let (leader, epoch) = cluster.wait_for_leader().await;
    for n in 1..=count {
        cluster.store(leader).commit(epoch, &[retention_config_record(name, n)]).await.unwrap();
    }
    for node in cluster.nodes.values() {
        wait_until_applied(&node.store, |image| {
            retention_config_value(image, name) == Some(count.to_string())
        })
        .await;
    }
}

/// Runs a scenario in which two voters are restored from backups and elect a leader. The third
/// voter then rejoins with a longer committed log.
async fn assert_voter_rejects_restored_majority(snapshot_after_entries: u64) {
    let mut cluster =
        Cluster::started([1, 2, 3], |it| it.snapshot_after_entries = snapshot_after_entries).await;
    commit_values(&cluster, "shared", 1).await;
    let (newest, _) = cluster.wait_for_leader().await;
    let restored = [newest % 3 + 1, (newest + 1) % 3 + 1];
    for id in restored {
        stop_and_back_up(&mut cluster, id).await;
        cluster.start(id).await;
    }
    commit_values(&cluster, "orders", 40).await;
    for id in restored.into_iter().chain([newest]) {
        cluster.stop_without_transfer(id).await;
    }
    for id in restored {
        restore_and_start(&mut cluster, id).await;
    }
    commit_values(&cluster, "fork", 20).await;

    cluster.start(newest).await;
    let store = cluster.store(newest);
    wait_until(|| store.divergence().is_some()).await;
    let message = store.divergence().unwrap().to_string();
    assert!(message.contains(&format!("forked: controller {newest} has committed")), "{message}");
    let (leader, _) = cluster.wait_for_leader().await;
    wait_until(|| store.leadership().borrow().leader == Some(leader)).await;
    let (_, image) = store.read_including_uncommitted().unwrap();
    assert_eq!(
        (retention_config_value(&image, "orders"), retention_config_value(&image, "fork")),
        (Some("40".into()), None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_rejects_entries_that_contradict_its_committed_log() {
    assert_voter_rejects_restored_majority(10_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_rejects_a_leader_that_has_purged_the_start_of_its_fork() {
    assert_voter_rejects_restored_majority(4).await;
}
