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
use metadata::features::Build;
use metadata::{BrokerId, Command, Record, Uuid, codec};
use mutants::Mutant;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;

use super::lease::LeaseSource;
use super::offer::Offers;
use super::received::{Received, StreamError, Update};
use super::search::{self, Controllers};
use super::{Images, Lease, StoreRejection, Znodes, epoch};
use crate::clock::monotonic_ms;

const CALL_TIMEOUT: Duration = Duration::from_millis(2_000);
/// The maximum number of heartbeats in flight. If the controller receives heartbeats but its
/// responses are lost, the broker must stop sending. Otherwise the controller would never fence a
/// broker that receives no metadata.
const UNANSWERED_BEATS_MAX: usize = 2;
/// The heartbeat interval while the broker waits to be unfenced or to be allowed to shut down.
const SOON: Duration = Duration::from_millis(20);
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
    pub offers: Offers,
}

/// The state that the broker requests in every heartbeat. A change triggers a heartbeat
/// immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// The broker is recovering or a disk has failed, so it stays registered but fenced.
    StayFenced,
    /// A disk is full: fenced, unless no other broker can lead one of its partitions.
    ReadOnly,
    Serve,
    ShutDown,
}

pub struct Session {
    pub options: SessionOptions,
    pub controllers: Controllers,
    /// The applied images. Heartbeats report the position of the latest.
    pub images: Images,
    pub received: Received,
    pub rejection: StoreRejection,
    pub lease: Arc<Lease>,
    pub znodes: Arc<Znodes>,
    pub intent: watch::Receiver<Intent>,
    /// The active controller, for [`super::Controller`].
    pub active: watch::Sender<Option<ControllerClient>>,
    /// The epoch of this registration; -1 before the first.
    pub broker_epoch: watch::Sender<i64>,
    /// Delivers every update, in order, to the applier that updates the replicas.
    pub updates: mpsc::Sender<Update>,
    /// Set once the controller approves the controlled shutdown.
    pub may_shutdown: watch::Sender<bool>,
}

/// An event of the loop that runs while the broker is connected to the active controller.
enum Event {
    Batch(Option<Result<grpc::MetadataBatch, tonic::Status>>),
    /// The queue has capacity for the pending update.
    Room,
    /// A newer image has been applied.
    Applied,
    BeatDue,
    IntentChanged,
    Beaten {
        sent_ms: i64,
        reply: Result<grpc::HeartbeatReply, tonic::Status>,
    },
    /// The result of checking whether another controller has become active.
    Doubted {
        replaced: bool,
    },
}

/// Why a connection to the active controller ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("{0}")]
    Status(Box<tonic::Status>),
    #[error("the stream ended")]
    EndOfStream,
    #[error("the controller is no longer active")]
    NotActive,
    #[error("the registration was rejected: {0}")]
    Refused(String),
    #[error("invalid registration response: {0}")]
    Garbled(String),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("the broker epoch is stale")]
    StaleBrokerEpoch,
    #[error("no heartbeat response for {0} ms")]
    Silent(i64),
    #[error("the broker is stopping")]
    Stopping,
}

impl From<tonic::Status> for Ended {
    fn from(status: tonic::Status) -> Self {
        Self::Status(Box::new(status))
    }
}

impl Session {
    /// Runs until the receiver of updates is dropped. Fails if all controllers reject a broker that
    /// has not registered yet, which means that they belong to another cluster.
    pub async fn run(mut self) -> Result<(), String> {
        let mut setbacks = 0;
        // An update that has been received but not queued yet. It outlives the connection.
        let mut waiting = None;
        loop {
            let is_new = *self.broker_epoch.borrow() < 0;
            let searching = search::find_active(
                &self.options,
                &mut self.controllers,
                &self.received,
                &self.rejection,
                is_new,
            );
            let (endpoint, client) = tokio::select! {
                found = searching => found?,
                () = self.updates.closed() => return Ok(()),
            };
            let ended = self.stay(&endpoint, client, &mut waiting).await;
            self.lease.suspend();
            let served = self.active.send_replace(None).is_some();
            if self.updates.is_closed() || matches!(ended, Ended::Stopping) {
                return Ok(());
            }
            match &ended {
                Ended::Stream(StreamError::Rejected(conflict)) => {
                    self.rejection.note_own(conflict);
                    tokio::time::sleep(REJECTED_BACKOFF).await;
                }
                Ended::Stream(_) => {
                    tracing::error!("disconnected from controller {endpoint}: {ended}")
                }
                _ => tracing::info!("disconnected from controller {endpoint}: {ended}"),
            }
            if served && !matches!(ended, Ended::Stream(_) | Ended::StaleBrokerEpoch) {
                setbacks = 0;
            } else {
                // Back off, because the next attempt may fail just as quickly.
                tokio::time::sleep(search::pause(setbacks)).await;
                setbacks += 1;
            }
        }
    }

