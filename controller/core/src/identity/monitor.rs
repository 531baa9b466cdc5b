//! Background tasks that help detect a wrong or outdated metadata store. They save this
//! controller's summary of the newest metadata that it has seen and, on a standby, exchange such
//! summaries with the leader.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use util::clock::until_tick;

use grpc::client::ControllerClient;
use grpc::{DescribeQuorumReply, DescribeQuorumRequest, StoreReport};
use metadata::identity::{
    ConflictKind, SeenMetadata, StoreState, check_store_has_seen_changes, digest, frame,
};
use metadata::{ClusterImage, ControllerId, MetadataStore, codec};

use super::checkpoint::{CheckpointFile, SeenMetadataCheckpoint};
use super::guard::StoreConsistencyGuard;
use crate::broker_ports::BrokerProbeTargets;
use crate::peers::Peers;
use crate::quorum::CoordinationBackend;
use crate::standby::is_unregistered_voter;
use crate::switch::StoreMultiplexer;

const INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a standby waits for a leader to check its [`SeenMetadata`] (a summary of the metadata that it
/// has seen) before it sends the mark to all voters.
const UNCHECKED_MAX: Duration = Duration::from_secs(2);

pub(crate) struct StoreConsistencyMonitor {
    guard: Arc<StoreConsistencyGuard>,
    multiplexer: StoreMultiplexer,
    file: Option<CheckpointFile>,
    /// The checkpoint that is on disk, or `None` after a failed write.
    written: Mutex<Option<SeenMetadataCheckpoint>>,
    /// Notified each time the leader responds to this standby's summary of the metadata that it has
    /// seen, which the leader compares with its store.
    checked: Notify,
    /// See [`crate::standby::StandbyRegistrar::unregistered`].
    pub(crate) unregistered: Arc<Notify>,
}

impl StoreConsistencyMonitor {
    /// Creates the monitor, and loads this controller's saved summary of the metadata from `file`
    /// into `guard`.
    pub(crate) fn open(
        guard: Arc<StoreConsistencyGuard>,
        multiplexer: StoreMultiplexer,
        file: Option<CheckpointFile>,
    ) -> Self {
        let checkpoint = file.as_ref().map(CheckpointFile::read).unwrap_or_default();
        guard.set_checkpoint(checkpoint.clone());
        Self {
            guard,
            multiplexer,
            file,
            written: Mutex::new(Some(checkpoint)),
            checked: Notify::new(),
            unregistered: Arc::default(),
        }
    }

    /// Periodically updates and saves this controller's summary of the newest metadata that it has
    /// seen. Using a timer keeps that disk write off the commit path.
    pub(crate) async fn checkpoint_periodically(&self) -> ! {
        let leadership = self.multiplexer.leadership();
        let mut generation = self.multiplexer.store_hint().generation;
        loop {
            sleep(until_tick(INTERVAL)).await;
            let hint = self.multiplexer.store_hint();
            if std::mem::replace(&mut generation, hint.generation) != hint.generation {
                self.guard.set_conflict(None);
            }
            // Discard the saved summary of the newest metadata seen if `janus mode recover` has
            // replaced the metadata store. The recovered metadata may be older, and would otherwise
            // be rejected as outdated.
            let mark = self.guard.checkpoint().mark;
            if mark.is_some_and(|it| it.position.epoch.generation < hint.lost_before) {
                self.guard.set_checkpoint(SeenMetadataCheckpoint::default());
            }
            // If the metadata store cannot be opened because it is inconsistent, report that here,
            // because no leader will be elected to report it. Edits by other ZooKeeper clients are
            // an exception: the leader reports those.
            let unopened = self.multiplexer.conflict().filter(|it| it.kind != ConflictKind::Edited);
            if let Some(conflict) = unopened.filter(|_| leadership.borrow().leader.is_none()) {
                self.guard.report_rejected_store(&conflict);
            }
            // Report here if this voter's raft log has diverged from the leader's. The leader
            // cannot report it, because it never becomes the active controller if most voters
            // reject its log.
            if let Some(conflict) = self.multiplexer.log_divergence() {
                self.guard.report_rejected_store(&conflict);
            }
            self.advance_and_save_checkpoint().await;
        }
    }

    /// Saves this controller's summary of the newest metadata that it has seen, if that has
    /// changed.
    pub(crate) async fn advance_and_save_checkpoint(&self) {
        let mut written = self.written.lock().await;
        self.guard.advance_checkpoint();
        let checkpoint = self.guard.checkpoint();
        let Some(file) = self.file.as_ref().filter(|_| written.as_ref() != Some(&checkpoint))
        else {
            return;
        };
        match file.write(&checkpoint).await {
            Ok(()) => *written = Some(checkpoint),
            Err(error) => {
                if written.take().is_some() {
                    warn!("Cannot write {}: {error}; retrying", file.path().display());
                }
            }
        }
    }

    /// While this controller is a standby, polls the quorum leader to check that their metadata is
    /// consistent.
    pub(crate) async fn poll_leader_for_consistency(
        &self,
        peers: &Peers,
        ports: &BrokerProbeTargets,
    ) -> ! {
        let mut leadership = self.multiplexer.leadership();
        loop {
            let leader = leadership.borrow_and_update().leader.filter(|it| *it != peers.me);
            let polling = async {
                match leader {
                    Some(leader) => self.poll_until_disconnected(leader, peers, ports).await,
                    None => std::future::pending::<()>().await,
                }
            };
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                () = polling => {}
            }
        }
    }

    /// Sends this controller's summary of the metadata that it has seen ([`SeenMetadata`]) to all voters
    /// while no leader is checking it. This reaches a leader that is unknown to this controller,
    /// such as one restored from a backup that does not list this controller as a voter.
    pub(crate) async fn report_to_voters_while_unchecked(&self, peers: &Peers) -> ! {
        let leadership = self.multiplexer.leadership();
        loop {
            let was_checked = timeout(UNCHECKED_MAX, self.checked.notified()).await.is_ok();
            let is_leader = leadership.borrow().leader == Some(peers.me);
            if was_checked || is_leader || self.guard.checkpoint().mark.is_none() {
                continue;
            }
            // Send every peer the summary of the metadata that this controller has seen. Ignore the
            // responses, because they may describe a different metadata store.
            let reports = peers.other_voters().into_iter().map(|id| async move {
                if let Ok(mut client) = peers.connect(id).await {
                    self.send_report(&mut client, peers).await;
                }
            });
            join_all(reports).await;
        }
    }

    /// Polls the leader until the connection fails, then returns after a backoff.
    async fn poll_until_disconnected(
        &self,
        leader: ControllerId,
        peers: &Peers,
        ports: &BrokerProbeTargets,
    ) {
        match peers.connect(leader).await {
            Ok(mut client) => {
                while let Some(reply) = self.send_report(&mut client, peers).await {
                    if is_unregistered_voter(&reply, peers.me) {
                        self.unregistered.notify_waiters();
                    }
                    self.handle_leader_response(reply, ports).await;
                    sleep(until_tick(INTERVAL)).await;
                }
            }
            Err(error) => debug!("Cannot connect to controller {leader}: {error}"),
        }
        sleep(INTERVAL).await;
    }

    async fn send_report(
        &self,
        client: &mut ControllerClient,
        peers: &Peers,
    ) -> Option<DescribeQuorumReply> {
        let mark = self.guard.checkpoint().mark.map(|it| frame::encode(&it)).unwrap_or_default();
        let request = DescribeQuorumRequest {
            cluster_id: peers.cluster_id.to_string(),
            report: Some(StoreReport { node_id: peers.me, mark: mark.into() }),
            ..Default::default()
        };
        let reply = timeout(REQUEST_TIMEOUT, client.describe_quorum(request)).await;
        Some(reply.ok()?.ok()?.into_inner())
    }

    async fn handle_leader_response(&self, reply: DescribeQuorumReply, ports: &BrokerProbeTargets) {
        let accepted = reply.active_id == reply.answered_by;
        if !accepted && reply.store_conflict.is_none() {
            return;
        }
        self.checked.notify_one();
        if self.multiplexer.log_divergence().is_some() {
            // This controller's raft log has diverged from the leader's. If the leader found no
            // conflict in this controller's metadata summary, the summary may predate the
            // divergence. Rebuild it for the next poll.
            if accepted && let Ok((position, image)) = self.multiplexer.read_metadata().await {
                let mark = Some(SeenMetadata::of(position, &image));
                self.guard
                    .set_checkpoint(SeenMetadataCheckpoint { mark, ..self.guard.checkpoint() });
            }
            return;
        }
        self.guard.set_conflict(reply.store_conflict);
        if let Ok((theirs, _)) = frame::decode::<SeenMetadataCheckpoint>(&reply.store_checkpoint)
            && theirs.mark.is_some()
            && (accepted || theirs.rejected.is_some())
        {
            let own =
                theirs.mark.as_ref().filter(|_| accepted).and_then(|it| self.detect_divergence(it));
            self.guard
                .set_checkpoint(SeenMetadataCheckpoint { mark: own.or(theirs.mark), ..theirs });
        }
        if let Ok(brokers) = codec::decode_records(&reply.brokers) {
            ports.update_brokers(&ClusterImage::from_records(&brokers));
        }
    }

    /// Detects that this controller's metadata differs from the leader's at the same epoch and
    /// offset, and then returns a summary of its own metadata. Raft cannot detect this, because it
    /// compares only terms and indexes, which voters restored from backups can reuse.
    fn detect_divergence(&self, leader: &SeenMetadata) -> Option<SeenMetadata> {
        let store = self.multiplexer.current_store().quorum.store();
        let epoch = store.leadership().borrow().epoch;
        let position = leader.position;
        let (_, image) =
            store.recent_images().into_iter().find(|(offset, _)| *offset == position.offset)?;
        if epoch != position.epoch || digest(&image) == leader.digest {
            return None;
        }
        let conflict =
            check_store_has_seen_changes(leader, StoreState::new(position, &image)).err()?;
        (!conflict.kind.is_unrelated()).then(|| SeenMetadata::of(position, &image))
    }
}
