//! Generates scenarios with any cluster size and replication factor, and with disk faults that
//! overlap freely.
//!
//! No combination of faults is excluded. Each seed selects its own settings and a few kinds of
//! faults, biased by its fault `FaultFamily`. The checker determines which guarantees remain
//! (`faults/losses`).

use super::generate::{ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    AffectedDisks, ClientOperation, ContinuousProducer, DiskActivity, DiskContents, FaultFamily,
    FaultKind, FileDamage, FileKind, History, Machine, OperatorFault, Partition, ProducerKind,
    Topic, TransactionalProducer, idle_epochs,
};

/// Clients write for this long before each round of faults.
const WARM_UP_MS: u64 = 1_000;
/// All faults of a round begin within this time.
const ROUND_MS: u64 = 6_000;
/// Long enough for a second fault, the delay of healing and the time that its checker allows.
const LONG_ABSENCE_MS: u64 = 21_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum StorageFaultKind {
    Kill,
    /// A broker is killed again shortly after each start.
    CrashLoop,
    Terminate,
    PowerCut,
    PowerCutDuring,
    Freeze,
    Network,
    Clock,
    Controller,
    BadDisk,
    Corrupt,
    DiskSize,
    LostDirectory,
    LostDisk,
    RestoredDisk,
    /// One replica of a partition is down, and all other replicas fail just as it comes back.
    Alternation,
    /// One replica of a partition is down, and all other replicas fail just as it comes back. The
    /// partition is then reassigned away from the failed replicas, and later back to them.
    Stray,
    /// A broker is down for long enough that the controller reassigns its replicas.
    Absence,
    /// A broker is lost. While its replicas are replaced, another broker is lost or has a small disk.
    SecondFault,
    /// A file of one broker is damaged, and the other replicas hand the partition over to it.
    File(FileDamage),
}

/// The fault kinds to draw from. Those that can lose data are repeated, to make them more likely.
const KINDS: [StorageFaultKind; 20] = [
    StorageFaultKind::Kill,
    StorageFaultKind::CrashLoop,
    StorageFaultKind::CrashLoop,
    StorageFaultKind::Terminate,
    StorageFaultKind::PowerCut,
    StorageFaultKind::PowerCut,
    StorageFaultKind::PowerCutDuring,
    StorageFaultKind::PowerCutDuring,
    StorageFaultKind::Freeze,
    StorageFaultKind::Network,
    StorageFaultKind::Clock,
    StorageFaultKind::Controller,
    StorageFaultKind::BadDisk,
    StorageFaultKind::Corrupt,
    StorageFaultKind::Corrupt,
    StorageFaultKind::DiskSize,
    StorageFaultKind::LostDirectory,
    StorageFaultKind::LostDirectory,
    StorageFaultKind::LostDisk,
    StorageFaultKind::RestoredDisk,
];

/// The fault kinds that make a broker or its data unavailable.
const OUTAGES: [StorageFaultKind; 7] = [
    StorageFaultKind::Kill,
    StorageFaultKind::CrashLoop,
    StorageFaultKind::CrashLoop,
    StorageFaultKind::PowerCut,
    StorageFaultKind::PowerCut,
    StorageFaultKind::LostDirectory,
    StorageFaultKind::LostDisk,
];

/// The generator parameters that a fault `FaultFamily` fixes or biases. All others are random.
#[derive(Clone, Copy)]
struct FamilyParameters {
    /// The fault kinds that every scenario of this fault family contains. A scenario may add one
    /// more kind at random.
    kinds: &'static [StorageFaultKind],
    brokers: &'static [usize],
    replication_factors: &'static [usize],
    /// Whether topics are compacted. `None` chooses at random.
    compacted: Option<bool>,
    /// Whether faults are so close together that several often hit one partition.
    is_dense: bool,
}

