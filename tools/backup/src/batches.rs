//! Reads the batches of a chosen copy, and adds those that make it a whole log: an empty batch for
//! the offsets of lost records, and an abort marker for each transaction that nothing would end.
//!
//! The marker of a transaction that is open before a lost piece may be in that piece. So it is aborted
//! there, and no later marker of its producer can commit aborted records.

use std::collections::{BTreeMap, VecDeque};
use std::io::BufReader;
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use records::{BatchBuilder, BatchHeader, BatchReader, ControlRecord, Marker};

use crate::catalog::{Store, unless_corrupt};
use crate::choice::Choice;
use crate::error::{Error, Result};
use crate::manifest::{BatchIdentity, Piece};
use crate::objects::CheckingReader;
use crate::set::BackupSet;

/// The most offsets of one empty batch, which must fit into a segment.
const EMPTY_BATCH_OFFSETS_MAX: i64 = 1 << 30;

pub(crate) enum Item {
    /// A segment starts at this offset.
    Segment(i64),
    Batch(BatchHeader, Bytes),
}

enum Step<'a> {
    Segment(i64),
    Piece(&'a Piece),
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
    /// The last batch of the lost pieces that are not replaced yet.
    lost: Option<BatchIdentity>,
    /// The producer epoch of each open transaction.
    open: BTreeMap<i64, i16>,
    /// The coordinator epoch of each producer's last marker.
    coordinator_epochs: BTreeMap<i64, i32>,
    pub(crate) aborted_transactions: usize,
}

impl<'a> Batches<'a> {
    pub(crate) fn new(set: &'a BackupSet, choice: Choice<'a>) -> Self {
        let steps = choice.copy.log.segments.iter().flat_map(|it| {
            [Step::Segment(it.base_offset)].into_iter().chain(it.pieces.iter().map(Step::Piece))
        });
        Self {
            store: &set.store,
            time_ms: set.started.as_millisecond(),
            steps: steps.chain([Step::End]).collect(),
            choice,
            reader: None,
            ready: VecDeque::new(),
            next_offset: 0,
            last_timestamp: -1,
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
                    Some((header, batch)) => self.add(header, batch),
                    None => self.reader = None,
                }
                continue;
            }
            match self.steps.pop_front() {
                None => return Ok(None),
                Some(Step::Segment(base_offset)) => {
                    if self.replace_lost_pieces() {
                        self.next_offset = self.next_offset.max(base_offset);
                        self.ready.push_back(Item::Segment(base_offset));
                    }
                }
                Some(Step::Piece(Piece { object, last_batch })) => {
                    match unless_corrupt(self.store.find(self.choice.copy.run.part, object))? {
                        Some(objects) if self.replace_lost_pieces() => {
                            let reader = BatchReader::new(objects.open(object)?);
                            self.reader = Some((objects.path(object), reader));
                        }
                        _ => self.lost = Some(*last_batch),
                    }
                }
                Some(Step::End) => {
                    let Choice { end_offset, leader_epoch, .. } = self.choice;
                    self.abort_and_fill(end_offset, leader_epoch, self.time_ms);
                }
            }
        }
    }

    fn add(&mut self, header: BatchHeader, batch: Bytes) {
        let id = header.producer_id;
        match header.is_control().then(|| ControlRecord::of_batch(&batch)) {
            Some(Some(
                ControlRecord::Commit { coordinator_epoch }
                | ControlRecord::Abort { coordinator_epoch },
            )) => {
                self.open.remove(&id);
                self.coordinator_epochs.insert(id, coordinator_epoch);
            }
            None if header.is_transactional() => drop(self.open.insert(id, header.producer_epoch)),
            _ => {}
        }
        (self.next_offset, self.last_timestamp) = (header.next_offset(), header.max_timestamp);
        self.ready.push_back(Item::Batch(header, batch));
    }

    /// Returns false if the markers need more offsets than were lost. The next piece is then given
    /// up too.
    fn replace_lost_pieces(&mut self) -> bool {
        let Some(lost) = self.lost else { return true };
        let fits = self.next_offset + self.open.len() as i64 <= lost.next_offset;
        if fits {
            self.lost = None;
            self.abort_and_fill(lost.next_offset, lost.leader_epoch, self.last_timestamp);
        }
        fits
    }

    fn abort_and_fill(&mut self, end_offset: i64, leader_epoch: i32, time_ms: i64) {
        for (producer_id, producer_epoch) in std::mem::take(&mut self.open) {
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
