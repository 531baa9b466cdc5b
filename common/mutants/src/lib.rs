//! Mutants: deliberate bugs that a test program can enable, to show that the checkers detect them.
//!
//! Each mutant is one `if mutants::active(..)` at the place of the bug. Two things keep them out of
//! servers. Without the feature `possible`, `active` is constant and the code is compiled out.
//! Cargo can unify that feature into any build of the workspace, so a mutant also needs a call to
//! `enable_from_environment`, which only test programs make.

mod recovery_paths;

pub use recovery_paths::{RecoveryPath, mark_reached};

/// Declares each mutant once, with its name and description.
macro_rules! mutants {
    ($($(#[doc = $what:literal])+ $mutant:ident = $name:literal,)+) => {
        /// A deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($(#[doc = $what])+ $mutant,)+ }

        /// Every mutant, with its name and description.
        pub const ALL: &[(Mutant, &str, &str)] =
            &[$((Mutant::$mutant, $name, concat!($($what),+).trim_ascii()),)+];
    };
}

mutants! {
    /// A leader acknowledges records although fewer replicas than min.insync.replicas have them.
    AcknowledgeBelowMinIsr = "acknowledge-below-min-isr",
    /// A follower truncates its log to its high watermark, not to the last offset that it shares
    /// with the leader.
    TruncateToHighWatermark = "truncate-to-high-watermark",
    /// Replicas ignore leader epochs, so a follower keeps records that its leader does not have.
    IgnoreLeaderEpoch = "ignore-leader-epoch",
    /// A fetch session forgets a partition whose records did not fit into the last response.
    ForgetLeftOutPartitions = "forget-left-out-partitions",
    /// A new leader answers ListOffsets for the latest offset before its high watermark has caught
    /// up.
    NameTheEndTooEarly = "name-the-end-too-early",
    /// A follower counts as lagging since its last fetch, even if there was nothing to fetch.
    CountRestAsLag = "count-rest-as-lag",
    /// A leader does not retry adding a caught-up follower that was not yet eligible for the ISR.
    ForgetWhoWaitsToJoin = "forget-who-waits-to-join",
    /// A leader that no follower can reach stays the leader, although a follower could take over.
    LeadWithoutFollowers = "lead-without-followers",
    /// A broker that receives no responses from the controller keeps sending heartbeats, so it is
    /// never fenced.
    KeepUpAppearances = "keep-up-appearances",
    /// A leader keeps an unreachable follower in the ISR, although the other members satisfy
    /// min.insync.replicas.
    WaitForCutOff = "wait-for-cut-off",
    /// A leader whose lease from the controller has expired, and that may have been replaced,
    /// acknowledges acks=1 writes without waiting for its followers.
    TrustOldLease = "trust-old-lease",
    /// A leader that is alone in the ISR assumes that it cannot be replaced, although the
    /// controller can elect an eligible leader replica (ELR).
    ForgetEligible = "forget-eligible",
    /// A new leader loses its producer state, so it cannot detect duplicate batches.
    ForgetProducers = "forget-producers",
    /// The checkpointed offsets of a deleted topic apply to the next topic of that name.
    KeepCheckpointsOfDeleted = "keep-checkpoints-of-deleted",
    /// A replica whose log does not open gets an empty log, although it is in the ISR or the ELR.
    ReplaceUnopened = "replace-unopened",
    /// A broker deletes a log that the metadata does not assign to it, without proof that its
    /// topic was deleted.
    DeleteOnAbsence = "delete-on-absence",
    /// A follower truncates committed records that its leader lacks, without saving a copy of them.
    TruncateCommitted = "truncate-committed",
    /// A metadata recovery keeps the leaders and ISRs of the restored metadata, instead of electing
    /// leaders by the replicas' log end offsets.
    TrustOldIsr = "trust-old-isr",
    /// A leader acknowledges records before the sync that flush.messages requires.
    AcknowledgeBeforeFlush = "acknowledge-before-flush",
    /// A follower reports its new log end offset to the leader before the fsync that flush.messages
    /// requires.
    ReportBeforeFlush = "report-before-flush",
    /// A raft leader that has lost its majority keeps the other voters from voting.
    RenewLeaseWithoutMajority = "renew-lease-without-majority",
    /// A raft leader does not send a follower the entries that it has lost.
    IgnoreLogReversion = "ignore-log-reversion",
    /// A voter that once saw its leader's port refuse grants every vote for the rest of the term.
    KeepSuspicion = "keep-suspicion",
    /// A raft leader relies on its lease for longer than the voters have promised.
    OutliveLease = "outlive-lease",
    /// A controller counts an entry of the raft log as stored before the disk has it.
    SkipRaftSync = "skip-raft-sync",
    /// An active controller that no broker can reach does not resign, although the brokers can
    /// reach a standby controller.
    ControlWithoutBrokers = "control-without-brokers",
    /// A recreated topic inherits the committed offsets of the deleted one.
    KeepOffsetsByName = "keep-offsets-by-name",
    /// A group coordinator times sessions by the wall clock, so a jump forward expires all members.
    TimeSessionsByWallClock = "time-sessions-by-wall-clock",
    /// A transaction coordinator sends markers before the Prepare record is replicated.
    MarkersBeforePrepare = "markers-before-prepare",
    /// A new transaction coordinator acts on `__transaction_state` records that are not replicated
    /// yet.
    ServeUnreplicatedLoad = "serve-unreplicated-load",
    /// A new transaction coordinator does not resume the prepared transactions that it loads.
    ForgetPrepareOnLoad = "forget-prepare-on-load",
    /// A transaction coordinator writes the Complete record, and stops retrying, while a marker is
    /// still missing.
    CompleteBeforeLastMarker = "complete-before-last-marker",
    /// A transaction coordinator does not bump the producer epoch, so requests of the previous
    /// epoch are not fenced.
    SkipEpochBump = "skip-epoch-bump",
    /// A leader appends a transactional batch although a marker ended the transaction while the
    /// leader was verifying it with the coordinator.
    SkipGuardCheck = "skip-guard-check",
    /// A leader accepts a marker with a stale coordinator epoch or producer epoch.
    AcceptLateMarker = "accept-late-marker",
    /// A leader rejects the retry of a marker that it has already appended.
    RejectRepeatedMarker = "reject-repeated-marker",
    /// The last stable offset is one too high, which exposes the first batch of an open
    /// transaction.
    LsoOffByOne = "lso-off-by-one",
    /// The last stable offset passes a transaction whose marker is not below the high watermark.
    LsoPassesUnreplicatedMarker = "lso-passes-unreplicated-marker",
    /// A follower does not index aborted transactions.
    NoAbortIndexOnFollowers = "no-abort-index-on-followers",
    /// A truncation keeps the index entries of the abort markers that it removes.
    AbortIndexSurvivesTruncation = "abort-index-survives-truncation",
    /// A fetch that is served from the in-memory cache of recent batches lists no aborted
    /// transactions.
    NoAbortsOnTailReads = "no-aborts-on-tail-reads",
    /// Compaction lets an aborted record supersede the committed value of its key.
    AbortedValueSupersedes = "aborted-value-supersedes",
    /// Compaction removes a marker that a replica has not fetched yet.
    DropMarkerEarly = "drop-marker-early",
    /// A group coordinator applies the offsets of aborted transactions when it loads.
    ReplayAbortedOffsets = "replay-aborted-offsets",
    /// A consumer group assigns a partition before its previous owner has revoked it.
    AssignBeforeRevocation = "assign-before-revocation",
    /// A consumer group accepts an offset commit from a member that was fenced or has left.
    AcceptFencedCommit = "accept-fenced-commit",
    /// A streams group assigns a task before its previous owner has revoked it.
    AssignTaskBeforeRevocation = "assign-task-before-revocation",
    /// A streams group accepts an offset commit from a member that has lost the task.
    AcceptFormerTaskOwner = "accept-former-task-owner",
    /// A consumer group does not rebalance when a subscribed topic gains partitions.
    MissNewPartition = "miss-new-partition",
    /// A follower serves consumers records above its high watermark.
    FollowerServesAboveHighWatermark = "follower-serves-above-high-watermark",
    /// A follower serves `read_committed` consumers records above its last stable offset.
    FollowerServesAboveLso = "follower-serves-above-lso",
    /// A consumer's fetch that waits on a follower is not woken when the high watermark advances.
    ForgetFollowerWakeUp = "forget-follower-wake-up",
    /// A follower that has left the ISR or lost its lease keeps serving consumers.
    FollowerServesWhenCutOff = "follower-serves-when-cut-off",
    /// A topic is deleted by name instead of by id, so a retry after a controller failover may
    /// delete a new topic with that name.
    DeleteByName = "delete-by-name",
    /// A controller writes to ZooKeeper without checking that its controller epoch is still the
    /// latest.
    IgnoreOwnEpoch = "ignore-own-epoch",
    /// Servers accept a metadata store that is empty, outdated or from another cluster.
    TrustAnyStore = "trust-any-store",
    /// The old metadata store accepts writes after a mode switch was committed.
    WriteToLeftStore = "write-to-left-store",
    /// A mode switch is committed before the target store has all the metadata.
    LeaveTooEarly = "leave-too-early",
    /// A controller commits a record that the finalized feature level does not allow.
    WriteAboveLevel = "write-above-level",
    /// The controller finalizes a feature level without checking that fenced brokers support it.
    FinalizeWithoutFencedBroker = "finalize-without-fenced-broker",
    /// The controller trusts the feature levels that a broker supported before the broker was
    /// rolled back to an older release.
    TrustEarlierIncarnation = "trust-earlier-incarnation",
    /// The finalized feature levels are lost in a switch between ZooKeeper and raft mode.
    LoseLevelInSwitch = "lose-level-in-switch",
    /// A controller sends all brokers the same metadata delta, whichever image each of them has.
    ShareEveryDifference = "share-every-difference",
    /// A controller reads the controller znode before it sets the watch, and misses a change.
    WatchAfterReading = "watch-after-reading",
    /// A controller mistakes the ephemeral znode of its previous session for a current one.
    TrustLastSession = "trust-last-session",
    /// Log recovery overlooks missing offsets between two segments of a compacted log.
    TrustCompactedGap = "trust-compacted-gap",
    /// A follower resumes from its log end offset, although the leader has compacted away
    /// tombstones or transaction markers that the follower never fetched.
    ResumeAfterPurge = "resume-after-purge",
    /// A replica deletes everything from a corrupt batch on and fetches it again, instead of
    /// repairing that batch.
    TruncateCorrupt = "truncate-corrupt",
    /// A broker does not report its offline replicas, so the controller elects them.
    ElectOfflineReplica = "elect-offline-replica",
    /// An operator's consent to data loss in one leader election also applies to later elections.
    KeepAcceptedLoss = "keep-accepted-loss",
    /// A broker copies the replicas of a failed log directory to another one, whether or not they
    /// fit.
    RepairWithoutSpace = "repair-without-space",
    /// Unclean recovery does not wait for the replicas that left the ELR because of an unclean
    /// shutdown.
    ForgetLastKnownElr = "forget-last-known-elr",
    /// A leader appends a new producer's batch although it has rejected the previous one.
    ForgetRejectedBatch = "forget-rejected-batch",
    /// A new leader appends a new producer's second batch although the first went to the previous
    /// leader.
    AcceptGapAfterFailover = "accept-gap-after-failover",
    /// Compaction replaces segments by a cleaned one that it has not synced.
    SwapBeforeSync = "swap-before-sync",
    /// The controller reassigns a broker's replicas as soon as the broker is down, without waiting
    /// for the configured delay.
    HealWithoutDelay = "heal-without-delay",
    /// Healing never changes a reassignment in progress, even if its target is lost.
    KeepLostTarget = "keep-lost-target",
    /// A replica that a reassignment adds keeps copying until its disk is full.
    CopyFillsDisk = "copy-fills-disk",
    /// A broker accepts a checkpoint file whose checksum is wrong.
    IgnoreFileChecksum = "ignore-file-checksum",
    /// Log recovery adopts the leader epoch of a batch without comparing it with anything.
    TrustBatchEpoch = "trust-batch-epoch",
    /// A scan does not report the blocks that the disk fails to return, so they are never repaired.
    SkipUnreadableBlock = "skip-unreadable-block",
    /// A follower agrees to any deletion by its leader, although its own retention keeps the records.
    FollowAnyDeletion = "follow-any-deletion",
    /// Each replica applies retention by itself, and the leader records no log start offset.
    ExpireAlone = "expire-alone",
    /// A broker applies the retention of its own file instead of the cluster's.
    KeepOwnDefaults = "keep-own-defaults",
    /// Unclean recovery ranks a replica that was out of sync by the leader epoch of its last record.
    RankDeposedLeader = "rank-deposed-leader",
    /// A reassignment removes a replica although fewer than min.insync.replicas others have its
    /// records.
    RemoveSecondCopy = "remove-second-copy",
    /// Replicas do not record the leader epochs in which they were in sync but got no record.
    ForgetInSyncEpoch = "forget-in-sync-epoch",
    /// A new leader serves records whose deletion it has missed.
    ForgetDeleteRecords = "forget-delete-records",
    /// A replica does not flush its log when a peer stops responding.
    IgnoreStalledPeer = "ignore-stalled-peer",
    /// Unclean recovery does not wait for a replica outside the last ISR, although it may be the
    /// only one that has synced.
    AwaitOnlyCandidates = "await-only-candidates",
    /// Unclean recovery waits for a running broker that reports nothing, although it has a complete
    /// log.
    AwaitSlowBroker = "await-slow-broker",
    /// A crashed replica with an incomplete last batch counts as having lost acknowledged records.
    DistrustTornWrite = "distrust-torn-write",
    /// Retired records that were never committed stay for as long as the topic's retention, even if
    /// the disk is full.
    KeepSpareLogs = "keep-spare-logs",
    /// Replicas acknowledge unsynced records at the minimum ISR, despite janus.flush.at.min.isr.
    SkipFlushAtMinIsr = "skip-flush-at-min-isr",
    /// A broker deletes a reassigned replica at once, instead of retiring it.
    DeleteOnRemoval = "delete-on-removal",
    /// A replica vouches for retired records without syncing them and reading them back.
    DeleteUnverified = "delete-unverified",
    /// A leader confirms a share consumer's acknowledgement before the share coordinator has it.
    ConfirmBeforeWrite = "confirm-before-write",
    /// A leader delivers a new share group's first records without storing the start offset.
    StartOffsetNotStored = "start-offset-not-stored",
    /// A new leader treats the offsets between a share group's stored ranges as finished.
    GapCountsAsDone = "gap-counts-as-done",
    /// The share coordinator accepts a write from a leader that has been replaced.
    AcceptStaleShareLeader = "accept-stale-share-leader",
    /// A new group coordinator initializes the state of its share groups again.
    RepeatInitialization = "repeat-initialization",
    /// The share coordinator trims its log before it has a replicated copy of its whole state.
    TrimBeforeReplication = "trim-before-replication",
    /// A `read_committed` share group receives the records of aborted transactions.
    DeliverAborted = "deliver-aborted",
    /// A released record does not wake the share consumers that wait for records.
    ForgetShareWakeUp = "forget-share-wake-up",
    /// A leader forgets its record locks when the leader epoch rises, although it stays the leader.
    EpochEndsLocks = "epoch-ends-locks",
    /// A copier does not compare the mirror's last batch with the source's.
    MirrorSkipsComparison = "mirror-skips-comparison",
    /// A copier continues a compacted topic although the source may have removed a tombstone.
    MirrorIgnoresStaleness = "mirror-ignores-staleness",
    /// A leader appends a copier's batches at its log end, whichever log end the copier expects.
    MirrorAppendsUnconditionally = "mirror-appends-unconditionally",
    /// A copier commits a group's offsets without waiting for the records.
    OffsetsBeforeRecords = "offsets-before-records",
    /// A copier deletes what the source has deleted without waiting for the outputs.
    DeletionsBeforeRecords = "deletions-before-records",
    /// A copier takes a throttled Fetch response to mean that nothing has changed.
    ThrottledFetchConfirms = "throttled-fetch-confirms",
    /// `janus mirror resume` removes outputs, and leaves the offsets of their inputs.
    ResumeKeepsOffsets = "resume-keeps-offsets",
    /// A promotion appends the barrier without aborting the open transactions.
    PromoteWithoutAborts = "promote-without-aborts",
    /// Replaying a log keeps the state of the producers before the barrier.
    ReplayIgnoresBarrier = "replay-ignores-barrier",
    /// Compaction removes the barrier like any other marker.
    CleanerDropsBarrier = "cleaner-drops-barrier",
    /// A metadata recovery lets a mirror follow its source, although it may have been promoted.
    MirrorResumesAfterRecovery = "mirror-resumes-after-recovery",
    /// A leader uploads the records of open transactions.
    UploadAboveLso = "upload-above-lso",
    /// Local retention deletes segments that the tier does not have yet.
    DeleteLocalBeforeCommit = "delete-local-before-commit",
    /// An object omits the aborted transactions whose markers are in later objects.
    OmitLaterAborts = "omit-later-aborts",
    /// A failed read from the bucket makes the consumer reset its position.
    BucketErrorIsOutOfRange = "bucket-error-is-out-of-range",
    /// A new leader does not check that its log continues the tier.
    LeadBehindTier = "lead-behind-tier",
    /// A metadata recovery relies on the tiers of the surviving copy.
    TrustRecoveredTier = "trust-recovered-tier",
    /// A share group skips the records that are only in the tier.
    ShareFollowsLocalStart = "share-follows-local-start",
    /// A leader deletes tiered records by its own clock alone.
    TrustLeaderClock = "trust-leader-clock",
    /// A follower that starts at the leader's local start does not get the producer state.
    JoinWithoutSnapshot = "join-without-snapshot",
    /// A broker writes to a bucket that has another cluster's token.
    IgnoreOwner = "ignore-owner",
}

/// The mutants that the tests of `metadata/zookeeper` detect, by delaying the responses of a real
/// ZooKeeper ensemble.
pub const FOUND_WITH_ZOOKEEPER: &[Mutant] = &[
    Mutant::IgnoreOwnEpoch,
    Mutant::WriteToLeftStore,
    Mutant::WatchAfterReading,
    Mutant::TrustLastSession,
];

#[cfg(feature = "possible")]
static CHECKS_INVARIANTS: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes the servers in this process check their invariants between operations, which is slow.
#[cfg(feature = "possible")]
pub fn enable_invariant_checks() {
    CHECKS_INVARIANTS.get_or_init(|| ());
}

/// Whether [`enable_invariant_checks`] was called.
#[inline]
pub fn checks_invariants() -> bool {
    #[cfg(feature = "possible")]
    return CHECKS_INVARIANTS.get().is_some();
    #[cfg(not(feature = "possible"))]
    false
}

#[cfg(feature = "possible")]
static STALLS_LOG_RECOVERY: std::sync::OnceLock<fn() -> bool> = std::sync::OnceLock::new();

/// Makes the brokers in this process delay their log recovery while `is_stalled` returns true. A
/// simulated broker has one thread, so a disk that hangs would also stop its heartbeats.
#[cfg(feature = "possible")]
pub fn stall_log_recovery_while(is_stalled: fn() -> bool) {
    STALLS_LOG_RECOVERY.get_or_init(|| is_stalled);
}

/// See [`stall_log_recovery_while`].
#[inline]
pub fn is_log_recovery_stalled() -> bool {
    #[cfg(feature = "possible")]
    return STALLS_LOG_RECOVERY.get().is_some_and(|it| it());
    #[cfg(not(feature = "possible"))]
    false
}

#[cfg(feature = "possible")]
static ENABLED: std::sync::OnceLock<Mutant> = std::sync::OnceLock::new();

/// Whether `mutant` is enabled in this process.
#[cfg(not(feature = "possible"))]
#[inline(always)]
pub const fn active(_mutant: Mutant) -> bool {
    false
}

/// Whether `mutant` is enabled in this process.
#[cfg(feature = "possible")]
#[inline]
pub fn active(mutant: Mutant) -> bool {
    ENABLED.get() == Some(&mutant)
}

/// Enables the mutant that the environment variable `JANUS_MISTAKE` names, if any. Panics on an
/// unknown name.
///
/// Inlined, so that its code and strings exist only in the programs that call it.
#[cfg(feature = "possible")]
#[inline]
pub fn enable_from_environment() {
    let Some(name) = std::env::var("JANUS_MISTAKE").ok().filter(|name| !name.is_empty()) else {
        return;
    };
    let known = ALL.iter().find(|(_, known, _)| *known == name);
    let (mutant, ..) = known.unwrap_or_else(|| panic!("JANUS_MISTAKE={name}: unknown mutant"));
    ENABLED.get_or_init(|| *mutant);
}
