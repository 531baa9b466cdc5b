//! The controller's side of a recovery: it collects copies of the metadata, abandons the old store,
//! bootstraps a new quorum, and elects leaders by the replicas' log ends. The crate `recovery`
//! drives these steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use metadata::log_election::ElectionDecision;
use metadata::log_report::LogReports;
use metadata::recovery::{RecoveryCommand, effective_metadata_position, recovered_records};
use metadata::switch::StoreHint;
use metadata::{
    BrokerId, ClusterImage, Command, Lineage, ModeRecord, Partition, Record, Uuid, codec,
    log_election,
};
use metadata_copy::{ImageCopy, Origin};
use mutants::Mutant;
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};
use tracing::{info, warn};

use grpc::auth::Peer;
use grpc::{
    CollectCopiesRequest, FoundQuorumRequest, GiveUpStoresRequest, MetadataCopy,
    ReadMetadataRequest,
};

use super::ControllerService;
use super::mode::ONE_STORE;
use crate::quorum::{CoordinationBackend, StoreError};
use crate::switch::multiplexer::{OpenStore, StoreMultiplexer};
use crate::watch::CommittedImage;

/// The timeout for reading a store, since a lost ensemble never responds.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the controller keeps collecting the brokers' metadata after the last request from the
/// recovery tool.
const COLLECTION_LEASE: Duration = Duration::from_secs(10);
/// The timeout for persisting the hint, the file that names the store holding the metadata.
const HINT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a new quorum to elect its only controller and commit the recovered records.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type CopyStream = BoxStream<'static, Result<MetadataCopy, Status>>;

impl ControllerService {
    pub(super) async fn read_all_copies(&self, request: &ReadMetadataRequest) -> CopyStream {
        let (home, target) = tokio::join!(
            self.read_store_copy(Origin::Store, Some(self.multiplexer.current_store())),
            self.read_store_copy(Origin::NextStore, self.multiplexer.target_store()),
        );
        let found = [home, target, self.published_copy()].into_iter().flatten();
        let mut copies: Vec<ImageCopy> = found.filter(|it| it.image.cluster_id.is_some()).collect();
        if request.summary {
            copies.iter_mut().for_each(|copy| copy.image = Arc::default());
        }
        self.stream_copies(copies)
    }

    pub(super) fn handle_collect_copies(&self, request: &CollectCopiesRequest) -> CopyStream {
        if request.published {
            return self.stream_copies(self.published_copy().into_iter().collect());
        }
        self.collection.open_or_extend_round(request.collection, COLLECTION_LEASE);
        let mut copies = self.collection.copies();
        copies.retain(|copy| !request.received.contains(&copy.node));
        self.stream_copies(copies)
    }

    /// Streams copies of the metadata as a response, encoding one at a time.
    fn stream_copies(&self, copies: Vec<ImageCopy>) -> CopyStream {
        let cluster_id = self.cluster_id.clone();
        stream::iter(copies)
            .flat_map(move |copy| stream::iter(copy.to_messages(&cluster_id)))
            .map(Ok)
            .boxed()
    }

    fn published_copy(&self) -> Option<ImageCopy> {
        let current = self.publication.current().map(|it| CommittedImage::clone(&it));
        let published = current.or_else(|| self.publication.newest_cached_image())?;
        Some(ImageCopy::new(Origin::Memory, self.id, published.position(), published.image))
    }

    async fn read_store_copy(
        &self,
        origin: Origin,
        opened: Option<Arc<OpenStore>>,
    ) -> Option<ImageCopy> {
        let opened = opened?;
        let read = timeout(READ_TIMEOUT, opened.quorum.read_metadata()).await;
        let read = read.unwrap_or_else(|_| Err(StoreError::unavailable("the request timed out")));
        let (read_at, image) = read
            .inspect_err(|error| info!("Cannot read the {} store: {error}", opened.store.mode()))
            .ok()?;
        let position = effective_metadata_position(&opened.store, &image, read_at)?;
        Some(ImageCopy::new(origin, self.id, position, Arc::new(image)))
    }

