//! The controller's gRPC service, which turns calls from brokers and tools into requests to the
//! driver.

mod collection;
mod mode;
mod recovery;
mod submit;
mod switch_members;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use config::directory::parse_uuid;
use futures::stream::{self, BoxStream, StreamExt};
use grpc::auth::{Peer, Role};
use grpc::change_quorum_request::Change as Wanted;
use grpc::{
    ChangeModeReply, ChangeModeRequest, ChangeQuorumReply, ChangeQuorumRequest, CheckStoreReply,
    CheckStoreRequest, ConfirmCopyReply, ConfirmCopyRequest, DescribeModeReply,
    DescribeModeRequest, DescribeQuorumReply, DescribeQuorumRequest, FoundQuorumReply,
    FoundQuorumRequest, GiveUpStoresReply, GiveUpStoresRequest, HeartbeatReply, HeartbeatRequest,
    Leases, MetadataBatch, MetadataCopy, NotActive, OfferMetadataReply, ReadMetadataRequest,
    SubmitReply, SubmitRequest, TransferLeadershipReply, TransferLeadershipRequest, WatchRequest,
};
use metadata::features::JANUS_VERSION;
use metadata::{
    BrokerId, ClusterImage, Command, ControlError, ControllerId, Leadership, MetadataStore, Offset,
};
use recorder::Event;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use tracing::{info, warn};
use util::locks;

pub(crate) use collection::RecoveryCollector;

use crate::access::AccessControl;
use crate::batch::{CommandRequest as Queued, RequestResult};
use crate::condition_source::ControllerConditions;
use crate::epoch;
use crate::features::{self, ServerBuilds};
use crate::healing::HealingState;
use crate::heartbeat::BrokerHeartbeatManager;
use crate::identity::StoreConsistencyGuard;
use crate::liveness::{Heartbeat, HeartbeatAction};
use crate::peers::Peers;
use crate::quorum::{CoordinationBackend, QuorumChange, QuorumState};
use crate::rejected_brokers::RejectedBrokers;
use crate::switch::StoreMultiplexer;
use crate::watch::{BrokerStreams, MetadataPublisher};

/// The controller's gRPC service. Its fields are either immutable or shared with the active
/// controller's event loop.
pub struct ControllerService {
    pub id: ControllerId,
    pub cluster_id: Arc<str>,
    /// The liveness settings sent to brokers. The ephemeral znodes that a broker must create are
    /// added later, because they depend on which metadata stores are open.
    pub leases: Leases,
    pub requests: mpsc::Sender<Queued>,
    /// The high-priority queue on which heartbeat handlers send requests to the controller's event
    /// loop.
    pub urgent: mpsc::Sender<Queued>,
    pub leadership: watch::Receiver<Leadership>,
    pub multiplexer: StoreMultiplexer,
    pub(crate) peers: Peers,
    pub publication: Arc<MetadataPublisher>,
    pub heartbeats: Arc<BrokerHeartbeatManager>,
    pub healing: Arc<HealingState>,
    pub live: watch::Receiver<BTreeSet<BrokerId>>,
    pub connections: BrokerStreams,
    pub(crate) builds: ServerBuilds,
    pub store_guard: Arc<StoreConsistencyGuard>,
    pub broker_lookups: LastControllerLookup,
    pub(crate) rejected_brokers: Arc<RejectedBrokers>,
    pub(crate) conditions: Arc<ControllerConditions>,
    pub(crate) collection: RecoveryCollector,
    pub(crate) access: AccessControl,
    pub(crate) settings: Vec<grpc::Setting>,
    pub(crate) broker_reports: crate::broker_reports::BrokerReports,
    /// The log end position of the Apache Kafka (KRaft) metadata that `janus adopt prepare` saved
    /// for import. `None` if nothing was saved, or if this controller has served before.
    pub(crate) adopted: Option<metadata::adopted::LogEnd>,
}

/// Tracks when a broker last asked this controller which one is active. Brokers ask when they get
/// no responses from an active controller.
#[derive(Debug)]
pub struct LastControllerLookup {
    remembered_for: Duration,
    at: Mutex<Option<Instant>>,
}

