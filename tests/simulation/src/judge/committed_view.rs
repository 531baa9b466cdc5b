//! Derives what each replica would show to `read_committed` from its data batches and markers,
//! without its indexes.

use std::collections::BTreeMap;
use std::mem::replace;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use records::{BatchHeader, ControlRecord, Record, RecordIter, batches};

use super::abort_index::stale_abort_entry;
use super::transactions::ObservedRead;
use super::{CheckerEvidence, is_ordered, now};
use crate::client::{BATCH_BYTES_MAX, decode_record};
use crate::cluster::{Cluster, id_of};
use crate::history::{History, Partition};
use crate::kernel::{MILLISECOND, WALL_AT_START};

#[derive(Default)]
struct ReadCommittedView {
    offsets: Range<i64>,
    /// Maps the offset of each non-transactional or committed record to the record's unique number.
    visible: BTreeMap<i64, u64>,
    /// The records of open transactions, by producer id.
    open: BTreeMap<i64, BTreeMap<i64, u64>>,
    /// Each completed transaction's offsets, from first record to marker, and the marker's
    /// timestamp.
    completed: Vec<(Range<i64>, i64)>,
}

/// Reads each replica's files as a `read_committed` consumer would, and adds the result to the
/// reads that the checker verifies. Also checks the last stable offsets that fetches have reported.
pub(super) fn check_and_record_replica_views(
    history: &History,
    cluster: &Cluster,
    evidence: &mut CheckerEvidence,
) {
    let image = cluster.metadata.image();
    for log in evidence.transactions.written_partitions() {
        let Some(state) = image.topic_names.get(&log.0).and_then(|it| image.partition(it, log.1))
        else {
            continue;
        };
        let partition = Partition { topic: state.id.topic.to_string(), index: log.1 };
        for node in cluster.layout.broker_nodes().filter(|it| state.isr.contains(&id_of(*it))) {
            let (broker, directory) = (id_of(node), cluster.replica_directory(node, &partition));
            let Some(stored) = read_log(&directory) else { continue };
            if let Some(offset) = stale_abort_entry(&directory, &stored) {
                let what = format!(
                    "broker {broker} has an index entry without an abort marker at offset {offset} of {partition}"
                );
                evidence.report_violation("abort_index", "transaction", what);
            }
            if let Some(offset) = stored
                .find_stale_epoch_batch(history.has_expirations())
                .filter(|_| !evidence.transactions.state_lost)
            {
                let what = format!(
                    "broker {broker} has a batch with a fenced epoch at offset {offset} of {partition}"
                );
                evidence.report_violation("fenced_batch", "transaction", what);
            }
            let Some(view) = ReadCommittedView::of(stored) else { continue };
            let reads = evidence.transactions.reads.iter().filter(|it| it.log == log);
            let log_start = reads.clone().map(|it| it.log_start).fold(view.offsets.start, i64::max);
            if let Some(what) =
                reads.into_iter().find_map(|it| view.check_stable_offset(it, cluster))
            {
                evidence.report_violation(
                    "unstable",
                    "transaction",
                    format!("{partition}: {what}"),
                );
            }
            if let Some((offset, _)) =
                view.open.values().find_map(|it| it.range(log_start..).next())
            {
                let what =
                    format!("broker {broker} has no marker for offset {offset} of {partition}");
                evidence.report_violation("hanging", "transaction", what);
            }
            if let Some(number) = evidence.transactions.find_resurrected_record(log, &view.visible)
            {
                let what = format!(
                    "broker {broker} has record {number} of {partition} as the value of a deleted key"
                );
                evidence.report_violation("compaction", "transaction", what);
            }
            let (mut visible, end) = (view.visible, view.offsets.end.max(log_start));
            let (records, offsets, unstable) =
                (visible.split_off(&log_start), log_start..end, Some(0..0));
            evidence.transactions.reads.push(ObservedRead {
                log,
                broker,
                at: now(),
                offsets,
                records,
                unstable,
                log_start,
            });
        }
    }
}

pub(super) struct StoredLog {
    pub offsets: Range<i64>,
    pub records: Vec<(BatchHeader, Record)>,
}

