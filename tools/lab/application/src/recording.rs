//! Collects the events of an application's run in memory, up to a size limit.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use util::locks;

use crate::ApplicationProgress;
use crate::event::{Event, Expectations, History, TimedEvent};

pub(crate) const HISTORY_BYTES_MAX: usize = 256 << 20;
const REASONS_MAX: usize = 10;

/// A shared handle through which tasks record the application's events.
#[derive(Clone, Debug)]
pub struct Recording {
    start: Instant,
    expectations: Arc<Expectations>,
    state: Arc<Mutex<RecordingState>>,
}

#[derive(Debug, Default)]
struct RecordingState {
    entries: Vec<TimedEvent>,
    size_bytes: usize,
    incomplete: BTreeSet<String>,
    progress: ApplicationProgress,
}

impl Recording {
    pub fn start(expectations: Expectations) -> Self {
        let start_unix_ms = util::clock::unix_time().as_millis() as i64;
        let progress = ApplicationProgress::new(&expectations);
        Self {
            start: Instant::now(),
            expectations: Arc::new(Expectations { start_unix_ms, ..expectations }),
            state: Arc::new(Mutex::new(RecordingState { progress, ..RecordingState::default() })),
        }
    }

    pub(crate) fn has_input(&self) -> bool {
        self.expectations.input.is_some()
    }

    pub fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    pub fn record(&self, event: Event) {
        let mut state = self.lock();
        state.size_bytes = state.size_bytes.saturating_add(event.size_bytes());
        if state.size_bytes <= HISTORY_BYTES_MAX {
            let at_us = self.now_us();
            state.progress.apply(at_us, &event);
            state.entries.push(TimedEvent { at_us, event });
        }
    }

    /// Whether the recording has reached its size limit, so that new events are dropped.
    pub fn is_full(&self) -> bool {
        self.size_bytes() > HISTORY_BYTES_MAX
    }

    pub fn size_bytes(&self) -> usize {
        self.lock().size_bytes
    }

    /// Records why the application's run cannot be fully checked, which prevents a pass.
    pub fn mark_incomplete(&self, reason: impl Into<String>) {
        let mut state = self.lock();
        if state.incomplete.len() < REASONS_MAX {
            state.incomplete.insert(reason.into());
        }
    }

    pub fn with_progress<T>(&self, access: impl FnOnce(&mut ApplicationProgress) -> T) -> T {
        access(&mut self.lock().progress)
    }

    pub fn finish(&self) -> History {
        let full = self.is_full().then(|| {
            let limit = HISTORY_BYTES_MAX >> 20;
            format!("the history reached its limit of {limit} MiB; lower the application's rate")
        });
        let RecordingState { mut entries, incomplete, .. } = std::mem::take(&mut *self.lock());
        let reasons = full.into_iter().chain(incomplete).map(|reason| Event::Incomplete { reason });
        let at_us = self.now_us();
        entries.extend(reasons.chain([Event::End]).map(|event| TimedEvent { at_us, event }));
        History { expectations: Expectations::clone(&self.expectations), entries }
    }

    fn lock(&self) -> MutexGuard<'_, RecordingState> {
        locks::lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_history_drops_events_and_is_marked_incomplete() {
        let recording = Recording::start(Expectations::default());
        recording.record(Event::Recovered);
        recording.lock().size_bytes = HISTORY_BYTES_MAX;
        recording.record(Event::Recovered);
        let history = recording.finish();
        assert_eq!(history.entries.iter().filter(|it| it.event == Event::Recovered).count(), 1);
        assert!(crate::check(&history).incomplete[0].contains("limit of 256 MiB"));
    }
}
