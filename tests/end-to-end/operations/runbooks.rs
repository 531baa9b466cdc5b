//! Breaks a cluster, follows a runbook of the manual, compares the output that it shows, and reads
//! every record back at its offset.

use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::path::PathBuf;

use serde_json::json;
use tests::manual::{examples, missing_lines};
use tests::{Cluster, Mode, Program, SHORT_TIMEOUTS, with_cluster, with_cluster_in};

const RECOVERY: &str = "docs/operations/recovery.md";
const STRAYS: &str = "docs/operations/strays.md";
const RESTARTS: &str = "docs/operations/restarts.md";
const USERS: &str = "docs/security/users.md";
const CONTROLLERS: [&str; 3] = ["controller 101", "controller 102", "controller 103"];
const REJECTED: &str = "metadata store rejected";

/// Runs the commands under `heading` of a manual page written for raft mode, and returns their
/// output.
fn run_runbook(cluster: &Cluster, page: &str, heading: &str) -> String {
    run_runbook_with(cluster, page, heading, Mode::Raft, &[])
}

/// Like [`run_runbook`], with extra shell variables, for a page whose sample output is from mode
/// `shown`.
fn run_runbook_with(
    cluster: &Cluster,
    page: &str,
    heading: &str,
    shown: Mode,
    variables: &[(&str, &str)],
) -> String {
    let variable = |name| std::env::var(name).unwrap();
    let cluster_id = property(cluster, "broker 3", "data/meta.properties", "cluster.id");
    let voters = [1, 2, 3].map(|number| {
        let listener = property(cluster, CONTROLLERS[number - 1], "server.properties", "listeners");
        (
            format!("10{number}@kafka{number}.example:9093"),
            listener.replace("CONTROLLER://", &format!("10{number}@")),
        )
    });
    let shell = || {
        let shell = Program::new("bash")
            .env("PATH", &format!("{}:{}", variable("JANUS_BIN_DIR"), variable("PATH")))
            .env("JANUS_BOOTSTRAP", "")
            .env("JANUS_DATA", cluster.data_dir().to_str().unwrap())
            .env("CONTROLLERS", &voters.clone().map(|it| it.1).join(","))
            .env("CLUSTER_ID", &cluster_id);
        variables.iter().fold(shell, |shell, (name, value)| shell.env(name, value))
    };
    let mut steps = examples(page);
    steps.retain(|it| it.heading == heading && (it.is_for_local || !it.is_for_machine));
    for step in &mut steps {
        voters.iter().for_each(|(shown, real)| step.commands = step.commands.replace(shown, real));
    }
    assert!(!steps.is_empty(), "{page} has no runbook {heading}");
    let is_shown = cluster.mode == shown;
    steps
        .iter()
        .map(|it| {
            if is_shown {
                it.run_and_check_output(shell)
            } else {
                it.run_unless_failure_expected(shell)
            }
        })
        .collect()
}

fn server_path(cluster: &Cluster, server: &str, name: &str) -> PathBuf {
    cluster.data_dir().join(server.replace(' ', "-")).join(name)
}

fn property(cluster: &Cluster, server: &str, file: &str, key: &str) -> String {
    let text = fs::read_to_string(server_path(cluster, server, file)).unwrap();
    text.lines().find_map(|line| line.strip_prefix(&format!("{key}="))).unwrap().to_owned()
}

fn run_on_each(cluster: &Cluster, command: &str, servers: &[&str]) {
    for server in servers {
        cluster.janus_json(&format!("{command} {server}"));
    }
}

fn kill_all(cluster: &Cluster) {
    for server in ["broker 1", "broker 2", "broker 3"]
        .iter()
        .chain(&CONTROLLERS)
        .chain(store_servers(cluster))
    {
        let killed = cluster.janus(&format!("kill {server}")).run();
        assert!(killed.status.success() || killed.stderr.contains("is not running"), "{killed}");
    }
}

/// The servers that hold the metadata.
fn store_servers(cluster: &Cluster) -> &'static [&'static str] {
    match cluster.mode {
        Mode::Raft => &CONTROLLERS,
        Mode::ZooKeeper => &["zookeeper 1"],
    }
}

fn wipe(cluster: &Cluster, servers: &[&str]) {
    for server in servers {
        let name = if server.starts_with("zookeeper") { "data/version-2" } else { "data" };
        fs::remove_dir_all(server_path(cluster, server, name)).unwrap();
    }
}

