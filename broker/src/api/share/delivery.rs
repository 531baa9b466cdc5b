//! ShareFetch and ShareAcknowledge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::metadata::{BrokerId, Uuid};
use futures::future::BoxFuture;
use kafka::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge, share_fetch,
};
use kafka::{ErrorCode, PartitionId, Str};
use security::Operation;
use share_state::{AcknowledgeError, Acknowledgements, DeliveryConfig, FINAL_EPOCH, INITIAL_EPOCH};

use super::check_enabled;
use crate::api::RequestContext;
use crate::api::access::RequestAuthorizer;
use crate::api::error::{ApiError, error_fields};
use crate::api::lookup::{is_wrong_leader, node_endpoints};
use crate::api::throttling::{cap_and_delay_fetch_for_quota, charge_share_fetch};
use crate::share::{FetchLimits, PartitionOutcome, SessionKey, SessionLease, ShareError};

/// The value of `ShareAcquireMode` that makes `MaxRecords` an exact limit (KIP-1206).
const RECORD_LIMIT: i8 = 1;
const ID_BYTES_MAX: usize = i16::MAX as usize;

type Outcomes<T> = BTreeMap<PartitionId, Result<T, ApiError>>;

impl From<ShareError> for ApiError {
    fn from(error: ShareError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// Parses the acknowledgements of either request. Yields each partition that it names.
macro_rules! acknowledgements {
    ($request:expr) => {
        Vec::from_iter($request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let batches = partition.acknowledgement_batches.iter();
                let batches =
                    batches.map(|it| (it.first_offset, it.last_offset, &*it.acknowledge_types));
                let parsed = Acknowledgements::parse(batches, $request.is_renew_ack);
                ((topic.topic_id, partition.partition_index), parsed)
            })
        }))
    };
}

fn has_batches(parsed: &Result<Acknowledgements, AcknowledgeError>) -> bool {
    !parsed.as_ref().is_ok_and(|it| it.0.is_empty())
}

pub(in crate::api) async fn acknowledge(
    context: RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    use share_acknowledge::{
        LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
    };
    let lease = match request.share_session_epoch {
        INITIAL_EPOCH => {
            check_enabled(&context).and(Err(ErrorCode::InvalidShareSessionEpoch.into()))
        }
        epoch => lease_session(&context, &request.group_id, &request.member_id, epoch),
    };
    let (error_code, error_message) = error_fields(&lease);
    let mut response = ShareAcknowledgeResponse { error_code, error_message, ..Default::default() };
    let Ok(mut session) = lease else { return response };
    let config = session.config();
    let mut named = acknowledgements!(request);
    // As in Kafka, the response to a request without any acknowledgement lists no partition.
    if !named.iter().any(|it| has_batches(&it.1)) {
        named.clear();
    }
    let outcomes = store(&context, &mut session, named, &config).await;
    let mut leaders = Leaders::new(&context);
    let partitions = outcomes.iter().map(|(id, outcome)| {
        let (error_code, error_message) = error_fields(outcome);
        let (leader_id, leader_epoch) = leaders.find_if_wrong(*id, error_code);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        (id.0, PartitionData { partition_index: id.1, error_code, error_message, current_leader })
    });
    response.responses = by_topic(partitions, |topic_id, partitions| {
        ShareAcknowledgeTopicResponse { topic_id, partitions }
    });
    response.node_endpoints =
        leaders.endpoints(|node_id, host, port, rack| NodeEndpoint { node_id, host, port, rack });
    response.acquisition_lock_timeout_ms = config.lock_duration_ms;
    response
}

pub(in crate::api) async fn fetch(
    context: RequestContext,
    request: ShareFetchRequest,
) -> ShareFetchResponse {
    try_fetch(&context, request).await.unwrap_or_else(|error| {
        let (error_code, error_message) = error.fields();
        ShareFetchResponse { error_code, error_message, ..Default::default() }
    })
}

