//! `janus adopt`: migrates an Apache Kafka cluster to Janus in place, or rolls the migration back.

mod findings;
mod inventory;
mod kraft;
mod translation;
mod verify;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use config::directory::{ClusterId, DirectoryError};
use config::kafka_directory::{DirectoryIdentity, Owner};
use config::{
    Role, ServerConfig, directory, kafka_directory, kraft_directory, parse_host_port, setting,
};
use deployment::secure::write_private;
use metadata_zookeeper::{HandoverReport, ZooKeeperConfig, inspect_handover};
use serde_json::json;
use startup::Security;
use util::UsageError;
use util::words::plural;
use uuid::Uuid;

use self::findings::Findings;
use self::translation::{AddedSettings, KafkaFlavor, Properties, TranslatedConfig, list, render};
use super::voters::parse_voter;
use crate::AlreadyReported;
use crate::arguments::GlobalOptions;

const UNPROTECTED: &str = "janus.zookeeper.allow.unprotected.credentials";
const ZOOKEEPER_TIMEOUT_MS: u32 = 10_000;

/// Migrate an Apache Kafka cluster to Janus in place, or roll the migration back
#[derive(Debug, Subcommand)]
pub(crate) enum Adopt {
    Plan(Plan),
    Prepare(Prepare),
    Verify(verify::Verify),
    Undo(Undo),
}

/// Check whether Janus can replace the Kafka server on this machine; changes nothing
///
/// The exit status is 1 if a problem blocks the migration.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus adopt plan --config /etc/kafka/server.properties")]
pub(crate) struct Plan {
    /// The Kafka server's configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Add or override a setting from the --config file; an empty value removes it
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

/// Write this machine's configuration files, and give the stopped Kafka server's directories to Janus
///
/// Needs the cluster secret as --secret-file, at the path where the servers will read it.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus adopt prepare --config /etc/kafka/server.properties \\\n    \
    --controllers 101@node1:9093,102@node2:9093,103@node3:9093 --controller 101 \\\n    \
    --secret-file /etc/janus/secret"
)]
pub(crate) struct Prepare {
    #[command(flatten)]
    source: Plan,
    /// All controllers of the cluster, with IDs that no broker has; must be the same on all machines
    #[arg(long, value_name = "ID@HOST:PORT,...", value_delimiter = ',', required = true, value_parser = parse_voter)]
    controllers: Vec<(i32, String)>,
    /// ID of the controller in --controllers that runs on this machine, if any; when migrating from
    /// KRaft, it replaces this machine's voter
    #[arg(long, value_name = "ID")]
    controller: Option<i32>,
    /// Data directory of the controller given by --controller
    #[arg(long, value_name = "DIR", default_value = "/var/lib/janus/controller")]
    controller_dir: PathBuf,
    /// Directory for broker.properties and controller.properties
    #[arg(long, value_name = "DIR", default_value = "/etc/janus")]
    out: PathBuf,
}

/// Give the stopped Janus server's directories back to Apache Kafka
///
/// Lists any data that Kafka could not read. If a problem blocks the rollback, nothing is changed
/// and the exit status is 1. A cluster can return to KRaft only until its first Janus broker
/// starts.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus adopt undo --config /etc/janus/broker.properties")]
pub(crate) struct Undo {
    /// Configuration file of the Janus broker or, when returning to KRaft, of the Kafka server
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// ZooKeeper connection string [default: zookeeper.connect in the --config file]
    #[arg(long, value_name = "HOST:PORT,.../CHROOT")]
    zookeeper: Option<String>,
    /// Run the checks without changing anything; works while the cluster is running
    #[arg(long)]
    dry_run: bool,
}

impl Adopt {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Plan(it) => it.run(common).await,
            Self::Prepare(it) => it.run(common).await,
            Self::Verify(it) => it.run(common).await,
            Self::Undo(it) => it.run(common).await,
        }
    }
}

/// The Kafka settings that `janus adopt` reads. Config provider variables (`${...}`) are resolved
/// only in these.
const INTERPRETED_KEYS: [&str; 12] = [
    "broker.id",
    "controller.listener.names",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "security.inter.broker.protocol",
    "zookeeper.connect",
];

