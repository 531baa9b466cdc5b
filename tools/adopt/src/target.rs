//! The Janus servers that replace Kafka on this machine, and their configuration files.

use std::path::PathBuf;

use anyhow::Result;
use config::directory::{ClusterId, DirectoryError};
use config::{directory, parse_host_port};
use deployment::secure::write_private;
use util::UsageError;
use uuid::Uuid;

use crate::findings::Findings;
use crate::translation::{TranslatedConfig, render};

/// The Janus servers that replace Kafka on this machine.
#[derive(Debug)]
pub struct ReplacementServers {
    /// The IDs and addresses of all controllers of the cluster. Not empty.
    pub controllers: Vec<(i32, String)>,
    /// The ID of the controller that runs on this machine.
    pub controller: Option<i32>,
    pub controller_dir: PathBuf,
    pub secret_file: PathBuf,
    /// The directory for the configuration files.
    pub out: PathBuf,
}

/// The new configuration files and their contents.
pub(crate) struct ConfigFiles(Vec<(PathBuf, String)>);

impl ConfigFiles {
    pub(crate) fn write(&self) -> Result<()> {
        self.0.iter().try_for_each(|(path, text)| write_private(path, text))
    }
}

impl std::fmt::Display for ConfigFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let paths = Vec::from_iter(self.0.iter().map(|(path, _)| path.display().to_string()));
        f.write_str(&paths.join(" and "))
    }
}

impl ReplacementServers {
    /// Builds the Janus configuration files. Checks for conflicts with existing files, and with
    /// Kafka's directories and ports.
    pub(crate) fn plan_config_files(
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

    pub(crate) fn format_controller(&self, cluster: ClusterId) -> Result<(), DirectoryError> {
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

    pub(crate) fn own_controller(&self) -> Result<Option<&(i32, String)>, UsageError> {
        let Some(id) = self.controller else { return Ok(None) };
        match Vec::from_iter(self.controllers.iter().filter(|it| it.0 == id))[..] {
            [own] => Ok(Some(own)),
            _ => Err(UsageError::new(format!("--controllers must list controller {id} once"))),
        }
    }
}
