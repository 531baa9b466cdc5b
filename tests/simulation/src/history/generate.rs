//! Generates a history (a test scenario) from a seed.
//!
//! Each seed enables only a few operations, settings and faults, because with all of them one bug
//! would mask another. Histories are short, so that many can run. Some are built around a situation
//! that is known to be difficult (`situations`).

use super::{
    Client, Family, Fault, FaultKind, History, Machine, Operation, Partition, Producer, Setting,
    Step, Topic, expirations, flushing, incidents, situations, storage, switches, upgrades,
    workloads,
};
use crate::kernel::Random;

const BROKERS: u64 = 3;
/// The time window, from the scenario's start, in which all generated faults begin.
const FAULTS_MS: u64 = 4_000;
pub(super) const KEYS: u64 = 3;
/// One in this many seeds gets its scenario from the disk fault generator, `storage`.
const STORAGE_ONE_IN: u64 = 2;
/// One in this many disk fault scenarios mixes all kinds of faults instead of using one `Family`.
const MIXED_ONE_IN: u64 = 3;
/// One in this many scenarios lets faults overlap, not counting disk fault scenarios and those that
/// need a manual recovery.
const OVERLAP_ONE_IN: u64 = 3;
/// One in this many generated scenarios switches between ZooKeeper and raft mode.
const SWITCHES_ONE_IN: u64 = 5;
/// One in this many scenarios has a fault that needs a manual recovery, such as a wiped disk.
const INCIDENTS_ONE_IN: u64 = 6;
/// One in this many clusters starts at an older feature level.
const UPGRADES_ONE_IN: u64 = 4;
/// One in this many generated clusters sets `flush.messages`, to fsync before acknowledging writes.
const FLUSHING_ONE_IN: u64 = 5;
/// One in this many clusters has several fetchers per leader.
const FETCHERS_ONE_IN: u64 = 8;

/// One in this many generated clusters expires idle producers and transactional ids within seconds.
const EXPIRATIONS_ONE_IN: u64 = 8;

/// One in this many generated clusters scans its logs for corruption within seconds. This does not
/// apply to the disk fault scenarios from `storage`.
const SCRUBBING_ONE_IN: u64 = 4;

/// Optional client behavior in a generated scenario, in addition to producing and consuming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    Ends,
    Groups,
    Recreation,
    Trimming,
    Moves,
    LargeBatches,
    Compaction,
    Retention,
    Alteration,
    Membership,
    /// Small size limits for replica fetches.
    SmallFetches,
    /// Clients pause for seconds, which is longer than the maximum follower lag time.
    Quiet,
}

/// The kinds of faults that a generated scenario can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Kill,
    /// Kills all brokers at once.
    KillAll,
    Terminate,
    PowerCut,
    Freeze,
    Cut,
    Losses,
    Delays,
    Clock,
    SlowDisk,
    BadDisk,
    Damage,
}

const FAULTS: [Kind; 12] = [
    Kind::Kill,
    Kind::KillAll,
    Kind::Terminate,
    Kind::PowerCut,
    Kind::Freeze,
    Kind::Cut,
    Kind::Losses,
    Kind::Delays,
    Kind::Clock,
    Kind::SlowDisk,
    Kind::BadDisk,
    Kind::Damage,
];

const FEATURES: [Feature; 12] = [
    Feature::Ends,
    Feature::Groups,
    Feature::Recreation,
    Feature::Trimming,
    Feature::Moves,
    Feature::LargeBatches,
    Feature::Compaction,
    Feature::Retention,
    Feature::Alteration,
    Feature::Membership,
    Feature::SmallFetches,
    Feature::Quiet,
];

