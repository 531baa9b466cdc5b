//! The `--secure` flag, shared by the commands that create temporary clusters.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result};
use clap::Args;
use deployment::secure::SecurityFiles;
use tempfile::TempDir;

#[derive(Debug, Default, Args)]
pub(crate) struct TemporarySecurity {
    /// Use TLS, SCRAM and ACLs in the clusters that this command creates
    #[arg(long, conflicts_with = "command_config")]
    pub secure: bool,
    #[arg(skip)]
    created: Option<(SecurityFiles, TempDir)>,
}

impl TemporarySecurity {
    /// Creates temporary security files if `--secure` is given. Dropping `self` removes them.
    pub(crate) fn create_files_if_secure(&mut self) -> Result<()> {
        if self.secure {
            let private = Permissions::from_mode(0o700);
            let directory = tempfile::Builder::new().permissions(private).tempdir();
            let directory = directory.context("cannot create a temporary directory")?;
            self.created = Some((SecurityFiles::create_local(directory.path())?, directory));
        }
        Ok(())
    }

    pub(crate) fn files(&self) -> Option<SecurityFiles> {
        self.created.as_ref().map(|(files, _)| files.clone())
    }
}
