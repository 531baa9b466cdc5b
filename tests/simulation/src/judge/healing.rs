//! Checks what healing promises while faults last: partitions regain their replicas, no copy costs
//! an in-sync replica its space, and moves stop.

use std::collections::{BTreeMap, BTreeSet};

use metadata::{BrokerId, ClusterImage, Partition, TopicPartition};

use super::replicas::replica_bytes;
use super::{CheckerEvidence, LogId, now};
use crate::cluster::{Cluster, id_of, target_replicas};
use crate::history::{ClientOperation, FaultKind, History, Machine};
use crate::kernel::{MILLISECOND, NodeId, SECOND, Time};
use crate::system_calls::try_with_kernel;

/// How long healing may take beyond its delay and its throttle: a session timeout, and two rounds of
/// which one waits for a broker that does not report.
const HEALING_MAX: Time = 12 * SECOND;
/// How long a broker may take to notice that its disk has become smaller.
const NOTICE_MAX: Time = SECOND;
/// The default of `janus.healing.max.absent.brokers.percentage`.
const ABSENT_PERCENT_MAX: usize = 40;

/// One partition since the faults last changed.
#[derive(Default)]
struct Progress {
    target: Vec<BrokerId>,
    /// When it last got another target or leader, or had no placement.
    since: Time,
    moves: usize,
}

pub struct HealingChecker {
    delay: Time,
    bytes_per_s: u64,
    operator_moves: usize,
    faults: Vec<FaultKind>,
    faults_since: Time,
    corrupt: BTreeSet<(LogId, BrokerId)>,
    partitions: BTreeMap<TopicPartition, Progress>,
    /// The most bytes that each adding replica has had since the faults last changed.
    copied: BTreeMap<(TopicPartition, BrokerId), u64>,
    previous: ClusterImage,
}

impl HealingChecker {
    pub fn of(history: &History) -> Option<Self> {
        let delay_ms: Time = history.setting("janus.healing.delay.ms")?.parse().ok()?;
        let rate = history.setting("janus.healing.throttled.rate").and_then(|it| it.parse().ok());
        let moves = history.operations().filter(|it| matches!(it, ClientOperation::Move { .. }));
        Some(Self {
            delay: delay_ms * MILLISECOND,
            bytes_per_s: rate.unwrap_or(u64::MAX),
            operator_moves: moves.count(),
            faults: Vec::new(),
            faults_since: now(),
            corrupt: BTreeSet::new(),
            partitions: BTreeMap::new(),
            copied: BTreeMap::new(),
            previous: ClusterImage::default(),
        })
    }

    /// Call it at least once a second, with the faults that are active and the corrupt replicas.
    pub fn check(
        &mut self,
        cluster: &Cluster,
        faults: Vec<FaultKind>,
        corrupt: BTreeSet<(LogId, BrokerId)>,
        evidence: &mut CheckerEvidence,
    ) {
        self.corrupt = corrupt;
        if faults != self.faults {
            (self.faults, self.faults_since) = (faults, now());
            (self.partitions, self.copied) = Default::default();
        }
        let image = cluster.metadata.image();
        for node in cluster.layout.broker_nodes() {
            if let Some(what) = self.find_write_failed_by_copy(cluster, node, &image) {
                evidence.report_violation("crowded", "", what);
            }
            self.measure_copies(cluster, node, &image);
        }
        for partition in image.partitions.values() {
            let topic = &*partition.id.topic;
            if let Some(what) = self.check_partition(cluster, &image, partition)
                && !evidence.beyond_the_model.contains(topic)
            {
                evidence.report_violation("healing", topic, what);
            }
        }
        self.previous = image;
    }

    fn measure_copies(&mut self, cluster: &Cluster, node: NodeId, image: &ClusterImage) {
        let broker = id_of(node);
        for it in image.partitions_on(broker).filter(|it| it.adding_replicas.contains(&broker)) {
            let most = self.copied.entry((it.id.clone(), broker)).or_default();
            *most = (*most).max(replica_bytes(cluster, node, it));
        }
    }

