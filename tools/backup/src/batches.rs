//! Reads the batches of a chosen copy, and adds those that make it a whole log: an empty batch for
//! the offsets of lost records, and an abort marker for each transaction that nothing would end.
//!
//! The marker of a transaction that is open before a lost piece may be in that piece. So it is aborted
//! there, and no later marker of its producer can commit aborted records. If too few offsets were lost
//! for a marker, the producer's next marker becomes an abort marker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::BufReader;
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use records::{BatchBuilder, BatchHeader, BatchReader, ControlRecord, Marker};

use crate::catalog::{Store, unless_corrupt};
use crate::choice::Choice;
use crate::error::{Error, Result};
use crate::manifest::{BatchIdentity, Piece};
use crate::objects::CheckingReader;
use crate::set::{BackupSet, Copy};

/// The most offsets of one empty batch, which must fit into a segment.
const EMPTY_BATCH_OFFSETS_MAX: i64 = 1 << 30;

pub(crate) enum Item {
    /// A segment starts at this offset.
    Segment(i64),
    Batch(BatchHeader, Bytes),
}

enum Step<'a> {
    Segment(i64),
    /// A piece in this part.
    Piece(usize, &'a Piece),
    /// The following pieces are of another copy, which may have lost markers that this one awaits.
    Splice,
    End,
}

pub(crate) struct Batches<'a> {
    store: &'a Store,
    choice: Choice<'a>,
    /// The timestamp of the markers at the end of the log.
    time_ms: i64,
    steps: VecDeque<Step<'a>>,
    reader: Option<(PathBuf, BatchReader<BufReader<CheckingReader>>)>,
    ready: VecDeque<Item>,
    next_offset: i64,
    last_timestamp: i64,
    last_epoch: i32,
    /// The last batch of the lost pieces that are not replaced yet.
    lost: Option<BatchIdentity>,
    /// The producer epoch of each open transaction.
    open: BTreeMap<i64, i16>,
    /// The producers whose next marker must abort.
    doubted: BTreeSet<i64>,
    /// The coordinator epoch of each producer's last marker.
    coordinator_epochs: BTreeMap<i64, i32>,
    pub(crate) aborted_transactions: usize,
}

impl<'a> Batches<'a> {
    pub(crate) fn new(set: &'a BackupSet, choice: Choice<'a>) -> Self {
        let steps_from = |copy: Copy<'a>, offset: i64| {
            copy.log.segments.iter().flat_map(move |segment| {
                let start =
                    (segment.base_offset >= offset).then_some(Step::Segment(segment.base_offset));
                let pieces =
                    segment.pieces.iter().filter(move |it| it.last_batch.next_offset > offset);
                start.into_iter().chain(pieces.map(move |it| Step::Piece(copy.run.part, it)))
            })
        };
        let rest = choice.rest.into_iter().flat_map(|it| {
            [Step::Splice].into_iter().chain(steps_from(it, choice.copy.log.end_offset))
        });
        let steps = steps_from(choice.copy, 0).chain(rest);
        Self {
            store: &set.store,
            time_ms: set.started.as_millisecond(),
            steps: steps.chain([Step::End]).collect(),
            choice,
            reader: None,
            ready: VecDeque::new(),
            next_offset: 0,
            last_timestamp: -1,
            last_epoch: -1,
            doubted: BTreeSet::new(),
            lost: None,
            open: BTreeMap::new(),
            coordinator_epochs: BTreeMap::new(),
            aborted_transactions: 0,
        }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Item>> {
        loop {
            if let Some(item) = self.ready.pop_front() {
                return Ok(Some(item));
            }
            if let Some((path, reader)) = &mut self.reader {
                match reader.next().transpose().map_err(|error| Error::corrupt(path, error))? {
                    Some((header, batch)) => self.add_saved(header, batch),
                    None => self.reader = None,
                }
                continue;
            }
            match self.steps.pop_front() {
                None => return Ok(None),
                Some(Step::Segment(base_offset)) => {
                    self.replace_lost_pieces();
                    self.next_offset = self.next_offset.max(base_offset);
                    self.ready.push_back(Item::Segment(base_offset));
                }
                Some(Step::Piece(part, Piece { object, last_batch, .. })) => {
                    match unless_corrupt(self.store.find(part, object))? {
                        Some(objects) => {
                            let reader = BatchReader::new(objects.open(object)?);
                            self.reader = Some((objects.path(object), reader));
                        }
                        None => self.lost = Some(*last_batch),
                    }
                }
                Some(Step::Splice) => self.doubted.extend(self.open.keys()),
                Some(Step::End) => {
                    let Choice { end_offset, leader_epoch, .. } = self.choice;
                    self.abort_open_transactions(i64::MAX, leader_epoch, self.time_ms);
                    self.fill(end_offset, leader_epoch);
                }
            }
        }
    }

