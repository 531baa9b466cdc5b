//! The handlers of the Kafka APIs, with one file per request type or family.
//!
//! [`dispatch`] decodes a frame, lets `access` remove the unauthorized parts, and calls the
//! handler. `responder` adds the authorization errors and the throttle time. All handlers have the
//! same form:
//!
//! ```text
//! async fn delete_topics(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse
//! ```
//!
//! A connection dispatches a client's request only when its handler can start. Produce appends
//! during dispatch, so that pipelined requests keep their order.

mod access;
mod acls;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod backup;
mod budget;
mod caller;
mod client_quotas;
mod config_resource;
mod consumer_groups;
mod context;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod elect_leaders;
mod error;
mod event_history;
mod events;
mod fetch;
mod find_coordinator;
mod forward;
mod groups;
mod init_producer_id;
mod list_config_resources;
mod list_offsets;
mod list_partition_reassignments;
mod loggers;
mod lookup;
mod metadata;
mod mirror;
mod offsets_for_leader_epoch;
mod produce;
mod produce_append;
mod produce_order;
mod produce_validation;
mod produce_verification;
mod rejected_batches;
mod responder;
mod sasl;
mod scram_credentials;
mod share;
mod strays;
mod streams_groups;
mod telemetry;
mod throttling;
mod tier;
mod topic_defaults;
mod topics_on_demand;
mod transactions;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, Waker, ready};

use bytes::Bytes;
use futures::future::Either;
use kafka::messages::{self, ProduceRequest, ProduceResponse};
use kafka::{ApiKey, Chunks, Decoder, RequestHeader};

use self::access::{Authorize, RequestAuthorizer};
use self::budget::ArrayElementLimits;
pub use self::caller::ConnectionState;
use self::context::RequestContext;
use self::produce_verification::VerificationGuards;
use self::responder::{Responder, with_request_time_quota};
use self::throttling::{QuotaMeter, ThrottledResponse};
use crate::broker::Broker;

pub enum DispatchOutcome {
    Now(Chunks),
    /// A pending response. It resolves to `None` if none can be sent, which closes the connection.
    Later(Pin<Box<dyn Future<Output = Option<Chunks>> + Send>>),
    /// Handling is postponed. The connection dispatches no further request until this resolves.
    Deferred(Pin<Box<dyn Future<Output = DispatchOutcome> + Send>>),
    /// Nothing is sent (acks=0).
    Nothing,
    /// Closes the connection for this reason, after the responses to earlier requests are sent.
    Close(String),
}

impl DispatchOutcome {
    /// Polls a request handler once, so that it runs until it completes or has to wait.
    pub fn poll_once(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        if let Self::Later(response) = self {
            *self = match ready!(response.as_mut().poll(context)) {
                Some(response) => Self::Now(response),
                None => Self::Later(Box::pin(std::future::ready(None))),
            };
        }
        Poll::Ready(())
    }
}

/// Decodes one request frame and starts to handle it.
pub fn dispatch(
    broker: &Arc<Broker>,
    caller: &Arc<ConnectionState>,
    frame: Bytes,
) -> DispatchOutcome {
    let (request_bytes, budget) = (frame.len(), ArrayElementLimits::new(broker, caller));
    let mut body = Decoder::with_element_limit(frame, budget.elements_max);
    let header = match RequestHeader::decode(&mut body) {
        Ok(header) => header,
        Err(error) => return DispatchOutcome::Close(format!("request header: {error}")),
    };
    let RequestHeader { api_key: key, api_version: version, correlation_id, client_id } = header;
    if !key.is_janus_specific()
        && !kafka::find_supported_api(key).is_some_and(|served| served.supports_version(version))
    {
        if key == ApiKey::ApiVersions {
            // KIP-511: respond with version 0, which lists the supported versions.
            return kafka::encode_api_versions_fallback(correlation_id).map_or_else(
                |error| DispatchOutcome::Close(error.to_string()),
                DispatchOutcome::Now,
            );
        }
        broker.metrics.requests.unsupported.increment();
        let client_id: &str = &caller.intern_client_id(&client_id.unwrap_or_default());
        return DispatchOutcome::Close(format!(
            "{key} version {version} is not supported (client ID {client_id:?}); see \
             docs/reference/compatibility.md"
        ));
    }
    let is_diagnostic =
        matches!(key, ApiKey::ApiVersions | ApiKey::DescribeCluster | ApiKey::DescribeQuorum);
    if !is_diagnostic && broker.membership.images.has_no_image() {
        // This broker has no metadata yet. Close the connection, because clients would trust a
        // response without brokers and topics. For Produce, also block later batches on this
        // connection: they may be dispatched before it closes, and must not overtake the dropped
        // batches.
        if key == ApiKey::Produce {
            caller.rejected_batches().mark_untracked_batches();
        }
        return DispatchOutcome::Later(Box::pin(std::future::ready(None)));
    }
    let context = RequestContext {
        broker: broker.clone(),
        caller: caller.clone(),
        api: key,
        version,
        client_id: caller.intern_client_id(&client_id.unwrap_or_default()),
        request_bytes,
        request_elements: 0,
    };
    let meter = QuotaMeter::start_and_charge_produce(&context).map(Arc::new);
    UndecodedRequest { context, correlation_id, body, budget, meter }.route(key)
}

