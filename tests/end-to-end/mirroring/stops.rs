//! Each reason for which a topic stops, and what `resume` then keeps.

use std::fs;

use serde_json::json;
use tests::{Cluster, Program, eventually};

use super::sites::{SMALL, committed_offsets, logs, produce, read, sorted, with_sites};

/// The values of the stray of `topic`, which must be on all three brokers.
fn read_strays(cluster: &Cluster, topic: &str) -> Vec<String> {
    eventually("every replica keeps a stray", || {
        let listed = cluster.janus(&format!("strays list {topic} -o table")).run().stdout;
        (listed.lines().filter(|it| it.contains("truncated")).count() == 3).then_some(())
    });
    cluster.janus_json(&format!("strays restore {topic} --as removed"));
    cluster.wait_for_leader("removed", 0);
    read(cluster, "removed", "%s")
}

#[test]
fn a_source_from_a_backup_stops_the_topic_and_resume_keeps_the_lost_records_as_strays() {
    with_sites(&SMALL, &[], |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        let backup = source.scratch_dir().join("backup");
        for topic in ["orders", "shorter", "equal"] {
            source.janus_json(&format!("topics create {topic} --partitions 1"));
            (0..3).for_each(|it| produce(source, topic, 0, it * 10..it * 10 + 10));
        }
        source.janus_json("down");
        let copy = Program::new("cp").split_args("-a").argument(source.data_dir());
        copy.argument(&backup).run_successfully();
        source.janus_json("up --detach");
        let copier = mirror.start_copier("--topics .*");
        for topic in ["orders", "shorter"] {
            produce(source, topic, 0, 30..50);
            mirror.wait_until_equal(topic);
        }
        source
            .janus("consume shorter --group billing --from-beginning --until-end")
            .run_successfully();
        eventually("the group is copied", || {
            (committed_offsets(target, "billing").get(&0) == Some(&50)).then_some(())
        });
        copier.kill();

        source.janus_json("down");
        fs::remove_dir_all(source.data_dir()).unwrap();
        fs::rename(backup, source.data_dir()).unwrap();
        source.janus_json("up --detach");
        // These get the offsets, the leader epoch and the batch size of the lost records.
        produce(source, "orders", 0, 70..90);
        produce(source, "equal", 0, 30..40);
        // The restored source lacks the group, so a copier that selected it would delete its copy.
        let _copier = mirror.start_copier("--topics .* --exclude-groups billing");
        for topic in ["orders", "shorter"] {
            mirror.wait_for_stop(topic, "diverged");
            assert_eq!(read(target, topic, "%s"), sorted(0..50));
        }
        mirror.wait_until_equal("equal");
        let status = target.wait_for_status("a note", |it| it.to_string().contains("mirror"));
        assert_eq!(status["health"], "healthy");

        let resumed = mirror.confirm("resume", "");
        let truncation =
            |topic| json!({ "topic": topic, "partition": 0, "from_offset": 30, "to_offset": 50 });
        assert_eq!(resumed["truncations"], json!([truncation("orders"), truncation("shorter")]));
        produce(source, "shorter", 0, 90..95);
        mirror.wait_until_equal("orders");
        mirror.wait_until_equal("shorter");
        assert_eq!(read_strays(target, "orders"), sorted(30..50));
        let next = target.janus("consume shorter --group billing --max 1");
        assert_eq!(next.run_successfully(), "90\n");
    });
}

#[test]
fn a_compacted_topic_that_missed_a_tombstone_is_copied_again() {
    let source_settings = [SMALL[0], SMALL[1], "log.cleaner.backoff.ms=100"];
    with_sites(&source_settings, &[], |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        let write = |lines: &str| {
            source.kcat("-P -t users -K : -Z").input(lines).run_successfully();
        };
        source.janus_json("topics create users --partitions 1 --config cleanup.policy=compact");
        write("alice:1\nbob:1\n");
        let copier = mirror.start_copier("--topics users");
        mirror.wait_until_equal("users");
        copier.kill();

        source.janus_json(
            "topics alter users --config delete.retention.ms=1 --config segment.ms=1 \
             --config min.cleanable.dirty.ratio=0",
        );
        write("alice:\n");
        eventually("the tombstone is gone", || {
            write("carol:1\n");
            (!read(source, "users", "%k").contains(&"alice".into())).then_some(())
        });
        let _copier = mirror.start_copier("--topics users");
        mirror.wait_for_stop("users", "stale");
        assert_eq!(read(target, "users", "%k=%s"), ["alice=1", "bob=1"]);

        source.janus_json("topics alter users --config delete.retention.ms=86400000");
        // Below min.insync.replicas, a stopped follower becomes an eligible leader replica (ELR). It
        // has not truncated its log, so as the leader it would serve the deleted key again.
        target.janus_json("topics alter users --config min.insync.replicas=3");
        let follower = target.wait_for_leader("users", 0) % 3 + 1;
        target.janus_json(&format!("stop broker {follower}"));
        let error = mirror.command("resume", "--yes --timeout 5").run().expect_failure(1);
        assert!(error.contains("a replica of users-0 that can be elected"), "{error}");
        mirror.wait_for_stop("users", "stale");

        target.janus_json(&format!("start broker {follower}"));
        mirror.confirm("resume", "");
        eventually("the committed state is equal", || {
            let mut state = read(target, "users", "%k=%s");
            state.dedup();
            (state == ["bob=1", "carol=1"]).then_some(())
        });
        assert_eq!(read_strays(target, "users"), ["1", "1"]);
    });
}

