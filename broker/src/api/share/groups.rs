//! ShareGroupHeartbeat and ShareGroupDescribe.

use group_state::{GroupError, Name, Reply, Request, wire};
use kafka::messages::share_group_describe::DescribedGroup;
use kafka::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};

use super::check_enabled;
use crate::api::RequestContext;
use crate::api::budget::limit_duplicates;
use crate::api::groups::expect_reply;
use crate::api::metadata::GROUP_OPERATIONS;

pub(in crate::api) async fn heartbeat(
    context: RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    if let Err(error) = check_enabled(&context) {
        context.broker.share.log_rejected_member();
        let (error_code, error_message) = error.fields();
        return ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
    }
    let host = format!("/{}", context.caller.address.ip());
    let client = wire::Client { id: &context.client_id, host: &host };
    let heartbeat = Request::ConsumerHeartbeat(wire::convert_share_heartbeat(&request, client));
    let reply = context.broker.groups.call(&request.group_id, heartbeat).await;
    wire::share_heartbeat_response(
        &request.group_id,
        expect_reply!(reply, Reply::ConsumerHeartbeat),
    )
}

pub(in crate::api) async fn describe(
    context: RequestContext,
    mut request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    limit_duplicates(&mut request.group_ids, Clone::clone);
    let mut groups = Vec::new();
    for group_id in request.group_ids {
        if let Err(error) = check_enabled(&context) {
            let (error_code, error_message) = error.fields();
            groups.push(DescribedGroup {
                group_id,
                error_code,
                error_message,
                ..Default::default()
            });
            continue;
        }
        let id = Name::from(&*group_id);
        let reply =
            context.broker.groups.call(&id, Request::DescribeShareGroups(vec![id.clone()])).await;
        let found =
            expect_reply!(reply, Reply::DescribeShareGroups).pop().filter(|_| !id.is_empty());
        let mut group = wire::described_share_group(
            &id,
            found.map_or(Err(GroupError::InvalidGroupId), |it| it.1),
        );
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations = GROUP_OPERATIONS;
        }
        groups.push(group);
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}
