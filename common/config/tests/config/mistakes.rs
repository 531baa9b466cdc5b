//! Tests that an invalid configuration is rejected with a file, line, reason and suggested fix.
//!
//! Each case puts one error into an otherwise valid file. No follow-up errors may be reported.

use std::path::Path;

use config::{Origin, Role, ServerConfig};

/// A valid broker configuration. Test cases can use line 5 for an extra setting.
const BROKER: [&str; 5] = [
    "node.id=1",
    "listeners=PLAINTEXT://127.0.0.1:9092",
    "log.dirs=/var/lib/janus",
    "controller.quorum.bootstrap.servers=127.0.0.1:9093",
    "",
];

/// A valid controller configuration. Test cases can use line 5 for an extra setting.
const CONTROLLER: [&str; 5] = [
    "node.id=101",
    "listeners=CONTROLLER://127.0.0.1:9093",
    "log.dirs=/var/lib/janus",
    "controller.quorum.voters=101@127.0.0.1:9093",
    "",
];

struct ErrorCase {
    kind: &'static str,
    role: Role,
    /// The line of the valid file that this case replaces, starting at 1.
    line: usize,
    text: &'static str,
    /// The line number expected in the error. 0 for a missing key, which has no line.
    named: usize,
    reason: &'static str,
    suggestion: &'static str,
}

macro_rules! mistakes {
    ($($kind:literal: $role:ident $line:literal $text:literal => $named:literal $reason:literal
        ; $suggestion:literal)*) => {
        const MISTAKES: &[ErrorCase] = &[$(ErrorCase {
            kind: $kind,
            role: Role::$role,
            line: $line,
            text: $text,
            named: $named,
            reason: $reason,
            suggestion: $suggestion,
        }),*];
    };
}

