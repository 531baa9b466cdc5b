//! What the brokers can do in each state, and the search through all states.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use metadata::Partition;
use rustc_hash::FxBuildHasher;

use crate::controller::{Controller, id};
use crate::state::{BROKERS, Bounds, Disk, Log, RECORDS_MAX, Rule, State, Step};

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
                if self.bounds.reboots {
                    steps.extend([Step::Reboot(broker), Step::Hang(broker)]);
                }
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
            Step::Reboot(broker) => state.disks[usize::from(broker)].has_lost_nothing = false,
            Step::Hang(broker) => tell(&mut state, Step::Restart(broker)),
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
pub(crate) fn explore(bounds: Bounds) -> Result<usize, String> {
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
    let mut seen: HashSet<State, FxBuildHasher> = HashSet::from_iter([first]);
    let mut queue = VecDeque::from([(first, 0)]);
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
