//! One task that keeps the broker a member of the cluster: finds the active controller, registers,
//! watches the metadata, sends heartbeats, and starts over when the controller changes.
//!
//! Applying metadata may block on disk I/O, and heartbeats do not wait for it. While the update
//! queue is full, only the metadata stream is paused.

use std::sync::Arc;
use std::time::Duration;

use grpc::auth::Credentials;
use grpc::client::ControllerClient;
use metadata::control::RegisterBroker;
use metadata::control::{OlderReleaseRunning, Server};
use metadata::features::{Build, FLOOR};
use metadata::{BrokerId, Command, ControlError, Record, Uuid, codec};
use mutants::Mutant;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;

use super::discovery::{self, ControllerAddresses};
use super::lease::LeaseSource;
use super::offer::MetadataCopyRequests;
use super::received::{MetadataUpdate, ReceivedMetadata, StreamError};
use super::registration_retry::RegistrationRetry;
use super::{ImagePublisher, LatestStoreConflict, Lease, ZnodeLeases, epoch};
use crate::clock::{monotonic_ms, now_ms};
use crate::other_clocks::OtherClocks;

const CALL_TIMEOUT: Duration = Duration::from_millis(2_000);
/// The maximum number of heartbeats in flight. If the controller receives heartbeats but its
/// responses are lost, the broker must stop sending. Otherwise the controller would never fence a
/// broker that receives no metadata.
const HEARTBEATS_IN_FLIGHT_MAX: usize = 2;
/// The heartbeat interval while the broker waits to be unfenced or to be allowed to shut down.
const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(20);
/// The backoff before retrying a controller whose metadata this broker rejected.
const REJECTED_BACKOFF: Duration = Duration::from_secs(1);

/// The broker's registration data, which is fixed for the life of the process.
#[derive(Clone, Debug)]
pub struct Registration {
    pub id: BrokerId,
    pub incarnation: Uuid,
    pub build: Build,
    pub listeners: Vec<metadata::Listener>,
    pub rack: Option<String>,
    pub log_dirs: Vec<Uuid>,
    /// The previous broker epoch, from the clean-shutdown file.
    pub previous_epoch: Option<i64>,
}

#[derive(Clone)]
pub struct SessionOptions {
    pub cluster_id: Arc<str>,
    pub credentials: Credentials,
    pub registration: Registration,
    /// How long to retry a rejected registration (`initial.broker.registration.timeout.ms`).
    pub registration_timeout_ms: i64,
    pub declared: grpc::DeclaredSettings,
    pub deletion_settings: grpc::DeletionSettings,
    pub other_clocks: Arc<OtherClocks>,
    pub offers: MetadataCopyRequests,
    pub usage_requests: watch::Sender<grpc::UsageRequest>,
}

/// Why the broker cannot be a member of the cluster with its configuration.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// All controllers reject the cluster id or the secret.
    #[error("{0}")]
    ForeignCluster(String),
    #[error(
        "the controller kept rejecting the registration (initial.broker.registration.timeout.ms): \
         {0}. Give every broker its own node.id and advertised.listeners, then start this one again"
    )]
    Rejected(ControlError),
    #[error(transparent)]
    WeakerRules(#[from] security::WeakerRules),
    #[error(transparent)]
    OlderRelease(#[from] OlderReleaseRunning),
}

/// The state that the broker requests in every heartbeat. A change triggers a heartbeat
/// immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedState {
    /// The broker is recovering or a disk has failed, so it stays registered but fenced.
    StayFenced,
    /// A disk is full. The broker asks to be fenced, unless it is the only possible leader of a
    /// partition.
    ReadOnly,
    Serve,
    ShutDown,
}

pub struct ControllerSession {
    pub options: SessionOptions,
    pub controllers: ControllerAddresses,
    /// The metadata images that this broker has applied. Heartbeats report the position of the
    /// latest one.
    pub images: ImagePublisher,
    pub received: ReceivedMetadata,
    pub rejection: LatestStoreConflict,
    pub lease: Arc<Lease>,
    pub znodes: Arc<ZnodeLeases>,
    pub intent: watch::Receiver<RequestedState>,
    /// Publishes the gRPC client of the active controller. [`super::ActiveControllerClient`] uses
    /// it to forward this broker's metadata changes.
    pub active: watch::Sender<Option<ControllerClient>>,
    /// The epoch of this registration; -1 before the first.
    pub broker_epoch: watch::Sender<i64>,
    /// Delivers every metadata update, in order, to the task that applies it to the replicas.
    pub updates: mpsc::Sender<MetadataUpdate>,
    /// Set once the controller approves the controlled shutdown.
    pub may_shutdown: watch::Sender<bool>,
    /// When the active controller last sent metadata or a response.
    pub last_heard_ms: i64,
}

