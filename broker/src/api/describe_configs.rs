//! DescribeConfigs for topics, this broker, the cluster-wide broker default, groups and client
//! metrics.

use std::collections::BTreeMap;

use config::{DescribedConfig, Key, Settings, Source, Type, UpdateMode};
use kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka::{ErrorCode, Str};
use metadata::control::{default_replication_factor, is_internal_config};
use metadata::deletion_defaults::broker_settings;
use metadata::{ClusterImage, ConfigResource};

use super::config_resource::{ResourceType, resolve_resource};
use super::error::{ApiError, error_fields};
use super::topic_defaults::with_replication_defaults;
use super::{RequestContext, loggers};

/// The limit on config entries in one response. This many take about 100 MB.
const ENTRIES_MAX: usize = 500_000;

/// Kafka protocol codes of the config sources that have no [`Source`] variant.
const CLIENT_METRICS: i8 = 7;
const GROUP: i8 = 8;

/// A config synonym: (name, value, source).
type Synonym = (Str, Option<String>, i8);

/// One config entry of any resource type.
struct ConfigEntry {
    name: Str,
    /// The key's definition, or `None` for an unknown key. An unknown key may hold a plugin's
    /// password, so it is treated as sensitive.
    key: Option<&'static Key>,
    value: Option<String>,
    source: i8,
    read_only: bool,
    /// The key's value from each config source, highest precedence first.
    synonyms: Vec<Synonym>,
}

pub(super) async fn describe_configs(
    context: RequestContext,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = context.broker.image();
    let settings = broker_settings(&context.broker.settings, &image, context.broker.options.id);
    let mut remaining = ENTRIES_MAX;
    let results = request
        .resources
        .iter()
        .map(|it| {
            let described = match remaining {
                0 => Err(ApiError::invalid_request(format!(
                    "The response would have more than {ENTRIES_MAX} entries: request fewer \
                     resources at once"
                ))),
                _ if it.resource_type == ResourceType::BrokerLogger.to_wire() => {
                    loggers::describe(&context, &it.resource_name).map(|entries| {
                        entries
                            .into_iter()
                            .filter(|entry| is_key_requested(it, &entry.name))
                            .collect()
                    })
                }
                _ => describe_resource(it, &image, &settings).map(|entries| {
                    let wanted =
                        entries.into_iter().filter(|entry| is_key_requested(it, &entry.name));
                    wanted.map(|entry| entry.into_wire(&request)).collect()
                }),
            };
            let (error_code, error_message) = error_fields(&described);
            // Unlike other APIs, DescribeConfigs returns an empty message instead of null on
            // success.
            let error_message = error_message.or(Some(Str::new()));
            let configs: Vec<_> = described.unwrap_or_default();
            remaining = remaining.saturating_sub(configs.len());
            DescribeConfigsResult {
                error_code,
                error_message,
                resource_type: it.resource_type,
                resource_name: it.resource_name.clone(),
                configs,
            }
        })
        .collect();
    DescribeConfigsResponse { results, ..Default::default() }
}

/// Whether the request asks for the config key `name`. A null or empty key list selects all keys.
fn is_key_requested(wanted: &DescribeConfigsResource, name: &str) -> bool {
    let keys = wanted.configuration_keys.as_deref().unwrap_or_default();
    keys.is_empty() || keys.iter().any(|it| it == name)
}

fn describe_resource(
    wanted: &DescribeConfigsResource,
    image: &ClusterImage,
    settings: &Settings,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let resource =
        resolve_resource(wanted.resource_type, &wanted.resource_name, settings.node_id())?;
    let empty = BTreeMap::new();
    let own = image.configs.get(&resource).map_or(&empty, |it| &**it);
    Ok(match &resource {
        ConfigResource::Topic(name) => {
            if !image.topics.contains_key(name) {
                return Err(ErrorCode::UnknownTopicOrPartition.into());
            }
            let factor = image.partitions_of(name).map(|it| it.replica_counts().settled).max();
            let settings = with_replication_defaults(settings, factor.unwrap_or(1));
            settings.describe_topic(own).into_iter().map(ConfigEntry::from).collect()
        }
        ConfigResource::Broker(_) => {
            let known = with_replication_defaults(settings, default_replication_factor(image))
                .describe_broker()
                .into_iter()
                .map(ConfigEntry::from);
            let prefixed = settings.listener_overrides();
            let unknown = unknown_key_entries(image, own)
                .into_iter()
                .filter(|it| !prefixed.contains_key(&*it.name));
            let prefixed = prefixed.iter().map(|(name, (key, value, source))| {
                explicit_entry(name, key, *value, source.wire_id())
            });
            known.chain(prefixed).chain(unknown).collect()
        }
        ConfigResource::BrokerDefault => cluster_default_entries(own),
        ConfigResource::ClientMetrics(_) => {
            let keys = config::client_metrics_keys();
            keys.map(|key| resolve_entry(key, own, CLIENT_METRICS, None)).collect()
        }
        ConfigResource::Group(_) => {
            let keys = config::group_keys();
            keys.map(|key| resolve_entry(key, own, GROUP, group_config_fallback(key, settings)))
                .collect()
        }
    })
}

fn cluster_default_entries(own: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let source = Source::DynamicDefault.wire_id();
    let shown = own.iter().filter(|(name, _)| !is_internal_config(name));
    let entries = shown.map(|(name, value)| match config::known_key(name) {
        Some(key) => explicit_entry(name, key, Some(value), source),
        None => sensitive_entry(name, source),
    });
    entries.collect()
}

