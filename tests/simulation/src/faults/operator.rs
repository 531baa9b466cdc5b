//! Injects *operator faults*: those that need a manual recovery, such as a wiped or restored disk.
//!
//! Once no fault is active, a simulated operator follows the recovery runbook. The time from the
//! fault until the runbook completes is an *incident*. Clients keep running during it, but the
//! cluster does not have to be available.

use std::collections::BTreeSet;

use metadata::{ClusterImage, Position};

use super::losses::LossKind;
use super::{FaultInjector, node_of, process_of};
use crate::client::Runbook;
use crate::cluster::{Backup, Cluster, Mode, id_of};
use crate::history::{AffectedDisks, DiskContents, FaultKind, History, Machine, OperatorFault};
use crate::judge::{CheckerEvidence, min_isr, now};
use crate::kernel::{MILLISECOND, NodeId, SECOND, Time};
use crate::system_calls::try_with_kernel;

/// How long a server is down when the operator restarts it.
const RESTART: Time = 100 * MILLISECOND;
/// How long after the last fault the simulated operator inspects the brokers' logs, if the recovery
/// commands have not repaired the cluster.
const READS_LOGS_AFTER: Time = 10 * SECOND;
/// How long the runbook may take while no fault is active.
const RUNBOOK_TIMEOUT: Time = 120 * SECOND;

/// Why a fault does not apply to this cluster.
type SkipReason = &'static str;

#[derive(Default)]
pub(super) struct ManualRecoveryState {
    stage: IncidentStage,
    /// What has been lost so far, which tells the simulated operator which recovery steps to run.
    runbook: Runbook,
    /// A recovery runbook that is due, but that the simulated operator has not started yet.
    due: Option<Runbook>,
    last_fault: Time,
    backup: Option<Backup>,
    export: Option<(Position, ClusterImage)>,
    foreign: Option<Backup>,
    /// The servers whose disks are temporarily swapped out, and the data to restore when that fault
    /// ends.
    displaced: Option<(Vec<Machine>, Option<Backup>)>,
    /// Controllers whose raft log is corrupt, or may conflict with that of a corrupt leader.
    corrupt: BTreeSet<NodeId>,
    last_topic: Option<String>,
    unclean_recovery_disabled: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum IncidentStage {
    #[default]
    Closed,
    Open,
    Repairing,
}

impl ManualRecoveryState {
    pub(super) fn new(history: &History, foreign: Option<Backup>) -> Self {
        let last_topic = history.topics.last().map(|it| it.name.clone());
        let unclean_recovery_disabled = history
            .settings
            .iter()
            .any(|it| it.key == "janus.unclean.recovery.timeout.ms" && it.value == "0");
        Self { foreign, last_topic, unclean_recovery_disabled, ..Self::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.stage != IncidentStage::Closed
    }

    /// Calls the simulated operator.
    pub(super) fn open(&mut self) {
        self.stage = IncidentStage::Open;
    }

    /// Tells the simulated operator that the quorum has lost committed entries.
    pub(super) fn report_metadata_loss(&mut self) {
        self.runbook.metadata_lost = true;
        self.stage = IncidentStage::Open;
    }

    pub(super) fn backup(&self) -> Option<&Backup> {
        self.backup.as_ref()
    }

    /// Handles a server's exit: if it is a controller with a corrupt raft log, gives it an empty
    /// disk, as the recovery runbook prescribes.
    pub(super) fn wipe_if_raft_log_corrupt(
        &mut self,
        node: NodeId,
        cluster: &Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        if self.corrupt.remove(&node) {
            evidence
                .log_event("operator", format!("formatted a new disk for node {}", id_of(node)));
            cluster.wipe_and_format(node);
        }
    }
}

impl FaultInjector {
    /// Takes the recovery runbook that the simulated operator should start now, if any.
    pub fn take_runbook(&mut self) -> Option<Runbook> {
        self.incident.due.take()
    }

