//! Strategies for random sequences of controller commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::control::{
    AlterConfigs, AlterPartition, ConfigOperation, CreateTopic, Election, RegisterBroker,
    SetReplicaState, TopicSelector,
};
use metadata::{
    BrokerId, ClusterImage, Command, ConfigResource, Listener, Partition, ReplicaState, Uuid,
};
use proptest::prelude::*;

const TOPICS: [&str; 3] = ["orders", "clicks", "audit"];

#[derive(Clone, Debug)]
pub(crate) enum CommandTemplate {
    Register { id: BrokerId, clean: bool, again: bool },
    Fence(BrokerId),
    Unfence(BrokerId),
    Shutdown(BrokerId),
    Unregister(BrokerId),
    Create { topic: usize, partitions: i32, factor: i16, min_isr: Option<i32>, unclean: bool },
    Delete { topic: usize },
    Expand { topic: usize, by: i32 },
    Alter { pick: usize, members: u8, recovering: bool, stale: bool },
    SetState { pick: usize, replica: usize, state: ReplicaState },
    Elect { pick: usize, unclean: bool },
    Reassign { pick: usize, first: BrokerId, len: i32, cancel: bool },
    Grow { pick: usize, broker: BrokerId },
    MinIsr { topic: Option<usize>, value: i32 },
    Unclean { topic: usize, value: bool },
    Balance,
    ProducerIds(BrokerId),
    Reconcile,
}

pub(crate) fn step() -> impl Strategy<Value = CommandTemplate> {
    let broker = || 1..=5i32;
    let topic = || 0..TOPICS.len();
    let pick = || any::<usize>();
    let states = vec![ReplicaState::Online, ReplicaState::ReadOnly, ReplicaState::Offline];
    prop_oneof![
        6 => (broker(), any::<bool>(), prop::bool::weighted(0.2))
            .prop_map(|(id, clean, again)| CommandTemplate::Register { id, clean, again }),
        4 => broker().prop_map(CommandTemplate::Fence),
        8 => broker().prop_map(CommandTemplate::Unfence),
        1 => broker().prop_map(CommandTemplate::Shutdown),
        1 => broker().prop_map(CommandTemplate::Unregister),
        3 => (topic(), 1..4, prop::sample::select(&[-1i16, -1, 1, 2, 3]), prop::option::of(1..4), prop::bool::weighted(0.2)).prop_map(
            |(topic, partitions, factor, min_isr, unclean)| CommandTemplate::Create {
                topic, partitions, factor, min_isr, unclean
            }
        ),
        1 => topic().prop_map(|topic| CommandTemplate::Delete { topic }),
        1 => (topic(), 1..3).prop_map(|(topic, by)| CommandTemplate::Expand { topic, by }),
        10 => (pick(), any::<u8>(), prop::bool::weighted(0.1), prop::bool::weighted(0.1)).prop_map(
            |(pick, members, recovering, stale)| CommandTemplate::Alter { pick, members, recovering, stale }
        ),
        5 => (pick(), pick(), prop::sample::select(states))
            .prop_map(|(pick, replica, state)| CommandTemplate::SetState { pick, replica, state }),
        2 => (pick(), prop::bool::weighted(0.2)).prop_map(|(pick, unclean)| CommandTemplate::Elect {
            pick, unclean
        }),
        2 => (pick(), broker(), 1..4, prop::bool::weighted(0.3)).prop_map(
            |(pick, first, len, cancel)| CommandTemplate::Reassign { pick, first, len, cancel }
        ),
        2 => (pick(), broker()).prop_map(|(pick, broker)| CommandTemplate::Grow { pick, broker }),
        1 => (prop::option::of(topic()), 1..4).prop_map(|(topic, value)| CommandTemplate::MinIsr {
            topic, value
        }),
        1 => (topic(), any::<bool>()).prop_map(|(topic, value)| CommandTemplate::Unclean { topic, value }),
        1 => Just(CommandTemplate::Balance),
        1 => broker().prop_map(CommandTemplate::ProducerIds),
        1 => Just(CommandTemplate::Reconcile),
    ]
}

/// Turns randomly generated test steps into controller commands, taking epochs and partitions from
/// the current metadata image.
#[derive(Default)]
pub(crate) struct CommandGenerator {
    last_id: u128,
}

impl CommandGenerator {
    fn next_id(&mut self) -> Uuid {
        self.last_id += 1;
        Uuid::from_u128(self.last_id)
    }

