//! Tests that servers reject an empty, outdated or edited metadata store, and lose no record.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tests::{
    Cluster, Mode, Program, SHORT_TIMEOUTS, eventually, http, janus, with_cluster, with_cluster_in,
};

use crate::modes::znodes::zk_cli;

const BROKERS: &[&str] = &["broker 1", "broker 2", "broker 3"];
const CONTROLLERS: &[&str] = &["controller 101", "controller 102", "controller 103"];
const REJECTED: &str = "metadata store rejected";

fn run_on_each(cluster: &Cluster, command: &str, servers: &[&str]) {
    for server in servers {
        cluster.janus_json(&format!("{command} {server}"));
    }
}

fn server_path(cluster: &Cluster, server: &str, name: &str) -> PathBuf {
    cluster.data_dir().join(server.replace(' ', "-")).join(name)
}

fn numbered_lines() -> String {
    (0..100).map(|number| format!("{number}\n")).collect()
}

fn create_and_fill_topic(cluster: &Cluster, topic: &str) {
    cluster.allow_logged_error(REJECTED);
    cluster.create_topic(topic, 1, &[]);
    cluster.janus(&format!("produce {topic}")).input(numbered_lines()).run_successfully();
}

fn assert_intact(cluster: &Cluster, topic: &str) {
    cluster.wait_for_status("the cluster is healthy", |status| status["health"] == "healthy");
    cluster.wait_until_in_sync();
    assert_eq!(
        cluster.kcat(&format!("-C -t {topic} -o beginning -e -q")).run_successfully(),
        numbered_lines()
    );
}

fn replace_controller_disks(cluster: &Cluster) {
    let id = cluster.status()["cluster_id"].as_str().unwrap().to_owned();
    for server in CONTROLLERS {
        fs::remove_dir_all(server_path(cluster, server, "data")).unwrap();
        let config = server_path(cluster, server, "server.properties");
        janus(&format!("format --cluster-id {id} --config")).argument(config).run_successfully();
    }
}

fn reports_rejected_store(status: &Value, kind: &str) -> bool {
    let problem = status["problems"][0].as_str().unwrap_or_default();
    status["health"] == "failing"
        && problem.starts_with(&format!("{REJECTED} as {kind}"))
        && problem.contains("janus mode recover")
}

/// Asserts that local and remote `janus status`, and every server's `/readyz` and metrics, report
/// that the metadata store was rejected.
pub(crate) fn assert_store_rejected(cluster: &Cluster, kind: &str) {
    let status =
        cluster.wait_for_status("the store is rejected", |it| reports_rejected_store(it, kind));
    for server in ["brokers", "controllers"].iter().flat_map(|it| status[it].as_array().unwrap()) {
        let address = server["metrics"].as_str().unwrap();
        eventually("the server is not ready", || {
            std::net::TcpStream::connect(address).ok()?;
            let (code, reason) = http(address, "GET", "/readyz", &[], "");
            (code == 503 && reason.contains(REJECTED)).then_some(())
        });
        let (_, metrics) = http(address, "GET", "/metrics", &[], "");
        assert!(metrics.contains("\njanus_metadata_store_rejected 1\n"), "{metrics}");
    }
    eventually("the brokers report it", || {
        let remote = janus(&format!("--bootstrap {} status -o json", cluster.bootstrap)).run();
        let status: Value = serde_json::from_str(&remote.stdout).ok()?;
        let all_up = status["controllers"].as_array()?.iter().all(|it| it["role"] != "down");
        (reports_rejected_store(&status, kind) && all_up).then_some(())
    });
}

fn check_recovery_from_lost_store(cluster: &Cluster) {
    create_and_fill_topic(cluster, "orders");
    if cluster.mode == Mode::ZooKeeper {
        cluster.allow_logged_error("has lost the metadata");
        cluster.janus_json("kill zookeeper 1");
        fs::remove_dir_all(server_path(cluster, "zookeeper 1", "data/version-2")).unwrap();
        cluster.janus_json("start --no-wait zookeeper 1");
        assert_store_rejected(cluster, "empty");
    }
    run_on_each(cluster, "kill", CONTROLLERS);
    replace_controller_disks(cluster);
    run_on_each(cluster, "start --no-wait", CONTROLLERS);
    assert_store_rejected(cluster, "empty");
    run_on_each(cluster, "kill", BROKERS);
    run_on_each(cluster, "start --no-wait", BROKERS);
    assert_store_rejected(cluster, "empty");
    cluster.janus_json("mode recover --yes");
    assert_intact(cluster, "orders");
}

#[test]
fn an_empty_store_is_rejected_and_recovered_from_restarted_brokers() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], check_recovery_from_lost_store);
}

#[test]
#[ignore = "slow"]
fn soak_an_empty_store_is_rejected_in_every_mode() {
    with_cluster(&[], check_recovery_from_lost_store);
}

