//! Runs healing and continuous balancing for the active controller.
//!
//! The [`Healer`] reads every partition, so it runs on a blocking thread and never delays a
//! failover. The event loop only takes its input and validates its plan. [`HealingState`] is the
//! small part that the gRPC service and the conditions share.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conditions::{ConditionList, kinds};
use metadata::healing::{
    ConfigExpiry, Disk, DiskUsage, FencingTimes, Healer, MovePlan, Observation, Options, Status,
    Step, UsageSurvey, leftover_throttles,
};
use metadata::{BrokerId, ClusterImage, Partition, Record, Uuid};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use util::locks;

use crate::batch::CommandRequest;

const STEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct HealingState {
    started: Instant,
    shared: Mutex<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    fencing: FencingTimes,
    survey: UsageSurvey,
    status: Arc<Status>,
    is_growth_blocked: bool,
}

impl Default for HealingState {
    fn default() -> Self {
        Self { started: Instant::now(), shared: Mutex::default() }
    }
}

impl HealingState {
    pub(crate) fn status_text(&self) -> String {
        self.lock().status.to_string()
    }

    pub(crate) fn disk_usage_request_for(&self, broker: BrokerId) -> Option<grpc::UsageRequest> {
        let id = self.lock().survey.request_for(broker)?;
        Some(grpc::UsageRequest { broker_id: broker, id: id.as_nanos() as u64 })
    }

    pub(crate) fn record_disk_usage(&self, report: grpc::UsageReport) {
        let grpc::UsageReport { total_bytes, free_bytes, spare_bytes, .. } = report;
        let Some(request) = report.request else { return };
        let sizes = report.sizes.iter().filter_map(|it| {
            Some(((Uuid::from_slice(&it.topic_id).ok()?, it.partition), it.bytes))
        });
        let disk = Disk { total_bytes, free_bytes, spare_bytes, replica_bytes_max: None };
        let overdue = report.sizes.iter().filter(|it| it.is_upload_overdue);
        let overdue =
            overdue.filter_map(|it| Some((Uuid::from_slice(&it.topic_id).ok()?, it.partition)));
        let usage = DiskUsage { disk, sizes: sizes.collect(), overdue_uploads: overdue.collect() };
        let mut shared = self.lock();
        if shared.survey.record(report.broker_id, Duration::from_nanos(request.id), usage) {
            let now = self.started.elapsed();
            for it in report.fenced {
                shared.fencing.adopt(it.broker_id, Duration::from_millis(it.for_ms), now);
            }
        }
    }

    pub(crate) fn list_conditions(&self, image: &ClusterImage, list: &mut ConditionList) {
        let status = self.lock().status.clone();
        match &*status {
            Status::Maintenance => list.add(kinds::HEALING_PAUSED, &status),
            Status::TooManyAbsent(ids) => list.add(
                kinds::HEALING_BLOCKED,
                format_args!(
                    "brokers {ids:?} are absent, more than \
                     janus.healing.max.absent.brokers.percentage allows"
                ),
            ),
            Status::Healing(brokers) => {
                for (id, progress) in brokers {
                    for obstacle in &progress.blocked {
                        list.add(kinds::HEALING_BLOCKED, format_args!("broker {id}: {obstacle}"));
                    }
                }
            }
            Status::Off | Status::Idle | Status::Paused => {}
        }
        for id in metadata::control::brokers_without_rack(image) {
            list.add(kinds::BROKER_WITHOUT_RACK, format_args!("broker {id} has no broker.rack"));
        }
        let is_growth_blocked = self.lock().is_growth_blocked;
        for (topic, factor) in metadata::control::topics_lacking_replicas(image, is_growth_blocked)
        {
            list.add(
                kinds::TOPIC_LACKS_REPLICAS,
                format_args!("topic {topic} has partitions with fewer than {factor} replicas"),
            );
        }
        for id in metadata::control::empty_brokers(image) {
            list.add(kinds::EMPTY_BROKER, format_args!("broker {id} has no replicas"));
        }
        for topic in leftover_throttles(image) {
            list.add(
                kinds::LEFTOVER_THROTTLE,
                format_args!("topic {topic} throttles a partition that is not being reassigned"),
            );
        }
    }

