//! Tests the mapping between records and znodes on an in-memory tree with ZooKeeper's rules.

use std::collections::BTreeMap;

use metadata::control::{AlterConfigs, ConfigOperation};
use metadata::{
    Broker, ClusterImage, Command, Config, ConfigResource, Controller, ControllerEpoch,
    ControllerSettings, DeletionCause, DeletionProof, FeatureLevels, Lineage, Listener, ModeRecord,
    Partition, Position, ProducerIds, Record, StoreLocation, TermStart, Topic, TopicPartition,
    Uuid, decide, switch::InitialVoter,
};
use proptest::collection::vec;
use proptest::prelude::*;

use super::assembly::{BuiltImage, ImageBuilder};
use super::coordination::{self, ControllerZnode};
use super::json::ReadError;
use super::plan::{CHANGES_BYTES_MAX, Change, Limits, find_oversized, plan};
use super::{BASE, CONTROLLER, DIRECTORIES, SINGLE, Znode, access, decode_name, encode_name};

#[allow(dead_code)]
#[path = "../../../tests/support/mod.rs"]
mod records;

#[path = "../../../tests/support/access.rs"]
mod access_records;

const WIDE: Limits<'static> = Limits { chroot: "", bytes_max: CHANGES_BYTES_MAX };
/// A transaction size limit that is small enough to split a batch of records, and large enough for
/// any single topic or config.
const NARROW: Limits<'static> = Limits { chroot: "/chroot", bytes_max: 3000 };
const TERM: u64 = 4;

/// An in-memory fake of ZooKeeper: the data of each znode, by path.
#[derive(Clone, Debug, PartialEq)]
struct Tree(BTreeMap<String, Vec<u8>>);

impl Tree {
    fn new() -> Self {
        let base = BASE.iter().map(|path| (path.to_string(), Vec::new()));
        Self(base.collect())
    }

    fn children(&self, path: &str) -> Vec<String> {
        let prefix = format!("{path}/");
        let below = self.0.range(prefix.clone()..).map(|(path, _)| path);
        let below = below.map_while(|path| path.strip_prefix(&prefix));
        below.filter(|name| !name.contains('/')).map(str::to_owned).collect()
    }

    /// Applies one transaction.
    fn write(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Create { path, data } => {
                    let (parent, _) = path.rsplit_once('/').unwrap();
                    assert!(parent.is_empty() || self.0.contains_key(parent), "{path}: no parent");
                    let before = self.0.insert(path.clone(), data.clone());
                    assert_eq!(before, None, "{path} exists");
                }
                Change::Set { path, data } => {
                    let before = self.0.insert(path.clone(), data.clone());
                    assert!(before.is_some(), "{path} does not exist");
                }
                Change::Delete { path } => {
                    assert!(self.0.remove(path).is_some(), "{path} does not exist");
                    assert!(self.children(path).is_empty(), "{path} has children");
                }
            }
        }
    }

    fn read(&self) -> Result<BuiltImage, ReadError> {
        let mut assembly = ImageBuilder::default();
        let mut znodes = SINGLE.to_vec();
        for directory in DIRECTORIES {
            for name in self.children(directory.0) {
                znodes.extend(assembly.parse_child(directory, &name));
            }
        }
        znodes.sort_by_key(|znode| !matches!(znode, Znode::Topic(_)));
        let add = |assembly: &mut ImageBuilder, znode: Znode| {
            if let Some(data) = self.0.get(&znode.path()) {
                assembly.add(znode, data);
            }
        };
        znodes.into_iter().for_each(|znode| add(&mut assembly, znode));
        let states: Vec<Znode> = assembly.partition_state_znodes().collect();
        states.into_iter().for_each(|znode| add(&mut assembly, znode));
        let mut directories =
            if assembly.level() >= 3 { access::fixed_parent_paths() } else { Vec::new() };
        while let Some(directory) = directories.pop() {
            for name in self.children(&directory) {
                let znode = access::parse_znode_path(&format!("{directory}/{name}")).unwrap();
                directories.extend(access::user_clients_path(&znode));
                add(&mut assembly, znode);
            }
        }
        assembly.finish()
    }

    fn image(&self) -> ClusterImage {
        let BuiltImage { image, findings, .. } = self.read().unwrap();
        assert_eq!(findings, Vec::<String>::new());
        image
    }
}

