//! Paces the creation of streams groups' internal topics, which every heartbeat asks for until they
//! exist.

use std::collections::BTreeMap;
use std::sync::Mutex;

use group_state::Name;
use util::locks;

/// The timeout of one attempt to create a topic.
pub(crate) const ATTEMPT_MS: i64 = 30_000;
/// The pause after an attempt. It doubles with each failure in a row.
const PAUSE_MS: i64 = 1_000;
const PAUSE_MS_MAX: i64 = 16_000;
/// A group whose members have stopped asking is forgotten this long after its pause.
const RETENTION_MS: i64 = 60_000;
const GROUPS_MAX: usize = 1_000;

#[derive(Default)]
pub struct TopicCreations(Mutex<BTreeMap<Name, Attempt>>);

/// The latest attempt for a group.
#[derive(Default)]
struct Attempt {
    next_ms: i64,
    pause_ms: i64,
    error: Option<String>,
}

impl TopicCreations {
    /// Whether an attempt may start now. The caller must then report it with [`Self::finish`].
    pub(crate) fn begin(&self, group_id: &Name, now_ms: i64) -> bool {
        let mut attempts = locks::lock(&self.0);
        match attempts.get(group_id) {
            Some(attempt) if now_ms < attempt.next_ms => return false,
            _ => attempts.retain(|_, it| now_ms < it.next_ms + RETENTION_MS),
        }
        let has_room = attempts.len() < GROUPS_MAX || attempts.contains_key(group_id);
        if has_room {
            attempts.entry(group_id.clone()).or_default().next_ms = now_ms + ATTEMPT_MS;
        }
        has_room
    }

    pub(crate) fn finish(&self, group_id: &Name, error: Option<String>, now_ms: i64) {
        if let Some(attempt) = locks::lock(&self.0).get_mut(group_id) {
            let doubled_ms = if error.is_some() { attempt.pause_ms * 2 } else { 0 };
            let pause_ms = doubled_ms.clamp(PAUSE_MS, PAUSE_MS_MAX);
            *attempt = Attempt { next_ms: now_ms + pause_ms, pause_ms, error };
        }
    }

    /// Why the latest attempt has failed.
    pub(crate) fn error(&self, group_id: &Name) -> Option<String> {
        locks::lock(&self.0).get(group_id)?.error.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_one_attempt_at_a_time_and_pauses_longer_after_each_failure() {
        let (creations, group) = (TopicCreations::default(), Name::from("app"));
        let mut now_ms = 0;
        for pause_ms in [1_000, 2_000, 4_000, 8_000, 16_000, 16_000] {
            assert!(creations.begin(&group, now_ms));
            assert!(!creations.begin(&group, now_ms + 5_000));
            creations.finish(&group, Some("no brokers".into()), now_ms);
            now_ms += pause_ms;
            assert!(!creations.begin(&group, now_ms - 1));
        }
        assert_eq!(creations.error(&group).as_deref(), Some("no brokers"));
        assert!(creations.begin(&group, now_ms));
        creations.finish(&group, None, now_ms);
        assert_eq!(creations.error(&group), None);
        assert!(creations.begin(&group, now_ms + 1_000));
    }

    #[test]
    fn further_groups_wait_until_others_are_forgotten() {
        let creations = TopicCreations::default();
        assert!((0..GROUPS_MAX).all(|it| creations.begin(&it.to_string().into(), 0)));
        assert!(!creations.begin(&"late".into(), 0));
        assert!(creations.begin(&"late".into(), ATTEMPT_MS + RETENTION_MS));
    }
}
