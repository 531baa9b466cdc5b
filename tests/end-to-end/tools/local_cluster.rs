//! The lifecycle of a local cluster, from creation to deletion.

mod support;

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use support::{ClusterDirectory, describe};

/// Keeps a brief stall of the test machine from causing an election.
const LONG_ELECTION_TIMEOUT: &str = "--set controller.quorum.election.timeout.ms=4000";

/// Whether a process is still running. A zombie process counts as exited.
fn is_running(pid: &Value) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

fn pids(status: &Value) -> Vec<Value> {
    let servers = ["brokers", "controllers"].map(|kind| status[kind].as_array().unwrap().clone());
    servers.concat().iter().map(|server| server["pid"].clone()).collect()
}

fn broker_states(status: &Value) -> Vec<&str> {
    status["brokers"].as_array().unwrap().iter().map(|it| it["state"].as_str().unwrap()).collect()
}

#[test]
fn a_cluster_is_created_used_recovered_from_kills_and_removed() {
    let folder = ClusterDirectory::new();
    let up = folder.json(&format!("up --detach --port 0 {LONG_ELECTION_TIMEOUT}"));
    let features = folder.json("features");
    let servers = features["servers"].as_array().unwrap();
    let registered = servers.iter().filter(|it| !it["build"].is_null()).count();
    assert_eq!(registered, 6, "up returned before every server had registered: {features}");
    assert_eq!(up["mode"], "raft");
    assert_eq!(up["created"], true);
    let status = folder.wait_for_status(|status| status["controller"] != Value::Null);
    assert_eq!(status["bootstrap"], up["bootstrap"]);
    assert_eq!(status["cluster_id"], up["cluster_id"]);
    assert_eq!(broker_states(&status), ["running"; 3]);
    assert_eq!(status["generation"], 1);
    assert_eq!(status["zookeeper"], Value::Null);
    let active = &status["controller"]["id"];
    let roles =
        status["controllers"].as_array().unwrap().iter().filter(|it| it["role"] == "active");
    assert_eq!(roles.map(|it| &it["id"]).collect::<Vec<_>>(), [active]);
    let old_pids = pids(&status);
    assert!(old_pids.iter().all(is_running));

    let bootstrap = up["bootstrap"].as_str().unwrap();
    let secret = folder.data_dir().join("secret");
    let line = format!("status --bootstrap {bootstrap} --secret-file {}", secret.display());
    let elsewhere = folder.json(&line);
    for key in ["cluster_id", "mode", "generation", "controller", "bootstrap"] {
        assert_eq!(elsewhere[key], status[key], "{key}");
    }
    assert_eq!(elsewhere["brokers"][0]["epoch"], status["brokers"][0]["epoch"]);
    assert_eq!(elsewhere["brokers"][0]["pid"], Value::Null);

    let topic = folder.json("topics create orders --partitions 6");
    assert_eq!((&topic["partitions"], &topic["replication_factor"]), (&json!(6), &json!(3)));
    let lines: String = (0..100).map(|number| format!("k{number}:v{number}\n")).collect();
    let produced = folder.run_with_input("produce orders --key-separator : -o json", &lines);
    assert_eq!(serde_json::from_str::<Value>(&produced).unwrap()["acknowledged"], 100);

    let killed = folder.json("kill leader orders 0")["servers"][0].clone();
    assert_eq!(killed["role"], "broker");
    let id = killed["id"].as_i64().unwrap();
    let status = folder.wait_for_status(|status| status["offline"] == 0);
    let broker = &status["brokers"][id as usize - 1];
    assert_eq!((&broker["state"], &broker["pid"]), (&json!("down"), &Value::Null));
    assert!(
        folder
            .run_expecting_failure(&format!("kill broker {id}"), 1)
            .contains(&format!("janus start broker {id}"))
    );

    folder.run(&format!("start broker {id}"));
    let status = folder.wait_for_status(|status| status["under_replicated"] == 0);
    assert_eq!(broker_states(&status), ["running"; 3]);

    folder.run("down");
    assert!(!pids(&status).iter().any(is_running), "down leaves a process");
    let status = folder.status();
    assert_eq!(broker_states(&status), ["down"; 3]);
    assert_eq!(status["controller"], Value::Null);

    let again = folder.json("up --detach");
    assert_eq!((&again["cluster_id"], &again["created"]), (&up["cluster_id"], &json!(false)));
    assert_eq!(again["bootstrap"], up["bootstrap"]);
    let records = folder.run("consume orders --from-beginning --max 100");
    let mut values: Vec<&str> = records.lines().collect();
    values.sort_unstable();
    values.dedup();
    assert_eq!(values.len(), 100);
    let error = folder.run_expecting_failure("up --detach --brokers 5", 2);
    assert!(error.contains("3 brokers") && error.contains("janus brokers add"), "{error}");
    assert!(folder.run_expecting_failure("up --detach --port 33500", 2).contains("omit --port"));

    let running = pids(&folder.status());
    folder.run("down --wipe --yes");
    assert!(!running.iter().any(is_running), "down leaves a process");
    assert!(!folder.data_dir().exists());
}

