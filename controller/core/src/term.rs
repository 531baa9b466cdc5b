//! One epoch of one active controller: requests in, committed images out.
//!
//! One batch is in flight at a time. It is decided on a clone of the image; if its commit fails,
//! dropping the clone is the rollback, and dropping the requests tells their senders to look for
//! the new controller. While a commit is under way requests wait in their bounded queue and are
//! decided together afterwards: that is all there is to group commit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::{self, BoxFuture, OptionFuture};
use imbl::ordmap::DiffItem;
use telemetry::events::{self, Milestone};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};

use metadata::features::DATA_SAFETY;
use metadata::identity::Conflict;
use metadata::{
    Broker, BrokerId, ClusterImage, Command, CommitError, Leadership, Lineage, ModeRecord, Offset,
    Record, TermStart,
};

use crate::batch::{self, BATCH_COMMANDS_MAX, Batch, Commit, Request, Rest};
use crate::driver::{Balance, Driver, ForeignStore};
use crate::switch::freeze::Freeze;
use crate::switch::progress::{Leaving, State, Step};
use crate::watch::{Change, Snapshot};

/// How long a new controller waits for brokers to connect before it probes them.
const TAKEOVER_GRACE: Duration = Duration::from_millis(50);
/// Kafka's delay of the first check of leader imbalance.
const FIRST_BALANCE: Duration = Duration::from_secs(5);
/// Partitions that one check of leader imbalance moves at most.
const BALANCE_LIMIT: usize = 1000;

/// Everything that can happen to an active controller.
enum Event {
    /// Requests have been received.
    Submitted,
    /// A heartbeat waits for a decision.
    Urgent(Request),
    /// The store has answered.
    Committed(Committed),
    /// A broker has appeared in the live set, or left it.
    LiveChanged,
    /// A broker has connected its stream, or lost it.
    ConnectionsChanged,
    /// Every port refuses at which a broker was probed.
    Probed(Probe),
    /// A server has seen metadata that this term does not continue.
    Disputed,
    /// The next deadline has passed.
    Timer,
    /// The store knows of another leadership.
    LeadershipChanged,
    /// More is known of the store that is being prepared.
    SwitchChanged,
    /// Nobody is left who could ask for anything.
    Shutdown,
}

/// A probe that was refused everywhere.
struct Probe {
    id: BrokerId,
    broker_epoch: i64,
}

/// A probe that goes on.
struct Probing {
    broker_epoch: i64,
    task: AbortHandle,
}

/// Why a term ended.
pub(crate) enum StepDown {
    Lost,
    /// The store names its successor.
    Left(ModeRecord),
    Store(CommitError),
    Foreign(ForeignStore),
    /// The store does not continue the history of the cluster.
    Rejected(Conflict),
    Shutdown,
}

impl From<CommitError> for StepDown {
    fn from(error: CommitError) -> Self {
        Self::Store(error)
    }
}

/// One part of a batch that the store was asked to commit.
struct Committed {
    result: Result<Offset, CommitError>,
    records: Vec<Record>,
    /// What the records led to.
    image: Arc<ClusterImage>,
    /// The next part, and what comes after that.
    next: Option<Commit>,
    rest: Rest,
}

/// The batch that is being committed, part by part.
struct InFlight {
    commit: BoxFuture<'static, Committed>,
    /// The image before the batch.
    before: Arc<ClusterImage>,
    finished: Vec<Request>,
    /// How many records of the batch are committed so far.
    records: usize,
    deciding: Duration,
    decided_at: Instant,
}

/// One epoch of one active controller.
pub(crate) struct Term<'a> {
    driver: &'a mut Driver,
    committed: Snapshot,
    start: TermStart,
    /// The store must be reviewed before the next batch.
    disputed: bool,
    received: Vec<Request>,
    queue: VecDeque<Request>,
    in_flight: Option<InFlight>,
    /// So many commands are decided one by one, because the store refused something among them.
    singly: usize,
    /// Registrations to fence with the next batch, and why.
    to_fence: BTreeMap<BrokerId, (i64, &'static str)>,
    probes: JoinSet<Probe>,
    /// Registrations without a stream that are being probed.
    probing: BTreeMap<BrokerId, Probing>,
    probe_absent_at: Option<Instant>,
    balance_at: Option<Instant>,
    leaderless_at: Instant,
    freeze: Freeze,
}

