//! Blocks of producer ids (KIP-730).

use super::CommandResult;
use super::state::CommandContext;
use crate::{BrokerId, ControlError, ProducerIds, Record};

/// The number of ids in a block, as in Kafka.
pub(super) const BLOCK_LEN: i64 = 1000;

/// Allocates the next block of 1000 producer ids. The block ends just before `next` in the returned
/// record.
pub(super) fn allocate(
    state: CommandContext<'_>,
    broker: BrokerId,
    broker_epoch: i64,
) -> CommandResult {
    state.check_broker_epoch(broker, broker_epoch)?;
    let first = state.image.producer_ids.as_ref().map_or(0, |it| it.next);
    let next = first
        .checked_add(BLOCK_LEN)
        .ok_or_else(|| ControlError::InvalidRequest("all producer ids have been used".into()))?;
    Ok(vec![Record::ProducerIds(ProducerIds { next, broker, broker_epoch })])
}
