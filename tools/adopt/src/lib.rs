//! Migrates an Apache Kafka cluster to Janus in place, one machine at a time, or rolls that back.
//!
//! Each step reads the server's configuration (`kafka_config`), translates it (`translation`), and
//! collects `findings`. It changes files only if no finding blocks it. `zookeeper` and `kraft` have
//! the steps for Kafka's two modes. A [`ClientVisibleSnapshot`] compares what clients see before and after.

mod checks;
mod findings;
mod inventory;
mod kafka_config;
mod kraft;
mod snapshot;
mod target;
mod translation;
mod zookeeper;

use std::path::Path;

use anyhow::Result;
use config::kraft_directory;
use deployment::secure::write_private;
use uuid::Uuid;

pub use self::findings::Report;
pub use self::kafka_config::KafkaConfig;
use self::kafka_config::{is_kraft, log_dirs, read_as_janus, read_as_kafka};
pub use self::snapshot::ClientVisibleSnapshot;
pub use self::target::ReplacementServers;

/// Checks whether Janus can replace a Kafka server. Changes nothing.
pub async fn check_adoptable(config: &KafkaConfig) -> Result<Report> {
    let scratch = tempfile::tempdir()?;
    let secret = scratch.path().join("secret");
    write_private(&secret, &Uuid::new_v4().to_string())?;
    let (kafka, controllers) = (config.properties()?, [(i32::MAX, "localhost:9093".into())]);
    match is_kraft(&kafka) {
        true => kraft::Node::new(kafka)?.check_adoptable(&controllers, &secret).await,
        false => zookeeper::check_adoptable(kafka, &controllers, &secret).await,
    }
}

/// Writes the configuration files, and gives a stopped Kafka server's directories to Janus.
pub async fn prepare(config: &KafkaConfig, target: &ReplacementServers) -> Result<Report> {
    target.own_controller()?;
    let kafka = config.properties()?;
    match is_kraft(&kafka) {
        true => kraft::Node::new(kafka)?.prepare(target).await,
        false => zookeeper::prepare(kafka, target).await,
    }
}

/// Gives a stopped Janus server's directories back to Kafka. `file` configures the Janus broker or,
/// for a return to KRaft, the Kafka server. `connect` overrides its `zookeeper.connect`.
pub async fn undo(file: &Path, connect: Option<&str>, dry_run: bool) -> Result<Report> {
    if read_as_kafka(file).is_ok_and(|it| is_kraft(&it)) {
        let kafka = KafkaConfig { file: file.to_owned(), ..KafkaConfig::default() }.properties()?;
        // Roll back to KRaft only if a KRaft metadata log exists. `process.roles` alone is not
        // enough, because a Janus broker's configuration may also set it.
        let directories =
            kafka.get("metadata.log.dir").map_or_else(|| log_dirs(&kafka), |it| vec![it.into()]);
        if kraft_directory::metadata_log_path(&directories[0]).exists() {
            return kraft::Node::new(kafka)?.undo(dry_run);
        }
    }
    zookeeper::undo(file, read_as_janus(file)?, connect, dry_run).await
}
