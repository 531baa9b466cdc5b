//! Strategies for arbitrary records. They use few names and numbers, so that records often affect
//! the same entity.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::{
    Broker, Cluster, Config, ConfigResource, Controller, ControllerEpoch, DeletionCause,
    DeletionProof, FactorSource, Feature, FeatureLevels, Lineage, Listener, LogFacts, Mirror,
    MirrorSource, MirrorState, ModeRecord, Partition, Position, ProducerIds, Record,
    RemovedReplica, ReplicaStates, SharedReplicaStates, StopReason, StoreLocation, TermStart, Tier,
    TierState, Topic, TopicPartition, Uuid, switch::InitialVoter,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

pub(crate) fn record() -> impl Strategy<Value = Record> {
    prop_oneof![
        1 => "[a-zA-Z0-9_]{22}".prop_map(|id| Record::Cluster(Cluster { id })),
        3 => broker().prop_map(Record::Broker),
        1 => id().prop_map(Record::BrokerRemoved),
        2 => controller().prop_map(Record::Controller),
        1 => id().prop_map(Record::ControllerRemoved),
        4 => topic().prop_map(Record::Topic),
        2 => name().prop_map(Record::TopicRemoved),
        8 => partition().prop_map(Record::from),
        4 => config().prop_map(Record::Config),
        1 => (any::<i64>(), id(), any::<i64>()).prop_map(|(next, broker, broker_epoch)| {
            Record::ProducerIds(ProducerIds { next, broker, broker_epoch })
        }),
        1 => ("[a-c.]{1,3}", any::<i16>())
            .prop_map(|(name, level)| Record::Feature(Feature { name, level })),
        1 => (any::<u32>(), store(), option::of(store()), any::<i64>()).prop_map(
            |(generation, serves, next, left_at_ms)| {
                Record::Mode(ModeRecord { generation, serves, next, left_at_ms })
            }
        ),
        1 => any::<i64>()
            .prop_map(|epoch| Record::FeatureLevels(FeatureLevels { epoch, ..FeatureLevels::at(2) })),
        1 => lineage().prop_map(Record::Lineage),
        2 => mirror().prop_map(Record::Mirror),
        1 => mirror().prop_map(Record::FormerMirror),
        1 => mirror().prop_map(|it| Record::FormerMirrorRemoved(it.mirrored_name())),
        2 => tier().prop_map(Record::from),
        1 => tier().prop_map(|it| Record::TierRemoved(it.name())),
        1 => (uuid(), option::of(uuid()))
            .prop_map(|(token, previous)| Record::Bucket(metadata::BucketTokens { token, previous })),
        2 => deletion_proof().prop_map(Record::DeletionProof),
        1 => (0..3u64).prop_map(Record::DeletionProofRemoved),
        1 => any::<i64>().prop_map(Record::LastBrokerEpoch),
        1 => (any::<u32>(), any::<u64>(), any::<u64>()).prop_map(|(generation, term, offset)| {
            Record::Copied(Position { epoch: ControllerEpoch { generation, term }, offset })
        }),
    ]
}

fn mirror() -> impl Strategy<Value = Mirror> {
    let state = prop_oneof![
        Just(MirrorState::Following),
        Just(MirrorState::Stopped(StopReason::Diverged)),
        (id(), id()).prop_map(|(leader_epoch, partitions)| MirrorState::Promoted {
            leader_epoch,
            partitions
        }),
    ];
    (name(), uuid(), name(), uuid(), state).prop_map(|(topic, topic_id, name, source_id, state)| {
        let source =
            MirrorSource { cluster_id: name.clone(), topic: topic.clone(), topic_id: source_id };
        Mirror { topic, topic_id, name, source, state }
    })
}

fn tier() -> impl Strategy<Value = Tier> {
    let state = prop_oneof![
        Just(TierState::Active),
        id().prop_map(|unclean_epoch| TierState::Unverified { unclean_epoch }),
        Just(TierState::Deleted),
    ];
    (0..4u128, uuid(), id(), state, any::<i64>()).prop_map(
        |(id, topic_id, partition, state, end_offset)| Tier {
            state,
            end_offset,
            ..Tier::unverified((topic_id, partition), Uuid::from_u128(id))
        },
    )
}

fn lineage() -> impl Strategy<Value = Lineage> {
    (uuid(), any::<u64>(), any::<u64>()).prop_map(|(nonce, offset, fingerprint)| {
        Lineage::with_new_term(
            None,
            TermStart { epoch: ControllerEpoch::default(), nonce, offset, fingerprint },
        )
    })
}

fn deletion_proof() -> impl Strategy<Value = DeletionProof> {
    let cause =
        (0..3, id(), id(), id()).prop_map(|(kind, partition, broker, leader_epoch)| match kind {
            0 => DeletionCause::TopicDeleted,
            1 => DeletionCause::Reassigned { partition, broker, leader_epoch },
            _ => DeletionCause::UncleanElection { partition, leader_epoch },
        });
    (0..3u64, uuid(), cause).prop_map(|(sequence, topic_id, cause)| DeletionProof {
        sequence,
        topic_id,
        cause,
    })
}

