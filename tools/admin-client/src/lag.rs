//! Excludes transaction markers from consumer lag. Markers occupy offsets, so a consumer that has
//! read every record can appear to lag forever. A small fetch at the committed offset counts the
//! markers to subtract.

use std::collections::BTreeMap;

use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::{FetchRequest, FetchResponse, MetadataResponse};
use uuid::Uuid;

use crate::{Client, Offsets, PartitionName};

/// The largest lag that is checked for transaction markers. A larger lag is reported without
/// subtracting them.
const MARKERS_MAX: i64 = 16;
/// The fetch size that holds `MARKERS_MAX` transaction markers.
const PARTITION_BYTES: i32 = 1_500;

/// The offsets of a partition that a group has not consumed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backlog {
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    pub committed: i64,
    pub end: i64,
}

impl Backlog {
    pub fn may_be_only_markers(&self) -> bool {
        (1..=MARKERS_MAX).contains(&self.end.saturating_sub(self.committed))
    }

    /// Counts the transaction markers in this unconsumed offset range, given the Fetch response to
    /// [`fetch_request`].
    pub fn count_markers(&self, response: &FetchResponse) -> i64 {
        let topics = response.responses.iter();
        let topics = topics.filter(|it| {
            if it.topic.is_empty() {
                it.topic_id == self.topic_id
            } else {
                *it.topic == *self.topic
            }
        });
        let data =
            topics.flat_map(|it| &it.partitions).find(|it| it.partition_index == self.partition);
        let bytes =
            data.and_then(|it| it.records.as_ref()).map(|it| it.to_bytes()).unwrap_or_default();
        let headers = records::batches(&bytes).map_while(Result::ok).map(|(_, header)| header);
        headers
            .filter(|it| it.is_control() && (self.committed..self.end).contains(&it.base_offset))
            .count() as i64
    }
}

/// Builds a Fetch request that reads at each committed offset without waiting. The partitions must
/// be distinct and have the same leader.
pub fn fetch_request(backlogs: &[Backlog]) -> FetchRequest {
    let partition = |it: &Backlog| FetchPartition {
        partition: it.partition,
        fetch_offset: it.committed,
        partition_max_bytes: PARTITION_BYTES,
        ..Default::default()
    };
    let topics = backlogs.chunk_by(|a, b| a.topic == b.topic).map(|all| FetchTopic {
        topic: all[0].topic.as_str().into(),
        topic_id: all[0].topic_id,
        partitions: all.iter().map(partition).collect(),
    });
    FetchRequest { topics: topics.collect(), ..Default::default() }
}

impl Client {
    /// Counts the transaction markers after the committed offset of each partition with a small
    /// lag. A partition that this client cannot read counts as having none.
    pub(crate) async fn count_markers_in_small_backlogs(
        &mut self,
        metadata: &MetadataResponse,
        committed: &BTreeMap<PartitionName, i64>,
        ends: &Offsets,
    ) -> BTreeMap<PartitionName, i64> {
        let mut by_leader: BTreeMap<i32, Vec<Backlog>> = BTreeMap::new();
        for topic in &metadata.topics {
            for it in &topic.partitions {
                let name =
                    (topic.name.as_deref().unwrap_or_default().to_owned(), it.partition_index);
                let (Some(&committed), Some(&Ok(end))) = (committed.get(&name), ends.get(&name))
                else {
                    continue;
                };
                let backlog = Backlog {
                    topic: name.0,
                    topic_id: topic.topic_id,
                    partition: name.1,
                    committed,
                    end,
                };
                if backlog.may_be_only_markers() {
                    by_leader.entry(it.leader_id).or_default().push(backlog);
                }
            }
        }
        let mut markers = BTreeMap::new();
        for (leader, backlogs) in by_leader {
            if let Ok(response) = self.call_broker(leader, &fetch_request(&backlogs)).await {
                markers.extend(
                    backlogs
                        .iter()
                        .map(|it| ((it.topic.clone(), it.partition), it.count_markers(&response))),
                );
            }
        }
        markers
    }
}
