//! The fetch session with one broker of the source (KIP-227). A request names only what has changed.
//!
//! A response that omits a partition says that it is unchanged, but only if the broker has named it
//! before in this session, and has not throttled the response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::messages::FetchRequest;
use kafka::messages::fetch::ForgottenTopic;
use mirror_protocol::PartitionId;

use crate::cluster::Located;

/// How long a fetch waits for records. A partition that was reset waits as long to join it.
const WAIT_MS: i32 = 250;
/// The wait doubles this often while the broker withholds records. Kafka 3.6 and 3.7 give up a read from
/// tiered storage after it.
const DOUBLINGS_MAX: u32 = 6;
/// After this many responses in a row that withhold records, that is a problem.
const WITHHELD_RESPONSES_MIN: u32 = 3;

/// What is to be fetched of a partition. `attempt` changes whenever its state is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) attempt: u64,
}

#[derive(Debug)]
struct Sent {
    topic: Arc<str>,
    position: Position,
    /// The number of the request that named this position.
    request: u64,
    /// Whether a response has named the partition in this attempt.
    is_named: bool,
}

#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    sent: BTreeMap<PartitionId, Sent>,
    /// The partitions whose position may differ from the one that was sent.
    changed: BTreeSet<PartitionId>,
    requests: u64,
    /// The number of the last request that was answered, and when it was sent.
    answered: (u64, i64),
    /// The partitions that are behind and got no records, with the request from which on.
    starving: BTreeMap<PartitionId, u64>,
    /// How many responses in a row had room for their records.
    withheld: u32,
}

impl FetchSession {
    pub(super) fn mark_changed(&mut self, partition: PartitionId) {
        self.changed.insert(partition);
    }

