//! The `[application]` section, for `janus lab run EXPERIMENT -- COMMAND`.

use application_history::Allowance;
use serde::Deserialize;

use super::file::{one_or_more, some_within};

/// How the lab runs and checks the user's application.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApplicationConfig {
    /// The program and its arguments. If it is empty, the lab runs its own workload.
    #[serde(skip)]
    pub command: Vec<String>,
    /// Topics to create in addition to `input` and `output`.
    #[serde(deserialize_with = "one_or_more")]
    pub topics: Vec<String>,
    /// The application's input topic, which the lab fills with test records.
    pub input: Option<String>,
    /// The template for the value of each input record. `{n}` is replaced with the record's number.
    pub input_value: Option<String>,
    /// While the application is this many records behind, the input slows to a trickle.
    #[serde(deserialize_with = "some_within::<_, 1, 1_000_000>")]
    pub input_backlog: Option<u32>,
    /// Without a command, the application is this many processes of `janus consume --share-group`.
    #[serde(deserialize_with = "some_within::<_, 1, 64>")]
    pub share_consumers: Option<u32>,
    /// The application's output topic. The application must write one record to it for each input
    /// record, with the same key.
    pub output: Option<String>,
    /// A shell command that checks the application's side effects outside Kafka.
    pub verify: Option<String>,
    /// The kinds of anomaly, such as duplicates, that are reported but do not fail the run.
    #[serde(deserialize_with = "one_or_more")]
    pub allow: Vec<Allowance>,
    /// Whether the sessions of a killed application's consumers expire at once, so that its successor
    /// does not wait for `session.timeout.ms`.
    pub expire_sessions: bool,
    /// The port of the first bootstrap address that the application is given. 0 picks a free port.
    pub port: u16,
    /// The simulated region in which the application runs.
    pub region: Option<String>,
    /// The timeout in seconds that applies separately to the application's startup, to its catch-up
    /// after the faults, and to the `verify` command.
    #[serde(deserialize_with = "some_within::<_, 1, 3600>")]
    pub timeout_s: Option<u32>,
}

impl ApplicationConfig {
    /// Whether an application runs in place of the lab's workload.
    pub fn is_used(&self) -> bool {
        !self.command.is_empty()
    }

    /// The command for `share_consumers`, given the path of the `janus` program.
    pub fn share_consumer_command(&self, janus: &str) -> Option<Vec<String>> {
        let script = format!(
            r#"for _ in $(seq {}); do "$0" "$@" >/dev/null & done; wait"#,
            self.share_consumers?
        );
        let consume = [
            "consume",
            self.input.as_ref()?,
            "--share-group",
            "workers",
            "--bootstrap",
            "{bootstrap}",
        ];
        Some(["sh", "-c", &script, janus].into_iter().chain(consume).map(String::from).collect())
    }

    /// The topics that the lab creates.
    pub(crate) fn all_topics(&self) -> impl Iterator<Item = &String> {
        self.input.iter().chain(&self.output).chain(&self.topics)
    }

    /// Validates the section. An error holds the invalid key and the reason.
    pub(super) fn validate(&self) -> Result<(), (String, String)> {
        for (key, is_set) in [
            ("output", self.output.is_some()),
            ("input_value", self.input_value.is_some()),
            ("share_consumers", self.share_consumers.is_some()),
        ] {
            if is_set && self.input.is_none() {
                return Err((key.into(), format!("application.{key} requires application.input")));
            }
        }
        if self.output.is_some() && self.output == self.input {
            return Err((
                "output".into(),
                "the input and the output must be different topics".into(),
            ));
        }
        let is_legal = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        match self
            .all_topics()
            .chain(self.allow.iter().filter_map(|it| it.topic.as_ref()))
            .find(|it| !(1..250).contains(&it.len()) || !it.chars().all(is_legal))
        {
            Some(name) => Err((
                name.clone(),
                format!("'{name}' is not a topic name; use letters, digits, '-', '_' and '.'"),
            )),
            None => Ok(()),
        }
    }
}
