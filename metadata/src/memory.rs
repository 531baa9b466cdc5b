//! An in-memory store for tests. It behaves like the real stores, but the test controls elections.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use tokio::sync::watch;
use util::locks;

use crate::{
    BATCH_BYTES_MAX, ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership,
    MetadataStore, ModeRecord, Offset, Record, codec, switch,
};

/// One store that all controllers of a test share.
pub struct MemoryStore {
    leadership: watch::Sender<Leadership>,
    mode: watch::Sender<Option<Arc<ModeRecord>>>,
    state: Mutex<StoreContents>,
}

#[derive(Default)]
struct StoreContents {
    offset: Offset,
    image: ClusterImage,
    interruption: Option<CommitFailurePoint>,
    recent: VecDeque<(Offset, ClusterImage)>,
    record_bytes_max: Option<usize>,
}

/// How many recent metadata images are kept for `MetadataStore::recent`.
const RECENT_IMAGES: usize = 16;

/// Whether a simulated failure happens before or after a commit is applied. The caller of `commit`
/// gets the same error in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitFailurePoint {
    BeforeCommit,
    AfterCommit,
}

impl MemoryStore {
    /// Creates an empty store without a leader. `generation` is the first part of its controller
    /// epochs; a switch between ZooKeeper and raft increases that number.
    pub fn new(generation: u32) -> Self {
        let epoch = ControllerEpoch { generation, term: 0 };
        Self {
            leadership: watch::Sender::new(Leadership { epoch, leader: None }),
            mode: watch::Sender::default(),
            state: Mutex::default(),
        }
    }

    /// Watches the [`ModeRecord`], which says which ZooKeeper ensemble or raft quorum is in use.
    pub fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.mode.subscribe()
    }

    /// Begins a new epoch, led by `id`.
    pub fn elect(&self, id: ControllerId) -> ControllerEpoch {
        // Hold the state lock during the election, so that a concurrent commit cannot pass its
        // epoch check with the old epoch.
        let _state = self.lock();
        self.leadership.send_modify(|it| {
            it.epoch.term += 1;
            it.leader = Some(id);
        });
        self.leadership.borrow().epoch
    }

    /// Removes the leader. Its epoch stays the newest until the next election.
    pub fn depose(&self) {
        self.leadership.send_modify(|it| it.leader = None);
    }

    /// Makes the next commit return [`CommitError::Unavailable`].
    pub fn interrupt_next_commit(&self, interruption: CommitFailurePoint) {
        self.lock().interruption = Some(interruption);
    }

    /// From now on, rejects every batch with a record larger than `bytes`. This simulates a store
    /// whose own encoding of a record exceeds its limit.
    pub fn reject_records_above(&self, bytes: usize) {
        self.lock().record_bytes_max = Some(bytes);
    }

    fn lock(&self) -> MutexGuard<'_, StoreContents> {
        locks::strict::lock(&self.state)
    }
}

#[async_trait]
impl MetadataStore for MemoryStore {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        let state = self.lock();
        Ok((state.offset, state.image.clone()))
    }

    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        self.lock().recent.iter().rev().cloned().collect()
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        let mut state = self.lock();
        let current = self.leadership.borrow().epoch;
        if epoch != current {
            return Err(CommitError::Fenced { ours: epoch, current });
        }
        switch::reject_commit_after_switch(state.image.mode.as_deref(), epoch, records)?;
        // Encode and decode the records, as the real stores do.
        let bytes = codec::encode_records(records);
        if bytes.len() > BATCH_BYTES_MAX {
            let reason = format!("a batch of {} bytes is too large", bytes.len());
            return Err(CommitError::Refused(reason));
        }
        let longest = records.iter().map(codec::encoded_len).max().unwrap_or(0);
        if state.record_bytes_max.is_some_and(|max| longest > max) {
            return Err(CommitError::Refused(format!("a record of {longest} bytes is too long")));
        }
        let interruption = state.interruption.take();
        if interruption != Some(CommitFailurePoint::BeforeCommit) {
            let records = codec::decode_records(&bytes)
                .map_err(|error| CommitError::Unavailable(error.to_string()))?;
            records.iter().for_each(|record| state.image.apply(record));
            state.offset += 1;
            let mode = state.image.mode.clone();
            self.mode.send_if_modified(|known| std::mem::replace(known, mode.clone()) != mode);
            let newest = (state.offset, state.image.clone());
            state.recent.truncate(RECENT_IMAGES - 1);
            state.recent.push_front(newest);
        }
        match interruption {
            Some(_) => Err(CommitError::Unavailable("interrupted".into())),
            None => Ok(state.offset),
        }
    }
}
