//! Observes the metadata that the controllers commit, in every mode.
//!
//! Each store that a controller opens is wrapped, so that its loads and commits are visible here
//! immediately. The checkers and the failure model read this instead of querying the cluster. Every
//! commit is checked: a leader epoch has only one leader, `succession` verifies that the store was
//! allowed to accept it, and `copies` that a mode switch waits for its target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use async_trait::async_trait;
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use grpc::ZnodeLease;
use metadata::features::Level;
use metadata::identity::StoreConflict;
use metadata::switch::FIRST_GENERATION;
use metadata::{
    BrokerId, ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership, MetadataStore,
    ModeRecord, Offset, Partition, Position, Record, ReplicaState, TopicPartition, Uuid,
};
use tokio::sync::watch;
use tonic::service::Routes;
use util::locks;

use super::copies::SwitchCopyChecker;
use super::healing::AutoReassignmentChecker;
use super::levels::FeatureLevelChecker;
use super::succession::{ActiveStoreTracker, CommitKind, StoreName};
use crate::judge::now;
use crate::kernel::Time;

#[derive(Clone, Default)]
pub struct MetadataObserver(Arc<Mutex<ObserverState>>);

#[derive(Default)]
struct ObserverState {
    succession: ActiveStoreTracker,
    copies: SwitchCopyChecker,
    /// The metadata image of the active metadata store.
    image: ClusterImage,
    /// The leader for each topic id, partition and leader epoch.
    leaders: BTreeMap<(Uuid, i32, i32), BrokerId>,
    /// Which controller committed in each (metadata store, controller epoch). A controller is
    /// identified by the value of the `opened` counter when it opened the store.
    controllers: BTreeMap<(StoreName, ControllerEpoch), u64>,
    newest_epoch: Option<(StoreName, ControllerEpoch)>,
    /// The time of the first metadata commit in the newest controller epoch.
    elected_at: Time,
    /// How many times controllers have opened a metadata store.
    opened: u64,
    violation: Option<String>,
    isr_removals: Vec<IsrRemoval>,
    /// When the ISR of each replicated partition shrank to only its leader.
    alone_since: BTreeMap<(Uuid, i32), Time>,
    /// The leader of each partition, and the time of its election.
    leading: BTreeMap<(Uuid, i32), (Option<BrokerId>, Time)>,
    /// The replicas of each partition, and the time of their assignment.
    assigned: BTreeMap<(Uuid, i32), (Vec<BrokerId>, Time)>,
    /// The brokers that have ever been in each partition's ISR.
    ever_in_sync: BTreeMap<(Uuid, i32), BTreeSet<BrokerId>>,
    /// How many topics of each name were deleted.
    deletions: BTreeMap<Arc<str>, u32>,
    /// The time of the last mode switch.
    switched_at: Time,
    levels: FeatureLevelChecker,
    healing: Option<AutoReassignmentChecker>,
    deleted_topics: BTreeSet<Uuid>,
    /// Topics that were missing from the active store although they were not deleted.
    forgotten_topics: BTreeMap<Uuid, Arc<str>>,
    /// The topics that were lost from the metadata, and whose name a new topic then took.
    displaced_topics: BTreeSet<Uuid>,
    /// The latest leader epoch of each partition that began with an unclean election.
    unclean_epochs: BTreeMap<(Uuid, i32), i32>,
    /// The partitions with an unclean election that the checker has not processed yet.
    unclean_elections: Vec<(Uuid, i32)>,
    /// Whether a partition has lost a replica since the checker last processed the unclean elections.
    has_removed_replica: bool,
    /// The directory id of each controller's current disk.
    directory_ids: BTreeMap<ControllerId, Uuid>,
    /// Every store that a controller has opened.
    stores: Vec<Weak<WatchedStore>>,
    /// Whether a standby was rolled back, so that an election may lose committed entries.
    has_rollback: bool,
    entries_lost_at: Option<Time>,
    /// Whether the record that commits a mode switch was sent, and no store has committed since.
    is_switch_paused: bool,
}

/// The removal of an unfenced broker from the ISR of a partition that it still has a replica of.
pub struct IsrRemoval {
    pub at: Time,
    /// The election time of the controller that shrank the ISR, taken from its first metadata
    /// commit.
    pub elected_at: Time,
    pub partition: TopicPartition,
    pub broker: BrokerId,
    pub incarnation: Uuid,
    /// Whether the whole ISR was dissolved for an election by logs.
    pub is_for_comparison: bool,
}