mistakes! {
    // Syntax errors and unknown keys.
    "an unknown key": Broker 5 "zzzzzz=1"
        => 5 "unknown key 'zzzzzz'"; "remove it, or see docs/reference/configuration.md"
    "a mistyped key": Broker 5 "log.retentoin.ms=1"
        => 5 "unknown key 'log.retentoin.ms'"; "did you mean 'log.retention.ms'?"
    "a mistyped key that is needed": Broker 1 "nodeid=1"
        => 1 "unknown key 'nodeid'"; "did you mean 'node.id'?"
    "a key twice": Broker 5 "num.partitions=1\nnum.partitions=2"
        => 6 "duplicate key 'num.partitions' conflicts with the value on line 5"; "remove one"
    "a bad escape": Broker 5 "broker.rack=C:\\users"
        => 5 "\\u must be followed by four hexadecimal digits"; "\\\\ for a literal backslash"
    "a line that does not end": Broker 5 "broker.rack=a,\\"
        => 5 "the file ends with a line continuation backslash"; "remove the backslash or complete"
    "a password on a line of its own": Broker 5 "ssl.key.password=\nhunter2"
        => 6 "unknown key '[hidden]'"; "remove it"
    "a password without its separator": Broker 5 "ssl.keystore.passwordhunter2"
        => 5 "unknown key '[hidden]'"; ""
    "a backslash that hides the next line": Broker 5 "broker.rack=a\\\nssl.key.password=hunter2"
        => 5 "makes the line of 'ssl.key.password' part of this value"; "remove the backslash"
    "no key": Broker 5 "=1"
        => 5 "missing key before the separator"; "use the form key=value"
    // Invalid values of single keys.
    "not a number": Broker 5 "num.partitions=many"
        => 5 "many for configuration num.partitions: Not a number of type INT";
        "valid range: at least 1; the default is 1"
    "a fraction": Broker 5 "num.partitions=1.5"
        => 5 "num.partitions: Not a number of type INT"; "valid range: at least 1"
    "an empty number": Broker 5 "num.partitions="
        => 5 "num.partitions: Not a number of type INT"; "valid range: at least 1"
    "a number that is too large for its type": Broker 5 "log.segment.bytes=9999999999"
        => 5 "log.segment.bytes: Not a number of type INT"; "at least 1048576"
    "a number out of range": Broker 5 "log.segment.bytes=1"
        => 5 "log.segment.bytes: Value must be at least 1048576";
        "the default is 1073741824"
    "bytes with a unit": Broker 5 "log.segment.bytes=512MB"
        => 5 "log.segment.bytes: Not a number"; "use log.segment.bytes=536870912"
    "a time with a unit": Broker 5 "log.retention.ms=7d"
        => 5 "log.retention.ms: Not a number"; "use log.retention.ms=604800000"
    "digits in groups": Broker 5 "log.segment.bytes=512_000_000"
        => 5 "log.segment.bytes: Not a number"; "use log.segment.bytes=512000000"
    "a negative retention": Broker 5 "log.retention.hours=-5"
        => 5 "log.retention.hours: Value must be at least 1 or equal to -1"; "or -1"
    "a share above 1": Broker 5 "log.cleaner.min.cleanable.ratio=2"
        => 5 "log.cleaner.min.cleanable.ratio: Value must be no more than 1"; "0 to 1"
    "a bad boolean": Broker 5 "auto.create.topics.enable=yes"
        => 5 "auto.create.topics.enable: Expected value to be either true or false";
        "use auto.create.topics.enable=true"
    "a mistyped word": Broker 5 "log.cleanup.policy=compcat"
        => 5 "log.cleanup.policy: String must be one of: compact, delete";
        "use log.cleanup.policy=compact"
    "a word that is none of the choice": Controller 5 "janus.log.format=xml"
        => 5 "janus.log.format: String must be one of"; "valid values: text, json"
    // Errors in the server's identity.
    "no node.id": Broker 1 ""
        => 0 "node.id is not set"; "such as node.id=1"
    "a negative node.id": Broker 1 "node.id=-1"
        => 1 "node.id: Value must be at least 0"; "valid range: at least 0"
    "a negative broker.id": Broker 1 "broker.id=-1"
        => 1 "node.id (-1) must be at least 0"; "a unique ID"
    "two ids": Broker 5 "broker.id=2"
        => 5 "broker.id is 2, but node.id is 1"; "set only node.id"
    "a controller's role for a broker": Broker 5 "process.roles=controller"
        => 5 "process.roles is controller, but this is janus-broker"; "run janus-controller with this file"
    "a broker's role for a controller": Controller 5 "process.roles=broker"
        => 5 "process.roles is broker, but this is janus-controller"; "run janus-broker with this file"
    "a controller's listeners for a broker": Broker 2 "listeners=CONTROLLER://127.0.0.1:9093"
        => 2 "listeners: a broker needs at least one listener"; "run janus-controller if this file"
    "a broker's listeners for a controller": Controller 2 "listeners=PLAINTEXT://127.0.0.1:9092"
        => 2 "listeners: no listener is named CONTROLLER"; "run janus-broker if this file"
    "a role that does not exist": Broker 5 "process.roles=brokr"
        => 5 "process.roles: String must be one of"; "use process.roles=broker"
    // Errors in the controller addresses and the choice of metadata mode.
    "no controllers": Broker 4 ""
        => 0 "controller.quorum.bootstrap.servers is not set"; "janus-controller processes"
    "an ensemble instead of controllers": Broker 4 "zookeeper.connect=127.0.0.1:2181"
        => 4 "zookeeper.connect is not enough for a broker"; "controller.quorum.bootstrap.servers="
    "no mode": Controller 4 ""
        => 0 "neither controller.quorum.voters nor zookeeper.connect is set";
        "zookeeper.connect=HOST:PORT,... for ZooKeeper mode"
    "both modes": Controller 5 "zookeeper.connect=127.0.0.1:2181"
        => 5 "zookeeper.connect and controller.quorum.voters are both set"; "for raft"
    "a bad address of a controller": Broker 4 "controller.quorum.bootstrap.servers=machine-1"
        => 4 "'machine-1' is not in the form HOST:PORT"; "such as localhost:9093"
    "a voter without an id": Controller 4 "controller.quorum.voters=127.0.0.1:9093"
        => 4 "'127.0.0.1:9093' is not in the form ID@HOST:PORT"; "101@localhost:9093"
    "a voter twice": Controller 4 "controller.quorum.voters=1@a:1,1@b:1"
        => 4 "controller.quorum.voters lists controller ID 1 more than once"; "unique ID"
    "a bad connect string": Controller 4 "zookeeper.connect=zk1:x/janus"
        => 4 "zookeeper.connect: 'zk1:x' is not in the form"; "zk1:2181,zk2:2181"
    "two voters at one address": Controller 4 "controller.quorum.voters=101@a:1,102@a:1"
        => 4 "lists a:1 for controllers 101 and 102"; "use a unique address"
    "a bad address map": Broker 5 "janus.peer.address.map=1:proxy:9092"
        => 5 "'1:proxy:9092' is not in the form ID=HOST:PORT"; "101=localhost:9093"
    "a bad map of the ensemble": Controller 5 "janus.zookeeper.address.map=zk1=proxy:1"
        => 5 "'zk1=proxy:1' is not in the form HOST:PORT=HOST:PORT"; "zk1:2181=localhost:12181"
    // Invalid listener settings.
    "a listener without a name": Broker 2 "listeners=127.0.0.1:9092"
        => 2 "listeners: '127.0.0.1:9092' is not in the form NAME://host:port"; "PLAINTEXT://localhost:9092"
    "a listener without a port": Broker 2 "listeners=PLAINTEXT://127.0.0.1"
        => 2 "listeners: 'PLAINTEXT://127.0.0.1' is not in the form NAME://host:port"; "such as"
    "a bad port": Broker 2 "listeners=PLAINTEXT://127.0.0.1:99999"
        => 2 "listeners: 'PLAINTEXT://127.0.0.1:99999' is not"; "no higher than 65535"
    "no listener": Broker 2 "listeners="
        => 2 "listeners: a broker needs at least one listener"; "such as PLAINTEXT://:9092"
    "two listeners with one name": Broker 2 "listeners=PLAINTEXT://:1,PLAINTEXT://:2"
        => 2 "listeners: duplicate listener name PLAINTEXT"; "a unique name"
    "two listeners on one port": Broker 2
        "listeners=PLAINTEXT://:1,B://:1\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT"
        => 2 "listeners: PLAINTEXT and B both use port 1"; "a different port"
    "metrics on the port of a listener": Broker 5 "janus.metrics.listener=127.0.0.1:9092"
        => 5 "janus.metrics.listener: port 9092 is already used by listener PLAINTEXT"; "a different port"
    "a listener that the map does not know": Broker 2 "listeners=INTERNAL://127.0.0.1:1"
        => 2 "no security protocol is defined for listener INTERNAL"; "add INTERNAL:PLAINTEXT"
    "a map that is none": Broker 5 "listener.security.protocol.map=PLAINTEXT"
        => 5 "listener.security.protocol.map: 'PLAINTEXT' is not in the form NAME:PROTOCOL"; "such as"
    "a security protocol that does not exist": Broker 5 "listener.security.protocol.map=PLAINTEXT:TLS"
        => 5 "listener.security.protocol.map: unknown security protocol 'TLS'"; "PLAINTEXT"
    "an inter-broker protocol without its listener": Broker 2 "listeners=PLAINTEXT://127.0.0.1:1\nsecurity.inter.broker.protocol=SSL"
        => 3 "security.inter.broker.protocol is SSL, but listener PLAINTEXT uses PLAINTEXT"; "add a listener named SSL"
    "an address that nobody can reach": Broker 5 "advertised.listeners=PLAINTEXT://0.0.0.0:9092"
        => 5 "advertised.listeners: listener PLAINTEXT cannot advertise the non-routable address 0.0.0.0";
        "an address that clients can reach"
    "an advertised listener that is none": Broker 5 "advertised.listeners=PLAINTEXT://a:1,B://a:2"
        => 5 "listener B is not defined in 'listeners'"; "add it to listeners"
    "an inter-broker listener that is none": Broker 5 "inter.broker.listener.name=REPLICATION"
        => 5 "inter.broker.listener.name: listener REPLICATION is not defined"; "one of PLAINTEXT"
    "two listeners for a controller": Controller 2
        "listeners=CONTROLLER://127.0.0.1:1,B://127.0.0.1:2\ncontroller.listener.names=CONTROLLER,B"
        => 2 "listeners: a controller must have exactly one listener, found 2"; "keep only one of CONTROLLER, B"
    // Errors in the cluster secret.
    "an open door without a secret": Controller 2 "listeners=CONTROLLER://:9093"
        => 2 "is reachable from other hosts, but no cluster secret is configured";
        "set janus.cluster.secret.file"
    "a secret that cannot be read": Broker 5 "janus.cluster.secret.file=/nonexistent/secret"
        => 5 "janus.cluster.secret.file: cannot read the cluster secret /nonexistent/secret";
        "head -c 32 /dev/urandom"
    // Kafka features that Janus does not support.
    "protection that Janus does not give": Broker 5 "authorizer.class.name=a.b.StandardAuthorizer"
        => 5 "cannot load the Java class a.b.StandardAuthorizer"; "set authorizer.class.name=org.apache"
    "an authorizer without a cluster secret": Broker 5 "authorizer.class.name=kafka.security.authorizer.AclAuthorizer"
        => 5 "authorizer.class.name requires a cluster secret"; "set janus.cluster.secret.file"
    // Settings that conflict with each other.
    "a session that is too short": Controller 5 "broker.session.timeout.ms=2000"
        => 5 "broker.session.timeout.ms (2000) must be greater than broker.heartbeat.interval.ms";
        "at least four heartbeat intervals"
    "no heartbeat": Controller 5 "broker.heartbeat.interval.ms=0"
        => 5 "must be at least 1"; "at least four heartbeat intervals"
    "a longer fetch than a follower may lag": Broker 5 "replica.lag.time.max.ms=100"
        => 5 "replica.fetch.wait.max.ms (500) must not exceed replica.lag.time.max.ms";
        "decrease replica.fetch.wait.max.ms or increase replica.lag.time.max.ms"
    "more in-sync replicas than replicas": Broker 5
        "default.replication.factor=2\nmin.insync.replicas=3"
        => 6 "min.insync.replicas (3) exceeds default.replication.factor (2)"; "decrease min.insync"
    // Invalid log directories.
    "no directory": Broker 3 "log.dirs=,"
        => 3 "log.dirs is empty"; "log.dirs=/var/lib/janus"
    "a directory twice": Broker 3 "log.dirs=/a,/b,/a"
        => 3 "log.dirs lists /a more than once"; "remove the duplicate"
    "a file as a directory": Broker 3 "log.dirs=/proc/version"
        => 3 "log.dirs: /proc/version is a file"; "specify a directory"
}

