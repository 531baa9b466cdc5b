//! The broker state that all request handlers share.

use std::sync::Arc;
use std::time::Duration;

use config::{Settings, setting};
use grpc::auth::AuthGuard;
use metadata::features::Build;
use metadata::{BrokerId, ClusterImage, Partition};
use security::{QuotaEntity, QuotaKey, TokenBuckets};
use telemetry::ConditionMonitor;

use crate::access_rules::BrokerAccess;
use crate::control::Membership;
use crate::deleted_topics::RecentlyDeletedTopics;
use crate::groups::GroupCoordinator;
use crate::memory::MemoryLimiter;
use crate::metrics::Metrics;
use crate::network::NetworkConfigManager;
use crate::producer_ids::ProducerIds;
use crate::pushed_metrics::PushedMetrics;
use crate::replica::{FetchSessions, FollowerFetchTimes, ReplicaManager};
use crate::scram_sessions::ScramSessions;
use crate::self_fencing::SelfFencing;
use crate::share::ShareDelivery;
use crate::tier::TieredStorage;
use crate::transactions::Transactions;

/// Longer than any broker's uptime, but short enough to add to an `Instant` without overflow.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The broker settings that every request reads, parsed once into typed values.
pub struct Options {
    pub id: BrokerId,
    pub cluster_id: Arc<str>,
    /// Checks that a connection on the inter-broker listener comes from a broker.
    pub guard: AuthGuard,
    /// How long a connection may be idle (`connections.max.idle.ms`). A negative setting means
    /// forever.
    pub connections_max_idle: Duration,
    /// The maximum size of a request (`socket.request.max.bytes`).
    pub request_bytes_max: usize,
    /// The limit on array elements in a request (`janus.request.max.elements`).
    pub request_elements_max: usize,
    /// The maximum size of a Fetch response (`fetch.max.bytes`).
    pub fetch_bytes_max: usize,
    /// Whether Metadata requests may create topics (`auto.create.topics.enable`).
    pub auto_create_topics: bool,
    /// Whether `replica.selector.class` lets consumers fetch from followers.
    pub follower_fetching: bool,
}

impl Options {
    pub fn new(settings: &Settings, cluster_id: Arc<str>, guard: AuthGuard) -> Self {
        let idle_ms = u64::try_from(settings.get(setting!("connections.max.idle.ms")));
        Self {
            id: settings.node_id(),
            cluster_id,
            guard,
            connections_max_idle: idle_ms.map_or(NEVER, Duration::from_millis).min(NEVER),
            request_bytes_max: settings.get(setting!("socket.request.max.bytes")).max(1) as usize,
            request_elements_max: settings.get(setting!("janus.request.max.elements")) as usize,
            fetch_bytes_max: settings.get(setting!("fetch.max.bytes")).max(0) as usize,
            auto_create_topics: settings.get(setting!("auto.create.topics.enable")),
            follower_fetching: selects_by_rack(settings),
        }
    }
}

fn selects_by_rack(settings: &Settings) -> bool {
    const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let class = settings.get(setting!("replica.selector.class")).unwrap_or_default();
    if !class.is_empty() && class != RACK_AWARE {
        tracing::warn!("ignoring replica.selector.class={class}: only {RACK_AWARE} is supported");
    }
    class == RACK_AWARE
}

pub struct Broker {
    pub build: Build,
    pub options: Options,
    pub settings: Arc<Settings>,
    pub access: BrokerAccess,
    pub scram_sessions: ScramSessions,
    pub network: NetworkConfigManager,
    pub membership: Membership,
    pub replicas: Arc<ReplicaManager>,
    pub sessions: FetchSessions,
    pub deleted_topics: RecentlyDeletedTopics,
    /// Each client's usage of its quotas.
    pub quotas: TokenBuckets<(QuotaKey, QuotaEntity)>,
    pub contacts: Arc<FollowerFetchTimes>,
    pub self_fencing: SelfFencing,
    pub groups: Arc<GroupCoordinator>,
    pub transactions: Transactions,
    pub share: ShareDelivery,
    pub tiers: TieredStorage,
    pub producer_ids: Arc<ProducerIds>,
    pub metrics: Arc<Metrics>,
    pub pushed_metrics: PushedMetrics,
    pub condition_monitor: ConditionMonitor,
    /// The memory limits for client requests and responses.
    pub memory: MemoryLimiter,
}

impl Broker {
    /// The current metadata image. A request loads it once, so that it sees a consistent state.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.membership.images.load()
    }

    /// Whether this broker's lease with the controller has expired, so that other leaders may have
    /// been elected for its partitions. In that state, only continued follower fetches prove that
    /// this broker is still the leader.
    pub fn may_have_been_replaced(&self) -> bool {
        self.self_fencing.may_have_been_replaced()
    }

    /// Whether this broker leads `partition` according to its metadata, but no other ISR member
    /// fetches from it any more. If [`Broker::may_have_been_replaced`] is also true, clients are
    /// sent to other brokers.
    pub fn has_lost_followers(&self, partition: &Partition) -> bool {
        self.self_fencing.has_lost_followers(partition)
    }
}
