//! The names of recently deleted topics.
//!
//! When a Metadata request auto-creates a topic, Janus usually describes it in the same response,
//! whereas Kafka reports it as unknown. For a recently deleted topic Janus must do as Kafka does,
//! or a client that polls until the topic disappears would wait forever.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use util::locks;

const NAMES_MAX: usize = 1000;
const RETENTION_MS: i64 = 60_000;

#[derive(Default)]
pub struct RecentlyDeletedTopics(Mutex<VecDeque<(Arc<str>, i64)>>);

impl RecentlyDeletedTopics {
    pub fn insert(&self, name: Arc<str>, now_ms: i64) {
        let mut names = locks::lock(&self.0);
        names.truncate(NAMES_MAX - 1);
        names.push_front((name, now_ms));
    }

    /// Removes the topic from the list of recently deleted topics. Returns whether it was listed.
    pub fn remove_if_recent(&self, name: &str, now_ms: i64) -> bool {
        let mut names = locks::lock(&self.0);
        let mut recent = names.iter().take_while(|(_, at_ms)| now_ms - at_ms < RETENTION_MS);
        let index = recent.position(|(it, _)| &**it == name);
        index.and_then(|index| names.remove(index)).is_some()
    }
}
