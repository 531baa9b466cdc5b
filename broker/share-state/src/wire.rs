//! Converts between the share coordinator's requests and Kafka's five APIs for them.

use std::sync::Arc;

use kafka::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use kafka::{ErrorCode, Str};
use uuid::Uuid;

use crate::operation::{EpochStart, Operation, Reply, Request, SharePartitionKey, StateReply};
use crate::stored::{StoredState, UNKNOWN_START, read_batches, write_batches};
use crate::transitions::RANGES_MAX;

/// A Kafka API of the share coordinator. Requests and replies keep their order in both directions.
pub trait StateRequest: kafka::Request + Sized {
    /// Packs requests of one group. They must all have the operation of this API.
    fn pack(requests: &[Request]) -> Self;

    fn unpack(&self) -> Vec<Request>;

    fn pack_replies(replies: &[(SharePartitionKey, Reply)]) -> Self::Response;

    fn unpack_replies(response: Self::Response) -> Vec<Reply>;
}

/// The fields of one partition that are specific to an API.
trait Payload<T>: Sized {
    fn from_value(value: &T) -> Self;

    fn to_value(&self) -> T;
}

macro_rules! state_request {
    ($module:ident: $request:ident $topic:ident, $response:ident $result:ident) => {
        impl StateRequest for $module::$request {
            fn pack(requests: &[Request]) -> Self {
                let partition = |it: &Request| {
                    let mut data = $module::PartitionData::from_value(&it.operation);
                    data.partition = it.key.partition;
                    data
                };
                let topics = by_topic(requests, |it| it.key.topic_id, partition)
                    .map(|(topic_id, partitions)| $module::$topic { topic_id, partitions });
                let group_id = requests.first().map_or("", |it| &*it.key.group_id).into();
                Self { group_id, topics: topics.collect() }
            }

            fn unpack(&self) -> Vec<Request> {
                let group_id: Arc<str> = (&*self.group_id).into();
                let mut requests = Vec::new();
                for $module::$topic { topic_id, partitions } in &self.topics {
                    requests.extend(partitions.iter().map(|it| Request {
                        key: SharePartitionKey {
                            group_id: group_id.clone(),
                            topic_id: *topic_id,
                            partition: it.partition,
                        },
                        operation: it.to_value(),
                    }));
                }
                requests
            }

            fn pack_replies(replies: &[(SharePartitionKey, Reply)]) -> Self::Response {
                let partition = |(key, reply): &(SharePartitionKey, Reply)| {
                    let state = reply.as_ref().map($module::PartitionResult::from_value);
                    let (mut result, error) = (state.unwrap_or_default(), reply.as_ref().err());
                    result.partition = key.partition;
                    result.error_code = error.map_or(0, |it| it.code());
                    result.error_message = error.map(|it| Str::from_static(it.message()));
                    result
                };
                let results = by_topic(replies, |it| it.0.topic_id, partition)
                    .map(|(topic_id, partitions)| $module::$result { topic_id, partitions });
                $module::$response { results: results.collect() }
            }

            fn unpack_replies(response: Self::Response) -> Vec<Reply> {
                let reply = |it: &$module::PartitionResult| match ErrorCode::from(it.error_code) {
                    ErrorCode::None => Ok(it.to_value()),
                    error => Err(error),
                };
                response.results.iter().flat_map(|it| &it.partitions).map(reply).collect()
            }
        }
    };
}

state_request!(initialize: InitializeShareGroupStateRequest InitializeStateData,
    InitializeShareGroupStateResponse InitializeStateResult);
state_request!(read: ReadShareGroupStateRequest ReadStateData,
    ReadShareGroupStateResponse ReadStateResult);
state_request!(write: WriteShareGroupStateRequest WriteStateData,
    WriteShareGroupStateResponse WriteStateResult);
state_request!(delete: DeleteShareGroupStateRequest DeleteStateData,
    DeleteShareGroupStateResponse DeleteStateResult);
state_request!(summary: ReadShareGroupStateSummaryRequest ReadStateSummaryData,
    ReadShareGroupStateSummaryResponse ReadStateSummaryResult);

fn by_topic<T, P>(
    items: &[T],
    topic_id: fn(&T) -> Uuid,
    convert: impl Fn(&T) -> P,
) -> impl Iterator<Item = (Uuid, Vec<P>)> {
    let runs = items.chunk_by(move |a, b| topic_id(a) == topic_id(b));
    runs.map(move |run| (topic_id(&run[0]), run.iter().map(&convert).collect()))
}

