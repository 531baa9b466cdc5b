//! The event loop of the active controller for one epoch: it processes requests and publishes
//! committed images.
//!
//! One batch is in flight at a time. It is decided on a clone of the image. If its commit fails,
//! dropping the clone rolls it back, and dropping the requests makes their senders look for the new
//! controller. During a commit, new requests wait in a bounded queue and are then decided together,
//! which provides group commit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt, future};
use metadata::control::{DeclareSettings, Server};
use metadata::features::DATA_SAFETY;
use metadata::identity::StoreConflict;
use metadata::{
    Broker, BrokerId, ClusterImage, Command, CommitError, Leadership, Lineage, ModeRecord, Offset,
    PreparedCommit, Record, TermStart,
};
use net::probe;
use recorder::{BrokerFailure, CommitCause, MetadataPosition, SLOW_COMMIT_US};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};
use util::clock::now_ms;

use crate::availability::AvailabilityRecorder;
use crate::batch::{BATCH_COMMANDS_MAX, CommandRequest, DecidedBatch, RemainingRecords};
use crate::driver::{ActiveControllerDriver, LeaderBalanceOptions};
use crate::healing::HealingDriver;
use crate::switch::freeze::MetadataWriteFreeze;
use crate::switch::progress::{SwitchCommitState, SwitchPhase, SwitchReadiness};
use crate::watch::{CommittedDelta, CommittedImage};
use crate::{batch, events};

/// How long a new controller waits for brokers to connect before it probes them.
const TAKEOVER_GRACE: Duration = Duration::from_millis(50);
/// The delay before the first leader imbalance check, as in Kafka.
const FIRST_BALANCE: Duration = Duration::from_secs(5);
/// The maximum number of leaders that one imbalance check moves.
const BALANCE_LIMIT: usize = 1000;

/// An event in the active controller's loop.
enum Event {
    /// New requests have arrived in the controller's queue.
    Submitted,
    /// A heartbeat has submitted a request that takes priority over all others.
    Urgent(CommandRequest),
    /// The store has completed or failed a commit.
    Committed(CommitResult),
    /// The set of live brokers has changed.
    LiveChanged,
    /// A broker's metadata stream has opened or closed.
    ConnectionsChanged,
    /// A liveness probe found that all of a broker's ports refuse connections, so the broker is
    /// presumed dead.
    Probed(DeadBroker),
    /// A server has reported seeing metadata that conflicts with this controller's image.
    Disputed,
    /// The next deadline has passed.
    Timer,
    /// The store has reported a change of leader or epoch.
    LeadershipChanged,
    /// The state of the mode switch has changed.
    SwitchChanged,
    /// An input channel has closed, so the controller is shutting down.
    Shutdown,
}

/// A broker whose process is presumed dead, because all its probed ports refused connections.
struct DeadBroker {
    id: BrokerId,
    broker_epoch: i64,
}

/// A task that probes a broker's ports to detect that its process has exited.
struct RunningProbe {
    broker_epoch: i64,
    task: AbortHandle,
}

pub(crate) enum StepDownReason {
    Lost,
    /// A mode switch was committed, so the leader of the new metadata store becomes the active
    /// controller.
    Left(ModeRecord),
    Store(CommitError),
    /// A migration has changed the store, which must be loaded again.
    Reload,
    /// This controller must exit.
    Fatal(anyhow::Error),
    /// The store failed the identity check: it conflicts with metadata that servers have seen.
    Rejected(StoreConflict),
    Shutdown,
}

impl From<CommitError> for StepDownReason {
    fn from(error: CommitError) -> Self {
        Self::Store(error)
    }
}

/// The result of one metadata store commit. A large batch needs several.
struct CommitResult {
    result: Result<Offset, CommitError>,
    commit: Arc<PreparedCommit>,
    /// The next commit of a batch that is too large for a single commit, or `None` if this was the
    /// last. The field `rest` holds the batch's remaining records.
    next: Option<PreparedCommit>,
    rest: RemainingRecords,
}

