//! The state machine of one replica: role, high watermark and delayed requests.
//!
//! The broker holds a [`Replica`] and its log under one lock. It checks an operation with the
//! replica, performs it on the log, and reports the result to the replica.

use metadata::{BrokerId, MinIsr, ReplicaCounts};
use mutants::Mutant;

use crate::leader::IsrDecision;
use crate::waiting::{DelayedProduces, SubscribedReaders};
use crate::{Leader, PeerLiveness, Rejection, WaiterNotification, WakeOn};

#[derive(Debug)]
pub enum Role {
    /// The replica is neither leader nor follower: it has had no role since the broker started.
    Unassigned,
    Leader(Leader),
    Follower {
        leader: Option<BrokerId>,
        leader_epoch: i32,
    },
}

/// The role change that results from applying new metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    Leading,
    /// The replica has become a follower of `leader` in `leader_epoch`.
    Following {
        leader: Option<BrokerId>,
        leader_epoch: i32,
    },
    /// The metadata is stale, or does not change the replica's role.
    Unchanged,
}

/// The state that a follower reports in a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FollowerProgress {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    /// The follower has all records below this offset.
    pub fetch_offset: i64,
    /// The follower's log start offset.
    pub log_start_offset: i64,
    pub leader_log_start_offset: i64,
    /// How far the follower has durably compacted its log.
    pub compacted_offset: i64,
    /// Whether the follower has yet to get the leader's epoch. Until then, an election could rank
    /// its log below one that lacks its records, so they do not count as replicated.
    pub lacks_epoch: bool,
}

