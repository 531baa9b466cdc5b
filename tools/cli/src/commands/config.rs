//! `janus config`: dynamic configuration of a running cluster, and what keys mean.

use admin_client::{Change, Resource};
use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use config::{Key, KeySupport as KeyUsage, Scope, UpdateMode};
use kafka::messages::describe_configs::DescribeConfigsResourceResult;
use serde::Serialize;
use serde_json::json;
use util::UsageError;

use crate::arguments::{GlobalOptions, parse_key_value};
use crate::output::{Format, Table, print_escaped};

/// View, update and explain configuration
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    Get(Get),
    Set(Set),
    Unset(Unset),
    Explain(Explain),
}

/// Show the configuration of a topic, a broker or a group
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus config get topic orders\n  janus config get broker 1 --all\n  \
    janus config get broker default"
)]
pub(crate) struct Get {
    #[command(flatten)]
    entity: ConfigResourceArgs,
    /// Show only this key
    key: Option<String>,
    /// Include keys that have their default value
    #[arg(short, long)]
    all: bool,
}

/// Set dynamic configuration; changes apply immediately and persist across restarts
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus config set topic orders retention.ms=3600000")]
pub(crate) struct Set {
    #[command(flatten)]
    entity: ConfigResourceArgs,
    /// Configuration entries to set
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_key_value)]
    settings: Vec<(String, String)>,
}

/// Reset configuration keys to their defaults
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus config unset topic orders retention.ms")]
pub(crate) struct Unset {
    #[command(flatten)]
    entity: ConfigResourceArgs,
    /// Configuration keys to reset
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

/// Show the description, type and default of a key, or list all keys
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus config explain min.insync.replicas")]
pub(crate) struct Explain {
    /// Configuration key to describe
    key: Option<String>,
}

/// A config resource, such as a topic or a broker.
#[derive(Debug, Args)]
struct ConfigResourceArgs {
    /// Resource type
    kind: EntityKind,
    /// Topic name, group ID, broker ID, or `default` for all brokers
    name: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum EntityKind {
    Topic,
    Broker,
    Group,
}

#[derive(Debug, Serialize)]
struct Setting {
    key: String,
    /// The config's value, or `None` if it is sensitive or unset.
    value: Option<String>,
    source: &'static str,
    read_only: bool,
}

impl Config {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Get(it) => it.run(common).await,
            Self::Set(it) => it.run(common).await,
            Self::Unset(it) => it.run(common).await,
            Self::Explain(it) => it.run(common),
        }
    }
}

impl ConfigResourceArgs {
    fn resource(&self) -> Result<Resource> {
        match (self.kind, self.name.as_str()) {
            (EntityKind::Topic, name) => Ok(Resource::topic(name)),
            (EntityKind::Group, name) => Ok(Resource::group(name)),
            (EntityKind::Broker, "default") => Ok(Resource::broker_default()),
            (EntityKind::Broker, id) => match id.parse() {
                Ok(id) => Ok(Resource::broker(id)),
                Err(_) => {
                    let reason = format!(
                        "invalid broker '{id}'; specify a node ID, or 'default' for all brokers"
                    );
                    Err(UsageError::new(reason).into())
                }
            },
        }
    }
}

impl Get {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let resource = self.entity.resource()?;
        let configs = common.connect().await?.describe_configs(&resource).await?;
        let mut settings: Vec<Setting> = configs.iter().map(to_setting).collect();
        match &self.key {
            Some(key) => {
                settings.retain(|setting| setting.key == *key);
                if settings.is_empty() {
                    anyhow::bail!(
                        "key '{key}' not found for {resource}; use `--all` to list all keys"
                    );
                }
            }
            None if !self.all => settings.retain(|setting| setting.source != "default"),
            None => {}
        }
        settings.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(common.output().print_json_or_table(&settings, || {
            let mut table = Table::new(["key", "value", "source", "read only"]);
            for it in &settings {
                let value = it.value.clone().unwrap_or_else(|| "-".to_owned());
                let read_only = if it.read_only { "yes" } else { "no" };
                table.add_row([it.key.clone(), value, it.source.to_owned(), read_only.to_owned()]);
            }
            table
        })?)
    }
}

fn to_setting(config: &DescribeConfigsResourceResult) -> Setting {
    Setting {
        key: config.name.to_string(),
        value: config.value.as_ref().map(|value| value.to_string()),
        source: match config.config_source {
            1 => "topic",
            2 => "broker",
            3 => "default of all brokers",
            4 => "file",
            5 => "default",
            7 => "client metrics",
            8 => "group",
            _ => "unknown",
        },
        read_only: config.read_only,
    }
}

impl Set {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let changes =
            self.settings.iter().map(|(key, value)| Change::Set(key.clone(), value.clone()));
        alter(common, &self.entity, changes.collect()).await
    }
}

impl Unset {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        alter(common, &self.entity, self.keys.into_iter().map(Change::Unset).collect()).await
    }
}

async fn alter(
    common: &GlobalOptions,
    entity: &ConfigResourceArgs,
    changes: Vec<Change>,
) -> Result<()> {
    let resource = entity.resource()?;
    common.connect().await?.alter_configs(&resource, &changes).await?;
    let keys: Vec<&str> = changes.iter().map(Change::key).collect();
    let ignored: Vec<&str> =
        keys.iter().copied().filter(|key| is_ignored(entity.kind, key)).collect();
    let document =
        json!({ "entity": resource.to_string(), "changed": keys, "without_effect": ignored });
    let output = common.output();
    output.print_json_or_message(&document, || {
        format!("changed {} of {resource}", keys.join(", "))
    })?;
    for key in ignored {
        output.note(format!("{key} was saved but has no effect in Janus"));
    }
    Ok(())
}