fn load_error_text(
    role: Role,
    path: &Path,
    overrides: &[&str],
    environment: &[(&str, &str)],
) -> String {
    let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    let environment = environment.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    ServerConfig::load(role, path, &overrides, environment).unwrap_err().to_string()
}

#[test]
fn valid_files_are_accepted_without_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.properties");
    for (role, lines) in [(Role::Broker, BROKER), (Role::Controller, CONTROLLER)] {
        std::fs::write(&path, lines.join("\n")).unwrap();
        let server = ServerConfig::load(role, &path, &[], std::iter::empty()).unwrap();
        assert_eq!(server.settings.warnings(), [""; 0]);
        assert_eq!(server.listeners.listeners.len(), 1);
    }
}

#[test]
fn each_config_error_reports_file_line_reason_and_suggestion() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.properties");
    for ErrorCase { kind, role, line, text, named, reason, suggestion } in MISTAKES {
        let mut lines = match role {
            Role::Broker => BROKER,
            Role::Controller => CONTROLLER,
        };
        lines[line - 1] = text;
        std::fs::write(&path, lines.join("\n").trim_end()).unwrap();
        let wrong = ServerConfig::load(*role, &path, &[], std::iter::empty());
        let wrong = wrong.err().unwrap_or_else(|| panic!("{kind} is accepted"));
        let [error] = &wrong.errors[..] else { panic!("{kind} has an echo:\n{wrong}") };
        let file = path.display().to_string().into();
        let origin = match named {
            0 => Origin::File(file),
            line => Origin::Line { file, line: *line },
        };
        assert_eq!(error.origin, origin, "{kind}: {error}");
        assert!(error.reason.contains(reason), "{kind}: {error}");
        assert!(error.suggestion.contains(suggestion), "{kind}: {error}");
        assert_eq!(wrong.to_string(), format!("{origin}: {}; {}", error.reason, error.suggestion));
    }
}

