//! Changes to dynamic configuration, validated against the table of config keys.

use std::collections::{BTreeMap, BTreeSet};

use config::{DynamicSettings, Settings, Type};

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::{CommandContext, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION};
use super::{AlterConfigs, CommandResult, ConfigOperation, min_isr, tier_settings, topic};
use crate::access_rules::ACCESS_RULES;
use crate::deleted_users::DELETED_CREDENTIALS;
use crate::deletion_defaults::DELETION_DEFAULTS;
use crate::{ClusterImage, Config, ConfigResource, ControlError, Partition, Record};

/// The maximum size of one resource's configuration, which must fit as JSON in a znode of 1 MiB.
/// The limit also applies in raft mode, so that a switch to ZooKeeper is always possible.
const CONFIG_BYTES_MAX: usize = 1_000_000;

/// Whether the controller keeps this cluster-wide key for itself, so that clients do not see it.
pub fn is_internal_config(key: &str) -> bool {
    [min_isr::MIN_ISR_SOURCES, DELETION_DEFAULTS, ACCESS_RULES, DELETED_CREDENTIALS].contains(&key)
}

/// Handles AlterConfigs and IncrementalAlterConfigs. Returns no records if nothing changes.
pub(super) fn alter(state: CommandContext<'_>, request: &AlterConfigs) -> CommandResult {
    check_resource(state, &request.resource)?;
    let before = state.image.config_values(&request.resource);
    let mut after = apply_config_operations(&before, request)?;
    validate_config_change(state, &request.resource, &before, &after)?;
    if request.resource == ConfigResource::BrokerDefault {
        after.retain(|key, _| !is_internal_config(key));
        after.extend(before.clone().into_iter().filter(|(key, _)| is_internal_config(key)));
        min_isr::apply_users_change(state.image, request, &before, &mut after);
    }
    let deleted_tiers = tier_settings::deletions_on_disable(state.image, request, &before, &after)?;
    if request.validate_only {
        return Ok(Vec::new());
    }
    if after == before {
        return Ok(deleted_tiers);
    }
    Ok([replace_values(state, &request.resource, after), deleted_tiers].concat())
}

/// The records that give a resource these configs.
///
/// Two keys affect partitions. A lower `min.insync.replicas` may let leaders advance the high
/// watermark again, so the ELR is cleared *before* the new value takes effect. When
/// `unclean.leader.election.enable` becomes true, leaderless partitions get a leader.
pub(super) fn replace_values(
    state: CommandContext<'_>,
    resource: &ConfigResource,
    values: BTreeMap<String, String>,
) -> Vec<Record> {
    let config = Record::Config(Config { resource: resource.clone(), values });
    let mut image = state.image.clone();
    image.apply(&config);
    let changed = |key: &str| {
        let value = |image: &ClusterImage| {
            image.configs.get(resource).and_then(|values| values.get(key).cloned())
        };
        value(state.image) != value(&image)
    };
    let next = CommandContext { image: &image, ..state };
    let mut records = Vec::new();
    if changed(MIN_INSYNC_REPLICAS) {
        let eligible = partitions_of(state, resource)
            .filter(|it| !it.elr.is_empty() || !it.states.last_known_elr.is_empty());
        records.extend(
            eligible
                .filter_map(|it| edit_partition_and_elect(it, ElectionRules::new(next), |_| {})),
        );
    }
    let settled: BTreeSet<_> = records.iter().map(|it| it.id.clone()).collect();
    let mut records: Vec<Record> = records.into_iter().map(Record::from).collect();
    records.push(config);
    if changed(UNCLEAN_LEADER_ELECTION) {
        let leaderless = partitions_of(state, resource)
            .filter(|it| it.leader.is_none() && !settled.contains(&it.id));
        let led = leaderless
            .filter_map(|it| edit_partition_and_elect(it, ElectionRules::new(next), |_| {}));
        records.extend(led.map(Record::from));
    }
    records
}

