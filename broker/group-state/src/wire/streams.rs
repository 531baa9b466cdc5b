//! Converts StreamsGroupHeartbeat messages for the coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::messages::streams_group_heartbeat::{
    self as message, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use kafka::{ErrorCode, Str};

use super::{Client, error_message, to_name, to_wire_string};
use crate::Name;
use crate::reply::{GroupError, StreamsError};
use crate::stream_task::{TaskId, TaskRole, Tasks, by_subtopology};
use crate::streams_messages::{Endpoint, Endpoints, StreamsHeartbeat, StreamsHeartbeatReply};
use crate::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// How often members report their task offsets, as in Kafka.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// Kafka's default. Members only use it for warm-up tasks, which are never assigned.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

impl From<&StreamsError> for ErrorCode {
    fn from(error: &StreamsError) -> Self {
        match error {
            StreamsError::Group(error) => (*error).into(),
            StreamsError::Topology(error) => error.into(),
        }
    }
}

pub fn convert_streams_heartbeat(
    request: &StreamsGroupHeartbeatRequest,
    client: Client<'_>,
) -> Result<StreamsHeartbeat, GroupError> {
    let offset = |it: &message::TaskOffset| {
        (TaskId::new(to_name(&it.subtopology_id), it.partition), it.offset)
    };
    Ok(StreamsHeartbeat {
        member_id: to_name(&request.member_id),
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(to_name),
        rack_id: request.rack_id.as_ref().map(to_name),
        client_id: client.id.into(),
        client_host: client.host.into(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topology: request.topology.as_ref().map(|it| Arc::new(topology(it))),
        owned: owned_tasks(request)?,
        process_id: request.process_id.as_ref().map(to_name),
        endpoint: (request.user_endpoint.as_ref())
            .map(|it| Endpoint { host: to_name(&it.host), port: it.port }),
        client_tags: request.client_tags.as_ref().map(|it| it.iter().map(key_value).collect()),
        task_offsets: request.task_offsets.as_ref().map(|it| it.iter().map(offset).collect()),
        endpoints_epoch: request.endpoint_information_epoch,
        shutdown_application: request.shutdown_application,
    })
}

fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Result<Option<Tasks>, GroupError> {
    let lists = match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
        (Some(active), Some(standby), Some(warmup)) => [active, standby, warmup],
        (None, None, None) => return Ok(None),
        _ => return Err(GroupError::InvalidRequest("either all task lists are null, or none")),
    };
    let mut tasks = Tasks::new();
    for (role, list) in TaskRole::ALL.into_iter().zip(lists) {
        for ids in list {
            let id = to_name(&ids.subtopology_id);
            tasks
                .extend(ids.partitions.iter().map(|it| TaskId::new(id.clone(), *it).in_role(role)));
        }
    }
    Ok(Some(tasks))
}

fn topology(topology: &message::Topology) -> Topology {
    let names = |names: &[Str]| names.iter().map(to_name).collect();
    let topic = |it: &message::TopicInfo| InternalTopic {
        name: to_name(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        configs: it.topic_configs.iter().map(key_value).collect(),
    };
    let group = |it: &message::CopartitionGroup| CopartitionGroup {
        source_topics: it.source_topics.clone(),
        source_patterns: it.source_topic_regex.clone(),
        repartition_sources: it.repartition_source_topics.clone(),
    };
    let subtopologies = topology.subtopologies.iter().map(|it| Subtopology {
        id: to_name(&it.subtopology_id),
        source_topics: names(&it.source_topics),
        source_patterns: names(&it.source_topic_regex),
        changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
        repartition_sinks: names(&it.repartition_sink_topics),
        repartition_sources: it.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: it.copartition_groups.iter().map(group).collect(),
    });
    Topology { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}

fn key_value(entry: &message::KeyValue) -> (Name, Name) {
    (to_name(&entry.key), to_name(&entry.value))
}

pub fn streams_heartbeat_response(
    request: &StreamsGroupHeartbeatRequest,
    reply: Result<StreamsHeartbeatReply, StreamsError>,
) -> StreamsGroupHeartbeatResponse {
    let reply = match reply {
        Ok(reply) => reply,
        Err(error) => {
            return StreamsGroupHeartbeatResponse {
                error_code: ErrorCode::from(&error).code(),
                error_message: Some(match error {
                    StreamsError::Group(error) => error_message(&request.group_id, error),
                    StreamsError::Topology(error) => error.to_string().into(),
                }),
                ..Default::default()
            };
        }
    };
    let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
        let ids = by_subtopology(reply.assignment.as_ref()?, role).map(|(id, partitions)| {
            message::ResponseTaskIds { subtopology_id: to_wire_string(id), partitions }
        });
        Some(ids.collect())
    });
    let statuses = reply.statuses.iter().map(|it| {
        // A status can name a member, whose id may fill a string by itself.
        let detail = it.to_string();
        let status_detail = detail[..detail.floor_char_boundary(4_000)].into();
        message::Status { status_code: it.code(), status_detail }
    });
    let (endpoints, has_left) = (reply.endpoints.as_deref(), reply.member_epoch < 0);
    StreamsGroupHeartbeatResponse {
        member_id: request.member_id.clone(),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        task_offset_interval_ms: if has_left { 0 } else { TASK_OFFSET_INTERVAL_MS },
        acceptable_recovery_lag: if has_left { -1 } else { ACCEPTABLE_RECOVERY_LAG },
        status: Some(statuses.collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: endpoints
            .map_or(request.endpoint_information_epoch, |it| it.epoch),
        partitions_by_user_endpoint: endpoints.map(partitions_by_endpoint),
        ..Default::default()
    }
}

fn partitions_by_endpoint(endpoints: &Endpoints) -> Vec<message::EndpointToPartitions> {
    let partitions = |topics: &BTreeMap<Name, BTreeSet<i32>>| {
        Vec::from_iter(topics.iter().map(|(topic, partitions)| message::TopicPartition {
            topic: to_wire_string(topic),
            partitions: partitions.iter().copied().collect(),
        }))
    };
    Vec::from_iter(endpoints.members.iter().map(|it| message::EndpointToPartitions {
        user_endpoint: message::ResponseEndpoint {
            host: to_wire_string(&it.endpoint.host),
            port: it.endpoint.port,
        },
        active_partitions: partitions(&it.active),
        standby_partitions: partitions(&it.standby),
    }))
}
