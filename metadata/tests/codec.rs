//! Pins the binary encoding of the metadata. `golden/level-N` has the bytes that each
//! `janus.version` added. Changing a line there would break existing raft logs, snapshots and
//! running servers. `UPDATE=1` writes the file of the latest level only.

#![allow(clippy::disallowed_methods, reason = "the golden file is one")]

use crate::support;

use std::fmt::Write;

use metadata::codec::{self, DecodeError, FORMAT_VERSION};
use metadata::control::{
    AlterClientQuota, AlterConfigs, AlterPartition, ConfigOperation, CreateTopic, Election,
    MirrorChange, MirrorCommand, PartitionLeader, RegisterBroker, SetReplicaState, TopicSelector,
    UpdateFeatures,
};
use metadata::features::{INITIAL, LATEST, Level};
use metadata::recovery::{RecoveryCommand, RestoreTopic};
use metadata::{
    BATCH_BYTES_MAX, Broker, ClientQuota, Cluster, ClusterImage, Command, CommandResult, Config,
    ConfigResource, ControlError, Controller, ControllerEpoch, DeletionCause, DeletionProof,
    FactorSource, Feature, FeatureLevels, Lineage, Listener, LogFacts, Mirror, MirrorSource,
    MirrorState, ModeRecord, Partition, Position, ProducerIds, Record, ReplicaState, ReplicaStates,
    ResourceAcls, StopReason, StoreLocation, TermStart, Topic, TopicPartition, UserCredential,
    Uuid, switch::InitialVoter,
};
use proptest::collection::vec;
use proptest::prelude::*;
use security::{
    AclBinding, AclEntry, Operation, PatternType, Permission, Principal, QuotaEntity, QuotaKey,
    Rate, ResourcePattern, ResourceType, ScramCredential, ScramMechanism,
};

#[test]
fn golden_bytes() {
    for level in INITIAL..=LATEST {
        let (path, text) = (format!("tests/golden/level-{level}"), encodings_added_in(level));
        if level == LATEST && std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(text == golden, "{path} has changed; expected:\n{golden}\nfound:\n{text}");
    }
}

fn encodings_added_in(level: Level) -> String {
    let mut text = String::new();
    let mut line = |what: &str, value: String, bytes: Vec<u8>| {
        let name: String = value.chars().take_while(|it| it.is_alphanumeric()).collect();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "{what} {name} {hex}").unwrap();
    };
    for record in sample_records().into_iter().filter(|it| it.required_janus_version() == level) {
        let bytes = codec::encode_records(std::slice::from_ref(&record));
        assert_eq!(codec::decode_records(&bytes).unwrap(), std::slice::from_ref(&record));
        // Print `DeletionProof` under its serialized name, which the golden files use.
        line("record", format!("{record:?}").replace("DeletionProof", "Tombstone"), bytes);
    }
    // Also put the image's fingerprint in the golden file, because servers of different releases
    // must compute the same one.
    let mut held = sample_records();
    held.retain(|it| {
        it.required_janus_version() <= level
            && !matches!(
                it,
                Record::BrokerRemoved(_)
                    | Record::ControllerRemoved(_)
                    | Record::TopicRemoved(_)
                    | Record::LastBrokerEpoch(_)
            )
    });
    let fast = [&held[..], &[Record::FeatureLevels(FeatureLevels::at(level))]].concat();
    let fast = (level == 6).then_some(("Fast", fast));
    for (name, records) in
        [("Sample", held), ("Epoch", vec![Record::LastBrokerEpoch(7)])].into_iter().chain(fast)
    {
        let fingerprint = ClusterImage::from_records(&records).fingerprint.value();
        line("fingerprint", name.into(), fingerprint.to_be_bytes().to_vec());
    }
    for command in sample_commands().into_iter().filter(|it| it.required_janus_version() == level) {
        let bytes = codec::encode_command(&command);
        assert_eq!(codec::decode_command(&bytes).unwrap(), command);
        line("command", format!("{command:?}"), bytes);
    }
    for error in sample_errors().into_iter().filter(|it| it.required_janus_version() == level) {
        let outcome: CommandResult = Err(error.clone());
        let bytes = codec::encode_outcome(&outcome);
        assert_eq!(codec::decode_outcome(&bytes).unwrap(), outcome);
        line("error", format!("{error:?}"), bytes);
    }
    let first =
        sample_records().into_iter().filter(|it| it.required_janus_version() == level).take(1);
    line("outcome", "Ok".into(), codec::encode_outcome(&Ok(first.collect())));
    text
}

