//! Wrong arguments, logins and permissions are rejected before anything is created.

use std::fs;
use std::net::TcpListener;

use serde_json::json;
use tests::{Cluster, Mode, eventually, with_cluster_in};

use super::sites::{Mirror, SMALL, produce, read, sorted, with_small_sites};

fn assert_nothing_is_created(target: &Cluster) {
    assert_eq!(target.janus_json("mirror status"), json!({ "mirrors": [] }));
    assert!(!target.janus_json("topics list").to_string().contains("orders"));
}

/// Runs the copier with a source file of `properties`, and expects it to exit with `status`.
fn run_with(target: &Cluster, properties: &str, words: &str, status: i32) -> String {
    let file = target.scratch_dir().join("other.properties");
    fs::write(&file, properties).unwrap();
    let run = target.janus(&format!("mirror run {words} --timeout 2 --source")).argument(file);
    run.run().expect_failure(status)
}

#[test]
fn wrong_arguments_are_named_and_an_existing_topic_is_kept() {
    with_small_sites(|mirror| {
        let (source, target) = (mirror.source, mirror.target);
        for topic in ["orders", "taken"] {
            source.janus_json(&format!("topics create {topic} --partitions 1"));
            produce(source, topic, 0, 0..10);
        }
        target.janus_json("topics create taken --partitions 1");
        produce(target, "taken", 0, 50..55);
        let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let [right, own, closed] = [&source.bootstrap, &target.bootstrap, &closed]
            .map(|it| format!("bootstrap.servers={it}"));
        for (properties, words, status, expected) in [
            ("acks=all", "m --topics orders", 2, "set bootstrap.servers"),
            (&closed, "m --topics orders", 1, "check bootstrap.servers"),
            (&own, "m --topics taken", 2, "the source and the target are both cluster"),
            (&right, "m --topics (orders", 2, "--topics"),
            (&right, "m --topics order", 1, "no topic of the source matches"),
            (&right, "m --topics taken", 1, "topic taken already exists in the target"),
            (&right, "m/n --topics orders", 2, "name"),
            (&right, "m --topics orders --prefix a/b", 2, "--prefix"),
        ] {
            let error = run_with(target, properties, words, status);
            assert!(error.contains(expected), "{words}: {error}");
        }
        assert_nothing_is_created(target);
        let error = target.janus("mirror failover m --yes").run().expect_failure(1);
        assert!(error.contains("no mirror"), "{error}");

        let mut copier = mirror.start_copier("--topics .*");
        copier.wait_for_line("the conflict", |it| it.contains("topic taken already exists"));
        mirror.wait_until_equal("orders");
        assert_eq!(read(target, "taken", "%s"), sorted(50..55));
        eventually("the promotion names the topic that is left out", || {
            let error = mirror.command("promote", "--yes --timeout 1").run().expect_failure(1);
            error.contains("topic taken already exists").then_some(())
        });
        target.janus_json("brokers cordon 1");
        source.janus_json("topics alter orders --partitions 3");
        let status =
            mirror.wait_for_topic("orders", "it is too small", |it| it["missing_partitions"] == 2);
        assert!(status["lag_records"].is_null() && status["lag_ms"].is_null(), "{status}");
        // The mirror remembers its source's cluster id.
        let error = run_with(target, &own, "m --topics .*", 1);
        assert!(error.contains("cluster"), "{error}");
        let back = mirror.reversed("loop").command("run", "--topics orders --existing");
        let error = back.run().expect_failure(1);
        assert!(error.contains("is still a mirror of this cluster"), "{error}");
    });
}

/// Creates the user `copier`, and returns its client properties.
fn create_copier_user(cluster: &Cluster, password: &str) -> String {
    cluster.janus("users create copier").input(password).run_successfully();
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n\
         ssl.truststore.type=PEM\nssl.truststore.location={}\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"copier\" password=\"{password}\";\n",
        cluster.bootstrap,
        cluster.data_dir().join("security/ca.pem").display()
    )
}

fn allow(cluster: &Cluster, operation: &str, resource: &str) {
    cluster.janus_json(&format!("acls add --user copier --operation {operation} {resource}"));
}

#[test]
fn the_permissions_of_the_manual_are_needed_and_enough_and_acls_are_copied() {
    let settings = [SMALL[0], SMALL[1], "--secure"];
    with_cluster_in(Mode::Raft, &settings, |target| {
        with_cluster_in(Mode::Raft, &settings, |source| {
            source.janus_json("topics create orders --partitions 1");
            source.janus("produce orders").input("0\n1\n2\n").run_successfully();
            source
                .janus("consume orders --group billing --from-beginning --max 2")
                .run_successfully();
            let files = [("source", source), ("target", target)].map(|(side, cluster)| {
                let file = target.scratch_dir().join(format!("{side}-copier.properties"));
                fs::write(&file, create_copier_user(cluster, &format!("{side}-password"))).unwrap();
                file
            });
            let as_copier = |words: &str| {
                let command = tests::janus(&format!("--bootstrap {} mirror", target.bootstrap));
                let command = command.split_args(words).split_args("--source").argument(&files[0]);
                command.split_args("--command-config").argument(&files[1])
            };
            let wrong = fs::read_to_string(&files[0]).unwrap().replace("source-pass", "other-pass");
            let error = run_with(target, &wrong, "m --topics orders", 1);
            assert!(error.contains("source") && error.contains("authentication"), "{error}");

            for (cluster, operation, resource, expected) in [
                (target, "describe", "--cluster", "target"),
                (target, "alter", "--cluster", "target"),
                (
                    target,
                    "read",
                    "--group janus-mirror.m",
                    "Read permission on group janus-mirror.m",
                ),
                (source, "describe", "--topic orders", "must allow Describe"),
                (source, "read", "--topic orders", "Read permission"),
                (source, "describe-configs", "--topic orders", "DescribeConfigs permission"),
                (target, "read", "--topic orders", "Read permission on topic orders"),
                (target, "alter-configs", "--topic orders", "AlterConfigs permission"),
                (target, "alter", "--topic orders", "Alter permission"),
            ] {
                let error = as_copier("run m --topics orders").run().expect_failure(1);
                assert!(error.contains(expected), "without {operation} {resource}: {error}");
                assert_nothing_is_created(target);
                allow(cluster, operation, resource);
            }
            allow(source, "describe", "--group billing");
            allow(target, "read", "--group billing");
            let _copier = as_copier("run m --topics orders").start();
            let mirror = Mirror { name: "m", source, target };
            mirror.wait_for_topic("orders", "no lag", |it| it["lag_records"] == 0);

            source.janus_json("acls add --user alice --operation read --topic orders");
            source.janus_json("acls add --deny --user bob --operation read --group billing");
            source.janus_json("acls add --user alice --operation read --topic unrelated");
            allow(source, "describe", "--cluster");
            let copied = as_copier("acls m --yes -o json").run_successfully();
            let copied: serde_json::Value = serde_json::from_str(&copied).unwrap();
            assert!(copied["added"].to_string().contains("User:bob"), "{copied}");
            assert_eq!(copied["missing_users"], json!(["alice", "bob"]));
            let acls = target.janus_json("acls list").to_string();
            assert!(acls.contains("User:alice") && !acls.contains("unrelated"), "{acls}");

            as_copier("promote m --yes --timeout 90").run_successfully();
            let next = target.janus("consume orders --group billing --max 1");
            assert_eq!(next.run_successfully(), "2\n");
        });
    });
}
