//! What the leader of a partition knows of its followers: how far each has fetched, and which are in sync.
//! The high watermark and the changes of the ISR follow from that.
//!
//! While an ISR change is not committed, the leader counts the larger of the two sets (KIP-497's
//! maximal ISR): an expansion holds the high watermark back at once, a shrink only once it is
//! committed. So every member of the controller's ISR has every record below the high watermark.

mod high_watermark;
mod read_replica;

use std::collections::{BTreeMap, BTreeSet};

use metadata::BrokerId;
use mutants::Mutant;

use self::read_replica::Redirects;

/// What a replica knows while it leads.
#[derive(Debug)]
pub struct Leader {
    me: BrokerId,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// Log end offset at the moment this epoch began: a follower below it may lack records of
    /// earlier epochs and cannot join the ISR.
    epoch_start_offset: i64,
    /// When this broker began to lead.
    pub since_ms: i64,
    isr: BTreeSet<BrokerId>,
    /// Replicas outside the ISR that may be elected all the same (KIP-966).
    elr: Vec<BrokerId>,
    pending: Option<BTreeSet<BrokerId>>,
    followers: BTreeMap<BrokerId, Follower>,
    redirects: Redirects,
}

/// What a follower's fetches have told the leader.
#[derive(Clone, Debug)]
struct Follower {
    log_end_offset: i64,
    log_start_offset: i64,
    /// Whether it had the leader's log start offset at its last fetch.
    has_log_start: bool,
    compacted_offset: i64,
    broker_epoch: i64,
    /// When the leader noticed that the follower is behind; `None` while it has every record. So no
    /// follower lags where nothing is written, however long ago its last fetch was.
    lacks_since_ms: Option<i64>,
    /// The leader's log end offset when the last fetch arrived.
    log_end_offset_at_fetch: i64,
}

const UNKNOWN_OFFSET: i64 = -1;

/// A single silent follower may have lost its own network. Where several are silent, the fault is most
/// likely their leader's.
const SILENT_FOLLOWERS_MIN: usize = 2;

/// What a broker knows of the other brokers at one moment, whatever the partition.
pub struct Peers<'a> {
    pub now_ms: i64,
    /// `replica.lag.time.max.ms`
    pub lag_max_ms: i64,
    /// A broker that was silent for longer and is still active is alive: a dead one would have been
    /// fenced by now.
    pub silence_max_ms: i64,
    /// The broker session. It is at least a long poll shorter than `silence_max_ms`, so a broker that fetched within
    /// it did not lose its connection together with a silent one.
    pub session_ms: i64,
    /// Whether a broker is active, registered with that epoch (-1: with any).
    pub is_active: &'a dyn Fn(BrokerId, i64) -> bool,
    /// Since when a broker has fetched nothing at all from this one.
    pub silent_since_ms: &'a dyn Fn(BrokerId) -> i64,
}

impl Peers<'_> {
    /// Whether a follower has fetched nothing for longer than `silence_max_ms`. The time before `since_ms`, when
    /// this broker began to lead the partition, does not count.
    fn is_silent(&self, broker: BrokerId, since_ms: i64) -> bool {
        self.now_ms - (self.silent_since_ms)(broker).max(since_ms) > self.silence_max_ms
    }

    fn is_fetching(&self, broker: BrokerId) -> bool {
        self.now_ms - (self.silent_since_ms)(broker) <= self.session_ms
    }
}

/// What should become of the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IsrChange {
    Nothing,
    /// A follower has caught up and may join once it is active under the epoch of its fetch.
    Waits,
    Propose(BTreeSet<BrokerId>),
}

impl Leader {
    pub fn new(
        me: BrokerId,
        partition: &metadata::Partition,
        log_end_offset: i64,
        now_ms: i64,
    ) -> Self {
        let mut leader = Self {
            me,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            epoch_start_offset: log_end_offset,
            since_ms: now_ms,
            isr: BTreeSet::new(),
            elr: Vec::new(),
            pending: None,
            followers: BTreeMap::new(),
            redirects: Redirects::default(),
        };
        leader.update(partition, now_ms);
        leader
    }

