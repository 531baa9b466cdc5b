//! Serves one client connection in one task: reads requests, dispatches them, and writes the
//! responses in request order.
//!
//! A client's request is not read until its handler can start, so it sees the SASL session, ACLs
//! and quotas that are current when it executes. Only consecutive Produce requests overlap: each
//! appends at once and then waits for replication. Requests of other brokers are dispatched as they
//! arrive. All responses that are ready are sent in one vectored write.

use std::collections::VecDeque;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use config::setting;
use kafka::ApiKey;
use tls::{HandshakeSlot, Stream};
use tokio::io::AsyncWrite;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};

use super::frames::FrameBuffer;
use super::send::SendQueue;
use super::session::{SaslAction, SaslSession};
use crate::api::{self, ConnectionState, DispatchOutcome};
use crate::broker::Broker;
use crate::limits::{
    REQUESTS_PER_CONNECTION, ROUNDS_BEFORE_YIELD, SLOW_REQUEST_BYTES, SLOW_REQUEST_TIME,
};
use crate::memory::RequestReservation;
use crate::metrics::RequestStart;

/// How often to check for a closed socket and changed quotas while reading from the connection is
/// paused.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// A request whose response has not been queued for sending yet.
struct PendingRequest {
    arrival: Option<RequestStart>,
    reply: DispatchOutcome,
    is_produce: bool,
    changes_users: bool,
    /// The request's share of `queued.max.request.bytes`, which is released on drop.
    _memory: Option<OwnedSemaphorePermit>,
}

pub(super) struct Connection {
    stream: Stream,
    session: SaslSession,
    /// Enforces the handshake timeout and the limit on pending handshakes. `None` after the first
    /// successful login or, on a plaintext listener, after the first request.
    handshake: Option<HandshakeSlot>,
    /// When the connection's quota throttling ends, or `None` if it is not throttled. Refreshed
    /// whenever requests are dispatched.
    muted_until: Option<Instant>,
    review_at: Option<Instant>,
    /// Whether the client has used acks=0, and so may disconnect before its requests are read.
    skips_responses: bool,
    /// The number of response bytes that were passed to the TLS layer but may not have reached the
    /// socket. They are counted as unsent.
    unflushed_bytes: usize,
    broker: Arc<Broker>,
    caller: Arc<ConnectionState>,
    frames: FrameBuffer,
    /// The memory reservation for the next request.
    reservation: RequestReservation,
    /// When to check that a partly received request is still making progress, and how many of its
    /// bytes had arrived at the previous check.
    progress_check: Option<(Instant, usize)>,
    /// A request whose handling is postponed. Later requests are not dispatched until it proceeds.
    deferred: Option<PendingRequest>,
    in_flight: VecDeque<PendingRequest>,
    /// Whether the oldest request, and the socket, were found not ready since the task was woken.
    /// They wake it again, so asking twice is wasted.
    is_front_pending: bool,
    is_read_pending: bool,
    unsent: SendQueue,
    unsent_bytes: usize,
    /// If set, no more requests are read, and the connection closes once all responses are sent.
    closing: bool,
    max_idle: Duration,
    last_active: Instant,
    idle: Pin<Box<Sleep>>,
}

impl Connection {
    pub(super) fn new(
        stream: Stream,
        broker: Arc<Broker>,
        caller: Arc<ConnectionState>,
        session: SaslSession,
        handshake: HandshakeSlot,
    ) -> Self {
        let max_idle = broker.options.connections_max_idle;
        let frame_bytes_max = broker.options.request_bytes_max;
        Self {
            stream,
            handshake: (!session.is_authenticated() || session.is_plaintext()).then_some(handshake),
            session,
            muted_until: None,
            review_at: None,
            skips_responses: false,
            unflushed_bytes: 0,
            broker,
            caller,
            frames: FrameBuffer::new(frame_bytes_max),
            reservation: RequestReservation::default(),
            progress_check: None,
            deferred: None,
            in_flight: VecDeque::new(),
            is_front_pending: false,
            is_read_pending: false,
            unsent: SendQueue::default(),
            unsent_bytes: 0,
            closing: false,
            max_idle,
            last_active: Instant::now(),
            idle: Box::pin(tokio::time::sleep(max_idle)),
        }
    }