#[test]
fn a_newer_format_is_rejected_with_its_version() {
    let mut bytes = codec::encode_records(&sample_records());
    bytes[0] = FORMAT_VERSION + 1;
    let error = codec::decode_records(&bytes).unwrap_err();
    assert_eq!(error, DecodeError::NewerFormat { found: FORMAT_VERSION + 1 });
    assert!(error.to_string().contains("upgrade this server first"), "{error}");
}

#[test]
fn a_partition_with_cleared_replica_states_uses_the_original_encoding() {
    let offline = partition().states.with_replica_state(1, ReplicaState::Offline);
    let online = offline.with_replica_state(1, ReplicaState::Online);
    let encode = |states| codec::encode_records(&[Partition { states, ..partition() }.into()]);
    assert_eq!(encode(offline)[0], 4);
    assert_eq!(encode(online), codec::encode_records(&[partition().into()]));
}

#[test]
fn corrupt_input_is_an_error() {
    let bytes = codec::encode_records(&sample_records());
    for len in 0..bytes.len() {
        let error = codec::decode_records(&bytes[..len]).unwrap_err();
        assert!(matches!(error, DecodeError::Malformed { .. }), "{len}: {error}");
    }
    let error = codec::decode_records(&[bytes.as_slice(), &[0]].concat()).unwrap_err();
    assert_eq!(error.to_string(), "corrupt records: 1 trailing bytes");
    // A length field of 2^63 must not cause a large allocation.
    let huge = [&[FORMAT_VERSION][..], &[0xff; 8], &[0x7f]].concat();
    assert!(codec::decode_records(&huge).is_err());
    assert!(codec::decode_records(&[0, 0]).is_err());
}

#[test]
fn records_are_split_into_batches_in_order() {
    let records: Vec<Record> = (0..100_000)
        .map(|number| {
            Record::from(Partition { id: TopicPartition::new("t", number), ..partition() })
        })
        .collect();
    let batches: Vec<&[Record]> = codec::split_into_batches(&records).collect();
    assert!(batches.len() > 1);
    for batch in &batches {
        assert!(codec::encode_records(batch).len() <= BATCH_BYTES_MAX);
    }
    assert!(batches.concat() == records);
    assert_eq!(codec::split_into_batches(&[]).count(), 0);
    let large = "x".repeat(BATCH_BYTES_MAX);
    let records = [Record::BrokerRemoved(1), Record::Cluster(Cluster { id: large })];
    let lens: Vec<usize> = codec::split_into_batches(&records).map(<[Record]>::len).collect();
    assert_eq!(lens, [1, 1], "what is too large stands alone");
}

