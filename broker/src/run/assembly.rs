//! Constructs the components of a broker from its settings, and wires them together.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::{Listeners, Setting, Settings, setting};
use grpc::auth::{AuthGuard, Credentials, Role};
use metadata::Uuid;
use metadata::features::Build;
use partition_log::{Host, SharedLogResources};
use startup::ServerCredentials;
use tokio::sync::mpsc;

use super::storage::{Storage, open_metadata_checkpoint};
use super::{Environment, RunError, config_error};
use crate::access_rules::BrokerAccess;
use crate::broker::{Broker, Options};
use crate::control::{
    ControllerAddresses, ControllerSession, Membership, MetadataCheckpoint, MetadataUpdate,
    Registration, SessionOptions,
};
use crate::groups::GroupCoordinator;
use crate::limits::{FileDescriptorBudget, ISR_QUEUE};
use crate::logs::{Directories, LogDirectory, LogManager, LogManagerOptions};
use crate::memory::MemoryLimiter;
use crate::metrics::Metrics;
use crate::network::NetworkConfigManager;
use crate::other_clocks::OtherClocks;
use crate::peer::{PeerOptions, PeerSecurity};
use crate::producer_ids::ProducerIds;
use crate::pushed_metrics::PushedMetrics;
use crate::replica::{
    Cleaner, FetchSessions, FetcherOptions, FollowerFetchTimes, IsrManager, IsrOptions,
    LeaderSizeFetcher, LeadershipChange, Maintenance, MaintenanceOptions, Repairer, ReplicaManager,
    ReplicaManagerOptions, Retention, Scrubber, StallMonitor,
};
use crate::self_fencing::SelfFencing;
use crate::share::{self, ShareCoordinator, ShareDelivery, StateClient};
use crate::tier::{self, TieredStorage};
use crate::transactions::{self, Transactions};

/// A broker and its background tasks, which have not been started.
pub(super) struct BrokerComponents {
    pub(super) broker: Arc<Broker>,
    pub(super) session: ControllerSession,
    pub(super) checkpoint: MetadataCheckpoint,
    pub(super) updates: mpsc::Receiver<MetadataUpdate>,
    pub(super) leaderships: mpsc::UnboundedReceiver<LeadershipChange>,
    pub(super) isr_changes: IsrManager,
    pub(super) copy_sizes: LeaderSizeFetcher,
    pub(super) maintenance: Maintenance,
    pub(super) retention: Retention,
    pub(super) cleaner: Cleaner,
    pub(super) repairer: Repairer,
    pub(super) scrubber: Scrubber,
    pub(super) stalls: StallMonitor,
    pub(super) peer: PeerOptions,
}

