//! `janus up --secure`, and the project's own tools on a secured cluster.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use admin_client::{Bootstrap, Client, Credentials};
use kafka::messages::MetadataRequest;
use serde_json::Value;
use tests::{
    Browser, Cluster, Mode, Program, eventually, http, janus, with_cluster, with_cluster_in,
};

use crate::tools::console::{
    TEXT, fill_field, js_page_contains, open_tab, start_console, start_console_with_args,
    wait_for_row,
};

/// Builds a `janus` command that gets only the cluster's bootstrap address, not its data directory.
fn remote_janus(cluster: &Cluster, words: &str) -> Program {
    janus(&format!("--bootstrap {} {words}", cluster.bootstrap))
}

fn read_cluster_file(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.data_dir().join(name)).unwrap().trim().to_owned()
}

/// No password or secret is in a log, or in a file that other users can read.
fn assert_secrets_are_private(cluster: &Cluster) {
    for name in ["security/admin.password", "security/zookeeper.password", "secret"] {
        let found = Program::new("find")
            .argument(cluster.data_dir())
            .split_args("-type f ( -perm /044 -o -name server.log ) -exec grep -lF")
            .argument(read_cluster_file(cluster, name))
            .split_args("{} +")
            .run();
        assert_eq!(found.stdout, "", "{name}");
    }
    let credentials = Program::new("find")
        .argument(cluster.data_dir())
        .split_args("-mindepth 1 -type d ! -perm /011 -prune -o")
        .split_args("-type f -perm /044 -exec grep -lF stored_key= {} +")
        .run();
    assert_eq!(credentials.stdout, "", "readable SCRAM credentials");
}

/// The client port rejects anonymous writes, and the quorum ports need a login.
fn assert_ensemble_needs_a_login(cluster: &Cluster) {
    const NO_AUTH: i32 = -102;
    const SET_DATA: i32 = 5;
    let config = read_cluster_file(cluster, "zookeeper-1/zoo.cfg");
    let port = config.lines().find_map(|it| it.strip_prefix("clientPort=")).unwrap();
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut exchange = |words: &[i32], rest: &[u8]| {
        let length = [(4 * words.len() + rest.len()) as i32];
        let frame = Vec::from_iter(length.iter().chain(words).flat_map(|it| it.to_be_bytes()));
        stream.write_all(&[&frame, rest].concat()).unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        response
    };
    // Send a ZooKeeper connect request, which opens an anonymous session.
    exchange(&[0, 0, 0, 30_000, 0, 0, 16], &[0; 16]);
    for path in ["/", "/zookeeper/quota", "/janus", "/janus/controller"] {
        // Send a ZooKeeper SetData request, which must fail with NO_AUTH. It uses a version that no
        // znode has, so that it cannot change anything.
        let rest = [path.as_bytes(), &[0; 4], &[1; 4]].concat();
        let response = exchange(&[1, SET_DATA, path.len() as i32], &rest);
        assert_eq!(response[12..16], NO_AUTH.to_be_bytes(), "{path}");
    }
    assert!(config.contains("quorum.auth.serverRequireSasl=true"));
    assert!(cluster.logs().iter().all(|(_, log)| !log.contains("has no chroot")));
}

/// Checks that `janus console --open` keeps the access token off the browser's command line, and
/// that idle connections do not block the page.
fn check_opened_console(cluster: &Cluster) {
    let opener = cluster.scratch_dir().join("xdg-open");
    fs::write(&opener, "#!/bin/sh\necho \"$@\" >\"$0.arguments\"\n").unwrap();
    fs::set_permissions(&opener, fs::Permissions::from_mode(0o700)).unwrap();
    let path = format!("{}:/usr/bin:/bin", cluster.scratch_dir().display());
    let mut console = cluster.janus("console --port 0 --open").env("PATH", &path).start();
    let url = console.wait_for_line("the URL", |line| line.contains("?token="));
    let page = eventually("the browser starts", || {
        let arguments = fs::read_to_string(opener.with_extension("arguments")).ok()?;
        arguments.strip_suffix('\n').map(String::from)
    });
    assert_eq!(fs::metadata(&page).unwrap().permissions().mode() & 0o077, 0);
    let address = url.split('/').nth(2).unwrap();
    let _silent = Vec::from_iter((0..600).map(|_| TcpStream::connect(address).unwrap()));
    Browser::open(&format!("file://{page}")).wait_for("the topic", &js_page_contains("orders"));
    console.interrupt();
    console.close_stdin_and_wait();
    assert!(!fs::exists(page).unwrap());
}

