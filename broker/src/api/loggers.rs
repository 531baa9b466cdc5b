//! The config resource BROKER_LOGGER (KIP-412): this broker's log levels, until it restarts.
//!
//! A logger is a module path with dots, because `kafka-configs` rejects colons.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use kafka::messages::describe_configs::DescribeConfigsResourceResult;
use kafka::{ErrorCode, Str};
use metadata::control::ConfigOperation;
use telemetry::LogLevels;
use tracing::level_filters::LevelFilter;

use super::RequestContext;
use super::error::ApiError;

const DYNAMIC_BROKER_LOGGER_CONFIG: i8 = 6;
const ROOT: &str = "root";
/// The modules that are always listed as loggers, besides the root logger and those in `RUST_LOG`.
const MODULES: [&str; 11] = [
    security::AUDIT_TARGET,
    "group_state",
    "janus_broker",
    "janus_broker::api",
    "janus_broker::control",
    "janus_broker::coordinator",
    "janus_broker::logs",
    "janus_broker::replica",
    "janus_broker::server",
    "partition_log",
    "transaction_state",
];
/// Maps Kafka's log level names to filters. FATAL turns logging off, since nothing uses that level.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

pub(super) fn describe(
    context: &RequestContext,
    broker: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let levels = lock_levels(context, broker)?;
    let entries = modules_by_logger_name(&levels).into_iter().map(|(name, module)| {
        let level = LEVELS.iter().find(|it| it.1 == levels.get(&module));
        DescribeConfigsResourceResult {
            name: name.into(),
            value: level.map(|it| Str::from_static(it.0)),
            config_source: DYNAMIC_BROKER_LOGGER_CONFIG,
            ..Default::default()
        }
    });
    Ok(entries.collect())
}

/// Changes this broker's log levels. Applies all operations or none.
pub(super) fn alter(
    context: &RequestContext,
    broker: &str,
    operations: &[(String, ConfigOperation)],
    validate_only: bool,
) -> Result<(), ApiError> {
    let mut levels = lock_levels(context, broker)?;
    let loggers = modules_by_logger_name(&levels);
    let changes =
        operations.iter().map(|(name, operation)| parse_level_change(&loggers, name, operation));
    let changes: Vec<_> = changes.collect::<Result<_, _>>()?;
    if !validate_only {
        // Write the audit entry first, because the change may turn the audit log off.
        context.audit(format_args!("changed log levels: {operations:?}"));
        changes.into_iter().for_each(|(module, level)| levels.set(module, level));
    }
    Ok(())
}

fn lock_levels(
    context: &RequestContext,
    broker: &str,
) -> Result<MutexGuard<'static, LogLevels>, ApiError> {
    let me = context.broker.options.id;
    if broker.parse() != Ok(me) {
        let reason = format!("Unexpected broker id, expected {me}, but received '{broker:.100}'");
        return Err(ApiError::invalid_request(reason));
    }
    LogLevels::lock().ok_or_else(|| ApiError::invalid_request("This process has no log levels."))
}

fn modules_by_logger_name(levels: &LogLevels) -> BTreeMap<String, String> {
    let modules = levels.prefixes().filter(|it| !it.is_empty()).chain(MODULES);
    let named = modules.map(|it| (it.replace("::", "."), it.to_owned()));
    named.chain([(ROOT.to_owned(), String::new())]).collect()
}

fn parse_level_change<'a>(
    loggers: &'a BTreeMap<String, String>,
    name: &str,
    operation: &ConfigOperation,
) -> Result<(&'a str, Option<LevelFilter>), ApiError> {
    let invalid = |reason: String| ApiError::new(ErrorCode::InvalidConfig, reason);
    let level = match operation {
        ConfigOperation::Set(value) => {
            let level = LEVELS.iter().find(|it| it.0 == value).ok_or_else(|| {
                let known = LEVELS.map(|it| it.0).join(", ");
                invalid(format!("Unknown log level '{value:.100}'; the levels are {known}."))
            })?;
            Some(level.1)
        }
        ConfigOperation::Delete if name == ROOT => {
            return Err(ApiError::invalid_request(
                "The level of the root logger cannot be removed.",
            ));
        }
        ConfigOperation::Delete => None,
        _ => return Err(ApiError::invalid_request("A log level can only be set or deleted.")),
    };
    let module =
        loggers.get(name).ok_or_else(|| invalid(format!("Logger {name:.300} does not exist!")))?;
    Ok((module, level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_changes_get_kafkas_error_codes() {
        let loggers = BTreeMap::from([(ROOT.to_owned(), String::new())]);
        for (name, operation, code) in [
            ("kafka.server", ConfigOperation::Set("INFO".into()), ErrorCode::InvalidConfig),
            (ROOT, ConfigOperation::Set("LOUD".into()), ErrorCode::InvalidConfig),
            (ROOT, ConfigOperation::Delete, ErrorCode::InvalidRequest),
            (ROOT, ConfigOperation::Append("INFO".into()), ErrorCode::InvalidRequest),
        ] {
            assert_eq!(
                parse_level_change(&loggers, name, &operation).unwrap_err().code,
                code,
                "{operation:?}"
            );
        }
    }
}
