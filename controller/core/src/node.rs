//! Starts and stops the tasks of one controller process.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::future::{BoxFuture, FutureExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::info;

use grpc::Leases;
use grpc::auth::{AuthGuard, Credentials, Role, Secret};
use metadata::access_rules;
use security::AclMode;
use telemetry::{ConditionMonitor, ProcessMetrics};

use crate::access::AccessControl;
use crate::broker_ports::BrokerProbeTargets;
use crate::condition_source::ControllerConditions;
use crate::driver::{ActiveControllerDriver, Options};
use crate::features::{FeatureBootstrap, ServerBuilds};
use crate::handover::LeadershipHandover;
use crate::healing::HealingState;
use crate::heartbeat::BrokerHeartbeatManager;
use crate::identity::{
    CheckpointFile, StoreConsistencyGuard, StoreConsistencyMonitor, watch_for_external_edits,
};
use crate::metrics::{Metrics, MetricsSource};
use crate::peers::Peers;
use crate::quorum::CoordinationBackend;
use crate::rejected_brokers::RejectedBrokers;
use crate::server;
use crate::service::{ControllerService, LastControllerLookup, RecoveryCollector};
use crate::standby::StandbyRegistrar;
use crate::switch::StoreMultiplexer;
use crate::watch::{BrokerStreams, MetadataPublisher};

/// The capacity of the request queue. Further requests are rejected.
const QUEUE_REQUESTS: usize = 512;
/// The capacity of the queue for commands that broker heartbeats trigger. A command that does not
/// fit is retried on the broker's next heartbeat.
const QUEUE_HEARTBEATS: usize = 512;

/// The settings of a controller process that apply in both ZooKeeper and raft mode.
pub struct ControllerNode {
    pub options: Options,
    /// The interval of broker heartbeats (`broker.heartbeat.interval.ms`).
    pub heartbeat_interval: Duration,
    /// How long a broker counts as alive without a heartbeat (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
    pub secret: Option<Secret>,
    pub tls: grpc::Tls,
    /// The endpoints for metrics and health checks (`janus.metrics.listener`).
    pub metrics_endpoints: Vec<telemetry::MetricsListener>,
    pub condition_monitor: ConditionMonitor,
    /// The file that persists the identity of the metadata store, so that a replaced store is
    /// detected after a restart. With `None`, the identity is kept in memory only.
    pub checkpoint: Option<CheckpointFile>,
}

impl ControllerNode {
    /// Like [`ControllerNode::run_with_multiplexer`], with a single store for the lifetime of the process.
    pub fn run(
        self,
        listener: TcpListener,
        quorum: Arc<dyn CoordinationBackend>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let multiplexer = StoreMultiplexer::with_single_store(self.options.me.id, quorum);
        self.run_with_multiplexer(listener, multiplexer, stop)
    }

    /// Serves on the listener until `stop` resolves, then hands leadership over and ends. It is
    /// safe to kill the process at any time.
    ///
    /// The future is boxed so that the controller is compiled here, once, and not again in every
    /// program that runs one.
    pub fn run_with_multiplexer(
        self,
        listener: TcpListener,
        multiplexer: StoreMultiplexer,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        self.run_until(listener, multiplexer, stop.boxed())
    }

    fn run_until(
        self,
        listener: TcpListener,
        multiplexer: StoreMultiplexer,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        self.serve(listener, multiplexer, stop).boxed()
    }

