//! Defines a fault injection experiment: a cluster, a client workload, a schedule of faults, and
//! limits on stalls and latency. An experiment is written as a TOML file.
//!
//! The files `experiments/*.toml` are built into the program. Their comments explain them, and
//! `template.toml` explains every setting. The `file` module rejects an invalid file with a line
//! number.

mod application;
mod builtin;
mod fault;
mod fault_target;
mod file;
mod hints;
mod properties;
mod sweep;
#[cfg(test)]
mod tests;
mod topology;
mod trials;
mod workload;

pub use self::application::ApplicationConfig;
pub use builtin::{
    BuiltInExperiment, CAMPAIGNS, ExperimentCategory, FOR_NEWCOMERS, SUITE, TEMPLATE,
    all as built_in,
};
pub use fault::{BlockedDirection, DiskFault, Fault, FaultDuration, FaultKind, SwitchStep};
pub use fault_target::{FaultTarget, TargetPartition};
pub use file::{FileError, line_of_key};
pub(crate) use file::{read_toml_text, toml_error};
pub use properties::{Acks, Properties};
pub use sweep::{Metric, Sweep};
pub use topology::RegionTopology;
pub use trials::{Instances, Trial, TrialOptions, choose_trials};
pub use workload::{ClientProfile, DeliveryGuarantee, WorkloadConfig};

use serde::{Deserialize, Serialize};

use file::{at_least_one, some_within, within};

/// An experiment definition: the cluster, the workload, the faults and the limits.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Experiment {
    /// The name of the experiment file, without `.toml`.
    #[serde(skip)]
    pub name: String,
    /// A short description of the experiment.
    pub about: String,
    /// The kind of client operation whose stalls are compared between the systems under test:
    /// writes, reads, consumer group reads or admin requests.
    #[serde(default)]
    pub measure: MeasuredOperation,
    /// How many times the experiment is repeated on each system under test.
    #[serde(default = "defaults::repeats", deserialize_with = "within::<_, 1, 10_000>")]
    pub repeats: u32,
    /// The seed of all random choices.
    #[serde(default = "defaults::seed")]
    pub seed: u64,
    /// The failure detection timeouts.
    #[serde(default)]
    pub timeouts: TimeoutPreset,
    /// Whether the experiment file or a command-line override sets `timeouts` explicitly.
    #[serde(skip)]
    pub names_timeouts: bool,
    /// The size and settings of the cluster.
    #[serde(default)]
    pub cluster: ClusterConfig,
    /// The client workload that runs during the faults.
    #[serde(default)]
    pub load: WorkloadConfig,
    /// The regions of the servers.
    #[serde(default)]
    pub topology: RegionTopology,
    /// The user's own Kafka application, which runs instead of the built-in workload.
    #[serde(default)]
    pub application: ApplicationConfig,
    /// How many of `faults` are chosen at random for each repeat. `None` injects all of them.
    #[serde(default)]
    pub draw: Option<u32>,
    /// If true, each repeat injects only one of the faults that are tied to a mode switch step
    /// (`during`), in rotation. Each such fault is used in two repeats, one for each direction of
    /// the switch between ZooKeeper and raft.
    #[serde(default)]
    pub turns: bool,
    /// Whether the test topic is mirrored to a second cluster, to which the clients fail over after
    /// the first fault.
    #[serde(default)]
    pub standby: bool,
    /// The faults to inject.
    #[serde(rename = "fault", deserialize_with = "at_least_one")]
    pub faults: Vec<Fault>,
    /// Upper bounds on unavailability and latency. A system that exceeds one fails.
    #[serde(default)]
    pub limits: Limits,
    /// If set, the experiment is a parameter sweep: it runs once for each value of one setting.
    #[serde(default)]
    pub sweep: Option<Sweep>,
    /// The settings that were changed after the file was read, as keys and values.
    #[serde(skip)]
    pub overrides: Vec<(String, String)>,
}

