//! The raft client for one peer, with a deadline on every call. Entries and snapshots have their own
//! connections, so that they delay no heartbeat or vote.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use grpc::RaftFrame;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, Snapshot};
use recorder::{Event, record};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use util::errors::root_cause;
use util::locks;

use crate::connections::{Client, PeerConnections, with_timeout};
use crate::lease::{self, Acknowledgement};
use crate::messages::{
    self, AppendReply, AppendRequest, SnapshotReply, SnapshotStart, TransferReply, TransferRequest,
    VoteReply,
};
use crate::snapshot::SnapshotFile;
use crate::types::{Member, NodeKey, TypeConfig, Vote};
use crate::wire::{CHUNK_BYTES_MAX, FrameRecipient, decode_payload};

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// How long a quorum member must be unreachable before a warning is logged. It is longer than a
/// normal restart takes.
const UNREACHABLE_WARNING_DELAY: Duration = Duration::from_secs(5);

/// How many round trips TCP's slow start may need for the largest request.
const TRANSFER_ROUND_TRIPS: u32 = 16;

/// Creates the peer clients for openraft.
pub(crate) struct PeerFactory(pub Arc<PeerConnections>);

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeKey, node: &Member) -> Peer {
        Peer::new(target, node, self.0.clone())
    }
}

/// The client of one peer, used by one of openraft's tasks.
pub(crate) struct Peer {
    target: NodeKey,
    /// The peer's address in the raft membership when this client was created.
    stored: String,
    links: Arc<PeerConnections>,
    transfers: Mutex<Option<Channel>>,
}

/// An AppendEntries request that awaits its response.
#[derive(Clone, Copy)]
struct SentAppend {
    leader: Vote,
    sent_at: Instant,
    requested: Duration,
    /// Whether the response waits neither for the disk nor for earlier requests.
    is_heartbeat: bool,
}

impl Peer {
    pub(crate) fn new(target: NodeKey, node: &Member, links: Arc<PeerConnections>) -> Self {
        Self { target, stored: node.endpoint.clone(), links, transfers: Mutex::default() }
    }

