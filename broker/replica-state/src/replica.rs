//! One replica of a partition without its bytes: role, high watermark, damage, and the requests that wait.
//!
//! The broker holds a [`Replica`] and its log under one lock. It asks the replica whether something may be
//! done, does it to the log, and tells the replica the result.

use metadata::BrokerId;
use mutants::Mutant;

use crate::leader::IsrChange;
use crate::waiting::{Producers, Readers};
use crate::{Effect, Leader, Moves, Peers, Refusal};

#[derive(Debug)]
pub enum Role {
    /// No leadership has been applied since the broker started.
    Unassigned,
    Leader(Leader),
    Follower {
        leader: Option<BrokerId>,
        leader_epoch: i32,
    },
}

/// What applying new metadata made of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    Leading,
    /// Follow this leader from now on.
    Following {
        leader: Option<BrokerId>,
        leader_epoch: i32,
    },
    /// The metadata are older than what the replica knows, or change nothing about its role.
    Unchanged,
}

/// What a follower's fetch says besides what it wants.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    /// The follower has everything below.
    pub fetch_offset: i64,
    /// Where its log begins.
    pub log_start_offset: i64,
    pub leader_log_start_offset: i64,
    /// How far it has durably compacted its log.
    pub compacted_offset: i64,
}

/// What follows from a record that its leader cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// No earlier record, nor this one, was known to be unreadable.
    pub is_news: bool,
    /// Another replica can take over: a client that asks again may get the record.
    pub has_successor: bool,
}

/// An ISR change for the controller (AlterPartition).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// The members with the broker epochs of their last fetches (KIP-903).
    pub isr: Vec<(BrokerId, i64)>,
}

/// What there is to propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposed {
    Nothing,
    /// A follower has caught up, but the metadata do not show its broker as active under the epoch of
    /// its fetch yet. Its next fetch changes nothing, so look again when the metadata change.
    Waits,
    Change(IsrProposal),
}

/// One replica. `P` is a producer's request that waits, `R` a reader that is told when something moves.
#[derive(Debug)]
pub struct Replica<P, R> {
    role: Role,
    high_watermark: i64,
    /// The leader's high watermark in its last answer to this follower; 0 before the first one.
    leader_high_watermark: i64,
    /// How far the other replicas have compacted their logs, as the leader last told this follower.
    removal_bound: i64,
    /// Whether the metadata lists this replica in the ISR.
    is_in_isr: bool,
    /// The topic's `min.insync.replicas`.
    min_isr: usize,
    /// The first record that is known to be unreadable here. A leader with damage hands over; as a
    /// follower it cuts its log there and fetches the rest anew ([`Replica::cut_damage`]).
    damage: Option<i64>,
    /// The end of what this leader acknowledged before any follower had it (acks=1).
    acknowledged_alone_offset: i64,
    /// The records from here on await a sync (`flush.messages`), and must not be acknowledged yet.
    flush_limit: i64,
    /// Producers that wait for the high watermark.
    producers: Producers<P>,
    /// Producers with acks=1 that wait for a sync.
    unflushed: Producers<P>,
    readers: Readers<R>,
}

impl<P, R> Replica<P, R> {
    /// `damage`: the first unreadable record that was found when the log was opened.
    pub fn new(high_watermark: i64, min_isr: usize, damage: Option<i64>) -> Self {
        Self {
            role: Role::Unassigned,
            high_watermark,
            leader_high_watermark: 0,
            removal_bound: 0,
            is_in_isr: false,
            min_isr,
            damage,
            acknowledged_alone_offset: 0,
            flush_limit: i64::MAX,
            producers: Producers::default(),
            unflushed: Producers::default(),
            readers: Readers::default(),
        }
    }

    pub fn role(&self) -> &Role {
        &self.role
    }

    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    pub fn min_isr(&self) -> usize {
        self.min_isr
    }

    /// How much this replica lacks of what its leader has replicated; `None`: it does not follow.
    pub fn follower_lag(&self, log_end_offset: i64) -> Option<i64> {
        let follows = matches!(self.role, Role::Follower { .. });
        follows.then(|| (self.leader_high_watermark - log_end_offset).max(0))
    }

    pub fn leader_epoch(&self) -> i32 {
        match &self.role {
            Role::Unassigned => -1,
            Role::Leader(leader) => leader.leader_epoch,
            Role::Follower { leader_epoch, .. } => *leader_epoch,
        }
    }

    /// This replica as the leader of the epoch that a client or follower names (-1: any).
    pub fn leader(&self, current_leader_epoch: i32) -> Result<&Leader, Refusal> {
        check_epoch(current_leader_epoch, self.leader_epoch())?;
        match &self.role {
            Role::Leader(leader) => Ok(leader),
            _ => Err(Refusal::NotLeader),
        }
    }

