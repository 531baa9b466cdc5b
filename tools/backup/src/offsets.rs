//! Reads the committed offsets of groups from the copies of `__consumer_offsets`.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka::messages::{OffsetCommitKey, OffsetCommitValue};
use kafka::{Data, OffsetsKey};
use metadata::{OFFSETS_TOPIC, TopicPartition};
use records::{BatchError, BatchHeader, ControlRecord, Record, RecordIter};

use crate::batches::{Batches, Item};
use crate::choice::Selection;
use crate::error::{Error, Result};

const BATCH_BYTES_MAX: usize = 256 << 20;

/// Replays one partition of `__consumer_offsets`.
#[derive(Default)]
pub(crate) struct CommittedOffsets {
    /// The newest commit for each group and partition.
    committed: BTreeMap<OffsetKey, Commit>,
    /// The commits of open transactions, by producer id.
    pending: BTreeMap<i64, Vec<(OffsetKey, Commit)>>,
}

type OffsetKey = (String, TopicPartition);

struct Commit {
    record_offset: i64,
    /// The version and the value. `None` if the offset was deleted.
    value: Option<(i16, OffsetCommitValue)>,
}

pub(crate) struct SavedOffset {
    pub(crate) group: String,
    pub(crate) partition: TopicPartition,
    version: i16,
    pub(crate) value: OffsetCommitValue,
}

impl CommittedOffsets {
    pub(crate) fn replay(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<(), BatchError> {
        if header.is_control() {
            let pending = self.pending.remove(&header.producer_id).unwrap_or_default();
            if matches!(ControlRecord::of_batch(batch), Some(ControlRecord::Commit { .. })) {
                pending.into_iter().for_each(|(key, commit)| self.apply(key, commit));
            }
            return Ok(());
        }
        for record in RecordIter::new(batch, BATCH_BYTES_MAX)? {
            let Some((key, commit)) = parse(record?) else { continue };
            match header.is_transactional() {
                true => self.pending.entry(header.producer_id).or_default().push((key, commit)),
                false => self.apply(key, commit),
            }
        }
        Ok(())
    }

    fn apply(&mut self, key: OffsetKey, commit: Commit) {
        if self.committed.get(&key).is_none_or(|it| it.record_offset < commit.record_offset) {
            self.committed.insert(key, commit);
        }
    }

    pub(crate) fn finish(self) -> impl Iterator<Item = SavedOffset> {
        self.committed.into_iter().filter_map(|((group, partition), commit)| {
            commit.value.map(|(version, value)| SavedOffset { group, partition, version, value })
        })
    }
}

/// `None` unless the record commits or deletes an offset.
fn parse(record: Record) -> Option<(OffsetKey, Commit)> {
    let OffsetsKey::OffsetCommit(key) = OffsetsKey::from_bytes(record.key?).ok()? else {
        return None;
    };
    let value = record.value.and_then(|bytes| {
        let version = i16::from_be_bytes(*bytes.first_chunk()?);
        // A part of the batch would keep all of it in memory.
        let value = OffsetCommitValue::from_versioned_or_newer(Bytes::copy_from_slice(&bytes));
        Some((version.min(*OffsetCommitValue::VERSIONS.end()), value.ok()?))
    });
    let id = TopicPartition::new(&*key.topic, key.partition);
    Some(((key.group.to_string(), id), Commit { record_offset: record.offset, value }))
}

impl SavedOffset {
    /// The key and the value of a record that moves the offset back to `end_offset`, if it is beyond.
    ///
    /// The logs were copied at different times. A group that resumed beyond the end of one would skip
    /// the records that are produced after the restore.
    pub(crate) fn correction(self, end_offset: i64) -> Option<(Bytes, Bytes)> {
        let offset = Some(end_offset).filter(|it| *it < self.value.offset)?;
        let key = OffsetsKey::OffsetCommit(OffsetCommitKey {
            group: self.group.as_str().into(),
            topic: (*self.partition.topic).into(),
            partition: self.partition.partition,
        });
        let value = OffsetCommitValue { offset, leader_epoch: -1, ..self.value };
        Some((key.to_bytes().ok()?, value.to_versioned(self.version).ok()?))
    }
}

/// Passes each committed offset in the selected partitions of `__consumer_offsets` to `consume`.
pub(crate) fn read_all(
    selection: &Selection<'_>,
    mut consume: impl FnMut(SavedOffset),
) -> Result<()> {
    for (id, choice) in selection.choices.iter().filter(|it| *it.0.topic == *OFFSETS_TOPIC) {
        let (mut batches, mut offsets) =
            (Batches::new(selection.set, *choice), CommittedOffsets::default());
        while let Some(item) = batches.next()? {
            if let Item::Batch(header, batch) = item {
                offsets.replay(&header, &batch).map_err(|error| {
                    Error::corrupt(&selection.set.store.location.path, format!("{id}: {error}"))
                })?;
            }
        }
        offsets.finish().for_each(&mut consume);
    }
    Ok(())
}
