//! AlterConfigs, which replaces a resource's whole configuration, and IncrementalAlterConfigs,
//! which changes individual keys.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs, incremental_alter_configs as incremental,
};
use kafka::{ErrorCode, Str};
use metadata::control::{AlterConfigs, ConfigOperation, enables_tiering};
use metadata::{BrokerId, Command, ConfigResource};

use super::config_resource::{ResourceType, resolve_resource};
use super::error::{ApiError, error_fields};
use super::forward::forward;
use super::tier::check_may_enable;
use super::{RequestContext, loggers};

/// How long to wait for the controller. Neither request has a timeout field.
const TIMEOUT: Duration = Duration::from_secs(30);

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The requested changes to one resource, for either API.
struct ResourceConfigChange {
    kind: i8,
    name: Str,
    /// The requested config changes, as (key, operation, value).
    operations: Vec<(Str, i8, Option<Str>)>,
}

/// Options that apply to all resources of a request.
#[derive(Clone, Copy)]
struct AlterOptions {
    /// Whether keys that the request omits are reset to their defaults.
    replace: bool,
    validate_only: bool,
}

pub(super) async fn alter_configs(
    context: RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let options = AlterOptions { replace: true, validate_only: request.validate_only };
    let changes = request.resources.into_iter().map(|it| ResourceConfigChange {
        kind: it.resource_type,
        name: it.resource_name,
        operations: it.configs.into_iter().map(|it| (it.name, SET, it.value)).collect(),
    });
    let changed = alter_resource_configs(&context, changes.collect(), options).await.into_iter();
    let responses = changed.map(|(resource_type, resource_name, outcome)| {
        let (error_code, error_message) = error_fields(&outcome);
        alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

pub(super) async fn incremental_alter_configs(
    context: RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let options = AlterOptions { replace: false, validate_only: request.validate_only };
    let changes = request.resources.into_iter().map(|it| ResourceConfigChange {
        kind: it.resource_type,
        name: it.resource_name,
        operations: it
            .configs
            .into_iter()
            .map(|it| (it.name, it.config_operation, it.value))
            .collect(),
    });
    let changed = alter_resource_configs(&context, changes.collect(), options).await.into_iter();
    let responses = changed.map(|(resource_type, resource_name, outcome)| {
        let (error_code, error_message) = error_fields(&outcome);
        incremental::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

/// Returns one result for each change, in request order.
async fn alter_resource_configs(
    context: &RequestContext,
    changes: Vec<ResourceConfigChange>,
    options: AlterOptions,
) -> Vec<(i8, Str, Result<(), ApiError>)> {
    let mut seen = BTreeSet::new();
    let duplicates: BTreeSet<(i8, Str)> = changes
        .iter()
        .map(|it| (it.kind, it.name.clone()))
        .filter(|it| !seen.insert(it.clone()))
        .collect();
    let me = context.broker.options.id;
    // The controller command for each change, or `None` if this broker has applied it itself.
    let mut commands: Vec<Result<Option<AlterConfigs>, ApiError>> = changes
        .iter()
        .map(|change| match duplicates.contains(&(change.kind, change.name.clone())) {
            true => Err(ApiError::invalid_request("Each resource must appear at most once.")),
            false if change.kind == ResourceType::BrokerLogger.to_wire() && !options.replace => {
                alter_loggers(context, change, options).map(|()| None)
            }
            false => build_command(change, options, me)
                .and_then(|it| validate_group_config(context, it))
                .and_then(|it| validate_subscription(context, it))
                .and_then(|it| validate_tiering(context, it))
                .map(Some),
        })
        .collect();
    for command in &mut commands {
        if let Ok(Some(change)) = command
            && let Err(rejection) = validate_network_config(context, change).await
        {
            *command = Err(rejection);
        }
    }
    let valid_commands: Vec<Command> =
        commands.iter().flatten().flatten().map(|it| Command::AlterConfigs(it.clone())).collect();
    let mut outcomes = forward(context, &valid_commands, TIMEOUT).await.into_iter();
    let results = changes.into_iter().zip(commands).map(|(change, command)| {
        let outcome = command.and_then(|command| {
            let Some(command) = command else { return Ok(()) };
            let outcome = outcomes.next().expect("one outcome for each command");
            outcome.map(drop).map_err(|it| remap_invalid_config_error(&command.resource, it))
        });
        (change.kind, change.name, outcome)
    });
    results.collect()
}

/// Validates a group config change. The broker does this because the limits are
/// broker settings, which the controller does not have.
fn validate_group_config(
    context: &RequestContext,
    command: AlterConfigs,
) -> Result<AlterConfigs, ApiError> {
    if let ConfigResource::Group(_) = command.resource {
        let image = context.broker.image();
        let old = |key: &str| image.configs.get(&command.resource)?.get(key).map(String::as_str);
        let new = |key: &str| match command.operations.iter().find(|(name, _)| name == key) {
            Some((_, ConfigOperation::Set(value))) => Some(value.as_str()),
            None if !command.replace => old(key),
            _ => None,
        };
        let invalid = |error: &dyn std::error::Error| {
            ApiError::new(ErrorCode::InvalidConfig, error.to_string())
        };
        context.broker.groups.config.validate_change(old, new).map_err(|it| invalid(&it))?;
        let changed = |key: &str| new(key).filter(|it| old(key) != Some(it));
        context.broker.share.limits().validate_change(changed).map_err(|it| invalid(&it))?;
        let dead_letters = changed(share_state::DEAD_LETTER_TOPIC).unwrap_or_default();
        context.broker.share.check_dead_letter_topic(dead_letters).map_err(|it| invalid(&it))?;
    }
    Ok(command)
}

/// Rejects a new `match` that no client could match. One that is already stored may stay.
fn validate_subscription(
    context: &RequestContext,
    command: AlterConfigs,
) -> Result<AlterConfigs, ApiError> {
    if let ConfigResource::ClientMetrics(_) = command.resource {
        let before =
            context.broker.image().configs.get(&command.resource).cloned().unwrap_or_default();
        let after = command.preview(&before).unwrap_or_default();
        if let Some(list) = after.get("match").filter(|it| before.get("match") != Some(it)) {
            client_metrics::validate_match(list)
                .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        }
    }
    Ok(command)
}

fn validate_tiering(
    context: &RequestContext,
    command: AlterConfigs,
) -> Result<AlterConfigs, ApiError> {
    if let ConfigResource::Topic(_) = command.resource {
        let before =
            context.broker.image().configs.get(&command.resource).cloned().unwrap_or_default();
        let is_enabled = command.preview(&before).is_ok_and(|it| enables_tiering(&it));
        check_may_enable(context, is_enabled && !enables_tiering(&before))?;
    }
    Ok(command)
}

/// Validates a change to the listener configs. The broker does this because the controller cannot
/// check the broker's ports and files.
async fn validate_network_config(
    context: &RequestContext,
    change: &AlterConfigs,
) -> Result<(), ApiError> {
    let broker = context.broker.clone();
    let Some(dynamic) = broker.network.preview_change(&broker.image(), change) else {
        return Ok(());
    };
    let stored = broker.network.dynamic_configs(&broker.image());
    match crate::blocking::run(move || broker.network.validate(&stored, &dynamic)).await {
        Ok(checked) => checked.map_err(|error| ApiError::invalid_request(error.to_string())),
        Err(_) => Err(ErrorCode::UnknownServerError.into()),
    }
}

/// Maps an error to the code that Kafka returns: INVALID_CONFIG only for topics and groups, and
/// INVALID_REQUEST for other resources (KAFKA-13609).
fn remap_invalid_config_error(resource: &ConfigResource, error: ApiError) -> ApiError {
    match (error.code, resource) {
        (_, ConfigResource::Topic(_) | ConfigResource::Group(_)) => error,
        (ErrorCode::InvalidConfig, _) => ApiError::invalid_request(error.message),
        _ => error,
    }
}

fn build_command(
    change: &ResourceConfigChange,
    options: AlterOptions,
    me: BrokerId,
) -> Result<AlterConfigs, ApiError> {
    reject_duplicate_keys_and_nulls(change)?;
    let resource = match ResourceType::parse(change.kind)? {
        ResourceType::Topic if change.name.is_empty() => {
            return Err(ApiError::invalid_request("Default topic resources are not allowed."));
        }
        ResourceType::Group if change.name.is_empty() => {
            return Err(ApiError::invalid_request("Default group resources are not allowed."));
        }
        // Accept a request to cordon another broker (exclude it from replica placement), because
        // that broker may be down and unable to receive the request itself.
        ResourceType::Broker if !options.replace && is_cordon_or_uncordon_all(change) => {
            resolve_resource(change.kind, &change.name, change.name.parse().unwrap_or(me))?
        }
        _ => resolve_resource(change.kind, &change.name, me)?,
    };
    Ok(AlterConfigs {
        resource,
        replace: options.replace,
        operations: parse_operations(change)?,
        validate_only: options.validate_only,
    })
}

fn alter_loggers(
    context: &RequestContext,
    change: &ResourceConfigChange,
    options: AlterOptions,
) -> Result<(), ApiError> {
    reject_duplicate_keys_and_nulls(change)?;
    loggers::alter(context, &change.name, &parse_operations(change)?, options.validate_only)
}

fn reject_duplicate_keys_and_nulls(change: &ResourceConfigChange) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    if change.operations.iter().any(|(key, ..)| !seen.insert(key)) {
        return Err(ApiError::invalid_request("Error due to duplicate config keys"));
    }
    let unset: Vec<&str> = change
        .operations
        .iter()
        .filter(|(_, operation, value)| *operation != DELETE && value.is_none())
        .map(|(key, ..)| &**key)
        .collect();
    if !unset.is_empty() {
        let unset = unset.join(", ");
        return Err(ApiError::invalid_request(format!("Null value not supported for : {unset}")));
    }
    Ok(())
}

fn parse_operations(
    change: &ResourceConfigChange,
) -> Result<Vec<(String, ConfigOperation)>, ApiError> {
    let operations = change.operations.iter().map(|(key, operation, value)| {
        let value = || value.as_deref().unwrap_or_default().to_owned();
        let operation = match *operation {
            SET => ConfigOperation::Set(value()),
            DELETE => ConfigOperation::Delete,
            APPEND => ConfigOperation::Append(value()),
            SUBTRACT => ConfigOperation::Subtract(value()),
            other => {
                return Err(ApiError::invalid_request(format!("Unknown operations type {other}")));
            }
        };
        Ok((key.to_string(), operation))
    });
    operations.collect()
}

/// Whether a change only sets `cordoned.log.dirs` to `*` or deletes it. Such a change needs no
/// validation by the broker that it applies to.
fn is_cordon_or_uncordon_all(change: &ResourceConfigChange) -> bool {
    let [(key, operation, value)] = &change.operations[..] else { return false };
    &**key == "cordoned.log.dirs"
        && matches!((*operation, value.as_deref()), (SET, Some("*")) | (DELETE, _))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: AlterOptions = AlterOptions { replace: false, validate_only: true };

    fn change(operations: &[(&'static str, i8, Option<&'static str>)]) -> ResourceConfigChange {
        let operations = operations.iter().map(|(key, operation, value)| {
            (Str::from_static(key), *operation, value.map(Str::from_static))
        });
        ResourceConfigChange { kind: 2, name: "a".into(), operations: operations.collect() }
    }

    #[test]
    fn operations_are_translated() {
        let wanted = [
            ("a", SET, Some("1")),
            ("b", DELETE, None),
            ("c", APPEND, Some("x")),
            ("d", SUBTRACT, Some("y")),
        ];
        let command = build_command(&change(&wanted), OPTIONS, 1).unwrap();
        assert_eq!(command.resource, ConfigResource::Topic("a".into()));
        assert!(command.validate_only && !command.replace);
        let operations: Vec<ConfigOperation> =
            command.operations.into_iter().map(|(_, operation)| operation).collect();
        assert_eq!(
            operations,
            [
                ConfigOperation::Set("1".into()),
                ConfigOperation::Delete,
                ConfigOperation::Append("x".into()),
                ConfigOperation::Subtract("y".into()),
            ]
        );
    }

    #[test]
    fn only_cordoning_is_accepted_for_another_broker() {
        for (operation, is_accepted) in [
            (("cordoned.log.dirs", SET, Some("*")), true),
            (("cordoned.log.dirs", DELETE, None), true),
            (("cordoned.log.dirs", SET, Some("/data")), false),
            (("listeners", DELETE, None), false),
        ] {
            let other = ResourceConfigChange { kind: 4, name: "2".into(), ..change(&[operation]) };
            let resource = build_command(&other, OPTIONS, 1).ok().map(|it| it.resource);
            assert_eq!(resource, is_accepted.then_some(ConfigResource::Broker(2)));
            assert!(build_command(&other, AlterOptions { replace: true, ..OPTIONS }, 1).is_err());
        }
    }

    #[test]
    fn invalid_operations_are_rejected() {
        for (operations, expected) in [
            (
                vec![("a", SET, Some("1")), ("a", DELETE, None)],
                "Error due to duplicate config keys",
            ),
            (vec![("a", SET, None), ("b", APPEND, None)], "Null value not supported for : a, b"),
            (vec![("a", 9, Some("1"))], "Unknown operations type 9"),
        ] {
            let error = build_command(&change(&operations), OPTIONS, 1).unwrap_err();
            assert_eq!((error.code, &*error.message), (ErrorCode::InvalidRequest, expected));
        }
    }
}
