//! Validates dynamic config changes. The error messages follow Kafka's.

use std::collections::BTreeMap;

use crate::{
    Key, Settings, UpdateMode, client_metrics_keys, group_keys, known_key, nearest_key_name, topic,
    topic_key, topic_keys,
};

/// Validates one topic config.
pub fn validate_topic_config(name: &str, value: &str) -> Result<(), String> {
    let key = topic_key(name)
        .ok_or_else(|| unknown_key_message("topic config name", name, topic_keys()))?;
    key.validate(value)
}

/// Validates a set of topic configs.
pub fn validate_topic_configs(
    broker: &Settings,
    values: &BTreeMap<String, String>,
) -> Result<(), String> {
    for (name, value) in values {
        validate_topic_config(name, value)?;
    }
    validate_topic_constraints(broker, values)
}

/// Validates constraints between topic configs, such as the minimum and maximum compaction lag.
/// Individually invalid values are ignored.
pub fn validate_topic_constraints(
    broker: &Settings,
    values: &BTreeMap<String, String>,
) -> Result<(), String> {
    let lag = |name: &str| -> i64 {
        topic::effective_value(broker, values, name)
            .parse()
            .expect("it was checked when it was set")
    };
    let (min, max) = (lag("min.compaction.lag.ms"), lag("max.compaction.lag.ms"));
    if min > max {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > \
             max.compaction.lag.ms ({max})"
        ));
    }
    Ok(())
}

/// Validates a dynamic broker config, either per-broker or cluster-wide.
///
/// Unknown keys may have any value, as in Kafka, where they belong to plugins.
pub fn validate_broker_config(name: &str, value: &str, one_broker: bool) -> Result<(), String> {
    let Some(key) = known_key(name) else { return Ok(()) };
    match key.update {
        UpdateMode::ReadOnly => {
            return Err(format!("Cannot update these configs dynamically: {name}"));
        }
        UpdateMode::PerBroker if !one_broker => {
            return Err(format!(
                "Cannot update these configs at default cluster level, per-broker configs must be \
                 used: {name}"
            ));
        }
        UpdateMode::PerBroker | UpdateMode::ClusterWide => {}
    }
    if key.is_sensitive() {
        return Err(format!(
            "Cannot update {name} dynamically, because the metadata does not store passwords; set it in \
             the broker's configuration file"
        ));
    }
    if name == "max.connections.per.ip.overrides" && parse_connection_overrides(value).is_none() {
        return Err(format!(
            "Invalid value {value} for configuration {name}: Expected HOST:COUNT,..."
        ));
    }
    key.validate(value)
}

/// The entries of `max.connections.per.ip.overrides`, or `None` if one is malformed.
pub fn parse_connection_overrides(value: &str) -> Option<Vec<(&str, usize)>> {
    let entries = crate::key::list_elements(value).map(|entry| {
        let (host, count) = entry.rsplit_once(':')?;
        Some((host.trim().trim_matches(['[', ']']), count.trim().parse().ok()?))
    });
    entries.collect()
}

/// Validates one group config.
pub fn validate_group_config(name: &str, value: &str) -> Result<(), String> {
    let key = group_keys().find(|key| key.name == name);
    key.ok_or_else(|| unknown_key_message("group config name", name, group_keys()))?.validate(value)
}

/// Validates one config of a client metrics subscription.
pub fn validate_client_metrics_config(name: &str, value: &str) -> Result<(), String> {
    let key = client_metrics_keys().find(|key| key.name == name);
    key.ok_or_else(|| {
        unknown_key_message("client metrics configuration", name, client_metrics_keys())
    })?
    .validate(value)
}

fn unknown_key_message(what: &str, name: &str, keys: impl Iterator<Item = &'static Key>) -> String {
    match nearest_key_name(name, keys) {
        Some(near) => format!("Unknown {what}: {name} (did you mean {near}?)"),
        None => format!("Unknown {what}: {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_topic_configs_get_kafkas_error_messages() {
        for (name, value, expected) in [
            (
                "retention.ms",
                "x",
                "Invalid value x for configuration retention.ms: Not a number of type LONG",
            ),
            (
                "retention.ms",
                "-2",
                "Invalid value -2 for configuration retention.ms: Value must be at least -1",
            ),
            ("segment.bytes", "99999999999", "Not a number of type INT"),
            ("segment.bytes", "", "Not a number of type INT"),
            ("cleanup.policy", "delete,foo", "String must be one of: compact, delete"),
            ("min.cleanable.dirty.ratio", "2", "Value must be no more than 1"),
            ("compression.gzip.level", "0", "Value must be between 1 and 9 or equal to -1"),
            ("compression.type", "GZIP", "String must be one of: uncompressed, zstd"),
            ("preallocate", "yes", "Expected value to be either true or false"),
            ("leader.replication.throttled.replicas", "1:a", "must be the literal '*'"),
            ("nope", "1", "Unknown topic config name: nope"),
            ("retention.m", "1", "(did you mean retention.ms?)"),
        ] {
            let error = validate_topic_config(name, value).unwrap_err();
            assert!(error.contains(expected), "{name}={value}: {error}");
        }
        for (name, value) in [
            ("retention.ms", " 5 "),
            ("retention.bytes", "-7"),
            ("cleanup.policy", "compact, delete"),
            ("cleanup.policy", ""),
            ("preallocate", "TRUE"),
            ("leader.replication.throttled.replicas", "*"),
            ("leader.replication.throttled.replicas", "0:1,1:2"),
            ("remote.storage.enable", "false"),
        ] {
            assert_eq!(validate_topic_config(name, value), Ok(()), "{name}={value}");
        }
    }

    #[test]
    fn min_compaction_lag_must_not_exceed_the_max() {
        let values = [("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")];
        let values = values.map(|(key, value)| (key.to_string(), value.to_string())).into();
        let error = validate_topic_configs(&Settings::default(), &values).unwrap_err();
        assert!(
            error.contains("min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"),
            "{error}"
        );
    }

    #[test]
    fn broker_values_are_checked_with_their_update_mode() {
        assert_eq!(validate_broker_config("log.retention.ms", "5", false), Ok(()));
        assert_eq!(validate_broker_config("leader.replication.throttled.rate", "5", true), Ok(()));
        assert_eq!(validate_broker_config("their.plugin.endpoint", "a:1", false), Ok(()));
        for (name, value, one, expected) in [
            ("node.id", "5", true, "Cannot update these configs dynamically: node.id"),
            ("listeners", "A://:1", false, "per-broker configs must be used"),
            ("log.retention.ms", "x", true, "Not a number of type LONG"),
        ] {
            let error = validate_broker_config(name, value, one).unwrap_err();
            assert!(error.contains(expected), "{name}={value}: {error}");
        }
    }
}