async fn try_fetch(
    context: &RequestContext,
    mut request: ShareFetchRequest,
) -> Result<ShareFetchResponse, ApiError> {
    let mut named = acknowledgements!(request);
    let epoch = request.share_session_epoch;
    check_enabled(context)?;
    validate_fetch(&request, named.iter().any(|it| has_batches(&it.1)))?;
    let mut session = lease_session(context, &request.group_id, &request.member_id, epoch)?;
    named.iter().for_each(|(id, _)| session.add(*id));
    // Free the request's arrays, because a long poll must not hold memory that a client controls.
    request.topics = Vec::new();
    for topic in std::mem::take(&mut request.forgotten_topics_data) {
        topic.partitions.iter().for_each(|index| session.forget((topic.topic_id, *index)));
    }
    session.check_size(context.broker.image().partitions.len())?;
    // The response that opens a session lists all its partitions.
    let listed =
        BTreeSet::from_iter(named.iter().map(|it| it.0).filter(|_| epoch == INITIAL_EPOCH));
    // The states of new partitions are read while the acknowledgements are written.
    for (id, _) in named.extract_if(.., |it| !has_batches(&it.1)) {
        session.load(id, || epoch != FINAL_EPOCH && authorize_topic(context, id.0).is_ok());
    }
    let config = session.config();
    // Acquire only afterwards, so that the new locks do not run while the write is in flight.
    let acknowledged = store(context, &mut session, named, &config).await;
    let has_failed = acknowledged.values().any(Result::is_err);
    let mut fetched = BTreeMap::new();
    if epoch != FINAL_EPOCH && request.max_records > 0 {
        cap_and_delay_fetch_for_quota(context, &mut request.min_bytes, &mut request.max_bytes)
            .await;
        let broker = &context.broker;
        let bytes_max = broker.memory.fetch_bytes_max(broker.options.fetch_bytes_max);
        let max_wait_ms = if has_failed { 0 } else { request.max_wait_ms.max(0) };
        let limits = FetchLimits {
            max_wait: Duration::from_millis(max_wait_ms.unsigned_abs().into()),
            min_bytes: request.min_bytes.max(0) as usize,
            max_bytes: (request.max_bytes.max(0) as usize).min(bytes_max),
            max_records: request.max_records.into(),
            is_exact: request.share_acquire_mode == RECORD_LIMIT,
        };
        let must_stop = context.wait_for_session_end_or_memory_demand();
        fetched = session.fetch(limits, |id| authorize_topic(context, id), must_stop).await;
        let bytes = fetched.values().flatten().map(|it| it.records.len()).sum();
        // A throttled client cannot acknowledge, and its records would use up their deliveries.
        if let Some(throttle_time) = charge_share_fetch(context, bytes) {
            session.prolong_locks(throttle_time, &config);
        }
    }
    Ok(fetch_response(context, listed, acknowledged, fetched, &config))
}

fn validate_fetch(request: &ShareFetchRequest, acknowledges: bool) -> Result<(), ApiError> {
    let ShareFetchRequest { max_bytes, min_bytes, max_records, max_wait_ms, .. } = *request;
    let problem = if acknowledges && request.share_session_epoch == INITIAL_EPOCH {
        "The request that opens a share session cannot acknowledge records."
    } else if request.is_renew_ack && [max_bytes, min_bytes, max_records, max_wait_ms] != [0; 4] {
        "With IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0."
    } else if !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode) {
        "ShareAcquireMode must be 0 or 1."
    } else {
        return Ok(());
    };
    Err(ApiError::invalid_request(problem))
}

fn fetch_response(
    context: &RequestContext,
    listed: BTreeSet<PartitionId>,
    acknowledged: Outcomes<()>,
    fetched: BTreeMap<PartitionId, PartitionOutcome>,
    config: &DeliveryConfig,
) -> ShareFetchResponse {
    use share_fetch::{
        AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
    };
    let mut partitions =
        BTreeMap::from_iter(listed.into_iter().map(|id| (id, PartitionData::default())));
    for (id, outcome) in acknowledged {
        let data = partitions.entry(id).or_default();
        (data.acknowledge_error_code, data.acknowledge_error_message) = error_fields(&outcome);
    }
    for (id, outcome) in fetched {
        let data = partitions.entry(id).or_default();
        match outcome {
            Ok(delivery) => {
                data.records = delivery.records;
                data.acquired_records.extend(delivery.acquired.iter().map(|it| AcquiredRecords {
                    first_offset: it.offsets.start,
                    last_offset: it.offsets.end - 1,
                    delivery_count: it.delivery_count,
                }));
            }
            Err(error) => (data.error_code, data.error_message) = ApiError::from(error).fields(),
        }
    }
    let mut leaders = Leaders::new(context);
    let partitions = partitions.into_iter().map(|(id, data)| {
        let (leader_id, leader_epoch) = leaders.find_if_wrong(id, data.error_code);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        (id.0, PartitionData { partition_index: id.1, current_leader, ..data })
    });
    ShareFetchResponse {
        acquisition_lock_timeout_ms: config.lock_duration_ms,
        responses: by_topic(partitions, |topic_id, partitions| ShareFetchableTopicResponse {
            topic_id,
            partitions,
        }),
        node_endpoints: leaders.endpoints(|node_id, host, port, rack| NodeEndpoint {
            node_id,
            host,
            port,
            rack,
        }),
        ..Default::default()
    }
}