/// A batch of metadata records that is being written to the store, in one or more commits.
struct InFlightBatch {
    commit: BoxFuture<'static, CommitResult>,
    /// The metadata image before this batch of commands was applied.
    before: Arc<ClusterImage>,
    finished: Vec<CommandRequest>,
    /// How many records of the batch are committed so far.
    records: usize,
    causes: Vec<CommitCause>,
    deciding: Duration,
    decided_at: Instant,
    /// How long the previous batch took to commit, if this one waited for it.
    queued: Duration,
}

/// The state of the active controller during one epoch.
pub(crate) struct ActiveControllerTerm<'a> {
    driver: &'a mut ActiveControllerDriver,
    committed: CommittedImage,
    start: TermStart,
    /// Whether to check, before the next batch, that the store is consistent with the metadata that
    /// other servers have seen.
    disputed: bool,
    received: Vec<CommandRequest>,
    queue: VecDeque<CommandRequest>,
    in_flight: Option<InFlightBatch>,
    /// How long the last batch took to commit, if requests were waiting when it ended.
    queued: Duration,
    /// The number of upcoming commands to commit individually instead of in a batch. This isolates
    /// the command that made the metadata store reject a batch.
    unbatched_commands: usize,
    /// The brokers to fence in the next batch, each with its broker epoch and the reason.
    to_fence: BTreeMap<BrokerId, (i64, BrokerFailure)>,
    probes: JoinSet<DeadBroker>,
    /// The running probes of brokers that have no metadata stream.
    probing: BTreeMap<BrokerId, RunningProbe>,
    probe_absent_at: Option<Instant>,
    balance_at: Option<Instant>,
    leaderless_at: Instant,
    healing: HealingDriver,
    freeze: MetadataWriteFreeze,
    availability: Arc<AvailabilityRecorder>,
}

impl<'a> ActiveControllerTerm<'a> {
    /// Starts this controller's term as the active controller, and queues the term's initial
    /// commands. `features` sets the feature levels of a new cluster.
    pub(crate) fn begin(
        driver: &'a mut ActiveControllerDriver,
        committed: CommittedImage,
        start: TermStart,
        features: Option<Command>,
    ) -> Self {
        let mut queue = VecDeque::from_iter(features.map(CommandRequest::internal));
        let options = &driver.options;
        if committed.image.cluster_id.is_none() {
            // Create the initial SCRAM users before writing the cluster id. If the bootstrap is
            // interrupted, the cluster id is still missing, so the next controller repeats both
            // steps.
            queue.extend(options.access.initial_user_commands().map(CommandRequest::internal));
            let cluster_id = options.cluster_id.clone();
            queue.push_back(CommandRequest::internal(Command::FormCluster { cluster_id }));
        }
        queue.push_back(CommandRequest::internal(Command::Reconcile));
        queue.push_back(CommandRequest::internal(Command::RegisterController(options.me.clone())));
        queue.push_back(CommandRequest::internal(Command::DeclareSettings(DeclareSettings {
            server: Server::Controller(options.me.id),
            incarnation: options.me.incarnation,
            min_insync_replicas: options.defaults.min_insync_replicas,
        })));
        let now = Instant::now();
        let probe_absent_at = options.probe_on_takeover.then_some(now + TAKEOVER_GRACE);
        let balance_at = options.balance.map(|_| now + FIRST_BALANCE);
        let leaderless_at = now + options.leaderless_interval;

        // Clear the state left over from an earlier mode switch.
        driver.switch.set_commit_state(SwitchCommitState::No);
        // Reset the broker sessions first, because heartbeats are accepted as soon as the image is
        // published below.
        driver.heartbeats.start_sessions(&committed.image, committed.offset);
        driver.connections.clear_disconnected();
        let healing = HealingDriver::begin(
            driver.healing.clone(),
            driver.options.defaults.healing,
            driver.options.plans_inline,
        );
        driver.ports.update_brokers(&committed.image);
        driver.publication.publish(committed.clone(), None);
        let min_isr = driver.options.defaults.min_insync_replicas;
        let mut term = Self {
            availability: AvailabilityRecorder::begin(min_isr, committed.clone()),
            driver,
            committed,
            start,
            // Check the metadata store before the first batch, because servers may have reported
            // conflicting metadata since the last check.
            disputed: true,
            received: Vec::with_capacity(BATCH_COMMANDS_MAX),
            queue,
            in_flight: None,
            queued: Duration::ZERO,
            unbatched_commands: 0,
            to_fence: BTreeMap::new(),
            probes: JoinSet::new(),
            probing: BTreeMap::new(),
            probe_absent_at,
            balance_at,
            leaderless_at,
            healing,
            freeze: MetadataWriteFreeze::default(),
        };
        term.driver.live.mark_unchanged();
        term.schedule_dead_broker_fencing();
        term
    }

