//! What a repeat needs from its clients: the lab's own, or the user's application.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use critical_path::ServerRecording;
use health::Mode;
use util::wait_limit;

use super::elections::QuorumElectionStats;
use super::folder::SavedHistory;
use super::inject::{InjectedFault, InjectorEvent};
use super::metadata_watcher::ReportedMetadata;
use super::results::{ClusterResourceUsage, IncompleteMetrics, RepeatResult};
use super::setup::ReportedClusterSetup;
use super::supervisor::ApplicationSupervisor;
use crate::experiment::{Experiment, Limits};
use crate::load::Retention;
use crate::publisher::RunClock;
use crate::system::SystemUnderTest;

/// How long a cluster may take to be healthy before the first fault and after the last one.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// The extra time that a cluster gets to become healthy for each of `cluster.idle_partitions`.
const HEALTH_TIMEOUT_PER_PARTITION: Duration = Duration::from_millis(2);

/// One repeat on one system under test.
#[derive(Clone, Copy)]
pub(super) struct Repeat<'a> {
    pub system: &'a Arc<dyn SystemUnderTest>,
    pub experiment: &'a Experiment,
    pub number: u32,
    /// The upper bounds on stalls and latency that this system must meet.
    pub limits: &'a Limits,
    pub on_progress: &'a (dyn Fn(&str) + Sync),
}

impl Repeat<'_> {
    pub(super) fn seed(&self) -> u64 {
        self.experiment.repeat_seed(self.number)
    }

    pub(super) fn health_timeout(&self) -> Duration {
        wait_limit(HEALTH_TIMEOUT)
            + HEALTH_TIMEOUT_PER_PARTITION * self.experiment.cluster.idle_partitions
    }

    pub(super) async fn read_setup(&self, topic: &str) -> ReportedClusterSetup {
        let keys = self.experiment.load.topic.0.keys().map(String::as_str).chain(Retention::KEYS);
        ReportedClusterSetup::read(self.system.as_ref(), topic, &Vec::from_iter(keys)).await
    }
}

/// The runner calls these in order.
pub(super) trait Workload {
    fn clock(&self) -> RunClock;

    /// Returns when the faults may begin.
    async fn wait_until_steady(&mut self) -> Result<Subject>;

    /// The user's application, which faults may target.
    fn application(&self) -> Option<&Arc<ApplicationSupervisor>>;

    fn on_fault(&self, event: &InjectorEvent<'_>);

    /// Waits for the clients to catch up after the last fault.
    async fn wait_until_resumed(&mut self, is_cluster_healthy: bool);

    /// Stops the clients, reads their records back and checks them. `cluster` is an error if the
    /// clients never became steady, or a fault could not be injected.
    async fn stop_and_check(
        self,
        cluster: Result<&ClusterObservations>,
    ) -> Result<(RepeatResult, SavedHistory)>;
}

/// What the clients use, and so what the faults target and the lab observes.
#[derive(Debug, Clone)]
pub(super) struct Subject {
    /// The topic that a target such as `leader 0` refers to.
    pub topic: String,
    /// The topic whose partitions the report shows.
    pub measured_topic: String,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    pub setup: ReportedClusterSetup,
}

/// What the lab saw of the servers in one repeat.
pub(super) struct ClusterObservations {
    pub subject: Subject,
    /// The cluster's metadata mode (raft or ZooKeeper) before the first fault.
    pub mode: Option<Mode>,
    pub faults: Vec<InjectedFault>,
    /// The time until the cluster was healthy again, or why it did not recover.
    pub complete: Result<Duration>,
    pub reported: ReportedMetadata,
    pub recording: Option<ServerRecording>,
    /// When the measurement of client stalls ended, in microseconds since the run started.
    pub end_us: u64,
    pub cost: ClusterResourceUsage,
    pub unobserved: IncompleteMetrics,
    pub elections: QuorumElectionStats,
}
