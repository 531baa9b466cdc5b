//! Tests what scripts rely on: the output of `janus ... -o json`, exit statuses and errors.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tests::{Cluster, Mode, with_cluster, with_cluster_in};

/// A type check for a JSON value.
type TypeCheck = fn(&Value) -> bool;

/// Fails unless the document has these keys, each with a value of its type.
#[track_caller]
fn assert_json_shape(document: &Value, keys: &[(&str, TypeCheck)]) {
    for (key, fits) in keys {
        let value = document.get(key).unwrap_or_else(|| panic!("no {key} in {document}"));
        assert!(fits(value), "{key} is {value} in {document}");
    }
}

fn is_running_pid(value: &Value) -> bool {
    value.as_i64().is_some_and(|pid| std::path::Path::new(&format!("/proc/{pid}")).exists())
}

#[test]
fn status_reports_the_cluster_state() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 4, &[]);
        let status = cluster.wait_until_in_sync();
        assert_json_shape(
            &status,
            &[
                ("cluster_id", Value::is_string),
                ("mode", |mode| mode == "raft" || mode == "zookeeper"),
                ("generation", |generation| generation == 1),
                ("bootstrap", Value::is_string),
                ("topics", |topics| topics == 1),
                ("partitions", |partitions| partitions == 4),
                ("under_replicated", |count| count == 0),
                ("offline", |count| count == 0),
                ("health", |health| health == "healthy"),
                // Allow disk space notices, because the test machine's disk may be nearly full.
                ("problems", |problems| {
                    let mut problems = problems.as_array().unwrap().iter();
                    problems.all(|it| it.as_str().unwrap().starts_with("a disk of broker"))
                }),
            ],
        );
        assert_eq!(status["mode"], cluster.mode.to_string());
        assert_eq!(status["bootstrap"], cluster.bootstrap);
        assert_json_shape(
            &status["controller"],
            &[("id", Value::is_i64), ("epoch", Value::is_i64)],
        );
        let brokers = status["brokers"].as_array().unwrap();
        assert_eq!(brokers.len(), 3);
        for broker in brokers {
            assert_json_shape(
                broker,
                &[
                    ("id", Value::is_i64),
                    ("state", |state| state == "running"),
                    ("host", |host| host == "127.0.0.1"),
                    ("port", Value::is_u64),
                    ("pid", is_running_pid),
                    ("epoch", Value::is_i64),
                    ("leaders", Value::is_u64),
                    ("replicas", |replicas| replicas == 4),
                    ("size_bytes", Value::is_u64),
                ],
            );
        }
        let leaders: i64 = brokers.iter().map(|broker| broker["leaders"].as_i64().unwrap()).sum();
        assert_eq!(leaders, 4);
        let controllers = status["controllers"].as_array().unwrap();
        assert_eq!(controllers.len(), 3);
        for controller in controllers {
            let active = controller["id"] == status["controller"]["id"];
            assert_eq!(controller["role"], if active { "active" } else { "standby" });
            assert_json_shape(
                controller,
                &[("endpoint", Value::is_string), ("pid", is_running_pid)],
            );
        }
        assert!(status.get("zookeeper").is_some());

        cluster.kill("broker 2");
        cluster.kill("controller 102");
        let status = cluster.wait_for_status("replicas are missing", |status| {
            status["under_replicated"] == 4 && status["offline"] == 0
        });
        assert_eq!(
            (&status["brokers"][1]["state"], &status["brokers"][1]["pid"]),
            (&json!("down"), &Value::Null)
        );
        assert_eq!(status["controllers"][1]["role"], "down");
        assert_eq!(status["controllers"][1]["pid"], Value::Null);
    });
}

#[test]
fn a_cluster_starts_while_its_killed_servers_are_still_exiting() {
    with_cluster(&[], |cluster| {
        let status = cluster.status();
        let servers = ["brokers", "controllers"].map(|kind| status[kind].as_array().unwrap());
        let pids: Vec<i32> = servers
            .into_iter()
            .flatten()
            .map(|server| server["pid"].as_i64().unwrap() as i32)
            .collect();
        for pid in pids {
            kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
        }
        cluster.janus_json("up --detach");
        cluster.create_topic("orders", 1, &[]);
    });
}

