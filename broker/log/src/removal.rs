//! The single path through which records are deleted from disk.
//!
//! Every function that deletes or shortens a file of records takes a [`RemovalPermit`] token. Creating
//! that token requires a [`RemovalReason`], which is logged. The other functions of the `disk` module
//! reject files of records. A source lint test keeps the rest of the broker from deleting such
//! files directly.

use std::fmt;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    RetentionTime,
    RetentionSize,
    DeleteRecords,
    /// A coordinator has written its whole state again, after these records.
    Rewritten,
    /// A follower adopts the log start offset of its leader.
    LeaderLogStart,
    /// The leader has deleted all of a follower's offsets, but the follower's retention keeps some.
    DeletedOnlyByLeader,
    /// The partition's tier has these records.
    Tiered,
    /// The start of the partition's tier has passed these records, or the tier was deleted.
    TierStart,
    /// The log does not continue the tier, and may have records that the tier lacks.
    DisplacedByTier,
    /// A mirrored log adopts the log start offset of its source.
    SourceLogStart,
    /// The records are below the log start offset, which was advanced earlier.
    BelowLogStart,
    Compaction,
    /// Recovery found an incomplete batch above the recovery point.
    TornTail,
    /// An append failed after writing only part of its data, and was not acknowledged.
    FailedAppend,
    /// This follower's log diverges from the leader's, in records that are not known to be
    /// committed.
    Diverged,
    /// Like [`Self::Diverged`], but the high watermark may be outdated, as after a power failure.
    DivergedUnproven,
    /// A segment whose file cannot be opened was replaced with another replica's copy.
    Unreadable,
    /// Corrupt bytes were durably replaced with another replica's copy.
    Repaired,
    /// The leader has removed tombstones or markers that this follower never fetched, so the
    /// follower fetches the whole log again.
    MissedPurge,
    /// The records were durably copied to a stray.
    KeptAsStray,
    /// A stray is removed, because its records were durably restored to their partition's log.
    Restored,
    TopicDeleted,
    Reassigned,
    /// The log was moved: a durable copy of it exists in another log directory.
    Moved,
    /// An operator ran `janus strays delete`.
    Operator,
    /// The log's directory is removed because it contains no records.
    Empty,
    /// Cleanup after an earlier broker process, which stopped while deleting or copying a log.
    Interrupted,
    /// Enough replicas have verified their copies of these retired records.
    Replicated,
    /// Retired records that the partition never committed have reached their limit of time or space.
    Spare,
}

impl RemovalReason {
    /// Whether the records are retired instead of deleted, because the broker can only presume that
    /// they are uncommitted, or intact on another replica.
    pub(crate) fn retires(self) -> bool {
        matches!(
            self,
            Self::Diverged
                | Self::DivergedUnproven
                | Self::TornTail
                | Self::Unreadable
                | Self::DeletedOnlyByLeader
                | Self::DisplacedByTier
        )
    }
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RetentionTime => "retention.ms exceeded",
            Self::RetentionSize => "retention.bytes exceeded",
            Self::DeleteRecords => "DeleteRecords request",
            Self::Rewritten => "the coordinator has rewritten its state",
            Self::LeaderLogStart => "the leader's log start offset moved",
            Self::DeletedOnlyByLeader => "the leader has deleted them; kept as a retired log",
            Self::Tiered => "the tier has them",
            Self::TierStart => "deleted from the tier",
            Self::DisplacedByTier => "the log does not continue the tier; kept as a stray",
            Self::SourceLogStart => "the source of the mirror has deleted them",
            Self::BelowLogStart => "below the log start offset",
            Self::Compaction => "compaction",
            Self::TornTail => "incomplete batch after an unclean shutdown",
            Self::FailedAppend => "failed append",
            Self::Diverged | Self::DivergedUnproven => "diverged from the leader",
            Self::Unreadable => "unreadable, and replaced with another replica's copy",
            Self::Repaired => "replaced with another replica's copy",
            Self::MissedPurge => "the leader has removed tombstones or markers beyond its end",
            Self::KeptAsStray => "kept as a stray",
            Self::Restored => "restored to its partition",
            Self::TopicDeleted => "the topic was deleted",
            Self::Reassigned => "the replica was reassigned",
            Self::Moved => "moved to another log directory",
            Self::Operator => "requested by an operator",
            Self::Empty => "it contains no records",
            Self::Interrupted => "left by an interrupted deletion or copy",
            Self::Replicated => "enough replicas have these records",
            Self::Spare => "never committed, and too old or in the way of live replicas",
        })
    }
}

/// The range of records that a removal covers.
pub(crate) enum RemovalExtent {
    /// The records in the offset range `[start, end)`.
    Offsets(i64, i64),
    /// The records that compaction removes between these two offsets.
    Superseded(i64, i64),
    /// Only the corrupt bytes of the segment that spans the offsets `[start, end)`.
    Corrupt(i64, i64),
    /// All records from this offset on.
    From(i64),
    /// The bytes of one segment file from this position on.
    Bytes(u32),
    All,
}

impl fmt::Display for RemovalExtent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offsets(from, to) => write!(f, "offsets [{from}, {to})"),
            Self::Superseded(from, to) => write!(f, "superseded records in [{from}, {to})"),
            Self::Corrupt(from, to) => write!(f, "corrupt bytes in [{from}, {to})"),
            Self::From(offset) => write!(f, "everything from offset {offset}"),
            Self::Bytes(position) => write!(f, "everything from byte {position}"),
            Self::All => f.write_str("all"),
        }
    }
}

/// A token that functions require before they delete records. Creating it logs the removal and its
/// reason.
#[derive(Debug)]
pub(crate) struct RemovalPermit {
    reason: RemovalReason,
}

impl RemovalPermit {
    pub(crate) fn log_and_issue(path: &Path, extent: RemovalExtent, reason: RemovalReason) -> Self {
        tracing::info!("removing {extent} of {}: {reason}", path.display());
        Self { reason }
    }

    pub(crate) fn reason(&self) -> RemovalReason {
        self.reason
    }
}

/// Whether the file holds records, so that changing it requires a [`RemovalPermit`]. A `.deleted` file is
/// exempt, because renaming it already required one.
pub(crate) fn is_record_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log" || extension == "truncated")
}
