//! Implements openraft's log storage traits for the raft log and the vote.
//!
//! A big-endian index is the key of an entry. The vote is on disk before `save_vote` returns;
//! entries are readable at once and reported as flushed by the database's flusher.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use futures::stream::{self, Stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::VoteOf;
use openraft::{OptionalSend, RaftLogReader};

use crate::database::Database;
use crate::format;
use crate::recording::LogRecorder;
use crate::types::{Entry, LogId, TypeConfig, Vote, decode, encode};

const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// How many of the entries on disk the flight recorder gets at startup.
const RECORDED_AT_START: u64 = 8;

/// The maximum size of the encoded entries that one read returns, unless a single entry is larger.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;

/// A handle to the raft log. Clones refer to the same log, and serve as openraft's log readers.
#[derive(Clone)]
pub(crate) struct LogStore {
    database: Database,
    recorder: Option<LogRecorder>,
}

impl LogStore {
    pub(crate) fn new(database: Database) -> Self {
        Self { database, recorder: None }
    }

    /// Reports the vote and the last entries to the flight recorder, and from now on every change.
    pub(crate) async fn with_recorder(mut self, recorder: LogRecorder) -> io::Result<Self> {
        self.read_vote().await?.inspect(|it| recorder.voted(it));
        let end = self.get_log_state().await?.last_log_id.map_or(0, |it| it.index + 1);
        let last = self.read(end.saturating_sub(RECORDED_AT_START), end, usize::MAX);
        last.iter().flatten().for_each(|it| recorder.appended(it));
        self.read_committed().await?.inspect(|it| recorder.committed(*it));
        Ok(Self { recorder: Some(recorder), ..self })
    }

    /// Reads the entries in `from..to`, up to `bytes_max` encoded bytes. The first entry is
    /// returned even if it is larger.
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        self.database.storage.scan(from..to, &mut |index, value| {
            bytes += value.len();
            if bytes > bytes_max && !entries.is_empty() {
                return false;
            }
            let entry = decode::<format::Entry>(|| format!("raft entry {index}"), value);
            let good = entry.is_ok();
            entries.push(entry.map(Entry::from));
            good
        })?;
        Ok(entries.into_iter().collect::<Result<_, _>>()?)
    }

    /// Fails if a newer version wrote this log, or if the values needed at startup are corrupt.
    pub(crate) async fn check_startup_state_readable(&self) -> io::Result<()> {
        let mut log = self.clone();
        log.read_vote().await?;
        log.read_committed().await?;
        log.get_log_state().await.map(drop)
    }

    /// Scans the whole raft log, which verifies its checksums, and returns the index of the first
    /// lost entry, if any. `covered` is the last entry in the newest valid snapshot.
    /// `snapshot_index` is the index of the newest snapshot file, valid or not.
    pub(crate) fn find_first_lost_entry(
        &self,
        covered: Option<LogId>,
        snapshot_index: Option<u64>,
    ) -> io::Result<Option<u64>> {
        let after = |id: Option<LogId>| id.map_or(0, |it| it.index + 1);
        // Also check the unpurged entries that a snapshot covers, because raft reads those too.
        let (mut next, mut gap) = (after(self.last_purged_id()?).min(after(covered)), false);
        self.database.storage.scan(0..u64::MAX, &mut |index, _| {
            gap = index > next;
            next += u64::from(index == next);
            !gap
        })?;
        if gap {
            return Ok(Some(next));
        }
        let next = next.max(after(covered));
        Ok((snapshot_index >= Some(next)).then_some(next))
    }

    pub(crate) fn last_purged_id(&self) -> io::Result<Option<LogId>> {
        Ok(self.database.get::<format::LogId>(PURGED)?.map(Into::into))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let state = (self.clone(), from, to, Vec::new().into_iter());
        Box::pin(stream::try_unfold(state, |(log, from, to, mut entries)| async move {
            if let Some(entry) = entries.next() {
                return Ok(Some((entry, (log, from, to, entries))));
            }
            let mut entries = log.read(from, to, READ_BYTES_MAX)?.into_iter();
            let from = from + entries.len() as u64;
            Ok(entries.next().map(|entry| (entry, (log, from, to, entries))))
        }))
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        self.read(from, to, READ_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        Ok(self.database.get::<format::Vote>(VOTE)?.map(Into::into))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.last_purged_id()?;
        let last_log_id = match self.database.storage.last_entry()? {
            Some(value) => {
                let last = decode::<format::Entry>(|| "the last raft entry".into(), &value)?;
                Some(Entry::from(last).log_id)
            }
            None => last_purged_log_id,
        };
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.database.put(VOTE, &format::Vote::from(*vote))?;
        self.recorder.inspect(|it| it.voted(vote));
        self.database.wait_until_flushed().await
    }

    /// Saves the commit position without a sync. A controller that restarts with an older value
    /// replays less of the log before the leader contacts it, which is harmless.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.recorder.zip(committed).inspect(|(it, id)| it.committed(*id));
        self.database.put(COMMITTED, &committed.map(format::LogId::from))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.database.get::<Option<format::LogId>>(COMMITTED)?.flatten().map(Into::into))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries
            .into_iter()
            .inspect(|entry| self.recorder.iter().for_each(|it| it.appended(entry)))
            .map(|entry| (entry.log_id.index, encode(&format::Entry::from(entry))));
        self.database.storage.append(entries.collect())?;
        self.database.on_flushed(Box::new(move |result| flushed.io_completed(result))).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.recorder.inspect(|it| it.truncated(from));
        self.database.storage.remove_entries_and_put(from..u64::MAX, None)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let purged = encode(&format::LogId::from(upto));
        self.database.storage.remove_entries_and_put(0..upto.index + 1, Some((PURGED, purged)))
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}
