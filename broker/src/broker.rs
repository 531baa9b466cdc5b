//! What one broker is made of: the values that every request handler shares.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use grpc::auth::Guard;
use metadata::features::Build;
use metadata::{BrokerId, ClusterImage, Partition};
use mutants::Mutant;
use security::{Authorizer, QuotaEntity, QuotaKey, TokenBuckets};

use crate::clock::monotonic_ms;
use crate::control::Membership;
use crate::deleted_topics::DeletedTopics;
use crate::groups::Groups;
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::network::Network;
use crate::producer_ids::ProducerIds;
use crate::replica::{Contacts, FetchSessions, Replicas};
use crate::transactions::Transactions;

/// How long a follower may take from the answer to one fetch to the next fetch.
const SILENCE_SLACK_MS: i64 = 500;

/// Longer than any broker runs, and short enough to be added to any moment.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Settings that are read on every request, in the types that the code uses.
pub struct Options {
    pub id: BrokerId,
    pub cluster_id: Arc<str>,
    /// Checks that a connection on the inter-broker listener comes from a broker.
    pub guard: Guard,
    /// `connections.max.idle.ms`; below 0, an idle connection is never closed.
    pub connections_max_idle: Duration,
    /// `socket.request.max.bytes`
    pub request_bytes_max: usize,
    /// `fetch.max.bytes`
    pub fetch_bytes_max: usize,
    /// `auto.create.topics.enable`
    pub auto_create_topics: bool,
    /// `janus.self.fencing`: a broker that cannot prove to be alive acknowledges nothing on its own word.
    pub self_fencing: bool,
    /// `replica.selector.class` lets consumers fetch from followers.
    pub follower_fetching: bool,
    /// `None` if ACLs are disabled.
    pub authorizer: Option<Authorizer>,
}

impl Options {
    pub fn new(settings: &Settings, cluster_id: Arc<str>, guard: Guard) -> Self {
        let idle_ms = u64::try_from(settings.i64("connections.max.idle.ms"));
        Self {
            id: settings.node_id(),
            cluster_id,
            guard,
            connections_max_idle: idle_ms.map_or(NEVER, Duration::from_millis).min(NEVER),
            request_bytes_max: settings.i32("socket.request.max.bytes").max(1) as usize,
            fetch_bytes_max: settings.i32("fetch.max.bytes").max(0) as usize,
            auto_create_topics: settings.bool("auto.create.topics.enable"),
            self_fencing: settings.bool("janus.self.fencing"),
            follower_fetching: selects_by_rack(settings),
            authorizer: settings.authorizer(),
        }
    }
}

fn selects_by_rack(settings: &Settings) -> bool {
    const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let class = settings.string("replica.selector.class").unwrap_or_default();
    if !class.is_empty() && class != RACK_AWARE {
        tracing::warn!("ignoring replica.selector.class={class}: only {RACK_AWARE} is supported");
    }
    class == RACK_AWARE
}

pub struct Broker {
    pub build: Build,
    pub options: Options,
    pub settings: Arc<Settings>,
    pub network: Network,
    pub membership: Membership,
    pub replicas: Arc<Replicas>,
    pub sessions: FetchSessions,
    pub deleted_topics: DeletedTopics,
    /// What clients have used of their quotas.
    pub quotas: TokenBuckets<(QuotaKey, QuotaEntity)>,
    pub contacts: Arc<Contacts>,
    pub groups: Arc<Groups>,
    pub transactions: Transactions,
    pub producer_ids: Arc<ProducerIds>,
    pub metrics: Arc<Metrics>,
    /// What requests and answers of clients may take.
    pub memory: Memory,
}

impl Broker {
    /// The cluster as this broker knows it. A request takes it once, so that it sees no half of a change.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.membership.images.load()
    }

    /// Whether another leader may have been elected for partitions that this broker leads: its lease
    /// has run out. Its own word is worth nothing then; what its followers still fetch is.
    pub fn may_have_been_replaced(&self) -> bool {
        self.options.self_fencing
            && !self.membership.is_in_touch()
            && !mutants::active(Mutant::TrustOldLease)
    }

    /// Whether this broker leads a partition, as far as it knows, and no other member of the ISR fetches from it any more.
    /// If the broker also [may have been replaced](Broker::may_have_been_replaced), clients are sent to other brokers.
    pub fn is_deserted(&self, partition: &Partition) -> bool {
        let silence_ms = self.settings.i64("replica.fetch.wait.max.ms") + SILENCE_SLACK_MS;
        let since_ms = monotonic_ms() - silence_ms;
        let fetches = |id| self.contacts.last_ms(id).is_some_and(|last_ms| last_ms >= since_ms);
        is_deserted(partition, self.options.id, fetches)
    }

    /// (partitions, replication factor, configuration) of `__consumer_offsets`.
    pub fn offsets_topic(&self) -> (i32, i16, BTreeMap<String, String>) {
        let settings = &self.settings;
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", settings.str("offsets.topic.segment.bytes").to_owned()),
        ];
        let configs = configs.map(|(key, value)| (key.to_owned(), value)).into();
        let factor = settings.i32("offsets.topic.replication.factor");
        (settings.i32("offsets.topic.num.partitions"), factor as i16, configs)
    }
}

fn is_deserted(partition: &Partition, me: BrokerId, fetches: impl Fn(BrokerId) -> bool) -> bool {
    let others = || partition.isr.iter().copied().filter(|id| *id != me);
    partition.leader == Some(me) && others().next().is_some() && !others().any(fetches)
}

#[cfg(test)]
mod tests {
    use metadata::contract;

    use super::*;

    #[test]
    fn a_leader_is_deserted_when_no_other_replica_in_sync_fetches() {
        let partition = contract::partition("orders", 0, &[1, 2, 3]);
        let is_deserted = |partition: &Partition, me, fetching: &[BrokerId]| {
            is_deserted(partition, me, |id| fetching.contains(&id))
        };
        assert_eq!((partition.leader, &*partition.isr), (Some(1), &[1, 2, 3][..]));
        assert!(is_deserted(&partition, 1, &[]));
        assert!(!is_deserted(&partition, 1, &[3]));
        assert!(!is_deserted(&partition, 2, &[]), "others may know better");
        let alone = Partition { isr: vec![1].into(), ..partition };
        assert!(!is_deserted(&alone, 1, &[2, 3]), "nobody else could lead");
    }
}
