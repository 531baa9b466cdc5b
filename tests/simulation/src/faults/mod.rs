//! Starts and ends the faults of a history (a test scenario) on schedule.
//!
//! If the scenario sets `overlap`, a fault waits only for an earlier one on the same process, disk
//! or link, and `storage` determines which guarantees remain. Otherwise a fault also waits until
//! the cluster is required to tolerate it. A process that exits unexpectedly is restarted, as by a
//! service manager.

mod availability;
mod bucket;
mod corruption;
mod file_damage;
mod kinds;
mod links;
mod losses;
mod operator;
mod storage;
mod torn_writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use metadata::ClusterImage;

pub use self::availability::AvailabilityChecker;
use self::corruption::is_last_intact_copy;
use self::kinds::{
    affected_resource, applies_to_layout, can_block_replication, is_log_dir_fault,
    may_destroy_data, process_of, scenario_keyword,
};
use self::losses::LossKind;
use self::operator::ManualRecoveryState;
use self::storage::{StorageFaults, TRIGGER_WINDOW};
use crate::cluster::{Backup, Cluster, ClusterLayout, IsrRemoval, id_of, listener_ports_for};
use crate::history::{FaultKind, History, Machine, MachineRole, Partition, ScheduledFault};
use crate::judge::{CheckerEvidence, check_committed_records_on_disk, now};
use crate::kernel::{ConnectionDelay, DiskFaults, MILLISECOND, NodeId, SECOND, Time};
use crate::system_calls::try_with_kernel;

/// The range of network latency without faults.
const LATENCY: (Time, Time) = (MILLISECOND / 10, 2 * MILLISECOND);
const DAMAGED_BYTES: u64 = 16;
/// An unfenced follower may leave the ISR after this long without a fetch: the session timeout plus
/// 500 ms, because its last long poll may have begun before the fault.
const SILENCE_MAX: Time = 3_500 * MILLISECOND;
/// How long after the last fault a controller may be elected: a ZooKeeper session has to expire
/// first.
const ELECTION_MAX: Time = 4 * SECOND;
/// How long brokers may take to reach a new controller.
const RECONNECT_MAX: Time = 2 * SECOND;
/// The delay before a process that exited is restarted.
const RESTART_PAUSE_MS: u64 = 1_000;
const SKIPPED: &str = "; skipped: ";
/// The retry interval for a fault that cannot start or end yet.
const RETRY: Time = 100 * MILLISECOND;

#[derive(Default)]
pub struct FaultInjector {
    /// Pending faults, ordered by start time.
    coming: VecDeque<(Time, ScheduledFault)>,
    active: Vec<(Time, FaultKind)>,
    /// The brokers that have stopped uncleanly since all ISRs were last full.
    stopped: BTreeSet<i32>,
    /// Whether one of the `stopped` brokers lost data.
    lossy: bool,
    /// The last incarnation id of each stopped broker, by broker id. An ISR that contains one of
    /// these brokers does not count as full until the broker has registered again.
    old_incarnations: BTreeMap<i32, metadata::Uuid>,
    /// The start time of the earliest fault from which the cluster has not fully recovered.
    disturbed_since: Option<Time>,
    /// The previous value of `disturbed_since`, and when the cluster was counted as recovered.
    last_disturbance: Option<(Time, Time)>,
    /// Since when faults may have kept a running follower from fetching. `None` once the cluster
    /// has recovered.
    unheard_since: Option<Time>,
    /// The end of the last interruption of follower fetches that was long enough to shrink an ISR.
    silence_ended_at: Option<Time>,
    /// When each broker process was stopped, by its incarnation.
    stopped_at: BTreeMap<metadata::Uuid, Time>,
    checkpoint_interval: Time,
    /// Brokers whose replicas may have gone offline because of a disk fault.
    bad_disks: BTreeSet<i32>,
    /// The latest fault and its start time. `None` if any fault has ended since.
    newest: Option<(FaultKind, Time)>,
    incident: ManualRecoveryState,
    storage: StorageFaults,
    /// When a fault other than a log directory fault was last active.
    pub last_general_fault: Time,
}