    async fn serve(
        self,
        listener: TcpListener,
        multiplexer: StoreMultiplexer,
        stop: BoxFuture<'static, ()>,
    ) -> anyhow::Result<()> {
        let quorum: Arc<dyn CoordinationBackend> = Arc::new(multiplexer.clone());
        let ControllerNode {
            options,
            heartbeat_interval,
            session_timeout,
            secret,
            tls,
            metrics_endpoints,
            condition_monitor,
            checkpoint,
        } = self;
        let me = options.me.clone();
        let cluster_id: Arc<str> = options.cluster_id.as_str().into();
        let heartbeats = BrokerHeartbeatManager::new(
            session_timeout,
            heartbeat_interval,
            multiplexer.subscribe_lease_holders(),
        );
        let (heartbeats, healing) = (Arc::new(heartbeats), Arc::new(HealingState::default()));
        let (connections, publication) =
            (BrokerStreams::default(), Arc::new(MetadataPublisher::default()));
        let store_guard =
            Arc::new(StoreConsistencyGuard::new(publication.clone(), connections.clone()));
        let unused = checkpoint.as_ref().and_then(CheckpointFile::directory_if_unused);
        let (adopted, restored) = match unused {
            Some(it) => (crate::adoption::read(it, &cluster_id)?, crate::restore::read(it)?),
            None => (None, None),
        };
        let monitor =
            StoreConsistencyMonitor::open(store_guard.clone(), multiplexer.clone(), checkpoint);
        let ports = BrokerProbeTargets::new(
            options.inter_broker_listener.clone(),
            options.addresses.clone(),
        );
        let ports = Arc::new(ports);
        let probes = options.fence_on_process_death || options.probe_on_takeover;
        let (sender, requests) = mpsc::channel(QUEUE_REQUESTS);
        let (urgent_sender, urgent) = mpsc::channel(QUEUE_HEARTBEATS);
        let milliseconds = |duration: Duration| duration.as_millis().try_into().unwrap_or(u32::MAX);
        let leadership = quorum.store().leadership();

        let credentials = Credentials::new(secret.as_ref(), &cluster_id, Role::Controller, me.id)
            .with_tls(tls.connector.clone());
        let peers = Peers {
            me: me.id,
            cluster_id: cluster_id.clone(),
            quorum: quorum.clone(),
            credentials,
            addresses: options.addresses.clone(),
        };
        let rejected_brokers = Arc::new(RejectedBrokers::new(session_timeout));
        let conditions = Arc::new(ControllerConditions {
            monitor: condition_monitor,
            multiplexer: multiplexer.clone(),
            defaults: options.defaults.clone(),
            publication: publication.clone(),
            store_guard: store_guard.clone(),
            rejected_brokers: rejected_brokers.clone(),
            healing: healing.clone(),
        });
        let service = ControllerService {
            id: me.id,
            cluster_id: cluster_id.clone(),
            leases: Leases {
                heartbeat_interval_ms: milliseconds(heartbeat_interval),
                session_timeout_ms: milliseconds(session_timeout),
                heartbeats_count: true,
                znodes: Vec::new(),
            },
            requests: sender,
            urgent: urgent_sender,
            healing: healing.clone(),
            leadership: leadership.clone(),
            multiplexer: multiplexer.clone(),
            peers: peers.clone(),
            publication: publication.clone(),
            heartbeats: heartbeats.clone(),
            live: heartbeats.live_brokers(),
            connections: connections.clone(),
            builds: ServerBuilds::new(
                options.build.clone(),
                &options.pinned_features,
                peers.clone(),
            ),
            store_guard: store_guard.clone(),
            rejected_brokers,
            conditions: conditions.clone(),
            broker_lookups: LastControllerLookup::new(session_timeout),
            access: AccessControl::new(options.access.clone(), options.defaults.clone()),
            broker_reports: Default::default(),
            settings: Vec::from_iter(options.defaults.reported.iter().map(|it| grpc::Setting {
                key: it.key.into(),
                value: it.value.clone(),
                is_default: it.is_default,
            })),
            adopted: adopted.as_ref().map(|it| it.end),
            collection: RecoveryCollector::new(options.defaults.unclean_recovery_timeout),
        };
        let guard = AuthGuard::new(secret.clone(), &cluster_id);
        let routes = server::routes(quorum.routes(), service, guard);
        let standby = StandbyRegistrar {
            me: me.clone(),
            build: options.build.clone(),
            declared: grpc::DeclaredSettings {
                min_insync_replicas: options.defaults.min_insync_replicas,
                access_rules: None,
            },
            leadership: leadership.clone(),
            peers: peers.clone(),
            unregistered: monitor.unregistered.clone(),
        };
        let handover = LeadershipHandover {
            cause: Default::default(),
            leadership: leadership.clone(),
            peers: peers.clone(),
        };
        let metrics = Arc::new(Metrics::default());
        let observer = Arc::new(MetricsSource {
            build: options.build.clone(),
            id: me.id,
            leadership,
            quorum: quorum.clone(),
            publication: publication.clone(),
            connections: connections.clone(),
            metrics: metrics.clone(),
            store_guard: store_guard.clone(),
            process: ProcessMetrics::default(),
            switch: multiplexer.progress().clone(),
            peers: peers.clone(),
            conditions: conditions.clone(),
        });
        let mut watching = JoinSet::new();
        watching.spawn(conditions.check_periodically());
        if let Some(cleaner) = multiplexer.credential_cleaner(publication.clone()) {
            watching.spawn(cleaner);
        }
        for listener in metrics_endpoints {
            watching.spawn(telemetry::serve(listener, observer.clone()));
        }
        let driver = ActiveControllerDriver {
            options,
            bootstrap: FeatureBootstrap { peers: Some(peers.clone()), adopted, restored },
            store: quorum.store(),
            requests,
            urgent,
            live: heartbeats.live_brokers(),
            heartbeats: heartbeats.clone(),
            healing,
            connections,
            publication: publication.clone(),
            store_guard: store_guard.clone(),
            ports: ports.clone(),
            metrics,
            switch: multiplexer.progress().clone(),
            transfer: handover.cause.clone(),
        };
        let stopping = async {
            stop.await;
            info!("Stopping");
            handover.transfer_before_shutdown().await;
            monitor.advance_and_save_checkpoint().await;
            publication.end_streams();
        };
        let admits_anyone = !secret.as_ref().is_some_and(Secret::is_required);
        let enforces_acls = |image: &_| access_rules::of_cluster(image).acls != AclMode::Off;
        let ended = tokio::select! {
            ended = driver.run() => match ended {
                Ok(()) => Err(anyhow!("the metadata store has stopped")),
                Err(error) => Err(error),
            },
            served = server::serve(listener, tls, routes, stopping) => served.context("serve gRPC"),
            () = multiplexer.run(&peers, &publication) => {
                Err(anyhow!("the metadata store has stopped"))
            }
            never = monitor.checkpoint_periodically() => never,
            never = monitor.poll_leader_for_consistency(&peers, &ports) => never,
            never = monitor.report_to_voters_while_unchecked(&peers) => never,
            never = ports.discover_reachable_ports(), if probes => never,
            never = watch_for_external_edits(&*quorum, &publication, &store_guard) => never,
            () = publication.wait_for_image(enforces_acls), if admits_anyone => Err(anyhow!(
                "the cluster enforces ACLs, which any client could bypass through this controller; \
                 set janus.cluster.secret.file, and remove janus.cluster.secret.optional"
            )),
            older = standby.run() => Err(older.into()),
            never = heartbeats.watch_lease_holders() => never,
            never = handover.transfer_when_isolated(&heartbeats) => never,
        };
        quorum.close().await;
        ended
    }
}
