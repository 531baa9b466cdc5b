//! `janus quotas`: lists, sets and removes client quotas.

use admin_client::check_error_code;
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use kafka::Str;
use kafka::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use kafka::messages::describe_client_quotas::ComponentData;
use kafka::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use security::{QuotaEntity, QuotaKey, Rate};
use serde_json::{Value, json};
use util::UsageError;

use crate::arguments::{GlobalOptions, parse_key_value};
use crate::output::Table;

/// List, set and remove client quotas
#[derive(Debug, Subcommand)]
pub(crate) enum Quotas {
    /// List quotas
    #[command(after_help = "Examples:\n  janus quotas list\n  janus quotas list --user alice")]
    List(QuotaEntityArgs),
    /// Set quotas of a user, a client ID, a combination of both, or an IP address
    #[command(
        after_help = "Examples:\n  janus quotas set --user alice producer_byte_rate=1048576\n  \
        janus quotas set --default-user request_percentage=50 controller_mutation_rate=10"
    )]
    Set {
        #[command(flatten)]
        entity: QuotaEntityArgs,
        /// Quotas to set: producer_byte_rate, consumer_byte_rate, request_percentage,
        /// controller_mutation_rate or connection_creation_rate
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_quota)]
        quotas: Vec<(QuotaKey, Rate)>,
    },
    /// Remove quotas
    #[command(
        visible_alias = "remove",
        after_help = "Example:\n  janus quotas unset --user alice producer_byte_rate"
    )]
    Unset {
        #[command(flatten)]
        entity: QuotaEntityArgs,
        /// The quotas to remove
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<QuotaKey>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct QuotaEntityArgs {
    /// Select the quotas of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Select the default quota for users that have none of their own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Select the quotas of this client ID
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Select the default quota for client IDs that have none of their own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// Select the quotas of this IP address
    #[arg(long, value_name = "IP")]
    ip: Option<String>,
    /// Select the default quota for IP addresses that have none of their own
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

impl QuotaEntityArgs {
    fn parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let parts = [
            (QuotaEntity::USER, &self.user, self.default_user),
            (QuotaEntity::CLIENT_ID, &self.client_id, self.default_client_id),
            (QuotaEntity::IP, &self.ip, self.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, default)| name.is_some() || *default);
        given.map(|(kind, name, _)| (kind, name.as_deref()))
    }
}

impl Quotas {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (entity, changes): (_, Vec<_>) = match self {
            Self::List(filter) => return list(common, &filter).await,
            Self::Set { entity, quotas } => {
                entity.user.as_deref().map_or(Ok(()), super::users::reject_principal)?;
                (entity, quotas.into_iter().map(|(key, rate)| (key, Some(rate))).collect())
            }
            Self::Unset { entity, keys } => {
                (entity, keys.into_iter().map(|key| (key, None)).collect())
            }
        };
        let entity = QuotaEntity::from_parts(entity.parts()).map_err(|error| {
            UsageError::new(format!(
                "{error}; use --user, --client-id, --ip or their --default-* forms"
            ))
        })?;
        alter(common, &entity, &changes).await
    }
}

async fn alter(
    common: &GlobalOptions,
    entity: &QuotaEntity,
    changes: &[(QuotaKey, Option<Rate>)],
) -> Result<()> {
    let mut entry = EntryData::default();
    for (kind, name) in entity.parts() {
        entry
            .entity
            .push(EntityData { entity_type: kind.into(), entity_name: name.map(Str::from) });
    }
    for (key, rate) in changes {
        rate.map_or(Ok(()), |rate| entity.validate(*key, rate))
            .map_err(|error| UsageError::new(error.to_string()))?;
        entry.ops.push(OpData {
            key: key.name().into(),
            value: rate.map_or(0.0, Rate::get),
            remove: rate.is_none(),
        });
    }
    let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
    let mut client = common.connect().await?;
    let response = client
        .call_controller_with_retries(&request, |it| {
            it.entries.first().map_or(0, |it| it.error_code)
        })
        .await?;
    let result = response.entries.first().context("the broker returned an empty response")?;
    check_error_code(
        format!("cannot change the quotas of {entity}"),
        result.error_code,
        result.error_message.as_deref(),
    )?;
    let rows: Vec<Value> = changes
        .iter()
        .map(|(key, rate)| quota_json(entity, key.name(), rate.map(Rate::get)))
        .collect();
    Ok(common
        .output()
        .print_json_or_message(&rows, || format!("changed the quotas of {entity}"))?)
}

async fn list(common: &GlobalOptions, filter: &QuotaEntityArgs) -> Result<()> {
    // Match type 0 is an exact name, and 1 is the default entity.
    let components = filter.parts().map(|(kind, name)| ComponentData {
        entity_type: kind.into(),
        match_type: name.is_none().into(),
        r#match: name.map(Str::from),
    });
    let request = DescribeClientQuotasRequest { components: components.collect(), strict: false };
    let response = common.connect().await?.call(&request).await?;
    check_error_code("cannot list quotas", response.error_code, response.error_message.as_deref())?;
    let mut quotas = std::collections::BTreeMap::new();
    for entry in response.entries.into_iter().flatten() {
        let entity = QuotaEntity::from_parts(
            entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref())),
        )?;
        quotas
            .extend(entry.values.iter().map(|it| ((entity.clone(), it.key.to_string()), it.value)));
    }
    let rows: Vec<Value> =
        quotas.iter().map(|((entity, key), value)| quota_json(entity, key, Some(*value))).collect();
    Ok(common.output().print_json_or_table(&rows, || {
        let mut table = Table::new(["entity", "key", "value"]);
        for ((entity, key), value) in &quotas {
            table.add_row([entity.to_string(), key.as_str().to_owned(), value.to_string()]);
        }
        table
    })?)
}

/// Formats one quota as JSON. A null entity name means the default quota.
fn quota_json(entity: &QuotaEntity, key: &str, value: Option<f64>) -> Value {
    json!({ "entity": Value::from_iter(entity.parts()), "key": key, "value": value })
}

fn parse_quota(text: &str) -> Result<(QuotaKey, Rate)> {
    let (key, value) = parse_key_value(text)?;
    Ok((key.parse()?, value.try_into()?))
}
