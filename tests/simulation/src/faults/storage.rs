//! Injects storage faults, which may destroy more data than the cluster must tolerate, and tells
//! the checker which partitions lose their durability guarantee.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::corruption::CorruptionInjector;
use super::file_damage::{FileDamageInjector, draw, files_by_kind};
use super::losses::{LossKind, LossTracker};
use super::{FaultInjector, node_of};
use crate::cluster::{Cluster, id_of};
use crate::history::{FaultKind, FileDamage, FileKind, History, Machine};
use crate::judge::{CheckerEvidence, LogId, exempt_destroyed_records, now};
use crate::kernel::{MILLISECOND, NodeId, PowerCutTrigger, SECOND, Time, used_bytes};
use crate::system_calls::try_with_kernel;

/// How long a scheduled power cut waits for the broker activity that triggers it.
pub(super) const TRIGGER_WINDOW: Time = 2 * SECOND;
/// How long after the last fault the scrubber (the background scan for corruption) may take to get
/// every corrupt batch repaired.
const SCRUB_MAX: Time = 15 * SECOND;
/// How long the simulated operator waits before restarting a broker to bring a repaired disk back
/// online, if the data on that disk is still needed.
const RESTART_AFTER: Time = 3 * SECOND;

#[derive(Default)]
pub(super) struct StorageFaults {
    pub(super) history: Rc<History>,
    pub(super) losses: LossTracker,
    corruption: CorruptionInjector,
    pub(super) files: FileDamageInjector,
    /// The power cuts that wait for a triggering broker activity: the node, and how long it stays
    /// down once the power is cut.
    armed: Vec<(NodeId, Time)>,
    /// Whether a fault has destroyed data since the last call of `handle_excessive_losses`.
    has_destroyed: bool,
    /// The brokers that have had I/O errors. They may run without one of their log directories.
    pub(super) failed_disks: BTreeSet<NodeId>,
}

impl StorageFaults {
    pub(super) fn new(history: Rc<History>) -> Self {
        Self { history, ..Self::default() }
    }

    /// Records the kind of data loss on a broker that stops.
    pub(super) fn record_loss(&mut self, cluster: &Cluster, node: NodeId, loss: LossKind) {
        if self.history.overlap && cluster.layout.broker_nodes().contains(&node) {
            cluster.metadata.with_image(|image| self.losses.record(image, id_of(node), loss));
            self.has_destroyed |= matches!(loss, LossKind::Power | LossKind::Disk);
        }
    }

    /// Describes where a corrupt batch is still unrepaired. `None` if there is none, or if the
    /// scrubber (the background scan for corruption) is disabled.
    fn describe_unrepaired_batch(&self, evidence: &CheckerEvidence) -> Option<String> {
        self.history.setting("janus.log.scrub.interval.ms")?;
        let mut remaining = self.corruption.unrepaired();
        let (_, partition, broker) =
            remaining.find(|(_, it, _)| !evidence.beyond_the_model.contains(&it.topic))?;
        Some(format!("{partition} on broker {broker}"))
    }
}

