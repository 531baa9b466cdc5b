//! Tests of the generated deployment.

use std::time::Duration;

use config::{Role, ServerConfig};
use health::Mode;

use super::*;

fn init_options(hosts: &str, mode: Option<Mode>, secure: bool) -> InitOptions {
    InitOptions {
        hosts: hosts.split(',').map(Into::into).collect(),
        mode,
        secure,
        ..InitOptions::default()
    }
}

#[test]
fn every_server_accepts_its_file_without_a_warning() {
    for (mode, secure) in
        [Mode::Raft, Mode::ZooKeeper].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let directory = tempfile::tempdir().unwrap();
        Deployment::create(
            directory.path(),
            init_options("a,2001:db8::2,192.0.2.3", Some(mode), secure),
        )
        .unwrap();
        let own = directory.path().join("hosts/2001:db8::2");
        let secret = [format!("janus.cluster.secret.file={}", own.join("secret").display())];
        for (role, name, id) in [(Role::Broker, "broker", 2), (Role::Controller, "controller", 102)]
        {
            let path = own.join(format!("{name}.properties"));
            let server = ServerConfig::load(role, &path, &secret, std::iter::empty()).unwrap();
            assert_eq!(server.settings.warnings(), [""; 0]);
            assert_eq!(server.settings.node_id(), id);
            assert_eq!(server.listeners.listeners[0].advertised_host, "2001:db8::2");
        }
    }
}

#[test]
fn a_directory_is_initialized_once_and_another_directory_is_another_cluster() {
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let read = |name: &str| fs::read_to_string(one.path().join(name)).unwrap();
    let first = Deployment::create(one.path(), init_options("a,b,c", None, true)).unwrap();
    fs::write(one.path().join("hosts/a/broker.properties"), "edited").unwrap();
    let again = Deployment::create(one.path(), init_options("a,b,c,d", None, true)).unwrap_err();
    assert!(again.is::<UsageError>() && again.to_string().contains("deploy update"), "{again}");
    assert!(!one.path().join("hosts/d").exists());
    let added = UpdateOptions { added_hosts: vec!["d".into()], ..Default::default() };
    Deployment::update(one.path(), added).unwrap();
    assert_eq!(read("hosts/a/broker.properties"), "edited");
    assert_eq!(read("hosts/d/cluster-id").trim(), first.cluster_id);
    assert_eq!(read("hosts/d/secret"), read("hosts/a/secret"));
    assert!(read("hosts/d/broker.properties").contains("CLIENT://d:9092"));
    assert!(!one.path().join("hosts/d/controller.properties").exists());
    let second = Deployment::create(other.path(), init_options("a,b,c", None, false)).unwrap();
    assert_ne!(second.cluster_id, first.cluster_id);
}