/// A Kafka broker's identity, its configuration translated for Janus, and the problems found.
struct ExaminedBroker {
    identity: DirectoryIdentity,
    directories: Vec<PathBuf>,
    translation: TranslatedConfig,
    /// The cluster's metadata and state, as read from ZooKeeper. `None` if the configuration or
    /// the ensemble cannot be read.
    handover: Option<HandoverReport>,
    /// The ports of the broker's listeners.
    ports: Vec<u16>,
    findings: Findings,
}

/// The new configuration files and their contents.
struct ConfigFiles(Vec<(PathBuf, String)>);

impl ConfigFiles {
    fn write(&self) -> Result<()> {
        self.0.iter().try_for_each(|(path, text)| write_private(path, text))
    }
}

impl std::fmt::Display for ConfigFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let paths = Vec::from_iter(self.0.iter().map(|(path, _)| path.display().to_string()));
        f.write_str(&paths.join(" and "))
    }
}

impl Plan {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let secret = scratch.path().join("secret");
        write_private(&secret, &Uuid::new_v4().to_string())?;
        let (kafka, controllers) = (self.properties()?, [(i32::MAX, "localhost:9093".into())]);
        if is_kraft(&kafka) {
            return kraft::Node::new(kafka)?.plan(common, &controllers, &secret).await;
        }
        let examined = Self::examine(kafka, &controllers, &secret).await?;
        report(common, &examined.findings, || {
            let image = examined.handover.as_ref().map(|it| it.image.clone()).unwrap_or_default();
            format!(
                "broker {} of cluster {} can be adopted, with {} and {}",
                examined.identity.node_id,
                examined.identity.cluster_id,
                plural(image.topics.len(), "topic"),
                plural(image.partitions.len(), "partition"),
            )
        })
    }

    async fn examine(
        kafka: Properties,
        controllers: &[(i32, String)],
        secret_file: &Path,
    ) -> Result<ExaminedBroker> {
        let directories = log_dirs(&kafka);
        let identity = read_identity(&directories, kafka_directory::identify)?;
        let mut findings = Findings::default();
        findings.check_node_id(&kafka, "broker.id", identity.node_id);
        findings.check_legacy_address(&kafka);
        let additions = AddedSettings {
            source: KafkaFlavor::ZooKeeper,
            broker_id: identity.node_id,
            controllers,
            secret_file,
        };
        let mut translation = TranslatedConfig::new(kafka, &additions);
        findings.check_translation(&translation);
        let mut ports = Vec::new();
        let broker = translation.broker_properties();
        let inspected = async {
            let (server, security) = load_broker(&broker).await?;
            let handover = inspect_ensemble(&broker, &server, security, None, identity).await?;
            anyhow::Ok((server, handover))
        };
        let handover = match inspected.await {
            Ok((server, handover)) => {
                ports.extend(server.listeners.listeners.iter().map(|it| it.port));
                findings
                    .check_ensemble_for_janus(&handover, server.settings.authorizer().is_some());
                let is_exposed = !handover.image.credentials.is_empty()
                    && !server.settings.get(setting!("zookeeper.set.acl"));
                if is_exposed && translation.add(UNPROTECTED, "true") {
                    findings.warnings.push(format!(
                        "without zookeeper.set.acl, any ZooKeeper client can read the SCRAM credentials; \
                         {UNPROTECTED}=true is added to keep it that way"
                    ));
                }
                Some(handover)
            }
            Err(error) => {
                findings.blockers.push(format!("{error:#}"));
                None
            }
        };
        let (id, endpoint) = &controllers[0];
        let controller =
            translation.controller_properties(*id, endpoint, Path::new("/nonexistent"));
        if let Some(error) =
            handover.as_ref().and_then(|_| load(Role::Controller, &controller).err())
        {
            findings.blockers.push(format!("for the controller: {error:#}"));
        }
        let is_stopped =
            handover.as_ref().is_some_and(|it| !it.kafka_is_running && it.janus_session.is_none());
        directories.iter().for_each(|it| findings.check_directory(it, is_stopped));
        findings.warn_of_client_changes(KafkaFlavor::ZooKeeper);
        Ok(ExaminedBroker { identity, directories, translation, handover, ports, findings })
    }

    fn properties(&self) -> Result<Properties> {
        let mut properties = read(&self.config)?;
        for setting in &self.set {
            match setting.split_once('=').ok_or_else(|| UsageError::new("--set takes KEY=VALUE"))? {
                (key, "") => properties.remove(key.trim()),
                (key, value) => properties.insert(key.trim().into(), value.trim().into()),
            };
        }
        // Resolve config provider variables only in the keys that this command reads, so that the
        // new files contain no passwords.
        let mut resolved = config::providers::resolve_all(&properties, config::environment())
            .map_err(|error| UsageError::new(format!("{}: {error}", self.config.display())))?;
        properties.extend(INTERPRETED_KEYS.iter().filter_map(|key| resolved.remove_entry(*key)));
        if is_kraft(&properties) {
            // Also resolve config provider variables in the listener lists, because the controller
            // listeners must be removed from them.
            let lists = ["listeners", "advertised.listeners"];
            properties.extend(lists.iter().filter_map(|key| resolved.remove_entry(*key)));
        } else if !properties.contains_key("zookeeper.connect") {
            return Err(UsageError::new(format!(
                "{} has neither process.roles nor zookeeper.connect; name a Kafka server's file",
                self.config.display()
            ))
            .into());
        }
        Ok(properties)
    }
}