/// The kind of unavailability that an experiment measures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MeasuredOperation {
    /// The longest time in which no write to a partition was acknowledged.
    #[default]
    Writes,
    /// The longest time in which a consumer received no record from a partition.
    Reads,
    /// The longest time in which the consumer group got no new record from a partition.
    Group,
    /// The longest time in which no administrative request succeeded.
    Admin,
}

/// The failure detection timeouts of an experiment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum TimeoutPreset {
    /// Each system keeps its default broker session timeout: 9 s with raft, 18 s with ZooKeeper.
    Default,
    /// Janus uses the short failure detection timeouts of `janus up`. Other systems keep their
    /// defaults.
    #[default]
    Responsive,
    /// Every system under test uses a 3 s failure detection timeout for brokers and controllers.
    Equal,
}

/// The `[cluster]` section: server counts and settings.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    #[serde(deserialize_with = "within::<_, 1, 9>")]
    pub brokers: u32,
    /// The number of controllers, and of ZooKeeper servers if there is an ensemble.
    #[serde(deserialize_with = "within::<_, 1, 9>")]
    pub controllers: u32,
    /// Settings of Janus's servers, in addition to those of `janus up`.
    pub set: Properties,
    /// The number of additional partitions to create outside the test topic. They receive no
    /// traffic.
    #[serde(deserialize_with = "within::<_, 0, 1_000_000>")]
    pub idle_partitions: u32,
    /// The broker session timeout, in both raft and ZooKeeper mode. Overrides the experiment's
    /// `timeouts` preset.
    #[serde(deserialize_with = "some_within::<_, 100, 600_000>")]
    pub session_timeout_ms: Option<u32>,
    /// ZooKeeper's `syncLimit` in Janus's ensemble, in ticks of 500 ms.
    #[serde(deserialize_with = "some_within::<_, 1, 100>")]
    pub zookeeper_sync_limit: Option<u32>,
    /// The TLS and SASL files, set by `janus lab run --secure`.
    #[serde(skip)]
    pub security: Option<deployment::secure::SecurityFiles>,
}

/// Upper bounds on client stalls and latency. Regardless of these limits, a run fails if records
/// are lost, reordered, or read without having been produced. Duplicates also fail a run, unless
/// `load.guarantee` allows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// The longest time that a partition may go without acknowledging a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_gap_ms: Option<u32>,
    /// The longest time that a partition may go without delivering a record to consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_gap_ms: Option<u32>,
    /// The longest read stall allowed for the consumer group. Defaults to `read_gap_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_gap_ms: Option<u32>,
    /// The longest time allowed without a successful admin request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_gap_ms: Option<u32>,
    /// The limit on the p99 write latency during the faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_p99_ms: Option<u32>,
    /// The limit on the p99 latency of metadata changes during the faults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_p99_ms: Option<u32>,
}

impl Limits {
    /// The longest read stall allowed for the consumer group.
    pub(crate) fn effective_group_gap_ms(&self) -> Option<u32> {
        self.group_gap_ms.or(self.read_gap_ms)
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            brokers: 3,
            controllers: 3,
            set: Properties::default(),
            idle_partitions: 0,
            session_timeout_ms: None,
            zookeeper_sync_limit: None,
            security: None,
        }
    }
}

impl Experiment {
    /// Validates settings that depend on each other. An error holds the invalid key and the reason.
    fn normalize_and_validate(&mut self) -> Result<(), (String, String)> {
        let ClusterConfig { set, session_timeout_ms, .. } = &self.cluster;
        for key in ["broker.session.timeout.ms", "zookeeper.session.timeout.ms"] {
            if let (Some(value), Some(timeout_ms)) = (set.0.get(key), session_timeout_ms)
                && *value != timeout_ms.to_string()
            {
                return Err((
                    key.into(),
                    format!("{key} contradicts session_timeout_ms; set only one"),
                ));
            }
        }
        for (key, needs_group) in [
            ("measure", self.measure == MeasuredOperation::Group),
            ("group_gap_ms", self.limits.group_gap_ms.is_some()),
        ] {
            if needs_group && self.load.members == 0 {
                return Err((key.into(), "there is no group to measure; set load.members".into()));
            }
        }
        let regions =
            self.faults.iter().flat_map(Fault::targets_and_peers).filter_map(FaultTarget::region);
        self.topology.validate(regions.chain(self.application.region.as_deref()))?;
        self.application.validate()?;
        self.load.normalize_and_validate()
    }

