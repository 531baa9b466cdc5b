//! Tests that response fields match Apache Kafka 4.3, and that controllers log who sent a request.

use std::net::TcpStream;
use std::time::Duration;

use kafka::messages::delete_acls::DeleteAclsFilter;
use kafka::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::*;
use kafka::{Chunks, ErrorCode, Str};
use records::BatchBuilder;
use tests::{Cluster, eventually};

use crate::support::wire::call;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub(crate) fn responses_match_kafka(cluster: &Cluster) {
    cluster.create_topic("latest", 1, &["cleanup.policy=compact"]);
    let leader = cluster.wait_for_leader("latest", 0);
    let address = cluster.bootstrap.split(',').nth(leader as usize - 1).unwrap();
    let broker = &mut TcpStream::connect(address).unwrap();
    a_produce_error_lists_the_records_without_a_key(broker);
    configurations_are_described_as_kafka_does(broker);
    brokers_accept_unknown_config_keys(broker, leader);
    acls_need_an_authorizer(broker);
    controllers_log_admin_changes(cluster);
    a_fetch_does_not_wait_for_more_bytes_than_fit_in_the_response(broker);
    only_coordinators_write_to_internal_topics(cluster, broker);
}

/// A lagging consumer's fetch must not wait when its `min_bytes` exceeds its `partition_max_bytes`.
fn a_fetch_does_not_wait_for_more_bytes_than_fit_in_the_response(broker: &mut TcpStream) {
    for _ in 0..10 {
        let mut batch = BatchBuilder::new(0);
        batch.push_next(1_000, Some(b"key"), Some(&[0; 100]));
        let answer = call(broker, &produce_request(batch), 11);
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
    let partition = FetchPartition { partition_max_bytes: 400, ..Default::default() };
    let topic =
        FetchTopic { topic: "latest".into(), partitions: vec![partition], ..Default::default() };
    let fetch = FetchRequest {
        replica_id: -1,
        max_wait_ms: 100_000,
        min_bytes: 1 << 20,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    broker.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let answer = call(broker, &fetch, 11);
    let records = answer.responses[0].partitions[0].records.as_ref().unwrap();
    assert!((1..=400).contains(&records.len()), "{} bytes", records.len());
}

/// Clients must not produce to internal topics: the next coordinator would load the records as its
/// state.
fn only_coordinators_write_to_internal_topics(cluster: &Cluster, broker: &mut TcpStream) {
    cluster.janus("consume latest --group readers --from-beginning --max 1").run_successfully();
    let mut batch = BatchBuilder::new(0);
    batch.push_next(1_000, Some(b"key"), Some(b"value"));
    let mut request = produce_request(batch);
    request.topic_data[0].name = "__consumer_offsets".into();
    let answer = call(broker, &request, 11);
    let code = answer.responses[0].partition_responses[0].error_code;
    assert_eq!(ErrorCode::from(code), ErrorCode::InvalidTopicException);
}

fn produce_request(batch: BatchBuilder) -> ProduceRequest {
    let records = Some(Chunks::from(batch.build().unwrap()));
    let topic = TopicProduceData {
        name: "latest".into(),
        partition_data: vec![PartitionProduceData { index: 0, records }],
        ..Default::default()
    };
    ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() }
}

fn a_produce_error_lists_the_records_without_a_key(broker: &mut TcpStream) {
    let mut batch = BatchBuilder::new(0);
    for key in [Some(&b"a"[..]), None, Some(b"c")] {
        batch.push_next(1_000, key, Some(b"value"));
    }
    let answer = call(broker, &produce_request(batch), 11);
    let answer = &answer.responses[0].partition_responses[0];
    assert_eq!(ErrorCode::from(answer.error_code), ErrorCode::InvalidRecord);
    let named: Vec<i32> = answer.record_errors.iter().map(|it| it.batch_index).collect();
    assert_eq!(named, [1], "the other two may be sent again");
}

fn describe_configs(
    broker: &mut TcpStream,
    kind: i8,
    name: &str,
) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let mut answer = call(broker, &request, 4);
    let described = answer.results.remove(0);
    assert_eq!((described.error_code, described.error_message), (0, Some(Str::new())));
    described.configs
}

fn configurations_are_described_as_kafka_does(broker: &mut TcpStream) {
    let configs = describe_configs(broker, TOPIC, "latest");
    let retention = configs.iter().find(|it| it.name == "retention.ms").unwrap();
    assert_eq!(retention.value.as_deref(), Some("604800000"));
    assert_eq!(retention.synonyms, [], "log.retention.hours is none of a default");
}

fn brokers_accept_unknown_config_keys(broker: &mut TcpStream, id: i64) {
    let name = id.to_string();
    let change = AlterableConfig {
        name: "their.plugin.password".into(),
        config_operation: 0,
        value: Some("hunter2".into()),
    };
    let resource = AlterConfigsResource {
        resource_type: BROKER,
        resource_name: name.as_str().into(),
        configs: vec![change],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = call(broker, &request, 1);
    assert_eq!((answer.responses[0].error_code, &answer.responses[0].error_message), (0, &None));
    let configs = describe_configs(broker, BROKER, &name);
    let plugin = configs.iter().find(|it| it.name == "their.plugin.password").unwrap();
    assert_eq!((&plugin.value, plugin.is_sensitive, plugin.config_source), (&None, true, 2));
}

fn acls_need_an_authorizer(broker: &mut TcpStream) {
    let disabled = ErrorCode::SecurityDisabled.code();
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    assert_eq!(call(broker, &any, 3).error_code, disabled);
    let creations = vec![create_acls::AclCreation::default()];
    let created = call(broker, &CreateAclsRequest { creations }, 3);
    assert_eq!(created.results[0].error_code, disabled);
    let filters = vec![DeleteAclsFilter::default()];
    let deleted = call(broker, &DeleteAclsRequest { filters }, 3);
    assert_eq!(deleted.filter_results[0].error_code, disabled);
}

fn controllers_log_admin_changes(cluster: &Cluster) {
    for said in [
        "created topic latest, partitions: 1",
        "changed the configuration of broker",
        "their.plugin.password=[hidden]",
    ] {
        eventually("a controller has logged the change", || {
            let logs = cluster.logs();
            let mut lines = logs.iter().flat_map(|(_, text)| text.lines());
            lines.any(|line| line.contains("User:ANONYMOUS (") && line.contains(said)).then_some(())
        });
    }
}