fn bytes(changes: &[Change], limits: Limits<'_>) -> usize {
    changes.iter().map(|change| change.encoded_len(limits.chroot)).sum()
}

/// Generates records with unique topic ids. A leader id is never -1, which is Kafka's "no leader".
fn record() -> impl Strategy<Value = Record> {
    records::record().prop_map(|record| match record {
        Record::Partition(it) => {
            let leader = it.leader.filter(|leader| *leader != -1);
            Record::from(Partition { leader, ..Partition::clone(&it) })
        }
        Record::Topic(it) => {
            let name =
                it.name.bytes().fold(1, |id: u128, byte| id << 7 ^ id >> 90 ^ u128::from(byte));
            Record::Topic(Topic { id: Uuid::from_u128(name << 8 | it.id.as_u128() & 0xff), ..it })
        }
        other => other,
    })
}

proptest! {
    #[test]
    fn acls_credentials_and_quotas_are_read_back(batches in vec(vec(access_records::record(), 0..8), 0..8)) {
        let (mut tree, mut image) = (Tree::new(), ClusterImage::default());
        let level = vec![Record::FeatureLevels(FeatureLevels::at(3))];
        let removal = ClusterImage::from_records(batches.iter().flatten()).delta(&image);
        let mut sizes = Vec::new();
        for batch in [level].into_iter().chain(batches).chain([removal]) {
            tree.write(&plan(&image, &batch, TERM, WIDE).unwrap()[0].changes);
            batch.iter().for_each(|record| image.apply(record));
            prop_assert_eq!(tree.image(), image.clone());
            sizes.push(tree.0.len());
        }
        prop_assert_eq!(sizes.first(), sizes.last(), "a znode was left behind");
    }

    #[test]
    fn records_round_trip_through_znodes(batches in vec(vec(record(), 0..12), 0..8)) {
        let (mut tree, mut image) = (Tree::new(), ClusterImage::default());
        for batch in batches {
            let steps = plan(&image, &batch, TERM, WIDE).unwrap();
            prop_assert_eq!(steps.len(), 1, "what fits is one transaction");
            tree.write(&steps[0].changes);
            batch.iter().for_each(|record| image.apply(record));
            prop_assert_eq!(tree.image(), image.clone());
        }
    }

    #[test]
    fn an_oversized_batch_is_split_into_valid_ordered_transactions(
        before in vec(record(), 0..60),
        batch in vec(record(), 0..60),
    ) {
        let (mut tree, mut image) = (Tree::new(), ClusterImage::default());
        for records in [before, batch] {
            let mut reached = 0;
            for step in plan(&image, &records, TERM, NARROW).unwrap() {
                prop_assert!(bytes(&step.changes, NARROW) <= NARROW.bytes_max);
                tree.write(&step.changes);
                prop_assert_eq!(tree.image(), step.image.clone());
                while step.image != image {
                    prop_assert!(reached < records.len(), "no prefix of the batch is like that");
                    image.apply(&records[reached]);
                    reached += 1;
                }
            }
            records[reached..].iter().for_each(|record| image.apply(record));
            prop_assert_eq!(tree.image(), image.clone());
        }
    }

    #[test]
    fn names_round_trip_through_znode_paths(name in "\\PC{0,12}|[./%]{0,3}") {
        let encoded = encode_name(&name);
        prop_assert!(encoded.chars().all(|it| it.is_ascii_graphic() && it != '/'), "{}", encoded);
        prop_assert!(!["", ".", ".."].contains(&encoded.as_str()));
        prop_assert_eq!(decode_name(&encoded), Some(name.into()));
    }

    #[test]
    fn nothing_makes_a_reader_panic(data in vec(any::<u8>(), 0..40), text in "[{}\\[\\]\":,a-z0-9-]*") {
        for data in [data, text.into_bytes()] {
            for znode in SINGLE.into_iter().chain([
                Znode::Topic("t".into()),
                Znode::Broker(1),
                Znode::Controller(1),
                Znode::Config(ConfigResource::BrokerDefault),
            ]) {
                let mut assembly = ImageBuilder::default();
                assembly.add(znode, &data);
                let _ = assembly.finish();
            }
            let _ = coordination::parse_controller_znode(CONTROLLER, &data);
            let _ = coordination::parse_offset("/janus/offset", &data);
        }
    }
}

