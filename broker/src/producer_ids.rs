//! Ids for idempotent producers. The controller allocates them in blocks, so that no two brokers
//! assign the same id.

use std::ops::Range;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::{BrokerId, Command, Record};
use tokio::sync::Mutex;

use crate::control::{Membership, Requester};

/// The number of ids in a block from the controller (Kafka's ProducerIdsBlock).
const BLOCK: i64 = 1_000;
const BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Hands out producer ids from a block that the controller has allocated to this broker.
#[derive(Debug, Default)]
pub struct ProducerIds {
    /// The metadata generation in which the current producer id block was requested, and the
    /// block's unused ids. The generation is a counter that increases with each recovery of lost
    /// metadata and each switch between ZooKeeper and Raft.
    left: Mutex<(u32, Range<i64>)>,
}

impl ProducerIds {
    /// Returns a producer id that is unique in the cluster. `me` is this broker's id.
    pub async fn next(&self, me: BrokerId, membership: &Membership) -> Result<i64, ErrorCode> {
        // The lock is held while a block is requested, so concurrent callers wait for the same
        // block.
        let (requested_in, left) = &mut *self.left.lock().await;
        let generation = || membership.images.load_with_position().epoch.generation;
        // Request a new block if this one is used up or predates a recovery of the cluster
        // metadata. Such a block may have come from a metadata store that was restored from a
        // backup, and so may contain ids that are already in use.
        if left.is_empty() || *requested_in != generation() {
            (*requested_in, *left) = (generation(), allocate(me, membership).await?);
        }
        // If the cluster metadata was recovered while AllocateProducerIds was in flight, the new
        // block may be from the restored store too. The producer retries after this error.
        if *requested_in != generation() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        left.next().ok_or(ErrorCode::UnknownServerError)
    }
}

async fn allocate(me: BrokerId, membership: &Membership) -> Result<Range<i64>, ErrorCode> {
    let command = Command::AllocateProducerIds {
        broker: me,
        broker_epoch: membership.current_broker_epoch(),
    };
    let outcome = membership
        .controller
        .submit_one(command, &Requester::broker(), BLOCK_TIMEOUT)
        .await
        .map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
    let records = outcome.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
    let next = records.iter().rev().find_map(|record| match record {
        Record::ProducerIds(block) => Some(block.next),
        _ => None,
    });
    let next = next.ok_or(ErrorCode::UnknownServerError)?;
    Ok(next - BLOCK..next)
}
