//! Opening a log: believing what was closed properly, and making good what was not.
//!
//! After a clean stop nothing is read but the end of the active segment. Otherwise what lies behind
//! the recovery point is walked: every CRC is checked, the log is cut where the first batch is torn,
//! and indexes, epochs and producers are made anew. A log that was at rest has nothing there.
//!
//! What was synced is never cut: where that is damaged, the log stays closed, and its records are
//! fetched from another replica. Where no other has them, the damage is passed over instead.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use records::{BatchError, BatchHeader, ControlRecord};
use uuid::Uuid;

use crate::checkpoint::CheckpointError;
use crate::config::LogConfig;
use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::epochs::{self, EpochEntry, Epochs};
use crate::legacy::{self, LegacySegment};
use crate::log::{Cut, Log, LogError};
use crate::producers::Producers;
use crate::removal::{Extent, Reason, Removal};
use crate::segment::{Home, Segment, Walk, WalkError};
use crate::shared::{Shared, segment_path};
use crate::verification::Verifications;

/// What is known of a log before it is opened: what the checkpoints of the log directory say of it,
/// and what it is worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// 0 where the checkpoint does not name the log.
    pub recovery_point: i64,
    /// 0 where the checkpoint does not name the log.
    pub log_start_offset: i64,
    /// Up to where the log was compacted; `None` where the checkpoint does not name the log.
    pub cleaned_offset: Option<i64>,
    /// What [`crate::topic_id_of`] says of the log's directory, where the caller has asked it: a start opens 100,000 logs,
    /// and each file that is read twice takes its time.
    pub topic_id: Option<Uuid>,
    /// The log directory had the mark of a clean shutdown.
    pub clean_shutdown: bool,
    /// How much depends on the log.
    pub worth: Worth,
    /// The partition has other replicas, which would delete their records if this log started later.
    pub replicated: bool,
}

impl Recovery {
    /// A replicated log can learn its start from the leader again. For any other log the checkpoint may be the only
    /// durable record of a deletion, and is doubted only if it lies beyond the end.
    fn doubts_log_start(&self) -> bool {
        self.replicated
            || self.clean_shutdown && (1..self.log_start_offset).contains(&self.recovery_point)
    }
}

/// How much a cluster depends on the records of a log, and so what is done where some are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Worth {
    /// Others have the records. A damaged log is refused; an end that is missing is fetched again.
    #[default]
    Replaceable,
    /// It may lead, and followers remove what their leader does not have. A log that is not whole is refused.
    CountedOn,
    /// Nobody else has the records. What is damaged is passed over, so that all others can be read, and offsets that
    /// were given once are not given again.
    Irreplaceable,
}

