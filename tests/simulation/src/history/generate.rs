//! Generates a history (a test scenario) from a seed.
//!
//! Each seed enables only a few operations, settings and faults, because with all of them one bug
//! would mask another. Histories are short, so that many can run. Some are built around a situation
//! that is known to be difficult (`situations`).

use super::{
    ClientOperation, ClientScript, FaultFamily, FaultKind, History, Machine, Partition,
    ProducerKind, RepeatedOperation, ScheduledFault, Setting, Topic, defaults, expirations,
    flushing, incidents, links, mirrors, outages, queues, situations, storage, switches, tiers,
    upgrades, workloads,
};
use crate::kernel::Random;

const BROKERS: u64 = 3;
/// The time window, from the scenario's start, in which all generated faults begin.
const FAULTS_MS: u64 = 4_000;
pub(super) const KEYS: u64 = 3;
/// One in this many seeds sets nothing for syncing and replication.
const DEFAULTS_ONE_IN: u64 = 2;
/// One in this many seeds gets its scenario from the disk fault generator, `storage`.
const STORAGE_ONE_IN: u64 = 2;
/// One in this many disk fault scenarios mixes all kinds of faults instead of using one `FaultFamily`.
const MIXED_ONE_IN: u64 = 3;
/// One in this many disk fault scenarios may have any settings and any feature level. The others have
/// those of `docs/concepts/guarantees.md`.
const ANY_SETTINGS_ONE_IN: u64 = 3;
/// One in this many scenarios lets faults overlap, not counting disk fault scenarios and those that
/// need a manual recovery.
const OVERLAP_ONE_IN: u64 = 3;
/// One in this many generated scenarios switches between ZooKeeper and raft mode.
const SWITCHES_ONE_IN: u64 = 5;
/// One in this many scenarios has a fault that needs a manual recovery, such as a wiped disk.
const INCIDENTS_ONE_IN: u64 = 6;
/// One in this many clusters starts at the previous feature level.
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

/// In one in this many histories, a kill tears a write.
const TEARS_ONE_IN: u64 = 2;

/// One in this many scenarios of the other families has tiered topics.
const TIERED_ONE_IN: u64 = 8;

