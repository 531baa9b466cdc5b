//! Tracks whether the metadata store is consistent with the metadata that servers have seen before.
//! The controller's tasks share this state.

use std::sync::{Arc, Mutex, MutexGuard};

use grpc::{DescribeQuorumReply, DescribeQuorumRequest};
use metadata::identity::{
    SeenMetadata, StoreConflict, StoreState, check_store_has_seen_changes, digest, frame,
};
use metadata::migration::MigrationRequired;
use metadata::{Broker, Record, TermStart, codec};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{error, info, warn};
use util::locks;

use super::checkpoint::SeenMetadataCheckpoint;
use super::evidence::{SeenMetadataReport, SeenMetadataReports};
use crate::watch::{BrokerStreams, CommittedImage, MetadataPublisher};

const EDITED: &str = "metadata store was edited by another ZooKeeper client and will be rejected at the next \
    controller election; `janus metadata verify` shows the changes to undo";

/// Decides whether this controller may serve metadata from its store.
#[derive(Debug)]
pub struct StoreConsistencyGuard {
    publication: Arc<MetadataPublisher>,
    connections: BrokerStreams,
    state: Mutex<GuardState>,
    disputed: Notify,
}

#[derive(Debug, Default)]
struct GuardState {
    evidence: SeenMetadataReports,
    /// Identifies this controller's latest term as leader, and the metadata offset where it began.
    start: Option<TermStart>,
    conflict: Option<grpc::StoreConflict>,
    /// Whether another ZooKeeper client has edited the metadata znodes since this controller was
    /// last elected.
    edited: bool,
}

impl StoreConsistencyGuard {
    pub fn new(publication: Arc<MetadataPublisher>, connections: BrokerStreams) -> Self {
        Self { publication, connections, state: Mutex::default(), disputed: Notify::new() }
    }

    /// Checks that the metadata just loaded from the store is consistent with what the servers have
    /// seen. A new leader calls this before it publishes or writes anything.
    pub(crate) fn check_loaded_store(
        &self,
        loaded: &CommittedImage,
        start: TermStart,
    ) -> Result<(), StoreConflict> {
        let mut state = self.lock_and_expire_reports();
        (state.start, state.edited) = (Some(start), false);
        state.evidence.check_loaded_store(store_state(loaded, Some(start)))?;
        drop(state);
        self.set_conflict(None);
        Ok(())
    }

    /// Returns when a server reports having seen metadata that conflicts with what this controller
    /// has published.
    pub(crate) async fn wait_for_conflict_report(&self) {
        self.disputed.notified().await;
    }

    /// Checks the committed metadata again after a server reported having seen conflicting
    /// metadata. On an error, this controller must stop being active. Call this only while no
    /// commit is in flight.
    pub(crate) fn recheck_store(&self, committed: &CommittedImage) -> Result<(), StoreConflict> {
        let mut state = self.lock_and_expire_reports();
        let start = state.start;
        let check = |mark: &SeenMetadata| self.check_seen_metadata(mark, committed, start);
        state.evidence.check_against_reports(
            store_state(committed, start),
            self.connections.total_stream_count(),
            check,
        )
    }

    /// Updates this controller's checkpoint (its summary of the newest metadata seen) to the
    /// metadata that it has last published.
    ///
    /// The first update waits until a broker has connected. Otherwise a first start with a wrong
    /// ZooKeeper chroot would make this controller reject the correct chroot later.
    pub(crate) fn advance_checkpoint(&self) {
        let Some(current) = self.publication.current() else { return };
        let mut state = self.lock_and_expire_reports();
        let SeenMetadataCheckpoint { mark, rejected } = &mut state.evidence.checkpoint;
        if rejected.is_none() && (mark.is_some() || self.connections.total_stream_count() > 0) {
            *mark = Some(SeenMetadata::of(current.position(), &current.image));
        }
    }

    /// Whether this controller has served or followed any metadata, with which it compares a store.
    pub(crate) fn has_seen_metadata(&self) -> bool {
        self.lock_and_expire_reports().evidence.checkpoint.mark.is_some()
    }

    /// Reports to operators and other servers that this controller refuses to use the store.
    pub(crate) fn report_rejected_store(&self, conflict: &StoreConflict) {
        self.set_conflict(Some(grpc::StoreConflict {
            message: conflict.to_string(),
            halted: true,
            needs_migration: false,
        }));
    }

    /// Describes the inconsistency that this controller has found in the metadata store, if any.
    pub(crate) fn conflict(&self) -> Option<String> {
        let state = self.lock_and_expire_reports();
        let edited = state.edited && self.publication.current().is_some();
        state
            .conflict
            .as_ref()
            .map(|it| it.message.clone())
            .or_else(|| edited.then(|| EDITED.into()))
    }

