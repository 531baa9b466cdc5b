//! Tests a recovery after the metadata store and its disks are lost under load. The lost disks
//! unexpectedly come back after the recovery.

use std::fs;

use serde_json::{Value, json};
use tests::{
    Cluster, FULL_ENSEMBLE, Mode, SHORT_TIMEOUTS, eventually, print_uncaptured, with_cluster,
    with_cluster_in,
};

use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};

/// The servers that hold the metadata, except for one surviving controller.
fn store_servers_to_lose(cluster: &Cluster) -> Vec<String> {
    let (kind, ids) = match cluster.mode {
        Mode::Raft => ("controller", 102..=103),
        Mode::ZooKeeper => ("zookeeper", 1..=3),
    };
    ids.map(|id| format!("{kind} {id}")).collect()
}

/// Renames each server's directory `from` to `to`, to simulate losing a disk or getting it back.
fn move_disks(cluster: &Cluster, servers: &[String], from: &str, to: &str) {
    for server in servers {
        let folder = cluster.data_dir().join(server.replace(' ', "-"));
        fs::rename(folder.join(from), folder.join(to)).unwrap();
    }
}

fn user_topic_names(cluster: &Cluster) -> Vec<String> {
    let topics = cluster.janus_json("topics list");
    let names = topics.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned());
    names.filter(|name| !name.starts_with("__")).collect()
}

