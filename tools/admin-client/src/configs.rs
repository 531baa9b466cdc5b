//! Dynamic configuration of topics, brokers and other resources.

use anyhow::{Context, Result, bail};
use kafka::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::{Client, check_error_code};

/// A config resource. `kind` is the protocol's resource type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    kind: i8,
    name: String,
    /// The broker that must receive the request. `None` means any.
    broker: Option<i32>,
}

/// A change to one config key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Set(String, String),
    Unset(String),
}

impl Resource {
    pub fn topic(name: &str) -> Self {
        Self { kind: 2, name: name.to_owned(), broker: None }
    }

    pub fn broker(id: i32) -> Self {
        Self { kind: 4, name: id.to_string(), broker: Some(id) }
    }

    /// The cluster-wide default broker config.
    pub fn broker_default() -> Self {
        Self { kind: 4, name: String::new(), broker: None }
    }

    pub fn group(name: &str) -> Self {
        Self { kind: 32, name: name.to_owned(), broker: None }
    }

    /// Clears the broker that requests for this resource are routed to, so that any broker may
    /// serve them.
    pub(crate) fn through_any_broker(self) -> Self {
        Self { broker: None, ..self }
    }

    pub(crate) fn describe_request(&self) -> DescribeConfigsRequest {
        DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: self.kind,
                resource_name: self.name.as_str().into(),
                configuration_keys: None,
            }],
            include_synonyms: true,
            ..Default::default()
        }
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.kind, self.name.as_str()) {
            (2, name) => write!(f, "topic '{name}'"),
            (4, "") => f.write_str("the cluster-wide broker defaults"),
            (4, id) => write!(f, "broker {id}"),
            (_, name) => write!(f, "group '{name}'"),
        }
    }
}

/// Finds the first of `names` that is not a known config key, and returns the most similar known
/// key as a suggestion.
pub fn suggestion_for_unknown_key<'a>(
    names: impl IntoIterator<Item = &'a str>,
) -> Option<&'static str> {
    let keys = || config::server_keys().chain(config::topic_keys()).chain(config::group_keys());
    let unknown = names.into_iter().find(|name| keys().all(|key| key.name != *name));
    config::nearest_key_name(unknown?, keys())
}

impl Change {
    /// The config key that this change applies to.
    pub fn key(&self) -> &str {
        let (Self::Set(key, _) | Self::Unset(key)) = self;
        key
    }
}

impl Client {
    /// Fetches every config of a resource, with its value and source.
    pub async fn describe_configs(
        &mut self,
        resource: &Resource,
    ) -> Result<Vec<DescribeConfigsResourceResult>> {
        let request = resource.describe_request();
        let response = match resource.broker {
            Some(id) => self.call_broker(id, &request).await?,
            None => self.call(&request).await?,
        };
        let result =
            response.results.into_iter().next().context("the broker returned an empty response")?;
        let what = format!("cannot read the configuration of {resource}");
        check_error_code(what, result.error_code, result.error_message.as_deref())?;
        Ok(result.configs)
    }

    /// Changes individual keys atomically.
    pub async fn alter_configs(&mut self, resource: &Resource, changes: &[Change]) -> Result<()> {
        let is_mistyped = |change: &&Change| {
            // Reject unknown broker configs here, because brokers would accept them as plugin
            // configs.
            resource.kind == 4
                && matches!(change, Change::Set(..))
                && config::known_key(change.key()).is_none()
        };
        if let Some(change) = changes.iter().find(is_mistyped) {
            let key = change.key();
            match suggestion_for_unknown_key([key]) {
                Some(meant) => {
                    bail!("unknown broker configuration key '{key}'; did you mean {meant}?")
                }
                None => bail!("unknown broker configuration key '{key}'"),
            }
        }
        let configs = changes.iter().map(|change| match change {
            Change::Set(name, value) => AlterableConfig {
                name: name.as_str().into(),
                config_operation: 0,
                value: Some(value.as_str().into()),
            },
            Change::Unset(name) => {
                AlterableConfig { name: name.as_str().into(), config_operation: 1, value: None }
            }
        });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource.kind,
                resource_name: resource.name.as_str().into(),
                configs: configs.collect(),
            }],
            validate_only: false,
        };
        let response = match resource.broker {
            Some(id) => self.call_broker(id, &request).await?,
            None => {
                let code = |response: &IncrementalAlterConfigsResponse| {
                    response.responses.first().map_or(0, |it| it.error_code)
                };
                self.call_controller_with_retries(&request, code).await?
            }
        };
        let result = response.responses.first().context("the broker returned an empty response")?;
        let what = format!("cannot change the configuration of {resource}");
        let outcome = check_error_code(what, result.error_code, result.error_message.as_deref());
        let meant = suggestion_for_unknown_key(changes.iter().map(Change::key));
        outcome.or_else(|error| match meant {
            Some(key) => bail!("{error:#}; did you mean {key}?"),
            None => Err(error),
        })
    }
}