/// Runs `test` while the controllers use a wrong chroot in `zookeeper.connect`, then stops them and
/// restores their config files.
fn with_mistyped_chroot(cluster: &Cluster, test: impl FnOnce()) {
    let files = CONTROLLERS.iter().map(|server| server_path(cluster, server, "server.properties"));
    let files: Vec<_> = files.map(|file| (fs::read_to_string(&file).unwrap(), file)).collect();
    for (text, file) in &files {
        let line = text.lines().find(|line| line.starts_with("zookeeper.connect=")).unwrap();
        fs::write(file, text.replace(line, &format!("{line}/janos"))).unwrap();
    }
    run_on_each(cluster, "start --no-wait", CONTROLLERS);
    test();
    run_on_each(cluster, "stop", CONTROLLERS);
    files.iter().for_each(|(text, file)| fs::write(file, text).unwrap());
}

fn check_mistyped_chroot_is_rejected(cluster: &Cluster) {
    create_and_fill_topic(cluster, "orders");
    run_on_each(cluster, "stop", BROKERS);
    run_on_each(cluster, "stop", CONTROLLERS);
    with_mistyped_chroot(cluster, || {
        // Controllers that were active before must reject the empty chroot instead of creating a
        // new cluster in it, even if no broker runs.
        let status = cluster
            .wait_for_status("the store is rejected", |it| reports_rejected_store(it, "empty"));
        let problem = status["store_problem"].as_str().unwrap();
        assert!(problem.contains("no cluster id") && problem.contains("/janos"), "{problem}");
    });

    // Remove all saved metadata, so that only the partition logs show that the cluster is not new.
    // A cluster is in this state at its first start after an upgrade.
    replace_controller_disks(cluster);
    for server in BROKERS {
        fs::remove_file(server_path(cluster, server, "data/janus-metadata-checkpoint")).unwrap();
    }
    with_mistyped_chroot(cluster, || {
        cluster.wait_for_active_controller();
        run_on_each(cluster, "start --no-wait", BROKERS);
        assert_store_rejected(cluster, "empty");
        assert!(cluster.log_dir(1).join(".kafka_cleanshutdown").exists());
    });
    run_on_each(cluster, "start --no-wait", CONTROLLERS);
    assert_intact(cluster, "orders");
}

#[test]
fn correcting_a_mistyped_chroot_brings_everything_back() {
    with_cluster_in(Mode::ZooKeeper, &[SHORT_TIMEOUTS], check_mistyped_chroot_is_rejected);
}

fn replace_with_copy(from: &Path, to: &Path) {
    fs::remove_dir_all(to).ok();
    Program::new("cp").argument("-a").argument(from).argument(to).run_successfully();
}

#[test]
#[ignore = "slow"]
fn soak_a_restored_backup_serves_only_after_a_recovery() {
    let restore = |cluster: &Cluster| {
        let store = if cluster.mode == Mode::Raft { CONTROLLERS } else { &["zookeeper 1"] };
        let restart_with_copy = |from, to| {
            run_on_each(cluster, "kill", store);
            store.iter().for_each(|it| {
                replace_with_copy(&server_path(cluster, it, from), &server_path(cluster, it, to))
            });
            run_on_each(cluster, "start --no-wait", store);
        };
        create_and_fill_topic(cluster, "orders");
        restart_with_copy("data", "backup");
        cluster.wait_until_in_sync();
        create_and_fill_topic(cluster, "newer");
        restart_with_copy("backup", "data");
        assert_store_rejected(cluster, "");
        cluster.janus_json("mode recover --yes");
        assert_intact(cluster, "orders");
        assert_intact(cluster, "newer");
    };
    with_cluster(&[], restore);
}

#[test]
#[ignore = "slow"]
fn soak_a_store_with_edited_znodes_is_rejected() {
    let edit = |cluster: &Cluster| {
        create_and_fill_topic(cluster, "orders");
        cluster.allow_logged_error("/config/topics/orders cannot be read");
        let configure = |value| zk_cli(cluster, &format!("set /config/topics/orders {value}"));
        for edited in [r#"{"version":1,"config":{"retention.ms":"1"}}"#, "malformed"] {
            configure(edited);
            if edited != "malformed" {
                cluster.wait_for_status("the active controller warns", |status| {
                    status["health"] == "degraded" && status["store_problem"].is_string()
                });
            }
            zk_cli(cluster, "delete /controller");
            assert_store_rejected(cluster, "edited");
            configure(r#"{"version":1,"config":{}}"#);
            assert_intact(cluster, "orders");
        }
        run_on_each(cluster, "kill", CONTROLLERS);
        zk_cli(cluster, "deleteall /brokers/topics/orders");
        replace_controller_disks(cluster);
        run_on_each(cluster, "start --no-wait", CONTROLLERS);
        assert_store_rejected(cluster, "edited");
        cluster.janus_json("mode recover --yes");
        assert_intact(cluster, "orders");
    };
    with_cluster_in(Mode::ZooKeeper, &[], edit);
}