impl LastControllerLookup {
    pub fn new(remembered_for: Duration) -> Self {
        Self { remembered_for, at: Mutex::default() }
    }

    fn record(&self) {
        *self.lock() = Some(Instant::now());
    }

    fn is_recent(&self) -> bool {
        self.lock().is_some_and(|at| at.elapsed() < self.remembered_for)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        locks::lock(&self.at)
    }
}

/// Why the controller returned no result for a request.
pub(crate) enum RequestError {
    NotActive,
    /// The controller's request queue is full.
    Busy,
}

impl ControllerService {
    pub(crate) fn check_cluster_id(&self, theirs: &str) -> Result<(), Status> {
        if theirs == &*self.cluster_id {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the request is for cluster {theirs}, but this controller belongs to cluster {}",
            self.cluster_id
        )))
    }

    pub(crate) async fn submit_and_wait(
        &self,
        queue: &mpsc::Sender<Queued>,
        commands: Vec<Command>,
    ) -> Result<RequestResult, RequestError> {
        let (request, response) = Queued::new(commands);
        enqueue_and_wait(queue, request, response).await
    }

    /// Rejects a new voter whose build could not apply the records in the metadata log.
    async fn check_voter_feature_level(
        &self,
        id: ControllerId,
        endpoint: &str,
    ) -> Result<(), Status> {
        let build = self.builds.fetch_controller_build(id, endpoint).await;
        let finalized = self.publication.current().map(|it| it.image.janus_version());
        match build.zip(finalized) {
            Some((build, finalized)) if build.max_level < finalized => {
                Err(Status::failed_precondition(format!(
                    "the cluster is finalized at {JANUS_VERSION} {finalized}, but controller {id} \
                     only supports levels up to {}; upgrade it first",
                    build.max_level
                )))
            }
            _ => Ok(()),
        }
    }

    /// Describes the brokers as observers of the quorum (KIP-836). `published` is the offset of the
    /// latest metadata image, and `committed` is the store's committed offset. A broker that has
    /// applied `published` is reported at `committed`, because the raft entries in between hold no
    /// metadata.
    fn brokers_as_observers(
        &self,
        published: Offset,
        committed: Offset,
    ) -> Vec<grpc::QuorumMember> {
        let now_ms = util::clock::now_ms();
        let timestamp = |age_ms: u64| now_ms.saturating_sub_unsigned(age_ms);
        let end = |applied: Offset| if applied < published { applied } else { committed };
        Vec::from_iter(self.heartbeats.broker_progress().into_iter().map(|it| grpc::QuorumMember {
            id: it.id,
            log_end_offset: it.applied.map_or(-1, |it| end(it).cast_signed()),
            last_fetch_timestamp_ms: timestamp(it.heartbeat_age_ms),
            last_caught_up_timestamp_ms: it.caught_up_age_ms.map_or(-1, timestamp),
            ..Default::default()
        }))
    }

    fn is_active(&self) -> bool {
        self.leadership.borrow().leader == Some(self.id)
    }

    pub(crate) fn not_active(&self) -> NotActive {
        not_active(&self.leadership, &self.multiplexer)
    }
}

async fn enqueue_and_wait(
    queue: &mpsc::Sender<Queued>,
    request: Queued,
    response: oneshot::Receiver<RequestResult>,
) -> Result<RequestResult, RequestError> {
    queue.try_send(request).map_err(|error| match error {
        mpsc::error::TrySendError::Full(_) => RequestError::Busy,
        mpsc::error::TrySendError::Closed(_) => RequestError::NotActive,
    })?;
    // The driver drops the request if the controller is not active or steps down.
    response.await.map_err(|_| RequestError::NotActive)
}

fn not_active(
    leadership: &watch::Receiver<Leadership>,
    multiplexer: &StoreMultiplexer,
) -> NotActive {
    let leader = leadership.borrow().leader;
    NotActive {
        active_id: leader.unwrap_or(-1),
        active_endpoint: leader
            .and_then(|id| multiplexer.state().endpoint(id).map(str::to_owned))
            .unwrap_or_default(),
    }
}

