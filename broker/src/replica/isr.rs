//! Proposes ISR changes to the controller: immediately when a follower has caught up, and
//! periodically for followers that lag. The changes are batched, with one controller call in flight
//! at a time.
//!
//! This task also detects that this broker is unreachable: its followers are alive, but none of
//! them fetches from it. The broker then hands its leaderships over to those followers.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use kafka::PartitionId;
use metadata::control::AlterPartition;
use metadata::{BrokerId, Command, ControlError, ControllerEpoch};
use mutants::Mutant;
use replica_state::{IsrProposal, IsrProposalOutcome, PeerLiveness};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};
use util::clock::until_tick;

use super::duties::Duty;
use super::{FollowerFetchTimes, Partition, ReplicaManager};
use crate::clock::monotonic_ms;
use crate::control::{ActiveControllerClient, COMMANDS_PER_CALL, ImagePublisher, Lease, Requester};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Extra time, beyond the session timeout and one long poll, before a live follower counts as
/// having stopped fetching. It leaves time for a dead follower to be fenced first: its last
/// heartbeat may be later than its last fetch, and the fencing takes a moment to propagate.
const SILENCE_SLACK_MS: i64 = 500;

pub struct IsrOptions {
    pub me: BrokerId,
    /// How long a follower may lag before it leaves the ISR (`replica.lag.time.max.ms`).
    pub lag_max_ms: i64,
    /// The longest wait of a follower's fetch (`replica.fetch.wait.max.ms`).
    pub fetch_wait_max_ms: i64,
}

pub struct IsrManager {
    pub options: IsrOptions,
    pub replicas: Arc<ReplicaManager>,
    pub images: ImagePublisher,
    pub controller: ActiveControllerClient,
    pub contacts: Arc<FollowerFetchTimes>,
    pub lease: Arc<Lease>,
    pub broker_epoch: watch::Receiver<i64>,
    pub wanted: mpsc::Receiver<Arc<Partition>>,
}

type Partitions = BTreeMap<PartitionId, Arc<Partition>>;

/// The pending ISR proposals, and the follower activity that the ISR task tracks between checks.
#[derive(Default)]
struct IsrCheckState {
    /// The ISR proposals that await the controller's response. No other change is proposed for
    /// these partitions meanwhile, because the controller may have committed the pending one.
    open: BTreeMap<PartitionId, (Arc<Partition>, IsrProposal)>,
    /// Partitions to check again at the next metadata update: a follower has caught up, and may
    /// join the ISR once its broker is active.
    waiting: Partitions,
    /// The epoch of the active controller, first seen at `controller_since_ms`. A follower's time
    /// without fetches counts only from then, because a new controller restarts all broker session
    /// timers.
    controller_epoch: ControllerEpoch,
    controller_since_ms: i64,
    /// The unfenced brokers that have stopped fetching from this broker.
    silent: BTreeSet<BrokerId>,
    /// The time of each broker's latest fetch, as of the last check for brokers that stopped
    /// fetching.
    fetched_ms: BTreeMap<BrokerId, i64>,
}

impl IsrManager {
    /// Proposes ISR changes to the controller until the broker stops.
    pub async fn run(mut self) {
        let mut changes = IsrCheckState::default();
        let mut images = self.images.changes();
        let period = Duration::from_millis((self.options.lag_max_ms / 2).clamp(100, 5_000) as u64);
        let mut scan = interval(period);
        scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut silence = interval_at(
            Instant::now() + until_tick(SILENCE_CHECK_INTERVAL),
            SILENCE_CHECK_INTERVAL,
        );
        silence.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut pause = RETRY_PAUSE;
        loop {
            tokio::select! {
                wanted = self.wanted.recv() => match wanted {
                    Some(partition) => self.check_partition(&partition, &mut changes),
                    None => return,
                },
                _ = images.changed(), if !changes.waiting.is_empty() => {
                    for partition in std::mem::take(&mut changes.waiting).into_values() {
                        self.check_partition(&partition, &mut changes);
                    }
                }
                _ = scan.tick() => self.check_non_idle_partitions(&mut changes),
                () = self.replicas.isr_queue_overflowed() => self.check_non_idle_partitions(&mut changes),
                _ = silence.tick() => {
                    let fell_silent = self.detect_newly_silent_broker(&mut changes);
                    if self.detect_resumed_broker(&mut changes) {
                        self.collect_isr_proposals(&self.replicas.all_open(), &mut changes);
                    } else if fell_silent {
                        self.check_non_idle_partitions(&mut changes);
                    }
                }
                () = tokio::time::sleep(pause), if !changes.open.is_empty() => {}
            }
            while let Ok(partition) = self.wanted.try_recv() {
                self.check_partition(&partition, &mut changes);
            }
            if !changes.open.is_empty() {
                let open = changes.open.len();
                self.submit_proposals(&mut changes).await;
                // Skip the backoff if some ISR proposals completed: the rest may just not have fit
                // into one controller call.
                pause = if changes.open.len() < open { Duration::ZERO } else { RETRY_PAUSE };
            }
        }
    }

