//! Fetching from followers (KIP-392): when a follower may serve a consumer, and which read replica
//! the leader selects.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use metadata::BrokerId;
use mutants::Mutant;

use crate::api::RequestContext;
use crate::api::lookup::endpoint_of;
use crate::broker::Broker;
use crate::replica::Partition;

/// The first version with `RackId` and `PreferredReadReplica`.
const RACK_VERSION: i16 = 11;

/// Whether consumers may fetch from followers. This requires a valid lease, because a follower
/// without one may have been removed from the ISR. A leader without a lease also stops redirecting
/// consumers, since its followers would redirect them back.
pub(super) fn is_follower_fetching_allowed(broker: &Broker, version: i16) -> bool {
    broker.options.follower_fetching
        && version >= RACK_VERSION
        && (broker.membership.has_active_lease()
            || mutants::active(Mutant::FollowerServesWhenCutOff))
}

/// Selects a preferred read replica among the brokers in the consumer's rack.
pub(super) struct ReadReplicaSelector {
    consumer: u64,
    candidates: Vec<BrokerId>,
}

impl ReadReplicaSelector {
    /// Creates a read replica selector for a consumer in `rack`. Returns `None` if follower
    /// fetching does not apply, the rack has no available broker, or this broker is in the rack.
    pub(super) fn new(context: &RequestContext, rack: &str) -> Option<Self> {
        let RequestContext { broker, caller, .. } = context;
        if rack.is_empty() || !is_follower_fetching_allowed(broker, context.version) {
            return None;
        }
        let image = broker.image();
        let candidates: Vec<BrokerId> = image
            .brokers
            .values()
            .filter(|it| {
                it.rack.as_deref() == Some(rack) && !it.fenced && !it.in_controlled_shutdown
            })
            .map(|it| it.id)
            .filter(|id| endpoint_of(&image, *id, &caller.listener).is_some())
            .collect();
        let consumer = BuildHasherDefault::<DefaultHasher>::default().hash_one(caller.address);
        (!candidates.is_empty() && !candidates.contains(&broker.options.id))
            .then_some(Self { consumer, candidates })
    }

    pub(super) fn select(&self, partition: &Partition, offset: i64) -> Option<BrokerId> {
        partition.preferred_read_replica(self.consumer, offset, &self.candidates)
    }
}