impl Prepare {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let secret_file = common.secret_file_flag()?.ok_or_else(|| {
            UsageError::new(
                "--secret-file is required; generate one with `head -c 32 /dev/urandom | base64`, and copy it to \
                 every machine",
            )
        })?;
        self.own_controller()?;
        let kafka = self.source.properties()?;
        if is_kraft(&kafka) {
            return kraft::Node::new(kafka)?.prepare(common, &self, &secret_file).await;
        }
        let ExaminedBroker { identity, directories, translation, handover, ports, mut findings } =
            Plan::examine(kafka, &self.controllers, &secret_file).await?;
        if handover.as_ref().is_some_and(|it| it.kafka_is_running) {
            findings.blockers = vec![
                "Apache Kafka is running on this ensemble; stop all of its brokers, and let their sessions expire".into(),
            ];
        }
        for (id, _) in &self.controllers {
            if *id == identity.node_id
                || handover.as_ref().is_some_and(|it| it.image.by_broker.contains_key(id))
            {
                findings.blockers.push(format!("--controllers: {id} is the ID of a broker"));
            }
        }
        check_unused(&directories, &mut findings);
        let broker = Some(render(&translation.broker_properties()));
        let files = self.files(broker, &translation, &directories, &ports, &mut findings)?;
        if findings.blockers.is_empty() {
            self.format_controller(identity.cluster_id)?;
            files.write()?;
            for directory in &directories {
                kafka_directory::change_owner(directory, Owner::Janus, Uuid::new_v4())?;
            }
        }
        report(common, &findings, || {
            format!("broker {} is ready for Janus; wrote {files}", identity.node_id)
        })
    }

    /// Builds the Janus configuration files. Checks for conflicts with existing files, and with
    /// Kafka's directories and ports.
    fn files(
        &self,
        broker: Option<String>,
        translation: &TranslatedConfig,
        directories: &[PathBuf],
        ports: &[u16],
        findings: &mut Findings,
    ) -> Result<ConfigFiles> {
        let controller_dir = std::path::absolute(&self.controller_dir)?;
        let mut files = Vec::from_iter(broker.map(|it| (self.out.join("broker.properties"), it)));
        if let Some((id, endpoint)) = self.own_controller()? {
            if directories.iter().any(|it| controller_dir.starts_with(it)) {
                findings.blockers.push("--controller-dir must be outside of log.dirs".into());
            }
            if parse_host_port(endpoint).is_some_and(|(_, port)| ports.contains(&port)) {
                findings.blockers.push(format!(
                    "--controllers: the broker on this machine uses the port of {endpoint}; choose another"
                ));
            }
            let properties = translation.controller_properties(*id, endpoint, &controller_dir);
            files.push((self.out.join("controller.properties"), render(&properties)));
        }
        for (path, text) in &files {
            if std::fs::read(path).is_ok_and(|it| it != text.as_bytes()) {
                findings
                    .blockers
                    .push(format!("{} exists and differs; move it aside", path.display()));
            }
        }
        Ok(ConfigFiles(files))
    }

    fn format_controller(&self, cluster: ClusterId) -> Result<(), DirectoryError> {
        let Some(id) = self.controller else { return Ok(()) };
        match directory::format(&self.controller_dir, cluster, id, Uuid::new_v4()) {
            Err(DirectoryError::AlreadyFormatted { cluster_id, node_id, .. })
                if (cluster_id, node_id) == (cluster, id) =>
            {
                Ok(())
            }
            formatted => formatted,
        }
    }

    fn own_controller(&self) -> Result<Option<&(i32, String)>, UsageError> {
        let Some(id) = self.controller else { return Ok(None) };
        match Vec::from_iter(self.controllers.iter().filter(|it| it.0 == id))[..] {
            [own] => Ok(Some(own)),
            _ => Err(UsageError::new(format!("--controllers must list controller {id} once"))),
        }
    }
}

