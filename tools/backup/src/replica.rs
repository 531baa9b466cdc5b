//! Writes the log of one replica from its copy. Every replica of a partition gets the same bytes.

use std::path::Path;

use bytes::BytesMut;
use metadata::{OFFSETS_TOPIC, TopicPartition};
use partition_log::{Log, LogConfig, RecoveryOptions, RemovalReason, SharedLogResources};
use records::BatchBuilder;
use util::clock::now_ms;

use crate::batches::{Batches, Item, placed};
use crate::choice::{Choice, Selection};
use crate::error::{Error, Result};
use crate::objects::BUFFER_BYTES;
use crate::offsets::{CommittedOffsets, SavedOffset};
use crate::set::BackupSet;

/// Segments start only where they did in the original.
const CONFIG: LogConfig =
    LogConfig { segment_bytes: i32::MAX as u32, segment_ms: i64::MAX, ..LogConfig::KAFKA };
const OPEN_FILES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RestoredLog {
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) aborted_transactions: usize,
    pub(crate) corrected_offsets: usize,
}

/// Creates the partition's directory in `log_dir`.
pub(crate) fn restore_log(
    selection: &Selection<'_>,
    id: &TopicPartition,
    log_dir: &Path,
) -> Result<RestoredLog> {
    let (set, choice) = (selection.set, selection.choices.get(id));
    let path = log_dir.join(format!("{}-{}", id.topic, id.partition));
    let first = choice.and_then(|it| it.copy.log.segments.first());
    let log_start_offset = first.map_or(0, |it| it.base_offset);
    let options = RecoveryOptions { log_start_offset, ..Default::default() };
    let shared = SharedLogResources::new(0, OPEN_FILES_MAX);
    let mut log = Log::open(&path, CONFIG, shared, options, now_ms()).map_err(failed(&path))?;
    log.assign_topic_id(set.image.topics[&id.topic].id).map_err(failed(&path))?;
    let (mut restored, mut offsets) = (RestoredLog::default(), CommittedOffsets::default());
    if let Some(choice) = choice {
        let offsets_to_fill = (*id.topic == *OFFSETS_TOPIC).then_some(&mut offsets);
        restored.aborted_transactions = append_copy(&mut log, set, *choice, offsets_to_fill)?;
        let exists = |it: &SavedOffset| set.image.partitions.contains_key(&it.partition);
        for saved in offsets.finish().filter(exists) {
            let end_offset = set.end_of(&saved.partition).offset;
            let Some((key, value)) = saved.correction(end_offset) else { continue };
            let mut batch = BatchBuilder::new(0);
            batch.push_next(set.started.as_millisecond(), Some(&key), Some(&value));
            let batch = batch.build().map_err(failed(&path))?;
            let batch = placed(&batch, log.log_end_offset(), choice.leader_epoch);
            log.append_as_follower(batch, now_ms()).map_err(failed(&path))?;
            restored.corrected_offsets += 1;
        }
    }
    log.close().map_err(failed(&path))?;
    let (start_offset, end_offset) = (log.local_start_offset(), log.log_end_offset());
    Ok(RestoredLog { start_offset, end_offset, ..restored })
}

/// Appends the batches as a follower does, which builds the indexes and the producer state. Returns
/// how many transactions were aborted.
fn append_copy(
    log: &mut Log,
    set: &BackupSet,
    choice: Choice<'_>,
    mut offsets: Option<&mut CommittedOffsets>,
) -> Result<usize> {
    let path = &log.directory().to_owned();
    let (mut batches, mut buffer) = (Batches::new(set, choice), BytesMut::new());
    loop {
        let item = batches.next()?;
        let mut is_due = true;
        if let Some(Item::Batch(header, batch)) = &item {
            let replayed = offsets.as_mut().map_or(Ok(()), |it| it.replay(header, batch));
            replayed.map_err(failed(path))?;
            buffer.extend_from_slice(batch);
            // An empty batch can span so many offsets that the next needs another segment.
            is_due = buffer.len() >= BUFFER_BYTES || header.records_count == 0;
        }
        if is_due && !buffer.is_empty() {
            let full = std::mem::take(&mut buffer).freeze();
            log.append_as_follower(full, now_ms()).map_err(failed(path))?;
        }
        match item {
            None => break,
            Some(Item::Segment(base_offset)) => {
                log.start_segment(base_offset, now_ms()).map_err(failed(path))?;
            }
            Some(Item::Batch(..)) => {}
        }
    }
    if choice.start_offset > log.local_start_offset() {
        log.advance_log_start_offset(choice.start_offset, RemovalReason::BelowLogStart)
            .map_err(failed(path))?;
    }
    Ok(batches.aborted_transactions)
}

pub(crate) fn failed<E: ToString>(path: &Path) -> impl FnOnce(E) -> Error {
    move |error| Error::Log { path: path.into(), reason: error.to_string() }
}
