//! Share groups with the Java client, librdkafka, Kafka's tools and `janus`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tests::{Cluster, eventually, print_uncaptured, reference_java_source, with_cluster};

const SETTINGS: [&str; 4] = [
    "group.share.min.heartbeat.interval.ms=100",
    "group.share.heartbeat.interval.ms=100",
    "group.share.assignment.interval.ms=0",
    "share.coordinator.state.topic.num.partitions=3",
];

fn wait_for_group(cluster: &Cluster, what: &str, is_done: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || {
        let described = cluster.janus("groups describe workers -o json").run();
        serde_json::from_str(&described.stdout).ok().filter(&is_done)
    })
}

fn is_drained(group: &Value) -> bool {
    group["offsets"]
        .as_array()
        .is_some_and(|all| !all.is_empty() && all.iter().all(|it| it["lag"] == 0))
}

fn produce(cluster: &Cluster, partition: usize, values: &[String]) {
    let lines: String = values.iter().map(|it| format!("{it}\n")).collect();
    cluster.janus(&format!("produce jobs --partition {partition}")).input(lines).run_successfully();
}

#[test]
fn java_and_python_consumers_drain_a_topic_through_a_leader_kill() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("jobs", 2, &[]);
        let settings = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.jobs \
                        errors.deadletterqueue.copy.record.enable=true";
        cluster.janus(&format!("config set group workers {settings}")).run_successfully();
        let java = reference_java_source("clients/java/QueueWorker.java");
        let java = java.split_args(&format!("{} workers jobs", cluster.bootstrap)).start();
        let python = cluster.python("queue_worker.py", "workers jobs").start();
        wait_for_group(cluster, "two members with a partition each", |group| {
            let members = group["members"].as_array().unwrap();
            members.len() == 2
                && members.iter().all(|it| it["partitions"].as_array().unwrap().len() == 1)
        });
        let mut produced = BTreeSet::from(["twice".to_owned()]);
        let mut round = |name: &str, last: &str| {
            for partition in 0..2 {
                let mut values =
                    Vec::from_iter((0..200).map(|it| format!("{name}-{partition}-{it}")));
                produced.extend(values.clone());
                values.push(last.into());
                produce(cluster, partition, &values);
            }
        };
        round("before", "poison");
        // The dead letters wait for their topic, through the failover.
        wait_for_group(cluster, "all but the rejected records", |group| group["lag"] == 2);
        cluster.allow_logged_error("dead letters");
        let leader = cluster.kill(&format!("broker {}", cluster.wait_for_leader("jobs", 0)));
        round("after", "twice");
        cluster.janus_json(&format!("start broker {leader}"));
        cluster.create_topic("dlq.jobs", 1, &["errors.deadletterqueue.group.enable=true"]);
        wait_for_group(cluster, "a lag of 0", is_drained);

        let mut accepted = BTreeSet::new();
        for mut client in [java, python] {
            client.write_stdin(b"exit\n");
            let (status, lines) = client.close_stdin_and_wait();
            assert!(status.success() && lines.contains(&"release twice".into()), "{lines:#?}");
            for value in lines.iter().filter_map(|it| it.strip_prefix("accept ")) {
                let is_new = accepted.insert(value.to_owned());
                assert!(
                    is_new || !value.starts_with("before"),
                    "{value} was confirmed before the kill"
                );
            }
        }
        assert_eq!(accepted, produced);
        let letters = cluster
            .janus("consume dlq.jobs --from-beginning --until-end --format %v:%h")
            .run_successfully();
        for partition in 0..2 {
            let origin = format!(
                "poison:__dlq.errors.topic=jobs,__dlq.errors.partition={partition},__dlq.errors.offset=200,"
            );
            assert!(letters.contains(&origin), "{letters}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn soak_kafkas_tools_consume_describe_reset_and_delete_a_share_group() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("jobs", 1, &[]);
        produce(cluster, 0, &["a".into(), "b".into(), "c".into()]);
        let groups =
            |words: &str| cluster.kafka_tool("kafka-share-groups", words).run_successfully();
        let consume = |count: usize| {
            let words = format!("--topic jobs --group workers --max-messages {count}");
            cluster.kafka_tool("kafka-console-share-consumer", &words).run_successfully()
        };
        cluster
            .janus("groups reset-offsets workers --share --topic jobs --to 1 --execute")
            .run_successfully();
        assert_eq!(consume(2), "b\nc\n");
        wait_for_group(cluster, "an empty, drained group", |it| {
            is_drained(it) && it["state"] == "Empty"
        });
        assert_eq!(groups("--list"), "workers\n");
        let described = groups("--describe --group workers");
        let row = Vec::from_iter(
            described.lines().rfind(|it| !it.is_empty()).unwrap().split_whitespace(),
        );
        assert_eq!((&row[..4], row.last()), (&["workers", "jobs", "0", "3"][..], Some(&"0")));
        groups("--reset-offsets --group workers --topic jobs --to-earliest --execute");
        assert_eq!(consume(3), "a\nb\nc\n");
        wait_for_group(cluster, "an empty group", |it| it["state"] == "Empty");
        groups("--delete-offsets --group workers --topic jobs");
        assert_eq!(cluster.janus_json("groups describe workers")["offsets"], serde_json::json!([]));
        groups("--delete --group workers");
        assert_eq!(groups("--list"), "");

        let mut dumped = String::new();
        for index in 0..3 {
            let segment =
                cluster.log_dir(1).join(format!("__share_group_state-{index}/{:020}.log", 0));
            let words = format!("--share-group-state-decoder --files {}", segment.display());
            dumped += &tests::kafka_tool("kafka-dump-log", &words).run_successfully();
        }
        assert!(
            dumped.contains(r#""groupId":"workers""#) && dumped.contains(r#""startOffset":3"#),
            "{dumped}"
        );
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_lab_checks_share_groups_and_explains_their_delivery_gap() {
    for name in ["leader-kill", "coordinator-kill", "consumer-kill", "mode-switch"] {
        let folder = tempfile::tempdir().unwrap();
        // A consumer may be killed while it holds no record.
        let repeats = if name == "consumer-kill" { 3 } else { 1 };
        let out = folder.path().join("run");
        let words = format!(
            "lab run queue-{name} --repeats {repeats} --set limits=none -o json --out {}",
            out.display()
        );
        let report: Value = serde_json::from_str(&tests::janus(&words).run_successfully()).unwrap();
        let run = &report["runs"][0];
        assert!(run["consumed"].as_u64() > Some(0), "{run}");
        let redeliveries = run["topics"]["jobs"]["read"]["redeliveries"].as_object().unwrap();
        match name {
            "leader-kill" => {
                assert!(run["critical_path"]["steps"].to_string().contains("share_state"), "{run}")
            }
            "consumer-kill" => assert!(report.to_string().contains("\"session_end\":"), "{report}"),
            "mode-switch" => assert!(redeliveries.is_empty(), "{run}"),
            _ => {}
        }
    }
}

#[test]
#[ignore = "slow"]
fn soak_eight_consumers_drain_a_million_records_through_twenty_kills_and_two_switches() {
    let mut experiment = String::from(
        "about = 'A queue under kills and switches'
        repeats = 1
        load = { partitions = 12, rate = 600 }
        application = { input = 'jobs', share_consumers = 8 }",
    );
    let targets = ["share coordinator", "leader 0", "group coordinator", "broker 1", "broker 2"];
    for (index, target) in targets.iter().cycle().take(20).enumerate() {
        let at_s = 2 + 7 * index;
        experiment += &format!("\n[[fault]]\nat_s = {at_s}\nkill = '{target}'\nfor_s = 1");
    }
    for at_s in [40, 96] {
        experiment += &format!("\n[[fault]]\nat_s = {at_s}\nswitch = 'mode'");
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("queue.toml");
    std::fs::write(&file, experiment).unwrap();
    let lab = tests::janus("lab run -o json --out").argument(folder.path().join("run"));
    let report = lab.argument(file).timeout(Duration::from_secs(1_200)).run_successfully();
    let run = &serde_json::from_str::<Value>(&report).unwrap()["runs"][0];
    assert!(run["verdict"] == "pass" && run["consumed"].as_u64() >= Some(1_000_000), "{run:#}");
    print_uncaptured(format!("  {}", run["topics"]["jobs"]["read"]));
}
