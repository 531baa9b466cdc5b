//! Generates and updates the `server.properties` files of a local cluster.

use std::path::Path;

use config::{KeySupport, property_line, set_in_text};
use deployment::keys::{key_applies_to_role, needs_security_key};
use health::Role;

use super::environment::Environment;
use super::state::{ClusterState, Server, endpoints};
use crate::paths::ServerPaths;

/// The file with the servers' shared secret, in the cluster's directory.
pub(super) const SECRET_FILE: &str = "secret";

/// Settings in the order in which they are written.
pub(super) type Properties = Vec<(String, String)>;

/// The settings that make `server` a member of this cluster, with the defaults of a local cluster.
pub(super) fn server_properties(
    server: &Server,
    cluster: &ClusterState,
    data: &Path,
) -> Properties {
    let mut properties = Properties::new();
    let mut set = |key: &str, value: String| properties.push((key.to_owned(), value));
    server_specific_settings(server, cluster.security.is_some(), data)
        .into_iter()
        .for_each(|(key, value)| set(key, value));
    set("janus.cluster.secret.file", data.join(SECRET_FILE).display().to_string());
    let controllers = || cluster.of_role(Role::Controller);
    set("controller.quorum.bootstrap.servers", endpoints(controllers()));
    // Set the inter-broker listener on controllers as well as brokers, because controllers probe
    // brokers on that listener.
    set("inter.broker.listener.name", "REPLICATION".into());
    match server.id.role {
        Role::Broker => set(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT".into(),
        ),
        Role::Controller => {
            let (key, value) = metadata_store_setting(cluster);
            if cluster.security.is_some() && cluster.of_role(Role::ZooKeeper).next().is_some() {
                set(deployment::secure::DEDICATED_ENSEMBLE, cluster.own_zookeeper_connect());
            }
            set(key, value);
        }
        Role::ZooKeeper => {}
    }
    for (key, value) in cluster.security.iter().flat_map(|files| files.localhost_server_settings())
    {
        if needs_security_key(key, server.id.role) {
            self::set(&mut properties, key, &value);
        }
    }
    properties
}

/// Those of the [`defaults`] that a server with this role reads.
pub(super) fn local_defaults(role: Role, cluster: &ClusterState) -> Properties {
    // Omit keys that Janus ignores, because every server would warn about them.
    let is_used =
        |key: &str| config::server_key(key).is_some_and(|key| key.usage == KeySupport::Used);
    // Filter by role but not by metadata mode, because the cluster may switch modes later.
    let all = defaults(cluster.of_role(Role::Broker).count()).into_iter();
    all.filter(|it| is_used(it.0) && key_applies_to_role(it.0, role))
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

/// The setting that selects the metadata mode: the ZooKeeper connect string or the raft voters.
pub(super) fn metadata_store_setting(cluster: &ClusterState) -> (&'static str, String) {
    if let Some(connect) = cluster.zookeeper_connect() {
        return ("zookeeper.connect", connect);
    }
    let voters = cluster.of_role(Role::Controller);
    let voters = voters.map(|server| format!("{}@{}", server.id.id, server.endpoint()));
    ("controller.quorum.voters", voters.collect::<Vec<_>>().join(","))
}

/// The settings in which a local development cluster differs from the production defaults:
/// fast failure detection, and the CPU cores divided among the brokers.
fn defaults(brokers: usize) -> Vec<(&'static str, String)> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    vec![
        ("broker.session.timeout.ms", "3000".into()),
        ("broker.heartbeat.interval.ms", "500".into()),
        ("controller.quorum.election.timeout.ms", "600".into()),
        ("zookeeper.session.timeout.ms", "3000".into()),
        ("num.network.threads", (cores / brokers.max(1)).max(1).to_string()),
    ]
}

/// Validates the `--set` overrides by loading them with the server's properties file, as the server
/// will at startup.
pub(super) fn check_overrides(
    server: &Server,
    cluster: &ClusterState,
    data: &Path,
    set: &[(String, String)],
) -> Result<(), util::UsageError> {
    let role = match server.id.role {
        Role::Broker => config::Role::Broker,
        Role::Controller => config::Role::Controller,
        Role::ZooKeeper => return Ok(()),
    };
    let own = set.iter().filter(|(key, _)| key_applies_to_role(key, server.id.role));
    let overrides = Vec::from_iter(own.map(|(key, value)| format!("{key}={value}")));
    let loaded = config::ServerConfig::load(
        role,
        &server.id.properties_path(data),
        &overrides,
        Environment::of(cluster).kept.into_iter(),
    );
    let mut errors = loaded.err().into_iter().flat_map(|it| it.errors);
    match errors.find(|it| matches!(it.origin, config::Origin::Override(_))) {
        Some(error) => {
            Err(util::UsageError::new(format!("--set: {}; {}", error.reason, error.suggestion)))
        }
        None => Ok(()),
    }
}

pub(super) fn listeners(server: &Server, secure: bool) -> String {
    let clients = if secure { "CLIENT" } else { "PLAINTEXT" };
    match (server.id.role, server.replication_port) {
        (Role::Broker, Some(replication)) => {
            format!("{clients}://127.0.0.1:{},REPLICATION://127.0.0.1:{replication}", server.port)
        }
        (Role::Broker, None) => format!("{clients}://127.0.0.1:{}", server.port),
        _ => format!("CONTROLLER://127.0.0.1:{}", server.port),
    }
}

