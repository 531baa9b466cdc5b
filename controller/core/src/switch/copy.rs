//! The task that the leader of the target store runs in a mode switch. It replicates the active
//! controller's metadata, and activates the target once the source store has the record that
//! commits the switch (the commit record).
//!
//! It reads the active controller's metadata stream, as brokers do, compares the fingerprints of
//! the copy and the source, and confirms the copy to the active controller. A confirmation may be
//! outdated by the commit point, so the copy is compared once more before it serves, and is
//! rewritten from the source if it differs.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use grpc::client::ControllerClient;
use grpc::{ConfirmCopyRequest, DescribeModeRequest, MetadataBatch, WatchRequest};
use metadata::switch::{StoreHint, StoreId, accepts_copy, should_take_over};
use metadata::target::check_overwrite;
use metadata::{
    ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership, ModeRecord, Offset,
    Position, Record, StoreLocation, codec,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Streaming;
use tracing::{debug, warn};
use util::locks;

use super::multiplexer::OpenStore;
use super::progress::{SwitchPhase, SwitchProgress};
use super::source_image::SourceImage;
use crate::epoch;
use crate::peers::Peers;
use crate::watch::{CommittedImage, MetadataPublisher};

const CALL_DEADLINE: Duration = Duration::from_secs(2);
/// The backoff before reconnecting to the active controller.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(20);
/// The backoff before reloading the target store after a failure.
const RELOAD_BACKOFF: Duration = Duration::from_millis(200);
/// The backoff before restarting a copy task that ended early.
const RESTART_BACKOFF: Duration = Duration::from_millis(500);
/// How long to wait for the metadata copy task to exit after the mode switch has completed.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the active controller's last message once the mode switch is committed.
/// That message has a hash of the metadata, which saves rereading the old store for comparison.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// The task that copies the cluster metadata into the target store of a mode switch. It runs on
/// that store's leader, for one term.
pub(super) struct CopyTask {
    pub(super) target: Arc<OpenStore>,
    pub(super) epoch: ControllerEpoch,
    pub(super) source: Arc<OpenStore>,
    /// Metadata stores with a generation number below this were abandoned by `janus mode recover`.
    pub(super) lost_before: u32,
    /// The current leader and epoch of the store that the metadata is copied from.
    pub(super) active: watch::Receiver<Leadership>,
    pub(super) peers: Peers,
    pub(super) publication: Arc<MetadataPublisher>,
    pub(super) progress: Arc<SwitchProgress>,
}

/// Which checks the target store of a mode switch has passed since it was loaded.
#[derive(Clone, Copy, PartialEq)]
enum TargetVerification {
    Nothing,
    /// The existing contents of the target store are safe to overwrite.
    Ownership,
    /// The complete copied metadata was read back from the target and matched.
    Copy,
}

/// The result of reading the available batches from the active controller's stream.
struct StreamReadOutcome {
    /// Whether at least one complete image update was received.
    completed: bool,
    stopped: Option<StopReason>,
}

/// Why copying the metadata from the active controller stopped.
enum StopReason {
    /// The stream failed or ended. The task must reconnect to the active controller.
    Ended(String),
    /// The mode switch was committed in the source store, with this record. The second field is the
    /// fingerprint (hash) of the final metadata. It is set only if the active controller reported
    /// the commit.
    Left(ModeRecord, Option<u64>),
    /// Reading or writing a metadata store failed. The target store of the mode switch must be
    /// reloaded.
    Store(CommitError),
}

impl From<CommitError> for StopReason {
    fn from(error: CommitError) -> Self {
        Self::Store(error)
    }
}

impl From<tonic::Status> for StopReason {
    fn from(status: tonic::Status) -> Self {
        Self::Ended(status.message().to_owned())
    }
}

impl CopyTask {
    /// Copies the metadata until the mode switch completes or this controller stops leading the
    /// target store. Cancellation safe.
    async fn run(self) {
        loop {
            let error = match self.target.quorum.store().load().await {
                Ok((_, copy)) if self.target_is_serving(&copy) => return,
                Ok((_, copy)) => match self.copy_until_switch_completes(copy).await {
                    Ok(()) => return,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            match error {
                CommitError::Fenced { .. } => return debug!("Stopped copying: {error}"),
                CommitError::Refused(reason) => {
                    self.progress
                        .report_problem(format!("{reason}; cancel with `janus mode abort`"));
                }
                CommitError::Unavailable(reason) => debug!("Reloading the target store: {reason}"),
            }
            sleep(RELOAD_BACKOFF).await;
        }
    }

    fn target_is_serving(&self, copy: &ClusterImage) -> bool {
        // Ignore a mode record that is left over from an earlier use of the target store.
        let now = |mode: &Arc<ModeRecord>| mode.generation == self.target.generation;
        copy.mode
            .as_ref()
            .is_some_and(|mode| now(mode) && mode.serves.is_same_as(&self.target.store))
    }

    fn commits_this_switch(&self, copy: &ClusterImage, mode: &ModeRecord) -> bool {
        mode.generation == self.target.generation
            && should_take_over(&self.target.store, copy.mode.as_deref(), mode)
    }

    /// Copies the metadata from the active controller, across failovers, until the mode switch
    /// commits.
    async fn copy_until_switch_completes(&self, mut copy: ClusterImage) -> Result<(), CommitError> {
        SwitchPhase::Copying.log_reached(self.target.generation, &self.target.store);
        // Keep the received image across connections, because a full image is large.
        let mut sent = SourceImage::default();
        let mut verified = TargetVerification::Nothing;
        loop {
            match self.copy_from_active_controller(&mut copy, &mut sent, &mut verified).await {
                StopReason::Left(mode, fingerprint) => {
                    if fingerprint != Some(copy.fingerprint.value()) {
                        self.verify_or_recopy_from_source(&mut copy, &mode).await?;
                    }
                    return self.complete_switch(copy, mode).await;
                }
                StopReason::Store(error) => return Err(error),
                StopReason::Ended(reason) => debug!("Lost the active controller: {reason}"),
            }
            sleep(RECONNECT_BACKOFF).await;
        }
    }

    async fn copy_from_active_controller(
        &self,
        copy: &mut ClusterImage,
        sent: &mut SourceImage,
        verified: &mut TargetVerification,
    ) -> StopReason {
        let mut source = self.source.quorum.subscribe_mode_record();
        let left = |source: &mut watch::Receiver<Option<Arc<ModeRecord>>>, copy: &ClusterImage| {
            let mode = source.borrow_and_update().clone()?;
            self.commits_this_switch(copy, &mode).then(|| ModeRecord::clone(&mode))
        };
        if let Some(mode) = left(&mut source, copy) {
            return StopReason::Left(mode, None);
        }
        let opened = tokio::select! {
            opened = self.open_metadata_stream(sent) => opened,
            Ok(()) = source.changed() => return StopReason::Ended("the source has changed".into()),
        };
        sent.discard_partial_update();
        let (mut client, mut stream) = match opened {
            Ok(opened) => opened,
            Err(stopped) => return stopped,
        };
        let initial = copy.clone();
        let mut left_silently = pin!(async {
            while source.changed().await.is_ok() {
                if let Some(mode) = left(&mut source, &initial) {
                    sleep(LAST_MESSAGE_TIMEOUT).await;
                    return mode;
                }
            }
            pending().await
        });
        loop {
            let batch = tokio::select! {
                biased;
                batch = stream.message() => batch,
                mode = &mut left_silently => return StopReason::Left(mode, None),
            };
            // Write all received updates together. With one commit per update, the copy would never
            // catch up with a source that commits faster.
            let received = self.apply_ready_batches(batch, &mut stream, copy, sent);
            if received.completed
                && let Err(stopped) =
                    self.write_and_confirm_copy(copy, sent, verified, &mut client).await
            {
                return stopped;
            }
            if let Some(stopped) = received.stopped {
                return stopped;
            }
        }
    }

    async fn open_metadata_stream(
        &self,
        sent: &SourceImage,
    ) -> Result<(ControllerClient, Streaming<MetadataBatch>), StopReason> {
        let leader = self.active.borrow().leader;
        let leader =
            leader.ok_or_else(|| StopReason::Ended("there is no active controller".into()))?;
        let mut client = self
            .peers
            .connect(leader)
            .await
            .map_err(|error| StopReason::Ended(error.to_string()))?;
        let request = WatchRequest {
            cluster_id: self.peers.cluster_id.to_string(),
            broker_id: -1,
            broker_epoch: -1,
            image_epoch: Some(epoch::to_wire(sent.position.epoch)),
            image_offset: sent.position.offset,
            image_fingerprint: Some(sent.image.fingerprint.value()),
        };
        let opened = timeout(CALL_DEADLINE, client.watch(request)).await;
        let stream = opened.map_err(|_| StopReason::Ended("the request timed out".into()))??;
        Ok((client, stream.into_inner()))
    }

    /// Applies `batch` and all further batches that have already arrived.
    fn apply_ready_batches(
        &self,
        mut batch: Result<Option<MetadataBatch>, tonic::Status>,
        stream: &mut Streaming<MetadataBatch>,
        copy: &ClusterImage,
        sent: &mut SourceImage,
    ) -> StreamReadOutcome {
        let mut completed = false;
        loop {
            let taken = match batch {
                Ok(Some(batch)) if batch.not_active.is_some() => {
                    let left = serde_json::from_str::<ModeRecord>(&batch.left).ok();
                    let left = left.filter(|mode| self.commits_this_switch(copy, mode));
                    let left = left.map(|mode| StopReason::Left(mode, batch.fingerprint));
                    Err(left.unwrap_or_else(|| StopReason::Ended("it is not active".into())))
                }
                Ok(Some(batch)) => {
                    sent.add_batch(&batch).map_err(|error| StopReason::Ended(error.to_string()))
                }
                Ok(None) => Err(StopReason::Ended("its stream ended".into())),
                Err(status) => Err(status.into()),
            };
            match taken {
                Ok(last) => completed |= last,
                Err(stopped) => return StreamReadOutcome { completed, stopped: Some(stopped) },
            }
            match stream.message().now_or_never() {
                Some(next) => batch = next,
                None => return StreamReadOutcome { completed, stopped: None },
            }
        }
    }

    /// Writes the active controller's metadata to the target store of the mode switch, and reports
    /// the copied position to the active controller.
    async fn write_and_confirm_copy(
        &self,
        copy: &mut ClusterImage,
        sent: &SourceImage,
        verified: &mut TargetVerification,
        client: &mut ControllerClient,
    ) -> Result<(), StopReason> {
        if *verified == TargetVerification::Nothing {
            let generation = sent.image.mode.as_ref().map(|mode| mode.generation + 1);
            if generation != Some(self.target.generation) {
                return Ok(());
            }
            check_overwrite(&sent.image, &self.target.store, copy, self.lost_before)
                .map_err(|error| CommitError::Refused(error.to_string()))?;
            *verified = TargetVerification::Ownership;
        }
        self.write_image_if_accepted(copy, sent).await?;
        if copy.copied != Some(sent.position) {
            return Ok(());
        }
        if copy.fingerprint != sent.image.fingerprint {
            let reason = "the target store contains metadata that the source does not; cancel with `janus mode abort`";
            self.progress.report_problem(reason.into());
            // Do not report the target store as caught up, or the active controller would keep
            // pausing metadata changes for a mode switch that cannot complete.
            return Ok(());
        }
        if *verified != TargetVerification::Copy {
            // Verify the target store before first reporting it as caught up, so that this read
            // happens before metadata changes are paused.
            self.verify_target_contents(copy).await?;
            *verified = TargetVerification::Copy;
            SwitchPhase::Copied.log_reached(self.target.generation, &self.target.store);
        }
        let request = ConfirmCopyRequest {
            cluster_id: self.peers.cluster_id.to_string(),
            target: serde_json::to_string(&self.target.store).expect("a store's name is JSON"),
            epoch: Some(epoch::to_wire(sent.position.epoch)),
            offset: sent.position.offset,
            fingerprint: copy.fingerprint.value(),
            records_copied: self.progress.lock_status().records_copied,
        };
        recorder::record_store(recorder::StoreEvent::Copied {
            generation: self.target.generation,
            source_offset: request.offset,
            records: request.records_copied,
        });
        let mut request = tonic::Request::new(request);
        request.set_timeout(CALL_DEADLINE);
        client.confirm_copy(request).await?;
        Ok(())
    }

    /// Writes the active controller's metadata (`sent`) to the target store. Skips metadata that is
    /// older than the target's, or that belongs to a mode switch to a different store.
    async fn write_image_if_accepted(
        &self,
        copy: &mut ClusterImage,
        sent: &SourceImage,
    ) -> Result<(), CommitError> {
        let Some(mode) = sent.image.mode.as_deref() else { return Ok(()) };
        let copied = copy.copied.unwrap_or_default();
        if !accepts_copy(&self.target.store, copy.mode.as_deref(), &copied, mode, &sent.position) {
            return Ok(());
        }
        self.write_delta(copy, &sent.image, sent.position).await?;
        // Cache the image, so that if this controller becomes active, brokers that have it need
        // only a delta.
        let Position { epoch, offset } = sent.position;
        self.publication.cache_image(CommittedImage {
            epoch,
            offset,
            image: Arc::new(sent.image.clone()),
        });
        Ok(())
    }

    /// Commits the difference between `copy` (the target store's contents) and `image` to the
    /// target store. Also records `position`, the position of `image` in the source store.
    async fn write_delta(
        &self,
        copy: &mut ClusterImage,
        image: &ClusterImage,
        position: Position,
    ) -> Result<(), CommitError> {
        // Write `Record::Mode` first, because it marks the target store as not yet in use. Write
        // `Record::Copied` last, so that a partly written delta does not count as copied.
        let (first, rest): (Vec<_>, Vec<_>) = copy
            .delta(image)
            .into_iter()
            .filter(|record| !matches!(record, Record::Copied(_)))
            .partition(|record| matches!(record, Record::Mode(_)));
        let mut records: Vec<Record> = first.into_iter().chain(rest).collect();
        records.push(Record::Copied(position));
        let store = self.target.quorum.store();
        for batch in codec::split_into_batches(&records) {
            store.commit(self.epoch, batch).await?;
            batch.iter().for_each(|record| copy.apply(record));
            self.progress.lock_status().records_copied += batch.len() as u64;
        }
        Ok(())
    }

    /// Checks that the target store really contains `expected`.
    async fn verify_target_contents(&self, expected: &ClusterImage) -> Result<(), CommitError> {
        let (_, stored) = self.target.quorum.store().load().await?;
        if stored.fingerprint != expected.fingerprint {
            return Err(self.report_blocked(
                "the target store does not contain what was written to it".into(),
            ));
        }
        Ok(())
    }

    /// Compares the target's copy of the metadata with the source store, and rewrites the copy if
    /// they differ. `last` is the record that committed the switch.
    async fn verify_or_recopy_from_source(
        &self,
        copy: &mut ClusterImage,
        last: &ModeRecord,
    ) -> Result<(), CommitError> {
        let (position, mut source) = self.source.quorum.read_metadata().await.map_err(|error| {
            self.report_blocked(format!(
                "cannot read the source store to verify the copy: {error}; if that store is \
                 lost, run `janus mode recover`"
            ))
        })?;
        if source.mode.as_deref() != Some(last) {
            return Err(CommitError::Unavailable("the source store has not caught up".into()));
        }
        let mut finished = copy.clone();
        finished.apply(&Record::Mode(last.clone()));
        if finished.fingerprint == source.fingerprint {
            return Ok(());
        }
        // Accept the difference if the target is a raft store that has copied every commit up to
        // the switch. A raft log cannot be edited by hand, so the difference must come from a
        // manual edit of the source in ZooKeeper.
        let is_complete = copy.copied.is_some_and(|copied| copied.offset + 1 == position.offset);
        if is_complete && matches!(self.target.store, StoreLocation::Raft { .. }) {
            warn!("Ignoring changes that another client made to the source store");
            return Ok(());
        }
        // Mark the mode switch as still in progress in the metadata to be copied, so that the
        // target store is not used before it is complete.
        source.apply(&Record::Mode(ModeRecord {
            generation: self.source.generation,
            serves: self.source.store.clone(),
            next: Some(self.target.store.clone()),
            left_at_ms: 0,
        }));
        check_overwrite(&source, &self.target.store, copy, self.lost_before).map_err(|error| {
            self.report_blocked(format!("run `janus mode recover` before switching again: {error}"))
        })?;
        self.check_never_served(&source).await?;
        warn!(
            "The target store lost metadata that it had confirmed; copying again from the source store"
        );
        self.write_delta(copy, &source, position).await?;
        self.verify_target_contents(&source).await
    }

    /// Checks that the cluster has never served from the target store, because overwriting the
    /// store would lose the changes made there. Every controller must confirm this, since a single
    /// controller may be the only one to have seen the store in use.
    async fn check_never_served(&self, source: &ClusterImage) -> Result<(), CommitError> {
        for controller in source.controllers.values() {
            if controller.id == self.peers.me {
                continue;
            }
            let endpoint = self.peers.mapped_address(controller.id, &controller.endpoint);
            let response = fetch_store_hint(&self.peers, &endpoint).await;
            if !response.is_some_and(|(id, hint)| {
                id == controller.id && hint.generation < self.target.generation
            }) {
                return Err(self.report_blocked(format!(
                    "the target store lost its copy, and controller {} does not confirm that the \
                     copy never served; start that controller, or run `janus mode recover`",
                    controller.id
                )));
            }
        }
        Ok(())
    }

    /// Shows `problem` in `janus mode status`, and returns an error that restarts the copying.
    fn report_blocked(&self, problem: String) -> CommitError {
        self.progress.report_problem(problem.clone());
        CommitError::Unavailable(problem)
    }

    /// Completes the mode switch by writing `mode`, already committed in the source store, to the
    /// target store. The cluster uses the target store from then on.
    async fn complete_switch(
        &self,
        mut copy: ClusterImage,
        mode: ModeRecord,
    ) -> Result<(), CommitError> {
        let generation = mode.generation;
        let mut records = vec![Record::Mode(mode)];
        if mutants::active(mutants::Mutant::LoseLevelInSwitch) && copy.feature_levels.is_some() {
            records.push(Record::FeatureLevels(Default::default()));
        }
        let offset: Offset = self.target.quorum.store().commit(self.epoch, &records).await?;
        records.iter().for_each(|record| copy.apply(record));
        let mut written = locks::lock(&self.target.written);
        *written = Some((self.epoch, offset, copy));
        self.progress.record_takeover(generation);
        SwitchPhase::Serving.log_reached(generation, &self.target.store);
        Ok(())
    }
}

/// The handle of the task that copies the metadata in a mode switch. It runs while this controller
/// leads the target store.
#[derive(Default)]
pub(super) struct CopyTaskHandle {
    epoch: Option<ControllerEpoch>,
    task: JoinSet<()>,
    /// When to restart the metadata copy task after a failure.
    restart_at: Option<Instant>,
}

impl CopyTaskHandle {
    pub(super) fn run_in_epoch(
        &mut self,
        epoch: Option<ControllerEpoch>,
        copy: impl FnOnce(ControllerEpoch) -> CopyTask,
    ) {
        if self.epoch != epoch {
            self.task.abort_all();
            self.task = JoinSet::new();
            (self.epoch, self.restart_at) = (epoch, None);
        }
        if let Some(epoch) = epoch.filter(|_| self.task.is_empty() && self.restart_at.is_none()) {
            self.task.spawn(copy(epoch).run());
        }
    }

    /// Waits for the metadata copy task to exit unexpectedly, and then for the restart backoff.
    /// Cancel-safe.
    pub(super) async fn wait_for_failure(&mut self) {
        if self.task.join_next().await.is_some() {
            self.restart_at = Some(Instant::now() + RESTART_BACKOFF);
        }
        let Some(restart_at) = self.restart_at else { return pending().await };
        sleep_until(restart_at).await;
        self.restart_at = None;
    }

    /// Waits for the metadata copy task to exit after the mode switch has completed.
    pub(super) async fn wait_then_stop(&mut self) {
        if timeout(FINISH_TIMEOUT, self.task.join_next()).await.is_err() {
            warn!("The target store is serving, but the copy task has not finished");
        }
        self.stop().await;
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
        self.epoch = None;
    }
}

/// Fetches a controller's id and its hint (which store it believes holds the metadata). Returns
/// `None` if there is no valid response.
pub(crate) async fn fetch_store_hint(
    peers: &Peers,
    endpoint: &str,
) -> Option<(ControllerId, StoreHint)> {
    let mut client = peers.connect_unverified(endpoint).await.ok()?;
    let cluster_id = peers.cluster_id.to_string();
    let mut request = tonic::Request::new(DescribeModeRequest { cluster_id });
    request.set_timeout(CALL_DEADLINE);
    let reply = client.describe_mode(request).await.ok()?.into_inner();
    Some((reply.answered_by, serde_json::from_str(&reply.hint).ok()?))
}
