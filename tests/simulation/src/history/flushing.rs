//! Generates clusters whose topics are synced before an acknowledgement.

use super::History;
use super::generate::{ScenarioRng, new_setting};

pub const FLUSH_AT_MIN_ISR: &str = "janus.log.flush.at.min.isr";

/// Sets `flush.messages` on every topic, and a random flush linger (a delay before each sync). A
/// simulated process has one thread, so other work can run before a sync only during that delay.
pub(super) fn add_flush_settings(rng: &mut ScenarioRng, history: &mut History) {
    history.set_server_setting("janus.log.flush.linger.ms", *rng.one_of(&[0, 2, 10, 30]));
    for topic in history.topics.iter_mut().filter(|it| it.setting("flush.messages").is_none()) {
        let messages = if rng.one_in(4) { rng.between(2, 20) } else { 1 };
        topic.settings.push(new_setting("flush.messages", messages));
    }
    // Sometimes also set the broker-wide flush default, so that it applies to the internal topics.
    if rng.one_in(2) {
        history.set_server_setting("log.flush.interval.messages", 1);
    }
}
