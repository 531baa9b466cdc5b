//! Clients read what only the bucket has, also if the bucket fails.

use std::fs;

use tests::{Cluster, eventually, with_cluster};

use super::{
    TIERED, bucket, local_bytes, objects, read, settings, shorten, status, wait_for_condition,
    wait_until_tiered, write,
};

pub(super) fn read_tiered_transactions_after_a_leader_kill(cluster: &Cluster) {
    cluster.create_topic("orders", 1, &TIERED);
    let committed = write(cluster, "orders", 1, 40);
    let tier = wait_until_tiered(cluster, "orders");
    assert!(tier["size_bytes"].as_u64().unwrap() > 36_000_000, "{tier}");
    assert!((1..=3).all(|it| local_bytes(cluster, it, "orders") < 4 << 20));

    cluster.kill(&format!("broker {}", tier["leader"]));
    let records = read(cluster, "orders");
    assert_eq!(records.len(), committed);
    cluster.janus_json(
        "config set group workers share.auto.offset.reset=earliest share.isolation.level=read_committed",
    );
    cluster.wait_for_metadata();
    let words = format!("consume orders --share-group workers --max {committed} --format %o/%v");
    assert!(
        shorten(&cluster.janus(&words).run_successfully()) == records,
        "the share group differs"
    );
    eventually("every object is verified", || {
        let verified = cluster.janus("tier status --verify -o json").run();
        (verified.status.success() && verified.stdout.contains("\"losses\":[]")).then_some(())
    });
}

#[test]
fn a_consumer_and_a_share_group_read_tiered_transactions_after_a_leader_kill() {
    with_cluster(&settings(&["--tiered"]), read_tiered_transactions_after_a_leader_kill);
}

/// Kills the leader during an outage that lasts until `meanwhile` has returned.
pub(super) fn survive_an_outage(cluster: &Cluster, set_down: impl Fn(bool), meanwhile: impl Fn()) {
    cluster.create_topic("orders", 1, &TIERED);
    let mut committed = write(cluster, "orders", 1, 5);
    wait_until_tiered(cluster, "orders");
    set_down(true);
    committed += write(cluster, "orders", 2, 5);
    let killed = cluster.kill(&format!("broker {}", cluster.wait_for_leader("orders", 0)));
    let output = cluster.scratch_dir().join("read");
    let waiting = cluster.kcat("-C -t orders -o 0 -e -q -X auto.offset.reset=error -f %o/%s\\n");
    committed += write(cluster, "orders", 3, 5);
    let waiting = waiting.output_to(&output).start();
    wait_for_condition(cluster, "bucket_not_owned", true);
    wait_for_condition(cluster, "tier_upload_overdue", true);
    cluster.allow_logged_error("tier_unreadable");
    meanwhile();
    for broker in (1..=3).filter(|it| *it != killed) {
        assert!(local_bytes(cluster, broker, "orders") > 10_000_000, "broker {broker}");
    }
    cluster.janus("tier status").run().expect_failure(1);

    set_down(false);
    let (exit, errors) = waiting.close_stdin_and_wait();
    assert!(exit.success(), "{errors:?}");
    cluster.janus_json(&format!("start broker {killed}"));
    wait_until_tiered(cluster, "orders");
    let records = read(cluster, "orders");
    assert_eq!(records.len(), committed);
    assert!(
        shorten(&fs::read_to_string(output).unwrap()) == records,
        "the waiting consumer differs"
    );
    wait_for_condition(cluster, "tier_upload_overdue", false);
}

#[test]
#[ignore = "slow"]
fn soak_a_missing_bucket_fails_no_write_and_resets_no_consumer() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        let (here, away) = (bucket(cluster), cluster.scratch_dir().join("away"));
        let set_down = |is_down| match is_down {
            true => fs::rename(&here, &away).unwrap(),
            false => fs::rename(&away, &here).unwrap(),
        };
        survive_an_outage(cluster, set_down, || ());
    });
}

#[test]
fn a_corrupt_or_missing_object_is_reported_and_never_served() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        cluster.create_topic("orders", 1, &TIERED);
        write(cluster, "orders", 1, 8);
        wait_until_tiered(cluster, "orders");
        let objects = objects(cluster);
        let mut bytes = fs::read(&objects[1]).unwrap();
        bytes[100] ^= 1;
        fs::write(&objects[1], bytes).unwrap();
        fs::remove_file(&objects[2]).unwrap();

        let error = cluster.janus("tier status --verify").run().expect_failure(1);
        assert!(error.contains("2 problems") && error.contains("wrong CRC"), "{error}");
        let losses = status(cluster, "--verify")["tiers"][0]["losses"].clone();
        let (lost, intact) =
            (losses[0]["start_offset"].as_i64().unwrap(), &losses[1]["end_offset"]);
        let words =
            format!("-C -t orders -o {lost} -c 1 -q -X auto.offset.reset=earliest -f %o\\n");
        let stuck = cluster.kcat(&words).start();
        let conditions = wait_for_condition(cluster, "tier_unreadable", true);
        assert!(conditions.contains("wrong CRC"), "{conditions}");
        stuck.terminate();
        assert_eq!(stuck.close_stdin_and_wait().1, [""; 0]);

        cluster.janus_json(&format!(
            "topics delete-records orders --partition 0 --before {intact} --yes"
        ));
        assert!(!read(cluster, "orders").is_empty());
        cluster.janus_json("tier status --verify");
        wait_for_condition(cluster, "tier_unreadable", false);
    });
}
