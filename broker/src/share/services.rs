//! The settings, clients and counters that all share partitions of a broker use.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::{Settings, setting};
use kafka::messages::{ListOffsetsRequest, ProduceRequest, ShareFetchRequest};
use kafka::{ErrorCode, PartitionId};
use metadata::features::SHARE_VERSION;
use metadata::{ClusterImage, ConfigResource};
use share_state::{
    AcknowledgeError, AcknowledgeType, DeliveryConfig, DeliveryLimits, DroppedRecords,
};
use telemetry::{Counter, LogRateLimiter};
use util::locks;

use super::state_client::StateClient;
use crate::clock::monotonic_ms;
use crate::control::Membership;
use crate::coordinator::bounded_setting;
use crate::peer::PeerOptions;
use crate::peer_channel::BatchingPeerClient;
use crate::replica::{Partition, ReplicaError, ReplicaManager};
use crate::self_fencing::SelfFencing;

/// How long a share partition may fail to make progress before that is a condition. A failover of
/// a broker that hangs takes less.
const STALL_CONDITION_MS: i64 = 20_000;
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The other parts of the broker that share partitions use.
pub struct Dependencies {
    pub settings: Arc<Settings>,
    pub peer: PeerOptions,
    pub membership: Membership,
    pub replicas: Arc<ReplicaManager>,
    pub self_fencing: SelfFencing,
    pub state: Arc<StateClient>,
}

pub(super) struct Services {
    pub(super) settings: Arc<Settings>,
    pub(super) limits: DeliveryLimits,
    pub(super) membership: Membership,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) self_fencing: SelfFencing,
    pub(super) state: Arc<StateClient>,
    pub(super) producer: BatchingPeerClient<ProduceRequest>,
    pub(super) offsets: BatchingPeerClient<ListOffsetsRequest>,
    pub(super) reminders: BatchingPeerClient<ShareFetchRequest>,
    pub(super) counters: Counters,
    pub(super) log: LogRateLimiter,
}

/// Counts of records.
#[derive(Default)]
pub struct Counters {
    pub delivered: Counter,
    pub redelivered: Counter,
    /// Indexed by [`AcknowledgeType`].
    pub acknowledged: [Counter; AcknowledgeType::ALL.len()],
    pub expired_locks: Counter,
    pub dead_letters: Counter,
    /// Without an accept or a dead letter.
    pub dropped_rejected: Counter,
    pub dropped_at_delivery_limit: Counter,
    pub dropped_deleted: Counter,
}

impl Counters {
    pub(super) fn add_dropped(&self, dropped: DroppedRecords) {
        if dropped != DroppedRecords::default() {
            self.dropped_rejected.add(dropped.rejected.unsigned_abs());
            self.dropped_at_delivery_limit.add(dropped.at_delivery_limit.unsigned_abs());
            self.dropped_deleted.add(dropped.deleted.unsigned_abs());
        }
    }
}

/// Why a share session cannot use a partition.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Acknowledge(#[from] AcknowledgeError),
    #[error("{}", .0.message())]
    Denied(ErrorCode),
    #[error(
        "the group has no state for this partition; if the partition is assigned to this member, \
         stop the group and run `janus groups reset-offsets`"
    )]
    Uninitialized,
    #[error("a leader with a higher leader epoch has read the group's state")]
    Fenced,
    /// The group's offsets were reset or deleted since the state was loaded, or another leader has
    /// changed them.
    #[error("the group's offsets have been reset")]
    Reset,
    #[error("the share coordinator has not stored the acknowledgement in time; it may still do so")]
    TimedOut,
}

impl ShareError {
    pub fn code(&self) -> ErrorCode {
        match self {
            // A share consumer names no leader epoch, so a change of the epoch is one of the leader.
            Self::Replica(ReplicaError::FencedLeaderEpoch | ReplicaError::UnknownLeaderEpoch)
            | Self::Fenced
            | Self::Reset => ErrorCode::NotLeaderOrFollower,
            Self::Replica(error) => error.code(),
            Self::Acknowledge(error) => error.code(),
            Self::Denied(code) => *code,
            Self::Uninitialized => ErrorCode::UnknownServerError,
            Self::TimedOut => ErrorCode::RequestTimedOut,
        }
    }
}

