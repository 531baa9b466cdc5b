//! Reports a replica's log end offset and epochs. After lost cluster metadata has been recovered,
//! the controller uses these reports to elect leaders.

use metadata::log_report::{LogEnd, LogState, OpenLogState};

use super::Partition;

impl Partition {
    /// Whether the topic configuration is current enough for retention and compaction to run. False
    /// until the replica is a leader or follower. Also false after a recovery of lost cluster
    /// metadata, until the partition's next leader election.
    pub fn has_current_config(&self) -> bool {
        let state = self.lock_keeping_idle();
        state.replica.leader_epoch() >= 0 && !state.awaits_log_ends
    }

    /// The log's offsets and epochs, from which the controller elects a leader after a metadata
    /// recovery. `None` once the log is closed or deleted.
    pub fn log_state(&self) -> Option<LogState> {
        let mut state = self.lock_keeping_idle();
        state.log.as_mut()?.verify_leader_epochs().ok()?;
        let log = state.log.as_ref()?;
        let end = log.log_end_offset();
        // Report the leader epoch of the last record. Later epochs in which this replica was the
        // leader but appended nothing do not make its log more recent.
        let epoch_before = |offset| log.leader_epochs().iter().rfind(|it| it.start_offset < offset);
        let up_to = |offset: i64| LogEnd {
            epoch: (log.log_start_offset() < offset)
                .then(|| epoch_before(offset).map_or(-1, |it| it.epoch)),
            offset,
        };
        Some(LogState::Open(OpenLogState {
            leader_epoch: state.replica.leader_epoch().max(log.last_epoch().unwrap_or(-1)),
            start_offset: log.log_start_offset(),
            end: up_to(end),
            epoch_start_offset: epoch_before(end).map_or(end, |it| it.start_offset),
            committed: up_to(state.replica.high_watermark().min(end)),
            corrupt: log.first_corrupt_offset().is_some(),
            retention: None,
        }))
    }
}