#[test]
fn invalid_hosts_write_nothing() {
    let directory = tempfile::tempdir().unwrap();
    for hosts in ["a,A,b", "a:9092", "a,,b", "../a", "localhost,b,c", "0.0.0.0"] {
        let error =
            Deployment::create(directory.path(), init_options(hosts, None, false)).unwrap_err();
        assert!(error.is::<UsageError>(), "{hosts}");
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn git_gets_no_secret_and_a_checkout_generates_none() {
    let (files, checkout) =
        (DeploymentDirectory::new("a,b,c", Mode::ZooKeeper), tempfile::tempdir());
    let checkout = checkout.unwrap();
    files.write(".gitignore", &(files.read(".gitignore") + "!/notes.txt\n"));
    files.append("b/broker", "ssl.key.password=hunter2");
    for name in ["notes.txt", "hosts/a/partner.p12", "users.properties"] {
        files.write(name, if name == "notes.txt" { "" } else { "hunter2" });
    }
    files.update(UpdateOptions::default()).unwrap();
    let git = |words: &[&str]| {
        let git = std::process::Command::new("git").current_dir(&files.0).args(words).output();
        String::from_utf8(git.unwrap().stdout).unwrap()
    };
    git(&["init"]);
    git(&["add", "--all"]);
    git(&["checkout-index", "--all", &format!("--prefix={}/", checkout.path().display())]);
    let added = git(&["ls-files"]);
    for name in ["cluster.properties", "notes.txt", "ca.pem", "hosts/a/broker.properties"] {
        assert!(added.lines().any(|it| it == name), "{name}: {added}");
    }
    let all: String = added.lines().map(|it| files.read(it)).collect();
    let secrets = ["secret", "admin.password", "zookeeper.password", "metrics.token"];
    for secret in secrets
        .map(|it| files.read(it))
        .iter()
        .map(|it| it.trim())
        .chain(["PRIVATE KEY", "hunter2"])
    {
        assert!(!all.contains(secret), "{secret}");
    }
    let error = Deployment::update(checkout.path(), UpdateOptions::default()).unwrap_err();
    assert!(error.to_string().contains("lacks secret, ca-key.pem"), "{error}");
    assert!(!checkout.path().join("secret").exists());
}

struct DeploymentDirectory(tempfile::TempDir);

impl DeploymentDirectory {
    fn new(hosts: &str, mode: Mode) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        Deployment::create(files.0.path(), init_options(hosts, Some(mode), true)).unwrap();
        files
    }

    fn set_replication_as_release_0_5_0(&self) {
        let mut manifest: serde_json::Value = serde_json::from_str(&self.read(MANIFEST)).unwrap();
        manifest.as_object_mut().unwrap().remove("has_default_replication").unwrap();
        self.write(MANIFEST, &manifest.to_string());
        self.update(UpdateOptions::default()).unwrap();
    }

    /// Makes the deployment look like one from release 0.2.0, by removing the newer files and
    /// manifest keys.
    fn into_release_0_2_0_layout(self) -> Self {
        self.write(SHARED_FILE, "");
        self.set_replication_as_release_0_5_0();
        let mut manifest: serde_json::Value = serde_json::from_str(&self.read(MANIFEST)).unwrap();
        let released = ["cluster_id", "mode", "secure", "controllers", "hosts"];
        manifest.as_object_mut().unwrap().retain(|key, _| released.contains(&key.as_str()));
        for host in manifest["hosts"].as_array_mut().unwrap() {
            host.as_object_mut().unwrap().remove("id");
        }
        self.write(MANIFEST, &manifest.to_string());
        self.write("hosts/a/start", "the old script");
        fs::remove_dir_all(self.0.path().join(".generated")).unwrap();
        fs::remove_file(self.0.path().join(SHARED_FILE)).unwrap();
        self
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn append(&self, server: &str, line: &str) {
        let name = format!("hosts/{server}.properties");
        self.write(&name, &format!("{}{line}\n", self.read(&name)));
    }

    /// Reads a setting of a server. Empty if the key or the file is missing.
    fn get(&self, server: &str, key: &str) -> String {
        let file = config::PropertiesFile::parse(&self.read(&format!("hosts/{server}.properties")));
        file.unwrap().get(key).unwrap_or_default().to_owned()
    }

    fn add_host(&self, name: &str) -> Result<Deployment> {
        self.update(UpdateOptions { added_hosts: vec![name.into()], ..Default::default() })
    }

    fn update(&self, changes: UpdateOptions) -> Result<Deployment> {
        Deployment::update(self.0.path(), changes)
    }
}

const RETENTION: &str = "log.retention.hours";

fn hosts(names: &str) -> Option<Vec<String>> {
    Some(names.split(',').map(Into::into).collect())
}

#[test]
fn a_new_host_gets_the_edits_that_all_hosts_share() {
    for files in [
        DeploymentDirectory::new("a,b,c", Mode::Raft),
        DeploymentDirectory::new("a,b,c", Mode::ZooKeeper).into_release_0_2_0_layout(),
    ] {
        for server in ["a/broker", "b/broker", "c/broker"] {
            files.append(server, "# Keep everything.\nlog.retention.hours = -1");
        }
        files.append("b/broker", "num.io.threads=2");
        let before = files.read("hosts/b/broker.properties");
        let warnings = files.add_host("d").unwrap().warnings;
        assert_eq!(files.get("d/broker", RETENTION), "-1");
        assert_eq!(files.get("d/broker", "num.io.threads"), "");
        assert!(warnings[0].ends_with("have their own num.io.threads"), "{warnings:?}");
        assert_eq!(files.read("hosts/b/broker.properties"), before);
        assert_eq!(files.read("hosts/a/start"), files.read("hosts/d/start"));
        files.add_host("e").unwrap();
        assert_eq!(files.get("e/broker", RETENTION), "-1");
    }
}

#[test]
fn no_host_is_added_while_its_retention_is_ambiguous() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    files.append("b/broker", "log.retention.hours=-1");
    let error = files.add_host("d").unwrap_err().to_string();
    assert!(error.contains("disagree on log.retention.hours, which is edited for b"), "{error}");
    assert!(!files.0.path().join("hosts/d").exists());
    files.write(SHARED_FILE, "log.retention.hours=720");
    let warnings = files.add_host("d").unwrap().warnings;
    let found = ["a/broker", "b/broker", "d/broker"].map(|it| files.get(it, RETENTION));
    assert_eq!(found, ["720", "-1", "720"]);
    assert!(warnings[0].contains("b/broker.properties keeps its own log.retention.hours"));
}

#[test]
fn the_files_leave_durability_to_the_defaults() {
    for hosts in ["a", "a,b,c"] {
        let files = DeploymentDirectory::new(hosts, Mode::Raft);
        for name in [SHARED_FILE, "hosts/a/broker.properties", "hosts/a/controller.properties"] {
            let text = files.read(name);
            assert!(text.contains("janus.balancing.enable=true"), "{text}");
            for part in ["replication.factor", "min.i", "flush", "check.expiration", "healing"] {
                assert!(!text.contains(part), "{text}");
            }
        }
    }
}

#[test]
fn an_older_deployment_keeps_its_replication_settings_while_it_can_roll_back() {
    let keys =
        ["default.replication.factor", "min.insync.replicas", "transaction.state.log.min.isr"];
    let three = DeploymentDirectory::new("a,b,c", Mode::Raft);
    three.set_replication_as_release_0_5_0();
    assert!(!three.add_host("d").unwrap().has_outgrown_replication_settings(7));
    for server in ["a/broker", "d/broker"] {
        assert_eq!(keys.map(|it| three.get(server, it)), ["3", "2", "2"]);
    }

    let one = DeploymentDirectory::new("a", Mode::Raft);
    one.set_replication_as_release_0_5_0();
    one.append("a/broker", "offsets.topic.num.partitions=7");
    assert!(!one.update(UpdateOptions::default()).unwrap().has_outgrown_replication_settings(7));
    let grown = one.add_host("b").unwrap();
    assert_eq!([6, 7].map(|it| grown.has_outgrown_replication_settings(it)), [false, true]);
    assert_eq!(keys.map(|it| one.get("b/broker", it)), ["1"; 3]);
    let changes = UpdateOptions { drops_replication_settings: true, ..UpdateOptions::default() };
    assert!(!one.update(changes).unwrap().has_outgrown_replication_settings(7));
    for server in ["a/broker", "a/controller", "b/broker"] {
        assert_eq!(keys.map(|it| one.get(server, it)), [""; 3]);
    }
    assert_eq!(one.get("b/broker", "offsets.topic.num.partitions"), "7");
}

#[test]
fn shared_settings_reach_the_roles_that_read_them_and_can_be_removed() {
    const TOO_FEW_REPLICAS: &str = "default.replication.factor=3\nmin.insync.replicas=4";
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    let (initial, before) = (files.read(SHARED_FILE), files.read("hosts/c/broker.properties"));
    assert_eq!(
        ["c/broker", "c/controller"].map(|it| files.get(it, "janus.balancing.enable")),
        ["true"; 2]
    );
    files.write(SHARED_FILE, "log.dirs=/data\ndelete.topic.enable=false\n");
    assert_eq!(files.update(UpdateOptions::default()).unwrap().changed_hosts, ["a", "b", "c"]);
    let both = |key| ["c/broker", "c/controller"].map(|it| files.get(it, key));
    assert_eq!(both("log.dirs"), ["/data", "/var/lib/janus/controller"]);
    assert_eq!(both("delete.topic.enable"), ["false"; 2]);
    assert_eq!(files.update(UpdateOptions::default()).unwrap().changed_hosts, [""; 0]);
    for wrong in ["log.retention.hour=1", "node.id=7", "zookeeper.connect=a:1", TOO_FEW_REPLICAS] {
        files.write(SHARED_FILE, wrong);
        assert!(files.update(UpdateOptions::default()).unwrap_err().is::<UsageError>(), "{wrong}");
        assert_eq!(files.get("a/broker", "log.dirs"), "/data");
    }
    files.write(SHARED_FILE, &initial);
    files.update(UpdateOptions::default()).unwrap();
    assert_eq!(files.read("hosts/c/broker.properties"), before);
}

#[test]
fn all_files_follow_a_change_of_the_controllers() {
    let files = DeploymentDirectory::new("a,b,c,d", Mode::Raft).into_release_0_2_0_layout();
    for server in ["a/controller", "b/controller", "c/controller"] {
        files.append(server, "num.partitions=6");
    }
    let change = |names| {
        files.update(UpdateOptions { controller_hosts: hosts(names), ..UpdateOptions::default() })
    };
    for wrong in ["d", "b,c,x", "b,c,c"] {
        assert!(change(wrong).unwrap_err().is::<UsageError>(), "{wrong}");
    }
    change("d,b,c").unwrap();
    assert_eq!(files.get("d/controller", "janus.balancing.enable"), "");
    files.add_host("e").unwrap();
    for server in ["a/broker", "b/controller", "d/controller", "e/broker"] {
        assert_eq!(
            files.get(server, "controller.quorum.bootstrap.servers"),
            "b:9093,c:9093,d:9093"
        );
    }
    assert_eq!(["node.id", "num.partitions"].map(|it| files.get("d/controller", it)), ["104", "6"]);
    assert_eq!(files.read("hosts/a/controller.properties"), "");
    assert!(files.read("hosts/a/controller.properties.old").contains("num.partitions=6"));
}

#[test]
fn a_raft_deployment_gets_an_ensemble_and_follows_both_switches() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    let switch =
        |mode| files.update(UpdateOptions { mode: Some(mode), ..UpdateOptions::default() });
    let ensemble = |names| {
        files.update(UpdateOptions { ensemble_hosts: hosts(names), ..UpdateOptions::default() })
    };
    let store = || {
        ["controller.quorum.voters", "zookeeper.connect"].map(|it| files.get("b/controller", it))
    };
    let raft = store();
    assert!(switch(Mode::ZooKeeper).unwrap_err().is::<UsageError>());
    ensemble("a,b,c").unwrap();
    assert_eq!(store(), raft);
    assert!(files.read("hosts/c/zoo.cfg").contains("server.3=c:2888:3888"));
    assert!(files.read("hosts/c/zookeeper-jaas.conf").contains("user_janus"));
    assert!(files.read("hosts/c/zoo.cfg").contains("quorum.auth.enableSasl=true"));
    switch(Mode::ZooKeeper).unwrap();
    assert_eq!(store(), ["", "a:2181,b:2181,c:2181/janus"]);
    assert!(ensemble("a").unwrap_err().is::<UsageError>());
    switch(Mode::Raft).unwrap();
    assert_eq!(store(), raft);
}

