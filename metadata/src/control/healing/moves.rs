//! Describes the cluster to the planner, and turns its plans into commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use planner::throttles::{self, Ownership};
use planner::{LeavingReplica, Placement, ReplicaLayout};

use super::expiry::alter_configs;
use super::losses::LostReplica;
use super::survey::brokers_without_report;
use super::{Obstacle, UsageReports};
use crate::control::placement::{brokers_for_placement, can_grow};
use crate::{
    BrokerId, ClusterImage, Command, ConfigResource, FULL_REPLICATION_FACTOR, Partition,
    ReplicaState, TopicPartition,
};

/// The maximum number of partitions that are being healed at once.
const HEALING_MOVES_MAX: usize = 1_000;
/// The maximum number of moves that start in one batch, which a failover may have to wait for.
const BATCH_MOVES_MAX: usize = 100;

/// The moves of one round.
#[derive(Debug, Default)]
pub struct MovePlan {
    /// Each partition as it was planned from, with its new target, or `None` to cancel its move.
    moves: Vec<(Arc<Partition>, Option<Vec<BrokerId>>)>,
    requester: &'static str,
    /// The image that it was planned from.
    image: ClusterImage,
}

impl MovePlan {
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// The name for the audit log.
    pub fn requester(&self) -> &'static str {
        self.requester
    }

    /// Removes one batch of moves from the plan. Returns the commands for those whose brokers,
    /// configs and assignment are still as they were planned. The caller must run them against this
    /// `image`.
    pub fn take_batch(&mut self, image: &ClusterImage) -> Vec<Command> {
        let has_changed =
            |it: ConfigResource| image.configs.get(&it) != self.image.configs.get(&it);
        if !self.image.brokers.ptr_eq(&image.brokers)
            || has_changed(ConfigResource::BrokerDefault)
            || image.brokers.keys().any(|id| has_changed(ConfigResource::Broker(*id)))
        {
            self.moves.clear();
        }
        let (mut commands, mut ended) = (Vec::new(), BTreeMap::new());
        for (planned, target) in self.moves.drain(..self.moves.len().min(BATCH_MOVES_MAX)) {
            let (partition, topic) = (planned.id.clone(), &planned.id.topic);
            let current = image.partitions.get(&partition);
            if current.is_none_or(|it| !has_same_assignment(it, &planned))
                || image.topics.get(topic) != self.image.topics.get(topic)
                || has_changed(ConfigResource::Topic(topic.clone()))
            {
                continue;
            }
            let of_topic: &mut BTreeSet<i32> = ended.entry(topic.clone()).or_default();
            of_topic.insert(partition.partition);
            commands.push(match target {
                Some(replicas) => {
                    Command::PlanReassignment { partition, replicas, releases: false }
                }
                None => Command::ReassignPartition { partition, replicas: None },
            });
        }
        // The throttle of a move that is replaced must not slow down its successor.
        commands.extend(ended.into_iter().filter_map(|(topic, partitions)| {
            let resource = ConfigResource::Topic(topic);
            let has_ended = |it| partitions.contains(&it);
            let values = image.configs.get(&resource)?;
            alter_configs(
                resource,
                throttles::remove_entries(values, has_ended, Ownership::Recorded),
            )
        }));
        commands
    }
}

fn has_same_assignment(a: &Partition, b: &Partition) -> bool {
    a.replicas == b.replicas
        && a.adding_replicas == b.adding_replicas
        && a.removing_replicas == b.removing_replicas
        && a.states == b.states
}

/// The planner's view of the cluster, with the partition at each of its positions.
struct Cluster<'a> {
    layout: ReplicaLayout,
    partitions: Vec<&'a Arc<Partition>>,
}

impl<'a> Cluster<'a> {
    fn of(image: &'a ClusterImage, usage: &UsageReports) -> Self {
        let brokers = brokers_for_placement(image);
        let mut layout = ReplicaLayout { brokers, ..ReplicaLayout::default() };
        for id in image.brokers.keys() {
            match usage.get(id) {
                Some(report) => layout.brokers.set_disk(*id, report.disk),
                None => layout.brokers.exclude(*id),
            }
        }
        let (mut partitions, mut sizes) = (Vec::new(), Vec::new());
        for topic in image.topics.values() {
            for it in image.partitions_of(&topic.name) {
                let name = || (topic.name.to_string(), it.id.partition);
                let size_on = |id| usage.get(&id)?.sizes.get(&(topic.id, it.id.partition)).copied();
                sizes.extend(it.leader.and_then(size_on).map(|bytes| (name(), bytes)));
                if it.is_reassigning() {
                    let copied = |id: &BrokerId| (*id, size_on(*id).unwrap_or(0));
                    let copying = it.adding_replicas.iter().filter(|id| !it.isr.contains(id));
                    layout.adding.insert(name(), copying.map(copied).collect());
                    layout.leaving.insert(name(), it.removing_replicas.to_vec());
                }
                let replicas = it.target_replicas().collect();
                let (topic, partition) = name();
                layout.partitions.push(Placement { topic, partition, replicas });
                layout.unusable.extend(
                    it.removing_replicas
                        .iter()
                        .filter(|id| it.replica_state(**id) != ReplicaState::Online)
                        .map(|id| (partitions.len(), *id)),
                );
                partitions.push(it);
            }
        }
        layout.sizes = sizes.into_iter().collect();
        Self { layout, partitions }
    }

    fn positions(&self, wanted: impl Fn(usize, &Partition) -> bool) -> Vec<usize> {
        (0..self.partitions.len()).filter(|at| wanted(*at, self.partitions[*at])).collect()
    }