/// Produces records whose values are their expected offsets. This also detects a reused producer
/// ID, because the broker would drop the records as duplicates.
fn produce(cluster: &Cluster, topic: &str, partition: i32, offsets: Range<u32>) {
    let values: String = offsets.map(|it| format!("{it}\n")).collect();
    cluster
        .kcat(&format!("-P -t {topic} -p {partition} -X enable.idempotence=true"))
        .input(values)
        .run_successfully();
}

/// Checks that the partition has `count` records at their expected offsets, and accepts new records
/// after them.
fn produce_and_verify(cluster: &Cluster, topic: &str, partition: i32, count: u32) {
    cluster.wait_until_in_sync();
    produce(cluster, topic, partition, count..count + 10);
    let read = cluster.kcat(&format!("-C -t {topic} -p {partition} -o beginning -e -q -f %o=%s,"));
    let expected: String = (0..count + 10).map(|it| format!("{it}={it},")).collect();
    assert_eq!(read.run_successfully(), expected, "{topic}-{partition}");
}

fn create_orders(cluster: &Cluster, configs: &[&str]) {
    cluster.create_topic("orders", 1, configs);
    cluster.janus_json("topics move orders --to 1,2,3");
    cluster.janus_json("topics elect orders");
}

/// Sets up the topic `orders` with ten records and broker 1 as its leader.
fn set_up_orders_topic(cluster: &Cluster) {
    cluster.allow_logged_error(REJECTED);
    create_orders(cluster, &[]);
    produce(cluster, "orders", 0, 0..10);
}

/// Kills broker 1, then produces records and changes topics, so that its logs and any earlier
/// metadata backup are stale.
fn continue_without_broker_1(cluster: &Cluster) {
    cluster.janus_json("kill broker 1");
    produce(cluster, "orders", 0, 10..110);
    cluster.janus_json("topics alter orders --config retention.ms=987654321");
    cluster.janus_json(
        "topics create later --partitions 1 --replication-factor 2 --config retention.ms=987654321",
    );
    produce(cluster, "later", 0, 0..20);
}

fn verify_both_topics(cluster: &Cluster) {
    produce_and_verify(cluster, "orders", 0, 110);
    produce_and_verify(cluster, "later", 0, 20);
    for topic in ["orders", "later"] {
        let described = cluster.janus_json(&format!("topics describe {topic}"));
        assert!(described.to_string().contains("987654321"), "{described}");
    }
}

#[test]
fn shown_output_may_differ_only_in_numbers_ids_and_paths() {
    let output = "formatted /tmp/a/data for q3Zk8mTbQeKx1nVw7LpYcA in 1.2 s\n\
                  12   127.0.0.1:10050  running\n\
                  failing: no controller is active\n";
    let current = "1 127.0.0.1:9092 running\n...\n\nfailing: ... controller ... active\n\
                   formatted /var/lib/janus for 7-pYcAq3Zk8mTbQeKx1nVw in 747 ms";
    assert_eq!(missing_lines(current, output), [""; 0]);
    let stale =
        ["1 127.0.0.1:9092 fenced", "failing: no", "degraded: no ...", "... broker ... active"];
    assert_eq!(missing_lines(&stale.join("\n"), output), stale);
}

#[test]
fn lost_store_runbook_works() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        set_up_orders_topic(cluster);
        continue_without_broker_1(cluster);
        run_on_each(cluster, "kill", &CONTROLLERS);
        if cluster.mode == Mode::ZooKeeper {
            run_on_each(cluster, "kill", store_servers(cluster));
        }
        wipe(cluster, store_servers(cluster));
        run_runbook(cluster, RECOVERY, "Lost store");
        verify_both_topics(cluster);
    });
}

#[test]
fn restored_backup_runbook_works() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        set_up_orders_topic(cluster);
        run_on_each(cluster, "pause", store_servers(cluster));
        for server in store_servers(cluster) {
            let (data, backup) =
                (server_path(cluster, server, "data"), server_path(cluster, server, "backup"));
            Program::new("cp").split_args("-a").argument(data).argument(backup).run_successfully();
        }
        run_on_each(cluster, "resume", store_servers(cluster));
        continue_without_broker_1(cluster);
        kill_all(cluster);
        for server in store_servers(cluster) {
            fs::remove_dir_all(server_path(cluster, server, "data")).unwrap();
            fs::rename(
                server_path(cluster, server, "backup"),
                server_path(cluster, server, "data"),
            )
            .unwrap();
        }
        run_runbook(cluster, RECOVERY, "Restored backup");
        verify_both_topics(cluster);
    });
}

