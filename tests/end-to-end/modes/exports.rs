//! `janus metadata`: export, diff, verify, watch, and import into a new cluster.

use std::fs;

use serde_json::{Value, json};
use tests::{Cluster, Mode, eventually, with_cluster};

use crate::modes::znodes::zk_cli;

fn other_mode(mode: Mode) -> Mode {
    if mode == Mode::Raft { Mode::ZooKeeper } else { Mode::Raft }
}

#[test]
fn metadata_is_exported_compared_verified_watched_and_imported() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 3, &["retention.ms=86400000"]);
        cluster.janus_json("config set broker default log.retention.ms=7200000");
        cluster.wait_until_in_sync();
        let export = cluster.scratch_dir().join("export.json");
        let export = export.display();
        // Wait for all three controllers to register. Standbys do so only after they have
        // discovered the active controller.
        eventually("three registered controllers", || {
            let text = cluster.janus("metadata export").run_successfully();
            (text.matches("\"Controller\"").count() == 3).then_some(())
        });
        assert_eq!(cluster.janus_json(&format!("metadata export {export}"))["topics"], 1);
        let text = fs::read_to_string(export.to_string()).unwrap();
        assert_eq!(
            cluster.janus("metadata export").run_successfully(),
            text,
            "nothing has changed"
        );

        // Check that a mode switch leaves the metadata unchanged.
        cluster.janus_json(&format!("mode switch --to {}", other_mode(cluster.mode)));
        assert_eq!(
            cluster.janus_json(&format!("metadata diff {export}")),
            json!({ "equal": true, "differences": [] })
        );
        let rows = cluster.janus_json("metadata verify");
        let rows = rows.as_array().unwrap();
        assert!(rows.len() == 3 && rows.iter().all(|row| row["same"] == true), "{rows:?}");

        let mut watch = cluster.janus("metadata watch --max 1 -o json").start();
        watch.wait_for_line("start", |line| line.starts_with("watching"));
        cluster.janus_json("config set topic orders retention.ms=1000");
        let line = watch.wait_for_line("change", |line| line.starts_with('{'));
        let change: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(
            (&change["kind"], &change["name"]),
            (&json!("configuration"), &json!("topic orders"))
        );
        assert_eq!(change["before"]["retention.ms"], "86400000");
        assert_eq!(change["after"]["retention.ms"], "1000");
        assert!(watch.close_stdin_and_wait().0.success());

        let diff = cluster.janus(&format!("metadata diff {export} -o json")).run();
        assert_eq!(diff.status.code(), Some(1), "{diff}");
        let diff: Value = serde_json::from_str(&diff.stdout).unwrap();
        assert_eq!(diff["differences"].as_array().unwrap().len(), 1, "{diff}");

        if cluster.status()["mode"] == "zookeeper" {
            verify_detects_an_external_znode_edit(cluster);
        }
        let refused = cluster.janus(&format!("metadata import {export}")).run();
        assert!(refused.status.success(), "an import that is repeated changes nothing: {refused}");
        cluster.create_topic("own", 1, &[]);
        let refused = cluster.janus(&format!("metadata import {export}")).run().expect_failure(1);
        assert!(refused.contains("already has a topic 'own'"), "{refused}");

        let new = Cluster::start(cluster.mode, &[]);
        assert_eq!(new.janus_json(&format!("metadata import {export}"))["topics"], 1);
        let topic =
            |cluster: &Cluster| cluster.janus_json("topics describe orders")[0]["id"].clone();
        assert_eq!(topic(&new), topic(cluster));
        assert!(new.janus_json("topics describe orders").to_string().contains("86400000"));
        new.kcat("-P -t orders -X acks=all").input("a\n").run_successfully();
    });
}

fn verify_detects_an_external_znode_edit(cluster: &Cluster) {
    let value = r#"{"version":1,"config":{"retention.ms":"7"}}"#;
    zk_cli(cluster, &format!("set /config/topics/orders {value}"));
    let verified = cluster.janus("metadata verify").run();
    assert_eq!(verified.status.code(), Some(1), "{verified}");
    assert!(
        verified.stderr.contains("topic orders\tretention.ms: \"1000\" -> \"7\""),
        "{verified}"
    );
    let value = r#"{"version":1,"config":{"retention.ms":"1000"}}"#;
    zk_cli(cluster, &format!("set /config/topics/orders {value}"));
    cluster.janus_json("metadata verify");
}
