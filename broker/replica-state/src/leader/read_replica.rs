//! Selects the follower that a consumer should fetch from (KIP-392).

use std::collections::VecDeque;

use metadata::BrokerId;

use super::Leader;

/// The maximum number of times that a consumer is redirected to a follower for the same offset.
/// After that, the leader assumes that the follower is unreachable or cannot read the record, and
/// serves the offset itself.
const ATTEMPTS_MAX: u8 = 3;
/// The maximum number of consumers whose last redirect is remembered.
const CONSUMERS_MAX: usize = 64;

#[derive(Debug)]
struct Redirect {
    consumer: u64,
    offset: i64,
    attempts: u8,
}

/// The last redirect of each consumer, oldest first.
#[derive(Debug, Default)]
pub(super) struct Redirects(VecDeque<Redirect>);

impl Redirects {
    fn count_redirect_and_check_limit(&mut self, consumer: u64, offset: i64) -> bool {
        let known = self.0.iter().position(|it| it.consumer == consumer);
        let previous = known.and_then(|at| self.0.remove(at)).filter(|it| it.offset == offset);
        let attempts = previous.map_or(1, |it| it.attempts.saturating_add(1));
        if self.0.len() == CONSUMERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Redirect { consumer, offset, attempts });
        attempts <= ATTEMPTS_MAX
    }
}

impl Leader {
    pub(crate) fn preferred_read_replica(
        &mut self,
        consumer: u64,
        offset: i64,
        candidates: &[BrokerId],
    ) -> Option<BrokerId> {
        let suitable = self.followers.iter().filter(|(id, it)| {
            candidates.contains(id)
                && self.isr.contains(id)
                && (it.log_start_offset..=it.log_end_offset).contains(&offset)
        });
        let (&id, _) = suitable.max_by_key(|(_, it)| it.log_end_offset)?;
        self.redirects.count_redirect_and_check_limit(consumer, offset).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a leader whose followers 2 and 3 are in the ISR, with log end offsets 8 and 9.
    /// Follower 4 is outside the ISR.
    fn leader() -> Leader {
        let partition = metadata::contract::partition("orders", 0, &[1, 2, 3, 4]);
        let mut leader =
            Leader::new(1, &metadata::Partition { isr: vec![1, 2, 3].into(), ..partition }, 10, 0);
        for (id, start, end) in [(2, 0, 8), (3, 5, 9), (4, 0, 10)] {
            leader.record_fetch(id, 1, end, 10, 0);
            leader.update_follower_log_start(id, start, 0);
        }
        leader
    }

    #[test]
    fn the_most_advanced_in_sync_candidate_with_the_offset_is_selected() {
        let selected =
            [4, 5, 10].map(|offset| leader().preferred_read_replica(0, offset, &[2, 3, 4]));
        assert_eq!(selected, [Some(2), Some(3), None]);
        assert_eq!(leader().preferred_read_replica(0, 5, &[2]), Some(2));
    }

    #[test]
    fn the_leader_serves_a_consumer_that_keeps_returning() {
        let mut leader = leader();
        let fetches = [(7, 5), (7, 5), (7, 5), (7, 5), (8, 5), (7, 6)];
        let redirected = fetches.map(|(consumer, offset)| {
            leader.preferred_read_replica(consumer, offset, &[2]).is_some()
        });
        assert_eq!(redirected, [true, true, true, false, true, true]);
    }
}
