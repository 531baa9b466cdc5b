//! UnregisterBroker: removes the registration of a decommissioned broker.

use std::time::Duration;

use kafka::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use metadata::Command;

use super::RequestContext;
use super::error::error_fields;
use super::forward::forward;

/// How long to wait for the controller. The request has no timeout field.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn unregister_broker(
    context: RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let command = Command::UnregisterBroker { id: request.broker_id };
    let mut outcomes = forward(&context, &[command], TIMEOUT).await;
    let outcome = outcomes.pop().expect("one outcome for each command");
    let (error_code, error_message) = error_fields(&outcome);
    UnregisterBrokerResponse { error_code, error_message, ..Default::default() }
}