#[test]
fn controllers_are_spread_over_racks_or_the_critical_rack_is_named() {
    let write = |racks| {
        let racks = hosts(racks).unwrap();
        let wanted = InitOptions {
            racks,
            ..init_options("h1,h2,h3,h4,h5,h6", Some(Mode::ZooKeeper), false)
        };
        Deployment::create(tempfile::tempdir().unwrap().path(), wanted).unwrap()
    };
    let spread = write("a,a,b,b,c,c");
    assert_eq!(spread.voters(), "101@h1:9093,103@h3:9093,105@h5:9093");
    assert_eq!(spread.ensemble_hosts, ["h1", "h3", "h5"]);
    assert_eq!(spread.warnings, [""; 0]);
    assert!(write("a,a,a,b,b,b").warnings[0].starts_with("rack a has 2 of the 3 controllers"));
}

#[test]
fn a_shared_setting_does_not_override_an_edit_by_its_unit() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    files.append("b/broker", "log.retention.hours=-1");
    files.write(SHARED_FILE, "log.retention.ms=1000");
    let error = files.update(UpdateOptions::default()).unwrap_err().to_string();
    assert!(error.contains("host b sets log.retention.hours"), "{error}");
    assert_eq!(files.get("b/broker", "log.retention.ms"), "");
}

