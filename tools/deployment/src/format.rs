//! Formats a server's directories with the cluster ID, once, before its first start.

use std::path::{Path, PathBuf};

use anyhow::Result;
use config::directory::{ClusterId, DirectoryError};
use config::{Settings, directory};
use serde::Serialize;
use util::UsageError;
use uuid::Uuid;

#[derive(Debug, Serialize)]
pub struct FormattedDirectory {
    pub directory: PathBuf,
    pub cluster_id: String,
    pub node_id: i32,
    pub directory_id: String,
}

pub fn random_cluster_id() -> ClusterId {
    ClusterId::from_random_bytes(Uuid::new_v4().into_bytes())
}

/// Formats every directory that the server with this configuration uses.
pub fn format_server(
    settings: &Settings,
    cluster_id: ClusterId,
) -> Result<Vec<FormattedDirectory>> {
    let formatted = settings
        .storage_dirs()
        .into_iter()
        .map(|directory| format_directory(&directory, cluster_id, settings.node_id()));
    Ok(formatted.collect::<Result<_, _>>()?)
}

/// Loads a server's ID and directories from its configuration file.
pub fn load(config: &Path) -> Result<Settings> {
    Settings::load_for_storage(config, config::environment())
        .map_err(|errors| UsageError::new(errors.to_string()).into())
}

/// Formats one storage directory with the cluster ID.
pub fn format_directory(
    directory: &Path,
    cluster_id: ClusterId,
    node_id: i32,
) -> Result<FormattedDirectory, DirectoryError> {
    let directory_id = Uuid::new_v4();
    directory::format(directory, cluster_id, node_id, directory_id)?;
    Ok(FormattedDirectory {
        directory: directory.to_owned(),
        cluster_id: cluster_id.to_string(),
        node_id,
        directory_id: directory::format_uuid(&directory_id),
    })
}