/// Generates a [`History`] (a test scenario) deterministically from a seed. If `family` is `None`,
/// the seed decides whether the scenario targets a fault family, and which.
pub fn generate(seed: u64, family: Option<Family>) -> History {
    let mut first = Draw(Random::new(seed ^ 0x510e_527f_ade6_82d1));
    let is_storage = first.one_in(STORAGE_ONE_IN) || family.is_some();
    let mut draw = Draw(Random::new(seed ^ 0xcbbb_9d5d_c105_9ed8));
    let family = family.or((!draw.one_in(MIXED_ONE_IN)).then(|| *draw.one_of(Family::ON)));
    let mut history = match is_storage {
        true => storage::generate(&mut first, seed, family),
        false => three_brokers(seed),
    };
    // Use a separate random generator, so that adding mode switches leaves the rest of the
    // generated scenario unchanged.
    let mut draw = Draw(Random::new(seed ^ 0xbb67_ae85_84ca_a73b));
    if draw.one_in(SWITCHES_ONE_IN) {
        switches::add(&mut draw, &mut history);
    }
    let mut draw = Draw(Random::new(seed ^ 0x3c6e_f372_fe94_f82b));
    if !is_storage && draw.one_in(INCIDENTS_ONE_IN) {
        incidents::add(&mut draw, &mut history);
    } else {
        history.overlap |= first.one_in(OVERLAP_ONE_IN);
    }
    let mut draw = Draw(Random::new(seed ^ 0xa54f_f53a_5f1d_36f1));
    if draw.one_in(UPGRADES_ONE_IN) {
        upgrades::add(&mut draw, &mut history);
    }
    workloads::add_security(&mut Draw(Random::new(seed ^ 0x1f83_d9ab_fb41_bd6b)), &mut history);
    let mut draw = Draw(Random::new(seed ^ 0x5be0_cd19_137e_2179));
    if draw.one_in(FLUSHING_ONE_IN) {
        flushing::add(&mut draw, &mut history);
    }
    if draw.one_in(FETCHERS_ONE_IN) {
        history.set("num.replica.fetchers", draw.between(2, 3));
    }
    if draw.one_in(EXPIRATIONS_ONE_IN) {
        expirations::add(&mut draw, &mut history);
    }
    if !is_storage && draw.one_in(SCRUBBING_ONE_IN) {
        history.set("janus.log.scrub.interval.ms", draw.between(1_000, 3_000));
    }
    history
}

/// A cluster of three brokers with random steps and faults, a targeted scenario, or both.
fn three_brokers(seed: u64) -> History {
    let mut draw = Draw(Random::new(seed ^ 0x6a09_e667_f3bc_c908));
    let mut history = draw.steps_and_faults(seed);
    let mut random_clients = history.clients.len();
    if draw.one_in(2) {
        // Drop most or all of the random clients and faults before adding a targeted scenario.
        history.clients.truncate(draw.below(3) as usize);
        history.faults.truncate(draw.below(4).saturating_sub(2) as usize);
        if history.clients.is_empty() {
            history.topics.clear();
        }
        random_clients = history.clients.len();
        situations::add(&mut draw, &mut history);
    }
    workloads::add(
        &mut Draw(Random::new(seed ^ 0x9b05_688c_2b3e_6c1f)),
        &mut history,
        random_clients,
    );
    history
}

pub(super) fn setting(key: &str, value: impl ToString) -> Setting {
    Setting { key: key.to_owned(), value: value.to_string() }
}

pub(super) struct Draw(Random);

