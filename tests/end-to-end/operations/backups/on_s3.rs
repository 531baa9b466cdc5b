//! Backups to the S3 server of `make run NAME=tiered`.

use std::fs;

use serde_json::Value;
use tests::{Cluster, Program, SHORT_TIMEOUTS, eventually, with_cluster};

use super::{MACHINES, consume, lose_ensemble, lose_servers, produce};

const SETTINGS: [&str; 2] = [SHORT_TIMEOUTS, "offsets.topic.num.partitions=2"];

pub(crate) fn variable(name: &str) -> String {
    let name = format!("JANUS_TEST_S3_{name}");
    std::env::var(&name).unwrap_or_else(|_| panic!("{name} is not set; run `make run NAME=tiered`"))
}

fn url(cluster: &Cluster) -> String {
    format!("s3://janus-backups/{}", cluster.mode)
}

/// Runs a command that ends with the flag for the URL. It connects with TLS.
fn with_keys(cluster: &Cluster, command: &str, key_id: &str, secret: &str) -> Program {
    let [endpoint, authority] = ["TLS_ENDPOINT", "CA_FILE"].map(variable);
    let config = cluster.scratch_dir().join(format!("{key_id}-{}.properties", secret.len()));
    let text = format!(
        "janus.remote.endpoint={endpoint}\njanus.remote.credentials=keys\n\
         janus.remote.access.key.id={key_id}\njanus.remote.secret.access.key={secret}\n\
         janus.remote.ssl.truststore.type=PEM\njanus.remote.ssl.truststore.location={authority}\n"
    );
    fs::write(&config, text).unwrap();
    cluster.janus(&format!("-o json {command} {} --s3-config", url(cluster))).argument(config)
}

fn writing(cluster: &Cluster, command: &str) -> Program {
    with_keys(cluster, command, &variable("ACCESS_KEY_ID"), &variable("SECRET_ACCESS_KEY"))
}

fn reading(cluster: &Cluster, command: &str) -> Program {
    with_keys(cluster, command, "read-only", &variable("SECRET_ACCESS_KEY"))
}

fn on_machine(cluster: &Cluster, number: i64, program: Program) -> Program {
    let file = |server: String| cluster.data_dir().join(server).join("server.properties");
    let program = program.split_args("--broker").argument(file(format!("broker-{number}")));
    program.split_args("--controller").argument(file(format!("controller-10{number}")))
}

fn json(program: Program) -> Value {
    serde_json::from_str(&program.run_successfully()).unwrap()
}

fn back_up(cluster: &Cluster, number: i64) -> Value {
    json(on_machine(cluster, number, writing(cluster, "backup --keep 2 --no-create --to")))
}

#[test]
#[ignore = "needs S3"]
fn a_topic_and_a_cluster_are_restored_from_s3_with_credentials_that_only_read() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        // More than one piece.
        let mut orders = produce(cluster, "orders", 0..36_000);
        cluster.janus_json("groups reset-offsets billing --topic orders --to latest --execute");
        cluster.wait_until_in_sync();
        let first = back_up(cluster, 1);
        assert_eq!(first["part"], format!("{}/broker-1", url(cluster)));
        assert!(first["copied_bytes"].as_u64() > Some(36_000_000), "{first}");
        orders += &produce(cluster, "orders", 36_000..36_010);
        for _ in 0..2 {
            let later = back_up(cluster, 1);
            assert!(later["copied_bytes"].as_u64() < Some(100_000), "{later}");
            assert_eq!(later["warnings"], Value::Array(Vec::new()));
        }
        [2, 3].iter().for_each(|it| drop(back_up(cluster, *it)));
        let listed = json(reading(cluster, "backup --list"));
        let parts = Vec::from_iter(listed["runs"].as_array().unwrap().iter().map(|it| &it["part"]));
        assert_eq!(parts, ["broker-1", "broker-1", "broker-2", "broker-3"]);
        let verified = json(reading(cluster, "backup --max-age 1h --verify"));
        assert!(verified["log_bytes"].as_u64() > Some(36_000_000), "{verified}");

        json(reading(cluster, "restore --topic orders --as copy --replication-factor 2 --from"));
        assert!(consume(cluster, "copy") == orders, "the restored topic has other records");

        lose_servers(cluster);
        lose_ensemble(cluster);
        let (saved, config) = (
            cluster.scratch_dir().join("saved"),
            cluster.data_dir().join("broker-2/server.properties"),
        );
        json(
            reading(cluster, "restore --part broker-2 --from")
                .split_args("--files")
                .argument(&saved),
        );
        let extracted = saved.join(config.strip_prefix("/").unwrap());
        assert_eq!(fs::read(extracted).unwrap(), fs::read(config).unwrap());
        for number in MACHINES {
            json(on_machine(cluster, number, reading(cluster, "restore --from")));
        }
        cluster.janus("up --detach").run_successfully();
        cluster.wait_until_in_sync();
        assert!(consume(cluster, "orders") == orders, "other records than were acknowledged");
        assert_eq!(cluster.janus_json("groups describe billing")["lag"], 10);
    });
}

#[test]
#[ignore = "needs S3"]
fn wrong_credentials_a_concurrent_run_and_a_killed_one_spoil_no_backup() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, "orders", 0..10);
        let error = reading(cluster, "backup --list").run().expect_failure(1);
        assert!(error.contains("has no finished backup"), "{error}");
        for (program, expected) in [
            (reading(cluster, "backup --to"), "s3:PutObject"),
            (with_keys(cluster, "backup --to", "unknown", "mistyped"), "access.key.id"),
            (with_keys(cluster, "backup --to", "read-only", "mistyped"), "secret.access.key"),
        ] {
            let error = on_machine(cluster, 1, program).run().expect_failure(1);
            assert!(error.contains(expected) && !error.contains("mistyped"), "{error}");
        }
        cluster.wait_until_in_sync();
        back_up(cluster, 1);

        produce(cluster, "orders", 10..3000);
        let start_slow_run =
            || on_machine(cluster, 1, writing(cluster, "backup --rate 10KB --to")).start();
        let mut runs = vec![start_slow_run(), start_slow_run()];
        let has_exited = |pid: u64| {
            fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains("zombie"))
        };
        let rejected =
            eventually("one of two runs ends", || runs.iter().position(|it| has_exited(it.pid())));
        let (status, lines) = runs.remove(rejected).close_stdin_and_wait();
        let output = lines.join("\n");
        assert!(
            status.code() == Some(1) && output.contains("another backup is writing"),
            "{output}"
        );
        runs[0].kill();
        let saved_bytes = || json(reading(cluster, "backup --verify"))["log_bytes"].as_u64();
        assert!(saved_bytes() < Some(100_000));

        let next = back_up(cluster, 1);
        assert!(next["warnings"].to_string().contains("waited for the lease"), "{next}");
        assert!(saved_bytes() > Some(3_000_000));
    });
}
