//! The command line that reproduces a run.

use serde::{Deserialize, Serialize};

/// The arguments of `janus lab run`. Paths are absolute, so the command works in any directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabRunCommand {
    /// The name of a built-in experiment, or the path of the saved experiment file.
    pub experiment: String,
    /// The value of `--mode`.
    pub mode: String,
    /// The systems to compare with Janus (`--beside`).
    pub beside: Vec<String>,
    /// The arguments of `janus lab run` that have no field of their own in this struct.
    pub options: Vec<String>,
    /// The `--only` argument: the number of the single repeat to run.
    pub only: Option<u32>,
    /// The command line of the user's application, given after `--`.
    #[serde(default)]
    pub application: Vec<String>,
}

impl LabRunCommand {
    /// Quoted for a POSIX shell.
    pub fn command_line(&self) -> String {
        let (beside, only) = (self.beside.join(","), self.only.map(|it| it.to_string()));
        let mut words = vec!["janus", "lab", "run", &self.experiment, "--mode", &self.mode];
        if !beside.is_empty() {
            words.extend(["--beside", &beside]);
        }
        words.extend(self.options.iter().map(String::as_str));
        words.extend(only.iter().flat_map(|only| ["--only", only.as_str()]));
        words.extend(self.application.first().map(|_| "--"));
        words.extend(self.application.iter().map(String::as_str));
        words.into_iter().map(shell_quote).collect::<Vec<_>>().join(" ")
    }

    /// The command that reruns a single repeat. `mode` is the metadata mode (raft or ZooKeeper) if
    /// the repeat ran on Janus.
    pub fn for_repeat(&self, repeat: u32, mode: Option<&str>) -> Self {
        let same = Self { only: Some(repeat), ..self.clone() };
        match mode {
            Some(mode) => Self { mode: mode.to_owned(), beside: Vec::new(), ..same },
            None => same,
        }
    }
}

/// Quotes a word for a POSIX shell.
pub fn shell_quote(word: &str) -> String {
    // Bypass `shlex` for plain words: it quotes `=` and `,`, which a shell does not interpret in an
    // argument.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./=,".contains(it);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    // Ignore the error: quoting fails only on a NUL byte, which no argument can contain.
    shlex::try_quote(word).map(String::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_back_the_same_arguments() {
        let invocation = LabRunCommand {
            experiment: "/results/it's $HOME/experiment.toml".into(),
            mode: "none".into(),
            beside: vec!["/my clusters/a.toml".into(), "kafka-4.3".into()],
            options: vec!["--set".into(), "load.acks=1".into()],
            ..LabRunCommand::default()
        };
        let words = shlex::split(&invocation.for_repeat(2, None).command_line()).unwrap();
        let beside = "/my clusters/a.toml,kafka-4.3";
        let rest = ["--mode", "none", "--beside", beside, "--set", "load.acks=1", "--only", "2"];
        assert!(words[3] == invocation.experiment && words[4..] == rest, "{words:?}");
    }
}
