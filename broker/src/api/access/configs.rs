//! The authorization rules for requests that read or change configuration.

use kafka::ErrorCode;
use kafka::messages::*;
use security::Operation;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, append_denied, error_message, remove_denied,
};
use crate::api::config_resource::ResourceType;

fn authorize_config_resource(
    gate: &RequestAuthorizer,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match ResourceType::parse(resource_type).map_err(|error| error.code)? {
        ResourceType::Topic => gate.check_topic(operation, name),
        ResourceType::Group => gate.check_group(operation, name),
        ResourceType::Broker | ResourceType::BrokerLogger | ResourceType::ClientMetrics => {
            gate.check_cluster(operation)
        }
    }
}

macro_rules! per_resource {
    ($request:ty, $operation:ident, $results:ident: $result:ty $(, $empty:ident)?) => {
        impl Authorize for $request {
            fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
                type Denial = $result;
                let denied = remove_denied(
                    &mut self.resources,
                    |it| authorize_config_resource(gate, Operation::$operation, it.resource_type, &it.resource_name),
                    |it, error| Denial {
                        error_code: error.code(),
                        error_message: error_message(error),
                        resource_type: it.resource_type,
                        resource_name: it.resource_name.clone(),
                        $($empty: Vec::new(),)?
                    },
                );
                append_denied(denied, |response| &mut response.$results)
            }
        }
    };
}

per_resource!(DescribeConfigsRequest, DescribeConfigs, results: describe_configs::DescribeConfigsResult, configs);
per_resource!(AlterConfigsRequest, AlterConfigs, responses: alter_configs::AlterConfigsResourceResponse);
per_resource!(
    IncrementalAlterConfigsRequest,
    AlterConfigs,
    responses: incremental_alter_configs::AlterConfigsResourceResponse
);
