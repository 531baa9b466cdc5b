//! A bucket that outlives its cluster, or meets an earlier state of it.

use std::fs;

use tests::{Cluster, Program, SHORT_TIMEOUTS, eventually, with_cluster, with_cluster_in};

use super::{
    TIERED, bucket, files, read, settings, status, wait_for_condition, wait_until_tiered, write,
};
use crate::operations::backups::{
    MACHINES, back_up, backup_dir, lose_ensemble, lose_servers, restore,
};

/// Makes the leaders upload every stable record at once.
const EAGER: &str = "janus.remote.upload.interval.ms=100";

fn wait_until_all_is_uploaded(cluster: &Cluster, topic: &str) {
    wait_until_tiered(cluster, topic);
    eventually("every record is in the bucket", || {
        let tier = &status(cluster, topic)["tiers"][0];
        (tier["untiered_bytes"] == 0 && tier["end_offset"] == tier["local_end_offset"])
            .then_some(())
    });
}

#[test]
fn a_new_cluster_restores_a_topic_from_the_bucket_alone() {
    with_cluster(&settings(&["--tiered", EAGER]), |lost| {
        lost.create_topic("orders", 2, &TIERED);
        write(lost, "orders", 1, 4);
        wait_until_all_is_uploaded(lost, "orders");
        let records = read(lost, "orders");
        lost.janus("kill all").run_successfully();
        MACHINES.iter().for_each(|it| fs::remove_dir_all(lost.log_dir(*it)).unwrap());
        let keys = files(&bucket(lost));

        let url = format!("janus.remote.url=file://{}", bucket(lost).display());
        with_cluster_in(lost.mode, &settings(&[&url]), |new| {
            let conditions = wait_for_condition(new, "bucket_not_owned", true);
            assert!(conditions.contains("belongs to cluster"), "{conditions}");
            assert_eq!(status(new, "--bucket")["tiers"][0]["state"], "unattached");
            let error = new.janus("tier restore orders").run().expect_failure(1);
            assert!(error.contains("janus tier claim"), "{error}");
            new.janus("tier claim").run().expect_failure(2);
            let preview = new.janus_json("tier claim --dry-run");
            assert_eq!(preview["claimed"], false);
            assert_eq!(preview["unattached_tiers"].as_array().unwrap().len(), 2);
            assert_eq!(files(&bucket(lost)), keys);

            new.allow_logged_error("tier_unverified");
            assert_eq!(new.janus_json("tier claim --yes")["claimed"], true);
            let restored = new.janus_json("tier restore orders --as old-orders");
            assert_eq!(restored["restored"].as_array().unwrap().len(), 2);
            let error = new.janus("tier restore orders").run().expect_failure(1);
            assert!(error.contains("no unattached tier"), "{error}");
            assert!(read(new, "old-orders") == records, "other records were restored");
            let more = write(new, "old-orders", 2, 2);
            new.kill(&format!("broker {}", new.wait_for_leader("old-orders", 0)));
            let all = read(new, "old-orders");
            assert!(all.starts_with(&records) && all.len() == records.len() + more);
        });
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_restored_backup_changes_no_object_until_it_claims_the_bucket() {
    with_cluster(&settings(&["--tiered", EAGER, SHORT_TIMEOUTS]), |cluster| {
        cluster.create_topic("orders", 1, &TIERED);
        write(cluster, "orders", 1, 5);
        wait_until_all_is_uploaded(cluster, "orders");
        cluster.wait_until_in_sync();
        MACHINES.iter().for_each(|it| drop(back_up(cluster, *it)));
        let verified =
            cluster.janus_json(&format!("backup --verify {}", backup_dir(cluster).display()));
        assert_eq!(verified["only_in_bucket"][0]["start_offset"], 0, "{verified}");
        let saved = read(cluster, "orders");
        let from = backup_dir(cluster);
        let copied = cluster
            .janus(&format!("restore --topic orders --as local --from {}", from.display()))
            .run();
        assert!(copied.assert_success().stderr.contains("only the bucket"));
        assert!(saved.ends_with(&read(cluster, "local")));
        write(cluster, "orders", 2, 5);
        wait_until_all_is_uploaded(cluster, "orders");
        let records = read(cluster, "orders");

        lose_servers(cluster);
        lose_ensemble(cluster);
        restore(cluster);
        let keys = files(&bucket(cluster));
        cluster.janus("up --detach").run_successfully();
        wait_for_condition(cluster, "bucket_not_owned", true);
        wait_for_condition(cluster, "tier_unverified", true);
        let write_one = cluster.kcat("-P -t orders -X message.timeout.ms=2000").input("forked\n");
        assert!(!write_one.run().status.success());
        assert_eq!(files(&bucket(cluster)), keys);

        let claimed = cluster.janus_json("tier claim --yes");
        assert_eq!(claimed["partitions"][0]["displaces_log"], false, "{claimed}");
        assert!(read(cluster, "orders") == records, "the records since the backup are missing");
        let more = write(cluster, "orders", 3, 3);
        cluster.wait_until_in_sync();
        assert_eq!(read(cluster, "orders").len(), records.len() + more);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_cluster_that_is_rolled_back_to_snapshots_does_not_fork_its_tier() {
    with_cluster(&settings(&["--tiered", EAGER, SHORT_TIMEOUTS]), |cluster| {
        let (data, snapshot) = (cluster.data_dir(), cluster.scratch_dir().join("snapshot"));
        cluster.create_topic("orders", 1, &TIERED);
        write(cluster, "orders", 1, 4);
        cluster.janus("down").run_successfully();
        Program::new("cp").split_args("-a").argument(&data).argument(&snapshot).run_successfully();
        cluster.janus("up --detach").run_successfully();
        let owner = || fs::read(bucket(cluster).join("owner")).unwrap();
        for _ in 0..2 {
            let before = owner();
            eventually("the token has changed", || (owner() != before).then_some(()));
        }
        write(cluster, "orders", 2, 4);
        wait_until_all_is_uploaded(cluster, "orders");
        let records = read(cluster, "orders");
        cluster.janus("down").run_successfully();
        fs::remove_dir_all(snapshot.join("bucket")).unwrap();
        fs::rename(bucket(cluster), snapshot.join("bucket")).unwrap();
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&snapshot, &data).unwrap();

        cluster.janus("up --detach").run_successfully();
        wait_for_condition(cluster, "bucket_not_owned", true);
        let conditions = wait_for_condition(cluster, "tier_unverified", true);
        assert!(conditions.contains("a later state"), "{conditions}");
        cluster.janus_json("tier claim --yes");
        assert!(read(cluster, "orders") == records, "the tier was forked");
    });
}

#[test]
#[ignore = "slow"]
fn soak_what_an_older_copy_of_the_bucket_lacks_is_uploaded_again_or_named() {
    with_cluster(&settings(&["--tiered", EAGER]), |cluster| {
        let copy = cluster.scratch_dir().join("copy");
        let write_and_upload = |seed| {
            for topic in ["kept", "deleted"] {
                write(cluster, topic, seed, 4);
                eventually("every record is in the bucket", || {
                    (status(cluster, topic)["tiers"][0]["untiered_bytes"] == 0).then_some(())
                });
            }
            wait_until_tiered(cluster, "deleted");
        };
        cluster.create_topic("kept", 1, &TIERED[..2]);
        cluster.create_topic("deleted", 1, &TIERED);
        write_and_upload(1);
        cluster.janus("down").run_successfully();
        Program::new("cp")
            .split_args("-a")
            .argument(bucket(cluster))
            .argument(&copy)
            .run_successfully();
        cluster.janus("up --detach").run_successfully();
        write_and_upload(2);
        let records = read(cluster, "kept");
        cluster.janus("down").run_successfully();
        fs::remove_dir_all(bucket(cluster)).unwrap();
        fs::rename(&copy, bucket(cluster)).unwrap();
        cluster.janus("up --detach").run_successfully();
        wait_for_condition(cluster, "bucket_not_owned", true);
        cluster.allow_logged_error("tier_unverified");
        cluster.allow_logged_error("deleted-0: neither the bucket nor the leader has");

        let claimed = cluster.janus_json("tier claim --yes");
        cluster.janus_json("config set topic kept local.retention.bytes=1");
        wait_until_all_is_uploaded(cluster, "kept");
        cluster.janus_json("tier status kept --verify");
        assert!(read(cluster, "kept") == records, "records that the brokers had are lost");
        let [deleted, kept] = [0, 1].map(|it| &claimed["partitions"][it]);
        assert!(
            deleted["lost_offsets"].as_i64() > Some(0) && kept["lost_offsets"] == 0,
            "{claimed}"
        );
        assert!(kept["end_offset"].as_i64() < kept["local_end_offset"].as_i64(), "{claimed}");
    });
}