impl FaultInjector {
    /// Schedules the faults of `history`. `foreign` holds another cluster's disks, if a fault needs
    /// them.
    pub fn new(history: &Rc<History>, began: Time, foreign: Option<Backup>) -> Self {
        let mut coming: Vec<_> = history
            .faults
            .iter()
            .map(|fault| (began + fault.at_ms * MILLISECOND, fault.clone()))
            .collect();
        coming.sort_by_key(|(at, _)| *at);
        let key = "replica.high.watermark.checkpoint.interval.ms";
        let interval_ms =
            history.settings.iter().rfind(|it| it.key == key).and_then(|it| it.value.parse().ok());
        let checkpoint_interval = interval_ms.unwrap_or(5_000) * MILLISECOND;
        // A late broker is like one that was killed before it could register.
        let late = history.late_brokers.iter().map(|it| {
            (began + it.until_ms * MILLISECOND, FaultKind::Kill(Machine::Broker(it.number)))
        });
        Self {
            checkpoint_interval,
            active: late.collect(),
            coming: coming.into(),
            incident: ManualRecoveryState::new(history, foreign),
            storage: StorageFaults::new(history.clone()),
            ..Self::default()
        }
    }

    /// When to call [`FaultInjector::end_and_start_due_faults`] again.
    pub fn next_deadline(&self) -> Option<Time> {
        let begins = self.coming.front().map(|(at, _)| *at);
        self.active.iter().map(|(until, _)| *until).chain(begins).min()
    }

    pub fn active_faults(&self) -> Vec<FaultKind> {
        self.active.iter().map(|(_, fault)| fault.clone()).collect()
    }

    pub fn is_finished(&self) -> bool {
        self.coming.is_empty() && self.active.is_empty() && !self.incident.is_open()
    }

    /// Whether the cluster is healthy: every ISR is full, and every broker is unfenced in its
    /// current incarnation.
    pub fn is_cluster_healthy(
        &self,
        image: &ClusterImage,
        brokers: usize,
        evidence: &CheckerEvidence,
    ) -> bool {
        if self.incident.is_open() {
            return false;
        }
        let active = |broker: &metadata::Broker| {
            !broker.fenced
                && !broker.in_controlled_shutdown
                && self.old_incarnations.get(&broker.id) != Some(&broker.incarnation)
        };
        let counts = |topic: &str| !evidence.beyond_the_model.contains(topic);
        let full =
            |it: &metadata::Partition| it.leader.is_some() && it.isr.len() == it.replicas.len();
        let full = image.under_replicated == 0 && image.leaderless.is_empty()
            || !evidence.beyond_the_model.is_empty()
                && image.partitions.values().all(|it| full(it) || !counts(&it.id.topic));
        full && image.brokers.values().filter(|it| active(it)).count() == brokers
    }

