//! The replicated state machine: the cluster image, in memory, on every controller.
//!
//! Standbys apply entries as the leader commits them, so a new leader has nothing to load.
//!
//! The image never changes on the raft thread, which must keep sending heartbeats. The size of a
//! batch does not tell how long it takes: a few bytes delete a topic with all its partitions.
//!
//! The active controller has applied its own batch before it commits it. Its state machine adopts
//! that image, so the two also share their memory.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use futures::{Stream, TryStreamExt};
use metadata::codec::decode_records;
use metadata::{
    ClusterImage, CommitError, ControllerEpoch, ModeRecord, Offset, PreparedCommit, Record, switch,
};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use tokio::sync::watch;
use util::locks;

use crate::snapshot::{self, SnapshotFile};
use crate::storage::BlockingWorkMode;
use crate::types::{
    ApplyResult, Batch, Entry, FormatError, LogId, Membership, SnapshotMeta, TypeConfig,
};

type MachineSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// How many entries a blocking thread applies at once, so that replaying a long log needs few
/// thread switches.
const CHUNK_ENTRIES_MAX: usize = 64;
/// How many recent metadata images are kept, so that a new active controller can send brokers only
/// the changes that they missed. The images share all unchanged data.
const RECENT_IMAGES: usize = 16;

/// The state that results from the entries applied so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub applied: Option<LogId>,
    pub membership: Membership,
    /// The controller epoch of the last batch that was applied.
    pub epoch: ControllerEpoch,
    pub image: ClusterImage,
    /// The index of the newest entry that changed the image.
    pub offset: Offset,
}

impl State {
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    pub(crate) fn apply_entry(
        &mut self,
        Entry { log_id, payload }: Entry,
        prepared: Option<&PreparedCommit>,
    ) -> io::Result<ApplyResult> {
        let outcome = match payload {
            EntryPayload::Blank => ApplyResult::Done,
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(log_id), membership);
                ApplyResult::Done
            }
            EntryPayload::Normal(batch) => {
                match prepared.filter(|it| it.is_result_of(&self.image, &batch.records)) {
                    Some(it) => self.apply_batch_unless_fenced(
                        log_id,
                        batch.epoch,
                        &it.records,
                        Some(&it.image),
                    ),
                    None => self.apply_batch_unless_fenced(
                        log_id,
                        batch.epoch,
                        &records_of(log_id, &batch)?,
                        None,
                    ),
                }
            }
        };
        self.applied = Some(log_id);
        Ok(outcome)
    }

    /// Applies one committed batch of metadata records, or rejects it if its controller epoch is
    /// stale.
    ///
    /// A log entry has the term of the leader that appended it. A batch that was computed in an
    /// earlier term is rejected, because the metadata it was based on may have changed since.
    fn apply_batch_unless_fenced(
        &mut self,
        log_id: LogId,
        epoch: ControllerEpoch,
        records: &[Record],
        result: Option<&ClusterImage>,
    ) -> ApplyResult {
        let newest = self.epoch.max(ControllerEpoch {
            generation: self.epoch.generation,
            term: log_id.leader_id.term,
        });
        if epoch < newest || epoch.term != log_id.leader_id.term {
            return ApplyResult::Fenced(newest);
        }
        if let Err(CommitError::Fenced { current, .. }) =
            switch::reject_commit_after_switch(self.image.mode.as_deref(), epoch, records)
        {
            return ApplyResult::Fenced(current);
        }
        crate::recording::keep_events_if_notable(records);
        self.epoch = epoch;
        self.offset = log_id.index;
        match result {
            Some(image) => self.image = image.clone(),
            None => records.iter().for_each(|record| self.image.apply(record)),
        }
        ApplyResult::Done
    }
}

/// The state machine's state, behind a lock that is held only briefly. Changes are made on a clone,
/// which shares almost all data with the original.
#[derive(Clone, Default)]
pub(crate) struct SharedState {
    state: Arc<Mutex<State>>,
    /// The images after the latest batches, for brokers that missed updates during a leader change.
    recent: Arc<Mutex<VecDeque<(Offset, ClusterImage)>>>,
    /// The latest `ModeRecord`, which says which ZooKeeper ensemble or raft quorum is in use.
    mode: watch::Sender<Option<Arc<ModeRecord>>>,
    /// The batch that the active controller has proposed to raft, with the image that results from
    /// it. The state machine adopts that image instead of applying the records again.
    prepared: Arc<Mutex<Weak<PreparedCommit>>>,
}

