//! Enforces client byte-rate and request-time quotas.
//!
//! A request is served first and then charged to the client's token buckets. A client that has
//! exceeded its quota gets its response at once, with a throttle time, and its connection is muted
//! for that time (KIP-219).

use std::time::{Duration, Instant};

use config::{Setting, setting};
use kafka::messages::*;
use kafka::{ApiKey, Chunks, Message};
use security::{QuotaEntity, QuotaKey, RateLimit, resolve_quota};

use super::RequestContext;
use crate::clock::monotonic_ms;

/// A quota limit together with the token bucket that tracks one client's usage of it.
struct Quota {
    bucket: (QuotaKey, QuotaEntity),
    limit: RateLimit,
}

impl Quota {
    fn find(context: &RequestContext, key: QuotaKey) -> Option<Self> {
        let (broker, user) = (&context.broker, context.caller.principal().name());
        let (entity, rate) = resolve_quota(&broker.image().quotas, key, user, &context.client_id)?;
        let read = |key: Setting<i32>| broker.settings.get(key).unsigned_abs();
        let mut limit = RateLimit::new(
            rate,
            Duration::from_secs(read(setting!("quota.window.size.seconds")).into()),
        );
        let windows = limit.burst * read(setting!("quota.window.num"));
        limit.retention = Some(windows);
        if key == QuotaKey::RequestPercentage {
            // Cap the usage that a client can accumulate above its quota. A stall of the broker
            // counts as request time, and must not throttle the client for long.
            limit.debt_max = limit.debt_max.min(windows);
        }
        Some(Self { bucket: (key, entity), limit })
    }

    /// Charges `amount` to the quota, and returns the throttle time.
    fn charge(&self, context: &RequestContext, amount: f64) -> Duration {
        let now = Duration::from_millis(monotonic_ms().unsigned_abs());
        let debt = context.broker.quotas.charge(&self.bucket, self.limit, amount, now);
        match self.limit.retention.filter(|_| !context.caller.throttle.was_ever_muted()) {
            // This connection has never been throttled. Cap the delay caused by the client's
            // earlier usage at the total length of the quota windows, because older usage has
            // expired.
            Some(windows) => {
                debt.min(windows + Duration::from_secs_f64(amount / self.limit.per_second))
            }
            None => debt,
        }
    }

    fn mute(&self, context: &RequestContext, time: Duration) {
        let rate = Some(self.limit.per_second);
        context.caller.throttle.mute_for_at_least(self.bucket.0, &context.client_id, rate, time);
    }
}

fn may_have_quota(context: &RequestContext) -> bool {
    context.caller.authenticated_broker_id().is_none() && !context.broker.image().quotas.is_empty()
}

/// Measures one request and charges it to the client's quotas.
pub(super) struct QuotaMeter {
    context: RequestContext,
    fetch_quota: Option<Quota>,
    time_quota: Option<Quota>,
}

impl QuotaMeter {
    /// Starts measuring a request, or returns `None` if no quota can apply. A Produce request is
    /// charged now, so that its throttle time delays the requests pipelined behind it.
    pub(super) fn start_and_charge_produce(context: &RequestContext) -> Option<Self> {
        if !may_have_quota(context) {
            return None;
        }
        let quota = |api, key| (context.api == api).then(|| Quota::find(context, key)).flatten();
        if let Some(quota) = quota(ApiKey::Produce, QuotaKey::ProducerByteRate) {
            quota.mute(context, quota.charge(context, context.request_bytes as f64));
        }
        Some(Self {
            context: context.clone(),
            fetch_quota: quota(ApiKey::Fetch, QuotaKey::ConsumerByteRate),
            time_quota: Quota::find(context, QuotaKey::RequestPercentage),
        })
    }

    /// Starts a stopwatch that charges the elapsed time to the client's request quota when dropped.
    pub(super) fn start_stopwatch(&self) -> Option<RequestTimeGuard<'_>> {
        let quota = self.time_quota.as_ref()?;
        Some(RequestTimeGuard { context: &self.context, quota, started: Instant::now() })
    }

    /// Charges a response against the client's fetch quota, and returns the throttle time in
    /// milliseconds.
    pub(super) fn charge_response_and_get_throttle_ms(&self, record_bytes: usize) -> i32 {
        let RequestContext { broker, caller, .. } = &self.context;
        if let Some(quota) = &self.fetch_quota {
            quota.mute(&self.context, quota.charge(&self.context, record_bytes as f64));
        }
        let Some(remaining) = caller.throttle.remaining() else { return 0 };
        broker.metrics.throttled_requests.increment();
        remaining.as_millis().try_into().unwrap_or(i32::MAX)
    }
}

pub(super) struct RequestTimeGuard<'a> {
    context: &'a RequestContext,
    quota: &'a Quota,
    started: Instant,
}

impl Drop for RequestTimeGuard<'_> {
    fn drop(&mut self) {
        let debt = self.quota.charge(self.context, self.started.elapsed().as_secs_f64() * 100.0);
        self.quota.mute(self.context, debt.min(self.quota.limit.burst));
    }
}