impl Services {
    pub(super) fn new(dependencies: Dependencies) -> Self {
        let Dependencies { settings, peer, membership, replicas, self_fencing, state } =
            dependencies;
        Self {
            limits: limits_of(&settings),
            producer: BatchingPeerClient::new(peer.clone(), membership.images.clone()),
            reminders: BatchingPeerClient::new(peer.clone(), membership.images.clone()),
            offsets: BatchingPeerClient::new(peer, membership.images.clone()),
            settings,
            membership,
            replicas,
            self_fencing,
            state,
            counters: Counters::default(),
            log: LogRateLimiter::default(),
        }
    }

    pub(super) fn image(&self) -> Arc<ClusterImage> {
        self.membership.images.load()
    }

    /// The replica of a partition that this broker leads, and the first epoch of that leadership.
    pub(super) fn find_led_replica(
        &self,
        (topic_id, index): PartitionId,
    ) -> Result<(Arc<Partition>, i32), ReplicaError> {
        let topic = self.image().topic_by_id(&topic_id).map(|it| it.partitions);
        if !(0..topic.ok_or(ReplicaError::UnknownTopicId)?).contains(&index) {
            return Err(ReplicaError::UnknownTopicOrPartition);
        }
        let replica = self.replicas.find(topic_id, index)?;
        replica.led_epochs().map(|epochs| (replica, *epochs.start()))
    }

    pub(super) fn config_of(&self, group_id: &Arc<str>) -> DeliveryConfig {
        let image = self.image();
        self.limits.resolve(group_settings(&image, group_id), supports_dead_letters(&image))
    }
}

pub(super) fn supports_dead_letters(image: &ClusterImage) -> bool {
    image.feature_level(SHARE_VERSION) >= 2
}

/// Returns a function that looks up a group's own settings.
pub(super) fn group_settings<'a>(
    image: &'a ClusterImage,
    group_id: &Arc<str>,
) -> impl Fn(&str) -> Option<&'a str> + use<'a> {
    let own = image.configs.get(&ConfigResource::Group((**group_id).into()));
    move |key| own?.get(key).map(|it| it.trim())
}

fn limits_of(settings: &Settings) -> DeliveryLimits {
    let bounded = |keys| bounded_setting(settings, keys);
    DeliveryLimits {
        lock_duration_ms: bounded([
            setting!("group.share.record.lock.duration.ms"),
            setting!("group.share.min.record.lock.duration.ms"),
            setting!("group.share.max.record.lock.duration.ms"),
        ]),
        delivery_limit: bounded([
            setting!("group.share.delivery.count.limit"),
            setting!("group.share.min.delivery.count.limit"),
            setting!("group.share.max.delivery.count.limit"),
        ]),
        locks_max: bounded([
            setting!("group.share.partition.max.record.locks"),
            setting!("group.share.min.partition.max.record.locks"),
            setting!("group.share.max.partition.max.record.locks"),
        ]),
    }
}

/// Since when the attempts at something have failed, and why the last one did.
#[derive(Default)]
pub(super) struct Stall(Mutex<Option<Failures>>);

struct Failures {
    first_ms: i64,
    last_ms: i64,
    cause: String,
}

impl Failures {
    /// Whether anything still tries.
    fn is_current(&self) -> bool {
        monotonic_ms() - self.last_ms < 3 * STALL_CONDITION_MS
    }
}

impl Stall {
    /// Records a failure, and returns the time of the first one.
    pub(super) fn record(&self, cause: impl ToString) -> i64 {
        let (mut stall, last_ms) = (locks::lock(&self.0), monotonic_ms());
        let first_ms = stall.take().filter(Failures::is_current).map_or(last_ms, |it| it.first_ms);
        *stall = Some(Failures { first_ms, last_ms, cause: cause.to_string() });
        first_ms
    }

    /// Records a failure, and pauses before the next attempt.
    pub(super) async fn back_off(&self, cause: impl ToString) {
        let since_ms = self.record(cause);
        tokio::time::sleep(backoff_since(since_ms)).await;
    }

    pub(super) fn clear(&self) {
        *locks::lock(&self.0) = None;
    }

    pub(super) fn lasting_cause(&self) -> Option<String> {
        let stall = locks::lock(&self.0);
        let is_lasting = |it: &&Failures| it.last_ms - it.first_ms >= STALL_CONDITION_MS;
        stall.as_ref().filter(|it| it.is_current()).filter(is_lasting).map(|it| it.cause.clone())
    }
}

/// The pause between attempts that began at `since_ms`. It prolongs an outage by at most a tenth.
pub(super) fn backoff_since(since_ms: i64) -> Duration {
    let elapsed = Duration::from_millis((monotonic_ms() - since_ms).unsigned_abs());
    (elapsed / 10).clamp(BACKOFF_MIN, BACKOFF_MAX)
}
