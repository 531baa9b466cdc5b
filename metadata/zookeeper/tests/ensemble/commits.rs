//! Commits are applied exactly once, despite lost responses and writes by other clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metadata::{
    ControllerEpoch, FeatureLevels, MetadataStore, Partition, Record, Topic, Uuid, contract,
};
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions};

use crate::controllers::{
    Controller, config, eventually, group_config_record, unique_connect_string,
};
use crate::server::{Proxy, Server};

const ANY: ControllerEpoch = ControllerEpoch { generation: 0, term: 0 };
const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());

/// Returns a leader that has loaded the tree, its epoch, and an external ZooKeeper client.
async fn start_leader_and_external_client() -> (Controller, ControllerEpoch, Client) {
    let leader = Controller::start(config(&unique_connect_string(Server::shared()), 1)).await;
    let epoch = leader.wait_until_leader(ANY).await;
    leader.store.load().await.unwrap();
    let other_client = leader.external_client().await;
    (leader, epoch, other_client)
}

fn partition(topic: &str, number: i32) -> Record {
    Record::Partition(contract::partition(topic, number, &[1, 2]).into())
}

fn topic(name: &str, partitions: i32) -> Vec<Record> {
    let topic = Topic { name: name.into(), id: Uuid::from_u128(7), partitions };
    let partitions = (0..partitions).map(|number| partition(name, number));
    partitions.chain([Record::Topic(topic)]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_whose_response_is_lost_is_applied_once() {
    let server = Server::shared();
    let proxy = Proxy::to(server.port).await;
    let direct = unique_connect_string(server);
    let mut config = config(&direct, 1);
    config.connect = direct.replace(&server.port.to_string(), &proxy.port.to_string());
    let leader = Controller::start(config).await;
    let epoch = leader.wait_until_leader(ANY).await;
    let before = leader.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    let other_client = Client::connect(&direct).await.unwrap();
    let (_, _, changed) = other_client.get_and_watch_data("/config/groups/a").await.unwrap();

    proxy.pause_responses();
    let store = leader.store.clone();
    let committing =
        tokio::spawn(async move { store.commit(epoch, &[group_config_record("a", 2)]).await });
    eventually(changed.changed()).await;
    assert!(!committing.is_finished(), "there is no answer");
    proxy.drop_connections();
    let offset = eventually(committing).await.unwrap().unwrap();
    assert_eq!(offset, before + 1, "once");
    let (loaded, image) = leader.store.load().await.unwrap();
    assert_eq!((loaded, image.configs.len()), (offset, 1));
    assert_eq!(leader.load_group_config_value("a").await.as_deref(), Some("2"));
}

/// Finalizing a `janus.version` must raise the format version in two znodes, to lock out
/// controllers of older releases. They check `/janus` at startup, and `/janus/offset` when elected.
#[tokio::test(flavor = "multi_thread")]
async fn finalizing_raises_the_format_of_the_tree_permanently() {
    let (leader, epoch, other_client) = start_leader_and_external_client().await;
    let finalize = Record::FeatureLevels(FeatureLevels::at(2));
    for (record, format) in
        [(group_config_record("a", 1), 1), (finalize, 2), (group_config_record("a", 2), 2)]
    {
        leader.store.commit(epoch, &[record]).await.unwrap();
        for path in ["/janus", "/janus/offset"] {
            let text = String::from_utf8(other_client.get_data(path).await.unwrap().0).unwrap();
            assert!(text.starts_with(&format!(r#"{{"version":{format}"#)), "{path}: {text}");
        }
        leader.store.load().await.unwrap();
    }
}

/// After `/janus/offset` is deleted, the metadata offset must not restart from 0, because brokers
/// have seen higher offsets.
#[tokio::test(flavor = "multi_thread")]
async fn the_offset_continues_after_its_znode_is_deleted() {
    let (leader, epoch, other_client) = start_leader_and_external_client().await;
    let before = leader.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    other_client.delete("/janus/offset", None).await.unwrap();
    let after = leader.store.commit(epoch, &[group_config_record("a", 2)]).await.unwrap();
    assert_eq!(after, before + 1);
    assert_eq!(leader.load_group_config_value("a").await.as_deref(), Some("2"));
}

/// Session lease renewals must not queue behind the reads of a slow metadata load. Otherwise the
/// leader would lose its lease, regain it and reload, in an endless loop.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_may_take_longer_than_the_session_timeout() {
    const PARTITIONS: i32 = 6_000;
    const SESSION: Duration = Duration::from_secs(2);
    // Use a separate ZooKeeper server, because this test's many znodes would stay in the shared
    // server's memory.
    let server = Server::start();
    let direct = unique_connect_string(&server);
    let first = Controller::start(config(&direct, 1)).await;
    let epoch = first.wait_until_leader(ANY).await;
    first.store.commit(epoch, &topic("large", PARTITIONS)).await.unwrap();
    first.kill();

    let proxy = Proxy::to(server.port).await;
    proxy.throttle_responses(400);
    let mut slow = config(&direct, 2);
    slow.session_timeout_ms = SESSION.as_millis() as u32;
    slow.connect = direct.replace(&server.port.to_string(), &proxy.port.to_string());
    let second = Controller::start(slow).await;
    second.wait_until_leader(epoch).await;
    let started = Instant::now();
    let image = second.load_with_retries().await;
    assert_eq!(image.partitions.len(), PARTITIONS as usize);
    assert!(started.elapsed() > SESSION, "it was read too quickly to show anything");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_commit_is_resolved_before_the_next_load() {
    let (leader, epoch, _) = start_leader_and_external_client().await;
    for round in 0..20 {
        // Yield `round` times before aborting the commit, so that each iteration cancels it at a
        // different point.
        let store = leader.store.clone();
        let commit =
            tokio::spawn(
                async move { store.commit(epoch, &[group_config_record("a", round)]).await },
            );
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        commit.abort();
        let (first, image) = leader.store.load().await.unwrap();
        let (second, again) = leader.store.load().await.unwrap();
        assert!((first, image) == (second, again), "round {round}: later loads agree");
        leader.store.commit(epoch, &[group_config_record("b", round)]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn externally_created_or_deleted_znodes_are_overwritten() {
    let (leader, epoch, other_client) = start_leader_and_external_client().await;
    leader.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    leader.store.commit(epoch, &topic("orders", 2)).await.unwrap();

    other_client.delete("/config/groups/a", None).await.unwrap();
    other_client.create("/config/groups/b", b"by hand", &PERSISTENT).await.unwrap();
    for path in ["/brokers/topics/orders/partitions/1/state", "/brokers/topics/orders/partitions/1"]
    {
        other_client.delete(path, None).await.unwrap();
    }
    let mut changed = topic("orders", 2);
    for record in &mut changed {
        if let Record::Partition(partition) = record {
            Arc::make_mut(partition).partition_epoch += 1;
        }
    }
    changed.extend([group_config_record("a", 2), group_config_record("b", 2)]);
    leader.store.commit(epoch, &changed).await.unwrap();
    let (_, image) = leader.store.load().await.unwrap();
    assert_eq!(image.partition(&"orders".into(), 1).unwrap().partition_epoch, 1);
    assert_eq!(leader.load_group_config_value("a").await.as_deref(), Some("2"));
    assert_eq!(leader.load_group_config_value("b").await.as_deref(), Some("2"));

    // Topic deletion removes the znodes that another client added, and tolerates missing ones.
    other_client.create("/brokers/topics/orders/note", b"", &PERSISTENT).await.unwrap();
    other_client.create("/brokers/topics/orders/note/deep", b"", &PERSISTENT).await.unwrap();
    other_client.delete("/brokers/topics/orders/partitions/0/state", None).await.unwrap();
    leader.store.commit(epoch, &[Record::TopicRemoved("orders".into())]).await.unwrap();
    assert_eq!(other_client.check_stat("/brokers/topics/orders").await.unwrap(), None);
    let (_, image) = leader.store.load().await.unwrap();
    assert!(image.topics.is_empty() && image.partitions.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_write_to_the_offset_fails_a_commit_until_the_next_load() {
    let (leader, epoch, other_client) = start_leader_and_external_client().await;
    leader.store.commit(epoch, &[group_config_record("a", 1)]).await.unwrap();
    let (data, _) = other_client.get_data("/janus/offset").await.unwrap();
    other_client.set_data("/janus/offset", &data, None).await.unwrap();
    let unknown =
        leader.store.commit(epoch, &[group_config_record("a", 2)]).await.unwrap_err().to_string();
    assert!(unknown.contains("/janus/offset"), "{unknown}");
    assert_eq!(leader.load_group_config_value("a").await.as_deref(), Some("1"));
    leader.store.commit(epoch, &[group_config_record("a", 3)]).await.unwrap();
    assert_eq!(leader.load_group_config_value("a").await.as_deref(), Some("3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_topic_deletion_is_completed() {
    let (leader, epoch, other_client) = start_leader_and_external_client().await;
    leader.store.commit(epoch, &topic("large", 3)).await.unwrap();
    let invisible = br#"{"version":3,"partitions":{},"janus":{"version":1,"partitions":0}}"#;
    other_client.set_data("/brokers/topics/large", invisible, None).await.unwrap();
    let (_, image) = leader.store.load().await.unwrap();
    assert!(image.topics.is_empty() && image.partitions.is_empty());
    assert_eq!(other_client.check_stat("/brokers/topics/large").await.unwrap(), None);
    leader.store.commit(epoch, &topic("large", 2)).await.unwrap();
    let (_, image) = leader.store.load().await.unwrap();
    assert_eq!(image.partitions.len(), 2);
}

/// Janus takes over an unmodified tree that Kafka 3.9.1 wrote.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_of_kafka_is_taken_over() {
    let mut config = config(&unique_connect_string(Server::shared()), 1);
    config.cluster_id = "gcYtisckSF6L8_dUK1ZU0w".into();
    config.ignored_metadata = vec!["quotas".into()];
    let (root, chroot) = config.connect.split_once('/').unwrap();
    let other_client = Client::connect(root).await.unwrap();
    other_client.mkdir(&format!("/{chroot}"), &PERSISTENT).await.unwrap();
    let other_client = other_client.chroot(format!("/{chroot}")).unwrap();
    let fixture = include_str!("../fixtures/kafka-3.9.1.json");
    let znodes: BTreeMap<String, Option<String>> = serde_json::from_str(fixture).unwrap();
    for (path, data) in &znodes {
        // Skip the ephemeral znodes, which disappear with Kafka's sessions.
        if path != "/controller" && !path.starts_with("/brokers/ids/") {
            let data = data.as_deref().unwrap_or_default();
            other_client.create(path, data.as_bytes(), &PERSISTENT).await.unwrap();
        }
    }
    let leader = Controller::start(config).await;
    let epoch = leader.wait_until_leader(ANY).await;
    assert_eq!(epoch.term, 2, "the epoch follows Kafka's");
    let (_, image) = leader.store.load().await.unwrap();
    assert_eq!((image.topics.len(), image.partitions.len()), (2, 5));
    let records: Vec<Record> = image
        .partitions
        .values()
        .map(|it| Record::from(Partition { partition_epoch: 1, ..Partition::clone(it) }))
        .collect();
    leader.store.commit(epoch, &records).await.unwrap();
    let mut expected = image.clone();
    records.iter().for_each(|record| expected.apply(record));
    assert!(leader.store.load().await.unwrap().1 == expected);
}
