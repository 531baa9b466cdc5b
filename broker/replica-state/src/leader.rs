//! The leader's view of its followers: how far each has fetched, and which are in sync. The high
//! watermark and ISR changes are derived from this state.
//!
//! While an ISR change is pending, the leader uses the union of the committed and the proposed ISR
//! (KIP-497's maximal ISR). A joining replica limits the high watermark immediately, and a leaving
//! replica limits it until the change is committed. Every member of the controller's ISR therefore
//! has every record below the high watermark.
//!
//! A follower that is unfenced but has stopped fetching is *silent*. The leader resigns, and
//! accepts no more records, if all of these hold:
//!
//! - All unfenced followers are silent, and there are at least two.
//! - Without the leader, the unfenced members of the ISR satisfy `min.insync.replicas`.
//! - Every record that was acknowledged with `acks=1` is replicated.
//!
//! Leadership does not move back and forth, because the old leader rejoins the ISR only once it can
//! fetch. A single silent follower is removed at once, but only while another one fetches. An
//! isolated leader's followers fall silent up to one long poll apart, and if it removed the first,
//! too few members would remain for it to resign.

mod high_watermark;
mod read_replica;

use std::collections::{BTreeMap, BTreeSet};

use metadata::{BrokerId, ReplicaState};
use mutants::Mutant;

use self::read_replica::Redirects;

/// The state of a replica while it is the leader.
#[derive(Debug)]
pub struct Leader {
    me: BrokerId,
    pub leader_epoch: i32,
    /// Since this epoch, the broker has led without interruption and has truncated nothing.
    pub first_epoch: i32,
    pub partition_epoch: i32,
    /// Log end offset at the moment this epoch began: a follower below it may lack records of
    /// earlier epochs and cannot join the ISR.
    epoch_start_offset: i64,
    /// When this broker began to lead.
    pub since_ms: i64,
    isr: BTreeSet<BrokerId>,
    /// The replicas outside the ISR that are still electable (KIP-966).
    elr: Vec<BrokerId>,
    pending: Option<BTreeSet<BrokerId>>,
    /// Whether the metadata still marks this epoch as the result of an unclean election.
    recovering: bool,
    /// Whether the metadata has yet to record that the partition has a log.
    is_new: bool,
    followers: BTreeMap<BrokerId, Follower>,
    redirects: Redirects,
}

/// The state of a follower, as reported by its fetches.
#[derive(Clone, Debug)]
struct Follower {
    /// The replica's state in the cluster metadata. Only an online replica may join the ISR.
    state: ReplicaState,
    log_end_offset: i64,
    log_start_offset: i64,
    /// Whether the follower had reached the leader's log start offset at its last fetch.
    has_log_start: bool,
    lacks_epoch: bool,
    compacted_offset: i64,
    broker_epoch: i64,
    /// The time at which the leader detected that the follower is behind; `None` while the follower
    /// has every record. A follower of an idle partition therefore never counts as lagging, however
    /// old its last fetch is.
    lagging_since_ms: Option<i64>,
    /// The leader's log end offset when the last fetch arrived.
    log_end_offset_at_fetch: i64,
}

const UNKNOWN_OFFSET: i64 = -1;

/// The minimum number of followers that must stop fetching before the leader considers itself
/// isolated and resigns. If only one stops, its own network may have failed. If several stop, the
/// fault is most likely the leader's.
const SILENT_FOLLOWERS_MIN: usize = 2;

/// A broker's view of the other brokers at one moment, shared by all partitions.
pub struct PeerLiveness<'a> {
    pub now_ms: i64,
    /// `replica.lag.time.max.ms`: how long a follower may lag before it leaves the ISR.
    pub lag_max_ms: i64,
    /// The longest time from a dead broker's last Fetch request until the controller fences it. A
    /// broker that is still unfenced after this long without fetching must be alive.
    pub silence_max_ms: i64,
    /// The broker session timeout. A follower that fetched within this time counts as connected.
    /// The value is shorter than `silence_max_ms` by at least one Fetch long poll. Otherwise, if
    /// two followers disconnected together, one could exceed `silence_max_ms` while the other still
    /// counted as connected.
    pub session_ms: i64,
    /// Whether a broker is active and registered with the given broker epoch (-1 matches any).
    pub is_active: &'a dyn Fn(BrokerId, i64) -> bool,
    /// Given a broker id, returns the time since which this broker has received no Fetch request
    /// from it.
    pub silent_since_ms: &'a dyn Fn(BrokerId) -> i64,
}