    pub(super) async fn run(mut self) {
        let ended = poll_fn(|context| self.poll(context)).await;
        self.stream.try_send_close_notify();
        // `janus backup` connects with this broker's own id.
        let peer = self.caller.authenticated_broker_id().filter(|it| *it != self.broker.options.id);
        if let Some(id) = peer {
            self.broker.membership.images.on_inbound_closed(id);
        }
        if let Err(error) = ended {
            let kind = error.kind();
            if kind == io::ErrorKind::InvalidData {
                self.warn_closing(error);
            } else if kind != io::ErrorKind::UnexpectedEof {
                tracing::debug!("connection from {}: {error}", self.caller.address);
            }
        }
    }

    fn warn_closing(&self, reason: impl Display) {
        let metrics = self.broker.metrics.listener(&self.caller.listener);
        metrics.log.warn(format_args!("closing connection from {}: {reason}", self.caller.address));
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(Poll::Ready(error)) =
            self.handshake.as_mut().map(|it| Pin::new(it).poll(context))
        {
            if self.session.is_plaintext() {
                self.warn_closing("it has sent no request, and the connection limit is reached");
            } else {
                self.session.report_failure(error);
            }
            return Poll::Ready(Ok(()));
        }
        (self.is_front_pending, self.is_read_pending) = (false, false);
        for round in 0..ROUNDS_BEFORE_YIELD {
            if self.session.poll_revoked(context) {
                // An administrator who deletes their own user still gets that response.
                if !self.in_flight.front().is_some_and(|it| it.changes_users) {
                    return Poll::Ready(Ok(()));
                }
                self.closing = true;
            }
            let responded = self.poll_deferred(context) | self.poll_responses(context);
            let written = self.poll_write(context)?;
            if self.closing && self.in_flight.is_empty() && self.unsent_bytes == 0 {
                return Poll::Ready(Ok(()));
            }
            let dispatched = self.dispatch_buffered_requests(context)?;
            let read = self.poll_read(context)?;
            if !(responded || written || dispatched || read) {
                if round > 0 {
                    self.last_active = Instant::now();
                }
                return self.poll_idle(context);
            }
        }
        self.last_active = Instant::now();
        // Yield, so that a busy client does not starve the other connections of this thread.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_deferred(&mut self, context: &mut Context<'_>) -> bool {
        let Some(PendingRequest { reply: DispatchOutcome::Deferred(handler), .. }) =
            &mut self.deferred
        else {
            return false;
        };
        let Poll::Ready(reply) = handler.as_mut().poll(context) else { return false };
        if let Some(request) = self.deferred.take() {
            self.enqueue(PendingRequest { reply, ..request });
        }
        true
    }

    fn enqueue(&mut self, request: PendingRequest) {
        match &request.reply {
            DispatchOutcome::Close(reason) => {
                self.warn_closing(reason);
                self.closing = true;
            }
            DispatchOutcome::Nothing => {
                self.skips_responses = true;
                self.broker.metrics.requests.record_completion(request.arrival);
            }
            DispatchOutcome::Deferred(_) => self.deferred = Some(request),
            DispatchOutcome::Now(_) | DispatchOutcome::Later(_) => {
                self.in_flight.push_back(request)
            }
        }
    }

    /// Moves completed responses to the send queue, in request order.
    fn poll_responses(&mut self, context: &mut Context<'_>) -> bool {
        let mut moved = false;
        while !self.is_front_pending && !self.in_flight.is_empty() && self.has_send_capacity() {
            let response = match self.in_flight.front_mut().map(|pending| &mut pending.reply) {
                None => break,
                Some(DispatchOutcome::Later(response)) => match response.as_mut().poll(context) {
                    Poll::Pending => {
                        self.is_front_pending = true;
                        break;
                    }
                    Poll::Ready(Some(response)) => Some(response),
                    Poll::Ready(None) => {
                        self.closing = true;
                        None
                    }
                },
                Some(DispatchOutcome::Now(response)) => Some(std::mem::take(response)),
                Some(
                    DispatchOutcome::Nothing
                    | DispatchOutcome::Close(_)
                    | DispatchOutcome::Deferred(_),
                ) => None,
            };
            let arrival = self.in_flight.pop_front().and_then(|pending| pending.arrival);
            self.broker.metrics.requests.record_completion(arrival);
            moved = true;
            for chunk in response.into_iter().flat_map(|it| it.0).filter(|it| !it.is_empty()) {
                self.unsent_bytes += chunk.len();
                self.broker.memory.add_unsent_bytes(chunk.len());
                self.unsent.push(chunk);
            }
        }
        moved
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut wrote = false;
        while !self.unsent.is_empty() {
            match self.unsent.poll_send(&mut self.stream, context)? {
                Poll::Pending => break,
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(bytes) => {
                    wrote = true;
                    self.unflushed_bytes += bytes;
                }
            }
        }
        if self.unflushed_bytes > 0 {
            let is_flushed = Pin::new(&mut self.stream).poll_flush(context)?.is_ready();
            let buffered =
                if is_flushed { 0 } else { self.unflushed_bytes.min(Stream::BUFFERED_BYTES_MAX) };
            let sent = std::mem::replace(&mut self.unflushed_bytes, buffered) - buffered;
            self.unsent_bytes -= sent;
            self.broker.memory.release_sent_bytes(sent);
            wrote |= sent > 0;
        }
        Ok(wrote)
    }

