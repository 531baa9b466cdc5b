//! The properties of the workload's clients. Clients and reports both get them from here.

use std::time::Duration;

use super::LoadOptions;
use crate::client::Settings;

pub(super) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const AUTO_COMMIT: &str = "enable.auto.commit";
pub(super) const COMMIT_INTERVAL: &str = "auto.commit.interval.ms";

/// All properties of a producer except addresses, credentials and ids. A later entry overrides an
/// earlier one.
pub(crate) fn producer_settings(options: &LoadOptions) -> Settings {
    let (timeout, timeout_ms) = match options.transaction_interval {
        Some(_) => ("transaction.timeout.ms", TRANSACTION_TIMEOUT.as_millis().to_string()),
        None => ("message.timeout.ms", options.delivery_timeout_ms.to_string()),
    };
    let own = [
        // Disable auto-creation, so that the clients of an interrupted run do not recreate its
        // deleted topic.
        ("allow.auto.create.topics", "false"),
        (timeout, &timeout_ms),
        ("linger.ms", "1"),
        ("enable.idempotence", "true"),
        ("acks", "all"),
    ];
    [options.client.clone(), to_owned_settings(&own), options.producer.clone()].concat()
}

/// The properties of the workload's consumers. A later entry overrides an earlier one.
pub(crate) fn consumer_settings(options: &LoadOptions) -> Settings {
    let own =
        [("auto.offset.reset", "earliest"), (COMMIT_INTERVAL, "1000"), (AUTO_COMMIT, "false")];
    [options.client.clone(), to_owned_settings(&own), options.consumer.clone()].concat()
}

/// The consumer group of the workload on a topic.
pub(crate) fn group_id(topic: &str) -> String {
    format!("{topic}-load")
}

/// The transactional id of one producer of the workload on a topic.
pub(crate) fn transactional_id(topic: &str, producer: usize) -> String {
    format!("{topic}-load-{producer}")
}

fn to_owned_settings(settings: &[(&str, &str)]) -> Settings {
    settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}