impl Log {
    /// Opens the log in `directory` (`<topic>-<partition>`), or makes an empty one.
    pub fn open(
        directory: &Path,
        config: LogConfig,
        shared: Arc<Shared>,
        mut recovery: Recovery,
        now_ms: i64,
    ) -> Result<Self, LogError> {
        let irreplaceable = recovery.worth == Worth::Irreplaceable;
        let is_new = recovery.topic_id.is_none() && disk::create_directory(directory)?;
        let home = Home { directory: directory.to_owned(), shared };
        let listing = if is_new { Listing::empty() } else { Listing::read(&home)? };
        let mut segments = listing.segments(&home, &config, irreplaceable)?;
        let created = segments.is_empty();
        if created {
            let given =
                if irreplaceable && !recovery.replicated { recovery.recovery_point } else { 0 };
            let begin = recovery.log_start_offset.max(given).max(0);
            segments.push(Segment::create(&home, begin, now_ms)?);
        }
        // A file of this length says that there are no epochs, and need not be read.
        let has_epochs = listing.len_of(epochs::FILE_NAME) > epochs::EMPTY_FILE_BYTES;
        let epochs = if has_epochs { load_epochs(directory)? } else { None };
        let mut log_start_offset = recovery.log_start_offset.max(segments[0].base_offset);
        let mut damage = listing.unreadable();
        if let Some(first) = epochs.as_ref().and_then(|epochs| epochs.entries().first()) {
            // Followers delete everything below their leader's log start offset, so the first leader epoch has to
            // confirm it. It moves with every deletion.
            let base_offset = segments[0].base_offset;
            let confirmed = first.start_offset.max(base_offset);
            if log_start_offset > confirmed && recovery.doubts_log_start() {
                tracing::warn!(
                    "{}: ignoring the checkpointed log start offset {log_start_offset}, because the \
                     leader epochs start at {confirmed}",
                    directory.display()
                );
                log_start_offset = base_offset;
            }
            log_start_offset = log_start_offset.max(deleted_to(first, &segments[0], &home)?);
            let from = first.start_offset.max(recovery.log_start_offset);
            if from < base_offset && recovery.replicated && !listing.was_deleting {
                if !irreplaceable {
                    let directory = directory.to_owned();
                    return Err(LogError::MissingSegments { directory, from, to: base_offset });
                }
                segments.insert(0, Segment::create(&home, from, now_ms)?);
                (log_start_offset, damage) = (from, Some(from));
                // Recovery would take the gap for the end of the log.
                recovery.recovery_point = recovery.recovery_point.max(base_offset);
            }
        }
        let epochs_are_lost = epochs.is_none();
        let truncated = listing.truncated(directory)?;
        let right = truncated.unwrap_or(i64::MAX);
        let mut log = Self {
            topic_id: match recovery.topic_id {
                None => listing.topic_id(directory)?,
                known => known,
            },
            home,
            config,
            log_start_offset,
            log_end_offset: segments[0].base_offset,
            segments,
            recovery_point: right.min(recovery.recovery_point),
            cleaned_offset: recovery.cleaned_offset,
            promised_offset: recovery.recovery_point.max(recovery.cleaned_offset.unwrap_or(0)),
            truncated,
            damage,
            epochs_unwritten: false,
            epochs_unsynced: epochs.is_none(),
            epochs: epochs.unwrap_or_default(),
            producers: Producers::default(),
            producers_are_stale: false,
            verifications: Verifications::default(),
            snapshot_offset: -1,
            tail: Arc::default(),
            created_ms: if created && log_start_offset == 0 { now_ms } else { i64::MIN },
            appended_ms: now_ms,
            unsynced_since_ms: None,
            // Nothing is known of the names that an unclean stop left.
            directory_changes: u64::from(!recovery.clean_shutdown || created),
            directory_synced: 0,
            truncations: 0,
            retired: Vec::new(),
            tail_copies: listing.tail_copies(),
            hold: listing.hold(directory)?,
            damaged: false,
        };
        if !is_new {
            log.find_end(recovery, listing.snapshots())?;
            log.rebuild_abort_indexes(irreplaceable)?;
        }
        log.compare_length(recovery.worth, now_ms)?;
        if recovery.clean_shutdown {
            log.recovery_point = log.log_end_offset;
        }
        // A checkpoint beyond the log is that of a longer one.
        log.cleaned_offset = recovery.cleaned_offset.filter(|it| *it <= log.log_end_offset);
        log.cleaned_offset = log.cleaned_offset.map(|offset| right.min(offset));
        // A recovery reads the end of the log alone. Written down as they are, the epochs of that end would say that all
        // records before it were deleted.
        let begin = log.segments[0].base_offset;
        let first = log.epochs.entries().first();
        if epochs_are_lost && first.is_none_or(|first| first.start_offset > begin) {
            let found = std::mem::take(&mut log.epochs);
            match log.read_epochs() {
                Err(error) if irreplaceable => tracing::error!("{error}"),
                // Up to the damage, all are known; what lies behind it was found before.
                Err(error @ LogError::Corrupt { .. }) if found.last().is_some() => {
                    tracing::warn!("{error}");
                }
                read => read?,
            }
            for entry in found.entries() {
                log.epochs_unwritten |= log.epochs.insert_newer(*entry);
            }
        }
        log.epochs_unwritten |= log.epochs.truncate_end(log.log_end_offset);
        if log.log_start_offset > log.log_end_offset {
            log.truncate_fully_and_start_at(log.log_start_offset, Reason::BelowLogStart)?;
        }
        log.epochs_unwritten |= log.epochs.truncate_start(log.log_start_offset);
        log.write_epochs()?;
        // What the walk found counts as unsynced. A batch of it that is damaged later would be taken for a torn one.
        if log.needs_flush() {
            log.flush()?;
        }
        log.expire_producers(now_ms);
        Ok(log)
    }