impl MetadataObserver {
    pub fn new(healing: Option<AutoReassignmentChecker>) -> Self {
        Self(Arc::new(Mutex::new(ObserverState { healing, ..ObserverState::default() })))
    }

    /// Wraps a metadata store that a controller has opened, so that every load and commit is
    /// reported to this observer.
    pub fn wrap_quorum(
        &self,
        name: StoreName,
        quorum: Arc<dyn CoordinationBackend>,
    ) -> Arc<dyn CoordinationBackend> {
        let number = {
            let mut known = self.lock();
            known.succession.record_open(name);
            known.opened += 1;
            known.opened
        };
        let (store, known, view) = (quorum.store(), self.clone(), Mutex::default());
        let is_raft = quorum.state().mode == Some(metadata::Mode::Raft);
        let store = Arc::new(WatchedStore { store, known, name, number, is_raft, view });
        self.lock().stores.push(Arc::downgrade(&store));
        Arc::new(WatchedQuorum { quorum, store })
    }

    fn open_stores(&self) -> Vec<Arc<WatchedStore>> {
        self.lock().stores.iter().filter_map(Weak::upgrade).collect()
    }

    /// Whether any controller regards `id` as its leader.
    pub fn is_elected(&self, id: ControllerId) -> bool {
        self.open_stores().iter().any(|it| it.leadership().borrow().leader == Some(id))
    }

    pub fn record_rollback(&self) {
        self.lock().has_rollback = true;
    }

    /// When a leader was first elected without committed entries, after a rollback.
    pub fn entries_lost_at(&self) -> Option<Time> {
        self.lock().entries_lost_at
    }

    pub fn is_switch_paused(&self) -> bool {
        self.lock().is_switch_paused
    }

    /// The newest image that any controller has seen.
    pub fn image(&self) -> ClusterImage {
        self.lock().image.clone()
    }

    /// Calls `look` with the newest image, without cloning it.
    pub fn with_image<T>(&self, look: impl FnOnce(&ClusterImage) -> T) -> T {
        look(&self.lock().image)
    }

    /// The first invariant violation by a metadata commit, if any.
    pub fn violation(&self) -> Option<String> {
        self.lock().violation.clone()
    }

    /// The brokers that left an ISR since the last call.
    pub fn take_isr_removals(&self) -> Vec<IsrRemoval> {
        std::mem::take(&mut self.lock().isr_removals)
    }

    /// Whether a commit may have put a partition beyond the failure model, so that the checker must
    /// look before a client does.
    pub fn may_have_exposed_partition(&self) -> bool {
        let known = self.lock();
        known.has_removed_replica || !known.unclean_elections.is_empty()
    }

    /// The partitions that had an unclean election since the last call.
    pub fn take_unclean_elections(&self) -> Vec<(Uuid, i32)> {
        let mut known = self.lock();
        known.has_removed_replica = false;
        std::mem::take(&mut known.unclean_elections)
    }

    /// When the ISR of a replicated partition shrank to only its leader.
    pub fn leader_only_isr_since(&self, topic: Uuid, partition: i32) -> Option<Time> {
        // Return a time no earlier than the last controller election: the previous controller may
        // have failed before the ISR change reached the leader.
        let known = self.lock();
        known.alone_since.get(&(topic, partition)).map(|since| known.elected_at.max(*since))
    }

    /// The leader of a partition, and the time of its election.
    pub fn leader_and_election_time(
        &self,
        topic: Uuid,
        partition: i32,
    ) -> Option<(Option<BrokerId>, Time)> {
        self.lock().leading.get(&(topic, partition)).copied()
    }

    /// The brokers that have ever been in a partition's ISR.
    pub fn ever_in_sync(&self, partition: (Uuid, i32)) -> BTreeSet<BrokerId> {
        self.lock().ever_in_sync.get(&partition).cloned().unwrap_or_default()
    }

    /// When the list of a partition's replicas last changed.
    pub fn reassigned_at(&self, topic: Uuid, partition: i32) -> Time {
        self.lock().assigned.get(&(topic, partition)).map_or(0, |(_, since)| *since)
    }

    /// How many topics of each name were deleted.
    pub fn deletions(&self) -> BTreeMap<Arc<str>, u32> {
        self.lock().deletions.clone()
    }

    /// The time of the last mode switch, or 0 if there was none.
    pub fn switched_at(&self) -> Time {
        self.lock().switched_at
    }

    /// Records that a server has started with support for feature levels up to `cap`.
    pub fn record_start(&self, id: i32, cap: Level) {
        self.lock().levels.record_start(id, cap);
    }

    pub fn set_directory_id(&self, controller: ControllerId, id: Uuid) {
        self.lock().directory_ids.insert(controller, id);
    }