    pub(super) fn advance_incident(
        &mut self,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let is_idle = self.active.is_empty() && now() > self.incident.last_fault + READS_LOGS_AFTER;
        if self.incident.stage == IncidentStage::Repairing && is_idle {
            self.resolve_duplicate_logs(cluster, evidence);
        }
        evidence.has_active_fault = !self.active.is_empty();
        evidence.missing_directory.clone_from(&cluster.missing_directory);
        let incident = &mut self.incident;
        let is_busy =
            incident.due.is_some() || cluster.world.is_running(cluster.layout.operator_node());
        if !self.active.is_empty() {
            incident.last_fault = now();
        }
        match incident.stage {
            IncidentStage::Closed => {}
            IncidentStage::Open if self.active.is_empty() && !is_busy => {
                incident.stage = IncidentStage::Repairing;
                incident.due = Some(std::mem::take(&mut incident.runbook));
            }
            IncidentStage::Repairing if !is_busy => {
                incident.stage = IncidentStage::Closed;
                incident.corrupt.clear();
                evidence.unverified_disk = false;
                cluster.metadata.set_tampered(false);
            }
            _ if now() > incident.last_fault + RUNBOOK_TIMEOUT => {
                let what = format!(
                    "the runbook did not restore the cluster within {} s",
                    RUNBOOK_TIMEOUT / SECOND
                );
                evidence.report_violation("runbook", "operator", what);
            }
            _ => {}
        }
    }

    /// If a partition's only replica exists in both log directories of its broker, renames one of
    /// the two logs with a `-stray` suffix, as an operator would. The partition is offline until
    /// then.
    fn resolve_duplicate_logs(&mut self, cluster: &mut Cluster, evidence: &mut CheckerEvidence) {
        let image = cluster.metadata.image();
        for partition in image.partitions.values() {
            let ([broker], Some(topic)) =
                (&partition.replicas[..], image.topics.get(&partition.id.topic))
            else {
                continue;
            };
            let name = partition.id.to_string();
            let directories = cluster.directories(*broker as usize - 1);
            let mut logs = directories.iter().map(|it| it.join(&name)).filter(|it| it.is_dir());
            let Some(second) = logs.nth(1) else { continue };
            self.kill_until(&[Machine::Broker(*broker as usize)], now() + RESTART, cluster);
            std::fs::rename(&second, second.with_file_name(format!("{name}.0-stray")))
                .expect("the log exists");
            evidence.log_event("operator", format!("made {} a stray", second.display()));
            evidence.suspend_durability_check(
                &self.storage.history,
                (topic.id, partition.id.partition),
                &topic.name,
            );
        }
    }

    pub(super) fn allows_operator_fault(&self, fault: OperatorFault) -> bool {
        let is_displaced = self
            .active
            .iter()
            .any(|(_, it)| matches!(it, FaultKind::Operator(it) if is_temporary(*it)));
        // Let only one broker at a time lose data, so that every committed record survives on
        // another.
        let is_second_loss =
            self.lossy && broker_of(fault).is_some() && !self.storage.history.overlap;
        !is_displaced && !is_second_loss && self.incident.stage != IncidentStage::Repairing
    }

    pub(super) fn begin_operator_fault(
        &mut self,
        fault: OperatorFault,
        until: Time,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) -> Result<(), SkipReason> {
        if fault == OperatorFault::Backup {
            self.incident.backup = Some(cluster.backup());
            self.incident.export = Some(cluster.metadata.export());
            return Ok(());
        }
        let broker = broker_of(fault).map(|it| id_of(node_of(it, &cluster.layout)));
        let is_permanent = !is_temporary(fault);
        if cluster.first_mode == Mode::Memory && (is_permanent || broker.is_none()) {
            return Err("memory mode has no persistent store and no recovery");
        }
        let history = &self.storage.history;
        let may_have_only_copy = |id| {
            cluster.metadata.with_image(|image| {
                image.partitions_on(id).any(|it| {
                    it.replicas.len() == 1
                        || history.has_defaults && min_isr(history, image, it) == 1
                })
            })
        };
        let overlaps = self.storage.history.overlap;
        if is_permanent && !overlaps && broker.is_some_and(may_have_only_copy) {
            return Err("a partition may have no other copy");
        }
        let is_trusted = self.incident.unclean_recovery_disabled;
        if let OperatorFault::Replace { disks: AffectedDisks::Of(on), with: DiskContents::Backup } =
            fault
            && is_trusted
            && !overlaps
            && broker.is_some()
            && is_sole_high_watermark_holder(node_of(on, &cluster.layout), cluster)
        {
            return Err("no other replica knows that the newest records are committed");
        }
        self.apply_operator_fault(fault, until, cluster)?;
        self.incident.stage = IncidentStage::Open;
        let runbook = &mut self.incident.runbook;
        match broker {
            Some(broker) => {
                let has_other_logs = matches!(fault, OperatorFault::Replace { with, .. } | OperatorFault::Exchange { with, .. } if with != DiskContents::Empty);
                evidence.unverified_disk |= has_other_logs && is_trusted;
                evidence.had_unverified_disk |= evidence.unverified_disk;
                evidence.outdated_disk |=
                    matches!(fault, OperatorFault::Replace { with: DiskContents::Backup, .. });
                if is_permanent {
                    self.storage.record_loss(cluster, broker as usize - 1, LossKind::Disk);
                }
                self.lossy = true;
                self.bad_disks.insert(broker);
            }
            None => {
                cluster.metadata.set_tampered(true);
                // Count even a temporary disk swap as metadata loss if the cluster can switch
                // modes: a mode switch may move the metadata onto the temporary disks, which are
                // removed afterwards.
                let is_lost = is_permanent || cluster.mode_switch_endpoints().is_some();
                runbook.metadata_lost |= is_lost;
                evidence.store_tampered = true;
                evidence.metadata_lost |= is_lost;
            }
        }
        Ok(())
    }