impl FaultInjector {
    /// Starts a storage fault. Returns details for the event log, or the reason why it is skipped.
    pub(super) fn begin_storage_fault(
        &mut self,
        what: &FaultKind,
        lasts: Time,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) -> Result<String, &'static str> {
        if !self.storage.history.overlap {
            return Err("the history has no line \"overlap\"");
        }
        match what {
            FaultKind::PowerCutDuring { activity, changes, on } => {
                let node = node_of(*on, &cluster.layout);
                let trigger = PowerCutTrigger { activity: Some(*activity), changes: *changes };
                try_with_kernel(|it| it.set_power_cut_trigger(node, Some(trigger)));
                self.storage.armed.push((node, lasts));
            }
            FaultKind::Corrupt { of, on } => {
                let node = node_of(*on, &cluster.layout);
                let corrupted = self.storage.corruption.inject(cluster, of, node, None);
                // Count the corruption as data loss: without this batch, the replica may be unable
                // to prove that compaction caused an adjacent offset gap.
                self.storage.has_destroyed |= corrupted.is_some();
                self.bad_disks.insert(id_of(node));
                return Ok(format!("; {}", corrupted.ok_or("no batch has another copy")?));
            }
            FaultKind::DamageFile { damage, kind, of, on } => {
                let node = node_of(*on, &cluster.layout);
                let mut files = files_by_kind(cluster, of, node);
                let kind = kind.or_else(|| files.keys().copied().nth(draw(files.len())?));
                let (kind, files) =
                    kind.and_then(|it| files.remove_entry(&it)).ok_or("there is no such file")?;
                let damaged = match kind == FileKind::SEGMENT && *damage != FileDamage::ReadError {
                    true => self.storage.corruption.inject(cluster, of, node, Some(*damage)),
                    false => self.storage.files.inject(cluster, node, &files, *damage),
                };
                let damaged =
                    damaged.ok_or("the batch has no other copy, or nothing protects it")?;
                self.storage.record_loss(cluster, node, LossKind::Unreadable);
                self.storage.has_destroyed = true;
                self.bad_disks.insert(id_of(node));
                evidence.reached.add(&format!("damaged-{kind}"));
                return Ok(format!("; {damaged}"));
            }
            FaultKind::DiskSize { number, on, free_percent } => {
                let node = node_of(*on, &cluster.layout);
                let directory = cluster.directory(node, *number);
                let size = used_bytes(&directory) * (100 + free_percent) / 100;
                try_with_kernel(|it| it.log_dir_faults(&directory).size = Some(size));
                self.bad_disks.insert(id_of(node));
                return Ok(format!("; {size} bytes"));
            }
            _ => {}
        }
        Ok(String::new())
    }

    pub(super) fn end_storage_fault(&mut self, what: &FaultKind, cluster: &Cluster) {
        match what {
            FaultKind::PowerCutDuring { on, .. } => {
                let node = node_of(*on, &cluster.layout);
                try_with_kernel(|it| it.set_power_cut_trigger(node, None));
                self.storage.armed.retain(|it| it.0 != node);
            }
            FaultKind::DamageFile { damage: FileDamage::ReadError, .. } => {
                try_with_kernel(|it| it.end_transient_read_errors());
            }
            FaultKind::DiskSize { number, on, .. } => {
                let directory = cluster.directory(node_of(*on, &cluster.layout), *number);
                try_with_kernel(|kernel| {
                    let volume = kernel.log_dir_faults(&directory);
                    (volume.size, volume.full_since) = (None, None);
                });
            }
            _ => {}
        }
    }

    /// Registers the power cuts whose `PowerCutTrigger` has fired as ordinary active faults.
    pub(super) fn handle_triggered_power_cuts(
        &mut self,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        for node in std::mem::take(&mut cluster.world.triggered) {
            let lasts =
                self.storage.armed.extract_if(.., |it| it.0 == node).last().map_or(0, |it| it.1);
            let is_trigger = |(_, it): &mut (Time, FaultKind)| {
                matches!(it, FaultKind::PowerCutDuring { on, .. }
                    if node_of(*on, &cluster.layout) == node)
            };
            let fired: Vec<_> = self.active.extract_if(.., is_trigger).collect();
            for (_, trigger) in fired {
                evidence.log_event(
                    "fault",
                    format!("{trigger}: fired, for {} ms", lasts / MILLISECOND),
                );
                self.record_coverage(&trigger, evidence);
            }
            self.newest = None;
            self.storage.record_loss(cluster, node, LossKind::Power);
            self.kill_until(&[Machine::Broker(node + 1)], now() + lasts, cluster);
        }
    }

    /// The replicas that have an injected corrupt batch.
    pub fn corrupt_replicas(&self) -> BTreeSet<(LogId, i32)> {
        self.storage.corruption.unrepaired().map(|it| (it.0, it.2)).collect()
    }

    /// Suspends the durability checks of partitions that have lost more data than the cluster must
    /// tolerate, and alerts the simulated operator.
    pub fn handle_excessive_losses(&mut self, cluster: &Cluster, evidence: &mut CheckerEvidence) {
        let StorageFaults { history, losses, corruption, has_destroyed, .. } = &mut self.storage;
        let mut exposed = cluster.metadata.take_unclean_elections();
        if !history.overlap {
            return;
        }
        let image = cluster.metadata.image();
        let name = |log: &LogId| image.topic_names.get(&log.0);
        exposed.retain(|log| name(log).is_some_and(|it| history.allows_unclean_election(it)));
        if !exposed.is_empty() {
            evidence.reached.add("unclean-election");
        }
        let has_destroyed = std::mem::take(has_destroyed);
        let unrepairable = has_destroyed.then(|| corruption.find_newly_unrepairable(cluster));
        for (log, topic) in unrepairable.into_iter().flatten() {
            evidence.beyond_the_model.insert(topic);
            exposed.push(log);
        }
        let missing = cluster.missing_directory.as_ref().and_then(|missing| {
            cluster.layout.broker_nodes().find(|it| cluster.directories(*it).contains(missing))
        });
        let unreadable = self.active.iter().filter_map(|(_, it)| match it {
            FaultKind::Unreadable { on, .. } => Some(id_of(node_of(*on, &cluster.layout))),
            _ => None,
        });
        let unreadable: Vec<i32> = unreadable.collect();
        let ever_in_sync = |log| cluster.metadata.ever_in_sync(log);
        exposed.extend(losses.find_excessive_losses(history, &image, ever_in_sync, |log| {
            let corrupt = corruption.unrepaired().filter(|it| it.0 == log).map(|it| it.2);
            corrupt.chain(missing.map(id_of)).chain(unreadable.iter().copied()).collect()
        }));
        corruption.forget_repaired(cluster);
        for log in exposed {
            if name(&log)
                .is_some_and(|topic| evidence.suspend_durability_check(history, log, topic))
            {
                self.incident.open();
            }
        }
        if has_destroyed {
            exempt_destroyed_records(cluster, evidence);
        }
        if let Some(replica) = self.storage.describe_unrepaired_batch(evidence)
            && evidence.calm_since.is_some_and(|since| now() > since + SCRUB_MAX)
        {
            let what =
                format!("{replica} is still corrupt {} s after the last fault", SCRUB_MAX / SECOND);
            evidence.report_violation("scrub", "", what);
        }
    }

    /// Restarts each broker that has a repaired log directory which may hold the last copy of a
    /// partition or batch. A failed log directory stays offline until its broker restarts.
    pub(super) fn restart_repaired_brokers(
        &mut self,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let StorageFaults { history, failed_disks, corruption, .. } = &mut self.storage;
        let is_due = self.active.is_empty() && now() > self.last_general_fault + RESTART_AFTER;
        if !(is_due && history.overlap && history.two_directories) || failed_disks.is_empty() {
            return;
        }
        let image = cluster.metadata.image();
        let is_needed = |node: &NodeId| {
            let (broker, directories) = (id_of(*node), cluster.directories(*node));
            let has_two_logs = |name: String| directories.iter().all(|it| it.join(&name).is_dir());
            image
                .partitions_on(broker)
                .any(|it| it.leader.is_none() && it.states.offline.contains(&broker))
                || corruption
                    .unrepaired()
                    .any(|(_, it, other)| other != broker && has_two_logs(it.directory_name()))
        };
        for node in Vec::from_iter(failed_disks.extract_if(.., is_needed)) {
            evidence.log_event(
                "operator",
                format!("restarted broker {} with its repaired disk", id_of(node)),
            );
            self.storage.record_loss(cluster, node, LossKind::Crash);
            self.kill_until(&[Machine::Broker(node + 1)], now() + 100 * MILLISECOND, cluster);
        }
    }

    /// Whether every corrupt batch is repaired. Always true if the scrubber (the background scan
    /// for corruption) is disabled.
    pub fn is_scrubbed(&self, evidence: &CheckerEvidence) -> bool {
        self.storage.describe_unrepaired_batch(evidence).is_none()
    }

    /// The brokers that still have a corrupt batch.
    pub fn corrupt_brokers(&self) -> impl Iterator<Item = i32> {
        self.storage.corruption.unrepaired().map(|it| it.2)
    }
}