/// Restores the controllers from backups of different ages. The newest backup records one raft
/// leader for a term, and the other two controllers elect a different one in that same term.
#[test]
fn backups_of_controllers_with_two_leaders_in_one_term() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        set_up_orders_topic(cluster);
        let active = format!("controller {}", cluster.wait_for_active_controller());
        let newest = active.as_str();
        let standbys: Vec<&str> = CONTROLLERS.into_iter().filter(|it| *it != newest).collect();
        let (first, second) = (standbys[0], standbys[1]);
        let servers = ["broker 1", "broker 2", "broker 3", first, second, newest];
        for server in servers {
            if server == newest {
                run_on_each(cluster, "stop", &[newest]);
                run_on_each(cluster, "start", &[newest]);
                cluster.create_topic("later", 1, &[]);
            } else if server == second {
                // Commit one more change, so that this controller's raft log is longer than that of
                // `first`.
                cluster.janus_json("topics alter orders --config retention.ms=987654321");
            }
            run_on_each(cluster, "stop", &[server]);
            let (data, backup) =
                (server_path(cluster, server, "data"), server_path(cluster, server, "backup"));
            Program::new("cp").split_args("-a").argument(data).argument(backup).run_successfully();
            if server != second {
                run_on_each(cluster, "start", &[server]);
                cluster.wait_until_in_sync();
            }
        }
        kill_all(cluster);
        wipe(cluster, &servers);
        for server in servers {
            fs::rename(
                server_path(cluster, server, "backup"),
                server_path(cluster, server, "data"),
            )
            .unwrap();
        }
        run_on_each(cluster, "start --no-wait", &servers[..5]);
        cluster.wait_until_in_sync();
        run_on_each(cluster, "start --no-wait", &[newest]);
        cluster.wait_for_status("the store is rejected", |it| it["store_problem"].is_string());
        cluster.janus_json("mode recover --yes");
        produce_and_verify(cluster, "orders", 0, 10);
    });
}

/// Destroys the raft quorum by wiping every controller but 101, whose stale metadata still has
/// broker 1 as the partition leader.
fn lose_quorum(cluster: &Cluster) {
    set_up_orders_topic(cluster);
    cluster.janus_json("stop controller 101");
    continue_without_broker_1(cluster);
    kill_all(cluster);
    wipe(cluster, &CONTROLLERS[1..]);
}

#[test]
fn lost_quorum_runbook_works() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        lose_quorum(cluster);
        let output = run_runbook(cluster, RECOVERY, "Lost quorum");
        assert!(output.contains("is not a voter; run `janus quorum add 102@"), "{output}");
        cluster.janus_json("kill controller 101");
        verify_both_topics(cluster);
    });
}

#[test]
fn runbook_for_unreachable_brokers_works() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        lose_quorum(cluster);
        run_on_each(cluster, "start --no-wait", &["controller 101", "broker 1"]);
        let report = cluster.janus_json("quorum recover --yes");
        assert_eq!(
            report["waiting"],
            json!([{ "topic": "orders", "partition": 0, "brokers": [2, 3] }])
        );
        let id = property(cluster, "broker 3", "data/meta.properties", "cluster.id");
        for server in &CONTROLLERS[1..] {
            let format = cluster.janus(&format!("format --cluster-id {id} --config"));
            format.argument(server_path(cluster, server, "server.properties")).run_successfully();
        }
        run_runbook(cluster, RECOVERY, "Silent brokers");
        verify_both_topics(cluster);
    });
}

#[test]
fn wrong_chroot_runbook_works() {
    with_cluster_in(Mode::ZooKeeper, &[SHORT_TIMEOUTS], |cluster| {
        set_up_orders_topic(cluster);
        let right = property(cluster, CONTROLLERS[0], "server.properties", "zookeeper.connect");
        run_on_each(cluster, "stop", &["broker 1", "broker 2", "broker 3"]);
        run_on_each(cluster, "stop", &CONTROLLERS);
        for server in CONTROLLERS {
            let file = server_path(cluster, server, "server.properties");
            let text = fs::read_to_string(&file).unwrap();
            fs::write(file, text.replace(&right, &format!("{right}/mistyped"))).unwrap();
        }
        let error = cluster.janus("start all").run().expect_failure(1);
        assert!(error.contains("janus mode recover"), "{error}");
        run_runbook_with(
            cluster,
            RECOVERY,
            "Wrong chroot",
            Mode::ZooKeeper,
            &[("ZOOKEEPER_CONNECT", &right)],
        );
        produce_and_verify(cluster, "orders", 0, 10);
        assert_eq!(cluster.janus_json("mode status")["mode"], "zookeeper");
    });
}