    fn apply_operator_fault(
        &mut self,
        fault: OperatorFault,
        until: Time,
        cluster: &mut Cluster,
    ) -> Result<(), SkipReason> {
        let soon = now() + RESTART;
        let never_switched = cluster.metadata.with_image(|image| image.mode.is_none());
        match fault {
            OperatorFault::Backup => {}
            OperatorFault::Replace { disks, with } => {
                self.replace_disks(&servers_of(disks, cluster)?, with, until, cluster)?;
            }
            OperatorFault::Exchange { disks, with } => {
                let (servers, own) = (servers_of(disks, cluster)?, cluster.backup());
                self.replace_disks(&servers, with, soon, cluster)?;
                self.incident.displaced = Some((servers, Some(own)));
            }
            OperatorFault::WrongChroot
                if cluster.first_mode == Mode::Zookeeper && never_switched =>
            {
                let controllers = servers_of(AffectedDisks::Controllers, cluster)?;
                self.kill_until(&controllers, soon, cluster);
                cluster.wrong_chroot = true;
                self.incident.displaced = Some((controllers, None));
            }
            OperatorFault::WrongChroot => {
                let fault = OperatorFault::Exchange {
                    disks: AffectedDisks::Store,
                    with: DiskContents::Empty,
                };
                self.apply_operator_fault(fault, until, cluster)?;
            }
            OperatorFault::CorruptLog(controller) => {
                let node = node_of(controller, &cluster.layout);
                self.kill_until(&[controller], until, cluster);
                cluster.restore_raft_logs(
                    node,
                    self.incident.backup.as_ref().ok_or("there is no backup")?,
                );
                self.incident.corrupt.extend(cluster.layout.controller_nodes());
            }
            OperatorFault::DeleteZnodes => {
                let chroot = cluster.chroot().ok_or("the cluster is in raft mode")?;
                let topic = self.incident.last_topic.as_ref().ok_or("there is no topic")?;
                cluster.delete_znodes(&format!("{chroot}/brokers/topics/{topic}"));
                // Restart the controllers, which notice the deleted znodes only when they load the
                // tree.
                self.kill_until(&servers_of(AffectedDisks::Controllers, cluster)?, soon, cluster);
            }
            OperatorFault::MissingDirectory { number, on } => {
                self.kill_until(&[on], soon, cluster);
                cluster.missing_directory =
                    Some(cluster.directory(node_of(on, &cluster.layout), number));
                self.incident.displaced = Some((vec![on], None));
            }
            OperatorFault::FailedDirectory { number, on } => {
                let directory = cluster.directory(node_of(on, &cluster.layout), number);
                try_with_kernel(|it| it.log_dir_faults(&directory).has_failed = true);
                (cluster.missing_directory, cluster.directory_has_failed) = (Some(directory), true);
                self.incident.displaced = Some((vec![on], None));
            }
            OperatorFault::Recover => {
                if !self.incident.runbook.metadata_lost {
                    return Err("no metadata is lost");
                }
                let export = self.incident.export.clone();
                self.incident.due =
                    Some(Runbook { recover_only: true, export, ..Runbook::default() });
            }
        }
        Ok(())
    }

