//! Tracks the faults that are in effect, which may overlap. A server's state is derived from all
//! faults that target it, so that ending one fault does not undo another.

use std::collections::BTreeMap;

use health::ServerId;

use crate::experiment::{DiskFault, FaultKind};
use crate::system::{Signal, injection_signal};

/// The state that a server process must be in, given all active faults that target it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProcessState {
    Running,
    Paused,
    Down,
}

impl ProcessState {
    pub(super) fn during_fault(kind: FaultKind) -> Self {
        match injection_signal(kind) {
            None => Self::Running,
            Some(Signal::Pause) => Self::Paused,
            Some(_) => Self::Down,
        }
    }
}

/// The faults currently in effect: each one's action and target servers, keyed by injection order.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults(BTreeMap<usize, (FaultKind, Vec<ServerId>)>);

impl ActiveFaults {
    pub(super) fn begin(&mut self, number: usize, kind: FaultKind, servers: &[ServerId]) {
        self.0.insert(number, (kind, servers.to_vec()));
    }

    pub(super) fn end(&mut self, number: usize) {
        self.0.remove(&number);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, kind: FaultKind) -> bool {
        self.0.values().any(|it| it.0 == kind)
    }

    /// Oldest first.
    pub(super) fn affecting(&self, server: ServerId) -> impl Iterator<Item = (usize, FaultKind)> {
        let all = self.0.iter().filter(move |(_, (_, servers))| servers.contains(&server));
        all.map(|(number, (kind, _))| (*number, *kind))
    }

    pub(super) fn required_process_state(&self, server: ServerId) -> ProcessState {
        self.affecting(server)
            .map(|(_, kind)| ProcessState::during_fault(kind))
            .max()
            .unwrap_or(ProcessState::Running)
    }

    /// The server's total clock skew in milliseconds, summed over all active clock faults that
    /// target it.
    pub(super) fn skew_ms(&self, server: ServerId) -> i64 {
        let skew = |(_, kind)| {
            if let FaultKind::Clock { skew_ms } = kind { i64::from(skew_ms) } else { 0 }
        };
        self.affecting(server).map(skew).sum()
    }

    pub(super) fn worst_disk_fault(&self, server: ServerId) -> Option<DiskFault> {
        let faults = self.affecting(server).filter_map(|(_, kind)| match kind {
            FaultKind::Disk(fault) => Some(fault),
            _ => None,
        });
        faults.max_by_key(|fault| match fault {
            DiskFault::Slow { delay_ms } => (0, *delay_ms),
            DiskFault::Full => (1, 0),
            DiskFault::ReadOnly => (2, 0),
            DiskFault::Failing => (3, 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_restored_only_when_its_last_fault_ends() {
        let (broker, slow) = (ServerId::broker(1), DiskFault::Slow { delay_ms: 5 });
        let mut active = ActiveFaults::default();
        let kinds = [
            FaultKind::Kill,
            FaultKind::Disk(DiskFault::Full),
            FaultKind::Pause,
            FaultKind::Pause,
            FaultKind::Disk(slow),
        ];
        (0..).zip(kinds).for_each(|(number, kind)| active.begin(number, kind, &[broker]));
        assert_eq!(
            [1, 2].map(|id| active.required_process_state(ServerId::broker(id))),
            [ProcessState::Down, ProcessState::Running]
        );
        let after = [
            (ProcessState::Paused, Some(DiskFault::Full)),
            (ProcessState::Paused, Some(slow)),
            (ProcessState::Paused, Some(slow)),
            (ProcessState::Running, Some(slow)),
            (ProcessState::Running, None),
        ];
        for (number, expected) in after.into_iter().enumerate() {
            active.end(number);
            assert_eq!(
                (active.required_process_state(broker), active.worst_disk_fault(broker)),
                expected
            );
        }
    }
}
