//! The steps of `janus adopt` for one node of a cluster in KRaft mode.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use config::address::VoterAddress;
use config::kafka_directory::DirectoryIdentity;
use config::{Role, kafka_directory, kraft_directory};
use metadata::adopted::{self, AdoptedMetadata};
use metadata::identity::frame;
use metadata_kraft::{KraftMetadata, PartialTailPolicy};
use util::atomic_file;
use util::words::plain_count_with_noun;

use crate::checks::{
    check_no_server_running, load_broker, read_identity, validate_and_load_config,
};
use crate::findings::{Findings, Report, is_kafka_3};
use crate::inventory;
use crate::kafka_config::log_dirs;
use crate::target::ReplacementServers;
use crate::translation::{
    AddedSettings, KafkaFlavor, Properties, TranslatedConfig, list_setting, render,
};

/// The names of the checkpoint files of a Janus broker and of a Janus controller. If either file
/// exists, a Janus broker has already started, and a rollback to KRaft is no longer possible.
const CHECKPOINTS: [&str; 2] = ["janus-metadata-checkpoint", "janus-store-checkpoint"];
const META_PROPERTIES: &str = "meta.properties";
const WAY_BACK: &str =
    "`janus adopt undo` returns to Kafka only until the first Janus broker starts";

/// A Kafka broker, controller or both.
pub(crate) struct Node {
    kafka: Properties,
    identity: DirectoryIdentity,
    /// The broker's log directories. Empty for a controller-only node.
    log_dirs: Vec<PathBuf>,
    /// The directory of the metadata log, and then the other log directories.
    directories: Vec<PathBuf>,
}

/// A Kafka node's metadata, and its configuration translated for Janus.
struct ExaminedNode {
    metadata: KraftMetadata,
    translation: TranslatedConfig,
    /// The ports of the broker's listeners.
    ports: Vec<u16>,
}

impl Node {
    pub(crate) fn new(kafka: Properties) -> Result<Self> {
        let mut log_dirs = log_dirs(&kafka);
        let first = kafka.get("metadata.log.dir").map_or(log_dirs[0].clone(), PathBuf::from);
        if !list_setting(&kafka, "process.roles").contains(&"broker") {
            log_dirs.clear();
        }
        let mut directories = vec![first.clone()];
        directories.extend(log_dirs.iter().filter(|it| **it != first).cloned());
        let identity = read_identity(&directories, kafka_directory::identify_kraft)?;
        Ok(Self { kafka, identity, log_dirs, directories })
    }

    pub(crate) async fn check_adoptable(
        &self,
        controllers: &[(i32, String)],
        secret_file: &Path,
    ) -> Result<Report> {
        let mut findings = Findings::default();
        let examined = self.examine(controllers, secret_file, &mut findings).await;
        Ok(findings.report(|| {
            let image = examined.map(|it| it.metadata.image).unwrap_or_default();
            format!(
                "node {} of cluster {} can be adopted, with {} and {}",
                self.identity.node_id,
                self.identity.cluster_id,
                plain_count_with_noun(image.topics.len(), "topic"),
                plain_count_with_noun(image.partitions.len(), "partition"),
            )
        }))
    }

