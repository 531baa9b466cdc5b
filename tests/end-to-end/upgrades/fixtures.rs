//! The current binaries start on data that earlier versions wrote, and lose none of it.

mod level_6;

use std::collections::BTreeMap;
use std::fs;

use metadata::features::{FLOOR, LATEST};
use serde_json::{Value, json};
use tests::{Cluster, Program, binaries, eventually, with_fixture_cluster};

/// The values of one partition, in order.
fn read(cluster: &Cluster, topic: &str, partition: i32) -> String {
    cluster.kcat(&format!("-C -t {topic} -p {partition} -o beginning -e -q")).run_successfully()
}

fn numbered_lines(from: usize, to: usize) -> String {
    (from..=to).map(|number| format!("{number}\n")).collect()
}

/// Checks that a cluster at `level` serves nothing, and migrates it.
fn migrate(cluster: &Cluster, level: i16) {
    let status =
        cluster.wait_for_status("it can be migrated", |it| it["features"]["can_finalize"] == true);
    assert_eq!(status["features"]["finalized"]["janus.version"], level);
    assert_eq!(
        (&status["health"], &status["brokers"][0]["state"]),
        (&json!("failing"), &json!("starting"))
    );
    assert!(
        status["store_problem"].as_str().unwrap().contains("janus features finalize"),
        "{status}"
    );
    assert!(
        !cluster
            .kcat("-P -t orders -p 0 -X message.timeout.ms=300")
            .input("0\n")
            .run()
            .status
            .success()
    );
    for (server, log) in cluster.logs() {
        assert!(!log.contains("recovered: "), "{server} has opened its logs");
    }
    assert_eq!(cluster.janus_json("features finalize")["result"], "finalized");
    cluster.wait_until_in_sync();
    assert_level(cluster, LATEST);
}

/// Checks what `tests/fixtures/create` wrote, and appends a record.
fn assert_data_intact_and_append(cluster: &Cluster) {
    cluster.wait_until_in_sync();
    assert_eq!(read(cluster, "orders", 0), numbered_lines(1, 500));
    assert_eq!(read(cluster, "orders", 1), numbered_lines(501, 1000));
    // The topic was deleted and recreated, so only the new record remains.
    assert_eq!(read(cluster, "again", 0), "new\n");
    let prices = cluster.kcat("-C -t prices -o beginning -e -q -K :").run_successfully();
    assert!(prices.contains("b:2\n") && prices.ends_with("a:3\n"), "{prices}");

    let described = &cluster.janus_json("topics describe orders")[0];
    assert_eq!(described["configs"], json!({"max.message.bytes": "2000000"}));
    let group = cluster.janus_json("groups describe billing");
    let offsets = group["offsets"].as_array().unwrap();
    assert!(offsets.iter().any(|offset| offset["committed"] == 300), "{group}");
    let threads = cluster.janus_json("config get broker 2 log.cleaner.threads");
    assert_eq!(threads[0]["value"], "2");

    cluster.kcat("-P -t orders -p 0 -X enable.idempotence=true").input("501\n").run_successfully();
    assert_eq!(read(cluster, "orders", 0), numbered_lines(1, 501));
}

#[test]
fn a_cluster_of_the_first_version_starts_intact() {
    with_fixture_cluster("5d2892b", |cluster| {
        migrate(cluster, 1);
        assert_data_intact_and_append(cluster);
    });
}

/// Checks the users, ACLs, quotas and transactions that `tests/fixtures/create` wrote.
fn assert_security_and_transactions(cluster: &Cluster) {
    for (kind, entry) in [("users", "SCRAM-SHA"), ("acls", "orders"), ("quotas", "1048576")] {
        let listed = cluster.janus(&format!("{kind} list")).run_successfully();
        assert!(listed.contains("app") && listed.contains(entry), "{listed}");
    }
    // Reuse the transactional id `open`, which aborts the transaction that the fixture left open.
    cluster.janus("produce ledger --transactional open").input("later\n").run_successfully();
    let committed = cluster.janus("consume ledger --from-beginning --max 2").run_successfully();
    assert_eq!(committed, "committed\nlater\n");
    assert_eq!(cluster.janus_json("groups describe audit")["offsets"][0]["committed"], 1);
}

/// The fixture has a metadata export that the old release wrote. `janus metadata diff` parses it
/// and verifies its hash, even if it is compared with itself.
fn assert_export_is_readable(cluster: &Cluster) {
    let export = cluster.data_dir().join("export.json");
    cluster.janus("metadata diff").argument(&export).argument(&export).run_successfully();
}

