//! Tracks what is durable in a log.

/// What is durable in a log.
#[derive(Debug)]
pub(crate) struct FlushState {
    /// The records below this offset are synced.
    recovery_point: i64,
    /// When the oldest record that is not synced was appended, on the monotonic clock.
    unsynced_since_ms: Option<i64>,
    /// Counts changes to the directory's entries. `directory_synced` is the count at the last sync.
    directory_changes: u64,
    directory_synced: u64,
    /// Whether a write or sync has failed, leaving the state on disk unknown.
    has_failed: bool,
    /// Whether the log behaves as with `flush.messages=1`, whatever its configuration says.
    is_forced: bool,
    /// The offset from which log recovery has removed bytes, or found records missing.
    cut_offset: Option<i64>,
}

impl FlushState {
    pub(crate) fn new(recovery_point: i64) -> Self {
        Self {
            recovery_point,
            unsynced_since_ms: None,
            directory_changes: 0,
            directory_synced: 0,
            has_failed: false,
            is_forced: false,
            cut_offset: None,
        }
    }

    pub(crate) fn set_forced(&mut self, is_forced: bool) {
        self.is_forced = is_forced;
    }

    pub(crate) fn is_forced(&self) -> bool {
        self.is_forced
    }

    pub(crate) fn on_cut_by_recovery(&mut self, offset: i64) {
        self.cut_offset = Some(offset);
    }

    pub(crate) fn cut_offset(&self) -> Option<i64> {
        self.cut_offset
    }

    pub(crate) fn on_append(&mut self, monotonic_ms: i64) {
        self.unsynced_since_ms.get_or_insert(monotonic_ms);
    }

    /// Makes the next flush sync the log's directory.
    pub(crate) fn on_directory_changed(&mut self) {
        self.directory_changes += 1;
    }

    pub(crate) fn on_truncation(&mut self, end_offset: i64) {
        self.recovery_point = self.recovery_point.min(end_offset);
    }

    /// Sets the recovery point of a log that has nothing to sync, because it is empty or was closed
    /// cleanly.
    pub(crate) fn assume_synced_to(&mut self, end_offset: i64) {
        self.recovery_point = end_offset;
    }

    /// Marks the log as failed while several files change, so that it stays failed after an error.
    pub(crate) fn begin_multi_step_change(&mut self) {
        self.has_failed = true;
    }

    pub(crate) fn finish_multi_step_change(&mut self) {
        self.has_failed = false;
    }

    pub(crate) fn check_invariants(&self, log_end_offset: i64) -> Result<(), &'static str> {
        if self.recovery_point > log_end_offset {
            return Err("the recovery point is above the log end offset");
        }
        match self.directory_synced <= self.directory_changes {
            true => Ok(()),
            false => Err("more directory changes are synced than were made"),
        }
    }

    pub(crate) fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    pub(crate) fn unsynced_since_ms(&self) -> Option<i64> {
        self.unsynced_since_ms
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(crate) fn mark_failed(&mut self) {
        self.has_failed = true;
    }

    /// The count of directory changes, if some of them are not synced.
    pub(crate) fn unsynced_directory_changes(&self) -> Option<u64> {
        (self.directory_synced < self.directory_changes).then_some(self.directory_changes)
    }

    pub(crate) fn was_directory_ever_synced(&self) -> bool {
        self.directory_synced > 0
    }

    pub(crate) fn on_flushed(&mut self, to: i64, directory_changes: Option<u64>, end_offset: i64) {
        self.recovery_point = self.recovery_point.max(to);
        self.directory_synced = self.directory_synced.max(directory_changes.unwrap_or(0));
        if self.recovery_point >= end_offset {
            self.unsynced_since_ms = None;
        }
    }
}