fn store() -> impl Strategy<Value = StoreLocation> {
    let voter = (id(), "[a-z:0-9]{0,9}").prop_map(|(id, endpoint)| InitialVoter { id, endpoint });
    prop_oneof![
        (uuid(), vec(voter, 0..3))
            .prop_map(|(group, voters)| StoreLocation::Raft { group, voters }),
        "[a-z:0-9,/]{0,12}".prop_map(|connect| StoreLocation::ZooKeeper { connect }),
    ]
}

pub(crate) fn id() -> impl Strategy<Value = i32> {
    prop_oneof![4 => 0..4i32, 1 => any::<i32>()]
}

pub(crate) fn name() -> impl Strategy<Value = Arc<str>> {
    prop_oneof![4 => "[ab]", 1 => "[a-zA-Z0-9._-]{1,20}"].prop_map(Into::into)
}

pub(crate) fn uuid() -> impl Strategy<Value = Uuid> {
    prop_oneof![3 => 0..3u128, 1 => any::<u128>()].prop_map(Uuid::from_u128)
}

fn broker() -> impl Strategy<Value = Broker> {
    let states = (any::<bool>(), any::<bool>());
    let rack = option::of("[a-z]{0,3}");
    (id(), any::<i64>(), uuid(), vec(listener(), 0..3), rack, vec(uuid(), 0..3), states).prop_map(
        |(id, epoch, incarnation, listeners, rack, log_dirs, states)| Broker {
            id,
            epoch,
            incarnation,
            listeners,
            rack,
            log_dirs,
            fenced: states.0,
            in_controlled_shutdown: states.1,
        },
    )
}

pub(crate) fn listener() -> impl Strategy<Value = Listener> {
    ("[A-Z]{1,4}", "\\PC{0,6}", any::<u16>(), "[A-Z_]{0,9}").prop_map(
        |(name, host, port, security_protocol)| Listener { name, host, port, security_protocol },
    )
}

pub(crate) fn controller() -> impl Strategy<Value = Controller> {
    (id(), uuid(), "[a-z:0-9]{0,9}", uuid()).prop_map(
        |(id, incarnation, endpoint, directory_id)| Controller {
            id,
            incarnation,
            endpoint,
            directory_id,
        },
    )
}

fn topic() -> impl Strategy<Value = Topic> {
    (name(), uuid(), id()).prop_map(|(name, id, partitions)| Topic { name, id, partitions })
}

pub(crate) fn topic_partition() -> impl Strategy<Value = TopicPartition> {
    (name(), prop_oneof![0..3i32, 0..=i32::MAX - 1])
        .prop_map(|(topic, partition)| TopicPartition { topic, partition })
}

fn partition() -> impl Strategy<Value = Partition> {
    let brokers = || vec(id(), 0..4);
    let distinct = prop::collection::btree_set(id(), 0..4);
    let sets = (distinct, brokers(), brokers(), brokers(), brokers());
    let leaders = (option::of(id()), option::of(id()), states());
    let epochs = (any::<i32>(), any::<i32>(), any::<bool>());
    (topic_partition(), sets, leaders, epochs).prop_map(|(id, sets, leaders, epochs)| Partition {
        id,
        replicas: sets.0.into_iter().collect(),
        isr: sets.1.into(),
        elr: sets.2.into(),
        last_known_leader: leaders.0,
        leader: leaders.1,
        leader_epoch: epochs.0,
        partition_epoch: epochs.1,
        recovering: epochs.2,
        adding_replicas: sets.3.into(),
        removing_replicas: sets.4.into(),
        states: leaders.2,
    })
}

fn states() -> impl Strategy<Value = SharedReplicaStates> {
    let brokers = || vec(id(), 0..2);
    let removed = (id(), id()).prop_map(|it| RemovedReplica { broker: it.0, leader_epoch: it.1 });
    let log =
        (any::<bool>(), 0..2i64).prop_map(|it| LogFacts { is_new: it.0, deleted_below: it.1 });
    let source = proptest::sample::select(&[
        FactorSource::Unrecorded,
        FactorSource::Cluster,
        FactorSource::User,
    ]);
    let states = (
        brokers(),
        brokers(),
        brokers(),
        vec(removed, 0..2),
        option::of(id()),
        log,
        (any::<bool>(), source),
    )
        .prop_map(
            |(
                offline,
                read_only,
                last_known_elr,
                removed,
                unclean_epoch,
                log,
                (is_explicit, factor_source),
            )| {
                ReplicaStates {
                    offline,
                    read_only,
                    last_known_elr,
                    removed,
                    unclean_epoch,
                    log,
                    is_explicit,
                    factor_source,
                }
            },
        );
    option::of(states).prop_map(|it| SharedReplicaStates::from(it.unwrap_or_default()))
}

pub(crate) fn resource() -> impl Strategy<Value = ConfigResource> {
    prop_oneof![
        3 => name().prop_map(ConfigResource::Topic),
        1 => id().prop_map(ConfigResource::Broker),
        1 => Just(ConfigResource::BrokerDefault),
        1 => name().prop_map(ConfigResource::Group),
        1 => name().prop_map(ConfigResource::ClientMetrics),
    ]
}

pub(crate) fn values() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map("[a-c.]{1,3}", "\\PC{0,6}", 0..3)
}

fn config() -> impl Strategy<Value = Config> {
    (resource(), values()).prop_map(|(resource, values)| Config { resource, values })
}