/// A request whose header has been decoded, but not its body.
struct UndecodedRequest {
    context: RequestContext,
    correlation_id: i32,
    body: Decoder,
    budget: ArrayElementLimits,
    meter: Option<Arc<QuotaMeter>>,
}

impl UndecodedRequest {
    /// Passes the request to the handler of its API.
    fn route(self, key: ApiKey) -> DispatchOutcome {
        match key {
            ApiKey::Produce => self.handle_produce(),
            ApiKey::Fetch => self.handle(fetch::fetch),
            ApiKey::ListOffsets => self.handle(list_offsets::list_offsets),
            ApiKey::Metadata => self.handle(metadata::metadata),
            ApiKey::OffsetCommit => self.handle(groups::offset_commit),
            ApiKey::OffsetFetch => self.handle(groups::offset_fetch),
            ApiKey::FindCoordinator => self.handle(find_coordinator::find_coordinator),
            ApiKey::JoinGroup => self.handle(groups::join_group),
            ApiKey::Heartbeat => self.handle(groups::heartbeat),
            ApiKey::LeaveGroup => self.handle(groups::leave_group),
            ApiKey::SyncGroup => self.handle(groups::sync_group),
            ApiKey::DescribeGroups => self.handle(groups::describe_groups),
            ApiKey::ListGroups => self.handle(groups::list_groups),
            ApiKey::SaslHandshake => self.handle(sasl::reject_handshake),
            ApiKey::ApiVersions => self.handle(api_versions::api_versions),
            ApiKey::CreateTopics => self.handle(create_topics::create_topics),
            ApiKey::DeleteTopics => self.handle(delete_topics::delete_topics),
            ApiKey::DeleteRecords => self.handle(delete_records::delete_records),
            ApiKey::InitProducerId => self.handle(init_producer_id::init_producer_id),
            ApiKey::AddPartitionsToTxn => self.handle(transactions::add_partitions_to_txn),
            ApiKey::AddOffsetsToTxn => self.handle(transactions::add_offsets_to_txn),
            ApiKey::EndTxn => self.handle(transactions::end_txn),
            ApiKey::DescribeTransactions => {
                self.handle(describe_transactions::describe_transactions)
            }
            ApiKey::ListTransactions => self.handle(describe_transactions::list_transactions),
            ApiKey::OffsetForLeaderEpoch => {
                self.handle(offsets_for_leader_epoch::offsets_for_leader_epoch)
            }
            ApiKey::DescribeAcls => self.handle(acls::describe_acls),
            ApiKey::CreateAcls => self.handle(acls::create_acls),
            ApiKey::DeleteAcls => self.handle(acls::delete_acls),
            ApiKey::DescribeConfigs => self.handle(describe_configs::describe_configs),
            ApiKey::AlterConfigs => self.handle(alter_configs::alter_configs),
            ApiKey::AlterReplicaLogDirs => {
                self.handle(alter_replica_log_dirs::alter_replica_log_dirs)
            }
            ApiKey::DescribeLogDirs => self.handle(describe_log_dirs::describe_log_dirs),
            ApiKey::SaslAuthenticate => self.handle(sasl::reject_authenticate),
            ApiKey::CreatePartitions => self.handle(create_partitions::create_partitions),
            ApiKey::DeleteGroups => self.handle(groups::delete_groups),
            ApiKey::ElectLeaders => self.handle(elect_leaders::elect_leaders),
            ApiKey::IncrementalAlterConfigs => {
                self.handle(alter_configs::incremental_alter_configs)
            }
            ApiKey::AlterPartitionReassignments => {
                self.handle(alter_partition_reassignments::alter_partition_reassignments)
            }
            ApiKey::ListPartitionReassignments => {
                self.handle(list_partition_reassignments::list_partition_reassignments)
            }
            ApiKey::TxnOffsetCommit => self.handle(txn_offset_commit::txn_offset_commit),
            ApiKey::ConsumerGroupHeartbeat => self.handle(consumer_groups::heartbeat),
            ApiKey::ConsumerGroupDescribe => self.handle(consumer_groups::describe),
            ApiKey::DescribeTopicPartitions => {
                self.handle(describe_topic_partitions::describe_topic_partitions)
            }
            ApiKey::OffsetDelete => self.handle(groups::offset_delete),
            ApiKey::DescribeClientQuotas => self.handle(client_quotas::describe),
            ApiKey::AlterClientQuotas => self.handle(client_quotas::alter),
            ApiKey::DescribeUserScramCredentials => self.handle(scram_credentials::describe),
            ApiKey::AlterUserScramCredentials => self.handle(scram_credentials::alter),
            ApiKey::DescribeQuorum => self.handle(describe_quorum::describe_quorum),
            ApiKey::UpdateFeatures => self.handle(update_features::update_features),
            ApiKey::DescribeCluster => self.handle(describe_cluster::describe_cluster),
            ApiKey::WriteTxnMarkers => self.handle(write_txn_markers::write_txn_markers),
            ApiKey::DescribeProducers => self.handle(describe_producers::describe_producers),
            ApiKey::GetTelemetrySubscriptions => self.handle(telemetry::get_subscriptions),
            ApiKey::PushTelemetry => self.handle(telemetry::push),
            ApiKey::JanusClientMetrics => self.handle(telemetry::list),
            ApiKey::JanusBackup => self.handle(backup::cut),
            ApiKey::JanusEventHistory => self.handle(event_history::read),
            ApiKey::JanusEvents => self.handle(events::read_controller_events),
            ApiKey::JanusMirror => self.handle(mirror::mirror),
            ApiKey::JanusStrays => self.handle(strays::strays),
            ApiKey::JanusTier => self.handle(tier::tier),
            ApiKey::UnregisterBroker => self.handle(unregister_broker::unregister_broker),
            ApiKey::ListConfigResources => {
                self.handle(list_config_resources::list_config_resources)
            }
            ApiKey::ShareGroupHeartbeat => self.handle(share::groups::heartbeat),
            ApiKey::ShareGroupDescribe => self.handle(share::groups::describe),
            ApiKey::StreamsGroupHeartbeat => self.handle(streams_groups::heartbeat),
            ApiKey::StreamsGroupDescribe => self.handle(streams_groups::describe),
            ApiKey::ShareFetch => self.handle(share::delivery::fetch),
            ApiKey::ShareAcknowledge => self.handle(share::delivery::acknowledge),
            ApiKey::DescribeShareGroupOffsets => self.handle(share::offsets::describe),
            ApiKey::AlterShareGroupOffsets => self.handle(share::offsets::alter),
            ApiKey::DeleteShareGroupOffsets => self.handle(share::offsets::delete),
            ApiKey::InitializeShareGroupState => {
                self.handle(share::state::serve::<messages::InitializeShareGroupStateRequest>)
            }
            ApiKey::ReadShareGroupState => {
                self.handle(share::state::serve::<messages::ReadShareGroupStateRequest>)
            }
            ApiKey::WriteShareGroupState => {
                self.handle(share::state::serve::<messages::WriteShareGroupStateRequest>)
            }
            ApiKey::DeleteShareGroupState => {
                self.handle(share::state::serve::<messages::DeleteShareGroupStateRequest>)
            }
            ApiKey::ReadShareGroupStateSummary => {
                self.handle(share::state::serve::<messages::ReadShareGroupStateSummaryRequest>)
            }
            key => DispatchOutcome::Close(format!("{key} is not supported")),
        }
    }

