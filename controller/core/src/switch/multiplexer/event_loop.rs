//! The event loop that opens and closes metadata stores during mode switches and recoveries, and
//! publishes their leadership and broker leases. It also runs the metadata copy task while this
//! controller leads the target store of a switch.
//!
//! At most one I/O operation runs at a time. The operation does not modify the loop's state: its
//! result is handled as an event.

use std::collections::BTreeSet;
use std::future::pending;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use metadata::switch::{StoreHint, StoreObservation};
use metadata::target::{check_empty_or_same_cluster, is_empty};
use metadata::{BrokerId, Leadership, ModeRecord, StoreLocation};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;

use super::search::find_newer_hint;
use super::step::{CurrentStores, StoreChangeStep};
use super::{Inner, OpenStore, StoreMultiplexer};
use crate::peers::Peers;
use crate::quorum::StoreError;
use crate::switch::StoreProvider;
use crate::switch::copy::{CopyTask, CopyTaskHandle};
use crate::switch::progress::BrokerReadiness;
use crate::watch::MetadataPublisher;

/// The backoff before retrying a failed operation, such as opening a metadata store.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How often the peers are asked which store holds the metadata, while no controller is active.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often to ask the other controllers which metadata store is current, while a controller is
/// active. The leader asks too, because it may have been elected in a ZooKeeper ensemble that the
/// cluster no longer uses.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

enum Event {
    Home(StoreEvent),
    TargetChanged,
    /// A metadata recovery has asked this controller to use different metadata stores.
    MoveRequested,
    /// The other controllers have responded to the query for the current metadata store. Contains
    /// the store that they reported, if it is newer than this controller's.
    PeersAnswered(Option<StoreHint>),
    StepEnded(Result<StepResult, StoreError>),
    RetryDue,
    CopyFailed,
}

/// An event from an open metadata store.
enum StoreEvent {
    LeadershipOrLeases,
    Mode,
    Stopped,
}

/// The result of a finished [`StoreChangeStep`], such as opening or closing a metadata store.
enum StepResult {
    CopyFinished(StoreHint),
    Persisted(StoreHint),
    CopyStopped,
    TargetClosed,
    HomeOpened(Arc<OpenStore>),
    TargetChecked(StoreLocation, u32),
    TargetOpened(Arc<OpenStore>),
}

/// A [`StoreChangeStep`] whose I/O is in progress, such as opening a metadata store.
struct RunningStep<'a> {
    io: BoxFuture<'a, Result<StepResult, StoreError>>,
    /// Whether `io` has no side effects, and so is safe to cancel.
    is_read_only: bool,
}

/// An open metadata store, with the watch channels that report its changes.
struct WatchedStore {
    opened: Arc<OpenStore>,
    leadership: watch::Receiver<Leadership>,
    lease_holders: Option<watch::Receiver<BTreeSet<BrokerId>>>,
    mode: watch::Receiver<Option<Arc<ModeRecord>>>,
    has_stopped: bool,
}

impl WatchedStore {
    fn new(opened: Arc<OpenStore>) -> Self {
        let quorum = &opened.quorum;
        let (leadership, lease_holders) =
            (quorum.store().leadership(), quorum.subscribe_leased_brokers());
        Self {
            leadership,
            lease_holders,
            mode: quorum.subscribe_mode_record(),
            has_stopped: false,
            opened,
        }
    }

    fn lease_holders(&self) -> Option<BTreeSet<BrokerId>> {
        self.lease_holders.as_ref().map(|it| it.borrow().clone())
    }

    fn mode(&mut self) -> Option<Arc<ModeRecord>> {
        self.mode.borrow_and_update().clone()
    }

    async fn changed(&mut self) -> StoreEvent {
        let leases = OptionFuture::from(self.lease_holders.as_mut().map(|it| it.changed()));
        tokio::select! {
            biased;
            changed = self.leadership.changed(), if !self.has_stopped => {
                self.has_stopped = changed.is_err();
                if self.has_stopped { StoreEvent::Stopped } else { StoreEvent::LeadershipOrLeases }
            }
            Ok(()) = self.mode.changed() => StoreEvent::Mode,
            Some(Ok(())) = leases => StoreEvent::LeadershipOrLeases,
            else => pending().await,
        }
    }
}

