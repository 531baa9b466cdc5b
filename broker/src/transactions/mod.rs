//! Transactions on this broker: the I/O around the state machine in `transaction_state`.
//!
//! ```text
//!  Produce, TxnOffsetCommit --> verifier --(channel)--+
//!                                                     v
//!  InitProducerId, AddPartitionsToTxn, EndTxn ----> shards --> marker_sender
//!                                                                    | (channel)
//!                                                                    v
//!                                                              marker_fence --> logs
//! ```
//!
//! A channel (`crate::peer_channel`) connects to another broker. Requests for this broker bypass the network.

mod marker_fence;
mod marker_sender;
mod shards;
mod state_topic;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use config::{Setting, Settings, setting};
use futures::FutureExt;
use kafka::ErrorCode;
use metadata::TopicPartition;
use tokio::sync::mpsc;
use transaction_state::{BrokerTask, Config, Coordinator, TaskResult};

pub use self::marker_fence::DelayedMarkerGuard;
pub use self::marker_sender::MarkerSender;
pub use self::shards::TransactionCoordinator;
pub use self::verifier::{ProducerToVerify, Verifier};
use crate::control::Membership;
use crate::coordinator::TaskLauncher;
use crate::groups::GroupCoordinator;
use crate::peer::PeerOptions;
use crate::producer_ids::ProducerIds;
use crate::replica::{Partition, ReplicaManager};
use crate::self_fencing::SelfFencing;

/// How long to wait for a new producer id. It is below the coordinator's request timeout, so that
/// the client receives the specific error.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(4);

/// The other parts of the broker that transactions use.
pub struct Dependencies {
    pub peer: PeerOptions,
    pub membership: Membership,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator>,
    pub producer_ids: Arc<ProducerIds>,
    pub self_fencing: SelfFencing,
    /// Where to report `__transaction_state` partitions whose local logs cannot be read.
    pub damaged: mpsc::Sender<Arc<Partition>>,
}

pub struct Transactions {
    pub shards: Arc<TransactionCoordinator>,
    pub verifier: Verifier,
    pub marker_sender: Arc<MarkerSender>,
    pub marker_fence: DelayedMarkerGuard,
}

impl Transactions {
    pub fn new(settings: &Settings, dependencies: Dependencies) -> Self {
        let Dependencies {
            peer,
            membership,
            replicas,
            groups,
            producer_ids,
            self_fencing,
            damaged,
        } = dependencies;
        let (me, images) = (peer.me, membership.images.clone());
        let marker_sender =
            Arc::new(MarkerSender::new(peer.clone(), &membership, replicas.clone(), groups));
        let sender = marker_sender.clone();
        let calls: TaskLauncher<Coordinator> = Arc::new(move |call| match call {
            BrokerTask::Markers(markers) => sender.clone().send_until_written(markers).boxed(),
            BrokerTask::ProducerId(id) => {
                let (producer_ids, membership) = (producer_ids.clone(), membership.clone());
                Box::pin(async move {
                    let next = tokio::time::timeout(
                        PRODUCER_ID_TIMEOUT,
                        producer_ids.next(me, &membership),
                    );
                    TaskResult::ProducerId(
                        id,
                        next.await.unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress)),
                    )
                })
            }
        });
        let shards = Arc::new(TransactionCoordinator::new(
            config_of(settings),
            images.clone(),
            self_fencing,
            damaged,
            calls,
        ));
        let verifier = Verifier::new(peer, images, replicas, shards.clone());
        Self { shards, verifier, marker_sender, marker_fence: DelayedMarkerGuard::default() }
    }

    /// Checks that partitions belong to a producer's transaction. See [`Verifier::verify`].
    pub async fn verify(
        &self,
        verification: &ProducerToVerify,
        partitions: &[TopicPartition],
    ) -> Vec<ErrorCode> {
        self.verifier.verify(verification, partitions).await
    }

    /// Checks that a group's offsets partition is in a transaction. See
    /// [`Verifier::verify_offsets_partition`].
    pub async fn verify_offsets_partition(
        &self,
        verification: &ProducerToVerify,
        group_id: &str,
    ) -> Result<u64, ErrorCode> {
        self.verifier.verify_offsets_partition(verification, group_id).await
    }
}

fn config_of(settings: &Settings) -> Config {
    let ms = |key: Setting<i32>| i64::from(settings.get(key));
    Config {
        max_timeout_ms: settings.get(setting!("transaction.max.timeout.ms")),
        id_expiration_ms: ms(setting!("transactional.id.expiration.ms")),
        expiration_interval_ms: ms(setting!(
            "transaction.remove.expired.transaction.cleanup.interval.ms"
        )),
        queue_timeout_ms: ms(setting!("add.partitions.to.txn.retry.backoff.max.ms")),
        state_bytes_max: usize::try_from(
            settings.get(setting!("janus.transaction.state.max.bytes")),
        )
        .unwrap_or(usize::MAX),
    }
}