#[test]
fn describing_a_topic_does_not_wait_for_a_broker_that_hangs() {
    with_cluster_in(Mode::Raft, &["broker.session.timeout.ms=25000"], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let first = cluster.bootstrap.split(',').next().unwrap();
        let leaders_without_size = || -> Vec<Value> {
            let topics = cluster.janus_json(&format!("topics describe orders --bootstrap {first}"));
            let partitions = topics[0]["partitions"].as_array().unwrap().iter();
            partitions
                .filter(|it| it["size_bytes"].is_null())
                .map(|it| it["leader"].clone())
                .collect()
        };
        assert!(leaders_without_size().is_empty());
        cluster.janus_json("pause broker 2");
        assert_eq!(leaders_without_size(), [2]);
        assert_eq!(leaders_without_size(), [2], "the first command outlasted the session");
        cluster.janus_json("resume broker 2");
    });
}

pub(crate) fn topic_record_group_and_config_commands_work_end_to_end(cluster: &Cluster) {
    check_topic_commands(cluster);
    check_record_commands(cluster);
    check_group_commands(cluster);
    check_control_characters_in_user_text(cluster);
    check_config_commands(cluster);
    check_record_deletion(cluster);
    let deleted = cluster.janus_json("topics delete orders");
    assert_eq!(deleted, json!({"deleted": ["orders"]}));
    cluster.wait_for_metadata();
    assert_eq!(cluster.janus_json("topics list"), json!([]));
}

fn check_topic_commands(cluster: &Cluster) {
    let created = cluster.janus_json(
        "topics create orders --partitions 2 --replication-factor 3 --config retention.ms=1000000",
    );
    assert_eq!(created["name"], "orders");
    assert_eq!((&created["partitions"], &created["replication_factor"]), (&json!(2), &json!(3)));
    assert_eq!(created["created"], true);
    cluster.wait_for_metadata();
    let listed = cluster.janus_json("topics list");
    assert_eq!(listed[0]["name"], "orders");
    assert_eq!((&listed[0]["partitions"], &listed[0]["id"]), (&json!(2), &created["id"]));
    cluster.janus_json("topics alter orders --partitions 3");
    cluster.wait_for_metadata();
    let described = &cluster.janus_json("topics describe orders")[0];
    assert_eq!(described["configs"], json!({"retention.ms": "1000000"}));
    let partitions = described["partitions"].as_array().unwrap();
    assert_eq!(partitions.len(), 3);
    for (number, partition) in partitions.iter().enumerate() {
        assert_eq!(partition["partition"], number);
        assert_eq!(partition["leader"], partition["replicas"][0]);
        assert_eq!(partition["replicas"].as_array().unwrap().len(), 3);
    }
}

fn check_record_commands(cluster: &Cluster) {
    let lines = "a:1\nb:2\nc:3\nd:4\n";
    let produced = cluster
        .janus("produce orders --key-separator : --header from=test --partition 1 -o json")
        .input(lines)
        .run_successfully();
    let produced: Value = serde_json::from_str(&produced).unwrap();
    assert_eq!(produced["acknowledged"], 4);
    let read = cluster
        .janus("consume orders --from-beginning --max 4 --format")
        .argument("%k %v %p %o %h")
        .run_successfully();
    let expected = ["a 1", "b 2", "c 3", "d 4"].iter().enumerate();
    let expected: String =
        expected.map(|(offset, pair)| format!("{pair} 1 {offset} from=test\n")).collect();
    assert_eq!(read, expected);
    assert_eq!(
        cluster.janus("consume orders --partition 1 --offset 3 --max 1").run_successfully(),
        "4\n"
    );
    for place in ["-1h", "earliest", "@2020-01-01T00:00"] {
        let read = cluster
            .janus(&format!("consume orders --offset {place} --until-end"))
            .run_successfully();
        assert_eq!(read, "1\n2\n3\n4\n", "{place}");
    }
    cluster.janus(r"produce tabs --key-separator \t").input("key\tvalue\n").run_successfully();
    let read =
        cluster.janus("consume tabs --from-beginning --max 1 --format %k=%v").run_successfully();
    assert_eq!(read, "key=value\n");
    cluster.janus_json("topics delete tabs");
    let read =
        cluster.janus("consume orders --from-beginning --until-end -o json").run_successfully();
    let records: Vec<Value> =
        read.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(records.len(), 4);
    assert_eq!(
        (&records[0]["key"], &records[0]["value"], &records[0]["partition"], &records[0]["offset"]),
        (&json!("a"), &json!("1"), &json!(1), &json!(0))
    );
}