    fn handle<R, F>(self, handler: impl FnOnce(RequestContext, R) -> F) -> DispatchOutcome
    where
        R: Authorize,
        R::Response: ThrottledResponse,
        F: Future<Output = R::Response> + Send + 'static,
    {
        self.decode_and_authorize(
            |_: &R, responder, denial| responder.respond_now(denial),
            |responder, context, request| responder.respond_later(handler(context, request)),
        )
    }

    fn handle_produce(self) -> DispatchOutcome {
        if self.context.caller.rejected_batches().has_untracked_batches() {
            // Close the connection, so that the client resends all unacknowledged batches in order.
            let reason = "cannot keep track of all rejected batches; the producer will reconnect";
            return DispatchOutcome::Close(reason.into());
        }
        let deny = |request: &ProduceRequest, responder, denial| {
            produce_reply(request.acks, responder, denial)
        };
        self.decode_and_authorize(deny, verify_and_append)
    }

    /// Decodes and authorizes the request body. Calls `run` with the authorized part of the
    /// request, or `deny` with the error response if the whole request is denied.
    fn decode_and_authorize<R: Authorize>(
        self,
        deny: impl FnOnce(&R, Responder<R::Response>, R::Response) -> DispatchOutcome,
        run: impl FnOnce(Responder<R::Response>, RequestContext, R) -> DispatchOutcome,
    ) -> DispatchOutcome {
        let Self { mut context, correlation_id, mut body, budget, meter } = self;
        let version = context.version;
        let timer = meter.clone();
        let stopwatch = timer.as_deref().and_then(QuotaMeter::start_stopwatch);
        let (mut request, charge) = match budget.decode_and_reserve_memory::<R>(&context, &mut body)
        {
            Ok(decoded) => decoded,
            Err(error) => {
                return DispatchOutcome::Close(format!("{} v{version}: {error}", R::NAME));
            }
        };
        context.request_elements = body.elements_counted();
        // Drop this reference to the frame, so that the log can take a Produce batch without a
        // copy.
        drop(body);
        let is_slow = charge.is_some();
        let mut responder =
            Responder { correlation_id, version, response_filter: None, meter, charge };
        let authorize_and_run = move || {
            let _stopwatch = stopwatch;
            if let Some(gate) = RequestAuthorizer::new(&context) {
                match request.authorize(&gate) {
                    Ok(response_filter) => {
                        responder.response_filter = response_filter.map(|it| (it, context.clone()))
                    }
                    Err(denial) => return deny(&request, responder, denial),
                }
            }
            run(responder, context, request)
        };
        if !is_slow {
            return authorize_and_run();
        }
        // Handling a large request is slow, so move this thread's other tasks to another thread
        // first. A no-op waker is enough, because the connection task polls the reply again with
        // its own waker.
        crate::blocking::in_place(|| {
            let mut reply = authorize_and_run();
            _ = reply.poll_once(&mut task::Context::from_waker(Waker::noop()));
            reply
        })
    }
}

