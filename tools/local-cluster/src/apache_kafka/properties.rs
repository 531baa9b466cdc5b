//! Generates each Apache Kafka server's listener and cluster membership settings. Other settings
//! keep Kafka's defaults.

use anyhow::Result;
use deployment::secure::{MECHANISM, SecurityFiles, scram_login};
use health::Role;

use super::{KafkaCluster, KafkaRelease};
use crate::paths::ServerPaths;
use crate::state::{Server, zookeeper_ports};

/// The settings of a server, in the order in which they are written.
pub(super) fn server_properties(
    server: &Server,
    cluster: &KafkaCluster,
) -> Result<Vec<(String, String)>> {
    let data = server.id.directory(&cluster.folder).join("data").display().to_string();
    let mut settings: Vec<(&str, String)> = match (server.id.role, cluster.options.release) {
        (Role::ZooKeeper, _) => return Ok(zookeeper_properties(server, cluster, data)),
        (_, KafkaRelease::Kafka39) => vec![
            ("broker.id", server.id.id.to_string()),
            ("zookeeper.connect", cluster.zookeeper_connect()),
        ],
        (role, KafkaRelease::Kafka43 | KafkaRelease::Kafka44) => vec![
            ("process.roles", role.to_string()),
            ("node.id", server.id.id.to_string()),
            ("controller.listener.names", "CONTROLLER".into()),
            ("controller.quorum.voters", voters(cluster)),
        ],
    };
    settings.extend(cluster.options.racks.get(&server.id).map(|it| ("broker.rack", it.clone())));
    if server.replication_port.is_some() {
        settings.push(("inter.broker.listener.name", "REPLICATION".into()));
    }
    let listeners = crate::properties::listeners(server, cluster.options.security.is_some());
    let map = "PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT";
    settings.extend([
        ("listeners", listeners),
        ("listener.security.protocol.map", map.into()),
        ("log.dirs", data),
    ]);
    if let Some(files) = &cluster.options.security {
        settings.extend(security_properties(files)?);
    }
    let settings = settings.into_iter().map(|(key, value)| (key.to_owned(), value));
    Ok(settings.chain(cluster.options.settings.iter().cloned()).collect())
}

/// The security settings for Apache Kafka: those of a secured Janus cluster, plus an inter-broker
/// SCRAM login in place of Janus's shared cluster secret. If a key is repeated, its last value
/// applies.
fn security_properties(files: &SecurityFiles) -> Result<Vec<(&'static str, String)>> {
    let login = scram_login("broker", &files.read_or_create_admin_password()?);
    let mut settings = files.localhost_server_settings();
    settings.extend([
        ("sasl.enabled.mechanisms", MECHANISM.name().into()),
        ("sasl.mechanism.inter.broker.protocol", MECHANISM.name().into()),
        ("listener.name.client.scram-sha-512.sasl.jaas.config", login.clone()),
        ("listener.name.replication.scram-sha-512.sasl.jaas.config", login),
        ("super.users", "User:admin;User:broker;User:CN=localhost".into()),
    ]);
    Ok(settings)
}

fn voters(cluster: &KafkaCluster) -> String {
    let controllers = cluster.of_role(Role::Controller);
    let voters = controllers.map(|server| format!("{}@{}", server.id.id, server.endpoint()));
    voters.collect::<Vec<_>>().join(",")
}

/// Kafka's standalone ZooKeeper configuration, plus the ensemble settings from ZooKeeper's guide.
fn zookeeper_properties(
    server: &Server,
    cluster: &KafkaCluster,
    data: String,
) -> Vec<(String, String)> {
    let mut settings: Vec<(String, String)> = [
        ("dataDir", data.as_str()),
        ("clientPortAddress", "127.0.0.1"),
        ("clientPort", &server.port.to_string()),
        ("maxClientCnxns", "0"),
        ("admin.enableServer", "false"),
        ("tickTime", "2000"),
        ("initLimit", "5"),
        ("syncLimit", "2"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();
    if cluster.options.small {
        settings.push(("forceSync".into(), "no".into()));
    }
    let ensemble: Vec<&Server> = cluster.of_role(Role::ZooKeeper).collect();
    if ensemble.len() > 1 {
        settings.extend(ensemble.iter().map(|server| {
            let [_, peers, election] = zookeeper_ports(server.port);
            (format!("server.{}", server.id.id), format!("127.0.0.1:{peers}:{election}"))
        }));
    }
    settings
}