#[test]
fn all_errors_of_a_file_are_reported_together_in_line_order() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.properties");
    let text = "listeners=PLAINTEXT://127.0.0.1,B://:70000\nmin.insync.replicas=two\n\
                log.dirs=/a,/a\nauto.create.topics.enable=on\nlog.retention.ms=7d";
    std::fs::write(&path, text).unwrap();
    let environment = [("KAFKA_NUM_PARTITIONS", "-1")];
    let errors = load_error_text(Role::Broker, &path, &["num.partition=3"], &environment);
    let starts = [
        "server.properties:1: listeners: 'PLAINTEXT://127.0.0.1' is not",
        "server.properties:1: listeners: 'B://:70000' is not",
        "server.properties:2: Invalid value two",
        "server.properties:3: log.dirs lists /a more than once",
        "server.properties:4: Invalid value on",
        "server.properties:5: Invalid value 7d",
        "server.properties: node.id is not set",
        "server.properties: controller.quorum.bootstrap.servers is not set",
        "environment variable KAFKA_NUM_PARTITIONS: Invalid value -1",
        "--override num.partition=3: unknown key 'num.partition'; did you mean 'num.partitions'?",
    ];
    let lines: Vec<&str> = errors.lines().collect();
    assert_eq!(lines.len(), starts.len(), "{errors}");
    for (line, start) in lines.iter().zip(starts) {
        let folder = format!("{}/", folder.path().display());
        assert!(line.trim_start_matches(&folder).starts_with(start), "{start}:\n{errors}");
    }
}