    fn has_send_capacity(&self) -> bool {
        self.unsent_bytes < self.broker.memory.unsent_bytes_max()
    }

    /// Whether the broker has paused reading this connection, for a deferred request or a throttle
    /// time. The pause does not make the client count as idle or slow.
    fn is_paused(&self) -> bool {
        self.deferred.is_some() || self.muted_until.is_some()
    }

    /// Whether the handler of the next request could start now.
    fn can_start_next(&self) -> bool {
        self.caller.authenticated_broker_id().is_some()
            || self.in_flight.back().is_none_or(|last| last.is_produce && self.is_produce_next())
    }

    fn is_produce_next(&self) -> bool {
        self.frames.api_key() == Some(ApiKey::Produce as i16)
    }

    /// Whether the next request has started to arrive but cannot be handled until earlier requests
    /// complete.
    fn is_next_request_blocked(&self) -> bool {
        self.frames.api_key().is_some() && !self.can_start_next()
    }

    fn accepts_requests(&self) -> bool {
        !self.closing
            && !self.is_paused()
            && self.in_flight.len() < REQUESTS_PER_CONNECTION
            && self.has_send_capacity()
    }

    fn dispatch_buffered_requests(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let was_muted = self.muted_until.is_some();
        self.muted_until = self.caller.muted_until();
        // The end of a throttle time counts as activity for the idle timeout.
        let mut dispatched = was_muted && self.muted_until.is_none();
        // Keep polling a pending memory reservation even while no request can be accepted.
        // Otherwise memory that was already granted would stay unused and unavailable to other
        // connections.
        while !self.frames.is_empty()
            && ((self.accepts_requests() && self.can_start_next()) || self.reservation.is_waiting())
        {
            let Some(length) = self.frames.next_frame_length().map_err(invalid_data_error)? else {
                break;
            };
            if !self.session.permits_frame(length) {
                self.session.report_failure(format_args!(
                    "it announced {length} bytes before it had logged in"
                ));
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            // Exempt requests from other brokers from the memory limit: client requests hold memory
            // until replication completes, so blocking replication could deadlock. Login frames are
            // exempt because they have a separate size limit.
            let memory = &self.broker.memory;
            let is_exempt =
                self.caller.authenticated_broker_id().is_some() || !self.session.is_authenticated();
            if !is_exempt && self.reservation.poll(memory, length, context).is_pending() {
                break;
            }
            if !self.accepts_requests() {
                break;
            }
            let is_produce = self.is_produce_next();
            let changes_users =
                self.frames.api_key() == Some(ApiKey::AlterUserScramCredentials as i16);
            let Some(frame) = self.frames.take_frame(length) else { break };
            let memory = self.reservation.take_permit();
            self.progress_check = None;
            dispatched = true;
            if self.caller.authenticated_broker_id().is_some() && !self.in_flight.is_empty() {
                self.caller.on_next_request_arrived();
                self.is_front_pending = false;
            }
            let requests = &self.broker.metrics.requests;
            let arrival =
                requests.record_arrival(&frame, self.caller.authenticated_broker_id().is_some());
            let mut reply = match self.session.intercept_sasl_frame(&frame) {
                None => api::dispatch(&self.broker, &self.caller, frame),
                Some(action) => self.perform_sasl_action(action),
            };
            self.handshake.take_if(|_| self.session.is_authenticated());
            if self.in_flight.is_empty() && !is_produce {
                self.is_front_pending = reply.poll_once(context).is_pending();
            }
            self.muted_until = self.caller.muted_until();
            self.enqueue(PendingRequest {
                arrival,
                reply,
                is_produce,
                changes_users,
                _memory: memory,
            });
        }
        if self.is_paused() {
            self.progress_check = None;
        } else if self.progress_check.is_none() && self.reservation.holds_memory() {
            self.progress_check =
                Some((Instant::now() + SLOW_REQUEST_TIME, self.frames.next_frame_received_bytes()));
        }
        Ok(dispatched)
    }

    fn perform_sasl_action(&mut self, action: SaslAction) -> DispatchOutcome {
        self.closing |= !matches!(action, SaslAction::Respond(_));
        match action {
            SaslAction::Respond(response) => DispatchOutcome::Now(response),
            SaslAction::Close => DispatchOutcome::Nothing,
            SaslAction::Reject(response) => {
                let delay_ms = self
                    .broker
                    .settings
                    .get(setting!("connection.failed.authentication.delay.ms").widen_to_i64());
                DispatchOutcome::Later(Box::pin(async move {
                    tokio::time::sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
                    response
                }))
            }
        }
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        if self.is_read_pending
            || !self.accepts_requests()
            || self.is_next_request_blocked()
            || self.reservation.is_waiting()
        {
            return Ok(false);
        }
        let read = self.frames.poll_fill(&mut self.stream, context)?;
        self.is_read_pending = read.is_pending();
        match read {
            Poll::Ready(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            read => Ok(read.is_ready()),
        }
    }

    /// Resolves when the connection has been idle for `connections.max.idle.ms`. Time spent
    /// handling a request does not count as idle, but time spent waiting for the client to read a
    /// response does. Fails if a request arrives too slowly while other requests wait for its
    /// memory.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.review_at = (self.muted_until.is_some() || self.is_next_request_blocked())
                .then(|| self.review_at.unwrap_or_else(|| Instant::now() + REVIEW_INTERVAL));
            let checks =
                [self.muted_until, self.review_at, self.progress_check.map(|(due, _)| due)];
            let due = checks.into_iter().flatten().min();
            if let Some(due) = due.filter(|due| *due < self.idle.deadline()) {
                self.idle.as_mut().reset(due);
            }
            ready!(self.idle.as_mut().poll(context));
            let now = Instant::now();
            if self.review_at.take_if(|due| *due <= now).is_some() {
                if !self.skips_responses && self.stream.is_closed_by_peer() {
                    return Poll::Ready(Ok(()));
                }
                self.caller.recompute_throttle(&self.broker.image().quotas);
                self.muted_until =
                    self.muted_until.map(|_| self.caller.muted_until().unwrap_or(now));
            }
            if self.muted_until.is_some_and(|until| until <= now) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            if let Some((_, before)) = self.progress_check.filter(|(due, _)| *due <= now) {
                self.check_receive_progress(before)?;
                self.progress_check =
                    Some((now + SLOW_REQUEST_TIME, self.frames.next_frame_received_bytes()));
            }
            let due = self.last_active + self.max_idle;
            let is_waiting = !self.in_flight.is_empty() || self.is_paused();
            if due <= now && (!is_waiting || self.unsent_bytes > 0) {
                return Poll::Ready(Ok(()));
            }
            self.idle.as_mut().reset(due.max(now + Duration::from_millis(100)));
        }
    }

    fn check_receive_progress(&mut self, before: usize) -> io::Result<()> {
        let arrived = self.frames.next_frame_received_bytes();
        let Some(length) = self.frames.next_frame_length().map_err(invalid_data_error)? else {
            return Ok(());
        };
        if arrived >= before + SLOW_REQUEST_BYTES || !self.broker.memory.has_waiters(length) {
            return Ok(());
        }
        Err(invalid_data_error(format!(
            "received {arrived} of {length} request bytes, only {} in the last {} s, while \
             other requests wait for memory (queued.max.request.bytes)",
            arrived.saturating_sub(before),
            SLOW_REQUEST_TIME.as_secs()
        )))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.broker.memory.release_sent_bytes(self.unsent_bytes);
    }
}

fn invalid_data_error(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
