//! FindCoordinator: the leader of the internal partition that a key belongs to.

use ::metadata::{ClusterImage, OFFSETS_TOPIC, Partition, TRANSACTION_STATE_TOPIC};
use kafka::messages::find_coordinator::Coordinator;
use kafka::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::lookup::endpoint_of;
use super::topics_on_demand::ensure_internal_topic;
use crate::groups::offsets_partition;
use crate::transactions::{are_transactions_enabled, state_partition};

/// FindCoordinator's key types.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) async fn find_coordinator(
    context: RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    // Before version 4, the request has a single key instead of a list.
    let single = context.version < 4;
    let keys = if single { vec![request.key] } else { request.coordinator_keys };
    match request.key_type {
        GROUP => ensure_internal_topic(&context, OFFSETS_TOPIC).await,
        TRANSACTION if are_transactions_enabled(&context.broker.image()) && !keys.is_empty() => {
            ensure_internal_topic(&context, TRANSACTION_STATE_TOPIC).await
        }
        _ => {}
    }
    let image = context.broker.membership.images.load_after_pending_fencing().await;
    let mut coordinators: Vec<Coordinator> =
        keys.into_iter().map(|key| find_one(&context, &image, request.key_type, key)).collect();
    if !single {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let one = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: one.error_code,
        error_message: one.error_message,
        node_id: one.node_id,
        host: one.host,
        port: one.port,
        ..Default::default()
    }
}

fn find_one(context: &RequestContext, image: &ClusterImage, key_type: i8, key: Str) -> Coordinator {
    let reject = |code: ErrorCode| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: code.code(),
        error_message: Some(Str::from_static(code.message())),
        ..Default::default()
    };
    // Do not return this broker as the coordinator if its metadata may be stale and another broker
    // may have taken over. Otherwise clients would be directed here forever.
    let leader = |partition: &Partition| {
        partition.leader.filter(|_| !context.broker.self_fencing.is_stale_coordinator(partition))
    };
    let coordinator = match key_type {
        GROUP => offsets_partition(image, &key).and_then(leader),
        TRANSACTION if are_transactions_enabled(image) => {
            state_partition(image, &key).and_then(leader)
        }
        // Transactions are disabled. Return this broker as the coordinator, so that the client
        // fails on the following InitProducerId. Some clients would retry a FindCoordinator error
        // forever.
        TRANSACTION => Some(context.broker.options.id),
        SHARE => {
            let error_message = Some(Str::from_static("Janus does not support share groups."));
            return Coordinator { error_message, ..reject(ErrorCode::InvalidRequest) };
        }
        _ => return reject(ErrorCode::InvalidRequest),
    };
    let endpoint = coordinator.and_then(|id| endpoint_of(image, id, &context.caller.listener));
    match endpoint {
        Some((broker, host, port)) => Coordinator {
            key,
            node_id: broker.id,
            host: Str::from(host),
            port: i32::from(port),
            ..Default::default()
        },
        None => reject(ErrorCode::CoordinatorNotAvailable),
    }
}
