//! The raft server: checks the sender and receiver of each message, and passes it to openraft.
//!
//! A leader need not be a known member, because a lagging follower may lack the entry that made it
//! one.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use grpc::RaftFrame;
use grpc::auth::Peer as AuthenticatedPeer;
use grpc::raft_server::Raft as Service;
use openraft::Snapshot;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest};
use recorder::{Event, record};
use serde::Serialize;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};
use util::locks;

use crate::connections::PeerConnections;
use crate::divergence::DivergenceCheck;
use crate::lease;
use crate::messages::{
    AppendReply, AppendRequest, HelloReply, SnapshotReply, SnapshotStart, TransferReply,
    TransferRequest, VoteReply, VoteRequest,
};
use crate::snapshot::{IncomingSnapshot, SnapshotFile};
use crate::types::{NodeKey, Raft, SnapshotMeta, TypeConfig, Vote};
use crate::voting::Voting;
use crate::warning_limiter::WarningLimiter;
use crate::wire::{FrameRecipient, decode_payload};

type Reply = Result<Response<RaftFrame>, Status>;

/// A snapshot transfer is aborted if no chunk arrives for this time.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// The raft service of one controller.
pub(crate) struct RaftService {
    pub raft: Raft,
    pub links: Arc<PeerConnections>,
    pub voting: Arc<Voting>,
    pub divergence: Arc<DivergenceCheck>,
    pub directory: std::path::PathBuf,
    /// Limits incoming snapshots to one at a time, because they may be large.
    pub incoming: Semaphore,
    pub warnings: WarningLimiter,
}

impl RaftService {
    /// Validates the frame and returns its sender. `authenticated` is the identity in the sender's
    /// token.
    fn validate_frame_and_get_sender(
        &self,
        frame: &RaftFrame,
        authenticated: Option<&AuthenticatedPeer>,
    ) -> Result<NodeKey, Status> {
        self.links
            .identity
            .check_recipient_and_get_sender(frame)
            .and_then(|from| check_sender(from, authenticated))
            .inspect_err(|status| {
                let message = status.message();
                self.warnings.warn_unless_recent(format!(
                    "Rejected a raft message from controller {}: {message}",
                    frame.from_id
                ));
            })
    }

    /// Rejects a candidate whose node id belongs to a member with a different directory id.
    fn reject_reformatted_candidate(&self, from: NodeKey) -> Result<(), Status> {
        let metrics = self.raft.metrics().borrow_watched().membership_config.clone();
        let known: Vec<NodeKey> = metrics.nodes().map(|(key, _)| *key).collect();
        match known.iter().find(|member| member.id == from.id) {
            Some(member) if !known.contains(&from) => {
                let message = format!(
                    "controller {from} was reformatted: the quorum knows {member}; remove that \
                     voter and add the new one"
                );
                self.warnings.warn_unless_recent(message.clone());
                Err(Status::failed_precondition(message))
            }
            _ => Ok(()),
        }
    }

    fn reply(&self, to: NodeKey, message: &impl Serialize) -> Reply {
        Ok(Response::new(self.links.identity.frame(FrameRecipient::Exactly(to), message)))
    }

    async fn receive_snapshot_file(
        &self,
        frames: &mut Streaming<RaftFrame>,
        from: NodeKey,
        start: &SnapshotStart,
    ) -> Result<SnapshotFile, Status> {
        let io =
            |error: std::io::Error| Status::internal(format!("cannot store a snapshot: {error}"));
        let (directory, blocking_work) = (self.directory.clone(), self.links.blocking_work);
        let mut file =
            blocking_work.run(move || IncomingSnapshot::create(&directory)).await.map_err(io)?;
        let mut left = start.length;
        while left > 0 {
            let next = tokio::time::timeout(CHUNK_TIMEOUT, frames.message()).await;
            let frame = next
                .map_err(|_| Status::deadline_exceeded("the snapshot transfer timed out"))??
                .ok_or_else(|| Status::aborted("the snapshot ended early"))?;
            if self.links.identity.check_recipient_and_get_sender(&frame)? != from {
                return Err(Status::invalid_argument(
                    "the sender changed during the snapshot transfer",
                ));
            }
            left = left
                .checked_sub(frame.payload.len() as u64)
                .filter(|_| !frame.payload.is_empty())
                .ok_or_else(|| {
                    Status::invalid_argument("the snapshot does not have the announced length")
                })?;
            file = blocking_work.run(move || file.write(&frame.payload)).await.map_err(io)?;
        }
        let meta = SnapshotMeta::from(start.meta.clone());
        let check = move || {
            let file = file.finish()?;
            if file.load()?.meta() != meta {
                return Err(std::io::Error::other("it is not the snapshot that was announced"));
            }
            Ok(file)
        };
        let corrupt =
            |error| Status::data_loss(format!("the received snapshot is corrupt: {error}"));
        blocking_work.run(check).await.map_err(corrupt)
    }
}

