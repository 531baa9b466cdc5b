//! Reports the state of each local replica (online, read-only or offline) to the controller
//! whenever it differs from the metadata. The controller uses the states to avoid electing offline
//! replicas, and to remove replicas in a full log directory from the ISR.
//!
//! Normally only replicas with a recent change are compared with the metadata. All replicas are
//! compared when a directory fills up or has space again, and when the feature level is raised.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kafka::PartitionId;
use metadata::control::SetReplicaState;
use metadata::{BrokerId, ClusterImage, Command, ControlError, ReplicaState};
use mutants::Mutant;
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use util::locks;

use super::ReplicaManager;
use super::hosted::HostedReplicas;
use crate::control::{COMMANDS_PER_CALL, Membership, Requester};
use crate::logs::{DiskStatus, LogManager};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The interval for resending a replica state report that the controller has rejected for an
/// unexpected reason.
const REJECTED_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Tracks whether each local replica is online, read-only or offline, and which of them may need to
/// be reported to the controller.
pub(super) struct LocalReplicaStates {
    logs: Arc<LogManager>,
    hosted: Arc<HostedReplicas>,
    changed: Mutex<BTreeSet<PartitionId>>,
    has_changed: Notify,
    is_reporting: AtomicBool,
}

impl LocalReplicaStates {
    pub(super) fn new(logs: Arc<LogManager>, hosted: Arc<HostedReplicas>) -> Self {
        Self {
            logs,
            hosted,
            changed: Mutex::default(),
            has_changed: Notify::new(),
            is_reporting: AtomicBool::new(false),
        }
    }

    /// Whether a report of replica states may still be in flight to the controller.
    pub(super) fn is_reporting(&self) -> bool {
        self.is_reporting.load(Ordering::SeqCst)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<PartitionId>> {
        locks::strict::lock(&self.changed)
    }

    /// Whether a replica is online, read-only or offline, given the `full` log directories. `None`
    /// while it is being opened or removed.
    fn state_of(&self, key: PartitionId, full: &[usize]) -> Option<ReplicaState> {
        if !self.hosted.is_open(key) {
            return self.hosted.is_offline(key).then_some(ReplicaState::Offline);
        }
        let is_full = !full.is_empty()
            && self.logs.directories().directory_of(key).is_some_and(|at| full.contains(&at));
        Some(if is_full { ReplicaState::ReadOnly } else { ReplicaState::Online })
    }

    /// Queues a replica whose state may have changed and need reporting to the controller.
    pub(super) fn mark_changed(&self, key: PartitionId) {
        self.lock().insert(key);
        self.has_changed.notify_one();
    }

    /// Queues a report to the controller for each replica whose local state differs from its state
    /// in `published`.
    pub(super) fn queue_differing(&self, published: Vec<(PartitionId, ReplicaState)>) {
        let full = self.logs.health().full_directories();
        for (key, state) in published {
            if self.state_of(key, &full) != Some(state) {
                self.mark_changed(key);
            }
        }
    }
}

/// A replica's local state, which must be reported to the controller because the metadata shows a
/// different state.
#[derive(Debug, PartialEq, Eq)]
struct StateCorrection {
    key: PartitionId,
    /// The leader epoch in which the replica state was observed. The controller rejects a report
    /// from an older epoch, because an election since then may have allowed a lost log to be
    /// replaced.
    leader_epoch: i32,
    state: ReplicaState,
}

/// Takes replicas from `due`, and returns up to `count_max` whose local state differs from the
/// metadata.
fn take_state_corrections(
    image: &ClusterImage,
    me: BrokerId,
    due: &mut BTreeSet<PartitionId>,
    count_max: usize,
    state_of: impl Fn(PartitionId) -> Option<ReplicaState>,
) -> Vec<StateCorrection> {
    let correct = |key: PartitionId| {
        let partition = image.partition(&image.topic_by_id(&key.0)?.name, key.1)?;
        let state = state_of(key).filter(|_| partition.replicas.contains(&me))?;
        let correction = StateCorrection { key, leader_epoch: partition.leader_epoch, state };
        (partition.replica_state(me) != state).then_some(correction)
    };
    std::iter::from_fn(|| due.pop_first()).filter_map(correct).take(count_max).collect()
}

pub struct StateReporter {
    me: BrokerId,
    states: Arc<LocalReplicaStates>,
    membership: Membership,
    health: watch::Receiver<DiskStatus>,
    /// The replicas whose local state (online, read-only or offline) has yet to be compared with
    /// the metadata.
    due: BTreeSet<PartitionId>,
    rejected: BTreeSet<PartitionId>,
}

impl StateReporter {
    pub fn new(replicas: &ReplicaManager, membership: Membership) -> Self {
        let mut health = replicas.logs().health().subscribe();
        health.mark_changed();
        Self {
            me: replicas.options().me,
            states: replicas.local_states().clone(),
            membership,
            health,
            due: BTreeSet::new(),
            rejected: BTreeSet::new(),
        }
    }

