//! Where the log of a replica ends, for an election after a recovery.

use metadata::log_report::{LogEnd, LogState};

use super::Partition;

impl Partition {
    /// `None` once the log is gone.
    pub fn log_state(&self) -> Option<LogState> {
        let state = self.look();
        let log = state.log.as_ref()?;
        let offset = log.log_end_offset();
        // An epoch in which this replica led but appended nothing proves nothing about its records.
        let last = log.leader_epochs().iter().rfind(|it| it.start_offset < offset);
        let epoch = (log.log_start_offset() < offset).then(|| last.map_or(-1, |it| it.epoch));
        Some(LogState::Open {
            leader_epoch: state.replica.leader_epoch().max(log.last_epoch().unwrap_or(-1)),
            end: LogEnd { epoch, offset },
            corrupt: log.damage().is_some(),
        })
    }
}