impl Undo {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let properties = read(&self.config)?;
        if is_kraft(&properties) {
            let kafka = Plan { config: self.config.clone(), set: Vec::new() }.properties()?;
            // Roll back to KRaft only if a KRaft metadata log exists. `process.roles` alone is not
            // enough, because a Janus broker's configuration may also set it.
            let directories = kafka
                .get("metadata.log.dir")
                .map_or_else(|| log_dirs(&kafka), |it| vec![it.into()]);
            if kraft_directory::metadata_log(&directories[0]).exists() {
                return kraft::Node::new(kafka)?.undo(common, self.dry_run);
            }
        }
        let (server, security) = load_broker(&properties).await.map_err(|error| {
            let path = self.config.display();
            UsageError::new(format!(
                "--config must be the Janus broker's file; {path} fails with: {error}"
            ))
        })?;
        let directories = server.settings.log_dirs();
        let identity = read_identity(&directories, kafka_directory::identify)?;
        let connect = self.zookeeper.as_deref();
        if let Some(adopted) = directories.iter().find(|it| kraft_directory::is_adopted(it)) {
            let path = adopted.display();
            return Err(UsageError::new(format!(
                "{path} was adopted from KRaft, so --config must be the Kafka server's file"
            ))
            .into());
        }
        let mut handover =
            inspect_ensemble(&properties, &server, security, connect, identity).await?;
        let mut findings = Findings::default();
        if self.dry_run {
            handover.janus_session = None;
        } else {
            check_unused(&directories, &mut findings);
        }
        findings.check_ensemble_for_kafka(&handover);
        if !handover.image.brokers.contains_key(&identity.node_id) && handover.used_by_janus {
            findings.warnings.push(format!(
                "node {} is not a registered broker, which is expected only if it never started as Janus",
                identity.node_id
            ));
        }
        directories.iter().for_each(|it| findings.check_directory(it, !self.dry_run));
        if findings.blockers.is_empty() && !self.dry_run {
            for directory in &directories {
                kafka_directory::change_owner(directory, Owner::Kafka, Uuid::new_v4())?;
            }
        }
        report(common, &findings, || match self.dry_run {
            true => format!("broker {} can return to Apache Kafka 3.9", identity.node_id),
            false => format!("broker {} is ready for Apache Kafka 3.9", identity.node_id),
        })
    }
}

fn is_kraft(kafka: &Properties) -> bool {
    !list(kafka, "process.roles").is_empty()
}

/// The configured log directories. Never empty.
fn log_dirs(kafka: &Properties) -> Vec<PathBuf> {
    let listed = ["log.dirs", "log.dir"].map(|key| list(kafka, key));
    let listed = listed.into_iter().find(|it| !it.is_empty());
    listed.unwrap_or(vec!["/tmp/kafka-logs"]).into_iter().map(PathBuf::from).collect()
}

fn read(path: &Path) -> Result<Properties, UsageError> {
    config::client_properties::read(path)
        .map_err(|error| UsageError::new(format!("{}: {error}", path.display())))
}

