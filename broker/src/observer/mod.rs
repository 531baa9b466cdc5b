//! Serves metric scrapes and health probes, from the broker's current state and the counters in
//! `metrics`.

mod can_stop;
mod connections;
mod disks;
mod partitions;
mod share;
mod strays;
mod tiers;
mod transaction_coordinator;

use std::sync::Arc;
use std::time::Duration;

use group_state::request::{FetchOffsets, ListGroups};
use group_state::{ClassicGroupState, Name, Reply, Request};
use recorder::ReplicaSample;
use telemetry::{HealthCheckFuture, Kind, MetricsPage, MonitoredServer, ProcessMetrics};
use tokio::time::timeout;

use crate::broker::Broker;
use crate::clock::monotonic_ms;
use crate::condition_source;
use crate::control::RequestedState;
use crate::groups::GroupCoordinator;
use crate::limits::MEASURED_GROUPS;

/// How long a scrape waits for the group coordinators.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of partitions per topic whose offsets the `/recorder` HTTP endpoint reports.
const SAMPLED_PARTITIONS: i32 = 32;

/// The broker's implementation of the metrics and health endpoints.
pub struct BrokerMonitoring {
    broker: Arc<Broker>,
    process: ProcessMetrics,
}

impl BrokerMonitoring {
    pub fn new(broker: Arc<Broker>) -> Self {
        Self { broker, process: ProcessMetrics::default() }
    }
}

/// The values of Kafka's `BrokerState` metric.
#[derive(Clone, Copy)]
enum BrokerState {
    Starting = 1,
    Recovery = 2,
    Running = 3,
    PendingControlledShutdown = 6,
}

impl MonitoredServer for BrokerMonitoring {
    /// The broker is ready when its logs are recovered, it is registered and not fenced, and its
    /// lease is valid.
    fn check_ready(&self) -> Result<(), String> {
        let broker = &self.broker;
        if let Some(conflict) = broker.membership.rejection.message() {
            return Err(conflict);
        }
        match *self.broker.membership.intent.borrow() {
            RequestedState::StayFenced => return Err("logs are still loading".into()),
            RequestedState::ReadOnly => return Err("a disk is full".into()),
            RequestedState::ShutDown => return Err("stopping".into()),
            RequestedState::Serve => {}
        }
        let epoch = broker.membership.current_broker_epoch();
        if epoch < 0 {
            return Err("not registered with a controller".into());
        }
        if !self.is_active() {
            return Err(format!("fenced: the registration with epoch {epoch} is not active"));
        }
        if !broker.membership.lease.is_valid(monotonic_ms()) {
            return Err("the lease has expired: the broker session was not renewed in time".into());
        }
        Ok(())
    }

    fn is_cluster_secured(&self) -> bool {
        self.broker.access.is_cluster_secured()
    }

    fn can_stop(&self, allow_downtime: bool) -> HealthCheckFuture {
        Box::pin(std::future::ready(can_stop::check(&self.broker, allow_downtime)))
    }

    fn check_in_sync(&self) -> Result<(), String> {
        self.check_ready()?;
        let network = self.broker.network.config();
        if let Some((name, _)) = network.listeners.iter().find(|(_, it)| it.security.lacks_keys()) {
            return Err(format!("listener {name} has not loaded the OAuth provider's keys"));
        }
        let (image, me) = (self.broker.image(), self.broker.options.id);
        let mut behind = image.partitions_on(me).filter(|it| {
            it.leader.is_some() && !it.isr.contains(&me) && !it.adding_replicas.contains(&me)
        });
        behind.next().map_or(Ok(()), |it| Err(format!("not in the ISR of {}", it.id)))
    }

    fn sample_replicas(&self, topic: &str) -> Vec<ReplicaSample> {
        let image = self.broker.image();
        let Some(topic) = image.topics.get(topic) else { return Vec::new() };
        let sample = |index| self.broker.replicas.find(topic.id, index).ok()?.sample();
        (0..SAMPLED_PARTITIONS).filter_map(sample).collect()
    }

