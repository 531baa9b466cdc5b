//! The fetch session with one broker of the source (KIP-227). A request names only what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::messages::FetchRequest;
use kafka::messages::fetch::ForgottenTopic;
use mirror_protocol::PartitionId;

use crate::cluster::Located;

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
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        for id in std::mem::take(&mut self.changed) {
            match wanted(id) {
                Some((_, position)) if self.position_of(id) == Some(position) => {}
                Some((partition, position)) => {
                    partition.add_to_fetch(&mut request.topics, position.offset, partition_bytes);
                    let topic = partition.topic.clone();
                    self.sent.insert(id, Sent { topic, position, request: self.requests + 1 });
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
            return None;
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
        (sent.position.attempt == attempt && sent.request <= self.answered.0)
            .then_some(self.answered.1)
    }

    pub(super) fn on_answered(&mut self, sent_ms: i64) {
        self.answered = (self.requests, sent_ms);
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
