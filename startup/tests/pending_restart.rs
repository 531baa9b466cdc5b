//! Tests that a server notices the changes of its files that need a restart.

use std::fs;
use std::time::{Duration, Instant};

use config::{Role, ServerConfig};
use startup::ServerCredentials;

const FILE: &str = "node.id=101\nlisteners=CONTROLLER://127.0.0.1:1\nlog.dirs=/data\n\
    janus.security.reload.interval.ms=1\nconfig.providers=file\nconfig.providers.file.class=\
    org.apache.kafka.common.config.provider.FileConfigProvider\n";

#[test]
fn a_pending_restart_names_the_changed_keys_and_no_value() {
    let directory = tempfile::tempdir().unwrap();
    let [file, jaas, secrets] = ["file", "jaas", "secrets"].map(|it| directory.path().join(it));
    let common = format!(
        "{FILE}janus.jaas.file={}\nssl.key.password=${{file:{}:key}}\n",
        jaas.display(),
        secrets.display()
    );
    let raft = format!("{common}controller.quorum.voters=101@127.0.0.1:1\n");
    let write =
        |path, text: &str| util::atomic_file::write_unsynced(path, text.as_bytes()).unwrap();
    write(&jaas, "");
    write(&secrets, "key=hunter2");
    write(&file, &raft);
    let overrides = ["janus.log.files=3".to_owned()];
    let server = ServerConfig::load_to_run(Role::Controller, &file, &overrides, std::iter::empty());
    let credentials = ServerCredentials::load(Role::Controller, &server.unwrap()).unwrap();
    let monitor = credentials.condition_monitor();
    let expect = |wanted: &[&str]| {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let conditions = monitor.check(|_| {});
            assert!(conditions.iter().all(|it| it.name == "restart_pending"), "{conditions:?}");
            let found = Vec::from_iter(conditions.into_iter().flat_map(|it| it.messages));
            assert!(!found.concat().contains("hunter"), "{found:?}");
            if found.len() == wanted.len() && found.iter().zip(wanted).all(|(a, b)| a.ends_with(b))
            {
                return;
            }
            assert!(Instant::now() < deadline, "{found:?} instead of {wanted:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
    };

    write(&file, &format!("{raft}min.insync.replicas=2\nssl.keystore.password=hunter3\n"));
    expect(&["changes min.insync.replicas and ssl.keystore.password"]);
    // A comment, an overridden key and the record of a mode switch change nothing.
    write(&file, &format!("# new\n{common}janus.log.files=9\nzookeeper.connect=a:2181\n"));
    expect(&[]);
    write(&file, &raft.replace("101@127.0.0.1:1", "101@127.0.0.2:1"));
    expect(&["changes controller.quorum.voters"]);
    write(&file, &format!("{raft}min.insync.replicas=hunter4\n"));
    expect(&["`janus deploy check` shows why"]);
    write(&file, &raft);
    write(&secrets, "key=hunter5");
    expect(&["changes ssl.key.password"]);
    write(&secrets, "key=hunter2");
    fs::remove_file(&jaas).unwrap();
    expect(&["(janus.jaas.file) has changed"]);
    write(&jaas, "");
    expect(&[]);
}