/// Limits a fetch to one window of the client's quota, which keeps throttle times short.
pub(super) async fn cap_and_delay_fetch_for_quota(
    context: &RequestContext,
    min_bytes: &mut i32,
    max_bytes: &mut i32,
) {
    let quota = may_have_quota(context).then(|| Quota::find(context, QuotaKey::ConsumerByteRate));
    let Some(quota) = quota.flatten() else { return };
    *max_bytes = (*max_bytes).min((quota.limit.capacity() as i32).max(1));
    *min_bytes = (*min_bytes).min(*max_bytes);
    // Delay the fetch of a new connection, so that reconnecting does not evade the throttle time.
    let debt = quota.charge(context, 0.0);
    if !debt.is_zero() && !context.caller.throttle.was_ever_muted() {
        tokio::time::timeout(debt, context.wait_for_session_end_or_memory_demand()).await.ok();
    }
}

/// Charges the records of a ShareFetch response, and returns for how long the client is throttled.
pub(super) fn charge_share_fetch(
    context: &RequestContext,
    record_bytes: usize,
) -> Option<Duration> {
    let quota =
        may_have_quota(context).then(|| Quota::find(context, QuotaKey::ConsumerByteRate))??;
    quota.mute(context, quota.charge(context, record_bytes as f64));
    context.caller.throttle.remaining()
}

/// A response that can carry a throttle time and be charged to the fetch quota.
pub(super) trait ThrottledResponse: Message + Send + 'static {
    fn set_throttle_time_ms(&mut self, _time_ms: i32) {}

    fn record_bytes(&self) -> usize {
        0
    }
}

impl ThrottledResponse for FetchResponse {
    fn set_throttle_time_ms(&mut self, time_ms: i32) {
        self.throttle_time_ms = time_ms;
    }

    fn record_bytes(&self) -> usize {
        let partitions = self.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.flat_map(|it| &it.records).map(Chunks::len).sum()
    }
}

impl ThrottledResponse for DeleteShareGroupStateResponse {}
impl ThrottledResponse for DescribeQuorumResponse {}
impl ThrottledResponse for InitializeShareGroupStateResponse {}
impl ThrottledResponse for ReadShareGroupStateResponse {}
impl ThrottledResponse for ReadShareGroupStateSummaryResponse {}
impl ThrottledResponse for SaslAuthenticateResponse {}
impl ThrottledResponse for SaslHandshakeResponse {}
impl ThrottledResponse for kafka::backup::BackupResponse {}
impl ThrottledResponse for kafka::client_metrics::ClientMetricsResponse {}
impl ThrottledResponse for kafka::event_history::EventHistoryResponse {}
impl ThrottledResponse for kafka::events::EventsResponse {}
impl ThrottledResponse for mirror_protocol::MirrorResponse {}
impl ThrottledResponse for strays::StraysResponse {}
impl ThrottledResponse for tier_protocol::TierResponse {}
impl ThrottledResponse for WriteShareGroupStateResponse {}
impl ThrottledResponse for WriteTxnMarkersResponse {}

macro_rules! with_throttle_time {
    ($($response:ident)*) => {$(
        impl ThrottledResponse for $response {
            fn set_throttle_time_ms(&mut self, time_ms: i32) {
                self.throttle_time_ms = time_ms;
            }
        }
    )*};
}

with_throttle_time! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AlterClientQuotasResponse
    AlterConfigsResponse AlterPartitionReassignmentsResponse AlterReplicaLogDirsResponse
    AlterUserScramCredentialsResponse
    ApiVersionsResponse ConsumerGroupDescribeResponse ConsumerGroupHeartbeatResponse
    CreateAclsResponse CreatePartitionsResponse CreateTopicsResponse DeleteAclsResponse
    DeleteGroupsResponse DeleteRecordsResponse DeleteTopicsResponse DescribeAclsResponse
    DescribeClientQuotasResponse DescribeClusterResponse DescribeConfigsResponse
    DescribeGroupsResponse DescribeLogDirsResponse DescribeProducersResponse
    DescribeTopicPartitionsResponse DescribeTransactionsResponse
    DescribeUserScramCredentialsResponse ElectLeadersResponse EndTxnResponse
    FindCoordinatorResponse HeartbeatResponse IncrementalAlterConfigsResponse
    InitProducerIdResponse JoinGroupResponse LeaveGroupResponse ListConfigResourcesResponse
    ListGroupsResponse ListOffsetsResponse ListPartitionReassignmentsResponse
    ListTransactionsResponse MetadataResponse OffsetCommitResponse OffsetDeleteResponse
    OffsetFetchResponse OffsetForLeaderEpochResponse ProduceResponse SyncGroupResponse
    TxnOffsetCommitResponse UnregisterBrokerResponse UpdateFeaturesResponse
    AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse DescribeShareGroupOffsetsResponse
    ShareAcknowledgeResponse ShareFetchResponse ShareGroupDescribeResponse ShareGroupHeartbeatResponse
    StreamsGroupDescribeResponse StreamsGroupHeartbeatResponse
    GetTelemetrySubscriptionsResponse PushTelemetryResponse
}
