//! The replication factor and the minimum ISR where nobody has chosen them, or only the files have.

use std::collections::BTreeSet;

use tests::{Cluster, eventually, with_cluster};

/// The numbers of in-sync replicas that the topic's partitions have.
pub(crate) fn isr_sizes(cluster: &Cluster, topic: &str) -> BTreeSet<usize> {
    let described = cluster.janus_json(&format!("topics describe {topic}"));
    let partitions = described[0]["partitions"].as_array().unwrap();
    partitions.iter().map(|it| it["isr"].as_array().unwrap().len()).collect()
}

pub(crate) fn wait_for_min_isr(cluster: &Cluster, topic: &str, wanted: &str) {
    eventually("the minimum ISR is in force", || {
        let all = cluster.janus(&format!("config get topic {topic} --all")).run_successfully();
        let words = Vec::from_iter(all.split_whitespace());
        words.windows(2).any(|it| it == ["min.insync.replicas", wanted]).then_some(())
    });
    cluster.wait_for_metadata();
}

/// Writes a transaction and commits an offset, which creates the internal topics.
pub(crate) fn use_coordinators(cluster: &Cluster, topic: &str) {
    cluster.kcat(&format!("-P -t {topic} -X transactional.id=t")).input("a\n").run_successfully();
    cluster
        .janus(&format!("consume {topic} --group g --from-beginning --max 1"))
        .run_successfully();
}

/// Stops the brokers, and checks that the only one left does not acknowledge a write.
pub(crate) fn assert_rejects_writes_without(cluster: &Cluster, topic: &str, brokers: &[i64]) {
    for id in brokers {
        cluster.kill(&format!("broker {id}"));
    }
    eventually("the ISR has shrunk", || (isr_sizes(cluster, topic) == [1].into()).then_some(()));
    let produce = cluster.janus(&format!("produce {topic} --timeout 2")).input("b\n");
    let rejected = produce.run().expect_failure(1);
    assert!(rejected.contains("min.insync.replicas is 2"), "{rejected}");
}

pub(crate) fn add_min_isr_to_file(cluster: &Cluster, server: &str, value: u8) {
    let file = cluster.data_dir().join(server.replace(' ', "-")).join("server.properties");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, format!("{text}\nmin.insync.replicas={value}\n")).unwrap();
}

#[test]
fn topics_gain_replicas_and_a_higher_minimum_as_brokers_join() {
    let settings = [
        "--brokers 1",
        "--controllers 1",
        "offsets.topic.num.partitions=3",
        "transaction.state.log.num.partitions=3",
    ];
    with_cluster(&settings, |cluster| {
        cluster.janus_json("topics create orders --partitions 2");
        cluster.janus_json("topics create scratch --replication-factor 1");
        use_coordinators(cluster, "orders");
        for brokers in [2, 3] {
            cluster.janus_json("brokers add");
            for topic in ["orders", "__consumer_offsets", "__transaction_state"] {
                eventually("the topic has gained a replica", || {
                    (isr_sizes(cluster, topic) == [brokers].into()).then_some(())
                });
                wait_for_min_isr(cluster, topic, if brokers < 3 { "1" } else { "2" });
            }
        }
        assert_eq!(isr_sizes(cluster, "scratch"), [1].into());
        let status = cluster.wait_until_in_sync();
        assert!(!status.to_string().contains("--replication-factor"), "{status}");

        assert_rejects_writes_without(cluster, "orders", &[1, 2]);
        cluster.janus_json("topics create late");
        let late = cluster.janus_json("topics describe late");
        assert_eq!(late[0]["partitions"][0]["replicas"].as_array().unwrap().len(), 3);
    });
}

#[test]
fn the_highest_minimum_in_any_file_applies_unless_a_user_sets_one() {
    with_cluster(&["--brokers 2"], |cluster| {
        cluster.janus_json("topics create orders");
        wait_for_min_isr(cluster, "orders", "1");
        let standby = if cluster.wait_for_active_controller() == 101 { 102 } else { 101 };
        for (server, value) in [(format!("controller {standby}"), 3), ("broker 2".into(), 2)] {
            add_min_isr_to_file(cluster, &server, value);
            cluster.janus_json(&format!("restart {server}"));
            wait_for_min_isr(cluster, "orders", "3");
        }
        cluster.janus_json(&format!("stop controller {standby}"));
        cluster.janus_json(&format!("quorum remove {standby}"));
        wait_for_min_isr(cluster, "orders", "2");
        cluster.wait_until_in_sync();
        assert_rejects_writes_without(cluster, "orders", &[2]);

        cluster.janus_json("config set broker default min.insync.replicas=1");
        cluster.janus("produce orders").input("c\n").run_successfully();
        cluster.janus_json("config unset broker default min.insync.replicas");
        wait_for_min_isr(cluster, "orders", "2");
    });
}
