//! Tests that a mode switch does not modify a ZooKeeper ensemble that belongs to another cluster,
//! or that Janus cannot use.

use tests::{Cluster, EnsembleClient, Mode, eventually, with_cluster_in};
use tokio::runtime::Runtime;
use zookeeper_client::{Acls, Client, CreateMode};

fn assert_switch_rejected(cluster: &Cluster, connect: &str, reason: &str) {
    let target = format!("--to zookeeper --zookeeper {connect}");
    cluster.janus(&format!("mode plan {target}")).run().expect_failure(1);
    let error = cluster.janus(&format!("mode switch {target}")).run().expect_failure(1);
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_switch_does_not_overwrite_a_cluster_with_the_same_id() {
    with_cluster_in(Mode::Raft, &[], |ours| {
        let theirs = Cluster::start(Mode::ZooKeeper, &[]);
        theirs.create_topic("theirs", 1, &[]);
        ours.create_topic("ours", 1, &[]);
        let connect = theirs.status()["zookeeper"]["connect"].as_str().unwrap().to_owned();
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(Client::connect(&connect)).unwrap();
        // Give the other cluster's ensemble our cluster ID, so that the switch cannot reject it
        // merely because the IDs differ.
        let id = format!(r#"{{"version":"1","id":{}}}"#, ours.status()["cluster_id"]);
        runtime.block_on(client.set_data("/cluster/id", id.as_bytes(), None)).unwrap();
        assert_switch_rejected(ours, &connect, "metadata of another cluster");

        for number in 1..=3 {
            theirs.kill(&format!("broker {number}"));
            theirs.kill(&format!("controller 10{number}"));
        }
        let is_empty = |path| runtime.block_on(client.list_children(path)).unwrap().is_empty();
        eventually("their sessions expire", || {
            (is_empty("/brokers/ids") && is_empty("/janus/candidates")).then_some(())
        });
        assert_switch_rejected(ours, &connect, "metadata of another cluster");

        let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
        runtime.block_on(client.mkdir("/kafka/kafka-acl/Topic/secret", &persistent)).unwrap();
        assert_switch_rejected(ours, &format!("{connect}/kafka"), "ACLs (/kafka-acl/Topic/secret)");

        // Switch to the same chroot twice: it must be accepted both when new and after an earlier
        // use.
        for _ in 0..2 {
            ours.janus_json(&format!("mode switch --to zookeeper --zookeeper {connect}/ours"));
            ours.janus_json("mode switch --to raft");
        }
        let tree = EnsembleClient::connect(&connect).tree();
        assert!(tree.has("/brokers/topics/theirs") && tree.has("/ours/brokers/topics/ours"));
    });
}