impl FamilyParameters {
    fn of(family: Option<FaultFamily>, rng: &mut ScenarioRng) -> Self {
        let any = Self {
            kinds: &[],
            brokers: &[1, 2, 2, 3, 3, 3, 4, 5],
            replication_factors: &[1, 2, 2, 2, 3, 3, 3, 4, 5],
            compacted: None,
            is_dense: false,
        };
        let small = Self { brokers: &[1, 2, 2, 2, 3], is_dense: true, ..any };
        let replicated = Self { brokers: &[2, 3, 3], replication_factors: &[2, 3], ..any };
        let compacted = Self { compacted: Some(true), ..replicated };
        let Some(family) = family else { return if rng.one_in(3) { small } else { any } };
        match family {
            FaultFamily::Roll => {
                Self { kinds: &[StorageFaultKind::PowerCutDuring; 3], ..compacted }
            }
            FaultFamily::Return => Self {
                kinds: &[StorageFaultKind::RestoredDisk, StorageFaultKind::Stray],
                ..compacted
            },
            FaultFamily::Pipeline => Self {
                kinds: &[StorageFaultKind::Kill, StorageFaultKind::Terminate],
                compacted: Some(false),
                ..replicated
            },
            FaultFamily::Directories => Self {
                kinds: &[
                    StorageFaultKind::LostDirectory,
                    StorageFaultKind::LostDirectory,
                    StorageFaultKind::LostDisk,
                ],
                ..small
            },
            FaultFamily::Overlap => Self {
                kinds: &[StorageFaultKind::CrashLoop, StorageFaultKind::PowerCut],
                is_dense: true,
                ..replicated
            },
            FaultFamily::Unclean => {
                Self { kinds: &[StorageFaultKind::Alternation], brokers: &[4], ..replicated }
            }
            FaultFamily::Corruption => Self { kinds: &[StorageFaultKind::Corrupt], ..replicated },
            FaultFamily::CrashPoint => Self {
                kinds: &[StorageFaultKind::PowerCutDuring; 3],
                compacted: Some(true),
                ..small
            },
            FaultFamily::AnyByte => {
                Self { kinds: &[StorageFaultKind::File(FileDamage::Byte); 2], ..replicated }
            }
            FaultFamily::BadSector => Self {
                kinds: &[
                    StorageFaultKind::File(FileDamage::BadSector),
                    StorageFaultKind::File(FileDamage::BadSector),
                    StorageFaultKind::File(FileDamage::ReadError),
                ],
                ..replicated
            },
            FaultFamily::Links
            | FaultFamily::Queue
            | FaultFamily::Mirror
            | FaultFamily::Outage
            | FaultFamily::Retention
            | FaultFamily::Streams => any,
            FaultFamily::Tier => Self {
                kinds: &[
                    StorageFaultKind::Kill,
                    StorageFaultKind::LostDisk,
                    StorageFaultKind::RestoredDisk,
                    StorageFaultKind::Alternation,
                ],
                brokers: &[2, 3, 3, 4],
                compacted: Some(false),
                ..replicated
            },
            FaultFamily::IdleEpochs => Self {
                kinds: &[
                    StorageFaultKind::CrashLoop,
                    StorageFaultKind::Freeze,
                    StorageFaultKind::PowerCut,
                ],
                brokers: &[3, 3, 4],
                replication_factors: &[3],
                compacted: Some(false),
                is_dense: true,
            },
            FaultFamily::Healing => Self {
                kinds: &[
                    StorageFaultKind::Absence,
                    StorageFaultKind::SecondFault,
                    StorageFaultKind::DiskSize,
                    StorageFaultKind::Controller,
                ],
                brokers: &[4, 5, 5, 5, 6],
                ..replicated
            },
        }
    }
}

struct StorageScenarioGenerator<'a> {
    rng: &'a mut ScenarioRng,
    family: Option<FaultFamily>,
    focus: FamilyParameters,
    history: History,
    /// The id of the broker that faults target more often than other brokers. It has a replica of
    /// the first topic.
    victim: i32,
    /// Whether topics have three replicas, a minimum ISR of 2, and no unclean elections.
    is_recommended: bool,
}

