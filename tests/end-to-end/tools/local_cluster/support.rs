//! Runs `janus` on temporary clusters.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

/// The directory of one cluster. Its servers are killed on drop, even if the test fails.
pub(crate) struct ClusterDirectory {
    folder: TempDir,
}

impl ClusterDirectory {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Builds a `janus` command for this cluster: `janus WORDS --data DIR`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = janus(line);
        command.arg("--data").arg(self.data_dir());
        command
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(crate) fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "janus {line}: {}", describe(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command with `-o json` and parses its output.
    pub(crate) fn json(&self, line: &str) -> Value {
        let text = self.run(&format!("{line} -o json"));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("janus {line}: {error}: {text}"))
    }

    /// The output of `janus status -o json`, even if the cluster is unhealthy.
    pub(crate) fn status(&self) -> Value {
        let output = self.command("status -o json").output().unwrap();
        let parsed = serde_json::from_slice(&output.stdout);
        parsed.unwrap_or_else(|error| panic!("{error}: {}", describe(&output)))
    }

    /// Runs a command with `input` on stdin, and returns its stdout.
    pub(crate) fn run_with_input(&self, line: &str, input: &str) -> String {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "janus {line}: {}", describe(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail with this exit status, and returns its stderr.
    pub(crate) fn run_expecting_failure(&self, line: &str, status: i32) -> String {
        let output = self.command(line).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "janus {line}: {}", describe(&output));
        String::from_utf8(output.stderr).unwrap()
    }

    /// Polls the status until it satisfies `wanted`.
    pub(crate) fn wait_for_status(&self, wanted: impl Fn(&Value) -> bool) -> Value {
        tests::eventually("the wanted status", || Some(self.status()).filter(&wanted))
    }
}

impl Drop for ClusterDirectory {
    fn drop(&mut self) {
        for target in ["kill all", "down --wipe --yes"] {
            // Ignore errors: the servers may have stopped already, or never started.
            let _ = self.command(target).output();
        }
    }
}

/// `janus WORDS`, isolated from the caller's environment.
fn janus(line: &str) -> Command {
    let mut command = Command::new(tests::binaries().join("janus"));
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