#[test]
fn a_recreated_or_corrupt_topic_stops_alone() {
    let source_settings = [SMALL[0], SMALL[1], "janus.log.tail.cache.bytes=0"];
    with_sites(&source_settings, &SMALL, |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.allow_logged_error("corrupt");
        source.allow_logged_error("cannot repair");
        let topics = ["recreated", "corrupt", "healthy"];
        for topic in topics {
            source.janus_json(&format!("topics create {topic} --partitions 1"));
            produce(source, topic, 0, 0..10);
        }
        let copier = mirror.start_copier("--topics .*");
        topics.iter().for_each(|it| mirror.wait_until_equal(it));
        copier.kill();

        source.janus_json("topics delete recreated --yes");
        source.janus_json("topics create recreated --partitions 1");
        topics.iter().for_each(|it| produce(source, it, 0, 10..30));
        let segment = source.log_dir(1).join("corrupt-0/00000000000000000000.log");
        let intact = fs::read(&segment).unwrap();
        let size: usize = logs(source, "corrupt").unwrap()[0].batches.iter().map(Vec::len).sum();
        let mut flipped = intact.clone();
        flipped[size - 2] ^= 1;
        fs::write(&segment, flipped).unwrap();

        let _copier = mirror.start_copier("--topics .*");
        assert!(mirror.wait_for_stop("recreated", "replaced")["lag_records"].is_null());
        let error = mirror.command("promote", "--yes --topics recreated").run().expect_failure(1);
        assert!(error.contains("janus mirror failover"), "{error}");
        mirror.wait_for_stop("corrupt", "unreadable");
        mirror.wait_until_equal("healthy");
        let error = mirror.command("resume", "--yes --topics recreated").run().expect_failure(1);
        assert!(error.contains("no longer has that topic"), "{error}");
        target.janus_json("mirror failover m --yes --topics recreated");
        produce(target, "recreated", 0, 10..15);
        assert_eq!(read(target, "recreated", "%s"), sorted(0..15));

        source.janus_json("stop broker 1");
        fs::write(&segment, intact).unwrap();
        source.janus_json("start broker 1");
        assert_eq!(mirror.confirm("resume", "")["topics"], json!(["corrupt"]));
        mirror.wait_until_equal("corrupt");
        assert_eq!(read(target, "corrupt", "%s"), sorted(0..30));
    });
}

/// The export is older than the failover of `promoted`, so the recovery cannot know of it.
#[test]
fn a_metadata_recovery_stops_every_topic() {
    with_sites(&SMALL, &SMALL, |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        target.allow_logged_error("metadata store rejected");
        let topics = ["following", "promoted"];
        for topic in topics {
            source.janus_json(&format!("topics create {topic} --partitions 1"));
            produce(source, topic, 0, 0..10);
        }
        let _copier = mirror.start_copier("--topics .*");
        topics.iter().for_each(|it| mirror.wait_until_equal(it));
        let export = target.scratch_dir().join("cluster.json");
        target.janus("metadata export").argument(&export).run_successfully();
        target.janus_json("mirror failover m --yes --topics promoted");
        produce(target, "promoted", 0, 10..20);

        target.janus_json("down");
        let store = match target.mode {
            tests::Mode::Raft => "controller-101/data",
            tests::Mode::ZooKeeper => "zookeeper-1/data/version-2",
        };
        fs::remove_dir_all(target.data_dir().join(store)).unwrap();
        fs::remove_file(target.log_dir(1).join("janus-metadata-checkpoint")).unwrap();
        if target.mode == tests::Mode::Raft {
            let meta = fs::read_to_string(target.log_dir(1).join("meta.properties")).unwrap();
            let id = meta.lines().find_map(|it| it.strip_prefix("cluster.id=")).unwrap();
            let config = target.data_dir().join("controller-101/server.properties");
            let format = target.janus(&format!("format --cluster-id {id} --config"));
            format.argument(config).run_successfully();
        }
        target.janus_json("start --no-wait all");
        let recovery = eventually("the controller listens", || {
            let output = target.janus("mode recover --yes --from").argument(&export).run();
            (!output.stderr.contains("no controller responds")).then_some(output)
        });
        recovery.assert_success();
        for topic in topics {
            produce(source, topic, 0, 100..130);
            mirror.wait_for_stop(topic, "unverified");
        }
        mirror.confirm("resume", "--topics following");
        mirror.wait_until_equal("following");
        target.janus_json("mirror failover m --yes --topics promoted");
        produce(target, "promoted", 0, 20..30);
        assert_eq!(read(target, "promoted", "%s"), sorted(0..30));
    });
}