#[test]
#[ignore = "slow"]
fn soak_a_cluster_recovers_from_a_lost_store_and_ignores_it_when_it_returns() {
    with_cluster(&[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        cluster.create_topic("before", 3, &["retention.ms=86400000"]);
        let command = match cluster.mode {
            Mode::Raft => "quorum recover --yes",
            Mode::ZooKeeper => "mode recover --yes",
        };
        let refused = cluster.janus(command).run().expect_failure(1);
        assert!(refused.contains("nothing is lost"), "{refused}");

        let victims = store_servers_to_lose(cluster);
        let load = under_load(cluster, |load| {
            let known = cluster.status();
            load.start_phase("the store is lost");
            for server in &victims {
                cluster.janus_json(&format!("kill {server}"));
            }
            move_disks(cluster, &victims, "data", "lost");
            let recovered = cluster.janus_json(command);
            print_uncaptured(format!("  {recovered}"));
            assert_eq!(
                (&recovered["result"], &recovered["mode"]),
                (&json!("recovered"), &json!("raft"))
            );
            assert_eq!(recovered["generation"], 3);
            for count in ["topics", "partitions"] {
                assert_eq!(recovered[count], known[count], "{count}: {known}");
            }
            let from = recovered["from"].as_str().unwrap();
            assert!(
                from.starts_with("broker"),
                "brokers know everything that was answered: {from}"
            );
            wait_for_acknowledgements(load);
            cluster.create_topic("after", 3, &[]);
            cluster.wait_for_status("all partitions are led", |status| status["offline"] == 0);

            load.start_phase("the lost servers return");
            move_disks(cluster, &victims, "lost", "data");
            for server in &victims {
                cluster.janus_json(&format!("start --no-wait {server}"));
            }
            if cluster.mode == Mode::Raft {
                cluster.wait_for_status("they stand by", |status| {
                    let controllers = status["controllers"].as_array().unwrap().iter();
                    controllers.filter(|it| it["role"] == "observer").count() == 2
                });
                eventually("they follow the new quorum", || {
                    let mode = cluster.janus_json("mode status");
                    let mut controllers = mode["controllers"].as_array()?.iter();
                    controllers.all(|controller| controller["generation"] == 3).then_some(())
                });
            }
            cluster.create_topic("later", 3, &[]);
            let mode = cluster.janus_json("mode status");
            assert_eq!((&mode["mode"], &mode["generation"]), (&json!("raft"), &json!(3)), "{mode}");
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&load);
        assert_eq!(user_topic_names(cluster), ["after", "before", "later", "orders"]);
        let before = cluster.janus_json("topics describe before");
        assert!(before.to_string().contains("86400000"), "{before}");

        if cluster.mode == Mode::Raft {
            for id in [102, 103] {
                let status = cluster.status();
                let controllers = status["controllers"].as_array().unwrap().iter();
                let found: Vec<&Value> = controllers.filter(|it| it["id"] == id).collect();
                let endpoint = found[0]["endpoint"].as_str().unwrap();
                cluster.janus_json(&format!("quorum add {id}@{endpoint}"));
            }
            cluster.kill("controller active");
            cluster.create_topic("last", 3, &[]);
        } else {
            // Check that the cluster can switch back to the ZooKeeper ensemble that was lost and
            // returned.
            cluster.janus_json("mode switch --to zookeeper");
            cluster.create_topic("last", 3, &[]);
        }
    });
}

/// ZooKeeper can restart empty, for example if its volumes are not persistent. Controllers must not
/// treat that as a new cluster, because continuing with empty metadata would delete every log.
#[test]
#[ignore = "slow"]
fn soak_an_ensemble_that_comes_back_empty_is_not_taken_for_a_new_cluster() {
    with_cluster_in(Mode::ZooKeeper, &[SHORT_TIMEOUTS, FULL_ENSEMBLE], |cluster| {
        cluster.allow_logged_error("metadata store rejected");
        cluster.allow_logged_error("has lost the metadata");
        cluster.create_topic("orders", 1, &[]);
        cluster.kcat("-P -t orders -X acks=all").input("a record\n").run_successfully();
        let ensemble = store_servers_to_lose(cluster);
        for server in &ensemble {
            cluster.janus_json(&format!("kill {server}"));
        }
        move_disks(cluster, &ensemble, "data", "lost");
        for server in &ensemble {
            let folder = cluster.data_dir().join(server.replace(' ', "-"));
            fs::create_dir(folder.join("data")).unwrap();
            fs::copy(folder.join("lost/myid"), folder.join("data/myid")).unwrap();
            cluster.janus_json(&format!("start --no-wait {server}"));
        }
        eventually("every controller has noticed", || {
            let logs = cluster.logs();
            let noticed = |log: &&(String, String)| {
                log.0.starts_with("controller") && log.1.contains("has lost the metadata")
            };
            (logs.iter().filter(noticed).count() == 3).then_some(())
        });
        cluster.janus_json("mode recover --yes");
        assert_eq!(user_topic_names(cluster), ["orders"]);
        let read = cluster.kcat("-C -t orders -o beginning -e -q").run_successfully();
        assert_eq!(read, "a record\n");
    });
}

/// `janus mode recover` must refuse to run while the standbys are only waiting for a paused
/// controller's ZooKeeper session to expire.
#[test]
fn a_paused_controller_is_not_mistaken_for_a_lost_store() {
    with_cluster_in(
        Mode::ZooKeeper,
        &[SHORT_TIMEOUTS, "zookeeper.session.timeout.ms=30000"],
        |cluster| {
            let active = cluster.wait_for_active_controller();
            cluster.janus_json(&format!("pause controller {active}"));
            let refused = cluster.janus("mode recover --yes").run().expect_failure(1);
            assert!(refused.contains("nothing is lost"), "{refused}");
            cluster.janus_json(&format!("resume controller {active}"));
            cluster.create_topic("orders", 1, &[]);
        },
    );
}

/// Recovers the raft quorum from the only surviving controller, whose metadata lacks a newer topic.
#[test]
fn topics_missing_from_the_recovered_metadata_become_strays() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("before", 1, &[]);
        cluster.janus_json("stop controller 101");
        cluster.create_topic("newer", 1, &[]);
        cluster.kcat("-P -t newer -X acks=all").input("a record\n").run_successfully();
        let lost = ["controller 102", "controller 103"].map(str::to_owned);
        for server in &lost {
            cluster.janus_json(&format!("kill {server}"));
        }
        move_disks(cluster, &lost, "data", "lost");
        // Pause the brokers, so that the recovery cannot use their newer metadata.
        for broker in 1..=3 {
            cluster.janus_json(&format!("pause broker {broker}"));
        }
        cluster.janus_json("start --no-wait controller 101");
        let recovered = cluster.janus_json("quorum recover --yes");
        assert_eq!(recovered["from"], "the store of controller 101", "{recovered}");
        for broker in 1..=3 {
            cluster.janus_json(&format!("resume broker {broker}"));
        }
        eventually("it is set aside", || {
            let entries = fs::read_dir(cluster.log_dir(1)).unwrap().flatten();
            let names = entries.map(|entry| entry.file_name().into_string().unwrap());
            names.into_iter().find(|it| it.starts_with("newer-0.") && it.ends_with("-stray"))
        });
        cluster.wait_until_in_sync();
        assert_eq!(user_topic_names(cluster), ["before"]);
    });
}