/// The text of a new properties file.
pub(super) fn render(server: &Server, properties: &Properties) -> String {
    let mut text =
        format!("# {}, written by `janus up`. Restart the server to apply changes.\n", server.id);
    text.extend(properties.iter().map(|(key, value)| property_line(key, value)));
    text
}

/// Derives a new broker's properties file from the `text` of an existing one, preserving the user's
/// edits.
pub(super) fn derive_for_new_broker(
    text: &str,
    server: &Server,
    secure: bool,
    data: &Path,
) -> String {
    let header = format!(
        "# {}, written by `janus brokers add`. Restart the server to apply changes.",
        server.id
    );
    let settings = text.lines().filter(|line| !line.starts_with("# broker "));
    let text = std::iter::once(header.as_str()).chain(settings).collect::<Vec<_>>().join("\n");
    server_specific_settings(server, secure, data)
        .into_iter()
        .fold(text, |text, (key, value)| set_in_text(&text, key, &value))
}

fn server_specific_settings(
    server: &Server,
    secure: bool,
    data: &Path,
) -> Vec<(&'static str, String)> {
    let mut own = vec![
        ("node.id", server.id.id.to_string()),
        ("listeners", listeners(server, secure)),
        ("log.dirs", server.id.directory(data).join("data").display().to_string()),
    ];
    own.extend(server.metrics_endpoint().map(|endpoint| ("janus.metrics.listener", endpoint)));
    own
}

/// Updates a key in place, or appends it.
pub(super) fn set(properties: &mut Properties, key: &str, value: &str) {
    match properties.iter_mut().find(|(known, _)| known == key) {
        Some((_, old)) => *old = value.to_owned(),
        None => properties.push((key.to_owned(), value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use deployment::secure::SecurityFiles;
    use health::{Mode, ServerId};

    use super::*;

    fn cluster(brokers: i32) -> ClusterState {
        let server = |id, port, replication_port| Server {
            id,
            port,
            replication_port,
            metrics_port: Some(port + 400),
            process: None,
        };
        let controllers =
            (101..=103).map(|id| server(ServerId::controller(id), 9092 + id as u16, None));
        let brokers = (1..=brokers)
            .map(|id| server(ServerId::broker(id), 9091 + id as u16, Some(9291 + id as u16)));
        ClusterState::new("id".into(), Mode::Raft, controllers.chain(brokers).collect())
    }

    fn properties(id: ServerId, brokers: i32) -> String {
        let cluster = cluster(brokers);
        let server = cluster.server(id).unwrap();
        let own = server_properties(server, &cluster, Path::new("/data"));
        render(server, &[own, local_defaults(id.role, &cluster)].concat())
    }

    #[test]
    fn a_controller_is_configured_with_all_voters() {
        let text = properties(ServerId::controller(102), 3);
        assert!(text.contains("node.id=102\nlisteners=CONTROLLER://127.0.0.1:9194\n"), "{text}");
        let voters = "voters=101@127.0.0.1:9193,102@127.0.0.1:9194,103@127.0.0.1:9195\n";
        assert!(text.contains(voters), "{text}");
    }

    #[test]
    fn only_secured_controllers_require_client_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = cluster(1);
        cluster.security = Some(SecurityFiles::create_local(directory.path()).unwrap());
        let client_auth = |id| {
            let properties =
                server_properties(cluster.server(id).unwrap(), &cluster, directory.path());
            properties.into_iter().find(|(key, _)| key == "ssl.client.auth").map(|it| it.1)
        };
        assert_eq!(client_auth(ServerId::controller(101)).as_deref(), Some("required"));
        assert_eq!(client_auth(ServerId::broker(1)), None);
    }

    #[test]
    fn durability_is_left_to_the_defaults() {
        for (id, brokers) in [(ServerId::broker(1), 1), (ServerId::controller(101), 3)] {
            let text = properties(id, brokers);
            assert!(text.contains("janus.metrics.listener=127.0.0.1:"), "{text}");
            for part in ["replication.factor", "min.i", "flush"] {
                assert!(!text.contains(part), "{text}");
            }
        }
    }

    #[test]
    fn an_added_broker_has_the_settings_of_the_others() {
        let text = properties(ServerId::broker(1), 3) + "log.retention.ms=1000\n";
        let server = Server {
            id: ServerId::broker(4),
            port: 9095,
            replication_port: Some(9295),
            metrics_port: Some(9495),
            process: None,
        };
        let text = derive_for_new_broker(&text, &server, false, Path::new("/data"));
        assert!(text.starts_with("# broker 4, "), "{text}");
        for line in [
            "node.id=4",
            "listeners=PLAINTEXT://127.0.0.1:9095,REPLICATION://127.0.0.1:9295",
            "log.dirs=/data/broker-4/data",
            "janus.metrics.listener=127.0.0.1:9495",
            "log.retention.ms=1000",
        ] {
            assert_eq!(text.lines().filter(|it| *it == line).count(), 1, "{line} in {text}");
        }
        assert!(!text.contains("broker-1") && !text.contains("9092"), "{text}");
    }

    #[test]
    fn an_edit_changes_one_line() {
        let text = "# mine\na=1\nb = 2\n";
        assert_eq!(set_in_text(text, "b", "3"), "# mine\na=1\nb=3\n");
        assert_eq!(set_in_text(text, "c", "3"), "# mine\na=1\nb = 2\nc=3\n");
    }
}
