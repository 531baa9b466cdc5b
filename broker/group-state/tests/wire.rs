//! Tests the conversions in `group_state::wire` for every supported request and response version.

use std::collections::BTreeSet;

use bytes::Bytes;
use group_state::reply::{
    DescribedGroup, DescribedMember, FetchedOffset, JoinReply, JoinSuccess, JoinedMember,
    ListedGroup, MemberLeaveResult, PartitionResult, SyncSuccess,
};
use group_state::wire::{self, Client, Topic};
use group_state::{ClassicGroupState, GroupError, Name, Request, TopicPartitions};
use kafka::messages::*;
use kafka::{Decoder, Encoder, ErrorCode, Message, Str};
use uuid::Uuid;

/// Encodes and decodes a message in the given version.
fn round_trip<M: Message>(message: &M, version: i16) -> M {
    let mut encoder = Encoder::new();
    message.encode(&mut encoder, version).unwrap();
    M::decode(&mut Decoder::new(encoder.finish().to_bytes()), version).unwrap()
}

fn resolve_topic(name: &str, id: Uuid) -> Result<Topic, ErrorCode> {
    match (name, id.as_u128()) {
        ("t", _) | (_, 7) => Ok(Topic { name: "t".into(), id: Uuid::from_u128(7), partitions: 2 }),
        ("", _) => Err(ErrorCode::UnknownTopicId),
        _ => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

#[test]
fn join_group_converts_in_all_versions() {
    let client = Client { id: "c", host: "/127.0.0.1" };
    for version in JoinGroupRequest::VERSIONS {
        let request = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10,
            rebalance_timeout_ms: if version == 0 { -1 } else { 20 },
            member_id: "m".into(),
            group_instance_id: (version >= 5).then(|| "i".into()),
            protocol_type: "consumer".into(),
            protocols: vec![join_group::JoinGroupRequestProtocol {
                name: "range".into(),
                metadata: Bytes::from("meta"),
            }],
            reason: Some("why".into()),
        };
        let join = wire::convert_join_request(
            &round_trip(&request, version),
            version,
            client,
            Uuid::nil(),
        );
        assert_eq!(join.rebalance_timeout_ms, if version == 0 { 10 } else { 20 });
        assert_eq!(join.group_instance_id.is_some(), version >= 5);
        assert_eq!(join.reason.is_some(), version >= 8);
        assert_eq!((&*join.client_id, &*join.client_host), ("c", "/127.0.0.1"));
        assert_eq!(&*join.protocols[0].metadata, b"meta");

        let rejected =
            JoinReply { member_id: "m".into(), result: Err(GroupError::UnknownMemberId) };
        let response = round_trip(&wire::join_response(&rejected, version), version);
        assert_eq!(response.error_code, ErrorCode::UnknownMemberId as i16);
        assert_eq!(response.generation_id, -1);

        let joined = JoinSuccess {
            generation_id: 3,
            protocol_type: Some("consumer".into()),
            protocol_name: None,
            leader: "m".into(),
            skip_assignment: version >= 9,
            members: vec![JoinedMember {
                member_id: "m".into(),
                group_instance_id: Some("i".into()),
                metadata: Bytes::from("meta"),
            }],
        };
        let reply = JoinReply { member_id: "m".into(), result: Ok(joined) };
        let response = round_trip(&wire::join_response(&reply, version), version);
        assert_eq!((response.error_code, response.generation_id), (0, 3));
        assert_eq!(response.protocol_name, (version < 7).then(Str::new), "null is a newer thing");
        assert_eq!(response.members[0].group_instance_id.is_some(), version >= 5);
    }
}

#[test]
fn sync_heartbeat_and_leave_convert_in_all_versions() {
    for version in SyncGroupRequest::VERSIONS {
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: 2,
            member_id: "m".into(),
            protocol_name: Some("range".into()),
            assignments: vec![sync_group::SyncGroupRequestAssignment {
                member_id: "m".into(),
                assignment: Bytes::from("x"),
            }],
            ..Default::default()
        };
        let sync = wire::convert_sync_request(&round_trip(&request, version), version);
        assert_eq!(sync.protocol_name.is_some(), version >= 5);
        assert_eq!(sync.assignments, vec![(Name::from("m"), Bytes::from("x"))]);
        let synced = SyncSuccess {
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignment: Bytes::from("x"),
        };
        let response = round_trip(&wire::sync_response(&Ok(synced)), version);
        assert_eq!((response.error_code, &*response.assignment), (0, &b"x"[..]));
        let response =
            round_trip(&wire::sync_response(&Err(GroupError::RebalanceInProgress)), version);
        assert_eq!(response.error_code, ErrorCode::RebalanceInProgress as i16);
    }
    for version in HeartbeatRequest::VERSIONS {
        let request =
            HeartbeatRequest { group_id: "g".into(), generation_id: 2, ..Default::default() };
        assert_eq!(
            wire::convert_heartbeat_request(&round_trip(&request, version)).generation_id,
            2
        );
        let response = wire::heartbeat_response(Err(GroupError::IllegalGeneration));
        assert_eq!(round_trip(&response, version).error_code, ErrorCode::IllegalGeneration as i16);
    }
    for version in LeaveGroupRequest::VERSIONS {
        let mut request = LeaveGroupRequest { group_id: "g".into(), ..Default::default() };
        match version {
            ..=2 => request.member_id = "m".into(),
            _ => {
                request.members = vec![leave_group::MemberIdentity {
                    member_id: "m".into(),
                    group_instance_id: Some("i".into()),
                    reason: None,
                }]
            }
        }
        let leave = wire::convert_leave_request(&round_trip(&request, version), version);
        assert_eq!(&*leave.members[0].member_id, "m");
        let left = MemberLeaveResult {
            member_id: "m".into(),
            group_instance_id: None,
            result: Err(GroupError::FencedInstanceId),
        };
        let response = round_trip(&wire::leave_response(&Ok(vec![left]), version), version);
        let fenced = ErrorCode::FencedInstanceId as i16;
        // Up to LeaveGroup version 2, the member's error is at the top level of the response. Later
        // versions have one error per member.
        match version {
            ..=2 => assert_eq!(response.error_code, fenced),
            _ => assert_eq!((response.error_code, response.members[0].error_code), (0, fenced)),
        }
        let rejected = Err(GroupError::NotCoordinator);
        let response = round_trip(&wire::leave_response(&rejected, version), version);
        assert_eq!(response.error_code, ErrorCode::NotCoordinator as i16);
    }
}

