//! Reads the record batches of a fetch from the log, together with the aborted transactions in that
//! range.

use bytes::Bytes;
use kafka::messages::fetch::AbortedTransaction;
use kafka::{Chunks, FileRegion, Piece};
use partition_log::{AbortLookup, PlannedRead, ReadError};

/// After reading this many bytes, the fetch yields its network thread to other connections.
const YIELD_BYTES: usize = 256 << 10;

pub(super) struct FetchedRecords {
    pub(super) records: Chunks,
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// Returns the records as a segment file region for a zero-copy send, or `None` if they must be
/// read into memory.
pub(super) fn try_zero_copy_read(
    read: &PlannedRead,
    aborts: &AbortLookup,
) -> Option<FetchedRecords> {
    let PlannedRead::Cold(cold) = read else { return None };
    let (file, bytes) = aborts.is_empty().then(|| cold.zero_copy_region())??;
    let region = FileRegion { file, bytes, is_truncated: cold.truncation_flag() };
    let records = Chunks(vec![Piece::File(Box::new(region))]);
    Some(FetchedRecords { records, aborted: Vec::new() })
}

/// Serves page cache hits on the network thread, and other reads on a blocking thread. `None` if
/// the read panicked.
pub(super) async fn execute(
    read: PlannedRead,
    aborts: AbortLookup,
    from: i64,
) -> Option<Result<FetchedRecords, ReadError>> {
    let cached = match &read {
        PlannedRead::Cold(cold) if crate::blocking::is_multi_threaded() => cold.execute_if_cached(),
        _ => None,
    };
    let read = match cached {
        Some(bytes) => {
            if bytes.len() >= YIELD_BYTES {
                tokio::task::yield_now().await;
            }
            PlannedRead::Tail(if bytes.is_empty() { Vec::new() } else { vec![bytes] })
        }
        None => read,
    };
    let may_block = matches!(read, PlannedRead::Cold(_)) || aborts.reads_disk();
    let execute = move || -> Result<FetchedRecords, ReadError> {
        let chunks = read.execute()?;
        let mut aborted = Vec::new();
        if !aborts.is_empty()
            && let Some(end_offset) = chunks.last().and_then(end_offset)
        {
            aborted.extend(aborts.execute(from..end_offset)?.iter().map(|it| AbortedTransaction {
                producer_id: it.producer_id,
                first_offset: it.first_offset,
            }));
        }
        Ok(FetchedRecords { records: Chunks::from_iter(chunks), aborted })
    };
    if may_block { crate::blocking::run(execute).await.ok() } else { Some(execute()) }
}

/// The offset after the last batch.
pub(super) fn end_offset(batches: &Bytes) -> Option<i64> {
    let (_, header) = records::batches(batches).last()?.ok()?;
    Some(header.next_offset())
}