    /// Registers with the active controller and runs the session until the connection ends.
    async fn stay(
        &mut self,
        endpoint: &str,
        mut client: ControllerClient,
        waiting: &mut Option<Update>,
    ) -> Ended {
        match self.stay_connected(endpoint, &mut client, waiting).await {
            Err(ended) => ended,
            Ok(never) => match never {},
        }
    }

    async fn stay_connected(
        &mut self,
        endpoint: &str,
        client: &mut ControllerClient,
        waiting: &mut Option<Update>,
    ) -> Result<std::convert::Infallible, Ended> {
        let broker_epoch = self.register(client).await?;
        let (image_epoch, image_offset) = self.received.known();
        let watch = grpc::WatchRequest {
            cluster_id: self.options.cluster_id.to_string(),
            broker_id: self.options.registration.id,
            broker_epoch,
            image_epoch: Some(epoch::to_wire(image_epoch)),
            image_offset,
        };
        let opened = tokio::time::timeout(CALL_TIMEOUT, client.watch(watch)).await;
        let mut stream =
            opened.map_err(|_| tonic::Status::deadline_exceeded("watch"))??.into_inner();
        self.active.send_replace(Some(client.clone()));

        self.received.begin();
        let mut leases = grpc::Leases::default();
        let mut beats = JoinSet::new();
        let mut doubts = JoinSet::new();
        let mut next_beat = tokio::time::Instant::now();
        let mut answered_ms = monotonic_ms();
        let updates = self.updates.clone();
        let mut applied = self.images.changes();
        loop {
            let event = tokio::select! {
                batch = stream.next(), if waiting.is_none() => Event::Batch(batch),
                room = updates.reserve(), if waiting.is_some() => match room {
                    Ok(_) => Event::Room,
                    Err(_) => return Err(Ended::Stopping),
                },
                Ok(()) = applied.changed() => Event::Applied,
                Some(Ok((sent_ms, reply))) = beats.join_next() => Event::Beaten { sent_ms, reply },
                Some(Ok(replaced)) = doubts.join_next() => Event::Doubted { replaced },
                () = tokio::time::sleep_until(next_beat),
                    if leases.heartbeat_interval_ms > 0 => Event::BeatDue,
                Ok(()) = self.intent.changed() => Event::IntentChanged,
            };
            match event {
                Event::Batch(None) => return Err(Ended::EndOfStream),
                Event::Batch(Some(Err(status))) => return Err(status.into()),
                Event::Batch(Some(Ok(batch))) => {
                    if batch.not_active.is_some() {
                        return Err(Ended::NotActive);
                    }
                    let changed = batch.leases.clone().filter(|it| *it != leases);
                    *waiting = self.received.take(batch)?;
                    if waiting.is_some() {
                        self.rejection.clear();
                    }
                    if let Some(changed) = changed {
                        leases = changed;
                        self.hold(&leases);
                    }
                }
                Event::Room => {
                    let update = waiting.take().expect("there is room for what waits");
                    self.updates.try_send(update).map_err(|_| Ended::Stopping)?;
                }
                // The controller unfences a broker once it has caught up, so send a heartbeat now.
                Event::Applied => next_beat = tokio::time::Instant::now(),
                Event::Doubted { replaced: true } => return Err(Ended::NotActive),
                Event::Doubted { replaced: false } => {}
                Event::BeatDue | Event::IntentChanged => {
                    // A hung controller keeps its connections open for a long time, and its
                    // successor waits only one session timeout for this broker. If a heartbeat is
                    // still in flight, ask the other controllers whether one of them is active.
                    if !beats.is_empty() && doubts.is_empty() {
                        let mut others = self.controllers.endpoints(&self.images.load());
                        others.remove(endpoint);
                        let current = self.received.epoch();
                        doubts.spawn(search::is_replaced(self.options.clone(), others, current));
                    }
                    next_beat = tokio::time::Instant::now()
                        + Duration::from_millis(u64::from(leases.heartbeat_interval_ms.max(1)));
                    self.beat(client.clone(), broker_epoch, &leases, &mut beats);
                }
                Event::Beaten { reply: Err(status), .. } => {
                    // One failed heartbeat does not end the connection. The stream detects a dead
                    // controller, and the other controllers report a failover.
                    tracing::debug!("heartbeat: {}", status.message());
                    let silent_ms = monotonic_ms() - answered_ms;
                    if silent_ms >= i64::from(leases.session_timeout_ms)
                        && !mutants::active(Mutant::KeepUpAppearances)
                    {
                        return Err(Ended::Silent(silent_ms));
                    }
                }
                Event::Beaten { sent_ms, reply: Ok(reply) } => {
                    answered_ms = monotonic_ms();
                    if reply.not_active.is_some() {
                        return Err(Ended::NotActive);
                    }
                    if reply.stale_broker_epoch {
                        return Err(Ended::StaleBrokerEpoch);
                    }
                    // A deposed controller that does not know it yet must not renew the lease.
                    if epoch::from_wire(reply.epoch) < self.received.epoch() {
                        return Err(Ended::NotActive);
                    }
                    let duration_ms = i64::from(leases.session_timeout_ms);
                    self.lease.renew(
                        &LeaseSource::Controller,
                        sent_ms,
                        duration_ms,
                        monotonic_ms(),
                    );
                    let decided = (epoch::from_wire(reply.epoch), reply.offset);
                    let caught_up = self.images.published().position() >= decided;
                    if caught_up {
                        self.lease.caught_up();
                    }
                    if reply.collection.is_some() {
                        self.options.offers.request(
                            reply.collection,
                            client,
                            &self.images.published(),
                        );
                    }
                    if reply.may_shutdown {
                        self.may_shutdown.send_replace(true);
                    }
                    let wants_more = match *self.intent.borrow() {
                        Intent::Serve => reply.fenced,
                        Intent::ShutDown => !reply.may_shutdown,
                        Intent::StayFenced | Intent::ReadOnly => false,
                    };
                    // A state change is pending, so send the next heartbeat early. If metadata must
                    // be applied first, applying it triggers the heartbeat.
                    if wants_more && caught_up {
                        next_beat = next_beat.min(tokio::time::Instant::now() + SOON);
                    }
                }
            }
        }
    }

