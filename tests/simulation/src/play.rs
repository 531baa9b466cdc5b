//! Runs one scenario: starts the cluster, runs clients and faults, waits until the cluster has
//! recovered, reads all partitions, and runs the checkers.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{OptionFuture, join_all, join3};

use crate::client::{Client, watch_quorum};
use crate::cluster::{Backup, Cluster, IsrRemoval, Mode, has_slow_ensemble};
use crate::coverage::RunCoverage;
use crate::faults::{AvailabilityChecker, FaultInjector};
use crate::history::{
    ClientOperation, FaultKind, History, Machine, MachineRole, Partition, ProducerKind,
    RepeatedOperation,
};
use crate::judge::{
    self, CheckerEvidence, Event, LAST_READER, OPERATOR, QuorumChecker, Violation, WAIT_TIMEOUT,
    check_committed_records_on_disk, check_compacted_replicas, check_deletion_counts,
    check_directories, check_evidence, check_replicas_match, check_transactions, check_users, now,
};
use crate::kernel::{MILLISECOND, SECOND, Time};
use crate::logs;
use crate::system_calls::try_with_kernel;

/// How long a cluster may take to come up.
const START_MAX: Time = 30 * SECOND;
/// Every ISR must be full within this time after the last fault: the session timeout plus one
/// second.
const RECOVERY_MAX: Time = 4 * SECOND;
/// The time that a starting controller needs to check and load the metadata from a ZooKeeper
/// ensemble with limited bandwidth.
const SLOW_ENSEMBLE_LOAD: Time = 4 * SECOND;
/// A leader or active controller that is partitioned from the brokers must be replaced within this
/// time.
const HANDOVER_MAX: Time = 8 * SECOND;
/// How often a leader checks for lagging followers.
const LOOK_INTERVAL: Time = 5 * SECOND;
/// The time limit for all clients. Every step completes or times out, so they normally finish much
/// earlier.
const CLIENTS_MAX: Time = 600 * SECOND;
/// After this time, no retired log of a healthy partition may be left.
const RETIRED_MS_MAX: i64 = 8 * 24 * 60 * 60 * 1000;
/// After the final read, uploads and purges must finish within this time: a lease, and the longest
/// pause between two attempts.
const TIER_WORK_MAX: Time = 20 * SECOND;
/// How long after the last fault the topics may take to get their replicas on late brokers.
const GROWTH_MAX: Time = 20 * SECOND;
/// The interval between checks of the cluster while no fault is due.
const GLANCE: Time = 500 * MILLISECOND;

/// The result of one simulation run.
pub struct ScenarioOutcome {
    pub violation: Option<Violation>,
    pub events: Vec<Event>,
    pub acknowledged: usize,
    pub simulated_ms: u64,
    pub packets: u64,
    /// The longest time from the end of the last fault until the cluster was healthy.
    pub recovery_ms: u64,
    /// A hash of all events, equal for two identical executions.
    pub trace: u64,
    pub reached: RunCoverage,
}

/// Runs one simulation scenario. Call it at most once per process, on a dedicated thread.
pub fn run_scenario(history: &History, mode: Mode) -> ScenarioOutcome {
    let cluster = Cluster::new(history, Path::new(""), mode);
    let is_throttled = cluster.layout.servers > 0 && has_slow_ensemble(history.seed);
    let load_time = if is_throttled { SLOW_ENSEMBLE_LOAD } else { 0 };
    let quorum = (history.tests_the_quorum() && mode != Mode::Memory)
        .then(|| Rc::new(RefCell::new(QuorumChecker::new(cluster.layout.clone(), load_time))));
    let mut play = ScenarioRun {
        quorum,
        load_time,
        history: Rc::new(history.clone()),
        cluster,
        evidence: Rc::default(),
        faults: FaultInjector::default(),
        tiers: judge::TierChecker::default(),
        recovery: 0,
    };
    play.run();
    check_committed_records_on_disk(history, &play.cluster, &mut play.evidence.borrow_mut());
    if !play.has_violation() {
        play.check_strays_and_retired_logs();
    }
    let evidence = play.evidence.take();
    let (packets, trace) = try_with_kernel(|it| (it.delivered, it.trace)).unwrap_or_default();
    ScenarioOutcome {
        acknowledged: evidence.logs.values().map(|log| log.acknowledged.len()).sum(),
        violation: evidence.violation,
        events: evidence.events,
        recovery_ms: play.recovery / MILLISECOND,
        simulated_ms: play.cluster.world.now() / MILLISECOND,
        packets,
        trace,
        reached: evidence.reached.with_recovery_paths(),
    }
}

