//! FindCoordinator: the leader of the internal partition that a key belongs to.

use ::metadata::{ClusterImage, OFFSETS_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use kafka::messages::find_coordinator::Coordinator;
use kafka::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::lookup::endpoint_of;
use crate::internal_topics::{self, coordinator_partition};
use crate::share::ShareGroupsDisabled;

/// FindCoordinator's key types.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
const SHARE_FROM_VERSION: i16 = 6;

pub(super) async fn find_coordinator(
    context: RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    // Before version 4, the request has a single key instead of a list.
    let single = context.version < 4;
    let keys = if single { vec![request.key] } else { request.coordinator_keys };
    let topic = match request.key_type {
        GROUP => Some(OFFSETS_TOPIC),
        TRANSACTION => Some(TRANSACTION_STATE_TOPIC),
        SHARE if context.version >= SHARE_FROM_VERSION => Some(SHARE_GROUP_STATE_TOPIC),
        _ => None,
    };
    let broker = &context.broker;
    if let Some(topic) = topic.filter(|it| internal_topics::is_enabled(&broker.image(), it))
        && !keys.is_empty()
    {
        internal_topics::ensure_exists(&broker.settings, &broker.membership, topic).await;
    }
    let image = context.broker.membership.images.load_after_pending_fencing().await;
    let mut coordinators: Vec<Coordinator> =
        keys.into_iter().map(|key| find_one(&context, &image, topic, key)).collect();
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

fn find_one(
    context: &RequestContext,
    image: &ClusterImage,
    topic: Option<&str>,
    key: Str,
) -> Coordinator {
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
    let coordinator = match topic {
        None => return reject(ErrorCode::InvalidRequest),
        Some(topic) if internal_topics::is_enabled(image, topic) => {
            coordinator_partition(image, topic, &key)
                .filter(|it| !context.broker.self_fencing.is_stale_coordinator(it))
                .and_then(|it| it.leader)
        }
        Some(_) => {
            let error_message = Some(ShareGroupsDisabled.to_string().into());
            return Coordinator { error_message, ..reject(ErrorCode::InvalidRequest) };
        }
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