macro_rules! without_payload {
    ($($fields:ty => $value:ty = $constant:expr;)*) => {$(
        impl Payload<$value> for $fields {
            fn from_value(_: &$value) -> Self {
                Self::default()
            }

            fn to_value(&self) -> $value {
                $constant
            }
        }
    )*};
}

without_payload! {
    delete::PartitionData => Operation = Operation::Delete;
    summary::PartitionData => Operation = Operation::Summary;
    initialize::PartitionResult => StateReply = StateReply::default();
    write::PartitionResult => StateReply = StateReply::default();
    delete::PartitionResult => StateReply = StateReply::default();
}

impl Payload<Operation> for initialize::PartitionData {
    fn from_value(operation: &Operation) -> Self {
        let &Operation::Initialize { state_epoch, start_offset, keeps_state } = operation else {
            unreachable!("{operation:?} is not an initialization")
        };
        Self { state_epoch, start_offset, keeps_state, ..Self::default() }
    }

    fn to_value(&self) -> Operation {
        let Self { state_epoch, start_offset, keeps_state, .. } = *self;
        match state_epoch >= 0 && start_offset >= UNKNOWN_START {
            true => Operation::Initialize { state_epoch, start_offset, keeps_state },
            false => Operation::Invalid,
        }
    }
}

impl Payload<Operation> for read::PartitionData {
    fn from_value(operation: &Operation) -> Self {
        let &Operation::Read { leader_epoch, ref epoch_starts, unclean_epoch } = operation else {
            unreachable!("{operation:?} is not a read")
        };
        let epoch_starts = epoch_starts.iter().map(|it| read::EpochStart {
            leader_epoch: it.leader_epoch,
            start_offset: it.start_offset,
        });
        let epoch_starts = epoch_starts.collect();
        Self { leader_epoch, epoch_starts, unclean_epoch, ..Self::default() }
    }

    fn to_value(&self) -> Operation {
        let Self { leader_epoch, unclean_epoch, .. } = *self;
        let epoch_starts =
            Vec::from_iter(self.epoch_starts.iter().map(|it| EpochStart {
                leader_epoch: it.leader_epoch,
                start_offset: it.start_offset,
            }));
        match leader_epoch >= 0 && epoch_starts.iter().all(|it| it.start_offset >= 0) {
            true => Operation::Read { leader_epoch, epoch_starts, unclean_epoch },
            false => Operation::Invalid,
        }
    }
}

impl Payload<Operation> for write::PartitionData {
    fn from_value(operation: &Operation) -> Self {
        let &Operation::Write { state_epoch, leader_epoch, ref state } = operation else {
            unreachable!("{operation:?} is not a write")
        };
        Self {
            state_epoch,
            leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: state.finished_count(),
            state_batches: write_batches!(write, state),
            ..Self::default()
        }
    }

    fn to_value(&self) -> Operation {
        let Self { state_epoch, leader_epoch, start_offset, ref state_batches, .. } = *self;
        // Merging unsorted ranges takes quadratic time, and no leader sends them.
        let is_valid = state_batches.len() <= RANGES_MAX
            && state_batches.is_sorted_by(|a, b| a.last_offset < b.first_offset);
        let state =
            is_valid.then(|| StoredState::from_batches(start_offset, read_batches!(state_batches)));
        match state.flatten() {
            Some(state) => Operation::Write { state_epoch, leader_epoch, state },
            None => Operation::Invalid,
        }
    }
}

impl Payload<StateReply> for read::PartitionResult {
    fn from_value(reply: &StateReply) -> Self {
        Self {
            state_epoch: reply.state_epoch,
            start_offset: reply.state.start_offset,
            state_batches: write_batches!(read, reply.state),
            ..Self::default()
        }
    }

    fn to_value(&self) -> StateReply {
        // Without its ranges, a state delivers some records again, but skips none.
        let state = StoredState::from_batches(self.start_offset, read_batches!(self.state_batches))
            .unwrap_or(StoredState::starting_at(self.start_offset));
        StateReply { state_epoch: self.state_epoch, state, ..StateReply::default() }
    }
}

impl Payload<StateReply> for summary::PartitionResult {
    fn from_value(reply: &StateReply) -> Self {
        Self {
            state_epoch: reply.state_epoch,
            leader_epoch: reply.leader_epoch,
            start_offset: reply.state.start_offset,
            delivery_complete_count: reply.finished_count,
            ..Self::default()
        }
    }

    fn to_value(&self) -> StateReply {
        StateReply {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            state: StoredState::starting_at(self.start_offset),
            finished_count: self.delivery_complete_count,
        }
    }
}