/// An event of the loop that runs while the broker is connected to the active controller.
enum Event {
    Batch(Option<Result<grpc::MetadataBatch, tonic::Status>>),
    /// The queue of metadata updates to apply has capacity again.
    QueueReady,
    /// The broker has applied a newer metadata image.
    Applied,
    HeartbeatDue,
    IntentChanged,
    HeartbeatDone {
        sent_ms: i64,
        reply: Result<grpc::HeartbeatReply, tonic::Status>,
    },
    /// The result of checking whether another controller has become active.
    FailoverChecked {
        replaced: bool,
    },
}

#[derive(Debug, thiserror::Error)]
enum DisconnectReason {
    #[error("{0}")]
    Status(Box<tonic::Status>),
    #[error("the stream ended")]
    EndOfStream,
    #[error("the controller is no longer active")]
    NotActive,
    #[error("the registration was rejected: {0}")]
    RegistrationRejected(ControlError),
    #[error("invalid registration response: {0}")]
    InvalidResponse(String),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("the broker epoch is stale")]
    StaleBrokerEpoch,
    #[error("no heartbeat response for {0} ms")]
    HeartbeatTimeout(i64),
    #[error("the broker is stopping")]
    Stopping,
}

impl From<tonic::Status> for DisconnectReason {
    fn from(status: tonic::Status) -> Self {
        Self::Status(Box::new(status))
    }
}

impl ControllerSession {
    /// Keeps this broker registered and receiving metadata, until the update receiver is dropped.
    pub async fn run(mut self) -> Result<(), SessionError> {
        let mut retry = RegistrationRetry::default();
        let mut failures = 0;
        // A metadata update that was received but did not fit into the update queue yet. It is kept
        // across reconnects.
        let mut waiting = None;
        loop {
            let is_new = *self.broker_epoch.borrow() < 0;
            let searching = discovery::find_active(
                &self.options,
                &mut self.controllers,
                &self.received,
                &self.rejection,
                is_new,
            );
            let discovery::ActiveController { endpoint, mut client, build } = tokio::select! {
                found = searching => found.map_err(SessionError::ForeignCluster)?,
                () = self.updates.closed() => return Ok(()),
            };
            if build
                .is_none_or(|it| it.max_level < self.options.registration.build.max_level.into())
            {
                self.check_level(&mut client).await?;
            }
            let reason = self.run_connection(&endpoint, client, &mut waiting).await;
            self.lease.suspend();
            let served = self.active.send_replace(None).is_some();
            if self.updates.is_closed() || matches!(reason, DisconnectReason::Stopping) {
                return Ok(());
            }
            if served {
                let reason = match &reason {
                    DisconnectReason::Status(_) => "the connection failed".into(),
                    reason => reason.to_string(),
                };
                let silent_ms = (monotonic_ms() - self.last_heard_ms).try_into().ok();
                recorder::record(recorder::Event::ControllerDisconnected { reason, silent_ms });
            }
            match &reason {
                DisconnectReason::RegistrationRejected(error) => {
                    if !retry.log_rejection_and_should_retry(
                        error,
                        monotonic_ms(),
                        self.options.registration_timeout_ms,
                    ) {
                        return Err(match error {
                            ControlError::WeakerAccessRules(it) => (*it).into(),
                            other => SessionError::Rejected(other.clone()),
                        });
                    }
                }
                DisconnectReason::Stream(StreamError::Rejected(conflict)) => {
                    self.rejection.record_conflict(conflict);
                    tokio::time::sleep(REJECTED_BACKOFF).await;
                }
                DisconnectReason::Stream(_) => {
                    tracing::error!("disconnected from controller {endpoint}: {reason}")
                }
                _ => tracing::info!("disconnected from controller {endpoint}: {reason}"),
            }
            if served
                && !matches!(
                    reason,
                    DisconnectReason::Stream(_) | DisconnectReason::StaleBrokerEpoch
                )
            {
                failures = 0;
            } else {
                // Back off, because the next attempt may fail just as quickly.
                tokio::time::sleep(discovery::backoff(failures)).await;
                failures += 1;
            }
        }
    }