impl SharedState {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        locks::strict::lock(&self.state)
    }

    pub(crate) fn expect(&self, prepared: &Arc<PreparedCommit>) {
        *locks::strict::lock(&self.prepared) = Arc::downgrade(prepared);
    }

    pub(crate) fn subscribe_to_mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.mode.subscribe()
    }

    fn replace_and_publish_mode(&self, next: State) {
        let mode = next.image.mode.clone();
        *self.lock() = next;
        self.mode.send_if_modified(|known| std::mem::replace(known, mode.clone()) != mode);
    }

    /// The recent images and their offsets, oldest first.
    pub(crate) fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        let recent = locks::strict::lock(&self.recent);
        recent.iter().cloned().collect()
    }

    fn cache_recent_image(&self, offset: Offset, image: ClusterImage) {
        let mut recent = locks::strict::lock(&self.recent);
        if recent.len() == RECENT_IMAGES {
            recent.pop_front();
        }
        recent.push_back((offset, image));
    }

    /// Applies a committed raft log entry. Only [`StateMachine`] calls this, one entry at a time,
    /// so there are no concurrent changes.
    fn apply(&self, entry: Entry) -> io::Result<ApplyResult> {
        let is_batch = matches!(entry.payload, EntryPayload::Normal(_));
        let mut next = self.lock().clone();
        let prepared = locks::strict::lock(&self.prepared).upgrade();
        let outcome = next.apply_entry(entry, prepared.as_deref())?;
        if is_batch && outcome == ApplyResult::Done {
            self.cache_recent_image(next.offset, next.image.clone());
        }
        self.replace_and_publish_mode(next);
        Ok(outcome)
    }
}

fn records_of(log_id: LogId, batch: &Batch) -> io::Result<Vec<Record>> {
    Ok(decode_records(&batch.records).map_err(|error| {
        FormatError::from_decode_error(format!("the batch of raft entry {}", log_id.index), error)
    })?)
}

pub(crate) struct StateMachine {
    directory: PathBuf,
    blocking_work: BlockingWorkMode,
    state: SharedState,
    latest: LatestSnapshot,
}

/// The latest snapshot, which the leader sends to followers that are too far behind.
#[derive(Clone, Default)]
struct LatestSnapshot(Arc<Mutex<Option<(SnapshotMeta, SnapshotFile)>>>);

impl LatestSnapshot {
    fn set_unless_older(&self, meta: SnapshotMeta, file: SnapshotFile) {
        let mut latest = locks::strict::lock(&self.0);
        if latest.as_ref().is_none_or(|(before, _)| before.last_log_id <= meta.last_log_id) {
            *latest = Some((meta, file));
        }
    }

    fn get(&self) -> Option<MachineSnapshot> {
        let latest = locks::strict::lock(&self.0);
        latest.clone().map(|(meta, snapshot)| Snapshot { meta, snapshot })
    }
}

impl StateMachine {
    /// Creates the state machine from `newest`, the newest snapshot in `directory`, if there is
    /// one.
    pub(crate) fn new(
        directory: PathBuf,
        newest: Option<(SnapshotFile, State)>,
        blocking_work: BlockingWorkMode,
    ) -> Self {
        let (latest, state) = (LatestSnapshot::default(), SharedState::default());
        if let Some((file, loaded)) = newest {
            latest.set_unless_older(loaded.meta(), file);
            state.replace_and_publish_mode(loaded);
        }
        Self { directory, blocking_work, state, latest }
    }