    pub(crate) async fn run(
        mut self,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDownReason {
        let mut connections = self.driver.connections.subscribe();
        let mut switch = self.driver.switch.subscribe();
        loop {
            if self.in_flight.is_none()
                && std::mem::take(&mut self.disputed)
                && let Err(conflict) = self.driver.store_guard.recheck_store(&self.committed)
            {
                return StepDownReason::Rejected(conflict);
            }
            if let Some(mode) = self.advance_switch_freeze(&mut switch) {
                return self.commit_mode_switch(mode).await;
            }
            self.start_batch();
            let deadline = self.next_deadline();
            let idle = self.in_flight.is_none() && !self.freeze.is_frozen();
            let commit = OptionFuture::from(self.in_flight.as_mut().map(|it| it.commit.as_mut()));
            let event = tokio::select! {
                // Poll in priority order: events that end the term, work in progress, then new
                // requests. New requests therefore cannot delay a deadline.
                biased;
                changed = leadership.changed() => match changed {
                    Ok(()) => Event::LeadershipChanged,
                    Err(_) => Event::Shutdown,
                },
                () = self.driver.store_guard.wait_for_conflict_report() => Event::Disputed,
                Some(committed) = commit => Event::Committed(committed),
                changed = self.driver.live.changed() => match changed {
                    Ok(()) => Event::LiveChanged,
                    Err(_) => Event::Shutdown,
                },
                Ok(()) = connections.changed() => Event::ConnectionsChanged,
                // Match `Some(ended)`, not `Some(Ok(_))`. Otherwise a cancelled probe would disable
                // this `select!` branch, and delay other probes' results until the next event.
                Some(ended) = self.probes.join_next() => match ended {
                    Ok(probe) => Event::Probed(probe),
                    Err(_) => continue,
                },
                Ok(()) = switch.changed() => Event::SwitchChanged,
                () = self.healing.finish_step() => continue,
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => Event::Timer,
                Some(request) = self.driver.urgent.recv(), if idle => Event::Urgent(request),
                received = self.driver.requests.recv_many(&mut self.received, BATCH_COMMANDS_MAX),
                    if idle => match received {
                        0 => Event::Shutdown,
                        _ => Event::Submitted,
                    },
            };
            if let Err(ended) = self.handle(event, leadership) {
                return ended;
            }
        }
    }

    fn handle(
        &mut self,
        event: Event,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> Result<(), StepDownReason> {
        match event {
            Event::Submitted => self.queue.extend(self.received.drain(..)),
            Event::Urgent(request) => self.queue.push_front(request),
            Event::Committed(committed) => self.on_committed(committed)?,
            Event::LiveChanged => self.schedule_dead_broker_fencing(),
            Event::ConnectionsChanged => self.probe_disconnected(),
            Event::Probed(probe) => self.on_broker_dead(probe),
            Event::Disputed => self.disputed = true,
            Event::Timer => self.on_timer(),
            // Nothing to do here: the event loop checks the mode switch before each batch.
            Event::SwitchChanged => {}
            Event::LeadershipChanged => {
                let Leadership { epoch, leader } = *leadership.borrow_and_update();
                if epoch != self.committed.epoch || leader != Some(self.driver.options.me.id) {
                    return Err(StepDownReason::Lost);
                }
            }
            Event::Shutdown => return Err(StepDownReason::Shutdown),
        }
        Ok(())
    }

    /// Returns the record that commits a mode switch, once the target store has caught up with the
    /// metadata.
    fn advance_switch_freeze(
        &mut self,
        switch: &mut watch::Receiver<SwitchReadiness>,
    ) -> Option<ModeRecord> {
        let idle = self.in_flight.is_none();
        let state = switch.borrow_and_update();
        self.freeze.advance(&self.committed, idle, &state, Instant::now(), now_ms())
    }

    /// Writes the record that commits a mode switch. Meanwhile this controller processes no
    /// commands or heartbeats, because the new mode's controller may already be active.
    async fn commit_mode_switch(self, mode: ModeRecord) -> StepDownReason {
        let ActiveControllerDriver { switch, publication, store, requests, .. } = &*self.driver;
        switch.set_commit_state(SwitchCommitState::Unknown);
        publication.end_streams();
        let record = [Record::Mode(mode.clone())];
        let left = store.commit(self.committed.epoch, &record).await;
        if let Err(error) = left {
            switch.set_commit_state(SwitchCommitState::No);
            return error.into();
        }
        switch.lock_status().queued = self.queue.len() + requests.len();
        SwitchPhase::Left.log_reached(mode.generation, &mode.serves);
        switch.set_commit_state(SwitchCommitState::Left(mode.clone()));
        StepDownReason::Left(mode)
    }

    /// Turns queued requests into the next batch of metadata records, unless a batch is being
    /// committed or a mode switch has paused metadata changes.
    fn start_batch(&mut self) {
        if self.in_flight.is_some() || self.freeze.is_frozen() {
            return;
        }
        while let Ok(request) = self.driver.urgent.try_recv() {
            self.queue.push_front(request);
        }
        // Fence dead brokers before handling heartbeats, because a heartbeat response renews the
        // broker's lease.
        if self.driver.live.has_changed().unwrap_or(false) {
            self.schedule_dead_broker_fencing();
        }
        self.queue_healing_commands();
        self.queue_fence_commands();
        while !self.queue.is_empty() {
            let (started, driver) = (Instant::now(), &*self.driver);
            let commands_max = if self.unbatched_commands > 0 { 1 } else { BATCH_COMMANDS_MAX };
            self.unbatched_commands = self.unbatched_commands.saturating_sub(1);
            let (image, queue) = (&self.committed.image, &mut self.queue);
            let mut causes = Vec::new();
            let DecidedBatch { commit, rest, finished } =
                DecidedBatch::assemble(image, queue, commands_max, |image, command| {
                    let (mut before, outcome) = driver.decide(image, command);
                    if outcome.as_ref().is_ok_and(|it| !it.is_empty()) {
                        events::add_cause(&mut causes, command);
                    }
                    before.splice(..0, lineage_record(image, self.start));
                    (before, outcome)
                });
            let Some(commit) = commit else {
                self.mark_queued_results_committed();
                self.respond(finished);
                continue;
            };
            let decided_at = Instant::now();
            self.in_flight = Some(InFlightBatch {
                commit: self.commit_and_prepare_next(commit, rest),
                before: self.committed.image.clone(),
                finished,
                records: 0,
                causes,
                deciding: decided_at - started,
                decided_at,
                queued: std::mem::take(&mut self.queued),
            });
            return;
        }
    }

    /// Commits one part of a batch, and builds the next part concurrently.
    fn commit_and_prepare_next(
        &self,
        commit: PreparedCommit,
        mut rest: RemainingRecords,
    ) -> BoxFuture<'static, CommitResult> {
        let (store, epoch) = (self.driver.store.clone(), self.committed.epoch);
        async move {
            let commit = Arc::new(commit);
            let make_next = async { rest.take_next_commit(&commit.image) };
            let (result, next) =
                future::join(store.commit_prepared(epoch, &commit), make_next).await;
            CommitResult { result, commit, next, rest }
        }
        .boxed()
    }

    /// After a batch commits, marks the partial results of queued requests as committed. A queued
    /// request has partial results if only some of its commands fitted into that batch.
    fn mark_queued_results_committed(&mut self) {
        self.queue.iter_mut().for_each(CommandRequest::mark_committed);
    }

    /// Handles a batch that the metadata store rejected permanently, without writing anything. The
    /// offending command gets an error, and the batch's other commands are processed again.
    fn handle_rejected_batch(&mut self, reason: String) -> Result<(), StepDownReason> {
        let batch = self.in_flight.take().expect("only a batch in flight can be refused");
        if batch.records > 0 {
            // Step down instead of retrying the commands: some of their records are already
            // committed.
            return Err(CommitError::Unavailable(reason).into());
        }
        self.unbatched_commands =
            batch::requeue_rejected_batch(&mut self.queue, batch.finished, &reason);
        Ok(())
    }

    fn on_committed(&mut self, committed: CommitResult) -> Result<(), StepDownReason> {
        let CommitResult { result, commit, next, rest } = committed;
        let PreparedCommit { records, image, .. } = &*commit;
        let offset = match result {
            Err(CommitError::Refused(reason)) => return self.handle_rejected_batch(reason),
            result => result?,
        };
        let mut batch = self.in_flight.take().expect("only a batch in flight can be committed");
        batch.records += records.len();
        recorder::record(recorder::Event::Committed {
            position: MetadataPosition { epoch: self.committed.epoch.into(), offset },
            causes: batch.causes.clone(),
            records: records.len(),
            decide_us: batch.deciding.as_micros() as u64,
            commit_us: batch.decided_at.elapsed().as_micros() as u64,
            queued_us: Some(batch.queued.as_micros() as u64)
                .filter(|it| *it < SLOW_COMMIT_US)
                .unwrap_or(0),
            changes_brokers: next.is_none() && !batch.before.brokers.ptr_eq(&image.brokers),
        });
        let after = std::mem::replace(&mut self.committed.offset, offset);
        self.committed.image = image.clone();
        self.healing.on_committed(records);
        let change = CommittedDelta { after, commit };
        self.driver.publication.publish(self.committed.clone(), Some(change));
        match next {
            None => self.complete_batch(batch),
            Some(next) => {
                let commit = self.commit_and_prepare_next(next, rest);
                self.in_flight = Some(InFlightBatch { commit, ..batch });
            }
        }
        Ok(())
    }

    /// Completes a batch after all its parts are committed and published.
    fn complete_batch(&mut self, batch: InFlightBatch) {
        self.mark_queued_results_committed();
        let InFlightBatch { before, finished, records, deciding, decided_at, .. } = batch;
        let (committing, offset) = (decided_at.elapsed(), self.committed.offset);
        self.respond(finished);
        self.queued = if self.driver.requests.is_empty() { Duration::ZERO } else { committing };
        if before.janus_version() < self.committed.image.janus_version() {
            // A new store can record this controller's term only once it has feature levels. Queue
            // a command, so that another batch runs and writes that record.
            self.queue.push_back(CommandRequest::internal(Command::Reconcile));
        }
        let metrics = &self.driver.metrics;
        metrics.deciding.record(deciding);
        metrics.committing.record(committing);
        metrics.processing.record(deciding + committing);
        metrics.records.add(records as u64);
        // Update the leader election metrics in a separate task. Counting the elections is slow
        // after a broker failure, and must not delay sending the new leaders to the brokers.
        let (counting, from, to) = (metrics.clone(), before.clone(), self.committed.clone());
        let availability = self.availability.clone();
        tokio::spawn(async move {
            counting.record_elections_and_fences(&from, &to.image);
            availability.update(to);
        });
        let timing = format_args!(
            "Decided {records} records in {deciding:.1?}, committed them at offset {offset} in \
             {committing:.1?}"
        );
        if before.brokers.ptr_eq(&self.committed.image.brokers) {
            debug!("{timing}");
        } else {
            events::log_broker_changes(&before, &self.committed.image);
            self.driver.ports.update_brokers(&self.committed.image);
            self.healing.on_brokers_changed(&self.committed.image);
            info!("{timing}");
            self.schedule_dead_broker_fencing();
            self.probe_disconnected();
        }
    }

    fn respond(&self, finished: Vec<CommandRequest>) {
        let CommittedImage { epoch, offset, image } = &self.committed;
        let (epoch, offset) = (*epoch, *offset);
        if finished.iter().any(CommandRequest::is_awaited) {
            self.driver.switch.record_freeze_end_on_response(image.mode.as_deref(), now_ms());
        }
        finished.into_iter().for_each(|request| request.audit_and_respond(epoch, offset));
    }

    /// Queues the commands of healing and balancing at the front, so that no other request changes
    /// the metadata that they were validated against. A failover comes first.
    fn queue_healing_commands(&mut self) {
        let live = || self.driver.live.borrow().clone();
        if self.to_fence.is_empty() {
            for request in self.healing.advance(&self.committed.image, live) {
                self.queue.push_front(request);
            }
        }
    }

    fn queue_fence_commands(&mut self) {
        for (id, (epoch, cause)) in std::mem::take(&mut self.to_fence) {
            let broker = self.committed.image.brokers.get(&id);
            if broker.is_some_and(|broker| broker.epoch == epoch && !broker.fenced) {
                info!("Fencing broker {id} of epoch {epoch}: {cause}");
                self.queue.push_front(CommandRequest::internal(Command::FenceBroker { id, epoch }));
            }
        }
    }

    fn unfenced_brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.committed.image.brokers.values().filter(|broker| !broker.fenced)
    }

