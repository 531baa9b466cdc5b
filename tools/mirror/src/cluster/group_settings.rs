//! Reads and changes the dynamic settings of groups.

use std::collections::BTreeMap;

use kafka::ErrorCode;
use kafka::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};
use mirror_protocol::Failure;
use security::Operation;

use super::{Cluster, Outcomes};
use crate::error::{MirrorError, Result, check, quoted};

const GROUP_RESOURCE: i8 = 32;
/// The source of a value that was set for the group.
const DYNAMIC_GROUP_CONFIG: i8 = 8;
const SET: i8 = 0;
const DELETE: i8 = 1;
const GROUPS_PER_REQUEST: usize = 100;

/// The value that is set for a group, or `None` if the default applies, by the setting's name.
pub(crate) type GroupSettings = BTreeMap<String, Option<String>>;

impl Cluster {
    /// The groups that have settings. `None` before Kafka 4.1, or without DescribeConfigs on the cluster.
    pub(crate) async fn groups_with_settings(&self) -> Result<Option<Vec<String>>> {
        let request = ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] };
        let response = match self.ask_any(&request).await {
            Err(error) if !error.is_retriable() => return Ok(None),
            response => response?,
        };
        if let Err(error) = check(self.side, "list the groups' settings", response.error_code) {
            return if error.is_retriable() { Err(error) } else { Ok(None) };
        }
        let groups =
            response.config_resources.iter().filter(|it| it.resource_type == GROUP_RESOURCE);
        Ok(Some(groups.map(|it| it.resource_name.to_string()).collect()))
    }

    /// Before Kafka 4.0, groups have no settings.
    pub(crate) async fn group_settings(&self, groups: &[&str]) -> Outcomes<GroupSettings> {
        let mut outcomes = Outcomes::new();
        for chunk in groups.chunks(GROUPS_PER_REQUEST) {
            let resources = chunk.iter().map(|name| DescribeConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: (*name).into(),
                configuration_keys: None,
            });
            let request =
                DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
            let found = self.ask_any(&request).await.map(|response| {
                let each = response.results.iter();
                each.map(|it| (it.resource_name.to_string(), self.read_settings(it))).collect()
            });
            outcomes.extend(self.outcome_of_each(chunk, found));
        }
        outcomes
    }

    fn read_settings(&self, found: &DescribeConfigsResult) -> Result<GroupSettings> {
        if found.error_code == ErrorCode::InvalidRequest.code() {
            return Ok(GroupSettings::new());
        }
        let (group, needed) = (&found.resource_name, Operation::DescribeConfigs);
        self.check_group(group, needed, "read the settings", found.error_code)?;
        let each = found.configs.iter().map(|it| {
            let value = it.value.as_deref().filter(|_| it.config_source == DYNAMIC_GROUP_CONFIG);
            (it.name.to_string(), value.map(str::to_owned))
        });
        Ok(each.collect())
    }

    pub(crate) async fn set_group_settings(
        &self,
        group: &str,
        changes: &GroupSettings,
    ) -> Result<()> {
        let configs = changes.iter().map(|(name, value)| AlterableConfig {
            name: name.as_str().into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.as_deref().map(Into::into),
        });
        let resource = AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.into(),
            configs: configs.collect(),
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let result = self.call_any(&request).await?.responses.pop();
        let result = result.ok_or(MirrorError::incomplete_response(self.side))?;
        match (ErrorCode::from(result.error_code), result.error_message.as_deref()) {
            (code @ ErrorCode::InvalidConfig, Some(message)) => {
                let action = format!("change the settings of group {}", quoted(group));
                Err(MirrorError::of_failure(self.side, action, &Failure::new(code, message)))
            }
            (code, _) => {
                self.check_group(group, Operation::AlterConfigs, "change the settings", code.code())
            }
        }
    }
}
