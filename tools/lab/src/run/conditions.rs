//! The effective conditions under which a system was measured.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::describe::describe_planned_fault;
use crate::client::non_default_settings;
use crate::experiment::{ClientProfile, Experiment};
use crate::load::{LoadOptions, settings};
use crate::system::{DetectionTimeout, SystemUnderTest};

/// The faults, timeouts, workload and settings with which one system was tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestConditions {
    /// The faults of the experiment, with their times.
    pub faults: Vec<String>,
    /// The failure detection timeouts.
    pub timeouts: Vec<DetectionTimeout>,
    /// The server settings that the lab or the experiment changed.
    pub servers: BTreeMap<String, String>,
    /// The workload's parameters by name, such as `rate` and `readers`.
    pub workload: BTreeMap<String, u32>,
    /// The preset of client timeouts and backoffs that the workload's clients used.
    pub profile: ClientProfile,
    /// The producer properties that differ from librdkafka's defaults.
    pub producer: BTreeMap<String, String>,
    /// The consumer properties that differ from librdkafka's defaults.
    pub consumer: BTreeMap<String, String>,
    /// Whether the lab enabled TLS and SASL.
    pub secure: bool,
    /// One description per simulated region: its servers, and its one-way latency to each other
    /// region.
    #[serde(default)]
    pub regions: Vec<String>,
}

impl TestConditions {
    pub(super) fn of(system: &dyn SystemUnderTest, experiment: &Experiment) -> Self {
        let mut faults: Vec<String> = experiment
            .faults
            .iter()
            .map(|it| describe_planned_fault(it, system.broker_session_timeout_ms()))
            .collect();
        faults.extend(experiment.draw.map(|count| format!("each repeat draws {count} of these")));
        faults.extend(experiment.turns.then(|| "the faults at switch steps take turns".into()));
        let servers = system.settings().into_iter().map(|(key, value)| {
            let value = redact_secret(&key, &value).to_owned();
            (key, value)
        });
        Self {
            faults,
            timeouts: system.timeouts(),
            servers: servers.collect(),
            workload: [("rate".to_owned(), experiment.load.rate)].into(),
            regions: experiment.topology.describe(&system.server_ids()),
            secure: experiment.cluster.security.is_some(),
            ..Self::default()
        }
    }

    /// Adds the settings of the lab's own clients.
    pub(super) fn with_clients(self, experiment: &Experiment, options: &LoadOptions) -> Self {
        let load = &experiment.load;
        let workload = [
            ("rate", load.rate),
            ("bytes", load.bytes),
            ("readers", load.readers),
            ("members", load.members),
            ("transaction_ms", load.transaction_ms),
            ("idle_partitions", experiment.cluster.idle_partitions),
        ];
        Self {
            workload: workload.map(|(key, value)| (key.to_owned(), value)).into(),
            profile: load.profile,
            producer: non_default_settings(&settings::producer_settings(options)),
            consumer: non_default_settings(&settings::consumer_settings(options)),
            ..self
        }
    }
}

pub(crate) fn redact_secret<'a>(key: &str, value: &'a str) -> &'a str {
    let secrets = ["password", "secret", "passphrase", ".pem", "jaas"];
    if secrets.iter().any(|word| key.contains(word)) { "(hidden)" } else { value }
}
