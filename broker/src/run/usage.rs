//! Reports disk usage to a controller that is about to move the replicas of a lost broker.

use std::sync::Arc;
use std::time::Duration;

use grpc::{PartitionSize, UsageReport, UsageRequest};

use crate::blocking;
use crate::broker::Broker;
use crate::control::SessionOptions;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of log sizes in one disk usage report, so that it fits into a gRPC message.
/// The remaining partitions are included in later reports, after the reported ones have been
/// reassigned.
const SIZES_MAX: usize = 50_000;

/// Sends a disk usage report whenever the controller asks. The controller repeats its request in
/// every heartbeat response until it has the report.
pub(super) async fn serve_disk_usage_requests(broker: Arc<Broker>, session: SessionOptions) {
    let mut requests = session.usage_requests.subscribe();
    while requests.changed().await.is_ok() {
        let (request, measured) = (*requests.borrow_and_update(), broker.clone());
        // Send no report if self-healing (automatic reassignment of a lost broker's replicas) is
        // disabled on this broker, because it would not throttle the resulting replication.
        if !broker.replicas.throttles().is_self_healing_enabled() {
            continue;
        }
        let Ok(usage) = blocking::run(move || measure_disk_usage(&measured, request)).await else {
            continue;
        };
        let Some(mut client) = broker.membership.controller.client() else { continue };
        let mut call = tonic::Request::new(UsageReport {
            cluster_id: session.cluster_id.to_string(),
            broker_id: session.registration.id,
            ..usage
        });
        call.set_timeout(TIMEOUT);
        if let Err(status) = client.report_usage(call).await {
            tracing::debug!("cannot report the disk usage: {}", status.message());
        }
    }
}

fn measure_disk_usage(broker: &Broker, request: UsageRequest) -> UsageReport {
    let (image, replicas) = (broker.image(), &broker.replicas);
    let size_of = |(topic_id, index)| {
        replicas.find(topic_id, index).ok()?.read_log(|log, _| log.size_bytes())
    };
    let sizes = image.partitions_on(request.lost_broker_id).filter_map(|it| {
        let (topic_id, partition) = (image.topics.get(&it.id.topic)?.id, it.id.partition);
        let bytes = size_of((topic_id, partition))?;
        Some(PartitionSize { topic_id: topic_id.as_bytes().to_vec().into(), partition, bytes })
    });
    UsageReport {
        request: Some(request),
        sizes: sizes.take(SIZES_MAX).collect(),
        spare_bytes: replicas.logs().min_spare_bytes(&|key| size_of(key).unwrap_or(0)),
        ..UsageReport::default()
    }
}