#[test]
fn edited_controller_addresses_survive_a_change_of_the_controllers() {
    let (files, name) =
        (DeploymentDirectory::new("a,b,c,d", Mode::Raft), "hosts/b/broker.properties");
    files.write(name, &files.read(name).replace(":9093", ":19093"));
    let changes = UpdateOptions { controller_hosts: hosts("d,b,c"), ..UpdateOptions::default() };
    let warnings = files.update(changes).unwrap().warnings.concat();
    assert!(warnings.contains("keeps its own controller.quorum.bootstrap.servers"), "{warnings}");
    assert!(files.read(name).contains("c:19093"));
}

#[test]
fn a_file_with_which_a_server_would_not_start_is_not_written() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    let (initial, before) = (files.read(SHARED_FILE), files.read("hosts/a/broker.properties"));
    let oauth = "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=https://a";
    for (line, reason) in [
        ("listener.security.protocol.map=CONTROLLER:PLAINTEXT,SSL:SSL", "no security protocol"),
        ("sasl.enabled.mechanisms=GSSAPI", "GSSAPI"),
        ("ssl.enabled.protocols=SSLv3", "ssl.enabled.protocols"),
        ("janus.cluster.secret.optional=true", "bypass ACLs"),
        (oauth, "sasl.oauthbearer.expected.issuer: it is not set"),
        ("max.connections.per.ip.overrides=10.0.0.1=5", "is malformed"),
        ("max.connections.per.ip=0", "would reject every connection"),
        ("log.dirs=/var/lib/janus/controller", "both use /var/lib/janus/controller"),
    ] {
        files.write(SHARED_FILE, &format!("{initial}{line}"));
        let error = files.update(UpdateOptions::default()).expect_err(line).to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(files.read("hosts/a/broker.properties"), before);
    }
    files.write(SHARED_FILE, oauth);
    files.update(UpdateOptions::default()).expect_err("an older deployment needs an issuer too");
    files.write("hosts/a/broker.properties", &before.replace(":9404", ":9093"));
    files.write(SHARED_FILE, "num.io.threads=2");
    let error = files.update(UpdateOptions::default()).unwrap_err().to_string();
    assert!(error.contains("both use port 9093"), "{error}");
}

