//! The broker's part in recovering lost cluster metadata. It sends its copy of the metadata when a
//! controller asks, and its log end offsets while a partition needs them to elect a leader.

use std::sync::Arc;
use std::time::Duration;

use metadata::log_report::{LogReport, LogState};
use metadata::{ClusterImage, Position, deletion_proof};
use metadata_copy::{ImageCopy, Origin};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::blocking;
use crate::broker::Broker;
use crate::control::{MetadataCheckpoint, MetadataCopyRequest, PositionedImage};
use crate::replica::{add_pre_recovery_retention, inventory};

/// The timeout for sending one copy of the metadata. An image of a million partitions takes
/// seconds.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How often log end offsets are reported again without a metadata change. A report may have been
/// lost, or an offline log may have opened.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before scanning for partitions that need a report of log end offsets. It limits the
/// rate of reports, and keeps the scan from slowing down a leader failover.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// Sends this broker's copy of the cluster metadata to a controller that is recovering a lost
/// metadata store, once per recovery attempt.
pub(super) async fn serve_metadata_copy_requests(
    broker: Arc<Broker>,
    checkpoint: MetadataCheckpoint,
    mut requests: watch::Receiver<Option<MetadataCopyRequest>>,
) {
    let mut completed = None;
    while requests.changed().await.is_ok() {
        let request = requests.borrow_and_update().clone();
        let Some(request) = request.filter(|it| Some(it.collection) != completed) else { continue };
        let collection = request.collection;
        match send_metadata_copy(&broker, &checkpoint, request).await {
            Ok(()) => {
                tracing::info!("sent this broker's metadata to a controller for a recovery");
                completed = Some(collection);
            }
            Err(status) => {
                tracing::warn!("cannot send metadata for a recovery: {}", status.message())
            }
        }
    }
}

async fn send_metadata_copy(
    broker: &Arc<Broker>,
    checkpoint: &MetadataCheckpoint,
    mut request: MetadataCopyRequest,
) -> Result<(), Status> {
    let (report, superseded) = flush_checkpoint_and_build_log_report(broker, checkpoint).await?;
    if let Some(superseded) = superseded {
        let copy = image_copy(broker, Origin::Superseded, &superseded);
        request.client.offer_metadata(to_request(broker, copy).await?).await?;
    }
    let logs = Some(Arc::new(report));
    let current = ImageCopy { logs, ..image_copy(broker, Origin::Broker, &request.known) };
    request.client.offer_metadata(to_request(broker, current).await?).await.map(drop)
}

pub(super) async fn report_log_ends(broker: Arc<Broker>, checkpoint: MetadataCheckpoint) {
    let mut changes = broker.membership.images.changes();
    loop {
        changes.mark_unchanged();
        if !broker.image().leaderless.is_empty() {
            sleep(REPORT_DELAY).await;
        }
        if broker.image().needing_log_reports().next().is_none() {
            changes.changed().await.ok();
            continue;
        }
        if let Err(status) = send_log_end_report(&broker, &checkpoint).await {
            tracing::debug!("cannot report log ends: {}", status.message());
        }
        timeout(REPORT_INTERVAL, changes.changed()).await.ok();
    }
}

async fn send_log_end_report(
    broker: &Arc<Broker>,
    checkpoint: &MetadataCheckpoint,
) -> Result<(), Status> {
    let client = broker.membership.controller.client();
    let mut client = client.ok_or_else(|| Status::unavailable("no controller is active"))?;
    let (image, mut report) =
        (broker.image(), flush_checkpoint_and_build_log_report(broker, checkpoint).await?.0);
    report.logs.retain(|(_, index), log| {
        matches!(log.state, LogState::Stray(_))
            || image.partition(&log.topic, *index).is_none_or(|it| it.needs_log_reports())
    });
    let logs = Some(Arc::new(report));
    let copy =
        ImageCopy { logs, ..image_copy(broker, Origin::Broker, &PositionedImage::default()) };
    client.report_logs(to_request(broker, copy).await?).await.map(drop)
}

/// Builds the report of this broker's log end offsets. Also reads from disk the cluster metadata
/// from before the latest metadata recovery.
async fn flush_checkpoint_and_build_log_report(
    broker: &Arc<Broker>,
    checkpoint: &MetadataCheckpoint,
) -> Result<(LogReport, Option<PositionedImage>), Status> {
    let (broker_epoch, image) = (broker.membership.current_broker_epoch(), broker.image());
    // Flush the metadata checkpoint first. The first flush after a recovery of lost metadata
    // renames the old checkpoint to the file that `MetadataCheckpoint::read_pre_recovery_image` reads.
    checkpoint.flush(&broker.membership.images).await;
    let replicas = broker.replicas.clone();
    let read = blocking::run(move || {
        let logs = inventory(&replicas, &image).map_err(internal_status)?;
        let mut report = LogReport { broker_epoch, logs };
        let directories = replicas.logs().directories().iter();
        let superseded =
            MetadataCheckpoint::read_pre_recovery_image(directories.map(|it| &*it.path));
        if let Some(superseded) = &superseded {
            add_pre_recovery_retention(&replicas, &image, &superseded.image, &mut report.logs);
            mark_deleted_topic_logs_offline(&image, &superseded.image, &mut report);
        }
        Ok((report, superseded))
    });
    read.await.map_err(internal_status)?
}

/// Marks the empty logs of deleted topics as offline in `report`. Recovering from an outdated copy
/// of the metadata can bring a deleted topic back, and electing an empty log as its leader would
/// reuse offsets.
fn mark_deleted_topic_logs_offline(
    image: &ClusterImage,
    superseded: &ClusterImage,
    report: &mut LogReport,
) {
    let deleted = deletion_proof::deleted_topics(superseded);
    for (id, partition) in image.awaiting_log_ends().filter(|(id, _)| deleted.contains(id)) {
        if let Some(log) = report.logs.get_mut(&(id, partition.id.partition))
            && matches!(log.state, LogState::Open(open) if open.end.offset == 0)
        {
            log.state = LogState::Offline;
        }
    }
}

fn image_copy(broker: &Broker, origin: Origin, published: &PositionedImage) -> ImageCopy {
    let position = Position { epoch: published.epoch, offset: published.offset };
    let copy = ImageCopy::new(origin, broker.options.id, position, published.image.clone());
    ImageCopy { max_level: broker.build.max_level, ..copy }
}

type MetadataCopyStream = tokio_stream::Iter<std::vec::IntoIter<grpc::MetadataCopy>>;

async fn to_request(
    broker: &Broker,
    copy: ImageCopy,
) -> Result<tonic::Request<MetadataCopyStream>, Status> {
    let cluster_id = broker.options.cluster_id.clone();
    let messages =
        blocking::run(move || copy.to_messages(&cluster_id)).await.map_err(internal_status)?;
    let mut request = tonic::Request::new(tokio_stream::iter(messages));
    request.set_timeout(SEND_TIMEOUT);
    Ok(request)
}

fn internal_status(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}