/// Constructs the broker without starting any task. `advertised` are its advertised listeners.
pub(super) fn assemble(
    settings: Settings,
    build: Build,
    listeners: &Listeners,
    security: &ServerCredentials,
    advertised: Vec<metadata::Listener>,
    storage: &mut Storage,
    Environment { host, open_bucket }: Environment,
) -> Result<BrokerComponents, RunError> {
    let tier_store =
        open_bucket(&settings).map_err(config_error)?.map(|it| tier::open_store(&settings, it));
    let settings = Arc::new(settings);
    let me = settings.node_id();
    let cluster_id: Arc<str> = storage.cluster_id.to_string().into();
    let network = NetworkConfigManager::new(settings.clone(), listeners.clone(), security.clone())
        .map_err(config_error)?;
    let secret = &security.secret;
    let guard = AuthGuard::new(secret.clone(), &cluster_id).restrict_to(Role::Broker);
    let credentials = Credentials::new(secret.as_ref(), &cluster_id, Role::Broker, me)
        .with_tls(security.controllers.connector.clone());
    let peer_security = Arc::new(PeerSecurity {
        credentials: credentials.clone(),
        tls: security.inter_broker_tls.clone(),
        has_sasl: listeners
            .find_by_name(&listeners.inter_broker)
            .is_some_and(|it| it.security_protocol.has_sasl()),
        login: security.inter_broker_login.clone(),
        log: Default::default(),
    });
    let directories = std::mem::take(&mut storage.directories);
    let (checkpoint, received) = open_metadata_checkpoint(&directories);
    let last_store = received.newest().image.lineage.as_ref().map(|it| it.bootstrap_id);
    let access = BrokerAccess::new(&settings, listeners, &received.newest().image);
    let registration = Registration {
        id: me,
        incarnation: Uuid::new_v4(),
        build: build.clone(),
        listeners: advertised,
        rack: settings.get(setting!("broker.rack")).map(str::to_owned),
        log_dirs: directories.iter().map(|it| it.id).collect(),
        previous_epoch: storage.previous_epoch,
    };
    let lease_addresses = settings.zookeeper_address_overrides();
    let lease_security = security.zookeeper.clone();
    let other_clocks = Arc::<OtherClocks>::default();
    let (membership, session, updates) = Membership::new(
        SessionOptions {
            cluster_id: cluster_id.clone(),
            credentials,
            registration,
            registration_timeout_ms: settings
                .get(setting!("initial.broker.registration.timeout.ms").widen_to_i64()),
            declared: grpc::DeclaredSettings {
                min_insync_replicas: settings
                    .get_if_set(setting!("min.insync.replicas").allow_static()),
                access_rules: serde_json::to_string(access.own_rules()).ok(),
            },
            deletion_settings: super::usage::deletion_settings(&settings),
            other_clocks: other_clocks.clone(),
            offers: Default::default(),
            usage_requests: Default::default(),
        },
        ControllerAddresses::new(
            controller_addresses(&settings),
            settings.peer_address_overrides(),
        ),
        lease_addresses,
        lease_security,
        received,
    );
    let metrics = Arc::new(Metrics::default());
    let (isr_checks, isr_queue) = mpsc::channel(ISR_QUEUE);
    let (leadership_changes, leaderships) = mpsc::unbounded_channel();
    let peer = PeerOptions {
        me,
        cluster_id: cluster_id.clone(),
        inter_broker_listener: listeners.inter_broker.clone(),
        security: peer_security,
        addresses: settings.peer_address_overrides(),
    };
    let replicas = Arc::new(ReplicaManager::new(
        ReplicaManagerOptions {
            me,
            settings: settings.clone(),
            metrics: metrics.clone(),
            tier_store,
            other_clocks,
        },
        build_log_manager(&settings, directories, storage.offline.clone(), last_store, host),
        fetcher_options(&settings, peer.clone(), &membership),
        isr_checks.clone(),
        leadership_changes,
    ));
    let contacts = Arc::<FollowerFetchTimes>::default();
    let self_fencing = SelfFencing::new(&settings, membership.clone(), contacts.clone());
    let images = membership.images.clone();
    let share_coordinator =
        ShareCoordinator::new(&settings, images, replicas.clone(), isr_checks.clone());
    let share_state = Arc::new(StateClient::new(
        settings.clone(),
        peer.clone(),
        membership.clone(),
        share_coordinator,
    ));
    let share = ShareDelivery::new(share::Dependencies {
        settings: settings.clone(),
        peer: peer.clone(),
        membership: membership.clone(),
        replicas: replicas.clone(),
        self_fencing: self_fencing.clone(),
        state: share_state.clone(),
    });
    let groups = GroupCoordinator::new(
        &settings,
        membership.images.clone(),
        self_fencing.clone(),
        isr_checks.clone(),
        share_state,
    );
    let (groups, producer_ids) = (Arc::new(groups), Arc::<ProducerIds>::default());
    let transactions = Transactions::new(
        &settings,
        transactions::Dependencies {
            peer: peer.clone(),
            membership: membership.clone(),
            replicas: replicas.clone(),
            groups: groups.clone(),
            producer_ids: producer_ids.clone(),
            self_fencing: self_fencing.clone(),
            damaged: isr_checks,
        },
    );
    let tiers = TieredStorage::new(tier::Dependencies {
        settings: settings.clone(),
        cluster_id: cluster_id.clone(),
        membership: membership.clone(),
        replicas: replicas.clone(),
        contacts: contacts.clone(),
    });
    let fetch_sessions =
        settings.get(setting!("max.incremental.fetch.session.cache.slots")).max(1) as usize;
    let broker = Arc::new(Broker {
        build,
        options: Options::new(&settings, cluster_id, guard),
        access,
        scram_sessions: Default::default(),
        network,
        membership,
        replicas,
        sessions: FetchSessions::new(fetch_sessions, rand::random()),
        deleted_topics: Default::default(),
        quotas: Default::default(),
        contacts,
        self_fencing,
        groups,
        transactions,
        share,
        tiers,
        producer_ids,
        metrics,
        pushed_metrics: PushedMetrics::new(&settings),
        condition_monitor: security.condition_monitor(),
        memory: MemoryLimiter::new(
            usize::try_from(settings.get(setting!("queued.max.request.bytes"))).ok(),
            bytes_setting(&settings, setting!("janus.queued.max.response.bytes")),
        ),
        settings,
    });
    let settings = &broker.settings;
    Ok(BrokerComponents {
        session,
        checkpoint,
        updates,
        leaderships,
        copy_sizes: LeaderSizeFetcher {
            replicas: broker.replicas.clone(),
            peer: peer.clone(),
            images: broker.membership.images.clone(),
        },
        repairer: Repairer {
            replicas: broker.replicas.clone(),
            images: broker.membership.images.clone(),
            peer: peer.clone(),
            metrics: broker.metrics.clone(),
        },
        scrubber: Scrubber {
            settings: settings.clone(),
            images: broker.membership.images.clone(),
            me,
            replicas: broker.replicas.clone(),
            metrics: broker.metrics.clone(),
        },
        peer,
        stalls: StallMonitor {
            replicas: broker.replicas.clone(),
            images: broker.membership.images.clone(),
            followers: broker.contacts.clone(),
            fetch_wait_max_ms: settings.get(setting!("replica.fetch.wait.max.ms")).into(),
        },
        isr_changes: IsrManager {
            options: IsrOptions {
                me,
                lag_max_ms: settings.get(setting!("replica.lag.time.max.ms")),
                fetch_wait_max_ms: settings.get(setting!("replica.fetch.wait.max.ms")).into(),
            },
            replicas: broker.replicas.clone(),
            images: broker.membership.images.clone(),
            controller: broker.membership.controller.clone(),
            contacts: broker.contacts.clone(),
            lease: broker.membership.lease.clone(),
            broker_epoch: broker.membership.broker_epoch.clone(),
            wanted: isr_queue,
        },
        maintenance: Maintenance {
            options: MaintenanceOptions {
                checkpoint_interval: interval_setting(
                    settings,
                    setting!("log.flush.offset.checkpoint.interval.ms").widen_to_i64(),
                )
                .min(interval_setting(
                    settings,
                    setting!("log.flush.start.offset.checkpoint.interval.ms").widen_to_i64(),
                ))
                .min(interval_setting(
                    settings,
                    setting!("replica.high.watermark.checkpoint.interval.ms"),
                )),
                rest_ms: settings.get(setting!("janus.log.rest.ms")),
            },
            replicas: broker.replicas.clone(),
        },
        retention: Retention {
            interval: interval_setting(settings, setting!("log.retention.check.interval.ms")),
            replicas: broker.replicas.clone(),
            membership: broker.membership.clone(),
            contacts: broker.contacts.clone(),
        },
        cleaner: Cleaner::new(
            broker.settings.clone(),
            broker.membership.images.clone(),
            me,
            broker.replicas.clone(),
        ),
        broker,
    })
}