    fn check_non_idle_partitions(&self, changes: &mut IsrCheckState) {
        changes.waiting.clear();
        // If a broker has stopped fetching, check idle partitions too. This leader may be isolated
        // and have to resign, which an idle partition cannot detect by itself.
        match changes.silent.is_empty() {
            true => self.collect_isr_proposals(&self.replicas.due(Duty::CheckIsr), changes),
            false => self.collect_isr_proposals(&self.replicas.all_open(), changes),
        }
        if mutants::active(Mutant::ForgetWhoWaitsToJoin) {
            changes.waiting.clear();
        }
    }

    fn check_partition(&self, partition: &Arc<Partition>, changes: &mut IsrCheckState) {
        self.collect_isr_proposals(slice::from_ref(partition), changes);
    }

    /// Collects the ISR changes that are due for `partitions`.
    fn collect_isr_proposals(&self, partitions: &[Arc<Partition>], changes: &mut IsrCheckState) {
        let image = self.images.load();
        let now_ms = monotonic_ms();
        let controller_since_ms = changes.controller_since_ms;
        let peers = PeerLiveness {
            now_ms,
            lag_max_ms: self.options.lag_max_ms,
            silence_max_ms: self.follower_silence_max_ms(now_ms),
            session_ms: self.lease.session_ms().unwrap_or_default(),
            is_active: &|id, epoch| {
                let broker = image.brokers.get(&id);
                image.is_active(id) && broker.is_some_and(|it| epoch < 0 || it.epoch == epoch)
            },
            silent_since_ms: &|id| self.no_fetch_since_ms(id, controller_since_ms),
        };
        for partition in partitions {
            let key = (partition.topic_id, partition.id.partition);
            match partition.propose_isr(&peers) {
                IsrProposalOutcome::Nothing => {}
                IsrProposalOutcome::Waits => drop(changes.waiting.insert(key, partition.clone())),
                IsrProposalOutcome::Change(proposal) => {
                    drop(changes.open.insert(key, (partition.clone(), proposal)));
                }
            }
        }
    }

    fn no_fetch_since_ms(&self, broker: BrokerId, controller_since_ms: i64) -> i64 {
        self.contacts
            .last_fetch_ms(broker)
            .map_or(controller_since_ms, |it| it.max(controller_since_ms))
    }

    /// The time without fetches after which a dead follower would have been fenced. A follower that
    /// is still unfenced by then is alive but cannot reach this broker. Assumes that all brokers
    /// have the same session timeout. Unlimited while this broker's own lease with the controller
    /// is invalid, because its view of other brokers may then be stale.
    fn follower_silence_max_ms(&self, now_ms: i64) -> i64 {
        match self.lease.session_ms() {
            _ if mutants::active(Mutant::LeadWithoutFollowers) => i64::MAX,
            Some(session_ms) if self.lease.is_valid(now_ms) => {
                session_ms + self.options.fetch_wait_max_ms + SILENCE_SLACK_MS
            }
            _ => i64::MAX,
        }
    }

    /// Whether an unfenced broker has stopped fetching from this broker since the last call.
    /// Brokers that follow no partition here also count, which is harmless because each partition's
    /// ISR check considers only its own replicas.
    fn detect_newly_silent_broker(&self, changes: &mut IsrCheckState) -> bool {
        let now_ms = monotonic_ms();
        let epoch = self.images.load_with_position().epoch;
        if changes.controller_epoch != epoch {
            (changes.controller_epoch, changes.controller_since_ms) = (epoch, now_ms);
        }
        let controller_since_ms = changes.controller_since_ms;
        let silence_max_ms = self.follower_silence_max_ms(now_ms);
        let image = self.images.load();
        let is_silent = |id: &BrokerId| {
            let since_ms = self.no_fetch_since_ms(*id, controller_since_ms);
            image.is_active(*id) && *id != self.options.me && now_ms - since_ms > silence_max_ms
        };
        let silent: BTreeSet<BrokerId> = image.brokers.keys().copied().filter(is_silent).collect();
        let more = !silent.is_subset(&changes.silent);
        changes.silent = silent;
        more
    }

