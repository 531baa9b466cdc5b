//! The names of recently deleted topics.
//!
//! A Metadata request that auto-creates a topic usually describes it immediately, whereas Kafka
//! reports it as unknown. After a deletion the broker must respond as Kafka does, or a client that
//! waits for the topic to disappear would wait forever.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

const NAMES_MAX: usize = 1000;
const RETENTION_MS: i64 = 60_000;

#[derive(Default)]
pub struct DeletedTopics(Mutex<VecDeque<(Arc<str>, i64)>>);

impl DeletedTopics {
    pub fn insert(&self, name: Arc<str>, now_ms: i64) {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        names.truncate(NAMES_MAX - 1);
        names.push_front((name, now_ms));
    }

    /// Whether the topic was deleted recently. True once per deletion.
    pub fn take(&self, name: &str, now_ms: i64) -> bool {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut recent = names.iter().take_while(|(_, at_ms)| now_ms - at_ms < RETENTION_MS);
        let index = recent.position(|(it, _)| &**it == name);
        index.and_then(|index| names.remove(index)).is_some()
    }
}
