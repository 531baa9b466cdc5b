//! Fetches ranges of offsets from one leader, and selects the records to show.

use admin_client::{Isolation, Pool};
use anyhow::{Result, bail};
use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use records::{
    AbortFilter, BatchError, BatchHeader, HEADER_BYTES, RecordIter, TimestampType, batches,
    decompress,
};
use uuid::Uuid;

use super::{OffsetRange, RecordView, SearchFilter};

const FETCH_BYTES: i32 = 8 << 20;
/// The maximum decompressed size of one batch.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The result of fetching offset ranges from the partitions that one broker leads.
#[derive(Default)]
pub(super) struct FetchResult {
    pub(super) records: Vec<RecordView>,
    /// The partitions whose offset ranges were read completely.
    pub(super) done: Vec<i32>,
    pub(super) failure: Option<String>,
}

/// The topic that the console's record browser reads, and the filters that select which records to
/// show.
pub(super) struct RecordSource<'a> {
    pub(super) name: &'a str,
    pub(super) id: Uuid,
    pub(super) isolation: Isolation,
    pub(super) needle: Option<&'a SearchFilter>,
    pub(super) value_bytes_max: usize,
}

impl RecordSource<'_> {
    pub(super) async fn read_from(
        &self,
        pool: &Pool,
        leader: i32,
        ranges: Vec<(i32, OffsetRange)>,
    ) -> FetchResult {
        let mut read = FetchResult::default();
        for (partition, range) in ranges {
            match self.read_range(pool, leader, partition, range).await {
                Ok(records) => {
                    read.records.extend(records);
                    read.done.push(partition);
                }
                Err(error) => {
                    read.failure = Some(format!("{error:#}"));
                    break;
                }
            }
        }
        read
    }

    async fn read_range(
        &self,
        pool: &Pool,
        leader: i32,
        partition: i32,
        range: OffsetRange,
    ) -> Result<Vec<RecordView>> {
        let mut found = Vec::new();
        let mut next = range.from;
        while next < range.to {
            let wanted = FetchPartition {
                partition,
                fetch_offset: next,
                partition_max_bytes: FETCH_BYTES,
                ..Default::default()
            };
            let topic =
                FetchTopic { topic: self.name.into(), topic_id: self.id, partitions: vec![wanted] };
            let request = FetchRequest {
                max_wait_ms: 500,
                min_bytes: 1,
                isolation_level: self.isolation.level(),
                max_bytes: FETCH_BYTES,
                topics: vec![topic],
                ..Default::default()
            };
            let response = pool.call(leader, &request).await?;
            let answer = response.responses.into_iter().flat_map(|it| it.partitions).next();
            let code = answer.as_ref().map_or(response.error_code, |it| it.error_code);
            let answer = match (ErrorCode::from(code), answer) {
                (ErrorCode::None, Some(answer)) => answer,
                // Skip ahead to the log start offset, because the requested offset has been deleted
                // since the read began.
                (ErrorCode::OffsetOutOfRange, Some(answer)) if answer.log_start_offset > next => {
                    next = answer.log_start_offset;
                    continue;
                }
                (error, _) => bail!("{error}"),
            };
            let bytes = answer.records.unwrap_or_default().to_bytes();
            let aborted = answer.aborted_transactions.iter().flatten();
            let mut filter = AbortFilter::new(aborted.map(|it| (it.producer_id, it.first_offset)));
            let before = next;
            for batch in batches(&bytes) {
                let (place, header) = match batch {
                    Ok(batch) => batch,
                    // Stop without an error, because a Fetch response may end with a partial batch.
                    Err(BatchError::Incomplete { .. }) => break,
                    Err(error) => bail!("{error}"),
                };
                next = header.next_offset();
                let batch = bytes.slice(place);
                if !filter.is_aborted(&header, &batch) {
                    self.decode_batch(partition, range, &header, &batch, &mut found)?;
                }
                if next >= range.to {
                    break;
                }
            }
            if next == before {
                // Stop if the fetch made no progress. Compaction may have left no records in the
                // rest of the offset range.
                break;
            }
        }
        Ok(found)
    }

    fn decode_batch(
        &self,
        partition: i32,
        range: OffsetRange,
        header: &BatchHeader,
        batch: &Bytes,
        found: &mut Vec<RecordView>,
    ) -> Result<()> {
        if header.is_control() || header.records_count == 0 {
            return Ok(());
        }
        if let Some(needle) = self.needle {
            // Most batches do not contain the search text, so check the raw bytes before parsing
            // records.
            let records = batch.slice(HEADER_BYTES..);
            let records = decompress(header.codec()?, &records, BATCH_BYTES_MAX)?;
            if needle.finder.find(&records).is_none() {
                return Ok(());
            }
        }
        let by_log = header.timestamp_type() == TimestampType::LogAppendTime;
        for record in RecordIter::new(batch, BATCH_BYTES_MAX)? {
            let record = record?;
            let is_wanted = (range.from..range.to).contains(&record.offset);
            if is_wanted && self.needle.is_none_or(|it| it.matches(&record)) {
                found.push(RecordView::of(partition, &record, by_log, self.value_bytes_max));
            }
        }
        Ok(())
    }
}
