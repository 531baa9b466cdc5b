//! Acknowledged commits survive a `kill -9` in the middle of commits.
//!
//! The controller is a child process that runs this test binary with a data directory.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{eventually, retention_config_record, retention_config_value};
use metadata::MetadataStore;
use metadata_raft::{RaftConfig, RaftStore, Voter};

const DIRECTORY: &str = "JANUS_TEST_CRASH_DIRECTORY";
const COMMITS: usize = 40;

pub(crate) fn config(directory: &Path) -> RaftConfig {
    let endpoint = "127.0.0.1:1".to_owned();
    RaftConfig {
        node_id: 1,
        cluster_id: "crash".into(),
        group: uuid::Uuid::nil(),
        directory: directory.join("metadata"),
        directory_id: uuid::Uuid::from_u128(1),
        initial_controllers: vec![Voter { id: 1, endpoint, directory_id: None }],
        election_timeout_ms: 1000,
        heartbeat_interval_ms: 150,
        // Snapshot often, so that the test covers several snapshots and log purges.
        snapshot_after_entries: 15,
        generation: 1,
        addresses: Default::default(),
        peer_address_map: Default::default(),
        secret: None,
        tls: None,
        fast_failover: true,
    }
}

pub(crate) async fn wait_for_leader_epoch(store: &RaftStore) -> metadata::ControllerEpoch {
    let mut leadership = store.leadership();
    eventually(leadership.wait_for(|it| it.leader.is_some())).await.unwrap().epoch
}

/// The child process, which commits and prints in an endless loop. In a normal test run it returns
/// immediately.
#[tokio::test]
async fn child() {
    let Some(directory) = std::env::var_os(DIRECTORY) else { return };
    let store = RaftStore::open(config(Path::new(&directory))).await.unwrap();
    let epoch = wait_for_leader_epoch(&store).await;
    println!("epoch {}", epoch.term);
    for number in 0..u64::MAX {
        let name = format!("{}-{number}", epoch.term);
        store.commit(epoch, &[retention_config_record(&name, number)]).await.unwrap();
        println!("committed {name}");
    }
}

#[tokio::test]
async fn acknowledged_commits_survive_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let (mut acknowledged, mut terms) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "crash::child", "--nocapture", "--test-threads", "1"])
            .env(DIRECTORY, directory.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut commits = 0;
        for line in lines {
            // Match anywhere in the line, because the test harness prefixes the child's first
            // output line with the test name.
            if let Some((_, term)) = line.split_once("epoch ") {
                terms.push(term.parse::<u64>().unwrap());
            }
            if let Some(name) = line.strip_prefix("committed ") {
                acknowledged.push(name.to_owned());
                commits += 1;
                if commits == COMMITS {
                    child.kill().unwrap();
                }
            }
        }
        assert!(commits >= COMMITS, "the child ended by itself after {commits}");
        child.wait().unwrap();
    }
    assert!(terms.is_sorted_by(|a, b| a < b), "a vote was forgotten: {terms:?}");

    let store = RaftStore::open(config(directory.path())).await.unwrap();
    let epoch = wait_for_leader_epoch(&store).await;
    assert!(epoch.term > *terms.last().unwrap());
    let (_, image) = store.load().await.unwrap();
    for name in &acknowledged {
        assert!(retention_config_value(&image, name).is_some(), "{name} was lost");
    }
    store.close().await;
}
