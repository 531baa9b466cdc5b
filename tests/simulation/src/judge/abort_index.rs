//! Checks that every entry in a replica's transaction indexes (`.txnindex`) has a matching abort
//! marker in its log.
//!
//! Consumers would rarely notice a stale entry, because it hides committed records only from
//! fetches that start at certain offsets.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Buf;
use records::ControlRecord;

use super::committed_view::StoredLog;

/// The size of a `.txnindex` entry: version, producer id, first offset, marker offset and last
/// stable offset.
const ENTRY_BYTES: usize = 34;

/// Finds a `.txnindex` entry without a matching abort marker in the log, and returns its marker
/// offset.
pub(super) fn stale_abort_entry(directory: &Path, log: &StoredLog) -> Option<i64> {
    let markers = log.records.iter().filter(|(header, record)| {
        header.is_control()
            && matches!(ControlRecord::parse(record), Ok(ControlRecord::Abort { .. }))
    });
    let mut markers: BTreeSet<(i64, i64)> =
        markers.map(|(header, record)| (header.producer_id, record.offset)).collect();
    let files = std::fs::read_dir(directory).ok()?.flatten().map(|it| it.path());
    let indexes = files.filter(|it| it.extension().is_some_and(|it| it == "txnindex"));
    let mut entries = Vec::new();
    for index in indexes.filter(|it| it.with_extension("log").is_file()) {
        let bytes = std::fs::read(index).ok()?;
        let entry = |bytes: &[u8; ENTRY_BYTES]| ((&bytes[2..]).get_i64(), (&bytes[18..]).get_i64());
        entries.extend(bytes.as_chunks().0.iter().map(entry));
    }
    entries.into_iter().filter(|it| !markers.remove(it)).map(|(_, offset)| offset).min()
}