struct ScenarioRun {
    history: Rc<History>,
    cluster: Cluster,
    evidence: Rc<RefCell<CheckerEvidence>>,
    faults: FaultInjector,
    quorum: Option<Rc<RefCell<QuorumChecker>>>,
    tiers: judge::TierChecker,
    /// The time that a controller needs to load the metadata, if the ensemble is slow.
    load_time: Time,
    /// The longest time so far that the cluster took to become healthy after its faults ended.
    recovery: Time,
}

impl ScenarioRun {
    fn run(&mut self) {
        let foreign = self.history.needs_foreign_cluster().then(|| self.run_foreign_cluster());
        if !self.start_cluster() {
            return self.report_violation("start", "the cluster did not start");
        }
        let (began, finished) = self.start_clients();
        if !self.cluster.world.run_until(START_MAX, || began.get().is_some()) {
            return self.report_violation("start", "topics cannot be created");
        }
        self.cluster.layout.copier_nodes().for_each(|node| self.cluster.start(node));
        self.faults = FaultInjector::new(&self.history, began.get().unwrap_or_default(), foreign);
        self.run_to_completion(&finished);
        // Check once more for data loss that the durability guarantee does not cover: the clients'
        // last step may have been an unclean election.
        self.faults.handle_excessive_losses(&self.cluster, &mut self.evidence.borrow_mut());
        if self.history.mirror.is_some() && !self.has_violation() {
            self.settle_mirror();
        }
        if self.has_violation() {
            return;
        }
        self.evidence.borrow_mut().resume_durability_checks();
        self.evidence.borrow_mut().damaged.extend(self.faults.corrupt_brokers());
        self.read_all_partitions();
        if self.history.has_bucket() && !self.has_violation() {
            self.settle_and_check_tiers();
        }
        if self.has_violation() {
            return;
        }
        let (image, evidence) = (self.cluster.metadata.image(), &mut self.evidence.borrow_mut());
        check_evidence(&self.history, evidence, &image);
        check_deletion_counts(&self.cluster.metadata.deletions(), evidence);
        check_replicas_match(&self.history, &self.cluster, &image, evidence);
        check_compacted_replicas(&self.history, &self.cluster, &image, evidence);
        check_users(&image, evidence);
        judge::check_file_kinds(&self.cluster, evidence);
        judge::check_queues(&self.history, evidence);
        check_transactions(&self.history, &self.cluster, evidence);
    }

    /// Returns whether the cluster has become healthy.
    fn start_cluster(&mut self) -> bool {
        self.cluster.start_all();
        self.run_until_healthy(self.cluster.first_brokers().len(), START_MAX)
    }

    /// Runs another cluster with the same cluster id and topic names on the same machines. Returns
    /// its disks.
    fn run_foreign_cluster(&mut self) -> Backup {
        let started = self.start_cluster();
        let (mut client, history) =
            (self.client_factory()(OPERATOR, ProducerKind::Once), self.history.clone());
        let finished = Rc::new(Cell::new(false));
        let tell_finished = finished.clone();
        self.cluster.world.start(self.cluster.layout.operator_node(), async move {
            for topic in &history.topics {
                client.create_topic(&topic.name).await;
            }
            tell_finished.set(true);
        });
        if !started || !self.cluster.world.run_until(START_MAX, || finished.get()) {
            self.report_violation("start", "the foreign cluster did not start");
        }
        self.cluster.wipe_all_and_return_backup()
    }

    fn start_operator_if_due(&mut self) {
        let Some(runbook) = self.faults.take_runbook() else { return };
        let mut operator = self.client_factory()(OPERATOR, ProducerKind::Once);
        let (node, controllers) =
            (self.cluster.layout.operator_node(), self.cluster.layout.controller_endpoints());
        self.cluster.world.kill(node);
        self.cluster
            .world
            .start(node, async move { operator.follow_runbook(runbook, controllers).await });
    }

