//! Streams groups on the wire, with ACLs, feature levels and the tools. `make run NAME=stream-processors`
//! runs Kafka Streams itself.

use std::net::TcpStream;

use kafka::ErrorCode;
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::streams_group_heartbeat::{
    Endpoint, KeyValue, Subtopology, TopicInfo, Topology,
};
use kafka::messages::{
    CreateTopicsRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
use tests::{Browser, Cluster, eventually, with_cluster};

use crate::support::wire::call;
use crate::tools::console::{js_page_contains, start_console_with_args, wait_for_row};

const SMALL: &str = "--brokers 1 --controllers 1";
const NO_DELAY: &str = "group.streams.initial.rebalance.delay.ms=0";
/// The member sends no heartbeat while the tools run.
const LONG_SESSION: [&str; 2] =
    ["group.streams.session.timeout.ms=600000", "group.streams.max.session.timeout.ms=600000"];
const CHANGELOG: &str = "app-store-changelog";

fn join(source: &str, replication_factor: i16) -> StreamsGroupHeartbeatRequest {
    let topic_configs = vec![KeyValue { key: "cleanup.policy".into(), value: "compact".into() }];
    let changelog =
        TopicInfo { name: CHANGELOG.into(), partitions: 0, replication_factor, topic_configs };
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        user_endpoint: Some(Endpoint { host: "shop".into(), port: 80 }),
        ..heartbeat(0)
    }
}

fn heartbeat(member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    let (group_id, member_id) = ("app".into(), "thread".into());
    StreamsGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() }
}

/// Connects to the only broker, once it coordinates the group.
fn connect(cluster: &Cluster) -> TcpStream {
    cluster.janus_json("topics create orders --partitions 2");
    cluster.janus_json("groups reset-offsets app --topic orders --to earliest --execute");
    TcpStream::connect(&cluster.bootstrap).unwrap()
}

/// Sends heartbeats after `last`, until a response satisfies `is_wanted`.
fn wait_for(
    broker: &mut TcpStream,
    last: &mut StreamsGroupHeartbeatResponse,
    is_wanted: impl Fn(&StreamsGroupHeartbeatResponse) -> bool,
) {
    eventually("the heartbeat's response", || {
        assert_eq!(last.error_code, 0, "{last:?}");
        *last = call(broker, &heartbeat(last.member_epoch), 1);
        is_wanted(last).then_some(())
    });
}

fn says(text: &str) -> impl Fn(&StreamsGroupHeartbeatResponse) -> bool {
    move |response| response.status.iter().flatten().any(|it| it.status_detail.contains(text))
}

fn has_tasks(response: &StreamsGroupHeartbeatResponse) -> bool {
    response.active_tasks.iter().flatten().any(|it| it.partitions == [0, 1])
}

fn assert_quota_is_used_up(broker: &mut TcpStream) {
    let (name, num_partitions, replication_factor) = ("another".into(), 1, 1);
    let topics =
        vec![CreatableTopic { name, num_partitions, replication_factor, ..Default::default() }];
    let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
    // The broker stops reading from a throttled connection.
    let other = &mut TcpStream::connect(broker.peer_addr().unwrap()).unwrap();
    let error = call(other, &request, 7).topics[0].error_code;
    assert_eq!(error, ErrorCode::ThrottlingQuotaExceeded.code());
}

#[test]
fn a_streams_group_gets_its_topics_and_tasks_and_the_tools_show_it() {
    let options = [&[SMALL, NO_DELAY, "--feature streams.version=0"][..], &LONG_SESSION].concat();
    with_cluster(&options, |cluster| {
        let broker = &mut connect(cluster);
        let rejected = call(broker, &join("orders", 1), 1);
        assert_eq!(rejected.error_code, ErrorCode::UnsupportedVersion.code());
        assert!(rejected.error_message.unwrap().contains("janus features finalize"));
        cluster.janus_json("features finalize");
        cluster.janus_json("quotas set --default-user controller_mutation_rate=0.01");
        cluster.wait_for_metadata();
        let invalid = call(broker, &join("not a topic", 1), 0);
        assert_eq!(invalid.error_code, ErrorCode::StreamsInvalidTopology.code());
        assert_eq!(cluster.janus_json("groups list")[0]["type"], "classic");
        assert!(!cluster.janus("topics list").run_successfully().contains(CHANGELOG));

        let mut last = call(broker, &join("orders", 1), 1);
        wait_for(broker, &mut last, has_tasks);
        let endpoints = last.partitions_by_user_endpoint.unwrap();
        assert_eq!(endpoints[0].active_partitions[0].partitions, [0, 1]);
        assert_quota_is_used_up(broker);
        let config = cluster.janus(&format!("config get topic {CHANGELOG}")).run_successfully();
        assert!(config.contains("compact"), "{config}");
        let group = cluster.janus_json("groups describe app");
        assert_eq!([&group["type"], &group["state"]], ["streams", "Stable"]);
        assert_eq!(group["members"][0]["active_tasks"], serde_json::json!(["0_0", "0_1"]));
        assert_eq!(
            [&group["offsets"][1]["member"], &group["offsets"][1]["topic"]],
            ["thread", "orders"]
        );
        let words = "--describe --group app --members --verbose";
        let described = cluster.kafka_tool("kafka-streams-groups", words).run_successfully();
        assert!(described.contains("thread") && described.contains("0:[0,1]"), "{described}");
        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#groups"));
        wait_for_row(&browser, &["app", "streams"]);
        browser.click("#list tbody a");
        browser.wait_for("the streams group", &js_page_contains("Target partitions"));

        let refused = cluster.janus("groups delete app --yes").run();
        assert!(refused.stderr.contains("NON_EMPTY_GROUP"), "{refused}");
        assert_eq!(call(broker, &heartbeat(-1), 1).error_code, 0);
        cluster.janus_json("groups delete app --yes");
        assert_eq!(cluster.janus_json("groups list"), serde_json::json!([]));
    });
}

#[test]
fn internal_topics_are_created_with_the_member_s_permissions_and_failures_are_reported() {
    let acls = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    with_cluster(&[SMALL, NO_DELAY, acls, "allow.everyone.if.no.acl.found=true"], |cluster| {
        let broker = &mut connect(cluster);
        let acl = |words: &str| {
            cluster.janus_json(&format!("acls {words} --principal User:ANONYMOUS"));
            cluster.wait_for_metadata();
        };
        acl(&format!("add --topic {CHANGELOG} --operation describe"));
        acl("add --cluster --operation alter --operation describe");
        acl("add --topic secret --operation describe --deny");
        let denied = call(broker, &join("secret", 2), 1);
        assert_eq!(denied.error_code, ErrorCode::TopicAuthorizationFailed.code());

        let mut last = call(broker, &join("orders", 2), 1);
        wait_for(broker, &mut last, says("User:ANONYMOUS may not create app-store-changelog"));
        acl(&format!("add --topic {CHANGELOG} --operation create"));
        wait_for(broker, &mut last, says("cannot create app-store-changelog"));
        assert_eq!(cluster.janus_json("groups describe app")["state"], "NotReady");
        cluster.janus_json(&format!("topics create {CHANGELOG} --partitions 2"));
        wait_for(broker, &mut last, has_tasks);

        acl("add --topic orders --operation describe --deny");
        let describe =
            StreamsGroupDescribeRequest { group_ids: vec!["app".into()], ..Default::default() };
        let [group] = &call(broker, &describe, 1).groups[..] else { panic!("not one group") };
        assert_eq!(group.error_code, ErrorCode::TopicAuthorizationFailed.code());
        assert!(group.topology.is_none() && group.members.is_empty());
    });
}
