//! Voters that were restored from backups of different times.

use std::fs;
use std::process::Command;

use metadata::MetadataStore;

use crate::support::{Cluster, applied, record, until, value};

async fn stop_and_back_up(cluster: &mut Cluster, id: i32) {
    cluster.stop(id).await;
    let directory = &cluster.configs[&id].directory;
    let backup = directory.with_extension("backup");
    assert!(Command::new("cp").arg("-a").arg(directory).arg(backup).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_knows_another_leader_of_the_term_follows_again() {
    let mut cluster = Cluster::started([1, 2, 3], |_| {}).await;
    let (newest, epoch) = cluster.leader().await;
    let (first, second) = (newest % 3 + 1, (newest + 1) % 3 + 1);
    // The backup of `second` has the longer log, so it wins the election after the restore.
    for id in [first, second] {
        cluster.store(newest).commit(epoch, &[record("orders", id)]).await.unwrap();
        applied(cluster.store(id), |image| value(image, "orders") == Some(id.to_string())).await;
        stop_and_back_up(&mut cluster, id).await;
        cluster.start(id).await;
    }
    cluster.stop(second).await;
    cluster.store(newest).commit(epoch, &[record("orders", "newest")]).await.unwrap();
    cluster.store(newest).transfer_leadership(Some(first)).await.unwrap();
    cluster.leader_after(epoch).await;
    cluster.stop(newest).await;
    cluster.stop(first).await;

    for id in [first, second] {
        let directory = cluster.configs[&id].directory.clone();
        fs::remove_dir_all(&directory).unwrap();
        fs::remove_file(directory.with_extension("checkpoint")).unwrap();
        fs::rename(directory.with_extension("backup"), &directory).unwrap();
        cluster.start(id).await;
    }
    assert_eq!(cluster.leader().await.0, second);
    cluster.start(newest).await;
    let leader = |id: i32| cluster.store(id).leadership().borrow().leader;
    until(|| leader(newest).is_some() && leader(newest) == leader(second)).await;
}