    /// Applies newer metadata of the same leader epoch. They settle a pending ISR change, committed or not.
    pub fn update(&mut self, partition: &metadata::Partition, now_ms: i64) {
        self.partition_epoch = partition.partition_epoch;
        let before = std::mem::replace(&mut self.isr, partition.isr.iter().copied().collect());
        self.elr = partition.elr.to_vec();
        self.pending = None;
        self.followers.retain(|id, _| partition.replicas.contains(id));
        for id in partition.replicas.iter().filter(|id| **id != self.me) {
            let follower = self.followers.entry(*id).or_insert(Follower {
                log_end_offset: UNKNOWN_OFFSET,
                log_start_offset: UNKNOWN_OFFSET,
                has_log_start: false,
                compacted_offset: 0,
                broker_epoch: -1,
                lacks_since_ms: Some(now_ms),
                log_end_offset_at_fetch: UNKNOWN_OFFSET,
            });
            // A new member of the ISR gets the whole lag time before it is dropped.
            if !before.contains(id) {
                follower.lacks_since_ms = follower.lacks_since_ms.map(|_| now_ms);
            }
        }
    }

    /// Whether another replica is in the ISR, or in the one that is proposed: it has every record below
    /// the high watermark, and may take over.
    pub fn has_successor(&self) -> bool {
        self.isr.iter().chain(self.pending.iter().flatten()).any(|id| *id != self.me)
    }

    /// Whether the controller may have elected another replica without this leader's knowledge.
    pub fn may_be_replaced(&self) -> bool {
        let is_eligible = || self.elr.iter().any(|id| *id != self.me);
        self.has_successor() || is_eligible() && !mutants::active(Mutant::ForgetEligible)
    }

    /// Whether this leader has asked the controller to let others lead.
    pub fn resigns(&self) -> bool {
        self.pending.as_ref().is_some_and(|isr| !isr.contains(&self.me))
    }

    pub fn is_replica(&self, broker: BrokerId) -> bool {
        self.followers.contains_key(&broker)
    }

    /// Notes a fetch, which says that the follower has everything below `fetch_offset`. Returns false, and changes
    /// nothing, when an earlier process of that broker sent it: a long poll may outlive the machine that sent it, and
    /// the records that this machine had may be lost.
    pub fn fetched(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        fetch_offset: i64,
        log_end_offset: i64,
        now_ms: i64,
    ) -> bool {
        let Some(follower) = self.followers.get_mut(&broker) else { return true };
        if (0..follower.broker_epoch).contains(&broker_epoch) {
            return false;
        }
        let before = std::mem::replace(&mut follower.log_end_offset_at_fetch, log_end_offset);
        follower.lacks_since_ms = if fetch_offset >= log_end_offset {
            mutants::active(Mutant::CountRestAsLag).then_some(now_ms)
        } else if before != UNKNOWN_OFFSET && fetch_offset >= before {
            // It has everything that there was at its last fetch: it only lacks what came since.
            Some(now_ms)
        } else {
            follower.lacks_since_ms.or(Some(now_ms))
        };
        follower.log_end_offset = fetch_offset;
        follower.broker_epoch = broker_epoch;
        true
    }

    /// Records the log start offset in a follower's fetch. True if it has changed.
    pub fn starts_at(&mut self, broker: BrokerId, log_start_offset: i64, own: i64) -> bool {
        let Some(follower) = self.followers.get_mut(&broker) else { return false };
        follower.has_log_start = log_start_offset >= own;
        std::mem::replace(&mut follower.log_start_offset, log_start_offset) != log_start_offset
    }

