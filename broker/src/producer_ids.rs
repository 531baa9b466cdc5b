//! Ids for idempotent producers. They come in blocks from the controller, so that no two brokers ever
//! give out the same one.

use std::ops::Range;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::{BrokerId, Command, Record};
use tokio::sync::Mutex;

use crate::control::{Membership, Requester};

/// Ids in one block of the controller (Kafka's ProducerIdsBlock).
const BLOCK: i64 = 1_000;
const BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The ids of the current block that are left.
#[derive(Debug, Default)]
pub struct ProducerIds {
    /// With the generation of the metadata store in which they were requested.
    left: Mutex<(u32, Range<i64>)>,
}

impl ProducerIds {
    /// An id that no producer of this cluster has had. `me`: this broker.
    pub async fn next(&self, me: BrokerId, membership: &Membership) -> Result<i64, ErrorCode> {
        // Held while a block is fetched: others wait for the same block.
        let (requested_in, left) = &mut *self.left.lock().await;
        let generation = membership.images.published().epoch.generation;
        // A block from before a recovery may come from a restored store, which assigns blocks a second time.
        if left.is_empty() || *requested_in != generation {
            *left = allocate(me, membership).await?;
            *requested_in = generation;
        }
        left.next().ok_or(ErrorCode::UnknownServerError)
    }
}

async fn allocate(me: BrokerId, membership: &Membership) -> Result<Range<i64>, ErrorCode> {
    let command = Command::AllocateProducerIds { broker: me, broker_epoch: membership.epoch() };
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
