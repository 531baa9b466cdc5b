//! The consumer group protocol (KIP-848) with the Java client and librdkafka, and
//! DescribeTopicPartitions.

use std::net::TcpStream;

use kafka::ErrorCode;
use kafka::messages::describe_topic_partitions::{Cursor, TopicRequest};
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::update_features::FeatureUpdateKey;
use kafka::messages::{
    ConsumerGroupHeartbeatRequest, DescribeTopicPartitionsRequest, IncrementalAlterConfigsRequest,
    UpdateFeaturesRequest,
};
use serde_json::Value;
use tests::{Browser, Cluster, JavaClient, eventually, with_cluster};

use crate::support::wire::call;
use crate::tools::console::{js_page_contains, start_console_with_args, wait_for_row};

const SETTINGS: [&str; 4] = [
    "group.consumer.min.heartbeat.interval.ms=100",
    "group.consumer.heartbeat.interval.ms=100",
    "group.consumer.assignment.interval.ms=0",
    "group.initial.rebalance.delay.ms=0",
];

/// Produces numbered records to the partitions that the consumer group `billing` reads.
struct Workload<'a> {
    cluster: &'a Cluster,
    produced: usize,
}

impl Workload<'_> {
    fn wait_for_group(&self, what: &str, is_done: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let described = self.cluster.janus("groups describe billing -o json").run();
            serde_json::from_str(&described.stdout).ok().filter(&is_done)
        })
    }

    /// Waits until the Java and librdkafka consumers own `each` partitions apiece, and have
    /// committed a new record's offset in all of them.
    fn run_round(&mut self, group_type: &str, [java, librdkafka]: [&str; 2], each: usize) -> Value {
        let clients = [format!("java-{java}"), format!("librdkafka-{librdkafka}")];
        let group = self.wait_for_group(
            &format!("a {group_type} group of {clients:?} with {each} partitions each"),
            |group| {
                let has_share = |client: &String| {
                    let mut members = group["members"].as_array().unwrap().iter();
                    members.any(|it| {
                        it["client_id"] == *client
                            && it["partitions"].as_array().unwrap().len() == each
                    })
                };
                group["type"] == group_type
                    && group["state"] == "Stable"
                    && clients.iter().all(has_share)
            },
        );
        for it in group["offsets"].as_array().unwrap().iter().filter(|it| !it["member"].is_null()) {
            let (topic, partition) = (it["topic"].as_str().unwrap(), &it["partition"]);
            let words = format!("-P -t {topic} -p {partition} -X acks=all");
            self.cluster.kcat(&words).input(format!("{}\n", self.produced)).run_successfully();
            self.produced += 1;
        }
        self.wait_for_group("the commits", |group| {
            let offsets = group["offsets"].as_array().into_iter().flatten();
            offsets.filter_map(|it| it["committed"].as_u64()).sum::<u64>() == self.produced as u64
        })
    }
}

#[test]
#[ignore = "slow"]
fn soak_a_running_group_migrates_to_the_consumer_protocol_and_back() {
    let member = JavaClient::compile("GroupMember");
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 4, &[]);
        let mut java = member.program(&format!("{} billing", cluster.bootstrap)).start();
        let mut librdkafka = cluster.python("group_member.py", "billing").start();
        let mut workload = Workload { cluster, produced: 0 };

        java.write_stdin(b"classic orders\n");
        librdkafka.write_stdin(b"classic orders\n");
        workload.run_round("classic", ["classic", "classic"], 2);
        java.write_stdin(b"consumer orders.*\n");
        workload.run_round("consumer", ["consumer", "classic"], 2);
        librdkafka.write_stdin(b"consumer orders.*\n");
        let before = workload.run_round("consumer", ["consumer", "consumer"], 2);

        let coordinator = cluster.kill(&format!("broker {}", before["coordinator"]));
        cluster.janus_json(&format!("start broker {coordinator}"));
        cluster.wait_until_in_sync();
        let after = workload.run_round("consumer", ["consumer", "consumer"], 2);
        assert_eq!(
            after["members"], before["members"],
            "a failover changes no epoch and no assignment"
        );

        cluster.create_topic("orders-eu", 2, &[]);
        workload.run_round("consumer", ["consumer", "consumer"], 3);
        java.write_stdin(b"classic orders\n");
        workload.run_round("consumer", ["classic", "consumer"], 3);
        librdkafka.write_stdin(b"classic orders\n");
        workload.run_round("classic", ["classic", "classic"], 2);

        for (command, expected) in
            [("consumer [\n", "InvalidRegularExpression"), ("share orders\n", "GroupIdNotFound")]
        {
            java.write_stdin(command.as_bytes());
            let failure = java.wait_for_line("an error", |line| line.starts_with("failed"));
            assert!(failure.contains(expected), "{failure}");
        }
        let outputs = [java, librdkafka].map(|mut client| {
            client.write_stdin(b"exit\n");
            client.close_stdin_and_wait().1
        });
        let lines = outputs.concat();
        assert!(!lines.iter().any(|line| line.starts_with("lost")), "{lines:#?}");
        let mut read: Vec<usize> =
            lines.iter().filter_map(|line| line.strip_prefix("read ")?.parse().ok()).collect();
        read.sort_unstable();
        assert_eq!(read, Vec::from_iter(0..workload.produced), "{lines:#?}");
    });
}

