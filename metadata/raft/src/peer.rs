//! The raft client: one lazily connected channel per peer, and a deadline on every call.
//!
//! Every request and response identifies both controllers. A channel is dropped when a call on it
//! is rejected, because a stale DNS record may have led to another server. The next call resolves
//! the name again.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use grpc::raft_client::RaftClient;
use grpc::{MESSAGE_BYTES_MAX, RaftFrame};
use metadata::ControllerId;
use net::resolver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, Snapshot};
use recorder::{Event, record};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use util::locks;

use crate::config::Timing;
use crate::messages::{
    self, AppendReply, AppendRequest, HelloReply, SnapshotReply, SnapshotStart, TransferReply,
    TransferRequest, VoteReply,
};
use crate::routes::Routes;
use crate::sender::RequestInterceptor;
use crate::snapshot::SnapshotFile;
use crate::storage::BlockingWorkMode;
use crate::types::{Member, NodeKey, TypeConfig, Vote};
use crate::warning_limiter::WarningLimiter;
use crate::wire::{CHUNK_BYTES_MAX, FrameRecipient, Identity, decode_payload};

type Client = RaftClient<InterceptedService<Channel, RequestInterceptor>>;
type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// How long a quorum member must be unreachable before a warning is logged. It is longer than a
/// normal restart takes.
const UNREACHABLE_WARNING_DELAY: Duration = Duration::from_secs(5);

pub(crate) struct PeerConnections {
    pub identity: Identity,
    pub timing: Timing,
    /// Where the blocking file I/O of snapshots runs.
    pub blocking_work: BlockingWorkMode,
    pub routes: Routes,
    sender: RequestInterceptor,
    /// Overrides of endpoints, by controller.
    addresses: BTreeMap<ControllerId, String>,
    /// Connections by address. The size is bounded by the number of controllers that ever existed.
    channels: Mutex<BTreeMap<String, Channel>>,
    warnings: WarningLimiter,
    /// The runtime on which raft runs. Connections are served there, whichever thread opens them.
    runtime: Handle,
}

impl PeerConnections {
    pub(crate) fn new(
        identity: Identity,
        timing: Timing,
        blocking_work: BlockingWorkMode,
        sender: RequestInterceptor,
        addresses: BTreeMap<ControllerId, String>,
    ) -> Self {
        let (routes, channels, warnings) = Default::default();
        let runtime = Handle::current();
        Self {
            identity,
            timing,
            blocking_work,
            routes,
            sender,
            addresses,
            channels,
            warnings,
            runtime,
        }
    }