#[test]
fn lost_disk_runbook_works() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.allow_logged_error("orders-0");
        cluster.allow_logged_error("is not formatted");
        create_orders(cluster, &["min.insync.replicas=1"]);
        produce(cluster, "orders", 0, 0..10);
        // Stop broker 2, so that broker 3 ends up with the longer log. The recovery must then
        // prefer broker 3, although it comes later in the replica assignment.
        cluster.janus_json("stop broker 2");
        produce(cluster, "orders", 0, 10..110);
        run_on_each(cluster, "stop", &["broker 3", "broker 1"]);
        wipe(cluster, &["broker 1"]);
        let output = run_runbook(cluster, RECOVERY, "Lost disk");
        assert!(output.contains("only on brokers [1]: orders-0"), "{output}");
        produce_and_verify(cluster, "orders", 0, 110);
        assert_eq!(cluster.janus_json("mode status")["generation"], 1);
    });
}

#[test]
fn lost_controller_disk_and_restart_runbooks_work() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        create_orders(cluster, &[]);
        produce(cluster, "orders", 0, 0..10);
        cluster.janus_json("stop controller 103");
        wipe(cluster, &["controller 103"]);
        run_runbook(cluster, RECOVERY, "Lost controller disk");
        run_runbook(cluster, RESTARTS, "Rolling restart");
        run_runbook(cluster, RESTARTS, "May this server stop?");
        produce_and_verify(cluster, "orders", 0, 10);
    });
}

#[test]
fn stray_runbook_works() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        let log = |broker, name| cluster.log_dir(broker).join(name);
        let copy = |from: PathBuf, to: PathBuf| {
            Program::new("cp").split_args("-a").argument(from).argument(to).run_successfully();
        };
        create_orders(cluster, &[]);
        produce(cluster, "orders", 0, 0..120);

        // Give every broker a log of a topic that is not in the metadata.
        cluster.janus_json("down");
        for broker in 1..=3 {
            copy(log(broker, "orders-0"), log(broker, "invoices-0"));
            let id = "version: 0\ntopic_id: q3Zk8mTbQeKx1nVw7LpYcA";
            fs::write(log(broker, "invoices-0/partition.metadata"), id).unwrap();
        }
        cluster.janus_json("up --detach");
        run_runbook(cluster, STRAYS, "A broker has strays");
        produce_and_verify(cluster, "invoices", 0, 120);
    });
}

#[test]
fn lockout_runbook_works() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS, "--secure"], |cluster| {
        // Check that broker 1 does not require client certificates, which matches the brokers that
        // `janus deploy init` configures.
        let config = server_path(cluster, "broker 1", "server.properties");
        let text = fs::read_to_string(&config).unwrap();
        assert!(!text.contains("ssl.client.auth"), "{text}");
        cluster.janus_json("users delete admin --yes");

        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let security = cluster.data_dir().join("security");
        let variables = [
            ("CONFIG", config.to_str().unwrap()),
            ("RESCUE", &format!("localhost:{port}")),
            ("SECURITY", security.to_str().unwrap()),
        ];
        run_runbook_with(cluster, USERS, "Locked out", Mode::Raft, &variables);
        assert_eq!(fs::read_to_string(&config).unwrap(), text);
        cluster.janus_json("topics create orders");
    });
}

/// Repeatedly wipes all metadata and recovers from the same old export. Only the partition logs
/// then show that earlier recoveries happened and that a newer topic exists. The last round
/// recovers without any export.
#[test]
#[ignore = "slow"]
fn soak_repeated_recoveries_from_one_export() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        set_up_orders_topic(cluster);
        let export = cluster.scratch_dir().join("cluster.json");
        cluster.janus("metadata export").argument(&export).run_successfully();
        cluster.janus_json("topics alter orders --partitions 2");
        produce(cluster, "orders", 1, 0..30);
        continue_without_broker_1(cluster);
        let id = property(cluster, "broker 3", "data/meta.properties", "cluster.id");
        for added in [0, 10, 20] {
            kill_all(cluster);
            wipe(cluster, &CONTROLLERS);
            for server in CONTROLLERS {
                let format = cluster.janus(&format!("format --cluster-id {id} --config"));
                format
                    .argument(server_path(cluster, server, "server.properties"))
                    .run_successfully();
            }
            for broker in 1..=3 {
                fs::remove_file(cluster.log_dir(broker).join("janus-metadata-checkpoint")).unwrap();
            }
            cluster.janus_json("start --no-wait all");
            match added {
                20 => cluster.janus("mode recover --yes --use logs").run_successfully(),
                _ => {
                    cluster.janus("mode recover --yes --from").argument(&export).run_successfully()
                }
            };
            produce_and_verify(cluster, "orders", 0, 110 + added);
            produce_and_verify(cluster, "orders", 1, 30 + added);
            produce_and_verify(cluster, "later", 0, 20 + added);
        }
    });
}