    fn set_status(&self, status: Status) {
        let status = Arc::new(status);
        let before = std::mem::replace(&mut self.lock().status, status.clone());
        if *status != Status::Off && status.summary() != before.summary() {
            tracing::info!("Automatic {status}");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        locks::lock(&self.shared)
    }
}

/// The part of healing that belongs to the event loop of one controller epoch.
pub(crate) struct HealingDriver {
    state: Arc<HealingState>,
    defaults: Options,
    plans_inline: bool,
    /// `None` while a step runs.
    healer: Option<Healer>,
    running: Option<JoinHandle<(Healer, Options, Step)>>,
    /// The partition records that were committed since the last step began.
    committed: Vec<Arc<Partition>>,
    /// What is left of the last step's plan, with the options that it was made for.
    planned: Option<(Options, MovePlan)>,
    expiry: ConfigExpiry,
    /// When to start the next step. `None` if it is due.
    step_at: Option<Instant>,
}

impl HealingDriver {
    /// Resets `state`, because what an earlier epoch left there is stale.
    pub(crate) fn begin(state: Arc<HealingState>, defaults: Options, plans_inline: bool) -> Self {
        *state.lock() = Shared::default();
        Self {
            state,
            defaults,
            plans_inline,
            healer: Some(Healer::default()),
            running: None,
            committed: Vec::new(),
            planned: None,
            expiry: ConfigExpiry::default(),
            step_at: None,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.step_at
    }

    pub(crate) fn on_timer(&mut self, now: Instant) {
        self.step_at.take_if(|at| *at <= now);
    }

    pub(crate) fn on_committed(&mut self, records: &[Record]) {
        self.committed.extend(records.iter().filter_map(|it| match it {
            Record::Partition(partition) => Some(partition.clone()),
            _ => None,
        }));
    }

    pub(crate) fn on_brokers_changed(&self, image: &ClusterImage) {
        self.state.lock().fencing.observe(image, self.state.started.elapsed());
    }

    /// Returns the commands that are due, and starts the next step if it is. The caller must run
    /// the commands against `image`.
    pub(crate) fn advance(
        &mut self,
        image: &ClusterImage,
        live: impl FnOnce() -> BTreeSet<BrokerId>,
    ) -> Vec<CommandRequest> {
        let request = |requester: &'static str| {
            move |command| CommandRequest::internal(command).with_requester(requester.into())
        };
        if let Some((options, mut plan)) = self.planned.take()
            && options == self.defaults.with_dynamic(image)
        {
            self.step_at.get_or_insert_with(Instant::now);
            let (commands, request) = (plan.take_batch(image), request(plan.requester()));
            self.planned = (!plan.is_empty()).then_some((options, plan));
            return commands.into_iter().map(request).collect();
        }
        if self.step_at.is_some() {
            return Vec::new();
        }
        self.step_at = Some(Instant::now() + STEP_INTERVAL);
        self.on_brokers_changed(image);
        self.start_step(image, live);
        let expired = self.expiry.step(image, self.state.started.elapsed());
        expired.into_iter().map(request("expiry")).collect()
    }

    fn start_step(&mut self, image: &ClusterImage, live: impl FnOnce() -> BTreeSet<BrokerId>) {
        let Some(mut healer) = self.healer.take() else { return };
        let committed = std::mem::take(&mut self.committed);
        let options = self.defaults.with_dynamic(image);
        let mut shared = self.state.lock();
        let now = self.state.started.elapsed();
        let (fenced_for, usage) =
            (shared.fencing.durations(now), shared.survey.take_if_complete(image, now));
        drop(shared);
        let (image, live) = (image.clone(), live());
        let seen = Observation { options, image, committed, live, fenced_for, usage, now };
        let work = move || {
            let step = healer.step(&seen);
            (healer, options, step)
        };
        self.running = Some(match self.plans_inline {
            true => tokio::spawn(async move { work() }),
            false => tokio::task::spawn_blocking(work),
        });
    }

    /// Waits until the running step has ended, or forever if none runs. Cancellation safe.
    pub(crate) async fn finish_step(&mut self) {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let ended = running.await;
        self.running = None;
        let (healer, options, Step { plan, status, wants_usage, is_growth_blocked }) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => return,
        };
        self.healer = Some(healer);
        self.planned = (!plan.is_empty()).then_some((options, plan));
        self.state.set_status(status);
        self.state.lock().is_growth_blocked = is_growth_blocked;
        if wants_usage {
            self.state.lock().survey.start(self.state.started.elapsed());
        }
    }
}