    pub(crate) fn address_or_override<'a>(
        &'a self,
        id: ControllerId,
        endpoint: &'a str,
    ) -> &'a str {
        self.addresses.get(&id).map_or(endpoint, String::as_str)
    }

    pub(crate) fn has_address_override(&self, id: ControllerId) -> bool {
        self.addresses.contains_key(&id)
    }

    /// The address currently used for a member. `stored` is its address in the raft membership.
    pub(crate) fn current_address(&self, key: NodeKey, stored: &str) -> String {
        self.routes.get(key).unwrap_or_else(|| self.address_or_override(key.id, stored).to_owned())
    }

    /// Tells a member this controller's `own` address. Returns whether it responded at `address`.
    pub(crate) async fn announce_address(
        &self,
        to: NodeKey,
        address: &str,
        own: Option<&str>,
    ) -> bool {
        let Ok(channel) = self.shared_channel(address) else { return false };
        let frame = self.identity.frame(FrameRecipient::Exactly(to), &own);
        let reply =
            with_timeout(self.timing.election_timeout, self.client(channel).hello(frame)).await;
        let responded = reply.is_ok_and(|it| {
            self.identity.check_recipient_and_get_sender(it.get_ref()).ok() == Some(to)
        });
        if !responded {
            locks::strict::lock(&self.channels).remove(address);
        }
        responded
    }

    /// Asks a controller for its identity and its quorum membership.
    pub(crate) async fn hello(
        &self,
        id: ControllerId,
        endpoint: &str,
    ) -> Result<(NodeKey, HelloReply), Status> {
        let address = self.address_or_override(id, endpoint);
        let mut client = self.client(self.shared_channel(address)?);
        let frame = self.identity.frame(FrameRecipient::AnyDirectory(id), &());
        let reply = with_timeout(self.timing.election_timeout, client.hello(frame)).await;
        let checked = reply.and_then(|reply| {
            Ok((
                self.identity.check_ignoring_directory(reply.get_ref())?,
                decode_payload(reply.get_ref())?,
            ))
        });
        checked.inspect_err(|status| self.on_call_failed(id, address, status))
    }

    /// Handles a failed call by dropping the gRPC channel to `address`, so that the next call
    /// reconnects. The channel is kept if the call only timed out, was cancelled or hit a resource
    /// limit.
    fn on_call_failed(&self, id: ControllerId, address: &str, status: &Status) {
        match status.code() {
            Code::DeadlineExceeded | Code::Cancelled | Code::ResourceExhausted => return,
            Code::FailedPrecondition
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::InvalidArgument
            | Code::Unimplemented
            | Code::DataLoss => {
                resolver::evict_cached_addresses(address);
                self.warnings.warn_unless_recent(format!(
                    "{address} rejected a raft message for controller {id}: {}. Closed the \
                     connection; the address will be resolved again",
                    status.message()
                ));
            }
            // Other errors also drop the channel below. For example, a server that does not have
            // this raft group open may be the wrong server.
            _ => {}
        }
        locks::strict::lock(&self.channels).remove(address);
    }

    fn client(&self, channel: Channel) -> Client {
        RaftClient::with_interceptor(channel, self.sender.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn shared_channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = locks::strict::lock(&self.channels);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.new_channel(address)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Creates a channel that connects on its first call, and reconnects on the first call after a
    /// failure.
    fn new_channel(&self, address: &str) -> Result<Channel, Status> {
        let timeout = self.timing.election_timeout;
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
            Status::invalid_argument(format!("'{address}' is not HOST:PORT: {error}"))
        })?;
        let _here = self.runtime.enter();
        // Enable HTTP/2 keep-alives to close the connection during a network partition. It would
        // otherwise stay stuck in TCP's retransmission backoff.
        Ok(endpoint
            .connect_timeout(timeout / 2)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(timeout)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(grpc::client::Connector::new(&self.sender.credentials)))
    }
}

/// Creates the peer clients for openraft.
pub(crate) struct PeerFactory(pub Arc<PeerConnections>);

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeKey, node: &Member) -> Peer {
        Peer { target, stored: node.endpoint.clone(), links: self.0.clone() }
    }
}

/// The client of one peer, used by one of openraft's tasks.
pub(crate) struct Peer {
    target: NodeKey,
    /// The peer's address in the raft membership when this client was created.
    stored: String,
    links: Arc<PeerConnections>,
}

impl Peer {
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

    async fn await_and_decode_reply<T, F>(&self, option: RPCOption, call: F) -> RpcResult<T>
    where
        T: DeserializeOwned,
        F: Future<Output = Result<Response<RaftFrame>, Status>>,
    {
        // Use openraft's hard timeout rather than a shorter one, because a voter must sync its vote
        // to disk before it responds. A response after the hard timeout is useless.
        let reply = with_timeout(option.hard_ttl(), call).await;
        reply
            .and_then(|reply| self.verify_and_record_reply(&reply.into_inner()))
            .map_err(|status| self.handle_call_failure(status))
    }

