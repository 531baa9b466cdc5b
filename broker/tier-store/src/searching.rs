//! Finds tiered records by timestamp: in the manifest, then in one object's footer, then in one block.

use bytes::Bytes;
use metadata::Tier;
use records::{NO_TIMESTAMP, RecordIter};
use tier_state::{Contents, FormatError, Span};

use crate::index::{Access, Object};
use crate::{TierError, TierStore};

/// The most that a batch may decompress to. The log accepts no batch beyond it by default.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The first record with this timestamp or a later one.
    AtOrAfter(i64),
    /// The first record with the largest timestamp.
    Largest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    pub timestamp: i64,
    pub offset: i64,
    pub leader_epoch: i32,
}

impl TierStore {
    /// Searches the records of `tier`, from its start offset.
    pub async fn search(&self, tier: &Tier, target: Target) -> Result<Option<Found>, TierError> {
        let found = match target {
            Target::AtOrAfter(timestamp) => self.find_at_or_after(tier, timestamp).await,
            Target::Largest => match self.largest_timestamp(tier).await {
                Ok(..=NO_TIMESTAMP) => Ok(None),
                Ok(timestamp) => self.find_at_or_after(tier, timestamp).await,
                Err(error) => Err(error),
            },
        };
        found.inspect_err(|error| self.note_outcome(tier.id, tier.start_offset, Some(error)))
    }

    async fn find_at_or_after(
        &self,
        tier: &Tier,
        timestamp: i64,
    ) -> Result<Option<Found>, TierError> {
        let (manifest, start_offset) = (self.manifest(tier).await?, tier.start_offset);
        let may_have_it = |it: &&Span| it.max_timestamp >= timestamp;
        for span in Span::from(&manifest.spans, start_offset).iter().filter(may_have_it) {
            let objects = self.objects_of(tier.id, span).await?;
            for span in Span::from(&objects, start_offset).iter().filter(may_have_it) {
                let object = self.open(tier.id, span, Access::Needed).await?;
                for index in object.footer.block_of(start_offset)..object.footer.blocks.len() {
                    if object.footer.blocks[index].max_timestamp < timestamp {
                        continue;
                    }
                    let wanted = Wanted { start_offset, timestamp_min: timestamp, is_first: true };
                    let Some(found) = self.scan(&object, index, wanted).await? else { continue };
                    // The gap before it may have had an earlier record that matches.
                    if found.offset == span.start_offset && found.offset > start_offset {
                        let before =
                            self.span_at(&manifest, found.offset - 1, Access::Needed).await?;
                        if before.contents == Contents::Gap {
                            let Span { start_offset, end_offset, .. } = before;
                            return Err(TierError::Gap { start_offset, end_offset });
                        }
                    }
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The manifest's own figure may be that of a deleted record in the first object.
    async fn largest_timestamp(&self, tier: &Tier) -> Result<i64, TierError> {
        let (manifest, start_offset) = (self.manifest(tier).await?, tier.start_offset);
        let Some((first, spans)) = Span::from(&manifest.spans, start_offset).split_first() else {
            return Ok(NO_TIMESTAMP);
        };
        let objects = self.objects_of(tier.id, first).await?;
        let (first, objects) = Span::from(&objects, start_offset)
            .split_first()
            .ok_or(TierError::Unlisted(start_offset))?;
        let later =
            spans.iter().chain(objects).map(|it| it.max_timestamp).fold(NO_TIMESTAMP, i64::max);
        if first.start_offset == start_offset || first.max_timestamp <= later {
            return Ok(later.max(first.max_timestamp));
        }
        let object = self.open(tier.id, first, Access::Needed).await?;
        let index = object.footer.block_of(start_offset);
        let wanted = Wanted { start_offset, timestamp_min: 0, is_first: false };
        let in_block = self.scan(&object, index, wanted).await?.map(|it| it.timestamp);
        let blocks = object.footer.blocks[index + 1..].iter().map(|it| it.max_timestamp);
        Ok(blocks.chain(in_block).fold(later, i64::max))
    }

    async fn scan(
        &self,
        object: &Object,
        index: usize,
        wanted: Wanted,
    ) -> Result<Option<Found>, TierError> {
        let block = self.block(object, index, Access::Needed).await?;
        let undecodable =
            || TierError::format(&object.key)(FormatError::Corrupt("a batch cannot be decoded"));
        // Decompression can take long. A runtime with one thread has no other to give it to.
        let found = match tokio::runtime::Handle::current().runtime_flavor() {
            tokio::runtime::RuntimeFlavor::CurrentThread => Some(wanted.find_in(&block)),
            _ => tokio::task::spawn_blocking(move || wanted.find_in(&block)).await.ok(),
        };
        found.and_then(Result::ok).ok_or_else(undecodable)
    }
}

/// A record of one block.
struct Wanted {
    start_offset: i64,
    timestamp_min: i64,
    /// Whether it is the first that matches, and not the one with the largest timestamp.
    is_first: bool,
}

impl Wanted {
    fn find_in(mut self, block: &Bytes) -> Result<Option<Found>, records::BatchError> {
        let mut found = None;
        for batch in records::batches(block) {
            let (range, header) = batch?;
            if header.next_offset() <= self.start_offset
                || header.records_count == 0
                || header.max_timestamp < self.timestamp_min
            {
                continue;
            }
            let (batch, leader_epoch) = (block.slice(range), header.partition_leader_epoch);
            for record in RecordIter::new(&batch, DECOMPRESSED_BYTES_MAX)? {
                let records::Record { timestamp, offset, .. } = record?;
                if offset >= self.start_offset && timestamp >= self.timestamp_min {
                    found = Some(Found { timestamp, offset, leader_epoch });
                    if self.is_first {
                        return Ok(found);
                    }
                    self.timestamp_min = timestamp.saturating_add(1);
                }
            }
        }
        Ok(found)
    }
}
