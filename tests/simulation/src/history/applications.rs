//! Definitions of the simulated clients that send many requests in a single scenario step:
//! transactional producers, polling consumers, group members and share consumers.

use std::collections::BTreeSet;

use kafka::ApiKey;

use super::{ClientOperation, History, Machine, Partition};

pub const REPLICA_SELECTOR: &str = "replica.selector.class";

/// A producer that runs transactions one after the other, with seeded random details.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionalProducer {
    /// The transactional id, which is also the group id of the producer's offset commits.
    pub id: String,
    /// `transaction.version`: 2 for the protocol of KIP-890, less for the classic one.
    pub version: i16,
    pub to: Vec<Partition>,
    pub count: u32,
    /// The longest time between the last write and the end of a transaction.
    pub hold_ms: u64,
    pub timeout_ms: u64,
    /// The input partition, if any. Each transaction consumes one of its records and commits the
    /// offset.
    pub input: Option<Partition>,
    /// Whether the last transaction is left open, as after a crash.
    pub abandons: bool,
}

/// A consumer that long-polls one partition from its start.
#[derive(Clone, Debug, PartialEq)]
pub struct PollingConsumer {
    pub from: Partition,
    pub stay_ms: u64,
    pub read_committed: bool,
    /// `client.rack`. Each broker's rack is its id.
    pub rack: Option<i32>,
}

/// A group member that is assigned partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupMemberSpec {
    pub group: String,
    pub topic: String,
    pub kind: MemberKind,
    pub stay_ms: u64,
}

/// The type of a group member. From `Uniform` to `Static`, they use the consumer protocol of KIP-848.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberKind {
    Classic,
    Uniform,
    Range,
    Regex,
    Static,
    /// A stream thread whose topology has no store.
    Stateless,
    /// A stream thread whose tasks have a changelog, and standbys.
    Stateful,
    StaticStateful,
}

impl MemberKind {
    pub const CONSUMERS: [Self; 4] = [Self::Uniform, Self::Range, Self::Regex, Self::Static];
    pub const NAMES: [(Self, &'static str); 8] = [
        (Self::Classic, "classic"),
        (Self::Uniform, "uniform"),
        (Self::Range, "range"),
        (Self::Regex, "regex"),
        (Self::Static, "static"),
        (Self::Stateless, "stateless"),
        (Self::Stateful, "stateful"),
        (Self::StaticStateful, "static-stateful"),
    ];

    pub fn is_stream_thread(self) -> bool {
        matches!(self, Self::Stateless | Self::Stateful | Self::StaticStateful)
    }

    pub fn is_static(self) -> bool {
        matches!(self, Self::Static | Self::StaticStateful)
    }
}

impl GroupMemberSpec {
    /// A member's session and rebalance timeout. For KIP-848 groups, the scenario must also set it
    /// on the brokers.
    pub const SESSION_MS: u64 = 6_000;
    pub const HEARTBEAT_MS: u64 = 300;
}

/// A member of a share group, which processes its records with seeded random outcomes.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareConsumer {
    pub group: String,
    pub topic: String,
    pub stay_ms: u64,
    /// The longest time between a delivery and its acknowledgement.
    pub hold_ms: u64,
    pub max_records: i32,
    /// The group's settings. Those of its first consumer apply.
    pub from_earliest: bool,
    pub read_committed: bool,
    pub has_dead_letters: bool,
}

impl ShareConsumer {
    pub const LOCK_DURATION: &str = "group.share.record.lock.duration.ms";
    pub const DELIVERY_LIMIT: &str = "group.share.delivery.count.limit";
}

/// A fault that stalls the next `count` connections that carry a given API, in one direction, until
/// the fault ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DelayedConnections {
    pub count: u32,
    /// The API whose requests or responses are delayed. `Fetch` traffic and `AddPartitionsToTxn`
    /// responses are delayed only on connections between brokers.
    pub api: ApiKey,
    /// Whether the response is delayed instead of the request.
    pub responses: bool,
    /// The broker that serves the request, or `None` for any broker.
    pub on: Option<Machine>,
}

impl History {
    pub fn operations(&self) -> impl Iterator<Item = &ClientOperation> {
        self.clients.iter().flat_map(|it| &it.steps).map(|it| &it.operation)
    }

    /// The first consumer of each share group.
    pub fn share_groups(&self) -> impl Iterator<Item = &ShareConsumer> {
        let mut seen = BTreeSet::new();
        self.operations().filter_map(move |operation| match operation {
            ClientOperation::Dequeue(it) if seen.insert(&it.group) => Some(it),
            _ => None,
        })
    }

    pub fn deletes_topic(&self, name: &str) -> bool {
        self.operations().any(|it| matches!(it, ClientOperation::Delete { topic } if topic == name))
    }

    pub fn has_follower_reads(&self) -> bool {
        self.settings.iter().any(|it| it.key == REPLICA_SELECTOR)
    }
}