    /// Reports changed replica states to the controller, until the task is dropped.
    pub async fn run(mut self) {
        let mut retry = interval(REJECTED_RETRY_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.report_all().await;
            tokio::select! {
                () = self.states.has_changed.notified() => {}
                Ok(()) = self.health.changed() => self.health.mark_changed(),
                _ = retry.tick(), if !self.rejected.is_empty() => {
                    self.due.append(&mut self.rejected);
                }
            }
        }
    }

    /// Reports all replica states that differ from the metadata, and waits for the responses.
    pub async fn report_all(&mut self) {
        self.states.is_reporting.store(true, Ordering::SeqCst);
        loop {
            let corrections = self.next_corrections();
            if corrections.is_empty() {
                break;
            }
            if !self.submit(corrections).await {
                sleep(RETRY_PAUSE).await;
            }
        }
        self.states.is_reporting.store(false, Ordering::SeqCst);
    }

    fn next_corrections(&mut self) -> Vec<StateCorrection> {
        // Read the change notifications first, then the metadata image, then the local replica
        // states, so that each is at least as recent as the one before.
        let changed = std::mem::take(&mut *self.states.lock());
        let has_health_changed = self.health.borrow_and_update().has_changed();
        let image = self.membership.images.load();
        if mutants::active(Mutant::ElectOfflineReplica) {
            self.due.clear();
            return Vec::new();
        }
        self.due.extend(changed);
        if has_health_changed {
            let replicas = image.partitions_on(self.me);
            self.due.extend(
                replicas
                    .filter_map(|it| Some((image.topics.get(&it.id.topic)?.id, it.id.partition))),
            );
        }
        let (states, full) = (&self.states, self.states.logs.health().full_directories());
        let state_of = |key| states.state_of(key, &full);
        take_state_corrections(&image, self.me, &mut self.due, COMMANDS_PER_CALL, state_of)
    }

    /// Sends replica states to the controller. Returns false if any must be sent again.
    async fn submit(&mut self, corrections: Vec<StateCorrection>) -> bool {
        let (broker, broker_epoch) = (self.me, self.membership.current_broker_epoch());
        let commands: Vec<Command> = corrections
            .iter()
            .map(|&StateCorrection { key: (topic_id, partition), leader_epoch, state }| {
                Command::SetReplicaState(SetReplicaState {
                    broker,
                    broker_epoch,
                    topic_id,
                    partition,
                    leader_epoch,
                    state,
                })
            })
            .collect();
        let submitted =
            self.membership.controller.submit(&commands, &Requester::broker(), CALL_TIMEOUT).await;
        let outcomes = match submitted {
            Ok(outcomes) => outcomes,
            Err(error) => {
                tracing::debug!("replica states: {error}");
                self.due.extend(corrections.iter().map(|it| it.key));
                return false;
            }
        };
        let mut is_complete = true;
        for (StateCorrection { key, .. }, outcome) in corrections.into_iter().zip(outcomes) {
            match outcome {
                // The controller accepted the replica state. The resulting metadata update makes
                // this task compare the replica again.
                Ok(_) => {}
                Err(
                    ControlError::NotController
                    | ControlError::StaleBrokerEpoch { .. }
                    | ControlError::FencedLeaderEpoch { .. },
                ) => {
                    self.due.insert(key);
                    is_complete = false;
                }
                // Resend the rejected replica state later. Usually the replica was removed from
                // this broker, as the next metadata update will show.
                Err(error) => {
                    tracing::debug!("the state of replica {key:?} was rejected: {error}");
                    self.rejected.insert(key);
                }
            }
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{Record, Topic, Uuid};

    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    #[test]
    fn only_assigned_replicas_whose_state_differs_are_reported_in_batches() {
        let mut image = ClusterImage::default();
        for (index, replicas) in [[1, 2], [1, 2], [2, 3], [2, 1], [2, 1]].iter().enumerate() {
            let state = partition("orders", index as i32, replicas);
            image.apply(&Record::from(metadata::Partition { leader_epoch: 3, ..state }));
        }
        image.apply(&Record::Topic(Topic { name: "orders".into(), id: ID, partitions: 5 }));
        let state_of = |(_, index): PartitionId| match index {
            0 => Some(ReplicaState::Online),
            3 => None,
            4 => Some(ReplicaState::ReadOnly),
            _ => Some(ReplicaState::Offline),
        };
        let mut due: BTreeSet<PartitionId> = (0..6).map(|index| (ID, index)).collect();
        due.insert((Uuid::nil(), 1));
        for (index, state) in [(1, ReplicaState::Offline), (4, ReplicaState::ReadOnly)] {
            let expected = StateCorrection { key: (ID, index), leader_epoch: 3, state };
            assert_eq!(take_state_corrections(&image, 1, &mut due, 1, state_of), [expected]);
        }
        assert!(take_state_corrections(&image, 1, &mut due, 1, state_of).is_empty());
        assert!(due.is_empty());
    }
}