#[test]
fn the_variables_of_config_providers_are_left_to_the_hosts() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    let package = "org.apache.kafka.common.config.provider";
    let shared = format!(
        "config.providers=file,env\nconfig.providers.file.class={package}.FileConfigProvider\n\
         config.providers.file.param.allowed.paths=/missing\n\
         config.providers.env.class={package}.EnvVarConfigProvider\n\
         ssl.keystore.password=${{file:/missing/passwords:store}}\nssl.key.password=${{env:UNSET}}"
    );
    files.write(SHARED_FILE, &shared);
    files.update(UpdateOptions::default()).unwrap();
    assert_eq!(files.get("b/controller", "ssl.key.password"), "${env:UNSET}");
    // The start script finds the directories without the unit's environment.
    let text = files.read("hosts/b/broker.properties");
    files.write("installed", &text.replace("allowed.paths=/missing", "allowed.paths=/"));
    assert_eq!(format::load(&files.0.path().join("installed")).unwrap().node_id(), 2);
}

#[test]
fn controllers_can_have_their_own_machines() {
    let files = DeploymentDirectory(tempfile::tempdir().unwrap());
    let wanted = InitOptions {
        broker_hosts: hosts("d,e,f"),
        controller_hosts: hosts("a,b,c"),
        ..init_options("a,b,c,d,e,f", Some(Mode::ZooKeeper), true)
    };
    let deployment = Deployment::create(files.0.path(), wanted).unwrap();
    assert_eq!(deployment.bootstrap(), "d:9092,e:9092,f:9092");
    let ids =
        ["a/broker", "a/controller", "d/broker", "d/controller"].map(|it| files.get(it, "node.id"));
    assert_eq!(ids, ["", "101", "4", ""]);
    assert_eq!(["a", "d"].map(|it| files.read(&format!("hosts/{it}/myid"))), ["1\n", ""]);
}