    pub fn directory_ids(&self) -> BTreeMap<ControllerId, Uuid> {
        self.lock().directory_ids.clone()
    }

    /// Whether any store has committed the deletion of this topic.
    pub fn was_deleted(&self, topic: Uuid) -> bool {
        self.lock().deleted_topics.contains(&topic)
    }

    /// The topics that disappeared from the metadata because its store was wiped or replaced.
    pub fn lost_topics(&self) -> BTreeSet<Uuid> {
        self.lock().forgotten_topics.keys().copied().collect()
    }

    pub fn lost_topics_with_reused_names(&self) -> BTreeSet<Uuid> {
        self.lock().displaced_topics.clone()
    }

    /// What `janus metadata export` would save.
    pub fn export(&self) -> (Position, ClusterImage) {
        let known = self.lock();
        (known.succession.position(), known.image.clone())
    }

    /// Whether a fault has wiped, replaced or corrupted a metadata store that is not recovered yet.
    pub fn awaits_recovery(&self) -> bool {
        let succession = &self.lock().succession;
        succession.is_tampered() && succession.recovered_generation() == 0
    }

    /// The generation that the last metadata recovery started, or 0.
    pub fn recovered_generation(&self) -> u32 {
        self.lock().succession.recovered_generation()
    }

    /// Suspends or resumes the checks of metadata commits. See [`ActiveStoreTracker::set_tampered`].
    pub fn set_tampered(&self, tampered: bool) {
        let mut known = self.lock();
        if tampered || known.succession.is_tampered() {
            known.succession.set_tampered(tampered);
            known.controllers.clear();
            known.alone_since.clear();
            known.leading.clear();
            if !tampered {
                // Reload the image from the active metadata store. While the checks were suspended,
                // this observer missed any commit whose response was lost.
                known.image = known.succession.image();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, ObserverState> {
        locks::strict::lock(&self.0)
    }
}

impl ObserverState {
    fn apply_and_check_commit(&mut self, records: &[Record]) {
        let before = self.image.clone();
        self.healing.iter_mut().for_each(|it| it.record_usable_replicas(&before));
        let mut changed = Vec::new();
        for record in records {
            if let Record::Partition(after) = record {
                changed.push((self.image.partitions.get(&after.id).cloned(), after));
            }
            self.image.apply(record);
        }
        self.check_one_leader_per_epoch(records);
        self.check_level(before.janus_version(), records);
        self.record_topic_deletions(&before, records);
        for (before, after) in changed {
            self.record_partition_change(after);
            let Some(before) = before else { continue };
            if let Some(Err(what)) =
                self.healing.as_ref().map(|it| it.check_reassignment(&before, after))
            {
                self.report_violation(what);
            }
            // Ignore ISR changes from reassignments and from unclean elections, which replace the
            // whole ISR.
            if after.recovering
                || before.replicas != after.replicas
                || !before.removing_replicas.is_empty()
            {
                continue;
            }
            let left = before.isr.iter().filter(|it| !after.isr.contains(it));
            // Ignore the previous leader: it leaves the ISR only at its own request.
            let left = left.filter(|it| before.leader != Some(**it));
            let left = left.filter(|it| after.replicas.contains(it) && self.image.is_active(**it));
            let left = left.filter(|it| after.replica_state(**it) == ReplicaState::Online);
            let removal = |broker: &BrokerId| IsrRemoval {
                at: now(),
                elected_at: self.elected_at,
                partition: after.id.clone(),
                broker: *broker,
                incarnation: self.image.brokers[broker].incarnation,
                is_for_comparison: after.isr.is_empty() && after.needs_log_reports(),
            };
            self.isr_removals.extend(left.map(removal));
        }
    }

    /// Reloads the image of the active metadata store, which may contain commits whose response was
    /// lost.
    fn reload_image(&mut self) {
        let image = self.succession.image();
        let deleted =
            self.image.topic_names.keys().filter(|id| !image.topic_names.contains_key(*id));
        self.deleted_topics.extend(deleted);
        self.image = image.clone();
        image.partitions.values().for_each(|partition| self.record_partition_change(partition));
    }

    fn check_level(&mut self, before: Level, records: &[Record]) {
        if let Err(what) = self.levels.check_and_record_commit(before, records, &self.image) {
            self.report_violation(what);
        }
    }

    fn record_topic_deletions(&mut self, before: &ClusterImage, records: &[Record]) {
        let id = |image: &ClusterImage, name| image.topics.get(name).map(|topic| topic.id);
        for record in records {
            let Record::TopicRemoved(name) = record else { continue };
            if id(before, name).is_some_and(|before| Some(before) != id(&self.image, name)) {
                self.deleted_topics.extend(id(before, name));
                *self.deletions.entry(name.clone()).or_default() += 1;
            }
        }
    }

    fn record_lost_topics(&mut self, before: &ClusterImage) {
        let missing = before.topic_names.iter().filter(|(id, _)| {
            !self.image.topic_names.contains_key(*id) && !self.deleted_topics.contains(*id)
        });
        self.forgotten_topics.extend(missing.map(|(id, name)| (*id, name.clone())));
    }

    fn record_reused_topic_names(&mut self) {
        for (id, name) in &self.forgotten_topics {
            if self.image.topics.get(name).is_some_and(|it| it.id != *id) {
                self.displaced_topics.insert(*id);
            }
        }
    }

    fn record_partition_change(&mut self, partition: &Partition) {
        let Some(topic) = self.image.topics.get(&partition.id.topic) else { return };
        let key = (topic.id, partition.id.partition);
        let epoch = partition.leader_epoch;
        if partition.recovering && self.unclean_epochs.insert(key, epoch) != Some(epoch) {
            self.unclean_elections.push(key);
        }
        self.ever_in_sync.entry(key).or_default().extend(&partition.isr);
        let leading = self.leading.entry(key).or_insert_with(|| (partition.leader, now()));
        if leading.0 != partition.leader {
            *leading = (partition.leader, now());
        }
        let assigned = self.assigned.entry(key).or_default();
        if assigned.0 != *partition.replicas {
            self.has_removed_replica |= partition.replicas.len() < assigned.0.len();
            *assigned = (partition.replicas.to_vec(), now());
        }
        match partition.isr.len() < 2 && partition.replicas.len() > 1 {
            true => drop(self.alone_since.entry(key).or_insert_with(now)),
            false => drop(self.alone_since.remove(&key)),
        }
    }

    fn check_one_leader_per_epoch(&mut self, records: &[Record]) {
        for record in records {
            let Record::Partition(partition) = record else { continue };
            let (Some(leader), Some(topic)) =
                (partition.leader, self.image.topics.get(&partition.id.topic))
            else {
                continue;
            };
            let epoch = (topic.id, partition.id.partition, partition.leader_epoch);
            let first = *self.leaders.entry(epoch).or_insert(leader);
            if first != leader {
                self.report_violation(format!(
                    "{} has two leaders in epoch {}: broker {first} and broker {leader}",
                    partition.id, partition.leader_epoch
                ));
            }
        }
    }

    fn report_violation(&mut self, what: String) {
        self.violation.get_or_insert(what);
    }
}

struct WatchedQuorum {
    quorum: Arc<dyn CoordinationBackend>,
    store: Arc<WatchedStore>,
}

#[async_trait]
impl CoordinationBackend for WatchedQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        self.quorum.state()
    }

    fn log_divergence(&self) -> Option<StoreConflict> {
        self.quorum.log_divergence()
    }

    fn is_leader_silent(&self) -> bool {
        self.quorum.is_leader_silent()
    }

    async fn read_metadata(&self) -> Result<(Position, ClusterImage), StoreError> {
        self.quorum.read_metadata().await
    }

    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.quorum.subscribe_mode_record()
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        self.quorum.transfer_leadership(to).await
    }

