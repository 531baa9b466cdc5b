//! Tiered storage on a real S3 server. `make run NAME=tiered` runs these tests.

use std::time::{Duration, Instant};

use tests::{Cluster, Mode, Program, eventually, print_uncaptured, quick_or_soak, with_cluster_in};

use super::reading::{read_tiered_transactions_after_a_leader_kill, survive_an_outage};
use super::{read, settings, status, wait_for_condition, write};
use crate::operations::backups::on_s3::variable;

/// Runs `test` on a cluster with its own prefix. `changed` replaces settings.
fn with_s3_cluster(mode: Mode, changed: &[&str], test: impl FnOnce(&Cluster)) {
    let s3 = [
        format!("janus.remote.url=s3://janus/{mode}"),
        format!("janus.remote.endpoint={}", variable("TLS_ENDPOINT")),
        "janus.remote.ssl.truststore.type=PEM".into(),
        format!("janus.remote.ssl.truststore.location={}", variable("CA_FILE")),
        "janus.remote.credentials=keys".into(),
        format!("janus.remote.access.key.id={}", variable("ACCESS_KEY_ID")),
        format!("janus.remote.secret.access.key={}", variable("SECRET_ACCESS_KEY")),
    ];
    let all = Vec::from_iter(s3.iter().map(String::as_str).chain(changed.iter().copied()));
    with_cluster_in(mode, &settings(&all), |cluster| {
        test(cluster);
        let secret = variable("SECRET_ACCESS_KEY");
        assert!(cluster.logs().iter().all(|it| !it.1.contains(&secret)), "a log has the secret");
    });
}

#[test]
#[ignore = "needs S3"]
fn a_consumer_and_a_share_group_read_tiered_transactions_after_a_leader_kill() {
    for mode in Mode::ALL {
        with_s3_cluster(mode, &[], read_tiered_transactions_after_a_leader_kill);
    }
}

#[test]
#[ignore = "needs S3"]
fn an_outage_of_a_minute_fails_no_write_and_resets_no_consumer() {
    let set_down = |is_down| {
        let signal = if is_down { "-STOP" } else { "-CONT" };
        Program::new("kill").split_args(signal).argument(variable("PID")).run_successfully();
    };
    for mode in Mode::ALL {
        with_s3_cluster(mode, &[], |cluster| {
            survive_an_outage(cluster, set_down, || std::thread::sleep(Duration::from_secs(60)));
        });
    }
}

#[test]
#[ignore = "needs S3"]
fn a_wrong_key_or_a_missing_permission_is_reported_before_the_first_upload() {
    for (setting, cause) in [
        ("janus.remote.secret.access.key=mistyped", "SignatureDoesNotMatch"),
        ("janus.remote.access.key.id=read-only", "AccessDenied"),
        ("janus.remote.url=s3://mistyped/raft", "NoSuchBucket"),
    ] {
        with_s3_cluster(Mode::Raft, &[setting], |cluster| {
            let conditions = wait_for_condition(cluster, "bucket_not_owned", true);
            assert!(conditions.contains(cause), "{setting}: {conditions}");
            let error = cluster.janus("tier status").run().expect_failure(1);
            assert!(error.contains(cause), "{setting}: {error}");
        });
    }
}

/// With `JANUS_SOAK`, it writes 2 GiB.
#[test]
#[ignore = "needs S3"]
fn every_record_is_read_back_after_leader_kills_and_two_mode_switches() {
    const LOCAL_BYTES: u64 = 64 << 20;
    let (rounds, megabytes, begin) = (quick_or_soak(4, 20), quick_or_soak(30, 108), Instant::now());
    with_s3_cluster(Mode::Raft, &["janus.remote.object.bytes=33554432"], |cluster| {
        let retention = format!("local.retention.bytes={LOCAL_BYTES}");
        cluster.create_topic(
            "orders",
            1,
            &["remote.storage.enable=true", "segment.bytes=8388608", &retention],
        );
        let mut written = Vec::new();
        for round in 0..rounds {
            written.push(write(cluster, "orders", round, megabytes));
            let killed = cluster.kill(&format!("broker {}", cluster.wait_for_leader("orders", 0)));
            cluster.janus_json(&format!("start broker {killed}"));
            cluster.wait_until_in_sync();
            if round == rounds / 4 || round == rounds * 3 / 4 {
                let mode = if round == rounds / 4 { Mode::ZooKeeper } else { Mode::Raft };
                cluster.janus_json(&format!("mode switch --to {mode}"));
            }
        }
        let tier = eventually("local retention holds", || {
            let tier = status(cluster, "orders")["tiers"][0].clone();
            (tier["local_bytes"].as_u64()? < LOCAL_BYTES + (9 << 20)).then_some(tier)
        });
        // Each value names its round, its turn and its place in the turn.
        let places = read(cluster, "orders").into_iter().map(|record| {
            let place = record.split(' ').nth(1).unwrap().split('/');
            Vec::from_iter(place.map(|it| it.parse::<usize>().unwrap()))
        });
        let places = Vec::from_iter(places);
        assert!(places.is_sorted_by(|a, b| a < b), "a record is repeated or out of order");
        let counts = places.chunk_by(|a, b| a[0] == b[0]).map(<[_]>::len);
        assert_eq!(Vec::from_iter(counts), written);
        cluster.janus_json("tier status --verify");
        print_uncaptured(format!("  {} bytes tiered in {:?}", tier["size_bytes"], begin.elapsed()));
    });
}
