//! A cluster of the previous release gets this release's defaults and its retention.

use std::path::PathBuf;

use tests::{Cluster, eventually, with_cluster_of_release};

use crate::operations::default_replication::{
    add_min_isr_to_file, assert_rejects_writes_without, isr_sizes, use_coordinators,
    wait_for_min_isr,
};
use crate::protocol::zero_copy;

fn previous_release() -> PathBuf {
    std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set").into()
}

fn finalize(cluster: &Cluster) {
    cluster.wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
    cluster.janus_json("features finalize");
}

#[test]
#[ignore = "slow"]
fn soak_an_upgraded_single_broker_grows_to_three_replicas() {
    let old = previous_release();
    with_cluster_of_release(&old, &["--brokers 1", "--controllers 1"], |cluster| {
        cluster.janus_json("topics create orders");
        cluster.janus_json("topics create scratch");
        use_coordinators(cluster, "orders");
        let file = cluster.data_dir().join("broker-1/server.properties");
        let generated = std::fs::read_to_string(&file).unwrap();
        let is_kept = |it: &&str| !it.contains("replication.factor=") && !it.contains("min.i");
        std::fs::write(&file, Vec::from_iter(generated.lines().filter(is_kept)).join("\n"))
            .unwrap();

        // A file's value takes effect before the upgrade is finalized, and survives a rollback.
        add_min_isr_to_file(cluster, "broker 1", 2);
        cluster.janus_json("restart all");
        wait_for_min_isr(cluster, "orders", "2");
        cluster.janus_of_release(&old, "restart all").run_successfully();
        wait_for_min_isr(cluster, "orders", "2");
        std::fs::write(&file, generated).unwrap();
        cluster.janus_json("restart all");
        wait_for_min_isr(cluster, "orders", "1");

        finalize(cluster);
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

#[test]
#[ignore = "slow"]
fn soak_an_upgraded_deployment_never_serves_a_corrupt_record() {
    let expiration = format!("{}=600000", zero_copy::CHECK_EXPIRATION);
    let settings = ["--controllers 1", &expiration, zero_copy::NO_TAIL_CACHE];
    with_cluster_of_release(&previous_release(), &settings, |cluster| {
        cluster.janus_json("restart all");
        zero_copy::assert_corruption_is_repaired_and_not_served(cluster);
    });
}
