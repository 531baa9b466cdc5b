//! The Kafka APIs, one file per request type or family: wire structs in, wire structs out.
//!
//! [`dispatch`] reads a frame, asks `access` whether the caller may send such a request, and calls its
//! handler. All handlers have one shape:
//!
//! ```text
//! async fn delete_topics(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse
//! ```
//!
//! A handler runs when its turn to be answered comes. Only Produce begins earlier: it appends while the
//! frame is dispatched, so that pipelined requests keep their order.

mod access;
mod acls;
mod alter_configs;
mod alter_partition_reassignments;
mod api_versions;
mod caller;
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
mod fetch;
mod find_coordinator;
mod forward;
mod groups;
mod init_producer_id;
mod list_config_resources;
mod list_offsets;
mod list_partition_reassignments;
mod lookup;
mod metadata;
mod offsets_for_leader_epoch;
mod produce;
mod produce_validation;
mod produce_verification;
mod refusal;
mod sasl;
mod strays;
mod topics_on_demand;
mod transactions;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::Either;
use kafka::messages::ProduceRequest;
use kafka::{ApiKey, Chunks, Decoder, Message, RequestHeader};

use self::access::Access;
pub use self::caller::Caller;
use self::context::Context;
use self::produce_verification::Guards;
use crate::broker::Broker;

/// What dispatching one frame led to.
pub enum Reply {
    Now(Chunks),
    /// `None`: there is no answer that the client could read, so the connection ends.
    Later(Pin<Box<dyn Future<Output = Option<Chunks>> + Send>>),
    /// The request is not handled yet. The connection dispatches no other until this resolves.
    Deferred(Pin<Box<dyn Future<Output = Reply> + Send>>),
    /// Nothing is sent (acks=0).
    Nothing,
    /// The caller broke the protocol: the connection ends, after what was asked before is answered.
    Close(String),
}

/// Reads one frame and starts to answer it.
pub fn dispatch(broker: &Arc<Broker>, caller: &Arc<Caller>, frame: Bytes) -> Reply {
    let mut body = Decoder::new(frame);
    let header = match RequestHeader::decode(&mut body) {
        Ok(header) => header,
        Err(error) => return Reply::Close(format!("request header: {error}")),
    };
    let RequestHeader { api_key: key, api_version: version, correlation_id, client_id } = header;
    if !key.is_extension() && !kafka::find_served(key).is_some_and(|served| served.has(version)) {
        if key == ApiKey::ApiVersions {
            // KIP-511: the answer of version 0 tells the client which versions there are.
            return kafka::unsupported_api_versions(correlation_id)
                .map_or_else(|error| Reply::Close(error.to_string()), Reply::Now);
        }
        return Reply::Close(format!("{key} version {version} is not supported"));
    }
    let is_diagnostic =
        matches!(key, ApiKey::ApiVersions | ApiKey::DescribeCluster | ApiKey::DescribeQuorum);
    if !is_diagnostic && broker.membership.images.is_empty() {
        // Clients would believe a response without brokers and topics.
        return Reply::Later(Box::pin(std::future::ready(None)));
    }
    let context = Context {
        broker: broker.clone(),
        caller: caller.clone(),
        api: key,
        version,
        client_id: caller.client_id(&client_id.unwrap_or_default()),
    };
    Asked { context, correlation_id, body }.route(key)
}

/// A request whose body has not been read.
struct Asked {
    context: Context,
    correlation_id: i32,
    body: Decoder,
}