impl Draw {
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.between((low, high))
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len() as u64) as usize]
    }

    pub(super) fn some_of<T: Copy>(&mut self, all: &[T], count: usize) -> Vec<T> {
        let mut left = all.to_vec();
        let count = count.min(left.len());
        (0..count).map(|_| left.swap_remove(self.below(left.len() as u64) as usize)).collect()
    }

    /// Generates independent random operations and faults.
    fn steps_and_faults(&mut self, seed: u64) -> History {
        let wanted = self.between(0, 4) as usize;
        let features = self.some_of(&FEATURES, wanted);
        let has = |feature| features.contains(&feature);

        let mut topics = Vec::new();
        for name in ["a", "b"].iter().take(self.between(1, 2) as usize) {
            let mut replicas: Vec<i32> = (1..=BROKERS as i32).collect();
            replicas.rotate_left(self.below(BROKERS) as usize);
            let mut settings = Vec::new();
            if has(Feature::Compaction) && self.one_in(2) {
                settings.push(setting("cleanup.policy", "compact"));
                settings.push(setting("min.cleanable.dirty.ratio", "0.01"));
                settings.push(setting("segment.ms", self.between(200, 2_000)));
                settings.push(setting("delete.retention.ms", self.below(1_000)));
            } else if has(Feature::Retention) {
                // Keep the segment size large enough for the largest generated batch of small
                // records.
                settings.push(setting("retention.bytes", self.between(1, 40) * 1_000));
                settings.push(setting("internal.segment.bytes", self.between(12, 20) * 1_000));
            }
            let partitions = self.between(1, 3) as i32;
            topics.push(Topic { name: (*name).to_owned(), partitions, replicas, settings });
        }

        let mut settings = vec![
            setting("log.cleaner.backoff.ms", self.between(100, 1_000)),
            setting("log.retention.check.interval.ms", self.between(500, 2_000)),
            setting("replica.high.watermark.checkpoint.interval.ms", self.between(200, 5_000)),
        ];
        if has(Feature::SmallFetches) {
            settings.push(setting("replica.fetch.max.bytes", self.between(1_000, 20_000)));
            settings.push(setting("replica.fetch.response.max.bytes", self.between(2_000, 40_000)));
        }
        if has(Feature::Quiet) {
            settings.push(setting("replica.lag.time.max.ms", self.between(2_000, 6_000)));
        }
        let clients = (0..self.between(2, 4)).map(|_| self.client(&topics, &features)).collect();
        let controllers = if self.one_in(3) { 3 } else { 1 };
        let kinds = self.between(1, 2) as usize;
        let kinds = self.some_of(&FAULTS, kinds);
        let latest_ms = if has(Feature::Quiet) { 3 * FAULTS_MS } else { FAULTS_MS };
        let mut faults = Vec::new();
        for _ in 0..self.between(0, 4) {
            let (at_ms, longest) = (self.below(latest_ms), *self.one_of(&[200, 1_000, 5_000]));
            let lasts_ms = self.between(50, longest);
            let kind = *self.one_of(&kinds);
            let fault_kinds = self.fault_kinds(kind, &topics, controllers);
            faults.extend(fault_kinds.into_iter().map(|what| Fault { at_ms, lasts_ms, what }));
        }
        if controllers > 1 && self.one_in(2) {
            faults.extend(self.outage(controllers));
        }
        let brokers = BROKERS as usize;
        History {
            seed,
            brokers,
            controllers,
            settings,
            topics,
            clients,
            faults,
            ..History::default()
        }
    }

    fn client(&mut self, topics: &[Topic], features: &[Feature]) -> Client {
        let producer = *self.one_of(&[
            Producer::Idempotent,
            Producer::Idempotent,
            Producer::Once,
            Producer::Hasty,
        ]);
        let count = self.between(4, 12);
        let mut steps = Vec::new();
        while steps.len() < count as usize {
            let (times, mut pause_ms) = (self.between(1, 12) as u32, self.between(0, 80));
            let operations = self.operations(topics, features);
            let rests = features.contains(&Feature::Quiet) && self.one_in(4);
            // Repeat only single operations, never a sequence of several.
            let repeats = operations.len() == 1 && repeats(&operations[0]) && !rests;
            let times = if repeats { times } else { 1 };
            if rests {
                pause_ms = self.between(1_000, 8_000);
            }
            steps.extend(operations.into_iter().map(|operation| Step {
                operation,
                times,
                pause_ms,
            }));
        }
        Client { producer, steps }
    }

    fn operations(&mut self, topics: &[Topic], features: &[Feature]) -> Vec<Operation> {
        let topic = self.one_of(topics);
        let compacted = topic.setting("cleanup.policy").is_some();
        let index = self.below(topic.partitions as u64) as i32;
        let partition = Partition { topic: topic.name.clone(), index };
        let name = topic.name.clone();
        let one = match self.below(10) {
            0..4 => None,
            4..6 => return vec![Operation::Read { from: partition }],
            _ if features.is_empty() => None,
            _ => Some(*self.one_of(features)),
        };
        let operation = match one {
            Some(Feature::Ends) => Operation::End { of: partition },
            Some(Feature::Groups) => {
                let group = self.one_of(&["g", "h"]).to_string();
                match self.one_in(2) {
                    true => Operation::Commit { group, of: partition },
                    false => Operation::Committed { group, of: partition },
                }
            }
            Some(Feature::Membership) => {
                Operation::Join { group: "m".to_owned(), stay_ms: self.between(500, 5_000) }
            }
            Some(Feature::Recreation) => {
                return vec![
                    Operation::Delete { topic: name.clone() },
                    Operation::Create { topic: name },
                ];
            }
            Some(Feature::Trimming) => {
                Operation::Trim { of: partition, keep: self.between(0, 10) as u32 }
            }
            Some(Feature::Moves) => {
                let wanted = self.between(2, 3) as usize;
                Operation::Move { of: partition, to: self.some_of(&[1, 2, 3], wanted) }
            }
            Some(Feature::LargeBatches) if !compacted => {
                let bytes = self.between(100_000, 600_000) as u32;
                Operation::Produce { to: partition, records: 1, bytes, key: None }
            }
            Some(Feature::Alteration) => {
                let settings = [
                    setting("segment.ms", self.between(100, 2_000)),
                    setting("max.message.bytes", 1_000_000 + self.below(1_000)),
                    setting("flush.messages", self.between(1, 20)),
                ];
                Operation::Alter { topic: name, setting: self.one_of(&settings).clone() }
            }
            Some(Feature::Compaction) if compacted => {
                Operation::Erase { to: partition, key: self.below(KEYS) as u32 }
            }
            _ => {
                let records = if self.one_in(2) { 1 } else { self.between(1, 10) as u32 };
                let bytes = self.between(10, 1_000) as u32;
                let key = compacted.then(|| self.below(KEYS) as u32);
                Operation::Produce { to: partition, records, bytes, key }
            }
        };
        vec![operation]
    }

    /// Generates faults that stop a majority of the controllers, or all, at about the same time.
    fn outage(&mut self, controllers: usize) -> Vec<Fault> {
        let (at_ms, power) = (self.below(FAULTS_MS), self.one_in(2));
        let numbers: Vec<usize> = (1..=controllers).collect();
        let count = self.between(controllers as u64 / 2 + 1, controllers as u64) as usize;
        let stop = |number| match power {
            true => FaultKind::PowerCut(Machine::Controller(number)),
            false => FaultKind::Kill(Machine::Controller(number)),
        };
        let stopped = self.some_of(&numbers, count).into_iter().map(stop);
        stopped
            .map(|what| Fault {
                at_ms: at_ms + self.below(20),
                lasts_ms: self.between(50, 1_000),
                what,
            })
            .collect()
    }

    fn fault_kinds(&mut self, kind: Kind, topics: &[Topic], controllers: usize) -> Vec<FaultKind> {
        let broker = Machine::Broker(self.between(1, BROKERS) as usize);
        let other = Machine::Broker(self.between(1, BROKERS) as usize);
        let controller = Machine::Controller(self.between(1, controllers as u64) as usize);
        let ensemble = Machine::Server(self.between(1, 2) as usize);
        let server = match self.below(12) {
            0..2 => controller,
            2 => ensemble,
            _ => broker,
        };
        let fault = match kind {
            Kind::Kill => FaultKind::Kill(server),
            Kind::KillAll => {
                return (1..=BROKERS as usize)
                    .map(|it| FaultKind::Kill(Machine::Broker(it)))
                    .collect();
            }
            Kind::Terminate => FaultKind::Terminate(server),
            Kind::PowerCut => FaultKind::PowerCut(server),
            Kind::Freeze => FaultKind::Freeze(server),
            Kind::Cut => {
                let to = if other == broker { Machine::Clients } else { other };
                let (from, to) = match self.below(12) {
                    0..2 => (broker, controller),
                    2 => (controller, ensemble),
                    3 => (broker, ensemble),
                    _ => (broker, to),
                };
                match self.one_in(2) {
                    true => FaultKind::Cut { from, to },
                    false => FaultKind::Cut { from: to, to: from },
                }
            }
            Kind::Losses => FaultKind::Losses { per_mille: self.between(1, 50) },
            Kind::Delays => FaultKind::Delays { up_to_ms: self.between(5, 100) },
            Kind::Clock => {
                FaultKind::Clock { of: server, ahead_ms: self.between(0, 600_000) as i64 - 300_000 }
            }
            Kind::SlowDisk => FaultKind::SlowDisk { of: broker, takes_ms: self.between(1, 100) },
            Kind::BadDisk if self.one_in(2) => FaultKind::BrokenDisk(broker),
            Kind::BadDisk => FaultKind::FullDisk { of: broker, room_bytes: self.below(20_000) },
            Kind::Damage => {
                let topic = self.one_of(topics);
                let index = self.below(topic.partitions as u64) as i32;
                FaultKind::Damage { of: Partition { topic: topic.name.clone(), index }, on: broker }
            }
        };
        vec![fault]
    }
}

/// Whether a generated step may run this operation many times in a row.
fn repeats(operation: &Operation) -> bool {
    match operation {
        Operation::Produce { bytes, .. } => *bytes < 10_000,
        Operation::Erase { .. } | Operation::Read { .. } | Operation::End { .. } => true,
        _ => false,
    }
}