    /// Fails if a controller of an older release serves a cluster below the floor. A registration
    /// there would make the previous release's next start look like one after a crash.
    async fn check_level(&self, client: &mut ControllerClient) -> Result<(), OlderReleaseRunning> {
        let cluster_id = self.options.cluster_id.to_string();
        let request = grpc::DescribeQuorumRequest { cluster_id, ..Default::default() };
        let reply = tokio::time::timeout(CALL_TIMEOUT, client.describe_quorum(request)).await;
        // Without a response, the first metadata update is checked instead.
        let Ok(Ok(reply)) = reply else { return Ok(()) };
        let server = Server::Controller(reply.get_ref().answered_by);
        let level = reply.get_ref().finalized_level().filter(|it| *it < FLOOR);
        level.map_or(Ok(()), |level| Err(OlderReleaseRunning { server, level }))
    }

    /// Registers with the active controller and runs the session until the connection ends.
    async fn run_connection(
        &mut self,
        endpoint: &str,
        mut client: ControllerClient,
        waiting: &mut Option<MetadataUpdate>,
    ) -> DisconnectReason {
        match self.try_run_connection(endpoint, &mut client, waiting).await {
            Err(reason) => reason,
            Ok(never) => match never {},
        }
    }

    async fn try_run_connection(
        &mut self,
        endpoint: &str,
        client: &mut ControllerClient,
        waiting: &mut Option<MetadataUpdate>,
    ) -> Result<std::convert::Infallible, DisconnectReason> {
        let broker_epoch = self.register(client).await?;
        let (image_epoch, image_offset) = self.received.resume_position();
        let watch = grpc::WatchRequest {
            cluster_id: self.options.cluster_id.to_string(),
            broker_id: self.options.registration.id,
            broker_epoch,
            image_epoch: Some(epoch::to_wire(image_epoch)),
            image_offset,
            image_fingerprint: Some(self.received.image().fingerprint.value()),
        };
        let opened = tokio::time::timeout(CALL_TIMEOUT, client.watch(watch)).await;
        let mut stream =
            opened.map_err(|_| tonic::Status::deadline_exceeded("watch"))??.into_inner();
        recorder::record(recorder::Event::ControllerConnected);
        self.active.send_replace(Some(client.clone()));

        self.received.begin_stream();
        let mut leases = grpc::Leases::default();
        let mut in_flight = JoinSet::new();
        let mut failover_checks = JoinSet::new();
        let mut next_heartbeat = tokio::time::Instant::now();
        let mut last_response_ms = monotonic_ms();
        self.last_heard_ms = last_response_ms;
        let updates = self.updates.clone();
        let mut applied = self.images.changes();
        loop {
            let event = tokio::select! {
                batch = stream.next(), if waiting.is_none() => Event::Batch(batch),
                permit = updates.reserve(), if waiting.is_some() => match permit {
                    Ok(_) => Event::QueueReady,
                    Err(_) => return Err(DisconnectReason::Stopping),
                },
                Ok(()) = applied.changed() => Event::Applied,
                Some(Ok((sent_ms, reply))) = in_flight.join_next() => {
                    Event::HeartbeatDone { sent_ms, reply }
                }
                Some(Ok(replaced)) = failover_checks.join_next() => {
                    Event::FailoverChecked { replaced }
                }
                () = tokio::time::sleep_until(next_heartbeat),
                    if leases.heartbeat_interval_ms > 0 => Event::HeartbeatDue,
                Ok(()) = self.intent.changed() => Event::IntentChanged,
            };
            match event {
                Event::Batch(None) => return Err(DisconnectReason::EndOfStream),
                Event::Batch(Some(Err(status))) => return Err(status.into()),
                Event::Batch(Some(Ok(batch))) => {
                    if batch.not_active.is_some() {
                        return Err(DisconnectReason::NotActive);
                    }
                    self.last_heard_ms = monotonic_ms();
                    let changed = batch.leases.clone().filter(|it| *it != leases);
                    *waiting = self.received.push_chunk(batch)?;
                    if waiting.is_some() {
                        self.rejection.clear();
                    }
                    if let Some(changed) = changed {
                        leases = changed;
                        self.switch_lease_sources(&leases);
                    }
                }
                Event::QueueReady => {
                    let update = waiting.take().expect("there is room for what waits");
                    self.updates.try_send(update).map_err(|_| DisconnectReason::Stopping)?;
                }
                // The controller unfences a broker once it has caught up, so send a heartbeat now.
                Event::Applied => next_heartbeat = tokio::time::Instant::now(),
                Event::FailoverChecked { replaced: true } => {
                    return Err(DisconnectReason::NotActive);
                }
                Event::FailoverChecked { replaced: false } => {}
                Event::HeartbeatDue | Event::IntentChanged => {
                    // If the previous heartbeat is still unanswered, ask the other controllers
                    // whether one of them has become active. A hung controller keeps its
                    // connections open for a long time, and its successor waits only one session
                    // timeout before it fences this broker.
                    if !in_flight.is_empty() && failover_checks.is_empty() {
                        let mut others = self.controllers.endpoints(&self.images.load());
                        others.remove(endpoint);
                        let current = self.received.controller_epoch();
                        failover_checks.spawn(discovery::is_newer_controller_active(
                            self.options.clone(),
                            others,
                            current,
                        ));
                    }
                    next_heartbeat = tokio::time::Instant::now()
                        + Duration::from_millis(u64::from(leases.heartbeat_interval_ms.max(1)));
                    self.send_heartbeat(client.clone(), broker_epoch, &leases, &mut in_flight);
                }
                Event::HeartbeatDone { reply: Err(status), .. } => {
                    // Keep the connection after a failed heartbeat. A dead controller is detected
                    // through the metadata stream, and a failover by querying the other
                    // controllers.
                    tracing::debug!("heartbeat: {}", status.message());
                    let elapsed_ms = monotonic_ms() - last_response_ms;
                    if elapsed_ms >= i64::from(leases.session_timeout_ms)
                        && !mutants::active(Mutant::KeepUpAppearances)
                    {
                        return Err(DisconnectReason::HeartbeatTimeout(elapsed_ms));
                    }
                }
                Event::HeartbeatDone { sent_ms, reply: Ok(reply) } => {
                    last_response_ms = monotonic_ms();
                    self.last_heard_ms = last_response_ms;
                    if reply.not_active.is_some() {
                        return Err(DisconnectReason::NotActive);
                    }
                    if reply.stale_broker_epoch {
                        return Err(DisconnectReason::StaleBrokerEpoch);
                    }
                    // Reject a response from an older controller epoch, so that a replaced
                    // controller cannot renew this broker's lease.
                    if epoch::from_wire(reply.epoch) < self.received.controller_epoch() {
                        return Err(DisconnectReason::NotActive);
                    }
                    let duration_ms = i64::from(leases.session_timeout_ms);
                    self.lease.renew(
                        &LeaseSource::Controller,
                        sent_ms,
                        duration_ms,
                        monotonic_ms(),
                    );
                    let decided = (epoch::from_wire(reply.epoch), reply.offset);
                    let caught_up = self.images.load_with_position().position() >= decided;
                    if caught_up {
                        self.lease.on_caught_up();
                    }
                    if let Some(collection) = reply.collection {
                        self.options.offers.request(
                            collection,
                            client,
                            &self.images.load_with_position(),
                        );
                    }
                    if let Some(request) = reply.usage_request {
                        self.options.usage_requests.send_replace(request);
                    }
                    if let Some(clocks) = reply.other_clocks {
                        self.options.other_clocks.record(clocks);
                    }
                    if reply.may_shutdown {
                        self.may_shutdown.send_replace(true);
                    }
                    let change_pending = match *self.intent.borrow() {
                        RequestedState::Serve => reply.fenced,
                        RequestedState::ShutDown => !reply.may_shutdown,
                        RequestedState::StayFenced | RequestedState::ReadOnly => false,
                    };
                    // The broker is waiting to be unfenced or allowed to shut down, so send the
                    // next heartbeat early. If it is still behind on metadata, applying that
                    // metadata triggers the heartbeat instead.
                    if change_pending && caught_up {
                        next_heartbeat = next_heartbeat
                            .min(tokio::time::Instant::now() + FAST_HEARTBEAT_INTERVAL);
                    }
                }
            }
        }
    }