#[test]
fn a_secured_cluster_keeps_its_administrator_through_a_switch_and_a_restart() {
    with_cluster(&["--secure"], |cluster| {
        cluster.janus("topics create orders --partitions 1").run_successfully();
        cluster.janus("produce orders").input("one\n").run_successfully();
        if cluster.mode != Mode::Raft {
            assert_ensemble_needs_a_login(cluster);
        }
        let other = if cluster.mode == Mode::Raft { "zookeeper" } else { "raft" };
        cluster.janus(&format!("mode switch --to {other}")).run_successfully();
        cluster.janus("down").run_successfully();
        let typo = cluster.janus("up --detach --set listener.name.clinet.ssl.client.auth=required");
        assert!(typo.run().expect_failure(2).contains("unknown listener"));
        let setting = "listener.name.client.ssl.client.auth=requested";
        cluster.janus("up --detach --set").argument(setting).run_successfully();
        assert!(read_cluster_file(cluster, "broker-1/server.properties").contains(setting));
        cluster.janus("brokers add").run_successfully();
        let settings = cluster.data_dir().join("librdkafka.properties");
        cluster.kcat("-P -t orders -F").argument(settings).input("two\n").run_successfully();
        let records = cluster.janus("consume orders --from-beginning --max 2").run_successfully();
        assert_eq!(records, "one\ntwo\n");
        cluster.wait_until_in_sync();
        assert_secrets_are_private(cluster);
        if other == "zookeeper" {
            let log = read_cluster_file(cluster, "zookeeper-1/server.log");
            assert!(log.contains("completed the authentication using SASL"), "between its servers");
        }
    });
}

#[test]
fn remote_tools_need_credentials_and_explain_failures() {
    with_cluster_in(Mode::Raft, &["--secure"], |cluster| {
        cluster.janus("topics create orders").run_successfully();
        let admin = cluster.data_dir().join("client.properties");
        let listed = cluster.kafka_tool("kafka-topics", "--list --command-config").argument(&admin);
        assert!(listed.run_successfully().contains("orders"));

        check_opened_console(cluster);
        let error = remote_janus(cluster, "topics list").run().expect_failure(1);
        assert!(error.contains("--command-config"), "{error}");
        let wrong = cluster.scratch_dir().join("wrong.properties");
        let password = read_cluster_file(cluster, "security/admin.password");
        fs::write(
            &wrong,
            read_cluster_file(cluster, "client.properties").replace(&password, "wrong"),
        )
        .unwrap();
        let error = remote_janus(cluster, "topics list --command-config")
            .argument(wrong)
            .run()
            .expect_failure(1);
        assert!(error.contains("cannot authenticate"), "{error}");

        let home = cluster.scratch_dir().to_str().unwrap();
        let with_contexts = |program: Program| program.env("XDG_CONFIG_HOME", home);
        let add = remote_janus(cluster, "context add shop --command-config").argument(&admin);
        with_contexts(add.split_args("--secret-file").argument(cluster.data_dir().join("secret")))
            .run_successfully();
        let status = with_contexts(janus("--context shop status -o json")).run();
        assert_eq!(serde_json::from_str::<Value>(&status.stdout).unwrap()["mode"], "raft");

        let mut console = with_contexts(janus("--context shop console --port 0")).start();
        let url = console.wait_for_line("the URL", |line| line.contains("?token="));
        let (address, query) = url.trim_start_matches("http://").split_once('/').unwrap();
        assert!(http(address, "GET", "/", &[], "").1.contains("invalid access token"));
        assert!(http(address, "GET", &format!("/{query}"), &[], "").0 < 400);
    });
}

