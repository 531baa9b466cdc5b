//! Where the log of a replica ends, for an election after a recovery.

use metadata::log_report::{LogEnd, LogState, OpenLog};

use super::Partition;

impl Partition {
    /// False until the replica has a role, and between a recovery and its election.
    pub fn has_current_config(&self) -> bool {
        let state = self.look();
        state.replica.leader_epoch() >= 0 && !state.awaits_log_ends
    }

    /// `None` once the log is gone.
    pub fn log_state(&self) -> Option<LogState> {
        let state = self.look();
        let log = state.log.as_ref()?;
        let end = log.log_end_offset();
        // An epoch in which this replica led but appended nothing proves nothing about its records.
        let epoch_before = |offset| log.leader_epochs().iter().rfind(|it| it.start_offset < offset);
        let up_to = |offset: i64| LogEnd {
            epoch: (log.log_start_offset() < offset)
                .then(|| epoch_before(offset).map_or(-1, |it| it.epoch)),
            offset,
        };
        Some(LogState::Open(OpenLog {
            leader_epoch: state.replica.leader_epoch().max(log.last_epoch().unwrap_or(-1)),
            start_offset: log.log_start_offset(),
            end: up_to(end),
            epoch_start_offset: epoch_before(end).map_or(end, |it| it.start_offset),
            committed: up_to(state.replica.high_watermark().min(end)),
            corrupt: log.damage().is_some(),
            retention: None,
        }))
    }
}
