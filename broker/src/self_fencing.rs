//! Detects that this broker may have been replaced as leader although its metadata still shows it
//! as leader (`janus.self.fencing`).
//!
//! The broker cannot have been replaced while it has a valid lease (recent contact with the
//! controller). After the lease expires, it sends clients to other brokers once the replicas that
//! could have become leader stop fetching from it.

use std::sync::Arc;

use config::{Settings, setting};
use metadata::{BrokerId, Partition};
use mutants::Mutant;

use crate::clock::monotonic_ms;
use crate::control::Membership;
use crate::replica::FollowerFetchTimes;

/// The time allowed between a Fetch response and the follower's next request, before the follower
/// counts as no longer fetching.
const SILENCE_SLACK_MS: i64 = 500;

#[derive(Clone)]
pub struct SelfFencing {
    me: BrokerId,
    is_enabled: bool,
    silence_max_ms: i64,
    membership: Membership,
    contacts: Arc<FollowerFetchTimes>,
}

impl SelfFencing {
    pub fn new(
        settings: &Settings,
        membership: Membership,
        contacts: Arc<FollowerFetchTimes>,
    ) -> Self {
        Self {
            me: settings.node_id(),
            is_enabled: settings.get(setting!("janus.self.fencing")),
            silence_max_ms: settings.get(setting!("replica.fetch.wait.max.ms").widen_to_i64())
                + SILENCE_SLACK_MS,
            membership,
            contacts,
        }
    }

    /// Whether this broker's lease from the controller has expired, so that the controller may have
    /// elected new leaders for its partitions.
    pub fn may_have_been_replaced(&self) -> bool {
        self.is_enabled
            && !self.membership.has_active_lease()
            && !mutants::active(Mutant::TrustOldLease)
    }

    /// Whether this broker leads a partition according to its metadata, but no other ISR member
    /// fetches from it.
    pub fn has_lost_followers(&self, partition: &Partition) -> bool {
        has_lost_followers(partition, self.me, &[], |id| self.has_fetched_recently(id))
    }

    /// Whether this broker may have been replaced as the coordinator for `partition`, an internal
    /// topic partition that it leads according to its metadata.
    ///
    /// Eligible leader replicas (ELR) count as possible successors, in addition to the ISR. The
    /// check is stricter because a coordinator responds to heartbeats without a replicated write,
    /// so no failed write would reveal that it was replaced.
    pub fn is_stale_coordinator(&self, partition: &Partition) -> bool {
        let since_ms = monotonic_ms() - 2 * self.silence_max_ms;
        let follows = |id| {
            self.has_fetched_recently(id)
                && self.contacts.has_fetched_repeatedly_since(id, since_ms)
        };
        self.may_have_been_replaced()
            && has_lost_followers(partition, self.me, &partition.elr, follows)
    }

    fn has_fetched_recently(&self, broker: BrokerId) -> bool {
        let since_ms = monotonic_ms() - self.silence_max_ms;
        self.contacts.last_fetch_ms(broker).is_some_and(|last_ms| last_ms >= since_ms)
    }
}

fn has_lost_followers(
    partition: &Partition,
    me: BrokerId,
    eligible: &[BrokerId],
    fetches: impl Fn(BrokerId) -> bool,
) -> bool {
    let others = || partition.isr.iter().chain(eligible).copied().filter(|id| *id != me);
    partition.leader == Some(me) && others().next().is_some() && !others().any(fetches)
}

#[cfg(test)]
mod tests {
    use metadata::contract;

    use super::*;

    #[test]
    fn a_leader_has_lost_its_followers_when_no_other_isr_member_fetches() {
        let partition = contract::partition("orders", 0, &[1, 2, 3]);
        let has_lost_followers = |partition: &Partition, me, fetching: &[BrokerId]| {
            has_lost_followers(partition, me, &partition.elr, |id| fetching.contains(&id))
        };
        assert_eq!((partition.leader, &*partition.isr), (Some(1), &[1, 2, 3][..]));
        assert!(has_lost_followers(&partition, 1, &[]));
        assert!(!has_lost_followers(&partition, 1, &[3]));
        assert!(!has_lost_followers(&partition, 2, &[]), "others may know better");
        let alone = Partition { isr: vec![1].into(), ..partition };
        assert!(!has_lost_followers(&alone, 1, &[2, 3]), "nobody else could lead");
        let replaceable = Partition { elr: vec![3].into(), ..alone };
        assert!(
            has_lost_followers(&replaceable, 1, &[2]) && !has_lost_followers(&replaceable, 1, &[3])
        );
    }
}