#[test]
fn a_removed_broker_or_host_stays_removed_and_the_others_keep_their_ids() {
    let files = DeploymentDirectory::new("a,b,c,d,e", Mode::Raft).into_release_0_2_0_layout();
    let remove = |name| UpdateOptions { removed_hosts: hosts(name).unwrap(), ..Default::default() };
    files.update(UpdateOptions { broker_hosts: hosts("b,c,d,e"), ..Default::default() }).unwrap();
    assert!(files.update(remove("a")).unwrap_err().to_string().contains("--controllers"));
    files.update(remove("d")).unwrap();
    let deployment = files.update(UpdateOptions::default()).unwrap();
    assert_eq!(deployment.bootstrap(), "b:9092,c:9092,e:9092");
    assert_eq!(files.read("hosts/d/start"), "");
    files.update(remove("e")).unwrap();
    files.add_host("f").unwrap();
    let ids =
        ["a/broker", "a/controller", "c/broker", "f/broker"].map(|it| files.get(it, "node.id"));
    assert_eq!(ids, ["", "101", "3", "6"]);
}

#[test]
fn racks_can_be_added_and_a_successor_can_take_the_id_of_a_lost_host() {
    let files = DeploymentDirectory::new("a,b,c", Mode::Raft);
    let racks = ["a", "b", "c"].map(|it| (it.to_owned(), format!("rack-{it}"))).into();
    files.update(UpdateOptions { racks, ..Default::default() }).unwrap();
    assert_eq!(files.get("b/broker", "broker.rack"), "rack-b");
    let replace = |id| UpdateOptions {
        added_hosts: vec!["x".into()],
        removed_hosts: vec!["b".into()],
        ids: vec![("x".into(), id)],
        racks: vec![("c".into(), String::new())],
        controller_hosts: hosts("a,c,x"),
        ..Default::default()
    };
    for wrong in [0, 3, 101] {
        assert!(files.update(replace(wrong)).unwrap_err().is::<UsageError>(), "{wrong}");
    }
    assert_eq!(files.update(replace(2)).unwrap().voters(), "101@a:9093,103@c:9093,102@x:9093");
    assert_eq!([files.get("x/broker", "node.id"), files.get("c/broker", "broker.rack")], ["2", ""]);
}