    pub(crate) async fn prepare(&self, target: &ReplacementServers) -> Result<Report> {
        let mut findings = Findings::default();
        check_no_server_running(&self.directories, &mut findings);
        let Some(ExaminedNode { metadata, translation, ports }) =
            self.examine(&target.controllers, &target.secret_file, &mut findings).await
        else {
            return Ok(findings.report(String::new));
        };
        self.check_controllers(target, &metadata, &mut findings);
        let broker = (!self.log_dirs.is_empty()).then(|| render(&translation.broker_properties()));
        let files = target.plan_config_files(
            broker,
            &translation,
            &self.directories,
            &ports,
            &mut findings,
        )?;
        let cluster_id = self.identity.cluster_id;
        let copy = frame::encode(&AdoptedMetadata::new(
            cluster_id.to_string(),
            metadata.end,
            &metadata.image,
        ));
        let controller_dir = std::path::absolute(&target.controller_dir)?;
        let controller_dir = target.controller.map(|_| controller_dir.as_path());
        if let Some(directory) =
            controller_dir.filter(|it| !is_empty_or_has_metadata_copy(it, &copy))
        {
            findings.blockers.push(format!(
                "{} has the files of another controller or an earlier attempt; move them aside",
                directory.display()
            ));
        }
        if findings.blockers.is_empty() {
            files.write()?;
            target.format_controller(cluster_id)?;
            // Make the directories unusable for Kafka before writing the copy of its metadata, so
            // that Kafka cannot start again and make the copy stale.
            for directory in &self.directories {
                kraft_directory::adopt(directory, controller_dir)?;
            }
            if let Some(path) = controller_dir.map(|it| it.join(adopted::FILE)) {
                atomic_file::write_private(&path, &copy)
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        Ok(findings
            .report(|| format!("node {} is ready for Janus; wrote {files}", self.identity.node_id)))
    }

    pub(crate) fn undo(&self, dry_run: bool) -> Result<Report> {
        let mut findings = Findings::default();
        let controller_dir = kraft_directory::controller_directory(&self.directories[0]);
        if !dry_run {
            let all = Vec::from_iter(self.directories.iter().chain(&controller_dir).cloned());
            check_no_server_running(&all, &mut findings);
        }
        findings.blockers.extend(self.kafka_metadata_outdated_reason());
        let log = kraft_directory::metadata_log_path(&self.directories[0]);
        if !log.is_dir() {
            findings.blockers.push(format!("Kafka's metadata log {} is missing", log.display()));
        }
        if findings.blockers.is_empty() && !dry_run {
            // Remove the Janus controller's `meta.properties` so that it cannot start, because its
            // metadata becomes stale once Kafka runs again.
            if let Some(path) =
                controller_dir.map(|it| it.join(META_PROPERTIES)).filter(|it| it.exists())
            {
                fs::remove_file(&path)
                    .with_context(|| format!("cannot remove {}", path.display()))?;
            }
            self.directories.iter().rev().try_for_each(|it| kraft_directory::undo_adoption(it))?;
        }
        Ok(findings.report(|| match dry_run {
            true => format!("node {} can return to Apache Kafka", self.identity.node_id),
            false => format!("node {} is ready for Apache Kafka", self.identity.node_id),
        }))
    }

    /// Explains why Kafka's metadata is outdated, if a Janus broker has started.
    fn kafka_metadata_outdated_reason(&self) -> Option<String> {
        let controller_dir = kraft_directory::controller_directory(&self.directories[0]);
        let directories = self.directories.iter().chain(&controller_dir);
        let mut checkpoints = directories.flat_map(|it| CHECKPOINTS.map(|name| it.join(name)));
        Some(format!(
            "a Janus broker has started ({} exists), so Kafka's metadata is outdated; see \
             docs/operations/migrate-from-kafka.md#returning-to-kafka",
            checkpoints.find(|it| it.exists())?.display()
        ))
    }

    /// Reads the node's metadata and translates its configuration, adding problems to `findings`.
    /// Returns `None` if the KRaft metadata log cannot be read, or if it is stale because a Janus
    /// broker has already started.
    async fn examine(
        &self,
        controllers: &[(i32, String)],
        secret_file: &Path,
        findings: &mut Findings,
    ) -> Option<ExaminedNode> {
        if let Some(reason) = self.kafka_metadata_outdated_reason() {
            findings.blockers.push(reason);
            return None;
        }
        let is_running =
            self.directories.iter().any(|it| kafka_directory::check_not_locked(it).is_err());
        let tail =
            if is_running { PartialTailPolicy::Growing } else { PartialTailPolicy::Complete };
        let metadata =
            metadata_kraft::read(&kraft_directory::metadata_log_path(&self.directories[0]), tail);
        let metadata = metadata.map_err(|error| findings.blockers.push(error.to_string())).ok()?;
        findings.check_node_id(&self.kafka, "node.id", self.identity.node_id);
        let source = if is_kafka_3(&metadata) { KafkaFlavor::Kraft3 } else { KafkaFlavor::Kraft4 };
        let additions =
            AddedSettings { source, broker_id: self.identity.node_id, controllers, secret_file };
        let translation = TranslatedConfig::new(self.kafka.clone(), &additions);
        findings.warn_of_changed_keys(&translation);
        findings.warn_of_changed_defaults(&translation, &metadata.image);
        let mut ports = Vec::new();
        if !self.log_dirs.is_empty() {
            match load_broker(&translation.broker_properties()).await {
                Ok((server, _)) => {
                    ports.extend(server.listeners.listeners.iter().map(|it| it.port))
                }
                Err(error) => findings.blockers.push(format!("{error:#}")),
            }
        }
        if self.voters(&metadata).contains(&self.identity.node_id) {
            let (id, endpoint) = &controllers[0];
            let controller =
                translation.controller_properties(*id, endpoint, Path::new("/nonexistent"));
            if let Err(error) = validate_and_load_config(Role::Controller, &controller) {
                findings.blockers.push(format!("for the controller: {error:#}"));
            }
        }
        findings
            .check_kraft(&metadata, !list_setting(&self.kafka, "authorizer.class.name").is_empty());
        if is_running {
            findings.check_replicas_in_sync(&metadata.image);
        }
        self.log_dirs.iter().for_each(|it| findings.check_directory(it, !is_running));
        if !self.log_dirs.is_empty() {
            let mismatches = inventory::find_log_mismatches(
                &metadata.image,
                self.identity.node_id,
                &self.log_dirs,
            );
            // Only warn if the Kafka broker is running: it may not have created or deleted these
            // partition directories yet.
            if is_running { &mut findings.warnings } else { &mut findings.blockers }
                .extend(mismatches);
        }
        findings.warn_of_client_changes(source);
        findings.warnings.push(WAY_BACK.into());
        Some(ExaminedNode { metadata, translation, ports })
    }

    /// Checks that the new controllers replace a majority of Kafka's voters, because only a
    /// majority is sure to have every committed record.
    fn check_controllers(
        &self,
        target: &ReplacementServers,
        metadata: &KraftMetadata,
        findings: &mut Findings,
    ) {
        let (voters, me) = (self.voters(metadata), self.identity.node_id);
        // Check the number of new controllers only if Kafka's voters are known. They are unknown on
        // a broker that reaches a static quorum through bootstrap servers.
        let majorities = voters.len() / 2 + 1..=voters.len();
        if !voters.is_empty() && !majorities.contains(&target.controllers.len()) {
            findings.blockers.push(format!(
                "--controllers must have one controller for each of Kafka's voters {voters:?}, or for most of them"
            ));
        }
        if target.controller.is_some() && !voters.contains(&me) {
            findings.blockers.push(format!(
                "--controller: node {me} is not among Kafka's voters {voters:?}, so its metadata may be outdated"
            ));
        }
        let is_needed = voters.contains(&me) && target.controllers.len() == voters.len();
        if target.controller.is_none() && (is_needed || self.log_dirs.is_empty()) {
            findings
                .blockers
                .push(format!("node {me} is a controller; name its successor with --controller"));
        }
        for (id, _) in &target.controllers {
            if metadata.brokers.contains(id) || metadata.image.by_broker.contains_key(id) {
                findings.blockers.push(format!("--controllers: {id} is the ID of a broker"));
            }
        }
    }

    fn voters(&self, metadata: &KraftMetadata) -> Vec<i32> {
        if !metadata.voters.is_empty() {
            return metadata.voters.clone();
        }
        let configured = list_setting(&self.kafka, "controller.quorum.voters").into_iter();
        configured.filter_map(VoterAddress::parse).map(|it| it.id).collect()
    }
}

/// Whether a controller's directory is unused, or already has this `copy` of Kafka's metadata.
fn is_empty_or_has_metadata_copy(directory: &Path, copy: &[u8]) -> bool {
    if let Ok(earlier) = fs::read(directory.join(adopted::FILE)) {
        return earlier == copy && directory.join(META_PROPERTIES).exists();
    }
    let mut names =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.file_name());
    names.all(|name| [META_PROPERTIES, ".lock", "lost+found"].iter().any(|it| name == *it))
}