    /// Starts the simulated clients. Returns two cells that are set later: the time at which the
    /// clients began their steps, and whether all have finished.
    fn start_clients(&mut self) -> (Rc<Cell<Option<Time>>>, Rc<Cell<bool>>) {
        let (began, finished) = (Rc::new(Cell::new(None)), Rc::new(Cell::new(false)));
        let (tell_began, tell_finished) = (began.clone(), finished.clone());
        let new_client = self.client_factory();
        let (history, layout) = (self.history.clone(), self.cluster.layout.clone());
        let (quorum, evidence) = (self.quorum.clone(), self.evidence.clone());
        self.cluster.world.start(self.cluster.layout.client_node(), async move {
            let mut first = new_client(1, ProducerKind::Once);
            for topic in &history.topics {
                first.create_topic(&topic.name).await;
            }
            first.prepare_queues().await;
            tell_began.set(Some(now()));
            let clients = history.clients.iter().zip(1..).map(async |(client, number)| {
                new_client(number, client.producer).run_steps(&client.steps).await;
            });
            let are_done = Cell::new(false);
            let is_over = || are_done.get() && evidence.borrow().faults_ended.is_some();
            let watching = quorum.as_ref().map(|it| watch_quorum(&layout, it, is_over));
            let clients = join_all(clients).map(|_| are_done.set(true));
            join3(clients, OptionFuture::from(watching), first.watch_copied_offsets(is_over)).await;
            tell_finished.set(true);
        });
        (began, finished)
    }

    fn client_factory(&self) -> impl Fn(u32, ProducerKind) -> Client + use<> {
        let (brokers, metadata) = (self.cluster.bootstrap(), self.cluster.metadata.clone());
        let (history, evidence) = (self.history.clone(), self.evidence.clone());
        let other_mode = self.cluster.mode_switch_endpoints();
        move |number, producer| {
            let (history, evidence) = (history.clone(), evidence.clone());
            let (brokers, metadata, other_mode) =
                (brokers.clone(), metadata.clone(), other_mode.clone());
            Client::new(number, producer, brokers, history, evidence, metadata, other_mode)
        }
    }

    /// Runs until the clients have finished, all faults have ended, and the cluster is healthy.
    fn run_to_completion(&mut self, finished: &Cell<bool>) {
        // When the last fault ended, and when the cluster then became healthy.
        let mut recovery = (None, None);
        let mut copies = judge::ThrottledReassignments::default();
        let mut purges = judge::CompactionPurgeChecker::default();
        let mut healing = judge::HealingChecker::of(&self.history);
        let mut availability = AvailabilityChecker::default();
        let began = now();
        let recovery_max = RECOVERY_MAX + self.load_time;
        loop {
            self.faults
                .end_and_start_due_faults(&mut self.cluster, &mut self.evidence.borrow_mut());
            if let Some(checker) = &self.quorum {
                let evidence = &mut self.evidence.borrow_mut();
                self.faults.check_quorum(&mut checker.borrow_mut(), &self.cluster, evidence);
            }
            if let Some(checker) = &mut healing {
                let evidence = &mut self.evidence.borrow_mut();
                let (faults, corrupt) =
                    (self.faults.active_faults(), self.faults.corrupt_replicas());
                checker.check(&self.cluster, faults, corrupt, evidence);
            }
            availability.check(&self.faults, &self.cluster, &mut self.evidence.borrow_mut());
            judge::check_mirror(&self.history, &self.cluster, &mut self.evidence.borrow_mut());
            self.start_operator_if_due();
            let calm_since = self.evidence.borrow().calm_since;
            if recovery.0 != calm_since {
                recovery = (calm_since, None);
                copies = judge::ThrottledReassignments::default();
            }
            let (history, evidence, faults) = (&self.history, &self.evidence, &self.faults);
            let (metadata, brokers) = (self.cluster.metadata.clone(), self.cluster.layout.brokers);
            let started = now();
            let next = faults.next_deadline().unwrap_or(Time::MAX).min(started + GLANCE);
            let mut is_over = false;
            let done = || {
                evidence.borrow_mut().mirror.observed.observe_writes(history);
                let evidence = evidence.borrow();
                if recovery.1.is_none()
                    && metadata
                        .with_image(|image| faults.is_cluster_healthy(image, brokers, &evidence))
                {
                    recovery.1 = Some(now());
                }
                is_over = faults.is_finished()
                    && finished.get()
                    && recovery.1.is_some()
                    && faults.is_scrubbed(&evidence)
                    && metadata
                        .with_image(|it| judge::find_ungrown_partition(history, it, &evidence))
                        .is_none()
                    || evidence.violation.is_some();
                is_over || metadata.may_have_exposed_partition()
            };
            self.cluster.world.run_until(next.saturating_sub(started), done);
            // The fault injector counts a record's copies, so the checker must know whether a client deleted its tier.
            self.observe_tiers();
            if let (Some(calm), Some(whole)) = recovery {
                self.recovery = self.recovery.max(whole.saturating_sub(calm));
            }
            if let Some(what) = self.cluster.metadata.violation() {
                self.report_violation("commit", &what);
            }
            self.check_isr_removals();
            self.check_isolated_nodes();
            self.check_growth();
            let last_fault = self.faults.last_general_fault;
            check_directories(
                &self.history,
                &self.cluster,
                last_fault,
                &mut self.evidence.borrow_mut(),
            );
            let corrupt = Vec::from_iter(self.faults.corrupt_brokers());
            purges.check_for_premature_purges(
                &self.history,
                &self.cluster,
                &corrupt,
                &mut self.evidence.borrow_mut(),
            );
            if is_over {
                break;
            }
            if now() > began + CLIENTS_MAX {
                let what = format!("clients did not finish within {} s", CLIENTS_MAX / SECOND);
                self.report_violation("stuck", &what);
                break;
            }
            if let (Some(since), None) = recovery
                && now()
                    > since
                        + recovery_max
                        + copies.extra_recovery_time(&self.history, &self.cluster)
            {
                let image = self.cluster.metadata.image();
                let deficits = judge::health_problems(&image, brokers).join("; ");
                let subject = image.partitions.values().find(|it| it.isr.len() < it.replicas.len());
                let subject = subject.map(|it| it.id.topic.to_string()).unwrap_or_default();
                let what = format!(
                    "{} s after the last fault the cluster has not recovered: {deficits}",
                    recovery_max / SECOND
                );
                self.evidence.borrow_mut().report_violation("recovery", subject, what);
                break;
            }
        }
        if let Some(what) = logs::first_metadata_error() {
            self.report_violation("metadata", &what);
        }
    }

