//! The group coordinator of this broker. It runs one `group_state` state machine (a shard) for each
//! `__consumer_offsets` partition that the broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{Settings, setting};
use coordinator_state::Marker;
use futures::FutureExt;
use group_state::{
    Assignor, Config, Coordinator, GroupError, GroupTypeConfig, Name, Reply, Request, Task,
    TaskResult, partition_for,
};
use kafka::ErrorCode;
use metadata::OFFSETS_TOPIC;
use metadata::features::GROUP_VERSION;
use tokio::sync::{Semaphore, mpsc};

use crate::control::ImagePublisher;
use crate::coordinator::{Runtime, bounded_setting};
use crate::internal_topics::coordinator_partition;
use crate::replica::{LeadershipChange, Partition};
use crate::self_fencing::SelfFencing;
use crate::share::StateClient;

/// The groups whose partitions of `__consumer_offsets` this broker leads.
pub struct GroupCoordinator {
    images: ImagePublisher,
    self_fencing: SelfFencing,
    runtime: Runtime<Coordinator>,
    /// Whether `group.coordinator.rebalance.protocols` includes `consumer`.
    offers_consumer_protocol: bool,
    pub config: Config,
    pub background: BackgroundPool,
}

/// Why a broker rejects the consumer protocol.
#[derive(Debug, thiserror::Error)]
pub enum ConsumerProtocolDisabled {
    #[error(
        "the consumer group protocol requires {GROUP_VERSION} 1: run `janus features finalize`, or set group.protocol=classic"
    )]
    FeatureLevel,
    #[error(
        "the consumer group protocol is not in the broker's group.coordinator.rebalance.protocols: set group.protocol=classic"
    )]
    Configuration,
}

/// Runs assignors and regular expressions on at most `group.coordinator.background.threads`
/// threads.
#[derive(Clone)]
pub struct BackgroundPool(Arc<Semaphore>);

impl BackgroundPool {
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.0.acquire_owned().await;
        // Move the semaphore permit into the closure, because the blocking job keeps running even
        // if this future is dropped.
        let finished = crate::blocking::run(move || {
            let _permit = permit;
            work()
        });
        match finished.await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The tokio runtime is shutting down and has cancelled the job, so wait to be dropped.
            Err(_) => std::future::pending().await,
        }
    }
}

impl GroupCoordinator {
    /// Creates the group coordinator. It sends `__consumer_offsets` partitions whose local logs
    /// cannot be read to `unreadable`.
    pub fn new(
        settings: &Settings,
        images: ImagePublisher,
        self_fencing: SelfFencing,
        unreadable: mpsc::Sender<Arc<Partition>>,
        share_state: Arc<StateClient>,
    ) -> Self {
        let threads = settings.get(setting!("group.coordinator.background.threads")) as usize;
        let background = BackgroundPool(Arc::new(Semaphore::new(threads)));
        let for_jobs = background.clone();
        let calls = Arc::new(move |task| match task {
            Task::Compute(job) => for_jobs.clone().run(|| TaskResult::Computed(job.run())).boxed(),
            Task::ShareState(call) => {
                share_state.clone().apply(call).map(TaskResult::ShareState).boxed()
            }
        });
        let config = config_of(settings);
        Self {
            offers_consumer_protocol: settings
                .get(setting!("group.coordinator.rebalance.protocols"))
                .contains(&"consumer"),
            config: config.clone(),
            runtime: Runtime::new(config, images.clone(), unreadable, calls),
            images,
            self_fencing,
            background,
        }
    }

    pub fn check_consumer_protocol(&self) -> Result<(), ConsumerProtocolDisabled> {
        if self.images.load().feature_level(GROUP_VERSION) < 1 {
            Err(ConsumerProtocolDisabled::FeatureLevel)
        } else if !self.offers_consumer_protocol {
            Err(ConsumerProtocolDisabled::Configuration)
        } else {
            Ok(())
        }
    }

    /// Ends a transaction in a partition of the offsets topic, and waits until the marker is
    /// replicated.
    pub async fn write_marker(&self, partition: i32, marker: Marker) -> ErrorCode {
        match self.runtime.call(partition, Request::WriteMarker(marker)).await {
            Reply::WriteMarker(result) => result.map_or_else(ErrorCode::from, |()| ErrorCode::None),
            other => unreachable!("{other:?} is not the reply to a marker"),
        }
    }

    /// Loads or unloads the groups of one offsets partition (a shard) when its leadership changes.
    pub fn on_leadership_change(&self, change: LeadershipChange) {
        self.runtime.on_leadership_change(change);
    }

    /// Sends a request to the coordinator of the `__consumer_offsets` partition that owns the
    /// group.
    pub async fn call(&self, group_id: &str, request: Request) -> Reply {
        match self.offsets_partition_count() {
            Some(_) if self.is_stale_coordinator(group_id) => {
                request.error_reply(GroupError::NotCoordinator)
            }
            Some(partitions) => {
                self.runtime.call(partition_for(group_id, partitions), request).await
            }
            None => request.error_reply(GroupError::CoordinatorNotAvailable),
        }
    }

