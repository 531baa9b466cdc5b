//! Compares the config keys with those of the newest Apache Kafka that can be adopted.

use config::{Key, client_metrics_keys, group_keys, server_keys, topic_keys};
use tests::reference_java_source;

/// The keys whose default differs on purpose.
const OTHER_DEFAULTS: [(&str, &str); 6] = [
    ("controller.listener.names", "a broker in ZooKeeper mode has a controller listener too"),
    ("default.replication.factor", "a record survives the loss of a disk"),
    ("flush.messages", "a record survives a power failure"),
    ("log.flush.interval.messages", "likewise"),
    ("min.insync.replicas", "an acknowledged record is on two of three replicas"),
    ("queued.max.request.bytes", "the memory of requests is always bounded"),
];

#[test]
fn every_key_of_kafka_is_known_with_its_type_and_default() {
    let listed = reference_java_source("clients/java/ConfigKeys.java").run_successfully();
    assert!(listed.contains("topic\tmax.decompressed.message.bytes\t"), "not Kafka 4.4:\n{listed}");
    let mut differences = Vec::new();
    for line in listed.lines() {
        let [scope, name, kind, default] = Vec::from_iter(line.split('\t'))[..] else {
            panic!("{line}");
        };
        let keys: Vec<&Key> = match scope {
            "server" => server_keys().collect(),
            "topic" => topic_keys().collect(),
            "group" => group_keys().collect(),
            _ => client_metrics_keys().collect(),
        };
        let Some(own) = keys.into_iter().find(|it| it.name == name) else {
            differences.push(format!("{scope} key {name} is unknown"));
            continue;
        };
        let own_default = own.default.unwrap_or("null");
        let has_same_default = own_default == default
            || kind == "DOUBLE" && own_default.parse::<f64>().ok() == default.parse().ok();
        let may_differ = OTHER_DEFAULTS.iter().any(|it| it.0 == name);
        if !format!("{:?}", own.kind).eq_ignore_ascii_case(kind) || has_same_default == may_differ {
            differences.push(format!(
                "{scope} key {name}: {:?} {own_default:?}, but {kind} {default:?} in Kafka",
                own.kind
            ));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