    /// Whether this replica still follows under the epoch under which something was fetched.
    pub fn follows(&self, leader_epoch: i32) -> Result<(), Refusal> {
        match self.role {
            Role::Follower { leader_epoch: current, .. } => check_epoch(leader_epoch, current),
            _ => Err(Refusal::NotLeader),
        }
    }

    /// Takes over leadership and ISR as the controller committed them.
    pub fn apply(
        &mut self,
        partition: &metadata::Partition,
        me: BrokerId,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) -> Applied {
        if partition.leader_epoch < self.leader_epoch() {
            return Applied::Unchanged;
        }
        let was_in_isr = std::mem::replace(&mut self.is_in_isr, partition.isr.contains(&me));
        if was_in_isr && !self.is_in_isr && matches!(self.role, Role::Follower { .. }) {
            self.readers.wake_all(&mut effects);
        }
        match partition.leader == Some(me) {
            true => self.lead(partition, me, log_end_offset, now_ms, effects),
            false => self.follow(partition, effects),
        }
    }

    fn lead(
        &mut self,
        partition: &metadata::Partition,
        me: BrokerId,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) -> Applied {
        match &mut self.role {
            Role::Leader(leader) if leader.leader_epoch == partition.leader_epoch => {
                if partition.partition_epoch <= leader.partition_epoch {
                    return Applied::Unchanged;
                }
                leader.update(partition, now_ms);
            }
            _ => {
                // A leader that stays in a new epoch still has what it acknowledged alone.
                if !matches!(self.role, Role::Leader(_)) {
                    self.acknowledged_alone_offset = 0;
                }
                self.role = Role::Leader(Leader::new(me, partition, log_end_offset, now_ms));
            }
        }
        self.advance_high_watermark(log_end_offset, &mut effects);
        self.readers.wake_all(effects);
        Applied::Leading
    }

    fn follow(
        &mut self,
        partition: &metadata::Partition,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) -> Applied {
        let (leader, leader_epoch) = (partition.leader, partition.leader_epoch);
        if let Role::Follower { leader: known, leader_epoch: epoch } = self.role
            && (known, epoch) == (leader, leader_epoch)
        {
            return Applied::Unchanged;
        }
        self.role = Role::Follower { leader, leader_epoch };
        self.removal_bound = 0;
        self.refuse_producers(&mut effects);
        self.readers.wake_all(effects);
        Applied::Following { leader, leader_epoch }
    }

