//! A copy of the metadata, and its transfer between brokers, controllers and tools.

use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use grpc::{MetadataCopy, MetadataPosition};
use metadata::features::{FLOOR, LATEST, Level};
use metadata::identity::{self, ConflictKind, SeenMetadata, StoreState};
use metadata::log_report::LogReport;
use metadata::{Cluster, ClusterImage, ControllerEpoch, Position, Record, codec};
use tonic::Status;

/// The maximum size of a copy of the cluster metadata received over gRPC. The metadata of a million
/// partitions is about a tenth of this limit.
const BYTES_MAX: usize = 1 << 30;
/// The maximum number of partition logs reported in one message: 1.5 MB with the longest topic
/// names.
const LOGS_PER_MESSAGE: usize = 5000;

/// Where a copy of the cluster metadata was found. When a lost metadata store is recovered and
/// several copies are equal, the one whose variant is listed last is preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// No metadata is used, so all topics are restored from the brokers' partition logs. This
    /// placeholder has only the cluster id, and is never sent over gRPC.
    Logs,
    /// An older copy that a broker kept from before the last metadata recovery replaced the
    /// metadata store.
    Superseded,
    Export,
    /// The store to which a mode switch was copying the metadata.
    NextStore,
    Store,
    /// The image that a controller published last.
    Memory,
    Broker,
}

impl Origin {
    const ALL: [Self; 6] =
        [Self::Superseded, Self::Export, Self::NextStore, Self::Store, Self::Memory, Self::Broker];

    fn wire_name(self) -> &'static str {
        match self {
            Self::Superseded => "superseded",
            Self::Logs => "logs",
            Self::Export => "export",
            Self::NextStore => "next store",
            Self::Store => "store",
            Self::Memory => "memory",
            Self::Broker => "broker",
        }
    }

    pub fn is_broker(self) -> bool {
        matches!(self, Self::Broker | Self::Superseded)
    }
}

#[derive(Clone, Debug)]
pub struct ImageCopy {
    pub origin: Origin,
    /// The id of the broker or controller that has this copy; -1 for an exported file.
    pub node: i32,
    pub position: Position,
    /// The hash of the complete metadata image. It is set even if the sender was asked to omit the
    /// image itself.
    pub fingerprint: u64,
    /// The cluster metadata. Empty if the sender was asked to omit it, or is a broker that has
    /// none.
    pub image: Arc<ClusterImage>,
    /// The state of the sender's partition logs. `None` unless the sender is a broker.
    pub logs: Option<Arc<LogReport>>,
    /// The highest `janus.version` that the server with this copy supports.
    pub max_level: Level,
}

impl ImageCopy {
    pub fn new(origin: Origin, node: i32, position: Position, image: Arc<ClusterImage>) -> Self {
        let fingerprint = image.fingerprint.value();
        Self { origin, node, position, fingerprint, image, logs: None, max_level: LATEST }
    }

    pub fn empty_for_log_recovery(cluster_id: &str) -> Self {
        let image =
            ClusterImage::from_records(&[Record::Cluster(Cluster { id: cluster_id.to_owned() })]);
        Self::new(Origin::Logs, -1, Position::default(), Arc::new(image))
    }

    /// The name by which an operator selects this copy, such as `broker-1`.
    pub fn name(&self) -> String {
        let node = self.node;
        match self.origin {
            Origin::Superseded => format!("broker-{node}-superseded"),
            Origin::Export | Origin::Logs => self.origin.wire_name().into(),
            Origin::NextStore => format!("controller-{node}-target"),
            Origin::Store => format!("controller-{node}"),
            Origin::Memory => format!("controller-{node}-memory"),
            Origin::Broker => format!("broker-{node}"),
        }
    }

    pub fn describe_origin(&self) -> String {
        match self.origin {
            Origin::Broker | Origin::Superseded => format!("broker {}", self.node),
            Origin::Logs => "the brokers' logs".into(),
            origin => format!("the {} of controller {}", origin.wire_name(), self.node),
        }
    }

    /// Whether this metadata equals `earlier`, or descends from it through later commits.
    pub fn descends_from(&self, earlier: &Self) -> bool {
        let mark = SeenMetadata::of(earlier.position, &earlier.image);
        match identity::check_store_has_seen_changes(
            &mark,
            StoreState::new(self.position, &self.image),
        ) {
            Ok(()) => {
                identity::is_same_cluster(&earlier.image, &self.image)
                    || earlier.image.brokers.is_empty()
            }
            // A hash mismatch does not prove an edit if either side is an exported file, because
            // exports omit the `ModeRecord`. If the offsets are equal, compare `hash()` instead,
            // which ignores that record.
            Err(conflict) if conflict.kind == ConflictKind::Edited => {
                [self.origin, earlier.origin].contains(&Origin::Export)
                    && (self.position.offset != earlier.position.offset
                        || self.image.hash() == earlier.image.hash())
            }
            Err(_) => false,
        }
    }

