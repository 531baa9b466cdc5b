//! Polls a cluster and passes the responses to `ClusterModel`, the console's model of the cluster state.
//!
//! To limit the load on the cluster, each poller backs off for a multiple of its last response
//! time. A large cluster is thus polled less often. During a failover, polling speeds up for a few
//! seconds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use admin_client::groups::SHARE;
use admin_client::snapshot::{MetadataSnapshot, metadata_request};
use admin_client::{
    Bootstrap, DiskUsage, Isolation, LATEST, PartitionName, Pool, PoolError, PoolOptions,
    list_offsets_requests, read_event_histories,
};
use anyhow::Result;
use critical_path::find_incidents;
use futures::future::join_all;
use health::{Probe, ServerId};
use kafka::ErrorCode;
use kafka::events::EventsRequest;
use kafka::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use kafka::messages::offset_fetch::OffsetFetchRequestGroup;
use kafka::messages::{ListGroupsRequest, OffsetFetchRequest};
use local_cluster::LocalCluster;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use util::locks;

use crate::links::AnyBrokerConnection;
use crate::markers::MarkerCounts;
use crate::model::{ClusterModel, EndOffsets, GroupCommits, ModeSwitch, Observation};
use crate::view::View;

/// The request timeout. A paused broker never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff between polls, as a multiple of the last response time. Unless the backoff is capped
/// by `POLL_BACKOFF_MAX`, each poller thus uses at most 0.5 % of one broker core.
const BACKOFF_FACTOR: u32 = 200;
const POLL_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The minimum interval between display updates. Without events, there is one every second.
const FRAME: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// The polling interval during a failover.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between connection attempts to a broker that is down.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(2);
/// How long to keep open the idle connection that detects a broker's exit, if the listener is
/// secured. The connection never logs in, so after `janus.handshake.timeout.ms` the broker would
/// report it as a failed login.
const SECURED_PROBE_LIFETIME: Duration = Duration::from_secs(3);
const EVENTS_INTERVAL: Duration = Duration::from_millis(500);
/// The backoff between requests for controller events, if the cluster does not serve them to this
/// user.
const EVENTS_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// How far back the console looks for failovers when it starts, and after that.
const FIRST_HISTORY: Duration = Duration::from_secs(3600);
const RECENT_HISTORY: Duration = Duration::from_secs(300);
/// The pauses before the readings that follow a failure. Some servers notice it seconds later.
const HISTORY_PAUSES: [Duration; 3] = [FRAME, SECOND, Duration::from_secs(3)];
/// The maximum number of groups monitored per coordinator.
const GROUPS_MAX: usize = 500;
/// The backoff between health checks per partition in the cluster, because each check reads all
/// metadata. It amounts to 10 s at 100,000 partitions.
const HEALTH_BACKOFF_PER_PARTITION: Duration = Duration::from_micros(100);

/// Polls one cluster and publishes snapshots of it for the console.
#[derive(Debug)]
pub struct ClusterMonitor {
    pub(crate) bootstrap: Bootstrap,
    /// The handle on the local cluster's files and processes. `None` for a remote cluster.
    pub(crate) local: Option<LocalCluster>,
    model: Mutex<ClusterModel>,
    /// Wakes the task that publishes cluster snapshots, so that it sends one immediately.
    view_outdated: Notify,
    /// Triggers a metadata refresh when a broker goes down or the controller records an event. A hung
    /// broker delays a poll, so without this the next one would come only after a long backoff.
    metadata_outdated: Notify,
    probe: tokio::sync::Mutex<Probe>,
    /// Triggers a health check when brokers or partitions change.
    changed: Notify,
    shop: Mutex<Option<Arc<Value>>>,
    pub(crate) switching: Mutex<Option<ModeSwitch>>,
    views: watch::Sender<Arc<View>>,
}

impl ClusterMonitor {
    /// Creates an observer for the Kafka cluster at `bootstrap`.
    pub fn new(bootstrap: Bootstrap, local: Option<LocalCluster>) -> Arc<Self> {
        let probe = local.clone().map_or_else(|| Probe::remote(&bootstrap, None), Probe::local);
        Self::with_probe(bootstrap, local, probe)
    }