    async fn change_voters(&self, change: QuorumChange) -> Result<(), StoreError> {
        self.quorum.change_voters(change).await
    }

    fn subscribe_leased_brokers(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        self.quorum.subscribe_leased_brokers()
    }

    fn broker_lease_znodes(&self) -> Vec<ZnodeLease> {
        self.quorum.broker_lease_znodes()
    }

    fn routes(&self) -> Routes {
        self.quorum.routes()
    }

    async fn close(&self) {
        self.quorum.close().await;
    }
}

struct WatchedStore {
    store: Arc<dyn MetadataStore>,
    known: MetadataObserver,
    name: StoreName,
    number: u64,
    is_raft: bool,
    /// The image that this controller loaded, with its later commits applied.
    view: Mutex<(Offset, ClusterImage)>,
}

impl WatchedStore {
    fn check_commit(&self, epoch: ControllerEpoch, offset: Offset, records: &[Record]) {
        let mut known = self.known.lock();
        known.copies.record_commit(self.name, records);
        if known.newest_epoch.replace((self.name, epoch)) != Some((self.name, epoch)) {
            known.elected_at = now();
        }
        if !known.succession.is_tampered()
            && *known.controllers.entry((self.name, epoch)).or_insert(self.number) != self.number
        {
            known.report_violation(format!("two controllers have committed in epoch {epoch}"));
        }
        let mut view = self.view();
        known.succession.sync_to_image(self.name, view.0, &view.1);
        view.0 = offset;
        records.iter().for_each(|record| view.1.apply(record));
        let kind = known.succession.record_commit(self.name, epoch, offset, records);
        let is_mode_record = records.iter().any(|it| matches!(it, Record::Mode(_)));
        if matches!(kind, Ok(CommitKind::Change | CommitKind::Succession)) && !is_mode_record {
            known.is_switch_paused = false;
        }
        match kind {
            Ok(CommitKind::Change) => known.apply_and_check_commit(records),
            Ok(CommitKind::Succession) => {
                let before = known.image.janus_version();
                known.reload_image();
                known.check_level(before, records);
                known.switched_at = now();
            }
            Ok(CommitKind::Unverified) => {
                let before = known.image.clone();
                known.image = known.succession.image();
                known.record_topic_deletions(&before, records);
                known.record_lost_topics(&before);
                // After a metadata recovery, check that no leader epoch from before the metadata
                // loss is reused.
                if known.succession.recovered_generation() > 0 {
                    known.check_one_leader_per_epoch(records);
                }
            }
            Ok(CommitKind::Known | CommitKind::Copy) => {}
            Err(what) => known.report_violation(what),
        }
        known.record_reused_topic_names();
    }