/// Reads the node ID and cluster ID of the directories. Fails if they disagree.
fn read_identity(
    directories: &[PathBuf],
    read: fn(&Path) -> Result<DirectoryIdentity, DirectoryError>,
) -> Result<DirectoryIdentity> {
    let first = read(directories.first().context("log.dirs is empty")?)?;
    for directory in directories {
        let other = read(directory)?;
        if (other.cluster_id, other.node_id) != (first.cluster_id, first.node_id) {
            bail!(
                "{} belongs to broker {} of cluster {}, unlike {}; correct log.dirs",
                directory.display(),
                other.node_id,
                other.cluster_id,
                directories[0].display()
            );
        }
    }
    Ok(first)
}

fn check_unused(directories: &[PathBuf], findings: &mut Findings) {
    let errors = directories.iter().filter_map(|it| kafka_directory::check_unused(it).err());
    findings.blockers.extend(errors.map(|it| it.to_string()));
}

/// Checks a configuration as the server does at startup, including its key stores and JAAS entries.
fn load(role: Role, properties: &Properties) -> Result<(ServerConfig, Security)> {
    let file = tempfile::NamedTempFile::new()?;
    write_private(file.path(), &render(properties))?;
    // Formats config errors without line numbers, which would refer to the temporary file instead
    // of the user's file.
    let explain = |errors: config::ConfigErrors| {
        let errors = errors.errors.iter().map(|it| format!("{}; {}", it.reason, it.suggestion));
        anyhow::anyhow!(Vec::from_iter(errors).join("\n"))
    };
    let server =
        ServerConfig::load(role, file.path(), &[], config::environment()).map_err(explain)?;
    let security = Security::load(role, &server).map_err(explain)?;
    for listener in server.listeners.listeners.iter().filter(|_| role == Role::Broker) {
        security
            .load_listener(&server.settings, listener, None)
            .map_err(|it| explain(it.into()))?;
    }
    Ok((server, security))
}

async fn load_broker(properties: &Properties) -> Result<(ServerConfig, Security)> {
    let properties = properties.clone();
    // Use a blocking thread, because loading a listener's security settings may block on the
    // network.
    tokio::task::spawn_blocking(move || load(Role::Broker, &properties)).await?
}

async fn inspect_ensemble(
    broker: &Properties,
    server: &ServerConfig,
    security: Security,
    connect: Option<&str>,
    identity: DirectoryIdentity,
) -> Result<HandoverReport> {
    let ignored = broker.get("janus.zookeeper.ignored.metadata").cloned().unwrap_or_default();
    let connect = connect.or(server.settings.get(setting!("zookeeper.connect")));
    let config = ZooKeeperConfig {
        connect: connect
            .ok_or_else(|| UsageError::new("name the ensemble with --zookeeper"))?
            .into(),
        session_timeout_ms: ZOOKEEPER_TIMEOUT_MS,
        controller_id: -1,
        endpoint: String::new(),
        cluster_id: identity.cluster_id.to_string(),
        directory_id: Uuid::nil(),
        ignored_metadata: ignored.split(',').map(|it| it.trim().to_owned()).collect(),
        adopted_metadata: Vec::new(),
        allow_credentials: false,
        generation: metadata::switch::FIRST_GENERATION,
        fast_failover: false,
        address_map: Default::default(),
        server_address_map: server.settings.zookeeper_addresses(),
        security: security.zookeeper,
    };
    Ok(inspect_handover(&config).await?)
}

fn report(
    common: &GlobalOptions,
    findings: &Findings,
    success: impl FnOnce() -> String,
) -> Result<()> {
    let is_ready = findings.blockers.is_empty();
    let document =
        json!({ "ready": is_ready, "blockers": findings.blockers, "warnings": findings.warnings });
    common.output().show_message(&document, || {
        let warnings = findings.warnings.iter().map(|it| format!("warning: {it}"));
        let blockers = findings.blockers.iter().map(|it| format!("blocked: {it}"));
        let last = if is_ready { success() } else { "nothing was changed".to_owned() };
        Vec::from_iter(warnings.chain(blockers).chain([last])).join("\n")
    })?;
    if is_ready { Ok(()) } else { Err(AlreadyReported.into()) }
}