    fn write_metrics(&self, page: &mut MetricsPage) {
        let metrics = &self.broker.metrics;
        metrics.topics.write(page);
        metrics.requests.write(page);
        connections::write(metrics, page);
        connections::write_oauth_keys_missing(&self.broker.network.config(), page);
        let build = &self.broker.build;
        let supported = metadata::features::TABLE.supported(build.max_level);
        let image = self.broker.image();
        let finalized =
            image.cluster_id.as_ref().map(|_| image.feature_levels.clone().unwrap_or_default());
        telemetry::write_build_metrics(page, &build.id, &supported, |it| {
            Some(finalized.as_ref()?.level(it))
        });
        let idle = self.process.write_runtime(page);
        // Report the same idle fraction under both of Kafka's metric names, because one thread pool
        // does the work of Kafka's request handler threads and network threads.
        for (name, help) in [
            (
                "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
                "Fraction of time in which threads that handle requests are idle",
            ),
            (
                "kafka_network_socketserver_networkprocessoravgidle_percent",
                "Fraction of time in which threads that read and write sockets are idle",
            ),
        ] {
            page.write_gauge(name, help, idle);
        }
        partitions::write(page, &self.broker, &self.broker.image());
        disks::write(page, &self.broker.replicas);
        disks::write_corruption(page, metrics);
        disks::write_disk_io_bytes(page);
        strays::write(page, &self.broker.replicas, &self.broker.image());
        telemetry::write_condition_metrics(page, &condition_source::check(&self.broker));
        let prefix = "kafka_server_replicamanager";
        page.write_counter(
            &format!("{prefix}_isrshrinks_total"),
            "ISR shrinks of partitions that this broker leads",
            metrics.isr_shrinks.get(),
        );
        page.write_counter(
            &format!("{prefix}_isrexpands_total"),
            "ISR expansions of partitions that this broker leads",
            metrics.isr_expands.get(),
        );
        page.write_counter(
            "janus_authorization_denials_total",
            "Operations that ACLs denied, or would deny in audit-only mode",
            metrics.audit.denial_count(),
        );
        let enforces_acls =
            self.broker.access.configured_authorizer().is_some_and(|it| !it.audit_only);
        page.write_gauge(
            "janus_acls_not_enforced",
            "1 if the cluster has ACLs, but this broker has no authorizer or is in audit-only mode",
            u8::from(!enforces_acls && !image.acls.is_empty()),
        );
        page.write_counter(
            "janus_connection_panics_total",
            "Connections that a panic has closed",
            telemetry::confined_panics(),
        );
        page.write_counter(
            "janus_throttled_requests_total",
            "Responses to clients that exceeded a quota",
            metrics.throttled_requests.get(),
        );
        self.broker.pushed_metrics.write(page);
        self.write_groups(page);
        self.write_membership(page);
        share::write(page, &self.broker.share, &image);
        let store = self.broker.replicas.disks().tier_store();
        tiers::write(page, store.map(|it| &**it), &image, self.broker.options.id);
        transaction_coordinator::write(page, &self.broker, &image);
        page.write_gauge(
            "janus_metadata_store_rejected",
            "Whether this server rejects the metadata store as empty, outdated, forked, foreign or edited",
            u8::from(self.broker.membership.rejection.conflict().is_some_and(|it| !it.needs_migration)),
        );
        self.process.write(page);
    }
}

impl BrokerMonitoring {
    /// Whether the latest image has this broker's current registration, and it is not fenced.
    fn is_active(&self) -> bool {
        let image = self.broker.image();
        let mine = image.brokers.get(&self.broker.options.id);
        mine.is_some_and(|it| {
            it.epoch == self.broker.membership.current_broker_epoch() && !it.fenced
        })
    }

    fn state(&self) -> BrokerState {
        match *self.broker.membership.intent.borrow() {
            RequestedState::StayFenced | RequestedState::ReadOnly => BrokerState::Recovery,
            RequestedState::ShutDown => BrokerState::PendingControlledShutdown,
            RequestedState::Serve if self.is_active() => BrokerState::Running,
            RequestedState::Serve => BrokerState::Starting,
        }
    }

    /// Writes the states and committed offsets of the groups that this broker coordinates.
    fn write_groups(&self, page: &mut MetricsPage) {
        let groups = self.broker.groups.clone();
        // Block the metrics scrape's own thread while the groups are fetched, so that the
        // coordinators' threads never block.
        let fetching = timeout(GROUPS_TIMEOUT, collect_group_metrics(groups));
        let Ok(GroupMetrics { states, members, offsets, left_out }) =
            tokio::runtime::Handle::current().block_on(fetching)
        else {
            return;
        };
        let prefix = "kafka_coordinator_group_groupmetadatamanager";
        let mut gauge = |name: &str, help: &str, value: usize| {
            page.write_gauge(&format!("{prefix}_{name}"), help, value);
        };
        gauge("numgroups", "Groups that this broker coordinates", states.len());
        gauge("numoffsets", "Offsets that these groups have committed", offsets.len());
        for (name, state) in [
            ("numgroupsempty", ClassicGroupState::Empty),
            ("numgroupspreparingrebalance", ClassicGroupState::PreparingRebalance),
            ("numgroupscompletingrebalance", ClassicGroupState::CompletingRebalance),
            ("numgroupsstable", ClassicGroupState::Stable),
            ("numgroupsdead", ClassicGroupState::Dead),
        ] {
            let help = format!("Groups in the state {}", state.as_str());
            gauge(name, &help, states.iter().filter(|it| it.1 == state.as_str()).count());
        }
        let name = "kafka_server_group_coordinator_metrics_group_count";
        let mut family =
            page.start_family(name, Kind::Gauge, "Groups that this broker coordinates, by type");
        for protocol in ["classic", "consumer", "share"] {
            family.write_sample(
                &[("protocol", protocol)],
                states.iter().filter(|it| it.0 == protocol).count(),
            );
        }
        let name = "kafka_server_group_coordinator_metrics_consumer_group_count";
        let mut family =
            page.start_family(name, Kind::Gauge, "Groups that use the consumer protocol, by state");
        for state in ["Empty", "Assigning", "Reconciling", "Stable"] {
            family.write_sample(
                &[("state", state)],
                states.iter().filter(|it| **it == ("consumer", state)).count(),
            );
        }
        page.write_gauge(
            "janus_metrics_groups_left_out",
            "Groups omitted from the per-group metrics because of the series limit",
            left_out,
        );
        let mut family =
            page.start_family("janus_group_members", Kind::Gauge, "Members of a group");
        for (group, count) in members {
            family.write_sample(&[("consumergroup", &*group)], count);
        }
        let name = "kafka_consumergroup_current_offset";
        let help = "Committed offset of a consumer group, reported by its coordinator";
        let mut family = page.start_family(name, Kind::Gauge, help);
        for GroupOffset { group, topic, partition, offset } in offsets {
            let partition = partition.to_string();
            let labels =
                [("consumergroup", &*group), ("topic", &*topic), ("partition", &partition)];
            family.write_sample(&labels, offset);
        }
    }

