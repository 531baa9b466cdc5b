//! Reports a replica's log end offset and epochs, by which the controller elects a leader.

use metadata::log_report::{LogEnd, LogState, OpenLogState};
use partition_log::Acknowledged;

use super::Partition;

impl Partition {
    /// Whether the topic configuration is current enough for retention and compaction to run. False
    /// until the replica is a leader or follower. Also false after a recovery of lost cluster
    /// metadata, until the partition's next leader election.
    pub fn has_current_config(&self) -> bool {
        let state = self.lock_keeping_idle();
        state.replica.leader_epoch() >= 0 && !state.awaits_log_ends
    }

    /// The log's offsets and epochs, from which the controller elects a leader. `None` once the log is closed or deleted.
    pub fn log_state(&self) -> Option<LogState> {
        let mut state = self.lock_keeping_idle();
        state.log.as_mut()?.verify_leader_epochs().ok()?;
        let log = state.log.as_ref()?;
        let end = log.log_end_offset();
        let epoch_before = |offset| log.leader_epochs().iter().rfind(|it| it.start_offset < offset);
        let up_to = |offset: i64| LogEnd {
            epoch: (log.local_start_offset() < offset)
                .then(|| epoch_before(offset).map_or(-1, |it| it.epoch)),
            offset,
        };
        // An epoch in which this replica was the leader but appended nothing counts only if the
        // in-sync record has it.
        let record = state.in_sync_record();
        let in_sync = record.epoch.filter(|it| it.end_offset >= log.local_start_offset());
        let in_sync =
            in_sync.map(|it| LogEnd { epoch: Some(it.leader_epoch), offset: it.end_offset });
        let later = in_sync.filter(|it| *it > up_to(end));
        // The controller raises the partition's leader epoch above a reported one. Unless a metadata
        // recovery has forgotten it, a log's higher epoch was never the partition's.
        let last_epoch = log.last_epoch().max(later.and_then(|it| it.epoch));
        let last_epoch = last_epoch.filter(|_| state.awaits_log_ends);
        Some(LogState::Open(OpenLogState {
            leader_epoch: state.replica.leader_epoch().max(last_epoch.unwrap_or(-1)),
            start_offset: log.local_start_offset(),
            end: later.unwrap_or(up_to(end)),
            epoch_start_offset: later
                .map_or(epoch_before(end).map_or(end, |it| it.start_offset), |it| it.offset),
            has_lost_nothing: record.acknowledged != Acknowledged::Unknown,
            committed: up_to(state.replica.high_watermark().min(end)),
            corrupt: log.first_corrupt_offset().is_some(),
            retention: None,
        }))
    }
}
