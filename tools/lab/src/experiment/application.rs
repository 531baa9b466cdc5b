//! The `[application]` section, for `janus lab run EXPERIMENT -- COMMAND`.

use std::collections::BTreeMap;
use std::time::Duration;

use application_history::{Allowance, token};
use serde::Deserialize;

use super::file::{one_or_more, some_within};

/// The default of `timeout_s`. It exceeds librdkafka's request timeout (60 s).
const DEFAULT_TIMEOUT_S: u32 = 90;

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
    /// The template for the value of each input record. `{n}` is replaced with the record's number,
    /// and `{token}` with its token.
    pub input_value: Option<String>,
    /// Templates that take turns, in place of `input_value`.
    pub input_values: Vec<String>,
    /// Whether an input's number is its token, and a sample without a placeholder gets one.
    /// Otherwise the inputs count from 0.
    pub tokens: bool,
    /// While the application is this many records behind, the input slows to a trickle.
    #[serde(deserialize_with = "some_within::<_, 1, 1_000_000>")]
    pub input_backlog: Option<u32>,
    /// How many inputs each partition gets at once, just before a fault that is aimed at an instance.
    #[serde(deserialize_with = "some_within::<_, 1, 1000>")]
    pub input_burst: Option<u32>,
    /// Without a command, the application is this many processes of `janus consume --share-group`.
    #[serde(deserialize_with = "some_within::<_, 1, 64>")]
    pub share_consumers: Option<u32>,
    /// The application's output topic. The application must write one record to it for each input
    /// record.
    pub output: Option<String>,
    /// For each topic, how many records each input got in a run without faults.
    pub expected_outputs: BTreeMap<String, Vec<i32>>,
    /// How many copies of the application run. The default is 1.
    #[serde(deserialize_with = "some_within::<_, 1, 16>")]
    pub instances: Option<u32>,
    /// Whether an instance that exits after the first fault is started again.
    pub restart: bool,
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

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S).into())
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instances.unwrap_or(1) as usize
    }

    /// The key of an input.
    pub(crate) fn input_number(&self, index: u32) -> u32 {
        if self.tokens { token::of_input(index) } else { index }
    }

    pub(crate) fn input_templates(&self) -> Vec<String> {
        let own = [self.input_value.clone().unwrap_or_else(|| "{n}".into())];
        let templates = if self.input_values.is_empty() { &own[..] } else { &self.input_values };
        match self.tokens {
            false => templates.to_vec(),
            true => templates.iter().map(|it| token::add_placeholder(it)).collect(),
        }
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
            ("input_values", !self.input_values.is_empty()),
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
        if self.input_value.is_some() && !self.input_values.is_empty() {
            return Err(("input_values".into(), "set either input_value or input_values".into()));
        }
        if self.port != 0 && self.instances > Some(1) {
            return Err(("instances".into(), "only one instance can use application.port".into()));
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