#[test]
fn offset_commit_converts_in_all_versions() {
    for version in OffsetCommitRequest::VERSIONS {
        let topic = |name: &str, id: u128| offset_commit::OffsetCommitRequestTopic {
            name: name.into(),
            topic_id: Uuid::from_u128(id),
            partitions: vec![offset_commit::OffsetCommitRequestPartition {
                partition_index: 1,
                committed_offset: 5,
                committed_leader_epoch: 4,
                committed_metadata: None,
            }],
        };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: 2,
            member_id: "m".into(),
            group_instance_id: None,
            retention_time_ms: 9,
            topics: vec![topic("t", 7), topic("gone", 8)],
        };
        let (commit, rejected) = wire::convert_offset_commit_request(
            &round_trip(&request, version),
            version,
            resolve_topic,
        );
        assert_eq!(commit.retention_time_ms, (version <= 4).then_some(9));
        assert_eq!(commit.topics.len(), 1);
        assert_eq!((&*commit.topics[0].topic, commit.topics[0].topic_id.as_u128()), ("t", 7));
        let partition = &commit.topics[0].partitions[0];
        assert_eq!((partition.partition, partition.offset), (1, 5));
        assert_eq!(partition.leader_epoch, if version >= 6 { 4 } else { -1 });

        let reply = [TopicPartitions {
            topic: "t".into(),
            topic_id: Uuid::from_u128(7),
            partitions: vec![PartitionResult { partition: 1, result: Ok(()) }],
        }];
        let response = round_trip(&wire::commit_offsets_response(&reply, rejected), version);
        let unknown = match version {
            10.. => ErrorCode::UnknownTopicId,
            _ => ErrorCode::UnknownTopicOrPartition,
        };
        let codes: BTreeSet<i16> =
            response.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
        assert_eq!(codes, BTreeSet::from([0, unknown as i16]));
    }
}

