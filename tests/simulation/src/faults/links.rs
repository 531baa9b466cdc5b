//! Injects the rollback of a standby's disk, and describes the links for the quorum checker.

use super::{FaultInjector, affected_resource, node_of, process_of};
use crate::cluster::{Cluster, id_of};
use crate::history::{FaultKind, Machine, MachineRole};
use crate::judge::{CheckerEvidence, QuorumChecker, Surroundings, now};
use crate::kernel::{MILLISECOND, NodeId};
use crate::system_calls::try_with_kernel;

impl FaultInjector {
    /// Kills a standby, and gives it the disk that it had at the last backup.
    pub(super) fn roll_back(&self, on: Machine, cluster: &mut Cluster) -> Result<(), &'static str> {
        let node = node_of(on, &cluster.layout);
        let is_active = cluster.metadata.is_elected(id_of(node));
        cluster.kill(node);
        let backup = self.incident.backup().ok_or("there is no backup")?;
        if is_active {
            return Err("it is the active controller, so it is only killed");
        }
        cluster.restore_disk(node, backup);
        cluster.metadata.record_rollback();
        Ok(())
    }

    /// Checks the quorum, and calls the operator if a rollback has cost committed entries.
    pub fn check_quorum(
        &mut self,
        checker: &mut QuorumChecker,
        cluster: &Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let entries_lost_at = cluster.metadata.entries_lost_at();
        if entries_lost_at.is_some() && !std::mem::replace(&mut evidence.metadata_lost, true) {
            evidence.store_tampered = true;
            evidence.reached.add("entries-lost");
            self.incident.report_metadata_loss();
        }
        let (layout, active) = (&cluster.layout, || self.active.iter().map(|it| &it.1));
        let runs = |node: NodeId| {
            cluster.world.is_running(node)
                && active().filter_map(process_of).all(|it| node_of(it, layout) != node)
        };
        let is_connected = |one, other| {
            let is_open = try_with_kernel(|it| it.network.is_open(one, other));
            runs(one) && runs(other) && is_open == Some(true)
        };
        let round_trip = active().find_map(|it| match it {
            FaultKind::Distance { one_way_ms } => Some(2 * one_way_ms * MILLISECOND),
            _ => None,
        });
        let is_other = |it: &FaultKind| {
            !matches!(affected_resource(it, layout).0, "process" | "links" | "link" | "distance")
        };
        // A controller that stops, or that no broker reaches, hands over.
        let may_transfer = |it: &FaultKind| match it {
            FaultKind::Terminate(on) => matches!(on, Machine::Controller(_)),
            other => matches!(other, FaultKind::Isolate { from: MachineRole::Brokers, .. }),
        };
        let surroundings = Surroundings {
            is_connected: &is_connected,
            round_trip: round_trip.unwrap_or_default(),
            is_disturbed: cluster.metadata.is_switch_paused() || active().any(is_other),
            may_transfer: active().any(may_transfer),
            entries_lost_at,
        };
        if let Some((kind, what)) = checker.check(&surroundings, now()) {
            evidence.report_violation(kind, "", what);
        }
    }
}
