//! Tracks the faults that are in effect, which may overlap. A server's state is derived from all
//! faults that target it, so that ending one fault does not undo another.

use std::collections::BTreeMap;

use cluster::ServerId;

use crate::experiment::{Act, Disk};
use crate::system::{Signal, first_signal};

/// The state that a server process must be in, given all active faults that target it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Running,
    Paused,
    Down,
}

impl Process {
    pub(super) fn under(act: Act) -> Self {
        match first_signal(act) {
            None => Self::Running,
            Some(Signal::Pause) => Self::Paused,
            Some(_) => Self::Down,
        }
    }
}

/// The faults currently in effect: each one's action and target servers, keyed by injection order.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults(BTreeMap<usize, (Act, Vec<ServerId>)>);

impl ActiveFaults {
    pub(super) fn begin(&mut self, number: usize, act: Act, servers: &[ServerId]) {
        self.0.insert(number, (act, servers.to_vec()));
    }

    pub(super) fn end(&mut self, number: usize) {
        self.0.remove(&number);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The faults that affect a server, oldest first.
    pub(super) fn on(&self, server: ServerId) -> impl Iterator<Item = (usize, Act)> {
        let all = self.0.iter().filter(move |(_, (_, servers))| servers.contains(&server));
        all.map(|(number, (act, _))| (*number, *act))
    }

    pub(super) fn process(&self, server: ServerId) -> Process {
        self.on(server).map(|(_, act)| Process::under(act)).max().unwrap_or(Process::Running)
    }

    /// The server's total clock skew in milliseconds, summed over all active clock faults that
    /// target it.
    pub(super) fn skew_ms(&self, server: ServerId) -> i64 {
        let skew = |(_, act)| if let Act::Clock { skew_ms } = act { i64::from(skew_ms) } else { 0 };
        self.on(server).map(skew).sum()
    }

    /// The most severe fault of a server's disk.
    pub(super) fn disk(&self, server: ServerId) -> Option<Disk> {
        let faults = self.on(server).filter_map(|(_, act)| match act {
            Act::Disk(fault) => Some(fault),
            _ => None,
        });
        faults.max_by_key(|fault| match fault {
            Disk::Slow { delay_ms } => (0, *delay_ms),
            Disk::Full => (1, 0),
            Disk::ReadOnly => (2, 0),
            Disk::Failing => (3, 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_restored_only_when_its_last_fault_ends() {
        let (broker, slow) = (ServerId::broker(1), Disk::Slow { delay_ms: 5 });
        let mut active = ActiveFaults::default();
        let acts = [Act::Kill, Act::Disk(Disk::Full), Act::Pause, Act::Pause, Act::Disk(slow)];
        (0..).zip(acts).for_each(|(number, act)| active.begin(number, act, &[broker]));
        assert_eq!(
            [1, 2].map(|id| active.process(ServerId::broker(id))),
            [Process::Down, Process::Running]
        );
        let after = [
            (Process::Paused, Some(Disk::Full)),
            (Process::Paused, Some(slow)),
            (Process::Paused, Some(slow)),
            (Process::Running, Some(slow)),
            (Process::Running, None),
        ];
        for (number, expected) in after.into_iter().enumerate() {
            active.end(number);
            assert_eq!((active.process(broker), active.disk(broker)), expected);
        }
    }
}