    /// Ends and starts the faults that are due.
    pub fn end_and_start_due_faults(
        &mut self,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let now = cluster.world.now();
        self.handle_excessive_losses(cluster, evidence);
        self.handle_triggered_power_cuts(cluster, evidence);
        self.handle_excessive_losses(cluster, evidence);
        let is_whole = cluster
            .metadata
            .with_image(|image| self.is_cluster_healthy(image, cluster.layout.brokers, evidence));
        if is_whole {
            evidence.resume_durability_checks();
            (self.stopped, self.lossy, self.old_incarnations) = Default::default();
            // Count the cluster as recovered only after one fault-free second, so that a broker
            // that missed a topic's creation can catch up.
            let is_calm = evidence.calm_since.is_some_and(|since| now >= since + SECOND);
            if let Some(since) = self.disturbed_since.take_if(|_| is_calm) {
                self.last_disturbance = Some((since, now));
            }
            if self
                .unheard_since
                .take_if(|_| is_calm)
                .is_some_and(|since| now >= since + SILENCE_MAX)
            {
                self.silence_ended_at = Some(now);
            }
        }
        self.schedule_restarts(now, cluster, evidence);
        // Remove faults from `active` one at a time, because ending an `OperatorFault` inspects the
        // faults that are still active.
        while let Some(index) = self.active.iter().position(|(until, _)| *until <= now) {
            let (until, fault) = self.active.remove(index);
            match self.try_end_fault(&fault, cluster) {
                true => {
                    self.newest = None;
                    evidence.log_event("fault", format!("{fault}: ended"));
                }
                // Retry later: the process is still shutting down, or blocked on its disk.
                false => self.active.push((until.max(now) + RETRY, fault)),
            }
        }
        while self.coming.front().is_some_and(|(at, _)| *at <= now) {
            let (at, fault) = self.coming.pop_front().expect("just seen");
            if fault.what == FaultKind::Settle {
                let is_settled = is_whole && self.active.is_empty();
                let delay = now - at + if is_settled { 0 } else { RETRY };
                self.coming.iter_mut().for_each(|(at, _)| *at += delay);
                if !is_settled {
                    self.coming.push_front((now + RETRY, fault));
                }
                continue;
            }
            if !applies_to_layout(&fault.what, &cluster.layout) {
                continue;
            }
            if !self.can_start_now(&fault.what, &cluster.layout) {
                // Postpone this fault, and all later ones to preserve their order.
                self.coming.push_front((now + RETRY, fault));
                break;
            }
            let ScheduledFault { lasts_ms, what, .. } = fault;
            self.disturbed_since.get_or_insert(now);
            if can_block_replication(&what) {
                self.unheard_since.get_or_insert(now);
            }
            self.newest = Some((what.clone(), now));
            let lasts = lasts_ms * MILLISECOND;
            if self.storage.history.overlap && may_destroy_data(&what) {
                // Check for lost records before injecting the fault, which could mask a loss that a
                // broker has already caused.
                check_committed_records_on_disk(&self.storage.history, cluster, evidence);
            }
            let detail = self.begin_fault(&what, now + lasts, cluster, evidence);
            evidence.log_event("fault", format!("{what}, for {lasts_ms} ms{detail}"));
            let is_trigger = matches!(what, FaultKind::PowerCutDuring { .. });
            if !is_trigger && !detail.starts_with(SKIPPED) {
                self.record_coverage(&what, evidence);
            }
            self.active.push((now + if is_trigger { TRIGGER_WINDOW } else { lasts }, what));
            self.handle_excessive_losses(cluster, evidence);
        }
        self.restart_repaired_brokers(cluster, evidence);
        self.advance_incident(cluster, evidence);
        if self.active.iter().any(|(_, it)| !is_log_dir_fault(it)) {
            self.last_general_fault = now;
        }
        match self.active.is_empty() && !self.incident.is_open() {
            true => drop(evidence.calm_since.get_or_insert(now)),
            false => evidence.calm_since = None,
        }
        if self.is_finished() {
            evidence.faults_ended.get_or_insert(now);
        }
    }

    /// Adds a started fault, and the faults that it overlaps with, to the coverage statistics.
    fn record_coverage(&self, what: &FaultKind, evidence: &mut CheckerEvidence) {
        let unrepaired = self.corrupt_brokers().next().map(|_| "corrupt".to_owned());
        let active = self.active.iter().map(|it| &it.1);
        let active = active.filter(|it| !matches!(it, FaultKind::PowerCutDuring { .. }));
        evidence
            .reached
            .add_fault(&scenario_keyword(what), active.map(scenario_keyword).chain(unrepaired));
    }

    /// Whether the faults justify an ISR shrink: the follower may have lagged for `lag_max`, or may
    /// not have reached its leader for a session timeout.
    pub fn justifies_isr_removal(&self, removal: &IsrRemoval, lag_max: Time) -> bool {
        let IsrRemoval { at, elected_at, broker, incarnation, .. } = *removal;
        self.bad_disks.contains(&broker)
            // Allow the shrink if the follower has been down for a session timeout, with no
            // controller available to fence it.
            || self.stopped_at.get(&incarnation).is_some_and(|since| at >= since + SILENCE_MAX)
            || self.disturbed_since.is_some_and(|since| at >= since + lag_max)
            // The cluster had not recovered if it was still electing a controller: a follower that
            // missed its partition's metadata could not fetch until then.
            || self.last_disturbance.is_some_and(|(since, end)| {
                (end..=end + ELECTION_MAX).contains(&elected_at) && elected_at >= since + lag_max
            }) && at <= elected_at + RECONNECT_MAX
            || self.unheard_since.is_some_and(|since| at >= since + SILENCE_MAX)
            // Allow a late shrink that the leader requested during the fault, if the request had to
            // wait for a controller election.
            || self.silence_ended_at.is_some_and(|end| elected_at <= end + ELECTION_MAX)
                && at <= elected_at + RECONNECT_MAX
    }

