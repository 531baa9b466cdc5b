//! Decides whether a replica fits into a log directory before it is re-replicated or moved there.

use std::path::{Path, PathBuf};

use metadata::healing::free_space_margin;
use partition_log::{DiskSpace, reserve};
use util::words;

/// Re-replicating a lost log must leave the disk size divided by this number free, so that the
/// other logs can grow.
const REPAIR_MARGIN_SHARE: u64 = 10;

/// Why a log is being copied into a log directory, which determines how much space must stay free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogCopyPurpose {
    /// Re-replicating a lost log. A tenth of the disk and the reserved space must stay free.
    Repair { reserved_bytes: u64 },
    /// A replica move that an operator requested. The move must leave free the same headroom that a
    /// full log directory must regain before it accepts writes again.
    Move,
    /// The next records of a replica that is catching up. Below this margin, the replica is deleted
    /// to leave the space to the in-sync replicas.
    Continue,
    /// Copying records to or from a stray. No extra space must stay free, because the original
    /// records are removed afterwards.
    Stray,
}

/// The error for a log that does not fit into a log directory. Callers append the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it needs {}, but log directory {} can spare only {}",
    words::bytes(*.needed_bytes),
    .directory.display(),
    words::bytes(*.spare_bytes)
)]
pub struct NoSpace {
    directory: PathBuf,
    needed_bytes: u64,
    spare_bytes: u64,
}

/// The disk space in one log directory that is still available for copying logs into it.
#[derive(Debug)]
pub(super) struct SpaceBudget {
    directory: PathBuf,
    /// The available bytes, or `None` if not even an empty log may be added.
    spare_bytes: Option<u64>,
}

impl SpaceBudget {
    /// Computes the space available for copying logs: the disk's free bytes, minus the safety
    /// margin for `purpose`, minus `promised_bytes` (the space that copies in progress still need).
    pub(super) fn new(
        directory: &Path,
        disk: DiskSpace,
        purpose: LogCopyPurpose,
        promised_bytes: u64,
    ) -> Self {
        let margin_bytes = match purpose {
            LogCopyPurpose::Repair { reserved_bytes } => {
                disk.total_bytes / REPAIR_MARGIN_SHARE + reserve::size_bytes(disk, reserved_bytes)
            }
            LogCopyPurpose::Move => reserve::resume_headroom_bytes(disk),
            LogCopyPurpose::Continue => free_space_margin(disk.total_bytes) / 2,
            LogCopyPurpose::Stray => 0,
        };
        let spare_bytes = match disk.total_bytes {
            // The disk's free space is unknown, so set no limit and rely on writes failing.
            0 => Some(u64::MAX),
            _ => disk.free_bytes.checked_sub(margin_bytes.saturating_add(promised_bytes)),
        };
        Self { directory: directory.to_owned(), spare_bytes }
    }

    /// Creates a disk space budget with nothing available, for a full log directory.
    pub(super) fn exhausted(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), spare_bytes: None }
    }

    pub(super) fn spare_bytes(&self) -> Option<u64> {
        self.spare_bytes
    }

    pub(super) fn try_reserve(&mut self, bytes: u64) -> Result<(), NoSpace> {
        let remaining = self.spare_bytes.and_then(|it| it.checked_sub(bytes));
        self.spare_bytes = Some(remaining.ok_or_else(|| NoSpace {
            directory: self.directory.clone(),
            needed_bytes: bytes,
            spare_bytes: self.spare_bytes.unwrap_or(0),
        })?);
        Ok(())
    }
}

/// The candidate log directories that get the replicas of a reassignment: those that can spare at
/// least half as much as the best one.
pub(super) fn roomy_among(budgets: &[SpaceBudget], mut candidates: Vec<usize>) -> Vec<usize> {
    let most = candidates.iter().map(|at| budgets[*at].spare_bytes).max().flatten();
    candidates.retain(|at| budgets[*at].spare_bytes >= most.map(|it| it / 2));
    candidates
}

/// Reserves `bytes` in the first candidate log directory with enough space, and returns its index
/// into `budgets`. The error names the candidate with the most space.
pub(super) fn reserve_in_first_fitting(
    budgets: &mut [SpaceBudget],
    candidates: &[usize],
    bytes: u64,
) -> Result<usize, NoSpace> {
    let mut errors = Vec::new();
    for at in candidates {
        match budgets[*at].try_reserve(bytes) {
            Ok(()) => return Ok(*at),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.into_iter().max_by_key(|it| it.spare_bytes).expect("there is a candidate"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPAIR: LogCopyPurpose = LogCopyPurpose::Repair { reserved_bytes: 0 };

    fn budget(
        directory: &str,
        free_bytes: u64,
        purpose: LogCopyPurpose,
        promised_bytes: u64,
    ) -> SpaceBudget {
        let disk = DiskSpace { total_bytes: 1000, free_bytes };
        SpaceBudget::new(Path::new(directory), disk, purpose, promised_bytes)
    }

    #[test]
    fn each_copy_purpose_leaves_its_own_free_space_margin() {
        for (purpose, promised_bytes, largest) in [
            (REPAIR, 0, 320),
            (REPAIR, 300, 20),
            (LogCopyPurpose::Repair { reserved_bytes: 20 }, 0, 300),
            (LogCopyPurpose::Repair { reserved_bytes: 1 << 20 }, 0, 289),
            (LogCopyPurpose::Move, 70, 100),
            (LogCopyPurpose::Continue, 0, 370),
            (LogCopyPurpose::Stray, 0, 420),
        ] {
            let mut budget = budget("/a", 420, purpose, promised_bytes);
            assert!(budget.try_reserve(largest + 1).is_err(), "{purpose:?}");
            assert_eq!(budget.try_reserve(largest), Ok(()), "{purpose:?}");
            assert!(budget.try_reserve(1).is_err(), "{purpose:?}");
        }
    }

    #[test]
    fn no_copy_fits_below_the_margin_and_any_fits_if_the_disk_size_is_unknown() {
        assert!(budget("/a", 99, REPAIR, 0).try_reserve(0).is_err());
        assert!(SpaceBudget::exhausted(Path::new("/a")).try_reserve(0).is_err());
        let unknown = DiskSpace { total_bytes: 0, free_bytes: 0 };
        assert_eq!(
            SpaceBudget::new(Path::new("/a"), unknown, REPAIR, 5).try_reserve(1 << 40),
            Ok(())
        );
    }

    #[test]
    fn copies_overflow_to_the_next_directory_until_none_has_space() {
        let mut budgets = [budget("/a", 500, REPAIR, 0), budget("/b", 450, REPAIR, 0)];
        assert_eq!(reserve_in_first_fitting(&mut budgets, &[1, 0], 300), Ok(1));
        assert_eq!(reserve_in_first_fitting(&mut budgets, &[1, 0], 300), Ok(0));
        let error = reserve_in_first_fitting(&mut budgets, &[0, 1], 20 << 20).unwrap_err();
        let expected = "it needs 21 MB, but log directory /a can spare only 100 B";
        assert_eq!(error.to_string(), expected);
    }
}
