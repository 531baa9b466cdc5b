//! `janus completions` and `janus man`: generates shell completions and man pages from the argument
//! definitions.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::arguments::Arguments;
use crate::output::print_escaped;

/// Generate a shell completion script
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus completions bash > ~/.local/share/bash-completion/completions/janus"
)]
pub(crate) struct Completions {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self) -> Result<()> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Arguments::command(), "janus", &mut script);
        Ok(print_escaped(&String::from_utf8_lossy(&script))?)
    }
}

/// Generate a man page for each command
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus man /usr/local/share/man/man1")]
pub(crate) struct Man {
    /// Output directory
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(&self) -> Result<()> {
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(Arguments::command(), &self.directory))
            .with_context(|| format!("cannot write manual pages to {}", self.directory.display()))
    }
}
