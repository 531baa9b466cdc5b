//! Marks the code that recovers from a fault, so that the simulation can report what it reached.
//!
//! Without the feature `possible`, [`mark_reached`] is compiled out.

#[cfg(feature = "possible")]
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! recovery_paths {
    ($($(#[doc = $what:literal])+ $path:ident = $name:literal,)+) => {
        /// One way in which a server recovers from a fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RecoveryPath {
            $($(#[doc = $what])+ $path,)+
        }

        impl RecoveryPath {
            /// Every recovery code path, with its name.
            pub const ALL: &[(Self, &str)] = &[$((Self::$path, $name),)+];
        }
    };
}

recovery_paths! {
    /// Recovery truncated a log at an incomplete batch.
    TornTail = "torn-tail",
    /// Log recovery found missing offsets between two segments.
    SegmentGap = "segment-gap",
    /// Recovery completed the swap of a cleaned or repaired segment.
    InterruptedSwap = "interrupted-swap",
    /// A starting broker found the partial log left by an interrupted move between log directories.
    InterruptedMove = "interrupted-move",
    /// A follower truncated records that its leader lacks.
    Divergence = "divergence",
    /// A follower whose fetch offset was out of range restarted its log at the leader's log start
    /// offset.
    OutOfRange = "out-of-range",
    /// A follower began to refetch the whole log, because the leader had compacted away tombstones
    /// or transaction markers that the follower never fetched.
    MissedPurge = "missed-purge",
    /// A follower stopped replicating instead of truncating committed records.
    Halt = "halt",
    /// A follower saved the records that its leader lacks to a `-stray` directory.
    SuffixKeptAsStray = "suffix-kept-as-stray",
    /// A log that had been set aside in a `-stray` directory became the replica's log again.
    StrayReturned = "stray-returned",
    /// A log that failed to open was set aside in a `-stray` directory.
    CorruptLogSetAside = "corrupt-log-set-aside",
    /// The scrubber, which verifies stored batches in the background, found corruption.
    ScrubberFinding = "scrubber-finding",
    /// Corrupt bytes in a segment were overwritten in place with intact batches of the same size.
    RepairInPlace = "repair-in-place",
    /// A segment was rewritten to replace its corrupt batches.
    RepairByRewrite = "repair-by-rewrite",
    /// Corrupt batches were repaired from an old log in a `-stray` directory.
    RepairFromStray = "repair-from-stray",
    /// A scan found an index that contradicts its segment, and rebuilt it.
    IndexRebuilt = "index-rebuilt",
    /// A log's leader epochs were rebuilt from its batches.
    EpochsRebuilt = "epochs-rebuilt",
    /// A follower kept records that its leader had deleted, because its own retention disagreed.
    DeletionNotFollowed = "deletion-not-followed",
    /// A replica went offline.
    ReplicaOffline = "replica-offline",
    /// A replica whose log was lost started again with an empty log.
    LostLogReplaced = "lost-log-replaced",
    /// A replica that lost its log stayed offline, because no log directory had space to replicate
    /// it again.
    CopyDeferred = "copy-deferred",
    /// A broker freed disk space by deleting the incomplete copy of a lost log that it was
    /// re-replicating.
    CopyDropped = "copy-dropped",
    /// A log directory became full.
    DirectoryFull = "directory-full",
    /// A running broker took a failed log directory offline.
    DirectoryOffline = "directory-offline",
    /// A leader started with an empty log after an operator had accepted the loss of the
    /// partition's records.
    AcceptedLoss = "accepted-loss",
    /// A leader was elected by comparing logs after an unclean shutdown.
    UncleanRecovery = "unclean-recovery",
    /// A leader rejected a producer's batch because it had rejected that producer's previous batch.
    OvertakingBatch = "overtaking-batch",
    /// The controller automatically reassigned a replica away from a broker that stayed down.
    Healed = "healed",
    /// A follower recorded a leader epoch that has no record.
    EpochConfirmed = "epoch-confirmed",
    /// A replica flushed its log because a peer had stopped responding.
    FlushAfterStall = "flush-after-stall",
    /// A broker deleted a retired log or a stray by itself.
    RetiredLogDeleted = "retired-log-deleted",
    /// A consumer got records that only the tier has.
    ReadFromTier = "read-from-tier",
    /// A new leader whose log did not continue the tier restarted it at the tiered end.
    RestartedAtTieredEnd = "restarted-at-tiered-end",
    /// A leader committed the bucket's newest manifest, because the metadata may have been outdated.
    TierVerified = "tier-verified",
    /// A leader skipped offsets that no replica could supply, so that its uploads continue.
    GapInTier = "gap-in-tier",
}

/// A bit set of the `RecoveryPath`s that this process has executed.
#[cfg(feature = "possible")]
static REACHED: AtomicU64 = AtomicU64::new(0);

const _: () = assert!(RecoveryPath::ALL.len() <= 64);

/// Records that this process has executed the fault recovery code `path`, for the simulation's
/// coverage report.
#[inline]
pub fn mark_reached(_path: RecoveryPath) {
    #[cfg(feature = "possible")]
    REACHED.fetch_or(1 << _path as u64, Relaxed);
}

#[cfg(feature = "possible")]
impl RecoveryPath {
    /// Whether this process has executed this recovery code path.
    pub fn was_reached(self) -> bool {
        REACHED.load(Relaxed) & 1 << self as u64 != 0
    }
}