    fn check_growth(&self) {
        let evidence = &mut self.evidence.borrow_mut();
        if evidence.calm_since.is_some_and(|since| now() > since + GROWTH_MAX + self.load_time)
            && let Some(what) = judge::find_ungrown_partition(
                &self.history,
                &self.cluster.metadata.image(),
                evidence,
            )
        {
            evidence.report_violation("growth", "", what);
        }
    }

    /// Checks that no follower left an ISR before lagging for `replica.lag.time.max.ms`, unless it
    /// was partitioned.
    fn check_isr_removals(&self) {
        let lag_max_ms =
            self.history.settings.iter().find(|it| it.key == "replica.lag.time.max.ms");
        let lag_max_ms = lag_max_ms.and_then(|it| it.value.parse().ok()).unwrap_or(30_000);
        for removal in self.cluster.metadata.take_isr_removals() {
            let is_justified =
                self.faults.justifies_isr_removal(&removal, lag_max_ms * MILLISECOND)
                    || removal.is_for_comparison && self.may_have_lost_records(&removal.partition);
            if !is_justified {
                let IsrRemoval { partition, broker, .. } = removal;
                let what = format!(
                    "broker {broker} left the ISR of {partition}, but has not lagged for {lag_max_ms} ms and there was no network partition"
                );
                self.evidence.borrow_mut().report_violation("isr", &partition.topic, what);
            }
        }
    }

    /// Whether a leader may have lacked committed records, so that a follower asks for an election.
    fn may_have_lost_records(&self, of: &metadata::TopicPartition) -> bool {
        let topic = self.cluster.metadata.with_image(|it| it.topics.get(&of.topic).map(|it| it.id));
        let evidence = self.evidence.borrow();
        evidence.unverified_disk
            || evidence.metadata_lost
            || topic.is_some_and(|id| evidence.exposure.was_exempt((id, of.partition)))
    }

    /// Within [`HANDOVER_MAX`], a leader or active controller that is partitioned from the brokers
    /// must be replaced, and a broker that gets no controller responses must be fenced.
    fn check_isolated_nodes(&self) {
        // Skip the check shortly after a mode switch, which restarts all broker session timeouts
        // and the partition leaders' timeouts.
        if now() <= self.cluster.metadata.switched_at() + HANDOVER_MAX {
            return;
        }
        let Some((fault, since)) = self.faults.latest_fault_older_than(HANDOVER_MAX) else {
            return;
        };
        let was_well = self.faults.was_healthy_until(since);
        let controllers = self.history.controllers;
        match fault {
            FaultKind::Isolate { of: Machine::Broker(number), from: MachineRole::Brokers }
                if was_well =>
            {
                self.check_isolated_broker(*number as i32, since);
            }
            FaultKind::Isolate { of: Machine::Controller(_), from: MachineRole::Brokers }
                if was_well && controllers > 1 =>
            {
                self.check_isolated_controller();
            }
            FaultKind::Cut { from: Machine::Controller(_), to: Machine::Broker(number) }
                if controllers == 1 =>
            {
                self.check_broker_without_responses_is_fenced(*number as i32);
            }
            _ => {}
        }
    }

