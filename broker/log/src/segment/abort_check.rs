//! Compares the transaction index of a segment with its batches.

use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use records::{BatchHeader, ControlRecord};

use crate::abort_index::{AbortIndex, AbortedTransaction};
use crate::disk::{DiskFile, StorageError};
use crate::producers::ProducerStates;

#[derive(Debug)]
pub(crate) struct AbortVerifier {
    /// The entries that no marker has matched yet.
    entries: VecDeque<AbortedTransaction>,
    producers: ProducerStates,
    /// The offset of each producer's last marker in this segment.
    markers: HashMap<i64, i64>,
    /// The lowest offset at which a transaction can start that `producers` does not have as open.
    start_min: i64,
    is_wrong: bool,
}

impl AbortVerifier {
    /// Reads `index`, which belongs to the segment `log`, from the disk. With the producer
    /// `snapshot` at the segment's base offset, it also checks where earlier transactions start.
    pub(crate) fn new(
        log: &Path,
        index: Option<Arc<AbortIndex>>,
        snapshot: Option<(i64, ProducerStates)>,
    ) -> Result<Self, StorageError> {
        let read = |index: Arc<AbortIndex>| {
            let (mut entries, all) = (Vec::new(), 0..i64::MAX);
            if index.needs_file(&all) {
                let file = DiskFile::open_uncached(&log.with_extension("txnindex"))?;
                index.find_in_file(&file, &all, &mut entries)?;
            }
            entries.extend(index.find_in_memory(&all));
            Ok::<_, StorageError>(entries)
        };
        let entries = match index.map_or(Ok(Vec::new()), read) {
            Err(error) if error.is_out_of_resources() => return Err(error),
            entries => entries.ok(),
        };
        let (start_min, producers) = snapshot.unwrap_or_default();
        Ok(Self {
            is_wrong: entries.is_none(),
            entries: entries.unwrap_or_default().into(),
            producers,
            markers: HashMap::new(),
            start_min,
        })
    }

    pub(crate) fn verify_against_batch(&mut self, header: &BatchHeader, batch: &Bytes) {
        if !header.is_transactional() {
            return;
        }
        let (producer, offset) = (header.producer_id, header.last_offset());
        let marker = header.is_control().then(|| ControlRecord::of_batch(batch)).flatten();
        let aborted = self.producers.apply_batch(header, marker, 0);
        if !header.is_control() {
            return;
        }
        self.producers.unstable.forget_replicated(offset + 1);
        let previous_marker = self.markers.insert(producer, offset);
        let Some(entry) = self.entries.pop_front_if(|it| it.last_offset <= offset) else {
            self.is_wrong |= aborted.is_some();
            return;
        };
        // Compaction may have removed the transaction's first batches, so it may start earlier.
        let first_max = aborted.map_or(offset, |it| it.first_offset);
        let first_min = previous_marker.map_or(self.start_min.min(first_max), |it| it + 1);
        self.is_wrong |= !matches!(marker, Some(ControlRecord::Abort { .. }))
            || (entry.producer_id, entry.last_offset) != (producer, offset)
            || !(first_min..=first_max).contains(&entry.first_offset);
    }

    /// Whether the index must be rebuilt, once all batches were visited.
    pub(crate) fn needs_rebuild(&self) -> bool {
        self.is_wrong || !self.entries.is_empty()
    }
}