/// Builds the config entry for a key that DescribeConfigs lists only when it is set explicitly.
fn explicit_entry(name: &str, key: &'static Key, value: Option<&str>, source: i8) -> ConfigEntry {
    let (name, value) = (Str::from(name), value.filter(|_| !key.is_sensitive()).map(String::from));
    let synonyms = vec![(name.clone(), value.clone(), source)];
    ConfigEntry {
        name,
        key: Some(key),
        value,
        source,
        read_only: key.update == UpdateMode::ReadOnly,
        synonyms,
    }
}

/// Builds entries for the unrecognized keys in a broker's dynamic configuration: first the
/// per-broker keys in `own`, then the cluster-wide defaults.
fn unknown_key_entries(image: &ClusterImage, own: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let cluster_wide = image.configs.get(&ConfigResource::BrokerDefault);
    let cluster_wide =
        cluster_wide.into_iter().flat_map(|it| it.keys()).filter(|it| !own.contains_key(*it));
    let own = own.keys().map(|name| (name, Source::DynamicBroker));
    let all = own.chain(cluster_wide.map(|name| (name, Source::DynamicDefault)));
    let unknown =
        all.filter(|(name, _)| !is_internal_config(name) && config::server_key(name).is_none());
    unknown.map(|(name, source)| sensitive_entry(name, source.wire_id())).collect()
}

/// Builds a config entry that shows that a key is set, but hides its value.
fn sensitive_entry(name: &str, source: i8) -> ConfigEntry {
    let name = Str::from(name);
    let synonyms = vec![(name.clone(), None, source)];
    ConfigEntry { name, key: None, value: None, source, read_only: true, synonyms }
}

/// The fallback for a group config: the broker config of the same name with the prefix `group.`, or
/// else the key's default.
fn group_config_fallback(key: &'static Key, settings: &Settings) -> Option<Synonym> {
    let broker_key = config::server_key(&format!("group.{}", key.name));
    match broker_key.and_then(|it| Some((it, settings.described_value(it)?))) {
        Some((found, value)) => {
            let source = settings.source(found).wire_id();
            Some((Str::from_static(found.name), Some(value.into()), source))
        }
        None => key
            .default
            .map(|it| (Str::from_static(key.name), Some(it.into()), Source::Default.wire_id())),
    }
}

/// Builds an entry from the resource's own value, or else the fallback, or else the key's default.
fn resolve_entry(
    key: &'static Key,
    own: &BTreeMap<String, String>,
    own_source: i8,
    fallback: Option<Synonym>,
) -> ConfigEntry {
    let name = Str::from_static(key.name);
    let own = own.get(key.name).map(|value| (name.clone(), Some(value.clone()), own_source));
    let synonyms: Vec<Synonym> = own.into_iter().chain(fallback).collect();
    let (value, source) = match synonyms.first() {
        Some((_, value, source)) => (value.clone(), *source),
        None => (key.default.map(Into::into), Source::Default.wire_id()),
    };
    ConfigEntry { name, key: Some(key), value, source, read_only: false, synonyms }
}

impl From<DescribedConfig> for ConfigEntry {
    fn from(it: DescribedConfig) -> Self {
        let synonyms = it.synonyms.into_iter();
        Self {
            name: Str::from_static(it.key.name),
            key: Some(it.key),
            value: it.value,
            source: it.source.wire_id(),
            read_only: it.read_only,
            synonyms: synonyms
                .map(|it| (Str::from_static(it.name), Some(it.value), it.source.wire_id()))
                .collect(),
        }
    }
}

impl ConfigEntry {
    fn into_wire(self, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
        let synonyms = if request.include_synonyms { self.synonyms } else { Vec::new() };
        let shown = |value| Str::from(normalize_value(self.key, value));
        let wire = |(name, value, source): Synonym| DescribeConfigsSynonym {
            name,
            value: value.map(shown),
            source,
        };
        DescribeConfigsResourceResult {
            name: self.name,
            value: self.value.map(shown),
            read_only: self.read_only,
            config_source: self.source,
            is_sensitive: self.key.is_none_or(Key::is_sensitive),
            synonyms: synonyms.into_iter().map(wire).collect(),
            config_type: self.key.map_or(UNKNOWN, |key| wire_type(key.kind)),
            documentation: request
                .include_documentation
                .then(|| self.key.map(|key| Str::from_static(key.doc)))
                .flatten(),
        }
    }
}

/// Normalizes a config value, because Kafka shows the parsed value, not the text that was set.
fn normalize_value(key: Option<&Key>, value: String) -> String {
    match key.map(|it| it.kind) {
        Some(Type::Boolean) => value.to_lowercase(),
        Some(Type::Double) => value.parse::<f64>().map_or(value, |it| format!("{it:?}")),
        _ => value,
    }
}

/// The config type of an unknown key.
const UNKNOWN: i8 = 0;

fn wire_type(kind: Type) -> i8 {
    match kind {
        Type::Boolean => 1,
        Type::String => 2,
        Type::Int => 3,
        Type::Short => 4,
        Type::Long => 5,
        Type::Double => 6,
        Type::List => 7,
        Type::Class => 8,
        Type::Password => 9,
    }
}
