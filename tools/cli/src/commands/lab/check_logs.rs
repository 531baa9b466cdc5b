//! `janus lab check-logs`: finds panics, errors and loops in the logs of servers.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::json;
use util::words::count_with_noun;

use crate::output::Output;

/// Check the logs of servers for panics, errors and loops
///
/// A loop is one message that occurs over 1,000 times in a file. Exits with 1 if there is any of these.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus lab check-logs janus-data/*/server.log")]
pub(crate) struct CheckLogs {
    /// Log files of brokers, controllers or mirror copiers
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Accept the errors and loops that contain this text, but no panic (repeatable)
    #[arg(long, value_name = "TEXT")]
    expect: Vec<String>,
}

impl CheckLogs {
    pub(super) fn run(self, output: &Output) -> Result<()> {
        let mut findings = Vec::new();
        for path in &self.files {
            let found = File::open(path)
                .and_then(|it| telemetry::check_log(BufReader::new(it), &self.expect))
                .with_context(|| format!("cannot read {}", path.display()))?;
            findings.extend(found.iter().map(|it| format!("{}: {it}", path.display())));
        }
        output.print_json_or_message(&json!({ "findings": findings }), || {
            let checked = format!("checked {}", count_with_noun(self.files.len(), "file"));
            let lines = findings.iter().map(|it| format!("{}\n", util::text::escape(it)));
            String::from_iter(lines.chain([checked]))
        })?;
        ensure!(
            findings.is_empty(),
            "the logs have {}",
            count_with_noun(findings.len(), "finding")
        );
        Ok(())
    }
}