    /// Undoes a temporary fault and restarts its servers.
    pub(super) fn end_operator_fault(&mut self, fault: OperatorFault, cluster: &mut Cluster) {
        let Some((servers, own)) = self.incident.displaced.take_if(|_| is_temporary(fault)) else {
            return;
        };
        self.kill_until(&servers, now() + RESTART, cluster);
        if let Some(directory) = cluster.missing_directory.take() {
            try_with_kernel(|it| it.log_dir_faults(&directory).has_failed = false);
        }
        (cluster.wrong_chroot, cluster.directory_has_failed) = (false, false);
        if broker_of(fault).is_none() {
            cluster.metadata.set_tampered(true);
        }
        if let Some(own) = own {
            servers.iter().for_each(|it| cluster.restore_disk(node_of(*it, &cluster.layout), &own));
        }
    }

    fn replace_disks(
        &mut self,
        servers: &[Machine],
        with: DiskContents,
        until: Time,
        cluster: &mut Cluster,
    ) -> Result<(), SkipReason> {
        self.kill_until(servers, until, cluster);
        let source = match with {
            DiskContents::Empty => None,
            DiskContents::Backup => {
                Some(self.incident.backup.as_ref().ok_or("there is no backup")?)
            }
            DiskContents::Foreign => self.incident.foreign.as_ref(),
        };
        for node in servers.iter().map(|it| node_of(*it, &cluster.layout)) {
            match source {
                Some(backup) => cluster.restore_disk(node, backup),
                None => cluster.wipe_and_format(node),
            }
        }
        Ok(())
    }

    /// Kills `servers` and keeps them down until `until`. A server with another active fault stays
    /// down until that fault ends, if that is later.
    pub(super) fn kill_until(&mut self, servers: &[Machine], until: Time, cluster: &mut Cluster) {
        for server in servers {
            let node = node_of(*server, &cluster.layout);
            self.record_broker_stop(node, cluster);
            cluster.kill(node);
            let affects = |fault: &FaultKind| {
                process_of(fault).is_some_and(|it| node_of(it, &cluster.layout) == node)
            };
            self.active.retain(|(_, it)| !(affects(it) && matches!(it, FaultKind::Freeze(_))));
            match self.active.iter_mut().find(|(_, it)| affects(it)) {
                Some((end, _)) => *end = until.max(*end),
                None => self.active.push((until, FaultKind::Kill(*server))),
            }
        }
    }
}

/// Whether, for some partition, only broker `node` has the latest high watermark and no running ISR
/// member can take over. If that broker then leads with an older log and unclean recovery is off,
/// its followers truncate committed records, as in Kafka.
fn is_sole_high_watermark_holder(node: NodeId, cluster: &Cluster) -> bool {
    let image = cluster.metadata.image();
    let others = || cluster.layout.broker_nodes().filter(|it| *it != node);
    image.partitions.values().any(|partition| {
        let Some(topic) = image.topics.get(&partition.id.topic) else { return false };
        let known = |node| cluster.high_watermark(node, topic.id, partition.id.partition);
        let takes_over = |it| partition.isr.contains(&id_of(it)) && cluster.world.is_running(it);
        others().all(|it| !takes_over(it) && known(it) < known(node))
    })
}

/// Whether all data is back in place when the fault ends.
fn is_temporary(fault: OperatorFault) -> bool {
    matches!(
        fault,
        OperatorFault::Exchange { .. }
            | OperatorFault::WrongChroot
            | OperatorFault::MissingDirectory { .. }
            | OperatorFault::FailedDirectory { .. }
    )
}

/// The broker whose data a fault affects, or `None` if the fault affects the metadata.
fn broker_of(fault: OperatorFault) -> Option<Machine> {
    match fault {
        OperatorFault::Replace { disks: AffectedDisks::Of(on), .. }
        | OperatorFault::Exchange { disks: AffectedDisks::Of(on), .. }
        | OperatorFault::MissingDirectory { on, .. }
        | OperatorFault::FailedDirectory { on, .. } => {
            matches!(on, Machine::Broker(_)).then_some(on)
        }
        _ => None,
    }
}

fn servers_of(disks: AffectedDisks, cluster: &Cluster) -> Result<Vec<Machine>, SkipReason> {
    let layout = &cluster.layout;
    match disks {
        AffectedDisks::Of(server) => Ok(vec![server]),
        AffectedDisks::Store if cluster.chroot().is_some() => {
            servers_of(AffectedDisks::Ensemble, cluster)
        }
        AffectedDisks::Store | AffectedDisks::Controllers => {
            Ok((1..=layout.controllers).map(Machine::Controller).collect())
        }
        AffectedDisks::Ensemble if layout.servers == 0 => Err("there is no ensemble"),
        AffectedDisks::Ensemble => Ok((1..=layout.servers).map(Machine::Server).collect()),
    }
}