#[test]
fn offset_fetch_converts_in_all_versions() {
    for version in OffsetFetchRequest::VERSIONS {
        let mut request = OffsetFetchRequest { require_stable: version >= 7, ..Default::default() };
        match version {
            ..=7 => {
                request.group_id = "g".into();
                request.topics = Some(vec![
                    offset_fetch::OffsetFetchRequestTopic {
                        name: "t".into(),
                        partition_indexes: vec![1],
                    },
                    offset_fetch::OffsetFetchRequestTopic {
                        name: "gone".into(),
                        partition_indexes: vec![2],
                    },
                ]);
            }
            _ => {
                let topic = |name: &str, id| offset_fetch::OffsetFetchRequestTopics {
                    name: name.into(),
                    topic_id: Uuid::from_u128(id),
                    partition_indexes: vec![1],
                };
                let group = |id: &str, topics| offset_fetch::OffsetFetchRequestGroup {
                    group_id: id.into(),
                    topics,
                    ..Default::default()
                };
                request.groups =
                    vec![group("g", Some(vec![topic("t", 7), topic("gone", 8)])), group("h", None)];
            }
        }
        let request = round_trip(&request, version);
        let groups = wire::convert_offset_fetch_request(&request, version, |_, name, id| {
            resolve_topic(name, id)
        });
        assert_eq!(groups.len(), if version >= 8 { 2 } else { 1 });
        assert_eq!(groups[0].request.require_stable, version >= 7);
        let topics = groups[0].request.topics.as_ref().unwrap();
        assert_eq!((topics.len(), &topics[0].partitions), (1, &vec![1]));
        assert!(groups[1..].iter().all(|group| group.request.topics.is_none()));

        let found = TopicPartitions {
            topic: "t".into(),
            topic_id: Uuid::from_u128(7),
            partitions: vec![FetchedOffset {
                is_unstable: false,
                partition: 1,
                offset: 5,
                leader_epoch: 4,
                metadata: "note".into(),
            }],
        };
        let reply = Ok(vec![found]);
        let responses = groups.clone().into_iter();
        let responses =
            responses.map(|group| wire::offset_fetch_response_group(group, &reply)).collect();
        let response =
            round_trip(&wire::fetch_offsets_response(&request, responses, version), version);
        let offsets: Vec<i64> = match version {
            ..=7 => response.topics.iter().map(|it| it.partitions[0].committed_offset).collect(),
            _ => response.groups[0]
                .topics
                .iter()
                .map(|it| it.partitions[0].committed_offset)
                .collect(),
        };
        assert_eq!(offsets, [-1, 5]);

        // The position of a group-level error depends on the version.
        let reply = Err(GroupError::NotCoordinator);
        let responses = groups.into_iter();
        let responses =
            responses.map(|group| wire::offset_fetch_response_group(group, &reply)).collect();
        let response =
            round_trip(&wire::fetch_offsets_response(&request, responses, version), version);
        let code = match version {
            1 => response.topics[1].partitions[0].error_code,
            2..=7 => response.error_code,
            _ => response.groups[1].error_code,
        };
        assert_eq!(code, ErrorCode::NotCoordinator as i16);
    }
}

#[test]
fn offset_delete_reports_unknown_partitions_with_their_topic() {
    let partitions = [0, 2]
        .map(|partition_index| offset_delete::OffsetDeleteRequestPartition { partition_index });
    let topic =
        offset_delete::OffsetDeleteRequestTopic { name: "t".into(), partitions: partitions.into() };
    let request = OffsetDeleteRequest { group_id: "g".into(), topics: vec![topic] };
    let (delete, rejected) =
        wire::convert_offset_delete_request(&request, |name| resolve_topic(name, Uuid::nil()));
    assert_eq!(delete.topics[0].partitions, [0]);
    let partitions = vec![PartitionResult { partition: 0, result: Ok(()) }];
    let reply = Ok(vec![TopicPartitions { topic: "t".into(), topic_id: Uuid::nil(), partitions }]);
    let response = wire::delete_offsets_response(&reply, rejected);
    let codes = response.topics[0].partitions.iter().map(|it| (it.partition_index, it.error_code));
    assert_eq!(codes.collect::<Vec<_>>(), [(2, ErrorCode::UnknownTopicOrPartition.code()), (0, 0)]);
}

