//! Chooses the best intact copy of each partition, and names what is damaged, old or missing.
//!
//! If there is none, or only one from an earlier round of backups, the intact pieces of the best copy
//! are restored too. Either way the log ends where the best copy did, so the offsets of lost records
//! are not assigned again, and the committed offsets and the metadata stay valid whichever copy is
//! chosen.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use jiff::{SignedDuration, Timestamp};
use metadata::TopicPartition;
use serde::Serialize;
use util::words::{count_with_noun, list};

use crate::catalog::unless_corrupt;
use crate::error::{Error, Result, name_some};
use crate::manifest::{Piece, saved_partitions};
use crate::set::{BackupSet, Copy};

/// What is restored of one partition.
#[derive(Clone, Copy)]
pub(crate) struct Choice<'a> {
    pub(crate) copy: Copy<'a>,
    /// A corrupt copy whose intact pieces continue `copy`.
    pub(crate) rest: Option<Copy<'a>>,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    /// The leader epoch of what the restore appends.
    pub(crate) leader_epoch: i32,
    /// `None` if the copy is not intact.
    complete_until: Option<Timestamp>,
}

impl<'a> Choice<'a> {
    /// The pieces that may be restored.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &'a Piece> {
        let pieces = |it: Copy<'a>| it.log.segments.iter().flat_map(|it| &it.pieces);
        let end_offset = self.copy.log.end_offset;
        let rest = self.rest.into_iter().flat_map(pieces);
        pieces(self.copy).chain(rest.filter(move |it| it.last_batch.next_offset > end_offset))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.pieces().fold(0, |sum, it| sum.saturating_add(it.object.bytes))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemKind {
    /// No copy is intact.
    Damaged,
    /// The chosen copy is not the newest that was made, or is from an earlier round of backups.
    Old,
    /// No run has a copy.
    Missing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// `None` for the metadata.
    pub partition: Option<String>,
    pub kind: ProblemKind,
    /// Whether a restore needs `--accept-data-loss`.
    pub loses_data: bool,
    pub detail: String,
}

impl Problem {
    fn subject(&self) -> &str {
        self.partition.as_deref().unwrap_or("the metadata")
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ProblemKind::Damaged => "damaged",
            ProblemKind::Old => "old",
            ProblemKind::Missing => "missing",
        };
        write!(f, "{} is {kind}: {}", self.subject(), self.detail)
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub id: String,
    pub cluster_id: String,
    /// When the newest readable run of each part started.
    pub parts: BTreeMap<String, String>,
    pub topics: usize,
    pub partitions: usize,
    /// The size of one copy of each log.
    pub log_bytes: u64,
    /// The recovery point: the backup has every retained record that was acknowledged before this
    /// time, except in the partitions that `problems` lists.
    pub complete_until: String,
    pub warnings: Vec<String>,
    pub problems: Vec<Problem>,
    pub only_in_bucket: Vec<TieredOffsets>,
}

/// Offsets that a partition's tier has, and the backup of its local log lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TieredOffsets {
    pub topic: String,
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
}

impl Display for TieredOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, start_offset, end_offset } = self;
        write!(f, "{topic}-{partition} [{start_offset}, {end_offset})")
    }
}

/// How a selection treats a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// It is of no interest.
    Nothing,
    /// Another machine restores it, so its best copy is taken to be intact.
    Listing,
    Contents,
}

/// The choices for the partitions of a backup.
pub struct Selection<'a> {
    pub(crate) set: &'a BackupSet,
    pub(crate) choices: BTreeMap<TopicPartition, Choice<'a>>,
    pub(crate) problems: Vec<Problem>,
    warnings: Vec<String>,
}

impl<'a> Selection<'a> {
    /// `progress` is called with the number of partitions that were read, and the number in all.
    pub(crate) fn new(
        set: &'a BackupSet,
        need: impl Fn(&metadata::Partition) -> Need,
        progress: &dyn Fn(usize, usize),
    ) -> Result<Self> {
        let mut selection = Self {
            set,
            choices: BTreeMap::new(),
            problems: Vec::new(),
            warnings: set.warnings.clone(),
        };
        let all = Vec::from_iter(saved_partitions(&set.image).map(|(_, it)| (&it.id, need(it))));
        let (mut done, total) = (0, all.iter().filter(|it| it.1 == Need::Contents).count());
        for (id, need) in all.into_iter().filter(|it| it.1 != Need::Nothing) {
            if need == Need::Contents {
                progress(done, total);
                done += 1;
            }
            selection.choose(id, need)?;
        }
        if set.has_later_corrupt_metadata() {
            let detail = format!("it is from {}, because later runs are corrupt", set.started);
            let kind = ProblemKind::Old;
            selection.problems.push(Problem { partition: None, kind, loses_data: true, detail });
        }
        set.store.location.check_reachable()?;
        Ok(selection)
    }