impl<'a> Term<'a> {
    /// `features` sets the feature levels of a new cluster.
    pub(crate) fn begin(
        driver: &'a mut Driver,
        committed: Snapshot,
        start: TermStart,
        features: Option<Command>,
    ) -> Self {
        let mut queue = VecDeque::from_iter(features.map(Request::internal));
        let options = &driver.options;
        if committed.image.cluster_id.is_none() {
            // Before the cluster id, so that an interrupted bootstrap creates them again.
            queue.extend(options.access.create_initial_users().map(Request::internal));
            let cluster_id = options.cluster_id.clone();
            queue.push_back(Request::internal(Command::FormCluster { cluster_id }));
        }
        queue.push_back(Request::internal(Command::Reconcile));
        queue.push_back(Request::internal(Command::RegisterController(options.me.clone())));
        let now = Instant::now();
        let probe_absent_at = options.probe_on_takeover.then_some(now + TAKEOVER_GRACE);
        let balance_at = options.balance.map(|_| now + FIRST_BALANCE);
        let leaderless_at = now + options.leaderless_interval;

        // What it said when it left another store is no news any more.
        driver.switch.set_leaving(Leaving::No);
        // Before anybody can send a heartbeat to this term.
        driver.heartbeats.begin(&committed.image, committed.offset);
        driver.connections.begin();
        driver.ports.track(&committed.image);
        driver.publication.publish(committed.clone(), None);
        let mut term = Self {
            driver,
            committed,
            start,
            // Reports may have arrived since the store was admitted.
            disputed: true,
            received: Vec::with_capacity(BATCH_COMMANDS_MAX),
            queue,
            in_flight: None,
            singly: 0,
            to_fence: BTreeMap::new(),
            probes: JoinSet::new(),
            probing: BTreeMap::new(),
            probe_absent_at,
            balance_at,
            leaderless_at,
            freeze: Freeze::default(),
        };
        term.driver.live.mark_unchanged();
        term.fence_absent();
        term
    }