#[test]
fn a_switched_cluster_of_release_0_2_0_starts_intact() {
    with_fixture_cluster("777b8f5", |cluster| {
        migrate(cluster, 3);
        assert_data_intact_and_append(cluster);
        assert_security_and_transactions(cluster);
        assert_export_is_readable(cluster);
    });
}

/// Checks the last value of every key that `tests/fixtures/compaction.py` wrote.
fn assert_compacted_topics(cluster: &Cluster) {
    let mut expected: BTreeMap<String, usize> =
        (0..400).step_by(50).map(|number| (format!("once-{number}"), number)).collect();
    expected.extend((395..400).map(|number| (format!("often-{}", number % 5), number)));
    for topic in ["cleaned-1", "cleaned-3"] {
        for partition in 0..2 {
            let words = format!("-C -t {topic} -p {partition} -o beginning -e -q -K :");
            let mut values: BTreeMap<String, usize> = BTreeMap::new();
            for line in cluster.kcat(&words).run_successfully().lines() {
                let (key, value) = line.split_once(':').unwrap();
                values.insert(key.to_owned(), value.trim_end_matches('.').parse().unwrap());
            }
            assert_eq!(values, expected, "{topic}-{partition}");
        }
    }
    // Check the server logs for truncations, because replication would repair a truncated replica
    // and hide the problem.
    for (server, log) in cluster.logs() {
        assert!(!log.contains("truncating an incomplete batch"), "{server} truncated a log");
    }
}

/// The release that wrote this fixture left offset gaps between compacted segments. They must not
/// be mistaken for the result of a power loss.
#[test]
fn compacted_logs_with_gaps_between_segments_load_intact() {
    with_fixture_cluster("99edd2f", |cluster| {
        migrate(cluster, 3);
        assert_data_intact_and_append(cluster);
        assert_security_and_transactions(cluster);
        assert_compacted_topics(cluster);

        cluster.kill("all");
        cluster.janus_json("start all");
        cluster.wait_until_in_sync();
        assert_compacted_topics(cluster);
    });
}

#[test]
fn a_switched_cluster_at_level_4_starts_intact() {
    with_fixture_cluster("ff4e6b7d", |cluster| {
        migrate(cluster, 4);
        assert_data_intact_and_append(cluster);
        assert_security_and_transactions(cluster);
        assert_compacted_topics(cluster);
        assert_export_is_readable(cluster);
    });
}

/// Releases up to 0.3.0 did not record which logs were in sync, and the fixture was killed.
#[test]
#[ignore = "slow"]
fn soak_a_killed_cluster_that_is_migrated_without_a_broker_waits_for_it() {
    with_fixture_cluster("ff4e6b7d", |cluster| {
        cluster.janus_json("stop broker 3");
        assert_eq!(cluster.janus_json("features finalize")["result"], "finalized");
        cluster.wait_for_status("the partitions wait for broker 3", |status| {
            status["brokers"][0]["state"] == "running"
                && status["brokers"][1]["state"] == "running"
                && status["offline_partitions"].as_array().unwrap().contains(&json!("orders-0"))
        });
        cluster.janus_json("start broker 3");
        assert_data_intact_and_append(cluster);
        assert_security_and_transactions(cluster);
    });
}

/// Checks that the share group gets only the records that `tests/fixtures/share_group.py` left
/// unfinished, with their delivery counts, and that it still writes dead letters.
fn assert_queue_continues(cluster: &Cluster) {
    let consume = |words: &str| {
        cluster.janus(&format!("consume jobs --share-group workers {words}")).run_successfully()
    };
    assert_eq!(consume("--until-end --format %v:%d"), "4:2\n7:2\n8:2\n9:2\n");

    cluster.kcat("-P -t jobs -X acks=all").input("10\n").run_successfully();
    assert_eq!(consume("--reject --until-end"), "10\n");
    assert_eq!(read(cluster, "dlq.jobs", 0), "2\n10\n");
}

/// Builds `janus mirror VERB standby` for the fixture's mirror, whose source is the same cluster.
fn mirror_command(cluster: &Cluster, verb: &str) -> Program {
    let command = cluster.janus(&format!("mirror {verb} standby --source"));
    command.argument(cluster.data_dir().join("source.properties"))
}