    /// The latest fault and its start time, if it began more than the duration `time` ago and no
    /// fault has ended since.
    pub fn latest_fault_older_than(&self, time: Time) -> Option<(&FaultKind, Time)> {
        let (fault, since) = self.newest.as_ref().filter(|_| !self.incident.is_open())?;
        (now() > since + time).then_some((fault, *since))
    }

    /// Whether the cluster was healthy until the fault that began at `since`.
    pub fn was_healthy_until(&self, since: Time) -> bool {
        self.disturbed_since == Some(since)
    }

    fn can_start_now(&self, fault: &FaultKind, layout: &ClusterLayout) -> bool {
        let subject = affected_resource(fault, layout);
        let meets = |(_, other): &(Time, FaultKind)| affected_resource(other, layout) == subject;
        let overlaps = self.storage.history.overlap;
        let within_the_model = match fault {
            FaultKind::Corrupt { .. } | FaultKind::DamageFile { .. } => return true,
            FaultKind::PowerCut(Machine::Broker(_)) if !self.storage.history.syncs_all_topics() => {
                overlaps || self.stopped.is_empty()
            }
            FaultKind::Damage { .. } => self.stopped.is_empty(),
            FaultKind::Kill(Machine::Broker(_))
            | FaultKind::PowerCut(Machine::Broker(_))
            | FaultKind::StallRecovery(_) => overlaps || !self.lossy,
            FaultKind::Operator(fault) => return self.allows_operator_fault(*fault),
            _ => true,
        };
        within_the_model && (subject.0 == "link" || !self.active.iter().any(meets))
    }

