//! The leader of a store that is being prepared: it writes what the active controller decides, and lets the
//! copy serve once its source has been left.
//!
//! It learns everything from the active controller's stream, as brokers do. What it wrote is compared with
//! the source by the fingerprint, and confirmed there.

use std::future::pending;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use metadata::switch::{Hint, Place, follows, takes_over};
use metadata::{
    ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership, Mode, Offset, Position,
    Record, codec,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Streaming;
use tracing::{debug, warn};

use grpc::client::ControllerClient;
use grpc::{ConfirmCopyRequest, DescribeModeRequest, MetadataBatch, WatchRequest};

use super::coordination::Opened;
use super::progress::{Progress, Step};
use crate::epoch;
use crate::peers::Peers;
use crate::watch::{Publication, Snapshot};

const CALL_DEADLINE: Duration = Duration::from_secs(2);
/// Rest before the active controller is looked for again.
const PAUSE: Duration = Duration::from_millis(20);
/// Rest before a store that failed is loaded again.
const STORE_PAUSE: Duration = Duration::from_millis(200);
/// Rest before a copy that ended too early begins again.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// How long the last record of a copy may take to be noted.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// One term of the leader of a copy.
pub(super) struct Copy {
    pub(super) target: Arc<Opened>,
    pub(super) epoch: ControllerEpoch,
    pub(super) source: Arc<Opened>,
    /// The leadership of the source.
    pub(super) active: watch::Receiver<Leadership>,
    pub(super) peers: Peers,
    pub(super) publication: Arc<Publication>,
    pub(super) progress: Arc<Progress>,
}

/// What has arrived from the active controller.
struct Received {
    /// An update of its image has come as a whole.
    completed: bool,
    stopped: Option<Stopped>,
}

/// Why the copy is not followed any further in this connection.
enum Stopped {
    /// Look for the active controller again.
    Ended(String),
    /// The source names this store. The active controller said so, or the source itself did.
    Left(Mode),
    /// What the copy holds must be read again.
    Store(CommitError),
}

impl From<CommitError> for Stopped {
    fn from(error: CommitError) -> Self {
        Self::Store(error)
    }
}

impl From<tonic::Status> for Stopped {
    fn from(status: tonic::Status) -> Self {
        Self::Ended(status.message().to_owned())
    }
}

impl Copy {
    /// Ends when the copy serves, or when this controller does not lead it any more. It is safe to drop it
    /// at any time.
    async fn run(self) {
        loop {
            let error = match self.target.quorum.store().load().await {
                Ok((_, copy)) if self.serves(&copy) => return,
                Ok((_, copy)) => match self.follow(copy).await {
                    Ok(()) => return,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            match error {
                CommitError::Fenced { .. } => return debug!("Stopped copying: {error}"),
                CommitError::Refused(reason) => {
                    self.progress.object(format!("{reason}; cancel with `janus mode abort`"));
                }
                CommitError::Unavailable(reason) => debug!("Reloading the target store: {reason}"),
            }
            sleep(STORE_PAUSE).await;
        }
    }

    fn serves(&self, copy: &ClusterImage) -> bool {
        // A record of an earlier life of this store says nothing.
        let now = |mode: &Arc<Mode>| mode.generation == self.target.generation;
        copy.mode.as_ref().is_some_and(|mode| now(mode) && mode.serves.is(&self.target.store))
    }

    /// Follows one active controller after the other, until the source is left.
    async fn follow(&self, mut copy: ClusterImage) -> Result<(), CommitError> {
        Step::Copying.reached(self.target.generation);
        // What the active controller has sent so far; whole images are large.
        let mut sent = Sent::default();
        loop {
            match self.follow_active(&mut copy, &mut sent).await {
                Stopped::Left(mode) => return self.take_over(copy, mode).await,
                Stopped::Store(error) => return Err(error),
                Stopped::Ended(reason) => debug!("Lost the active controller: {reason}"),
            }
            sleep(PAUSE).await;
        }
    }

    async fn follow_active(&self, copy: &mut ClusterImage, sent: &mut Sent) -> Stopped {
        let mut source = self.source.quorum.mode();
        let left = |source: &mut watch::Receiver<Option<Arc<Mode>>>, copy: &ClusterImage| {
            let mode = source.borrow_and_update().clone()?;
            let stored = copy.mode.as_deref();
            takes_over(&self.target.store, stored, &mode).then(|| Mode::clone(&mode))
        };
        if let Some(mode) = left(&mut source, copy) {
            return Stopped::Left(mode);
        }
        let opened = tokio::select! {
            opened = self.open(sent) => opened,
            Ok(()) = source.changed() => return Stopped::Ended("the source has changed".into()),
        };
        sent.begin();
        let (mut client, mut stream) = match opened {
            Ok(opened) => opened,
            Err(stopped) => return stopped,
        };
        loop {
            let batch = tokio::select! {
                batch = stream.message() => batch,
                Ok(()) = source.changed() => match left(&mut source, copy) {
                    Some(mode) => return Stopped::Left(mode),
                    None => continue,
                },
            };
            // What has arrived is written at once. One commit for each decision would never catch up
            // with a source that commits faster.
            let received = self.receive(batch, &mut stream, copy, sent);
            if received.completed
                && let Err(stopped) = self.catch_up(copy, sent, &mut client).await
            {
                return stopped;
            }
            if let Some(stopped) = received.stopped {
                return stopped;
            }
        }
    }

    /// The metadata stream of the active controller.
    async fn open(
        &self,
        sent: &Sent,
    ) -> Result<(ControllerClient, Streaming<MetadataBatch>), Stopped> {
        let leader = self.active.borrow().leader;
        let leader =
            leader.ok_or_else(|| Stopped::Ended("there is no active controller".into()))?;
        let mut client =
            self.peers.connect(leader).await.map_err(|error| Stopped::Ended(error.to_string()))?;
        let request = WatchRequest {
            cluster_id: self.peers.cluster_id.to_string(),
            broker_id: -1,
            broker_epoch: -1,
            image_epoch: Some(epoch::to_wire(sent.position.epoch)),
            image_offset: sent.position.offset,
        };
        let opened = timeout(CALL_DEADLINE, client.watch(request)).await;
        let stream = opened.map_err(|_| Stopped::Ended("the request timed out".into()))??;
        Ok((client, stream.into_inner()))
    }

    /// Takes this batch, and those that follow it and have arrived already.
    fn receive(
        &self,
        mut batch: Result<Option<MetadataBatch>, tonic::Status>,
        stream: &mut Streaming<MetadataBatch>,
        copy: &ClusterImage,
        sent: &mut Sent,
    ) -> Received {
        let mut completed = false;
        loop {
            let taken = match batch {
                Ok(Some(batch)) if batch.not_active.is_some() => {
                    let left = serde_json::from_str::<Mode>(&batch.left).ok();
                    let left = left
                        .filter(|mode| takes_over(&self.target.store, copy.mode.as_deref(), mode));
                    Err(left.map_or(Stopped::Ended("it is not active".into()), Stopped::Left))
                }
                Ok(Some(batch)) => sent.take(&batch).map_err(Stopped::Ended),
                Ok(None) => Err(Stopped::Ended("its stream ended".into())),
                Err(status) => Err(status.into()),
            };
            match taken {
                Ok(last) => completed |= last,
                Err(stopped) => return Received { completed, stopped: Some(stopped) },
            }
            match stream.message().now_or_never() {
                Some(next) => batch = next,
                None => return Received { completed, stopped: None },
            }
        }
    }

    /// Brings the copy to what was sent, and tells the active controller.
    async fn catch_up(
        &self,
        copy: &mut ClusterImage,
        sent: &mut Sent,
        client: &mut ControllerClient,
    ) -> Result<(), Stopped> {
        self.write(copy, sent).await?;
        if copy.copied != Some(sent.position) {
            return Ok(());
        }
        if copy.fingerprint != sent.image.fingerprint {
            let reason = "the target store contains metadata that the source does not; cancel with `janus mode abort`";
            self.progress.object(reason.into());
            // If it were confirmed, the active controller would stop deciding again and again, in vain.
            return Ok(());
        }
        let request = ConfirmCopyRequest {
            cluster_id: self.peers.cluster_id.to_string(),
            target: serde_json::to_string(&self.target.store).expect("a store's name is JSON"),
            epoch: Some(epoch::to_wire(sent.position.epoch)),
            offset: sent.position.offset,
            fingerprint: copy.fingerprint.value(),
            records_copied: self.progress.report().records_copied,
        };
        let mut request = tonic::Request::new(request);
        request.set_timeout(CALL_DEADLINE);
        client.confirm_copy(request).await?;
        if !std::mem::replace(&mut sent.confirmed, true) {
            Step::Copied.reached(self.target.generation);
        }
        Ok(())
    }

    /// Brings the copy to what was sent, unless that is older or meant for another store.
    async fn write(&self, copy: &mut ClusterImage, sent: &Sent) -> Result<(), CommitError> {
        let Some(mode) = sent.image.mode.as_deref() else { return Ok(()) };
        let copied = copy.copied.unwrap_or_default();
        if !follows(&self.target.store, copy.mode.as_deref(), &copied, mode, &sent.position) {
            return Ok(());
        }
        // The copy itself must say first that it does not serve. Its position comes last: half a
        // difference is no progress.
        let (first, rest): (Vec<_>, Vec<_>) = copy
            .delta(&sent.image)
            .into_iter()
            .filter(|record| !matches!(record, Record::Copied(_)))
            .partition(|record| matches!(record, Record::Mode(_)));
        let mut records: Vec<Record> = first.into_iter().chain(rest).collect();
        records.push(Record::Copied(sent.position));
        let store = self.target.quorum.store();
        for batch in codec::batches(&records) {
            store.commit(self.epoch, batch).await?;
            batch.iter().for_each(|record| copy.apply(record));
            self.progress.report().records_copied += batch.len() as u64;
        }
        // If this controller takes over, it sends brokers that have this image the difference only.
        let Position { epoch, offset } = sent.position;
        self.publication.remember(Snapshot { epoch, offset, image: Arc::new(sent.image.clone()) });
        Ok(())
    }

    /// The last record of the source is the last of the copy, too: with it this store serves.
    async fn take_over(&self, mut copy: ClusterImage, mode: Mode) -> Result<(), CommitError> {
        let generation = mode.generation;
        let record = [Record::Mode(mode)];
        let offset: Offset = self.target.quorum.store().commit(self.epoch, &record).await?;
        copy.apply(&record[0]);
        let mut written = self.target.written.lock().unwrap_or_else(PoisonError::into_inner);
        *written = Some((self.epoch, offset, copy));
        self.progress.take_over(generation);
        Step::Serving.reached(generation);
        Ok(())
    }
}

/// The task that writes the copy, while this controller leads it.
#[derive(Default)]
pub(super) struct Copying {
    epoch: Option<ControllerEpoch>,
    task: JoinSet<()>,
}

impl Copying {
    pub(super) fn lead(
        &mut self,
        epoch: Option<ControllerEpoch>,
        copy: impl FnOnce(ControllerEpoch) -> Copy,
    ) {
        if self.epoch != epoch {
            self.task.abort_all();
            self.task = JoinSet::new();
            self.epoch = epoch;
        }
        if let Some(epoch) = epoch.filter(|_| self.task.is_empty()) {
            self.task.spawn(copy(epoch).run());
        }
    }

    /// Returns when the task has ended too early.
    pub(super) async fn failed(&mut self) {
        if self.task.join_next().await.is_none() {
            pending::<()>().await;
        }
        sleep(RESTART_PAUSE).await;
    }

    /// The copy serves. Waits until its task has noted that, too.
    pub(super) async fn finish(&mut self) {
        if timeout(ENDS_WITHIN, self.task.join_next()).await.is_err() {
            warn!("The target store is serving, but the copy task has not finished");
        }
        self.stop().await;
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
        self.epoch = None;
    }
}

/// The image of the active controller, as its stream builds it.
#[derive(Default)]
struct Sent {
    image: ClusterImage,
    position: Position,
    /// Of an update that has not come as a whole.
    records: Vec<Record>,
    full: bool,
    /// It has heard that the copy held all of this once.
    confirmed: bool,
}

impl Sent {
    /// A new stream: what the one before left unfinished is worth nothing.
    fn begin(&mut self) {
        self.records.clear();
        self.full = false;
    }

    /// Whether the batch completes an update.
    fn take(&mut self, batch: &MetadataBatch) -> Result<bool, String> {
        self.full |= batch.full;
        self.records
            .extend(codec::decode_records(&batch.records).map_err(|error| error.to_string())?);
        if !batch.last {
            return Ok(false);
        }
        if std::mem::take(&mut self.full) {
            self.image = ClusterImage::default();
        }
        std::mem::take(&mut self.records).iter().for_each(|record| self.image.apply(record));
        let epoch = epoch::from_wire(batch.epoch).unwrap_or_default();
        self.position = Position { epoch, offset: batch.offset };
        let found = self.image.fingerprint.value();
        if batch.fingerprint.is_some_and(|expected| expected != found) {
            *self = Self::default();
            return Err("what it sent does not lead to its image".into());
        }
        Ok(true)
    }
}

/// What a controller remembers of the mode; `None`: it does not say.
pub(crate) async fn ask_hint(peers: &Peers, endpoint: &str) -> Option<(ControllerId, Hint)> {
    let mut client = peers.connect_to(endpoint).await.ok()?;
    let cluster_id = peers.cluster_id.to_string();
    let mut request = tonic::Request::new(DescribeModeRequest { cluster_id });
    request.set_timeout(CALL_DEADLINE);
    let reply = client.describe_mode(request).await.ok()?.into_inner();
    Some((reply.answered_by, serde_json::from_str(&reply.hint).ok()?))
}