    pub(crate) fn state(&self) -> SharedState {
        self.state.clone()
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let state = self.state.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.try_ready_chunks(CHUNK_ENTRIES_MAX);
        while let Some(chunk) = chunks.try_next().await.map_err(|failed| failed.1)? {
            let (entries, responders): (Vec<_>, Vec<_>) = chunk.into_iter().unzip();
            let state = self.state.clone();
            let apply = move || entries.into_iter().map(|entry| state.apply(entry)).collect();
            let outcomes: Vec<ApplyResult> = self.blocking_work.run(apply).await?;
            for (responder, outcome) in responders.into_iter().zip(outcomes) {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            directory: self.directory.clone(),
            blocking_work: self.blocking_work,
            state: self.state.lock().clone(),
            latest: self.latest.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: SnapshotFile,
    ) -> io::Result<()> {
        let directory = self.directory.clone();
        let index = meta.last_log_id.map_or(0, |it| it.index);
        let (latest, state) = (self.latest.clone(), self.state.clone());
        let install = move || {
            let loaded = file.load()?;
            latest
                .set_unless_older(loaded.meta(), file.commit_and_remove_older(&directory, index)?);
            state.replace_and_publish_mode(loaded);
            Ok(())
        };
        self.blocking_work.run(install).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<MachineSnapshot>> {
        Ok(self.latest.get())
    }
}

/// Writes a snapshot from a copy of the state, while the state machine continues to apply entries.
pub(crate) struct SnapshotBuilder {
    directory: PathBuf,
    blocking_work: BlockingWorkMode,
    state: State,
    latest: LatestSnapshot,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<MachineSnapshot> {
        let (directory, state) = (self.directory.clone(), self.state.clone());
        let meta = state.meta();
        let write = move || snapshot::write_and_remove_older(&directory, &state);
        let snapshot = match self.blocking_work.run(write).await {
            Ok(snapshot) => snapshot,
            // Return the previous snapshot instead of an error, which would stop openraft. The raft
            // log is then kept, and openraft tries again when the next snapshot is due.
            Err(error) => {
                tracing::error!("Failed to write a metadata snapshot; keeping the log: {error}");
                let empty = || Snapshot {
                    meta: State::default().meta(),
                    snapshot: SnapshotFile::default(),
                };
                return Ok(self.latest.get().unwrap_or_else(empty));
            }
        };
        self.latest.set_unless_older(meta.clone(), snapshot.clone());
        Ok(Snapshot { meta, snapshot })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::types::NodeKey;
    use metadata::Cluster;
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId;

    fn log_id(term: u64, index: u64) -> LogId {
        let key = NodeKey { id: 1, directory_id: metadata::Uuid::nil() };
        LogId::new(LeaderId::new(term, key).to_committed(), index)
    }

    fn apply(state: &mut State, term: u64, epoch: (u32, u64), id: &str) -> ApplyResult {
        let epoch = ControllerEpoch { generation: epoch.0, term: epoch.1 };
        state.apply_batch_unless_fenced(
            log_id(term, 1),
            epoch,
            &[Record::Cluster(Cluster { id: id.into() })],
            None,
        )
    }

    /// The runtime has one thread, as raft's has.
    #[tokio::test]
    async fn raft_keeps_running_while_even_the_smallest_batch_is_applied() {
        let mut machine = StateMachine::new(PathBuf::new(), None, BlockingWorkMode::OnThreads);
        let state = machine.state();
        let (locked, is_locked) = mpsc::channel();
        let (heartbeat, heartbeats) = mpsc::channel();
        // Holding this lock makes the batch take until another task of the runtime has run.
        let recent = state.recent.clone();
        let slow = std::thread::spawn(move || {
            let _recent = locks::strict::lock(&recent);
            locked.send(()).unwrap();
            heartbeats.recv_timeout(Duration::from_secs(30))
        });
        is_locked.recv().unwrap();
        tokio::spawn(async move { heartbeat.send(()) });

        let records = metadata::codec::encode_records(&[Record::TopicRemoved("large".into())]);
        let epoch = ControllerEpoch { generation: 1, term: 1 };
        let payload = EntryPayload::Normal(Batch { epoch, records: records.into() });
        let entry = Entry { log_id: log_id(1, 7), payload };
        machine.apply(futures::stream::iter([Ok((entry, None))])).await.unwrap();

        assert_eq!(slow.join().unwrap(), Ok(()), "the batch blocked raft's thread");
        assert_eq!(state.lock().offset, 7);
    }

    #[test]
    fn a_batch_from_an_earlier_term_is_fenced() {
        let mut state = State::default();
        assert_eq!(apply(&mut state, 3, (1, 3), "first"), ApplyResult::Done);
        let newest = ControllerEpoch { generation: 1, term: 4 };
        assert_eq!(apply(&mut state, 4, (1, 3), "late"), ApplyResult::Fenced(newest));
        assert_eq!(state.image.cluster_id.as_deref(), Some("first"));
        assert_eq!(apply(&mut state, 4, (1, 4), "second"), ApplyResult::Done);
        assert_eq!(state.image.cluster_id.as_deref(), Some("second"));
    }

    #[test]
    fn a_prepared_image_is_adopted_only_for_its_own_batch_and_base() {
        let cluster = |id: &str| vec![Record::Cluster(Cluster { id: id.into() })];
        let (empty, other) =
            (ClusterImage::default(), ClusterImage::from_records(&cluster("other")));
        let marked = ClusterImage::from_records(&cluster("adopted"));
        let prepared = PreparedCommit::new(&empty, cluster("sent"), marked);
        for (image, sent, expected) in
            [(&empty, "sent", "adopted"), (&empty, "else", "else"), (&other, "sent", "sent")]
        {
            let records = metadata::codec::encode_records(&cluster(sent)).into();
            let payload = EntryPayload::Normal(Batch {
                epoch: ControllerEpoch { generation: 1, term: 3 },
                records,
            });
            let mut state = State { image: image.clone(), ..State::default() };
            state.apply_entry(Entry { log_id: log_id(3, 1), payload }, Some(&prepared)).unwrap();
            assert_eq!(state.image.cluster_id.as_deref(), Some(expected));
        }
    }

    #[test]
    fn an_image_keeps_its_offset_until_a_batch_changes_it() {
        let mut state = State::default();
        apply(&mut state, 3, (1, 3), "first");
        assert_eq!(state.offset, 1);
        state.apply_batch_unless_fenced(
            log_id(4, 2),
            ControllerEpoch { generation: 1, term: 3 },
            &[],
            None,
        );
        assert_eq!(state.offset, 1);
    }

    #[test]
    fn an_older_generation_is_fenced_in_any_term() {
        let mut state = State::default();
        assert_eq!(apply(&mut state, 3, (5, 3), "new"), ApplyResult::Done);
        assert!(matches!(apply(&mut state, 9, (4, 9), "old"), ApplyResult::Fenced(_)));
        assert_eq!(state.image.cluster_id.as_deref(), Some("new"));
    }
}