    pub(crate) async fn request_pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let (voter, term) = (self.target.id, request.vote.leader_id.term);
        record(Event::VoteRequested { voter, term, pre_vote: true });
        let (mut client, frame) =
            (self.client()?, self.frame(&messages::VoteRequest::from(request)));
        self.await_and_decode_reply(client.pre_vote(frame)).await.map(VoteReply::into)
    }

    /// Decodes the response to `sent`, and records what it grants.
    fn handle_append_reply(
        &self,
        sent: Option<SentAppend>,
        frame: &RaftFrame,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        let result = self.verify_and_record_reply::<AppendReply>(frame)?.into();
        let SentAppend { leader, sent_at, requested, is_heartbeat } =
            sent.ok_or_else(|| Status::invalid_argument("a response has no request"))?;
        if matches!(result, Err(AppendError::HigherVote(_))) {
            return Ok(result);
        }
        let (from, now) = (self.target, Instant::now());
        let granted = lease::from_wire(frame.lease_ms).unwrap_or(self.links.timing.lease);
        let granted = granted.min(requested);
        self.links.lease.send_modify(|lease| {
            if is_heartbeat {
                lease.on_round_trip(from, sent_at, now);
            }
            lease.on_acknowledged(Acknowledgement { from, leader, sent_at, granted }, now);
        });
        Ok(result)
    }

    fn address(&self) -> String {
        self.links.current_address(self.target, &self.stored)
    }

    fn frame(&self, message: &impl Serialize) -> RaftFrame {
        self.links.identity.frame(FrameRecipient::Exactly(self.target), message)
    }

    fn client(&self) -> RpcResult<Client> {
        let channel = self
            .links
            .shared_channel(&self.address())
            .map_err(|status| self.handle_call_failure(status))?;
        Ok(self.links.client(channel))
    }

    /// A client with a connection for entries or a snapshot, which no other task shares.
    fn transfer_client(&self) -> RpcResult<Client> {
        let known = locks::strict::lock(&self.transfers).clone();
        let longest = self.links.timing.round_trip_max() * TRANSFER_ROUND_TRIPS;
        let channel = known.map_or_else(|| self.links.new_channel(&self.address(), longest), Ok);
        let channel = channel.map_err(|status| self.handle_call_failure(status))?;
        *locks::strict::lock(&self.transfers) = Some(channel.clone());
        Ok(self.links.client(channel))
    }

    /// How much longer than a heartbeat a request with entries may take.
    fn transfer_time(&self) -> Duration {
        self.links.lease.borrow().round_trip(&self.target) * TRANSFER_ROUND_TRIPS
    }

    /// Decodes a response after checking that it comes from the target peer.
    fn verify_and_record_reply<T: DeserializeOwned>(&self, reply: &RaftFrame) -> Result<T, Status> {
        let from = self.links.identity.check_recipient_and_get_sender(reply)?;
        if from != self.target {
            return Err(Status::failed_precondition(format!(
                "controller {from} responded instead of {}",
                self.target
            )));
        }
        self.links.routes.record_response(from);
        decode_payload(reply)
    }

    async fn await_and_decode_reply<T, F>(&self, call: F) -> RpcResult<T>
    where
        T: DeserializeOwned,
        F: Future<Output = Result<Response<RaftFrame>, Status>>,
    {
        let sent_at = Instant::now();
        let reply = with_timeout(self.links.timing.call_timeout(), call).await;
        if reply.is_ok() {
            self.links
                .lease
                .send_modify(|it| it.on_round_trip(self.target, sent_at, Instant::now()));
        }
        reply
            .and_then(|reply| self.verify_and_record_reply(&reply.into_inner()))
            .map_err(|status| self.handle_call_failure(status))
    }

    fn handle_call_failure(&self, status: Status) -> RPCError<TypeConfig> {
        let (id, address) = (self.target.id, self.address());
        self.links.on_call_failed(id, &address, &status);
        locks::strict::lock(&self.transfers).take();
        if status.code() != Code::DeadlineExceeded {
            self.links.lease.send_modify(|it| it.on_connection_lost(self.target));
        }
        if self.links.routes.record_failure(self.target) >= UNREACHABLE_WARNING_DELAY {
            self.links.warnings.warn_unless_recent(format!(
                "Controller {id} does not respond at {address}. Start it, or if it has moved, put \
                 its new address in controller.quorum.voters. {}",
                self.links.timing.distance_advice()
            ));
        }
        match status.code() {
            Code::DeadlineExceeded | Code::Cancelled | Code::Internal | Code::ResourceExhausted => {
                NetworkError::from_string(status.message()).into()
            }
            _ => {
                Unreachable::from_string(format!("{}: {}", self.target, root_cause(&status))).into()
            }
        }
    }

    async fn send_snapshot(
        &self,
        start: SnapshotStart,
        file: SnapshotFile,
        timeout: Duration,
    ) -> RpcResult<SnapshotReply> {
        let first = self.frame(&start);
        let (identity, to) = (self.links.identity.clone(), FrameRecipient::Exactly(self.target));
        let blocking_work = self.links.blocking_work;
        // A local read error ends the stream early, so the receiver sees an incomplete file.
        let chunks = stream::unfold((file, 0u64), move |(file, offset)| {
            let identity = identity.clone();
            async move {
                let read = file.clone();
                let chunk = blocking_work
                    .run(move || read.read_at(offset, CHUNK_BYTES_MAX))
                    .await
                    .inspect_err(|error| tracing::error!("Failed to read a snapshot: {error}"))
                    .ok()
                    .filter(|chunk| !chunk.is_empty())?;
                let next = offset + chunk.len() as u64;
                Some((identity.frame_bytes(to, chunk), (file, next)))
            }
        });
        let mut client = self.transfer_client()?;
        let frames = stream::iter([first]).chain(chunks);
        let reply = with_timeout(timeout, client.snapshot(frames)).await;
        reply
            .and_then(|reply| self.verify_and_record_reply(&reply.into_inner()))
            .map_err(|status| self.handle_call_failure(status))
    }
}

impl NetVote<TypeConfig> for Peer {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let (voter, term) = (self.target.id, request.vote.leader_id.term);
        record(Event::VoteRequested { voter, term, pre_vote: false });
        let (mut client, frame) =
            (self.client()?, self.frame(&messages::VoteRequest::from(request)));
        let response: VoteResponse<TypeConfig> =
            self.await_and_decode_reply(client.vote(frame)).await.map(VoteReply::into)?;
        record(Event::VoteReceived { voter, term, granted: response.vote_granted });
        if response.vote_granted {
            self.links.lease.send_modify(|it| it.on_vote_granted(self.target, Instant::now()));
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_pre_vote(request).await
    }
}

impl NetTransferLeader<TypeConfig> for Peer {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        self.links.lease.send_modify(|it| it.on_transfer(*request.from_leader()));
        let (mut client, frame) = (self.client()?, self.frame(&TransferRequest::from(request)));
        self.await_and_decode_reply(client.transfer_leader(frame)).await.map(TransferReply::into)
    }
}

