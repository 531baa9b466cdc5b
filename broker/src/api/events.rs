//! JanusEvents, a Janus-specific API. It relays the cluster events of the active controller.

use std::time::Duration;

use kafka::ErrorCode;
use kafka::events::{EventsRequest, EventsResponse};

use super::RequestContext;

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn read_controller_events(
    context: RequestContext,
    request: EventsRequest,
) -> EventsResponse {
    let Some(mut controller) = context.broker.membership.controller.client() else {
        return error_response(ErrorCode::NotController);
    };
    let request = grpc::ReadEventsRequest {
        cluster_id: context.broker.options.cluster_id.to_string(),
        process: request.process.cast_unsigned(),
        after: request.after.cast_unsigned(),
        ..Default::default()
    };
    match tokio::time::timeout(TIMEOUT, controller.read_events(request)).await {
        Ok(Ok(reply)) => {
            let grpc::ReadEventsReply { controller_id, page, .. } = reply.into_inner();
            EventsResponse { error_code: 0, controller_id, page }
        }
        Ok(Err(_)) => error_response(ErrorCode::NotController),
        Err(_) => error_response(ErrorCode::RequestTimedOut),
    }
}

pub(super) fn error_response(error: ErrorCode) -> EventsResponse {
    EventsResponse { error_code: error.code(), ..Default::default() }
}
