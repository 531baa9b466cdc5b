//! One client connection as one task: reads, dispatches, and writes answers in request order.
//!
//! Requests are pipelined: the next one is read and dispatched while earlier ones wait for
//! replication or for data. All answers that are ready go to the kernel in one vectored write.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep};

use super::frames::Frames;
use super::transport::Transport;
use crate::api::{self, Caller, Reply};
use crate::broker::Broker;
use crate::limits::{
    REQUESTS_PER_CONNECTION, ROUNDS_PER_TURN, SLOW_REQUEST_BYTES, SLOW_REQUEST_TIME,
};
use crate::memory::Claim;
use crate::metrics::Arrival;

/// A request that is being answered.
struct Asked {
    arrival: Option<Arrival>,
    reply: Reply,
    /// What it has paid for its memory.
    _memory: Option<OwnedSemaphorePermit>,
}

pub(super) struct Connection {
    transport: Transport,
    broker: Arc<Broker>,
    caller: Arc<Caller>,
    frames: Frames,
    /// The memory of the next request.
    claim: Claim,
    /// When to look whether the next request goes on coming, and how much of it was there before.
    watched: Option<(Instant, usize)>,
    /// A request that blocks the dispatch of later ones.
    deferred: Option<Asked>,
    answering: VecDeque<Asked>,
    unsent: VecDeque<Bytes>,
    unsent_bytes: usize,
    /// No more requests are read; the connection ends when all is sent.
    closing: bool,
    max_idle: Duration,
    last_active: Instant,
    idle: Pin<Box<Sleep>>,
}

impl Connection {
    pub(super) fn new(transport: Transport, broker: Arc<Broker>, caller: Caller) -> Self {
        let max_idle = broker.options.connections_max_idle;
        let frame_bytes_max = broker.options.request_bytes_max;
        Self {
            transport,
            broker,
            caller: Arc::new(caller),
            frames: Frames::new(frame_bytes_max),
            claim: Claim::default(),
            watched: None,
            deferred: None,
            answering: VecDeque::new(),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            closing: false,
            max_idle,
            last_active: Instant::now(),
            idle: Box::pin(tokio::time::sleep(max_idle)),
        }
    }

