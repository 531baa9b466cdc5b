//! The metadata in every place where this controller finds some, and a new quorum that begins with it.
//!
//! A store can be lost for good: with the ensemble's disks, or with those of most controllers. What it held is
//! still in the logs and the memory of controllers, and in the memory of every broker. `janus mode recover`
//! collects that, and has one controller go on with the newest.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use metadata::switch::Hint;
use metadata::{BrokerId, ClusterImage, Mode, Position, Record, codec, recovery};
use tokio::time::{sleep, timeout};
use tonic::{Request, Status, Streaming};
use tracing::{info, warn};

use grpc::auth::{Peer, Role};
use grpc::{
    FoundQuorumRequest, GiveUpStoresRequest, MetadataCopy, MetadataPosition, ReadMetadataRequest,
};

use super::ControllerService;
use super::mode::ONE_STORE;
use crate::epoch;
use crate::quorum::Quorum;
use crate::switch::coordination::{Coordination, Opened};

/// How long a store may take to be read. An ensemble that is lost never answers.
const READ_WITHIN: Duration = Duration::from_secs(10);
/// The longest time for which brokers are asked.
const COLLECT_MAX: Duration = Duration::from_secs(30);
/// How long this controller's disk may take to keep a few bytes.
const NOTED_WITHIN: Duration = Duration::from_secs(5);
/// How long a new quorum may take to elect its only controller and to store what it begins with.
const FOUNDED_WITHIN: Duration = Duration::from_secs(30);
/// A million partitions have a tenth of it.
const COPY_BYTES_MAX: usize = 1 << 30;

/// Metadata as it was found in one place.
#[derive(Clone, Debug)]
struct Found {
    origin: &'static str,
    /// The broker that had it; -1: a controller did.
    broker_id: BrokerId,
    position: Position,
    image: Arc<ClusterImage>,
}

impl Found {
    /// As it is sent: one message without records, or as many as they fill.
    fn messages(self, cluster_id: &str, summary: bool) -> Vec<MetadataCopy> {
        let records = if summary { Vec::new() } else { self.image.records() };
        let mut chunks: Vec<_> = codec::batches(&records).map(codec::encode_records).collect();
        if chunks.is_empty() {
            chunks.push(codec::encode_records(&[]));
        }
        let last = chunks.len() - 1;
        let message = |(number, records): (usize, Vec<u8>)| MetadataCopy {
            cluster_id: cluster_id.to_owned(),
            origin: self.origin.into(),
            broker_id: self.broker_id,
            position: Some(to_wire(self.position)),
            fingerprint: self.image.fingerprint.value(),
            records: records.into(),
            last: number == last,
        };
        chunks.into_iter().enumerate().map(message).collect()
    }
}

/// The newest metadata that a broker has handed over. The outer `Option` says whether it is being collected,
/// the inner one whether any has come.
#[derive(Debug, Default)]
pub(crate) struct Collection(Mutex<Option<Option<Found>>>);

impl Collection {
    /// A broker whose metadata is newer than this is asked for it. `None`: no broker is asked now.
    pub(crate) fn beyond(&self) -> Option<MetadataPosition> {
        let collected = self.lock();
        let newest = collected.as_ref()?.as_ref();
        Some(to_wire(newest.map(|found| found.position).unwrap_or_default()))
    }

    fn take(&self, found: Found) {
        if let Some(newest) = &mut *self.lock()
            && newest.as_ref().is_none_or(|it| it.position < found.position)
        {
            *newest = Some(found);
        }
    }

