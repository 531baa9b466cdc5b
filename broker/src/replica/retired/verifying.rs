//! Answers whether this broker's replica has the records that another broker has retired.

use std::sync::Arc;

use mutants::Mutant;
use partition_log::StorageError;
use strays::{Verdict, VerifyRequest};

use crate::blocking;
use crate::replica::{Partition, ReplicaManager};

/// A request ends with the segment in which it has read this many bytes.
const REQUEST_BYTES: usize = 64 << 20;
const STEP_BYTES: usize = 1 << 20;

/// Compares the records, syncs them, and reads the next part of them back from the disk.
pub async fn verify(replicas: &ReplicaManager, request: VerifyRequest) -> Verdict {
    let Some(partition) = replicas.get((request.topic_id, request.partition)) else {
        return Verdict::NotYet;
    };
    // One scan at a time leaves the disk to the clients.
    let _scanning = match request.from_offset < request.end_offset {
        true => Some(replicas.verifications().lock().await),
        false => None,
    };
    let verified = blocking::spawn_blocking_future(async move {
        let mut verdict = partition.compare_with_retired(&request);
        if let Verdict::Verified { up_to, .. } = &mut verdict
            && request.from_offset < request.end_offset
            && !mutants::active(Mutant::DeleteUnverified)
        {
            let is_synced = partition.flush(|log| log.plan_flush(request.end_offset)).await;
            *up_to = scan(&partition, &request).await.ok().filter(|_| is_synced)??;
        }
        Some(verdict)
    });
    verified.await.ok().flatten().unwrap_or(Verdict::NotYet)
}

/// Returns the offset up to which the log is intact. `None` if it needs a repair.
async fn scan(
    partition: &Arc<Partition>,
    request: &VerifyRequest,
) -> Result<Option<i64>, StorageError> {
    let (mut offset, mut bytes) = (request.from_offset, 0);
    while offset < request.end_offset && bytes < REQUEST_BYTES {
        let Some(mut check) = partition.plan_scan(offset)? else {
            let is_open =
                partition.offsets().is_ok_and(|it| it.log_end_offset >= request.end_offset);
            return Ok(is_open.then_some(request.end_offset));
        };
        while !check.is_done() {
            bytes += check.scan_more(STEP_BYTES)?;
            blocking::yield_between_steps().await;
        }
        offset = check.offsets.end.max(offset + 1);
        partition.record_scan(check);
        if partition.needs_repair() {
            return Ok(None);
        }
    }
    Ok(Some(offset.min(request.end_offset)))
}
