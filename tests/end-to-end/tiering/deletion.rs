//! Retention, DeleteRecords, and the end of a tier.

use tests::{Cluster, eventually, with_cluster};

use super::{TIERED, bucket, files, objects, read, settings, status, wait_until_tiered, write};

fn wait_until_purged(cluster: &Cluster) {
    eventually("the tiers have no key and no record", || {
        let has_no_record = status(cluster, "")["tiers"].as_array()?.is_empty();
        (has_no_record && files(&bucket(cluster).join("tiers")).is_empty()).then_some(())
    });
}

#[test]
fn clients_cannot_tell_a_tiered_topic_from_its_twin_and_its_deletion_empties_the_bucket() {
    with_cluster(&settings(&["--tiered", "janus.remote.object.bytes=131072"]), |cluster| {
        cluster.create_topic("tiered", 1, &TIERED);
        cluster.create_topic("twin", 1, &[]);
        cluster.python("tiered.py", "fill-twins 7 tiered twin").run_successfully();
        wait_until_tiered(cluster, "tiered");
        let first = objects(cluster).remove(0);
        cluster.python("tiered.py", "compare-twins 7 tiered twin").run_successfully();
        eventually("the deleted records are gone", || (!first.exists()).then_some(()));
        cluster.janus_json("topics delete tiered --yes");
        wait_until_purged(cluster);
    });
}

#[test]
fn invalid_settings_are_rejected_and_lose_no_tier() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        cluster.create_topic("orders", 1, &TIERED);
        let create = "topics create other --config remote.storage.enable=true --config";
        for (words, reason) in [
            (format!("{create} cleanup.policy=compact"), "compacted"),
            (
                format!("{create} retention.ms=5 --config local.retention.ms=6"),
                "more than retention.ms",
            ),
            ("topics alter orders --config cleanup.policy=compact".into(), "compacted"),
            ("topics alter orders --config remote.storage.enable=false".into(), "without deleting"),
            (
                "topics alter orders --delete-config remote.storage.enable".into(),
                "without deleting",
            ),
        ] {
            let error = cluster.janus(&words).run().expect_failure(1);
            assert!(error.contains(reason), "{words}: {error}");
        }
        let error = cluster.janus("tier status other").run().expect_failure(1);
        assert!(error.contains("is not tiered"), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn soak_retention_and_disabling_move_the_start_for_every_leader() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        cluster.create_topic("orders", 1, &TIERED);
        write(cluster, "orders", 1, 12);
        wait_until_tiered(cluster, "orders");
        let all = read(cluster, "orders");
        let offset = |spec: &str| -> i64 {
            let tool =
                cluster.kafka_tool("kafka-get-offsets", &format!("--topic orders --time {spec}"));
            tool.run_successfully().trim().rsplit(':').next().unwrap().parse().unwrap()
        };
        cluster.janus_json("topics alter orders --config retention.bytes=6000000");
        let tier = eventually("retention has deleted all that it may", || {
            let tier = status(cluster, "orders")["tiers"][0].clone();
            (tier["size_bytes"].as_u64()? + tier["untiered_bytes"].as_u64()? < 7_000_000)
                .then_some(tier)
        });
        assert!(
            tier["size_bytes"].as_u64().unwrap() + tier["untiered_bytes"].as_u64().unwrap()
                >= 6_000_000
        );
        assert_eq!(tier["start_offset"], offset("earliest"));
        assert_eq!(tier["local_start_offset"], offset("earliest-local"));
        assert_eq!(tier["end_offset"], offset("latest-tiered") + 1);
        assert_eq!(tier["end_offset"], offset("earliest-pending-upload"));
        let retained = read(cluster, "orders");
        assert!(retained.len() < all.len() && all.ends_with(&retained));

        cluster.janus_json(
            "topics alter orders --config remote.storage.enable=false --config remote.log.delete.on.disable=true",
        );
        wait_until_purged(cluster);
        let local = read(cluster, "orders");
        assert!(local.len() < retained.len() && all.ends_with(&local));
        cluster.kill(&format!("broker {}", tier["leader"]));
        assert_eq!(read(cluster, "orders"), local);
    });
}
