//! The records that a consumer fetches from a partition, and the differences that are allowed
//! between a mirrored partition and its source partition.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use records::{BatchError, BatchHeader, ControlRecord, Record, RecordIter, batches};

use crate::client::{BATCH_BYTES_MAX, decode_record};

/// The records and markers of a log, by offset.
pub type Entries = BTreeMap<i64, Entry>;

/// A record or a marker, with everything about it that neither compaction nor a copy may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    record: Record,
    pub(super) producer_id: i64,
    producer_epoch: i16,
    is_transactional: bool,
    pub(super) is_marker: bool,
}

impl Entry {
    pub(super) fn new(header: &BatchHeader, record: Record) -> Self {
        Self {
            record,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            is_transactional: header.is_transactional(),
            is_marker: header.is_control(),
        }
    }

    /// The unique number of a client's record.
    pub(super) fn number(&self) -> Option<u64> {
        decode_record(&self.record).map(|it| it.number)
    }

    pub(super) fn describe(&self) -> String {
        match self.number() {
            Some(number) => format!("record {number}"),
            None => format!("a marker of producer {}", self.producer_id),
        }
    }
}

/// Decodes whole batches, and ignores a partial one at the end.
pub fn decode_entries(set: &Bytes) -> Result<Entries, BatchError> {
    let mut entries = Entries::new();
    for (range, header) in batches(set).map_while(Result::ok) {
        let batch = set.slice(range);
        header.check_crc(&batch)?;
        for record in RecordIter::new(&batch, BATCH_BYTES_MAX)? {
            let record = record?;
            entries.insert(record.offset, Entry::new(&header, record));
        }
    }
    Ok(entries)
}

/// A partition as its leader serves it.
#[derive(Default)]
pub struct LogView {
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    pub end: i64,
    pub entries: Entries,
    /// The offsets that `read_committed` returns.
    pub visible: BTreeSet<i64>,
}

impl LogView {
    /// The offset and the unique number of the committed value of each key that has one.
    fn values(&self) -> BTreeMap<Bytes, (i64, u64)> {
        let visible = self.entries.iter().filter(|(offset, _)| self.visible.contains(offset));
        let latest =
            BTreeMap::from_iter(visible.filter_map(|(_, it)| Some((it.record.key.clone()?, it))));
        let values = latest.into_iter().filter(|(_, it)| it.record.value.is_some());
        values.filter_map(|(key, it)| Some((key, (it.record.offset, it.number()?)))).collect()
    }

    /// The offset and the unique number of each record that the cleaner cannot remove.
    pub fn lasting_records(&self, compacts: bool) -> BTreeSet<(i64, u64)> {
        match compacts {
            true => self.values().into_values().collect(),
            false => self.entries.iter().filter_map(|(at, it)| Some((*at, it.number()?))).collect(),
        }
    }

    /// Finds a record that `read_committed` treats otherwise than the markers after it demand.
    pub(super) fn find_isolation_error(&self) -> Option<String> {
        let mut outcomes = BTreeMap::new();
        self.entries.iter().rev().find_map(|(offset, it)| {
            if it.is_marker {
                let marker = ControlRecord::parse(&it.record);
                outcomes.insert(it.producer_id, matches!(marker, Ok(ControlRecord::Commit { .. })));
                return None;
            }
            let is_committed = match it.is_transactional {
                true => outcomes.get(&it.producer_id).copied(),
                false => Some(true),
            };
            let what = match (is_committed, self.visible.contains(offset)) {
                _ if *offset >= self.stable => return None,
                (None, _) => "is below the last stable offset, but has no marker",
                (Some(true), false) => "is committed, but hidden",
                (Some(false), true) => "is aborted, but visible",
                (Some(_), _) => return None,
            };
            Some(format!("{} at offset {offset} {what}", it.describe()))
        })
    }

    /// Finds the first difference to `source` below the end of the source. A compacted log needs
    /// only the same committed values.
    pub(super) fn find_difference(&self, source: &Self, compacts: bool) -> Option<String> {
        if compacts {
            let (own, theirs) = (self.values(), source.values());
            let key = own.keys().chain(theirs.keys()).find(|it| own.get(*it) != theirs.get(*it))?;
            let describe = |value: Option<&(i64, u64)>| {
                value.map_or("no value".into(), |(at, it)| format!("record {it} at offset {at}"))
            };
            return Some(format!(
                "key {} has {}, and {} in the source",
                String::from_utf8_lossy(key),
                describe(own.get(key)),
                describe(theirs.get(key))
            ));
        }
        let offset = (self.start.max(source.start)..source.end)
            .find(|it| self.entries.get(it) != source.entries.get(it))?;
        let describe =
            |of: &Self| of.entries.get(&offset).map_or("nothing".into(), Entry::describe);
        Some(format!(
            "offset {offset} has {}, and {} in the source",
            describe(self),
            describe(source)
        ))
    }
}