#[test]
fn administrators_page_through_topics_and_control_the_protocol() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("a", 3, &[]);
        cluster.create_topic("b", 1, &[]);
        cluster.create_topic("c", 1, &[]);
        cluster.wait_for_metadata();
        let connect = |id: usize| {
            TcpStream::connect(cluster.bootstrap.split(',').nth(id - 1).unwrap()).unwrap()
        };
        assert_eq!(describe_partition_pages(&mut connect(1), &[]), ["a-0 a-1", "a-2 b-0", "c-0"]);
        assert_eq!(
            describe_partition_pages(&mut connect(1), &["c", "unknown", "a"]),
            ["a-0 a-1", "a-2 c-0", ""]
        );

        cluster.janus_json("groups reset-offsets billing --topic a --to earliest --execute");
        let coordinator =
            cluster.janus_json("groups describe billing")["coordinator"].as_u64().unwrap();
        let broker = &mut connect(coordinator as usize);
        assert_eq!(set_heartbeat_interval(broker, "10"), ErrorCode::InvalidConfig);
        assert_eq!(set_heartbeat_interval(broker, "7000"), ErrorCode::None);
        cluster.wait_for_metadata();
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "billing".into(),
            member_id: "member".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["a".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        assert_eq!(call(broker, &join, 1).heartbeat_interval_ms, 7_000);
        assert_eq!(cluster.janus_json("groups list")[0]["type"], "consumer");

        let markup = "<img/src=x>%";
        cluster.janus_json(&format!(
            "groups reset-offsets {markup} --topic a --to earliest --execute"
        ));
        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#groups"));
        wait_for_row(&browser, &["billing", "consumer"]);
        wait_for_row(&browser, &[markup, "classic", "empty"]);
        browser.click("#list tbody a");
        browser.wait_for("the classic group", &js_page_contains(&format!("Group {markup}")));
        wait_for_row(&browser, &["a", "2"]);
        browser.navigate(&format!("{url}#group/billing"));
        browser.wait_for("the consumer group", &js_page_contains("Target partitions"));
        drop(browser);

        const SAFE_DOWNGRADE: i8 = 2;
        let disable = FeatureUpdateKey {
            feature: "group.version".into(),
            upgrade_type: SAFE_DOWNGRADE,
            ..Default::default()
        };
        let request =
            UpdateFeaturesRequest { feature_updates: vec![disable], ..Default::default() };
        assert_eq!(call(broker, &request, 2).error_code, 0);
        cluster.wait_for_metadata();
        let rejected = call(broker, &join, 1);
        assert_eq!(rejected.error_code, ErrorCode::UnsupportedVersion.code());
        assert!(rejected.error_message.unwrap().contains("group.version"));
    });
}

/// Pages through DescribeTopicPartitions two partitions at a time, and returns each page's
/// partitions.
fn describe_partition_pages(broker: &mut TcpStream, topics: &[&str]) -> Vec<String> {
    let topics = topics.iter().map(|name| TopicRequest { name: (*name).into() }).collect();
    let mut request =
        DescribeTopicPartitionsRequest { topics, response_partition_limit: 2, cursor: None };
    let mut pages = Vec::new();
    loop {
        let response = call(broker, &request, 0);
        let partitions = response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| format!("{}-{}", topic.name.as_ref().unwrap(), it.partition_index))
        });
        pages.push(partitions.collect::<Vec<_>>().join(" "));
        let Some(next) = response.next_cursor else { return pages };
        request.cursor =
            Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
}

fn set_heartbeat_interval(broker: &mut TcpStream, ms: &str) -> ErrorCode {
    const GROUP: i8 = 32;
    let config = AlterableConfig {
        name: "consumer.heartbeat.interval.ms".into(),
        value: Some(ms.into()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: GROUP,
        resource_name: "billing".into(),
        configs: vec![config],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    call(broker, &request, 1).responses[0].error_code.into()
}
