//! Serves reads of tiered records.
//!
//! A fetch reads its partitions in turn, so it never waits here. It gets what is cached, or else
//! starts a download and is woken after it. So downloads cover all partitions of a fetch
//! (KAFKA-14915), and outlive the request (KAFKA-15776).

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use metadata::{Tier, Uuid};
use records::BatchHeader;
use tier_state::{Abort, Manifest, Span};
use tokio::time::Instant;
use util::locks;

use crate::index::{Access, Miss};
use crate::store::FailedRead;
use crate::{TierError, TierStore};

/// Reading ahead gets this many blocks with one request, because a request costs a server about as much
/// as a block does.
const BLOCKS_PER_REQUEST: usize = 8;
const REQUESTS_AHEAD: usize = 3;
/// The most reads that wait for a download.
const WAITING_MAX: usize = 20_000;
/// For how long a failed read is reported. A consumer that is stuck repeats it sooner.
const FAILURE_REPORTED: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub offset: i64,
    pub max_bytes: usize,
    /// Return one batch even if it is larger than `max_bytes`.
    pub at_least_one_batch: bool,
    /// The records from here on are local, so reading ahead stops there.
    pub local_start_offset: i64,
}

#[derive(Debug, Default)]
pub struct TieredRecords {
    /// Whole batches, from the one that has the wanted offset.
    pub chunks: Vec<Bytes>,
    pub aborts: Vec<Abort>,
}

impl TierStore {
    /// Returns cached records. If there are none, it downloads them and then calls `wake`.
    pub fn poll_read(
        self: &Arc<Self>,
        tier: &Arc<Tier>,
        wanted: Wanted,
        wake: impl FnOnce() + Send + 'static,
    ) -> Poll<Result<TieredRecords, TierError>> {
        let outcome = match self.read_cached(tier, wanted).now_or_never() {
            Some(Ok(records)) => Ok(records),
            Some(Err(Miss::Failed(error))) => Err(error),
            Some(Err(Miss::Absent)) | None => {
                match self.start_download(tier, wanted.offset, wake) {
                    Ok(()) => return Poll::Pending,
                    Err(error) => Err(error),
                }
            }
        };
        self.note_outcome(tier.id, wanted.offset, outcome.as_ref().err());
        Poll::Ready(outcome)
    }

    /// Waits until a read at `offset` has an outcome.
    pub async fn download(&self, tier: &Tier, offset: i64) {
        if let Ok(object) = self.locate(tier, offset, Access::Needed).await {
            self.block(&object, object.footer.block_of(offset), Access::Needed).await.ok();
        }
    }

    /// The header of the batch that contains or follows `offset`.
    pub async fn batch_at(
        &self,
        manifest: &Manifest,
        offset: i64,
    ) -> Result<BatchHeader, TierError> {
        let span = self.span_at(manifest, offset, Access::Needed).await?;
        let object = self.open(manifest.tier, &span, Access::Needed).await?;
        let block = self.block(&object, object.footer.block_of(offset), Access::Needed).await?;
        let mut headers = records::batches(&block).map_while(Result::ok).map(|(_, it)| it);
        headers.find(|it| it.next_offset() > offset).ok_or(TierError::Unlisted(offset))
    }

