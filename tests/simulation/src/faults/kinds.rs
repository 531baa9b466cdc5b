//! Classifies the kinds of faults by what they affect.

use super::node_of;
use crate::cluster::ClusterLayout;
use crate::history::{BucketFault, FaultKind, Machine, OperatorFault};
use crate::kernel::NodeId;

/// The process that a fault stops or freezes.
pub(super) fn process_of(fault: &FaultKind) -> Option<Machine> {
    match fault {
        FaultKind::Kill(place)
        | FaultKind::StallRecovery(place)
        | FaultKind::PowerCut(place)
        | FaultKind::Terminate(place)
        | FaultKind::Upgrade(place)
        | FaultKind::Downgrade(place)
        | FaultKind::RollBack(place)
        | FaultKind::Damage { on: place, .. }
        | FaultKind::Freeze(place) => Some(*place),
        _ => None,
    }
}

/// The keyword for this kind of fault in scenario files.
pub(super) fn scenario_keyword(fault: &FaultKind) -> String {
    fault.to_string().split(' ').next().unwrap_or_default().to_owned()
}

pub(super) fn may_destroy_data(fault: &FaultKind) -> bool {
    matches!(
        fault,
        FaultKind::PowerCut(_)
            | FaultKind::PowerCutDuring { .. }
            | FaultKind::Corrupt { .. }
            | FaultKind::DamageFile { .. }
            | FaultKind::Damage { .. }
            | FaultKind::Operator(OperatorFault::Replace { .. })
    )
}

pub(super) fn is_log_dir_fault(fault: &FaultKind) -> bool {
    matches!(
        fault,
        FaultKind::DiskSize { .. }
            | FaultKind::Operator(
                OperatorFault::MissingDirectory { .. } | OperatorFault::FailedDirectory { .. }
            )
    )
}

/// Whether a fault can keep a running follower from fetching from a running leader.
pub(super) fn can_block_replication(fault: &FaultKind) -> bool {
    matches!(
        fault,
        FaultKind::Cut { .. }
            | FaultKind::Isolate { .. }
            | FaultKind::Losses { .. }
            | FaultKind::Delays { .. }
            | FaultKind::DelayConnections(_)
            | FaultKind::Freeze(_)
            | FaultKind::SwapAddresses(..)
            | FaultKind::SlowDisk { .. }
    )
}

/// The resource and node that a fault affects. Faults on the same resource never overlap.
pub(super) fn affected_resource(
    fault: &FaultKind,
    layout: &ClusterLayout,
) -> (&'static str, Option<NodeId>) {
    let (what, place) = match fault {
        FaultKind::Cut { .. } | FaultKind::Isolate { .. } => ("links", None),
        FaultKind::Link { .. } => ("link", None),
        FaultKind::Distance { .. } => ("distance", None),
        FaultKind::SwapAddresses(one, _) => ("addresses", Some(*one)),
        FaultKind::DelayConnections(it) => ("connections", it.on),
        FaultKind::PowerCutDuring { on, .. } => ("trigger", Some(*on)),
        FaultKind::DiskSize { number: 1, on, .. } => ("first directory", Some(*on)),
        FaultKind::DiskSize { on, .. } => ("second directory", Some(*on)),
        FaultKind::LimitSource(_) => ("source", None),
        FaultKind::Bucket { fault, on } => (BucketFault::NAMES[*fault as usize].1, *on),
        FaultKind::TakeBucket => ("owner", None),
        FaultKind::Losses { .. } => ("losses", None),
        FaultKind::Delays { .. } => ("delays", None),
        FaultKind::Clock { of, .. } => ("clock", Some(*of)),
        FaultKind::FullDisk { of, .. }
        | FaultKind::BrokenDisk(of)
        | FaultKind::Unreadable { on: of, .. }
        | FaultKind::SlowDisk { of, .. } => ("disk", Some(*of)),
        other => ("process", process_of(other)),
    };
    (what, place.map(|it| node_of(it, layout)))
}

/// Whether a fault applies to this cluster, which may have no ZooKeeper servers or copiers.
pub(super) fn applies_to_layout(fault: &FaultKind, layout: &ClusterLayout) -> bool {
    let is_there = |place: Machine| match place {
        Machine::Server(_) => layout.servers > 0,
        Machine::Copier(_) => layout.copiers > 0,
        _ => true,
    };
    match fault {
        FaultKind::Cut { from, to }
        | FaultKind::Link { from, to, .. }
        | FaultKind::SwapAddresses(from, to) => {
            is_there(*from) && is_there(*to) && node_of(*from, layout) != node_of(*to, layout)
        }
        FaultKind::Clock { of, .. } | FaultKind::Isolate { of, .. } => is_there(*of),
        other => process_of(other).is_none_or(is_there),
    }
}