    /// Switches the broker to the liveness mechanisms in `leases` (controller heartbeats, ZooKeeper
    /// znodes, or both), and releases any others.
    fn switch_lease_sources(&self, leases: &grpc::Leases) {
        let heartbeats = leases.heartbeats_count.then_some((LeaseSource::Controller, true));
        let znodes = leases
            .znodes
            .iter()
            .map(|it| (LeaseSource::Ensemble(it.connect.clone()), it.counts.unwrap_or(true)));
        self.lease.set_sources(heartbeats.into_iter().chain(znodes), monotonic_ms());
        self.znodes.reconcile(&leases.znodes, &self.options.registration, &self.lease);
    }

    fn send_heartbeat(
        &self,
        mut client: ControllerClient,
        broker_epoch: i64,
        leases: &grpc::Leases,
        in_flight: &mut JoinSet<(i64, Result<grpc::HeartbeatReply, tonic::Status>)>,
    ) {
        if in_flight.len() >= HEARTBEATS_IN_FLIGHT_MAX {
            return;
        }
        let published = self.images.load_with_position();
        let intent = *self.intent.borrow();
        let mut request = tonic::Request::new(grpc::HeartbeatRequest {
            cluster_id: self.options.cluster_id.to_string(),
            broker_id: self.options.registration.id,
            broker_epoch,
            image_epoch: Some(epoch::to_wire(published.epoch)),
            image_offset: published.offset,
            want_fence: matches!(intent, RequestedState::StayFenced | RequestedState::ReadOnly),
            read_only: intent == RequestedState::ReadOnly,
            want_shutdown: intent == RequestedState::ShutDown,
            deletion_settings: Some(self.options.deletion_settings.clone()),
            clock_ms: Some(now_ms()),
        });
        request.set_timeout(Duration::from_millis(u64::from(leases.session_timeout_ms.max(500))));
        let sent_ms = monotonic_ms();
        in_flight.spawn(async move {
            (sent_ms, client.heartbeat(request).await.map(tonic::Response::into_inner))
        });
    }