    fn has_size(&self, index: usize) -> bool {
        self.layout.sizes.contains_key(&self.layout.partitions[index].name())
    }

    fn planned_move(&self, to: Placement) -> Option<(Arc<Partition>, Option<Vec<BrokerId>>)> {
        let index = self.layout.index_of(&to.topic, to.partition)?;
        Some((self.partitions[index].clone(), Some(to.replicas)))
    }
}

/// Plans to replace the lost replicas that are due. Also returns why the others cannot be.
pub(super) fn heal(
    image: &ClusterImage,
    usage: &UsageReports,
    lost: &[LostReplica],
) -> (MovePlan, BTreeMap<(TopicPartition, BrokerId), Obstacle>) {
    let mut due = Vec::from_iter(lost.iter().filter(|it| it.is_due()));
    if due.is_empty() {
        return Default::default();
    }
    // Heal the partitions with the smallest ISR first, in case disk space runs out.
    due.sort_by_key(|it| it.partition.isr.len());
    let (cluster, mut blocked) = (Cluster::of(image, usage), BTreeMap::new());
    let mut replicas = Vec::new();
    for LostReplica { partition, broker, .. } in due {
        let id = &partition.id;
        match (cluster.layout.index_of(&id.topic, id.partition), partition.leader) {
            (Some(index), _) if cluster.has_size(index) => {
                replicas.push(LeavingReplica { index, broker: *broker })
            }
            (_, leader) => {
                blocked.extend(leader.map(|it| ((id.clone(), *broker), Obstacle::NoUsage(it))))
            }
        }
    }
    // A move is voluntary if the partition would be fully replicated without it.
    let voluntary = cluster.positions(|_, it| {
        let is_needed = |id| !it.isr.contains(id) && !it.adding_replicas.contains(id);
        it.is_reassigning() && !it.replicas.iter().any(is_needed)
    });
    let is_copying = |it: &&LostReplica| {
        it.is_being_replaced() && it.partition.adding_replicas.iter().any(|id| image.is_active(*id))
    };
    let starts_max = HEALING_MOVES_MAX.saturating_sub(lost.iter().filter(is_copying).count());
    let plan = planner::replace(&cluster.layout, &replicas, &voluntary, starts_max);

    let silent = Vec::from_iter(brokers_without_report(image, usage));
    for planner::Blocked { replica, obstacle } in plan.blocked {
        let partition = cluster.partitions[replica.index];
        let id = partition.id.clone();
        let obstacle = match (silent.iter().find(|it| !partition.replicas.contains(it)), obstacle) {
            (Some(broker), _) => Obstacle::NoUsage(*broker),
            (None, planner::Obstacle::NoBroker) => Obstacle::NoBroker(id.clone()),
            (None, planner::Obstacle::NoSpace { .. }) => Obstacle::NoSpace(id.clone()),
        };
        blocked.insert((id, replica.broker), obstacle);
    }
    // The cancellations come first, because the moves need the space that they free.
    let cancelled = plan.cancelled.into_iter().map(|at| (cluster.partitions[at].clone(), None));
    let moves = plan.moves.into_iter().filter_map(|it| cluster.planned_move(it));
    let moves = cancelled.chain(moves).collect();
    (MovePlan { moves, requester: "healing", image: image.clone() }, blocked)
}

/// Plans to add replicas to the partitions that follow the cluster, beside `moving` other moves.
pub(super) fn grow(image: &ClusterImage, usage: &UsageReports, moving: usize) -> MovePlan {
    let cluster = Cluster::of(image, usage);
    let growing = cluster.positions(|at, it| can_grow(image, it) && cluster.has_size(at));
    let starts_max = HEALING_MOVES_MAX.saturating_sub(moving);
    let moves = planner::grow(&cluster.layout, &growing, FULL_REPLICATION_FACTOR, starts_max);
    let moves = moves.into_iter().filter_map(|it| cluster.planned_move(it)).collect();
    MovePlan { moves, requester: "default replication", image: image.clone() }
}

/// Plans at most `moves_max` moves of partitions that are in sync, and have no explicit assignment
/// and no overdue upload. Once no replica needs to move, it evens out their preferred leaders.
pub(super) fn balance(image: &ClusterImage, usage: &UsageReports, moves_max: usize) -> MovePlan {
    // Without one broker's sizes, the others would seem emptier than they are.
    if moves_max == 0 || brokers_without_report(image, usage).next().is_some() {
        return MovePlan::default();
    }
    let cluster = Cluster::of(image, usage);
    let is_upload_overdue = |it: &Partition| {
        let report = it.leader.and_then(|id| usage.get(&id)).zip(image.topics.get(&it.id.topic));
        report.is_some_and(|(report, topic)| {
            report.overdue_uploads.contains(&(topic.id, it.id.partition))
        })
    };
    let movable = cluster.positions(|at, it| {
        !it.states.is_explicit
            && !is_upload_overdue(it)
            && !it.is_reassigning()
            && it.isr.len() == it.replicas.len()
            && cluster.has_size(at)
    });
    let mut moves = planner::rebalance(&cluster.layout, &movable, moves_max);
    if moves.is_empty() {
        moves = planner::even_out_leaders(&cluster.layout, &movable, BATCH_MOVES_MAX);
    }
    let moves = moves.into_iter().filter_map(|it| cluster.planned_move(it)).collect();
    MovePlan { moves, requester: "balancing", image: image.clone() }
}