impl NetBackoff<TypeConfig> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for Peer {
    /// Pipelines requests as openraft produces them; responses arrive in order. The stream ends if
    /// a response is overdue. An idle stream does not time out.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let in_flight: Arc<Mutex<VecDeque<SentAppend>>> = Arc::default();
        let (links, to, sending) = (self.links.clone(), self.target, in_flight.clone());
        // openraft sends each heartbeat as a stream of exactly one request.
        let is_heartbeat = input.size_hint().1 == Some(1);
        let frames = input.map(move |request| {
            let (leader, sent_at) = (request.vote, Instant::now());
            let requested = links.lease.borrow().to_request(leader, to, sent_at);
            let sent = SentAppend { leader, sent_at, requested, is_heartbeat };
            locks::strict::lock(&sending).push_back(sent);
            let frame =
                links.identity.frame(FrameRecipient::Exactly(to), &AppendRequest::from(request));
            RaftFrame { lease_ms: lease::to_wire(requested), ..frame }
        });
        // Fuse openraft's request stream, because it must not be polled after it has ended, and it
        // may end on the first poll.
        let mut frames = frames.fuse();
        Box::pin(async move {
            // Poll for the first request before connecting, because openraft applies its retry
            // backoff only when this stream is polled. A failed connect never polls it, so the
            // leader would otherwise retry a dead peer about 2,000 times a second.
            let first = frames.next().await;
            let frames = stream::iter(first).chain(frames);
            let mut client = if is_heartbeat { self.client()? } else { self.transfer_client()? };
            // openraft's timeout is one heartbeat interval, within which the leader could never
            // connect to a distant follower.
            let timeout = self.links.timing.call_timeout() + self.transfer_time();
            let opened = with_timeout(timeout, client.append(Request::new(frames))).await;
            let peer: &'s Self = self;
            let replies = opened.map_err(|status| peer.handle_call_failure(status))?.into_inner();
            let replies = stream::unfold(Some(replies), move |replies| {
                let in_flight = in_flight.clone();
                async move {
                    let mut replies = replies?;
                    let reply = loop {
                        let is_idle = locks::strict::lock(&in_flight).is_empty();
                        let timeout = peer.links.timing.response_timeout() + peer.transfer_time();
                        match with_timeout(timeout, replies.message()).await {
                            Err(status) if status.code() == Code::DeadlineExceeded && is_idle => {}
                            reply => break reply.transpose()?,
                        }
                    };
                    let sent = locks::strict::lock(&in_flight).pop_front();
                    Some(match reply.and_then(|reply| peer.handle_append_reply(sent, &reply)) {
                        Ok(Ok(last)) => (Ok(Ok(last)), Some(replies)),
                        Ok(Err(rejected)) => (Ok(Err(rejected)), None),
                        Err(status) => (Err(peer.handle_call_failure(status)), None),
                    })
                }
            });
            let replies: BoxStream<'s, _> = Box::pin(replies);
            Ok(replies)
        })
    }
}

impl NetSnapshot<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Snapshot { meta, snapshot: file } = snapshot;
        let start = SnapshotStart { vote: vote.into(), meta: meta.into(), length: file.length };
        let sending = self.send_snapshot(start, file, option.hard_ttl());
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => sent.map(Into::into).map_err(|error| match error {
                RPCError::Timeout(error) => error.into(),
                RPCError::Unreachable(error) => error.into(),
                RPCError::Network(error) => error.into(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use grpc::auth::Credentials;
    use uuid::Uuid;

    use super::*;
    use crate::config::Timing;
    use crate::sender::RequestInterceptor;
    use crate::storage::BlockingWorkMode;
    use crate::wire::Identity;

    #[tokio::test]
    async fn openraft_can_back_off_before_a_peer_is_retried() {
        let timeout = Duration::from_secs(10);
        let key = |id| NodeKey { id, directory_id: Uuid::nil() };
        let links = PeerConnections::new(
            Identity { cluster_id: "test".into(), key: key(1) },
            Timing { election_timeout: timeout, lease: timeout, heartbeat: timeout },
            BlockingWorkMode::OnThreads,
            RequestInterceptor::new(Credentials::none(), Uuid::nil()),
            Default::default(),
        );
        // No server listens on this port.
        let member = Member { endpoint: "127.0.0.1:1".into() };
        let mut peer = PeerFactory(Arc::new(links)).new_client(key(2), &member).await;
        let polled = Arc::new(AtomicBool::new(false));
        let set_polled = polled.clone();
        let requests = stream::once(async move {
            set_polled.store(true, Relaxed);
            AppendEntriesRequest::<TypeConfig> {
                vote: Vote::new(1, key(1)),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            }
        });
        let opened = peer.stream_append(Box::pin(requests), RPCOption::new(timeout)).await;
        assert!(matches!(opened, Err(RPCError::Unreachable(_))));
        assert!(polled.load(Relaxed), "it rests where it makes the first request");
    }
}
