//! JanusEventHistory, a Janus-specific API. It returns the cluster events of this broker, or relays
//! those of a controller, from before their restarts too.

use std::time::Duration;

use bytes::Bytes;
use kafka::ErrorCode;
use kafka::event_history::{EventHistoryRequest, EventHistoryResponse};
use recorder::{AgedEvent, StoreEvent};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::RequestContext;
use crate::broker::Broker;

const TIMEOUT: Duration = Duration::from_millis(1500);

pub(super) async fn read(
    context: RequestContext,
    request: EventHistoryRequest,
) -> EventHistoryResponse {
    let (received, broker) = (Instant::now(), &*context.broker);
    let age_max_us = request.age_max_us.max(0).unsigned_abs();
    let read = match request.controller_id {
        EventHistoryRequest::THIS_BROKER => {
            let processes = serde_json::to_vec(&recorder::history(age_max_us, false));
            Ok((received, processes.expect("plain data is valid JSON").into()))
        }
        id => timeout(TIMEOUT, relay(broker, id, age_max_us))
            .await
            .unwrap_or(Err(ErrorCode::RequestTimedOut)),
    };
    let image = broker.image();
    match read {
        Ok((at, processes)) => EventHistoryResponse {
            error_code: 0,
            delay_us: (at - received).as_micros() as i64,
            brokers: image.brokers.keys().copied().collect(),
            controllers: image.controllers.keys().copied().collect(),
            processes,
        },
        Err(error) => error_response(error),
    }
}

/// Returns when controller `id` was asked, and its events.
async fn relay(broker: &Broker, id: i32, age_max_us: u64) -> Result<(Instant, Bytes), ErrorCode> {
    let connecting = broker.membership.controllers.connect(&broker.image(), id, TIMEOUT);
    let mut controller = connecting.await.ok_or(ErrorCode::NetworkException)?;
    let request = grpc::ReadEventsRequest {
        cluster_id: broker.options.cluster_id.to_string(),
        history_age_max_us: Some(age_max_us),
        has_store_events: true,
        ..Default::default()
    };
    let asked = Instant::now();
    let reply = controller.read_events(request).await.map_err(|_| ErrorCode::NetworkException)?;
    match reply.into_inner() {
        reply if reply.controller_id != id => Err(ErrorCode::NetworkException),
        reply => Ok((asked, reply.history)),
    }
}

/// Removes from a controller's store events the topics that `is_visible` rejects.
pub(super) fn hide_topics(response: &mut EventHistoryResponse, is_visible: impl Fn(&str) -> bool) {
    // The other events stay JSON, so that those of a later release pass through unchanged.
    #[derive(Serialize, Deserialize)]
    struct Process {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        store: Vec<AgedEvent<StoreEvent>>,
        #[serde(flatten)]
        rest: serde_json::Map<String, serde_json::Value>,
    }
    if response.error_code != 0 {
        return;
    }
    let Ok(mut processes) = serde_json::from_slice::<Vec<Process>>(&response.processes) else {
        *response = error_response(ErrorCode::UnsupportedVersion);
        return;
    };
    for it in processes.iter_mut().flat_map(|it| &mut it.store) {
        it.event.hide_topics(&is_visible);
    }
    response.processes = serde_json::to_vec(&processes).expect("plain data is valid JSON").into();
}

pub(super) fn error_response(error: ErrorCode) -> EventHistoryResponse {
    EventHistoryResponse { error_code: error.code(), ..Default::default() }
}
