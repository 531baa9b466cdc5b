//! Generates scenarios in which a mirror copies topics, stops, resumes and is promoted.

use kafka::ApiKey;

use super::generate::{KEYS, ScenarioRng, new_setting};
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, ContinuousProducer, DelayedConnections, FaultKind, History, Machine,
    MachineRole, MirrorOperation, MirrorSpec, Partition, ProducerKind, RepeatedOperation, Topic,
    TransactionalProducer, incidents,
};
use crate::kernel::SourceLimit;

const TOPIC: &str = "t";
/// The topic that the transactions consume.
const INPUT: &str = "i";
/// The approximate time for which producers write to the source and faults begin.
const ACTIVE_MS: u64 = 4_000;

/// How the source's records disappear.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    Never,
    Compaction,
    Retention,
    DeleteRecords,
}

struct MirrorGenerator<'a> {
    rng: &'a mut ScenarioRng,
    history: History,
    cleanup: Cleanup,
    partitions: i32,
    /// When the operator begins to promote the topics.
    promotion_ms: Option<u64>,
    /// When the operator first resumes them.
    resume_ms: Option<u64>,
    has_incident: bool,
}

pub(super) fn generate(rng: &mut ScenarioRng, seed: u64) -> History {
    use Cleanup::{Compaction, DeleteRecords, Never, Retention};
    let controllers = if rng.one_in(4) { 3 } else { 1 };
    let copiers = if rng.one_in(4) { 2 } else { 1 };
    let mirror = Some(MirrorSpec { topics: Vec::new(), copiers, is_tiered: false });
    let mut it = MirrorGenerator {
        history: History { seed, brokers: 3, controllers, mirror, ..History::default() },
        cleanup: *rng.one_of(&[Never, Never, Compaction, Compaction, Retention, DeleteRecords]),
        partitions: rng.between(1, 3) as i32,
        promotion_ms: rng.one_in(2).then(|| rng.between(1_000, ACTIVE_MS + 1_000)),
        resume_ms: None,
        has_incident: rng.one_in(6),
        rng,
    };
    it.add_source();
    if it.rng.one_in(2) {
        it.add_transactions();
    }
    if it.rng.one_in(3) {
        it.add_group();
    }
    it.add_commands();
    it.add_administration();
    match it.rng.below(6) {
        _ if it.has_incident => incidents::add_incident(it.rng, &mut it.history),
        0 | 1 => it.add_unclean_election(),
        2 | 3 => it.add_copier_outage(),
        _ => it.add_late_producer(),
    }
    for _ in 0..it.rng.between(0, 4) {
        it.add_random_fault();
    }
    if !it.has_incident && it.rng.one_in(2) {
        it.add_faults_during_resume();
    }
    if it.rng.one_in(3) {
        it.add_source_limit();
    }
    it.history
}