impl StoredLog {
    /// Finds the offset of a record or marker that should have been fenced for its stale producer
    /// or coordinator epoch. With `producers_expire`, stale markers are allowed, because the broker
    /// may have forgotten the newer epoch.
    fn find_stale_epoch_batch(&self, producers_expire: bool) -> Option<i64> {
        let mut epochs = BTreeMap::new();
        let mut transactional = self.records.iter().filter(|(header, _)| header.is_transactional());
        let fenced = transactional.find(|(header, record)| {
            // The epochs before the promotion of a mirror are those of another cluster.
            if header.is_barrier() {
                epochs.clear();
            }
            let (producer, coordinator) = epochs.entry(header.producer_id).or_insert((0, 0));
            let marker = header.is_control().then(|| ControlRecord::parse(record).ok()).flatten();
            let coordinator_epoch = match marker {
                Some(
                    ControlRecord::Abort { coordinator_epoch }
                    | ControlRecord::Commit { coordinator_epoch },
                ) => coordinator_epoch,
                _ => *coordinator,
            };
            let is_delayed = header.producer_epoch < *producer || coordinator_epoch < *coordinator;
            if producers_expire && marker.is_some() && is_delayed {
                return false;
            }
            replace(producer, header.producer_epoch) > header.producer_epoch
                || replace(coordinator, coordinator_epoch) > coordinator_epoch
        });
        fenced.map(|(_, record)| record.offset)
    }
}

/// Reads a replica's log from disk. Returns `None` if it has a corrupt block, which its broker may
/// not have detected yet.
pub(super) fn read_log(directory: &Path) -> Option<StoredLog> {
    let files = std::fs::read_dir(directory).ok()?.flatten().map(|it| it.path());
    let mut segments: Vec<PathBuf> =
        files.filter(|it| it.extension().is_some_and(|it| it == "log")).collect();
    segments.sort();
    let start = segments.first()?.file_stem()?.to_str()?.parse().ok()?;
    let mut log = StoredLog { offsets: start..start, records: Vec::new() };
    for segment in segments {
        let bytes = Bytes::from(std::fs::read(segment).ok().filter(|it| is_ordered(it))?);
        for batch in batches(&bytes) {
            let (range, header) = batch.ok()?;
            let batch = bytes.slice(range);
            header.check_crc(&batch).ok()?;
            if header.base_offset < log.offsets.end {
                // The last base offset of the previous segment is corrupt.
                return None;
            }
            log.offsets.end = header.next_offset();
            for record in RecordIter::new(&batch, BATCH_BYTES_MAX).ok()? {
                log.records.push((header, record.ok()?));
            }
        }
    }
    Some(log)
}

impl ReadCommittedView {
    fn of(StoredLog { offsets, records }: StoredLog) -> Option<Self> {
        let mut view = Self { offsets, ..Self::default() };
        for (header, record) in records {
            if header.is_control() {
                view.complete_transaction(
                    &header,
                    record.offset,
                    ControlRecord::parse(&record).ok()?,
                );
                continue;
            }
            let records = match header.is_transactional() {
                true => view.open.entry(header.producer_id).or_default(),
                false => &mut view.visible,
            };
            records.insert(record.offset, decode_record(&record)?.number);
        }
        Some(view)
    }

    fn complete_transaction(&mut self, header: &BatchHeader, offset: i64, marker: ControlRecord) {
        let records = self.open.remove(&header.producer_id).unwrap_or_default();
        self.completed
            .extend(records.keys().next().map(|first| (*first..offset, header.max_timestamp)));
        if matches!(marker, ControlRecord::Commit { .. }) {
            self.visible.extend(records);
        }
    }

    /// Checks that the last stable offset advances past a transaction only once the transaction's
    /// marker is below the high watermark. Skips markers from before the broker's last start,
    /// because producer snapshots do not record which markers are unreplicated.
    fn check_stable_offset(&self, read: &ObservedRead, cluster: &Cluster) -> Option<String> {
        let Range { start: stable, end: high_watermark } = read.unstable.clone()?;
        let mut starts = cluster.broker_starts.iter();
        let started =
            starts.rfind(|it| it.0 == read.broker && it.1 <= read.at).map_or(0, |it| it.1);
        let started_ms = ((WALL_AT_START + started) / MILLISECOND) as i64;
        let is_passed = |(it, written_ms): &&(Range<i64>, i64)| {
            (read.log_start..stable).contains(&it.start)
                && it.end >= high_watermark
                && *written_ms >= started_ms
        };
        let (Range { start, end }, _) = self.completed.iter().find(is_passed)?;
        Some(format!(
            "broker {} reported last stable offset {stable} and high watermark {high_watermark}, but the transaction \
             at offset {start} has its marker at {end}",
            read.broker
        ))
    }
}
