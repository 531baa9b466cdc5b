//! Explores every history of one partition within small bounds, and checks that no leader lacks a
//! committed record.
//!
//! The controller is the real one. The brokers are a model: a log is the list of its records' leader
//! epochs. Brokers crash, lose any unsynced writes, get an empty disk or an older copy of theirs,
//! and are reassigned. As `min.insync.replicas=2` allows, one of them at a time loses data.
//! `ELECTION_MODEL_DEPTH` raises the number of faults in a history.

#![expect(clippy::disallowed_types, reason = "the tables are never iterated")]
#![expect(clippy::disallowed_methods, reason = "only the bounds come from the environment")]

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use metadata::contract::{broker, partition};
use metadata::control::{AlterPartition, RegisterBroker};
use metadata::features::{LATEST, REPLICA_STATES};
use metadata::log_report::{LogEnd, LogReport, LogState, OpenLogState, ReplicaLog};
use metadata::recovery::RecoveryCommand;
use metadata::{
    Broker, ClusterImage, Command, ControllerSettings, FeatureLevels, Partition, Record, Topic,
    TopicPartition, Uuid, decide,
};

const TOPIC_ID: Uuid = Uuid::from_u128(1);
const RECORDS_MAX: usize = 2;
const BROKERS: usize = 4;

/// The rule under test. The wrong ones differ only in what the controller is told.
#[derive(Clone, Copy, PartialEq)]
enum Rule {
    Current,
    /// Without in-sync records, as below `janus.version` 5.
    Conservative,
    /// Every replica is ranked by the epoch of its last record, as in release 0.3.0.
    LastRecordOfAnyReplica,
    /// An in-sync epoch counts for whatever is left of the log.
    EpochWithoutItsOffset,
}

#[derive(Clone, Copy)]
struct Bounds {
    rule: Rule,
    /// Crashes, network partitions and operator commands.
    faults: u8,
    restores_backups: bool,
    reassigns: bool,
    loses_metadata: bool,
}

/// The leader epoch of each record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Log {
    len: u8,
    epochs: [u8; RECORDS_MAX],
}

impl Log {
    fn prefix(self, len: u8) -> Self {
        let mut prefix = Self { len: len.min(self.len), ..self };
        prefix.epochs[prefix.len.into()..].fill(0);
        prefix
    }

    fn starts_with(self, other: Self) -> bool {
        self.prefix(other.len) == other
    }

    fn pushed(mut self, epoch: u8) -> Self {
        self.epochs[usize::from(self.len)] = epoch;
        Self { len: self.len + 1, ..self }
    }

    fn last_epoch(self) -> Option<u8> {
        self.len.checked_sub(1).map(|at| self.epochs[usize::from(at)])
    }