    async fn collect(&self, limit: Duration) -> Option<Found> {
        if limit.is_zero() {
            return None;
        }
        *self.lock() = Some(None);
        sleep(limit.min(COLLECT_MAX)).await;
        self.lock().take().flatten()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Option<Found>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ControllerService {
    /// All metadata that this controller finds.
    pub(crate) async fn copies(&self, request: &ReadMetadataRequest) -> Vec<MetadataCopy> {
        let limit = Duration::from_millis(request.collect_ms.into());
        let (home, target, broker) = tokio::join!(
            read("store", Some(self.coordination.home())),
            read("next store", self.coordination.target()),
            self.collection.collect(limit),
        );
        let memory = self.publication.newest().map(|it| Found {
            origin: "memory",
            broker_id: -1,
            position: Position { epoch: it.epoch, offset: it.offset },
            image: it.image,
        });
        let found = [home, target, memory, broker].into_iter().flatten();
        let known = found.filter(|found| found.image.cluster_id.is_some());
        known.flat_map(|found| found.messages(&self.cluster_id, request.summary)).collect()
    }

    /// Takes over the metadata of a broker, which was asked for.
    pub(crate) async fn take_offer(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<(), Status> {
        let proven = request.extensions().get::<Peer>().map(|peer| peer.node_id);
        let (head, image) = self.receive(request.into_inner()).await?;
        let (position, broker_id) = (from_wire(head.position), proven.unwrap_or(head.broker_id));
        let Position { epoch, offset } = position;
        info!("Broker {broker_id} handed over its metadata, at offset {offset} of epoch {epoch}");
        self.collection.take(Found {
            origin: "broker",
            broker_id,
            position,
            image: Arc::new(image),
        });
        Ok(())
    }

    /// Puts a copy together again.
    async fn receive(
        &self,
        chunks: impl Stream<Item = Result<MetadataCopy, Status>>,
    ) -> Result<(MetadataCopy, ClusterImage), Status> {
        let mut chunks = pin!(chunks);
        let (mut image, mut bytes) = (ClusterImage::default(), 0);
        while let Some(chunk) = chunks.try_next().await? {
            self.check_cluster(&chunk.cluster_id)?;
            bytes += chunk.records.len();
            if bytes > COPY_BYTES_MAX {
                return Err(Status::resource_exhausted("no cluster has so much metadata"));
            }
            let records = codec::decode_records(&chunk.records);
            let records = records.map_err(|error| Status::invalid_argument(error.to_string()))?;
            records.iter().for_each(|record| image.apply(record));
            if chunk.last && chunk.fingerprint != image.fingerprint.value() {
                return Err(Status::data_loss("the copy is not what was sent"));
            }
            if chunk.last {
                return Ok((chunk, image));
            }
        }
        Err(Status::invalid_argument("the copy has no end"))
    }

    /// Has this controller believe no store of an older generation any more.
    pub(crate) async fn give_up(
        &self,
        request: Request<GiveUpStoresRequest>,
    ) -> Result<(), Status> {
        check_person(&request)?;
        let GiveUpStoresRequest { cluster_id, before_generation } = request.into_inner();
        self.check_cluster(&cluster_id)?;
        if self.coordination.stores().is_none() {
            return Err(Status::failed_precondition(ONE_STORE));
        }
        warn!("Every store from before generation {before_generation} is given up for lost");
        let noted = timeout(NOTED_WITHIN, self.coordination.give_up(before_generation)).await;
        noted.map_err(|_| Status::unavailable("the controller could not write that down"))
    }

    /// Founds a quorum of this controller alone, which begins with a copy of the metadata.
    pub(crate) async fn found(
        &self,
        request: Request<Streaming<FoundQuorumRequest>>,
    ) -> Result<(), Status> {
        check_person(&request)?;
        let mut generation = 0;
        let chunks = request.into_inner().map_ok(|request| {
            generation = request.generation;
            request.metadata.unwrap_or_default()
        });
        let (_, copy) = self.receive(chunks).await?;
        let refused = |reason: String| Err(Status::failed_precondition(reason));
        if copy.cluster_id.as_deref() != Some(&*self.cluster_id) {
            return refused("the copy belongs to another cluster".into());
        }
        if let Some(leader) = self.leadership.borrow().leader {
            return refused(format!("controller {leader} leads: no store is lost"));
        }
        let hint = self.coordination.hint();
        if generation <= hint.generation || generation < hint.lost_before {
            return refused(format!("generation {generation} was in use already"));
        }
        warn!("The store is given up for lost: going on from a copy, in generation {generation}");
        begin(&self.coordination, recovery::carry_on(&copy), generation)
            .await
            .map_err(Status::unavailable)
    }
}

fn check_person<T>(request: &Request<T>) -> Result<(), Status> {
    if request.extensions().get::<Peer>().is_some_and(|peer| peer.role != Role::Tool) {
        return Err(Status::permission_denied("only a person may declare a store lost"));
    }
    Ok(())
}

async fn read(origin: &'static str, opened: Option<Arc<Opened>>) -> Option<Found> {
    let opened = opened?;
    let (position, image) = match timeout(READ_WITHIN, opened.quorum.read()).await {
        Ok(Ok(read)) => read,
        Ok(Err(reason)) => {
            info!("Nothing can be read from the {origin}: {reason}");
            return None;
        }
        Err(_) => {
            info!("Nothing can be read from the {origin} within {READ_WITHIN:?}");
            return None;
        }
    };
    let position = recovery::position(&opened.store, &image, position)?;
    Some(Found { origin, broker_id: -1, position, image: Arc::new(image) })
}

/// Writes the first records of a new quorum, and has this controller go there.
async fn begin(
    coordination: &Coordination,
    mut records: Vec<Record>,
    generation: u32,
) -> Result<(), String> {
    let stores = coordination.stores().ok_or(ONE_STORE)?;
    let home = stores.alone();
    let serves = home.clone();
    records.push(Record::Mode(Mode { generation, serves, next: None, left_at_ms: 0 }));
    let quorum = stores.open(&home, generation).await.map_err(|error| error.to_string())?;
    let written = timeout(FOUNDED_WITHIN, write(&*quorum, &records)).await;
    // It is opened again as every other store is, once it is known that it can serve.
    quorum.close().await;
    written.map_err(|_| format!("the new quorum was not ready within {FOUNDED_WITHIN:?}"))??;
    coordination.go(Hint { generation, home, target: None, lost_before: generation });
    Ok(())
}

async fn write(quorum: &dyn Quorum, records: &[Record]) -> Result<(), String> {
    let store = quorum.store();
    let mut leadership = store.leadership();
    let elected = leadership.wait_for(|now| now.leader.is_some()).await;
    let epoch = elected.map_err(|_| "the new quorum has stopped")?.epoch;
    for batch in codec::batches(records) {
        store.commit(epoch, batch).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn to_wire(position: Position) -> MetadataPosition {
    MetadataPosition { epoch: Some(epoch::to_wire(position.epoch)), offset: position.offset }
}

fn from_wire(position: Option<MetadataPosition>) -> Position {
    let position = position.unwrap_or_default();
    let epoch = epoch::from_wire(position.epoch).unwrap_or_default();
    Position { epoch, offset: position.offset }
}
