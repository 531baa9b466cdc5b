//! The steps of `janus adopt` for one broker of a cluster in ZooKeeper mode.

use std::path::{Path, PathBuf};

use anyhow::Result;
use config::kafka_directory::{DirectoryFormat, DirectoryIdentity};
use config::{Role, ServerConfig, kafka_directory, kraft_directory, setting};
use metadata_zookeeper::{KafkaMigrationReport, ZooKeeperConfig, inspect_for_kafka_migration};
use startup::ServerCredentials;
use util::UsageError;
use util::words::plain_count_with_noun;
use uuid::Uuid;

use crate::checks::{
    check_no_server_running, load_broker, read_identity, validate_and_load_config,
};
use crate::findings::{Findings, Report};
use crate::kafka_config::log_dirs;
use crate::target::ReplacementServers;
use crate::translation::{AddedSettings, KafkaFlavor, Properties, TranslatedConfig, render};

const UNPROTECTED: &str = "janus.zookeeper.allow.unprotected.credentials";
const IGNORED_METADATA: &str = "janus.zookeeper.ignored.metadata";
const ZOOKEEPER_TIMEOUT_MS: u32 = 10_000;

/// A Kafka broker's identity, its configuration translated for Janus, and the problems found.
struct ExaminedBroker {
    identity: DirectoryIdentity,
    directories: Vec<PathBuf>,
    translation: TranslatedConfig,
    /// The cluster's metadata and state, as read from ZooKeeper. `None` if the configuration or
    /// the ensemble cannot be read.
    handover: Option<KafkaMigrationReport>,
    /// The ports of the broker's listeners.
    ports: Vec<u16>,
    findings: Findings,
}

pub(crate) async fn check_adoptable(
    kafka: Properties,
    controllers: &[(i32, String)],
    secret_file: &Path,
) -> Result<Report> {
    let examined = examine(kafka, controllers, secret_file).await?;
    Ok(examined.findings.report(|| {
        let image = examined.handover.as_ref().map(|it| it.image.clone()).unwrap_or_default();
        format!(
            "broker {} of cluster {} can be adopted, with {} and {}",
            examined.identity.node_id,
            examined.identity.cluster_id,
            plain_count_with_noun(image.topics.len(), "topic"),
            plain_count_with_noun(image.partitions.len(), "partition"),
        )
    }))
}

pub(crate) async fn prepare(kafka: Properties, target: &ReplacementServers) -> Result<Report> {
    let ExaminedBroker { identity, directories, translation, handover, ports, mut findings } =
        examine(kafka, &target.controllers, &target.secret_file).await?;
    if handover.as_ref().is_some_and(|it| it.kafka_is_running) {
        findings.blockers = vec![
                "Apache Kafka is running on this ensemble; stop all of its brokers, and let their sessions expire".into(),
            ];
    }
    for (id, _) in &target.controllers {
        if *id == identity.node_id
            || handover.as_ref().is_some_and(|it| it.image.by_broker.contains_key(id))
        {
            findings.blockers.push(format!("--controllers: {id} is the ID of a broker"));
        }
    }
    check_no_server_running(&directories, &mut findings);
    let broker = Some(render(&translation.broker_properties()));
    let files =
        target.plan_config_files(broker, &translation, &directories, &ports, &mut findings)?;
    if findings.blockers.is_empty() {
        target.format_controller(identity.cluster_id)?;
        files.write()?;
        for directory in &directories {
            kafka_directory::convert_meta_properties(
                directory,
                DirectoryFormat::Janus,
                Uuid::new_v4(),
            )?;
        }
    }
    Ok(findings.report(|| format!("broker {} is ready for Janus; wrote {files}", identity.node_id)))
}

/// `properties` are those of the Janus broker, from `file`.
pub(crate) async fn undo(
    file: &Path,
    properties: Properties,
    connect: Option<&str>,
    dry_run: bool,
) -> Result<Report> {
    let (server, security) = load_broker(&properties).await.map_err(|error| {
        let path = file.display();
        UsageError::new(format!(
            "--config must be the Janus broker's file; {path} fails with: {error}"
        ))
    })?;
    let directories = server.settings.log_dirs();
    let identity = read_identity(&directories, kafka_directory::identify)?;
    if let Some(adopted) = directories.iter().find(|it| kraft_directory::is_adopted(it)) {
        let path = adopted.display();
        return Err(UsageError::new(format!(
            "{path} was adopted from KRaft, so --config must be the Kafka server's file"
        ))
        .into());
    }
    let mut handover = inspect_ensemble(&properties, &server, security, connect, identity).await?;
    let mut findings = Findings::default();
    if dry_run {
        handover.janus_session = None;
    } else {
        check_no_server_running(&directories, &mut findings);
    }
    findings.check_ensemble_for_kafka(&handover);
    if !handover.image.brokers.contains_key(&identity.node_id) && handover.used_by_janus {
        findings.warnings.push(format!(
                "node {} is not a registered broker, which is expected only if it never started as Janus",
                identity.node_id
            ));
    }
    directories.iter().for_each(|it| findings.check_directory(it, !dry_run));
    if findings.blockers.is_empty() && !dry_run {
        for directory in &directories {
            kafka_directory::convert_meta_properties(
                directory,
                DirectoryFormat::Kafka,
                Uuid::new_v4(),
            )?;
        }
    }
    Ok(findings.report(|| match dry_run {
        true => format!("broker {} can return to Apache Kafka 3.9", identity.node_id),
        false => format!("broker {} is ready for Apache Kafka 3.9", identity.node_id),
    }))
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
    findings.warn_of_changed_keys(&translation);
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
            let ignored = broker.get(IGNORED_METADATA).map_or("", String::as_str);
            findings.accepts_loss_of_remote_records = ignored.contains("tiered-storage");
            findings.check_ensemble_for_janus(&handover, server.settings.authorizer().is_some());
            findings.warn_of_changed_defaults(&translation, &handover.image);
            let is_exposed = !handover.image.credentials.is_empty()
                && !server.settings.get(setting!("zookeeper.set.acl"));
            if is_exposed && translation.insert_if_absent(UNPROTECTED, "true") {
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
    let controller = translation.controller_properties(*id, endpoint, Path::new("/nonexistent"));
    if let Some(error) = handover
        .as_ref()
        .and_then(|_| validate_and_load_config(Role::Controller, &controller).err())
    {
        findings.blockers.push(format!("for the controller: {error:#}"));
    }
    let is_stopped =
        handover.as_ref().is_some_and(|it| !it.kafka_is_running && it.janus_session.is_none());
    directories.iter().for_each(|it| findings.check_directory(it, is_stopped));
    findings.warn_of_client_changes(KafkaFlavor::ZooKeeper);
    Ok(ExaminedBroker { identity, directories, translation, handover, ports, findings })
}

async fn inspect_ensemble(
    broker: &Properties,
    server: &ServerConfig,
    security: ServerCredentials,
    connect: Option<&str>,
    identity: DirectoryIdentity,
) -> Result<KafkaMigrationReport> {
    let ignored = broker.get(IGNORED_METADATA).cloned().unwrap_or_default();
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
        adoption_level: metadata::features::LATEST,
        allow_credentials: false,
        generation: metadata::switch::FIRST_GENERATION,
        fast_failover: false,
        address_map: Default::default(),
        server_address_map: server.settings.zookeeper_address_overrides(),
        security: security.zookeeper,
    };
    Ok(inspect_for_kafka_migration(&config).await?)
}