/// Checks that the console shows an administrator everything except secrets, and shows the user
/// alice which data she is not authorized to read.
fn check_console(cluster: &Cluster, as_alice: Program) {
    let markup = "<img/src=x>";
    cluster
        .janus(&format!("acls add --user {markup} --operation read --group g"))
        .run_successfully();
    let (_admin, url) = start_console_with_args(cluster, "--port 0");
    let browser = Browser::open(&url);
    open_tab(&browser, "acls");
    wait_for_row(&browser, &[&format!("User:{markup}"), "Group g"]);
    fill_field(&browser, "#filter", "nobody");
    browser.wait_for("no match", &js_page_contains("No ACL matches the filter"));
    open_tab(&browser, "users");
    browser.click("main a[href$='alice']");
    wait_for_row(&browser, &["User:alice", "Allow", "Read", "Topic orders"]);
    assert_eq!(browser.evaluate(&js_page_contains(markup)), false);
    open_tab(&browser, "brokers");
    browser.click("main a[href='#broker/1']");
    wait_for_row(&browser, &["hidden"]);
    let settings = browser.evaluate(TEXT).to_string();
    for secret in ["security/admin.password", "secret"] {
        assert!(!settings.contains(&read_cluster_file(cluster, secret)), "{secret}");
    }

    let (_alice, url) = start_console(as_alice);
    browser.navigate(&url);
    for (page, explanation) in [
        ("users", "Cannot list users: the console's principal needs Describe"),
        ("acls", "Cannot list ACLs: the console's principal needs Describe"),
        ("groups", "Only groups that the console's principal may describe"),
        ("transactions", "Only transactional IDs that the console's principal may describe"),
        ("controllers", "controllers were not checked"),
    ] {
        open_tab(&browser, page);
        browser.wait_for(explanation, &js_page_contains(explanation));
        assert_eq!(browser.evaluate(&js_page_contains("The cluster has no")), false, "{page}");
    }
    open_tab(&browser, "brokers");
    browser.click("main a[href='#broker/1']");
    browser.wait_for("the denial", &js_page_contains("cannot read the configuration of broker 1"));
}

#[test]
fn tools_work_with_few_permissions_and_catch_common_mistakes() {
    with_cluster_in(Mode::Raft, &["--secure --brokers 1 --controllers 1"], |cluster| {
        cluster.janus("topics create orders").run_successfully();
        cluster.janus("users set alice").input("replaced below").run_successfully();
        // An interrupted command leaves the credential that the cluster's client files use.
        let first = eventually("the audit line", || {
            let logs = cluster.logs();
            let mut lines = logs.iter().flat_map(|(_, log)| log.lines());
            lines.find(|it| it.contains("credential of user alice")).map(str::to_owned)
        });
        assert!(first.contains("SCRAM-SHA-512"), "{first}");
        let again = cluster.janus("users create alice").input("rejected").run().expect_failure(1);
        assert!(again.contains("already exists"), "{again}");
        cluster
            .janus("users set alice")
            .input(read_cluster_file(cluster, "security/admin.password"))
            .run_successfully();
        cluster.janus("acls add --user alice --operation read --topic orders").run_successfully();
        cluster.janus("produce orders").input("one\n").run_successfully();
        let file = cluster.scratch_dir().join("alice.properties");
        fs::write(
            &file,
            read_cluster_file(cluster, "client.properties").replace("\"admin\"", "\"alice\""),
        )
        .unwrap();
        let alice =
            |words| remote_janus(cluster, words).split_args("--command-config").argument(&file);
        assert_eq!(
            alice("consume orders --from-beginning --until-end").run_successfully(),
            "one\n"
        );
        assert!(
            alice("consume orders --group g").run().expect_failure(1).contains("not authorized")
        );
        let status = alice("status --response-timeout-ms 30000").run();
        assert!(status.stderr.contains("the controllers were not checked"), "{status}");
        assert!(!alice("top").run_successfully().contains("No controller is active"));
        check_console(cluster, alice("console --port 0"));

        assert!(
            cluster.janus("users delete admin").run().expect_failure(2).contains("locks you out")
        );
        for words in ["users create User:bob", "quotas set --user User:bob producer_byte_rate=1"] {
            assert!(cluster.janus(words).run().expect_failure(2).contains("is a principal"));
        }
        for selection in
            ["--user a,b --topic t", "--principal user:a --topic t", "--user a --topic t,u"]
        {
            let words = format!("acls add --deny --operation write {selection}");
            assert!(
                cluster.janus(&words).run().expect_failure(2).contains("; repeat --"),
                "{words}"
            );
        }
        cluster
            .janus("config set broker 1 listener.name.replication.max.connections=99")
            .run_successfully();
        cluster.janus("quotas set --user alice producer_byte_rate=1").run_successfully();
        cluster.janus("quotas remove --user alice producer_byte_rate").run_successfully();
        cluster.janus("users remove alice --yes").run_successfully();
        cluster.wait_for_metadata();
        for kind in ["users", "quotas"] {
            assert!(!cluster.janus(&format!("{kind} list")).run_successfully().contains("alice"));
        }
        let plaintext = cluster.janus("status --command-config /dev/null").run().expect_failure(1);
        assert!(plaintext.contains("requires TLS"), "{plaintext}");
    });
}