    /// Checks a DescribeQuorum request, in which the sender summarizes the newest metadata that it
    /// has seen, against this controller's metadata. Adds the result to `reply`, and keeps the
    /// summary for later checks. On a conflict, `reply` names no active controller, so that the
    /// sender does not register.
    pub(crate) fn record_report_and_fill_reply(
        &self,
        request: &DescribeQuorumRequest,
        reply: &mut DescribeQuorumReply,
    ) {
        let is_standby = request.report.is_some() && !request.seeks_active;
        if is_standby {
            self.advance_checkpoint();
        }
        let mut state = self.lock_and_expire_reports();
        if let Some(sent) = &request.report {
            let (is_broker, received) = (request.seeks_active, Instant::now());
            let mark = frame::decode(&sent.mark).ok();
            let report = mark.map(|(mark, _)| SeenMetadataReport { mark, is_broker, received });
            state.evidence.record(sent.node_id, report);
        }
        if is_standby {
            reply.store_checkpoint = frame::encode(&state.evidence.checkpoint).into();
        }
        let Some(current) = self.publication.current() else {
            reply.store_conflict = state.conflict.clone().filter(|it| it.halted);
            if reply.store_conflict.is_some() {
                reply.active_id = -1;
            }
            return;
        };
        if current.image.needs_migration() && !is_standby {
            let message = MigrationRequired(current.image.janus_version()).to_string();
            reply.store_conflict =
                Some(grpc::StoreConflict { message, halted: true, needs_migration: true });
        }
        let conflict = |report: &SeenMetadataReport| {
            self.check_seen_metadata(&report.mark, &current, state.start).err()
        };
        let reports = &state.evidence.reports;
        let Some(sent) = &request.report else {
            if state.edited {
                let message = EDITED.into();
                reply.store_conflict = Some(grpc::StoreConflict { message, ..Default::default() });
            }
            let rejecting = reports.iter().filter(|(_, report)| conflict(report).is_some());
            reply.store_rejected_by =
                rejecting.map(|(id, report)| report.sender_name(*id)).collect();
            return;
        };
        if let Some(conflict) = reports.get(&sent.node_id).and_then(conflict) {
            self.disputed.notify_one();
            (reply.active_id, reply.store_conflict) = (-1, None);
            // Report the conflict to the sender only if its metadata comes from a different
            // metadata store. Any other conflict may just mean that this controller has lost its
            // leadership, so `ActiveControllerDriver` checks that first.
            if conflict.kind.is_unrelated() {
                let message = conflict.to_string();
                reply.store_conflict = Some(grpc::StoreConflict { message, ..Default::default() });
            }
        } else if is_standby {
            let brokers =
                current.image.brokers.values().map(|it| Record::Broker(Broker::clone(it)));
            reply.brokers = codec::encode_records(&brokers.collect::<Vec<_>>()).into();
        }
    }

    pub(super) fn set_conflict(&self, conflict: Option<grpc::StoreConflict>) {
        let mut state = self.lock_and_expire_reports();
        match &conflict {
            _ if conflict == state.conflict => {}
            Some(conflict) => error!("Not serving: {}", conflict.message),
            None => info!("The metadata store conflict is resolved"),
        }
        state.conflict = conflict;
    }

    pub(super) fn set_externally_edited(&self, edited: bool) {
        if !std::mem::replace(&mut self.lock_and_expire_reports().edited, edited) && edited {
            warn!("The {EDITED}");
        }
    }

    pub(super) fn checkpoint(&self) -> SeenMetadataCheckpoint {
        self.lock_and_expire_reports().evidence.checkpoint.clone()
    }

    pub(super) fn set_checkpoint(&self, checkpoint: SeenMetadataCheckpoint) {
        self.lock_and_expire_reports().evidence.checkpoint = checkpoint;
    }

    fn check_seen_metadata(
        &self,
        mark: &SeenMetadata,
        now: &CommittedImage,
        start: Option<TermStart>,
    ) -> Result<(), StoreConflict> {
        let then = self
            .publication
            .find_cached_image(mark.position.epoch.generation, mark.position.offset);
        let in_term = |it: &CommittedImage| {
            start.is_some_and(|start| it.epoch == start.epoch && it.offset >= start.offset)
        };
        let digest_at_mark = then.filter(in_term).map(|it| digest(&it.image));
        check_store_has_seen_changes(mark, StoreState { digest_at_mark, ..store_state(now, start) })
    }

    fn lock_and_expire_reports(&self) -> MutexGuard<'_, GuardState> {
        let mut state = locks::lock(&self.state);
        state.evidence.expire(Instant::now());
        state
    }
}

fn store_state(snapshot: &CommittedImage, start: Option<TermStart>) -> StoreState<'_> {
    StoreState { start, ..StoreState::new(snapshot.position(), &snapshot.image) }
}