    /// Whether another broker may have taken over as the group's coordinator. If this broker kept
    /// serving the group, members could keep partitions that the new coordinator assigns to others.
    fn is_stale_coordinator(&self, group_id: &str) -> bool {
        self.self_fencing.may_have_been_replaced()
            && coordinator_partition(&self.images.load(), OFFSETS_TOPIC, group_id)
                .is_some_and(|it| self.self_fencing.is_stale_coordinator(it))
    }

    /// Sends a request to the coordinator of every `__consumer_offsets` partition that this broker
    /// leads.
    pub async fn call_all(&self, request: Request) -> Vec<Reply> {
        self.runtime.call_all(request).await
    }

    pub fn split_by_offsets_partition(&self, group_ids: Vec<Name>) -> BTreeMap<i32, Vec<Name>> {
        let partitions = self.offsets_partition_count().unwrap_or(1);
        let mut by_shard: BTreeMap<i32, Vec<Name>> = BTreeMap::new();
        for id in group_ids {
            by_shard.entry(partition_for(&id, partitions)).or_default().push(id);
        }
        by_shard
    }

    /// The number of partitions of the offsets topic, once it exists.
    pub fn offsets_partition_count(&self) -> Option<i32> {
        self.images.load().topics.get(OFFSETS_TOPIC).map(|it| it.partitions)
    }

    /// Notifies the group coordinator that topics, configurations or feature levels have changed.
    pub fn metadata_changed(&self) {
        self.runtime.metadata_changed();
    }

    /// Notifies the group coordinator that topics were deleted, so that it removes their committed
    /// offsets.
    pub fn topics_deleted(&self) {
        self.runtime.topics_deleted();
    }
}

/// Builds the group coordinator's configuration from the broker's settings.
fn config_of(settings: &Settings) -> Config {
    Config {
        group_min_session_timeout_ms: settings.get(setting!("group.min.session.timeout.ms")),
        group_max_session_timeout_ms: settings.get(setting!("group.max.session.timeout.ms")),
        group_initial_rebalance_delay_ms: settings
            .get(setting!("group.initial.rebalance.delay.ms")),
        group_max_size: settings.get(setting!("group.max.size")).max(1) as usize,
        offset_metadata_max_bytes: settings.get(setting!("offset.metadata.max.bytes")).max(0)
            as usize,
        offsets_retention_ms: i64::from(settings.get(setting!("offsets.retention.minutes")))
            * 60_000,
        offsets_retention_check_interval_ms: settings
            .get(setting!("offsets.retention.check.interval.ms")),
        offsets_commit_timeout_ms: i64::from(settings.get(setting!("offsets.commit.timeout.ms"))),
        consumer: consumer_config_of(settings),
        share: share_config_of(settings),
        ..Config::kafka_defaults()
    }
}

fn consumer_config_of(settings: &Settings) -> GroupTypeConfig {
    let bounded = |keys| bounded_setting(settings, keys);
    let assignors = settings.get(setting!("group.consumer.assignors")).into_iter().filter_map(|name| {
        let assignor = Assignor::from_setting(name);
        if assignor.is_none() {
            tracing::warn!(
                "group.consumer.assignors: ignoring {name}; only uniform and range are available"
            );
        }
        assignor
    });
    let policy = settings.get(setting!("group.consumer.migration.policy")).to_ascii_lowercase();
    GroupTypeConfig {
        session_timeout_ms: bounded([
            setting!("group.consumer.session.timeout.ms"),
            setting!("group.consumer.min.session.timeout.ms"),
            setting!("group.consumer.max.session.timeout.ms"),
        ]),
        heartbeat_interval_ms: bounded([
            setting!("group.consumer.heartbeat.interval.ms"),
            setting!("group.consumer.min.heartbeat.interval.ms"),
            setting!("group.consumer.max.heartbeat.interval.ms"),
        ]),
        assignment_interval_ms: bounded([
            setting!("group.consumer.assignment.interval.ms").allow_static(),
            setting!("group.consumer.min.assignment.interval.ms"),
            setting!("group.consumer.max.assignment.interval.ms"),
        ]),
        max_size: settings.get(setting!("group.consumer.max.size")) as usize,
        assignors: assignors.collect(),
        allows_upgrade: matches!(&*policy, "upgrade" | "bidirectional"),
        allows_downgrade: matches!(&*policy, "downgrade" | "bidirectional"),
        regex_refresh_interval_ms: settings
            .get(setting!("group.consumer.regex.refresh.interval.ms"))
            .into(),
        ..Config::kafka_defaults().consumer
    }
}

fn share_config_of(settings: &Settings) -> GroupTypeConfig {
    let bounded = |keys| bounded_setting(settings, keys);
    GroupTypeConfig {
        session_timeout_ms: bounded([
            setting!("group.share.session.timeout.ms"),
            setting!("group.share.min.session.timeout.ms"),
            setting!("group.share.max.session.timeout.ms"),
        ]),
        heartbeat_interval_ms: bounded([
            setting!("group.share.heartbeat.interval.ms"),
            setting!("group.share.min.heartbeat.interval.ms"),
            setting!("group.share.max.heartbeat.interval.ms"),
        ]),
        assignment_interval_ms: bounded([
            setting!("group.share.assignment.interval.ms").allow_static(),
            setting!("group.share.min.assignment.interval.ms"),
            setting!("group.share.max.assignment.interval.ms"),
        ]),
        max_size: settings.get(setting!("group.share.max.size")) as usize,
        ..Config::kafka_defaults().share
    }
}