    fn end(self) -> LogEnd {
        LogEnd { epoch: self.last_epoch().map(i32::from), offset: self.len.into() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Disk {
    log: Log,
    high_watermark: u8,
    /// The in-sync epoch, and the log that it was recorded for.
    in_sync: Option<(u8, Log)>,
    has_lost_nothing: bool,
}

impl Disk {
    fn epoch(self) -> Option<u8> {
        self.log.last_epoch().max(self.in_sync.map(|it| it.0))
    }

    fn report(self, rule: Rule) -> OpenLogState {
        let in_sync = self.in_sync.map(|(epoch, log)| LogEnd {
            epoch: Some(epoch.into()),
            offset: log.len.min(self.log.len).into(),
        });
        let later = in_sync.filter(|it| *it > self.log.end());
        let epochs = &self.log.epochs[..self.log.len.into()];
        let start = epochs.iter().position(|it| Some(*it) == self.log.last_epoch()).unwrap_or(0);
        OpenLogState {
            end: later.unwrap_or(self.log.end()),
            epoch_start_offset: later.map_or(start as i64, |it| it.offset),
            committed: self.log.prefix(self.high_watermark).end(),
            has_lost_nothing: self.has_lost_nothing && rule.records_epochs(),
            ..OpenLogState::default()
        }
    }
}

impl Rule {
    fn records_epochs(self) -> bool {
        matches!(self, Self::Current | Self::EpochWithoutItsOffset)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// An index into [`Controller::images`].
    metadata: u32,
    disks: [Disk; BROKERS],
    is_down: [bool; BROKERS],
    committed: Log,
    /// The broker that has lost data since the ISR was last complete.
    lossy: Option<u8>,
    backup: Option<(u8, Disk)>,
    faults: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Append,
    Fetch(u8),
    Commit,
    LearnHighWatermark(u8),
    Join(u8),
    /// The broker is partitioned from the others for a while.
    Fence(u8),
    Unfence(u8),
    Crash(u8),
    Restart(u8),
    /// The broker is down, and comes to have this disk.
    Lose(u8, Disk),
    BackUp(u8),
    Reassign(Option<[u8; 3]>),
    LoseMetadata,
    Elect([Option<Disk>; BROKERS]),
}

/// The real controller, with a cache of its decisions.
struct Controller {
    rule: Rule,
    images: Vec<ClusterImage>,
    partitions: Vec<Arc<Partition>>,
    numbers: HashMap<String, u32>,
    decisions: HashMap<(u32, Step), u32>,
}

fn id(broker: u8) -> i32 {
    i32::from(broker) + 1
}

impl Controller {
    fn new(rule: Rule) -> Self {
        let level = if rule.records_epochs() { LATEST } else { REPLICA_STATES };
        let mut image = ClusterImage::from_records(&[
            Record::FeatureLevels(FeatureLevels::at(level)),
            Partition { leader_epoch: 0, ..partition("t", 0, &[1, 2, 3]) }.into(),
            Record::Topic(Topic { name: "t".into(), id: TOPIC_ID, partitions: 1 }),
        ]);
        for id in 1..=BROKERS as i32 {
            image.apply(&Record::Broker(Broker { fenced: false, ..broker(id, 1) }));
        }
        let (numbers, decisions) = Default::default();
        let mut this =
            Self { rule, images: Vec::new(), partitions: Vec::new(), numbers, decisions };
        this.number_of(image);
        this
    }

    fn number_of(&mut self, image: ClusterImage) -> u32 {
        let partition = image.partitions.values().next().unwrap().clone();
        let fenced = Vec::from_iter(image.brokers.values().map(|it| it.fenced));
        let mut isr = partition.isr.clone();
        isr.sort_unstable();
        let key = format!(
            "{:?}{fenced:?}",
            Partition { partition_epoch: 0, isr, ..(*partition).clone() }
        );
        *self.numbers.entry(key).or_insert_with(|| {
            self.images.push(image);
            self.partitions.push(partition);
            self.images.len() as u32 - 1
        })
    }

    fn after(&mut self, metadata: u32, step: Step) -> u32 {
        if let Some(known) = self.decisions.get(&(metadata, step)) {
            return *known;
        }
        let mut image = self.images[metadata as usize].clone();
        let mut partition = Partition::clone(&self.partitions[metadata as usize]);
        if step == Step::LoseMetadata {
            partition = partition.without_leader_isr_and_elr();
            partition.last_known_leader = Some(1);
            (partition.leader_epoch, partition.states) =
                (partition.leader_epoch + 1, Default::default());
            image.apply(&partition.clone().into());
        }
        if matches!(step, Step::Elect(_)) && self.rule == Rule::LastRecordOfAnyReplica {
            image.apply(&self.with_every_running_replica_as_a_member(&image, &partition).into());
        }
        let settings = ControllerSettings { min_insync_replicas: 2, ..Default::default() };
        let mut is_changed = step == Step::LoseMetadata;
        if let Some(command) = self.command(&image, &partition, step) {
            let records = decide(&settings, &image, &command).unwrap_or_default();
            records.iter().for_each(|record| image.apply(record));
            is_changed = !records.is_empty();
        }
        let after = if is_changed { self.number_of(image) } else { metadata };
        self.decisions.insert((metadata, step), after);
        after
    }

    fn with_every_running_replica_as_a_member(
        &self,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Partition {
        let mut states = (*partition.states).clone();
        let running = partition.replicas.iter().filter(|id| image.is_active(**id));
        states.last_known_elr.extend(running.filter(|id| !partition.elr.contains(id)));
        Partition { states: states.into(), ..partition.clone() }
    }

    fn command(&self, image: &ClusterImage, partition: &Partition, step: Step) -> Option<Command> {
        let epoch = |broker: i32| image.brokers[&broker].epoch;
        Some(match step {
            Step::Fence(it) => Command::FenceBroker { id: id(it), epoch: epoch(id(it)) },
            Step::Unfence(it) => Command::UnfenceBroker { id: id(it), epoch: epoch(id(it)) },
            Step::Restart(it) => {
                let before = &image.brokers[&id(it)];
                Command::RegisterBroker(RegisterBroker {
                    id: id(it),
                    incarnation: Uuid::from_u128(before.incarnation.as_u128().wrapping_add(1)),
                    listeners: before.listeners.clone(),
                    rack: None,
                    log_dirs: before.log_dirs.clone(),
                    previous_epoch: None,
                })
            }
            Step::Join(it) => Command::AlterPartition(AlterPartition {
                broker: partition.leader?,
                broker_epoch: epoch(partition.leader?),
                topic_id: TOPIC_ID,
                partition: 0,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                isr: partition.isr.iter().copied().chain([id(it)]).map(|it| (it, -1)).collect(),
                recovering: false,
            }),
            Step::Reassign(target) => Command::ReassignPartition {
                partition: TopicPartition::new("t", 0),
                replicas: target.map(|it| it.map(id).into()),
            },
            Step::Elect(disks) => {
                let report = |(broker, disk): (i32, Option<Disk>)| {
                    let log = OpenLogState {
                        leader_epoch: partition.leader_epoch,
                        ..disk?.report(self.rule)
                    };
                    let log = ReplicaLog { topic: "t".into(), state: LogState::Open(log) };
                    let logs = BTreeMap::from_iter(
                        partition.replicas.contains(&broker).then_some(((TOPIC_ID, 0), log)),
                    );
                    Some((broker, Arc::new(LogReport { broker_epoch: epoch(broker), logs })))
                };
                Command::Recover(RecoveryCommand::Elect {
                    partitions: [(TOPIC_ID, 0)].into(),
                    reports: (1..).zip(disks).filter_map(report).collect(),
                    accept_data_loss: false,
                })
            }
            _ => return None,
        })
    }
}

struct Model {
    bounds: Bounds,
    controller: Controller,
}

impl Model {
    fn partition(&self, state: &State) -> &Arc<Partition> {
        &self.controller.partitions[state.metadata as usize]
    }

    fn is_active(&self, state: &State, broker: u8) -> bool {
        self.controller.images[state.metadata as usize].is_active(id(broker))
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let partition = self.partition(state);
        let can_fail = state.faults < self.bounds.faults;
        let mut steps = vec![Step::Append, Step::Commit];
        for (broker, disk) in (0..).zip(state.disks) {
            let is_replica = partition.replicas.contains(&id(broker));
            if state.is_down[usize::from(broker)] {
                steps.push(Step::Restart(broker));
                if state.lossy.is_none() {
                    steps.extend(self.lossy_disks(state, broker).map(|it| Step::Lose(broker, it)));
                }
            } else if !self.is_active(state, broker) {
                steps.push(Step::Unfence(broker));
            } else if is_replica {
                steps.extend(
                    [Step::Fetch, Step::LearnHighWatermark, Step::Join].map(|it| it(broker)),
                );
                steps
                    .extend([Step::Fence(broker), Step::Crash(broker)].iter().filter(|_| can_fail));
                // Any other backup is a prefix of a later log, which a power failure also leaves.
                if self.bounds.restores_backups
                    && state.backup.is_none()
                    && !state.committed.starts_with(disk.log)
                {
                    steps.push(Step::BackUp(broker));
                }
            }
        }
        if can_fail && self.bounds.reassigns {
            steps.extend([None, Some([0, 1, 3]), Some([3, 1, 2])].map(Step::Reassign));
        }
        if can_fail && self.bounds.loses_metadata && partition.leader.is_some() {
            steps.push(Step::LoseMetadata);
        }
        if partition.needs_log_reports() {
            let disk = |at: usize| (!state.is_down[at]).then_some(state.disks[at]);
            steps.push(Step::Elect(std::array::from_fn(disk)));
        }
        steps
    }

    /// What a power failure, a new disk or a backup can leave.
    fn lossy_disks(&self, state: &State, broker: u8) -> impl Iterator<Item = Disk> {
        let own = state.disks[usize::from(broker)];
        let backup = state.backup.filter(|it| it.0 == broker).map(|it| it.1);
        let prefixes = (0..=own.log.len).map(move |len| own.log.prefix(len));
        let rule = self.bounds.rule;
        prefixes.chain(backup.map(|it| it.log)).flat_map(move |log| {
            let applies =
                move |it: &(u8, Log)| log.starts_with(it.1) || rule == Rule::EpochWithoutItsOffset;
            let records = [own.in_sync, backup.and_then(|it| it.in_sync), None];
            let records = records.map(|it| it.filter(applies));
            records.map(|in_sync| Disk { log, high_watermark: 0, in_sync, has_lost_nothing: false })
        })
    }

    /// The state after a step of the replication protocol. `None` if the step is not possible.
    fn replicate(&self, mut state: State, step: Step) -> Option<State> {
        let partition = self.partition(&state);
        let (at, epoch) = (partition.leader? as usize - 1, partition.leader_epoch as u8);
        let (leader, records_epochs) = (state.disks[at], self.bounds.rule.records_epochs());
        let is_sufficient = partition.isr.len() >= 2;
        let counts = |disk: Disk| {
            leader.log.starts_with(disk.log) && (!records_epochs || disk.epoch() == Some(epoch))
        };
        match step {
            Step::Append if usize::from(leader.log.len) < RECORDS_MAX && is_sufficient => {
                state.disks[at].log = leader.log.pushed(epoch);
            }
            Step::Commit if is_sufficient => {
                let followers =
                    partition.isr.iter().map(|id| *id as usize - 1).filter(|it| *it != at);
                let ends =
                    followers.map(|it| counts(state.disks[it]).then_some(state.disks[it].log.len));
                let end = ends.min()??.max(leader.high_watermark);
                state.disks[at].high_watermark = end;
                if end > state.committed.len {
                    state.committed = leader.log.prefix(end);
                }
            }
            Step::Fetch(broker) if usize::from(broker) != at => {
                let disk = &mut state.disks[usize::from(broker)];
                let is_needed =
                    leader.high_watermark < leader.log.len || !partition.isr.contains(&id(broker));
                if !leader.log.starts_with(disk.log) {
                    let (before, log) = (disk.epoch(), disk.log.prefix(disk.log.len - 1));
                    let kept = before.filter(|_| records_epochs && before > log.last_epoch());
                    (disk.log, disk.in_sync) = (log, kept.map(|it| (it, log)));
                    disk.high_watermark = disk.high_watermark.min(log.len);
                } else if disk.log != leader.log {
                    disk.log = leader.log.prefix(disk.log.len + 1);
                } else if !counts(*disk) && is_needed {
                    disk.in_sync = Some((epoch, disk.log));
                }
                disk.has_lost_nothing |= counts(*disk) && disk.log.len >= leader.high_watermark;
            }
            Step::LearnHighWatermark(broker) => {
                let disk = &mut state.disks[usize::from(broker)];
                let known = leader.high_watermark.min(disk.log.len).max(disk.high_watermark);
                disk.high_watermark = leader.log.starts_with(disk.log).then_some(known)?;
            }
            Step::Join(broker) => {
                let disk = state.disks[usize::from(broker)];
                let older =
                    leader.log.epochs[..leader.log.len.into()].iter().filter(|it| **it < epoch);
                let required = leader.high_watermark.max(older.count() as u8);
                let may_join = counts(disk) && disk.log.len >= required;
                return (may_join && !partition.isr.contains(&id(broker))).then_some(state);
            }
            _ => return None,
        }
        Some(state)
    }

    fn next(&mut self, before: &State, step: Step) -> Option<State> {
        let mut state = *before;
        let mut tell = |state: &mut State, step| {
            state.metadata = self.controller.after(state.metadata, step);
        };
        match step {
            Step::Append | Step::Commit | Step::Fetch(_) | Step::LearnHighWatermark(_) => {
                return self.replicate(state, step);
            }
            Step::Join(_) => {
                state = self.replicate(state, step)?;
                state.metadata = self.controller.after(state.metadata, step);
            }
            Step::Crash(broker) => {
                tell(&mut state, Step::Fence(broker));
                state.is_down[usize::from(broker)] = true;
            }
            Step::Restart(broker) => {
                tell(&mut state, step);
                tell(&mut state, Step::Unfence(broker));
                state.is_down[usize::from(broker)] = false;
            }
            Step::Lose(broker, disk) => {
                (state.disks[usize::from(broker)], state.lossy) = (disk, Some(broker));
            }
            Step::BackUp(broker) => state.backup = Some((broker, state.disks[usize::from(broker)])),
            _ => tell(&mut state, step),
        }
        let is_fault = matches!(
            step,
            Step::Crash(_) | Step::Fence(_) | Step::Reassign(_) | Step::LoseMetadata
        );
        state.faults += u8::from(is_fault);
        self.apply_metadata(before, &mut state);
        Some(state)
    }

    fn apply_metadata(&self, before: &State, state: &mut State) {
        let partition = self.partition(state);
        let records_epochs = self.bounds.rule.records_epochs();
        if let Some(leader) = partition.leader
            && partition.leader_epoch > self.partition(before).leader_epoch
        {
            let disk = &mut state.disks[leader as usize - 1];
            disk.has_lost_nothing = true;
            if records_epochs && disk.high_watermark < disk.log.len {
                disk.in_sync = Some((partition.leader_epoch as u8, disk.log));
            }
        }
        for (broker, disk) in (1..).zip(&mut state.disks) {
            // Assume the worst about a removed replica.
            if !partition.replicas.contains(&broker) {
                *disk = Disk::default();
            }
            disk.has_lost_nothing &= records_epochs;
        }
        if partition.isr.len() == partition.replicas.len() {
            state.lossy = None;
        }
    }

    fn violation(&self, state: &State, step: Step) -> Option<&'static str> {
        let partition = self.partition(state);
        if let Some(leader) = partition.leader {
            let is_complete = state.disks[leader as usize - 1].log.starts_with(state.committed);
            return (!is_complete).then_some("the leader lacks a committed record");
        }
        let Step::Elect(reports) = step else { return None };
        let is_proof = |id: i32| reports[id as usize - 1].is_some_and(|it| it.has_lost_nothing);
        let are_all_active = (0..BROKERS as u8).all(|it| self.is_active(state, it));
        let is_calm = (0..BROKERS).all(|it| state.is_down[it] || self.is_active(state, it as u8));
        (are_all_active || is_calm && partition.former_isr().any(is_proof))
            .then_some("no leader is elected, although the reports include a complete log")
    }
}

/// Returns the number of states, or the shortest history that breaks the rule.
fn explore(bounds: Bounds) -> Result<usize, String> {
    let mut model = Model { bounds, controller: Controller::new(bounds.rule) };
    let disk = Disk { has_lost_nothing: bounds.rule.records_epochs(), ..Disk::default() };
    let first = State {
        metadata: 0,
        disks: [disk, disk, disk, Disk::default()],
        is_down: [false; BROKERS],
        committed: Log::default(),
        lossy: None,
        backup: None,
        faults: 0,
    };
    let (mut seen, mut queue) = (HashSet::from([first]), VecDeque::from([(first, 0)]));
    let mut paths = vec![(0, Step::Commit)];
    while let Some((state, path)) = queue.pop_front() {
        for step in model.steps(&state) {
            let Some(next) = model.next(&state, step) else { continue };
            if let Some(what) = model.violation(&next, step) {
                let earlier = std::iter::successors(Some(path), |it: &usize| Some(paths[*it].0));
                let mut steps =
                    Vec::from_iter(earlier.take_while(|it| *it > 0).map(|it| paths[it].1));
                steps.reverse();
                return Err(format!("{what}: {steps:?}, {step:?}\n{:?}", model.partition(&next)));
            }
            if next != state && seen.insert(next) {
                paths.push((path, step));
                queue.push_back((next, paths.len() - 1));
            }
        }
    }
    Ok(seen.len())
}

fn bounds(rule: Rule, faults: u8) -> Bounds {
    let extra = std::env::var("ELECTION_MODEL_DEPTH").map_or(0, |it| it.parse().unwrap());
    Bounds {
        rule,
        faults: faults + extra,
        restores_backups: false,
        reassigns: false,
        loses_metadata: false,
    }
}

#[track_caller]
fn assert_holds(bounds: Bounds) {
    let states = explore(bounds).unwrap_or_else(|history| panic!("{history}"));
    println!("{states} states");
}

#[track_caller]
fn assert_loses_a_record(bounds: Bounds) {
    let history = explore(bounds).unwrap_err();
    assert!(history.starts_with("the leader lacks"), "{history}");
    println!("{history}");
}

#[test]
fn ranking_every_replica_by_its_last_record_elects_a_deposed_leader() {
    assert_loses_a_record(bounds(Rule::LastRecordOfAnyReplica, 4));
}

#[test]
fn an_in_sync_epoch_without_its_offset_elects_a_log_that_has_lost_its_end() {
    assert_loses_a_record(bounds(Rule::EpochWithoutItsOffset, 4));
}

#[test]
fn the_rule_keeps_every_committed_record_through_crashes_and_losses() {
    assert_holds(bounds(Rule::Current, 4));
}

#[test]
fn the_rule_holds_without_in_sync_records() {
    assert_holds(bounds(Rule::Conservative, 4));
}

#[test]
fn the_rule_holds_during_reassignments() {
    assert_holds(Bounds { reassigns: true, ..bounds(Rule::Current, 3) });
}

#[test]
fn the_rule_holds_after_a_restore_or_a_metadata_recovery() {
    let bounds = bounds(Rule::Current, 3);
    assert_holds(Bounds { restores_backups: true, loses_metadata: true, ..bounds });
}