proptest! {
    #[test]
    fn records_round_trip(records in vec(support::record(), 0..20)) {
        let bytes = codec::encode_records(&records);
        let len: usize = records.iter().map(codec::encoded_len).sum();
        prop_assert!(bytes.len() <= len + codec::BATCH_OVERHEAD_BYTES);
        prop_assert_eq!(codec::decode_records(&bytes).unwrap(), records.clone());
        let outcome: CommandResult = Ok(records);
        let bytes = codec::encode_outcome(&outcome);
        prop_assert_eq!(codec::decode_outcome(&bytes).unwrap(), outcome);
    }

    #[test]
    fn commands_round_trip(command in command()) {
        let bytes = codec::encode_command(&command);
        prop_assert_eq!(codec::decode_command(&bytes).unwrap(), command);
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(mut bytes in vec(any::<u8>(), 0..200)) {
        let _ = codec::decode_records(&bytes);
        if let Some(first) = bytes.first_mut() {
            *first = FORMAT_VERSION;
        }
        let _ = codec::decode_records(&bytes);
        let _ = codec::decode_command(&bytes);
        let _ = codec::decode_outcome(&bytes);
    }
}

fn command() -> impl Strategy<Value = Command> {
    use crate::support::{controller, id, listener, name, resource, topic_partition, uuid, values};
    let assignments = || vec(vec(id(), 0..3), 0..3);
    let operation = prop_oneof![
        "\\PC{0,5}".prop_map(ConfigOperation::Set),
        Just(ConfigOperation::Delete),
        "[a-z,]{0,5}".prop_map(ConfigOperation::Append),
        "[a-z,]{0,5}".prop_map(ConfigOperation::Subtract),
    ];
    let registration = (id(), uuid(), vec(listener(), 0..3), any::<Option<i64>>());
    let alter = (id(), any::<i64>(), uuid(), any::<i32>(), any::<i32>());
    prop_oneof![
        registration.prop_map(|(id, incarnation, listeners, previous_epoch)| {
            Command::RegisterBroker(RegisterBroker {
                id,
                incarnation,
                listeners,
                rack: None,
                log_dirs: vec![incarnation],
                previous_epoch,
            })
        }),
        controller().prop_map(Command::RegisterController),
        (id(), any::<i64>()).prop_map(|(id, epoch)| Command::FenceBroker { id, epoch }),
        (name(), uuid(), any::<i32>(), any::<i16>(), assignments(), values()).prop_map(
            |(name, id, partitions, replication_factor, assignments, configs)| {
                Command::CreateTopic(CreateTopic {
                    name,
                    id,
                    partitions,
                    replication_factor,
                    assignments,
                    configs,
                    validate_only: partitions < 0,
                })
            }
        ),
        (name(), any::<i32>(), prop::option::of(assignments())).prop_map(
            |(topic, count, assignments)| Command::CreatePartitions {
                topic,
                count,
                assignments,
                validate_only: count < 0
            }
        ),
        (alter, vec((id(), any::<i64>()), 0..4)).prop_map(|(it, isr)| {
            Command::AlterPartition(AlterPartition {
                broker: it.0,
                broker_epoch: it.1,
                topic_id: it.2,
                partition: it.3,
                leader_epoch: it.4,
                partition_epoch: it.4,
                isr,
                recovering: it.3 < 0,
            })
        }),
        (resource(), any::<bool>(), vec(("[a-z.]{0,5}", operation), 0..4)).prop_map(
            |(resource, replace, operations)| Command::AlterConfigs(AlterConfigs {
                resource,
                replace,
                operations,
                validate_only: replace
            })
        ),
        (topic_partition(), prop::option::of(vec(id(), 0..4)))
            .prop_map(|(partition, replicas)| Command::ReassignPartition { partition, replicas }),
    ]
}

fn partition() -> Partition {
    Partition {
        id: TopicPartition::new("orders", 7),
        replicas: vec![1, 2, 300].into(),
        isr: vec![1, 2].into(),
        elr: vec![3].into(),
        last_known_leader: Some(4),
        leader: None,
        leader_epoch: 5,
        partition_epoch: 600,
        recovering: true,
        adding_replicas: vec![8].into(),
        removing_replicas: vec![9].into(),
        states: Default::default(),
    }
}

fn listener() -> Listener {
    Listener {
        name: "PLAINTEXT".into(),
        host: "h".into(),
        port: 9092,
        security_protocol: "PLAINTEXT".into(),
    }
}

fn controller() -> Controller {
    Controller {
        id: 101,
        incarnation: Uuid::from_u128(2),
        endpoint: "h:1".into(),
        directory_id: Uuid::from_u128(3),
    }
}

/// Uses every variant of every enum in an ACL.
fn acls() -> Vec<AclBinding> {
    let acl = |(index, &operation): (usize, &Operation)| AclBinding {
        pattern: ResourcePattern::new(
            ResourceType::ALL[index % 6],
            [PatternType::Literal, PatternType::Prefixed][index % 2],
            ResourceType::ALL[index % 6].name(),
        ),
        entry: AclEntry {
            principal: Principal::user(operation.name()),
            host: "*".into(),
            operation,
            permission: [Permission::Allow, Permission::Deny][index % 2],
        },
    };
    Operation::ALL.iter().enumerate().map(acl).collect()
}

fn credential(mechanism: ScramMechanism) -> UserCredential {
    let credential = ScramCredential {
        salt: vec![1],
        stored_key: vec![2],
        server_key: vec![3],
        iterations: 4096,
    };
    UserCredential { user: "u".into(), mechanism, credential: Some(credential.into()) }
}

fn quota(entity: QuotaEntity) -> Record {
    let values = QuotaKey::ALL
        .into_iter()
        .zip([1.0, 2e7, 0.1, 4.5, 5.0].map(|it| Rate::new(it).unwrap()))
        .collect();
    Record::ClientQuota(ClientQuota { entity, values })
}

/// One record of each variant, in the order of the enum.
fn sample_records() -> Vec<Record> {
    let config = |resource| {
        Record::Config(Config { resource, values: [("k".to_string(), "v".to_string())].into() })
    };
    let deletion_proof = |sequence, cause| {
        Record::DeletionProof(DeletionProof { sequence, topic_id: Uuid::from_u128(4), cause })
    };
    vec![
        Record::Cluster(Cluster { id: "5L6g3nShT-eMCtK--X86sw".into() }),
        Record::Broker(Broker {
            id: 1,
            epoch: 300,
            incarnation: Uuid::from_u128(2),
            listeners: vec![listener()],
            rack: Some("r".into()),
            log_dirs: vec![Uuid::from_u128(3)],
            fenced: true,
            in_controlled_shutdown: false,
        }),
        Record::BrokerRemoved(-1),
        Record::Controller(controller()),
        Record::ControllerRemoved(101),
        Record::Topic(Topic { name: "orders".into(), id: Uuid::from_u128(4), partitions: 8 }),
        Record::TopicRemoved("orders".into()),
        Record::from(partition()),
        config(ConfigResource::Topic("t".into())),
        config(ConfigResource::Broker(1)),
        config(ConfigResource::BrokerDefault),
        config(ConfigResource::Group("g".into())),
        config(ConfigResource::ClientMetrics("m".into())),
        Record::ProducerIds(ProducerIds { next: 1000, broker: 1, broker_epoch: 2 }),
        Record::Feature(Feature { name: "f".into(), level: 3 }),
        Record::Mode(ModeRecord {
            generation: 1,
            serves: StoreLocation::Raft {
                group: Uuid::nil(),
                voters: vec![InitialVoter { id: 101, endpoint: "h:1".into() }],
            },
            next: Some(StoreLocation::ZooKeeper { connect: "z:1/c".into() }),
            left_at_ms: 0,
        }),
        Record::Mode(ModeRecord {
            generation: 2,
            serves: StoreLocation::ZooKeeper { connect: "z:1/c".into() },
            next: None,
            left_at_ms: 300,
        }),
        Record::LastBrokerEpoch(7),
        Record::Copied(Position { epoch: ControllerEpoch { generation: 1, term: 2 }, offset: 300 }),
        Record::FeatureLevels(FeatureLevels::at(2)),
        Record::Lineage(Lineage {
            bootstrap_id: Uuid::from_u128(5),
            recovered_generation: 3,
            dropped_terms: 4,
            terms: vec![TermStart {
                epoch: ControllerEpoch { generation: 1, term: 2 },
                nonce: Uuid::from_u128(6),
                offset: 300,
                fingerprint: 7,
            }],
        }),
        deletion_proof(1, DeletionCause::TopicDeleted),
        deletion_proof(2, DeletionCause::Reassigned { partition: 1, broker: 2, leader_epoch: 3 }),
        deletion_proof(3, DeletionCause::UncleanElection { partition: 1, leader_epoch: 3 }),
        Record::DeletionProofRemoved(300),
        Record::FeatureLevels(stored_levels(3)),
        Record::Acls(ResourceAcls {
            pattern: acls().remove(0).pattern,
            entries: acls().into_iter().take(2).map(|it| it.entry).collect(),
        }),
        Record::UserCredential(credential(ScramMechanism::Sha256)),
        Record::UserCredential(UserCredential {
            credential: None,
            ..credential(ScramMechanism::Sha512)
        }),
        quota(QuotaEntity::User(Some("u".into()))),
        quota(QuotaEntity::UserClient(None, Some("c".into()))),
        quota(QuotaEntity::Client(None)),
        quota(QuotaEntity::Ip(Some("::1".into()))),
        Record::FeatureLevels(stored_levels(4)),
        Record::from(Partition {
            id: TopicPartition::new("orders", 8),
            states: metadata::contract::sample_replica_states(),
            ..partition()
        }),
        Record::FeatureLevels(stored_levels(5)),
        Record::from(Partition {
            id: TopicPartition::new("orders", 9),
            states: ReplicaStates {
                log: LogFacts { is_new: true, deleted_below: 8 },
                ..ReplicaStates::clone(&metadata::contract::sample_replica_states())
            }
            .into(),
            ..partition()
        }),
        Record::from(Partition {
            id: TopicPartition::new("orders", 10),
            states: ReplicaStates { is_explicit: true, ..ReplicaStates::default() }.into(),
            ..partition()
        }),
        Record::Mirror(mirror(MirrorState::Following)),
        Record::Mirror(mirror(MirrorState::Stopped(StopReason::Diverged))),
        Record::Mirror(mirror(MirrorState::Stopped(StopReason::Stale))),
        Record::Mirror(mirror(MirrorState::Stopped(StopReason::Replaced))),
        Record::Mirror(mirror(MirrorState::Stopped(StopReason::Unreadable))),
        Record::Mirror(mirror(MirrorState::Stopped(StopReason::Unverified))),
        Record::Mirror(mirror(MirrorState::Promoted { leader_epoch: 3, partitions: 8 })),
        Record::FeatureLevels(FeatureLevels {
            levels: without_fast_fingerprints(),
            ..FeatureLevels::at(6)
        }),
        Record::FormerMirrorRemoved(mirror(MirrorState::Following).mirrored_name()),
        Record::FormerMirror(mirror(MirrorState::Promoted { leader_epoch: 3, partitions: 8 })),
        Record::FeatureLevels(FeatureLevels::at(7)),
        Record::from(Partition {
            id: TopicPartition::new("orders", 11),
            states: metadata::contract::sample_replica_states()
                .with_factor_source(FactorSource::Cluster),
            ..partition()
        }),
        Record::from(Partition {
            id: TopicPartition::new("orders", 12),
            states: ReplicaStates {
                log: LogFacts { is_new: true, deleted_below: 8 },
                is_explicit: true,
                factor_source: FactorSource::User,
                ..ReplicaStates::default()
            }
            .into(),
            ..partition()
        }),
    ]
}

/// The levels of a cluster that an earlier release finalized at `janus_version` 3, 4 or 5.
fn stored_levels(janus_version: Level) -> FeatureLevels {
    let mut stored = FeatureLevels::at(janus_version);
    stored.levels.extend([("transaction.version".into(), 2), ("group.version".into(), 1)]);
    stored.levels.extend((janus_version == 5).then(|| ("share.version".into(), 2)));
    stored
}

fn without_fast_fingerprints() -> metadata::features::Levels {
    let mut levels = FeatureLevels::at(6).levels;
    levels.remove(metadata::features::FINGERPRINT_VERSION);
    levels
}

fn mirror(state: MirrorState) -> Mirror {
    let source =
        MirrorSource { cluster_id: "c".into(), topic: "s".into(), topic_id: Uuid::from_u128(1) };
    Mirror { topic: "t".into(), topic_id: Uuid::from_u128(2), name: "m".into(), source, state }
}

fn mirror_commands() -> Vec<Command> {
    let (seen, topic_id) = (mirror(MirrorState::Following), Uuid::from_u128(2));
    let (name, source) = (seen.name.clone(), seen.source.clone());
    let leader = PartitionLeader { broker: 1, topic_id, partition: 3, leader_epoch: 4 };
    let topic = CreateTopic {
        name: "t".into(),
        id: topic_id,
        partitions: 1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Default::default(),
        validate_only: false,
    };
    let commands = [
        MirrorCommand::Create { topic, name: name.clone(), source: source.clone() },
        MirrorCommand::Change(MirrorChange::TakeOver { topic_id, promoted: None, name, source }),
        MirrorCommand::Change(MirrorChange::Stop(seen.clone(), StopReason::Stale)),
        MirrorCommand::Change(MirrorChange::Resume(seen.clone())),
        MirrorCommand::Change(MirrorChange::Promote(seen)),
        MirrorCommand::RestartLog { leader, offset: 5 },
        MirrorCommand::ElectForTruncation(leader),
    ];
    commands.map(Command::Mirror).into()
}

fn sample_commands() -> Vec<Command> {
    let id = TopicPartition::new("t", 1);
    let operation = |operation| {
        Command::AlterConfigs(AlterConfigs {
            resource: ConfigResource::BrokerDefault,
            replace: false,
            operations: vec![("k".into(), operation)],
            validate_only: true,
        })
    };
    let set_state = |state| {
        Command::SetReplicaState(SetReplicaState {
            broker: 1,
            broker_epoch: 2,
            topic_id: Uuid::from_u128(3),
            partition: 4,
            leader_epoch: 5,
            state,
        })
    };
    vec![
        Command::RegisterBroker(RegisterBroker {
            id: 1,
            incarnation: Uuid::from_u128(2),
            listeners: vec![listener()],
            rack: None,
            log_dirs: vec![Uuid::from_u128(3)],
            previous_epoch: Some(4),
        }),
        Command::RegisterController(controller()),
        Command::UnregisterBroker { id: 1 },
        Command::FenceBroker { id: 1, epoch: 2 },
        Command::UnfenceBroker { id: 1, epoch: 2 },
        Command::BeginControlledShutdown { id: 1, epoch: 2 },
        Command::CreateTopic(CreateTopic {
            name: "t".into(),
            id: Uuid::from_u128(1),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![vec![1, 2]],
            configs: [("k".to_string(), "v".to_string())].into(),
            validate_only: true,
        }),
        Command::DeleteTopic { topic: TopicSelector::Name("t".into()) },
        Command::DeleteTopic { topic: TopicSelector::Id(Uuid::from_u128(1)) },
        Command::CreatePartitions {
            topic: "t".into(),
            count: 2,
            assignments: Some(vec![vec![1]]),
            validate_only: false,
        },
        Command::AlterPartition(AlterPartition {
            broker: 1,
            broker_epoch: 2,
            topic_id: Uuid::from_u128(3),
            partition: 4,
            leader_epoch: 5,
            partition_epoch: 6,
            isr: vec![(1, 2), (7, -1)],
            recovering: false,
        }),
        Command::ElectLeader { partition: id.clone(), election: Election::Preferred },
        Command::ElectLeader { partition: id.clone(), election: Election::Unclean },
        Command::BalanceLeaders { imbalance_percentage: 10, limit: 1000 },
        Command::AllocateProducerIds { broker: 1, broker_epoch: 2 },
        operation(ConfigOperation::Set("v".into())),
        operation(ConfigOperation::Delete),
        operation(ConfigOperation::Append("v".into())),
        operation(ConfigOperation::Subtract("v".into())),
        Command::Reconcile,
        Command::FormCluster { cluster_id: "c".into() },
        Command::ReassignPartition { partition: id, replicas: Some(vec![1]) },
        Command::ChangeMode(ModeRecord {
            generation: 2,
            serves: StoreLocation::ZooKeeper { connect: "z:1/c".into() },
            next: None,
            left_at_ms: 300,
        }),
        Command::RemoveController { id: 1 },
        Command::UpdateFeatures(UpdateFeatures::upgrade_all_to_highest(2)),
        Command::Recover(RecoveryCommand::Elect {
            partitions: [(Uuid::from_u128(1), 2)].into(),
            reports: Default::default(),
            accept_data_loss: true,
        }),
        Command::Recover(RecoveryCommand::ClearIsr {
            topic_id: Uuid::from_u128(1),
            partition: 2,
            partition_epoch: 3,
        }),
        Command::Recover(RecoveryCommand::Restore(RestoreTopic {
            name: "t".into(),
            id: Uuid::from_u128(1),
            replicas: vec![vec![1, 2]],
            configs: [("k".to_string(), "v".to_string())].into(),
            epoch: 3,
        })),
        Command::ElectReplica {
            topic_id: Uuid::from_u128(1),
            partition: 2,
            broker: 3,
            log_epoch: 4,
        },
        Command::CreateAcls(acls()),
        Command::DeleteAcls(acls()[..1].to_vec()),
        Command::AlterUserCredential(credential(ScramMechanism::Sha512)),
        Command::AlterClientQuota(AlterClientQuota {
            entity: QuotaEntity::User(None),
            changes: [
                (QuotaKey::ProducerByteRate, None),
                (QuotaKey::RequestPercentage, Rate::new(0.5).ok()),
            ]
            .into(),
            validate_only: true,
        }),
        set_state(ReplicaState::Online),
        set_state(ReplicaState::ReadOnly),
        set_state(ReplicaState::Offline),
        Command::CompareLogs {
            broker: 1,
            topic_id: Uuid::from_u128(2),
            partition: 3,
            leader_epoch: 4,
        },
        Command::PlanReassignment {
            partition: TopicPartition::new("t", 1),
            replicas: vec![2, 3],
            releases: true,
        },
        Command::RecordDeletion {
            broker: 1,
            topic_id: Uuid::from_u128(2),
            partition: 3,
            leader_epoch: 4,
            offset: 5,
        },
    ]
    .into_iter()
    .chain(mirror_commands())
    .collect()
}

fn sample_errors() -> Vec<ControlError> {
    let why = || "why".to_string();
    vec![
        ControlError::TopicAlreadyExists("t".into()),
        ControlError::UnknownTopicOrPartition(Some(why())),
        ControlError::UnknownTopicId(Uuid::from_u128(1)),
        ControlError::InvalidTopic(why()),
        ControlError::InvalidPartitions(why()),
        ControlError::InvalidReplicationFactor(why()),
        ControlError::InvalidReplicaAssignment(why()),
        ControlError::InvalidConfig(why()),
        ControlError::InvalidRequest(why()),
        ControlError::PolicyViolation(why()),
        ControlError::StaleBrokerEpoch { id: 1, got: 2, current: Some(3) },
        ControlError::BrokerIdNotRegistered(1),
        ControlError::DuplicateBrokerRegistration(1),
        ControlError::FencedLeaderEpoch { got: 1, current: 2 },
        ControlError::InvalidUpdateVersion { got: 1, current: 2 },
        ControlError::NotController,
        ControlError::IneligibleReplica(1),
        ControlError::PreferredLeaderNotAvailable,
        ControlError::EligibleLeadersNotAvailable,
        ControlError::ElectionNotNeeded,
        ControlError::UnsupportedVersion(why()),
        ControlError::NoReassignmentInProgress(why()),
        ControlError::InvalidFeatureUpdate(why()),
        ControlError::AuthorizationFailed(ResourceType::Group),
        ControlError::ThrottlingQuotaExceeded,
    ]
}