pub(super) struct EventLoop<'a> {
    shared: &'a Inner,
    peers: &'a Peers,
    publication: &'a Arc<MetadataPublisher>,
    home: WatchedStore,
    target: Option<WatchedStore>,
    copying: CopyTaskHandle,
    requested_hint: watch::Receiver<Option<StoreHint>>,
    /// The most recent report from another controller that the metadata has moved to a newer store.
    /// It is kept here in case writing it to disk fails.
    peer_hint: Option<StoreHint>,
    /// The on-disk record of which metadata stores to open, or `None` if writing it failed.
    persisted: Option<StoreHint>,
    /// The metadata stores that this loop is in the process of opening or switching to.
    goal: Option<StoreHint>,
    /// Whether to recompute `goal`, the metadata stores that should be open, after a new event.
    is_goal_outdated: bool,
    running: Option<RunningStep<'a>>,
    retry_at: Option<Instant>,
    /// The pending query that asks the other controllers which store holds the metadata. It is kept
    /// across loop iterations, because frequent events from an obsolete store would otherwise keep
    /// restarting it.
    search: BoxFuture<'a, Option<StoreHint>>,
}

impl<'a> EventLoop<'a> {
    pub(super) fn new(
        multiplexer: &'a StoreMultiplexer,
        peers: &'a Peers,
        publication: &'a Arc<MetadataPublisher>,
    ) -> Self {
        Self {
            shared: &multiplexer.0,
            peers,
            publication,
            home: WatchedStore::new(multiplexer.current_store()),
            target: None,
            copying: CopyTaskHandle::default(),
            requested_hint: multiplexer.0.requested_hint.subscribe(),
            peer_hint: None,
            persisted: Some(multiplexer.store_hint()),
            goal: None,
            is_goal_outdated: false,
            running: None,
            retry_at: None,
            search: pending().boxed(),
        }
    }

