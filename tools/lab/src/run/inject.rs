//! Injects faults on a timeline, and restores the servers.
//!
//! Most faults have a duration. Those that run to completion (a rolling restart, a broker
//! replacement, a mode switch) run in the background, so that other faults can overlap with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use application_history::Side;
use fault_injection::{ClockSkewControl, FaultyDisk};
use futures::future::try_join_all;
use health::{Role, ServerId};
use rand::SeedableRng;
use rand::rngs::StdRng;
use recorder::Event;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use util::locks::lock;
use util::words::plain_count_with_noun;

use super::active_faults::{ActiveFaults, ProcessState};
use super::confirm::{LivenessProbe, PreFaultConnections, ServerProber};
use super::describe::{describe_injected_fault, describe_message, join_server_names};
use super::network_faults::{self, LinkEndpoint, NetworkFaults};
use super::operations::{ClusterOperationResult, run_cluster_operation, signal_if_running};
use super::schedule::{HeldMessage, Schedule, Step, microseconds};
use super::supervisor::ApplicationSupervisor;
use super::switch::ModeSwitchTracker;
use super::targets::TargetResolver;
use crate::disk;
use crate::experiment::{Experiment, Fault, FaultDuration, FaultKind, FaultTarget};
use crate::gap::FaultProgress;
use crate::publisher::RunClock;
use crate::system::{Signal, SystemUnderTest, injection_signal};

/// How long to look for partition leaders while another fault may keep the brokers from responding.
const LEADERS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Default)]
pub(super) struct InjectedFault {
    pub what: String,
    pub servers: Vec<ServerId>,
    /// The servers that the fault changed, however its targets were written.
    pub affected: Vec<ServerId>,
    pub targets_application: bool,
    pub at_us: u64,
    /// What the affected servers cannot record themselves, each with its time.
    pub events: Vec<(ServerId, u64, Event)>,
    pub until_us: Option<u64>,
    /// The fault's targets that returned to normal when it ended, because no other fault affected
    /// them.
    pub restored: Vec<ServerId>,
    /// The partitions that the affected servers led when the fault was injected.
    pub led: BTreeSet<i32>,
    pub without_effect: Option<String>,
    /// A broker that stopped responding during this fault although no fault had targeted it.
    pub bystander: Option<ServerId>,
    pub transient: bool,
    /// Whether the fault is an operation that runs to completion, such as a rolling restart.
    pub gradual: bool,
    /// The error message if this fault is a rolling restart, broker replacement or mode switch that
    /// did not complete. These operations must succeed even while other faults are active.
    pub failed: Option<String>,
}

pub(super) enum InjectorEvent<'a> {
    /// A fault is about to be injected.
    Begins { what: &'a str, transient: bool },
    /// A fault has taken full effect. Not sent for transient faults, which should cause no outage.
    Applied,
    /// A fault has ended. The text describes the result.
    Ended(&'a str),
}

impl InjectorEvent<'_> {
    /// `None` if the event does not change which stalls count as the outage.
    pub(super) fn fault_progress(&self) -> Option<FaultProgress> {
        match self {
            Self::Begins { transient: false, .. } => Some(FaultProgress::Begun),
            Self::Applied => Some(FaultProgress::Applied),
            Self::Begins { transient: true, .. } | Self::Ended(_) => None,
        }
    }
}

pub(super) struct FaultInjector<'a> {
    system: &'a Arc<dyn SystemUnderTest>,
    experiment: &'a Experiment,
    targets: TargetResolver<'a>,
    application: Option<&'a Arc<ApplicationSupervisor>>,
    clock: RunClock,
    random: StdRng,
    /// The number of the current repeat, starting at 1.
    number: u32,
    /// The switch between ZooKeeper mode and raft mode that is in progress, if any.
    switch: Option<ModeSwitchTracker>,
    network: NetworkFaults<'a>,
    endpoints: ServerProber,
    /// The faults currently in effect, shared with background tasks such as a rolling restart.
    active: Arc<Mutex<ActiveFaults>>,
    /// The (fault number, server) pairs for which the server accessed its disk while that disk
    /// fault was active. Used to detect disk faults that had no effect.
    disk_accesses: BTreeSet<(usize, ServerId)>,
    /// For each clock skew fault, by fault number: how many skewed clock reads its targets had made
    /// when it was injected. If that count has not grown when the fault ends, the fault had no
    /// effect.
    clock_readings: BTreeMap<usize, u64>,
}

