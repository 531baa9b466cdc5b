//! What a controller needs to plan moves, for healing or balancing: disk usage and settings.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use grpc::{FencedBroker, PartitionSize, UsageReport, UsageRequest};
use metadata::control::can_grow;
use metadata::healing::FencingTimes;
use metadata::{ClusterImage, Partition};
use tokio::time::Instant;
use util::locks;

use crate::blocking;
use crate::broker::Broker;
use crate::control::SessionOptions;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of log sizes in one disk usage report, so that it fits into a gRPC message.
/// Under-replicated partitions come first.
const SIZES_MAX: usize = 50_000;

/// For how long this broker has seen the others fenced.
pub(super) struct FencingObserver {
    started: Instant,
    times: Mutex<FencingTimes>,
}

impl FencingObserver {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), times: Mutex::default() }
    }

    /// `is_complete` says whether this broker has seen every change since `before`.
    pub(super) fn observe(&self, before: &ClusterImage, after: &ClusterImage, is_complete: bool) {
        if before.brokers == after.brokers {
            return;
        }
        let mut times = locks::lock(&self.times);
        if !is_complete {
            *times = FencingTimes::default();
        }
        times.observe(after, self.started.elapsed());
    }

    fn report(&self) -> Vec<FencedBroker> {
        let durations = locks::lock(&self.times).durations(self.started.elapsed()).into_iter();
        durations
            .map(|(id, it)| FencedBroker { broker_id: id, for_ms: it.as_millis() as u64 })
            .collect()
    }
}

pub(super) fn deletion_settings(settings: &config::Settings) -> grpc::DeletionSettings {
    let setting = |(key, value): (&str, &str)| grpc::Setting {
        key: key.into(),
        value: value.into(),
        is_default: false,
    };
    grpc::DeletionSettings { values: config::deletion::set_values(settings).map(setting).collect() }
}

/// Sends a disk usage report whenever the controller asks. The controller repeats its request in
/// every heartbeat response until it has the report.
pub(super) async fn serve_disk_usage_requests(
    broker: Arc<Broker>,
    session: SessionOptions,
    fencing: Arc<FencingObserver>,
) {
    let mut requests = session.usage_requests.subscribe();
    while requests.changed().await.is_ok() {
        let (request, measured) = (*requests.borrow_and_update(), broker.clone());
        // A broker on which healing and balancing are disabled would not throttle their reassignments.
        // Without its report, the controller plans none to it. But a missing copy cannot wait.
        let image = broker.image();
        if !broker.replicas.throttles().limits_automatic_moves()
            && !image.partitions.values().any(|it| can_grow(&image, it))
        {
            continue;
        }
        let Ok(usage) = blocking::run(move || measure_disk_usage(&measured, request)).await else {
            continue;
        };
        let Some(mut client) = broker.membership.controller.client() else { continue };
        let mut call = tonic::Request::new(UsageReport {
            cluster_id: session.cluster_id.to_string(),
            broker_id: session.registration.id,
            fenced: fencing.report(),
            ..usage
        });
        call.set_timeout(TIMEOUT);
        if let Err(status) = client.report_usage(call).await {
            tracing::debug!("cannot report the disk usage: {}", status.message());
        }
    }
}

fn measure_disk_usage(broker: &Broker, request: UsageRequest) -> UsageReport {
    let (image, replicas, me) = (broker.image(), &broker.replicas, broker.options.id);
    let size_of = |(topic_id, index)| {
        replicas.find(topic_id, index).ok()?.read_log(|log, _| log.size_bytes())
    };
    let is_wanted = |it: &&Arc<Partition>| it.leader == Some(me) || !it.isr.contains(&me);
    let mut wanted = Vec::from_iter(image.partitions_on(request.broker_id).filter(is_wanted));
    wanted.sort_by_key(|it| it.isr.len() == it.replicas.len());
    let sizes = wanted.into_iter().filter_map(|it| {
        let (topic_id, partition) = (image.topics.get(&it.id.topic)?.id, it.id.partition);
        let bytes = size_of((topic_id, partition))?;
        let is_upload_overdue = broker.tiers.is_upload_overdue((topic_id, partition));
        let topic_id = topic_id.as_bytes().to_vec().into();
        Some(PartitionSize { topic_id, partition, bytes, is_upload_overdue })
    });
    // The planner reserves what the adding replicas have yet to copy, so count them as complete.
    let size_for_budget = |key @ (topic_id, index)| {
        let partition =
            image.topic_by_id(&topic_id).and_then(|it| image.partition(&it.name, index));
        match partition.is_some_and(|it| it.adding_replicas.contains(&me)) {
            true => u64::MAX,
            false => size_of(key).unwrap_or(0),
        }
    };
    let (_, retired) = replicas.logs().strays().strays_and_retired(&image);
    let space = replicas.logs().total_space();
    UsageReport {
        request: Some(request),
        sizes: sizes.take(SIZES_MAX).collect(),
        spare_bytes: replicas.logs().max_spare_bytes(&size_for_budget),
        total_bytes: space.total_bytes,
        free_bytes: retired
            .iter()
            .map(|it| it.size_bytes)
            .fold(space.free_bytes, u64::saturating_add),
        ..UsageReport::default()
    }
}