    fn add_saved(&mut self, header: BatchHeader, batch: Bytes) {
        let epoch = header.partition_leader_epoch;
        // Two spliced copies overlap, and the end of the earlier may have diverged.
        if header.base_offset < self.next_offset
            || self.choice.rest.is_some() && (0..self.last_epoch).contains(&epoch)
        {
            if header.next_offset() > self.next_offset {
                self.lost = Some(BatchIdentity::of(&header));
            }
            return;
        }
        self.replace_lost_pieces();
        let commits = header.is_control()
            && matches!(ControlRecord::of_batch(&batch), Some(ControlRecord::Commit { .. }));
        if commits && self.doubted.contains(&header.producer_id) {
            self.next_offset = header.base_offset;
            return self.abort(
                header.producer_id,
                header.producer_epoch,
                epoch,
                header.max_timestamp,
            );
        }
        self.add(header, batch);
    }

    fn add(&mut self, header: BatchHeader, batch: Bytes) {
        let id = header.producer_id;
        match header.is_control().then(|| ControlRecord::of_batch(&batch)) {
            Some(Some(
                ControlRecord::Commit { coordinator_epoch }
                | ControlRecord::Abort { coordinator_epoch },
            )) => {
                self.open.remove(&id);
                self.doubted.remove(&id);
                self.coordinator_epochs.insert(id, coordinator_epoch);
            }
            None if header.is_transactional() => drop(self.open.insert(id, header.producer_epoch)),
            _ => {}
        }
        (self.next_offset, self.last_timestamp) = (header.next_offset(), header.max_timestamp);
        self.last_epoch = self.last_epoch.max(header.partition_leader_epoch);
        self.ready.push_back(Item::Batch(header, batch));
    }

    fn replace_lost_pieces(&mut self) {
        let Some(lost) = self.lost.take() else { return };
        let leader_epoch = lost.leader_epoch.max(self.last_epoch);
        self.abort_open_transactions(lost.next_offset, leader_epoch, self.last_timestamp);
        self.doubted.extend(self.open.keys());
        self.fill(lost.next_offset, leader_epoch);
    }

    /// Aborts as many as have room for a marker below `end_offset`.
    fn abort_open_transactions(&mut self, end_offset: i64, leader_epoch: i32, time_ms: i64) {
        while self.next_offset < end_offset
            && let Some((producer_id, producer_epoch)) = self.open.pop_first()
        {
            self.abort(producer_id, producer_epoch, leader_epoch, time_ms);
        }
    }

    fn abort(&mut self, producer_id: i64, producer_epoch: i16, leader_epoch: i32, time_ms: i64) {
        let last = self.coordinator_epochs.get(&producer_id);
        let marker = Marker {
            producer_id,
            producer_epoch,
            coordinator_epoch: last.map_or(0, |it| 0.max(*it)),
            commit: false,
            transaction_version: 0,
        };
        self.add_own(&marker.to_batch(time_ms), leader_epoch);
        self.aborted_transactions += 1;
    }

    fn fill(&mut self, end_offset: i64, leader_epoch: i32) {
        while self.next_offset < end_offset {
            let mut empty = BatchBuilder::new(0);
            empty.last_offset =
                Some((end_offset - self.next_offset).min(EMPTY_BATCH_OFFSETS_MAX) - 1);
            empty.max_timestamp = Some(self.last_timestamp);
            self.add_own(&empty.build().expect("an empty batch is small"), leader_epoch);
        }
    }

    fn add_own(&mut self, batch: &[u8], leader_epoch: i32) {
        let batch = placed(batch, self.next_offset, leader_epoch);
        self.add(BatchHeader::parse(&batch).expect("it was just built"), batch);
    }
}

/// A copy of a batch with this base offset and leader epoch.
pub(crate) fn placed(batch: &[u8], base_offset: i64, leader_epoch: i32) -> Bytes {
    let mut batch = BytesMut::from(batch);
    records::set_base_offset(&mut batch, base_offset);
    records::set_partition_leader_epoch(&mut batch, leader_epoch);
    batch.freeze()
}