    /// Acquires these leases and releases all others.
    fn hold(&self, leases: &grpc::Leases) {
        let heartbeats = leases.heartbeats_count.then_some((LeaseSource::Controller, true));
        let znodes = leases
            .znodes
            .iter()
            .map(|it| (LeaseSource::Ensemble(it.connect.clone()), it.counts.unwrap_or(true)));
        self.lease.require(heartbeats.into_iter().chain(znodes), monotonic_ms());
        self.znodes.hold(&leases.znodes, &self.options.registration, &self.lease);
    }

    fn beat(
        &self,
        mut client: ControllerClient,
        broker_epoch: i64,
        leases: &grpc::Leases,
        beats: &mut JoinSet<(i64, Result<grpc::HeartbeatReply, tonic::Status>)>,
    ) {
        if beats.len() >= UNANSWERED_BEATS_MAX {
            return;
        }
        let published = self.images.published();
        let intent = *self.intent.borrow();
        let mut request = tonic::Request::new(grpc::HeartbeatRequest {
            cluster_id: self.options.cluster_id.to_string(),
            broker_id: self.options.registration.id,
            broker_epoch,
            image_epoch: Some(epoch::to_wire(published.epoch)),
            image_offset: published.offset,
            want_fence: matches!(intent, Intent::StayFenced | Intent::ReadOnly),
            read_only: intent == Intent::ReadOnly,
            want_shutdown: intent == Intent::ShutDown,
        });
        request.set_timeout(Duration::from_millis(u64::from(leases.session_timeout_ms.max(500))));
        let sent_ms = monotonic_ms();
        beats.spawn(async move {
            (sent_ms, client.heartbeat(request).await.map(tonic::Response::into_inner))
        });
    }

    /// Registers this incarnation and returns its broker epoch. Registration is idempotent.
    async fn register(&self, client: &mut ControllerClient) -> Result<i64, Ended> {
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
            build: Some(super::submit::to_wire(&registration.build)),
        });
        request.set_timeout(CALL_TIMEOUT);
        let reply = client.submit(request).await?.into_inner();
        if reply.not_active.is_some() {
            return Err(Ended::NotActive);
        }
        let outcome = reply.outcomes.first().ok_or_else(|| Ended::Garbled("no outcome".into()))?;
        let outcome =
            codec::decode_outcome(outcome).map_err(|error| Ended::Garbled(error.to_string()))?;
        let records = outcome.map_err(|error| Ended::Refused(error.to_string()))?;
        let registered = records.iter().rev().find_map(|record| match record {
            Record::Broker(broker) if broker.id == registration.id => Some(broker.epoch),
            _ => None,
        });
        // Without a new broker record, the epoch of the earlier registration is still valid.
        let epoch = registered.unwrap_or(*self.broker_epoch.borrow());
        if epoch < 0 {
            return Err(Ended::Garbled("no broker record".into()));
        }
        self.broker_epoch.send_replace(epoch);
        Ok(epoch)
    }
}