    /// Starts a fault. Returns details for the event log.
    fn begin_fault(
        &mut self,
        what: &FaultKind,
        until: Time,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) -> String {
        let layout = cluster.layout.clone();
        let place = |place: &Machine| node_of(*place, &layout);
        match what {
            FaultKind::Kill(at) | FaultKind::StallRecovery(at) => {
                let node = place(at);
                let tears =
                    self.storage.history.tears_writes && self.may_be_appending(node, cluster);
                self.record_broker_stop(node, cluster);
                cluster.kill(node);
                if tears {
                    torn_writes::tear_logs(cluster, node);
                }
                if matches!(what, FaultKind::StallRecovery(_)) {
                    cluster.start(node);
                    try_with_kernel(|it| it.nodes[node].is_recovery_stalled = true);
                }
            }
            FaultKind::PowerCut(at) => {
                let node = place(at);
                self.record_broker_stop(node, cluster);
                let is_needed = cluster.metadata.with_image(|image| {
                    image.partitions.values().any(|it| it.replicas == [id_of(node)])
                });
                let loses_records = !self.storage.history.syncs_all_topics();
                if is_needed && loses_records && !self.storage.history.overlap {
                    cluster.kill(node);
                    return "; killed instead: a partition has no other replica".to_owned();
                }
                self.lossy |= loses_records && matches!(at, Machine::Broker(_));
                self.storage.record_loss(cluster, node, LossKind::Power);
                return format!("; {} bytes were not synced", cluster.cut_power(node));
            }
            FaultKind::Damage { of, on } => {
                let node = place(on);
                let is_only_one = cluster.metadata.with_image(|image| replica_count(image, of)) < 2;
                self.record_broker_stop(node, cluster);
                cluster.kill(node);
                let mut logs = evidence.logs.values().filter(|it| it.partition == *of);
                let now = cluster.world.now();
                let is_recent = logs.any(|it| now < it.last_written + self.checkpoint_interval);
                if is_only_one && (is_recent || self.bad_disks.contains(&id_of(node))) {
                    // Skip the fault: above the checkpointed recovery point, corruption looks like
                    // a torn write, and a full disk prevents checkpoints.
                    return "; nothing corrupted: the recovery point may not be checkpointed"
                        .into();
                }
                let block = middle_of_largest_segment(&cluster.replica_directory(node, of));
                if block.as_ref().is_some_and(|it| is_last_intact_copy(cluster, of, node, it)) {
                    return "; nothing corrupted: no other replica has these records intact".into();
                }
                self.lossy = true;
                if !is_only_one {
                    self.storage.record_loss(cluster, node, LossKind::Disk);
                }
                evidence.damaged.insert(id_of(node));
                self.bad_disks.insert(id_of(node));
                if is_only_one {
                    evidence.beyond_the_model.insert(of.topic.clone());
                }
                let damaged = block.and_then(|(file, bytes)| {
                    cluster.world.corrupt_bytes(&file, bytes.clone()).ok()?;
                    let (at, name) = (bytes.start, file.file_name()?.display());
                    Some(format!("; {DAMAGED_BYTES} bytes at {at} of {name}"))
                });
                return damaged.unwrap_or("; no data to corrupt".into());
            }
            FaultKind::Operator(fault) => {
                if let Err(reason) = self.begin_operator_fault(*fault, until, cluster, evidence) {
                    return format!("{SKIPPED}{reason}");
                }
            }
            FaultKind::PowerCutDuring { .. }
            | FaultKind::Corrupt { .. }
            | FaultKind::DamageFile { .. }
            | FaultKind::DiskSize { .. }
            | FaultKind::Settle => {
                let begun = self.begin_storage_fault(what, until - now(), cluster, evidence);
                return begun.unwrap_or_else(|reason| format!("{SKIPPED}{reason}"));
            }
            FaultKind::SwapAddresses(one, other) => {
                cluster.world.swap_addresses(0..layout.client_node(), place(one), place(other));
            }
            FaultKind::Terminate(at) | FaultKind::Upgrade(at) | FaultKind::Downgrade(at) => {
                let node = place(at);
                self.record_broker_stop(node, cluster);
                cluster.terminate(node);
            }
            FaultKind::Freeze(at) => cluster.set_frozen(place(at), true),
            FaultKind::Cut { from, to } => cluster.world.partition_link(place(from), place(to)),
            FaultKind::Link { fault, from, to } => {
                try_with_kernel(|it| it.break_link(*fault, place(from), place(to)));
            }
            FaultKind::Distance { one_way_ms } => {
                let distance = (layout.controller_nodes(), one_way_ms * MILLISECOND);
                try_with_kernel(|it| it.network.distance = distance);
            }
            FaultKind::RollBack(on) => {
                if let Err(reason) = self.roll_back(*on, cluster) {
                    return format!("{SKIPPED}{reason}");
                }
            }
            FaultKind::Isolate { of, from } => {
                let node = place(of);
                let others = match from {
                    MachineRole::Brokers => layout.broker_nodes(),
                    MachineRole::Controllers => layout.controller_nodes(),
                };
                for other in others.filter(|other| *other != node) {
                    cluster.world.partition_link(node, other);
                    cluster.world.partition_link(other, node);
                }
            }
            FaultKind::DelayConnections(it) => cluster.world.delay_connections(ConnectionDelay {
                count: it.count,
                api_key: it.api as i16,
                responses: it.responses,
                server: it.on.as_ref().map(place),
                ports: listener_ports_for(it.api, it.responses),
                until,
            }),
            FaultKind::LimitSource(limit) => cluster.world.set_source_limit(Some(*limit)),
            FaultKind::Bucket { fault, on } => {
                try_with_kernel(|it| it.bucket.faults.push((*fault, on.as_ref().map(place))));
            }
            FaultKind::TakeBucket => self.take_bucket(evidence),
            FaultKind::Losses { per_mille } => cluster.world.set_packet_loss(*per_mille),
            FaultKind::Delays { up_to_ms } => {
                cluster.world.set_latency((LATENCY.0, up_to_ms * MILLISECOND));
            }
            FaultKind::Clock { of, ahead_ms } => {
                cluster.world.move_wall_clock(place(of), *ahead_ms)
            }
            FaultKind::FullDisk { of, room_bytes } => {
                let faults = DiskFaults { room: Some(*room_bytes), ..DiskFaults::default() };
                self.bad_disks.insert(id_of(place(of)));
                cluster.world.set_disk_faults(place(of), faults);
            }
            FaultKind::BrokenDisk(of) => {
                let faults = DiskFaults { fails_writes: true, ..DiskFaults::default() };
                self.bad_disks.insert(id_of(place(of)));
                cluster.world.set_disk_faults(place(of), faults);
            }
            FaultKind::SlowDisk { of, takes_ms } => {
                let time = takes_ms * MILLISECOND;
                let faults =
                    DiskFaults { write_time: time, sync_time: time, ..DiskFaults::default() };
                cluster.world.set_disk_faults(place(of), faults);
            }
            FaultKind::Unreadable { of, on } => {
                let unreadable = Some(cluster.replica_directory(place(on), of));
                let faults = DiskFaults { unreadable, ..DiskFaults::default() };
                self.bad_disks.insert(id_of(place(on)));
                cluster.world.set_disk_faults(place(on), faults);
            }
        }
        String::new()
    }