    fn view(&self) -> MutexGuard<'_, (Offset, ClusterImage)> {
        locks::strict::lock(&self.view)
    }

    /// Checks a commit before it is sent, because it may take effect without a response.
    fn check_switch(&self, epoch: ControllerEpoch, records: &[Record]) {
        let (mut known, view) = (self.known.lock(), self.view());
        let position = Position { epoch, offset: view.0 };
        let judged = known.copies.check_copied_before_switch(self.name, position, &view.1, records);
        judged.unwrap_or_else(|what| known.report_violation(what));
        let generation = view.1.mode.as_ref().map_or(FIRST_GENERATION, |it| it.generation);
        let leaves = |it: &Record| matches!(it, Record::Mode(it) if it.generation > generation);
        known.is_switch_paused |= records.iter().any(leaves);
    }

    /// Checks that no earlier raft leader still holds its lease, now that this one is elected.
    fn check_earlier_leases_have_ended(&self) {
        let epoch = self.leadership().borrow().epoch;
        let overlaps = self.known.open_stores().iter().any(|it| {
            it.name == self.name
                && it.leadership().borrow().epoch < epoch
                && it.is_raft
                && it.holds_lease()
        });
        let mut known = self.known.lock();
        if overlaps && !known.succession.is_tampered() {
            known.report_violation(format!(
                "epoch {epoch} has begun during an earlier leader's lease"
            ));
        }
    }
}

#[async_trait]
impl MetadataStore for WatchedStore {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }

    fn holds_lease(&self) -> bool {
        self.store.holds_lease()
    }

    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        self.store.recent_images()
    }

    fn conflict(&self) -> Option<StoreConflict> {
        self.store.conflict()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        self.check_earlier_leases_have_ended();
        let committed = self.known.lock().succession.offset(self.name);
        let (offset, image) = self.store.load().await?;
        *self.view() = (offset, image.clone());
        let mut known = self.known.lock();
        if offset < committed && known.has_rollback && known.entries_lost_at.is_none() {
            known.entries_lost_at = Some(now());
            drop(known);
            self.known.set_tampered(true);
            known = self.known.lock();
        }
        if offset < committed && !known.succession.is_tampered() {
            known.report_violation(format!(
                "the metadata was committed up to {committed}; a new controller has it up to {offset}"
            ));
        }
        known.copies.record_load(self.name, &image);
        let judged = known.succession.record_load(self.name, offset, &image);
        judged.unwrap_or_else(|what| known.report_violation(what));
        if !known.succession.is_tampered() {
            known.reload_image();
        }
        Ok((offset, image))
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        self.check_switch(epoch, records);
        let committed = self.store.commit(epoch, records).await;
        committed.inspect(|offset| self.check_commit(epoch, *offset, records))
    }

    async fn commit_prepared(
        &self,
        epoch: ControllerEpoch,
        prepared: &Arc<metadata::PreparedCommit>,
    ) -> Result<Offset, CommitError> {
        self.check_switch(epoch, &prepared.records);
        let committed = self.store.commit_prepared(epoch, prepared).await;
        committed.inspect(|offset| self.check_commit(epoch, *offset, &prepared.records))
    }
}