    /// Finds the end of the log and what its producers wrote last.
    fn find_end(&mut self, recovery: Recovery, snapshots: Vec<i64>) -> Result<(), LogError> {
        if recovery.clean_shutdown {
            let active = self.segments.last_mut().expect("a log has an active segment");
            match active.resume(&self.home) {
                Ok(end_offset) => {
                    self.log_end_offset = end_offset;
                    active.truncate_aborts(&self.home, end_offset)?;
                    return self.load_producers(&snapshots);
                }
                Err(WalkError::Storage(error)) => return Err(error.into()),
                Err(corrupt) => {
                    tracing::warn!(error = %corrupt, "recovering the log despite a clean shutdown")
                }
            }
        }
        self.recover(recovery.worth == Worth::Irreplaceable, snapshots)
    }

    /// Walks what lies behind the recovery point, and cuts the log at the first torn batch.
    fn recover(&mut self, irreplaceable: bool, snapshots: Vec<i64>) -> Result<(), LogError> {
        let (first, mut position) = self.find_unsynced(&snapshots)?;
        match self.load_producers(&snapshots) {
            Err(error) if irreplaceable => tracing::error!("{error}"),
            loaded => loaded?,
        }
        for index in first..self.segments.len() {
            if let Some(torn) = self.recover_segment(index, position, irreplaceable)? {
                self.cut_at(index, torn)?;
                break;
            }
            position = 0;
        }
        Ok(())
    }