#[test]
fn servers_are_paused_resumed_stopped_and_restarted() {
    let folder = ClusterDirectory::new();
    folder.run(&format!("up --detach --port 0 {LONG_ELECTION_TIMEOUT}"));
    folder.run("topics create orders --partitions 3");

    folder.run("pause controller active");
    let paused = folder.wait_for_status(|status| status["controller"] != Value::Null);
    folder.run("resume all");
    let resumed = folder.wait_for_status(|status| status["controller"] != Value::Null);
    assert_eq!(paused["controller"]["id"], resumed["controller"]["id"]);

    folder.run("stop broker 2");
    assert!(folder.run_expecting_failure("restart all", 1).contains("janus start broker 2"));
    let status = folder.wait_for_status(|status| status["brokers"][1]["leaders"] == 0);
    assert_eq!(status["brokers"][1]["state"], "down");
    assert_eq!(status["offline"], 0);
    assert_eq!(folder.json("start all")["servers"], json!([{"role": "broker", "id": 2}]));

    let before = pids(&folder.status());
    let file = folder.data_dir().join("broker-3/server.properties");
    let valid = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{valid}num.io.threads=many\n")).unwrap();
    for target in ["broker 3", "all"] {
        assert!(
            folder
                .run_expecting_failure(&format!("restart {target}"), 1)
                .contains("num.io.threads")
        );
        assert_eq!(pids(&folder.status()), before, "an invalid file stops no server");
    }
    std::fs::write(&file, valid).unwrap();
    folder.run("restart all");
    let after = folder.wait_for_status(|status| status["under_replicated"] == 0);
    assert_eq!(broker_states(&after), ["running"; 3]);
    assert!(pids(&after).iter().all(|pid| !before.contains(pid)));
    assert!(folder.run("logs broker 1").contains("listening"));
}

#[test]
fn up_without_detach_stays_in_the_foreground_until_ctrl_c() {
    let folder = ClusterDirectory::new();
    let mut command = folder.command("up --port 0 --brokers 1 --controllers 1 -o json");
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let ready: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(ready["started"], json!(["controller 101", "broker 1"]));
    let status = folder.status();
    assert_eq!(broker_states(&status), ["running"]);
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert!(child.wait().unwrap().success());
    assert!(!pids(&status).iter().any(is_running), "Ctrl-C leaves a process");
}

#[test]
fn conflicting_settings_are_rejected_before_any_server_starts() {
    let folder = ClusterDirectory::new();
    let small = "--detach --port 0 --brokers 1 --controllers 1";
    let error =
        folder.run_expecting_failure(&format!("up {small} --set broker.session.timeout.ms=100"), 2);
    assert!(error.contains("broker.heartbeat.interval.ms"), "{error}");
    assert!(!folder.data_dir().join("cluster.json").exists());
}

#[test]
fn a_server_that_does_not_start_shows_its_log_and_the_others_are_stopped() {
    let folder = ClusterDirectory::new();
    folder.run("up --detach --port 0 --brokers 1 --controllers 1");
    folder.run("down");
    std::fs::remove_file(folder.data_dir().join("broker-1/data/meta.properties")).unwrap();
    let error = folder.run_expecting_failure("up --detach", 1);
    assert!(error.contains("broker 1 exited"), "{error}");
    assert!(error.contains("not formatted"), "{error}");
    let status = folder.status();
    assert_eq!(broker_states(&status), ["down"]);
    assert_eq!(status["controllers"][0]["role"], "down");
}

#[test]
fn no_server_is_left_behind_when_a_start_fails() {
    let folder = ClusterDirectory::new();
    folder.run("up --detach --port 0 --brokers 1 --controllers 1");
    folder.run("down");
    // Provide only the controller binary, so that `janus up` fails after starting the controllers.
    let binaries = tempfile::tempdir().unwrap();
    let built = tests::binaries().join("janus-controller");
    std::os::unix::fs::symlink(built, binaries.path().join("janus-controller")).unwrap();
    let up = folder.command("up --detach").env("JANUS_BIN_DIR", binaries.path()).output().unwrap();
    assert_eq!(up.status.code(), Some(1), "{}", describe(&up));
    assert!(describe(&up).contains("janus-broker; build it with"), "{}", describe(&up));
    let data = folder.data_dir().display().to_string();
    let command_lines = || {
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let lines =
            processes.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok());
        Vec::from_iter(lines.filter(|line| line.contains(&data)))
    };
    assert_eq!(command_lines(), [""; 0]);

    // The command exits between starting a server and storing its process ID, as if it were killed.
    let obstacle = folder.data_dir().join("cluster.json.tmp");
    std::fs::create_dir(&obstacle).unwrap();
    let error = folder.run_expecting_failure("start controller 101", 1);
    assert!(error.contains("cannot write"), "{error}");
    tests::eventually("no process is left", || command_lines().is_empty().then_some(()));
    std::fs::remove_dir(&obstacle).unwrap();
    folder.run("up --detach");
}