/// Appends immediately, unless the transaction coordinator must verify the partitions first.
fn verify_and_append(
    responder: Responder<ProduceResponse>,
    context: RequestContext,
    request: ProduceRequest,
) -> DispatchOutcome {
    let mut guards = VerificationGuards::start_for_request(&context, &request);
    if !guards.need_verification() {
        return append(responder, context, request, &guards);
    }
    let meter = responder.meter.clone();
    let verified = async move {
        guards.verify(&context).await;
        append(responder, context, request, &guards)
    };
    with_request_time_quota(DispatchOutcome::Deferred(Box::pin(verified)), meter)
}

fn append(
    responder: Responder<ProduceResponse>,
    context: RequestContext,
    request: ProduceRequest,
    guards: &VerificationGuards,
) -> DispatchOutcome {
    let acks = request.acks;
    match produce::produce(context, request, guards) {
        Either::Left(response) => produce_reply(acks, responder, response.into_inner()),
        Either::Right(response) => responder.respond_later(response),
    }
}

/// Builds the reply to a Produce request. With acks=0, an error closes the connection, as in Kafka,
/// so that the client notices.
fn produce_reply(
    acks: i16,
    mut responder: Responder<ProduceResponse>,
    response: ProduceResponse,
) -> DispatchOutcome {
    if acks != 0 {
        return responder.respond_now(response);
    }
    match produce::first_error(&responder.apply_response_filter(response)) {
        Some(error) => DispatchOutcome::Close(format!("Produce with acks=0: {error}")),
        None => DispatchOutcome::Nothing,
    }
}