/// Checks that an authenticated broker acts only under its own id.
fn check_peer_broker_id<T>(request: &Request<T>, broker_id: BrokerId) -> Result<(), Status> {
    match request.extensions().get::<Peer>() {
        Some(Peer { role: Role::Broker, node_id }) if *node_id != broker_id => {
            Err(Status::permission_denied(format!(
                "broker {node_id} is not authorized to act as broker {broker_id}"
            )))
        }
        _ => Ok(()),
    }
}

#[tonic::async_trait]
impl grpc::controller_server::Controller for ControllerService {
    async fn submit(
        &self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitReply>, Status> {
        self.check_cluster_id(&request.get_ref().cluster_id)?;
        let peer = request.extensions().get::<Peer>().copied();
        Ok(Response::new(self.handle_submit(peer, request.into_inner()).await?))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatReply>, Status> {
        self.access.require_role(&request, "Heartbeat", &[Role::Broker])?;
        check_peer_broker_id(&request, request.get_ref().broker_id)?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        self.rejected_brokers.confirm_duplicates_on_heartbeat(request.broker_id, Instant::now());
        Ok(Response::new(self.handle_heartbeat(request).await.unwrap_or_else(|| HeartbeatReply {
            not_active: Some(self.not_active()),
            ..Default::default()
        })))
    }

    type WatchStream = BoxStream<'static, Result<MetadataBatch, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        check_peer_broker_id(&request, request.get_ref().broker_id)?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        let published = self.publication.current();
        let registered = published
            .and_then(|published| published.image.brokers.get(&request.broker_id).cloned())
            .is_some_and(|broker| broker.epoch == request.broker_epoch);
        let connection = registered
            .then(|| self.connections.track_stream(request.broker_id, request.broker_epoch));
        let has = epoch::from_wire(request.image_epoch).map(|epoch| (epoch, request.image_offset));
        let has = has.filter(|(epoch, offset)| {
            let cached = self.publication.find_cached_image(epoch.generation, *offset);
            let fingerprint = cached.map(|it| it.image.fingerprint.value());
            request.image_fingerprint.is_none_or(|it| Some(it) == fingerprint)
        });
        let (base, multiplexer) = (self.leases.clone(), self.multiplexer.clone());
        let leases = move |image: &ClusterImage| multiplexer.broker_lease_settings(&base, image);
        let changes = self.publication.stream(has, leases, connection);
        let (leadership, multiplexer) = (self.leadership.clone(), self.multiplexer.clone());
        let publication = self.publication.clone();
        let is_broker = request.broker_id >= 0;
        let end = stream::once(async move {
            // If the receiver is a broker, end the stream at once, so that it looks for the next
            // active controller. Otherwise the receiver is copying the metadata for a mode switch,
            // so wait to tell it whether the switch was committed.
            let left = if is_broker {
                None
            } else {
                multiplexer.progress().wait_for_switch_commit_outcome().await
            };
            // After a mode switch, send the hash of the final metadata, so that the leader of the
            // new store can verify what it has copied.
            let last = left.as_ref().and_then(|_| publication.newest_cached_image());
            let fingerprint = last.map(|last| last.image.fingerprint.value());
            let left = left.map(|mode| serde_json::to_string(&mode).expect("a record is JSON"));
            let not_active = Some(not_active(&leadership, &multiplexer));
            let left = left.unwrap_or_default();
            Ok(MetadataBatch { not_active, left, fingerprint, ..Default::default() })
        });
        Ok(Response::new(changes.chain(end).boxed()))
    }

    async fn describe_quorum(
        &self,
        request: Request<DescribeQuorumRequest>,
    ) -> Result<Response<DescribeQuorumReply>, Status> {
        let request = request.into_inner();
        let DescribeQuorumRequest { ref cluster_id, seeks_active, .. } = request;
        // The cluster id is empty when a tool calls to discover it.
        if !cluster_id.is_empty() {
            self.check_cluster_id(cluster_id)?;
        }
        if seeks_active {
            self.broker_lookups.record();
        }
        let Leadership { epoch, leader } = *self.leadership.borrow();
        // An elected controller cannot serve brokers until it has loaded the metadata.
        let serves = leader != Some(self.id) || self.publication.current().is_some();
        let QuorumState { mode, committed_offset, members, zookeeper_connect, .. } =
            self.multiplexer.state();
        let described = self.publication.current().filter(|_| !seeks_active);
        // Do not list the quorum's observers (the brokers) if the caller is a standby controller,
        // which does not use them. Only standbys set `request.report`.
        let observed = described.as_ref().filter(|_| request.report.is_none());
        let mut reply = DescribeQuorumReply {
            observers: observed
                .map(|it| self.brokers_as_observers(it.offset, committed_offset))
                .unwrap_or_default(),
            build: Some(features::to_wire(&self.builds.own)),
            bootstrap_level: self.builds.bootstrap_level.into(),
            healing: described.as_ref().map(|_| self.healing.status_text()).unwrap_or_default(),
            features: described.map(|it| self.builds.describe_features(&it.image)),
            cluster_id: self.cluster_id.to_string(),
            mode: mode.map_or_else(|| "memory".into(), |it| it.to_string()),
            generation: epoch.generation,
            active_id: leader.filter(|_| serves).unwrap_or(-1),
            epoch: Some(epoch::to_wire(epoch)),
            committed_offset,
            members,
            zookeeper_connect,
            settings: if request.include_settings { self.settings.clone() } else { Vec::new() },
            conditions: match request.include_settings {
                true => self.conditions.check().into_iter().map(Into::into).collect(),
                false => Vec::new(),
            },
            answered_by: self.id,
            adopted: self
                .adopted
                .map(|it| grpc::KraftLogEnd { epoch: it.epoch, offset: it.offset }),
            rejected_brokers: self.rejected_brokers.confirmed_rejections(Instant::now()),
            sought_by_brokers: self.broker_lookups.is_recent(),
            collection: self.collection.round_id(),
            ..Default::default()
        };
        self.store_guard.record_report_and_fill_reply(&request, &mut reply);
        Ok(Response::new(reply))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipReply>, Status> {
        self.access.require_role(&request, "TransferLeadership", &[Role::Tool])?;
        let TransferLeadershipRequest { cluster_id, to_id } = request.into_inner();
        self.check_cluster_id(&cluster_id)?;
        if !self.is_active() {
            let not_active = Some(self.not_active());
            return Ok(Response::new(TransferLeadershipReply { not_active }));
        }
        let to = (to_id >= 0).then_some(to_id);
        info!(
            "Received a request to transfer leadership to {}",
            to.map_or("any controller".into(), |it| it.to_string())
        );
        self.multiplexer.transfer_leadership(to).await?;
        Ok(Response::new(TransferLeadershipReply { not_active: None }))
    }

    async fn change_quorum(
        &self,
        request: Request<ChangeQuorumRequest>,
    ) -> Result<Response<ChangeQuorumReply>, Status> {
        self.access.require_role(&request, "ChangeQuorum", &[Role::Tool])?;
        let ChangeQuorumRequest { cluster_id, id, change } = request.into_inner();
        self.check_cluster_id(&cluster_id)?;
        if !self.is_active() {
            let not_active = Some(self.not_active());
            return Ok(Response::new(ChangeQuorumReply { not_active }));
        }
        let wanted = match change {
            Some(Wanted::AddAt(endpoint)) => {
                self.check_voter_feature_level(id, &endpoint).await?;
                QuorumChange::Add { id, endpoint }
            }
            Some(Wanted::RemoveDirectoryId(directory_id)) => {
                let directory_id = parse_uuid(&directory_id).ok_or_else(|| {
                    Status::invalid_argument(format!(
                        "'{directory_id}' is not a valid directory ID"
                    ))
                })?;
                QuorumChange::Remove { id, directory_id }
            }
            None => return Err(Status::invalid_argument("the request specifies no change")),
        };
        info!("Received a request to change the quorum: {wanted:?}");
        self.multiplexer.change_voters(wanted).await?;
        Ok(Response::new(ChangeQuorumReply { not_active: None }))
    }

    async fn describe_mode(
        &self,
        request: Request<DescribeModeRequest>,
    ) -> Result<Response<DescribeModeReply>, Status> {
        self.check_cluster_id(&request.into_inner().cluster_id)?;
        Ok(Response::new(self.describe_mode_reply()))
    }

    async fn change_mode(
        &self,
        request: Request<ChangeModeRequest>,
    ) -> Result<Response<ChangeModeReply>, Status> {
        self.access.require_role(&request, "ChangeMode", &[Role::Tool])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(self.handle_change_mode(request).await?))
    }

    async fn check_store(
        &self,
        request: Request<CheckStoreRequest>,
    ) -> Result<Response<CheckStoreReply>, Status> {
        self.access.require_role(&request, "CheckStore", &[Role::Controller, Role::Tool])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(self.handle_check_store(&request).await?))
    }

