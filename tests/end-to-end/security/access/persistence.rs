//! ACLs, users and quotas through a mode switch, an export, a recovery, and a migration from and to
//! Kafka.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use health::ServerId;
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease};
use serde_json::Value;
use tests::{
    BackgroundProcess, Cluster, EnsembleClient, Mode, Program, binaries, eventually, janus,
    with_cluster, with_cluster_in,
};

use super::{AUTHORIZER, SMALL, logs, wait_for_log};

const PASSWORD: &str = "correct-horse";
const SUPER_USER: &str = "super.users=User:ANONYMOUS";
const UNPROTECTED: &str = "janus.zookeeper.allow.unprotected.credentials=true";

/// Runs `janus WORDS` against some cluster.
type Cli<'a> = &'a dyn Fn(&str) -> Program;

fn create_users_acls_and_quotas(cli: Cli<'_>) {
    for command in [
        "users create alice",
        "users create CN=a,O=* --mechanism SCRAM-SHA-256 --iterations 8192",
        "acls add --user alice --producer --topic orders --transactional-id tx%1",
        "acls add --user alice --consumer --topic ord --group é: --prefixed",
        "acls add --user * --deny --operation describe-configs --topic * --cluster --host ::2",
        "quotas set --user alice producer_byte_rate=20000000 request_percentage=90.25",
        "quotas set --user CN=a,O=* --client-id a/b consumer_byte_rate=1000",
        "quotas set --default-client-id controller_mutation_rate=1000.5",
        "quotas set --ip 127.0.0.2 connection_creation_rate=5",
    ] {
        cli(command)
            .input(if command.starts_with("users") { PASSWORD } else { "" })
            .run_successfully();
    }
}

fn list_security_metadata(cli: Cli<'_>) -> String {
    ["acls list", "users list", "quotas list"].map(|it| cli(it).run_successfully()).concat()
}

fn assert_enforced(cluster: &Cluster) {
    let produce = |topic| {
        let file = cluster.data_dir().join("librdkafka.properties");
        let login =
            format!("-F {} -X sasl.username=alice -X sasl.password={PASSWORD}", file.display());
        cluster.kcat(&format!("{login} -P -t {topic}")).input("a\n").run()
    };
    produce("orders").assert_success();
    assert!(produce("prices").expect_failure(1).contains("Topic authorization failed"));
}

/// Counts the files under `path` that contain `secret`, and asserts that other OS users cannot
/// access any of them.
fn count_private_files_containing(path: &Path, secret: &[u8], is_reachable: bool) -> usize {
    let Ok(metadata) = path.metadata() else { return 0 };
    let is_reachable = is_reachable && metadata.permissions().mode() & 0o077 != 0;
    if let Ok(entries) = path.read_dir() {
        return entries
            .map(|it| count_private_files_containing(&it.unwrap().path(), secret, is_reachable))
            .sum();
    }
    let found = fs::read(path)
        .unwrap_or_default()
        .windows(secret.len())
        .take(1 << 18)
        .any(|it| it == secret);
    assert!(!(found && is_reachable), "{} is not private", path.display());
    found.into()
}

#[test]
fn a_secured_cluster_keeps_everything_through_two_switches() {
    with_cluster_in(Mode::ZooKeeper, &[SMALL, "--secure"], |cluster| {
        let cli: Cli<'_> = &|words| cluster.janus(words);
        create_users_acls_and_quotas(cli);
        cluster.janus_json(
            "acls add --user alice --operation read --group a/b --group .. --group \u{1f600}",
        );
        let expected = list_security_metadata(cli);
        assert_enforced(cluster);
        for mode in Mode::ALL {
            cluster.janus_json(&format!("mode switch --to {mode}"));
            cluster.janus_json("restart controller 101");
            cluster.janus_json(&format!("topics create after-{mode}"));
            assert_eq!(list_security_metadata(cli), expected);
            assert_enforced(cluster);
        }
        let file = cluster.scratch_dir().join("export.json");
        cli("metadata export").argument(&file).run_successfully();
        assert_eq!(count_private_files_containing(&file, b"stored_key", true), 1);
        let export = fs::read_to_string(&file).unwrap();
        let record: Value =
            export.lines().find(|it| it.contains("stored_key")).unwrap().parse().unwrap();
        let key: Vec<u8> =
            serde_json::from_value(record["UserCredential"]["credential"]["stored_key"].clone())
                .unwrap();
        for server in ["broker-1", "controller-101"] {
            assert!(
                count_private_files_containing(
                    &cluster.data_dir().join(server).join("data"),
                    &key,
                    true
                ) > 0,
                "{server}"
            );
        }
        cluster.janus_json("users delete alice");
        let shown = cli("metadata diff -o json").argument(&file).run().stdout + &logs(cluster);
        assert!(
            shown.contains("alice SCRAM-SHA-512")
                && !shown.contains("stored_key")
                && !shown.contains(PASSWORD)
        );
    });
}

