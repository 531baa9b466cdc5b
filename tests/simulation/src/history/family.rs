//! Defines fault families: groups of generated scenarios that each target one kind of failure.

use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;
use mutants::Mutant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FaultFamily {
    /// Power cuts around the segment rolls of compacted topics.
    Roll,
    /// Outdated logs come back into use, from `-stray` directories or restored disks, after the
    /// other replicas have compacted tombstones away.
    Return,
    /// New producers pipeline their first batches through outages and failovers.
    Pipeline,
    /// Log directories fail or go missing, including with unreplicated topics and during replica
    /// moves.
    Directories,
    /// Brokers crash repeatedly around a power cut.
    Overlap,
    /// Unclean elections among four brokers, with a minimum ISR of 1.
    Unclean,
    /// Batches are corrupted on several running replicas.
    Corruption,
    /// The power fails at a random disk operation during a segment roll, a compaction or a move
    /// between log directories.
    CrashPoint,
    /// Brokers stay down for about the timeout after which the controller reassigns their replicas.
    Healing,
    /// Any byte of any file of one broker changes. That broker then becomes the leader.
    AnyByte,
    /// Reads fail at any place in any file of one broker, which then becomes the leader.
    BadSector,
    /// Quick leader changes in a partition that is almost idle, so that epochs have no records.
    IdleEpochs,
    /// Links among the controllers drop packets or refuse connections, and standbys are rolled back.
    Links,
    /// Share groups consume a topic through failures, reassignments, changed settings and recoveries.
    Queue,
    /// A mirror copies topics within the cluster, stops, resumes and is promoted.
    Mirror,
    /// All servers lose power in turn or are killed, and one broker returns late or gets stuck.
    Outage,
    /// Tiered topics meet faults of the bucket, lost disks, deletions and metadata recoveries.
    Tier,
    /// The threads of a streams application join and leave while servers and links fail.
    Streams,
    /// Brokers' clocks or files differ, or a follower misses a lowered retention. Then leaders fail.
    Retention,
}

impl FaultFamily {
    /// The fault families (groups of generated scenarios) that are enabled by default. All others
    /// are experimental, and need `--family`.
    pub const ON: &[Self] = &[
        Self::Roll,
        Self::Return,
        Self::Pipeline,
        Self::Directories,
        Self::Overlap,
        Self::Unclean,
        Self::Corruption,
        Self::CrashPoint,
        Self::Healing,
        Self::AnyByte,
        Self::BadSector,
        Self::IdleEpochs,
        Self::Links,
        Self::Queue,
        Self::Mirror,
        Self::Outage,
        Self::Tier,
        Self::Streams,
        Self::Retention,
    ];

    /// The mutants that this family's seeds must detect.
    pub fn mutants(self) -> &'static [Mutant] {
        match self {
            Self::Roll => &[Mutant::TrustCompactedGap],
            Self::Return => &[Mutant::ResumeAfterPurge],
            Self::Pipeline => &[Mutant::ForgetRejectedBatch, Mutant::AcceptGapAfterFailover],
            Self::Directories => &[
                Mutant::ElectOfflineReplica,
                Mutant::KeepAcceptedLoss,
                Mutant::ReplaceUnopened,
                Mutant::RepairWithoutSpace,
            ],
            Self::Overlap => &[Mutant::ForgetLastKnownElr],
            Self::Unclean => &[Mutant::TruncateCommitted],
            Self::Corruption => &[Mutant::TruncateCorrupt],
            Self::CrashPoint => &[Mutant::SwapBeforeSync],
            Self::Healing => {
                &[Mutant::HealWithoutDelay, Mutant::KeepLostTarget, Mutant::CopyFillsDisk]
            }
            Self::AnyByte => &[Mutant::TrustBatchEpoch],
            Self::BadSector => &[Mutant::SkipUnreadableBlock],
            Self::IdleEpochs => &[Mutant::RankDeposedLeader],
            Self::Links => &[
                Mutant::RenewLeaseWithoutMajority,
                Mutant::IgnoreLogReversion,
                Mutant::KeepSuspicion,
                Mutant::OutliveLease,
            ],
            Self::Queue => &[
                Mutant::ConfirmBeforeWrite,
                Mutant::StartOffsetNotStored,
                Mutant::GapCountsAsDone,
                Mutant::AcceptStaleShareLeader,
                Mutant::RepeatInitialization,
                Mutant::TrimBeforeReplication,
                Mutant::DeliverAborted,
                Mutant::ForgetShareWakeUp,
                Mutant::EpochEndsLocks,
            ],
            Self::Mirror => &[
                Mutant::MirrorSkipsComparison,
                Mutant::MirrorIgnoresStaleness,
                Mutant::MirrorAppendsUnconditionally,
                Mutant::OffsetsBeforeRecords,
                Mutant::PromoteWithoutAborts,
                Mutant::ReplayIgnoresBarrier,
                Mutant::CleanerDropsBarrier,
                Mutant::MirrorResumesAfterRecovery,
            ],
            Self::Outage => &[
                Mutant::AwaitOnlyCandidates,
                Mutant::AwaitSlowBroker,
                Mutant::DistrustTornWrite,
                Mutant::KeepSpareLogs,
            ],
            Self::Tier => &[
                Mutant::UploadAboveLso,
                Mutant::DeleteLocalBeforeCommit,
                Mutant::OmitLaterAborts,
                Mutant::BucketErrorIsOutOfRange,
                Mutant::LeadBehindTier,
                Mutant::TrustRecoveredTier,
                Mutant::ShareFollowsLocalStart,
                Mutant::TrustLeaderClock,
                Mutant::JoinWithoutSnapshot,
                Mutant::IgnoreOwner,
            ],
            Self::Streams => &[Mutant::AssignTaskBeforeRevocation, Mutant::AcceptFormerTaskOwner],
            Self::Retention => {
                &[Mutant::ExpireAlone, Mutant::KeepOwnDefaults, Mutant::FollowAnyDeletion]
            }
        }
    }

    pub fn for_mutant(mutant: Mutant) -> Option<Self> {
        Self::value_variants().iter().copied().find(|it| it.mutants().contains(&mutant))
    }

    /// The names of the coverage events that show that a run has exercised this fault family.
    pub fn coverage_events(self) -> &'static [&'static str] {
        match self {
            Self::Roll => &["segment-gap"],
            Self::Return => &["missed-purge", "stray-returned"],
            Self::Pipeline => &["overtaking-batch", "pipelined-failover"],
            Self::Directories => &["replica-offline", "directory-offline"],
            Self::Overlap => &["kill+power-cut", "kill+power-cut-during"],
            Self::Unclean => &["unclean-election"],
            Self::Corruption => &["repair-in-place", "repair-by-rewrite"],
            Self::CrashPoint => &["interrupted-swap", "interrupted-move"],
            Self::Healing => &["healed"],
            Self::AnyByte => &["any-byte"],
            Self::BadSector => &["bad-sector"],
            Self::IdleEpochs => &["epoch-confirmed"],
            Self::Links => &["drop", "refuse", "roll-back", "distance"],
            Self::Queue => &["redelivery", "leader-kept", "queue-recovered"],
            Self::Mirror => &["caught-up", "failover"],
            Self::Outage => &["unclean-recovery"],
            Self::Tier => &["read-from-tier"],
            Self::Streams => &["task-revoked", "standby-task"],
            Self::Retention => &["clock", "terminate"],
        }
    }
}

impl Display for FaultFamily {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("every family has a name").get_name())
    }
}