    fn check_broker_without_responses_is_fenced(&self, broker: i32) {
        if self.cluster.metadata.with_image(|image| image.is_active(broker)) {
            let what = format!(
                "broker {broker} is active, although it received no controller response for {} s",
                HANDOVER_MAX / SECOND
            );
            self.report_violation("isolated", &what);
        }
    }

    fn check_isolated_controller(&self) {
        let brokers = self.cluster.layout.brokers;
        let active = self
            .cluster
            .metadata
            .with_image(|image| image.brokers.values().filter(|it| image.is_active(it.id)).count());
        if active < brokers {
            let what = format!(
                "{active} of {brokers} brokers are active, although only one controller has been partitioned from them for {} s",
                HANDOVER_MAX / SECOND
            );
            self.report_violation("isolated", &what);
        }
    }

    /// Checks that a broker isolated by a network partition has lost its leaderships, and that
    /// other leaders have removed it from their ISRs.
    fn check_isolated_broker(&self, isolated: i32, isolated_since: Time) {
        // Exempt the topics written with acks=1: an isolated leader keeps partitions with
        // unreplicated records, because resigning would lose them.
        let hasty = self.history.clients.iter().filter(|it| it.producer == ProducerKind::Hasty);
        let hasty: Vec<&str> = hasty.flat_map(|it| &it.steps).filter_map(topic_written).collect();
        let may_keep = |it: &metadata::Partition| {
            it.leader == Some(isolated) && hasty.contains(&&*it.id.topic)
        };
        let metadata = &self.cluster.metadata;
        let waiting: Vec<_> = metadata.with_image(|image| {
            let waiting = image.partitions.values().filter(|it| it.isr.contains(&isolated));
            let waiting = waiting.filter(|it| it.isr.len() > 2 && !may_keep(it));
            let named = |it: &Arc<metadata::Partition>| {
                Some((image.topics.get(&it.id.topic)?.id, it.id.clone()))
            };
            waiting.filter_map(named).collect()
        });
        // Allow extra time for a leader elected during the fault: only its periodic lag check
        // detects the isolated follower.
        let long = |topic, partition| {
            let leading = metadata.leader_and_election_time(topic, partition);
            leading.is_some_and(|(_, since)| {
                since <= isolated_since || now() > since + HANDOVER_MAX + LOOK_INTERVAL
            })
        };
        let stuck =
            waiting.into_iter().find(|(topic, id)| long(*topic, id.partition)).map(|it| it.1);
        if let Some(id) = stuck {
            let what = format!(
                "the ISR of {id} still contains broker {isolated}, which has been partitioned from the other brokers for {} s",
                HANDOVER_MAX / SECOND
            );
            self.evidence.borrow_mut().report_violation("isolated", &id.topic, what);
        }
    }

    /// Runs `janus mirror resume` for the stopped topics, and waits until every mirrored partition has
    /// caught up with its source partition.
    fn settle_mirror(&mut self) {
        self.run_operator(async |it| it.settle_mirror().await);
        // A truncation has removed the followers from the ISR.
        if !self.run_until_healthy(self.cluster.layout.brokers, RECOVERY_MAX + self.load_time) {
            self.report_violation("recovery", "the cluster has not recovered after a resume");
        }
        judge::check_mirror(&self.history, &self.cluster, &mut self.evidence.borrow_mut());
    }

    fn observe_tiers(&mut self) {
        let evidence = &mut self.evidence.borrow_mut();
        self.cluster
            .metadata
            .with_image(|image| self.tiers.observe(&self.history, image, evidence));
    }

    /// Waits until the uploads and purges are done, and compares the tiers with the final read.
    fn settle_and_check_tiers(&mut self) {
        self.observe_tiers();
        self.tiers.check_final_read(&self.history, &mut self.evidence.borrow_mut());
        let (history, evidence) = (&self.history, &self.evidence);
        let metadata = self.cluster.metadata.clone();
        let unfinished = || {
            metadata.with_image(|it| judge::find_unfinished_tier(history, it, &evidence.borrow()))
        };
        self.cluster.world.run_until(TIER_WORK_MAX, || unfinished().is_none());
        if let Some(what) = unfinished() {
            self.report_violation("upload", &what);
        }
        self.observe_tiers();
        let evidence = &mut self.evidence.borrow_mut();
        self.tiers.check_purges(evidence);
        judge::check_needless_strays(&self.history, &self.cluster, evidence);
    }

