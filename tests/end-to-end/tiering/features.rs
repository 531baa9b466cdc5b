//! Tiered topics under the operations of a cluster.

use tests::{Mode, eventually, with_cluster, with_cluster_in};

use super::{TIERED, local_bytes, read, settings, wait_until_tiered, write};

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

#[test]
#[ignore = "make soak"]
fn soak_a_mirror_copies_the_tiered_records_of_its_source() {
    with_cluster(&settings(&["--tiered"]), |source| {
        source.create_topic("orders", 1, &TIERED);
        write(source, "orders", 1, 8);
        wait_until_tiered(source, "orders");
        let records = read(source, "orders");
        with_cluster_in(source.mode, &settings(&[]), |target| {
            let file = target.scratch_dir().join("source.properties");
            std::fs::write(&file, format!("bootstrap.servers={}", source.bootstrap)).unwrap();
            let _copier =
                target.janus("mirror run standby --topics orders --source").argument(file).start();
            eventually("the mirror has every record", || {
                let exists = target.janus("topics describe orders").run().status.success();
                (exists && read(target, "orders") == records).then_some(())
            });
            let described = target.janus_json("topics describe orders").to_string();
            assert!(!described.contains("remote.storage"), "{described}");
        });
    });
}