    /// Ends a fault. Returns false if it cannot end yet.
    fn try_end_fault(&mut self, what: &FaultKind, cluster: &mut Cluster) -> bool {
        let layout = cluster.layout.clone();
        let place = |place: &Machine| node_of(*place, &layout);
        match what {
            FaultKind::Kill(at)
            | FaultKind::PowerCut(at)
            | FaultKind::Terminate(at)
            | FaultKind::Upgrade(at)
            | FaultKind::Downgrade(at)
            | FaultKind::RollBack(at)
            | FaultKind::Damage { on: at, .. } => {
                let node = place(at);
                if cluster.world.is_running(node) {
                    return false;
                }
                match what {
                    FaultKind::Upgrade(_) => drop(cluster.caps.remove(&node)),
                    FaultKind::Downgrade(_) => {
                        cluster.caps.insert(node, metadata::features::FLOOR);
                    }
                    _ => {}
                }
                cluster.start(node);
            }
            FaultKind::StallRecovery(at) => {
                try_with_kernel(|it| it.nodes[place(at)].is_recovery_stalled = false);
            }
            FaultKind::Operator(fault) => self.end_operator_fault(*fault, cluster),
            FaultKind::SwapAddresses(..) => cluster.world.restore_addresses(),
            FaultKind::Freeze(at) => cluster.set_frozen(place(at), false),
            FaultKind::Cut { .. } | FaultKind::Isolate { .. } => cluster.world.heal_partitions(),
            FaultKind::Link { fault, from, to } => {
                try_with_kernel(|it| it.repair_link(*fault, place(from), place(to)));
            }
            FaultKind::Distance { .. } => drop(try_with_kernel(|it| it.network.distance.1 = 0)),
            FaultKind::Bucket { fault, on } => {
                let ended = (*fault, on.as_ref().map(place));
                try_with_kernel(|it| it.bucket.faults.retain(|it| *it != ended));
            }
            FaultKind::DelayConnections(_) | FaultKind::TakeBucket => {}
            FaultKind::PowerCutDuring { .. }
            | FaultKind::Corrupt { .. }
            | FaultKind::DamageFile { .. }
            | FaultKind::DiskSize { .. }
            | FaultKind::Settle => {
                self.end_storage_fault(what, cluster);
            }
            FaultKind::LimitSource(_) => cluster.world.set_source_limit(None),
            FaultKind::Losses { .. } => cluster.world.set_packet_loss(0),
            FaultKind::Delays { .. } => cluster.world.set_latency(LATENCY),
            FaultKind::Clock { of, ahead_ms } => {
                cluster.world.move_wall_clock(place(of), -ahead_ms)
            }
            FaultKind::FullDisk { of, .. }
            | FaultKind::BrokenDisk(of)
            | FaultKind::Unreadable { on: of, .. }
            | FaultKind::SlowDisk { of, .. } => {
                cluster.world.set_disk_faults(place(of), DiskFaults::default());
                if matches!(what, FaultKind::BrokenDisk(_) | FaultKind::Unreadable { .. }) {
                    self.storage.failed_disks.insert(place(of));
                }
                // Keep the fault active while the node waits for its disk: slow writes may have
                // advanced its clock past the end of the fault.
                return try_with_kernel(|it| it.is_blocked_on_disk(place(of))) != Some(true);
            }
        }
        true
    }