    fn choose(&mut self, id: &TopicPartition, need: Need) -> Result<()> {
        let (set, copies) = (self.set, self.set.copies_of(id));
        let mut report = |kind, loses_data, detail| {
            self.problems.push(Problem {
                partition: Some(id.to_string()),
                kind,
                loses_data,
                detail,
            })
        };
        let Some(&best) = copies.first() else {
            report(ProblemKind::Missing, true, "no run has an in-sync copy of it".into());
            return Ok(());
        };
        let has_same_end = |it: &Copy<'_>| {
            (it.log.last_epoch, it.log.end_offset) == (best.log.last_epoch, best.log.end_offset)
        };
        let mut intact = None;
        for (rank, copy) in copies.iter().enumerate() {
            let has_records = has_same_end(copy) || copy.log.end_offset > best.log.start_offset;
            if has_records && (need == Need::Listing || is_intact(set, copy)?) {
                intact = Some((rank, *copy));
                break;
            }
        }
        let (rank, copy) = intact.unwrap_or((copies.len(), best));
        // A copy has the records of every copy that it equals or beats.
        let equalled = copies
            .iter()
            .enumerate()
            .filter(|(other, it)| *other >= rank || has_same_end(it) && has_same_end(&copy));
        let newest = equalled.map(|(_, it)| it.run).max_by_key(|it| it.started());
        let mut rest = None;
        if let Some(newest) = newest.filter(|_| intact.is_some()) {
            let (time, is_outdated) = (newest.started(), set.is_outdated(newest));
            if !has_same_end(&copy) {
                let mut detail = format!(
                    "its newest intact copy is from {time} and ends at offset {}; a corrupt one \
                     ends at {}",
                    copy.log.end_offset, best.log.end_offset
                );
                if is_outdated {
                    rest = Some(best);
                    detail += &format!("; {}", losses(set, &best, copy.log.end_offset));
                }
                report(ProblemKind::Old, is_outdated, detail);
            } else if set.has_corrupt_run_after(newest.part, time) {
                let detail = format!("its copy is from {time}, and a later run is corrupt");
                report(ProblemKind::Old, true, detail);
            } else if copy.is_unproven {
                let detail = format!(
                    "its copy is from {time}, too many controller failovers ago to prove that no \
                     restore lies between"
                );
                report(ProblemKind::Old, true, detail);
            } else if is_outdated {
                report(ProblemKind::Old, false, format!("no run has copied it since {time}"));
            }
        } else {
            let detail = format!("no copy is intact; {}", losses(set, &best, 0));
            report(ProblemKind::Damaged, true, detail);
        }
        let choice = Choice {
            copy,
            rest,
            start_offset: copy.log.start_offset.max(best.log.start_offset),
            end_offset: best.log.end_offset,
            leader_epoch: set.end_of(id).leader_epoch - rank as i32,
            complete_until: intact.and(newest).map(|it| it.started()),
        };
        self.choices.insert(id.clone(), choice);
        let mut own = copies[1..].iter().filter(|it| it.run.part == best.run.part);
        let partition = &set.image.partitions[id];
        if let Some(it) = own.find(|it| it.log.has_given_up_records(partition, &[best.log])) {
            self.warnings.push(format!(
                "an unclean election may have given up records of {id} that the run from {} has; \
                 to restore those, use --before {}",
                it.run.started(),
                it.run.started() + SignedDuration::from_millis(1)
            ));
        }
        Ok(())
    }

    /// Fails if a restore would lose something that was backed up, or that no run has.
    pub fn check_nothing_is_lost(&self) -> Result<()> {
        let lost = Vec::from_iter(self.problems.iter().filter(|it| it.loses_data));
        match lost.is_empty() {
            true => Ok(()),
            false => {
                let names = Vec::from_iter(lost.iter().map(|it| it.subject()));
                Err(Error::DataLoss { what: name_some(&names) })
            }
        }
    }

    /// Apart from the problems, every retained record that was acknowledged before it is restored.
    pub fn complete_until(&self) -> Timestamp {
        let times = self.choices.values().filter_map(|it| it.complete_until);
        times.fold(self.set.started, Timestamp::min)
    }

    pub fn summary(&self) -> Summary {
        let set = self.set;
        let name = |part: usize| set.store.parts[part].name();
        let corrupt = set.store.corrupt_files().into_iter().map(|it| it.to_string());
        let sizes = self.choices.values().map(|it| it.bytes());
        let only_in_bucket = self.only_in_bucket();
        let tiered = (!only_in_bucket.is_empty()).then(|| {
            format!(
                "only the bucket of tiered storage has the offsets of {}",
                name_some(&only_in_bucket)
            )
        });
        Summary {
            id: set.id.simple().to_string()[..12].to_owned(),
            cluster_id: set.cluster_id.to_string(),
            parts: set.newest_runs().map(|it| (name(it.part), it.started().to_string())).collect(),
            topics: set.image.topics.len(),
            partitions: set.image.partitions.len(),
            log_bytes: sizes.fold(0, u64::saturating_add),
            complete_until: self.complete_until().to_string(),
            warnings: self.warnings.iter().cloned().chain(corrupt).chain(tiered).collect(),
            problems: self.problems.clone(),
            only_in_bucket,
        }
    }

    fn only_in_bucket(&self) -> Vec<TieredOffsets> {
        let image = &self.set.image;
        let ranges = self.choices.iter().filter_map(|(id, choice)| {
            let tier = image.tier_of(image.topics.get(&id.topic)?.id, id.partition)?;
            (tier.start_offset < choice.start_offset).then(|| TieredOffsets {
                topic: id.topic.to_string(),
                partition: id.partition,
                start_offset: tier.start_offset,
                end_offset: choice.start_offset,
            })
        });
        ranges.collect()
    }

    /// Reads the newest run of each part, and whatever else a restore would use. The inner error says
    /// that these runs are corrupt or incomplete.
    pub fn verify(
        set: &'a BackupSet,
        progress: &dyn Fn(usize, usize),
    ) -> Result<(Self, Result<()>)> {
        let selection = Self::new(set, |_| Need::Contents, progress)?;
        let mut corrupt = Vec::new();
        for &(part, time) in set.corrupt_runs.iter().filter(|it| set.later_runs(it.0, it.1) == 0) {
            corrupt.extend(set.store.parts[part].read_run(time).err());
        }
        let current = set.newest_runs().filter(|it| set.later_runs(it.part, it.started()) == 0);
        let current = Vec::from_iter(current);
        for run in &current {
            for object in run.manifest.objects_with(&run.logs) {
                match set.store.check(run.part, &object) {
                    Err(error @ Error::Corrupt { .. }) => corrupt.push(error),
                    checked => drop(checked?),
                }
            }
        }
        let is_current = |it: &Copy<'_>| set.later_runs(it.run.part, it.run.started()) == 0;
        let ids = saved_partitions(&set.image).map(|(_, it)| &it.id);
        let absent = Vec::from_iter(ids.filter(|id| !set.copies_of(id).iter().any(is_current)));
        let (others, whole) = (corrupt.len().saturating_sub(1), selection.check_nothing_is_lost());
        let verdict = match corrupt.into_iter().next() {
            Some(first) => Err(Error::Damaged {
                first: first.into(),
                others: match others {
                    0 => String::new(),
                    _ => format!(" (and {})", count_with_noun(others, "other file")),
                },
                outcome: match whole {
                    Ok(()) => "a restore would use other copies",
                    Err(_) => "a restore would lose data",
                },
            }),
            None if !absent.is_empty() => Err(Error::Incomplete { partitions: name_some(&absent) }),
            None => whole,
        };
        Ok((selection, verdict))
    }
}

fn is_intact(set: &BackupSet, copy: &Copy<'_>) -> Result<bool> {
    for object in copy.log.objects() {
        if unless_corrupt(set.store.find(copy.run.part, object))?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Describes the offsets from `start_offset` on in the pieces that no part has intact.
fn losses(set: &BackupSet, copy: &Copy<'_>, start_offset: i64) -> String {
    let mut ranges: Vec<(i64, i64)> = Vec::new();
    for segment in &copy.log.segments {
        let mut from = segment.base_offset;
        for piece in &segment.pieces {
            let to = piece.last_batch.next_offset;
            match ranges.last_mut() {
                _ if to <= start_offset || set.store.find(copy.run.part, &piece.object).is_ok() => {
                }
                Some(last) if last.1 == from => last.1 = to,
                _ => ranges.push((from.max(start_offset), to)),
            }
            from = to;
        }
    }
    let ranges = list(ranges.iter().map(|(from, to)| format!("[{from}, {to})")));
    match ranges.is_empty() {
        true => format!("the transactions that are open at offset {start_offset} are aborted"),
        false => format!("offsets {ranges} are lost, and the transactions around them are aborted"),
    }
}