    /// The replica is closed or deleted: producers and readers are told to look elsewhere.
    pub fn end(&mut self, mut effects: impl FnMut(Effect<'_, P, R>)) {
        self.role = Role::Unassigned;
        self.refuse_producers(&mut effects);
        self.readers.wake_all(effects);
    }

    fn refuse_producers(&mut self, effects: &mut impl FnMut(Effect<'_, P, R>)) {
        for producer in self.producers.drain().chain(self.unflushed.drain()) {
            effects(Effect::Settled(producer, Err(Refusal::NotLeader)));
        }
    }

    /// The epoch under which this leader may append now.
    pub fn may_append(&self, acks_all: bool) -> Result<i32, Refusal> {
        let Role::Leader(leader) = &self.role else { return Err(Refusal::NotLeader) };
        // The next leader would not have what this one still took.
        if leader.resigns() {
            return Err(Refusal::NotLeader);
        }
        if acks_all && !leader.has_enough_in_sync(self.min_isr) {
            return Err(Refusal::NotEnoughReplicas);
        }
        Ok(leader.leader_epoch)
    }

    /// The producer of records below `offset` waits until the whole ISR has them.
    pub fn wait(&mut self, offset: i64, producer: P, mut effects: impl FnMut(Effect<'_, P, R>)) {
        match self.high_watermark >= offset {
            true => effects(Effect::Settled(producer, Ok(()))),
            false => self.producers.wait(offset, producer),
        }
    }

    /// The producer of records below `offset` waits for no follower (acks=1), but for a sync that is due.
    pub fn wait_for_flush(
        &mut self,
        offset: i64,
        producer: P,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) {
        self.acknowledged_alone_offset = self.acknowledged_alone_offset.max(offset);
        match self.flush_limit >= offset {
            true => effects(Effect::Settled(producer, Ok(()))),
            false => self.unflushed.wait(offset, producer),
        }
    }

    /// Sets the offset from which records await a sync, if any do. Call it before [`Replica::appended`].
    pub fn set_flush_limit(
        &mut self,
        limit: Option<i64>,
        log_end_offset: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) {
        let limit = limit.filter(|_| !mutants::active(Mutant::AcknowledgeBeforeFlush));
        let before = std::mem::replace(&mut self.flush_limit, limit.unwrap_or(i64::MAX));
        if self.flush_limit > before {
            while let Some(producer) = self.unflushed.pop_reached(self.flush_limit) {
                effects(Effect::Settled(producer, Ok(())));
            }
            self.advance_high_watermark(log_end_offset, &mut effects);
        }
    }

    /// The leader's log has grown.
    pub fn appended(&mut self, log_end_offset: i64, mut effects: impl FnMut(Effect<'_, P, R>)) {
        self.readers.moved(Moves::LogEnd, &mut effects);
        self.advance_high_watermark(log_end_offset, &mut effects);
    }

    /// Retention or DeleteRecords moved the start of the log. Damage before it is gone.
    pub fn log_start_moved(
        &mut self,
        log_start_offset: i64,
        effects: impl FnMut(Effect<'_, P, R>),
    ) {
        self.damage = self.damage.filter(|offset| *offset >= log_start_offset);
        self.readers.wake_all(effects);
    }

    /// A follower has fetched. True if that made it fit to join the ISR.
    pub fn acknowledge(
        &mut self,
        fetch: &Acknowledgement,
        log_end_offset: i64,
        now_ms: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let Acknowledgement { broker, broker_epoch, fetch_offset, log_start_offset, .. } = *fetch;
        if !leader.fetched(broker, broker_epoch, fetch_offset, log_end_offset, now_ms) {
            return false;
        }
        leader.set_compacted_offset(broker, fetch.compacted_offset);
        if leader.starts_at(broker, log_start_offset, fetch.leader_log_start_offset) {
            self.readers.moved(Moves::LogStart, &mut effects);
        }
        self.advance_high_watermark(log_end_offset, &mut effects);
        match &self.role {
            Role::Leader(leader) => leader.may_join(broker, self.high_watermark),
            _ => false,
        }
    }

    /// The topic's `min.insync.replicas` may have changed.
    pub fn configure(
        &mut self,
        min_isr: usize,
        log_end_offset: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) {
        self.min_isr = min_isr;
        self.advance_high_watermark(log_end_offset, &mut effects);
    }

    fn advance_high_watermark(
        &mut self,
        log_end_offset: i64,
        effects: &mut impl FnMut(Effect<'_, P, R>),
    ) {
        let Role::Leader(leader) = &self.role else { return };
        let own_end = log_end_offset.min(self.flush_limit);
        let next = leader.high_watermark(self.high_watermark, own_end, self.min_isr);
        assert!(next >= self.high_watermark && next <= log_end_offset);
        if next == self.high_watermark {
            return;
        }
        self.high_watermark = next;
        let outcome = match leader.has_enough_in_sync(self.min_isr) {
            true => Ok(()),
            false => Err(Refusal::NotEnoughReplicasAfterAppend),
        };
        while let Some(producer) = self.producers.pop_reached(next) {
            effects(Effect::Settled(producer, outcome));
        }
        self.readers.moved(Moves::HighWatermark, effects);
    }

    /// A follower has appended what its leader sent, together with the leader's high watermark.
    pub fn followed(
        &mut self,
        leader_high_watermark: i64,
        log_end_offset: i64,
        effects: impl FnMut(Effect<'_, P, R>),
    ) {
        self.leader_high_watermark = leader_high_watermark;
        let next = leader_high_watermark.min(log_end_offset);
        if next > self.high_watermark {
            self.high_watermark = next;
            if !mutants::active(Mutant::ForgetFollowerWakeUp) {
                self.readers.moved(Moves::HighWatermark, effects);
            }
        }
    }

    /// Whether this is a follower that consumers may fetch from.
    pub fn is_readable_follower(&self) -> bool {
        matches!(self.role, Role::Follower { leader: Some(_), .. })
            && (self.is_in_isr || mutants::active(Mutant::FollowerServesWhenCutOff))
    }

    /// The follower among `candidates` to which this leader redirects a fetch: the most advanced member of the ISR that
    /// has the offset. `consumer` identifies the connection.
    pub fn read_replica(
        &mut self,
        consumer: u64,
        offset: i64,
        candidates: &[BrokerId],
    ) -> Option<BrokerId> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.read_replica(consumer, offset, candidates)
    }

    /// How far all other assigned replicas are known to have compacted their logs.
    pub fn removal_bound(&self) -> i64 {
        match &self.role {
            Role::Leader(leader) => leader.followers_compacted_offset(None),
            Role::Follower { .. } => self.removal_bound,
            Role::Unassigned => 0,
        }
    }

    /// A follower has received the bound from its leader.
    pub fn set_removal_bound(&mut self, offset: i64) {
        self.removal_bound = offset;
    }

    /// The log was truncated, and ends at `log_end_offset` now. Damage behind that is gone.
    pub fn truncated(&mut self, log_end_offset: i64) {
        self.high_watermark = self.high_watermark.min(log_end_offset);
        self.damage = self.damage.filter(|offset| *offset < log_end_offset);
    }

    /// The log was emptied, and begins and ends at `offset` now.
    pub fn restarted_at(&mut self, offset: i64) {
        self.high_watermark = offset;
        self.damage = None;
    }

    /// A leader cannot read its record at `offset`.
    pub fn damaged_at(&mut self, offset: i64) -> Result<Damage, Refusal> {
        // A replica that follows by now may have truncated its log since the read was planned.
        let Role::Leader(leader) = &self.role else { return Err(Refusal::NotLeader) };
        let is_news = self.damage.is_none_or(|known| offset < known);
        if is_news {
            self.damage = Some(offset);
        }
        Ok(Damage { is_news, has_successor: leader.has_successor() })
    }

    /// Where a damaged log is to be truncated now. `None` while the replica is in the ISR or the ELR: it
    /// could be elected before it has fetched the lost records again.
    ///
    /// Call it only right after [`Replica::apply`] said to follow. Nothing was fetched under the new
    /// leadership yet, so its leader does not count on the records that go.
    pub fn cut_damage(&mut self, partition: &metadata::Partition, me: BrokerId) -> Option<i64> {
        let counted_on = partition.isr.contains(&me) || partition.elr.contains(&me);
        match counted_on || partition.leader.is_none() {
            true => None,
            false => self.damage.take(),
        }
    }

    /// The ISR change to propose now, which is pending from then on. Nothing else is proposed until it
    /// is settled by newer metadata or [`Replica::withdraw_isr`].
    pub fn propose_isr(&mut self, log_end_offset: i64, peers: &Peers<'_>) -> Proposed {
        let Role::Leader(leader) = &mut self.role else { return Proposed::Nothing };
        let resignation = match self.damage {
            Some(_) => leader.resignation(),
            // Handing over would lose records that were acknowledged before any follower had them.
            None if self.acknowledged_alone_offset > self.high_watermark => None,
            None => leader.handover(self.min_isr, peers),
        };
        let change = match resignation {
            Some(isr) => IsrChange::Propose(isr),
            None => leader.isr_change(self.high_watermark, log_end_offset, self.min_isr, peers),
        };
        let isr = match change {
            IsrChange::Nothing => return Proposed::Nothing,
            IsrChange::Waits => return Proposed::Waits,
            IsrChange::Propose(isr) => isr,
        };
        let proposal = IsrProposal {
            leader_epoch: leader.leader_epoch,
            partition_epoch: leader.partition_epoch,
            isr: isr.iter().map(|id| (*id, leader.broker_epoch(*id))).collect(),
        };
        leader.propose(isr);
        Proposed::Change(proposal)
    }

    /// Whether time alone may change the ISR, because one of its members lacks records.
    pub fn awaits_follower(&self, log_end_offset: i64) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.awaits_follower(log_end_offset))
    }

    /// The controller certainly refused what was proposed under these epochs.
    pub fn withdraw_isr(
        &mut self,
        proposal: &IsrProposal,
        log_end_offset: i64,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) {
        if let Role::Leader(leader) = &mut self.role
            && leader.leader_epoch == proposal.leader_epoch
            && leader.partition_epoch == proposal.partition_epoch
        {
            leader.withdraw();
            self.advance_high_watermark(log_end_offset, &mut effects);
        }
    }

    /// `index` is the reader's own number for this partition. Returns the key of the subscription.
    pub fn subscribe(&mut self, reader: R, index: u32, moves: Moves) -> usize {
        self.readers.subscribe(reader, index, moves)
    }

    pub fn unsubscribe(&mut self, key: usize) {
        self.readers.unsubscribe(key);
    }

    /// The reader with this subscription is about to read: it has to be told of the next move again.
    pub fn looks(&mut self, key: usize) {
        self.readers.looks(key);
    }
}

/// A request that names a leader epoch must name the current one; -1 names none.
fn check_epoch(named: i32, current: i32) -> Result<(), Refusal> {
    if named < 0 || current < 0 || mutants::active(Mutant::IgnoreLeaderEpoch) {
        return Ok(());
    }
    match named.cmp(&current) {
        std::cmp::Ordering::Less => Err(Refusal::FencedLeaderEpoch),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(Refusal::UnknownLeaderEpoch),
    }
}

/// The last offset that a follower's log has in common with its leader's, once the leader has said that
/// its largest epoch in common is `epoch` and ends at `end_offset` (KIP-101, KIP-279).
///
/// `local` is the follower's own largest epoch not above that one, and where it ends.
pub fn common_end(epoch: i32, end_offset: i64, local: (i32, i64), log_start_offset: i64) -> i64 {
    let common = match local {
        (_, local_end) if local_end < 0 => log_start_offset,
        (local_epoch, local_end) if local_epoch == epoch => local_end.min(end_offset),
        (_, local_end) => local_end,
    };
    common.max(log_start_offset)
}