#[tonic::async_trait]
impl Service for RaftService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftFrame, Status>> + Send>>;

    async fn hello(&self, request: Request<RaftFrame>) -> Reply {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let frame = request.into_inner();
        let from = check_sender(
            self.links.identity.check_ignoring_directory(&frame)?,
            authenticated.as_ref(),
        )?;
        // Record the sender's address, if this Hello request announces one.
        if let Ok(Some(endpoint)) = decode_payload(&frame) {
            self.links.routes.record_announcement(from, endpoint);
        }
        let initialized = self.raft.is_initialized().await.map_err(stopped_status)?;
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let members = membership.nodes().map(|(key, _)| *key).collect();
        self.reply(from, &HelloReply { pristine: !initialized, members })
    }

    async fn append(
        &self,
        request: Request<Streaming<RaftFrame>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let mut frames = request.into_inner();
        // The first frame identifies the sender, and all later frames must have the same sender.
        let first = frames.message().await?;
        let Some(first) = first else {
            return Ok(Response::new(Box::pin(stream::empty())));
        };
        let from = self.validate_frame_and_get_sender(&first, authenticated.as_ref())?;
        let (identity, divergence) = (self.links.identity.clone(), self.divergence.clone());
        let (voting, guard) = (self.voting.clone(), self.voting.open_stream(from));
        // For each request that awaits its response, in order: the leader's vote, and the lease
        // that this voter has granted it.
        let granted: Arc<Mutex<VecDeque<(Vote, Duration)>>> = Arc::default();
        let granting = granted.clone();

        // Holds any error that ends the request stream early, so that it can be sent after the last
        // response. openraft consumes the stream, and would not pass the error on.
        let ended: Arc<Mutex<Option<Status>>> = Arc::default();
        let end_status = ended.clone();
        let frames = stream::iter([Ok(first)]).chain(frames);
        let requests = stream::unfold((Box::pin(frames), guard), move |(mut frames, guard)| {
            let (identity, divergence, end_status) =
                (identity.clone(), divergence.clone(), end_status.clone());
            let (voting, granting) = (voting.clone(), granting.clone());
            async move {
                let Some(frame) = frames.next().await else {
                    guard.mark_closed_by_peer();
                    return None;
                };
                let frame = frame.ok()?;
                let request = identity.check_recipient_and_get_sender(&frame).and_then(|sender| {
                    match sender == from {
                        true => decode_append_checking_divergence(&frame, &divergence),
                        false => {
                            Err(Status::invalid_argument("the sender changed within the stream"))
                        }
                    }
                });
                let fail = |status| *locks::strict::lock(&end_status) = Some(status);
                let request = request.map_err(fail).ok()?;
                let lease =
                    voting.grant_lease(request.vote, lease::from_wire(frame.lease_ms)).await;
                locks::strict::lock(&granting).push_back((request.vote, lease));
                Some((request, (frames, guard)))
            }
        });
        let (raft, identity) = (self.raft.clone(), self.links.identity.clone());
        let responses = self.raft.stream_append(Box::pin(requests.fuse())).then(move |response| {
            let (raft, identity) = (raft.clone(), identity.clone());
            let (sender, lease) = locks::strict::lock(&granted).pop_front().unzip();
            async move {
                let response = response.map_err(stopped_status)?;
                if let (Err(AppendError::HigherVote(own)), Some(sender)) = (&response, sender) {
                    end_term_with_two_leaders(&raft, *own, sender).await?;
                }
                let frame =
                    identity.frame(FrameRecipient::Exactly(from), &AppendReply::from(response));
                Ok(RaftFrame { lease_ms: lease::to_wire(lease.unwrap_or_default()), ..frame })
            }
        });
        let reason = stream::once(async move { locks::strict::lock(&ended).take() })
            .filter_map(|status| async move { status.map(Err) });
        Ok(Response::new(Box::pin(responses.chain(reason))))
    }

    async fn vote(&self, request: Request<RaftFrame>) -> Reply {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let frame = request.into_inner();
        let from = self.validate_frame_and_get_sender(&frame, authenticated.as_ref())?;
        self.reject_reformatted_candidate(from)?;
        let (request, is_transfer) = decode_payload::<VoteRequest>(&frame)?.into_openraft_request();
        let (candidate, term) = (from.id, request.vote.leader_id.term);
        let response = self.voting.vote(request, is_transfer).await.map_err(stopped_status)?;
        record(Event::Voted { candidate, term, pre_vote: false, granted: response.vote_granted });
        self.reply(from, &VoteReply::from(response))
    }

    async fn pre_vote(&self, request: Request<RaftFrame>) -> Reply {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let frame = request.into_inner();
        let from = self.validate_frame_and_get_sender(&frame, authenticated.as_ref())?;
        self.reject_reformatted_candidate(from)?;
        let (request, _) = decode_payload::<VoteRequest>(&frame)?.into_openraft_request();
        let (candidate, term) = (from.id, request.vote.leader_id.term);
        let response = self.voting.pre_vote(request).await.map_err(stopped_status)?;
        record(Event::Voted { candidate, term, pre_vote: true, granted: response.vote_granted });
        self.reply(from, &VoteReply::from(response))
    }

    async fn transfer_leader(&self, request: Request<RaftFrame>) -> Reply {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let frame = request.into_inner();
        let from = self.validate_frame_and_get_sender(&frame, authenticated.as_ref())?;
        let request = TransferLeaderRequest::from(decode_payload::<TransferRequest>(&frame)?);
        self.voting.release_lease(*request.from_leader());
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped_status)?;
        self.reply(from, &TransferReply::from(response))
    }

    async fn snapshot(&self, request: Request<Streaming<RaftFrame>>) -> Reply {
        let authenticated = request.extensions().get::<AuthenticatedPeer>().copied();
        let mut frames = request.into_inner();
        let first = frames.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("the snapshot is empty"))?;
        let from = self.validate_frame_and_get_sender(&first, authenticated.as_ref())?;
        let start: SnapshotStart = decode_payload(&first)?;
        let meta = SnapshotMeta::from(start.meta.clone());
        self.divergence.reject_and_record_divergence(start.vote.into(), meta.last_log_id)?;
        let _one = self
            .incoming
            .try_acquire()
            .map_err(|_| Status::resource_exhausted("another snapshot is being received"))?;
        let file = self.receive_snapshot_file(&mut frames, from, &start).await?;
        let snapshot = Snapshot { meta, snapshot: file };
        let response = self.raft.install_full_snapshot(start.vote.into(), snapshot).await;
        self.reply(from, &SnapshotReply::from(response.map_err(stopped_status)?))
    }
}

