//! Assembles a Fetch response, and records in the session what it sends.

use kafka::messages::fetch::{
    FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};

use super::reading::CollectedResponses;
use super::{empty_partition_data, reported_offsets};
use crate::api::RequestContext;
use crate::api::lookup::{find_current_leader, is_wrong_leader, node_endpoints};
use crate::replica::Reader;
use crate::replica::fetch_fields::LeaderFields;
use crate::replica::fetch_session::{FetchSession, SessionKey, SessionPartition};

/// The first version whose responses include the current leaders and their endpoints (KIP-951).
const LEADERS_VERSION: i16 = 16;

pub(super) fn build_response(
    context: &RequestContext,
    reader: Reader,
    session: &mut FetchSession,
    collected: CollectedResponses,
) -> FetchResponse {
    let (partitions, mut read) = (&mut session.partitions, collected.partitions);
    read.sort_unstable_by_key(|(index, _)| partitions.response_order(*index));
    let mut has_wrong_leader = false;
    for (index, data) in &read {
        has_wrong_leader |= is_wrong_leader(data.error_code);
        partitions.entry(*index).into_iter().for_each(|entry| record_sent(entry, data, reader));
    }
    let mut response = FetchResponse { session_id: session.id, ..Default::default() };
    let mut read = read.into_iter().peekable();
    // The response to a full fetch request lists every requested partition, even an unchanged one.
    for index in partitions.listed() {
        let Some(entry) = partitions.get(*index) else { continue };
        let of_topic = partitions_of_topic(&mut response, &entry.key);
        match read.peek().is_some_and(|it| it.0 == *index) {
            true => of_topic.extend(read.next().map(|it| it.1)),
            false => of_topic.push(unchanged_partition_data(entry, reader)),
        }
    }
    for (index, data) in read {
        if let Some(entry) = partitions.get(index) {
            partitions_of_topic(&mut response, &entry.key).push(data);
        }
    }
    if has_wrong_leader && context.version >= LEADERS_VERSION {
        add_current_leaders(context, &mut response);
    }
    response
}

fn record_sent(entry: &mut SessionPartition, data: &PartitionData, reader: Reader) {
    let is_follower = reader.is_follower();
    // Resend the partition's offsets in the next response if the follower may not have applied
    // them. A follower needs the leader's log start offset to join the ISR.
    let adopted = entry.wanted.log_start;
    let required = || LeaderFields::read(data).log_start(data).required_of(adopted);
    let must_repeat =
        is_follower && (data.diverging_epoch.end_offset >= 0 || adopted.offset < required());
    entry.record_sent(if must_repeat { [i64::MIN; 3] } else { reported_offsets(data) });
    let Some(records) = data.records.as_ref().filter(|it| !it.is_empty()) else { return };
    if is_follower {
        entry.suspend();
    }
    if let Some(hosted) = &entry.hosted {
        let traffic = &hosted.partition.traffic;
        let sent = if is_follower { &traffic.replication_bytes_out } else { &traffic.bytes_out };
        sent.add(records.len() as u64);
    }
}

#[inline]
fn unchanged_partition_data(entry: &SessionPartition, reader: Reader) -> PartitionData {
    let mut data = empty_partition_data(entry.key.partition);
    [data.high_watermark, data.last_stable_offset, data.log_start_offset] =
        entry.sent_offsets().expect("a partition is read before it is first sent");
    data.aborted_transactions = reader.reads_committed().then(Vec::new);
    data
}

/// The partitions of the response's last topic, which is added unless it is that of `key`.
#[inline]
fn partitions_of_topic<'a>(
    response: &'a mut FetchResponse,
    key: &SessionKey,
) -> &'a mut Vec<PartitionData> {
    let topics = &mut response.responses;
    if topics.last().is_none_or(|last| !key.is_of_topic(&last.topic, last.topic_id)) {
        let (topic, topic_id) = (key.topic.clone(), key.topic_id);
        topics.push(FetchableTopicResponse { topic, topic_id, partitions: Vec::new() });
    }
    &mut topics.last_mut().expect("just pushed").partitions
}

/// KIP-951: adds the current leader to NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH errors,
/// which saves the client a Metadata request.
fn add_current_leaders(context: &RequestContext, response: &mut FetchResponse) {
    let image = context.broker.image();
    let mut leaders = Vec::new();
    for topic in &mut response.responses {
        for data in topic.partitions.iter_mut().filter(|it| is_wrong_leader(it.error_code)) {
            if let Some((leader_id, leader_epoch)) =
                find_current_leader(&image, &topic.topic, topic.topic_id, data.partition_index)
            {
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                leaders.push(leader_id);
            }
        }
    }
    response.node_endpoints =
        node_endpoints(&image, &context.caller.listener, leaders, |node_id, host, port, rack| {
            NodeEndpoint { node_id, host, port, rack }
        });
}