pub(super) fn generate(
    rng: &mut ScenarioRng,
    seed: u64,
    family: Option<FaultFamily>,
    is_recommended: bool,
) -> History {
    let mut focus = FamilyParameters::of(family, rng);
    if is_recommended {
        focus.replication_factors = &[3];
    }
    let is_dense = focus.is_dense;
    let count = if family.is_some() { rng.below(2) } else { rng.between(2, 4) };
    let mut kinds = rng.some_of(if is_dense { &OUTAGES[..] } else { &KINDS }, count as usize);
    kinds.extend(focus.kinds);
    let history = History {
        seed,
        brokers: (*rng.one_of(focus.brokers)).max(if is_recommended { 3 } else { 1 }),
        controllers: if rng.one_in(8) { 3 } else { 1 },
        two_directories: kinds.contains(&StorageFaultKind::LostDirectory) || rng.one_in(4),
        overlap: true,
        ..History::default()
    };
    let mut generator =
        StorageScenarioGenerator { rng, family, focus, history, victim: 1, is_recommended };
    generator.add_server_settings();
    for name in ["a", "b"].into_iter().take(generator.rng.between(1, 2) as usize) {
        generator.add_stream_topic(name);
    }
    generator.victim = *generator.rng.one_of(&generator.history.topics[0].replicas);
    if generator.damages_files() {
        // The preferred leader takes over whenever another broker gives up the partition.
        generator.victim = generator.history.topics[0].replicas[0];
    }
    let rounds = if is_dense { 3 } else { *generator.rng.one_of(&[1, 2, 2, 3]) };
    generator.add_administrator(rounds);
    if generator.rng.one_in(if generator.damages_files() { 2 } else { 4 }) {
        generator.add_transactions();
    }
    let is_idle = family == Some(FaultFamily::IdleEpochs);
    if is_idle {
        idle_epochs::add_leader_changes(generator.rng, &mut generator.history);
    }
    for round in u64::from(is_idle)..rounds {
        generator.add_round(round * ROUND_MS, &kinds, is_dense);
    }
    generator.history
}