    pub(crate) fn repeat_seed(&self, repeat: u32) -> u64 {
        self.seed.wrapping_mul(1_000_003).wrapping_add(repeat.into())
    }

    /// The latest end of any fault, in seconds after the load has become steady.
    pub fn last_fault_end_s(&self, session_ms: u32) -> f64 {
        let end = |it: &Fault| it.at_s + it.spread_s + it.hold_s + it.duration.seconds(session_ms);
        let ends = self.faults.iter().map(end);
        ends.fold(0.0, f64::max)
    }

    /// Describes how the conditions of two experiments differ, if they do.
    pub fn describe_difference(&self, other: &Self) -> Option<String> {
        let parts = [
            ("their faults", self.faults != other.faults || self.draw != other.draw),
            ("their timeouts", self.timeouts != other.timeouts),
            ("their cluster configuration", self.cluster != other.cluster),
            ("their standby", self.standby != other.standby),
            ("their topology", self.topology != other.topology),
            ("their workload", self.load != other.load),
            ("their application", self.application != other.application),
            ("the gap that they measure", self.measure != other.measure),
        ];
        let parts: Vec<&str> =
            parts.into_iter().filter_map(|(what, differs)| differs.then_some(what)).collect();
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    /// The number of records that the workload sends until the last fault ends.
    pub fn expected_record_count(&self, session_ms: u32) -> u64 {
        let a_second = u64::from(self.load.rate) * u64::from(self.load.partitions);
        (a_second as f64 * self.last_fault_end_s(session_ms)) as u64
    }

    /// Whether the connections between servers must go through the lab's proxies, which inject
    /// network faults and latency.
    pub fn needs_proxies(&self) -> bool {
        let is_between_servers =
            |it: &Fault| it.kind.is_network_fault() && it.targets != [FaultTarget::Application];
        !self.topology.regions.is_empty() || self.faults.iter().any(is_between_servers)
    }

    /// Whether the connections between ZooKeeper servers must go through the lab's fault injection
    /// proxies.
    pub fn needs_ensemble_proxies(&self) -> bool {
        !self.topology.regions.is_empty() || self.faults.iter().any(Fault::affects_ensemble_links)
    }

    pub fn needs_bucket(&self) -> bool {
        self.faults.iter().any(|it| it.kind == FaultKind::BucketOutage)
    }

    /// Whether a fault changes a wall clock.
    pub fn skews_clocks(&self) -> bool {
        self.faults.iter().any(|it| matches!(it.kind, FaultKind::Clock { .. }))
    }

    /// Whether the experiment requires a user application instead of the built-in workload.
    pub fn needs_application(&self) -> bool {
        let needs = |it: &Fault| {
            let names_topic =
                |it: &FaultTarget| it.partition().is_some_and(|it| it.topic.is_some());
            it.aim.is_some()
                || it.targets_and_peers().any(|it| {
                    matches!(it, FaultTarget::Application | FaultTarget::ShareCoordinator)
                        || names_topic(it)
                })
        };
        self.application != ApplicationConfig::default() || self.faults.iter().any(needs)
    }

    pub fn needs_disk_fault_injection(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind.is_disk_fault())
    }

    /// Whether a fault switches the cluster between ZooKeeper mode and raft mode.
    pub fn switches_the_mode(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind == FaultKind::Switch)
    }
}

mod defaults {
    pub(super) fn repeats() -> u32 {
        7
    }

    pub(super) fn seed() -> u64 {
        7
    }
}