#[test]
fn credentials_are_not_written_to_an_unsecured_zookeeper() {
    with_cluster_in(Mode::ZooKeeper, &[SMALL], |cluster| {
        let create = || cluster.janus("users create alice").input(PASSWORD).run();
        assert!(create().expect_failure(1).contains(UNPROTECTED));
        cluster.janus_json("mode switch --to raft");
        create().assert_success();
        let error = cluster.janus("mode switch --to zookeeper").run().expect_failure(1);
        assert!(error.contains(UNPROTECTED), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn soak_everything_survives_a_recovery_and_an_import() {
    let settings = ["--brokers 1", AUTHORIZER, SUPER_USER, UNPROTECTED];
    with_cluster(&settings, |cluster| {
        let cli: Cli<'_> = &|words| cluster.janus(words);
        create_users_acls_and_quotas(cli);
        let expected = list_security_metadata(cli);
        let lost: &[&str] = match cluster.mode {
            Mode::Raft => &["controller 102", "controller 103"],
            Mode::ZooKeeper => &["zookeeper 1"],
        };
        for server in lost {
            cluster.kill(server);
        }
        cluster.janus_json("mode recover --yes");
        let file = cluster.scratch_dir().join("export.json");
        cli("metadata export").argument(&file).run_successfully();
        with_cluster_in(Mode::Raft, &settings, |new| {
            new.janus("metadata import").argument(&file).run_successfully();
            eventually("the import is visible", || {
                (list_security_metadata(&|it| new.janus(it)) == expected).then_some(())
            });
        });
    });
}

/// Reads the ACL, user and quota znodes in a comparable form: ACLs are sorted, and random SCRAM
/// values are replaced by their lengths.
fn access_znodes(ensemble: &EnsembleClient) -> BTreeMap<String, Value> {
    let roots = [
        "/kafka-acl/",
        "/kafka-acl-extended/",
        "/config/users/",
        "/config/clients/",
        "/config/ips/",
    ];
    let mut znodes = BTreeMap::new();
    for (path, znode) in ensemble
        .tree()
        .0
        .into_iter()
        .filter(|(path, _)| roots.iter().any(|it| path.starts_with(it)))
    {
        let mut value: Value = serde_json::from_slice(&znode.data).unwrap_or_default();
        if let Some(Value::Array(acls)) = value.get_mut("acls") {
            acls.sort_by_key(Value::to_string);
        }
        for (_, text) in value
            .get_mut("config")
            .and_then(Value::as_object_mut)
            .into_iter()
            .flatten()
            .filter(|it| it.0.starts_with("SCRAM"))
        {
            let fields = text.as_str().unwrap().split(',').map(|it| it.split_once('=').unwrap());
            *text = fields.map(|(name, value)| format!("{name}:{}", value.len())).collect();
        }
        znodes.insert(path, value);
    }
    znodes
}

/// Formats a data directory, and returns the command that starts a Janus server of this role on it.
fn format_and_prepare_server(
    directory: &Path,
    role: &str,
    cluster_id: &str,
    properties: &str,
) -> Program {
    let file = directory.join(format!("{role}.properties"));
    let root = directory.display();
    fs::write(directory.join("secret"), "0123456789abcdef").unwrap();
    fs::write(
        &file,
        format!("log.dirs={root}/{role}\njanus.cluster.secret.file={root}/secret\n{properties}"),
    )
    .unwrap();
    janus(&format!("format --ignore-formatted --cluster-id={cluster_id} --config"))
        .argument(&file)
        .run_successfully();
    Program::new(binaries().join(format!("janus-{role}"))).argument(file)
}

/// Starts a Janus controller and broker that take over a Kafka cluster's ZooKeeper ensemble and
/// broker port.
fn take_over_from_kafka(
    directory: &Path,
    kafka: &KafkaCluster,
    cluster_id: &str,
) -> [BackgroundProcess; 2] {
    let properties = format!(
        "node.id=101\nlisteners=CONTROLLER://127.0.0.1:0\nzookeeper.connect={}\n",
        kafka.zookeeper_connect()
    );
    let error = format_and_prepare_server(directory, "controller", cluster_id, &properties)
        .run()
        .expect_failure(2);
    assert!(error.contains("authorizer.class.name"), "{error}");
    let secured = format!("{AUTHORIZER}\n{SUPER_USER}\n");
    let mut controller = format_and_prepare_server(
        directory,
        "controller",
        cluster_id,
        &format!("{properties}{secured}{UNPROTECTED}"),
    )
    .start();
    let started =
        controller.wait_for_line("the controller", |line| line.contains("Started controller"));
    let address = started.split_once("listening on ").unwrap().1.split(' ').next().unwrap();
    let properties = format!(
        "node.id=1\nlisteners=PLAINTEXT://{}\ncontroller.quorum.bootstrap.servers={address}\n{secured}",
        kafka.bootstrap()
    );
    [format_and_prepare_server(directory, "broker", cluster_id, &properties).start(), controller]
}

#[test]
#[ignore = "slow"]
fn soak_security_znodes_are_compatible_with_kafka_in_both_directions() {
    let (directory, runtime) =
        (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let _in_runtime = runtime.enter();
    let mut options = KafkaOptions {
        brokers: 1,
        coordinators: 1,
        ..crate::upgrades::apache_kafka::small_kafka_options(KafkaRelease::Kafka39)
    };
    options
        .settings
        .push(("authorizer.class.name".into(), "kafka.security.authorizer.AclAuthorizer".into()));
    options.settings.push(("super.users".into(), "User:ANONYMOUS".into()));
    options.settings.push(("zookeeper.connection.timeout.ms".into(), "60000".into()));
    let mut kafka =
        runtime.block_on(KafkaCluster::create(&directory.path().join("kafka"), options)).unwrap();
    kafka.start_all().unwrap();
    runtime.block_on(kafka.wait_until_serving()).unwrap();
    let (bootstrap, ensemble) =
        (kafka.bootstrap(), EnsembleClient::connect(&kafka.zookeeper_connect()));
    let cli: Cli<'_> = &|words| janus(&format!("--bootstrap {bootstrap} {words}"));
    create_users_acls_and_quotas(cli);
    let expected = list_security_metadata(cli);
    runtime.block_on(kafka.stop(ServerId::broker(1))).unwrap();

    with_cluster_in(Mode::ZooKeeper, &[SMALL, AUTHORIZER, SUPER_USER, UNPROTECTED], |cluster| {
        create_users_acls_and_quotas(&|words| cluster.janus(words));
        let ours =
            EnsembleClient::connect(cluster.status()["zookeeper"]["connect"].as_str().unwrap());
        assert_eq!(access_znodes(&ours), access_znodes(&ensemble));
        cluster.janus_json("mode switch --to raft");
        wait_for_log(cluster, "Removed the credentials of 2 users");
        assert!(!format!("{:?}", access_znodes(&ours)).contains("SCRAM"));
        cluster.janus_json("mode switch --to zookeeper");
        assert_eq!(access_znodes(&ours), access_znodes(&ensemble));
    });

    let id: Value = serde_json::from_slice(&ensemble.tree().0["/cluster/id"].data).unwrap();
    let servers = take_over_from_kafka(directory.path(), &kafka, id["id"].as_str().unwrap());
    eventually("the broker serves", || {
        (!cli("brokers list").run().stdout.is_empty()).then_some(())
    });
    assert_eq!(list_security_metadata(cli), expected);
    cli("users create bob").input(PASSWORD).run_successfully();
    cli("acls add --user bob --consumer --topic orders --group billing").run_successfully();
    cli("acls remove --user alice --prefixed --yes").run_successfully();
    cli("quotas unset --user alice producer_byte_rate request_percentage").run_successfully();
    cli("quotas set --default-user --client-id shop request_percentage=10").run_successfully();
    let changed = list_security_metadata(cli);
    for server in servers {
        server.terminate();
        server.close_stdin_and_wait();
    }
    kafka.start(ServerId::broker(1)).unwrap();
    runtime.block_on(kafka.wait_until_serving()).unwrap();
    assert_eq!(list_security_metadata(cli), changed);
}

#[test]
fn format_stores_initial_users_privately_and_never_prints_a_password() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("server.properties"), directory.path().join("data"));
    fs::write(&file, format!("node.id=101\nlog.dirs={}\n", data.display())).unwrap();
    let format = |fields: &str| {
        janus(&format!(
            "format --cluster-id 5L6g3nShT-eMCtK--X86sw --add-scram SCRAM-SHA-256={fields} --config"
        ))
        .argument(&file)
        .run()
    };
    for invalid in [
        "[password=horse]",
        "[name=a,password=a,horse=1]",
        "[name=a,password=horse",
        "[name=a,password=horse,iterations=1]",
    ] {
        assert!(
            !format(invalid).expect_failure(2).contains("horse") && !data.exists(),
            "{invalid}"
        );
    }
    format(r#"[name="CN=a,O=b",password="correct,horse",iterations=8192]"#).assert_success();
    assert_eq!(count_private_files_containing(&data, b"stored_key", true), 1);
    let (name, _, credential) = &config::initial_users::read(&data).unwrap()[0];
    assert_eq!((name.as_str(), credential.iterations), ("CN=a,O=b", 8192));
}