    /// Reads every stray, and then lets the time pass after which no retired log may be left. This
    /// comes last, because it changes the cluster.
    fn check_strays_and_retired_logs(&mut self) {
        let brokers = self.cluster.layout.broker_nodes();
        let directories = brokers.clone().flat_map(|it| self.cluster.directories(it));
        let mut logs = directories.flat_map(|it| judge::files_in(&it));
        if !logs.any(|it| it.to_string_lossy().ends_with("-stray")) {
            return;
        }
        self.run_operator(async |it| it.read_all_strays().await);
        brokers.for_each(|it| self.cluster.world.move_wall_clock(it, RETIRED_MS_MAX));
        self.run_operator(async |it| it.await_deletion_of_retired_logs().await);
    }

    fn run_operator(&mut self, work: impl AsyncFnOnce(&mut Client) + 'static) {
        let mut operator = self.client_factory()(OPERATOR, ProducerKind::Once);
        let finished = Rc::new(Cell::new(false));
        let tell_finished = finished.clone();
        self.cluster.world.start(self.cluster.layout.client_node(), async move {
            work(&mut operator).await;
            tell_finished.set(true);
        });
        let (history, evidence) = (&self.history, &self.evidence);
        let is_done = || {
            evidence.borrow_mut().mirror.observed.observe_writes(history);
            finished.get()
        };
        if !self.cluster.world.run_until(CLIENTS_MAX, is_done) {
            self.report_violation("stuck", "the operator did not finish");
        }
    }

    /// The final read: a new client consumes every partition from its log start offset.
    fn read_all_partitions(&mut self) {
        let new_client = self.client_factory();
        let partitions = self.history.topics.iter().flat_map(|topic| {
            (0..topic.partitions).map(|index| Partition { topic: topic.name.clone(), index })
        });
        let read = |from| RepeatedOperation {
            operation: ClientOperation::Reread { from },
            times: 1,
            pause_ms: 0,
        };
        let image = self.cluster.metadata.image();
        let renamed: Vec<Partition> = self
            .evidence
            .borrow()
            .logs
            .keys()
            .filter_map(|(id, index)| {
                let name =
                    image.topic_names.get(id).filter(|it| self.history.topic(it).is_none())?;
                image.partition(name, *index)?;
                Some(Partition { topic: name.to_string(), index: *index })
            })
            .collect();
        let partitions: Vec<Partition> = partitions.chain(renamed).collect();
        let beyond = self.evidence.borrow().beyond_the_model.clone();
        let unreadable = partitions.iter().filter(|it| beyond.contains(&it.topic)).count();
        let steps: Vec<RepeatedOperation> = partitions.into_iter().map(read).collect();
        let finished = Rc::new(Cell::new(false));
        let tell_finished = finished.clone();
        self.cluster.world.start(self.cluster.layout.client_node(), async move {
            let mut client = new_client(LAST_READER, ProducerKind::Once);
            client.settle_transactions().await;
            client.drain_queues().await;
            client.run_steps(&steps).await;
            tell_finished.set(true);
        });
        if !self.cluster.world.run_until((4 + unreadable as u64) * WAIT_TIMEOUT, || finished.get())
        {
            self.report_violation("stuck", "the final consumer did not finish");
        }
    }

    fn run_until_healthy(&mut self, brokers: usize, within: Time) -> bool {
        let metadata = self.cluster.metadata.clone();
        let (faults, evidence) = (&self.faults, &self.evidence);
        let whole = || {
            metadata
                .with_image(|image| faults.is_cluster_healthy(image, brokers, &evidence.borrow()))
        };
        self.cluster.world.run_until(within, whole)
    }

    fn has_violation(&self) -> bool {
        self.evidence.borrow().violation.is_some()
    }

    fn report_violation(&self, kind: &'static str, what: &str) {
        self.evidence.borrow_mut().report_violation(kind, "", what.to_owned());
    }
}

fn topic_written(step: &RepeatedOperation) -> Option<&str> {
    match &step.operation {
        ClientOperation::Produce { to, .. } | ClientOperation::Erase { to, .. } => Some(&to.topic),
        _ => None,
    }
}
