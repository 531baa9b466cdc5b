//! Tiered topics under the operations of a cluster.

use std::path::PathBuf;

use tests::{BackgroundProcess, Cluster, Mode, eventually, with_cluster, with_cluster_in};

use super::{TIERED, local_bytes, read, settings, status, wait_until_tiered, write};

#[test]
#[ignore = "make soak"]
fn soak_a_new_replica_copies_only_the_local_log_and_leads_after_a_mode_switch() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        let configs: String = TIERED.iter().map(|it| format!(" --config {it}")).collect();
        cluster.janus_json(&format!(
            "topics create orders --partitions 1 --replication-factor 1{configs}"
        ));
        cluster.janus_json("topics move orders --to 1");
        write(cluster, "orders", 1, 20);
        wait_until_tiered(cluster, "orders");
        let records = read(cluster, "orders");
        let other = if cluster.mode == Mode::Raft { Mode::ZooKeeper } else { Mode::Raft };
        cluster.janus_json(&format!("mode switch --to {other}"));

        cluster.janus_json("topics alter orders --config local.retention.bytes=1000000000");
        cluster.janus_json("topics move orders --to 2");
        assert!((1..=2 << 20).contains(&local_bytes(cluster, 2, "orders")));
        assert!(read(cluster, "orders") == records, "the new replica serves other records");
        let more = write(cluster, "orders", 2, 3);
        assert_eq!(read(cluster, "orders").len(), records.len() + more);
        cluster.janus_json("tier status --verify");
    });
}

fn source_file(source: &Cluster) -> PathBuf {
    let file = source.scratch_dir().join("source.properties");
    std::fs::write(&file, format!("bootstrap.servers={}", source.bootstrap)).unwrap();
    file
}

fn start_copier(source: &Cluster, target: &Cluster, words: &str) -> BackgroundProcess {
    let run = target.janus(&format!("mirror run {words} --topics orders --source"));
    run.argument(source_file(source)).start()
}

fn wait_until_equal(source: &Cluster, target: &Cluster) {
    let records = read(source, "orders");
    eventually("the mirror has the records of its source", || {
        let exists = target.janus("topics describe orders").run().status.success();
        (exists && read(target, "orders") == records).then_some(())
    });
}

#[test]
#[ignore = "make soak"]
fn soak_a_tiered_mirror_follows_a_tiered_source_through_a_failover_and_a_failback() {
    with_cluster(&settings(&["--tiered"]), |old| {
        old.allow_logged_error("stopped replicating");
        old.create_topic("orders", 1, &TIERED);
        write(old, "orders", 1, 8);
        wait_until_tiered(old, "orders");
        with_cluster_in(old.mode, &settings(&["--tiered", "log.local.retention.bytes=1"]), |new| {
            let copier = start_copier(old, new, "standby --tiered");
            wait_until_equal(old, new);
            write(old, "orders", 4, 2);
            wait_until_equal(old, new);
            wait_until_tiered(new, "orders");
            old.janus_json("topics delete-records orders --partition 0 --before 300 --yes");
            wait_until_equal(old, new);
            assert_eq!(status(new, "orders")["tiers"][0]["start_offset"], 300);

            // The old cluster tiers records that the new one never gets.
            drop(copier);
            write(old, "orders", 2, 4);
            wait_until_tiered(old, "orders");
            let given_up = read(old, "orders");
            new.janus_json("mirror failover standby --yes");
            write(new, "orders", 3, 4);
            wait_until_tiered(new, "orders");

            let _copier = start_copier(new, old, "back --existing");
            let resume = format!("mirror resume back --source {}", source_file(new).display());
            eventually("the topic is a stopped mirror", || {
                old.janus(&resume).run().stderr.contains("with its tier of").then_some(())
            });
            old.janus_json(&format!("{resume} --yes"));
            wait_until_equal(new, old);
            let tiers = eventually("the partition has a new tier", || {
                status(old, "orders")["tiers"].as_array().filter(|it| it.len() == 2).cloned()
            });
            let stray = tiers.iter().find(|it| it["state"] == "stray").unwrap();
            old.janus_json("tier restore orders --as given-up");
            let restored = read(old, "given-up");
            assert!(!restored.is_empty() && given_up.starts_with(&restored), "{stray}");
        });
    });
}