    async fn confirm_copy(
        &self,
        request: Request<ConfirmCopyRequest>,
    ) -> Result<Response<ConfirmCopyReply>, Status> {
        self.access.require_role(&request, "ConfirmCopy", &[Role::Controller])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(self.handle_confirm_copy(request)?))
    }

    type ReadMetadataStream = recovery::CopyStream;

    async fn read_metadata(
        &self,
        request: Request<ReadMetadataRequest>,
    ) -> Result<Response<Self::ReadMetadataStream>, Status> {
        self.access.require_role(&request, "ReadMetadata", &[Role::Tool])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(self.read_all_copies(&request).await))
    }

    type CollectCopiesStream = recovery::CopyStream;

    async fn collect_copies(
        &self,
        request: Request<grpc::CollectCopiesRequest>,
    ) -> Result<Response<Self::CollectCopiesStream>, Status> {
        self.access.require_role(&request, "CollectCopies", &[Role::Tool])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(self.handle_collect_copies(&request)))
    }

    async fn report_logs(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<Response<OfferMetadataReply>, Status> {
        self.access.require_role(&request, "ReportLogs", &[Role::Broker])?;
        self.record_log_report_and_elect(request).await?;
        Ok(Response::new(OfferMetadataReply {}))
    }

    async fn read_events(
        &self,
        request: Request<grpc::ReadEventsRequest>,
    ) -> Result<Response<grpc::ReadEventsReply>, Status> {
        self.access.require_role(&request, "ReadEvents", &[Role::Broker])?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        Ok(Response::new(crate::events::read(self.id, &request)))
    }

    async fn report_usage(
        &self,
        request: Request<grpc::UsageReport>,
    ) -> Result<Response<grpc::ReportUsageReply>, Status> {
        self.access.require_role(&request, "ReportUsage", &[Role::Broker])?;
        check_peer_broker_id(&request, request.get_ref().broker_id)?;
        self.check_cluster_id(&request.get_ref().cluster_id)?;
        self.healing.record_disk_usage(request.into_inner());
        Ok(Response::new(grpc::ReportUsageReply {}))
    }

    async fn offer_metadata(
        &self,
        request: Request<Streaming<MetadataCopy>>,
    ) -> Result<Response<OfferMetadataReply>, Status> {
        self.access.require_role(&request, "OfferMetadata", &[Role::Broker])?;
        self.accept_broker_copy(request).await?;
        Ok(Response::new(OfferMetadataReply {}))
    }

    async fn give_up_stores(
        &self,
        request: Request<GiveUpStoresRequest>,
    ) -> Result<Response<GiveUpStoresReply>, Status> {
        self.access.require_role(&request, "GiveUpStores", &[Role::Tool])?;
        self.abandon_stores(request).await?;
        Ok(Response::new(GiveUpStoresReply {}))
    }

    async fn found_quorum(
        &self,
        request: Request<Streaming<FoundQuorumRequest>>,
    ) -> Result<Response<FoundQuorumReply>, Status> {
        self.access.require_role(&request, "FoundQuorum", &[Role::Tool])?;
        self.bootstrap_recovered_quorum(request).await?;
        Ok(Response::new(FoundQuorumReply {}))
    }
}