    /// Writes the broker's state, registration, lease and metadata position.
    fn write_membership(&self, page: &mut MetricsPage) {
        let (broker, now_ms) = (&self.broker, monotonic_ms());
        let published = broker.membership.images.load_with_position();
        page.write_gauge(
            "kafka_server_kafkaserver_brokerstate",
            "1 starting, 2 recovery, 3 running, 6 pending controlled shutdown",
            self.state() as u8,
        );
        // Export these metrics under two names. `brokermetadatametrics` is the spelling that
        // Strimzi's JMX exporter rules produce.
        for group in ["broker_metadata_metrics", "brokermetadatametrics"] {
            page.write_gauge(
                &format!("kafka_server_{group}_last_applied_record_offset"),
                "Offset of the metadata that this broker has applied",
                published.offset,
            );
        }
        let (id, image) = (broker.options.id, broker.image());
        let mut family = page.start_family(
            "janus_broker_info",
            Kind::Gauge,
            "ID and first advertised address of this broker",
        );
        if let Some(listener) = image.brokers.get(&id).and_then(|it| it.listeners.first()) {
            let address = config::address::format_host_port(&listener.host, listener.port);
            family.write_sample(&[("id", &id.to_string()), ("address", &address)], 1);
        }
        page.write_gauge(
            "janus_metadata_offset",
            "Offset of the newest metadata",
            published.offset,
        );
        page.write_gauge(
            "janus_controller_generation",
            "Controller generation, increased by every mode switch and recovery",
            published.epoch.generation,
        );
        page.write_gauge(
            "janus_controller_term",
            "Controller term, increased by every controller election",
            published.epoch.term,
        );
        page.write_gauge(
            "janus_ready",
            "Whether the server is ready",
            u8::from(self.check_ready().is_ok()),
        );
        page.write_gauge(
            "janus_broker_epoch",
            "Epoch of the registration, or -1",
            broker.membership.current_broker_epoch(),
        );
        page.write_gauge(
            "janus_broker_fenced",
            "Whether the broker is fenced",
            u8::from(!self.is_active()),
        );
        let left_ms = broker.membership.lease.valid_until_ms() - now_ms;
        page.write_gauge(
            "janus_broker_lease_valid",
            "Whether the broker holds all required leases",
            u8::from(broker.membership.lease.is_valid(now_ms)),
        );
        page.write_gauge(
            "janus_broker_lease_remaining_seconds",
            "Time until the lease expires",
            left_ms.max(0) as f64 / 1_000.0,
        );
    }
}

struct GroupOffset {
    group: Name,
    topic: Name,
    partition: i32,
    offset: i64,
}

#[derive(Default)]
struct GroupMetrics {
    /// The type and the state of each group.
    states: Vec<(&'static str, &'static str)>,
    members: Vec<(Name, usize)>,
    offsets: Vec<GroupOffset>,
    left_out: usize,
}

async fn collect_group_metrics(groups: Arc<GroupCoordinator>) -> GroupMetrics {
    let list = Request::ListGroups(ListGroups { states: Vec::new(), types: Vec::new() });
    let mut found = GroupMetrics::default();
    let mut ids = Vec::new();
    for reply in groups.call_all(list).await {
        let Reply::ListGroups(Ok(listed)) = reply else { continue };
        found.states.extend(listed.iter().map(|group| (group.group_type, group.state)));
        ids.extend(listed.into_iter().map(|group| (group.group_id, group.members)));
    }
    ids.sort();
    found.left_out = ids.len().saturating_sub(MEASURED_GROUPS);
    ids.truncate(MEASURED_GROUPS);
    for (group, members) in ids {
        found.members.push((group.clone(), members));
        let fetch = FetchOffsets {
            group_id: group.clone(),
            topics: None,
            require_stable: false,
            member: None,
        };
        let reply = groups.call(&group, Request::FetchOffsets(fetch)).await;
        let Reply::FetchOffsets(Ok(topics)) = reply else { continue };
        for topic in topics {
            let name = topic.topic;
            found.offsets.extend(topic.partitions.into_iter().filter(|it| it.offset >= 0).map(
                |it| GroupOffset {
                    group: group.clone(),
                    topic: name.clone(),
                    partition: it.partition,
                    offset: it.offset,
                },
            ));
        }
    }
    found
}
