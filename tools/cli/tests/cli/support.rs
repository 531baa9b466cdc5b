//! Runs `janus` without a cluster.

use std::process::{Command, Output};

/// Builds a `janus` command with the arguments in `line`, isolated from the caller's environment.
pub(crate) fn janus(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_janus"));
    command.args(line.split_whitespace());
    for variable in ["JANUS_DATA", "JANUS_BOOTSTRAP", "JANUS_BIN_DIR"] {
        command.env_remove(variable);
    }
    command
}

pub(crate) fn describe(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    format!("{}\n{}{}", output.status, text(&output.stdout), text(&output.stderr))
}