#[test]
fn two_local_clusters_use_separate_ports() {
    let one = ClusterDirectory::new();
    let two = ClusterDirectory::new();
    let small = "--brokers 1 --controllers 1 --detach";
    let first = one.json(&format!("up --port 0 {small}"))["bootstrap"].clone();
    let port = first.as_str().unwrap().rsplit(':').next().unwrap();
    let output = two.command(&format!("up --port {port} {small} -o json")).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stderr.contains("are in use"), "{stderr}");
    let second: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_ne!(first, second["bootstrap"]);
    one.run("topics create only-here");
    assert_eq!(two.json("topics list"), json!([]));
}

#[test]
fn a_waiting_command_reports_the_reason_and_times_out() {
    let folder = ClusterDirectory::new();
    folder.run(
        "up --detach --port 0 --brokers 1 --controllers 1 --set offsets.topic.replication.factor=3",
    );
    let reason = "offsets.topic.replication.factor is 3, but the cluster has only 1 live broker";
    let error = folder.run_expecting_failure("groups describe billing --timeout 15", 1);
    assert!(
        error.contains(&format!("waiting: group 'billing' has no coordinator: {reason}")),
        "{error}"
    );
    assert!(error.contains("timed out after 15 s without progress (--timeout)"), "{error}");

    folder.run("topics create orders");
    folder.run("kill controller 101");
    let status = folder.status();
    let problem = status["problems"][0].as_str().unwrap();
    assert!(
        problem.starts_with("no controller is active: 0 of 1 running, 1 is needed"),
        "{problem}"
    );
    let mut produce = folder.command("produce orders --timeout 5");
    let mut child = produce.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), b"a\n").unwrap();
    let output = child.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && error.contains("no controller is active"),
        "{error}"
    );
}

#[test]
fn zookeeper_home_selects_another_installation_which_logs_to_the_same_file() {
    let folder = ClusterDirectory::new();
    let home = std::env::var("KAFKA_ZOOKEEPER_HOME").expect("`make e2e` sets it");
    let mut up = folder.command(
        "up --detach --port 0 --mode zookeeper --zookeepers 1 --brokers 1 --controllers 1",
    );
    let up = up.env("ZOOKEEPER_HOME", &home).output().unwrap();
    assert!(up.status.success(), "{}", describe(&up));
    folder.run("topics create orders");
    let log = std::fs::read_to_string(folder.data_dir().join("zookeeper-1/server.log")).unwrap();
    assert!(log.contains(&format!("{home}/libs/zookeeper-3.")), "{log}");
}

#[test]
fn flags_reach_the_servers_as_typed_whatever_the_shell_exports() {
    let folder = ClusterDirectory::new();
    let run = |line: &str| {
        let variables = [
            ("KAFKA_ZOOKEEPER_CONNECT", "127.0.0.1:1"),
            ("KAFKA_LOG_RETENTION_HOURS", "1"),
            ("KAFKA_TLS_ENABLED", "false"),
            ("KAFKA_BROKER_RACK", "from-the-shell"),
        ];
        let output = folder.command(line).envs(variables).output().unwrap();
        assert!(output.status.success(), "janus {line}: {}", describe(&output));
        describe(&output)
    };
    let rules = r"RULE:^CN=(\w+)\.ops$/$1/,DEFAULT";
    let up = "up --detach --port 0 --brokers 1 --controllers 1 --mode raft";
    let notes = run(&format!("{up} --set ssl.principal.mapping.rules={rules}"));
    assert!(notes.contains("KAFKA_ZOOKEEPER_CONNECT is ignored: --mode"), "{notes}");
    assert!(notes.contains("KAFKA_BROKER_RACK sets broker.rack"), "{notes}");
    run("up --detach --set log.retention.hours=87654");
    run("stop broker 1");
    run("start broker 1");
    let settings = folder.json("config get broker 1").to_string();
    for value in [rules, "87654", "from-the-shell"] {
        assert!(settings.contains(&json!(value).to_string()), "{value} in {settings}");
    }
}
