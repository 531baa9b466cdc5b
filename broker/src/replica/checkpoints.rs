//! What Kafka's checkpoint files in a log directory say of each replica, by topic and partition.
//!
//! A deleted topic and a new one may have the same name. So the entry of a name is removed, durably, before a
//! new log of that name is made. The entry of a replica that does not open stays: it proves that there were
//! records.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use metadata::{TopicPartition, Uuid};
use mutants::Mutant;
use partition_log::checkpoint::CheckpointError;
use partition_log::stray::Summary;
use partition_log::{HighWatermarks, Log, StorageError, checkpoint};

/// Topic and partition, as the files name them.
pub(super) type Name = (String, i32);

pub(super) fn name_of(id: &TopicPartition) -> Name {
    (id.topic.to_string(), id.partition)
}

/// What is kept of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kept {
    pub(super) high_watermark: i64,
    pub(super) recovery_point: i64,
    pub(super) log_start_offset: i64,
    /// Up to where the log was compacted.
    pub(super) cleaned_offset: Option<i64>,
}

impl Kept {
    /// There were records once; how many is unknown.
    const LOST: Self =
        Self { high_watermark: 0, recovery_point: -1, log_start_offset: 0, cleaned_offset: None };

    /// For a log without checkpoints. Recovery must not mistake the gaps of compaction for lost data.
    pub(super) fn unknown(summary: &Summary) -> Self {
        Self { recovery_point: summary.active_base_offset, ..Self::default() }
    }

    pub(super) fn of(log: &Log, high_watermark: i64) -> Self {
        Self {
            high_watermark,
            recovery_point: log.recovery_point(),
            log_start_offset: log.log_start_offset(),
            cleaned_offset: log.cleaned_offset(),
        }
    }
}

/// A file, and what it says of a replica.
type File = (&'static str, fn(&Kept) -> Option<i64>);

const FILES: [File; 4] = [
    (checkpoint::HIGH_WATERMARKS, |kept| Some(kept.high_watermark)),
    (checkpoint::RECOVERY_POINTS, |kept| Some(kept.recovery_point)),
    (checkpoint::LOG_START_OFFSETS, |kept| Some(kept.log_start_offset).filter(|it| *it > 0)),
    (checkpoint::CLEANER_OFFSETS, |kept| kept.cleaned_offset),
];

/// One of `log.dirs`.
pub struct LogDirectory {
    pub path: PathBuf,
    pub id: Uuid,
    /// The epoch of the broker that stopped cleanly here, -1 where Apache Kafka wrote none. No log needs recovery then.
    pub clean_epoch: Option<i64>,
    /// No broker has served from it yet. It may replace a lost disk, and cannot say which replicas that had.
    pub(super) is_new: bool,
    /// The ids of all of `log.dirs` when the broker last ran with this directory.
    pub(super) last_log_dirs: Option<Vec<Uuid>>,
    high_watermarks: Mutex<HighWatermarks>,
    contents: Mutex<Contents>,
}

struct Contents {
    kept: BTreeMap<Name, Kept>,
    /// Which of [`FILES`] have to be written anew.
    stale: [bool; FILES.len()],
    /// Nothing is written yet: a file would say that the directory is not new, and that all replicas that it does not
    /// name never were here.
    held_back: bool,
}

impl LogDirectory {
    /// Reads what an earlier run left.
    pub fn read(path: PathBuf, id: Uuid) -> Result<Self, CheckpointError> {
        let offsets = |name| checkpoint::read(&path, name);
        let clean_epoch = checkpoint::clean_shutdown(&path)?;
        let mut kept: BTreeMap<Name, Kept> = BTreeMap::new();
        for (name, offset) in offsets(checkpoint::HIGH_WATERMARKS)? {
            kept.entry(name).or_default().high_watermark = offset;
        }
        for (name, offset) in offsets(checkpoint::RECOVERY_POINTS)? {
            kept.entry(name).or_default().recovery_point = offset;
        }
        for (name, offset) in offsets(checkpoint::LOG_START_OFFSETS)? {
            kept.entry(name).or_default().log_start_offset = offset;
        }
        // Without it, compaction begins anew.
        for (name, offset) in offsets(checkpoint::CLEANER_OFFSETS).unwrap_or_default() {
            kept.entry(name).or_default().cleaned_offset = Some(offset);
        }
        let is_new = !path.join(checkpoint::HIGH_WATERMARKS).exists();
        Ok(Self {
            clean_epoch,
            is_new,
            last_log_dirs: checkpoint::read_log_dirs(&path),
            high_watermarks: Mutex::new(HighWatermarks::read(&path)?),
            contents: Mutex::new(Contents { kept, stale: [true; FILES.len()], held_back: is_new }),
            path,
            id,
        })
    }

    /// Takes the mark of a clean stop away: from now on, only another clean stop makes one. Call it before the first
    /// log is opened, and not earlier: a start that fails before that has changed nothing.
    pub fn begin(&self) -> Result<(), StorageError> {
        checkpoint::clear_clean_shutdown(&self.path)
    }

    /// Has the files written from now on. Call it once the broker knows from the metadata which replicas belong here, and
    /// has looked for each.
    pub(super) fn release(&self) {
        self.lock().held_back = false;
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no panic under this lock")
    }

    pub(super) fn path_of(&self, (topic, partition): &Name) -> PathBuf {
        self.path.join(format!("{topic}-{partition}"))
    }

    pub(super) fn high_watermarks(&self) -> MutexGuard<'_, HighWatermarks> {
        self.high_watermarks.lock().expect("no panic under this lock")
    }

    /// Records `log.dirs`. That erases the evidence of a missing directory, so the entries of lost replicas are made
    /// durable first.
    pub(super) fn record_log_dirs(&self, ids: &[Uuid]) -> Result<(), StorageError> {
        if self.last_log_dirs.as_deref() == Some(ids) {
            return Ok(());
        }
        self.write(Vec::new)?;
        checkpoint::sync(&self.path)?;
        checkpoint::write_log_dirs(&self.path, ids)
    }

    pub(super) fn kept(&self, name: &Name) -> Option<Kept> {
        self.lock().kept.get(name).copied()
    }

    /// Takes over what replicas say of themselves, and writes the files that this changes.
    ///
    /// They are asked under the lock that [`LogDirectory::forget`] takes: a replica that is removed meanwhile
    /// does not get its entry back.
    pub(super) fn write(
        &self,
        replicas: impl FnOnce() -> Vec<(Name, Kept)>,
    ) -> Result<(), StorageError> {
        let mut contents = self.lock();
        for (name, now) in replicas() {
            let before = contents.kept.insert(name, now);
            contents.compare(before.as_ref(), Some(&now));
        }
        contents.write(&self.path)
    }

    /// Remembers that replicas whose directories are missing may have had records.
    pub(super) fn keep_lost(&self, mut names: Vec<Name>) -> Result<(), StorageError> {
        names.retain(|name| self.kept(name).unwrap_or_default() == Kept::default());
        if names.is_empty() {
            return Ok(());
        }
        self.write(|| names.into_iter().map(|name| (name, Kept::LOST)).collect())
    }

    /// Removes the entries of some names. That is durable on return.
    pub(super) fn forget(&self, gone: impl Fn(&Name) -> bool) -> Result<(), StorageError> {
        let mut contents = self.lock();
        let removed: Vec<Kept> =
            contents.kept.extract_if(.., |name, _| gone(name)).map(|(_, kept)| kept).collect();
        removed.iter().for_each(|before| contents.compare(Some(before), None));
        if !contents.stale.contains(&true) || mutants::active(Mutant::KeepCheckpointsOfDeleted) {
            return Ok(());
        }
        contents.write(&self.path)?;
        checkpoint::sync(&self.path)
    }
}