    /// Schedules fencing of the unfenced brokers that are not in the live set.
    fn schedule_dead_broker_fencing(&mut self) {
        let live = self.driver.live.borrow_and_update().clone();
        let dead: Vec<_> = self
            .unfenced_brokers()
            .filter(|it| !live.contains(&it.id))
            .map(|it| (it.id, it.epoch))
            .collect();
        for (id, epoch) in dead {
            if !self.to_fence.contains_key(&id) {
                self.schedule_fence(id, epoch, self.driver.heartbeats.failure_cause(id));
            }
        }
    }

    fn schedule_fence(&mut self, broker: BrokerId, broker_epoch: i64, cause: BrokerFailure) {
        let silent_ms = self.driver.heartbeats.heartbeat_age_ms(broker);
        recorder::record(recorder::Event::BrokerFailed { broker, cause, silent_ms });
        self.to_fence.insert(broker, (broker_epoch, cause));
    }

    /// Probes brokers that have lost their metadata stream, and cancels obsolete probes.
    fn probe_disconnected(&mut self) {
        self.cancel_obsolete_probes();
        if self.driver.options.fence_on_process_death {
            self.start_broker_probes(|streams| streams == Some(0));
        }
    }

    /// Starts probing the ports of unfenced brokers, to detect exited processes. `wanted` selects
    /// the brokers by their number of open metadata streams, which is `None` if a broker never
    /// connected. A probe runs until the broker connects or is fenced, because a process may exit
    /// well after its stream closes.
    fn start_broker_probes(&mut self, wanted: impl Fn(Option<usize>) -> bool) {
        let unfenced: Vec<_> = self.unfenced_brokers().cloned().collect();
        for broker in unfenced {
            let (id, broker_epoch) = (broker.id, broker.epoch);
            if self.probing.contains_key(&id)
                || !wanted(self.driver.connections.stream_count(id, broker_epoch))
            {
                continue;
            }
            let addresses = self.driver.ports.addresses_to_probe(&broker);
            if !addresses.is_empty() {
                let task = self.probes.spawn(wait_until_ports_refuse(id, broker_epoch, addresses));
                self.probing.insert(id, RunningProbe { broker_epoch, task });
            }
        }
    }

