//! The group coordinator of this broker. It runs one `group_state` state machine (a shard) for each
//! `__consumer_offsets` partition that the broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{Settings, setting};
use coordinator_state::Marker;
use futures::FutureExt;
use group_state::{
    Assignor, BoundedSetting, Config, Coordinator, GroupError, GroupType, GroupTypeConfig, Name,
    Reply, Request, Task, TaskResult, partition_for,
};
use kafka::ErrorCode;
use metadata::OFFSETS_TOPIC;
use metadata::features::{GROUP_VERSION, STREAMS_VERSION};
use tokio::sync::mpsc;

use crate::blocking::BackgroundPool;
use crate::control::ImagePublisher;
use crate::coordinator::{Runtime, bounded_setting};
use crate::internal_topics::coordinator_partition;
use crate::replica::{LeadershipChange, Partition};
use crate::self_fencing::SelfFencing;
use crate::share::StateClient;
use crate::topic_creations::TopicCreations;

/// The groups whose partitions of `__consumer_offsets` this broker leads.
pub struct GroupCoordinator {
    images: ImagePublisher,
    self_fencing: SelfFencing,
    runtime: Runtime<Coordinator>,
    /// `group.coordinator.rebalance.protocols`.
    protocols: Vec<String>,
    pub topic_creations: TopicCreations,
    pub config: Config,
    /// Runs assignors and regular expressions.
    pub background: BackgroundPool,
}

/// Why a broker rejects a group protocol.
#[derive(Debug, thiserror::Error)]
pub enum ProtocolDisabled {
    #[error(
        "the {} group protocol requires {feature} 1: run `janus features finalize`, or set group.protocol=classic",
        .protocol.name()
    )]
    FeatureLevel { protocol: GroupType, feature: &'static str },
    #[error(
        "the {} group protocol is not in the broker's group.coordinator.rebalance.protocols: set group.protocol=classic",
        .0.name()
    )]
    Configuration(GroupType),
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
        let background = BackgroundPool::new(threads);
        let for_jobs = background.clone();
        let calls = Arc::new(move |task| match task {
            Task::Compute(job) => for_jobs.clone().run(|| TaskResult::Computed(job.run())).boxed(),
            Task::ShareState(call) => {
                share_state.clone().apply(call).map(TaskResult::ShareState).boxed()
            }
        });
        let config = config_of(settings);
        Self {
            protocols: (settings
                .get(setting!("group.coordinator.rebalance.protocols"))
                .into_iter())
            .map(String::from)
            .collect(),
            topic_creations: TopicCreations::default(),
            config: config.clone(),
            runtime: Runtime::new(config, images.clone(), unreadable, calls),
            images,
            self_fencing,
            background,
        }
    }

    pub fn check_consumer_protocol(&self) -> Result<(), ProtocolDisabled> {
        self.check_protocol(GroupType::Consumer, GROUP_VERSION)
    }

    pub fn check_streams_protocol(&self) -> Result<(), ProtocolDisabled> {
        self.check_protocol(GroupType::Streams, STREAMS_VERSION)
    }

    fn check_protocol(
        &self,
        protocol: GroupType,
        feature: &'static str,
    ) -> Result<(), ProtocolDisabled> {
        if self.images.load().feature_level(feature) < 1 {
            Err(ProtocolDisabled::FeatureLevel { protocol, feature })
        } else if !self.protocols.iter().any(|it| it == protocol.name()) {
            Err(ProtocolDisabled::Configuration(protocol))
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
        streams: streams_config_of(settings),
        streams_standby_replicas: BoundedSetting {
            default: settings.get(setting!("group.streams.num.standby.replicas")),
            min: 0,
            max: settings.get(setting!("group.streams.max.standby.replicas")),
        },
        streams_initial_delay_ms: BoundedSetting {
            default: settings.get(setting!("group.streams.initial.rebalance.delay.ms")),
            min: 0,
            max: i32::MAX,
        },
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

fn streams_config_of(settings: &Settings) -> GroupTypeConfig {
    let bounded = |keys| bounded_setting(settings, keys);
    GroupTypeConfig {
        session_timeout_ms: bounded([
            setting!("group.streams.session.timeout.ms"),
            setting!("group.streams.min.session.timeout.ms"),
            setting!("group.streams.max.session.timeout.ms"),
        ]),
        heartbeat_interval_ms: bounded([
            setting!("group.streams.heartbeat.interval.ms"),
            setting!("group.streams.min.heartbeat.interval.ms"),
            setting!("group.streams.max.heartbeat.interval.ms"),
        ]),
        assignment_interval_ms: bounded([
            setting!("group.streams.assignment.interval.ms").allow_static(),
            setting!("group.streams.min.assignment.interval.ms"),
            setting!("group.streams.max.assignment.interval.ms"),
        ]),
        max_size: settings.get(setting!("group.streams.max.size")) as usize,
        ..Config::kafka_defaults().streams
    }
}