#[test]
fn names_that_kafka_uses_stay_as_they_are() {
    assert_eq!(encode_name("my.topic_1-x"), "my.topic_1-x");
    assert_eq!(encode_name("a/b c*d"), "a%2Fb%20c%2Ad");
    assert_eq!(Znode::Config(ConfigResource::BrokerDefault).path(), "/config/brokers/<default>");
    for bad in ["a%2", "%zz", "a b", "%2e", "%41"] {
        assert_eq!(decode_name(bad), None, "nobody encodes '{bad}'");
    }
}

/// Pins the exact value of every kind of znode, which Kafka's tools and later releases read.
#[test]
fn every_kind_of_znode_has_its_pinned_value() {
    let topic_id = Uuid::from_u128(0x1234_5678_9abc_def0_1122_3344_5566_7788);
    let partition = Partition {
        id: TopicPartition::new("orders", 0),
        replicas: vec![1, 2, 3].into(),
        isr: vec![1, 2].into(),
        elr: Default::default(),
        last_known_leader: None,
        leader: Some(1),
        leader_epoch: 7,
        partition_epoch: 9,
        recovering: false,
        adding_replicas: Default::default(),
        removing_replicas: Default::default(),
        states: Default::default(),
    };
    let troubled = Partition {
        id: TopicPartition::new("orders", 1),
        isr: Default::default(),
        elr: vec![2, 3].into(),
        last_known_leader: Some(2),
        leader: None,
        recovering: true,
        adding_replicas: vec![3].into(),
        removing_replicas: vec![1].into(),
        ..partition.clone()
    };
    let config = |resource| {
        let values = BTreeMap::from([("retention.ms".into(), "1000".into())]);
        Record::Config(Config { resource, values })
    };
    let listener = Listener {
        name: "EXTERNAL".into(),
        host: "broker1".into(),
        port: 9092,
        security_protocol: "PLAINTEXT".into(),
    };
    let listeners = vec![listener];
    let records = [
        Record::Cluster(metadata::Cluster { id: "MkU3OEVBNTcwNTJENDM2Qk".into() }),
        Record::Mode(ModeRecord {
            generation: 2,
            serves: StoreLocation::ZooKeeper { connect: "zk1:2181/janus".into() },
            next: Some(StoreLocation::Raft {
                group: Uuid::from_u128(5),
                voters: vec![InitialVoter { id: 101, endpoint: "controller1:9093".into() }],
            }),
            left_at_ms: 1_700_000_000_000,
        }),
        Record::Copied(Position {
            epoch: ControllerEpoch { generation: 1, term: 3 },
            offset: 4711,
        }),
        Record::ProducerIds(ProducerIds { next: 2000, broker: 1, broker_epoch: 12 }),
        Record::Feature(metadata::Feature { name: "metadata.version".into(), level: 27 }),
        Record::Controller(Controller {
            id: 101,
            incarnation: Uuid::from_u128(1),
            endpoint: "controller1:9093".into(),
            directory_id: Uuid::from_u128(2),
        }),
        Record::Broker(Broker {
            id: 1,
            epoch: 12,
            incarnation: Uuid::from_u128(3),
            listeners: listeners.clone(),
            rack: Some("dc1".into()),
            log_dirs: vec![Uuid::from_u128(4)],
            fenced: false,
            in_controlled_shutdown: false,
        }),
        config(ConfigResource::Topic("orders".into())),
        config(ConfigResource::BrokerDefault),
        config(ConfigResource::Broker(1)),
        Record::Partition(partition.into()),
        Record::Partition(troubled.into()),
        Record::Topic(Topic { name: "orders".into(), id: topic_id, partitions: 2 }),
    ];
    let mut tree = Tree::new();
    for step in plan(&ClusterImage::default(), &records, TERM, WIDE).unwrap() {
        tree.write(&step.changes);
    }
    let lock = ControllerZnode {
        controller: 101,
        timestamp: "1795505726440".into(),
        term: Some(TERM),
        endpoint: Some("controller1:9093".into()),
        successor: None,
        left: None,
    };
    tree.0.insert(CONTROLLER.into(), coordination::encode_controller_znode(&lock));
    tree.0.insert("/janus".into(), coordination::encode_format(1));
    tree.0.insert("/janus/offset".into(), coordination::encode_offset(1, 17, Uuid::nil(), None));
    tree.0
        .insert("/janus/candidates/101".into(), coordination::encode_candidate("controller1:9093"));
    let liveness = coordination::encode_broker_liveness(&listeners, Some("dc1"), 1_795_505_725_024);
    tree.0.insert("/brokers/ids/1".into(), liveness);
    let text: String = tree
        .0
        .iter()
        .filter(|(_, data)| !data.is_empty())
        .map(|(path, data)| format!("{path} {}\n", std::str::from_utf8(data).unwrap()))
        .collect();
    assert_eq!(text, include_str!("../../tests/fixtures/golden.txt"));

    assert_eq!(
        coordination::parse_controller_znode(
            CONTROLLER,
            &coordination::encode_controller_znode(&lock)
        ),
        Ok(lock.clone())
    );
    let left = ControllerZnode { left: Some(3), ..lock };
    let text = coordination::encode_controller_znode(&left);
    assert!(String::from_utf8_lossy(&text).contains(r#""kraftControllerEpoch":3"#));
    assert_eq!(coordination::parse_controller_znode(CONTROLLER, &text), Ok(left));
}

#[test]
fn the_znodes_of_level_2_are_pinned() {
    let (epoch, id) = (ControllerEpoch { generation: 1, term: 2 }, Uuid::from_u128(5));
    let deletion_proof =
        |sequence, cause| Record::DeletionProof(DeletionProof { sequence, topic_id: id, cause });
    let records = [
        Record::FeatureLevels(FeatureLevels::at(2)),
        Record::Lineage(Lineage::with_new_term(
            None,
            TermStart { epoch, nonce: id, offset: 3, fingerprint: 4 },
        )),
        deletion_proof(1, DeletionCause::TopicDeleted),
        deletion_proof(2, DeletionCause::Reassigned { partition: 1, broker: 2, leader_epoch: 3 }),
        deletion_proof(3, DeletionCause::UncleanElection { partition: 1, leader_epoch: 3 }),
    ];
    let mut tree = Tree::new();
    tree.write(&plan(&ClusterImage::default(), &records, TERM, WIDE).unwrap()[0].changes);
    let written = tree.0.iter().filter(|(_, data)| !data.is_empty());
    let text: String =
        written.map(|(path, data)| format!("{path} {}\n", String::from_utf8_lossy(data))).collect();
    assert_eq!(text, include_str!("../../tests/fixtures/golden-level-2.txt"));
}

#[test]
fn the_state_znode_of_level_4_is_pinned() {
    let partition = metadata::contract::partition("orders", 0, &[3, 1, 2, 4]);
    let states = metadata::contract::sample_replica_states();
    let partition = Partition { isr: vec![3].into(), states, ..partition };
    let expected = concat!(
        r#"{"version":1,"leader":3,"leader_epoch":0,"controller_epoch":4,"isr":[3],"#,
        r#""janus":{"version":4,"partition_epoch":0,"states":{"offline":[4],"read_only":[2],"#,
        r#""last_known_elr":[1,4],"removed":[{"broker":5,"leader_epoch":6}],"unclean_epoch":7}}}"#,
    );
    assert_eq!(
        String::from_utf8(super::json::encode_partition_state(&partition, TERM)).unwrap(),
        expected
    );
}

/// Reads the znodes that Kafka 3.9.1 wrote while its broker 2 was down.
#[test]
fn kafkas_own_tree_is_read() {
    let fixture = include_str!("../../tests/fixtures/kafka-3.9.1.json");
    let znodes: BTreeMap<String, Option<String>> = serde_json::from_str(fixture).unwrap();
    let tree = znodes.into_iter().map(|(path, data)| (path, data.unwrap_or_default().into_bytes()));
    let mut tree = Tree(tree.collect());
    let image = tree.image();

    assert_eq!(image.cluster_id.as_deref(), Some("gcYtisckSF6L8_dUK1ZU0w"));
    assert_eq!(image.producer_ids.as_ref().unwrap().next, 1000);
    assert!(image.features.is_empty() && image.mode.is_none());
    assert!(image.brokers.is_empty(), "an ephemeral znode is liveness, not registration");
    let orders = &image.topics["orders"];
    assert_eq!(orders.partitions, 3);
    let partition = image.partition(&orders.name, 1).unwrap();
    let expected = Partition {
        id: TopicPartition::new("orders", 1),
        replicas: vec![2, 1].into(),
        isr: vec![1].into(),
        elr: Default::default(),
        last_known_leader: None,
        leader: Some(1),
        leader_epoch: 1,
        partition_epoch: 0,
        recovering: false,
        adding_replicas: Default::default(),
        removing_replicas: Default::default(),
        states: Default::default(),
    };
    assert_eq!(**partition, expected);
    let dead = image.partition(&"solo".into(), 1).unwrap();
    assert_eq!((dead.leader, &dead.isr[..]), (None, &[2][..]));
    let values = |resource| image.configs.get(&resource).map(|it| (**it).clone());
    assert_eq!(
        values(ConfigResource::Topic("orders".into())).unwrap(),
        BTreeMap::from([
            ("cleanup.policy".into(), "compact".into()),
            ("retention.ms".into(), "86400000".into())
        ])
    );
    assert_eq!(values(ConfigResource::Topic("solo".into())), None, "empty is none");
    assert!(values(ConfigResource::Broker(1)).is_some());
    assert!(values(ConfigResource::BrokerDefault).is_some());
    let lock = coordination::parse_controller_znode(CONTROLLER, &tree.0[CONTROLLER]).unwrap();
    assert_eq!((lock.controller, lock.term, lock.endpoint), (1, None, None));

    // Check that a change which Janus writes to the znodes that Kafka created can be read back.
    let shrunk = Record::from(Partition { partition_epoch: 1, leader: None, ..expected });
    for step in plan(&image, std::slice::from_ref(&shrunk), TERM, WIDE).unwrap() {
        tree.write(&step.changes);
    }
    let mut next = image.clone();
    next.apply(&shrunk);
    assert_eq!(tree.image(), next);
}

#[test]
fn a_read_error_names_the_znode() {
    let read = |path: &str, data: &str| {
        let mut tree = Tree::new();
        tree.0.insert(path.into(), data.into());
        tree.read().unwrap_err().to_string()
    };
    let error = read("/brokers/topics/old", r#"{"version":2,"partitions":{"0":[1]}}"#);
    assert!(error.contains("/brokers/topics/old") && error.contains("topic_id"), "{error}");
    let error = read("/cluster/id", "gcYtisckSF6L8_dUK1ZU0w");
    assert!(error.contains("/cluster/id cannot be read"), "{error}");
    let error = read("/janus/brokers/1", r#"{"version":99,"epoch":"?"}"#);
    assert!(error.contains("/janus/brokers/1") && error.contains("upgrade"), "{error}");
    let error = read(
        "/latest_producer_id_block",
        r#"{"version":1,"broker":1,"block_start":"0","block_end":"1","janus":{"version":9}}"#,
    );
    assert!(error.contains("has format 9, newer"), "{error}");
}

#[test]
fn a_topic_created_by_kafka_tools_has_no_state_znodes_at_first() {
    let mut tree = Tree::new();
    let assignment =
        r#"{"version":3,"topic_id":"myMmSb4NRtGO0j9mAGu_dw","partitions":{"0":[1,2],"1":[2]}}"#;
    tree.0.insert("/brokers/topics/new".into(), assignment.into());
    let BuiltImage { image, findings, .. } = tree.read().unwrap();
    assert_eq!(image.topics["new"].partitions, 2);
    let partition = image.partition(&"new".into(), 0).unwrap();
    assert_eq!((partition.leader, &partition.isr[..]), (None, &[1, 2][..]));
    assert_eq!(findings.len(), 2);
}

/// Every topic gets a config znode even if it has no overrides, as in Apache Kafka.
#[test]
fn a_topic_has_a_configuration_even_if_it_is_empty() {
    let path = "/config/topics/orders";
    let topic =
        Record::Topic(Topic { name: "orders".into(), id: Uuid::from_u128(1), partitions: 0 });
    let config = |values: &[(&str, &str)]| {
        let values = values.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let resource = ConfigResource::Topic("orders".into());
        Record::Config(Config { resource, values: values.collect() })
    };
    let (mut tree, mut image) = (Tree::new(), ClusterImage::default());
    for (record, expected) in [
        (topic, Some(r#"{"version":1,"config":{}}"#)),
        (config(&[("a", "b")]), Some(r#"{"version":1,"config":{"a":"b"}}"#)),
        (config(&[]), Some(r#"{"version":1,"config":{}}"#)),
        (Record::TopicRemoved("orders".into()), None),
    ] {
        for step in plan(&image, std::slice::from_ref(&record), TERM, WIDE).unwrap() {
            tree.write(&step.changes);
            image = step.image;
        }
        let found = tree.0.get(path).map(|data| std::str::from_utf8(data).unwrap());
        assert_eq!(found, expected);
        assert_eq!(tree.image(), image);
    }
}

#[test]
fn the_removal_of_a_large_topic_takes_effect_at_once() {
    let name: std::sync::Arc<str> = "large".into();
    let mut records: Vec<Record> = (0..100)
        .map(|number| Record::Partition(metadata::contract::partition(&name, number, &[1]).into()))
        .collect();
    let id = Uuid::from_u128(1);
    records.push(Record::Topic(Topic { name: name.clone(), id, partitions: 100 }));
    let (mut tree, image) = (Tree::new(), ClusterImage::from_records(&records));
    let narrow = Limits { chroot: "", bytes_max: 6000 };
    for step in plan(&ClusterImage::default(), &records, TERM, narrow).unwrap() {
        tree.write(&step.changes);
    }
    let steps = plan(&image, &[Record::TopicRemoved(name.clone())], TERM, narrow).unwrap();
    assert!(steps.len() > 1);
    for (number, step) in steps.iter().enumerate() {
        tree.write(&step.changes);
        let BuiltImage { image, leftovers, .. } = tree.read().unwrap();
        assert_eq!(image, ClusterImage::default());
        let last = number + 1 == steps.len();
        assert_eq!(leftovers, if last { vec![] } else { vec![name.clone()] });
    }
    assert_eq!(tree, Tree::new());
}

#[test]
fn an_entity_that_fits_into_no_transaction_is_rejected() {
    let values = BTreeMap::from([("key".to_owned(), "x".repeat(2000))]);
    let record = Record::Config(Config { resource: ConfigResource::BrokerDefault, values });
    let narrow = Limits { chroot: "", bytes_max: 1000 };
    let error = plan(&ClusterImage::default(), &[record], TERM, narrow).unwrap_err().to_string();
    assert!(error.contains("/config/brokers/<default> would take 2"), "{error}");
}

#[test]
fn an_oversized_znode_is_detected_before_a_mode_switch() {
    let value = |bytes| {
        let values = BTreeMap::from([("key".to_owned(), "x".repeat(bytes))]);
        Record::Config(Config { resource: ConfigResource::BrokerDefault, values })
    };
    let find_oversized = |bytes| find_oversized(&ClusterImage::from_records(&[value(bytes)]), WIDE);
    assert_eq!(find_oversized(1_000_000), None);
    let error = find_oversized(1_048_000).unwrap().to_string();
    assert!(error.contains("/config/brokers/<default> would take 1048"), "{error}");
}

/// Returns whether the controller accepts the command. If it does, asserts that the resulting
/// records fit into ZooKeeper's transaction size limit.
fn assert_fits_if_accepted(image: &ClusterImage, command: &Command) -> bool {
    let Ok(records) = decide(&ControllerSettings::default(), image, command) else { return false };
    plan(image, &records, TERM, WIDE).expect("the controller refuses what does not fit");
    true
}

/// A config that the controller accepts must fit into one ZooKeeper transaction. The test uses
/// control characters as the worst case, because JSON escapes each one to six bytes.
#[test]
fn a_configuration_that_the_controller_accepts_fits_into_a_transaction() {
    let accepted = |length: usize| {
        let value = format!("client_id={}", "\u{1}".repeat(length));
        let command = Command::AlterConfigs(AlterConfigs {
            resource: ConfigResource::ClientMetrics("subscription".into()),
            replace: false,
            operations: vec![("match".into(), ConfigOperation::Set(value))],
            validate_only: false,
        });
        assert_fits_if_accepted(&ClusterImage::default(), &command)
    };
    assert!(accepted(160_000));
    assert!(!accepted(180_000));
}

/// A reassignment is the worst case for the size of a topic's znode, which then lists each moving
/// replica twice: in the assignment, and in `adding_replicas` or `removing_replicas`.
#[test]
fn a_reassignment_that_the_controller_accepts_fits_into_a_transaction() {
    const PARTITIONS: i32 = 14_000;
    let name = std::sync::Arc::<str>::from("wide");
    let (old, new) = (vec![1001, 1002, 1003], vec![1004, 1005, 1006]);
    let accepted = |moving: i32| {
        let brokers = old.iter().chain(&new).map(|id| {
            Record::Broker(Broker {
                id: *id,
                epoch: 1,
                incarnation: Uuid::from_u128(1),
                listeners: Vec::new(),
                rack: None,
                log_dirs: Vec::new(),
                fenced: false,
                in_controlled_shutdown: false,
            })
        });
        let partitions = (0..PARTITIONS).map(|partition| {
            let moves = partition < moving;
            Record::from(Partition {
                id: TopicPartition { topic: name.clone(), partition },
                replicas: if moves { [&*new, &*old].concat().into() } else { old.clone().into() },
                isr: old.clone().into(),
                elr: Default::default(),
                last_known_leader: None,
                leader: Some(old[0]),
                leader_epoch: 0,
                partition_epoch: 0,
                recovering: false,
                adding_replicas: if moves { new.clone().into() } else { Default::default() },
                removing_replicas: if moves { old.clone().into() } else { Default::default() },
                states: Default::default(),
            })
        });
        let topic = Topic { name: name.clone(), id: Uuid::from_u128(1), partitions: PARTITIONS };
        let records: Vec<_> = brokers.chain(partitions).chain([Record::Topic(topic)]).collect();
        let command = Command::ReassignPartition {
            partition: TopicPartition { topic: name.clone(), partition: moving },
            replicas: Some(new.clone()),
        };
        assert_fits_if_accepted(&ClusterImage::from_records(&records), &command)
    };
    assert!(accepted(0));
    assert!(accepted(8_000));
    assert!(!accepted(PARTITIONS - 1));
}

#[test]
fn a_long_cleanup_does_not_starve_lease_renewals() {
    let deletions = (0..2_500).map(|it| Change::Delete { path: format!("/{it}") }).collect();
    let chunks = super::plan::chunks(deletions, Limits { chroot: "", bytes_max: usize::MAX });
    assert_eq!(chunks.iter().map(Vec::len).collect::<Vec<_>>(), [1_000, 1_000, 500]);
}