#[test]
fn renewal_covers_the_existing_hosts_and_never_creates_a_ca() {
    let directory = tempfile::tempdir().unwrap();
    let init = |words| janus("security init --out").argument(directory.path()).split_args(words);
    assert!(init("--renew").run().expect_failure(2).contains("no ca.pem"));
    init("--hosts a,b").run_successfully();
    let certificate = || fs::read(directory.path().join("hosts/b/server.pem")).unwrap();
    let before = certificate();
    init("--renew").run_successfully();
    assert_ne!(certificate(), before);
    assert!(!directory.path().join("hosts/localhost").exists());
}

#[test]
#[ignore = "slow"]
fn soak_starting_with_an_outdated_password_names_the_file_to_update() {
    with_cluster_in(Mode::Raft, &["--secure --brokers 1 --controllers 1"], |cluster| {
        cluster.janus("users set-password admin").input("changed").run_successfully();
        cluster.janus("down").run_successfully();
        let error = cluster.janus("up --detach").run().expect_failure(1);
        assert!(error.contains("client.properties"), "{error}");
        let old = read_cluster_file(cluster, "security/admin.password");
        let updated = read_cluster_file(cluster, "client.properties").replace(&old, "changed");
        fs::write(cluster.data_dir().join("client.properties"), updated).unwrap();
        cluster.janus("up --detach").run_successfully();
    });
}

#[test]
fn clients_in_one_process_have_their_own_credentials() {
    with_cluster_in(Mode::Raft, &["--secure --brokers 1 --controllers 1"], |cluster| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let connect = |path: &Path| {
            let bootstrap = Bootstrap::new(&cluster.bootstrap, &Credentials::read(path).unwrap());
            runtime.block_on(Client::connect(&bootstrap))
        };
        let (right, wrong) =
            (cluster.data_dir().join("client.properties"), cluster.data_dir().join("wrong"));
        let password = read_cluster_file(cluster, "security/admin.password");
        fs::write(
            &wrong,
            read_cluster_file(cluster, "client.properties").replace(&password, "wrong"),
        )
        .unwrap();

        let mut administrator = connect(&right).unwrap();
        let error = connect(&wrong).unwrap_err().to_string();
        assert!(error.contains("cannot authenticate"), "{error}");
        // After the failed login, check that the valid credentials still work on the new connection
        // that this request opens.
        runtime.block_on(administrator.call_broker(1, &MetadataRequest::default())).unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_lab_and_the_demo_run_on_secured_clusters() {
    let directory = tempfile::tempdir().unwrap();
    let lab = janus(
        "lab run leader-kill --secure --mode both --beside kafka-4.3 --repeats 1 --set limits=none --out",
    );
    for program in [lab.argument(directory.path().join("run")), janus("demo --secure")] {
        let report =
            program.split_args("-o json").timeout(Duration::from_mins(20)).run_successfully();
        assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["verdict"], "pass");
    }
}
