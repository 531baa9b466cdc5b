//! Sends requests to the share coordinator of their key, on this broker or another.

use std::slice;
use std::sync::Arc;

use config::Settings;
use futures::StreamExt;
use group_state::{StateCall, StateCallResult, StateChange};
use kafka::ErrorCode;
use kafka::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use metadata::{BrokerId, SHARE_GROUP_STATE_TOPIC};
use share_state::{Operation, Reply, Request, SharePartitionKey, StateRequest};
use telemetry::LogRateLimiter;
use tokio::time::Instant;

use super::coordinator::{ShareCoordinator, state_partition};
use super::services::{Stall, backoff_since};
use crate::clock::monotonic_ms;
use crate::control::Membership;
use crate::internal_topics;
use crate::peer::PeerOptions;
use crate::peer_channel::{BatchedRequest, BatchingPeerClient};

/// How many requests of one group operation are in flight at a time.
const CONCURRENT_REQUESTS: usize = 256;

macro_rules! batched {
    ($($api:ident: version $version:literal, connections $connections:literal;)*) => {$(
        impl BatchedRequest for $api {
            type Item = Request;
            type Result = Reply;
            const VERSION: i16 = $version;
            const CONNECTIONS: usize = $connections;

            /// A request names only one group.
            fn from_items(items: Vec<Request>) -> Vec<Self> {
                let runs = items.chunk_by(|a, b| a.key.group_id == b.key.group_id);
                if items.is_empty() { vec![Self::pack(&[])] } else { runs.map(Self::pack).collect() }
            }

            fn results(response: Self::Response) -> Vec<Reply> {
                Self::unpack_replies(response)
            }
        }
    )*};
}

// A batch blocks its connection until its slowest partition is replicated.
batched! {
    InitializeShareGroupStateRequest: version 0, connections 1;
    ReadShareGroupStateRequest: version 0, connections 2;
    WriteShareGroupStateRequest: version 1, connections 3;
    DeleteShareGroupStateRequest: version 0, connections 1;
    ReadShareGroupStateSummaryRequest: version 1, connections 1;
}

pub struct StateClient {
    me: BrokerId,
    settings: Arc<Settings>,
    membership: Membership,
    pub(super) coordinator: ShareCoordinator,
    initialize: BatchingPeerClient<InitializeShareGroupStateRequest>,
    read: BatchingPeerClient<ReadShareGroupStateRequest>,
    write: BatchingPeerClient<WriteShareGroupStateRequest>,
    delete: BatchingPeerClient<DeleteShareGroupStateRequest>,
    summary: BatchingPeerClient<ReadShareGroupStateSummaryRequest>,
    log: LogRateLimiter,
    /// Of the group coordinator's calls.
    pub(super) stall: Stall,
}

impl StateClient {
    pub fn new(
        settings: Arc<Settings>,
        peer: PeerOptions,
        membership: Membership,
        coordinator: ShareCoordinator,
    ) -> Self {
        let images = &membership.images;
        Self {
            me: peer.me,
            initialize: BatchingPeerClient::new(peer.clone(), images.clone()),
            read: BatchingPeerClient::new(peer.clone(), images.clone()),
            write: BatchingPeerClient::new(peer.clone(), images.clone()),
            delete: BatchingPeerClient::new(peer.clone(), images.clone()),
            summary: BatchingPeerClient::new(peer, images.clone()),
            settings,
            membership,
            coordinator,
            log: LogRateLimiter::default(),
            stall: Stall::default(),
        }
    }

    /// Makes one attempt. After a retriable error, the request may still take effect.
    pub(super) async fn call(&self, request: Request) -> Reply {
        let (id, leader) = {
            let image = self.membership.images.load();
            let found = state_partition(&image, &request.key);
            let found = found.and_then(|it| Some((it.id.clone(), it.leader?)));
            found.ok_or(ErrorCode::CoordinatorNotAvailable)?
        };
        if leader == self.me {
            return self.coordinator.call_shard(id.partition, request).await;
        }
        let ids = slice::from_ref(&id);
        let reply = match request.operation {
            Operation::Initialize { .. } => self.initialize.call(leader, ids, request).await,
            Operation::Read { .. } => self.read.call(leader, ids, request).await,
            Operation::Write { .. } => self.write.call(leader, ids, request).await,
            Operation::Delete => self.delete.call(leader, ids, request).await,
            Operation::Summary => self.summary.call(leader, ids, request).await,
            Operation::Invalid => return Err(ErrorCode::InvalidRequest),
        };
        reply.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// Repeats each request until it succeeds, fails for good, or the write timeout has passed
    /// without any reply. The replies are in the order of the requests.
    async fn call_all(&self, requests: Vec<Request>) -> Vec<Reply> {
        let count = requests.len();
        let retried = |request: Request| async move {
            let since_ms = monotonic_ms();
            loop {
                match self.call(request.clone()).await {
                    Err(error) if error.retriable() => {
                        tokio::time::sleep(backoff_since(since_ms)).await
                    }
                    reply => return reply,
                }
            }
        };
        let mut stream = futures::stream::iter(requests).map(retried).buffered(CONCURRENT_REQUESTS);
        let mut replies = Vec::with_capacity(count);
        let deadline = || Instant::now() + self.coordinator.write_timeout;
        while let Ok(Some(reply)) = tokio::time::timeout_at(deadline(), stream.next()).await {
            replies.push(reply);
        }
        replies.resize(count, Err(ErrorCode::CoordinatorNotAvailable));
        replies
    }

    /// The start offsets and epochs of a group's partitions, in their order.
    pub async fn summaries(&self, keys: Vec<SharePartitionKey>) -> Vec<Reply> {
        if !self.membership.images.load().topics.contains_key(SHARE_GROUP_STATE_TOPIC) {
            return vec![Ok(Default::default()); keys.len()];
        }
        let request = |key| Request { key, operation: Operation::Summary };
        self.call_all(keys.into_iter().map(request).collect()).await
    }

    /// Carries out a call of the group coordinator.
    pub async fn apply(self: Arc<Self>, call: StateCall) -> StateCallResult {
        let StateCall { ref group_id, state_epoch, ref changes, .. } = call;
        let requests = Vec::from_iter(changes.iter().map(|&((topic_id, partition), change)| {
            let initialize = |start_offset, keeps_state| Operation::Initialize {
                state_epoch,
                start_offset,
                keeps_state,
            };
            let operation = match change {
                StateChange::Create(start_offset) => initialize(start_offset, true),
                StateChange::Reset(start_offset) => initialize(start_offset, false),
                StateChange::Delete => Operation::Delete,
            };
            Request {
                key: SharePartitionKey { group_id: group_id.clone(), topic_id, partition },
                operation,
            }
        }));
        internal_topics::ensure_exists(&self.settings, &self.membership, SHARE_GROUP_STATE_TOPIC)
            .await;
        let mut failed_topics = Vec::new();
        for (((topic_id, _), _), reply) in changes.iter().zip(self.call_all(requests).await) {
            if let Err(error) = reply
                && failed_topics.last() != Some(topic_id)
            {
                let cause = format!("share group {group_id:?}: cannot change its state: {error}");
                self.log.warn(format_args!("{cause}"));
                self.stall.record(cause);
                failed_topics.push(*topic_id);
            }
        }
        if failed_topics.is_empty() {
            self.stall.clear();
        }
        call.finish(failed_topics)
    }
}