    pub(super) async fn run(mut self) {
        let ended = poll_fn(|context| self.poll(context)).await;
        if let Some(id) = self.caller.broker() {
            self.broker.membership.images.suspect(id);
        }
        if let Err(error) = ended {
            let kind = error.kind();
            if kind == io::ErrorKind::InvalidData {
                tracing::warn!("closing connection from {}: {error}", self.caller.address);
            } else if kind != io::ErrorKind::UnexpectedEof {
                tracing::debug!("connection from {}: {error}", self.caller.address);
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        for _ in 0..ROUNDS_PER_TURN {
            let answered = self.poll_deferred(context) | self.poll_answers(context);
            let written = self.poll_write(context)?;
            if self.closing && self.answering.is_empty() && self.unsent.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let dispatched = self.dispatch(context)?;
            let read = self.poll_read(context)?;
            if answered || written || dispatched || read {
                self.last_active = Instant::now();
            } else {
                return self.poll_idle(context);
            }
        }
        // A client that never pauses is not the only one.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_deferred(&mut self, context: &mut Context<'_>) -> bool {
        let Some(Asked { reply: Reply::Deferred(handler), .. }) = &mut self.deferred else {
            return false;
        };
        let Poll::Ready(reply) = handler.as_mut().poll(context) else { return false };
        if let Some(request) = self.deferred.take() {
            self.enqueue(Asked { reply, ..request });
        }
        true
    }

    fn enqueue(&mut self, request: Asked) {
        match &request.reply {
            Reply::Close(reason) => {
                tracing::warn!("closing connection from {}: {reason}", self.caller.address);
                self.closing = true;
            }
            Reply::Nothing => self.broker.metrics.requests.answered(request.arrival),
            Reply::Deferred(_) => self.deferred = Some(request),
            Reply::Now(_) | Reply::Later(_) => self.answering.push_back(request),
        }
    }

    /// Moves finished answers, oldest first, to what is to be sent.
    fn poll_answers(&mut self, context: &mut Context<'_>) -> bool {
        let mut moved = false;
        while self.may_leave_unread() {
            let answer = match self.answering.front_mut().map(|asked| &mut asked.reply) {
                None => break,
                Some(Reply::Later(answer)) => match answer.as_mut().poll(context) {
                    Poll::Pending => break,
                    Poll::Ready(Some(answer)) => Some(answer),
                    Poll::Ready(None) => {
                        self.closing = true;
                        None
                    }
                },
                Some(Reply::Now(answer)) => Some(std::mem::take(answer)),
                Some(Reply::Nothing | Reply::Close(_) | Reply::Deferred(_)) => None,
            };
            let arrival = self.answering.pop_front().and_then(|asked| asked.arrival);
            self.broker.metrics.requests.answered(arrival);
            moved = true;
            for chunk in answer.into_iter().flat_map(|it| it.0).filter(|it| !it.is_empty()) {
                self.unsent_bytes += chunk.len();
                self.broker.memory.unsent(chunk.len());
                self.unsent.push_back(chunk);
            }
        }
        moved
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut wrote = false;
        while !self.unsent.is_empty() {
            match self.transport.poll_write(context, &self.unsent)? {
                Poll::Pending => break,
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(bytes) => {
                    wrote = true;
                    self.sent(bytes);
                }
            }
        }
        Ok(wrote)
    }

    fn sent(&mut self, mut bytes: usize) {
        self.unsent_bytes -= bytes;
        self.broker.memory.sent(bytes);
        while bytes > 0 {
            let front = self.unsent.front_mut().expect("no more is sent than was there");
            if front.len() > bytes {
                front.advance(bytes);
                return;
            }
            bytes -= front.len();
            self.unsent.pop_front();
        }
    }

    fn may_leave_unread(&self) -> bool {
        self.unsent_bytes < self.broker.memory.unsent_bytes_max()
    }

    fn accepts_requests(&self) -> bool {
        !self.closing
            && self.deferred.is_none()
            && self.answering.len() < REQUESTS_PER_CONNECTION
            && self.may_leave_unread()
    }

    fn dispatch(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut dispatched = false;
        // A request that waits for memory is looked at even while none can be accepted: it may have got
        // the memory, and nobody else could have it then.
        while self.accepts_requests() || self.claim.is_waiting() {
            let Some(length) = self.frames.announced().map_err(invalid)? else { break };
            // Requests of other brokers are free: what clients wait for depends on them.
            let memory = &self.broker.memory;
            let free = self.caller.broker().is_some();
            if !free && self.claim.poll(memory, length, context).is_pending() {
                break;
            }
            if !self.accepts_requests() {
                break;
            }
            let Some(frame) = self.frames.next(length) else { break };
            let memory = self.claim.take();
            self.watched = None;
            dispatched = true;
            if self.caller.broker().is_some() && !self.answering.is_empty() {
                self.caller.hurry.notify_one();
            }
            let requests = &self.broker.metrics.requests;
            let arrival = requests.arrived(&frame, self.caller.broker().is_some());
            let reply = api::dispatch(&self.broker, &self.caller, frame);
            self.enqueue(Asked { arrival, reply, _memory: memory });
        }
        if self.watched.is_none() && self.claim.holds() {
            self.watched = Some((Instant::now() + SLOW_REQUEST_TIME, self.frames.arrived()));
        }
        Ok(dispatched)
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        if !self.accepts_requests() || self.claim.is_waiting() {
            return Ok(false);
        }
        match self.transport.poll_read(context, || self.frames.space())? {
            Poll::Pending => Ok(false),
            Poll::Ready(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Poll::Ready(bytes) => {
                self.frames.filled(bytes);
                Ok(true)
            }
        }
    }

    /// Ready when nothing has happened for `connections.max.idle.ms`. What is asked may take longer,
    /// but not the reading of an answer. An error when a request comes so slowly that others wait
    /// for the memory that it has.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some((due, _)) = self.watched.filter(|(due, _)| *due < self.idle.deadline()) {
                self.idle.as_mut().reset(due);
            }
            ready!(self.idle.as_mut().poll(context));
            let now = Instant::now();
            if let Some((_, before)) = self.watched.filter(|(due, _)| *due <= now) {
                self.check_pace(before)?;
                self.watched = Some((now + SLOW_REQUEST_TIME, self.frames.arrived()));
            }
            let due = self.last_active + self.max_idle;
            let is_waiting = !self.answering.is_empty() || self.deferred.is_some();
            if due <= now && (!is_waiting || !self.unsent.is_empty()) {
                return Poll::Ready(Ok(()));
            }
            self.idle.as_mut().reset(due.max(now + Duration::from_millis(100)));
        }
    }

    fn check_pace(&mut self, before: usize) -> io::Result<()> {
        let arrived = self.frames.arrived();
        let Some(length) = self.frames.announced().map_err(invalid)? else { return Ok(()) };
        if arrived >= before + SLOW_REQUEST_BYTES || !self.broker.memory.is_wanted(length) {
            return Ok(());
        }
        Err(invalid(format!(
            "received {arrived} of {length} request bytes, only {} in the last {} s, while \
             other requests wait for memory (queued.max.request.bytes)",
            arrived.saturating_sub(before),
            SLOW_REQUEST_TIME.as_secs()
        )))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.broker.memory.sent(self.unsent_bytes);
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