    /// Saves memory by sharing the image of an equal copy in `others`. Most brokers have the same
    /// image.
    pub fn share_image_with_equal_copy<'a>(&mut self, mut others: impl Iterator<Item = &'a Self>) {
        if let Some(equal) = others.find(|it| it.fingerprint == self.fingerprint) {
            self.image = equal.image.clone();
        }
    }

    /// Encodes this copy of the metadata as one or more gRPC messages.
    pub fn to_messages(&self, cluster_id: &str) -> Vec<MetadataCopy> {
        let head = MetadataCopy {
            cluster_id: cluster_id.to_owned(),
            origin: self.origin.wire_name().into(),
            broker_id: if self.origin.is_broker() { self.node } else { -1 },
            position: Some(position_to_wire(self.position)),
            fingerprint: self.fingerprint,
            max_level: self.max_level.into(),
            records: codec::encode_records(&[]).into(),
            ..Default::default()
        };
        let mut messages = Vec::new();
        for batch in codec::split_into_batches(&self.image.records()) {
            messages.push(MetadataCopy {
                records: codec::encode_records(batch).into(),
                ..head.clone()
            });
        }
        if let Some(report) = &self.logs {
            let mut logs = report.logs.iter().map(|(key, log)| (*key, log.clone()));
            for _ in 0..report.logs.len().div_ceil(LOGS_PER_MESSAGE).max(1) {
                let logs = logs.by_ref().take(LOGS_PER_MESSAGE).collect();
                let part = LogReport { broker_epoch: report.broker_epoch, logs }.encode();
                messages.push(MetadataCopy { logs: part.into(), ..head.clone() });
            }
        }
        messages.push(MetadataCopy { last: true, ..head });
        messages
    }

    /// Reads the next copy of the metadata from a gRPC stream. Verifies its fingerprint, unless it
    /// is a summary without the image.
    pub async fn receive(
        messages: &mut (impl Stream<Item = Result<MetadataCopy, Status>> + Unpin),
        cluster_id: &str,
        summary: bool,
    ) -> Result<Option<Self>, Status> {
        let invalid = |error: codec::DecodeError| Status::invalid_argument(error.to_string());
        let (mut image, mut logs, mut bytes) = (ClusterImage::default(), None::<LogReport>, 0);
        while let Some(message) = messages.try_next().await? {
            if message.cluster_id != cluster_id {
                return Err(Status::failed_precondition(format!(
                    "the copy belongs to cluster {}, not to {cluster_id}",
                    message.cluster_id
                )));
            }
            bytes += message.records.len() + message.logs.len();
            if bytes > BYTES_MAX {
                return Err(Status::resource_exhausted("the copy is larger than 1 GiB"));
            }
            for record in codec::decode_records(&message.records).map_err(invalid)? {
                image.apply(&record);
            }
            if !message.logs.is_empty() {
                let part = LogReport::decode(&message.logs).map_err(invalid)?;
                let report = logs.get_or_insert_default();
                report.broker_epoch = part.broker_epoch;
                report.logs.extend(part.logs);
            }
            if !message.last {
                continue;
            }
            if !summary && message.fingerprint != image.fingerprint.value() {
                return Err(Status::data_loss("the copy does not match its fingerprint"));
            }
            let origin = Origin::ALL.into_iter().find(|it| it.wire_name() == message.origin);
            let origin =
                origin.ok_or_else(|| Status::invalid_argument("the copy has no known origin"))?;
            let MetadataPosition { epoch, offset } = message.position.unwrap_or_default();
            let grpc::Epoch { generation, term } = epoch.unwrap_or_default();
            return Ok(Some(Self {
                origin,
                node: message.broker_id,
                position: Position { epoch: ControllerEpoch { generation, term }, offset },
                fingerprint: message.fingerprint,
                image: Arc::new(image),
                logs: logs.map(Arc::new),
                max_level: Level::try_from(message.max_level).unwrap_or(FLOOR).max(FLOOR),
            }));
        }
        if bytes == 0 { Ok(None) } else { Err(Status::invalid_argument("the copy is incomplete")) }
    }
}

fn position_to_wire(Position { epoch, offset }: Position) -> MetadataPosition {
    let ControllerEpoch { generation, term } = epoch;
    MetadataPosition { epoch: Some(grpc::Epoch { generation, term }), offset }
}