/// Validates the configuration of a topic that is about to be created.
pub(super) fn check_topic(
    state: CommandContext<'_>,
    name: &str,
    values: &BTreeMap<String, String>,
) -> Result<(), ControlError> {
    let broker = cluster_default_broker_settings(state);
    config::validate_topic_configs(&broker, values).map_err(ControlError::InvalidConfig)?;
    tier_settings::check_topic(&broker, name, &BTreeMap::new(), values)?;
    check_size(values)
}

/// Returns the partitions that a resource's configuration applies to. For the cluster-wide broker
/// default this scans all partitions, which is acceptable because config changes are not on the
/// failover path.
fn partitions_of<'a>(
    state: CommandContext<'a>,
    resource: &'a ConfigResource,
) -> Box<dyn Iterator<Item = &'a Partition> + 'a> {
    match resource {
        ConfigResource::Topic(name) => Box::new(state.image.partitions_of(name).map(|it| &**it)),
        ConfigResource::BrokerDefault => Box::new(state.image.partitions.values().map(|it| &**it)),
        _ => Box::new(std::iter::empty()),
    }
}

impl AlterConfigs {
    /// Returns the config that would result from applying this request to `before`.
    pub fn preview(
        &self,
        before: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, ControlError> {
        apply_config_operations(before, self)
    }
}

fn apply_config_operations(
    before: &BTreeMap<String, String>,
    request: &AlterConfigs,
) -> Result<BTreeMap<String, String>, ControlError> {
    let mut after = if request.replace { BTreeMap::new() } else { before.clone() };
    let mut seen = BTreeSet::new();
    for (key, operation) in &request.operations {
        if !seen.insert(key) {
            let reason = format!("Error due to duplicate config keys: {key}");
            return Err(ControlError::InvalidRequest(reason));
        }
        match operation {
            ConfigOperation::Set(value) => drop(after.insert(key.clone(), value.trim().into())),
            _ if request.replace => {
                let reason = format!("{key}: only SET is allowed when replacing a configuration");
                return Err(ControlError::InvalidRequest(reason));
            }
            ConfigOperation::Delete => drop(after.remove(key)),
            ConfigOperation::Append(value) | ConfigOperation::Subtract(value) => {
                let (kind, default) = type_and_default(&request.resource, key);
                if kind != Some(Type::List) {
                    let word = match operation {
                        ConfigOperation::Append(_) => "APPEND",
                        _ => "SUBTRACT",
                    };
                    return Err(ControlError::InvalidConfig(format!(
                        "Can't {word} to key {key} because its type is not LIST."
                    )));
                }
                let current = after.get(key).map(String::as_str).unwrap_or(default);
                let mut elements: Vec<&str> = split_list_value(current).collect();
                for element in split_list_value(value) {
                    match operation {
                        ConfigOperation::Append(_) if elements.contains(&element) => {}
                        ConfigOperation::Append(_) => elements.push(element),
                        _ => elements.retain(|it| *it != element),
                    }
                }
                let joined = elements.join(",");
                after.insert(key.clone(), joined);
            }
        }
    }
    Ok(after)
}

fn split_list_value(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn type_and_default(resource: &ConfigResource, key: &str) -> (Option<Type>, &'static str) {
    let found = match resource {
        ConfigResource::Topic(_) => config::topic_key(key),
        ConfigResource::Broker(_) | ConfigResource::BrokerDefault => config::known_key(key),
        ConfigResource::Group(_) => config::group_keys().find(|it| it.name == key),
        ConfigResource::ClientMetrics(_) => config::client_metrics_keys().find(|it| it.name == key),
    };
    (found.map(|it| it.kind), found.and_then(|it| it.default).unwrap_or_default())
}

fn check_resource(
    state: CommandContext<'_>,
    resource: &ConfigResource,
) -> Result<(), ControlError> {
    let unnamed = |what: &str| Err(ControlError::InvalidRequest(format!("{what} has no name")));
    match resource {
        ConfigResource::Topic(name) => topic::check_exists(state, name),
        ConfigResource::Broker(id) if !state.image.brokers.contains_key(id) => {
            Err(ControlError::BrokerIdNotRegistered(*id))
        }
        ConfigResource::Group(name) if name.is_empty() => unnamed("the group"),
        ConfigResource::ClientMetrics(name) if name.is_empty() => unnamed("the subscription"),
        _ => Ok(()),
    }
}

/// Validates only the changed keys, so that a value that an earlier release allowed does not block
/// other changes.
fn validate_config_change(
    state: CommandContext<'_>,
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), ControlError> {
    let touched = after.iter().filter(|(key, value)| before.get(*key) != Some(*value));
    let touched: BTreeMap<String, String> =
        touched.map(|(key, value)| (key.clone(), value.clone())).collect();
    let each = |check: &dyn Fn(&str, &str) -> Result<(), String>| {
        touched.iter().try_for_each(|(key, value)| check(key, value))
    };
    let checked = match resource {
        ConfigResource::Topic(_) => each(&config::validate_topic_config).and_then(|()| {
            config::validate_topic_constraints(&cluster_default_broker_settings(state), after)
        }),
        ConfigResource::Broker(_) => {
            each(&|key, value| config::validate_broker_config(key, value, true))
        }
        ConfigResource::BrokerDefault => {
            each(&|key, value| config::validate_broker_config(key, value, false))
        }
        ConfigResource::Group(_) => each(&config::validate_group_config),
        ConfigResource::ClientMetrics(_) => each(&config::validate_client_metrics_config),
    };
    checked.map_err(ControlError::InvalidConfig)?;
    match resource {
        ConfigResource::Topic(name) => {
            let broker = cluster_default_broker_settings(state);
            tier_settings::check_topic(&broker, name, before, after)?;
        }
        ConfigResource::Broker(_) | ConfigResource::BrokerDefault
            if touched.contains_key("log.cleanup.policy") =>
        {
            let broker = Settings::default().with_dynamic(after, &BTreeMap::new());
            tier_settings::check_defaults(state.image, &broker)?;
        }
        _ => {}
    }
    check_min_insync_replicas(state, resource, before, after)?;
    check_size(after)
}

/// While ELR is enabled, rejects setting `min.insync.replicas` per broker. The controller and the
/// partition leaders must use the same value. The error message is Kafka's.
fn check_min_insync_replicas(
    state: CommandContext<'_>,
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), ControlError> {
    let (old, new) = (before.get(MIN_INSYNC_REPLICAS), after.get(MIN_INSYNC_REPLICAS));
    if !state.defaults.elr_enabled || old == new {
        return Ok(());
    }
    match resource {
        ConfigResource::Broker(_) if new.is_some() => Err(ControlError::InvalidConfig(
            "Broker-level min.insync.replicas cannot be altered while ELR is enabled.".into(),
        )),
        _ => Ok(()),
    }
}

fn check_size(values: &BTreeMap<String, String>) -> Result<(), ControlError> {
    let bytes: usize = values.iter().map(|(key, value)| json_len(key) + json_len(value) + 2).sum();
    if bytes > CONFIG_BYTES_MAX {
        return Err(ControlError::InvalidConfig(format!(
            "the configuration takes {bytes} bytes, but the limit per resource is {CONFIG_BYTES_MAX}"
        )));
    }
    Ok(())
}

/// The size of a string in JSON. A control character takes up to six bytes.
fn json_len(text: &str) -> usize {
    let escaped = |byte: u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 2,
        0..0x20 => 6,
        _ => 1,
    };
    text.bytes().map(escaped).sum::<usize>() + 2
}

/// The broker configuration that the controller knows: built-in defaults and cluster-wide dynamic
/// defaults.
fn cluster_default_broker_settings(state: CommandContext<'_>) -> DynamicSettings {
    let default = state.image.configs.get(&ConfigResource::BrokerDefault);
    let default = default.map(|it| (**it).clone()).unwrap_or_default();
    Settings::default().with_dynamic(&default, &BTreeMap::new())
}