    /// Registers this incarnation and returns its broker epoch. Registration is idempotent.
    async fn register(&self, client: &mut ControllerClient) -> Result<i64, DisconnectReason> {
        let registration = &self.options.registration;
        let command = Command::RegisterBroker(RegisterBroker {
            id: registration.id,
            incarnation: registration.incarnation,
            listeners: registration.listeners.clone(),
            rack: registration.rack.clone(),
            log_dirs: registration.log_dirs.clone(),
            previous_epoch: registration.previous_epoch,
        });
        let mut request = tonic::Request::new(grpc::SubmitRequest {
            cluster_id: self.options.cluster_id.to_string(),
            commands: vec![codec::encode_command(&command).into()],
            principal: format!("broker {}", registration.id),
            client: String::new(),
            forwarded: None,
            declared: Some(self.options.declared.clone()),
            build: Some(super::submit::to_wire(&registration.build)),
        });
        request.set_timeout(CALL_TIMEOUT);
        let reply = client.submit(request).await?.into_inner();
        if reply.not_active.is_some() {
            return Err(DisconnectReason::NotActive);
        }
        let outcome = reply
            .outcomes
            .first()
            .ok_or_else(|| DisconnectReason::InvalidResponse("no outcome".into()))?;
        let outcome = codec::decode_outcome(outcome)
            .map_err(|error| DisconnectReason::InvalidResponse(error.to_string()))?;
        let records = outcome.map_err(DisconnectReason::RegistrationRejected)?;
        let registered = records.iter().rev().find_map(|record| match record {
            Record::Broker(broker) if broker.id == registration.id => Some(broker.epoch),
            _ => None,
        });
        // Keep the previous broker epoch if the response has no new broker record, because the
        // earlier registration is then still valid.
        let epoch = registered.unwrap_or(*self.broker_epoch.borrow());
        if epoch < 0 {
            return Err(DisconnectReason::InvalidResponse("no broker record".into()));
        }
        self.broker_epoch.send_replace(epoch);
        Ok(epoch)
    }
}
