//! Marks the code that recovers from a fault, so that the simulation can report what it reached.
//!
//! Without the feature `possible`, [`reach`] is compiled out.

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
            /// Every path, with its name.
            pub const ALL: &[(Self, &str)] = &[$((Self::$path, $name),)+];
        }
    };
}

recovery_paths! {
    /// Recovery truncated a log at an incomplete batch.
    TornTail = "torn-tail",
    /// Recovery found a segment that ends before the next one starts.
    SegmentGap = "segment-gap",
    /// Recovery completed the swap of a cleaned or repaired segment.
    InterruptedSwap = "interrupted-swap",
    /// Startup found the copy of a move between log directories.
    InterruptedMove = "interrupted-move",
    /// A follower truncated records that its leader lacks.
    Divergence = "divergence",
    /// A follower started again at its leader's log start offset.
    OutOfRange = "out-of-range",
    /// A follower started again because it had missed removed tombstones or markers.
    MissedPurge = "missed-purge",
    /// A follower halted instead of truncating.
    Halt = "halt",
    /// A halted follower copied the end of its log to a stray.
    SuffixKeptAsStray = "suffix-kept-as-stray",
    /// A stray became the log of its replica again.
    StrayReturned = "stray-returned",
    /// A log that did not open became a stray.
    CorruptLogSetAside = "corrupt-log-set-aside",
    /// The scrubber found corruption.
    ScrubberFinding = "scrubber-finding",
    /// A corrupt range was overwritten with a copy of the same size.
    RepairInPlace = "repair-in-place",
    /// A segment was rewritten to replace a corrupt range.
    RepairByRewrite = "repair-by-rewrite",
    /// A stray supplied the copy of a corrupt range.
    RepairFromStray = "repair-from-stray",
    /// A replica went offline.
    ReplicaOffline = "replica-offline",
    /// A replica whose log was lost started with an empty one.
    LostLogReplaced = "lost-log-replaced",
    /// A lost replica stayed offline because its copy would not fit.
    CopyDeferred = "copy-deferred",
    /// An incomplete copy of a lost replica was deleted to free space.
    CopyDropped = "copy-dropped",
    /// A log directory became full.
    DirectoryFull = "directory-full",
    /// A running broker took a failed log directory offline.
    DirectoryOffline = "directory-offline",
    /// A leader started with an empty log after an operator had accepted the loss.
    AcceptedLoss = "accepted-loss",
    /// A leader was elected by comparing logs after an unclean shutdown.
    UncleanRecovery = "unclean-recovery",
    /// A batch was rejected because its predecessor had been.
    OvertakingBatch = "overtaking-batch",
    /// A replica of a lost broker was replaced without a command.
    Healed = "healed",
}

/// One bit for each path.
#[cfg(feature = "possible")]
static REACHED: AtomicU64 = AtomicU64::new(0);

const _: () = assert!(RecoveryPath::ALL.len() <= 64);

/// Records that this process has taken `path`.
#[inline]
pub fn reach(_path: RecoveryPath) {
    #[cfg(feature = "possible")]
    REACHED.fetch_or(1 << _path as u64, Relaxed);
}

#[cfg(feature = "possible")]
impl RecoveryPath {
    /// Whether this process has taken the path.
    pub fn was_reached(self) -> bool {
        REACHED.load(Relaxed) & 1 << self as u64 != 0
    }
}