    /// Where the walk begins: a segment and a position in it. Of the segment that holds the recovery
    /// point, what a producer snapshot covers needs no walk: the snapshot was written when that part
    /// and the indexes of it were on disk.
    fn find_unsynced(&mut self, snapshots: &[i64]) -> Result<(usize, u32), LogError> {
        let synced = self.recovery_point;
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset <= synced)
            .saturating_sub(1);
        let segment = &mut self.segments[first];
        self.log_end_offset = segment.base_offset;
        let covered = snapshots.iter().rev().copied().find(|offset| *offset <= synced);
        if let Some(offset) = covered.filter(|offset| *offset > segment.base_offset)
            && Producers::read_snapshot(&self.home.directory, offset)?.is_some()
            && let Some(position) = segment.resume_at(&self.home, offset)?
        {
            self.log_end_offset = offset;
            return Ok((first, position));
        }
        Ok((first, 0))
    }

    /// What is not there is not synced, whatever the checkpoint says. Whole batches may be missing
    /// without a trace in the files.
    fn compare_length(&mut self, worth: Worth, now_ms: i64) -> Result<(), LogError> {
        if self.log_end_offset < self.recovery_point {
            if worth == Worth::CountedOn {
                return Err(LogError::Short {
                    directory: self.home.directory.clone(),
                    log_end_offset: self.log_end_offset,
                    recovery_point: self.recovery_point,
                });
            }
            tracing::warn!(
                directory = %self.home.directory.display(),
                log_end_offset = self.log_end_offset,
                recovery_point = self.recovery_point,
                "the log ends before its recovery point: records are missing"
            );
            if worth == Worth::Irreplaceable {
                self.damage.get_or_insert(self.log_end_offset);
                self.log_end_offset = self.recovery_point;
                return Ok(self.roll(self.log_end_offset, now_ms)?);
            }
        }
        Ok(self.correct_checkpoints(self.log_end_offset)?)
    }

    /// Checks every batch of a segment and takes it into indexes, epochs and producers. Returns
    /// what ended the walk before the end of its file.
    fn recover_segment(
        &mut self,
        index: usize,
        position: u32,
        irreplaceable: bool,
    ) -> Result<Option<Torn>, LogError> {
        let interval_bytes = self.config.index_interval_bytes;
        let limit = self.segments.get(index + 1).map_or(i64::MAX, |next| next.base_offset);
        let segment = &mut self.segments[index];
        self.log_end_offset = self.log_end_offset.max(segment.base_offset);
        segment.truncate_aborts(&self.home, self.log_end_offset)?;
        if segment.is_blank() && limit == i64::MAX {
            // An empty log has nothing to recover, and a broker may have tens of thousands of them.
            return Ok(None);
        }
        if position < segment.size {
            segment.log(&self.home)?.drop_cached_pages()?;
        }
        if position == 0 {
            segment.reset_indexes(&self.home)?;
        }
        let mut walk = segment.walk(&self.home, position)?;
        let mut after_damage = false;
        let torn = loop {
            let position = walk.position();
            let end_offset = self.log_end_offset;
            let fits = |header: &BatchHeader| {
                header.base_offset >= end_offset
                    && header.next_offset() <= limit
                    && segment.spans(header.last_offset())
            };
            let (header, batch) = match next_sound_batch(&mut walk, fits) {
                Ok(Some(found)) => found,
                Ok(None) => break None,
                Err(WalkError::Storage(error)) => return Err(error.into()),
                // This was synced, and nobody else has it: what follows it is kept.
                Err(error) if irreplaceable && end_offset < self.recovery_point => {
                    tracing::error!("{error}: skipping corrupt records from offset {end_offset}");
                    self.damage = Some(self.damage.map_or(end_offset, |it| it.min(end_offset)));
                    after_damage = walk.skip_damage(position, fits)?;
                    continue;
                }
                Err(error) => break Some(Torn { position, error }),
            };
            if std::mem::take(&mut after_damage) {
                segment.note_after_damage(&header, position);
            }
            self.log_end_offset = header.next_offset();
            segment.note(&header, position, interval_bytes);
            let epoch = EpochEntry {
                epoch: header.partition_leader_epoch,
                start_offset: header.base_offset,
            };
            self.epochs_unwritten |= self.epochs.insert_newer(epoch);
            let marker = header.is_control().then(|| ControlRecord::of_batch(&batch)).flatten();
            if let Some(aborted) = self.producers.update(&header, marker, self.appended_ms) {
                segment.append_abort(&self.home, aborted)?;
            }
        };
        if position < segment.size {
            // Entries below the recovery point may have been rewritten, and no later flush covers them.
            segment.sync_aborts(&self.home)?;
        }
        let torn = torn.or_else(|| self.lost_end(index).filter(|_| !irreplaceable));
        match index + 1 == self.segments.len() || torn.is_some() {
            true => self.segments[index].write_indexes(&self.home)?,
            false => {
                self.segments[index].seal(&self.home)?;
                let next = self.segments[index + 1].base_offset;
                self.write_snapshot(next)?;
            }
        }
        Ok(torn)
    }

    /// A machine that lost its power may have kept a segment and lost the unsynced end of the one before. A segment
    /// begins where the one before ends, except in a log that was ever compacted, and where more offsets are missing
    /// than fit into one.
    fn lost_end(&self, index: usize) -> Option<Torn> {
        let (end, next) = (self.log_end_offset, self.segments.get(index + 1)?.base_offset);
        let has_gaps = self.config.compact || self.cleaned_offset.is_some();
        if end >= next || has_gaps || next - end > i64::from(i32::MAX) {
            return None;
        }
        let position = self.segments[index].size;
        let path = segment_path(&self.home.directory, self.segments[index].base_offset, "log");
        let error = BatchError::Corrupt(format!("the next segment begins at offset {next}"));
        Some(Torn {
            position,
            error: WalkError::Corrupt { path, position: position.into(), error },
        })
    }

    fn cut_at(&mut self, index: usize, torn: Torn) -> Result<(), LogError> {
        let file = self.segments[index].log(&self.home)?;
        if let Some(LegacySegment { path, magic }) =
            legacy::message_at(&file, torn.position.into())?
        {
            let what =
                format!("message format v{magic} at byte {} is not supported", torn.position);
            return Err(LogError::Unreadable { path, what });
        }
        if self.log_end_offset < self.recovery_point {
            // This was synced: it is not a torn append, and cutting would lose what was promised.
            return Err(torn.error.into());
        }
        tracing::warn!(
            directory = %self.home.directory.display(),
            offset = self.log_end_offset,
            error = %torn.error,
            "truncating an incomplete batch after an unclean shutdown"
        );
        let cut = Cut { segment: index, position: torn.position, offset: self.log_end_offset };
        let removal =
            Removal::begin(&self.home.directory, Extent::From(cut.offset), Reason::TornTail);
        Ok(self.truncate_files(cut, &removal)?)
    }

    /// Finds the leader epochs in the batches where their checkpoint is missing or unreadable.
    fn read_epochs(&mut self) -> Result<(), LogError> {
        for segment in &self.segments {
            let mut walk = segment.walk(&self.home, 0)?;
            while let Some((_, header)) = walk.next_header()? {
                let (epoch, start_offset) = (header.partition_leader_epoch, header.base_offset);
                let entry = EpochEntry { epoch, start_offset };
                self.epochs_unwritten |= self.epochs.insert_newer(entry);
            }
        }
        Ok(())
    }
}

