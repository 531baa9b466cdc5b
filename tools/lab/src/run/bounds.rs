//! Decides which setting bounds a step. A setting is named only if the step's length agrees with its
//! value, so that a lower value would have shortened the step.

use critical_path::{CriticalPathStep, CriticalPathSteps, OutagePhase};

use super::conditions::TestConditions;
use crate::publisher::PRODUCE_TIMED_OUT;

const REQUEST_TIMEOUT: (&str, u64) = ("socket.timeout.ms", 60_000);
const BACKOFFS: [(&str, u64); 2] = [("retry.backoff.ms", 100), ("retry.backoff.max.ms", 1000)];
/// A step that is shorter than this waited for no setting.
const WAIT_MIN_US: u64 = 100_000;
/// How much longer than its backoff a retry may take to arrive.
const RETRY_SLACK_US: u64 = 500_000;

/// Of the server timeouts that could have ended each step, keeps the one that did.
pub(super) fn confirm_server_timeouts(path: &mut CriticalPathSteps, conditions: &TestConditions) {
    let value_us = |key: &String| {
        conditions.timeouts.iter().find(|it| it.setting == *key).map(|it| u64::from(it.ms) * 1000)
    };
    for step in &mut path.steps {
        let length_us = step.length_us();
        let possible =
            step.settings.drain(..).filter(|it| value_us(it).is_none_or(|it| it / 2 <= length_us));
        step.settings = Vec::from_iter(possible.max_by_key(value_us));
    }
}

/// Divides the steps in which the lab's producer was awaited at the timeout of its request, and
/// names that timeout and its backoff. `errors` are those that it reported since `stalled_us`. Times
/// are relative to the fault.
pub(super) fn attribute_producer_waits(
    path: &mut CriticalPathSteps,
    stalled_us: u64,
    errors: &[(u64, &str)],
    conditions: &TestConditions,
) {
    let setting = |(key, default): (&'static str, u64)| {
        let ms = conditions.producer.get(key).and_then(|it| it.parse().ok()).unwrap_or(default);
        (key, ms * 1000)
    };
    let (timeout, timeout_us) = setting(REQUEST_TIMEOUT);
    let [first, limit] = BACKOFFS.map(setting);
    let (backoff, backoff_us) = if limit.1 < first.1 { limit } else { first };
    let timed_out =
        errors.iter().find(|it| it.1 == PRODUCE_TIMED_OUT && stalled_us + timeout_us / 2 <= it.0);
    let failed_us = timed_out.or(errors.first()).map_or(stalled_us, |it| it.0);
    for mut step in std::mem::take(&mut path.steps) {
        if step.phase == OutagePhase::Client {
            if let Some((at_us, _)) =
                timed_out.filter(|it| (step.from_us + WAIT_MIN_US..step.to_us).contains(&it.0))
            {
                path.steps.push(CriticalPathStep {
                    to_us: *at_us,
                    server: "client".into(),
                    event: PRODUCE_TIMED_OUT.into(),
                    settings: vec![timeout.into()],
                    ..step.clone()
                });
                step.from_us = *at_us;
            }
            // librdkafka varies each backoff by a fifth.
            let expected = backoff_us * 4 / 5..=backoff_us * 6 / 5 + RETRY_SLACK_US;
            let is_most = WAIT_MIN_US.max(step.length_us() / 2) <= *expected.start();
            let has_waited = expected.contains(&step.to_us.saturating_sub(failed_us));
            step.settings = Vec::from_iter(
                (is_most && has_waited && WAIT_MIN_US <= step.length_us()).then(|| backoff.into()),
            );
        }
        path.steps.push(step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::DetectionTimeout;

    fn path(phase: OutagePhase, from_ms: u64, to_ms: u64, settings: &[&str]) -> CriticalPathSteps {
        let (server, event) = Default::default();
        let settings = settings.iter().map(|it| (*it).to_owned()).collect();
        let (from_us, to_us) = (from_ms * 1000, to_ms * 1000);
        CriticalPathSteps {
            steps: vec![CriticalPathStep { phase, from_us, to_us, server, event, settings }],
        }
    }

    fn named(path: &CriticalPathSteps) -> Vec<String> {
        path.steps.iter().map(|it| it.settings.join(",")).collect()
    }

    #[test]
    fn a_client_step_names_only_the_setting_that_it_waited_for() {
        let attribute = |backoff_ms: &str, stalled_ms: u64, timed_out_ms: u64, to_ms| {
            let settings = [
                ("socket.timeout.ms", "2000"),
                ("retry.backoff.ms", backoff_ms),
                ("retry.backoff.max.ms", "8000"),
            ];
            let producer = settings.map(|(key, value)| (key.into(), value.into())).into();
            let mut path = path(OutagePhase::Client, 3020, to_ms, &[]);
            let errors = [(timed_out_ms * 1000, PRODUCE_TIMED_OUT)];
            let conditions = TestConditions { producer, ..TestConditions::default() };
            attribute_producer_waits(&mut path, stalled_ms * 1000, &errors, &conditions);
            named(&path)
        };
        assert_eq!(attribute("8000", 0, 2500, 9360), ["retry.backoff.ms"]);
        assert_eq!(attribute("20", 0, 2500, 3250), [""]);
        assert_eq!(attribute("20", 3000, 5050, 5090), ["socket.timeout.ms", ""]);
    }

    #[test]
    fn of_two_server_timeouts_the_one_that_expired_is_named() {
        let timeout = |(setting, ms): (&str, u32)| DetectionTimeout {
            purpose: String::new(),
            setting: setting.into(),
            ms,
        };
        let timeouts = [("lag", 30_000), ("session", 3000)].map(timeout).into();
        let conditions = TestConditions { timeouts, ..TestConditions::default() };
        for (length_ms, expected) in [(4000, "session"), (31_000, "lag"), (400, "")] {
            let mut path = path(OutagePhase::Detect, 0, length_ms, &["lag", "session"]);
            confirm_server_timeouts(&mut path, &conditions);
            assert_eq!(named(&path), [expected]);
        }
    }
}