impl MirrorGenerator<'_> {
    fn add_source(&mut self) {
        let rng = &mut *self.rng;
        self.history.set_server_setting("log.cleaner.backoff.ms", rng.between(50, 400));
        self.history.set_server_setting("log.retention.check.interval.ms", rng.between(200, 800));
        let settings = match self.cleanup {
            Cleanup::Compaction => vec![
                new_setting("cleanup.policy", "compact"),
                new_setting("min.cleanable.dirty.ratio", "0.01"),
                new_setting("segment.ms", rng.between(100, 600)),
                new_setting("delete.retention.ms", *rng.one_of(&[200, 500, 1_500, 4_000])),
            ],
            Cleanup::Retention => vec![
                new_setting("segment.ms", rng.between(200, 800)),
                match rng.one_in(2) {
                    true => new_setting("retention.ms", rng.between(500, 2_000)),
                    false => new_setting("retention.bytes", rng.between(500, 3_000)),
                },
            ],
            Cleanup::Never | Cleanup::DeleteRecords => Vec::new(),
        };
        let (partitions, replicas) = (self.partitions, rng.some_of(&[1, 2, 3], 3));
        self.add_topic(Topic { name: TOPIC.into(), partitions, replicas, settings });
        for index in 0..partitions {
            self.add_producer(&partition(index));
            if self.cleanup == Cleanup::DeleteRecords {
                let keep = *self.rng.one_of(&[0, 1, 3, 10]);
                let trim = ClientOperation::Trim { of: partition(index), keep };
                let times = self.rng.between(1, 4);
                let steps = vec![self.random_wait(), step(trim, times as u32, 700)];
                add_client(&mut self.history, ProducerKind::Once, steps);
            }
        }
    }

    fn add_topic(&mut self, topic: Topic) {
        self.history.mirror.iter_mut().for_each(|it| it.topics.push(topic.name.clone()));
        self.history.topics.push(topic);
    }

    /// Writes in bursts. After a promotion it continues in the copy with the same producer id, and
    /// so meets its own mirrored state.
    fn add_producer(&mut self, to: &Partition) {
        let (mut steps, mut at_ms) = (Vec::new(), 0);
        while at_ms < self.promotion_ms.unwrap_or(ACTIVE_MS) {
            steps.extend([wait(at_ms), self.burst(to)]);
            at_ms += self.rng.between(100, 700);
        }
        if self.promotion_ms.is_some() && !self.rng.one_in(4) {
            let pause_ms = *self.rng.one_of(&[0, 0, 1_500]);
            steps.push(step(ClientOperation::Mirror(MirrorOperation::AwaitPromotion), 1, pause_ms));
            steps.extend([self.burst(&to.in_target()), self.burst(&to.in_target())]);
        }
        add_client(&mut self.history, ProducerKind::Idempotent, steps);
    }

    fn burst(&mut self, to: &Partition) -> RepeatedOperation {
        let (to, key) = (to.clone(), self.random_key());
        match key {
            Some(key) if self.rng.one_in(3) => once(ClientOperation::Erase { to, key }),
            _ => {
                let records = self.rng.between(1, 3) as u32;
                let produce = ClientOperation::Produce { to, records, bytes: 10, key };
                step(produce, self.rng.between(1, 4) as u32, self.rng.below(100))
            }
        }
    }

    /// A producer that transforms an input topic exactly once. It may move to the promoted topic.
    fn add_transactions(&mut self) {
        self.history.set_server_setting("transaction.state.log.num.partitions", 1);
        let input = self.rng.one_in(2).then(|| Partition { topic: INPUT.into(), index: 0 });
        if let Some(to) = input.clone() {
            let (name, replicas) = (INPUT.into(), self.rng.some_of(&[1, 2, 3], 3));
            self.add_topic(Topic { name, partitions: 1, replicas, settings: Vec::new() });
            let records = *self.rng.one_of(&[1, 20]);
            let produce =
                ClientOperation::Produce { to: to.clone(), records, bytes: 10, key: None };
            add_client(
                &mut self.history,
                ProducerKind::Idempotent,
                vec![step(produce, 20 / records, 200)],
            );
            if !self.rng.one_in(3) {
                let purge = step(ClientOperation::Purge { of: to, group: "p".into() }, 16, 300);
                add_client(&mut self.history, ProducerKind::Once, vec![purge]);
            }
        }
        let count = self.rng.between(5, 12);
        let producer = TransactionalProducer {
            id: "p".into(),
            version: 2,
            to: (0..self.partitions).map(partition).collect(),
            count: count as u32,
            hold_ms: self.promotion_ms.unwrap_or(ACTIVE_MS) * 2 / count,
            timeout_ms: self.rng.between(1_000, 4_000),
            input,
            abandons: self.rng.one_in(4),
        };
        let mut steps = vec![once(ClientOperation::Transact(producer.clone()))];
        // A metadata recovery can make the promoted topic read-only again.
        if self.promotion_ms.is_some() && !self.has_incident && self.rng.one_in(2) {
            let to = producer.to.iter().map(Partition::in_target).collect();
            let moved = TransactionalProducer { to, count: 3, input: None, ..producer };
            steps.push(command(MirrorOperation::AwaitPromotion));
            steps.push(once(ClientOperation::Transact(moved)));
        }
        add_client(&mut self.history, ProducerKind::Idempotent, steps);
    }

    fn add_group(&mut self) {
        let of = self.random_partition();
        let read = once(ClientOperation::Read { from: of.clone() });
        let pause_ms = self.promotion_ms.unwrap_or(ACTIVE_MS) / 6;
        let commit = step(ClientOperation::Commit { group: "g".into(), of }, 1, pause_ms);
        let steps = std::iter::repeat_n([read, commit], 7).flatten().collect();
        add_client(&mut self.history, ProducerKind::Once, steps);
    }

    fn add_commands(&mut self) {
        let mut steps = Vec::new();
        if self.rng.one_in(2) {
            let within_ms = *self.rng.one_of(&[20, 100, 5_000, 5_000]);
            let resume = ClientOperation::Mirror(MirrorOperation::Resume { within_ms });
            let at_ms = *self.resume_ms.insert(self.rng.between(2_000, 2 * ACTIVE_MS));
            let steps = vec![wait(at_ms), step(resume, 4, 800)];
            add_client(&mut self.history, ProducerKind::Once, steps);
        }
        if self.rng.one_in(4) {
            // The copy must reject this until it is promoted.
            let to = self.random_partition().in_target();
            let steps = vec![self.random_wait(), self.burst(&to)];
            add_client(&mut self.history, ProducerKind::Once, steps);
        }
        let Some(at_ms) = self.promotion_ms else { return };
        steps.push(wait(at_ms));
        if self.rng.one_in(2) {
            steps.push(command(MirrorOperation::Promote { within_ms: 8_000 }));
        }
        steps.push(command(MirrorOperation::Failover));
        add_client(&mut self.history, ProducerKind::Once, steps);
    }

    fn add_administration(&mut self) {
        let (topic, of) = (TOPIC.to_owned(), self.random_partition());
        let mut steps = vec![self.random_wait()];
        match self.rng.below(12) {
            0..4 => {
                let of = if self.rng.one_in(3) { of } else { of.in_target() };
                for replicas in [2, 3] {
                    let to = self.rng.some_of(&[1, 2, 3], replicas);
                    let pause_ms = self.rng.below(2_000);
                    steps.push(step(ClientOperation::Move { of: of.clone(), to }, 1, pause_ms));
                }
            }
            4 | 5 => {
                let count = self.partitions + 1;
                steps.push(once(ClientOperation::AddPartitions { topic, count }));
                steps.push(self.burst(&partition(self.partitions)));
            }
            6 if !self.has_incident => {
                steps.push(once(ClientOperation::Delete { topic: topic.clone() }));
                steps.push(once(ClientOperation::Create { topic }));
            }
            _ => return,
        }
        add_client(&mut self.history, ProducerKind::Once, steps);
    }

    /// A broker that has missed records becomes the leader of the source, the copy or both. The
    /// copiers may be away until the source has grown past its former end.
    fn add_unclean_election(&mut self) {
        self.history.overlap = true;
        let (of, at_ms) = (self.random_partition(), self.rng.between(500, 2_000));
        let keys = if self.cleanup == Cleanup::Compaction { KEYS as u32 } else { 0 };
        let stream = ContinuousProducer { to: of.clone(), keys, pause_ms: 100, in_flight: 1 };
        // With single records, the batches of the old and the new log end at the same offsets.
        let writes = match self.rng.one_in(2) {
            true => once(ClientOperation::Stream(stream)),
            false => step(produce_one(&of, self.random_key()), 80, 80),
        };
        add_client(&mut self.history, ProducerKind::Once, vec![writes]);
        let brokers = self.rng.some_of(&[1, 2, 3].map(Machine::Broker), 3);
        let stop_ms = at_ms + self.rng.between(400, 1_600);
        add_fault(&mut self.history, at_ms, stop_ms - at_ms + 100, FaultKind::Kill(brokers[0]));
        for broker in &brokers[1..] {
            let stop = if self.rng.one_in(4) { FaultKind::PowerCut } else { FaultKind::Kill };
            add_fault(&mut self.history, stop_ms, self.rng.between(1_500, 2_500), stop(*broker));
        }
        let sides = [of.in_target(), of];
        let count = self.rng.between(1, 2) as usize;
        for side in self.rng.some_of(&[0, 1], count) {
            let elect = ClientOperation::ElectUnclean { of: sides[side].clone() };
            let steps = vec![wait(stop_ms + 500), step(elect, 5, 200)];
            add_client(&mut self.history, ProducerKind::Once, steps);
        }
        // A group has read the records that the election loses.
        if self.rng.one_in(2) {
            let read = once(ClientOperation::Read { from: sides[1].clone() });
            let commit = once(ClientOperation::Commit { group: "h".into(), of: sides[1].clone() });
            add_client(
                &mut self.history,
                ProducerKind::Once,
                vec![wait(at_ms + 250), read, commit],
            );
        }
        if !self.rng.one_in(3) {
            let lasts_ms = self.rng.between(3_000, 7_000);
            self.stop_copiers(stop_ms, lasts_ms);
        }
    }

    /// The source compacts or deletes records that have not been copied.
    fn add_copier_outage(&mut self) {
        let (at_ms, lasts_ms) = (self.rng.between(300, 2_000), self.rng.between(1_000, 4_000));
        self.stop_copiers(at_ms, lasts_ms);
        let to = self.random_partition();
        let key = self.random_key().map(|_| KEYS as u32);
        let mut steps = vec![once(produce_one(&to, key)), wait(at_ms + 100)];
        steps.extend(key.map(|key| once(ClientOperation::Erase { to: to.clone(), key })));
        steps.push(step(produce_one(&to, self.random_key()), (lasts_ms / 150) as u32, 150));
        add_client(&mut self.history, ProducerKind::Idempotent, steps);
    }

    fn stop_copiers(&mut self, at_ms: u64, lasts_ms: u64) {
        for number in 1..=self.copiers() {
            let stop = if self.rng.one_in(3) { FaultKind::Freeze } else { FaultKind::Kill };
            add_fault(&mut self.history, at_ms, lasts_ms, stop(Machine::Copier(number)));
        }
    }

    /// A producer first writes to the promoted topic when its leader has rebuilt the producer state:
    /// as a new replica of a log that has been compacted since, after a truncation or after a crash.
    fn add_late_producer(&mut self) {
        let Some(promotion_ms) = self.promotion_ms else { return };
        let (source, copy) = (partition(0), partition(0).in_target());
        let ids = self.rng.some_of(&[1, 2, 3], 3);
        let move_to = |replicas: &[usize], pause_ms| {
            let to = replicas.iter().map(|it| ids[*it]).collect();
            step(ClientOperation::Move { of: copy.clone(), to }, 1, pause_ms)
        };
        // Compaction keeps the records of a key that no other producer uses.
        let own_key = self.random_key().map(|_| KEYS as u32);
        let promotion = command(MirrorOperation::AwaitPromotion);
        let mut steps = vec![once(produce_one(&source, own_key)), promotion.clone()];
        if self.cleanup == Cleanup::Compaction {
            let others = vec![promotion, step(produce_one(&copy, Some(0)), 25, 150)];
            add_client(&mut self.history, ProducerKind::Once, others);
            steps.extend([move_to(&[0, 1], 3_500), move_to(&[2, 0], 500), move_to(&[2, 1], 500)]);
        } else if self.rng.one_in(2) {
            // The first broker leads, keeps a record that it cannot replicate, and leads again.
            let (at_ms, of) = (promotion_ms + 3_500, Machine::Broker(ids[0] as usize));
            let others = vec![promotion, wait(at_ms + 50), step(produce_one(&copy, None), 4, 100)];
            add_client(&mut self.history, ProducerKind::Once, others);
            let isolation = FaultKind::Isolate { of, from: MachineRole::Brokers };
            add_fault(&mut self.history, at_ms, 600, isolation);
            add_fault(&mut self.history, at_ms + 200, 500, FaultKind::Kill(of));
            let lead = [move_to(&[0, 1], 200), move_to(&[0, 2], 200)];
            steps.extend(lead.clone());
            steps.extend([move_to(&[0, 1, 2], 0), wait(at_ms + 1_200)]);
            steps.extend(lead);
        } else {
            let at_ms = promotion_ms + *self.rng.one_of(&[30, 500, 3_000]);
            for broker in [1, 2, 3].map(Machine::Broker) {
                let lasts_ms = self.rng.between(50, 500);
                add_fault(&mut self.history, at_ms, lasts_ms, FaultKind::Kill(broker));
            }
            steps.push(wait(at_ms + 100));
        }
        steps.push(step(produce_one(&copy, own_key), 2, 0));
        add_client(&mut self.history, ProducerKind::Idempotent, steps);
    }

    /// A follower cannot learn of a truncation, and the leader may fail before it does.
    fn add_faults_during_resume(&mut self) {
        let Some(at_ms) = self.resume_ms else { return };
        let brokers = self.rng.some_of(&[1, 2, 3].map(Machine::Broker), 2);
        let cut = FaultKind::Cut { from: brokers[0], to: brokers[1] };
        add_fault(&mut self.history, at_ms, self.rng.between(200, 1_500), cut);
        let (at_ms, lasts_ms) = (at_ms + self.rng.below(200), self.rng.between(300, 4_000));
        add_fault(&mut self.history, at_ms, lasts_ms, FaultKind::Kill(brokers[1]));
    }

    fn add_source_limit(&mut self) {
        let limit = match self.rng.one_in(3) {
            true => SourceLimit::SlowTier { takes_ms: self.rng.between(300, 3_000) as i32 },
            false => SourceLimit::Quota { throttle_ms: self.rng.between(10, 800) as i32 },
        };
        let (at_ms, lasts_ms) = (self.rng.below(ACTIVE_MS), self.rng.between(1_000, 5_000));
        add_fault(&mut self.history, at_ms, lasts_ms, FaultKind::LimitSource(limit));
    }

    fn add_random_fault(&mut self) {
        let copier = Machine::Copier(self.rng.between(1, self.copiers() as u64) as usize);
        let (rng, history) = (&mut *self.rng, &mut self.history);
        let broker = Machine::Broker(rng.between(1, 3) as usize);
        let controller = Machine::Controller(rng.between(1, history.controllers as u64) as usize);
        let at_ms = match self.promotion_ms {
            Some(at_ms) if rng.one_in(3) => at_ms - 20 + rng.below(60),
            _ => rng.below(ACTIVE_MS * 3 / 2),
        };
        let longest_ms = *rng.one_of(&[300, 1_500, 6_000]);
        let fault = match rng.below(18) {
            0..3 => FaultKind::Kill(broker),
            3 => FaultKind::Terminate(broker),
            4 => FaultKind::PowerCut(broker),
            5 => FaultKind::Freeze(broker),
            6 => FaultKind::Isolate { of: broker, from: MachineRole::Controllers },
            7 => FaultKind::Isolate { of: broker, from: MachineRole::Brokers },
            8 => FaultKind::Kill(controller),
            9 => FaultKind::Delays { up_to_ms: rng.between(5, 100) },
            10 | 11 => FaultKind::Kill(copier),
            12 => FaultKind::Freeze(copier),
            13 => FaultKind::Cut { from: copier, to: broker },
            14 => FaultKind::Cut { from: broker, to: copier },
            _ => {
                let api = *rng.one_of(&[
                    ApiKey::JanusMirror,
                    ApiKey::JanusMirror,
                    ApiKey::JanusMirror,
                    ApiKey::OffsetCommit,
                    ApiKey::Fetch,
                ]);
                let (count, responses) = (rng.between(1, 4) as u32, rng.one_in(3));
                let on = rng.one_in(2).then_some(broker);
                // The request arrives after the next copier has begun.
                if rng.one_in(2) {
                    add_fault(history, at_ms + rng.below(500), 50, FaultKind::Kill(copier));
                }
                FaultKind::DelayConnections(DelayedConnections { count, api, responses, on })
            }
        };
        add_fault(history, at_ms, rng.between(50, longest_ms), fault);
    }

    fn copiers(&self) -> usize {
        self.history.mirror.as_ref().map_or(0, |it| it.copiers)
    }

    fn random_key(&mut self) -> Option<u32> {
        (self.cleanup == Cleanup::Compaction).then(|| self.rng.below(KEYS) as u32)
    }

    fn random_partition(&mut self) -> Partition {
        partition(self.rng.below(self.partitions as u64) as i32)
    }

    fn random_wait(&mut self) -> RepeatedOperation {
        wait(self.rng.below(ACTIVE_MS))
    }
}

fn command(operation: MirrorOperation) -> RepeatedOperation {
    once(ClientOperation::Mirror(operation))
}

fn partition(index: i32) -> Partition {
    Partition { topic: TOPIC.into(), index }
}

fn produce_one(to: &Partition, key: Option<u32>) -> ClientOperation {
    ClientOperation::Produce { to: to.clone(), records: 1, bytes: 10, key }
}