    /// The next request, or `None` if it would have nothing to fetch or to forget.
    pub(super) fn next_request<'a>(
        &mut self,
        partition_bytes: i32,
        wanted: impl Fn(PartitionId) -> Option<(&'a Located, Position)>,
    ) -> Option<FetchRequest> {
        let mut request = FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            max_wait_ms: WAIT_MS << self.withheld.min(DOUBLINGS_MAX),
            min_bytes: 1,
            ..Default::default()
        };
        let mut changed = Vec::from_iter(std::mem::take(&mut self.changed));
        // Without a session, the broker fills the response in the request's order (KIP-74).
        if self.epoch == 0 {
            changed.sort_by_key(|it| self.starving.get(it).copied().unwrap_or(u64::MAX));
        }
        for id in changed {
            let mut wanted = wanted(id);
            // The broker would see no change, and never name the partition in its new attempt. So the
            // partition leaves the session, and joins it with the next request.
            let is_reset_in_place = |(_, new): &mut (_, Position)| {
                self.position_of(id).is_some_and(|old| old != *new && old.offset == new.offset)
            };
            if wanted.take_if(is_reset_in_place).is_some() {
                self.changed.insert(id);
            }
            if wanted.is_none() {
                self.starving.remove(&id);
            }
            match wanted {
                Some((_, position)) if self.position_of(id) == Some(position) => {}
                Some((partition, position)) => {
                    partition.add_to_fetch(&mut request.topics, position.offset, partition_bytes);
                    let topic = partition.topic.clone();
                    let is_named = self
                        .sent
                        .get(&id)
                        .is_some_and(|it| it.is_named && it.position.attempt == position.attempt);
                    self.sent
                        .insert(id, Sent { topic, position, request: self.requests + 1, is_named });
                }
                None => request.forgotten_topics_data.extend(self.sent.remove(&id).map(|it| {
                    ForgottenTopic {
                        topic: (*it.topic).into(),
                        topic_id: id.topic_id,
                        partitions: vec![id.index],
                    }
                })),
            }
        }
        if self.sent.is_empty() {
            // The next request closes this session, and creates another.
            self.epoch = 0;
            let has_waiting = !self.changed.is_empty();
            return has_waiting.then(|| self.next_request(partition_bytes, wanted))?;
        }
        self.requests += 1;
        Some(request)
    }

    pub(super) fn position_of(&self, partition: PartitionId) -> Option<Position> {
        self.sent.get(&partition).map(|it| it.position)
    }

    /// When the broker was last asked about a partition, if it has answered for this attempt.
    pub(super) fn observed_ms(&self, partition: PartitionId, attempt: u64) -> Option<i64> {
        let sent = self.sent.get(&partition)?;
        (sent.is_named && sent.position.attempt == attempt && sent.request <= self.answered.0)
            .then_some(self.answered.1)
    }

    /// Notes that the response names a partition. Returns whether it was requested in this attempt.
    pub(super) fn on_named(&mut self, partition: PartitionId, attempt: u64, starves: bool) -> bool {
        match starves {
            true => _ = self.starving.entry(partition).or_insert(self.requests),
            false => _ = self.starving.remove(&partition),
        }
        let sent = self.sent.get_mut(&partition).filter(|it| it.position.attempt == attempt);
        sent.map(|it| it.is_named = true).is_some()
    }

    /// Notes a response that was not throttled. Returns the partitions from which the broker keeps
    /// withholding records.
    pub(super) fn on_answered(&mut self, sent_ms: i64, had_room: bool) -> Vec<PartitionId> {
        self.answered = (self.requests, sent_ms);
        let withholds = had_room && !self.starving.is_empty();
        self.withheld = if withholds { self.withheld.saturating_add(1) } else { 0 };
        match self.withheld >= WITHHELD_RESPONSES_MIN {
            true => self.starving.keys().copied().collect(),
            false => Vec::new(),
        }
    }

    /// Continues with the session that the response names. A broker whose cache is full names none.
    pub(super) fn advance(&mut self, id: i32) {
        match id {
            0 => self.restart(),
            _ => (self.id, self.epoch) = (id, self.epoch.checked_add(1).unwrap_or(1)),
        }
    }

    /// Makes the next request name all partitions.
    pub(super) fn restart(&mut self) {
        (self.id, self.epoch) = (0, 0);
        self.changed.extend(std::mem::take(&mut self.sent).into_keys());
    }

    pub(super) fn partitions(&self) -> Vec<PartitionId> {
        self.sent.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use metadata::Uuid;

    use super::*;
    use crate::cluster::Leader;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic_id: Uuid::from_u128(1), index }
    }

    /// The partitions of the next request in its order, and how long it waits.
    fn request(session: &mut FetchSession) -> (Vec<i32>, i32) {
        let all =
            [0, 1, 2].map(|it| Located { topic: "t".into(), id: id(it), leader: Leader::NONE });
        (0..3).for_each(|it| session.mark_changed(id(it)));
        let position = Position { offset: 0, attempt: 1 };
        let request =
            session.next_request(1, |it| Some((&all[it.index as usize], position))).unwrap();
        let partitions = request.topics.iter().flat_map(|it| &it.partitions);
        (partitions.map(|it| it.partition).collect(), request.max_wait_ms)
    }

    #[test]
    fn a_response_confirms_only_partitions_that_the_broker_has_named() {
        let mut session = FetchSession::default();
        request(&mut session);
        session.on_named(id(0), 1, false);
        session.on_answered(5, true);
        assert_eq!([0, 1].map(|it| session.observed_ms(id(it), 1)), [Some(5), None]);
    }

    #[test]
    fn a_partition_that_is_reset_at_its_offset_leaves_the_session_and_joins_it_again() {
        let all =
            [0, 1, 2].map(|it| Located { topic: "t".into(), id: id(it), leader: Leader::NONE });
        let next = |session: &mut FetchSession, attempts: [u64; 3]| {
            (0..3).for_each(|it| session.mark_changed(id(it)));
            let position = |index: usize| Position { offset: 0, attempt: attempts[index] };
            let wanted =
                |it: PartitionId| Some((&all[it.index as usize], position(it.index as usize)));
            let request = session.next_request(1, wanted).unwrap();
            session.advance(7);
            let added = request.topics.iter().map(|it| it.partitions.len()).sum::<usize>();
            (request.session_epoch, added, request.forgotten_topics_data.len())
        };
        let session = &mut FetchSession::default();
        assert_eq!(next(session, [1, 1, 1]), (0, 3, 0));
        assert_eq!(next(session, [1, 2, 1]), (1, 0, 1));
        assert_eq!(next(session, [1, 2, 1]), (2, 1, 0));
        assert_eq!(next(session, [3, 3, 3]), (0, 3, 0));
    }

    #[test]
    fn a_partition_without_records_goes_first_and_waits_longer() {
        let mut session = FetchSession::default();
        assert_eq!(request(&mut session), (vec![0, 1, 2], WAIT_MS));
        for (wait_ms, reported) in [(2 * WAIT_MS, 0), (4 * WAIT_MS, 0), (8 * WAIT_MS, 1)] {
            (0..3).for_each(|it| _ = session.on_named(id(it), 1, it == 1));
            assert_eq!(session.on_answered(0, true).len(), reported);
            session.advance(0);
            assert_eq!(request(&mut session), (vec![1, 0, 2], wait_ms));
        }
        session.on_named(id(1), 1, false);
        session.on_answered(0, true);
        session.advance(0);
        assert_eq!(request(&mut session), (vec![0, 1, 2], WAIT_MS));
    }
}