fn check_record_deletion(cluster: &Cluster) {
    cluster.janus_json("topics create events --partitions 2");
    cluster.janus_json("topics create prices --partitions 1 --config cleanup.policy=compact");
    cluster.wait_for_metadata();
    cluster.janus("produce events --partition 0").input("a\nb\nc\n").run_successfully();
    cluster.janus("produce events --partition 1").input("d\ne\n").run_successfully();
    let delete = |words: &str| cluster.janus(&format!("topics delete-records {words} --yes"));
    let read = || cluster.janus("consume events --from-beginning --until-end").run_successfully();

    for (words, status, expected) in [
        ("events", 2, "--all"),
        ("events --before 1", 2, "--partition"),
        ("events --partition 0 --before 1 --all", 2, "cannot be used with"),
        ("events --partition 0 --before 4", 1, "events-0: offset 4 is above the high watermark"),
        ("events --partition 2 --all", 1, "topic 'events' has no partition 2"),
        ("missing --all", 1, "janus topics list"),
        ("prices --all", 1, "cleanup.policy"),
    ] {
        let error = delete(words).run().expect_failure(status);
        assert!(error.contains(expected), "{words}: {error}");
    }
    assert_eq!(read().lines().count(), 5);

    assert_eq!(
        cluster.janus_json("topics delete-records events --partition 0 --before 2 --yes"),
        json!([{"topic": "events", "partition": 0, "log_start_offset": 2, "replicated": true}])
    );
    // The log start offset never moves back.
    assert_eq!(
        delete("events --partition 0 --before 1 -o plain").run_successfully(),
        "events\t0\t2\n"
    );
    let table = delete("events --partition 1 --all -o table").run_successfully();
    assert!(table.contains("LOG START OFFSET"), "{table}");
    assert_eq!(read(), "c\n");
    assert_eq!(delete("events --all -o plain").run_successfully(), "events\t0\t3\nevents\t1\t2\n");
    assert_eq!(read(), "");
    cluster.janus_json("topics delete events prices");
}

fn check_group_commands(cluster: &Cluster) {
    let read =
        cluster.janus("consume orders --group billing --from-beginning --max 3").run_successfully();
    assert_eq!(read, "1\n2\n3\n");
    let listed = cluster.janus_json("groups list");
    assert_eq!((&listed[0]["group"], &listed[0]["state"]), (&json!("billing"), &json!("Empty")));
    let described = cluster.janus_json("groups describe billing");
    assert_eq!((&described["lag"], &described["members"]), (&json!(1), &json!([])));
    let of_one = described["offsets"].as_array().unwrap();
    let of_one = of_one.iter().find(|offset| offset["partition"] == 1).unwrap();
    assert_eq!((&of_one["committed"], &of_one["end"]), (&json!(3), &json!(4)));
    cluster.janus_json("groups reset-offsets billing --topic orders --to earliest");
    assert_eq!(cluster.janus_json("groups describe billing")["lag"], 1, "it is only shown");
    cluster.janus_json("groups reset-offsets billing --topic orders --to earliest --execute");
    assert_eq!(cluster.janus_json("groups describe billing")["lag"], 4);

    let mut member = cluster.janus("consume orders --group billing").start();
    member.wait_for_line("record", |line| line == "4");
    member.terminate();
    assert!(member.close_stdin_and_wait().0.success());
    let described = cluster.janus_json("groups describe billing");
    assert_eq!((&described["members"], &described["lag"]), (&json!([]), &json!(0)));
    assert_eq!(cluster.janus_json("groups delete billing"), json!({"deleted": ["billing"]}));
    assert_eq!(cluster.janus_json("groups list"), json!([]));
}