    pub(crate) fn set_compacted_offset(&mut self, broker: BrokerId, offset: i64) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.compacted_offset = offset;
        }
    }

    /// How far every assigned follower other than `except` has compacted its log, whether it is in sync or not.
    pub fn followers_compacted_offset(&self, except: Option<BrokerId>) -> i64 {
        let others = self.followers.iter().filter(|(id, _)| Some(**id) != except);
        others.map(|(_, it)| it.compacted_offset).min().unwrap_or(i64::MAX)
    }

    /// The ISR that should be proposed to the controller now, if it differs and nothing is pending.
    pub(crate) fn isr_change(
        &mut self,
        high_watermark: i64,
        log_end_offset: i64,
        min_isr: usize,
        peers: &Peers<'_>,
    ) -> IsrChange {
        if self.pending.is_some() {
            return IsrChange::Nothing;
        }
        let cut_off = self.cut_off(min_isr, peers);
        // The brokers that join or leave the ISR. The ISR is not copied to find out: a broker may ask this of 100,000
        // partitions every few seconds, and mostly nothing changes.
        let mut changing: Vec<BrokerId> = Vec::new();
        let mut waits = false;
        for (id, follower) in &mut self.followers {
            if cut_off.contains(id) {
                changing.push(*id);
            } else if self.isr.contains(id) {
                if follower.log_end_offset < log_end_offset {
                    let since_ms = *follower.lacks_since_ms.get_or_insert(peers.now_ms);
                    if peers.now_ms - since_ms > peers.lag_max_ms {
                        changing.push(*id);
                    }
                }
            } else if follower.has_caught_up(high_watermark, self.epoch_start_offset)
                && !peers.is_silent(*id, self.since_ms)
            {
                match (peers.is_active)(*id, follower.broker_epoch) {
                    true => changing.push(*id),
                    false => waits = true,
                }
            }
        }
        match changing.is_empty() {
            false => IsrChange::Propose(&self.isr ^ &changing.into_iter().collect::<BTreeSet<_>>()),
            true if waits => IsrChange::Waits,
            true => IsrChange::Nothing,
        }
    }

    /// Whether a member of the ISR lacks records.
    pub(crate) fn awaits_follower(&self, log_end_offset: i64) -> bool {
        let lacks = |(id, follower): (&BrokerId, &Follower)| {
            follower.log_end_offset < log_end_offset && self.isr.contains(id)
        };
        self.followers.iter().any(lacks)
    }

    /// The ISR without this leader; `None` where no other replica is in sync, or a change is pending.
    pub(crate) fn resignation(&self) -> Option<BTreeSet<BrokerId>> {
        let others: BTreeSet<BrokerId> =
            self.isr.iter().copied().filter(|id| *id != self.me).collect();
        (self.pending.is_none() && !others.is_empty()).then_some(others)
    }

    /// Followers that have to leave the ISR because they are cut off from this leader: the controllers call them
    /// active, but they have stopped fetching, while another follower still fetches. None where the ISR would be
    /// too small without them; they leave after the lag time then
    /// (`docs/internals/decisions/015-isolated-leaders.md`).
    fn cut_off(&self, min_isr: usize, peers: &Peers<'_>) -> Vec<BrokerId> {
        let is_silent = |id: &BrokerId| peers.is_silent(*id, self.since_ms);
        let is_member = |id: &BrokerId| self.isr.contains(id);
        let silent: Vec<BrokerId> =
            self.active(peers).filter(is_member).filter(is_silent).collect();
        let may_leave = !silent.is_empty()
            && !mutants::active(Mutant::WaitForCutOff)
            && self.isr.len() - silent.len() >= self.effective_min_isr(min_isr)
            && self.active(peers).any(|id| peers.is_fetching(id));
        if may_leave { silent } else { Vec::new() }
    }

    /// The active ISR without this leader, to propose when no active follower reaches it any more. `None`
    /// while the fault may be a follower's, or where the others are too few to go on by themselves
    /// (`docs/internals/decisions/015-isolated-leaders.md`).
    pub(crate) fn handover(&self, min_isr: usize, peers: &Peers<'_>) -> Option<BTreeSet<BrokerId>> {
        let is_silent = |id: BrokerId| peers.is_silent(id, self.since_ms);
        if self.active(peers).count() < SILENT_FOLLOWERS_MIN || !self.active(peers).all(is_silent) {
            return None;
        }
        let mut others = self.resignation()?;
        others.retain(|id| (peers.is_active)(*id, -1));
        (others.len() >= self.effective_min_isr(min_isr)).then_some(others)
    }

    /// The followers that the controllers call active.
    fn active(&self, peers: &Peers<'_>) -> impl Iterator<Item = BrokerId> {
        self.followers.keys().copied().filter(|id| (peers.is_active)(*id, -1))
    }

    /// Whether a fetch just made `broker` fit to join the ISR.
    pub fn may_join(&self, broker: BrokerId, high_watermark: i64) -> bool {
        let has_caught_up =
            |it: &Follower| it.has_caught_up(high_watermark, self.epoch_start_offset);
        self.pending.is_none()
            && !self.isr.contains(&broker)
            && self.followers.get(&broker).is_some_and(has_caught_up)
    }

    /// The ISR is proposed to the controller, and pending from now on.
    pub fn propose(&mut self, isr: BTreeSet<BrokerId>) {
        self.pending = Some(isr);
    }

    /// The controller refused the proposal: only the committed ISR counts again. Where the answer was lost,
    /// the proposal may be committed, and has to stay pending.
    pub fn withdraw(&mut self) {
        self.pending = None;
    }

    /// The epoch that a follower last fetched with, which the controller checks (KIP-903).
    pub fn broker_epoch(&self, broker: BrokerId) -> i64 {
        self.followers.get(&broker).map_or(-1, |it| it.broker_epoch)
    }
}

impl Follower {
    /// Records below the leader's log start are deleted, and may have diverged: a follower that still has them must
    /// not become eligible to lead.
    fn has_caught_up(&self, high_watermark: i64, epoch_start_offset: i64) -> bool {
        self.has_log_start && self.log_end_offset >= high_watermark.max(epoch_start_offset)
    }
}