impl StorageScenarioGenerator<'_> {
    fn damages_files(&self) -> bool {
        matches!(self.family, Some(FaultFamily::AnyByte | FaultFamily::BadSector))
    }

    fn add_server_settings(&mut self) {
        let Self { rng, history, .. } = self;
        let replicas = history.brokers.min(3);
        history.set_server_setting("default.replication.factor", replicas);
        history.set_server_setting("min.insync.replicas", replicas.min(2));
        history.set_server_setting("offsets.topic.replication.factor", replicas);
        history.set_server_setting("transaction.state.log.replication.factor", replicas);
        history.set_server_setting("transaction.state.log.min.isr", replicas.min(2));
        history.set_server_setting("transaction.state.log.num.partitions", 1);
        history.set_server_setting("log.cleaner.backoff.ms", rng.between(100, 600));
        history.set_server_setting("log.retention.check.interval.ms", rng.between(500, 2_000));
        history.set_server_setting("log.segment.delete.delay.ms", *rng.one_of(&[0, 500, 60_000]));
        history.set_server_setting(
            "replica.high.watermark.checkpoint.interval.ms",
            rng.between(200, 2_000),
        );
        history.set_server_setting("janus.log.rest.ms", rng.between(300, 3_000));
        history.set_server_setting(
            "janus.unclean.recovery.timeout.ms",
            *rng.one_of(&[100, 100, 500, 2_000]),
        );
        if !rng.one_in(3) {
            history.set_server_setting("janus.log.scrub.interval.ms", rng.between(1_000, 3_000));
            history.set_server_setting("janus.log.scrub.max.bytes.per.second", 1 << 30);
        }
        if rng.one_in(2) {
            history.set_server_setting("janus.log.tail.cache.bytes", 0);
        }
        if rng.one_in(4) {
            history.set_server_setting("replica.fetch.max.bytes", rng.between(300, 3_000));
        }
        if self.family == Some(FaultFamily::Healing) {
            history.set_server_setting("janus.healing.enable", true);
            history.set_server_setting("janus.healing.delay.ms", rng.between(200, 3_000));
            history.set_server_setting(
                "janus.healing.throttled.rate",
                *rng.one_of(&[20_000, 1_000_000]),
            );
        }
    }

    /// Adds a topic, and returns its partitions.
    fn add_topic(&mut self, name: &str) -> Vec<Partition> {
        let factor = *self.rng.one_of(self.focus.replication_factors);
        let replicas = self.some_brokers(factor);
        let (damages_files, rng) = (self.damages_files(), &mut *self.rng);
        let is_unclean = self.family == Some(FaultFamily::Unclean);
        let min_isr = if is_unclean { 1 } else { *rng.one_of(&[1, 2, 2, 2, 2, replicas.len()]) };
        let min_isr = if self.is_recommended { 2 } else { min_isr };
        let mut settings = vec![
            new_setting("min.insync.replicas", min_isr),
            new_setting("internal.segment.bytes", rng.between(600, 3_000)),
        ];
        if damages_files {
            // Every acknowledged record needs a second copy, and small segments need index entries.
            settings[0] = new_setting("min.insync.replicas", min_isr.max(2));
            settings.push(new_setting("index.interval.bytes", 200));
        }
        if self.focus.compacted.unwrap_or_else(|| rng.one_in(2)) {
            settings.push(new_setting("cleanup.policy", "compact"));
            settings
                .push(new_setting("min.cleanable.dirty.ratio", *rng.one_of(&[0.01, 0.01, 0.3])));
            settings.push(new_setting("delete.retention.ms", rng.below(400)));
        } else if rng.one_in(5) {
            settings.push(new_setting("retention.bytes", rng.between(2, 10) * 1_000));
        }
        if rng.one_in(if is_unclean { 2 } else { 8 }) && !self.is_recommended {
            settings.push(new_setting("unclean.leader.election.enable", true));
        }
        let partitions = if rng.one_in(3) { 2 } else { 1 };
        self.history.topics.push(Topic { name: name.into(), partitions, replicas, settings });
        (0..partitions).map(|index| Partition { topic: name.into(), index }).collect()
    }

    fn add_stream_topic(&mut self, name: &str) {
        for to in self.add_topic(name) {
            let is_compacted = self.history.topic(name).and_then(|it| it.setting("cleanup.policy"));
            let keys = is_compacted.map_or(0, |_| *self.rng.one_of(&[3, 10, 30, 1_000]));
            let pipelines = self.family == Some(FaultFamily::Pipeline) || self.rng.one_in(3);
            let in_flight = if keys == 0 && pipelines { self.rng.between(2, 5) } else { 1 };
            let pause_ms = *self.rng.one_of(&[20, 50, 100]);
            let stream =
                ContinuousProducer { to: to.clone(), keys, pause_ms, in_flight: in_flight as u32 };
            let producer = *self.rng.one_of(&[ProducerKind::Idempotent, ProducerKind::Once]);
            let steps = match self.damages_files() && keys == 0 && self.rng.one_in(2) {
                // The partition is idle from before the first fault.
                true => {
                    let to = to.clone();
                    vec![step(
                        ClientOperation::Produce { to, records: 2, bytes: 40, key: None },
                        30,
                        10,
                    )]
                }
                false if self.family == Some(FaultFamily::IdleEpochs) => {
                    idle_epochs::rare_writes(self.rng, &to, ROUND_MS)
                }
                false => vec![once(ClientOperation::Stream(stream))],
            };
            add_client(&mut self.history, producer, steps);
            if self.rng.one_in(3) {
                let from = to.clone();
                let read = self
                    .rng
                    .one_of(&[ClientOperation::Reread { from }, ClientOperation::End { of: to }])
                    .clone();
                let steps = vec![step(read, 10, self.rng.between(200, 1_000))];
                add_client(&mut self.history, ProducerKind::Once, steps);
            }
        }
    }

    fn add_transactions(&mut self) {
        let producer = TransactionalProducer {
            id: "p".into(),
            version: self.rng.between(1, 2) as i16,
            to: self.add_topic("x"),
            count: self.rng.between(15, 40) as u32,
            hold_ms: 200,
            timeout_ms: self.rng.between(1_000, 4_000),
            input: None,
            abandons: self.rng.one_in(4),
        };
        add_client(
            &mut self.history,
            ProducerKind::Idempotent,
            vec![once(ClientOperation::Transact(producer))],
        );
    }

    /// Adds a client that moves replicas, deletes records or requests elections.
    fn add_administrator(&mut self, rounds: u64) {
        let kinds = self.rng.some_of(&[0, 1, 1, 2, 3, 4, 4, 4], 2);
        let mut steps = Vec::new();
        let mut at_ms = 0;
        for _ in 0..self.rng.between(2, 6) {
            at_ms += self.rng.below(rounds * 1_500);
            let (of, on) = self.random_replica();
            let is_compacted =
                self.history.topic(&of.topic).and_then(|it| it.setting("cleanup.policy"));
            let operation = match *self.rng.one_of(&kinds) {
                0 => {
                    let count = self.rng.between(1, 4) as usize;
                    ClientOperation::Move { of, to: self.some_brokers(count) }
                }
                1 if self.history.two_directories => {
                    ClientOperation::Relocate { of, on, directory: self.rng.between(1, 2) as usize }
                }
                2 if is_compacted.is_none() => {
                    ClientOperation::Trim { of, keep: self.rng.below(30) as u32 }
                }
                3 => ClientOperation::ElectUnclean { of },
                _ => continue,
            };
            steps.extend([wait(at_ms), once(operation)]);
        }
        if !steps.is_empty() {
            add_client(&mut self.history, ProducerKind::Once, steps);
        }
    }

    /// Adds a round of faults that begin close together, once the cluster has recovered from the
    /// previous round.
    fn add_round(&mut self, start_ms: u64, kinds: &[StorageFaultKind], is_dense: bool) {
        if start_ms > 0 {
            add_fault(&mut self.history, start_ms, 0, FaultKind::Settle);
        }
        if kinds.contains(&StorageFaultKind::RestoredDisk) && (start_ms == 0 || self.rng.one_in(3))
        {
            let at_ms = start_ms + self.rng.between(200, WARM_UP_MS);
            add_fault(&mut self.history, at_ms, 0, FaultKind::Operator(OperatorFault::Backup));
        }
        let window_ms = if is_dense { 400 } else { *self.rng.one_of(&[100, 1_000, 3_000]) };
        for _ in 0..self.rng.between(1, 4) + u64::from(is_dense) {
            let at_ms = start_ms + WARM_UP_MS + self.rng.below(window_ms);
            let longest_ms = *self.rng.one_of(&[300, 1_500, 5_000]);
            let (kind, lasts_ms) = (*self.rng.one_of(kinds), self.rng.between(50, longest_ms));
            self.add_faults(kind, at_ms, lasts_ms);
        }
    }

    fn add_faults(&mut self, kind: StorageFaultKind, mut at_ms: u64, mut lasts_ms: u64) {
        let (of, replica) = self.random_replica();
        let on = Machine::Broker(replica as usize);
        let (rng, history) = (&mut *self.rng, &mut self.history);
        let number = if history.two_directories { rng.between(1, 2) as usize } else { 1 };
        let controller = Machine::Controller(rng.between(1, 3) as usize);
        let what = match kind {
            StorageFaultKind::Kill => FaultKind::Kill(on),
            StorageFaultKind::CrashLoop => {
                for _ in 0..rng.between(1, 3) {
                    let down_ms = rng.between(50, 400);
                    add_fault(history, at_ms, down_ms, FaultKind::Kill(on));
                    at_ms += down_ms + rng.between(20, 400);
                }
                FaultKind::Kill(on)
            }
            StorageFaultKind::Alternation | StorageFaultKind::Stray => {
                return self.add_unclean_election(
                    of,
                    replica,
                    at_ms,
                    lasts_ms,
                    kind == StorageFaultKind::Stray,
                );
            }
            StorageFaultKind::File(damage) => return self.add_file_damage(damage, at_ms, lasts_ms),
            StorageFaultKind::Absence => {
                lasts_ms += rng.between(3_000, 7_000);
                rng.one_of(&[
                    FaultKind::Kill,
                    FaultKind::Kill,
                    FaultKind::PowerCut,
                    FaultKind::Freeze,
                ])(on)
            }
            StorageFaultKind::SecondFault => return self.add_second_fault(of, replica, at_ms),
            StorageFaultKind::Terminate => FaultKind::Terminate(on),
            StorageFaultKind::PowerCut => FaultKind::PowerCut(on),
            // Cut the power within a few disk operations of a segment roll, before the rolled
            // segment is synced.
            StorageFaultKind::PowerCutDuring if self.family == Some(FaultFamily::Roll) => {
                FaultKind::PowerCutDuring {
                    activity: DiskActivity::Roll,
                    changes: rng.below(4) as u32,
                    on,
                }
            }
            StorageFaultKind::PowerCutDuring
                if self.family == Some(FaultFamily::CrashPoint) && rng.one_in(2) =>
            {
                FaultKind::PowerCutDuring {
                    activity: DiskActivity::Compaction,
                    changes: rng.below(40) as u32,
                    on,
                }
            }
            StorageFaultKind::PowerCutDuring => {
                let (activity, changes_max) = *rng.one_of(&[
                    (DiskActivity::Roll, 10),
                    (DiskActivity::Roll, 10),
                    (DiskActivity::Compaction, 40),
                    (DiskActivity::Move, 80),
                ]);
                FaultKind::PowerCutDuring { activity, changes: rng.below(changes_max) as u32, on }
            }
            StorageFaultKind::Freeze => FaultKind::Freeze(on),
            StorageFaultKind::Network => {
                let other = Machine::Broker(rng.between(1, 5) as usize);
                let other = if other == on || rng.one_in(3) { controller } else { other };
                let faults = [
                    FaultKind::Cut { from: on, to: other },
                    FaultKind::Cut { from: other, to: on },
                    FaultKind::Losses { per_mille: rng.between(1, 50) },
                    FaultKind::Delays { up_to_ms: rng.between(5, 100) },
                ];
                rng.one_of(&faults).clone()
            }
            StorageFaultKind::Clock => {
                FaultKind::Clock { of: on, ahead_ms: rng.below(600_000) as i64 - 300_000 }
            }
            StorageFaultKind::Controller => {
                let faults = [FaultKind::Kill, FaultKind::PowerCut, FaultKind::Freeze];
                rng.one_of(&faults)(controller)
            }
            StorageFaultKind::BadDisk => {
                let faults = [
                    FaultKind::BrokenDisk(on),
                    FaultKind::FullDisk { of: on, room_bytes: rng.below(5_000) },
                    FaultKind::SlowDisk { of: on, takes_ms: rng.between(1, 50) },
                    FaultKind::Unreadable { of, on },
                ];
                rng.one_of(&faults).clone()
            }
            StorageFaultKind::Corrupt => {
                let replicas =
                    history.topic(&of.topic).map_or(Vec::new(), |it| it.replicas.clone());
                for _ in 0..rng.below(6) {
                    let on = Machine::Broker(*rng.one_of(&replicas) as usize);
                    add_fault(history, at_ms, 0, FaultKind::Corrupt { of: of.clone(), on });
                }
                lasts_ms = 0;
                FaultKind::Corrupt { of, on }
            }
            StorageFaultKind::DiskSize => {
                FaultKind::DiskSize { number, on, free_percent: rng.below(60) }
            }
            StorageFaultKind::LostDirectory => {
                lasts_ms += rng.below(5_000);
                // Sometimes also limit the free space of the broker's other log directory, because
                // real disks are often over half full.
                if rng.one_in(2) {
                    let free_percent = rng.between(5, 150);
                    let size = FaultKind::DiskSize { number: 3 - number, on, free_percent };
                    add_fault(history, at_ms, lasts_ms, size);
                }
                FaultKind::Operator(match rng.one_in(2) {
                    true => OperatorFault::MissingDirectory { number, on },
                    false => OperatorFault::FailedDirectory { number, on },
                })
            }
            StorageFaultKind::LostDisk | StorageFaultKind::RestoredDisk => {
                let with = if kind == StorageFaultKind::LostDisk {
                    DiskContents::Empty
                } else {
                    DiskContents::Backup
                };
                FaultKind::Operator(OperatorFault::Replace { disks: AffectedDisks::Of(on), with })
            }
        };
        add_fault(history, at_ms, lasts_ms, what);
    }

    /// Keeps broker `lost` down for longer than healing may take. Meanwhile a broker that may get its
    /// replica fails too, or has little space and is the target of an operator's move.
    fn add_second_fault(&mut self, of: Partition, lost: i32, at_ms: u64) {
        // One such absence is enough, because it is long.
        if self.history.faults.iter().any(|it| it.lasts_ms >= LONG_ABSENCE_MS) {
            return;
        }
        let mut replicas =
            self.history.topic(&of.topic).map_or(Vec::new(), |it| it.replicas.clone());
        let mut others = self.some_brokers(self.history.brokers);
        others.sort_by_key(|it| replicas.contains(it));
        let Self { rng, history, .. } = self;
        let (other, lasts_ms) = (others[0], LONG_ABSENCE_MS + rng.below(4_000));
        let (on, second_at_ms) = (Machine::Broker(other as usize), at_ms + rng.below(5_000));
        add_fault(history, at_ms, lasts_ms, FaultKind::Kill(Machine::Broker(lost as usize)));
        let second = match rng.one_in(2) {
            true => rng.one_of(&[FaultKind::Kill, FaultKind::PowerCut, FaultKind::Freeze])(on),
            false => FaultKind::DiskSize { number: 1, on, free_percent: rng.between(20, 300) },
        };
        add_fault(history, second_at_ms, at_ms + lasts_ms - second_at_ms, second);
        if rng.one_in(2) && !replicas.contains(&other) {
            replicas[0] = other;
            let request = once(ClientOperation::Move { of, to: replicas });
            add_client(history, ProducerKind::Once, vec![wait(at_ms + rng.below(6_000)), request]);
        }
    }

    /// Damages files of the victim before or during a restart, and then restarts the other replicas.
    fn add_file_damage(&mut self, damage: FileDamage, at_ms: u64, lasts_ms: u64) {
        let Self { rng, history, victim, .. } = self;
        let topics =
            Vec::from_iter(history.topics.iter().filter(|it| it.replicas.contains(victim)));
        let topic = (*rng.one_of(&topics)).clone();
        let index = rng.below(topic.partitions as u64) as i32;
        let (of, on) = (Partition { topic: topic.name, index }, Machine::Broker(*victim as usize));
        let kind = rng.one_in(3).then_some(FileKind::SEGMENT);
        let lasts_ms = if damage == FileDamage::ReadError { lasts_ms } else { 0 };
        add_fault(history, at_ms, lasts_ms, FaultKind::DamageFile { damage, kind, of, on });
        // Only a start reads most files.
        if kind.is_none() || rng.one_in(2) {
            let stop = rng.one_of(&[FaultKind::Kill, FaultKind::Terminate])(on);
            add_fault(history, at_ms + rng.below(400) - 200, rng.between(250, 600), stop);
        }
        let mut at_ms = at_ms + rng.between(300, 1_500);
        if rng.one_in(2) {
            for other in topic.replicas.iter().filter(|it| *it != victim) {
                let stop = FaultKind::Terminate(Machine::Broker(*other as usize));
                add_fault(history, at_ms, 200, stop);
                at_ms += 500;
            }
        }
    }

    /// Lets the replica on broker `survivor` fall behind, kills the other replicas' brokers, and
    /// requests an unclean election.
    fn add_unclean_election(
        &mut self,
        of: Partition,
        survivor: i32,
        at_ms: u64,
        lasts_ms: u64,
        moves: bool,
    ) {
        let Self { rng, history, .. } = self;
        let kill = |broker: i32| FaultKind::Kill(Machine::Broker(broker as usize));
        let replicas = history.topic(&of.topic).map_or(Vec::new(), |it| it.replicas_of(of.index));
        let (behind_ms, down_ms) = (rng.between(100, 800), 1_000 + lasts_ms);
        add_fault(history, at_ms, behind_ms, kill(survivor));
        let at_ms = at_ms + behind_ms - 10;
        for other in replicas.iter().filter(|it| **it != survivor) {
            add_fault(history, at_ms, down_ms, kill(*other));
        }
        let elect = step(ClientOperation::ElectUnclean { of: of.clone() }, 4, 200);
        let mut steps = vec![wait(at_ms), elect];
        if moves {
            steps.extend([
                once(ClientOperation::Move { of: of.clone(), to: vec![survivor] }),
                wait(at_ms + down_ms + rng.between(500, 3_000)),
                once(ClientOperation::Move { of, to: replicas }),
            ]);
        }
        add_client(history, ProducerKind::Once, steps);
    }

    /// A random partition, and one of its initial replicas.
    fn random_replica(&mut self) -> (Partition, i32) {
        let is_victim = self.rng.one_in(3);
        let topics = &self.history.topics[..if is_victim { 1 } else { self.history.topics.len() }];
        let topic = self.rng.one_of(topics);
        let index = self.rng.below(topic.partitions as u64) as i32;
        let broker = if is_victim { self.victim } else { *self.rng.one_of(&topic.replicas) };
        (Partition { topic: topic.name.clone(), index }, broker)
    }

    /// At most `count` brokers, in random order.
    fn some_brokers(&mut self, count: usize) -> Vec<i32> {
        let all: Vec<i32> = (1..=self.history.brokers as i32).collect();
        self.rng.some_of(&all, count)
    }
}