/// Whether a key is accepted only for Kafka compatibility and has no effect.
fn is_ignored(kind: EntityKind, key: &str) -> bool {
    let key = match kind {
        EntityKind::Topic => config::topic_key(key),
        EntityKind::Broker => config::known_key(key),
        EntityKind::Group => config::group_keys().find(|it| it.name == key),
    };
    key.is_some_and(|key| key.usage != KeyUsage::Used)
}

#[derive(Debug, Serialize)]
struct KeyExplanation {
    key: &'static str,
    of: &'static str,
    #[serde(rename = "type")]
    kind: String,
    default: Option<&'static str>,
    adapted_default: Option<&'static str>,
    valid: String,
    update: &'static str,
    doc: &'static str,
    /// For a topic config, the broker configs that supply its default.
    defaults_from: &'static [&'static str],
    used: bool,
    /// When a key that is not used is rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    rejected: Option<&'static str>,
}

impl Explain {
    fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let visible = |key: &&Key| key.usage != KeyUsage::Retired && !key.internal;
        let Some(name) = self.key else {
            let all: Vec<KeyExplanation> = all_keys().filter(visible).map(explain).collect();
            return Ok(output.print_json_or_table(&all, || {
                let mut table = Table::new(["key", "scope", "default", "description"]);
                for it in &all {
                    let default = it.adapted_default.or(it.default).unwrap_or("-").to_owned();
                    table.add_row([it.key.into(), it.of.into(), default, it.doc.into()]);
                }
                table
            })?);
        };
        // Collect every match, because a name may be both a server config and a topic config.
        let found: Vec<KeyExplanation> =
            all_keys().filter(|key| key.name == name).map(explain).collect();
        if found.is_empty() {
            let hint = match config::nearest_key_name(&name, all_keys()) {
                Some(nearest) => format!("did you mean {nearest}?"),
                None => "run `janus config explain` to list all keys".to_owned(),
            };
            return Err(UsageError::new(format!("unknown key '{name}'; {hint}")).into());
        }
        match output.format {
            Format::Json => Ok(output.print_json_or_table(&found, Table::default)?),
            _ => Ok(print_escaped(
                &found.iter().map(format_explanation).collect::<Vec<_>>().join("\n"),
            )?),
        }
    }
}

fn all_keys() -> impl Iterator<Item = &'static Key> {
    config::server_keys()
        .chain(config::topic_keys())
        .chain(config::group_keys())
        .chain(config::client_metrics_keys())
}

fn explain(key: &'static Key) -> KeyExplanation {
    KeyExplanation {
        key: key.name,
        of: match key.reader_scope() {
            Scope::Broker => "broker",
            Scope::Controller => "controller",
            Scope::Both => "broker and controller",
            Scope::Topic => "topic",
            Scope::Group => "group",
            Scope::ClientMetrics => "client metrics",
        },
        kind: key.kind.to_string().to_lowercase(),
        default: key.default,
        adapted_default: key.adapted_default,
        valid: key.check.to_string(),
        update: match (key.scope, key.update) {
            (Scope::Topic | Scope::Group | Scope::ClientMetrics, _) => "while it runs",
            (_, UpdateMode::ReadOnly) => "needs a restart",
            (_, UpdateMode::PerBroker) => "while it runs, for one broker",
            (_, UpdateMode::ClusterWide) => "while it runs, for one broker or all",
        },
        doc: key.doc,
        defaults_from: key.synonyms,
        used: key.usage == KeyUsage::Used,
        rejected: key.usage.rejection_condition(),
    }
}

fn format_explanation(it: &KeyExplanation) -> String {
    let mut text = format!("{} ({})\n  {}\n", it.key, it.of, it.doc);
    let default = it.adapted_default.or(it.default).unwrap_or("none");
    text += &format!("  type     {}\n  default  {default}\n", it.kind);
    if !it.valid.is_empty() {
        text += &format!("  valid    {}\n", it.valid);
    }
    if !it.defaults_from.is_empty() {
        text += &format!("  defaults to the broker's {}\n", it.defaults_from.join(", "));
    }
    // Text output shows the update mode "while it runs" as "dynamic". JSON output keeps the
    // original value, because it must stay stable.
    let update = it.update.replace("while it runs", "dynamic");
    text += &format!("  update   {update}\n");
    if let Some(condition) = it.rejected {
        text += &format!("  Janus does not implement this key, and rejects it {condition}.\n");
    } else if !it.used {
        text += "  This key is accepted for Kafka compatibility and has no effect in Janus.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_can_stop_a_server_is_not_said_to_have_no_effect() {
        for name in ["delegation.token.secret.key", "create.topic.policy.class.name"] {
            let text = format_explanation(&explain(config::server_key(name).unwrap()));
            assert!(text.contains("rejects it if") && !text.contains("no effect"), "{text}");
        }
    }

    #[test]
    fn an_explanation_says_what_a_key_is_and_where_its_default_comes_from() {
        let key = config::topic_key("retention.ms").unwrap();
        let text = format_explanation(&explain(key));
        assert!(text.contains("retention.ms (topic)"), "{text}");
        assert!(text.contains("defaults to the broker's log.retention.ms"), "{text}");
        assert!(text.contains("type     long"), "{text}");
    }

    #[test]
    fn a_broker_is_named_by_number_or_as_default() {
        let entity =
            |name: &str| ConfigResourceArgs { kind: EntityKind::Broker, name: name.into() };
        assert_eq!(entity("3").resource().unwrap(), Resource::broker(3));
        assert_eq!(entity("default").resource().unwrap(), Resource::broker_default());
        assert!(entity("three").resource().unwrap_err().is::<UsageError>());
    }
}
