//! The authorization rules for streams groups. The handler authorizes the creation of internal topics.

use kafka::messages::streams_group_describe::DescribedGroup;
use kafka::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
};
use kafka::{ErrorCode, Str};
use security::Operation::{Describe, Read};
use security::ResourceType::Group;

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, error_message, filter_response, remove_denied,
    requires,
};

/// Every topic of a request's or a response's topology.
macro_rules! topics_of {
    ($subtopologies:expr) => {
        $subtopologies.flat_map(|it| {
            let internal = it.state_changelog_topics.iter().chain(&it.repartition_source_topics);
            let named = it.source_topics.iter().chain(&it.repartition_sink_topics);
            named.chain(internal.map(|topic| &topic.name))
        })
    };
}

requires!(
    StreamsGroupHeartbeatRequest,
    |it, gate| {
        let mut topics = topics_of!(it.topology.iter().flat_map(|it| &it.subtopologies));
        gate.check_group(Read, &it.group_id)
            .and_then(|()| topics.try_for_each(|name| gate.check_topic(Describe, name)))
    },
    error_message
);

impl Authorize for StreamsGroupDescribeRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<StreamsGroupDescribeResponse> {
        let denial = |id: &Str, error: ErrorCode| DescribedGroup {
            group_id: id.clone(),
            error_code: error.code(),
            error_message: error_message(error),
            ..Default::default()
        };
        let denied =
            remove_denied(&mut self.group_ids, |id| gate.check_group(Describe, id), denial);
        let include_operations = self.include_authorized_operations;
        filter_response(move |response: &mut StreamsGroupDescribeResponse, gate| {
            for group in response.groups.iter_mut().filter(|it| it.error_code == 0) {
                let subtopologies =
                    group.topology.iter().flat_map(|it| &it.subtopologies).flatten();
                let visible =
                    topics_of!(subtopologies).try_for_each(|it| gate.check_topic(Describe, it));
                if let Err(error) = visible {
                    *group = denial(&group.group_id, error);
                } else if include_operations {
                    group.authorized_operations =
                        gate.authorized_operations(Group, &group.group_id);
                }
            }
            response.groups.splice(..0, denied);
        })
    }
}