    /// Whether the node is a broker that has opened its logs, on a disk that takes writes.
    fn may_be_appending(&self, node: NodeId, cluster: &Cluster) -> bool {
        let id = id_of(node);
        let is_serving = |it: &Arc<metadata::Broker>| {
            !it.fenced && !self.stopped_at.contains_key(&it.incarnation)
        };
        cluster.layout.broker_nodes().contains(&node)
            && !self.bad_disks.contains(&id)
            && cluster.metadata.with_image(|image| image.brokers.get(&id).is_some_and(is_serving))
    }

    /// Records that a broker has stopped, with its incarnation id. The cluster does not count as
    /// healthy until that broker has registered again.
    fn record_broker_stop(&mut self, node: NodeId, cluster: &Cluster) {
        if cluster.layout.broker_nodes().contains(&node) {
            let id = id_of(node);
            let incarnation = cluster
                .metadata
                .with_image(|image| image.brokers.get(&id).map(|it| it.incarnation));
            self.stopped.insert(id);
            self.storage.record_loss(cluster, node, LossKind::Crash);
            if let Some(incarnation) = incarnation {
                self.stopped_at.entry(incarnation).or_insert(cluster.world.now());
            }
            self.old_incarnations.extend(incarnation.map(|it| (id, it)));
        }
    }

    /// Schedules a restart for each process that exited unexpectedly.
    fn schedule_restarts(
        &mut self,
        now: Time,
        cluster: &mut Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let brokers = (1..=cluster.layout.brokers).map(Machine::Broker);
        for place in brokers.chain((1..=cluster.layout.controllers).map(Machine::Controller)) {
            let node = node_of(place, &cluster.layout);
            let at = |fault| process_of(fault).map(|it| node_of(it, &cluster.layout));
            let meant = self.active.iter().any(|(_, it)| at(it) == Some(node));
            if cluster.is_below_finalized_level(node) && !meant {
                // Kill the server so that it restarts upgraded. It was rolled back to an older
                // release, but the cluster finalized a higher feature level before it could
                // register.
                cluster.kill(node);
            }
            if !cluster.world.is_running(node) && !meant {
                evidence.log_event("fault", format!("{place} exited"));
                self.incident.wipe_if_raft_log_corrupt(node, cluster, evidence);
                self.storage.files.restore_identity(node);
                self.record_broker_stop(node, cluster);
                self.active.push((now + RESTART_PAUSE_MS * MILLISECOND, FaultKind::Kill(place)));
            }
        }
    }
}

/// The node id of a machine. Machine numbers beyond the cluster's size wrap around.
fn node_of(place: Machine, layout: &ClusterLayout) -> NodeId {
    match place {
        Machine::Broker(number) => (number - 1) % layout.brokers,
        Machine::Controller(number) => layout.brokers + (number - 1) % layout.controllers,
        Machine::Server(number) => layout.zookeeper_nodes().start + (number - 1) % layout.servers,
        Machine::Copier(number) => layout.copier_nodes().start + (number - 1) % layout.copiers,
        Machine::Clients => layout.client_node(),
    }
}

fn replica_count(image: &ClusterImage, of: &Partition) -> usize {
    image.partition(&of.topic.as_str().into(), of.index).map_or(0, |it| it.replicas.len())
}

/// A block in the middle of the largest segment in a partition's directory.
fn middle_of_largest_segment(directory: &Path) -> Option<(PathBuf, Range<u64>)> {
    let files = std::fs::read_dir(directory).ok()?.flatten().map(|it| it.path());
    let logs = files.filter(|it| it.extension().is_some_and(|it| it == "log"));
    let sizes = logs.filter_map(|path| Some((path.metadata().ok()?.len(), path)));
    let (length, file) = sizes.max().filter(|(length, _)| *length > 0)?;
    Some((file, length / 2..length / 2 + DAMAGED_BYTES))
}