/// Decodes an AppendEntries request, and rejects it if it contradicts this voter's committed log.
fn decode_append_checking_divergence(
    frame: &RaftFrame,
    divergence: &DivergenceCheck,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let request = AppendEntriesRequest::from(decode_payload::<AppendRequest>(frame)?);
    let ids = request.entries.iter().map(|entry| entry.log_id);
    divergence
        .reject_and_record_divergence(request.vote, request.prev_log_id.into_iter().chain(ids))?;
    Ok(request)
}

/// Starts an election if a request reveals that two leaders were elected in the same term.
///
/// That happens only if voters lost their stored votes, for example by a restore from backup.
/// Neither leader has the higher term, so openraft would ignore the heartbeats until the term ends.
/// The election gives both sides the same leader again, and `metadata::identity` then detects
/// whether their logs have diverged.
async fn end_term_with_two_leaders(raft: &Raft, own: Vote, received: Vote) -> Result<(), Status> {
    let (known, sender) = (own.leader_id, received.leader_id);
    if !own.committed || known.term != sender.term || known.voted_for == sender.voted_for {
        return Ok(());
    }
    tracing::warn!(
        "Controllers {} and {} were both elected in term {}, so a voter has lost data or was \
         restored from a backup; starting an election",
        known.voted_for.id,
        sender.voted_for.id,
        known.term
    );
    // Skip the pre-vote, which the voters would reject while they have a leader.
    raft.trigger().elect(false).await.map_err(stopped_status)
}

/// Checks that the sender of a message is the controller that its token authenticates.
fn check_sender(
    from: NodeKey,
    authenticated: Option<&AuthenticatedPeer>,
) -> Result<NodeKey, Status> {
    match authenticated {
        Some(authenticated) if authenticated.node_id != from.id => {
            Err(Status::permission_denied(format!(
                "the token is for controller {}, but the message is from controller {}",
                authenticated.node_id, from.id
            )))
        }
        _ => Ok(from),
    }
}

/// The status for a request after raft has stopped, because of a shutdown or a disk failure.
fn stopped_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft is not running on this controller: {error}"))
}
