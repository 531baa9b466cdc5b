//! A cluster of the previous release gets this release's defaults for replication.

use std::path::PathBuf;

use tests::{Cluster, eventually, with_cluster_of_release};

use crate::operations::default_replication::{
    add_min_isr_to_file, assert_rejects_writes_without, isr_sizes, use_coordinators,
    wait_for_min_isr,
};

/// Removes the replication settings that the previous `janus up` wrote.
fn remove_replication_settings(cluster: &Cluster) {
    for server in std::fs::read_dir(cluster.data_dir()).unwrap() {
        let file = server.unwrap().path().join("server.properties");
        if let Ok(text) = std::fs::read_to_string(&file) {
            let is_kept = |it: &&str| !it.contains("replication.factor=") && !it.contains("min.i");
            std::fs::write(file, Vec::from_iter(text.lines().filter(is_kept)).join("\n")).unwrap();
        }
    }
}

#[test]
#[ignore = "make soak"]
fn soak_an_upgraded_single_broker_grows_to_three_replicas() {
    let old = std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set");
    let old = PathBuf::from(old);
    with_cluster_of_release(&old, &["--brokers 1", "--controllers 1"], |cluster| {
        cluster.janus_json("topics create orders");
        cluster.janus_json("topics create scratch");
        use_coordinators(cluster, "orders");
        remove_replication_settings(cluster);

        // A file's value takes effect before the upgrade is finalized, and survives a rollback.
        add_min_isr_to_file(cluster, "broker 1", 2);
        cluster.janus_json("restart all");
        wait_for_min_isr(cluster, "orders", "2");
        cluster.janus_of_release(&old, "restart all").run_successfully();
        wait_for_min_isr(cluster, "orders", "2");
        remove_replication_settings(cluster);
        cluster.janus_json("restart all");
        wait_for_min_isr(cluster, "orders", "1");

        cluster.wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
        cluster.janus_json("features finalize");
        cluster.janus_json("topics create payments");
        cluster.janus_json("brokers add");
        cluster.janus_json("brokers add");
        eventually("the new topic has grown", || {
            (isr_sizes(cluster, "payments") == [3].into()).then_some(())
        });
        let names_command =
            |it: &serde_json::Value| it.to_string().contains("--replication-factor");
        cluster.wait_for_status("the older topics are reported", names_command);
        cluster.janus_json("topics move scratch --replication-factor 1");
        cluster.janus_json(
            "topics move orders __consumer_offsets __transaction_state --replication-factor 3",
        );
        cluster.wait_for_status("no topic is reported", |it| !names_command(it));
        for topic in ["orders", "__consumer_offsets", "__transaction_state"] {
            wait_for_min_isr(cluster, topic, "2");
        }
        assert_rejects_writes_without(cluster, "orders", &[1, 2]);
    });
}