#[test]
fn a_missing_or_binary_file_or_a_directory_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let of = |path: &Path| load_error_text(Role::Broker, path, &[], &[]);
    let directory = of(folder.path());
    assert!(directory.contains("the path is a directory, not a file; specify the"), "{directory}");
    let missing = folder.path().join("missing");
    let error = of(&missing);
    assert!(error.starts_with(&format!("{}: cannot read", missing.display())), "{error}");
    assert!(error.contains("; check that the file exists"), "{error}");
    let binary = folder.path().join("binary");
    std::fs::write(&binary, b"node.id=1\nbroker.rack=\0").unwrap();
    let error = of(&binary);
    assert!(
        error.contains("binary:2: cannot read the file: line 2, column 13 has a zero byte"),
        "{error}"
    );
}

#[test]
fn suspicious_but_valid_settings_get_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.properties");
    for (line, text, expected) in [
        (3, "log.dirs=data", ":3: log.dirs: data is relative to the server's working directory"),
        (
            5,
            "process.roles=broker,controller",
            ":5: process.roles: this process runs only the broker role",
        ),
        (5, "node.id=1", ":5: duplicate key 'node.id'; line 1 has no effect"),
        (3, "log.dirs=/data # the fast disk", ":3: log.dirs: the value includes the '#'"),
        (5, "broker.rack=\"a\"", ":5: broker.rack: the value includes its quotes"),
        (5, "ssl.client.auth=required", ":5: ssl.client.auth has no effect"),
        (5, "listener.name.plaintext.ssl.client.auth=required", "has no effect without TLS"),
        (5, "sasl.enabled.mechanisms=PLAIN", ":5: sasl.enabled.mechanisms has no effect"),
        (5, "background.threads=8", ":5: 'background.threads' has no effect in Janus"),
    ] {
        let mut lines = BROKER;
        lines[line - 1] = text;
        std::fs::write(&path, lines.join("\n")).unwrap();
        let server = ServerConfig::load(Role::Broker, &path, &[], std::iter::empty()).unwrap();
        let warnings = server.settings.warnings();
        assert_eq!(warnings.len(), 1, "{text}: {warnings:?}");
        assert!(warnings[0].contains(expected), "{text}: {warnings:?}");
    }
}