    pub(super) async fn accept_broker_copy(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<(), Status> {
        match self.collection.add_copy(self.receive_broker_copy(request).await?) {
            true => Ok(()),
            false => {
                Err(Status::failed_precondition("no collection is in progress, or it is full"))
            }
        }
    }

    /// Records a broker's report of its partition logs. Then elects a leader for each partition for
    /// which all the required brokers have reported.
    pub(super) async fn record_log_report_and_elect(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<(), Status> {
        let ImageCopy { node, logs, .. } = self.receive_broker_copy(request).await?;
        let unavailable = || Status::unavailable("this controller is not active, or busy");
        let published = self.publication.current().ok_or_else(unavailable)?;
        let registered = published.image.brokers.get(&node).map(|it| it.epoch);
        let report = logs.filter(|it| Some(it.broker_epoch) == registered);
        let report =
            report.ok_or_else(|| Status::failed_precondition("the broker epoch is stale"))?;
        let reports = self.collection.record_log_report(published.epoch, node, report);
        let election = self.election_command(&published.image, node, reports);
        let decided = self.submit_and_wait(&self.requests, vec![election]).await;
        let records = decided.map_err(|_| unavailable())?.outcomes.into_iter().flatten().flatten();
        let mut elected = 0;
        for record in records {
            match record {
                Record::Partition(it) => elected += usize::from(it.leader.is_some()),
                Record::Config(it) => warn!(
                    "Extended the retention of {} to what a broker had before the recovery: {:?}",
                    it.resource, it.values
                ),
                _ => {}
            }
        }
        let left =
            self.publication.current().map_or(0, |it| it.image.needing_log_reports().count());
        if elected > 0 {
            info!(
                "Elected leaders for {elected} partitions from their replicas' log ends; {left} remain"
            );
        }
        if left == 0 {
            self.collection.clear_reports();
        }
        Ok(())
    }

    /// Returns the elections to try now that broker `sender` has reported its partition logs. Until
    /// the unclean recovery timeout has passed, they wait even for replicas that they do not need.
    fn election_command(
        &self,
        image: &ClusterImage,
        sender: BrokerId,
        reports: LogReports,
    ) -> Command {
        let is_recovering = |it: &Arc<metadata::Broker>| {
            self.connections.is_connected(it.id, it.epoch) && !reports.contains_key(&it.id)
        };
        let has_timed_out = self.collection.has_unclean_recovery_timed_out(sender)
            && !(mutants::active(Mutant::AwaitSlowBroker)
                && image.brokers.values().any(is_recovering));
        let mut partitions = BTreeSet::new();
        for (topic_id, partition) in image.needing_log_reports() {
            let is_overdue = has_timed_out && partition.former_isr().any(|id| id == sender);
            if is_overdue {
                self.log_missing_brokers(image, topic_id, partition, &reports);
            }
            if log_election::lacks_optional_report(image, topic_id, partition, &reports)
                && (!is_overdue || awaits_active_replica(image, topic_id, partition, &reports))
            {
                continue;
            }
            partitions.insert((topic_id, partition.id.partition));
        }
        Command::Recover(RecoveryCommand::Elect { partitions, reports, accept_data_loss: false })
    }

    /// Warns once about each absent broker that keeps partitions leaderless beyond the unclean
    /// recovery timeout.
    fn log_missing_brokers(
        &self,
        image: &ClusterImage,
        topic_id: Uuid,
        partition: &Partition,
        reports: &LogReports,
    ) {
        let verdict = log_election::elect(image, topic_id, partition, reports, false);
        let ElectionDecision::Blocked(brokers) = verdict else { return };
        for id in brokers.into_iter().filter(|id| !image.is_active(*id)) {
            if self.collection.mark_missing_report_logged(id) {
                warn!(
                    "Partitions such as {} have no leader until broker {id} returns, because it \
                     may have committed records that the other replicas lack; start it, or \
                     continue without it with `janus mode recover --accept-data-loss`",
                    partition.id
                );
            }
        }
    }

    async fn receive_broker_copy(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<ImageCopy, Status> {
        let authenticated = request.extensions().get::<Peer>().map(|peer| peer.node_id);
        let copy = self.receive_image_copy(request.into_inner()).await?;
        if !copy.origin.is_broker() {
            return Err(Status::invalid_argument("the copy is not that of a broker"));
        }
        Ok(ImageCopy { node: authenticated.unwrap_or(copy.node), ..copy })
    }

    async fn receive_image_copy(
        &self,
        mut messages: impl Stream<Item = Result<MetadataCopy, Status>> + Unpin,
    ) -> Result<ImageCopy, Status> {
        let copy = ImageCopy::receive(&mut messages, &self.cluster_id, false).await?;
        copy.ok_or_else(|| Status::invalid_argument("the request contains no copy"))
    }

    /// Makes this controller refuse all metadata stores that predate a metadata recovery.
    pub(super) async fn abandon_stores(
        &self,
        request: Request<GiveUpStoresRequest>,
    ) -> Result<(), Status> {
        let GiveUpStoresRequest { cluster_id, before_generation } = request.into_inner();
        self.check_cluster_id(&cluster_id)?;
        if self.multiplexer.store_provider().is_none() {
            return Err(Status::failed_precondition(ONE_STORE));
        }
        warn!("Abandoning every metadata store older than generation {before_generation}");
        let written =
            timeout(HINT_TIMEOUT, self.multiplexer.abandon_stores(before_generation)).await;
        written.map_err(|_| Status::unavailable("timed out writing coordination.json"))
    }

    /// Creates a new raft quorum from recovered metadata, with this controller as its only voter.
    pub(super) async fn bootstrap_recovered_quorum(
        &self,
        request: Request<Streaming<FoundQuorumRequest>>,
    ) -> Result<(), Status> {
        let mut generation = 0;
        let messages = request.into_inner().map_ok(|request| {
            generation = request.generation;
            request.metadata.unwrap_or_default()
        });
        let image = self.receive_image_copy(messages).await?.image;
        let rejected = |reason: String| Err(Status::failed_precondition(reason));
        if image.cluster_id.as_deref() != Some(&*self.cluster_id) {
            return rejected("the copy belongs to another cluster".into());
        }
        if let Some(leader) = self.leadership.borrow().leader {
            return rejected(format!("controller {leader} leads a store that was not abandoned"));
        }
        let hint = self.multiplexer.store_hint();
        if generation <= hint.generation || generation < hint.lost_before {
            return rejected(format!("generation {generation} has already been used"));
        }
        warn!("Recovering the metadata from a copy, in generation {generation}");
        let now = util::clock::unix_time();
        let mut records = recovered_records(&image, generation, now);
        if image.lineage.is_none() {
            // Coordinators keep the state of a missing topic only if they know of the recovery.
            records.push(Record::Lineage(Lineage::without_terms(Uuid::new_v4(), generation)));
        }
        Ok(bootstrap_single_voter_quorum(&self.multiplexer, records, generation).await?)
    }
}

/// Creates a raft quorum with this controller as its only voter, commits the recovered `records` to
/// it, and makes it this controller's metadata store.
async fn bootstrap_single_voter_quorum(
    multiplexer: &StoreMultiplexer,
    mut records: Vec<Record>,
    generation: u32,
) -> Result<(), StoreError> {
    let stores = multiplexer.store_provider().ok_or_else(|| StoreError::rejected(ONE_STORE))?;
    let home = stores.single_voter_store();
    let serves = home.clone();
    records.push(Record::Mode(ModeRecord { generation, serves, next: None, left_at_ms: 0 }));
    let quorum = stores.open(&home, generation).await?;
    let written = timeout(BOOTSTRAP_TIMEOUT, commit_when_elected(&*quorum, &records)).await;
    // Close the new raft store, because the move below causes it to be opened again.
    quorum.close().await;
    written.map_err(|_| StoreError::unavailable("timed out waiting for the new quorum"))??;
    multiplexer.request_recovered_store(StoreHint {
        generation,
        home,
        target: None,
        lost_before: generation,
    });
    Ok(())
}

async fn commit_when_elected(
    quorum: &dyn CoordinationBackend,
    records: &[Record],
) -> Result<(), StoreError> {
    let store = quorum.store();
    let mut leadership = store.leadership();
    let elected = leadership.wait_for(|now| now.leader.is_some()).await;
    let epoch = elected.map_err(|_| StoreError::unavailable("the new quorum has stopped"))?.epoch;
    for batch in codec::split_into_batches(records) {
        store.commit(epoch, batch).await?;
    }
    Ok(())
}

/// Whether a replica on an unfenced broker has yet to report. That broker has recovered its logs, so
/// the report is on its way, and no timeout applies. It may be the follower that asked for the
/// comparison.
fn awaits_active_replica(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> bool {
    // An election that accepts a loss names all running replicas that have not reported.
    let decision = log_election::elect(image, topic_id, partition, reports, true);
    matches!(decision, ElectionDecision::Pending(ids) if ids.iter().any(|id| image.is_active(*id)))
}
