//! This release meets a cluster of the previous one that was never finalized.

use std::fs;
use std::path::{Path, PathBuf};

use metadata::features::{FLOOR, LATEST};
use tests::{Cluster, Mode, Program, binaries, eventually, with_cluster_of_release};

use super::{CONTROLLERS, Operator};
use crate::modes::znodes::zk_cli;
use crate::support::load::{assert_no_violations, under_load};

fn released() -> PathBuf {
    std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set").into()
}

fn produce(cluster: &Cluster, old: &Path, topic: &str) {
    cluster
        .janus_of_release(old, &format!("topics create {topic} --partitions 1"))
        .run_successfully();
    cluster.kcat(&format!("-P -t {topic} -X acks=all")).input("paid\n").run_successfully();
}

fn assert_intact(cluster: &Cluster, topic: &str) {
    cluster.wait_until_in_sync();
    assert_eq!(
        cluster.kcat(&format!("-C -t {topic} -o beginning -e -q")).run_successfully(),
        "paid\n"
    );
}

fn start_this_release(cluster: &Cluster) {
    let error = cluster.janus("up --detach").run().expect_failure(1);
    assert!(error.contains("janus features finalize"), "{error}");
}

fn migrate(cluster: &Cluster) {
    cluster.wait_for_status("it can be migrated", |it| it["features"]["can_finalize"] == true);
    assert_eq!(cluster.janus_json("features finalize")["result"], "finalized");
}

#[test]
#[ignore = "slow"]
fn soak_a_server_that_is_rolled_in_below_the_floor_exits_and_the_previous_release_returns() {
    let (old, new) = (released(), binaries());
    for level in [1, FLOOR - 1] {
        with_cluster_of_release(&old, &[&format!("--feature janus.version={level}")], |cluster| {
            let report = under_load(cluster, |load| {
                let operator = Operator { cluster, load, old: &old, new: &new };
                for (role, id) in [("broker", 2), ("controller", 103)] {
                    load.start_phase(&format!("upgrade {role} {id} by mistake"));
                    cluster.janus_of_release(&old, &format!("stop {role} {id}")).run_successfully();
                    let properties =
                        cluster.data_dir().join(format!("{role}-{id}/server.properties"));
                    let server =
                        Program::new(new.join(format!("janus-{role}"))).argument(properties);
                    let error = server.run().expect_failure(2);
                    let advice =
                        format!("janus.version {level}, and a rolling upgrade needs level {FLOOR}");
                    assert!(error.contains(&advice), "{error}");
                    cluster
                        .janus_of_release(&old, &format!("start {role} {id}"))
                        .run_successfully();
                    operator.wait_until_healthy();
                }
                cluster.wait_for_status("it can be finalized", |it| {
                    it["features"]["can_finalize"] == true
                });
                cluster.janus_of_release(&old, "features finalize").run_successfully();
                operator.upgrade_controllers_first();
                operator.finalize();
            });
            assert_no_violations(&report);
            assert_eq!(cluster.janus_json("features")["finalized"]["janus.version"], LATEST);
        });
    }
}

#[test]
#[ignore = "slow"]
fn soak_the_previous_release_returns_until_the_migration_which_adopts_kafkas_acls() {
    let old = released();
    let settings = ["--feature janus.version=2", "janus.zookeeper.ignored.metadata=acls"];
    with_cluster_of_release(&old, &settings, |cluster| {
        produce(cluster, &old, "orders");
        if cluster.mode == Mode::ZooKeeper {
            let acl = r#"{"version":1,"acls":[{"principal":"User:kafka-era","permissionType":"Deny","operation":"Read","host":"*"}]}"#;
            for words in
                ["/kafka-acl", "/kafka-acl/Topic", &format!("/kafka-acl/Topic/orders {acl}")]
            {
                zk_cli(cluster, &format!("create {words}"));
            }
        }
        for _ in 0..2 {
            cluster.janus_of_release(&old, "up --detach").run_successfully();
            assert_intact(cluster, "orders");
            cluster.janus_of_release(&old, "down").run_successfully();
            start_this_release(cluster);
            let dry_run = cluster.janus("features finalize --dry-run").run().assert_success();
            assert_eq!(dry_run.stderr.contains("Apache Kafka"), cluster.mode == Mode::ZooKeeper);
            cluster.janus_json("down");
        }
        start_this_release(cluster);
        migrate(cluster);
        assert_intact(cluster, "orders");
        let export = cluster.janus("metadata export").run_successfully();
        assert_eq!(export.contains("kafka-era"), cluster.mode == Mode::ZooKeeper);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_restored_store_of_level_1_is_recovered_instead_of_migrated() {
    let old = released();
    with_cluster_of_release(&old, &["--feature janus.version=1"], |cluster| {
        cluster.allow_logged_error("metadata store rejected");
        let store: &[&str] =
            if cluster.mode == Mode::Raft { &CONTROLLERS } else { &["zookeeper 1"] };
        let stop_and_copy = |from, to| {
            cluster.janus_of_release(&old, "down").run_successfully();
            for server in store.iter().map(|it| cluster.data_dir().join(it.replace(' ', "-"))) {
                fs::remove_dir_all(server.join(to)).ok();
                let copy = Program::new("cp").argument("-a");
                copy.argument(server.join(from)).argument(server.join(to)).run_successfully();
            }
        };
        produce(cluster, &old, "orders");
        stop_and_copy("data", "backup");
        cluster.janus_of_release(&old, "up --detach").run_successfully();
        produce(cluster, &old, "newer");
        stop_and_copy("backup", "data");

        cluster.janus_json("start --no-wait all");
        cluster.wait_for_status("the store is rejected", |it| {
            it["store_problem"].as_str().is_some_and(|it| it.contains("metadata store rejected"))
        });
        cluster.janus("features finalize").run().expect_failure(1);
        cluster.janus_json("mode recover --yes");
        assert_intact(cluster, "orders");
        assert_intact(cluster, "newer");
        assert_eq!(cluster.janus_json("features")["finalized"]["janus.version"], FLOOR);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_mode_switch_of_the_previous_release_is_aborted_before_the_migration() {
    let old = released();
    let settings = ["--feature janus.version=4", "broker.session.timeout.ms=600000"];
    with_cluster_of_release(&old, &settings, |cluster| {
        produce(cluster, &old, "orders");
        if cluster.mode == Mode::ZooKeeper {
            cluster.janus_of_release(&old, "mode switch --to raft").run_successfully();
        }
        // The switch waits for a broker that does not reach the ensemble.
        cluster.janus_of_release(&old, "pause broker 3").run_successfully();
        let switch = cluster.janus_of_release(&old, "mode switch --to zookeeper").start();
        eventually("the switch waits", || {
            let status = cluster.janus_of_release(&old, "mode status -o json").run();
            (status.stdout + &status.stderr).contains("broker 3 must reach").then_some(())
        });
        drop(switch);
        cluster.janus_of_release(&old, "kill all").run_successfully();

        start_this_release(cluster);
        let error = cluster.janus("features finalize").run().expect_failure(1);
        assert!(error.contains("janus mode abort"), "{error}");
        assert_eq!(cluster.janus_json("mode abort")["aborted"], true);
        migrate(cluster);
        assert_intact(cluster, "orders");
        assert_eq!(cluster.status()["mode"], "raft");
    });
}
