//! Runs one repeat of an experiment: waits for a steady workload, injects the faults, waits for the
//! recovery, and has the workload check its records.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use critical_path::RecordedEvent;
use health::Mode;

use super::application::ApplicationWorkload;
use super::built_in::BuiltInWorkload;
use super::cost::ResourceMeter;
use super::elections::ElectionWatcher;
use super::folder::{RunDirectory, SavedHistory};
use super::inject::{FaultInjector, InjectorEvent};
use super::metadata_watcher::MetadataWatcher;
use super::operations::wait_until_healthy;
use super::recording::{EventCollector, add_fault_events};
use super::results::{IncompleteMetrics, RepeatResult};
use super::targets::TargetResolver;
use super::topics::{self, RunTopics};
use super::workload::{ClusterObservations, Repeat, Workload};
use crate::system::SystemUnderTest;

/// How long to wait for a healthy cluster after a fault command stopped a broker other than its
/// target. The wait is short, because the lab does not restart that broker.
const BYSTANDER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct CheckedRepeat {
    pub result: RepeatResult,
    pub history: SavedHistory,
    /// What the servers recorded.
    pub events: Vec<RecordedEvent>,
}

/// An error means that there is nothing to verify: the cluster was unhealthy beforehand, or the
/// fault could not be injected.
pub(super) async fn run(
    repeat: Repeat<'_>,
    topics: &RunTopics,
    folder: &RunDirectory,
) -> Result<CheckedRepeat> {
    let system = repeat.system.as_ref();
    let unhealthy = "the cluster was not healthy before the first fault";
    wait_until_healthy(system, repeat.health_timeout()).await.context(unhealthy)?;
    if repeat.experiment.cluster.idle_partitions > 0 {
        (repeat.on_progress)("preparing the idle partitions");
        topics.create_or_rebalance_idle_topics(system).await?;
        wait_until_healthy(system, repeat.health_timeout()).await.context(unhealthy)?;
    }
    if repeat.experiment.application.is_used() {
        let directory = folder.create_empty_log_directory(&system.id(), repeat.number)?;
        return run_with(repeat, ApplicationWorkload::new(repeat, directory)).await;
    }
    let topic = topics.test_topic_name(repeat.number);
    let checked =
        async { run_with(repeat, BuiltInWorkload::start(repeat, &topic).await?).await }.await;
    topics::delete_best_effort(system, vec![topic]).await;
    checked
}

async fn run_with(repeat: Repeat<'_>, mut workload: impl Workload) -> Result<CheckedRepeat> {
    let ((result, history), recording) = match inject_and_observe(repeat, &mut workload).await {
        Ok(cluster) => (workload.stop_and_check(Ok(&cluster)).await?, cluster.recording),
        Err(error) => (workload.stop_and_check(Err(error)).await?, None),
    };
    Ok(CheckedRepeat { result, history, events: recording.unwrap_or_default().events })
}

async fn inject_and_observe(
    repeat: Repeat<'_>,
    workload: &mut impl Workload,
) -> Result<ClusterObservations> {
    let Repeat { system, experiment, number, on_progress, .. } = repeat;
    let (mode, clock) = (current_mode(system.as_ref()), workload.clock());
    let subject = workload.wait_until_steady().await?;
    let (topic, application) = (&subject.measured_topic, workload.application());
    let elections = ElectionWatcher::begin(system, experiment).await;
    // An application may move its offsets back on purpose, so they are not watched.
    let group = subject.group.as_deref().filter(|_| application.is_none());
    let metadata_watcher = MetadataWatcher::begin(&system.bootstrap()?, topic, group, clock);
    let collector = EventCollector::begin(system, topic, clock);
    let meter = ResourceMeter::begin(system);
    let targets = TargetResolver {
        system,
        topology: &experiment.topology,
        topic: &subject.topic,
        measured_topic: topic,
        group: subject.group.as_deref(),
        transactional_id: subject.transactional_id.as_deref(),
        receiver: None,
    };
    let injector = FaultInjector::new(experiment, number, targets, application, clock).await?;
    let faults = injector.run(|event| {
        workload.on_fault(&event);
        if let InjectorEvent::Begins { what, .. } | InjectorEvent::Ended(what) = event {
            on_progress(what);
        }
    });
    let faults = faults.await?;
    let restored = Instant::now();
    let misdirected = faults.iter().any(|fault| fault.bystander.is_some());
    let limit = if misdirected { BYSTANDER_TIMEOUT } else { repeat.health_timeout() };
    let complete = wait_until_healthy(system.as_ref(), limit).await.map(|()| restored.elapsed());
    workload.wait_until_resumed(complete.is_ok()).await;
    let (end_us, mut unobserved) = (clock.now_us(), IncompleteMetrics::default());
    let (reported, cost) = (metadata_watcher.end(), meter.end(&mut unobserved));
    unobserved.add_if(!reported.has_committed_offsets(), "committed_back");
    unobserved.add_if(reported.leaders.is_empty(), "two_leaders");
    let mut recording = collector.end().await;
    recording.iter_mut().for_each(|it| add_fault_events(it, &faults));
    unobserved.add_if(recording.as_ref().is_some_and(|it| it.overflowed), "events");
    let elections = elections.end(&faults).await;
    Ok(ClusterObservations {
        subject,
        mode,
        faults,
        complete,
        reported,
        recording,
        end_us,
        cost,
        unobserved,
        elections,
    })
}

/// The cluster's metadata mode (raft or ZooKeeper). An earlier repeat may have switched it.
fn current_mode(system: &dyn SystemUnderTest) -> Option<Mode> {
    let mode = if system.stores_metadata_in_zookeeper() { Mode::ZooKeeper } else { Mode::Raft };
    system.mode().map(|_| mode)
}
