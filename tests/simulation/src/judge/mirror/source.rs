//! Remembers every log that a leader of a mirrored topic has had, and how far its copy has come.
//!
//! Compaction, retention and unclean elections delete batches that the checker needs later, so it
//! reads each log segment as soon as a broker has written to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use config::directory::parse_uuid;
use metadata::Uuid;
use records::{BatchHeader, batches};

use super::view::{Entries, decode_entries};
use crate::history::History;
use crate::judge::{LogId, segments_in};
use crate::system_calls::try_with_kernel;

#[derive(Default)]
pub struct ObservedLogs {
    /// For each partition of the source, the whole log of each leader epoch that wrote to it.
    sources: BTreeMap<LogId, BTreeMap<i32, Entries>>,
    /// The unique numbers of all records in `sources`.
    numbers: BTreeSet<u64>,
    /// The highest end offset that any replica of each copy has written.
    copied_ends: BTreeMap<LogId, i64>,
}

impl ObservedLogs {
    /// Reads the segments that were written since the last call. Call it after every turn.
    pub fn observe_writes(&mut self, history: &History) {
        let written = try_with_kernel(|it| it.disk.written_segments.as_mut().map(std::mem::take));
        for segment in written.flatten().unwrap_or_default() {
            self.observe_segment(history, &segment);
        }
    }

    fn observe_segment(&mut self, history: &History, segment: &Path) -> Option<()> {
        let directory = segment.parent()?;
        let (topic, index) = directory.file_name()?.to_str()?.rsplit_once('-')?;
        let is_source = history.is_mirrored(topic);
        if !is_source {
            history.source_of(topic)?;
        }
        let log = (topic_id_in(directory)?, index.parse().ok()?);
        let bytes = Bytes::from(std::fs::read(segment).ok()?);
        for (range, header) in batches(&bytes).map_while(Result::ok) {
            if is_source {
                self.observe_source_batch(log, directory, &header, &bytes.slice(range));
            } else {
                let end = self.copied_ends.entry(log).or_default();
                *end = header.next_offset().max(*end);
            }
        }
        Some(())
    }

    fn observe_source_batch(
        &mut self,
        log: LogId,
        directory: &Path,
        header: &BatchHeader,
        batch: &Bytes,
    ) {
        let (epochs, epoch) = (self.sources.entry(log).or_default(), header.partition_leader_epoch);
        if !epochs.contains_key(&epoch) {
            let before = header.base_offset - 1;
            let parent = match epoch_at(directory, before) {
                Some(parent) => epochs.get(&parent),
                None => epochs.range(..epoch).map(|it| it.1).rfind(|it| it.contains_key(&before)),
            };
            let inherited = parent.into_iter().flat_map(|it| it.range(..=before));
            let inherited = inherited.map(|(offset, it)| (*offset, it.clone())).collect();
            epochs.insert(epoch, inherited);
        }
        let entries = epochs.entry(epoch).or_default();
        if !entries.contains_key(&header.base_offset) {
            let new = decode_entries(batch).unwrap_or_default();
            self.numbers.extend(new.values().filter_map(|it| it.number()));
            entries.extend(new);
        }
    }

    /// The logs that the leaders of a source partition have had, the latest first.
    pub(super) fn logs_of(&self, source: LogId) -> impl Iterator<Item = &Entries> {
        self.sources.get(&source).into_iter().flat_map(|it| it.values().rev())
    }

    /// Whether a producer wrote the record with this unique number to a source.
    pub fn is_from_source(&self, number: u64) -> bool {
        self.numbers.contains(&number)
    }

    pub(super) fn copied_end(&self, copy: LogId) -> i64 {
        self.copied_ends.get(&copy).copied().unwrap_or(0)
    }
}

/// The id of the topic whose replica is in `directory`.
pub(super) fn topic_id_in(directory: &Path) -> Option<Uuid> {
    let text = std::fs::read_to_string(directory.join("partition.metadata")).ok()?;
    parse_uuid(text.lines().find_map(|it| it.strip_prefix("topic_id:"))?.trim())
}

/// The leader epoch of a replica's batch that ends with `offset`.
fn epoch_at(directory: &Path, offset: i64) -> Option<i32> {
    segments_in(directory).iter().find_map(|segment| {
        let bytes = std::fs::read(segment).ok()?;
        let mut headers = batches(&bytes).map_while(Result::ok).map(|it| it.1);
        Some(headers.find(|it| it.last_offset() == offset)?.partition_leader_epoch)
    })
}