    /// Looks for a write that would have fitted without an incomplete copy, on a disk that has an
    /// in-sync replica. Whichever log it was for, the whole directory then rejects writes.
    fn find_write_failed_by_copy(
        &self,
        cluster: &Cluster,
        node: NodeId,
        image: &ClusterImage,
    ) -> Option<String> {
        let broker = id_of(node);
        let is_copy = |it: &Partition| {
            it.leader.is_some() && it.adding_replicas.contains(&broker) && !it.isr.contains(&broker)
        };
        cluster.directories(node).iter().find_map(|directory| {
            let write = try_with_kernel(|it| it.log_dir_faults(directory).failed_write.take())??;
            // Another fault may keep the broker from deleting the copy.
            if write.at < self.faults_since + NOTICE_MAX || self.brokers_down().is_none() {
                return None;
            }
            let mut before = self.previous.partitions_on(broker);
            let victim = before.find(|it| {
                write.logs.contains_key(&it.id.to_string()) && it.isr.contains(&broker)
            })?;
            let copy = self.previous.partitions_on(broker).find(|it| {
                is_copy(it)
                    && image.partitions.get(&it.id).is_some_and(|it| is_copy(it))
                    && write
                        .logs
                        .get(&it.id.to_string())
                        .is_some_and(|it| *it >= write.missing_bytes)
            })?;
            Some(format!(
                "{} on broker {broker} is in sync, and its disk is full because of the copy of {}",
                victim.id, copy.id
            ))
        })
    }

    /// The brokers that the faults keep down. `None` if a fault may keep healing from working.
    fn brokers_down(&self) -> Option<BTreeSet<BrokerId>> {
        let mut down = BTreeSet::new();
        for fault in &self.faults {
            match fault {
                FaultKind::Kill(Machine::Broker(id))
                | FaultKind::PowerCut(Machine::Broker(id))
                | FaultKind::Freeze(Machine::Broker(id)) => drop(down.insert(*id as BrokerId)),
                FaultKind::DiskSize { .. } => {}
                _ => return None,
            }
        }
        Some(down)
    }

    /// Whether the partition lacks only replicas that healing must replace, an intact one is running,
    /// and enough brokers are running and have space.
    fn must_heal(&self, cluster: &Cluster, image: &ClusterImage, partition: &Partition) -> bool {
        let (Some(down), target) = (self.brokers_down(), target_replicas(partition)) else {
            return false;
        };
        let mut lacking = target.iter().filter(|id| !partition.isr.contains(id)).peekable();
        let is_limited = |id: BrokerId| {
            let on = Machine::Broker(id as usize);
            self.faults
                .iter()
                .any(|it| matches!(it, FaultKind::DiskSize { on: at, .. } if *at == on))
        };
        let is_usable = |id: &BrokerId| {
            !down.contains(id)
                && image.is_active(*id)
                && (target.contains(id) && partition.isr.contains(id) || !is_limited(*id))
        };
        let brokers = cluster.layout.brokers;
        let log = image.topics.get(&partition.id.topic).map(|it| (it.id, partition.id.partition));
        let is_corrupt = |id: &BrokerId| log.is_some_and(|log| self.corrupt.contains(&(log, *id)));
        let mut originals =
            partition.replicas.iter().filter(|id| !partition.adding_replicas.contains(id));
        partition.leader.is_some()
            && !originals.all(|id| down.contains(id) || is_corrupt(id))
            && (down.len() <= 1 || down.len() * 100 <= brokers * ABSENT_PERCENT_MAX)
            && lacking.peek().is_some()
            && lacking.all(|id| {
                is_limited(*id) || down.contains(id) || partition.adding_replicas.contains(id)
            })
            && (1..=brokers as BrokerId).filter(is_usable).count() >= target.len()
    }

    fn check_partition(
        &mut self,
        cluster: &Cluster,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Option<String> {
        let (id, target) = (&partition.id, target_replicas(partition));
        let must_heal = self.must_heal(cluster, image, partition);
        let has_changed = self.previous.partitions.get(id).is_none_or(|it| {
            it.leader != partition.leader || it.states.offline != partition.states.offline
        });
        let progress = self.partitions.entry(id.clone()).or_default();
        if progress.target != target || has_changed || !must_heal {
            progress.moves += usize::from(progress.target != target);
            (progress.target, progress.since) = (target, now());
        }
        // Each fault may cost the partition a replica, and then each broker may fail as its target.
        let moves_max = 1 + self.operator_moves + self.faults.len() * cluster.layout.brokers;
        if progress.moves > moves_max + partition.replicas.len() {
            return Some(format!("{id} got {} targets without a new fault", progress.moves));
        }
        let copying = self.copied.values().sum::<u64>() * SECOND / self.bytes_per_s;
        let waited = now() - progress.since;
        (waited > self.delay + HEALING_MAX + copying).then(|| {
            format!(
                "{id} has had {:?} of {:?} in sync for {} s, although a placement exists",
                partition.isr,
                progress.target,
                waited / SECOND
            )
        })
    }
}
