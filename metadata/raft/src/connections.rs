//! The lazily connected channels to the other controllers.
//!
//! Every request and response identifies both controllers. A channel is dropped when a call on it
//! is rejected, because a stale DNS record may have led to another server. The next call resolves
//! the name again.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use grpc::MESSAGE_BYTES_MAX;
use grpc::raft_client::RaftClient;
use metadata::ControllerId;
use net::resolver;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use util::locks;

use crate::config::Timing;
use crate::lease::LeaderLease;
use crate::messages::HelloReply;
use crate::routes::Routes;
use crate::sender::RequestInterceptor;
use crate::storage::BlockingWorkMode;
use crate::types::NodeKey;
use crate::warning_limiter::WarningLimiter;
use crate::wire::{FrameRecipient, Identity, decode_payload};

pub(crate) type Client = RaftClient<InterceptedService<Channel, RequestInterceptor>>;

pub(crate) struct PeerConnections {
    pub identity: Identity,
    pub timing: Timing,
    /// Where the blocking file I/O of snapshots runs.
    pub blocking_work: BlockingWorkMode,
    pub routes: Routes,
    /// The raft leader's lease, and the round-trip time to each peer. Responses update both.
    pub lease: watch::Sender<LeaderLease>,
    sender: RequestInterceptor,
    /// Overrides of endpoints, by controller.
    addresses: BTreeMap<ControllerId, String>,
    /// Connections by address. The size is bounded by the number of controllers that ever existed.
    channels: Mutex<BTreeMap<String, Channel>>,
    pub warnings: WarningLimiter,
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
            lease: watch::Sender::new(LeaderLease::new(identity.key, timing)),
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
            with_timeout(self.timing.call_timeout(), self.client(channel).hello(frame)).await;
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
        let reply = with_timeout(self.timing.call_timeout(), client.hello(frame)).await;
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
    pub(crate) fn on_call_failed(&self, id: ControllerId, address: &str, status: &Status) {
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

    pub(crate) fn client(&self, channel: Channel) -> Client {
        RaftClient::with_interceptor(channel, self.sender.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn shared_channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = locks::strict::lock(&self.channels);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.new_channel(address, Duration::ZERO)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Creates a channel that connects on its first call, and reconnects on the first call after a
    /// failure. `transfer_time` extends the timeout of HTTP/2 keep-alive pings, which may be queued
    /// behind log entries or a snapshot.
    pub(crate) fn new_channel(
        &self,
        address: &str,
        transfer_time: Duration,
    ) -> Result<Channel, Status> {
        let timeout = self.timing.election_timeout + self.timing.response_timeout() + transfer_time;
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
            Status::invalid_argument(format!("'{address}' is not HOST:PORT: {error}"))
        })?;
        let _here = self.runtime.enter();
        // Enable HTTP/2 keep-alives to close the connection during a network partition. It would
        // otherwise stay stuck in TCP's retransmission backoff.
        Ok(endpoint
            .connect_timeout(self.timing.connect_timeout())
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.timing.election_timeout)
            .keep_alive_timeout(timeout)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(grpc::client::Connector::new(&self.sender.credentials)))
    }
}

pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
    }
}
