//! The states and steps of the model. A log is the list of its records' leader epochs.

use metadata::log_report::{LogEnd, OpenLogState};

pub(crate) const RECORDS_MAX: usize = 2;
pub(crate) const BROKERS: usize = 4;

/// The rule under test. The wrong ones differ only in what the controller is told.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Rule {
    Current,
    /// Without in-sync records, as in the logs that a migration finds.
    Conservative,
    /// Every replica is ranked by the epoch of its last record, as in release 0.3.0.
    LastRecordOfAnyReplica,
    /// An in-sync epoch counts for whatever is left of the log.
    EpochWithoutItsOffset,
}

#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) rule: Rule,
    /// Crashes, network partitions and operator commands.
    pub(crate) faults: u8,
    pub(crate) restores_backups: bool,
    pub(crate) reassigns: bool,
    pub(crate) loses_metadata: bool,
    /// Any number of brokers lose power after they have synced, and hang in their log recovery.
    pub(crate) reboots: bool,
}

/// The leader epoch of each record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    pub(crate) len: u8,
    pub(crate) epochs: [u8; RECORDS_MAX],
}

impl Log {
    pub(crate) fn prefix(self, len: u8) -> Self {
        let mut prefix = Self { len: len.min(self.len), ..self };
        prefix.epochs[prefix.len.into()..].fill(0);
        prefix
    }

    pub(crate) fn starts_with(self, other: Self) -> bool {
        self.prefix(other.len) == other
    }

    pub(crate) fn pushed(mut self, epoch: u8) -> Self {
        self.epochs[usize::from(self.len)] = epoch;
        Self { len: self.len + 1, ..self }
    }

    pub(crate) fn last_epoch(self) -> Option<u8> {
        self.len.checked_sub(1).map(|at| self.epochs[usize::from(at)])
    }

    pub(crate) fn end(self) -> LogEnd {
        LogEnd { epoch: self.last_epoch().map(i32::from), offset: self.len.into() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    pub(crate) log: Log,
    pub(crate) high_watermark: u8,
    /// The in-sync epoch, and the log that it was recorded for.
    pub(crate) in_sync: Option<(u8, Log)>,
    pub(crate) has_lost_nothing: bool,
}

impl Disk {
    pub(crate) fn epoch(self) -> Option<u8> {
        self.log.last_epoch().max(self.in_sync.map(|it| it.0))
    }

    pub(crate) fn report(self, rule: Rule) -> OpenLogState {
        let in_sync = self.in_sync.map(|(epoch, log)| LogEnd {
            epoch: Some(epoch.into()),
            offset: log.len.min(self.log.len).into(),
        });
        let later = in_sync.filter(|it| *it > self.log.end());
        let epochs = &self.log.epochs[..self.log.len.into()];
        let start = epochs.iter().position(|it| Some(*it) == self.log.last_epoch()).unwrap_or(0);
        OpenLogState {
            end: later.unwrap_or(self.log.end()),
            epoch_start_offset: later.map_or(start as i64, |it| it.offset),
            committed: self.log.prefix(self.high_watermark).end(),
            has_lost_nothing: self.has_lost_nothing && rule.records_epochs(),
            ..OpenLogState::default()
        }
    }
}

impl Rule {
    pub(crate) fn records_epochs(self) -> bool {
        matches!(self, Self::Current | Self::EpochWithoutItsOffset)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    /// An index into [`crate::controller::Controller::images`].
    pub(crate) metadata: u32,
    pub(crate) disks: [Disk; BROKERS],
    pub(crate) is_down: [bool; BROKERS],
    pub(crate) committed: Log,
    /// The broker that has lost data since the ISR was last complete.
    pub(crate) lossy: Option<u8>,
    pub(crate) backup: Option<(u8, Disk)>,
    pub(crate) faults: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Append,
    Fetch(u8),
    Commit,
    LearnHighWatermark(u8),
    Join(u8),
    /// The broker is partitioned from the others for a while.
    Fence(u8),
    Unfence(u8),
    Crash(u8),
    Restart(u8),
    /// The broker is down, and no longer knows that it has lost nothing.
    Reboot(u8),
    /// The broker registers again, but reports no log.
    Hang(u8),
    /// The broker is down, and comes to have this disk.
    Lose(u8, Disk),
    BackUp(u8),
    Reassign(Option<[u8; 3]>),
    LoseMetadata,
    Elect([Option<Disk>; BROKERS]),
}