    async fn read_cached(
        self: &Arc<Self>,
        tier: &Arc<Tier>,
        wanted: Wanted,
    ) -> Result<TieredRecords, Miss> {
        let object = self.locate(tier, wanted.offset, Access::Cached).await?;
        let (mut chunks, mut end_offset, mut bytes_left) =
            (Vec::new(), wanted.offset, wanted.max_bytes);
        let (first, mut ahead_from) = (object.footer.block_of(wanted.offset), None);
        for index in first..object.footer.blocks.len() {
            let block = match self.block(&object, index, Access::Cached).await {
                Err(_) if index > first => break,
                block => block?,
            };
            let mut taken = 0..0;
            for (range, header) in records::batches(&block).map_while(Result::ok) {
                let must_take = wanted.at_least_one_batch && end_offset == wanted.offset;
                if header.next_offset() <= wanted.offset {
                    taken = range.end..range.end;
                } else if range.len() <= bytes_left || must_take {
                    (taken.end, end_offset) = (range.end, header.next_offset());
                    bytes_left = bytes_left.saturating_sub(range.len());
                } else {
                    break;
                }
            }
            let has_reached_end = taken.end == block.len();
            if !taken.is_empty() {
                if self.cache().on_read(&object.block_key(index), has_reached_end) {
                    ahead_from = Some(object.footer.blocks[index].end_offset);
                }
                // A slice would keep the whole block in memory after its eviction.
                chunks.push(match taken.len() < block.len() / 2 {
                    true => Bytes::copy_from_slice(&block[taken]),
                    false => block.slice(taken),
                });
            }
            if !has_reached_end {
                break;
            }
        }
        if let Some(from) = ahead_from.filter(|it| *it < wanted.local_start_offset) {
            tokio::spawn(self.clone().read_ahead(tier.clone(), from, wanted.local_start_offset));
        }
        let aborts =
            object.footer.aborts_in(wanted.offset..end_offset).filter(|_| !chunks.is_empty());
        Ok(TieredRecords { aborts: aborts.collect(), chunks })
    }

    fn start_download(
        self: &Arc<Self>,
        tier: &Arc<Tier>,
        offset: i64,
        wake: impl FnOnce() + Send + 'static,
    ) -> Result<(), TierError> {
        let mut waiting = locks::strict::lock(&self.waiting);
        if waiting.len() >= WAITING_MAX {
            return Err(TierError::Overloaded);
        }
        if waiting.insert((tier.id, offset), Box::new(wake)).is_none() {
            let (store, tier) = (self.clone(), tier.clone());
            tokio::spawn(async move {
                store.download(&tier, offset).await;
                let wake = locks::strict::lock(&store.waiting).remove(&(tier.id, offset));
                wake.into_iter().for_each(|wake| wake());
            });
        }
        Ok(())
    }

    async fn read_ahead(self: Arc<Self>, tier: Arc<Tier>, mut offset: i64, until: i64) {
        for _ in 0..REQUESTS_AHEAD {
            if offset >= until.min(tier.end_offset) {
                return;
            }
            let Ok(object) = self.locate(&tier, offset, Access::Ahead).await else { return };
            let (footer, first) = (&object.footer, object.footer.block_of(offset));
            let end = (first + 1).next_multiple_of(BLOCKS_PER_REQUEST).min(footer.blocks.len());
            let end = end.min(footer.block_of(until - 1).saturating_add(1));
            offset = footer.blocks[end - 1].end_offset;
            self.download_ahead(object, first..end);
        }
    }

    pub(crate) fn note_outcome(&self, tier: Uuid, offset: i64, error: Option<&TierError>) {
        let mut failed = locks::lock(&self.failed_reads);
        if let Some(error) = error {
            failed.insert(tier, FailedRead { offset, error: error.clone(), at: Instant::now() });
        } else if failed.get(&tier).is_some_and(|it| it.offset == offset || !it.error.is_loss()) {
            failed.remove(&tier);
        }
    }

    /// Stops reporting a failed read of `object`, which has just been read whole.
    pub(crate) fn forget_failed_read(&self, tier: Uuid, object: &Span) {
        let mut failed = locks::lock(&self.failed_reads);
        if failed
            .get(&tier)
            .is_some_and(|it| (object.start_offset..object.end_offset).contains(&it.offset))
        {
            failed.remove(&tier);
        }
    }

    /// The tiers of which a read has recently failed, each with the offset and the cause.
    pub fn failed_reads(&self) -> Vec<(Uuid, i64, TierError)> {
        let mut failed = locks::lock(&self.failed_reads);
        failed.retain(|_, it| it.at.elapsed() < FAILURE_REPORTED);
        failed.iter().map(|(tier, it)| (*tier, it.offset, it.error.clone())).collect()
    }

    /// Frees the memory of what nobody has read for a while.
    pub fn forget_idle(&self) {
        self.cache().forget_idle();
    }
}
