//! Validation and partition counts of topologies, compared with Kafka 4.4's responses.

use std::collections::BTreeMap;

use coordinator_state::{ClusterMetadataView, StaticClusterMetadata};
use group_state::streams::{
    ConfiguredTopology, INPUT_PARTITIONS_MAX, InternalTopic, NotReady, StreamsChange, Topology,
    TopologyError,
};
use kafka::ErrorCode;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::notation::{cluster, create_topic, topology};
use super::records::kafka_changes;

/// The result of a join, in the notation of `topologies.txt`.
fn outcome(topology: &Topology) -> String {
    match topology.configure(&cluster()) {
        Ok(configured) => {
            let tasks = configured.subtopologies.iter().map(|(id, it)| (id, it.tasks));
            let created = configured.missing_topics.iter().map(|it| (&it.name, it.partitions));
            let counts = tasks.chain(created).map(|(name, count)| format!("{name}={count}"));
            format!("{{{}}}", Vec::from_iter(counts).join(", ").replace("app-", "@"))
        }
        Err(NotReady::Invalid(error)) => ErrorCode::from(&error).name().into(),
        Err(NotReady::MissingSourceTopics(_)) => "status 1".into(),
        Err(_) => "status 2".into(),
    }
}

fn with_missing_topics(configured: &ConfiguredTopology) -> StaticClusterMetadata {
    let mut cluster = cluster();
    for topic in &configured.missing_topics {
        create_topic(&mut cluster, &topic.name, topic.partitions);
    }
    cluster
}

#[test]
fn topologies_get_the_same_outcomes_as_in_kafka() {
    let lines = include_str!("../fixtures/kafka-4.4.0/topologies.txt").lines();
    let cases = Vec::from_iter(lines.filter_map(|line| line.split_once(" => ")));
    assert!(cases.len() > 40);
    for (text, kafka) in cases {
        let expected = kafka.replace("UNKNOWN_SERVER_ERROR", "STREAMS_INVALID_TOPOLOGY");
        assert_eq!(outcome(&topology(text)), expected, "{text}");
    }
}

#[test]
fn an_application_gets_the_tasks_that_kafka_assigned_to_it() {
    let changes = kafka_changes("app");
    let configured = changes.iter().find_map(|change| match change {
        StreamsChange::Topology(Some(topology)) => Some(topology.configure(&cluster()).unwrap()),
        _ => None,
    });
    let target = changes.iter().rev().find_map(|change| match change {
        StreamsChange::Target(_, target) => target.as_ref(),
        _ => None,
    });
    let mut expected = BTreeMap::new();
    for replica in target.unwrap().iter() {
        *expected.entry(replica.task.subtopology.clone()).or_default() += 1;
    }
    let tasks = configured.unwrap().subtopologies.into_iter().map(|(id, it)| (id, it.tasks));
    assert_eq!(BTreeMap::from_iter(tasks), expected);
}

#[test]
fn internal_topics_are_created_with_their_settings() {
    let mut topology = topology("0 in:three log:a log:b");
    let configs = vec![("cleanup.policy".into(), "compact".into())];
    let b = InternalTopic { name: "b".into(), partitions: 0, replication_factor: 2, configs };
    topology.subtopologies[0].changelog_topics[1] = b.clone();
    let a = InternalTopic { name: "a".into(), replication_factor: -1, ..InternalTopic::default() };
    let expected = [a, b].map(|it| InternalTopic { partitions: 3, ..it });
    assert_eq!(topology.configure(&cluster()).unwrap().missing_topics, expected);
}

