//! Shortens the times after which idle producers, transactional ids and committed offsets expire.

use super::generate::ScenarioRng;
use super::situations::add_fault;
use super::{ClientOperation, FaultKind, History, Machine};

/// How far the wall clock jumps to expire committed offsets. The jump is needed because runs are
/// shorter than even the minimum `offsets.retention.minutes`.
const JUMP_MS: i64 = 90_000;

pub(super) fn add_short_expirations(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("producer.id.expiration.ms", rng.between(50, 2_000));
    history.set_server_setting("log.retention.check.interval.ms", rng.between(200, 1_000));
    history.set_server_setting("transactional.id.expiration.ms", rng.between(50, 2_000));
    let interval_ms = rng.between(100, 1_000);
    history.set_server_setting(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        interval_ms,
    );
    // Do not expire offsets if the scenario has a consume-transform-produce loop, which would then
    // read its input again.
    if history
        .operations()
        .any(|it| matches!(it, ClientOperation::Transact(it) if it.input.is_some()))
    {
        return;
    }
    history.set_server_setting("offsets.retention.minutes", 1);
    history.set_server_setting("offsets.retention.check.interval.ms", rng.between(100, 1_000));
    let of = Machine::Broker(rng.between(1, history.brokers as u64) as usize);
    let (at_ms, lasts_ms) = (rng.below(3_000), rng.between(200, 2_000));
    add_fault(history, at_ms, lasts_ms, FaultKind::Clock { of, ahead_ms: JUMP_MS });
}
