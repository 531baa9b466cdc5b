//! Generates leader epochs with one record or none. A busy producer never leaves those, and only
//! they let a log's last epoch mislead an election (figure 8 of the Raft paper).

use super::generate::ScenarioRng;
use super::situations::{add_client, add_fault, once, step, wait};
use super::{
    ClientOperation, FaultKind, FileDamage, History, Machine, Partition, ProducerKind,
    RepeatedOperation,
};

fn produce(to: &Partition) -> ClientOperation {
    ClientOperation::Produce { to: to.clone(), records: 1, bytes: 10, key: None }
}

/// Writes a few records at once, and from `start_ms` on about one a second.
pub(super) fn rare_writes(
    rng: &mut ScenarioRng,
    to: &Partition,
    start_ms: u64,
) -> Vec<RepeatedOperation> {
    vec![step(produce(to), 3, 10), wait(start_ms), step(produce(to), 12, rng.between(300, 1_500))]
}

/// Lets each replica of the first partition lead in turn. The first two append a record that does
/// not reach all followers, and the third appends none. The first and the third then fail again.
pub(super) fn add_leader_changes(rng: &mut ScenarioRng, history: &mut History) {
    let topic = &history.topics[0];
    let to = Partition { topic: topic.name.clone(), index: 0 };
    let brokers = Vec::from_iter(topic.replicas.iter().map(|it| Machine::Broker(*it as usize)));
    let [first, second, third] = brokers[..] else { return };
    let mut around = |ms: u64| ms + rng.below(40);
    let faults = [
        (around(480), around(400), FaultKind::Freeze(second)),
        (around(760), around(620), FaultKind::Freeze(third)),
        (around(800), around(900), FaultKind::Kill(first)),
        (around(1_280), around(2_000), FaultKind::Kill(second)),
    ];
    let writes = [(around(560), ProducerKind::Idempotent), (around(650), ProducerKind::Once)];
    for (at_ms, lasts_ms, fault) in faults {
        add_fault(history, at_ms, lasts_ms, fault);
    }
    for (at_ms, producer) in writes {
        let steps = vec![
            wait(at_ms),
            once(produce(&to)),
            wait(2_600),
            once(ClientOperation::Reread { from: to.clone() }),
        ];
        add_client(history, producer, steps);
    }
    let at_ms = rng.between(2_700, 3_200);
    for broker in [first, third] {
        let fault = rng.one_of(&[FaultKind::Kill, FaultKind::PowerCut])(broker);
        add_fault(history, at_ms, rng.between(300, 900), fault);
    }
    // Without their in-sync records, only the last records tell the logs apart.
    if rng.one_in(2) {
        for on in [first, third] {
            let (damage, kind) = (FileDamage::BadSector, "janus-high-watermarks".parse().ok());
            add_fault(
                history,
                at_ms + 100,
                0,
                FaultKind::DamageFile { damage, kind, of: to.clone(), on },
            );
        }
    }
}