    /// Cancels the probes of brokers that have connected, been fenced or registered again.
    fn cancel_obsolete_probes(&mut self) {
        let (brokers, connections) = (&self.committed.image.brokers, &self.driver.connections);
        self.probing.retain(|id, RunningProbe { broker_epoch, task }| {
            let broker = brokers.get(id);
            let is_needed = broker.is_some_and(|it| !it.fenced && it.epoch == *broker_epoch)
                && !connections.is_connected(*id, *broker_epoch);
            if !is_needed {
                task.abort();
            }
            is_needed
        });
    }

    /// Schedules fencing of a broker whose ports all refused the probe, unless it has reconnected.
    fn on_broker_dead(&mut self, DeadBroker { id, broker_epoch }: DeadBroker) {
        if self.probing.get(&id).is_some_and(|it| it.broker_epoch == broker_epoch) {
            self.probing.remove(&id);
        }
        if !self.driver.connections.is_connected(id, broker_epoch) {
            self.schedule_fence(id, broker_epoch, BrokerFailure::ProcessExited);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let expiry = self.driver.heartbeats.next_expiry();
        let deadlines = [expiry, self.probe_absent_at, self.balance_at, Some(self.leaderless_at)];
        let deadlines =
            deadlines.into_iter().chain([self.freeze.deadline(), self.healing.deadline()]);
        deadlines.flatten().min()
    }

    fn on_timer(&mut self) {
        let now = Instant::now();
        let due = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        if due(self.driver.heartbeats.next_expiry()) {
            self.driver.heartbeats.expire_sessions();
        }
        self.healing.on_timer(now);
        if due(self.probe_absent_at) {
            self.probe_absent_at = None;
            self.start_broker_probes(|streams| streams.is_none());
        }
        if due(self.balance_at)
            && let Some(LeaderBalanceOptions { interval, imbalance_percentage }) =
                self.driver.options.balance
        {
            self.balance_at = Some(now + interval);
            let limit = BALANCE_LIMIT;
            let balance = Command::BalanceLeaders { imbalance_percentage, limit };
            self.queue.push_back(CommandRequest::internal(balance));
        }
        if due(Some(self.leaderless_at)) {
            self.leaderless_at = now + self.driver.options.leaderless_interval;
            if !self.committed.image.leaderless.is_empty() {
                self.queue.push_back(CommandRequest::internal(Command::Reconcile));
            }
        }
    }
}

/// Returns the record that adds this term to the store's history of terms (lineage), unless the
/// image already has it or cannot store it yet. It must precede all other changes of the term.
pub(crate) fn lineage_record(image: &ClusterImage, start: TermStart) -> Option<Record> {
    let lineage = image.lineage.as_deref();
    let is_due =
        image.janus_version() >= DATA_SAFETY && lineage.is_none_or(|it| !it.ends_with(&start));
    is_due.then(|| Record::Lineage(Lineage::with_new_term(lineage, start)))
}

/// Returns when the broker's process has exited. The ports of an exited process keep refusing
/// connections, so they can be probed one at a time.
async fn wait_until_ports_refuse(
    id: BrokerId,
    broker_epoch: i64,
    addresses: Vec<String>,
) -> DeadBroker {
    for address in &addresses {
        probe::until_refused(address, || {
            info!("Broker {id} of epoch {broker_epoch} is not connected, but {address} accepts connections");
        })
        .await;
    }
    DeadBroker { id, broker_epoch }
}