fn load_epochs(directory: &Path) -> Result<Option<Epochs>, LogError> {
    match Epochs::load(directory) {
        Ok(epochs) => Ok(Some(epochs).filter(|epochs| epochs.last().is_some())),
        Err(CheckpointError::Storage(error)) => Err(error.into()),
        Err(malformed) => {
            tracing::warn!(error = %malformed, "reading the leader epochs from the log instead");
            Ok(None)
        }
    }
}

/// Up to where records were deleted, as far as the leader epochs tell; 0 where they do not.
///
/// The checkpoint of log starts is written from time to time only, and a process may be killed in between. The
/// epochs are written at once: the first one begins where the log does, so what lies before it was deleted.
fn deleted_to(first: &EpochEntry, segment: &Segment, home: &Home) -> Result<i64, StorageError> {
    if first.start_offset <= segment.base_offset {
        return Ok(0);
    }
    // Offsets may also be missing because they were compacted away.
    let lies_before = |header: &BatchHeader| header.base_offset < first.start_offset;
    Ok(match segment.walk(home, 0)?.next_header() {
        Ok(Some((_, header))) if lies_before(&header) => first.start_offset,
        Err(WalkError::Storage(error)) => return Err(error),
        _ => 0,
    })
}

/// The next batch of a walk; an error where it is damaged or does not fit.
fn next_sound_batch(
    walk: &mut Walk,
    fits: impl Fn(&BatchHeader) -> bool,
) -> Result<Option<(BatchHeader, Bytes)>, WalkError> {
    let position = walk.position();
    let Some((_, header, batch)) = walk.next_batch()? else { return Ok(None) };
    let checked = match fits(&header) {
        true => header.check_crc(&batch),
        false => Err(BatchError::Corrupt(format!("base offset {}", header.base_offset))),
    };
    match checked {
        Ok(()) => Ok(Some((header, batch))),
        Err(error) => {
            let path = walk.path().to_owned();
            Err(WalkError::Corrupt { path, position: position.into(), error })
        }
    }
}

/// Where a walk over a segment found no whole batch any more.
struct Torn {
    position: u32,
    error: WalkError,
}