fn mirrored_topic(cluster: &Cluster) -> Value {
    let status = cluster.janus("mirror status standby -o json").run();
    let parsed: Value =
        serde_json::from_str(&status.stdout).unwrap_or_else(|error| panic!("{error}: {status}"));
    parsed["mirrors"][0]["topics"][0].clone()
}

/// Checks that the mirrored topic is still read-only, and that a new copier adds the 20 records that
/// it lacks and a later offset of the group.
fn assert_mirror_continues(cluster: &Cluster) {
    let copied_offset =
        || cluster.janus_json("groups describe copy.readers")["offsets"][0]["committed"].clone();
    let topic = mirrored_topic(cluster);
    assert_eq!((&topic["topic"], &topic["state"]), (&json!("copy.events"), &json!("following")));
    let error = cluster.kcat("-P -t copy.events").input("0\n").run().expect_failure(1);
    assert!(error.contains("Policy violation"), "{error}");
    assert_eq!(read(cluster, "copy.events", 0), numbered_lines(1, 100));
    assert_eq!(copied_offset(), 40);

    cluster.janus_json("groups reset-offsets readers --topic events --to 110 --execute");
    let selection = "--topics events --groups readers --prefix copy.";
    let _copier = mirror_command(cluster, "run").split_args(selection).start();
    eventually("the group's offset is copied", || (copied_offset() == 110).then_some(()));
    assert_eq!(read(cluster, "copy.events", 0), numbered_lines(1, 120));
}

fn assert_level(cluster: &Cluster, level: i16) {
    assert_eq!(cluster.status()["features"]["finalized"]["janus.version"], level);
}

/// Checks what the fixtures of 0.4.0 and later have in common, and continues each workload.
fn assert_contents_intact(cluster: &Cluster) {
    assert_data_intact_and_append(cluster);
    assert_security_and_transactions(cluster);
    assert_compacted_topics(cluster);
    assert_queue_continues(cluster);
    assert_mirror_continues(cluster);
}

#[test]
fn a_switched_cluster_at_level_5_starts_intact() {
    with_fixture_cluster("23cda0a8", |cluster| {
        migrate(cluster, 5);
        assert_eq!(mirrored_topic(cluster)["lag_records"], 0, "the last copier's report");
        assert_contents_intact(cluster);
        assert_export_is_readable(cluster);
    });
}

/// Replaces the data of all servers with the fixture's backup, and starts them.
fn verify_and_restore_backup(cluster: &Cluster) {
    let (data, backup) = (cluster.data_dir(), cluster.data_dir().join("backup"));
    let verified = cluster.janus("backup --verify").argument(&backup).run_successfully();
    assert!(verified.contains("is complete and intact"), "{verified}");

    cluster.kill("all");
    fs::remove_dir_all(data.join("zookeeper-1/data/version-2")).unwrap();
    for machine in 1..=3 {
        let mut restore = cluster.janus("restore --from").argument(&backup);
        for (role, id) in [("broker", machine), ("controller", 100 + machine)] {
            let server = data.join(format!("{role}-{id}"));
            fs::remove_dir_all(server.join("data")).unwrap();
            restore =
                restore.argument(format!("--{role}")).argument(server.join("server.properties"));
        }
        restore.run_successfully();
    }
    cluster.janus("up --detach").run_successfully();
    cluster.wait_until_in_sync();
    assert_eq!(cluster.status()["mode"], cluster.mode.to_string());
}

fn resume_restored_mirror(cluster: &Cluster) {
    assert_eq!(mirrored_topic(cluster)["reason"], "unverified");
    mirror_command(cluster, "resume").split_args("--yes").run_successfully();
    cluster.wait_for_metadata();
}

#[test]
fn a_backup_of_release_0_4_0_is_verified_and_restored() {
    with_fixture_cluster("23cda0a8", |cluster| {
        verify_and_restore_backup(cluster);
        resume_restored_mirror(cluster);
        assert_contents_intact(cluster);
        assert_level(cluster, FLOOR);
    });
}

/// `tests/fixtures/create-displaced` wrote offsets 10 to 19 of each topic to one broker only.
#[test]
fn a_hold_a_stray_and_a_truncated_file_of_release_0_3_0_keep_their_records() {
    with_fixture_cluster("displaced", |cluster| {
        migrate(cluster, 4);
        assert_eq!(read(cluster, "held", 0), numbered_lines(1, 20));

        cluster.janus_json("strays restore lost --as found");
        assert_eq!(read(cluster, "found", 0), numbered_lines(11, 20));
        cluster.janus_json("strays restore cut --retired --as uncut");
        assert_eq!(read(cluster, "uncut", 0), numbered_lines(11, 20));
    });
}

