//! Tiered topics under the operations of a cluster.

use std::fs;
use std::path::{Path, PathBuf};

use tests::{BackgroundProcess, Cluster, Mode, eventually, janus, with_cluster, with_cluster_in};

use super::{
    TIERED, bucket, local_bytes, read, settings, shorten, status, wait_until_tiered, write,
};

#[test]
#[ignore = "slow"]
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

fn restart_with(cluster: &Cluster, broker: i64, setting: &str) -> PathBuf {
    let path = cluster.data_dir().join(format!("broker-{broker}/server.properties"));
    let (text, key) = (fs::read_to_string(&path).unwrap(), setting.split_inclusive('=').next());
    let others = text.lines().filter(|it| it.split_inclusive('=').next() != key);
    fs::write(&path, Vec::from_iter(others.chain([setting])).join("\n")).unwrap();
    cluster.janus_json(&format!("restart broker {broker}"));
    path
}

#[test]
#[ignore = "slow"]
fn soak_a_consumer_reads_the_tier_from_the_leader_and_the_rest_from_its_rack() {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    with_cluster(&settings(&["--tiered", selector]), |cluster| {
        cluster.create_topic("orders", 1, &TIERED);
        let leader = cluster.wait_for_leader("orders", 0);
        let follower = leader % 3 + 1;
        restart_with(cluster, follower, "broker.rack=east");
        write(cluster, "orders", 1, 6);
        wait_until_tiered(cluster, "orders");
        cluster.wait_until_in_sync();
        let words = "-C -t orders -o beginning -e -X auto.offset.reset=error -X client.rack=east \
            -d fetch,topic -f %o/%s\\n";
        let near = cluster.kcat(words).run().assert_success();
        assert!(shorten(&near.stdout) == read(cluster, "orders"), "the rack has other records");
        assert!(near.stderr.contains(&format!("migrating from broker {leader} to {follower}")));
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_stray_replaces_the_log_only_if_it_continues_the_tier() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        ["stray", "unclean"].into_iter().for_each(|it| cluster.allow_logged_error(it));
        let configs = TIERED
            .into_iter()
            .chain(["min.insync.replicas=1", "unclean.leader.election.enable=true"]);
        let configs: String = configs.map(|it| format!(" --config {it}")).collect();
        cluster.janus_json(&format!(
            "topics create orders --partitions 1 --replication-factor 2{configs}"
        ));
        cluster.janus_json("topics move orders --to 2,3");
        let append = |line: &str| cluster.janus("produce orders").input(line).run_successfully();
        let newest_stray = || {
            eventually("broker 2 has a stray", || {
                let names = fs::read_dir(cluster.log_dir(2)).unwrap().flatten();
                names
                    .filter_map(|it| it.file_name().into_string().ok())
                    .find(|it| it.ends_with("-stray"))
            })
        };
        write(cluster, "orders", 1, 4);
        wait_until_tiered(cluster, "orders");
        cluster.janus_json("config set topic orders remote.log.copy.disable=true");
        cluster.janus_json("stop broker 3");
        append("committed once\n");
        let records = read(cluster, "orders");
        cluster.kill("broker 2");
        cluster.janus_json("start broker 3");
        append("committed instead\n");
        cluster.janus_json("start broker 2");
        // Broker 2 must fetch "committed instead" first. The restore turns that record into a second stray.
        cluster.wait_until_in_sync();

        cluster.janus_json(&format!("strays restore {} --replace --yes", newest_stray()));
        assert!(read(cluster, "orders") == records, "the stray's records did not return");
        cluster.janus_json("config set topic orders remote.log.copy.disable=false local.retention.bytes=1000000000");
        write(cluster, "orders", 2, 4);
        let tiered =
            status(cluster, "orders")["tiers"][0]["local_end_offset"].as_i64().unwrap() / 4 * 3;
        eventually("the tier has passed the stray", || {
            (status(cluster, "orders")["tiers"][0]["end_offset"].as_i64()? > tiered).then_some(())
        });
        let replace = cluster.janus(&format!("strays restore {} --replace --yes", newest_stray()));
        let error = replace.run().expect_failure(1);
        assert!(error.contains("do not continue the partition's tier"), "{error}");
        assert!(read(cluster, "orders").starts_with(&records));
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_commands_report_a_second_bucket_and_a_tier_without_a_manifest() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        let orphan = bucket(cluster).join(format!("tiers/{:032x}/records", 1));
        fs::create_dir_all(&orphan).unwrap();
        fs::write(orphan.join(format!("{:020}-{:08x}", 1, 1)), "records").unwrap();
        cluster.janus("tier status --bucket").run().expect_failure(1);

        cluster.allow_logged_error("bucket_not_owned");
        let other = cluster.scratch_dir().join("other");
        fs::create_dir(&other).unwrap();
        let file =
            restart_with(cluster, 3, &format!("janus.remote.url=file://{}", other.display()));
        let error = cluster.janus("tier status").run().expect_failure(1);
        assert!(error.contains("give all brokers the same janus.remote.url"), "{error}");
        let writable = janus("deploy directories").argument(file).run_successfully();
        assert!(writable.lines().any(|it| other == Path::new(it)), "{writable}");
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_status_lists_a_partition_whose_leader_has_no_bucket() {
    with_cluster(&settings(&["--tiered"]), |cluster| {
        cluster.allow_logged_error("bucket_not_owned");
        cluster.janus_json("topics create t --partitions 3");
        restart_with(cluster, 3, "janus.remote.url=");
        cluster.janus_json("topics move t:0 --to 3");
        cluster.janus_json("topics move t:1,2 --to 1,2");
        let port = &cluster.janus_json("status")["brokers"][0]["port"];
        janus(&format!(
            "config set topic t remote.storage.enable=true --bootstrap 127.0.0.1:{port}"
        ))
        .run_successfully();
        eventually("only the partition on broker 3 has no tier", || {
            let status = status(cluster, "t");
            let states = status["tiers"].as_array()?.iter().map(|it| it["state"].as_str());
            states.eq(["pending", "active", "active"].map(Some)).then_some(())
        });
        let error = cluster.janus("tier status t").run().expect_failure(1);
        assert!(error.contains("broker 3: janus.remote.url is not set"), "{error}");
    });
}

fn source_file(source: &Cluster) -> PathBuf {
    let file = source.scratch_dir().join("source.properties");
    fs::write(&file, format!("bootstrap.servers={}", source.bootstrap)).unwrap();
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
#[ignore = "slow"]
fn soak_a_tiered_mirror_follows_a_tiered_source_through_a_failover_and_a_failback() {
    with_cluster(&settings(&["--tiered"]), |old| {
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

#[test]
fn a_tiered_mirror_keeps_old_keys_once_its_source_is_compacted() {
    with_cluster(&settings(&[]), |old| {
        old.create_topic("orders", 1, &["retention.ms=3600000", "retention.bytes=1000000000"]);
        let append = |line: &str| old.kcat("-P -t orders -K :").input(line).run_successfully();
        append("first:committed once\n");
        with_cluster_in(old.mode, &settings(&["--tiered"]), |new| {
            let _copier = start_copier(old, new, "standby --tiered");
            wait_until_equal(old, new);
            let wait_for_settings = |wanted: [&str; 3]| {
                eventually("the mirror has the settings", || {
                    let all = new.janus("config get topic orders --all").run_successfully();
                    let words = Vec::from_iter(all.split_whitespace());
                    let names = ["cleanup.policy", "retention.ms", "retention.bytes"];
                    let has = |(name, value)| words.windows(2).any(|it| it == [name, value]);
                    names.into_iter().zip(wanted).all(has).then_some(())
                });
            };
            wait_for_settings(["delete", "3600000", "1000000000"]);

            old.janus_json("config set topic orders cleanup.policy=compact");
            wait_for_settings(["delete", "-1", "-1"]);
            eventually("the status has the remedy", || {
                let status = new.janus("mirror status standby").run();
                (status.stdout + &status.stderr).contains("Delete it there").then_some(())
            });
            append("second:committed later\n");
            wait_until_equal(old, new);
            let promote = new.janus("mirror promote standby --yes --timeout 2 --source");
            let error = promote.argument(source_file(old)).run().expect_failure(1);
            assert!(error.contains("cleanup.policy"), "{error}");

            new.janus_json("topics delete orders --yes");
            wait_until_equal(old, new);
            wait_for_settings(["compact", "3600000", "1000000000"]);
        });
    });
}