fn build_log_manager(
    settings: &Settings,
    directories: Vec<LogDirectory>,
    offline: Vec<PathBuf>,
    last_store: Option<Uuid>,
    host: Host,
) -> LogManager {
    let tail_bytes = bytes_setting(settings, setting!("janus.log.tail.cache.bytes"));
    let options = LogManagerOptions {
        me: settings.node_id(),
        last_store,
        shared: SharedLogResources::on_host(
            host,
            tail_bytes,
            FileDescriptorBudget::of_process().segment_files,
        ),
        threads_per_directory: settings.get(setting!("num.recovery.threads.per.data.dir")).max(1)
            as usize,
    };
    directories.iter().for_each(|it| options.shared.check_zero_copy_in(&it.path));
    let reserved_bytes = settings.get(setting!("janus.log.dir.reserved.bytes")).unsigned_abs();
    LogManager::new(options, Directories::new(directories, offline, host, reserved_bytes))
}

fn fetcher_options(
    settings: &Settings,
    peer: PeerOptions,
    membership: &Membership,
) -> FetcherOptions {
    FetcherOptions {
        me: peer.me,
        peer,
        images: membership.images.clone(),
        broker_epoch: membership.broker_epoch.clone(),
        wait_max_ms: settings.get(setting!("replica.fetch.wait.max.ms")),
        min_bytes: settings.get(setting!("replica.fetch.min.bytes")),
        partition_bytes_max: settings.get(setting!("replica.fetch.max.bytes")),
        response_bytes_max: settings.get(setting!("replica.fetch.response.max.bytes")),
    }
}

fn bytes_setting(settings: &Settings, key: Setting<i64>) -> usize {
    usize::try_from(settings.get(key)).unwrap_or(usize::MAX)
}

fn interval_setting(settings: &Settings, key: Setting<i64>) -> Duration {
    Duration::from_millis(settings.get(key).max(1) as u64)
}

/// The host:port of every controller, from either of Kafka's two keys. `janus.peer.address.map`
/// overrides the addresses of voters by id. Bootstrap servers have no id and are used as given.
fn controller_addresses(settings: &Settings) -> Vec<String> {
    let bootstrap = settings.get(setting!("controller.quorum.bootstrap.servers"));
    let (voters, addresses) = (settings.voters(), settings.peer_address_overrides());
    let voters =
        voters.iter().map(|it| addresses.get(&it.id).cloned().unwrap_or_else(|| it.endpoint()));
    let bootstrap = bootstrap.into_iter().map(str::to_owned);
    let mut endpoints: Vec<String> = bootstrap.chain(voters).collect();
    endpoints.sort();
    endpoints.dedup();
    endpoints
}