fn lease_session(
    context: &RequestContext,
    group_id: &Option<Str>,
    member_id: &Option<Str>,
    epoch: i32,
) -> Result<SessionLease, ApiError> {
    check_enabled(context)?;
    let [group_id, member_id] = [group_id, member_id].map(|it| {
        it.as_deref().filter(|it| (1..=ID_BYTES_MAX).contains(&it.len())).map(Into::into)
    });
    let Some((group_id, member_id)) = group_id.zip(member_id) else {
        return Err(ApiError::invalid_request(
            "The group id or the member id is empty or too long.",
        ));
    };
    let key = SessionKey { group_id, member_id, principal: context.caller.principal().clone() };
    Ok(context.broker.share.sessions.lease(&context.caller.share_sessions, key, epoch)?)
}

/// A session serves partitions that its request does not name, and an ACL may be revoked during a
/// long poll. So each use of a topic is authorized by itself.
fn authorize_topic(context: &RequestContext, topic_id: Uuid) -> Result<(), ErrorCode> {
    match RequestAuthorizer::new(context) {
        Some(_) if topic_id.is_nil() => Err(ErrorCode::UnknownTopicId),
        Some(gate) => gate.check_topic_or_id(Operation::Read, "", topic_id),
        None => Ok(()),
    }
}

/// Applies acknowledgements, and waits until they are stored.
async fn store(
    context: &RequestContext,
    session: &mut SessionLease,
    partitions: Vec<(PartitionId, Result<Acknowledgements, AcknowledgeError>)>,
    config: &DeliveryConfig,
) -> Outcomes<()> {
    let mut pending: Vec<(_, Result<BoxFuture<'_, _>, ShareError>)> = Vec::new();
    for (id, parsed) in partitions {
        let allowed = authorize_topic(context, id.0).map_err(ShareError::Denied);
        pending.push((id, allowed.and_then(|()| session.acknowledge(id, parsed?, config))));
    }
    let mut outcomes = Outcomes::new();
    for (id, applied) in pending {
        let stored = match applied {
            Ok(stored) => stored.await,
            Err(error) => Err(error),
        };
        // If the request repeats a partition, its first error counts.
        if let outcome @ Ok(()) = outcomes.entry(id).or_insert(Ok(())) {
            *outcome = stored.map_err(ApiError::from);
        }
    }
    outcomes
}

/// Groups partitions that are sorted by topic.
fn by_topic<P, T>(
    partitions: impl Iterator<Item = (Uuid, P)>,
    topic: impl Fn(Uuid, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
    partitions.for_each(|(id, it)| topics.entry(id).or_default().push(it));
    topics.into_iter().map(|(id, partitions)| topic(id, partitions)).collect()
}

/// The current leaders of the partitions that this broker does not lead (KIP-951).
struct Leaders<'a> {
    context: &'a RequestContext,
    ids: Vec<BrokerId>,
}

impl<'a> Leaders<'a> {
    fn new(context: &'a RequestContext) -> Self {
        Self { context, ids: Vec::new() }
    }

    /// The leader and its epoch if `error_code` calls for them, and otherwise the fields' defaults.
    fn find_if_wrong(
        &mut self,
        (topic_id, index): PartitionId,
        error_code: i16,
    ) -> (BrokerId, i32) {
        if !is_wrong_leader(error_code) {
            return (0, 0);
        }
        let image = self.context.broker.image();
        let partition =
            image.topic_names.get(&topic_id).and_then(|name| image.partition(name, index));
        let found = partition.and_then(|it| Some((it.leader?, it.leader_epoch)));
        self.ids.extend(found.map(|it| it.0));
        found.unwrap_or((-1, -1))
    }

    fn endpoints<T>(self, endpoint: impl Fn(BrokerId, Str, i32, Option<Str>) -> T) -> Vec<T> {
        node_endpoints(
            &self.context.broker.image(),
            &self.context.caller.listener,
            self.ids,
            endpoint,
        )
    }
}
