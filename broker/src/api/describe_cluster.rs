//! DescribeCluster: the cluster id, the brokers, and the broker that clients use as controller.

use kafka::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::error::ApiError;
use super::lookup::endpoint_of;
use super::metadata::{CLUSTER_OPERATIONS, OPERATIONS_UNKNOWN, controller_for_clients};

/// KIP-919: the type of endpoint that the client expects to be connected to.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(super) async fn describe_cluster(
    context: RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            return error_response(ApiError::new(
                ErrorCode::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of \
                 type CONTROLLER",
            ));
        }
        other => {
            return error_response(ApiError::new(
                ErrorCode::UnsupportedEndpointType,
                format!("Unsupported endpoint type {other}"),
            ));
        }
    }
    let image = context.broker.image();
    let shown = image.brokers.values().filter(|it| !it.fenced || request.include_fenced_brokers);
    let brokers = shown
        .filter_map(|it| endpoint_of(&image, it.id, &context.caller.listener))
        .map(|(broker, host, port)| DescribeClusterBroker {
            broker_id: broker.id,
            host: Str::from(host),
            port: i32::from(port),
            rack: broker.rack.as_deref().map(Str::from),
            is_fenced: broker.fenced,
        })
        .collect();
    DescribeClusterResponse {
        cluster_id: Str::from(&*context.broker.options.cluster_id),
        controller_id: controller_for_clients(&image, &context),
        brokers,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            CLUSTER_OPERATIONS
        } else {
            OPERATIONS_UNKNOWN
        },
        ..Default::default()
    }
}

fn error_response(error: ApiError) -> DescribeClusterResponse {
    let (error_code, error_message) = error.fields();
    DescribeClusterResponse { error_code, error_message, ..Default::default() }
}