    /// Like [`Self::new`], but uses the given health probe, which can carry the cluster secret
    /// needed to query remote controllers.
    pub fn with_probe(
        bootstrap: Bootstrap,
        local: Option<LocalCluster>,
        probe: Probe,
    ) -> Arc<Self> {
        let known = ClusterModel::default();
        let (views, _) = watch::channel(Arc::new(known.view(now_ms())));
        Arc::new(Self {
            bootstrap,
            local,
            model: Mutex::new(known),
            view_outdated: Notify::new(),
            metadata_outdated: Notify::new(),
            probe: probe.into(),
            changed: Notify::new(),
            shop: Mutex::default(),
            switching: Mutex::default(),
            views,
        })
    }

    /// Subscribes to cluster snapshots, which are published after events and every second.
    pub fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.views.subscribe()
    }

    /// Publishes a JSON snapshot of the `janus demo` shop (a `demo::ShopSnapshot`) to the web page.
    pub fn publish_demo_snapshot(&self, picture: Value) {
        *locks::lock(&self.shop) = Some(Arc::new(picture));
    }

    /// Polls the cluster until the future is dropped.
    pub async fn run(self: &Arc<Self>) {
        tokio::join!(
            self.poll_metadata(),
            self.poll_controller_events(),
            self.poll_failovers(),
            self.watch_all_brokers_liveness(),
            self.poll_end_offsets(),
            self.poll_log_dirs(),
            self.poll_groups(),
            self.poll_health(),
            self.publish_views_forever(),
        );
    }

    /// Locks the current cluster state.
    pub(crate) fn lock_model(&self) -> MutexGuard<'_, ClusterModel> {
        locks::lock(&self.model)
    }

    /// Creates a pool for one poller or query, so that each has its own timeout and connections.
    pub(crate) fn new_pool(&self, timeout: Duration) -> Pool {
        Pool::new(&self.bootstrap, PoolOptions::with_timeout(timeout))
    }

    fn apply(&self, observation: Observation) {
        if matches!(observation, Observation::Gone(_)) {
            self.metadata_outdated.notify_one();
        }
        let is_about_brokers = matches!(
            observation,
            Observation::Layout(_)
                | Observation::Silence(_)
                | Observation::Gone(_)
                | Observation::Reached(_)
        );
        let is_recorded = matches!(observation, Observation::Events(..));
        if self.lock_model().apply(now_ms(), observation) {
            if is_recorded {
                self.metadata_outdated.notify_one();
            }
            if is_about_brokers {
                self.changed.notify_one();
            }
            self.view_outdated.notify_one();
        }
    }

    async fn publish_views_forever(&self) {
        loop {
            let mut view = self.lock_model().view(now_ms());
            view.shop = locks::lock(&self.shop).clone();
            if let Some(network) = self.local.as_ref().and_then(LocalCluster::network) {
                for broker in &mut view.brokers {
                    broker.cut_off = network.is_isolated(&ServerId::broker(broker.id));
                }
            }
            self.views.send_replace(Arc::new(view));
            tokio::time::sleep(FRAME).await;
            let _ = tokio::time::timeout(SECOND - FRAME, self.view_outdated.notified()).await;
        }
    }

    /// Polls Metadata for brokers, topics and leaders.
    async fn poll_metadata(&self) {
        let mut links = AnyBrokerConnection::new(&self.bootstrap, RESPONSE_TIMEOUT);
        let everything = metadata_request::<&str>(None);
        loop {
            let asked = Instant::now();
            match links.call_hedged(&everything).await {
                Ok(response) => {
                    let layout = MetadataSnapshot::of(&response);
                    links.update_brokers(&layout);
                    links.avoid_stale_broker(&response);
                    self.apply(Observation::Layout(layout));
                }
                Err(error) => self.apply(Observation::Silence(error.to_string())),
            }
            let took = asked.elapsed();
            let poll_backoff = match self.lock_model().is_failing_over(now_ms()) {
                true => (took * 2).clamp(FAILOVER_POLL_INTERVAL, SECOND),
                false => poll_backoff(took, Duration::from_millis(200)),
            };
            let _ = tokio::time::timeout(poll_backoff, self.metadata_outdated.notified()).await;
        }
    }

    /// Polls the active controller for the cluster events that it has recorded.
    async fn poll_controller_events(&self) {
        let mut links = AnyBrokerConnection::new(&self.bootstrap, RESPONSE_TIMEOUT);
        let mut pause = EVENTS_INTERVAL;
        loop {
            links.update_brokers(&self.lock_model().layout);
            let cursor = self.lock_model().recorded.cursor();
            let request = EventsRequest {
                process: cursor.process.cast_signed(),
                after: cursor.after.cast_signed(),
            };
            let response = links.call_hedged(&request).await.ok();
            let response =
                response.filter(|it| it.error_code != ErrorCode::ClusterAuthorizationFailed.code());
            let is_unsupported = response.is_none() && self.lock_model().silence.is_none();
            pause =
                if is_unsupported { EVENTS_BACKOFF_MAX.min(pause * 2) } else { EVENTS_INTERVAL };
            match response
                .and_then(|it| Some((it.controller_id, serde_json::from_slice(&it.page).ok()?)))
            {
                Some((controller, page)) => self.apply(Observation::Events(controller, page)),
                // Try another broker, because this one may be partitioned from the controllers.
                None => links.rotate(),
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Reads the recorded events of all servers when the active controller's suggest a failover, and
    /// when those are first read.
    async fn poll_failovers(&self) {
        let (mut since, mut pauses) = (FIRST_HISTORY, [].iter());
        loop {
            if std::mem::take(&mut self.lock_model().are_failovers_stale) {
                pauses = HISTORY_PAUSES.iter();
            }
            let pause = pauses.next();
            tokio::time::sleep(*pause.unwrap_or(&FRAME)).await;
            if pause.is_none() {
                continue;
            }
            // Apache Kafka has no such request, which leaves what polling finds.
            let Ok(history) = read_event_histories(&self.bootstrap, since).await else { continue };
            let found = tokio::task::spawn_blocking(move || find_incidents(&history)).await;
            let mut incidents = found.unwrap_or_default();
            // An incident that began earlier lacks some of its events.
            incidents.retain(|it| now_ms() < it.began_unix_ms + since.as_millis() as u64);
            self.apply(Observation::Incidents(incidents));
            since = RECENT_HISTORY;
        }
    }

    /// Detects broker failures by keeping an idle connection to each broker. The connection closes
    /// as soon as the broker's process exits.
    async fn watch_all_brokers_liveness(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut felt: BTreeMap<i32, (String, AbortHandle)> = BTreeMap::new();
        loop {
            let layout = self.lock_model().layout.clone();
            for (id, broker) in &layout.brokers {
                if felt.get(id).is_none_or(|(address, _)| *address != broker.address) {
                    let task = tasks.spawn(watch_broker_liveness(
                        self.clone(),
                        *id,
                        broker.address.clone(),
                    ));
                    if let Some((_, old)) = felt.insert(*id, (broker.address.clone(), task)) {
                        old.abort();
                    }
                }
            }
            // Keep probing a broker that is down for as long as it has replicas assigned.
            let known = self.lock_model().brokers();
            felt.retain(|id, (_, task)| {
                known.contains(id) || {
                    task.abort();
                    false
                }
            });
            while tasks.try_join_next().is_some() {}
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Polls the end offsets, from which produce rates are computed.
    async fn poll_end_offsets(&self) {
        let pool = self.new_pool(RESPONSE_TIMEOUT);
        loop {
            let asked = Instant::now();
            let layout = self.lock_model().layout.clone();
            pool.learn_brokers(&layout);
            if layout.cluster_id.is_some() || !layout.brokers.is_empty() {
                let all = layout
                    .partitions()
                    .filter_map(|(topic, it)| Some((it.leader?, (topic.clone(), it.index))));
                let ends = query_uncommitted_offsets(&pool, all, LATEST).await;
                self.apply(Observation::Ends(ends));
            }
            let next = asked + poll_backoff(asked.elapsed(), SECOND);
            while let Some(left) = next.checked_duration_since(Instant::now()) {
                let urgent = self.lock_model().stalled_partitions(now_ms());
                if urgent.is_empty() {
                    tokio::time::sleep(left.min(FRAME)).await;
                    continue;
                }
                let layout = self.lock_model().layout.clone();
                pool.learn_brokers(&layout);
                let leader =
                    |place: PartitionName| Some((layout.partition(&place)?.leader?, place));
                let ends =
                    query_uncommitted_offsets(&pool, urgent.into_iter().filter_map(leader), LATEST)
                        .await;
                self.apply(Observation::SomeEnds(ends));
                tokio::time::sleep(FAILOVER_POLL_INTERVAL).await;
            }
        }
    }

    /// Polls replica sizes with DescribeLogDirs.
    async fn poll_log_dirs(&self) {
        let pool = self.new_pool(RESPONSE_TIMEOUT);
        loop {
            let asked = Instant::now();
            pool.learn_brokers(&self.lock_model().layout.clone());
            let pool = &pool;
            let all = pool.brokers().into_iter().map(|(id, address)| async move {
                let mut connection = pool.take(&address).await.ok()?;
                let disks = DiskUsage::fetch(&mut connection).await.ok()?;
                pool.give_back(connection);
                Some((id, disks))
            });
            for (id, disks) in join_all(all).await.into_iter().flatten() {
                self.apply(Observation::Disks(id, disks));
            }
            tokio::time::sleep(poll_backoff(asked.elapsed(), 2 * SECOND)).await;
        }
    }

    /// Polls consumer groups and their committed offsets.
    async fn poll_groups(&self) {
        let mut markers = MarkerCounts::default();
        let pool = self.new_pool(RESPONSE_TIMEOUT);
        loop {
            let asked = Instant::now();
            let layout = self.lock_model().layout.clone();
            pool.learn_brokers(&layout);
            let all = pool.broker_ids().into_iter().map(|id| fetch_groups(&pool, id, &layout));
            let found: Vec<_> = join_all(all).await;
            // Keep the previous result if a coordinator did not respond, because its groups would
            // be missing.
            if !found.is_empty() && found.iter().all(Result::is_ok) {
                let mut groups = found.into_iter().flatten().flatten().collect();
                let unknown =
                    markers.skip_markers_and_list_uncounted(&mut groups, &self.lock_model());
                self.apply(Observation::Groups(groups));
                markers.fetch_marker_counts(&pool, unknown).await;
            }
            tokio::time::sleep(poll_backoff(asked.elapsed(), SECOND)).await;
        }
    }

    /// Runs the health check, which also covers the controllers and ZooKeeper.
    async fn poll_health(&self) {
        let mut probe = self.probe.lock().await;
        loop {
            let status = probe.status().await.map(Arc::new).map_err(|error| format!("{error:#}"));
            let partitions = status.as_ref().ok().and_then(|it| it.partitions).unwrap_or(0);
            self.apply(Observation::Status(status));
            let poll_backoff = HEALTH_BACKOFF_PER_PARTITION
                .saturating_mul(partitions.try_into().unwrap_or(u32::MAX));
            let poll_backoff = poll_backoff.clamp(SECOND, POLL_BACKOFF_MAX);
            tokio::time::sleep(poll_backoff / 5).await;
            let _ = tokio::time::timeout(poll_backoff - poll_backoff / 5, self.changed.notified())
                .await;
        }
    }
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    util::clock::unix_time().as_millis() as u64
}

fn poll_backoff(took: Duration, least: Duration) -> Duration {
    (took * BACKOFF_FACTOR).clamp(least, POLL_BACKOFF_MAX.max(least))
}

async fn watch_broker_liveness(observer: Arc<ClusterMonitor>, id: i32, address: String) {
    let mut backoff = RECONNECT_BACKOFF_MIN;
    loop {
        let opened = Instant::now();
        match tokio::time::timeout(RESPONSE_TIMEOUT, TcpStream::connect(&address)).await {
            Ok(Ok(mut stream)) => {
                observer.apply(Observation::Reached(id));
                // Wait for the connection to close. The broker sends nothing, so the read returns
                // only then.
                tokio::select! {
                    _ = stream.read_u8() => {}
                    () = tokio::time::sleep(SECURED_PROBE_LIFETIME), if observer.bootstrap.credentials.is_secure() => {}
                }
                // If the connection closed quickly, reconnect with a short exponential backoff. A
                // dying broker may accept one more connection, and the console should detect its
                // failure before the leaders change.
                if opened.elapsed() < RECONNECT_INTERVAL {
                    tokio::time::sleep(backoff).await;
                    backoff = RECONNECT_INTERVAL.min(backoff * 2);
                } else {
                    backoff = RECONNECT_BACKOFF_MIN;
                }
            }
            Ok(Err(_)) => {
                observer.apply(Observation::Gone(id));
                tokio::time::sleep(RECONNECT_INTERVAL).await;
            }
            // Do not report the broker as down after a connect timeout: the host may only be
            // unreachable, or its accept queue full.
            Err(_) => {}
        }
    }
}

/// Sends ListOffsets to all leaders concurrently. Omits the partitions of leaders that do not
/// respond.
pub(crate) async fn query_uncommitted_offsets(
    pool: &Pool,
    partitions: impl Iterator<Item = (i32, (impl AsRef<str> + Ord, i32))>,
    timestamp: i64,
) -> EndOffsets {
    query_offsets_with_isolation(pool, partitions, timestamp, Isolation::Uncommitted).await
}

/// Sends ListOffsets with the given timestamp and isolation level to the partitions' leaders.
pub(crate) async fn query_offsets_with_isolation(
    pool: &Pool,
    partitions: impl Iterator<Item = (i32, (impl AsRef<str> + Ord, i32))>,
    timestamp: i64,
    isolation: Isolation,
) -> EndOffsets {
    let responses = pool.call_each(list_offsets_requests(partitions, timestamp, isolation)).await;
    let mut ends = EndOffsets::new();
    for topic in responses.into_iter().filter_map(|(_, it)| it.ok()).flat_map(|it| it.topics) {
        let known = topic.partitions.iter().filter(|it| it.error_code == 0);
        let known = known.map(|it| (it.partition_index, it.offset));
        ends.entry((&*topic.name).into()).or_default().extend(known);
    }
    ends
}

/// The groups that a broker coordinates.
async fn fetch_groups(
    pool: &Pool,
    broker: i32,
    layout: &MetadataSnapshot,
) -> Result<BTreeMap<String, GroupCommits>, PoolError> {
    let listed = pool.call(broker, &ListGroupsRequest::default()).await?;
    let listed = listed.groups.iter().take(GROUPS_MAX);
    let shared = listed.clone().filter(|it| it.group_type.eq_ignore_ascii_case(SHARE));
    let shared = shared.map(|it| DescribeShareGroupOffsetsRequestGroup {
        group_id: it.group_id.clone(),
        topics: None,
    });
    let shared = DescribeShareGroupOffsetsRequest { groups: shared.collect() };
    let mut groups: BTreeMap<String, GroupCommits> = listed
        .map(|it| {
            let state = it.group_state.to_string();
            (it.group_id.to_string(), GroupCommits { state, ..Default::default() })
        })
        .collect();
    if groups.is_empty() {
        return Ok(groups);
    }
    let wanted = groups.keys().map(|name| OffsetFetchRequestGroup {
        group_id: name.as_str().into(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest { groups: wanted.collect(), ..Default::default() };
    for group in pool.call(broker, &request).await?.groups {
        let Some(committed) = groups.get_mut(&*group.group_id) else { continue };
        for topic in group.topics {
            // Look up the topic name, because newer OffsetFetch versions return only the topic ID.
            let by_id = || layout.topics.iter().find(|(_, it)| it.id == topic.topic_id);
            let name = match topic.name.is_empty() {
                true => by_id().map(|(name, _)| name.clone()),
                false => Some((&*topic.name).into()),
            };
            let offsets = topic.partitions.iter().filter(|it| it.committed_offset >= 0);
            let offsets = offsets.map(|it| (it.partition_index, it.committed_offset));
            if let Some(name) = name {
                committed.offsets.insert(name, offsets.collect());
            }
        }
    }
    if !shared.groups.is_empty() {
        for group in pool.call(broker, &shared).await?.groups {
            let Some(known) = groups.get_mut(&*group.group_id) else { continue };
            for topic in group.topics {
                let started = topic.partitions.iter().filter(|it| it.start_offset >= 0);
                let lags = started.clone().filter(|it| it.lag >= 0);
                let lags = lags.map(|it| (it.partition_index, it.lag));
                known.share_lags.insert((&*topic.topic_name).into(), lags.collect());
                let offsets = started.map(|it| (it.partition_index, it.start_offset));
                known.offsets.insert((&*topic.topic_name).into(), offsets.collect());
            }
        }
    }
    Ok(groups)
}