    fn handle_call_failure(&self, status: Status) -> RPCError<TypeConfig> {
        let (id, address) = (self.target.id, self.address());
        self.links.on_call_failed(id, &address, &status);
        if self.links.routes.record_failure(self.target) >= UNREACHABLE_WARNING_DELAY {
            self.links.warnings.warn_unless_recent(format!(
                "Controller {id} does not respond at {address}. Start it, or if it has moved, put \
                 its new address in controller.quorum.voters"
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
        // Use a separate connection, so that a large snapshot does not delay heartbeats.
        let channel = self
            .links
            .new_channel(&self.address())
            .map_err(|status| self.handle_call_failure(status))?;
        let mut client = self.links.client(channel);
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
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let (voter, term) = (self.target.id, request.vote.leader_id.term);
        record(Event::VoteRequested { voter, term, pre_vote: false });
        let (mut client, frame) =
            (self.client()?, self.frame(&messages::VoteRequest::from(request)));
        self.await_and_decode_reply(option, client.vote(frame)).await.map(VoteReply::into)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let (voter, term) = (self.target.id, request.vote.leader_id.term);
        record(Event::VoteRequested { voter, term, pre_vote: true });
        let (mut client, frame) =
            (self.client()?, self.frame(&messages::VoteRequest::from(request)));
        self.await_and_decode_reply(option, client.pre_vote(frame)).await.map(VoteReply::into)
    }
}

impl NetTransferLeader<TypeConfig> for Peer {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let (mut client, frame) = (self.client()?, self.frame(&TransferRequest::from(request)));
        self.await_and_decode_reply(option, client.transfer_leader(frame))
            .await
            .map(TransferReply::into)
    }
}

impl NetBackoff<TypeConfig> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for Peer {
    /// Pipelines requests as openraft produces them; responses arrive in order. The stream ends if
    /// a response is outstanding for an election timeout. An idle stream does not time out.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let sent = Arc::new(AtomicU64::new(0));
        let (identity, to) = (self.links.identity.clone(), FrameRecipient::Exactly(self.target));
        let counter = sent.clone();
        let frames = input.map(move |request| {
            counter.fetch_add(1, Relaxed);
            identity.frame(to, &AppendRequest::from(request))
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
            let mut client = self.client()?;
            // Open the stream within the election timeout, not within openraft's default of one
            // heartbeat interval. Otherwise the leader could never reconnect to a follower with a
            // longer round trip, and might never commit.
            let timeout = self.links.timing.election_timeout;
            let opened = with_timeout(timeout, client.append(Request::new(frames))).await;
            let peer: &'s Self = self;
            let replies = opened.map_err(|status| peer.handle_call_failure(status))?.into_inner();
            let state = Some((replies, 0u64));
            let replies = stream::unfold(state, move |state| {
                let sent = sent.clone();
                async move {
                    let (mut replies, received) = state?;
                    let reply = loop {
                        let before = sent.load(Relaxed);
                        let next =
                            with_timeout(peer.links.timing.election_timeout, replies.message());
                        match next.await {
                            Err(status)
                                if status.code() == Code::DeadlineExceeded
                                    && before <= received => {}
                            reply => break reply.transpose()?,
                        }
                    };
                    let result = reply.and_then(|reply| peer.verify_and_record_reply(&reply));
                    Some(match result.map(AppendReply::into) {
                        Ok(Ok(last)) => (Ok(Ok(last)), Some((replies, received + 1))),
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

async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
    }
}

/// The root cause of an error. tonic's own message is only "transport error".
fn root_cause(status: &Status) -> String {
    let mut last: &(dyn std::error::Error + 'static) = status;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use grpc::auth::Credentials;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn openraft_can_back_off_before_a_peer_is_retried() {
        let timeout = Duration::from_secs(10);
        let key = |id| NodeKey { id, directory_id: Uuid::nil() };
        let links = PeerConnections::new(
            Identity { cluster_id: "test".into(), key: key(1) },
            Timing { election_timeout: timeout, lease: timeout, heartbeat: timeout },
            BlockingWorkMode::OnThreads,
            RequestInterceptor::new(Credentials::none(), Uuid::nil()),
            BTreeMap::new(),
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