impl Asked {
    /// Which handler answers which request.
    fn route(self, key: ApiKey) -> Reply {
        match key {
            ApiKey::Produce => self.produce(),
            ApiKey::Fetch => self.answer(fetch::fetch),
            ApiKey::ListOffsets => self.answer(list_offsets::list_offsets),
            ApiKey::Metadata => self.answer(metadata::metadata),
            ApiKey::OffsetCommit => self.answer(groups::offset_commit),
            ApiKey::OffsetFetch => self.answer(groups::offset_fetch),
            ApiKey::FindCoordinator => self.answer(find_coordinator::find_coordinator),
            ApiKey::JoinGroup => self.answer(groups::join_group),
            ApiKey::Heartbeat => self.answer(groups::heartbeat),
            ApiKey::LeaveGroup => self.answer(groups::leave_group),
            ApiKey::SyncGroup => self.answer(groups::sync_group),
            ApiKey::DescribeGroups => self.answer(groups::describe_groups),
            ApiKey::ListGroups => self.answer(groups::list_groups),
            ApiKey::SaslHandshake => self.answer(sasl::handshake),
            ApiKey::ApiVersions => self.answer(api_versions::api_versions),
            ApiKey::CreateTopics => self.answer(create_topics::create_topics),
            ApiKey::DeleteTopics => self.answer(delete_topics::delete_topics),
            ApiKey::DeleteRecords => self.answer(delete_records::delete_records),
            ApiKey::InitProducerId => self.answer(init_producer_id::init_producer_id),
            ApiKey::AddPartitionsToTxn => self.answer(transactions::add_partitions_to_txn),
            ApiKey::AddOffsetsToTxn => self.answer(transactions::add_offsets_to_txn),
            ApiKey::EndTxn => self.answer(transactions::end_txn),
            ApiKey::DescribeTransactions => {
                self.answer(describe_transactions::describe_transactions)
            }
            ApiKey::ListTransactions => self.answer(describe_transactions::list_transactions),
            ApiKey::OffsetForLeaderEpoch => {
                self.answer(offsets_for_leader_epoch::offsets_for_leader_epoch)
            }
            ApiKey::DescribeAcls => self.answer(acls::describe_acls),
            ApiKey::CreateAcls => self.answer(acls::create_acls),
            ApiKey::DeleteAcls => self.answer(acls::delete_acls),
            ApiKey::DescribeConfigs => self.answer(describe_configs::describe_configs),
            ApiKey::AlterConfigs => self.answer(alter_configs::alter_configs),
            ApiKey::DescribeLogDirs => self.answer(describe_log_dirs::describe_log_dirs),
            ApiKey::SaslAuthenticate => self.answer(sasl::authenticate),
            ApiKey::CreatePartitions => self.answer(create_partitions::create_partitions),
            ApiKey::DeleteGroups => self.answer(groups::delete_groups),
            ApiKey::ElectLeaders => self.answer(elect_leaders::elect_leaders),
            ApiKey::IncrementalAlterConfigs => {
                self.answer(alter_configs::incremental_alter_configs)
            }
            ApiKey::AlterPartitionReassignments => {
                self.answer(alter_partition_reassignments::alter_partition_reassignments)
            }
            ApiKey::ListPartitionReassignments => {
                self.answer(list_partition_reassignments::list_partition_reassignments)
            }
            ApiKey::TxnOffsetCommit => self.answer(txn_offset_commit::txn_offset_commit),
            ApiKey::ConsumerGroupHeartbeat => self.answer(consumer_groups::heartbeat),
            ApiKey::ConsumerGroupDescribe => self.answer(consumer_groups::describe),
            ApiKey::DescribeTopicPartitions => {
                self.answer(describe_topic_partitions::describe_topic_partitions)
            }
            ApiKey::OffsetDelete => self.answer(groups::offset_delete),
            ApiKey::DescribeQuorum => self.answer(describe_quorum::describe_quorum),
            ApiKey::UpdateFeatures => self.answer(update_features::update_features),
            ApiKey::DescribeCluster => self.answer(describe_cluster::describe_cluster),
            ApiKey::WriteTxnMarkers => self.answer(write_txn_markers::write_txn_markers),
            ApiKey::DescribeProducers => self.answer(describe_producers::describe_producers),
            ApiKey::JanusStrays => self.answer(strays::strays),
            ApiKey::UnregisterBroker => self.answer(unregister_broker::unregister_broker),
            ApiKey::ListConfigResources => {
                self.answer(list_config_resources::list_config_resources)
            }
            key => Reply::Close(format!("{key} is not supported")),
        }
    }

    fn answer<R, F>(self, handler: impl FnOnce(Context, R) -> F) -> Reply
    where
        R: Access,
        R::Response: 'static,
        F: Future<Output = R::Response> + Send + 'static,
    {
        match self.accept() {
            Ok((correlation_id, context, request)) => {
                later(correlation_id, context.version, handler(context, request))
            }
            Err(reply) => reply,
        }
    }

    /// Appends at once, unless the transaction coordinator must be asked first.
    fn produce(self) -> Reply {
        let (correlation_id, context, request) = match self.accept::<ProduceRequest>() {
            Ok(accepted) => accepted,
            Err(reply) => return reply,
        };
        let mut guards = Guards::take(&context, &request);
        if !guards.need_verification() {
            return Self::append(correlation_id, context, request, &guards);
        }
        Reply::Deferred(Box::pin(async move {
            guards.verify(&context).await;
            Self::append(correlation_id, context, request, &guards)
        }))
    }

    fn append(
        correlation_id: i32,
        context: Context,
        request: ProduceRequest,
        guards: &Guards,
    ) -> Reply {
        let (version, is_answered) = (context.version, request.acks != 0);
        match produce::produce(context, request, guards) {
            Either::Left(response) if is_answered => {
                now(correlation_id, version, &response.into_inner())
            }
            // An error closes the connection, as in Kafka, so that the client notices.
            Either::Left(response) => match produce::first_error(&response.into_inner()) {
                Some(error) => Reply::Close(format!("Produce with acks=0: {error}")),
                None => Reply::Nothing,
            },
            Either::Right(response) => later(correlation_id, version, response),
        }
    }

    /// Reads the body and asks whether the caller may send it. An error is the whole reply.
    fn accept<R: Access>(mut self) -> Result<(i32, Context, R), Reply> {
        let version = self.context.version;
        let request = R::decode(&mut self.body, version)
            .map_err(|error| Reply::Close(format!("{} v{version}: {error}", R::NAME)))?;
        match request.refuse(&self.context) {
            None => Ok((self.correlation_id, self.context, request)),
            Some(refusal) => Err(now(self.correlation_id, version, &refusal)),
        }
    }
}

fn now<M: Message>(correlation_id: i32, version: i16, response: &M) -> Reply {
    kafka::encode_response(correlation_id, response, version)
        .map_or_else(|error| Reply::Close(error.to_string()), Reply::Now)
}

fn later<M: Message + 'static>(
    correlation_id: i32,
    version: i16,
    response: impl Future<Output = M> + Send + 'static,
) -> Reply {
    Reply::Later(Box::pin(async move {
        let response = response.await;
        kafka::encode_response(correlation_id, &response, version)
            .inspect_err(|error| tracing::error!("cannot encode {}: {error}", M::NAME))
            .ok()
    }))
}
