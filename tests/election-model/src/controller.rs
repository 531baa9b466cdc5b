//! Turns the steps of the model into commands for the real controller.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use metadata::control::{AlterPartition, RegisterBroker};
use metadata::features::LATEST;
use metadata::log_report::{LogReport, LogState, OpenLogState, ReplicaLog};
use metadata::recovery::RecoveryCommand;
use metadata::{
    Broker, ClusterImage, Command, ControllerSettings, FeatureLevels, Listener, Partition, Record,
    Topic, TopicPartition, Uuid, decide,
};
use rustc_hash::FxBuildHasher;

use crate::state::{BROKERS, Disk, Rule, Step};

const TOPIC_ID: Uuid = Uuid::from_u128(1);

/// The real controller, with a cache of its decisions.
pub(crate) struct Controller {
    rule: Rule,
    pub(crate) images: Vec<ClusterImage>,
    pub(crate) partitions: Vec<Arc<Partition>>,
    numbers: HashMap<String, u32>,
    decisions: HashMap<(u32, Step), u32, FxBuildHasher>,
}

pub(crate) fn id(broker: u8) -> i32 {
    i32::from(broker) + 1
}

impl Controller {
    pub(crate) fn new(rule: Rule) -> Self {
        let mut image = ClusterImage::from_records(&[
            Record::FeatureLevels(FeatureLevels::at(LATEST)),
            first_partition().into(),
            Record::Topic(Topic { name: "t".into(), id: TOPIC_ID, partitions: 1 }),
        ]);
        for id in 1..=BROKERS as i32 {
            image.apply(&Record::Broker(active_broker(id)));
        }
        let (numbers, decisions) = Default::default();
        let mut this =
            Self { rule, images: Vec::new(), partitions: Vec::new(), numbers, decisions };
        this.number_of(image);
        this
    }

    fn number_of(&mut self, image: ClusterImage) -> u32 {
        let partition = image.partitions.values().next().unwrap().clone();
        let fenced = Vec::from_iter(image.brokers.values().map(|it| it.fenced));
        let mut isr = partition.isr.clone();
        isr.sort_unstable();
        let key = format!(
            "{:?}{fenced:?}",
            Partition { partition_epoch: 0, isr, ..(*partition).clone() }
        );
        *self.numbers.entry(key).or_insert_with(|| {
            self.images.push(image);
            self.partitions.push(partition);
            self.images.len() as u32 - 1
        })
    }

    pub(crate) fn after(&mut self, metadata: u32, step: Step) -> u32 {
        if let Some(known) = self.decisions.get(&(metadata, step)) {
            return *known;
        }
        let mut image = self.images[metadata as usize].clone();
        let mut partition = Partition::clone(&self.partitions[metadata as usize]);
        if step == Step::LoseMetadata {
            partition = partition.without_leader_isr_and_elr();
            partition.last_known_leader = Some(1);
            (partition.leader_epoch, partition.states) =
                (partition.leader_epoch + 1, Default::default());
            image.apply(&partition.clone().into());
        }
        if matches!(step, Step::Elect(_)) && self.rule == Rule::LastRecordOfAnyReplica {
            image.apply(&self.with_every_running_replica_as_a_member(&image, &partition).into());
        }
        let settings = ControllerSettings { min_insync_replicas: Some(2), ..Default::default() };
        let mut is_changed = step == Step::LoseMetadata;
        if let Some(command) = self.command(&image, &partition, step) {
            let records = decide(&settings, &image, &command).unwrap_or_default();
            records.iter().for_each(|record| image.apply(record));
            is_changed = !records.is_empty();
        }
        let after = if is_changed { self.number_of(image) } else { metadata };
        self.decisions.insert((metadata, step), after);
        after
    }

    fn with_every_running_replica_as_a_member(
        &self,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Partition {
        let mut states = (*partition.states).clone();
        let running = partition.replicas.iter().filter(|id| image.is_active(**id));
        states.last_known_elr.extend(running.filter(|id| !partition.elr.contains(id)));
        Partition { states: states.into(), ..partition.clone() }
    }

    fn command(&self, image: &ClusterImage, partition: &Partition, step: Step) -> Option<Command> {
        let epoch = |broker: i32| image.brokers[&broker].epoch;
        Some(match step {
            Step::Fence(it) => Command::FenceBroker { id: id(it), epoch: epoch(id(it)) },
            Step::Unfence(it) => Command::UnfenceBroker { id: id(it), epoch: epoch(id(it)) },
            Step::Restart(it) => {
                let before = &image.brokers[&id(it)];
                Command::RegisterBroker(RegisterBroker {
                    id: id(it),
                    incarnation: Uuid::from_u128(before.incarnation.as_u128().wrapping_add(1)),
                    listeners: before.listeners.clone(),
                    rack: None,
                    log_dirs: before.log_dirs.clone(),
                    previous_epoch: None,
                })
            }
            Step::Join(it) => Command::AlterPartition(AlterPartition {
                broker: partition.leader?,
                broker_epoch: epoch(partition.leader?),
                topic_id: TOPIC_ID,
                partition: 0,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                isr: partition.isr.iter().copied().chain([id(it)]).map(|it| (it, -1)).collect(),
                recovering: false,
            }),
            Step::Reassign(target) => Command::ReassignPartition {
                partition: TopicPartition::new("t", 0),
                replicas: target.map(|it| it.map(id).into()),
            },
            Step::Elect(disks) => {
                let report = |(broker, disk): (i32, Option<Disk>)| {
                    let log = OpenLogState {
                        leader_epoch: partition.leader_epoch,
                        ..disk?.report(self.rule)
                    };
                    let log = ReplicaLog { topic: "t".into(), state: LogState::Open(log) };
                    let logs = BTreeMap::from_iter(
                        partition.replicas.contains(&broker).then_some(((TOPIC_ID, 0), log)),
                    );
                    Some((broker, Arc::new(LogReport { broker_epoch: epoch(broker), logs })))
                };
                Command::Recover(RecoveryCommand::Elect {
                    partitions: [(TOPIC_ID, 0)].into(),
                    reports: (1..).zip(disks).filter_map(report).collect(),
                    accept_data_loss: false,
                })
            }
            _ => return None,
        })
    }
}

fn first_partition() -> Partition {
    Partition {
        id: TopicPartition::new("t", 0),
        replicas: [1, 2, 3][..].into(),
        isr: [1, 2, 3][..].into(),
        elr: Default::default(),
        last_known_leader: None,
        leader: Some(1),
        leader_epoch: 0,
        partition_epoch: 0,
        recovering: false,
        adding_replicas: Default::default(),
        removing_replicas: Default::default(),
        states: Default::default(),
    }
}

fn active_broker(id: i32) -> Broker {
    let listener = Listener {
        name: "PLAINTEXT".into(),
        host: format!("broker{id}"),
        port: 9092,
        security_protocol: "PLAINTEXT".into(),
    };
    Broker {
        id,
        epoch: 1,
        incarnation: Uuid::from_u64_pair(id.unsigned_abs().into(), 1),
        listeners: vec![listener],
        rack: None,
        log_dirs: vec![Uuid::from_u128(7)],
        fenced: false,
        in_controlled_shutdown: false,
    }
}