#[test]
fn admin_requests_convert_in_all_versions() {
    let request = OffsetDeleteRequest {
        group_id: "g".into(),
        topics: ["t", "gone"]
            .map(|name| offset_delete::OffsetDeleteRequestTopic {
                name: name.into(),
                partitions: vec![offset_delete::OffsetDeleteRequestPartition {
                    partition_index: 1,
                }],
            })
            .into(),
    };
    let resolve = |name: &str| resolve_topic(name, Uuid::nil());
    let (delete, rejected) = wire::convert_offset_delete_request(&round_trip(&request, 0), resolve);
    assert_eq!((delete.topics.len(), rejected.len()), (1, 1));
    let subscribed =
        PartitionResult { partition: 1, result: Err(GroupError::GroupSubscribedToTopic) };
    let reply = Ok(vec![delete.topics[0].clone()]
        .into_iter()
        .map(|topic| TopicPartitions {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: vec![subscribed.clone()],
        })
        .collect());
    let response = round_trip(&wire::delete_offsets_response(&reply, rejected), 0);
    let codes = response.topics.iter().map(|topic| topic.partitions[0].error_code);
    let expected = [ErrorCode::UnknownTopicOrPartition, ErrorCode::GroupSubscribedToTopic];
    assert_eq!(codes.collect::<Vec<_>>(), expected.map(|code| code as i16));
    let rejected = Err(GroupError::NonEmptyGroup);
    let response = round_trip(&wire::delete_offsets_response(&rejected, Vec::new()), 0);
    assert_eq!(response.error_code, ErrorCode::NonEmptyGroup as i16);

    for version in DescribeGroupsRequest::VERSIONS {
        let group = DescribedGroup {
            state: ClassicGroupState::Stable.as_str(),
            protocol_type: "consumer".into(),
            protocol_name: "range".into(),
            members: vec![DescribedMember {
                member_id: "m".into(),
                group_instance_id: Some("i".into()),
                client_id: "c".into(),
                client_host: "/127.0.0.1".into(),
                metadata: Bytes::from("meta"),
                assignment: Bytes::from("x"),
            }],
        };
        let mut groups = vec![wire::described_group(&"g".into(), &Ok(group))];
        if version >= 6 {
            groups.push(wire::described_group(&"h".into(), &Err(GroupError::GroupIdNotFound)));
        }
        let response = DescribeGroupsResponse { groups, ..Default::default() };
        let response = round_trip(&response, version);
        assert_eq!(response.groups[0].group_state, "Stable");
        assert_eq!(&*response.groups[0].members[0].member_assignment, b"x");
        if let Some(unknown) = response.groups.get(1) {
            assert_eq!(unknown.error_code, ErrorCode::GroupIdNotFound as i16);
            assert_eq!(unknown.group_state, "Dead");
            assert_eq!(unknown.error_message.as_deref(), Some("Group h not found."));
        }
    }
    for version in ListGroupsRequest::VERSIONS {
        let request = ListGroupsRequest {
            states_filter: if version >= 4 { vec!["Stable".into()] } else { Vec::new() },
            types_filter: if version >= 5 { vec!["classic".into()] } else { Vec::new() },
        };
        let list = wire::convert_list_groups_request(&round_trip(&request, version));
        assert_eq!(
            (list.states.len(), list.types.len()),
            ((version >= 4).into(), (version >= 5).into())
        );
        let listed = [ListedGroup {
            members: 1,
            group_type: "classic",
            group_id: "g".into(),
            protocol_type: "consumer".into(),
            state: ClassicGroupState::Stable.as_str(),
        }];
        let response = round_trip(&wire::list_groups_response(&listed), version);
        assert_eq!(response.groups[0].group_id, "g");
        assert_eq!(response.groups[0].group_type, if version >= 5 { "classic" } else { "" });
    }
    for version in DeleteGroupsRequest::VERSIONS {
        let results = vec![wire::delete_group_result(&"g".into(), Err(GroupError::NonEmptyGroup))];
        let response = round_trip(&DeleteGroupsResponse { results, ..Default::default() }, version);
        assert_eq!(response.results[0].error_code, ErrorCode::NonEmptyGroup as i16);
    }
}

#[test]
fn rejections_match_the_request_type() {
    let heartbeat = wire::convert_heartbeat_request(&HeartbeatRequest::default());
    let heartbeat = Request::Heartbeat(heartbeat);
    let loading = GroupError::CoordinatorLoadInProgress;
    assert_eq!(
        heartbeat.error_reply(loading),
        group_state::Reply::Heartbeat(Ok(())),
        "sessions go on"
    );
    assert_eq!(
        heartbeat.error_reply(GroupError::NotCoordinator),
        group_state::Reply::Heartbeat(Err(GroupError::NotCoordinator))
    );
    let leave = wire::convert_leave_request(
        &LeaveGroupRequest { member_id: "m".into(), ..Default::default() },
        2,
    );
    let group_state::Reply::Leave(Ok(left)) =
        Request::Leave(leave).error_reply(GroupError::UnknownMemberId)
    else {
        panic!("a leave is refused member by member");
    };
    assert_eq!(left[0].result, Err(GroupError::UnknownMemberId));
}