#[test]
fn the_reason_names_the_topics() {
    for (text, expected) in [
        ("0 in:g in:f in:e in:d in:c in:b in:a", "missing source topics: a, b, c, d, e and 2 more"),
        ("0 in:two log:three", "internal topic three needs 2 partitions, but has 3"),
        (
            "0 in:two from:r=4 co:0/0",
            "topics two and r must be copartitioned, but their partition counts are 2 and 4",
        ),
        (
            "0 from:r=1; 1 from:r=2",
            "repartition topic r has a negative partition count, or two different ones",
        ),
    ] {
        assert_eq!(topology(text).configure(&cluster()).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_fixed_count_affects_only_its_own_copartition_group() {
    let text = "0 in:three out:@r out:@s; 1 from:@r from:@s co:/0,1 out:@t; 2 from:@t=7";
    assert_eq!(outcome(&topology(text)), "{0=3, 1=3, 2=7, @r=3, @s=3, @t=7}");
}

#[test]
fn ids_names_and_tasks_are_bounded() {
    let long = "x".repeat(256);
    assert_eq!(topology(&format!("{long} in:a")).validate(), Err(TopologyError::LongSubtopologyId));
    assert_eq!(topology(&format!("0 in:{}", &long[..249])).validate(), Ok(()));
    assert!(topology(&format!("0 in:{}", &long[..250])).validate().is_err());
    assert!(topology(&format!("0 from:r={INPUT_PARTITIONS_MAX}")).configure(&cluster()).is_ok());
    let huge = topology("0 from:r=2147483647; 1 from:r=2147483647").configure(&cluster());
    assert_eq!(huge, Err(NotReady::TooManyPartitions(2 * i32::MAX as usize)));
}

#[test]
fn a_long_chain_inherits_the_count_of_its_source() {
    let links = (0..5_000).map(|it| format!("; {it} from:r{} out:r{it}", it + 1));
    let text = format!("first in:three out:r5000{}", String::from_iter(links));
    let configured = topology(&text).configure(&cluster()).unwrap();
    assert_eq!(configured.missing_topics.len(), 5_000);
    assert!(configured.subtopologies.values().all(|it| it.tasks == 3));
}

/// Topologies over few names, so that they have loops, shared topics and conflicts.
fn topologies() -> impl Strategy<Value = Topology> {
    let words = vec![
        "from:@r",
        "from:@s",
        "from:@t=3",
        "out:@r",
        "out:@s",
        "out:@t",
        "log:@a",
        "log:@b",
        "log:@r",
        "co:0/0",
        "co:/0,1",
    ];
    let first = select(vec!["in:two out:@r", "in:three out:@s", "in:five", "from:@r from:@s"]);
    vec((first, subsequence(words, 0..4)), 1..5).prop_map(|parts| {
        let parts = parts.iter().enumerate().map(|(id, (first, words))| {
            format!("{id} {first} {}", words.join(" ")).trim_end().to_owned()
        });
        topology(&Vec::from_iter(parts).join("; "))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn creating_the_missing_topics_satisfies_the_topology(topology in topologies()) {
        let Ok(configured) = topology.configure(&cluster()) else { return Ok(()) };
        let cluster = with_missing_topics(&configured);
        let partitions = |name: &str| cluster.topic(name).unwrap().partitions;
        for it in &topology.subtopologies {
            let tasks = configured.subtopologies[&it.id].tasks;
            prop_assert_eq!(it.inputs().map(|name| partitions(name)).max(), Some(tasks));
            prop_assert!(it.changelog_topics.iter().all(|topic| partitions(&topic.name) >= tasks));
            for topic in &it.repartition_sources {
                prop_assert!([0, partitions(&topic.name)].contains(&topic.partitions));
            }
            for group in &it.copartition_groups {
                let sources = group.source_topics.iter().map(|at| &it.source_topics[*at as usize]);
                let others = group.repartition_sources.iter();
                let others = others.map(|at| &it.repartition_sources[*at as usize].name);
                let counts = Vec::from_iter(sources.chain(others).map(|name| partitions(name)));
                prop_assert!(counts.iter().all(|count| *count == counts[0]));
            }
        }
        let ready = ConfiguredTopology { missing_topics: Vec::new(), ..configured };
        prop_assert_eq!(topology.configure(&cluster), Ok(ready));
    }
}