fn backup_to(directory: &str) -> BackupChanges {
    BackupChanges { directory: Some(directory.into()), ..Default::default() }
}

#[test]
fn a_backup_schedule_is_added_changed_and_removed() {
    const AGE: &str = "janus.backup.max.age.ms";
    let files = DeploymentDirectory::new("a,b,c,d", Mode::Raft);
    files.update(UpdateOptions { broker_hosts: hosts("a,b"), ..Default::default() }).unwrap();
    let update = |backup| files.update(UpdateOptions { backup, ..Default::default() }).unwrap();
    let setting = |unit: &str, key: &str| {
        let text = files.read(&format!("hosts/a/janus-backup.{unit}"));
        text.lines().find_map(|it| it.strip_prefix(key)).unwrap_or_default().to_owned()
    };
    let command = || setting("service", "ExecStart=/usr/local/bin/janus backup --no-create");
    let before = files.read(MANIFEST);

    // Host c has only a controller, and d has no server.
    assert_eq!(update(backup_to(r#"/mnt/a "b" 5%n $HOME\"#)).changed_hosts, ["a", "b", "c"]);
    assert_eq!(command(), r#" --wait 10m --to "/mnt/a \"b\" 5%%n $$HOME\\""#);
    assert_eq!(setting("timer", "OnCalendar="), "*-*-* 00:00:00 UTC");
    assert_eq!([files.get("a/broker", AGE), files.get("a/controller", AGE)], ["129600000", ""]);

    update(BackupChanges {
        interval: Some(Duration::from_hours(8)),
        time: Some("13:05".into()),
        rate: Some(Some(5000)),
        ..backup_to("/mnt/b")
    });
    update(BackupChanges { keep: Some(9), ..Default::default() });
    assert_eq!(command(), r#" --wait 10m --to "/mnt/b" --rate 5000 --keep 9"#);
    assert_eq!(setting("timer", "OnCalendar="), "*-*-* 05,13,21:05:00 UTC");
    update(BackupChanges { rate: Some(None), ..Default::default() });
    assert_eq!(command(), r#" --wait 10m --to "/mnt/b" --keep 9"#);
    assert_eq!(files.add_host("e").unwrap().changed_hosts, ["e"]);
    assert_eq!(files.read("hosts/e/janus-backup.timer"), files.read("hosts/a/janus-backup.timer"));
    assert_eq!(files.get("e/broker", AGE), "43200000");

    files.write(SHARED_FILE, &format!("{AGE}=7"));
    update(BackupChanges::default());
    assert_eq!(files.get("a/broker", AGE), "7");
    files.write(SHARED_FILE, "");
    update(BackupChanges { removes: true, ..Default::default() });
    assert_eq!([command(), setting("timer", "OnCalendar="), files.get("a/broker", AGE)], [""; 3]);
    assert!(!before.contains("backup") && !files.read(MANIFEST).contains("backup"));
}

#[test]
fn an_invalid_backup_schedule_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let every = |it| BackupChanges { interval: Some(Duration::from_mins(it)), ..backup_to("/b") };
    let at = |time: &str| BackupChanges { time: Some(time.into()), ..backup_to("/b") };
    let no_directory = BackupChanges { keep: Some(2), ..Default::default() };
    let paths = ["", "relative", "/b\nExecStartPost=/bin/false"].map(backup_to);
    let invalid = paths.into_iter().chain([0, 90, 5 * 60, 48 * 60].map(every));
    for backup in invalid.chain(["24:00", "1:60", "1:5", "noon"].map(at)).chain([no_directory]) {
        let wanted = InitOptions { backup: backup.clone(), ..init_options("a", None, false) };
        let error = Deployment::create(directory.path(), wanted).unwrap_err();
        assert!(error.to_string().contains("--backup-"), "{backup:?}: {error}");
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}