impl ControllerService {
    /// Handles a heartbeat. Returns `None` if this controller is not active.
    async fn handle_heartbeat(&self, request: HeartbeatRequest) -> Option<HeartbeatReply> {
        let (id, epoch) = (request.broker_id, request.broker_epoch);
        let published = self.publication.current()?;
        if published.image.brokers.get(&id).is_none_or(|broker| broker.epoch != epoch) {
            return Some(HeartbeatReply { stale_broker_epoch: true, ..Default::default() });
        }
        let is_current = epoch::from_wire(request.image_epoch) == Some(published.epoch);
        let beat = Heartbeat {
            id,
            broker_epoch: epoch,
            applied: is_current.then_some(request.image_offset),
            want_fence: request.want_fence,
            want_shutdown: request.want_shutdown,
            read_only: request.read_only,
        };
        recorder::record(Event::Heartbeat { broker: id });
        if let Some(revival) = self.heartbeats.record_heartbeat(&beat, published.offset) {
            // The broker's session had expired, so a pending commit may be about to fence it. Wait
            // for pending commits before responding, because the response renews the broker's lease
            // and must carry a metadata offset that includes any fencing.
            self.submit_and_wait(&self.urgent, Vec::new()).await.ok()?;
            self.heartbeats.release_held_responses(id, revival);
        }
        // Before the broker is unfenced, so that its file counts from its first record on.
        if let Some(command) = self.broker_reports.record(&request, &published.image) {
            self.submit_and_wait(&self.urgent, vec![command]).await.ok();
        }
        let action = self.heartbeats.required_action(&beat, &published.image, &self.live.borrow());
        match action {
            HeartbeatAction::Nothing => {}
            HeartbeatAction::Unfence => {
                self.commit_heartbeat_command(Command::UnfenceBroker { id, epoch }).await?;
            }
            HeartbeatAction::Fence => {
                self.commit_heartbeat_command(Command::FenceBroker { id, epoch }).await?;
            }
            HeartbeatAction::BeginControlledShutdown => {
                if let Some(offset) = self
                    .commit_heartbeat_command(Command::BeginControlledShutdown { id, epoch })
                    .await?
                {
                    self.heartbeats.record_controlled_shutdown(id, epoch, offset);
                }
            }
            HeartbeatAction::Leave => {
                let left = self
                    .commit_heartbeat_command(Command::FenceBroker { id, epoch })
                    .await?
                    .is_some();
                return self.heartbeat_reply(id, epoch, left);
            }
        }
        self.heartbeat_reply(id, epoch, false)
    }