impl<'a> FaultInjector<'a> {
    pub(super) async fn new(
        experiment: &'a Experiment,
        number: u32,
        targets: TargetResolver<'a>,
        application: Option<&'a Arc<ApplicationSupervisor>>,
        clock: RunClock,
    ) -> Result<Self> {
        let system = targets.system;
        Ok(Self {
            system,
            experiment,
            targets,
            application,
            clock,
            random: StdRng::seed_from_u64(experiment.repeat_seed(number)),
            number,
            switch: None,
            network: NetworkFaults::new(system.network(), application.map(|it| it.proxy())),
            endpoints: ServerProber::discover_endpoints(system.as_ref()).await?,
            active: Arc::default(),
            disk_accesses: BTreeSet::new(),
            clock_readings: BTreeMap::new(),
        })
    }

    /// Injects all faults. Calls `notify` for each just before its first signal.
    pub(super) async fn run(
        mut self,
        mut notify: impl FnMut(InjectorEvent<'_>),
    ) -> Result<Vec<InjectedFault>> {
        let application = self.application.map(Arc::as_ref);
        let mut schedule =
            Schedule::draw(self.experiment, self.number, application, self.clock, &mut self.random);
        let mut done: Vec<InjectedFault> = Vec::new();
        // Tasks for the faults that run in the background, such as a rolling restart. Dropping the
        // set cancels them.
        let mut background_tasks: JoinSet<(usize, u64, Result<ClusterOperationResult>)> =
            JoinSet::new();
        let (mut watches, mut connections) = (BTreeMap::new(), BTreeMap::new());
        while let Some(step) = schedule.next().await? {
            match step {
                Step::Miss { fault } => {
                    let fault = &self.experiment.faults[fault];
                    let (what, at_us) = (describe_injected_fault(fault, &[]), self.clock.now_us());
                    let message = fault.aim.as_ref().map(describe_message).unwrap_or_default();
                    let why = format!("the application had no {message} within {} s", fault.wait_s);
                    notify(InjectorEvent::Begins { what: &why, transient: true });
                    let (until_us, without_effect) = (Some(at_us), Some(why));
                    done.push(InjectedFault {
                        what,
                        at_us,
                        until_us,
                        without_effect,
                        ..Default::default()
                    });
                }
                Step::Inject { fault: index, held } => {
                    let fault = &self.experiment.faults[index];
                    let (mut injected, opened) =
                        self.inject(fault, held, done.len(), &mut notify).await?;
                    connections.insert(done.len(), opened);
                    if injection_signal(fault.kind).is_some() {
                        watches.insert(done.len(), self.endpoints.start_probing(&injected.servers));
                        if !fault.transient {
                            notify(InjectorEvent::Applied);
                        }
                    }
                    match (fault.kind, fault.duration) {
                        (FaultKind::LoseResponse | FaultKind::None, _) => {
                            injected.until_us = Some(self.clock.now_us());
                            notify(InjectorEvent::Applied);
                        }
                        (kind, FaultDuration::Once)
                            if fault.targets == [FaultTarget::Application] =>
                        {
                            let application =
                                self.application.context("no application is running")?.clone();
                            let (clock, number) = (self.clock, done.len());
                            background_tasks.spawn(async move {
                                let what = application.deploy(kind == FaultKind::Join).await;
                                (number, clock.now_us(), what)
                            });
                        }
                        (_, FaultDuration::Once) => {
                            let (system, clock) = (self.system.clone(), self.clock);
                            let (servers, number) = (injected.servers.clone(), done.len());
                            let (kind, endpoints) = (fault.kind, self.endpoints.clone());
                            let active = self.active.clone();
                            let (kill, killed) = oneshot::channel();
                            if let (FaultKind::Switch, Some(switch)) = (kind, &mut self.switch) {
                                switch.kill_command = Some(kill);
                            }
                            background_tasks.spawn(async move {
                                let what = tokio::select! {
                                    what = run_cluster_operation(system.as_ref(), kind, &servers, &endpoints, &active) => what,
                                    Ok(()) = killed => Ok(("the switch command was killed".into(), None)),
                                };
                                (number, clock.now_us(), what)
                            });
                        }
                        (_, duration) => {
                            let duration_s =
                                duration.seconds(self.system.broker_session_timeout_ms());
                            schedule.restore_at(
                                injected.at_us + microseconds(duration_s),
                                index,
                                done.len(),
                            );
                        }
                    }
                    done.push(injected);
                }
                Step::Restore { fault, injected } => {
                    let fault = &self.experiment.faults[fault];
                    if let Some(watch) = watches.remove(&injected) {
                        self.record_probe_result(watch, &mut done, injected).await;
                    } else if !fault.transient {
                        notify(InjectorEvent::Applied);
                    }
                    let is_pause = fault.kind == FaultKind::Pause;
                    // Take the connections that were opened before the fault. For a pause, skip the
                    // check that they survived if a later fault targeted the same broker, because
                    // that fault may have killed it.
                    let opened = connections.remove(&injected);
                    let opened =
                        opened.filter(|_| !is_pause || !is_targeted_again(&done[injected..]));
                    let (number, injected) = (injected, &mut done[injected]);
                    self.end_fault(fault, number, injected).await?;
                    let opened = opened.filter(|_| injected.restored == injected.servers);
                    injected.until_us = Some(self.clock.now_us());
                    let other_kind =
                        opened.unwrap_or_default().unexpected_state_reason(is_pause).await;
                    injected.without_effect = injected.without_effect.take().or(other_kind);
                    if !injected.restored.is_empty() {
                        notify(InjectorEvent::Ended(&format!(
                            "{} restored",
                            join_server_names(&injected.restored)
                        )));
                    }
                }
            }
        }
        while let Some(ended) = background_tasks.join_next().await {
            let (injected, until_us, what) = ended.context("a fault injection task panicked")?;
            done[injected].until_us = Some(until_us);
            match what {
                Ok((what, unconfirmed)) => {
                    notify(InjectorEvent::Ended(&what));
                    let known = &mut done[injected].without_effect;
                    *known = known.take().or(unconfirmed);
                }
                Err(error) => done[injected].failed = Some(format!("{error:#}")),
            }
            notify(InjectorEvent::Applied);
        }
        Ok(done)
    }

    async fn inject(
        &mut self,
        fault: &Fault,
        held: Option<HeldMessage>,
        number: usize,
        notify: &mut impl FnMut(InjectorEvent<'_>),
    ) -> Result<(InjectedFault, PreFaultConnections)> {
        let (receiver, instance) =
            held.as_ref().map(|it| (it.route.broker, it.route.instance)).unzip();
        let targets = TargetResolver { receiver, ..self.targets };
        let meant = targets.resolve_all(&fault.targets, &mut self.random).await?;
        let running = targets.running_servers()?;
        // Target the running servers, and also those that another active fault has stopped, because
        // the other fault may end before this one.
        let is_target = |id: &ServerId| {
            running.contains(id) || self.required_process_state(*id) == ProcessState::Down
        };
        let servers: Vec<ServerId> = meant.iter().copied().filter(is_target).collect();
        let from = targets.resolve_all(&fault.from, &mut self.random).await?;
        self.endpoints.add_endpoints(self.system.as_ref(), &servers);
        let links = self.affected_links(fault, &servers, from);
        let mut idle = (servers.is_empty() && !meant.is_empty()).then(|| {
            format!("the target was not running ({})", join_server_names(&Vec::from_iter(meant)))
        });
        if servers.is_empty()
            && !self.targets_application(&fault.targets)
            && fault.targets.iter().any(|it| !it.requires_mode_switch())
        {
            idle.get_or_insert_with(|| "the cluster has no such servers".into());
        }
        if fault.kind.is_network_fault() && links.is_empty() {
            idle.get_or_insert_with(|| "the fault matched no link between servers".into());
        }
        let isolated = fault.kind.is_network_fault().then(|| network_faults::smaller_side(&links));
        let affected = isolated.as_ref().unwrap_or(&servers);
        let is_alone = lock(&self.active).is_empty();
        let led = match is_alone {
            true => targets.partitions_led_by(affected).await?,
            false => {
                let led =
                    tokio::time::timeout(LEADERS_TIMEOUT, targets.partitions_led_by(affected))
                        .await;
                led.ok().and_then(Result::ok).unwrap_or_default()
            }
        };
        let mut servers = servers;
        if fault.kind == FaultKind::Switch {
            let active =
                targets.resolve_all(&[FaultTarget::ActiveController], &mut self.random).await?;
            let old = active.first().context("no controller is active")?;
            self.switch = Some(ModeSwitchTracker::begin(self.system.as_ref(), *old)?);
        }
        if let Some(step) = fault.during {
            // Wait for the ZooKeeper/raft mode switch to reach `step`, then resolve the targets
            // that name the old or new controller. All other targets were resolved beforehand,
            // because a step such as the metadata freeze is short.
            let switch = self.switch.as_mut().context("no mode switch is in progress")?;
            switch.wait_for_step(step).await?;
            servers.extend(fault.targets.iter().filter_map(|it| switch.resolve_controller(it)));
        }
        let mut injected = InjectedFault {
            what: describe_injected_fault(fault, &servers),
            led,
            affected: isolated.unwrap_or_else(|| servers.clone()),
            targets_application: self.targets_application(&fault.targets)
                || fault.kind == FaultKind::LoseResponse,
            restored: servers.clone(),
            without_effect: idle,
            transient: fault.transient,
            gradual: fault.duration == FaultDuration::Once && fault.aim.is_none(),
            servers,
            ..InjectedFault::default()
        };
        let mut signalled = injected.servers.clone();
        signalled
            .retain(|id| self.required_process_state(*id) < ProcessState::during_fault(fault.kind));
        let mut responsive = signalled.clone();
        responsive.retain(|id| self.required_process_state(*id) == ProcessState::Running);
        let connections = self.endpoints.open_pre_fault_connections(&responsive).await;
        self.record_disk_accesses(&injected.servers);
        if fault.duration != FaultDuration::Once {
            lock(&self.active).begin(number, fault.kind, &injected.servers);
        }
        notify(InjectorEvent::Begins { what: &injected.what, transient: fault.transient });
        injected.at_us = self.clock.now_us();
        let application = self.application.filter(|_| injected.targets_application);
        if let Some(signal) = injection_signal(fault.kind) {
            self.signal_all(&signalled, signal).await?;
            let at_us = if signal == Signal::Kill { injected.at_us } else { self.clock.now_us() };
            let exited = signalled.iter().filter(|_| ends_processes(fault));
            injected.events.extend(exited.map(|id| (*id, at_us, Event::Exited)));
            if let Some(application) = application {
                application.begin_fault(number, signal, instance).await;
            }
        }
        if let (true, Some(switch)) =
            (fault.targets.contains(&FaultTarget::Command), &mut self.switch)
        {
            let killed = switch.kill_command.take().is_some_and(|command| command.send(()).is_ok());
            injected.without_effect =
                (!killed).then(|| "the switch command had already exited".into());
        }
        match fault.kind {
            kind if kind.is_network_fault() => self.network.begin(number, kind, &links),
            FaultKind::Clock { .. } => {
                let readings = self.apply_skews_and_count_reads(&injected.servers)?;
                self.clock_readings.insert(number, readings);
            }
            FaultKind::Disk(_) => self.apply_disk_faults(&injected.servers)?,
            FaultKind::BucketOutage => self.system.set_bucket_down(true)?,
            FaultKind::Unplug | FaultKind::Flip => self.corrupt_files(fault, &mut injected)?,
            _ => {}
        }
        held.into_iter().for_each(|it| pass_on_or_drop(it, fault, &injected));
        if let Some(application) = application.filter(|_| ends_processes(fault)) {
            application.confirm_exit(number).await;
        }
        Ok((injected, connections))
    }

    /// Checks that a fault has stopped its targets and no other broker.
    async fn record_probe_result(
        &self,
        watch: LivenessProbe,
        done: &mut [InjectedFault],
        index: usize,
    ) {
        let targeted: Vec<ServerId> = done.iter().flat_map(|it| it.servers.clone()).collect();
        let (unconfirmed, bystander) = tokio::join!(
            watch.stop_and_get_unconfirmed_reason(),
            self.endpoints.find_unresponsive_untargeted_broker(&targeted)
        );
        let injected = &mut done[index];
        injected.without_effect = injected.without_effect.take().or(unconfirmed);
        injected.bystander = bystander;
    }

    /// Ends a fault, and leaves its servers in the state that the remaining faults require.
    async fn end_fault(
        &mut self,
        fault: &Fault,
        number: usize,
        injected: &mut InjectedFault,
    ) -> Result<()> {
        self.record_disk_accesses(&injected.servers);
        lock(&self.active).end(number);
        if matches!(fault.kind, FaultKind::Cut(_) | FaultKind::Disk(_)) {
            let now_us = self.clock.now_us();
            injected
                .events
                .extend(injected.affected.iter().map(|id| (*id, now_us, Event::Repaired)));
        }
        injected.restored.retain(|id| lock(&self.active).affecting(*id).next().is_none());
        match fault.kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Unplug | FaultKind::Flip => {
                self.start_servers_not_held_down(&injected.servers).await?
            }
            FaultKind::Pause => {
                let mut resumed = injected.servers.clone();
                resumed.retain(|id| self.required_process_state(*id) == ProcessState::Running);
                injected
                    .events
                    .extend(resumed.iter().map(|id| (*id, self.clock.now_us(), Event::Resumed)));
                self.signal_all(&resumed, Signal::Resume).await?;
            }
            FaultKind::Disk(_) => {
                self.apply_disk_faults(&injected.servers)?;
                let mut idle = injected.servers.clone();
                idle.retain(|id| !self.disk_accesses.contains(&(number, *id)));
                // Report the disk fault as having had no effect if no target wrote to disk, or if
                // any targeted broker did not. An idle controller or ZooKeeper server is tolerated,
                // because it may have nothing to write.
                if idle == injected.servers || idle.iter().any(|id| id.role == Role::Broker) {
                    let why =
                        format!("nothing was written to the disk of {}", join_server_names(&idle));
                    injected.without_effect.get_or_insert(why);
                }
                // Restart any server that exited because its disk failed.
                self.start_servers_not_held_down(&injected.servers).await?;
            }
            FaultKind::Cut(_) | FaultKind::Delay { .. } | FaultKind::Throttle { .. } => {
                if !self.network.end_and_check_effect(number) {
                    injected
                        .without_effect
                        .get_or_insert_with(|| "no traffic crossed the affected links".into());
                }
            }
            FaultKind::Clock { .. } => {
                if Some(self.apply_skews_and_count_reads(&injected.servers)?)
                    == self.clock_readings.remove(&number)
                {
                    injected
                        .without_effect
                        .get_or_insert_with(|| "no target read its wall clock".into());
                }
            }
            FaultKind::BucketOutage => {
                let brokers = self.system.status().await.map(|it| it.brokers).unwrap_or_default();
                let mut conditions = brokers.iter().flat_map(|it| &it.conditions);
                if !conditions.any(|it| it.name == conditions::kinds::BUCKET_NOT_OWNED.name) {
                    let why = "no broker reported the loss of the bucket; lengthen the outage, or \
                               lower remote.log.manager.task.interval.ms";
                    injected.without_effect.get_or_insert_with(|| why.into());
                }
                self.system.set_bucket_down(lock(&self.active).has(FaultKind::BucketOutage))?;
            }
            FaultKind::Restart
            | FaultKind::Join
            | FaultKind::Replace
            | FaultKind::Switch
            | FaultKind::LoseResponse
            | FaultKind::None => {}
        }
        self.application.map_or(Ok(()), |it| it.end_fault(number))
    }

    /// Whether these targets name the application or its region.
    fn targets_application(&self, targets: &[FaultTarget]) -> bool {
        let region = self.experiment.application.region.as_deref();
        targets
            .iter()
            .any(|it| *it == FaultTarget::Application || region.is_some() && it.region() == region)
    }

    fn affected_links(
        &self,
        fault: &Fault,
        servers: &[ServerId],
        mut from: BTreeSet<ServerId>,
    ) -> Vec<(LinkEndpoint, LinkEndpoint)> {
        let mut has_application = self.targets_application(&fault.from);
        if fault.from.is_empty() {
            from.extend(self.system.server_ids());
            // Apply the network fault to the user's application only if the fault targets a whole
            // region. When individual servers are isolated, clients can still reach them.
            has_application = self.experiment.application.region.is_some()
                && fault.targets.iter().any(|it| it.region().is_some());
        }
        let targets = servers.iter().copied().map(LinkEndpoint::Server);
        let targets = targets
            .chain(self.targets_application(&fault.targets).then_some(LinkEndpoint::Application));
        let peers = from
            .into_iter()
            .map(LinkEndpoint::Server)
            .chain(has_application.then_some(LinkEndpoint::Application));
        network_faults::affected_links(fault.kind, &targets.collect(), &peers.collect())
    }

    /// Returns how many skewed clock reads the servers have made so far.
    fn apply_skews_and_count_reads(&self, servers: &[ServerId]) -> Result<u64> {
        let set = |&server: &ServerId| {
            let clock: ClockSkewControl =
                self.system.wall_clock(server).context("clock skew is not enabled")?;
            let readings = clock
                .skewed_read_count()
                .with_context(|| format!("cannot skew the clock of {server}"))?;
            clock.set_offset(lock(&self.active).skew_ms(server))?;
            Ok(readings)
        };
        servers.iter().map(set).sum()
    }

    async fn signal_all(&self, servers: &[ServerId], signal: Signal) -> Result<()> {
        let signals =
            servers.iter().map(|server| signal_if_running(self.system.as_ref(), *server, signal));
        try_join_all(signals).await.map(drop)
    }

    fn required_process_state(&self, server: ServerId) -> ProcessState {
        lock(&self.active).required_process_state(server)
    }

    /// Starts the servers that no fault keeps down, in dependency order: ensemble, controllers,
    /// brokers.
    async fn start_servers_not_held_down(&self, servers: &[ServerId]) -> Result<()> {
        for &server in servers {
            let state = self.required_process_state(server);
            if state != ProcessState::Down {
                self.system.start_server(server).await?;
            }
            if state == ProcessState::Paused {
                self.signal_all(&[server], Signal::Pause).await?;
            }
        }
        Ok(())
    }

    fn faulty_disk(&self, server: ServerId) -> Result<FaultyDisk> {
        self.system
            .faulty_disk(server)
            .with_context(|| format!("cannot inject disk faults into {server}"))
    }

    fn apply_disk_faults(&self, servers: &[ServerId]) -> Result<()> {
        servers.iter().try_for_each(|id| {
            Ok(disk::set_fault(&self.faulty_disk(*id)?, lock(&self.active).worst_disk_fault(*id))?)
        })
    }

    /// Records which of `servers` have accessed their disk while a disk fault was active. Call this
    /// before changing a server's disk fault, because the change deletes the marker file that
    /// indicates an access.
    fn record_disk_accesses(&mut self, servers: &[ServerId]) {
        for &server in servers {
            if self.system.faulty_disk(server).is_some_and(|it| disk::was_fault_triggered(&it)) {
                self.disk_accesses.extend(
                    lock(&self.active).affecting(server).map(|(number, _)| (number, server)),
                );
            }
        }
    }

    /// Simulates a power failure or a bit flip in the files of stopped servers.
    fn corrupt_files(&mut self, fault: &Fault, injected: &mut InjectedFault) -> Result<()> {
        let partition = fault.targets.iter().find_map(FaultTarget::partition);
        let topic = partition.and_then(|it| it.topic.as_deref()).unwrap_or(self.targets.topic);
        let partition = format!("{topic}-{}", partition.map_or(0, |it| it.index));
        for server in &injected.servers {
            let disk = self.faulty_disk(*server)?;
            let damaged = match fault.kind {
                FaultKind::Flip => {
                    disk::flip_random_bit_in_log(&disk, &partition, &mut self.random)?
                }
                _ => disk::discard_unsynced_data(&disk)?.map(|lost| {
                    format!("discarded {}", plain_count_with_noun(lost, "unflushed byte"))
                }),
            };
            match damaged {
                Some(damage) => injected.what += &format!("; {damage}"),
                None => {
                    let why = "there was no data to corrupt, or the flushed position is unknown";
                    injected.without_effect = Some(format!("{server}: {why}"));
                }
            }
        }
        Ok(())
    }
}

fn ends_processes(fault: &Fault) -> bool {
    ProcessState::during_fault(fault.kind) == ProcessState::Down
}

/// Drops a held message if the fault has ended its sender or the application, and passes it on
/// otherwise.
fn pass_on_or_drop(held: HeldMessage, fault: &Fault, injected: &InjectedFault) {
    let is_from_target = fault.aim.as_ref().is_some_and(|it| it.side == Side::After)
        && injected.servers.contains(&ServerId::broker(held.route.broker));
    let is_dropped = ends_processes(fault) && (injected.targets_application || is_from_target);
    if !is_dropped && fault.kind != FaultKind::LoseResponse {
        held.interception.release();
    }
}

/// Whether a later fault targets any of the servers that `faults[0]` targets.
fn is_targeted_again(faults: &[InjectedFault]) -> bool {
    let Some((first, later)) = faults.split_first() else { return false };
    later.iter().flat_map(|it| &it.servers).any(|id| first.servers.contains(id))
}