impl PeerLiveness<'_> {
    /// Whether a follower has fetched nothing for longer than `silence_max_ms`. The time before
    /// `since_ms`, when this broker began to lead the partition, does not count.
    fn has_stopped_fetching(&self, broker: BrokerId, since_ms: i64) -> bool {
        self.now_ms - (self.silent_since_ms)(broker).max(since_ms) > self.silence_max_ms
    }

    fn is_fetching(&self, broker: BrokerId) -> bool {
        self.now_ms - (self.silent_since_ms)(broker) <= self.session_ms
    }
}

/// The leader's decision about the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IsrDecision {
    Nothing,
    /// A follower has caught up, but cannot join the ISR yet. The metadata must first show that its
    /// replica is online, and that its broker is active with the broker epoch of its Fetch request.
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
            first_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            epoch_start_offset: log_end_offset,
            since_ms: now_ms,
            isr: BTreeSet::new(),
            elr: Vec::new(),
            pending: None,
            recovering: false,
            is_new: false,
            followers: BTreeMap::new(),
            redirects: Redirects::default(),
        };
        leader.apply_partition_metadata(partition, now_ms);
        leader
    }

    /// Applies newer metadata of the same leader epoch. This clears a pending ISR change, whether
    /// or not it was committed.
    pub fn apply_partition_metadata(&mut self, partition: &metadata::Partition, now_ms: i64) {
        self.partition_epoch = partition.partition_epoch;
        let before = std::mem::replace(&mut self.isr, partition.isr.iter().copied().collect());
        self.elr = partition.former_isr().collect();
        (self.recovering, self.is_new) = (partition.recovering, partition.is_new());
        self.pending = None;
        self.followers.retain(|id, _| partition.replicas.contains(id));
        for id in partition.replicas.iter().filter(|id| **id != self.me) {
            let follower = self.followers.entry(*id).or_insert(Follower {
                state: ReplicaState::Online,
                log_end_offset: UNKNOWN_OFFSET,
                log_start_offset: UNKNOWN_OFFSET,
                has_log_start: false,
                lacks_epoch: false,
                compacted_offset: 0,
                broker_epoch: -1,
                lagging_since_ms: Some(now_ms),
                log_end_offset_at_fetch: UNKNOWN_OFFSET,
            });
            follower.state = partition.replica_state(*id);
            // Forget an offline replica's offsets, because it may return with a different log.
            if follower.state == ReplicaState::Offline {
                (follower.log_end_offset, follower.compacted_offset) = (UNKNOWN_OFFSET, 0);
            }
            // Give a new member of the ISR the full `replica.lag.time.max.ms` to catch up.
            if !before.contains(id) {
                follower.lagging_since_ms = follower.lagging_since_ms.map(|_| now_ms);
            }
        }
    }

    /// Whether the committed or the pending ISR contains a replica other than this leader. Such a
    /// replica has every record below the high watermark, and can become the leader.
    pub fn has_other_isr_member(&self) -> bool {
        self.isr.iter().chain(self.pending.iter().flatten()).any(|id| *id != self.me)
    }

    /// Whether another replica is electable (in the ISR or the ELR), so that the controller may
    /// already have replaced this leader.
    pub fn has_other_electable_replica(&self) -> bool {
        let is_eligible = || self.elr.iter().any(|id| *id != self.me);
        self.has_other_isr_member() || is_eligible() && !mutants::active(Mutant::ForgetEligible)
    }

    /// Whether every electable follower has fetched in this leader epoch, and so has truncated the
    /// records that this leader lacks.
    pub fn have_electable_followers_fetched(&self) -> bool {
        let mut electable =
            self.isr.iter().chain(&self.elr).filter_map(|id| self.followers.get(id));
        electable.all(|it| it.log_end_offset != UNKNOWN_OFFSET)
    }

    /// Whether this leader has proposed an ISR without itself.
    pub fn is_resigning(&self) -> bool {
        self.pending.as_ref().is_some_and(|isr| !isr.contains(&self.me))
    }

    pub fn has_follower(&self, broker: BrokerId) -> bool {
        self.followers.contains_key(&broker)
    }

    /// Whether the metadata lists a follower's replica as offline.
    pub fn is_offline(&self, broker: BrokerId) -> bool {
        self.followers.get(&broker).is_some_and(|it| it.state == ReplicaState::Offline)
    }

    /// Records that the follower has all records below `fetch_offset`. Returns false and changes
    /// nothing if the replica is offline or the fetch has a stale broker epoch. A long poll can
    /// outlive the follower process that sent it, and that process's records may have been lost.
    pub fn record_fetch(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        fetch_offset: i64,
        log_end_offset: i64,
        now_ms: i64,
    ) -> bool {
        let Some(follower) = self.followers.get_mut(&broker) else { return true };
        if (0..follower.broker_epoch).contains(&broker_epoch)
            || follower.state == ReplicaState::Offline
        {
            return false;
        }
        let before = std::mem::replace(&mut follower.log_end_offset_at_fetch, log_end_offset);
        follower.lagging_since_ms = if fetch_offset >= log_end_offset {
            mutants::active(Mutant::CountRestAsLag).then_some(now_ms)
        } else if before != UNKNOWN_OFFSET && fetch_offset >= before {
            // Restart the lag timer: the follower now has everything that the leader had at the
            // time of the previous fetch.
            Some(now_ms)
        } else {
            follower.lagging_since_ms.or(Some(now_ms))
        };
        follower.log_end_offset = fetch_offset;
        follower.broker_epoch = broker_epoch;
        true
    }

    /// Records the log start offset in a follower's fetch. True if it has changed.
    pub fn update_follower_log_start(
        &mut self,
        broker: BrokerId,
        log_start_offset: i64,
        own: i64,
    ) -> bool {
        let Some(follower) = self.followers.get_mut(&broker) else { return false };
        follower.has_log_start = log_start_offset >= own;
        std::mem::replace(&mut follower.log_start_offset, log_start_offset) != log_start_offset
    }

    /// The log start offset in each follower's last fetch, or -1.
    pub fn follower_log_starts(&self) -> impl Iterator<Item = (BrokerId, i64)> {
        self.followers.iter().map(|(id, it)| (*id, it.log_start_offset))
    }

    /// Whether no follower that can be elected has records below `offset`.
    pub fn have_electable_followers_deleted_below(&self, offset: i64) -> bool {
        let electable = self.isr.iter().chain(self.pending.iter().flatten()).chain(&self.elr);
        electable.filter_map(|id| self.followers.get(id)).all(|it| it.log_start_offset >= offset)
    }

    /// The follower in the ISR whose log starts last, and its log start offset.
    pub fn latest_log_start(&self) -> Option<(BrokerId, i64)> {
        let in_sync = self.followers.iter().filter(|(id, _)| self.is_in_isr(**id));
        in_sync.map(|(id, it)| (*id, it.log_start_offset)).max_by_key(|it| it.1)
    }

    pub(crate) fn set_follower_compacted_offset(&mut self, broker: BrokerId, offset: i64) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.compacted_offset = offset;
        }
    }

    pub(crate) fn set_follower_lacks_epoch(&mut self, broker: BrokerId, lacks_epoch: bool) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.lacks_epoch = lacks_epoch;
        }
    }

    pub fn is_in_isr(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker)
    }

    /// The lowest offset up to which a follower has compacted its log. Covers all assigned
    /// followers except `except`, including those outside the ISR.
    pub fn min_follower_compacted_offset(&self, except: Option<BrokerId>) -> i64 {
        let others = self.followers.iter().filter(|(id, _)| Some(**id) != except);
        others.map(|(_, it)| it.compacted_offset).min().unwrap_or(i64::MAX)
    }

    /// The ISR that should be proposed to the controller now, if it differs and nothing is pending.
    pub(crate) fn decide_isr_change(
        &mut self,
        high_watermark: i64,
        log_end_offset: i64,
        min_isr: usize,
        peers: &PeerLiveness<'_>,
    ) -> IsrDecision {
        if self.pending.is_some() {
            return IsrDecision::Nothing;
        }
        let partitioned_followers = self.unreachable_followers_to_remove(min_isr, peers);
        // Collect only the brokers that join or leave the ISR, instead of copying the ISR. A broker
        // may run this check for 100,000 partitions every few seconds, and usually nothing changes.
        let mut changing: Vec<BrokerId> = Vec::new();
        let mut waits = false;
        for (id, follower) in &mut self.followers {
            if partitioned_followers.contains(id) {
                changing.push(*id);
            } else if self.isr.contains(id) {
                if follower.log_end_offset < log_end_offset {
                    let since_ms = *follower.lagging_since_ms.get_or_insert(peers.now_ms);
                    if peers.now_ms - since_ms > peers.lag_max_ms {
                        changing.push(*id);
                    }
                }
            } else if follower.has_caught_up(high_watermark, self.epoch_start_offset)
                && !peers.has_stopped_fetching(*id, self.since_ms)
            {
                let is_online = follower.state == ReplicaState::Online;
                match is_online && (peers.is_active)(*id, follower.broker_epoch) {
                    true => changing.push(*id),
                    false => waits = true,
                }
            }
        }
        // After an unclean election, propose the ISR even if it is unchanged, to clear the
        // partition's `recovering` flag.
        let has_recovered = self.recovering && !mutants::active(Mutant::KeepAcceptedLoss);
        // Any proposal also tells the controller that a new partition has a log.
        match changing.is_empty() && !has_recovered && !self.is_new {
            false => {
                IsrDecision::Propose(&self.isr ^ &changing.into_iter().collect::<BTreeSet<_>>())
            }
            true if waits => IsrDecision::Waits,
            true => IsrDecision::Nothing,
        }
    }

    /// Whether a member of the ISR lacks records.
    pub(crate) fn has_lagging_follower(&self, log_end_offset: i64) -> bool {
        let lacks = |(id, follower): (&BrokerId, &Follower)| {
            follower.log_end_offset < log_end_offset && self.isr.contains(id)
        };
        self.followers.iter().any(lacks)
    }

    /// The ISR that this leader proposes in order to resign: the current ISR without itself. `None`
    /// if no other replica is in sync, or if an ISR change is pending.
    pub(crate) fn resignation_isr(&self) -> Option<BTreeSet<BrokerId>> {
        let others: BTreeSet<BrokerId> =
            self.isr.iter().copied().filter(|id| *id != self.me).collect();
        (self.pending.is_none() && !others.is_empty()).then_some(others)
    }

    /// Returns the followers to remove from the ISR because a network partition separates them from
    /// this leader. Such followers are active in the metadata but have stopped fetching, while
    /// another follower still fetches. Returns none if the ISR would fall below `min_isr`; they
    /// then leave after `replica.lag.time.max.ms`. See
    /// `docs/internals/decisions/015-isolated-leaders.md`.
    fn unreachable_followers_to_remove(
        &self,
        min_isr: usize,
        peers: &PeerLiveness<'_>,
    ) -> Vec<BrokerId> {
        let is_silent = |id: &BrokerId| peers.has_stopped_fetching(*id, self.since_ms);
        let is_member = |id: &BrokerId| self.isr.contains(id);
        let silent: Vec<BrokerId> =
            self.active_followers(peers).filter(is_member).filter(is_silent).collect();
        let may_leave = !silent.is_empty()
            && !mutants::active(Mutant::WaitForCutOff)
            && self.isr.len() - silent.len() >= self.effective_min_isr(min_isr)
            && self.active_followers(peers).any(|id| peers.is_fetching(id));
        if may_leave { silent } else { Vec::new() }
    }

    /// Returns the ISR that an isolated leader proposes in order to give up its leadership: the
    /// other ISR members whose brokers are active. A leader is isolated if it has at least two
    /// active followers and all of them have stopped fetching. Returns `None` if the leader is not
    /// isolated, or if the new ISR would be below `min_isr`. See
    /// `docs/internals/decisions/015-isolated-leaders.md`.
    pub(crate) fn isolation_handover_isr(
        &self,
        min_isr: usize,
        peers: &PeerLiveness<'_>,
    ) -> Option<BTreeSet<BrokerId>> {
        let is_silent = |id: BrokerId| peers.has_stopped_fetching(id, self.since_ms);
        if self.active_followers(peers).count() < SILENT_FOLLOWERS_MIN
            || !self.active_followers(peers).all(is_silent)
        {
            return None;
        }
        let mut others = self.resignation_isr()?;
        others.retain(|id| (peers.is_active)(*id, -1));
        (others.len() >= self.effective_min_isr(min_isr)).then_some(others)
    }

    /// The followers whose brokers are active in the metadata.
    fn active_followers(&self, peers: &PeerLiveness<'_>) -> impl Iterator<Item = BrokerId> {
        self.followers.keys().copied().filter(|id| (peers.is_active)(*id, -1))
    }

    /// Whether `broker` has caught up and can be proposed for the ISR now.
    pub fn may_join_isr(&self, broker: BrokerId, high_watermark: i64) -> bool {
        let has_caught_up =
            |it: &Follower| it.has_caught_up(high_watermark, self.epoch_start_offset);
        self.pending.is_none()
            && !self.isr.contains(&broker)
            && self.followers.get(&broker).is_some_and(has_caught_up)
    }

    pub fn mark_isr_pending(&mut self, isr: BTreeSet<BrokerId>) {
        self.pending = Some(isr);
    }

    /// Clears a pending ISR change that the controller has rejected. Do not call this if the
    /// controller's response was lost, because the change may have been committed.
    pub fn clear_pending_isr(&mut self) {
        self.pending = None;
    }

    /// The broker epoch of a follower's last fetch, which the controller checks (KIP-903).
    pub fn follower_broker_epoch(&self, broker: BrokerId) -> i64 {
        self.followers.get(&broker).map_or(-1, |it| it.broker_epoch)
    }
}

impl Follower {
    /// Whether the follower may join the ISR. Besides catching up, it must report the leader's log
    /// start offset. Until then, its records below that offset may differ from the leader's, or be
    /// ordered to be deleted, and the follower would serve them if elected.
    fn has_caught_up(&self, high_watermark: i64, epoch_start_offset: i64) -> bool {
        self.has_log_start
            && !self.lacks_epoch
            && self.log_end_offset >= high_watermark.max(epoch_start_offset)
    }
}