#[test]
fn a_switched_cluster_at_level_3_starts_intact() {
    with_fixture_cluster("level-3", |cluster| {
        migrate(cluster, 3);
        assert_data_intact_and_append(cluster);
        assert_security_and_transactions(cluster);
    });
}

#[test]
fn a_switched_cluster_at_level_2_starts_intact() {
    with_fixture_cluster("level-2", |cluster| {
        migrate(cluster, 2);
        assert_data_intact_and_append(cluster);
    });
}

#[test]
fn a_switched_cluster_at_level_1_starts_intact() {
    with_fixture_cluster("a5ebc50", |cluster| {
        assert_export_is_readable(cluster);
        // Nothing changes the metadata before the migration, not even a restart.
        let export = || {
            cluster
                .janus("metadata export")
                .run_successfully()
                .split_once('\n')
                .unwrap()
                .1
                .to_owned()
        };
        let before = export();
        let dry_run = || cluster.janus("features finalize --dry-run").run();
        eventually("the brokers have reported", || dry_run().status.success().then_some(()));
        cluster.janus_json("down");
        assert!(cluster.janus("up --detach").run().expect_failure(1).contains("keep running"));
        assert_eq!(export(), before);

        // Without a local cluster, the tool finds the controllers through the waiting brokers.
        let remote = || {
            tests::janus(&format!("--bootstrap {} features finalize --dry-run", cluster.bootstrap))
        };
        eventually("a broker responds", || {
            remote().run().stderr.contains("--secret-file").then_some(())
        });
        let secret = cluster.data_dir().join("secret");
        let remote = || remote().argument("--secret-file").argument(&secret).run();
        eventually("the dry run passes", || remote().status.success().then_some(()));

        migrate(cluster, 1);
        assert_data_intact_and_append(cluster);
        cluster.kill("controller active");
        cluster.wait_for_active_controller();
        assert_eq!(cluster.janus_json("features finalize")["result"], "unchanged");
        assert_eq!(read(cluster, "orders", 0), numbered_lines(1, 501));
    });
}

#[test]
fn a_pinned_cluster_reports_its_build_and_is_finalized_by_kafkas_tool() {
    tests::with_cluster_in(
        tests::Mode::Raft,
        &[&format!("--feature janus.version={FLOOR}")],
        |cluster| {
            let status = cluster.wait_for_status("it can be finalized", |it| {
                it["features"]["can_finalize"] == true
            });
            let build = status["features"]["servers"][0]["build"].as_str().unwrap();
            for program in ["janus", "janus-broker", "janus-controller"] {
                let version = Program::new(binaries().join(program))
                    .split_args("--version")
                    .run_successfully();
                assert!(
                    version
                        .ends_with(&format!("(build {build}, janus.version {FLOOR}-{LATEST})\n")),
                    "{version}"
                );
            }
            cluster
                .kafka_tool("kafka-features", &format!("upgrade --feature janus.version={LATEST}"))
                .run_successfully();
            cluster.wait_for_metadata();
            let described = cluster.kafka_tool("kafka-features", "describe").run_successfully();
            let described = described.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                described.contains(&format!("FinalizedVersionLevel: {LATEST} Epoch: 2")),
                "{described}"
            );
            let active =
                status["controllers"].as_array().unwrap().iter().find(|it| it["role"] == "active");
            for server in [&status["brokers"][0], active.unwrap()] {
                let page = cluster.scrape(server["metrics"].as_str().unwrap());
                assert!(page.contains(&format!(",build=\"{build}\"}} 1")), "{page}");
                let finalized =
                    format!("janus_feature_finalized_level{{feature=\"janus.version\"}} {LATEST}");
                assert!(page.contains(&finalized), "{page}");
            }
        },
    );
}

#[test]
fn a_level_below_the_floor_cannot_be_pinned() {
    let data = tempfile::tempdir().unwrap();
    let up = tests::janus(&format!("up --detach --feature janus.version={} --data", FLOOR - 1));
    let error = up.argument(data.path()).run().expect_failure(2);
    assert!(error.contains(&format!("the supported levels are {FLOOR} to {LATEST}")), "{error}");
}