    /// Commits a command that a heartbeat triggered, and returns its metadata offset. Returns
    /// `None` if this controller is not active, and `Some(None)` if the command was rejected or the
    /// queue is full.
    async fn commit_heartbeat_command(&self, command: Command) -> Option<Option<Offset>> {
        recorder::record(Event::Requested { cause: crate::events::cause_of(&command) });
        let name = format!("{command:?}");
        match self.submit_and_wait(&self.urgent, vec![command]).await {
            Ok(RequestResult { offset, outcomes, .. }) => match outcomes.into_iter().next() {
                Some(Ok(_)) => Some(Some(offset)),
                // Do not log a warning for a stale broker epoch. It only means that a newer process
                // of this broker has registered, and the heartbeat response reports that.
                Some(Err(ControlError::StaleBrokerEpoch { .. })) | None => Some(None),
                Some(Err(error)) => {
                    warn!("Rejected {name}: {error}");
                    Some(None)
                }
            },
            Err(RequestError::NotActive) => None,
            Err(RequestError::Busy) => Some(None),
        }
    }

    fn heartbeat_reply(
        &self,
        id: BrokerId,
        epoch: i64,
        may_shutdown: bool,
    ) -> Option<HeartbeatReply> {
        // A heartbeat response renews the broker's lease. A controller whose own leader lease has
        // expired must not send one, because its successor could fence the broker meanwhile.
        let published = self.publication.current().filter(|_| self.multiplexer.holds_lease())?;
        let broker = published.image.brokers.get(&id).filter(|broker| broker.epoch == epoch);
        Some(HeartbeatReply {
            not_active: None,
            stale_broker_epoch: broker.is_none(),
            caught_up: self.heartbeats.is_caught_up(id),
            fenced: broker.is_none_or(|broker| broker.fenced),
            may_shutdown,
            other_clocks: self.broker_reports.other_clocks(id, &published.image),
            usage_request: self.healing.disk_usage_request_for(id),
            collection: self.collection.round_id(),
            epoch: Some(epoch::to_wire(published.epoch)),
            offset: published.offset,
        })
    }
}