/// An ISR change for the controller (AlterPartition).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// The proposed ISR: each broker id with the broker epoch of its last fetch (KIP-903).
    pub isr: Vec<(BrokerId, i64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IsrProposalOutcome {
    Nothing,
    /// A follower has caught up but cannot join the ISR yet: the metadata does not show its broker
    /// as active with the broker epoch from its Fetch request. The caller should check again when
    /// the metadata changes, not on the next fetch.
    Waits,
    Change(IsrProposal),
}

/// One replica. `P` is a delayed produce request, and `R` a reader that is notified when an offset
/// changes.
#[derive(Debug)]
pub struct Replica<P, R> {
    role: Role,
    high_watermark: i64,
    /// The leader's high watermark in its last Fetch response; 0 before the first one.
    leader_high_watermark: i64,
    /// The offset up to which the other replicas have compacted their logs, as last reported by the
    /// leader.
    removal_bound: i64,
    /// Whether the metadata lists this replica in the ISR.
    is_in_isr: bool,
    min_isr: MinIsr,
    replicas: ReplicaCounts,
    /// Whether this leader should resign because it could not repair a corrupt batch.
    hands_over: bool,
    /// The end offset of the records that this leader acknowledged without replication (acks=1).
    leader_only_ack_offset: i64,
    /// The first offset that must be flushed to disk (`flush.messages`) before it is acknowledged.
    flush_limit: i64,
    /// Producers that wait for the high watermark.
    producers: DelayedProduces<P>,
    /// Produce requests with acks=1 that wait for their records to be flushed to disk.
    unflushed: DelayedProduces<P>,
    readers: SubscribedReaders<R>,
}

impl<P, R> Replica<P, R> {
    /// Creates a replica without a role.
    pub fn new(high_watermark: i64, min_isr: MinIsr) -> Self {
        Self {
            role: Role::Unassigned,
            high_watermark,
            leader_high_watermark: 0,
            removal_bound: 0,
            is_in_isr: false,
            min_isr,
            replicas: ReplicaCounts::UNKNOWN,
            hands_over: false,
            leader_only_ack_offset: 0,
            flush_limit: i64::MAX,
            producers: DelayedProduces::default(),
            unflushed: DelayedProduces::default(),
            readers: SubscribedReaders::default(),
        }
    }

    pub fn role(&self) -> &Role {
        &self.role
    }

    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The size of the ISR that a write needs.
    pub fn min_isr(&self) -> usize {
        self.min_isr_with(self.min_isr)
    }

    /// What [`Self::min_isr`] is with another setting of the topic.
    pub fn min_isr_with(&self, setting: MinIsr) -> usize {
        setting.for_replicas(self.replicas)
    }

    pub fn min_isr_setting(&self) -> MinIsr {
        self.min_isr
    }

    /// How far this follower is behind the leader's high watermark; `None` unless it follows.
    pub fn follower_lag(&self, log_end_offset: i64) -> Option<i64> {
        let follows = matches!(self.role, Role::Follower { .. });
        follows.then(|| (self.leader_high_watermark - log_end_offset).max(0))
    }

    /// Whether this replica leads, or has had a fetch from its current leader without a divergence.
    pub fn matches_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_)) || self.leader_high_watermark > 0
    }

    pub fn leader_epoch(&self) -> i32 {
        match &self.role {
            Role::Unassigned => -1,
            Role::Leader(leader) => leader.leader_epoch,
            Role::Follower { leader_epoch, .. } => *leader_epoch,
        }
    }

    /// The leader state, if this replica leads in `current_leader_epoch` (-1 matches any epoch).
    pub fn leader_in_epoch(&self, current_leader_epoch: i32) -> Result<&Leader, Rejection> {
        check_leader_epoch(current_leader_epoch, self.leader_epoch())?;
        match &self.role {
            Role::Leader(leader) => Ok(leader),
            _ => Err(Rejection::NotLeader),
        }
    }

    /// Checks that this replica is a follower in `leader_epoch`, the epoch of a fetch.
    pub fn check_follower(&self, leader_epoch: i32) -> Result<(), Rejection> {
        match self.role {
            Role::Follower { leader_epoch: current, .. } => {
                check_leader_epoch(leader_epoch, current)
            }
            _ => Err(Rejection::NotLeader),
        }
    }

    pub fn apply_leader_and_isr(
        &mut self,
        partition: &metadata::Partition,
        me: BrokerId,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) -> RoleChange {
        if partition.leader_epoch < self.leader_epoch() {
            return RoleChange::Unchanged;
        }
        let was_in_isr = std::mem::replace(&mut self.is_in_isr, partition.isr.contains(&me));
        if was_in_isr && !self.is_in_isr && matches!(self.role, Role::Follower { .. }) {
            self.readers.wake_all(&mut effects);
        }
        match partition.leader == Some(me) {
            true => self.become_leader(partition, me, log_end_offset, now_ms, effects),
            false => self.become_follower(partition, effects),
        }
    }

    fn become_leader(
        &mut self,
        partition: &metadata::Partition,
        me: BrokerId,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) -> RoleChange {
        match &mut self.role {
            Role::Leader(leader) if leader.leader_epoch == partition.leader_epoch => {
                if partition.partition_epoch <= leader.partition_epoch {
                    return RoleChange::Unchanged;
                }
                leader.apply_partition_metadata(partition, now_ms);
            }
            _ => {
                let mut leader = Leader::new(me, partition, log_end_offset, now_ms);
                // A re-elected leader keeps `leader_only_ack_offset`: the records that it
                // acknowledged with acks=1 may still be unreplicated.
                match &self.role {
                    Role::Leader(old) if partition.unclean_epoch() > Some(old.leader_epoch) => {}
                    Role::Leader(_) if mutants::active(Mutant::EpochEndsLocks) => {}
                    Role::Leader(old) => leader.first_epoch = old.first_epoch,
                    _ => self.leader_only_ack_offset = 0,
                }
                self.role = Role::Leader(leader);
            }
        }
        self.replicas = partition.replica_counts();
        self.advance_high_watermark(log_end_offset, &mut effects);
        self.readers.wake_all(effects);
        RoleChange::Leading
    }

    fn become_follower(
        &mut self,
        partition: &metadata::Partition,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) -> RoleChange {
        self.replicas = partition.replica_counts();
        let (leader, leader_epoch) = (partition.leader, partition.leader_epoch);
        if let Role::Follower { leader: known, leader_epoch: epoch } = self.role
            && (known, epoch) == (leader, leader_epoch)
        {
            return RoleChange::Unchanged;
        }
        self.role = Role::Follower { leader, leader_epoch };
        (self.leader_high_watermark, self.removal_bound) = (0, 0);
        self.hands_over = false;
        self.fail_producers(&mut effects);
        self.readers.wake_all(effects);
        RoleChange::Following { leader, leader_epoch }
    }

    /// Stops a replica that is closed or deleted: fails its delayed produce requests and wakes its
    /// delayed reads.
    pub fn stop(&mut self, mut effects: impl FnMut(WaiterNotification<'_, P, R>)) {
        self.role = Role::Unassigned;
        self.fail_producers(&mut effects);
        self.readers.wake_all(effects);
    }

    fn fail_producers(&mut self, effects: &mut impl FnMut(WaiterNotification<'_, P, R>)) {
        for producer in self.producers.drain().chain(self.unflushed.drain()) {
            effects(WaiterNotification::Settled(producer, Err(Rejection::NotLeader)));
        }
    }

    /// Checks that this replica may append as the leader, and returns the leader epoch.
    pub fn check_leader_append(&self, acks_all: bool) -> Result<i32, Rejection> {
        let Role::Leader(leader) = &self.role else { return Err(Rejection::NotLeader) };
        // Reject appends while resigning, because the next leader would lack those records.
        if leader.is_resigning() {
            return Err(Rejection::NotLeader);
        }
        if acks_all && !leader.has_enough_in_sync(self.min_isr()) {
            return Err(Rejection::NotEnoughReplicas);
        }
        Ok(leader.leader_epoch)
    }

    /// Delays a producer until the whole ISR has the records below `offset`.
    pub fn wait_for_replication(
        &mut self,
        offset: i64,
        producer: P,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        match self.high_watermark >= offset {
            true => effects(WaiterNotification::Settled(producer, Ok(()))),
            false => self.producers.insert_at_offset(offset, producer),
        }
    }

    /// Delays an acks=1 produce request until the records below `offset` are flushed to disk.
    /// Completes the request at once if `flush.messages` requires no flush.
    pub fn wait_for_flush(
        &mut self,
        offset: i64,
        producer: P,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        self.leader_only_ack_offset = self.leader_only_ack_offset.max(offset);
        match self.flush_limit >= offset {
            true => effects(WaiterNotification::Settled(producer, Ok(()))),
            false => self.unflushed.insert_at_offset(offset, producer),
        }
    }

    /// Sets the offset from which records must be flushed to disk before they are acknowledged
    /// (`flush.messages`); `None` if no flush is due. Call it before [`Replica::on_append`].
    pub fn set_flush_limit(
        &mut self,
        limit: Option<i64>,
        log_end_offset: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        let limit = limit.filter(|_| !mutants::active(Mutant::AcknowledgeBeforeFlush));
        let before = std::mem::replace(&mut self.flush_limit, limit.unwrap_or(i64::MAX));
        if self.flush_limit > before {
            while let Some(producer) = self.unflushed.pop_completed(self.flush_limit) {
                effects(WaiterNotification::Settled(producer, Ok(())));
            }
            self.advance_high_watermark(log_end_offset, &mut effects);
        }
    }

    /// Handles an append to the leader's log: wakes delayed follower fetches, and may advance the
    /// high watermark.
    pub fn on_append(
        &mut self,
        log_end_offset: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        self.readers.notify_offset_change(WakeOn::LogEnd, &mut effects);
        self.advance_high_watermark(log_end_offset, &mut effects);
    }

    /// Wakes the delayed requests that watch the log, for example after its start offset has moved.
    pub fn wake_readers(&mut self, effects: impl FnMut(WaiterNotification<'_, P, R>)) {
        self.readers.wake_all(effects);
    }

    /// Returns whether the follower may now join the ISR.
    pub fn record_follower_fetch(
        &mut self,
        fetch: &FollowerProgress,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let FollowerProgress { broker, broker_epoch, fetch_offset, log_start_offset, .. } = *fetch;
        if !leader.record_fetch(broker, broker_epoch, fetch_offset, log_end_offset, now_ms) {
            return false;
        }
        leader.set_follower_compacted_offset(broker, fetch.compacted_offset);
        leader.set_follower_lacks_epoch(broker, fetch.lacks_epoch);
        if leader.update_follower_log_start(broker, log_start_offset, fetch.leader_log_start_offset)
        {
            self.readers.notify_offset_change(WakeOn::LogStart, &mut effects);
        }
        self.advance_high_watermark(log_end_offset, &mut effects);
        match &self.role {
            Role::Leader(leader) => leader.may_join_isr(broker, self.high_watermark),
            _ => false,
        }
    }

    /// Sets the topic's `min.insync.replicas`, which may let the high watermark advance.
    pub fn set_min_isr(
        &mut self,
        min_isr: MinIsr,
        log_end_offset: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        self.min_isr = min_isr;
        self.advance_high_watermark(log_end_offset, &mut effects);
    }

    fn advance_high_watermark(
        &mut self,
        log_end_offset: i64,
        effects: &mut impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        let Role::Leader(leader) = &self.role else { return };
        let (own_end, min_isr) = (log_end_offset.min(self.flush_limit), self.min_isr());
        let next = leader.next_high_watermark(self.high_watermark, own_end, min_isr);
        assert!(next >= self.high_watermark && next <= log_end_offset);
        if next == self.high_watermark {
            return;
        }
        self.high_watermark = next;
        let outcome = match leader.has_enough_in_sync(min_isr) {
            true => Ok(()),
            false => Err(Rejection::NotEnoughReplicasAfterAppend),
        };
        while let Some(producer) = self.producers.pop_completed(next) {
            effects(WaiterNotification::Settled(producer, outcome));
        }
        self.readers.notify_offset_change(WakeOn::HighWatermark, effects);
    }

    /// Advances a follower's high watermark after it has appended the records of a Fetch response.
    pub fn update_follower_high_watermark(
        &mut self,
        leader_high_watermark: i64,
        log_end_offset: i64,
        effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        self.leader_high_watermark = leader_high_watermark;
        let next = leader_high_watermark.min(log_end_offset);
        if next > self.high_watermark {
            self.high_watermark = next;
            if !mutants::active(Mutant::ForgetFollowerWakeUp) {
                self.readers.notify_offset_change(WakeOn::HighWatermark, effects);
            }
        }
    }

    /// Whether this is a follower that consumers may fetch from.
    pub fn is_readable_follower(&self) -> bool {
        matches!(self.role, Role::Follower { leader: Some(_), .. })
            && (self.is_in_isr || mutants::active(Mutant::FollowerServesWhenCutOff))
    }

    /// Selects the preferred read replica (KIP-392) among `candidates`: the most caught-up ISR
    /// member that has `offset`. `consumer` identifies the consumer's connection.
    pub fn preferred_read_replica(
        &mut self,
        consumer: u64,
        offset: i64,
        candidates: &[BrokerId],
    ) -> Option<BrokerId> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.preferred_read_replica(consumer, offset, candidates)
    }

    /// The offset up to which all other assigned replicas are known to have compacted their logs.
    pub fn tombstone_removal_bound(&self) -> i64 {
        match &self.role {
            Role::Leader(leader) => leader.min_follower_compacted_offset(None),
            Role::Follower { .. } => self.removal_bound,
            Role::Unassigned => 0,
        }
    }

    /// Stores how far the other replicas have compacted their logs, as reported by the leader.
    pub fn set_tombstone_removal_bound(&mut self, offset: i64) {
        self.removal_bound = offset;
    }

    /// Handles a log truncation: caps the high watermark at `log_end_offset`.
    pub fn on_truncation(&mut self, log_end_offset: i64) {
        self.high_watermark = self.high_watermark.min(log_end_offset);
    }

    /// Resets the high watermark, after the log was emptied and restarted at `offset`.
    pub fn on_log_reset(&mut self, offset: i64) {
        self.high_watermark = offset;
    }

    /// Sets whether this leader should resign as soon as another replica is in sync.
    pub fn set_should_resign(&mut self, hands_over: bool) {
        self.hands_over = hands_over && matches!(self.role, Role::Leader(_));
    }

    /// Returns the ISR change to propose now, and marks it as pending. No other change is proposed
    /// until newer metadata or [`Replica::withdraw_isr_proposal`] clears it.
    pub fn propose_isr(
        &mut self,
        log_end_offset: i64,
        peers: &PeerLiveness<'_>,
    ) -> IsrProposalOutcome {
        let min_isr = self.min_isr();
        let Role::Leader(leader) = &mut self.role else { return IsrProposalOutcome::Nothing };
        let resignation = match self.hands_over {
            true => leader.resignation_isr(),
            // Keep the leadership while acks=1 records are unreplicated, or they would be lost.
            false if self.leader_only_ack_offset > self.high_watermark => None,
            false => leader.isolation_handover_isr(min_isr, peers),
        };
        let change = match resignation {
            Some(isr) => IsrDecision::Propose(isr),
            None => leader.decide_isr_change(self.high_watermark, log_end_offset, min_isr, peers),
        };
        let isr = match change {
            IsrDecision::Nothing => return IsrProposalOutcome::Nothing,
            IsrDecision::Waits => return IsrProposalOutcome::Waits,
            IsrDecision::Propose(isr) => isr,
        };
        let proposal = IsrProposal {
            leader_epoch: leader.leader_epoch,
            partition_epoch: leader.partition_epoch,
            isr: isr.iter().map(|id| (*id, leader.follower_broker_epoch(*id))).collect(),
        };
        leader.mark_isr_pending(isr);
        IsrProposalOutcome::Change(proposal)
    }

    /// Whether a member of the ISR lacks records, so that the ISR may shrink when its lag time
    /// expires.
    pub fn has_lagging_follower(&self, log_end_offset: i64) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.has_lagging_follower(log_end_offset))
    }

    /// Clears a pending ISR proposal that the controller has definitely rejected. Does nothing if
    /// the leader epoch or partition epoch has changed since the proposal.
    pub fn withdraw_isr_proposal(
        &mut self,
        proposal: &IsrProposal,
        log_end_offset: i64,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        if let Role::Leader(leader) = &mut self.role
            && leader.leader_epoch == proposal.leader_epoch
            && leader.partition_epoch == proposal.partition_epoch
        {
            leader.clear_pending_isr();
            self.advance_high_watermark(log_end_offset, &mut effects);
        }
    }

    /// Subscribes `reader` to offset changes, and returns the key of the subscription. `index` is
    /// the reader's own number for this partition.
    pub fn subscribe(&mut self, reader: R, index: u32, moves: WakeOn) -> usize {
        self.readers.subscribe(reader, index, moves)
    }

    pub fn unsubscribe(&mut self, key: usize) {
        self.readers.unsubscribe(key);
    }

    /// Re-enables notifications for a subscribed reader, such as a delayed fetch. Call it before
    /// each read, so that the reader learns of the next offset change.
    pub fn rearm_subscription(&mut self, key: usize) {
        self.readers.rearm(key);
    }
}

/// Checks the leader epoch of a request against the current one; -1 skips the check.
fn check_leader_epoch(named: i32, current: i32) -> Result<(), Rejection> {
    if named < 0 || current < 0 || mutants::active(Mutant::IgnoreLeaderEpoch) {
        return Ok(());
    }
    match named.cmp(&current) {
        std::cmp::Ordering::Less => Err(Rejection::FencedLeaderEpoch),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(Rejection::UnknownLeaderEpoch),
    }
}

/// The offset up to which a follower's log matches the leader's (KIP-101, KIP-279). `epoch` and
/// `end_offset` are the diverging epoch and its end offset, as reported by the leader.
///
/// `local` is the follower's largest epoch that is not above `epoch`, and its end offset.
pub fn common_end_offset(
    epoch: i32,
    end_offset: i64,
    local: (i32, i64),
    log_start_offset: i64,
) -> i64 {
    let common = match local {
        (_, local_end) if local_end < 0 => log_start_offset,
        (local_epoch, local_end) if local_epoch == epoch => local_end.min(end_offset),
        (_, local_end) => local_end,
    };
    common.max(log_start_offset)
}