    /// Runs the event loop. Returns only if the serving store stops unexpectedly.
    pub(super) async fn run(mut self) {
        self.schedule_hint_search(Duration::ZERO);
        loop {
            self.publish_leadership_and_leases();
            if self.shared.stores.is_some() {
                self.start_next_step();
            }
            match self.next_event().await {
                Event::Home(StoreEvent::Stopped)
                    if !self.home.opened.closing.load(Ordering::Relaxed) =>
                {
                    return;
                }
                Event::Home(StoreEvent::Mode) => self.is_goal_outdated = true,
                Event::Home(_) | Event::TargetChanged | Event::CopyFailed => {}
                Event::MoveRequested => (self.is_goal_outdated, self.retry_at) = (true, None),
                Event::PeersAnswered(Some(hint)) => {
                    (self.peer_hint, self.is_goal_outdated, self.retry_at) =
                        (Some(hint), true, None);
                    // Back off before asking again, to avoid a busy loop if the reported store
                    // cannot be used.
                    self.schedule_hint_search(RETRY_BACKOFF);
                }
                Event::PeersAnswered(None) => {
                    self.shared.state.send_modify(|it| it.peers_queried = true);
                    self.schedule_hint_search(Duration::ZERO);
                }
                Event::StepEnded(Ok(completed)) => self.apply_step_result(completed),
                Event::StepEnded(Err(reason)) => {
                    self.shared.progress.report_problem(reason.to_string());
                    self.goal = None;
                    self.retry_at =
                        (!self.is_goal_outdated).then(|| Instant::now() + RETRY_BACKOFF);
                }
                Event::RetryDue => self.retry_at = None,
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        let event = tokio::select! {
            biased;
            change = self.home.changed() => Event::Home(change),
            Some(_) = OptionFuture::from(self.target.as_mut().map(WatchedStore::changed)) => {
                Event::TargetChanged
            }
            Some(result) = OptionFuture::from(self.running.as_mut().map(|it| &mut it.io)) => {
                Event::StepEnded(result)
            }
            Ok(()) = self.requested_hint.changed() => Event::MoveRequested,
            hint = &mut self.search => Event::PeersAnswered(hint),
            Some(()) = OptionFuture::from(self.retry_at.map(sleep_until)) => Event::RetryDue,
            () = self.copying.wait_for_failure() => Event::CopyFailed,
        };
        self.running.take_if(|_| matches!(event, Event::StepEnded(_)));
        event
    }

    fn stores(&self) -> &'a Arc<dyn StoreProvider> {
        self.shared.stores.as_ref().expect("a multiplexer with a fixed store takes no steps")
    }

    fn publish_leadership_and_leases(&self) {
        let shared = self.shared;
        let mut leadership = *self.home.leadership.borrow();
        // Hide the leader of a metadata store that `janus mode recover` has replaced. The old store
        // may come back online and elect a leader that is unaware of the recovery.
        let is_abandoned = self.home.opened.generation < shared.state.borrow().hint.lost_before;
        leadership.leader.take_if(|_| is_abandoned || self.home.has_stopped);
        // Publish which brokers have a znode before publishing the leader, because a newly elected
        // controller uses that set to fence brokers.
        send_if_changed(&shared.lease_holders, self.home.lease_holders());
        send_if_changed(&shared.leadership, leadership);
        shared.progress.set_broker_readiness(match &self.target {
            None => BrokerReadiness::Unknown,
            Some(target) => {
                target.lease_holders().map_or(BrokerReadiness::All, BrokerReadiness::Only)
            }
        });
    }

    /// Starts the next operation needed to open or close metadata stores, unless one is running or
    /// is waiting for a retry.
    fn start_next_step(&mut self) {
        // Cancel an outdated read-only step, so that an unreachable target store does not delay an
        // abort or a recovery.
        self.running.take_if(|it| it.is_read_only && self.is_goal_outdated);
        if self.running.is_some() || self.retry_at.is_some() {
            return;
        }
        if let Some(goal) = self.goal.take() {
            match self.next_step(&goal) {
                Some(StoreChangeStep::PrepareTarget(_)) if self.is_goal_outdated => {}
                Some(step) => return self.start_step(step, goal),
                None => {}
            }
            // Clear the problem shown by `janus mode status`, which concerned the previous stores.
            self.shared.progress.lock_status().problem.clear();
        }
        let goal = self.choose_wanted_stores();
        match self.next_step(&goal) {
            Some(step) => self.start_step(step, goal),
            None => self.update_copy_task(goal.lost_before),
        }
    }

    /// Determines which metadata stores should be open, from the mode records in the open stores,
    /// the other controllers' responses, and any recovery request.
    fn choose_wanted_stores(&mut self) -> StoreHint {
        self.is_goal_outdated = false;
        let (home, target) = (self.home.mode(), self.target.as_mut().and_then(WatchedStore::mode));
        let requested = self.requested_hint.borrow_and_update().clone();
        let seen = [
            home.as_deref().map(StoreObservation::Home),
            target.as_deref().map(StoreObservation::Target),
            self.peer_hint.as_ref().map(StoreObservation::Peer),
            requested.as_ref().map(StoreObservation::Peer),
        ];
        let known = self.shared.state.borrow().hint.clone();
        seen.into_iter().flatten().fold(known, |hint, seen| hint.updated_with(seen))
    }

    fn next_step(&self, goal: &StoreHint) -> Option<StoreChangeStep> {
        let (home, target) = (self.home.opened.id(), self.target.as_ref().map(|it| it.opened.id()));
        CurrentStores { persisted: self.persisted.as_ref(), home, target }.next_step(goal)
    }

    fn start_step(&mut self, step: StoreChangeStep, goal: StoreHint) {
        let (stores, home) = (self.stores(), self.home.opened.clone());
        self.goal = Some(goal.clone());
        match step {
            StoreChangeStep::PromoteTarget => {
                let mut copying = take(&mut self.copying);
                self.start_io(async move {
                    copying.wait_then_stop().await;
                    Ok(StepResult::CopyFinished(goal))
                });
            }
            StoreChangeStep::Persist => {
                self.persisted = None;
                self.start_io(async move {
                    stores.persist_hint(&goal).await?;
                    Ok(StepResult::Persisted(goal))
                });
            }
            StoreChangeStep::CloseTarget => {
                let mut copying = take(&mut self.copying);
                self.start_io(async move {
                    copying.stop().await;
                    Ok(StepResult::CopyStopped)
                });
            }
            StoreChangeStep::ReplaceHome => self.start_io(async move {
                log_store_change(&goal);
                // Close the old metadata store before opening the new one, so that their sessions
                // do not overlap.
                home.close().await;
                let quorum = stores.open(&goal.store_to_open(), goal.generation).await?;
                Ok(StepResult::HomeOpened(OpenStore::new(goal.home, goal.generation, quorum)))
            }),
            StoreChangeStep::PrepareTarget(target) => {
                let io = async move {
                    check_target_not_foreign(&**stores, &home, &target).await?;
                    Ok(StepResult::TargetChecked(target, goal.generation + 1))
                };
                self.running = Some(RunningStep { io: io.boxed(), is_read_only: true });
            }
        }
    }

    fn start_io(&mut self, io: impl Future<Output = Result<StepResult, StoreError>> + Send + 'a) {
        self.running = Some(RunningStep { io: io.boxed(), is_read_only: false });
    }

    fn apply_step_result(&mut self, completed: StepResult) {
        let (stores, mut hint) = (self.stores(), self.shared.state.borrow().hint.clone());
        match completed {
            StepResult::CopyFinished(goal) => {
                log_store_change(&goal);
                let target = self.target.take().expect("only an open target is promoted");
                let old = std::mem::replace(&mut self.home, target).opened;
                tokio::spawn(async move { old.close().await });
                (hint, self.is_goal_outdated) = (goal, true);
            }
            StepResult::Persisted(goal) => (self.persisted, hint) = (Some(goal.clone()), goal),
            StepResult::CopyStopped => {
                let target = self.target.take().expect("only an open target is closed").opened;
                info!("Closing {}, which is no longer needed", describe_store(&target.store));
                self.start_io(async move {
                    target.close().await;
                    Ok(StepResult::TargetClosed)
                });
            }
            StepResult::TargetClosed => {}
            StepResult::HomeOpened(home) => self.home = WatchedStore::new(home),
            StepResult::TargetChecked(store, generation) => self.start_io(async move {
                info!("Preparing {} for generation {generation}", describe_store(&store));
                let quorum = stores.open(&store, generation).await?;
                Ok(StepResult::TargetOpened(OpenStore::new(store, generation, quorum)))
            }),
            StepResult::TargetOpened(target) => self.target = Some(WatchedStore::new(target)),
        }
        self.shared.state.send_modify(|state| {
            state.hint = hint;
            state.home = self.home.opened.clone();
            state.target = self.target.as_ref().map(|it| it.opened.clone());
        });
    }

    /// Runs the task that copies metadata to the target store of a mode switch if this controller
    /// is that store's leader. Otherwise stops the task.
    fn update_copy_task(&mut self, lost_before: u32) {
        let Some(target) = &self.target else { return };
        let Leadership { epoch, leader } = *target.leadership.borrow();
        self.copying.run_in_epoch((leader == Some(self.shared.me)).then_some(epoch), |epoch| {
            CopyTask {
                target: target.opened.clone(),
                epoch,
                source: self.home.opened.clone(),
                lost_before,
                active: self.shared.leadership.subscribe(),
                peers: self.peers.clone(),
                publication: self.publication.clone(),
                progress: self.shared.progress.clone(),
            }
        });
    }

    /// Schedules the next query that asks the other controllers which store holds the metadata. The
    /// delay is `backoff` plus the regular query interval. At startup it is only `backoff`.
    fn schedule_hint_search(&mut self, backoff: Duration) {
        let Self { shared, peers, publication, .. } = *self;
        let Some(stores) = &shared.stores else { return };
        self.search = Box::pin(async move {
            sleep(backoff).await;
            if shared.state.borrow().peers_queried {
                let other = shared.leadership.borrow().leader.is_some_and(|it| it != shared.me);
                let has_active = other || publication.current().is_some();
                sleep(if has_active { RECHECK_INTERVAL } else { SEARCH_INTERVAL }).await;
            }
            let known = shared.state.borrow().hint.clone();
            find_newer_hint(shared.me, peers, stores.controller_endpoints(), known).await
        });
    }
}

/// Checks that a target store belongs to no other cluster. It may have changed since the switch was
/// planned, and opening it makes this controller a candidate in its leader election.
async fn check_target_not_foreign(
    stores: &dyn StoreProvider,
    home: &OpenStore,
    target: &StoreLocation,
) -> Result<(), StoreError> {
    let found = stores.read_contents(target).await?.image;
    if !is_empty(&found) {
        let (_, source) = home.quorum.read_metadata().await?;
        check_empty_or_same_cluster(&source, &found)?;
    }
    Ok(())
}

fn log_store_change(hint: &StoreHint) {
    info!("The metadata is in {} now, generation {}", describe_store(&hint.home), hint.generation);
}

fn describe_store(store: &StoreLocation) -> String {
    match store {
        StoreLocation::Raft { group, .. } if group.is_nil() => "the first raft quorum".into(),
        StoreLocation::Raft { group, .. } => format!("raft quorum {group}"),
        StoreLocation::ZooKeeper { connect } => format!("ZooKeeper {connect}"),
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