    /// Whether a broker that had stopped fetching has resumed since the last call. The caller must
    /// then check idle partitions for ISR expansion, because incremental fetches omit them and so
    /// trigger no check.
    fn detect_resumed_broker(&self, changes: &mut IsrCheckState) -> bool {
        let Some(session_ms) = self.lease.session_ms() else { return false };
        let gap_max_ms = session_ms + self.options.fetch_wait_max_ms;
        let image = self.images.load();
        let latest =
            image.brokers.keys().filter_map(|id| Some((*id, self.contacts.last_fetch_ms(*id)?)));
        let before = std::mem::replace(&mut changes.fetched_ms, latest.collect());
        before.iter().any(|(id, before_ms)| {
            changes.fetched_ms.get(id).is_some_and(|last_ms| last_ms - before_ms > gap_max_ms)
        })
    }

    fn is_whole_isr(&self, partition: &Partition, isr: &[BrokerId]) -> bool {
        self.images
            .load()
            .partitions
            .get(&partition.id)
            .is_some_and(|it| it.replicas.len() == isr.len())
    }

    async fn submit_proposals(&self, changes: &mut IsrCheckState) {
        let broker_epoch = *self.broker_epoch.borrow();
        let due = || changes.open.iter().take(COMMANDS_PER_CALL);
        let keys: Vec<PartitionId> = due().map(|(key, _)| *key).collect();
        let commands: Vec<Command> = due()
            .map(|((topic_id, partition), (_, proposal))| {
                Command::AlterPartition(AlterPartition {
                    broker: self.options.me,
                    broker_epoch,
                    topic_id: *topic_id,
                    partition: *partition,
                    leader_epoch: proposal.leader_epoch,
                    partition_epoch: proposal.partition_epoch,
                    isr: proposal.isr.clone(),
                    recovering: false,
                })
            })
            .collect();
        let outcomes =
            match self.controller.submit(&commands, &Requester::broker(), CALL_TIMEOUT).await {
                Ok(outcomes) => outcomes,
                Err(error) => {
                    // The outcome is unknown, so the same proposals are sent again. If one was
                    // committed, the controller rejects its partition epoch as stale.
                    tracing::debug!("ISR changes: {error}");
                    return;
                }
            };
        for (key, outcome) in keys.into_iter().zip(outcomes) {
            let (partition, proposal) = &changes.open[&key];
            let settled = outcome.is_ok();
            match outcome {
                // Only log the change: the metadata stream has already delivered the new ISR.
                Ok(_) => {
                    let isr: Vec<BrokerId> = proposal.isr.iter().map(|it| it.0).collect();
                    match isr.contains(&self.options.me) {
                        // A new partition has only reported that it has a log.
                        true if proposal.partition_epoch == 0
                            && self.is_whole_isr(partition, &isr) => {}
                        true => tracing::info!("{}: ISR updated to {isr:?}", partition.id),
                        false => tracing::warn!(
                            "{}: resigned as leader; the new ISR is {isr:?}",
                            partition.id
                        ),
                    }
                }
                // The controller or this broker's epoch is stale, so retry.
                Err(ControlError::NotController | ControlError::StaleBrokerEpoch { .. }) => {
                    continue;
                }
                // The proposal was based on stale metadata. Do nothing, because the next metadata
                // update clears the pending ISR change.
                Err(
                    ControlError::FencedLeaderEpoch { .. }
                    | ControlError::InvalidUpdateVersion { .. }
                    | ControlError::UnknownTopicId(_)
                    | ControlError::UnknownTopicOrPartition(_),
                ) => {}
                Err(error) => {
                    tracing::info!("{}: ISR change rejected: {error}", partition.id);
                    partition.withdraw_isr_proposal(proposal);
                }
            }
            let Some((partition, _)) = changes.open.remove(&key) else { continue };
            // Check the partition again, now or at the next metadata update, because another
            // follower may have caught up while this proposal was pending.
            match settled {
                true => self.check_partition(&partition, changes),
                false => drop(changes.waiting.insert(key, partition.clone())),
            }
        }
    }
}