    /// Builds the controller command for a random test step. Returns `None` if the step has no
    /// partition, topic or leader to apply to yet.
    pub(crate) fn command(
        &mut self,
        image: &ClusterImage,
        step: &CommandTemplate,
    ) -> Option<Command> {
        Some(match *step {
            CommandTemplate::Register { id, clean, again } => {
                let before = image.brokers.get(&id).cloned();
                let incarnation = match &before {
                    Some(before) if again => before.incarnation,
                    _ => self.next_id(),
                };
                Command::RegisterBroker(RegisterBroker {
                    id,
                    incarnation,
                    listeners: vec![Listener {
                        name: "PLAINTEXT".into(),
                        host: format!("broker{id}"),
                        port: 1,
                        security_protocol: "PLAINTEXT".into(),
                    }],
                    rack: (id % 2 == 0).then(|| "even".into()),
                    log_dirs: Vec::new(),
                    previous_epoch: before.filter(|_| clean).map(|it| it.epoch),
                })
            }
            CommandTemplate::Fence(id) => Command::FenceBroker { id, epoch: epoch(image, id) },
            CommandTemplate::Unfence(id) => Command::UnfenceBroker { id, epoch: epoch(image, id) },
            CommandTemplate::Shutdown(id) => {
                Command::BeginControlledShutdown { id, epoch: epoch(image, id) }
            }
            CommandTemplate::Unregister(id) => Command::UnregisterBroker { id },
            CommandTemplate::Create { topic, partitions, factor, min_isr, unclean } => {
                let mut configs = BTreeMap::new();
                if let Some(value) = min_isr {
                    configs.insert("min.insync.replicas".into(), value.to_string());
                }
                if unclean {
                    configs.insert("unclean.leader.election.enable".into(), "true".into());
                }
                Command::CreateTopic(CreateTopic {
                    name: TOPICS[topic].into(),
                    id: self.next_id(),
                    partitions,
                    replication_factor: factor,
                    assignments: Vec::new(),
                    configs,
                    validate_only: false,
                })
            }
            CommandTemplate::Delete { topic } => {
                Command::DeleteTopic { topic: TopicSelector::Name(TOPICS[topic].into()) }
            }
            CommandTemplate::Expand { topic, by } => {
                let current = image.topics.get(TOPICS[topic]).map_or(0, |it| it.partitions);
                Command::CreatePartitions {
                    topic: TOPICS[topic].into(),
                    count: current + by,
                    assignments: None,
                    validate_only: false,
                }
            }
            CommandTemplate::Alter { pick, members, recovering, stale } => {
                let partition = pick_partition(image, pick)?;
                let leader = partition.leader?;
                let member = |(bit, id): (usize, &BrokerId)| {
                    (*id == leader || members & (1 << bit) != 0).then(|| (*id, epoch(image, *id)))
                };
                Command::AlterPartition(AlterPartition {
                    broker: leader,
                    broker_epoch: epoch(image, leader),
                    topic_id: image.topics.get(&partition.id.topic)?.id,
                    partition: partition.id.partition,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch - i32::from(stale),
                    isr: partition.replicas.iter().enumerate().filter_map(member).collect(),
                    recovering,
                })
            }
            CommandTemplate::SetState { pick, replica, state } => {
                let partition = pick_partition(image, pick)?;
                let broker = partition.replicas[replica % partition.replicas.len()];
                Command::SetReplicaState(SetReplicaState {
                    broker,
                    broker_epoch: epoch(image, broker),
                    topic_id: image.topics.get(&partition.id.topic)?.id,
                    partition: partition.id.partition,
                    leader_epoch: partition.leader_epoch,
                    state,
                })
            }
            CommandTemplate::Elect { pick, unclean } => Command::ElectLeader {
                partition: pick_partition(image, pick)?.id.clone(),
                election: if unclean { Election::Unclean } else { Election::Preferred },
            },
            CommandTemplate::Grow { pick, broker } => {
                let partition = pick_partition(image, pick)?;
                let replicas = partition.target_replicas().chain([broker]).collect();
                Command::PlanReassignment {
                    partition: partition.id.clone(),
                    replicas,
                    releases: false,
                }
            }
            CommandTemplate::Reassign { pick, first, len, cancel } => Command::ReassignPartition {
                partition: pick_partition(image, pick)?.id.clone(),
                replicas: (!cancel).then(|| (0..len).map(|it| (first + it) % 5 + 1).collect()),
            },
            CommandTemplate::MinIsr { topic, value } => set_config_command(
                topic.map_or(ConfigResource::BrokerDefault, topic_resource),
                "min.insync.replicas",
                value.to_string(),
            ),
            CommandTemplate::Unclean { topic, value } => set_config_command(
                topic_resource(topic),
                "unclean.leader.election.enable",
                value.to_string(),
            ),
            CommandTemplate::Balance => {
                Command::BalanceLeaders { imbalance_percentage: 10, limit: 3 }
            }
            CommandTemplate::ProducerIds(id) => {
                Command::AllocateProducerIds { broker: id, broker_epoch: epoch(image, id) }
            }
            CommandTemplate::Reconcile => Command::Reconcile,
        })
    }
}

fn epoch(image: &ClusterImage, id: BrokerId) -> i64 {
    image.brokers.get(&id).map_or(-1, |it| it.epoch)
}

fn pick_partition(image: &ClusterImage, pick: usize) -> Option<Arc<Partition>> {
    let count = image.partitions.len();
    if count == 0 {
        return None;
    }
    image.partitions.values().nth(pick % count).cloned()
}

fn topic_resource(topic: usize) -> ConfigResource {
    ConfigResource::Topic(TOPICS[topic].into())
}

fn set_config_command(resource: ConfigResource, key: &str, value: String) -> Command {
    Command::AlterConfigs(AlterConfigs {
        resource,
        replace: false,
        operations: vec![(key.into(), ConfigOperation::Set(value))],
        validate_only: false,
    })
}