impl Contents {
    /// Notes which files say something else now.
    fn compare(&mut self, before: Option<&Kept>, now: Option<&Kept>) {
        for ((_, says), stale) in FILES.iter().zip(&mut self.stale) {
            *stale |= before.and_then(says) != now.and_then(says);
        }
    }

    fn write(&mut self, path: &std::path::Path) -> Result<(), StorageError> {
        if self.held_back {
            return Ok(());
        }
        for ((file, says), stale) in FILES.iter().zip(&mut self.stale) {
            if *stale {
                let entries = self.kept.iter();
                let entries = entries.filter_map(|(name, kept)| Some((name, says(kept)?)));
                checkpoint::write(path, file, entries)?;
                *stale = false;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(topic: &str) -> Name {
        (topic.to_owned(), 0)
    }

    #[test]
    fn the_mark_of_a_clean_stop_is_there_until_the_next_run_begins() {
        let folder = tempfile::tempdir().expect("a folder");
        checkpoint::mark_clean_shutdown(folder.path(), 7).expect("written");
        let read = || LogDirectory::read(folder.path().to_owned(), Uuid::nil()).expect("readable");
        assert_eq!((read().clean_epoch, read().clean_epoch), (Some(7), Some(7)));
        read().begin().expect("removed");
        assert_eq!(read().clean_epoch, None);
    }

    #[test]
    fn what_is_forgotten_does_not_come_back_and_the_rest_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || {
            let directory =
                LogDirectory::read(folder.path().to_owned(), Uuid::nil()).expect("readable");
            assert_eq!(directory.clean_epoch, None);
            directory
        };
        open().write(|| vec![(name("early"), Kept::default())]).expect("held back");
        let directory = open();
        assert!(directory.is_new, "it stays new until the broker has looked");
        directory.release();
        let kept = Kept {
            high_watermark: 50,
            recovery_point: 45,
            log_start_offset: 40,
            cleaned_offset: Some(42),
        };
        let replicas = ["deleted", "kept"].map(|topic| (name(topic), kept));
        directory.write(|| replicas.to_vec()).expect("written");
        directory.keep_lost(vec![name("lost"), name("kept")]).expect("written");
        directory.forget(|it| it.0 == "deleted").expect("written");

        let directory = open();
        assert!(!directory.is_new);
        assert_eq!(directory.kept(&name("deleted")), None);
        assert_eq!(directory.kept(&name("kept")), Some(kept));
        assert_eq!(directory.kept(&name("lost")), Some(Kept::LOST));
        for (file, _) in FILES {
            let text = std::fs::read_to_string(folder.path().join(file)).expect("readable");
            assert!(text.starts_with("0\n") && !text.contains("deleted"), "{file}: {text}");
        }
    }
}