fn check_control_characters_in_user_text(cluster: &Cluster) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let saved = "\u{feff}k:\x1b[31m\r\n";
    std::fs::write(file.path(), saved).unwrap();
    let produce = "produce orders --partition 0 --key-separator :";
    cluster.janus(produce).argument("--file").argument(file.path()).run_successfully();
    cluster.janus(produce).input(saved).run_successfully();
    let group = "a\x1b]0;title\x07\n\tb";
    let consume = cluster.janus("consume orders --partition 0 --offset 0 --max 2 --format %k:%v");
    assert_eq!(consume.run_successfully(), format!("k:\x1b[31m\n{saved}"), "decoded, then exact");

    let reset = cluster.janus("groups reset-offsets --topic orders --to earliest --execute");
    reset.argument(group).run_successfully();
    assert_eq!(cluster.janus_json("groups list")[0]["group"], group);
    for words in ["groups list -o plain", "groups describe -o table", "groups delete"] {
        let command = cluster.janus(words);
        let printed = if words.contains("list") { command } else { command.argument(group) };
        let printed = printed.run_successfully();
        assert!(printed.contains(r"a\u{1b}]0;title\u{7}\n\tb"), "{printed:?}");
    }
}

fn check_config_commands(cluster: &Cluster) {
    cluster.janus_json("config set topic orders max.message.bytes=2000000");
    let value = cluster.janus_json("config get topic orders max.message.bytes");
    assert_eq!((&value[0]["value"], &value[0]["source"]), (&json!("2000000"), &json!("topic")));
    cluster.janus_json("config unset topic orders max.message.bytes");
    let value = cluster.janus_json("config get topic orders max.message.bytes --all");
    assert_eq!((&value[0]["value"], &value[0]["source"]), (&json!("1048588"), &json!("default")));
    let explained = cluster.janus_json("config explain min.insync.replicas");
    assert!(explained.to_string().contains("min.insync.replicas"), "{explained}");
}

pub(crate) fn failed_commands_report_the_cause_and_the_fix(cluster: &Cluster) {
    cluster.janus_json("topics create orders --partitions 1");
    for (words, status, reasons) in [
        ("topics create orders", 1, ["orders", "exist"]),
        ("topics create wide --replication-factor 9", 1, ["wide", "eplication"]),
        ("topics create strange --config no.such.key=1", 1, ["strange", "no.such.key"]),
        ("topics describe missing", 1, ["missing", "UNKNOWN_TOPIC_OR_PARTITION"]),
        ("topics alter orders --partitions 1", 1, ["orders", "partition"]),
        ("topics alter orders", 2, ["--partitions", "--config"]),
        ("consume missing --until-end", 1, ["missing", "UNKNOWN_TOPIC_OR_PARTITION"]),
        ("consume orders --partition 7 --until-end", 1, ["orders", "7"]),
        ("groups describe missing", 1, ["missing", "group"]),
        ("config set topic orders retention.ms=soon", 1, ["retention.ms", "soon"]),
        ("config set broker one a=b", 2, ["one", "default"]),
        ("kill broker 7", 1, ["broker 7", "broker 1"]),
        ("start broker 1 --nowait", 2, ["--nowait", "--no-wait"]),
    ] {
        let error = cluster.janus(words).run().expect_failure(status);
        for reason in reasons {
            assert!(error.contains(reason), "janus {words}: no {reason:?} in: {error}");
        }
        assert!(!error.contains("panicked"), "{error}");
    }
    let nobody = tests::janus("topics list --bootstrap 127.0.0.1:1").run().expect_failure(1);
    assert!(nobody.contains("127.0.0.1:1"), "{nobody}");
}

pub(crate) fn records_that_cannot_be_written_are_not_committed(cluster: &Cluster) {
    cluster.create_topic("exported", 1, &[]);
    cluster.janus("produce exported").input("a\nb\nc\n").run_successfully();
    let consume = || cluster.janus("consume exported --group export --from-beginning --until-end");
    let error = consume().output_to("/dev/full".as_ref()).run().expect_failure(1);
    assert!(error.contains("No space left"), "{error}");
    assert_eq!(consume().run_successfully(), "a\nb\nc\n");
    assert_eq!(consume().run_successfully(), "");
}