    pub(crate) async fn run(mut self, leadership: &mut watch::Receiver<Leadership>) -> StepDown {
        let mut connections = self.driver.connections.subscribe();
        let mut switch = self.driver.switch.subscribe();
        loop {
            if self.in_flight.is_none()
                && std::mem::take(&mut self.disputed)
                && let Err(conflict) = self.driver.store_guard.review(&self.committed)
            {
                return StepDown::Rejected(conflict);
            }
            if let Some(mode) = self.successor(&mut switch) {
                return self.leave(mode).await;
            }
            self.start_batch();
            let deadline = self.next_deadline();
            let idle = self.in_flight.is_none() && !self.freeze.is_on();
            let commit = OptionFuture::from(self.in_flight.as_mut().map(|it| it.commit.as_mut()));
            let event = tokio::select! {
                // In this order: what ends the term, what waits for an answer, then new work. New
                // work cannot hold up a deadline.
                biased;
                changed = leadership.changed() => match changed {
                    Ok(()) => Event::LeadershipChanged,
                    Err(_) => Event::Shutdown,
                },
                () = self.driver.store_guard.disputed() => Event::Disputed,
                Some(committed) = commit => Event::Committed(committed),
                changed = self.driver.live.changed() => match changed {
                    Ok(()) => Event::LiveChanged,
                    Err(_) => Event::Shutdown,
                },
                Ok(()) = connections.changed() => Event::ConnectionsChanged,
                // A pattern that rejects cancelled probes would disable this branch until the next
                // event, and so hide the results of the others.
                Some(ended) = self.probes.join_next() => match ended {
                    Ok(probe) => Event::Probed(probe),
                    Err(_) => continue,
                },
                Ok(()) = switch.changed() => Event::SwitchChanged,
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
    ) -> Result<(), StepDown> {
        match event {
            Event::Submitted => self.queue.extend(self.received.drain(..)),
            Event::Urgent(request) => self.queue.push_front(request),
            Event::Committed(committed) => self.committed(committed)?,
            Event::LiveChanged => self.fence_absent(),
            Event::ConnectionsChanged => self.probe_disconnected(),
            Event::Probed(probe) => self.probed(probe),
            Event::Disputed => self.disputed = true,
            Event::Timer => self.timer(),
            // Looked at before the next batch.
            Event::SwitchChanged => {}
            Event::LeadershipChanged => {
                let Leadership { epoch, leader } = *leadership.borrow_and_update();
                if epoch != self.committed.epoch || leader != Some(self.driver.options.me.id) {
                    return Err(StepDown::Lost);
                }
            }
            Event::Shutdown => return Err(StepDown::Shutdown),
        }
        Ok(())
    }

    /// The record with which this controller must leave its store now.
    fn successor(&mut self, switch: &mut watch::Receiver<State>) -> Option<ModeRecord> {
        let idle = self.in_flight.is_none();
        let state = switch.borrow_and_update();
        self.freeze.next(&self.committed, idle, &state, Instant::now(), unix_ms())
    }

    /// Leaves the store to its successor. Until the outcome is known this controller neither decides nor
    /// vouches for anybody: the successor may serve already.
    async fn leave(self, mode: ModeRecord) -> StepDown {
        let Driver { switch, publication, store, requests, .. } = &*self.driver;
        switch.set_leaving(Leaving::Unknown);
        publication.withdraw();
        let record = [Record::Mode(mode.clone())];
        let left = store.commit(self.committed.epoch, &record).await;
        if let Err(error) = left {
            switch.set_leaving(Leaving::No);
            return error.into();
        }
        switch.report().queued = self.queue.len() + requests.len();
        Step::Left.reached(mode.generation);
        switch.set_leaving(Leaving::Left(mode.clone()));
        StepDown::Left(mode)
    }

    /// Decides what is queued, unless a batch is in flight, or the store is about to be left.
    fn start_batch(&mut self) {
        if self.in_flight.is_some() || self.freeze.is_on() {
            return;
        }
        while let Ok(request) = self.driver.urgent.try_recv() {
            self.queue.push_front(request);
        }
        // The answer to a heartbeat vouches for its broker. So fences stand in front even of these.
        if self.driver.live.has_changed().unwrap_or(false) {
            self.fence_absent();
        }
        self.queue_fences();
        while !self.queue.is_empty() {
            let (started, driver) = (Instant::now(), &*self.driver);
            let commands_max = if self.singly > 0 { 1 } else { BATCH_COMMANDS_MAX };
            self.singly = self.singly.saturating_sub(1);
            let (image, queue) = (&self.committed.image, &mut self.queue);
            let Batch { commit, rest, finished } =
                Batch::assemble(image, queue, commands_max, |image, command| {
                    let (mut before, outcome) = driver.decide(image, command);
                    before.splice(..0, lineage_record(image, self.start));
                    (before, outcome)
                });
            let Some(commit) = commit else {
                self.settle();
                self.answer(finished);
                continue;
            };
            let decided_at = Instant::now();
            self.in_flight = Some(InFlight {
                commit: self.commit(commit, rest),
                before: self.committed.image.clone(),
                finished,
                records: 0,
                deciding: decided_at - started,
                decided_at,
            });
            return;
        }
    }

    /// Asks the store to commit a part of a batch, and makes the next one meanwhile.
    fn commit(
        &self,
        Commit { records, image }: Commit,
        mut rest: Rest,
    ) -> BoxFuture<'static, Committed> {
        let (store, epoch) = (self.driver.store.clone(), self.committed.epoch);
        async move {
            let make_next = async { rest.next(&image) };
            let (result, next) = future::join(store.commit(epoch, &records), make_next).await;
            Committed { result, records, image, next, rest }
        }
        .boxed()
    }

    /// A request that did not fit into the last batch waits in the queue: what was decided of it is final now.
    fn settle(&mut self) {
        self.queue.iter_mut().for_each(Request::settle);
    }

    /// The store will never take this batch, and nothing has changed. The command that asked for too much is
    /// answered, the others are decided again.
    fn refused(&mut self, reason: String) -> Result<(), StepDown> {
        let batch = self.in_flight.take().expect("only a batch in flight can be refused");
        if batch.records > 0 {
            // A part of the batch is committed already, so its commands cannot be decided again.
            return Err(CommitError::Unavailable(reason).into());
        }
        self.singly = batch::take_back(&mut self.queue, batch.finished, &reason);
        Ok(())
    }

    fn committed(&mut self, committed: Committed) -> Result<(), StepDown> {
        let Committed { result, records, image, next, rest } = committed;
        let offset = match result {
            Err(CommitError::Refused(reason)) => return self.refused(reason),
            result => result?,
        };
        let mut batch = self.in_flight.take().expect("only a batch in flight can be committed");
        batch.records += records.len();
        let after = std::mem::replace(&mut self.committed.offset, offset);
        self.committed.image = image;
        let change = Change { after, records };
        self.driver.publication.publish(self.committed.clone(), Some(change));
        match next {
            None => self.finished(batch),
            Some(next) => {
                let commit = self.commit(next, rest);
                self.in_flight = Some(InFlight { commit, ..batch });
            }
        }
        Ok(())
    }

    /// All of a batch is committed and published.
    fn finished(&mut self, batch: InFlight) {
        self.settle();
        let InFlight { before, finished, records, deciding, decided_at, .. } = batch;
        let (committing, offset) = (decided_at.elapsed(), self.committed.offset);
        self.answer(finished);
        if before.level() < self.committed.image.level() {
            // The lineage starts with the next command.
            self.queue.push_back(Request::internal(Command::Reconcile));
        }
        let metrics = &self.driver.metrics;
        metrics.deciding.record(deciding);
        metrics.committing.record(committing);
        metrics.processing.record(deciding + committing);
        metrics.records.add(records as u64);
        // A task of its own counts the elections. After a broker's death that takes long, and the other brokers must
        // hear of their new leaderships first.
        let (counting, from, to) = (metrics.clone(), before.clone(), self.committed.image.clone());
        tokio::spawn(async move { counting.committed(&from, &to) });
        let timing = format_args!(
            "Decided {records} records in {deciding:.1?}, committed them at offset {offset} in \
             {committing:.1?}"
        );
        if before.brokers.ptr_eq(&self.committed.image.brokers) {
            debug!("{timing}");
        } else {
            log_brokers(&before, &self.committed.image);
            self.driver.ports.track(&self.committed.image);
            info!("{timing}");
            let of = format_args!("offset {offset}");
            events::note_earlier(Milestone::Decided, of, committing);
            events::note(Milestone::Committed, of);
            self.fence_absent();
            self.probe_disconnected();
        }
    }

    fn answer(&self, finished: Vec<Request>) {
        let Snapshot { epoch, offset, image } = &self.committed;
        let (epoch, offset) = (*epoch, *offset);
        if finished.iter().any(Request::is_awaited) {
            self.driver.switch.note_answer(image.mode.as_deref(), unix_ms());
        }
        finished.into_iter().for_each(|request| request.finish(epoch, offset));
    }

    fn queue_fences(&mut self) {
        for (id, (epoch, cause)) in std::mem::take(&mut self.to_fence) {
            let broker = self.committed.image.brokers.get(&id);
            if broker.is_some_and(|broker| broker.epoch == epoch && !broker.fenced) {
                info!("Fencing broker {id} of epoch {epoch}: {cause}");
                events::note(Milestone::Suspected, format_args!("broker {id}"));
                self.queue.push_front(Request::internal(Command::FenceBroker { id, epoch }));
            }
        }
    }

    fn unfenced(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.committed.image.brokers.values().filter(|broker| !broker.fenced)
    }

    /// Brokers that the live set lacks are dead.
    fn fence_absent(&mut self) {
        let live = self.driver.live.borrow_and_update().clone();
        let dead: Vec<_> = self
            .unfenced()
            .filter(|it| !live.contains(&it.id))
            .map(|it| (it.id, it.epoch))
            .collect();
        for (id, epoch) in dead {
            self.to_fence.entry(id).or_insert((epoch, "its session expired"));
        }
    }

    /// Probes brokers that had a stream to this controller and lost it; ends the probes that are over.
    fn probe_disconnected(&mut self) {
        self.end_probes();
        if self.driver.options.fence_on_process_death {
            self.probe_where(|streams| streams == Some(0));
        }
    }

    /// Probes the unfenced brokers whose number of streams (`None`: never connected) says so, until
    /// they are connected or fenced: a process may die some time after its stream.
    fn probe_where(&mut self, wanted: impl Fn(Option<usize>) -> bool) {
        let unfenced: Vec<_> = self.unfenced().cloned().collect();
        for broker in unfenced {
            let (id, broker_epoch) = (broker.id, broker.epoch);
            if self.probing.contains_key(&id)
                || !wanted(self.driver.connections.streams(id, broker_epoch))
            {
                continue;
            }
            let addresses = self.driver.ports.to_probe(&broker);
            if !addresses.is_empty() {
                let task = self.probes.spawn(probe_ports(id, broker_epoch, addresses));
                self.probing.insert(id, Probing { broker_epoch, task });
            }
        }
    }

    /// Ends the probes of brokers that are connected, fenced or registered anew.
    fn end_probes(&mut self) {
        let (brokers, connections) = (&self.committed.image.brokers, &self.driver.connections);
        self.probing.retain(|id, Probing { broker_epoch, task }| {
            let broker = brokers.get(id);
            let goes_on = broker.is_some_and(|it| !it.fenced && it.epoch == *broker_epoch)
                && !connections.is_connected(*id, *broker_epoch);
            if !goes_on {
                task.abort();
            }
            goes_on
        });
    }

    /// All ports refused. A stream that is open nevertheless has the better word.
    fn probed(&mut self, Probe { id, broker_epoch }: Probe) {
        if self.probing.get(&id).is_some_and(|it| it.broker_epoch == broker_epoch) {
            self.probing.remove(&id);
        }
        if !self.driver.connections.is_connected(id, broker_epoch) {
            self.to_fence.insert(id, (broker_epoch, "its process has exited"));
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let expiry = self.driver.heartbeats.next_expiry();
        let deadlines = [expiry, self.probe_absent_at, self.balance_at, Some(self.leaderless_at)];
        let deadlines = deadlines.into_iter().chain([self.freeze.deadline()]);
        deadlines.flatten().min()
    }

    fn timer(&mut self) {
        let now = Instant::now();
        let due = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        if due(self.driver.heartbeats.next_expiry()) {
            self.driver.heartbeats.expire();
        }
        if due(self.probe_absent_at) {
            self.probe_absent_at = None;
            self.probe_where(|streams| streams.is_none());
        }
        if due(self.balance_at)
            && let Some(Balance { interval, imbalance_percentage }) = self.driver.options.balance
        {
            self.balance_at = Some(now + interval);
            let limit = BALANCE_LIMIT;
            let balance = Command::BalanceLeaders { imbalance_percentage, limit };
            self.queue.push_back(Request::internal(balance));
        }
        if due(Some(self.leaderless_at)) {
            self.leaderless_at = now + self.driver.options.leaderless_interval;
            if !self.committed.image.leaderless.is_empty() {
                self.queue.push_back(Request::internal(Command::Reconcile));
            }
        }
    }
}

/// The record that must precede every other change of a term, unless the image has it already.
fn lineage_record(image: &ClusterImage, start: TermStart) -> Option<Record> {
    let lineage = image.lineage.as_deref();
    let is_due = image.level() >= DATA_SAFETY && lineage.is_none_or(|it| !it.ends_with(&start));
    is_due.then(|| Record::Lineage(Lineage::extended(lineage, start)))
}

/// Returns when the process of a broker has ended. Its ports go on refusing then, so one is asked after the other.
async fn probe_ports(id: BrokerId, broker_epoch: i64, addresses: Vec<String>) -> Probe {
    for address in &addresses {
        probe::until_refused(address, || {
            info!("Broker {id} of epoch {broker_epoch} is not connected, but {address} accepts connections");
        })
        .await;
    }
    Probe { id, broker_epoch }
}

fn unix_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.as_millis().try_into().unwrap_or(i64::MAX)
}

/// Says what became of the brokers.
fn log_brokers(before: &ClusterImage, after: &ClusterImage) {
    for change in before.brokers.diff(&after.brokers) {
        match change {
            DiffItem::Add(id, broker) => {
                info!("Registered broker {id} with epoch {}", broker.epoch)
            }
            DiffItem::Remove(id, _) => info!("Unregistered broker {id}"),
            DiffItem::Update { old: (id, old), new: (_, new) } => {
                let Broker { epoch, .. } = **new;
                if old.epoch != epoch {
                    info!(
                        "Registered broker {id} with epoch {epoch} (previous epoch {})",
                        old.epoch
                    );
                } else if old.fenced != new.fenced {
                    let state = if new.fenced { "Fenced" } else { "Unfenced" };
                    info!("{state} broker {id} of epoch {epoch}");
                } else if new.in_controlled_shutdown && !old.in_controlled_shutdown {
                    info!("Broker {id} of epoch {epoch} is shutting down");
                }
            }
        }
    }
}