/// Optional client behavior in a generated scenario, in addition to producing and consuming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientFeature {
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
enum FaultCategory {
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

const FAULTS: [FaultCategory; 12] = [
    FaultCategory::Kill,
    FaultCategory::KillAll,
    FaultCategory::Terminate,
    FaultCategory::PowerCut,
    FaultCategory::Freeze,
    FaultCategory::Cut,
    FaultCategory::Losses,
    FaultCategory::Delays,
    FaultCategory::Clock,
    FaultCategory::SlowDisk,
    FaultCategory::BadDisk,
    FaultCategory::Damage,
];

const FEATURES: [ClientFeature; 12] = [
    ClientFeature::Ends,
    ClientFeature::Groups,
    ClientFeature::Recreation,
    ClientFeature::Trimming,
    ClientFeature::Moves,
    ClientFeature::LargeBatches,
    ClientFeature::Compaction,
    ClientFeature::Retention,
    ClientFeature::Alteration,
    ClientFeature::Membership,
    ClientFeature::SmallFetches,
    ClientFeature::Quiet,
];

/// Generates a [`History`] (a test scenario) deterministically from a seed. If `family` is `None`,
/// the seed decides whether the scenario targets a fault family, and which.
pub fn generate(seed: u64, family: Option<FaultFamily>) -> History {
    let mut for_defaults = ScenarioRng(Random::new(seed ^ 0x9159_015a_3070_dd17));
    let has_defaults = for_defaults.one_in(DEFAULTS_ONE_IN);
    let (mut history, family) = generate_scenario(seed, family, has_defaults);
    let mut rng = ScenarioRng(Random::new(seed ^ 0x629a_292a_367c_d507));
    if rng.one_in(TIERED_ONE_IN) && !history.has_bucket() {
        tiers::tier_some_topics(&mut rng, &mut history);
    }
    if has_defaults {
        defaults::use_defaults(&mut for_defaults, &mut history, family);
    }
    history
}

/// Returns the scenario, and its family if it has one.
fn generate_scenario(
    seed: u64,
    family: Option<FaultFamily>,
    has_defaults: bool,
) -> (History, Option<FaultFamily>) {
    let mut first = ScenarioRng(Random::new(seed ^ 0x510e_527f_ade6_82d1));
    let is_storage = first.one_in(STORAGE_ONE_IN) || family.is_some();
    let mut rng = ScenarioRng(Random::new(seed ^ 0xcbbb_9d5d_c105_9ed8));
    let family = family.or((!rng.one_in(MIXED_ONE_IN)).then(|| *rng.one_of(FaultFamily::ON)));
    let is_recommended =
        is_storage && !rng.one_in(ANY_SETTINGS_ONE_IN) && family != Some(FaultFamily::Unclean);
    // These need a second copy of every acknowledged record, which by default takes three replicas.
    let damages_files = matches!(family, Some(FaultFamily::AnyByte | FaultFamily::BadSector));
    let is_recommended = is_recommended || is_storage && has_defaults && damages_files;
    let flushes_at_min_isr = rng.one_in(2);
    let mut history = match is_storage {
        true if family == Some(FaultFamily::Links) => {
            return (links::generate(&mut first, seed), family);
        }
        true if family == Some(FaultFamily::Queue) => queues::generate(&mut first, seed),
        true if family == Some(FaultFamily::Mirror) => mirrors::generate(&mut first, seed),
        true if family == Some(FaultFamily::Outage) => outages::generate(&mut first, seed),
        true if family == Some(FaultFamily::Retention) => {
            super::retention::generate(&mut first, seed)
        }
        true if family == Some(FaultFamily::Tier) => {
            tiers::generate(&mut first, seed, is_recommended)
        }
        true if family == Some(FaultFamily::Streams) => streams_scenario(&mut first, seed),
        true => storage::generate(&mut first, seed, family, is_recommended),
        false => three_broker_scenario(seed),
    };
    // Use a separate random generator, so that adding mode switches leaves the rest of the
    // generated scenario unchanged.
    let mut rng = ScenarioRng(Random::new(seed ^ 0xbb67_ae85_84ca_a73b));
    if rng.one_in(SWITCHES_ONE_IN) {
        switches::add_mode_switches(&mut rng, &mut history);
    }
    let mut rng = ScenarioRng(Random::new(seed ^ 0x3c6e_f372_fe94_f82b));
    if !is_storage && rng.one_in(INCIDENTS_ONE_IN) {
        incidents::add_incident(&mut rng, &mut history);
    } else if history.mirror.is_none() || history.operator_faults().next().is_none() {
        history.overlap |= first.one_in(OVERLAP_ONE_IN);
    }
    let mut rng = ScenarioRng(Random::new(seed ^ 0xa54f_f53a_5f1d_36f1));
    if rng.one_in(UPGRADES_ONE_IN) && !is_recommended {
        upgrades::add_previous_level(&mut rng, &mut history);
    }
    workloads::add_security(
        &mut ScenarioRng(Random::new(seed ^ 0x1f83_d9ab_fb41_bd6b)),
        &mut history,
    );
    let mut rng = ScenarioRng(Random::new(seed ^ 0x5be0_cd19_137e_2179));
    if rng.one_in(FLUSHING_ONE_IN) {
        flushing::add_flush_settings(&mut rng, &mut history);
    }
    if flushes_at_min_isr {
        history.set_server_setting(flushing::FLUSH_AT_MIN_ISR, true);
    }
    if rng.one_in(FETCHERS_ONE_IN) {
        history.set_server_setting("num.replica.fetchers", rng.between(2, 3));
    }
    // Expirations move a broker's clock ahead, so that its cleaner removes tombstones early.
    let mirrors_tombstones = history.mirror.is_some()
        && history.topics.iter().any(|it| it.setting("cleanup.policy").is_some());
    if rng.one_in(EXPIRATIONS_ONE_IN) && !mirrors_tombstones {
        expirations::add_short_expirations(&mut rng, &mut history);
    }
    if !is_storage && rng.one_in(SCRUBBING_ONE_IN) {
        history.set_server_setting("janus.log.scrub.interval.ms", rng.between(1_000, 3_000));
    }
    history.tears_writes |= rng.one_in(TEARS_ONE_IN);
    (history, family.filter(|_| is_storage))
}

/// A cluster of three brokers with random steps and faults, a targeted scenario, or both.
fn three_broker_scenario(seed: u64) -> History {
    let mut rng = ScenarioRng(Random::new(seed ^ 0x6a09_e667_f3bc_c908));
    let mut history = rng.random_history(seed);
    let mut random_clients = history.clients.len();
    if rng.one_in(2) {
        // Drop most or all of the random clients and faults before adding a targeted scenario.
        history.clients.truncate(rng.below(3) as usize);
        history.faults.truncate(rng.below(4).saturating_sub(2) as usize);
        if history.clients.is_empty() {
            history.topics.clear();
        }
        random_clients = history.clients.len();
        situations::add_targeted_scenario(&mut rng, &mut history);
    }
    workloads::maybe_add_workload(
        &mut ScenarioRng(Random::new(seed ^ 0x9b05_688c_2b3e_6c1f)),
        &mut history,
        random_clients,
    );
    history
}

/// A streams application, under the random faults of a cluster of three brokers.
fn streams_scenario(rng: &mut ScenarioRng, seed: u64) -> History {
    let mut history = rng.random_history(seed);
    history.clients.truncate(1);
    workloads::add_streams_workload(rng, &mut history);
    history
}

pub(super) fn new_setting(key: &str, value: impl ToString) -> Setting {
    Setting { key: key.to_owned(), value: value.to_string() }
}

pub(super) struct ScenarioRng(Random);

impl ScenarioRng {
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
    fn random_history(&mut self, seed: u64) -> History {
        let wanted = self.between(0, 4) as usize;
        let features = self.some_of(&FEATURES, wanted);
        let has = |feature| features.contains(&feature);

        let mut topics = Vec::new();
        for name in ["a", "b"].iter().take(self.between(1, 2) as usize) {
            let mut replicas: Vec<i32> = (1..=BROKERS as i32).collect();
            replicas.rotate_left(self.below(BROKERS) as usize);
            let mut settings = Vec::new();
            if has(ClientFeature::Compaction) && self.one_in(2) {
                settings.push(new_setting("cleanup.policy", "compact"));
                settings.push(new_setting("min.cleanable.dirty.ratio", "0.01"));
                settings.push(new_setting("segment.ms", self.between(200, 2_000)));
                settings.push(new_setting("delete.retention.ms", self.below(1_000)));
            } else if has(ClientFeature::Retention) {
                // Keep the segment size large enough for the largest generated batch of small
                // records.
                settings.push(new_setting("retention.bytes", self.between(1, 40) * 1_000));
                settings.push(new_setting("internal.segment.bytes", self.between(12, 20) * 1_000));
            }
            let partitions = self.between(1, 3) as i32;
            topics.push(Topic { name: (*name).to_owned(), partitions, replicas, settings });
        }

        let mut settings = vec![
            new_setting("log.cleaner.backoff.ms", self.between(100, 1_000)),
            new_setting("log.retention.check.interval.ms", self.between(500, 2_000)),
            new_setting("replica.high.watermark.checkpoint.interval.ms", self.between(200, 5_000)),
        ];
        if has(ClientFeature::SmallFetches) {
            settings.push(new_setting("replica.fetch.max.bytes", self.between(1_000, 20_000)));
            settings
                .push(new_setting("replica.fetch.response.max.bytes", self.between(2_000, 40_000)));
        }
        if has(ClientFeature::Quiet) {
            settings.push(new_setting("replica.lag.time.max.ms", self.between(2_000, 6_000)));
        }
        let clients =
            (0..self.between(2, 4)).map(|_| self.random_client(&topics, &features)).collect();
        let controllers = if self.one_in(3) { 3 } else { 1 };
        let kinds = self.between(1, 2) as usize;
        let kinds = self.some_of(&FAULTS, kinds);
        let latest_ms = if has(ClientFeature::Quiet) { 3 * FAULTS_MS } else { FAULTS_MS };
        let mut faults = Vec::new();
        for _ in 0..self.between(0, 4) {
            let (at_ms, longest) = (self.below(latest_ms), *self.one_of(&[200, 1_000, 5_000]));
            let lasts_ms = self.between(50, longest);
            let kind = *self.one_of(&kinds);
            let fault_kinds = self.fault_kinds(kind, &topics, controllers);
            faults.extend(fault_kinds.into_iter().map(|what| ScheduledFault {
                at_ms,
                lasts_ms,
                what,
            }));
        }
        if controllers > 1 && self.one_in(2) {
            faults.extend(self.controller_outage(controllers));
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

    fn random_client(&mut self, topics: &[Topic], features: &[ClientFeature]) -> ClientScript {
        let producer = *self.one_of(&[
            ProducerKind::Idempotent,
            ProducerKind::Idempotent,
            ProducerKind::Once,
            ProducerKind::Hasty,
        ]);
        let count = self.between(4, 12);
        let mut steps = Vec::new();
        while steps.len() < count as usize {
            let (times, mut pause_ms) = (self.between(1, 12) as u32, self.between(0, 80));
            let operations = self.random_operations(topics, features);
            let rests = features.contains(&ClientFeature::Quiet) && self.one_in(4);
            // Repeat only single operations, never a sequence of several.
            let repeats = operations.len() == 1 && is_repeatable(&operations[0]) && !rests;
            let times = if repeats { times } else { 1 };
            if rests {
                pause_ms = self.between(1_000, 8_000);
            }
            steps.extend(operations.into_iter().map(|operation| RepeatedOperation {
                operation,
                times,
                pause_ms,
            }));
        }
        ClientScript { producer, steps }
    }

    fn random_operations(
        &mut self,
        topics: &[Topic],
        features: &[ClientFeature],
    ) -> Vec<ClientOperation> {
        let topic = self.one_of(topics);
        let compacted = topic.setting("cleanup.policy").is_some();
        let index = self.below(topic.partitions as u64) as i32;
        let partition = Partition { topic: topic.name.clone(), index };
        let name = topic.name.clone();
        let one = match self.below(10) {
            0..4 => None,
            4..6 => return vec![ClientOperation::Read { from: partition }],
            _ if features.is_empty() => None,
            _ => Some(*self.one_of(features)),
        };
        let operation = match one {
            Some(ClientFeature::Ends) => ClientOperation::End { of: partition },
            Some(ClientFeature::Groups) => {
                let group = self.one_of(&["g", "h"]).to_string();
                match self.one_in(2) {
                    true => ClientOperation::Commit { group, of: partition },
                    false => ClientOperation::Committed { group, of: partition },
                }
            }
            Some(ClientFeature::Membership) => {
                ClientOperation::Join { group: "m".to_owned(), stay_ms: self.between(500, 5_000) }
            }
            Some(ClientFeature::Recreation) => {
                return vec![
                    ClientOperation::Delete { topic: name.clone() },
                    ClientOperation::Create { topic: name },
                ];
            }
            Some(ClientFeature::Trimming) => {
                ClientOperation::Trim { of: partition, keep: self.between(0, 10) as u32 }
            }
            Some(ClientFeature::Moves) => {
                let wanted = self.between(2, 3) as usize;
                ClientOperation::Move { of: partition, to: self.some_of(&[1, 2, 3], wanted) }
            }
            Some(ClientFeature::LargeBatches) if !compacted => {
                let bytes = self.between(100_000, 600_000) as u32;
                ClientOperation::Produce { to: partition, records: 1, bytes, key: None }
            }
            Some(ClientFeature::Alteration) => {
                let settings = [
                    new_setting("segment.ms", self.between(100, 2_000)),
                    new_setting("max.message.bytes", 1_000_000 + self.below(1_000)),
                    new_setting("flush.messages", self.between(1, 20)),
                ];
                ClientOperation::Alter { topic: name, setting: self.one_of(&settings).clone() }
            }
            Some(ClientFeature::Compaction) if compacted => {
                ClientOperation::Erase { to: partition, key: self.below(KEYS) as u32 }
            }
            _ => {
                let records = if self.one_in(2) { 1 } else { self.between(1, 10) as u32 };
                let bytes = self.between(10, 1_000) as u32;
                let key = compacted.then(|| self.below(KEYS) as u32);
                ClientOperation::Produce { to: partition, records, bytes, key }
            }
        };
        vec![operation]
    }

    /// Generates faults that stop a majority of the controllers, or all, at about the same time.
    fn controller_outage(&mut self, controllers: usize) -> Vec<ScheduledFault> {
        let (at_ms, power) = (self.below(FAULTS_MS), self.one_in(2));
        let numbers: Vec<usize> = (1..=controllers).collect();
        let count = self.between(controllers as u64 / 2 + 1, controllers as u64) as usize;
        let stop = |number| match power {
            true => FaultKind::PowerCut(Machine::Controller(number)),
            false => FaultKind::Kill(Machine::Controller(number)),
        };
        let stopped = self.some_of(&numbers, count).into_iter().map(stop);
        stopped
            .map(|what| ScheduledFault {
                at_ms: at_ms + self.below(20),
                lasts_ms: self.between(50, 1_000),
                what,
            })
            .collect()
    }

    fn fault_kinds(
        &mut self,
        kind: FaultCategory,
        topics: &[Topic],
        controllers: usize,
    ) -> Vec<FaultKind> {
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
            FaultCategory::Kill => FaultKind::Kill(server),
            FaultCategory::KillAll => {
                return (1..=BROKERS as usize)
                    .map(|it| FaultKind::Kill(Machine::Broker(it)))
                    .collect();
            }
            FaultCategory::Terminate => FaultKind::Terminate(server),
            FaultCategory::PowerCut => FaultKind::PowerCut(server),
            FaultCategory::Freeze => FaultKind::Freeze(server),
            FaultCategory::Cut => {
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
            FaultCategory::Losses => FaultKind::Losses { per_mille: self.between(1, 50) },
            FaultCategory::Delays => FaultKind::Delays { up_to_ms: self.between(5, 100) },
            FaultCategory::Clock => {
                FaultKind::Clock { of: server, ahead_ms: self.between(0, 600_000) as i64 - 300_000 }
            }
            FaultCategory::SlowDisk => {
                FaultKind::SlowDisk { of: broker, takes_ms: self.between(1, 100) }
            }
            FaultCategory::BadDisk if self.one_in(2) => FaultKind::BrokenDisk(broker),
            FaultCategory::BadDisk => {
                FaultKind::FullDisk { of: broker, room_bytes: self.below(20_000) }
            }
            FaultCategory::Damage => {
                let topic = self.one_of(topics);
                let index = self.below(topic.partitions as u64) as i32;
                FaultKind::Damage { of: Partition { topic: topic.name.clone(), index }, on: broker }
            }
        };
        vec![fault]
    }
}

/// Whether a generated step may run this operation many times in a row.
fn is_repeatable(operation: &ClientOperation) -> bool {
    match operation {
        ClientOperation::Produce { bytes, .. } => *bytes < 10_000,
        ClientOperation::Erase { .. }
        | ClientOperation::Read { .. }
        | ClientOperation::End { .. } => true,
        _ => false,
    }
}
